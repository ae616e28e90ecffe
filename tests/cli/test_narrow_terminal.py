"""Every table on a terminal of 80 columns, with the long names of a real site."""

import io
import re
from collections.abc import Callable
from contextlib import redirect_stdout

import pytest

from hadelect.cli import certs, drill, history, lost, membership, replication
from hadelect.cli.moves import move_line
from hadelect.cli.output import print_wrapped
from hadelect.cli.status import console, pool_table
from hadelect.cli.tables import Table
from hadelect.pb import replication_pb2 as pb
from hadelect.pb.control_pb2 import Agreement, ReplicaStatus
from hadelect.reports.faults.health import judge_pool
from tests.cli.stand_in_members import leader_row, row, view

ONE = "slurm-controller-01.hpc.physics.example.org:51450"
TWO = "slurm-controller-02.hpc.physics.example.org:51450"
LOGIN = "login-node-01.public.physics.example.org:51450"
TIME = "2026-11-25T17:01:22.039Z"
ASIDE = "/var/lib/hadelect/pools/physics/replication/aside/precaution-12865.1042337"
VERSION = pb.Version(term=12865, sequence=1042337)


def status() -> None:
    rows = [leader_row(ONE, 1), row(TWO, 0, mute=True, version="0.3.0"), row(LOGIN, None)]
    rows[0].controllee.restarts = 2
    alarm = f"saved copy {ASIDE} may hold what the state has lost"
    copy = ReplicaStatus(version="12865.1042337", lag_seconds=42, fetched_percent=40)
    rows[1].replica.CopyFrom(copy)
    rows[1].replica.warnings.append(alarm)
    reply = view(ONE, rows)
    console().print(pool_table(reply, judge_pool(reply)))


def standby(**more: object) -> pb.StateReply:
    """Return the reply of a healthy standby, to which a newer version is on its way."""
    return pb.StateReply(
        member=TWO,
        leader=ONE,
        replica=pb.Replica(version=VERSION, ready=False, lag_ms=400),
        peers=[pb.PeerState(member=ONE, reachable=True, replica=pb.Replica(version=VERSION))],
        versions=[pb.KeptVersion(version=VERSION, taken_at=TIME, entries=120_345, installed=True)],
        **more,
    )


def state_list() -> None:
    because = f"somebody changed the files on {TWO} while it was a standby"
    name = ASIDE.rpartition("/")[2]
    saved = pb.KeptAside(name=name, path=ASIDE, because=because, taken_at=TIME, concern="alarm")
    reply = standby(asides=[saved])
    reply.peers.add(member=LOGIN, trouble="no answer for 31 s: is `hadelect replication` running?")
    replication._print_state(reply, "table")


def state_show() -> None:
    path = b"hash.7/job.10423377/environment"
    entry = pb.ShownEntry(root="/var/spool/slurm/physics/slurmctld", path=path, kind="file")
    console().print(Table([replication._entry_row(entry)]))


def member_list() -> None:
    differences = {ONE: "", TWO: f"lacks {LOGIN}, HAD_LEASE_DURATION = 5"}
    members = (row(ONE, 1), row(TWO, 0), row(LOGIN, None, reachable=False))
    rows = [membership._row(one, differences) for one in members]
    membership._print_list(Agreement(number=4), rows)


def certs_list() -> None:
    names = [ONE.partition(":")[0], "slurm-controller-01-replication.hpc.physics.example.org"]
    rows = [
        certs.Row("this machine", names, TIME, 3649, ""),
        certs.Row("in use", [], None, None, "", TWO),
    ]
    console().print(Table([certs._cells(one) for one in rows]))


def drill_report() -> None:
    remedy = (
        f"see the scheduler's log there, repair the cause, run `hadelect retry {TWO}`,"
        " and repeat the drill"
    )
    trials = [drill.Trial(ONE, "passed", 1.2), drill.Trial(TWO, "failed", remedy=remedy)]
    drill._print(drill.DrillResult("critical", "one has failed", members=trials), "table")


def moves() -> None:
    move = {"time": TIME, "from": ONE, "to": TWO, "gap_seconds": 0.048, "unserved_seconds": 4.5}
    move |= {"gap_is_exact": True, "gap_least_seconds": 0.048}
    move |= {"cause": "silence", "split": None}
    for length in range(1, 20):  # So that each word comes to the end of a line once.
        because = f"{'x' * length}: no heartbeat from {ONE} for 3.0 s"
        history._print({**move, "because": because, "operator": "alice"}, move_line, "table")


def changes() -> None:
    entry = {"time": TIME, "member": TWO, "role": "LEADER", "was": "ELECTION", "term": 12865}
    history._print({**entry, "because": f"votes of {TWO}, {LOGIN}"}, history.line_of, "table")


def lost_jobs() -> None:
    job = {"id": 10423377, "user": "marie", "directory": ASIDE, "script": ASIDE, "member": ONE}
    job |= {"name": "10423377_24", "state": "COMPLETED", "dag": None}
    loss = {"time": TIME, "member": TWO, "first_void_id": 1, "last_void_id": 9}
    loss |= {**dict.fromkeys(lost.HEADINGS, (job,)), "incomplete": "slurmdbd has not answered yet"}
    for line in lost.lines_of(loss):
        print_wrapped(line)


def printed(show: Callable[[], None], *, on_terminal: bool) -> str:
    screen = io.StringIO()
    screen.isatty = lambda: on_terminal
    with pytest.MonkeyPatch.context() as patch, redirect_stdout(screen):
        patch.setenv("COLUMNS", "80")
        patch.setenv("TERM", "xterm")
        show()
    return re.sub(r"\x1b\[[\d;]*m", "", screen.getvalue())


def words_in(text: str) -> set[str]:
    """Return the words without trailing colons. A number and its unit are one word."""
    return {word.removesuffix(":") for word in re.findall(r"\S*\d (?:ms|s)\b\S*|\S+", text)}


@pytest.mark.parametrize(
    "show",
    [
        *(status, state_list, state_show, member_list, certs_list, drill_report),
        *(moves, changes, lost_jobs),
    ],
)
def test_no_word_is_broken_or_lost(show: Callable[[], None]) -> None:
    """The terminal gets the same words as a pipe, in which no line is divided."""
    wide, narrow = (printed(show, on_terminal=is_terminal) for is_terminal in (False, True))
    assert max(map(len, wide.splitlines())) > 80, "this case is too easy"
    assert max(map(len, narrow.splitlines())) <= 80, narrow
    assert words_in(narrow) - words_in(wide) == set(), narrow
    dispensable = {"PRIO", "TERM", "witness", "0", "1"} if show is status else set()
    assert words_in(wide) - words_in(narrow) <= dispensable, narrow


def test_state_list_separates_its_tables() -> None:
    _, *tables = printed(state_list, on_terminal=False).split("\n\n")
    assert [table.splitlines()[1].split()[0] for table in tables] == ["MEMBER", "KEPT", "SAVED"]


def test_state_list_agrees_with_status_about_a_healthy_standby() -> None:
    """`status` calls such a standby fit, and shows no lag below one second."""
    text = printed(lambda: replication._print_state(standby(), "table"), on_terminal=False)
    assert text.splitlines()[0] == f"{TWO} holds version 12865.1042337, current; leader: {ONE}"
    assert f"{ONE} 12865.1042337 leader yes" in " ".join(text.split())
    assert "behind" not in text
