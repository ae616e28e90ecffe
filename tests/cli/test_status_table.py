"""The table of `status` in narrow and wide terminals."""

import pytest
from rich.console import Console

from hadelect.cli.output import age
from hadelect.cli.status import pool_table
from hadelect.pb.control_pb2 import ReplicaStatus, StatusReply
from hadelect.reports.faults.health import judge_pool
from tests.cli.stand_in_members import leader_row, row, view

CLUSTER = [f"cm{i}.cluster.example.org:51450" for i in (1, 2, 3)]


def drawn(reply: StatusReply, width: int) -> list[str]:
    console = Console(width=width, no_color=True)
    with console.capture() as captured:
        console.print(pool_table(reply, judge_pool(reply)))
    return [line.rstrip() for line in captured.get().splitlines()]


def worst(names: list[str]) -> StatusReply:
    one, two, three = names
    rows = [
        row(one, 2, role="UNREACHABLE", reachable=False, last_heard_seconds=183.0),
        leader_row(two, 1, term=65, state="stop_failed"),
        row(three, 0, drained=True, fit=False, unfit_because="x", mute=True, version="0.0.9"),
    ]
    return view(two, rows)


def test_in_eighty_columns_the_common_ending_of_the_names_moves_into_a_note() -> None:
    lines = drawn(worst(CLUSTER), 80)
    assert all(len(line) <= 80 for line in lines)
    assert "all names end in .cluster.example.org:51450" in lines
    (third,) = (line for line in lines if line.startswith("cm3 "))
    assert " ".join(third.split()) == "cm3 PASSIVE (no vote) - no: drained 0.1 s 0.0.9"


def test_in_eighty_columns_a_cell_that_does_not_fit_moves_to_its_own_line() -> None:
    reply = worst(["10.77.0.1:51450", "10.77.0.2:51450", "10.77.0.3:51450"])
    reply.members[2].replica.CopyFrom(ReplicaStatus(version="128.15", lag_seconds=1))
    reply.members[2].version = reply.members[0].version
    (third,) = (line for line in drawn(reply, 80) if line.startswith("10.77.0.3:51450 "))
    assert " ".join(third.split()[1:]) == "PASSIVE (no vote) - 128.15 (-1.0 s)"
    assert any("TAKES OVER: no: drained" in line for line in drawn(reply, 80))


def test_names_are_whole_if_they_fit() -> None:
    lines = drawn(worst(CLUSTER), 120)
    assert [line.split()[0] for line in lines if "51450  " in line] == CLUSTER


def test_addresses_are_never_shortened() -> None:
    lines = drawn(worst(["10.0.0.1:51450", "10.0.0.2:51450", "10.0.0.3:51450"]), 80)
    assert any(line.startswith("10.0.0.3:51450") for line in lines)


def test_a_witness_has_no_priority_and_no_scheduler() -> None:
    reply = view("a:1", [leader_row("a:1", 0), row("b:2", None)])
    (line,) = (line for line in drawn(reply, 100) if line.startswith("b:2"))
    assert line.split() == ["b:2", "witness", "PASSIVE", "7", "-", "-", "0.1", "s"]


def test_the_note_on_the_version_covers_only_reachable_members() -> None:
    """An unreachable member may have been upgraded meanwhile."""
    away = row("c:3", 0, role="UNREACHABLE", reachable=False)
    reply = view("a:1", [leader_row("a:1", 2), row("b:2", 1), away])
    assert "the 2 reachable members run hadelect 0.9.0" in drawn(reply, 100)
    reply.members[1].reachable = False
    assert "the only reachable member runs hadelect 0.9.0" in drawn(reply, 100)


def test_restarts_are_shown() -> None:
    reply = view("a:1", [leader_row("a:1", 0)])
    reply.members[0].controllee.restarts = 2
    assert any("running 4711 (2 restarts)" in line for line in drawn(reply, 100))
    reply.members[0].controllee.restarts = 1
    assert any("running 4711 (1 restart)" in line for line in drawn(reply, 100))


def test_failed_probes_are_shown() -> None:
    reply = view("a:1", [leader_row("a:1", 0)])
    reply.members[0].controllee.check.failures = 2
    assert any("running 4711 (2 failed probes)" in line for line in drawn(reply, 100))


def test_each_row_shows_the_version_of_its_copy_or_a_dash_if_it_is_unknown() -> None:
    reply = worst(CLUSTER)
    reply.members[1].replica.CopyFrom(ReplicaStatus(version="65.42", lag_seconds=0.2))
    reply.members[2].replica.CopyFrom(ReplicaStatus(lag_seconds=360, problem="x"))
    lines = drawn(reply, 100)
    one, two, three = (next(x for x in lines if x.startswith(f"cm{i} ")) for i in (1, 2, 3))
    assert "COPY" in next(line for line in lines if line.startswith("MEMBER")).split()
    assert " 65.42 " in two
    assert three.split()[7:9] == ["none", "no:"]
    assert one.split()[5] == "-"
    assert all(len(line) <= 80 for line in drawn(reply, 80))


def test_the_copy_of_an_unreachable_member_has_its_last_version_and_no_lag() -> None:
    away = row("c:3", 0, role="UNREACHABLE", reachable=False)
    away.replica.CopyFrom(ReplicaStatus(version="65.42", lag_seconds=37))
    lines = drawn(view("a:1", [leader_row("a:1", 2), row("b:2", 1), away]), 100)
    (line,) = (line for line in lines if line.startswith("c:3"))
    assert " was 65.42 " in line
    assert "37" not in line


@pytest.mark.parametrize(
    "seconds, words",
    [(0.04, "0.0 s"), (9.9, "9.9 s"), (10, "10 s"), (119, "119 s"), (180, "3 min"), (9000, "2 h")],
)
def test_an_age_is_short_and_has_a_fitting_unit(seconds: float, words: str) -> None:
    assert age(seconds) == words


def test_standbys_in_a_pause_are_not_shown_as_unfit() -> None:
    """A pause keeps the standbys from leading, but that is no fault of theirs."""
    reply = worst(CLUSTER)
    reply.paused.holder = CLUSTER[1]
    assert not any("not fit" in line for line in drawn(reply, 120))


def test_drills_are_mentioned_only_after_a_head_node_has_passed_one() -> None:
    reply = view("a:1", [leader_row("a:1", 1), row("b:2", 0)])
    assert "drill" not in str(drawn(reply, 100))
    reply.members[0].proved_at = 86_400
    assert "passed `hadelect drill`: a:1 1970-01-02, b:2 not yet" in drawn(reply, 100)
