"""`status` with stand-in members: which of them it asks, what it prints, and how it exits."""

import socket
from typing import Never

import pytest

from hadelect.admin.client import calls
from hadelect.admin.client.calls import LOCAL_SECONDS
from hadelect.admin.client.failure import Exit, Failure
from hadelect.config.load import load_pool
from hadelect.pb.control_pb2 import Hold, Notice
from hadelect.reports.faults.health import judge_pool
from hadelect.reports.status.merge import Answers, NoAnswer, merge_answers
from tests.cli.conftest import ANSWER_SECONDS, Terminal
from tests.cli.stand_in_members import StandInPool, healthy_status, leader_row, row, view


def test_a_healthy_pool_exits_0_and_begins_with_the_leader_and_its_scheduler(
    pool: StandInPool, hadelect: Terminal
) -> None:
    reply = healthy_status(pool.names, pool.names[1])
    reply.failures_left = 1
    pool.start_local(reply)
    answer = hadelect("status")
    assert answer.code == 0
    assert answer.out.splitlines()[:2] == [
        f"pool pool.example.org: {pool.names[0]} leads in term 7",
        "NEGOTIATOR running since 2026-01-01T00:00:00Z; the pool survives 1 failure",
    ]
    assert "stopped" not in answer.out
    assert "running 4711" in answer.out
    assert "all members run hadelect 0.9.0" in answer.out


@pytest.mark.parametrize("mode", ["majority", "lock", "none"])
def test_the_mode_is_named_and_changes_no_exit_code(pool, hadelect, mode):
    reply = healthy_status(pool.names, pool.names[1])
    reply.arbitration = mode
    pool.start_local(reply)
    answer = hadelect("status")
    assert answer.code == 0
    assert f"the pool is in mode {mode}" in answer.out
    assert ("a split network can give two schedulers" in answer.out) == (mode == "none")


def test_a_single_head_node_is_not_warned_of_a_split_brain(pool, hadelect):
    reply = healthy_status(pool.names, pool.names[0])
    reply.arbitration = "none"
    del reply.members[1:]
    pool.start_local(reply)
    assert "the pool is in mode none\n" in hadelect("status").out


def test_json_has_the_promised_keys_and_values(pool: StandInPool, hadelect: Terminal) -> None:
    pool.start_local(healthy_status(pool.names, pool.names[1]))
    told = hadelect("status", "--format", "json").json
    assert told["pool"] == "pool.example.org"
    assert told["leader"] == pool.names[0]
    assert (told["term"], told["arbitration"], told["paused"]) == (7, "majority", None)
    assert told["answered_by"] == pool.names[1]
    assert told["warnings"] == []
    first, second, _ = told["members"]
    assert first | {"last_heard_seconds": 0.1} == first
    assert first["controllee"] == {
        "name": "NEGOTIATOR",
        "state": "running",
        "pid": 4711,
        "since": "2026-01-01T00:00:00Z",
        "restarts": 0,
        "check": None,  # Only the member that answers reports its probe.
    }
    assert {"member": pool.names[0], "priority": 2, "primary": True}.items() <= first.items()
    assert {"role": "LEADER", "reachable": True, "fit": True}.items() <= first.items()
    assert {"drained": False, "term": 7, "version": "0.9.0"}.items() <= first.items()
    assert {"config_digest": "abc", "witness": False, "replica": None}.items() <= first.items()
    assert second["controllee"]["pid"] is None


DEGRADED: dict[str, tuple[dict[str, object], str]] = {
    "unreachable": ({"role": "UNREACHABLE", "reachable": False}, "is unreachable"),
    "drained": ({"drained": True}, "is drained"),
    "drained, said why": (
        {"drained": True, "drained_because": "disk swap (alice)"},
        "is drained: disk swap (alice); `hadelect undrain ",
    ),
    "unfit": (
        {"fit": False, "unfit_because": "restart limit"},
        "is not fit: restart limit",
    ),
    "not yet": ({"role": "PRE"}, "is still starting (PRE)"),
    "mute": ({"mute": True}, "has just started: it may not vote yet"),
    "astray": ({"leader": "elsewhere:1"}, "follows elsewhere:1"),
}


@pytest.mark.parametrize("case", DEGRADED)
def test_a_standby_with_a_fault_degrades_the_pool_with_the_reason(
    pool: StandInPool, hadelect: Terminal, case: str
) -> None:
    fault, words = DEGRADED[case]
    one, two, three = pool.names
    pool.start_local(view(one, [leader_row(one, 2), row(two, 1), row(three, 0, **fault)]))
    answer = hadelect("status")
    assert answer.code == 1
    assert f"degraded: {three} {words}" in answer.out


def test_a_drained_witness_does_not_degrade_the_pool(pool: StandInPool, hadelect: Terminal) -> None:
    """A witness never leads, and it still votes."""
    one, two, three = pool.names
    pool.start_local(
        view(one, [leader_row(one, 2), row(two, 1), row(three, None, witness=True, drained=True)])
    )
    assert hadelect("status").code == 0


@pytest.mark.parametrize("state", ["starting", "stopping", "stopped", "stop_failed"])
def test_a_leader_without_a_running_scheduler_degrades_the_pool(
    pool: StandInPool, hadelect: Terminal, state: str
) -> None:
    one, two, three = pool.names
    pool.start_local(view(one, [leader_row(one, 2, state=state), row(two, 1), row(three, 0)]))
    answer = hadelect("status")
    assert answer.code == 1
    assert f"NEGOTIATOR {state}" in answer.out.splitlines()[1]


def test_a_pool_without_a_leader_exits_2(pool: StandInPool, hadelect: Terminal) -> None:
    pool.start_local(view(pool.names[0], [row(name, 2 - i) for i, name in enumerate(pool.names)]))
    answer = hadelect("status")
    assert answer.code == 2
    assert answer.out.startswith("pool pool.example.org: NO LEADER: 3 of 3 members are reachable")
    assert hadelect("status", "--format", "json").json["leader"] is None


def test_without_a_majority_status_names_the_needed_number_and_both_remedies(
    pool: StandInPool, hadelect: Terminal
) -> None:
    one, two, three = pool.names
    gone: dict[str, object] = {"role": "UNREACHABLE", "reachable": False}
    pool.start_local(view(one, [row(one, 2), row(two, 1, **gone), row(three, 0, **gone)]))
    first, _, problems = hadelect("status").out.split("\n\n")
    then, *others, more = problems.splitlines()
    assert first.splitlines()[0].endswith(
        "NO LEADER: 1 of 3 members are reachable, but a majority needs 2 [too_few_members]"
    )
    assert then.startswith("what to do: start the members that are off")
    assert f"`hadelect member force --lost {two} --lost {three} --reason …`" in then
    assert [line.split(" is unreachable")[0] for line in others] == [
        f"problem: {two}",
        f"problem: {three}",
    ]
    assert more.endswith("`hadelect help too_few_members`")


@pytest.mark.usefixtures("with_units")
def test_a_member_that_is_away_is_one_problem(pool: StandInPool, hadelect: Terminal) -> None:
    one, two, three = pool.names
    text = f"{three} is not connected: no route"
    notice = Notice(name="no_direct_link", text=text, member=three, because="no route")
    rows = [leader_row(one, 2), row(two, 1), row(three, 0, role="UNREACHABLE", reachable=False)]
    pool.start_local(view(one, rows, notices=[notice]))
    advice = "see `systemctl status hadelect-had` there"
    assert hadelect("status").out.split("\n\n")[2].splitlines()[:-1] == [
        f"degraded: {three} is unreachable (no route); {advice} [unreachable]"
    ]
    assert hadelect("status", "--format", "json").json["warnings"] == [text]


def test_the_first_line_says_if_all_members_are_reachable_but_unfit(
    pool: StandInPool, hadelect: Terminal
) -> None:
    rows = [row(name, 2 - i, fit=False) for i, name in enumerate(pool.names)]
    pool.start_local(view(pool.names[0], rows))
    first = (
        "pool pool.example.org: NO LEADER: 3 of 3 members are reachable, and none of them may lead"
    )
    assert hadelect("status").out.startswith(first)


def test_a_scheduler_that_ended_in_a_pause_gets_the_advice_to_restart(
    pool: StandInPool, hadelect: Terminal
) -> None:
    one, two, three = pool.names
    rows = [leader_row(one, 2, state="stopped"), row(two, 1), row(three, 0)]
    pool.start_local(view(one, rows, paused=Hold(holder=one, untouched=True)))
    assert "NEGOTIATOR stopped (`hadelect restart` starts it)" in hadelect("status").out


@pytest.mark.usefixtures("with_units")
def test_if_nobody_answers_status_exits_3_with_one_cause_and_one_remedy(
    pool: StandInPool, hadelect: Terminal
) -> None:
    answer = hadelect("status")
    assert answer.code == 3
    assert answer.out.startswith("pool hadelect: NOBODY ANSWERED")
    assert answer.out.count("UNREACHABLE") == 3
    headline, table, below = answer.out.split("\n\n")
    assert headline.count("connection refused") == 1
    assert "never" not in table
    advice, _ = below.splitlines()
    assert advice.startswith("what to do: ")
    assert answer.out.index("hadelect activate") < answer.out.index("systemctl start")
    told = hadelect("status", "--format", "json").json
    assert (told["leader"], told["answered_by"]) == (None, None)
    assert [m["role"] for m in told["members"]] == ["UNREACHABLE"] * 3
    assert [m["priority"] for m in told["members"]] == [2, 1, 0]
    assert [one["member"] for one in told["tagged"]] == pool.names


def test_if_nobody_answers_different_causes_name_their_members(pool: StandInPool) -> None:
    one, two, three = pool.names
    missing = (NoAnswer(one, "refused"), NoAnswer(two, "no route"), NoAnswer(three, "refused"))
    answers = Answers(load_pool(pool.config), (), missing, local=False, at=0)
    (fault,) = judge_pool(merge_answers(answers)).all
    assert fault.text.endswith(f"({one}, {three}: refused; {two}: no route)")


def test_the_local_member_is_asked_first(pool: StandInPool, hadelect: Terminal) -> None:
    pool.start_local(healthy_status(pool.names, pool.names[0]))
    pool.start_remote(1, healthy_status(pool.names, pool.names[1], leader=1))
    assert hadelect("status", "--format", "json").json["leader"] == pool.names[0]


def test_the_others_are_asked_if_the_local_member_knows_no_leader(
    pool: StandInPool, hadelect: Terminal
) -> None:
    """The local member may have just started, or may not have joined the pool yet."""
    one, two, three = pool.names
    down: dict[str, object] = {"role": "UNREACHABLE", "reachable": False}
    pool.start_local(view(one, [row(one, 2), row(two, 1, **down), row(three, 0, **down)]))
    pool.start_remote(1, healthy_status(pool.names, two, leader=1))
    assert hadelect("status").out.startswith(f"pool pool.example.org: {two} leads in term 7")
    assert hadelect("leader").out == f"{two}\n"


@pytest.mark.ci
def test_one_member_answers_in_time_while_one_is_dead_and_one_is_frozen(
    pool: StandInPool, impatient_hadelect: Terminal
) -> None:
    pool.start_frozen(0)
    one, two, three = pool.names
    down: dict[str, object] = {"role": "UNREACHABLE", "reachable": False}
    pool.start_remote(
        2, view(three, [row(one, 2, **down), row(two, 1, **down), leader_row(three, 0)])
    )
    answer = impatient_hadelect("status", "--format", "json")
    assert answer.seconds < ANSWER_SECONDS
    assert answer.code == 1
    assert answer.json["leader"] == three
    assert [m["role"] for m in answer.json["members"]] == ["UNREACHABLE"] * 2 + ["LEADER"]
    assert any(one in text and "no answer in time" in text for text in answer.json["warnings"])
    assert any(two in text and "refused" in text for text in answer.json["warnings"])


@pytest.mark.ci
def test_the_others_are_asked_in_time_if_the_local_member_is_frozen(
    pool: StandInPool, impatient_hadelect: Terminal
) -> None:
    pool.start_frozen(0)
    pool.start_remote(1, healthy_status(pool.names, pool.names[1], leader=1))
    pool.start_remote(2, healthy_status(pool.names, pool.names[2], leader=1))
    frozen = _frozen_socket(pool)
    answer = impatient_hadelect("status", "--format", "json")
    frozen.close()
    assert answer.seconds < ANSWER_SECONDS
    assert answer.json["leader"] == pool.names[1]


@pytest.mark.ci
def test_a_busy_pool_is_asked_again(pool: StandInPool, hadelect: Terminal, monkeypatch) -> None:
    for name, seconds in {"LOCAL_SECONDS": 0.01, "POOL_SECONDS": 0.01, "BUSY_SECONDS": 60}.items():
        monkeypatch.setattr(calls, name, seconds)
    pool.start_remote(1, healthy_status(pool.names, pool.names[1], leader=1)).status_delay = 0.3
    assert hadelect("status", "--format", "json").json["answered_by"] == pool.names[1]


@pytest.mark.ci
@pytest.mark.parametrize("readable", [True, False])
def test_a_busy_local_member_is_waited_for_if_it_is_the_only_one(
    pool: StandInPool, hadelect: Terminal, readable: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The other members refuse at once, or this user may not read the key for asking them."""

    def unreadable(_: object) -> Never:
        raise Failure("cannot read it", Exit.CONFIG)

    if not readable:
        monkeypatch.setattr(calls, "credentials_of", unreadable)
    monkeypatch.setattr(calls, "LOCAL_SECONDS", LOCAL_SECONDS)
    pool.start_local(healthy_status(pool.names, pool.names[0])).status_delay = 2 * LOCAL_SECONDS
    assert hadelect("status", "--format", "json").json["answered_by"] == pool.names[0]


def test_two_leaders_are_both_named_and_exit_2(pool: StandInPool, hadelect: Terminal) -> None:
    one, two, three = pool.names
    down: dict[str, object] = {"role": "UNREACHABLE", "reachable": False}
    pool.start_remote(0, view(one, [leader_row(one, 2), row(two, 1, **down), row(three, 0)]))
    pool.start_remote(
        1, view(two, [row(one, 2, **down), leader_row(two, 1, term=65), row(three, 0, **down)])
    )
    pool.start_remote(2, view(three, [leader_row(one, 2), row(two, 1, **down), row(three, 0)]))
    answer = hadelect("status")
    assert answer.code == 2
    assert answer.out.startswith(
        f"pool pool.example.org: 2 LEADERS (split brain): {one} (term 7) and {two} (term 65)"
    )
    assert hadelect("status", "--format", "json").json["leader"] == two


def test_another_program_on_a_members_port_is_shown_as_unreachable(
    pool: StandInPool, hadelect: Terminal
) -> None:
    pool.start_other_program(0, b"HTTP/1.1 400 Bad Request\r\n\r\n")
    pool.start_other_program(1, b"")
    answer = hadelect("status")
    assert answer.code == 3
    assert answer.seconds < ANSWER_SECONDS
    assert answer.out.count("UNREACHABLE") == 3
    assert "Traceback" not in answer.out + answer.err


def test_no_line_is_wrapped_in_a_pipe(pool: StandInPool, hadelect: Terminal) -> None:
    """A search with grep must find whole rows."""
    says = healthy_status(pool.names, pool.names[0])
    says.notices.add(name="log_fails", text="many words " * 50)
    pool.start_local(says)
    lines = hadelect("status").out.splitlines()
    assert [line.split()[0] for line in lines if "PASSIVE" in line] == pool.names[1:]
    assert sum("many words" in line for line in lines) == 1


def test_configuration_errors_exit_78_with_one_line_each(
    pool: StandInPool, hadelect: Terminal
) -> None:
    pool.config.write_text("HAD_LIST = cm1, cm2\n")
    answer = hadelect("status")
    assert answer.code == 78
    assert answer.out == ""
    lines = answer.err.splitlines()
    assert len(lines) == 2
    assert all(line.startswith("hadelect: ") for line in lines)
    pool.config.write_text("HAD_LSIT = cm1:1\n")
    assert "did you mean HAD_LIST?" in hadelect("status").err


def test_differing_versions_get_a_column(pool: StandInPool, hadelect: Terminal) -> None:
    one, two, three = pool.names
    pool.start_local(view(one, [leader_row(one, 2), row(two, 1, version="0.0.9"), row(three, 0)]))
    out = hadelect("status").out
    assert "VERSION" in out
    assert "0.0.9" in out


def _frozen_socket(pool: StandInPool) -> socket.socket:
    listener = socket.socket(socket.AF_UNIX)
    listener.bind(str(pool.socket))
    listener.listen()
    return listener


def test_no_row_is_marked_self_without_a_local_member(
    pool: StandInPool, hadelect: Terminal
) -> None:
    for place, name in enumerate(pool.names):
        pool.start_remote(place, healthy_status(pool.names, name))
    answer = hadelect("status")
    assert answer.code == 0
    assert "self" not in answer.out.split()


def test_a_standby_that_has_missed_the_end_of_a_pause_does_not_make_the_pool_paused(
    pool: StandInPool, hadelect: Terminal
) -> None:
    one, two, three = pool.names
    late = row(two, 1, fit=False, unfit_because=f"paused: {one} keeps the scheduler")
    pool.start_local(view(one, [leader_row(one, 2), late, row(three, 0)]))
    faults = hadelect("status", "--format", "json").json["all_faults"]
    assert [(fault["name"], fault["member"]) for fault in faults] == [("follows_another", two)]
