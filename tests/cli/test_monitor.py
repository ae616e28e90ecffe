"""`hadelect monitor`, with stand-ins for the members and for sendmail."""

import json
import re
import time
from datetime import UTC, datetime
from email import message_from_bytes
from pathlib import Path

import pytest

from hadelect.admin.monitor import announcing, memory
from hadelect.admin.monitor.failures import CRITICAL, PoolFailure, What
from hadelect.admin.monitor.memory import Known, Memory, Reading
from hadelect.config.model import MonitorSpec
from hadelect.core.frozen import replace
from hadelect.pb.control_pb2 import ReplicaStatus
from hadelect.reports.faults.fault import COMING_FAILURES
from hadelect.reports.faults.notices import put_notices, warnings
from hadelect.reports.history.milestones import Mark, Milestone
from hadelect.system.clock import stamp, stamp_at
from tests.cli.conftest import Terminal
from tests.cli.stand_in_members import StandInMember, StandInPool, healthy_status
from tests.support.processes import ROOT, command_line, run_captured, run_hadelect
from tests.support.waiting import wait_until

DAY = 86_400
BY_MAIL = "HAD_MONITOR_SENDMAIL"


class MonitoredPool:
    """A pool of three whose histories a test writes, and the mail that arrived."""

    def __init__(self, pool: StandInPool, hadelect: Terminal, home: Path) -> None:
        self.pool, self.hadelect, self.home = pool, hadelect, home
        self.now = time.time()
        self.members: dict[int, StandInMember] = {}
        self.state = home / "monitor.json"
        self.install_sendmail("cat >>mail")
        with pool.config.open("a") as config:
            config.write(f"{BY_MAIL} = {home}/sendmail\n")
        for number in range(3):
            self.start(number)

    def install_sendmail(self, script: str) -> Path:
        path = self.home / "sendmail"
        path.write_text(f"#!/bin/sh\ncd {self.home}\n{script}\n")
        path.chmod(0o755)
        return path

    def start(self, number: int) -> None:
        names = self.pool.names
        self.members[number] = member = self.pool.start_remote(
            number, healthy_status(names, names[number])
        )
        member.history_file = self.home / f"history{number}"

    def kill(self, number: int) -> None:
        self.pool.kill(self.members[number])

    def add_line(self, number: int, ago: float, because: str, **more: object) -> None:
        """Append a line to that member's history, dated `ago` seconds back by its own clock."""
        ahead = self.members[number].clock_ahead
        entry = {
            "time": stamp(datetime.fromtimestamp(self.now - ago + ahead, UTC)),
            "member": self.pool.names[number],
            "term": 64,
            "role": "PASSIVE",
            "was": None,
            "cause": None,
            "because": because,
            "operator": None,
        }
        with (self.home / f"history{number}").open("a") as file:
            file.write(json.dumps({**entry, **more}) + "\n")

    def new_mail(self) -> str:
        """Return the mail that has arrived since the last call."""
        path = self.home / "mail"
        said = path.read_text() if path.exists() else ""
        path.unlink(missing_ok=True)
        return said

    def run(self, *options: str) -> int:
        return self.hadelect("monitor", *options).code


@pytest.fixture
def monitored(pool: StandInPool, hadelect: Terminal, tmp_path: Path) -> MonitoredPool:
    return MonitoredPool(pool, hadelect, tmp_path)


def test_each_failure_is_announced_once(monitored: MonitoredPool) -> None:
    """The first run looks back for only one day."""
    monitored.add_line(1, 300 * DAY, "HAD_POST_STOP failed: exit code 1")
    monitored.add_line(1, 3600, "HAD_POST_START failed: exit code 2")
    answer = monitored.hadelect("monitor")
    assert answer.code == 1
    assert answer.out.startswith(
        f"WARNING: {monitored.pool.names[1]}: HAD_POST_START failed: exit code 2\n"
    )
    said = monitored.new_mail()
    assert "HAD_POST_START failed: exit code 2" in said
    assert "HAD_POST_STOP" not in said
    assert "To: root" in said
    answer = monitored.hadelect("monitor")
    assert (answer.code, monitored.new_mail()) == (0, "")
    assert answer.out.startswith("OK: nothing failed since 20")
    monitored.add_line(2, 0, "HAD_POST_START failed: exit code 3")
    assert monitored.run() == 1
    assert "exit code 3" in (said := monitored.new_mail())
    assert "exit code 2" not in said


def test_a_failure_that_lasts_exits_1_and_is_announced_at_its_beginning_and_end(
    monitored: MonitoredPool,
) -> None:
    monitored.add_line(1, 60, "the state directory does not take writes: No space left on device")
    assert monitored.run() == 1
    assert "warning: since 20" in monitored.new_mail()
    assert monitored.run() == 1
    assert monitored.new_mail() == ""
    monitored.add_line(1, 0, "the state directory takes writes again")
    assert monitored.run() == 0
    said = monitored.new_mail()
    assert "Subject: [hadelect] over: " in said
    assert "No space left on device" in said
    assert monitored.run() == 0
    assert monitored.new_mail() == ""


def test_a_lasting_split_brain_is_not_called_over_while_a_side_is_silent(
    monitored: MonitoredPool,
) -> None:
    split = Known(PoolFailure(What.TWO_SCHEDULERS, "words", monitored.now - 60), told=True)
    memory.save(monitored.state, Memory(monitored.now - DAY, known=(split,)))
    monitored.kill(0)
    assert (monitored.run(), monitored.new_mail()) == (2, "")
    monitored.start(0)
    assert monitored.run() == 0
    assert "Subject: [hadelect] over: " in monitored.new_mail()


def test_a_failure_on_a_silent_member_is_announced_when_it_answers_again(
    monitored: MonitoredPool,
) -> None:
    assert monitored.run() == 0
    monitored.kill(2)
    name = monitored.pool.names[2]
    answer = monitored.hadelect("monitor")
    assert answer.code == 1
    assert f"not read: the history of {name}: connection refused" in answer.out
    monitored.add_line(2, 0, "HAD_PRE_START failed: exit code 9")
    assert monitored.new_mail() == ""
    monitored.start(2)
    assert monitored.run() == 1
    assert "exit code 9" in monitored.new_mail()
    assert monitored.run() == 0


def test_a_report_that_a_late_history_disproves_is_withdrawn_once(monitored: MonitoredPool) -> None:
    for number, begin, end in ((1, 900, 600), (2, 600, 300)):
        monitored.add_line(number, begin, "NEGOTIATOR runs, pid 5", role="LEADER")
        monitored.add_line(number, end, "disk swap", was="LEADER", cause="handover")
    monitored.add_line(0, 300, "NEGOTIATOR runs, pid 6", role="LEADER", term=128)
    monitored.kill(2)
    assert monitored.run() == 2
    assert "no scheduler is known to have run for 300 s" in monitored.new_mail()
    monitored.start(2)
    assert monitored.run() == 0
    assert "over: withdrawn" in monitored.new_mail()
    assert monitored.run() == 0
    assert monitored.new_mail() == ""


def test_since_may_lie_within_an_outage(monitored: MonitoredPool) -> None:
    monitored.add_line(1, 900, "NEGOTIATOR runs, pid 5", role="LEADER")
    monitored.add_line(1, 600, "disk swap", was="LEADER", cause="handover")
    monitored.add_line(0, 300, "elected", role="LEADER", was="ELECTION", term=128)
    monitored.add_line(0, 300, "NEGOTIATOR runs, pid 6", role="LEADER", term=128)
    assert "for 300 s" in monitored.hadelect("monitor", "--since", "7m").out
    assert monitored.run("--since", "4m") == 0
    (move,) = monitored.hadelect(
        "history", "--moves", "--since", "7m", "--format", "json"
    ).out.splitlines()
    assert json.loads(move)["from"] == monitored.pool.names[1]
    assert not monitored.hadelect("history", "--moves", "--since", "4m", "--format", "json").out


def test_a_member_is_announced_as_missing_only_after_had_monitor_missing(
    monitored: MonitoredPool,
) -> None:
    monitored.kill(2)
    answer = monitored.hadelect("monitor")
    assert (answer.code, monitored.new_mail()) == (1, "")
    assert answer.out.startswith("WARNING: 1 of the histories cannot be read; the others show no")
    assert monitored.run("--set", "HAD_MONITOR_MISSING=0") == 1
    assert f"{monitored.pool.names[2]} is missing: connection refused" in monitored.new_mail()
    monitored.start(2)
    assert monitored.run() == 0
    assert "over: " in monitored.new_mail()


def test_a_pool_in_which_nobody_answers_is_critical_and_is_announced_once(
    monitored: MonitoredPool,
) -> None:
    assert monitored.run() == 0
    for number in range(3):
        monitored.kill(number)
    answer = monitored.hadelect("monitor", "--format", "json")
    assert (answer.code, answer.json["status"]) == (2, "critical")
    assert [failure["what"] for failure in answer.json["failures"]] == ["no_answer"]
    assert list(answer.json["unread"]) == monitored.pool.names
    assert "no member answers this machine" in monitored.new_mail()
    assert monitored.run() == 2
    assert monitored.new_mail() == ""
    monitored.start(0)
    monitored.run()
    assert "over: no member answers this machine" in monitored.new_mail()


CURRENT = ReplicaStatus(version="64.7", ready=True)


def with_copies(monitored: MonitoredPool, third: ReplicaStatus) -> None:
    """All members replicate, and the third has this copy."""
    names = monitored.pool.names
    for name, member in zip(names, monitored.members.values(), strict=True):
        view = healthy_status(names, name)
        for row, copy in zip(view.members, (CURRENT, CURRENT, third), strict=True):
            row.replica.CopyFrom(copy)
        member.change(view)


def test_a_standby_without_a_copy_is_reported_by_status_check_pool_and_monitor(
    monitored: MonitoredPool, hadelect: Terminal
) -> None:
    text = f"{monitored.pool.names[2]} has no copy of the state"
    with_copies(monitored, ReplicaStatus(needs_consent=True))
    for command in ("status", "check pool"):
        done = hadelect(command)
        assert (done.code, done.out.count(text)) == (1, 1)
    assert monitored.run() == 1
    assert text in monitored.new_mail()
    with_copies(monitored, CURRENT)
    assert monitored.run() == 0


@pytest.mark.parametrize("name", COMING_FAILURES)
def test_a_coming_failure_is_announced_once_and_does_not_degrade_the_pool(
    monitored: MonitoredPool, hadelect: Terminal, name
) -> None:
    for days in (9, 8):
        for member in monitored.members.values():
            put_notices(member.says, warnings(name, [f"in {days} days"], monitored.pool.names[1]))
        assert (hadelect("status").code, hadelect("check pool").code, monitored.run()) == (0, 1, 1)
        assert (name in monitored.new_mail()) == (days == 9)


def test_a_failed_disk_is_announced_once_even_if_no_history_mentions_it(
    monitored: MonitoredPool,
) -> None:
    names = monitored.pool.names
    for name, member in zip(names, monitored.members.values(), strict=True):
        view = healthy_status(names, name)
        view.members[2].unready_because = "HAD_STATE_DIR does not take writes"
        view.members[2].unready_name = "state_dir_fails"
        member.change(view)
    assert (monitored.run(), "does not take writes" in monitored.new_mail()) == (1, True)
    assert (monitored.run(), monitored.new_mail()) == (1, "")


def test_an_alarm_is_announced_once_however_its_words_change(monitored: MonitoredPool) -> None:
    alarm = ReplicaStatus(
        version="64.7", warnings=["look at 64.2"], warning_names=["saved_copy_alarm 64.2"]
    )
    with_copies(monitored, alarm)
    assert (monitored.run(), "look at 64.2" in monitored.new_mail()) == (1, True)
    for words in ("64.2 may hold lost changes", "restore nothing"):
        alarm.warnings[0] = words
        with_copies(monitored, alarm)
        assert (monitored.run(), monitored.new_mail()) == (1, "")
    alarm.warnings.append("look at 64.5")
    alarm.warning_names.append("saved_copy_alarm 64.5")
    with_copies(monitored, alarm)
    assert (monitored.run(), "look at 64.5" in monitored.new_mail()) == (1, True)


def test_each_warning_about_a_copy_is_announced(monitored: MonitoredPool) -> None:
    names = monitored.pool.names
    warned = ReplicaStatus(version="64.7")
    for name, text in (("bind_mount", "unmount it"), ("saved_copy_alarm", "look at it")):
        warned.warning_names.append(name)
        warned.warnings.append(text)
        with_copies(monitored, warned)
        assert monitored.run() == 1
        assert f"{names[2]}: {text}" in monitored.new_mail()
    with_copies(monitored, CURRENT)
    assert monitored.run() == 0
    assert "over: " in monitored.new_mail()


def test_clocks_that_differ_are_a_failure_but_make_no_handover_a_split_brain(
    monitored: MonitoredPool,
) -> None:
    monitored.members[1].clock_ahead = 3600
    votes = {"role": "LEADER", "was": "ELECTION", "cause": "silence", "term": 65}
    monitored.add_line(1, 900, "NEGOTIATOR runs, pid 5", role="LEADER")
    monitored.add_line(1, 600, "disk swap", was="LEADER", cause="handover")
    monitored.add_line(0, 600, "votes of all", **votes)
    monitored.add_line(0, 600, "NEGOTIATOR runs, pid 6", role="LEADER", term=65)
    answer = monitored.hadelect("monitor", "--format", "json")
    assert [failure["what"] for failure in answer.json["failures"]] == ["clocks"]
    apart = re.search(r"are (\S+) s apart", answer.json["summary"])
    assert apart
    assert 3500 < float(apart[1]) < 3700  # A busy machine makes the measurement inexact.


def test_a_mail_that_cannot_be_sent_exits_3_and_is_sent_by_the_next_run(
    monitored: MonitoredPool,
) -> None:
    monitored.add_line(1, 60, "HAD_POST_START failed: exit code 2")
    monitored.install_sendmail("echo no route to relay >&2; exit 75")
    for _ in range(2):
        answer = monitored.hadelect("monitor")
        assert answer.code == 3
        assert answer.out.startswith(
            "UNKNOWN: the report was not sent, so the next run tries again"
        )
        assert f"{monitored.home}/sendmail exited with 75: no route to relay" in answer.err
    (monitored.home / "sendmail").unlink()
    assert "No such file or directory; install a mail server" in monitored.hadelect("monitor").err
    monitored.install_sendmail("cat >>mail")
    assert monitored.run() == 1
    assert "HAD_POST_START failed" in monitored.new_mail()
    assert monitored.run() == 0


@pytest.mark.full
def test_a_run_that_is_killed_announces_again(monitored: MonitoredPool) -> None:
    """The run is killed after it has sent the mail, and before it has recorded that."""
    monitored.add_line(1, 60, "HAD_POST_START failed: exit code 2")
    monitored.install_sendmail("cat >>mail; kill -9 $PPID")
    # If the member answers too slowly, only the next run reads its history.
    wait_until(lambda: run_hadelect("monitor", "--config", monitored.pool.config).returncode == -9)
    assert "exit code 2" in monitored.new_mail()
    monitored.install_sendmail("cat >>mail")
    assert monitored.run() == 1
    assert "exit code 2" in monitored.new_mail()
    assert monitored.run() == 0
    assert monitored.new_mail() == ""


def test_damaged_lines_are_counted(monitored: MonitoredPool) -> None:
    """A newer release may have written these lines, so the monitor still reads the other lines."""
    with (monitored.home / "history1").open("w") as file:
        file.write('{"format": 2}\n')
    monitored.add_line(1, 60, "HAD_POST_START failed: exit code 2")
    answer = monitored.hadelect("monitor")
    assert answer.code == 1
    assert f"note: {monitored.pool.names[1]}: 1 damaged line skipped" in answer.out


def test_a_history_that_is_too_long_for_one_run_is_left_to_the_next(
    monitored: MonitoredPool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monitored.add_line(1, 60, "HAD_POST_START failed: exit code 2")
    with monkeypatch.context() as patched:
        patched.setattr("hadelect.admin.monitor.run.READ_SECONDS", 0)
        answer = monitored.hadelect("monitor")
    assert answer.code == 1
    assert answer.out.count("it is too long for one run") == 3
    assert monitored.run() == 1
    assert "exit code 2" in monitored.new_mail()


def test_with_since_nothing_is_announced_or_remembered(monitored: MonitoredPool) -> None:
    monitored.add_line(1, 3 * DAY, "HAD_POST_START failed: exit code 2")
    for _ in range(2):
        answer = monitored.hadelect("monitor", "--since", "1w", "--format", "json")
        assert answer.code == 1
        (failure,) = answer.json["failures"]
        assert (failure["what"], failure["new"]) == ("hook", True)
        assert failure["subject"] == f"{monitored.pool.names[1]} HAD_POST_START"
    assert monitored.run("--since", "1d") == 0
    assert monitored.new_mail() == ""
    assert not monitored.state.exists()


def test_a_reason_adds_no_header_or_line_to_the_mail_and_reaches_no_shell(
    monitored: MonitoredPool,
) -> None:
    evil = "$(touch owned); `touch owned`\r\nBcc: all@example.org\n\n.\nFrom: x"
    monitored.add_line(1, 60, f"HAD_POST_START failed: {evil}")
    assert monitored.run() == 1
    headers, _, body = monitored.new_mail().partition("\n\n")
    assert not [line for line in headers.splitlines() if line.startswith(("Bcc", "From"))]
    assert "\nBcc" not in body
    assert "\n.\n" not in body
    assert "\\r\\nBcc: all@example.org" in body
    assert not (monitored.home / "owned").exists()


def test_had_monitor_command_gets_the_text_on_stdin_and_the_status_in_a_variable(
    monitored: MonitoredPool,
) -> None:
    program = monitored.install_sendmail(
        'printf "%s|" "$1" "$HADELECT_MONITOR_STATUS" >>mail; cat >>mail'
    )
    monitored.add_line(0, 60, "stop_failed: it does not die")
    command = f"HAD_MONITOR_COMMAND={program} 'two words'"
    assert monitored.run("--set", command, "--set", f"{BY_MAIL}=/none") == 2
    said = monitored.new_mail()
    assert said.startswith("two words|critical|critical: since 20")
    assert "stop_failed: it does not die" in said


def test_the_option_test_sends_a_mail_and_refuses_an_invalid_address(
    monitored: MonitoredPool,
) -> None:
    assert monitored.run("--test") == 0
    assert "this is a test of `hadelect monitor`" in monitored.new_mail()
    for somebody in ("root", "a@[127.0.0.1]", "a@example.org.", "A <a@example.org>, root,"):
        assert monitored.run("--test", "--set", f"HAD_MONITOR_MAIL_TO={somebody}") == 0
    for nobody in ("all:;", "a@[", "(", "a@[1", "a@", "@", "<"):
        answer = monitored.hadelect("monitor", "--test", "--set", f"HAD_MONITOR_MAIL_TO={nobody}")
        assert answer.code == 3
        assert f"HAD_MONITOR_MAIL_TO = {nobody}: " in answer.err


# --- The file between two runs ---


def test_a_damaged_file_is_named_and_set_aside(monitored: MonitoredPool) -> None:
    """The run then continues like a first run."""
    monitored.add_line(1, 60, "HAD_POST_START failed: exit code 2")
    for damage in (b'{"since": 1, "events": [[', b"\xff\0", b"[]", b'{"since": "x"}', b""):
        monitored.state.write_bytes(damage)
        answer = monitored.hadelect("monitor")
        assert answer.code == 3
        assert f"{monitored.state} is damaged (" in answer.err
        assert monitored.state.with_name("monitor.json.damaged").read_bytes() == damage
        assert "exit code 2" in monitored.new_mail()
    assert monitored.run() == 0


def test_a_file_of_a_newer_release_is_left_alone(monitored: MonitoredPool) -> None:
    newer = '{"format": 2, "what": "another way to say it"}'
    monitored.state.write_text(newer)
    answer = monitored.hadelect("monitor")
    assert answer.code == 3
    assert "written by a newer hadelect (format 2): install the release" in answer.err
    assert monitored.state.read_text() == newer


def test_if_the_file_cannot_be_written_each_run_announces_the_failure(
    monitored: MonitoredPool,
) -> None:
    assert monitored.run() == 0
    monitored.add_line(1, 60, "HAD_POST_START failed: exit code 2")
    blocked = monitored.home / "monitor.json.new"
    blocked.mkdir()
    for _ in range(2):
        answer = monitored.hadelect("monitor")
        assert answer.code == 3
        assert "cannot be written: Is a directory; the next run reports" in answer.err
        assert "exit code 2" in monitored.new_mail()
    blocked.rmdir()
    assert monitored.run("--set", f"HAD_MONITOR_STATE={monitored.pool.config}/x") == 3


def test_a_second_run_at_the_same_time_exits_3(monitored: MonitoredPool) -> None:
    with memory.locked(monitored.state):
        answer = monitored.hadelect("monitor")
    assert answer.code == 3
    assert "another `hadelect monitor` is using" in answer.out


def test_the_file_stays_small_while_many_failures_cannot_be_announced(
    monitored: MonitoredPool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(memory, "MOST_EVENTS", 20)
    monkeypatch.setattr(memory, "MOST_FAILURES", 10)
    monitored.install_sendmail("exit 1")
    for number in range(50):
        monitored.add_line(1, 3600 - number, f"HAD_HOOK{number} failed: exit code 1")
    assert monitored.run() == 3
    remembered = memory.load(monitored.state)
    assert remembered is not None
    assert len(remembered.events) == 20
    assert len(remembered.known) == 10


def test_events_are_forgotten_after_a_day_unless_they_are_still_needed() -> None:
    """The newest event of each kind stays. Others stay while a member's history is unread."""
    now = 100.0 * DAY
    events = tuple(
        Milestone(now - age * DAY, "cm1", kind, 64)
        for age, kind in ((9, Mark.RUNS), (8, Mark.RUNS), (7, Mark.FOLLOWS), (0.5, Mark.LEFT))
    )
    told = Known(PoolFailure(What.HOOK, "", now - 5 * DAY, now - 5 * DAY), told=True, told_end=True)
    full = Memory(0, events=events, known=(told,), members={"cm1": Reading(read_until=now)})
    kept = memory.pruned(full, ["cm1"], now)
    assert [event.kind for event in kept.events] == [Mark.RUNS, Mark.FOLLOWS, Mark.LEFT]
    assert (kept.since, kept.known) == (now - DAY, ())
    waits = replace(full, members={**full.members, "cm2": Reading(read_until=now - 10 * DAY)})
    kept = memory.pruned(waits, ["cm1", "cm2"], now)
    assert (kept.events, kept.known) == (events, (told,))
    assert memory.pruned(waits, ["cm1"], now).since == now - DAY


def test_new_failures_are_found_after_the_monitors_clock_was_a_year_ahead(
    monitored: MonitoredPool,
) -> None:
    monitored.add_line(1, 60, "HAD_POST_START failed: exit code 2")
    assert monitored.run() == 1
    remembered = memory.load(monitored.state)
    assert remembered is not None
    year = 365 * DAY
    ahead = {n: replace(r, read_until=r.read_until + year) for n, r in remembered.members.items()}
    later = {"since": remembered.since + year, "looked_at": remembered.looked_at + year}
    memory.save(monitored.state, replace(remembered, members=ahead, **later))
    monitored.new_mail()
    monitored.add_line(2, 0, "HAD_POST_START failed: exit code 3")
    assert monitored.run() == 1
    said = monitored.new_mail()
    assert "exit code 3" in said
    assert "exit code 2" not in said


SAMPLE = Path(__file__).parents[1] / "formats/monitor.json-1"


def test_a_released_file_is_read_and_unknown_kinds_and_keys_are_skipped(
    monitored: MonitoredPool,
) -> None:
    remembered = memory.load(SAMPLE)
    assert remembered is not None
    assert {known.failure.what for known in remembered.known} >= {What.NO_SCHEDULER, What.HOOK}
    said = json.loads(SAMPLE.read_text())
    said["events"].append({"kind": "singing", "loud": True})
    said["known"].append({"failure": {"what": "singing"}})
    monitored.state.write_text(json.dumps({**said, "more": 1}))
    assert memory.load(monitored.state) == remembered


@pytest.mark.ci
def test_a_mail_program_that_hangs_is_stopped_at_the_time_limit(
    monitored: MonitoredPool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("hadelect.admin.monitor.announcing.SEND_SECONDS", 0.5)
    monitored.add_line(1, 60, "HAD_POST_START failed: exit code 2")
    monitored.install_sendmail("exec sleep 600")
    assert "took longer than 0.5 s" in monitored.hadelect("monitor").err


# --- The manual ---

PAGE = (ROOT / "docs/admin/monitor.md").read_text()


@pytest.mark.full
def test_the_line_for_cron_works_as_typed(monitored: MonitoredPool) -> None:
    """The systemd unit must run the same command."""
    line = next(line for line in PAGE.splitlines() if "root /usr/bin/hadelect" in line)
    *times, user, command = line.strip().split(maxsplit=6)
    assert (times, user) == (["*/5", "*", "*", "*", "*"], "root")
    unit = (ROOT / "deploy/systemd/hadelect-monitor.service").read_text()
    unit = unit.replace("/usr/local/bin/", "/usr/bin/")  # As in the package.
    assert f"\nExecStart={command.removesuffix(' >/dev/null')}\n" in unit
    command = command.replace("/usr/bin/hadelect", " ".join(command_line()))
    monitored.add_line(1, 60, "HAD_POST_START failed: exit code 2")

    def mail_of_one_run() -> str:
        done = run_captured(["sh", "-c", command], HADELECT_CONFIG=str(monitored.pool.config))
        assert (done.returncode, done.stdout, done.stderr) == (1, "", "")
        return monitored.new_mail()

    # If the member answers too slowly, only the next run reads its history.
    assert "HAD_POST_START failed" in wait_until(mail_of_one_run)


def test_the_manual_lists_every_failure_and_whether_it_is_critical() -> None:
    page = (ROOT / "docs/reference/api.md").read_text()
    section = page.partition("## The reports of hadelect monitor\n")[2]
    rows = [line for line in section.splitlines() if line.startswith("| `")]
    for what in What:
        (row,) = [row for row in rows if f"`{what.value}`" in row.split("|")[1]]
        assert ("yes" in row.split("|")[2]) == (what in CRITICAL)


def test_a_subject_adds_no_header() -> None:
    subject = "paused: =?utf-8?q?a=0ABcc:_thief@example.org=0A=0A?="
    spec = MonitorSpec(Path(), 0, 0, (), Path(), "root@example.org")
    sent = message_from_bytes(
        announcing.mail(spec, announcing.Announcement("p", "ok", subject, ()))
    )
    assert (sent["To"], sent["Bcc"]) == ("root@example.org", None)
    assert "=0ABcc" in sent["Subject"]


def with_writes_left_behind(monitored: MonitoredPool, ago: float) -> None:
    copy = ReplicaStatus(version="64.7", ready=True)
    copy.left_behind.add(name="64.2", path="/aside/64.2", saved_at=stamp_at(monitored.now - ago))
    with_copies(monitored, copy)


def test_writes_that_were_left_behind_are_announced_once(monitored: MonitoredPool) -> None:
    with_writes_left_behind(monitored, ago=60)
    assert (monitored.run(), "/aside/64.2" in monitored.new_mail()) == (1, True)
    assert (monitored.run(), monitored.new_mail()) == (0, "")
    with_copies(monitored, CURRENT)
    assert (monitored.run(), monitored.new_mail()) == (0, "")


def test_an_old_loss_stays_a_note_and_is_no_news(monitored: MonitoredPool) -> None:
    with_writes_left_behind(monitored, ago=2 * DAY)
    assert (monitored.run(), monitored.new_mail()) == (0, "")
    assert len(monitored.hadelect("status", "--format", "json").json["notes"]) == 1
    (copy,) = monitored.hadelect("lost", "--format", "json").json["saved_copies"]
    assert (copy["member"], copy["name"]) == (monitored.pool.names[2], "64.2")
    assert not monitored.hadelect("lost", "--since=1d", "--format=json").json["saved_copies"]
