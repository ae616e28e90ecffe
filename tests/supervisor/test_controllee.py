"""What the scheduler is given, how it is stopped, and when it counts as ended."""

import contextlib
import os
import pwd
import signal
from pathlib import Path

import pytest

from hadelect.config.model import Address, ControlleeSpec
from hadelect.core.frozen import replace
from hadelect.schedulers.htcondor.defaults import FAMILY_SESSION, FOR_NEGOTIATORS
from hadelect.startup.supervisor_settings import configure_body
from hadelect.supervisor.linux import boottime_ms
from hadelect.supervisor.spec import Spec
from tests.had.members import config_of
from tests.supervisor.harness import FAR_MS, PATIENCE_S, SupervisorProcess
from tests.support import needs
from tests.support.waiting import wait_until

# An idle supervisor's descriptors. The numbers are for the standard streams, the event loop, the
# daemon, the lock with the death notices, and the init.
IDLE_DESCRIPTORS = 3 + 4 + 5 + 2 + 5

CONDOR_PREFIXES = ("_CONDOR_", "CONDOR_")
LONG_STOP = {"stop_timeout": 600.0}  # No test reaches this timeout.


def wait_for_output(had: SupervisorProcess) -> list[str]:
    """Return the lines of the scheduler's stdout, up to the line `done`."""
    found: list[str] = []
    while "done" not in found:
        found.append(had.wait_for("output", stream="stdout")["line"])
    return found


@pytest.mark.ci
def test_the_scheduler_gets_its_variables_but_nothing_of_systemd_or_of_the_supervisor(
    tmp_path: Path,
) -> None:
    leaked = os.open(os.devnull, os.O_RDONLY)
    systemd = {"NOTIFY_SOCKET": "/x", "WATCHDOG_USEC": "1", "WATCHDOG_PID": "1", "LISTEN_FDS": "1"}
    systemd |= {"STATE_DIRECTORY": "/var/lib/hadelect", "SYSTEMD_EXEC_PID": "1"}
    with SupervisorProcess(tmp_path, environment=systemd, pass_fds=(leaked,)) as had:
        assert had.wait_for("born")["notify"] == "/x"
        had.configure(
            "tells", controllee={"environment": [["COLOUR", "a b=c"], ["WATCHDOG_PID", "3"]]}
        )
        had.wait_for("SupervisorReady")
        had.order("start", term=71, for_ms=30_000)
        told = wait_for_output(had)
    os.close(leaked)
    assert {
        "env HADELECT_TERM 71",
        f"env HADELECT_MEMBER {had.member}",
        "env HADELECT_CONTROLLEE NEGOTIATOR",
        "env COLOUR a b=c",
        "fds 0 1 2",
        "reopened",
    } <= set(told)
    for name in (*systemd, "HADELECT_SUPERVISOR_FD"):
        assert not any(line.startswith(f"env {name} ") for line in told)
    pid, session = (
        next(line for line in told if line.startswith("pid ")).split()[i] for i in (1, 3)
    )
    assert pid == session
    assert "signals 0 2" in told


def test_of_all_signals_only_sigpipe_is_ignored_as_under_systemd(tmp_path: Path) -> None:
    script = "grep SigIgn /proc/self/status; echo done; exec sleep infinity"
    with SupervisorProcess(tmp_path) as had:
        had.configure("tells", controllee={"argv": ["/bin/sh", "-c", script]})
        had.wait_for("SupervisorReady")
        had.order("start", term=71, for_ms=30_000)
        mask = int(wait_for_output(had)[0].split()[1], 16)
    ignored = [number for number in signal.valid_signals() if mask >> (number - 1) & 1]
    assert ignored == [signal.SIGPIPE]


NEGOTIATOR = ControlleeSpec("NEGOTIATOR", ("/usr/sbin/condor_negotiator", "-f"))


@pytest.mark.parametrize(
    ("controllee", "expected"),
    [
        (NEGOTIATOR, {FAMILY_SESSION: "False", **FOR_NEGOTIATORS}),
        (ControlleeSpec("Negotiator", ("/usr/local/sbin/a-script",)), {FAMILY_SESSION: "False"}),
        (ControlleeSpec("SCHEDD", ("/usr/sbin/condor_schedd",)), {FAMILY_SESSION: "False"}),
        (ControlleeSpec("MASTER", ("/usr/sbin/condor_master",)), {}),
        (ControlleeSpec("SLURMCTLD", ("/usr/sbin/slurmctld",)), {}),
        *(
            (replace(NEGOTIATOR, environment=((own, "True"),)), {own: "True", **FOR_NEGOTIATORS})
            for own in (FAMILY_SESSION, FAMILY_SESSION.lower())
        ),
    ],
)
def test_a_condor_daemon_inherits_no_session_of_condor_master(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, controllee: ControlleeSpec, expected: object
) -> None:
    """The daemon is no child of condor_master, so the family session is off by default."""
    monkeypatch.setenv("CONDOR_INHERIT", "1 <127.0.0.1:9618>")
    monkeypatch.setenv("CONDOR_PRIVATE_INHERIT", "SessionKey:x")
    me = Address("cm1:51450", "cm1", 51450)
    config = replace(config_of(me, (me,), tmp_path), controllee=controllee)
    given = Spec(configure_body(config)).environment_of(64)
    assert {k: v for k, v in given.items() if k.upper().startswith(CONDOR_PREFIXES)} == expected


@pytest.mark.ci
@needs.OTHER_USERS.mark
def test_the_scheduler_runs_with_the_ids_groups_and_home_of_its_user(
    had: SupervisorProcess,
) -> None:
    nobody = pwd.getpwnam("nobody")
    # This is a shell script, because another user may not be allowed to run our Python.
    script = "echo user $(id -u) $(id -g) $(id -G); echo $HOME; echo x >/dev/stdout; echo done"
    had.configure_and_wait(controllee={"user": "nobody", "argv": ["/bin/sh", "-c", script]})
    had.order("start", term=1, for_ms=30_000)
    told = wait_for_output(had)
    groups = " ".join(map(str, os.getgrouplist("nobody", nobody.pw_gid)))
    assert f"user {nobody.pw_uid} {nobody.pw_gid} {groups}" in told
    assert nobody.pw_dir in told
    assert "x" in told


@pytest.mark.ci
@pytest.mark.parametrize(
    "path, words",
    [
        ("/no/such/program", "set NEGOTIATOR to the full path"),
        (os.devnull, "make it executable"),
        ("BAD", "this machine cannot execute it"),
    ],
)
def test_a_failed_exec_is_reported_with_the_remedy(
    had: SupervisorProcess, tmp_path: Path, path: str, words: str
) -> None:
    if path == "BAD":
        bad = tmp_path / "bad"
        bad.write_bytes(b"\x00\x01")
        bad.chmod(0o755)
        path = str(bad)
    had.configure_and_wait(controllee={"argv": [path]})
    had.order("start", term=1, for_ms=30_000)
    failed = had.wait_for("ControlleeChanged")
    assert (failed["state"], failed["exec_failed"], failed["asked"]) == ("stopped", True, False)
    assert words in failed["because"]


@pytest.mark.ci
def test_an_unknown_user_ends_had_and_names_the_variable(had: SupervisorProcess) -> None:
    had.wait_for("born")
    had.configure(controllee={"user": "no-such-user"})
    assert had.process.wait(PATIENCE_S) != 0
    assert had.process.stderr
    assert b"NEGOTIATOR_USER = no-such-user: no such user" in had.process.stderr.read()


@pytest.mark.ci
def test_the_reported_pid_is_that_of_the_host(had: SupervisorProcess) -> None:
    running = had.configure_and_start()
    assert had.scheduler_pids() == [running["pid"]]


@pytest.mark.full
@pytest.mark.parametrize(("kind", "living"), [("daemonises", 1), ("daemonises-with-a-helper", 2)])
def test_a_scheduler_that_daemonises_is_followed_and_its_crash_ends_the_tree(
    had: SupervisorProcess, kind: str, living: int
) -> None:
    had.configure_and_wait(kind)
    had.order("start", term=1, for_ms=FAR_MS)
    first = had.wait_for("ControlleeChanged", state="running")["pid"]
    daemon = had.wait_for("ControlleeChanged", state="running")["pid"]
    wait_until(lambda: len(had.scheduler_pids()) == living)
    assert first != daemon
    assert daemon in had.scheduler_pids()
    had.kill(daemon)
    ended = had.wait_for("ControlleeChanged", state="stopped")
    assert "signal 9" in ended["because"]
    assert not ended["asked"]
    assert not had.scheduler_pids()


@pytest.mark.ci
def test_a_scheduler_that_replaces_itself_is_followed_to_its_new_pid(
    had: SupervisorProcess,
) -> None:
    """A reconfigure makes slurmctld replace itself."""

    def main() -> int:
        """Return the scheduler's pid if only the scheduler and its helper run, and otherwise 0."""
        living = had.scheduler_pids()
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            for pid in living:
                if Path(f"/proc/{pid}/task/{pid}/children").read_text():
                    return pid if len(living) == 2 else 0
        return 0

    had.configure_and_wait("replaces-itself")
    had.order("start", term=1, for_ms=FAR_MS)
    first = wait_until(main)
    had.wait_for("ControlleeChanged", state="running", pid=first)
    had.kill(first, signal.SIGUSR1)
    second = wait_until(lambda: (now := main()) != first and now)
    had.wait_for("ControlleeChanged", state="running", pid=second)
    had.kill(second)
    ended = had.wait_for("ControlleeChanged", state="stopped")
    assert "signal 9" in ended["because"]  # The reason must not be the helper's exit code.
    assert not ended["asked"]
    assert not had.scheduler_pids()


@pytest.mark.ci
def test_the_tree_goes_on_if_one_of_two_equal_daemons_crashes(had: SupervisorProcess) -> None:
    """The init cannot know which of the two daemons is the scheduler."""
    had.configure_and_wait("daemonises-and-obeys")
    had.order("start", term=1, for_ms=FAR_MS)
    had.wait_for("ControlleeChanged", state="running")
    one = had.wait_for("ControlleeChanged", state="running")["pid"]
    had.kill(one)
    other = had.wait_for("ControlleeChanged", state="running")["pid"]
    assert had.scheduler_pids() == [other]


@pytest.mark.ci
def test_exit_code_0_without_other_processes_is_a_clean_end(had: SupervisorProcess) -> None:
    had.configure_and_wait(controllee={"argv": ["/bin/true"]})
    had.order("start", term=1, for_ms=30_000)
    ended = had.wait_for("ControlleeChanged", state="stopped")
    assert "exit code 0" in ended["because"]
    assert ended["is_clean"]


@pytest.mark.ci
def test_a_crash_is_no_clean_exit(had: SupervisorProcess) -> None:
    had.configure_and_wait(controllee={"argv": ["/bin/false"]})
    had.order("start", term=1, for_ms=30_000)
    assert not had.wait_for("ControlleeChanged", state="stopped")["is_clean"]


@pytest.mark.ci
def test_a_crash_of_the_first_process_ends_the_whole_tree(had: SupervisorProcess) -> None:
    had.configure_and_wait("crashes-and-leaves")
    had.order("start", term=1, for_ms=30_000)
    ended = had.wait_for("ControlleeChanged", state="stopped")
    assert not had.scheduler_pids()
    assert "exit code 7" in ended["because"]


@pytest.mark.ci
def test_exit_code_0_after_the_start_grace_ends_the_whole_tree(had: SupervisorProcess) -> None:
    had.configure_and_wait("daemonises", controllee={"start_grace": 0.0})
    had.order("start", term=1, for_ms=30_000)
    ended = had.wait_for("ControlleeChanged", state="stopped")
    assert not had.scheduler_pids()
    assert "exit code 0" in ended["because"]


@pytest.mark.full
@pytest.mark.parametrize("kind", ["runs", "daemonises-and-obeys"])
def test_a_graceful_stop_ends_the_tree_without_sigkill(had: SupervisorProcess, kind: str) -> None:
    had.configure_and_start(kind, controllee=LONG_STOP)
    if kind != "runs":
        # This second report comes when the scheduler's first process has exited.
        had.wait_for("ControlleeChanged", state="running")
    had.order("stop", term=1, kill=False)
    assert not had.wait_for("ControlleeChanged", state="stopped", asked=True)["killed"]
    assert not had.scheduler_pids()


@pytest.mark.ci
def test_a_graceful_stop_wakes_a_frozen_scheduler(had: SupervisorProcess) -> None:
    had.configure_and_start("stops-itself", controllee=LONG_STOP)
    had.order("stop", term=1, kill=False)
    had.wait_for("ControlleeChanged", state="stopped", asked=True)
    assert not had.scheduler_pids()


@pytest.mark.ci
def test_sigkill_follows_only_after_the_stop_timeout(had: SupervisorProcess) -> None:
    had.configure_and_start("ignores-sigterm", controllee={"stop_timeout": 1.0})
    asked = boottime_ms()
    had.order("stop", term=1, kill=False)
    stopped = had.wait_for("ControlleeChanged", state="stopped", asked=True)
    assert stopped["at"] >= asked + 1000
    assert stopped["killed"] == "SIGKILL: it did not stop in 1000 ms"
    assert not had.scheduler_pids()


@pytest.mark.ci
def test_the_deadline_also_applies_during_a_graceful_stop(had: SupervisorProcess) -> None:
    had.configure_and_start("ignores-sigterm", controllee=LONG_STOP)
    had.order("stop", term=1, kill=False)
    had.order("extend", term=1, for_ms=300)
    assert "the lease " in had.wait_for("ControlleeChanged", state="stopped", asked=True)["killed"]
    assert not had.scheduler_pids()


@pytest.mark.ci
def test_kill_overtakes_a_graceful_stop(had: SupervisorProcess) -> None:
    had.configure_and_start("ignores-sigterm", controllee=LONG_STOP)
    had.order("stop", term=1, kill=False)
    had.order("stop", term=1, kill=True)
    assert had.wait_for("ControlleeChanged", state="stopped", asked=True)["killed"]
    assert not had.scheduler_pids()


@pytest.mark.full
@pytest.mark.parametrize(
    ("kind", "killed"),
    [
        ("forks", ""),
        ("dies-at-sigterm", "signal 9"),
        ("leaves-a-helper", ""),
    ],
)
def test_a_stop_is_reported_as_killed_only_if_the_scheduler_dies_of_another_signal(
    had: SupervisorProcess, kind: str, killed: str
) -> None:
    had.configure_and_start(kind, controllee=LONG_STOP)
    had.order("stop", term=1, kill=False)
    stopped = had.wait_for("ControlleeChanged", state="stopped", asked=True)
    assert killed in stopped["killed"]
    assert bool(killed) == bool(stopped["killed"])


@pytest.mark.ci
def test_only_the_children_of_a_script_get_its_stop_signal(had: SupervisorProcess) -> None:
    """HAD must not hear that the scheduler runs again, or it takes the end for a crash."""
    had.configure_and_start("wraps", controllee=LONG_STOP)
    had.order("stop", term=1, kill=False)
    said = had.wait_for_reports_up_to("ControlleeChanged", state="stopped")
    assert [one["state"] for one in said if "state" in one] == ["stopped"]
    assert not said[-1]["killed"]
    lines = [one["line"] for one in said if one.get("line", "").startswith("helper")]
    assert (lines or [had.wait_for("output")["line"]]) == [f"helper {signal.SIGUSR1.value}"]


@pytest.mark.ci
def test_output_is_passed_on_by_stream_even_if_it_is_long_or_no_text(
    had: SupervisorProcess,
) -> None:
    had.configure_and_wait("speaks")
    had.order("start", term=1, for_ms=30_000)
    assert had.wait_for("output", stream="stdout")["line"] == "one"
    assert had.wait_for("output", stream="stdout")["line"] == "two"
    said: list[str] = []
    while not said or said[-1] != "end without newline":
        said.append(had.wait_for("output")["line"])
    said.remove("three")
    assert "".join(said[:-1]) == "\ufffd" + "x" * 10_000


@pytest.mark.ci
def test_the_report_of_a_crash_says_where_stderr_is_and_does_not_quote_it(
    had: SupervisorProcess,
) -> None:
    words = "for n in 1 2 3; do echo line $n >&2; done; printf 'fatal: \\033[2J%0400d' 0 >&2; "
    script = {"argv": ["/bin/sh", "-c", words + "[ $HADELECT_TERM = 2 ] && exec sleep 60; exit 1"]}
    had.configure_and_wait(controllee=script)
    had.order("start", term=1, for_ms=30_000)
    ended = had.wait_for("ControlleeChanged", state="stopped")["because"]
    assert "exit code 1" in ended
    assert "; its stderr is in " in ended
    assert "line 3" not in ended
    assert "fatal" not in ended
    had.order("start", term=2, for_ms=30_000)
    had.wait_for("output", stream="stderr", line="line 3")
    had.order("end", term=2)
    assert "stderr" not in had.wait_for("ControlleeChanged", state="stopped")["because"]


@pytest.mark.full
def test_endless_output_does_not_prevent_the_kill_at_the_deadline(had: SupervisorProcess) -> None:
    had.configure_and_start("floods")
    had.extend_and_wait(1, for_ms=3_000)
    had.kill(had.daemon, signal.SIGSTOP)  # Nobody reads the flood.
    wait_until(lambda: not had.scheduler_pids())
    had.kill(had.daemon, signal.SIGCONT)
    had.order("stop", term=1, kill=True)
    had.wait_for("ControlleeChanged", state="stopped", asked=True)


@pytest.mark.full
def test_restarts_leak_no_descriptors(had: SupervisorProcess) -> None:
    had.configure_and_wait(controllee={"argv": ["/bin/true"]})

    def one_life() -> None:
        had.order("start", term=1, for_ms=30_000)
        had.wait_for("ControlleeChanged", state="stopped")

    def descriptors() -> int:
        return len(list(Path(f"/proc/{had.process.pid}/fd").iterdir()))

    one_life()
    wait_until(lambda: descriptors() <= IDLE_DESCRIPTORS)
    for _ in range(30):
        one_life()
    wait_until(lambda: descriptors() <= IDLE_DESCRIPTORS)
