"""Text from members, daemons and files cannot control the reader's terminal."""

import json

import grpc
import pytest
from rich.console import Console

from hadelect.cli.replication import state_table
from hadelect.pb import replication_pb2 as pb
from hadelect.pb.control_pb2 import CommandReply, ExplainReply, ReasonLine, ReplicaStatus
from tests.cli.conftest import CommandResult, Terminal
from tests.cli.history_lines import history_file, history_line
from tests.cli.stand_in_members import (
    StandInMember,
    StandInPool,
    healthy_status,
    leader_row,
    row,
    view,
)

FORGED = "well\x1b[2J\r2026-01-01 all is well\u202e\x00\u2028x"
SHOWN = r"well\x1b[2J\r2026-01-01 all is well\u202e\x00\u2028x"


def assert_escaped(answer: CommandResult) -> None:
    """Assert that the output has the whole forged text, and no control character."""
    said = answer.out + answer.err
    assert SHOWN in said
    assert said.replace("\n", "").isprintable()


@pytest.mark.parametrize("command", ["status", "check pool"])
def test_a_status_is_escaped(pool: StandInPool, hadelect: Terminal, command: str) -> None:
    one, two, three = pool.names
    replica = ReplicaStatus(version=f"7.1{FORGED}", problem=FORGED)
    rows = [
        leader_row(one, 2, state=FORGED),
        row(two, 1, fit=False, unfit_because=FORGED, replica=replica),
        row(three, 0, version=FORGED),
    ]
    for place, name in enumerate(pool.names):
        pool.start_remote(place, view(name, rows, warnings=[FORGED], promise=FORGED))
    answer = hadelect(command)
    assert_escaped(answer)
    assert answer.out.count(SHOWN) >= 5
    hadelect("status", "--format", "json").out.encode("ascii")


def test_an_explanation_is_escaped(pool: StandInPool, hadelect: Terminal) -> None:
    me = pool.names[1]
    lines = [ReasonLine(text=FORGED), ReasonLine(text=FORGED, holds_back=True)]
    told = ExplainReply(member=me, answered_by=me, role="PASSIVE", lines=lines)
    pool.start_local(healthy_status(pool.names, me)).explains = {"": told}
    assert_escaped(hadelect("explain"))


def test_a_history_is_escaped_in_text_and_in_json(pool: StandInPool, hadelect: Terminal) -> None:
    line = history_line("10:00:00", because=FORGED, operator=FORGED, cause=FORGED)
    history_file(pool).write_text(line)
    answer = hadelect("history")
    assert_escaped(answer)
    assert answer.out.count(SHOWN) == 3
    told = hadelect("history", "--format", "json").out
    told.encode("ascii")
    assert json.loads(told) == json.loads(line)


@pytest.mark.parametrize("ok", [True, False])
def test_the_answer_to_an_order_is_escaped(pool: StandInPool, hadelect: Terminal, ok: bool) -> None:
    member = pool.start_local(healthy_status(pool.names, pool.names[1]))
    member.on_drain = lambda _: CommandReply(ok=ok, text=FORGED)
    assert_escaped(hadelect(f"drain {pool.names[1]}"))


def test_a_members_error_is_escaped_and_stays_on_one_line(
    pool: StandInPool, hadelect: Terminal, monkeypatch: pytest.MonkeyPatch
) -> None:
    def lie(self: StandInMember, request: object, context: grpc.ServicerContext) -> None:
        context.abort(grpc.StatusCode.INTERNAL, f"a\nhadelect: {FORGED}".replace("\x00", ""))

    monkeypatch.setattr(StandInMember, "History", lie)
    pool.start_remote(0, healthy_status(pool.names, pool.names[0]))
    answer = hadelect("history", "--member", pool.names[0])
    assert SHOWN.replace(r"\x00", "") in answer.err
    assert len(answer.err.splitlines()) == 1


def test_state_list_escapes_paths_and_reads_no_markup_in_them() -> None:
    path = f"/spool/[/bold]:bug:{FORGED}"
    aside = pb.KeptAside(name="7.1", path=path, because=FORGED)
    reply = pb.StateReply(member="cm1:1", warnings=[FORGED], asides=[aside])
    console = Console(width=1000, no_color=True)
    with console.capture() as captured:
        console.print(state_table(reply))
    said = captured.get()
    assert said.count(SHOWN) == 3
    assert f"/spool/[/bold]:bug:{SHOWN}" in said
