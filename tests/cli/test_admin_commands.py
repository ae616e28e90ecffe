"""`leader`, `handover`, `drain`, `undrain`, `retry` and `restart`, with stand-in members."""

import asyncio
import socket
import sys
import threading
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from hadelect.admin.client import handover, orders
from hadelect.admin.client.targets import check_socket
from hadelect.pb.control_pb2 import (
    CommandReply,
    DrainRequest,
    HandoverRequest,
    RestartRequest,
    RetryRequest,
)
from tests.cli.conftest import Terminal
from tests.cli.stand_in_members import StandInPool, healthy_status, leader_row, row, view
from tests.support import needs
from tests.support.processes import run_captured

# --- leader --------------------------------------------------------------------------------------


def test_leader_prints_the_entry_and_nothing_else(pool: StandInPool, hadelect: Terminal) -> None:
    pool.start_local(healthy_status(pool.names, pool.names[2]))
    answer = hadelect("leader")
    assert (answer.code, answer.out, answer.err) == (0, f"{pool.names[0]}\n", "")
    assert hadelect("leader", "--format", "json").json == {"leader": pool.names[0]}


def test_leader_exits_1_if_there_is_no_leader_or_two(pool: StandInPool, hadelect: Terminal) -> None:
    one, two, three = pool.names
    member = pool.start_local(view(one, [row(one, 2), row(two, 1), row(three, 0)]))
    answer = hadelect("leader")
    assert (answer.code, answer.out) == (1, "")
    assert answer.err == (
        "hadelect: NO LEADER: 3 of 3 members are reachable; `hadelect status` says what to do\n"
    )
    member.change(view(one, [leader_row(one, 2), leader_row(two, 1, term=65), row(three, 0)]))
    answer = hadelect("leader")
    assert (answer.code, answer.out) == (1, "")
    assert answer.err.startswith("hadelect: 2 LEADERS (split brain): ")


def test_leader_exits_3_if_nobody_answers(pool: StandInPool, hadelect: Terminal) -> None:
    assert (hadelect("leader").code, hadelect("leader").out) == (3, "")


@pytest.mark.ci
def test_leader_with_wait_returns_as_soon_as_there_is_a_leader(
    pool: StandInPool, hadelect: Terminal
) -> None:
    member = pool.start_local(view(pool.names[0], [row(name, 0) for name in pool.names]))
    coming = threading.Timer(0.5, member.change, [healthy_status(pool.names, pool.names[0])])
    coming.start()
    answer = hadelect("leader", "--wait", "30")
    assert (answer.code, answer.out) == (0, f"{pool.names[0]}\n")
    assert answer.seconds < 15


# --- handover ------------------------------------------------------------------------------------


@pytest.mark.ci
def test_handover_waits_until_the_new_leaders_scheduler_runs(
    pool: StandInPool, hadelect: Terminal
) -> None:
    one, two, _ = pool.names
    member = pool.start_local(healthy_status(pool.names, one))
    starting = view(
        one, [row(one, 2), leader_row(two, 1, term=65, state="starting"), row("x:1", 0)]
    )

    def move(_: HandoverRequest) -> CommandReply:
        member.change(starting)
        threading.Timer(0.5, member.change, [healthy_status(pool.names, one, leader=1)]).start()
        return CommandReply(ok=True, text=f"handed over to {two}", leader=two)

    member.on_handover = move
    answer = hadelect("handover", "--to", two, "--reason", "kernel update")
    assert (answer.code, answer.out) == (0, f"handed over to {two}\n")
    assert answer.seconds >= 0.5
    (request,) = member.asked
    assert isinstance(request, HandoverRequest)
    assert (request.to, request.reason, request.operator) == (two, "kernel update", "alice")
    assert (request.wait_seconds, request.dry_run, request.force) == (0, False, False)


@pytest.mark.ci
@pytest.mark.parametrize("command", ["handover", "restart"])
def test_the_command_fails_if_the_scheduler_ends_soon_after_its_start(
    pool: StandInPool, hadelect: Terminal, monkeypatch: pytest.MonkeyPatch, command: str
) -> None:
    monkeypatch.setattr(handover, "STAYS_SECONDS", 60.0)
    one, two, _ = pool.names
    member = pool.start_local(healthy_status(pool.names, one))
    leader = one if command == "restart" else two

    def start(_: object) -> CommandReply:
        member.change(healthy_status(pool.names, one, leader=pool.names.index(leader)))
        again = healthy_status(pool.names, one, leader=pool.names.index(leader))
        again.members[pool.names.index(leader)].controllee.restarts = 1
        threading.Timer(0.5, member.change, [again]).start()
        return CommandReply(ok=True, text="it runs", leader=leader)

    member.on_handover = member.on_restart = start
    answer = hadelect(command)
    assert (answer.code, answer.out) == (1, "")
    assert answer.err.startswith(f"hadelect: NEGOTIATOR could not start on {leader}, or it ended")
    assert f"`hadelect history --member {leader}` says why" in answer.err


def test_restart_waits_if_the_local_member_still_shows_the_scheduler_as_starting(
    pool: StandInPool, hadelect: Terminal
) -> None:
    one = pool.names[0]
    member = pool.start_local(healthy_status(pool.names, one))

    def restart(_: object) -> CommandReply:
        stale = healthy_status(pool.names, one)
        stale.members[0].controllee.state = "starting"
        member.change(stale)
        threading.Timer(0.2, member.change, [healthy_status(pool.names, one)]).start()
        return CommandReply(ok=True, text="it runs", leader=one)

    member.on_restart = restart
    assert hadelect("restart").code == 0


def test_handover_fails_if_the_old_leader_already_leads_again(
    pool: StandInPool, hadelect: Terminal
) -> None:
    one, two, _ = pool.names
    member = pool.start_local(healthy_status(pool.names, one))

    def move(_: HandoverRequest) -> CommandReply:
        rows = [leader_row(one, 2, term=128), row(two, 1), row("x:1", 0)]
        member.change(view(one, rows))
        return CommandReply(ok=True, leader=two)

    member.on_handover = move
    answer = hadelect("handover")
    assert answer.code == 1
    assert f"NEGOTIATOR could not start on {two}, or it ended" in answer.err


def test_a_refused_handover_exits_1_with_the_reason(pool: StandInPool, hadelect: Terminal) -> None:
    member = pool.start_local(healthy_status(pool.names, pool.names[0]))
    member.on_handover = lambda _: CommandReply(ok=False, text="nobody else is fit")
    answer = hadelect("handover")
    assert (answer.code, answer.out) == (1, "")
    assert answer.err == "hadelect: refused: nobody else is fit\n"
    told = hadelect("handover", "--format", "json")
    assert (told.code, told.json["ok"], told.json["text"]) == (1, False, "nobody else is fit")


def test_a_late_handover_is_not_called_refused_and_a_wrong_name_is_reported_in_json(
    pool: StandInPool, hadelect: Terminal
) -> None:
    member = pool.start_local(view(pool.names[0], [leader_row(pool.names[0], 2)]))
    late = CommandReply(ok=False, text="not over after 1 s, it goes on", late=True)
    member.on_handover = lambda _: late
    answer = hadelect("handover")
    assert (answer.code, answer.err) == (1, "hadelect: not over after 1 s, it goes on\n")
    answer = hadelect("handover", "--to", "nobody:1", "--format", "json")
    assert (answer.code, answer.json["ok"]) == (1, False)
    assert "nobody:1" in answer.json["text"]


def test_handover_fails_if_the_scheduler_does_not_run_in_time(
    pool: StandInPool, hadelect: Terminal
) -> None:
    one, two, three = pool.names
    member = pool.start_local(healthy_status(pool.names, one))
    late = view(one, [row(one, 2), leader_row(two, 1, term=65, state="starting"), row(three, 0)])

    def move(_: HandoverRequest) -> CommandReply:
        member.change(late)
        return CommandReply(ok=True, leader=two)

    member.on_handover = move
    answer = hadelect("handover", "--wait", "0.5")
    assert answer.code == 1
    assert f"{two} leads, but NEGOTIATOR is not running there yet (starting)" in answer.err


def test_a_dry_run_waits_for_nothing(pool: StandInPool, hadelect: Terminal) -> None:
    member = pool.start_local(healthy_status(pool.names, pool.names[0]))
    member.on_handover = lambda asked: CommandReply(ok=asked.dry_run, text="would move")
    answer = hadelect("handover", "--dry-run")
    assert (answer.code, answer.out) == (0, "would move\n")


def test_handover_to_an_unknown_or_ambiguous_name_is_refused_at_once(
    pool: StandInPool, hadelect: Terminal
) -> None:
    member = pool.start_local(healthy_status(pool.names, pool.names[0]))
    answer = hadelect("handover", "--to", "10.77.0.99:1")
    assert answer.code == 1
    assert "10.77.0.99:1 is not in HAD_LIST; name one of " + pool.names[0] in answer.err
    answer = hadelect("handover", "--to", "127.0.0.1")
    assert "127.0.0.1 names more than one member" in answer.err
    assert member.asked == []


# --- drain ---------------------------------------------------------------------------------------


@pytest.mark.parametrize("command, undrain", [("drain", False), ("undrain", True)])
def test_drain_and_undrain_send_operator_and_reason_and_print_the_reply(
    pool: StandInPool, hadelect: Terminal, command: str, undrain: bool
) -> None:
    member = pool.start_local(healthy_status(pool.names, pool.names[0]))
    member.on_drain = lambda asked: CommandReply(ok=True, text=f"as you say, {asked.operator}")
    answer = hadelect(command, pool.names[1], "--reason", "disk swap")
    assert (answer.code, answer.out) == (0, "as you say, alice\n")
    (request,) = member.asked
    assert isinstance(request, DrainRequest)
    assert (request.member, request.undrain) == (pool.names[1], undrain)
    assert (request.reason, request.operator) == ("disk swap", "alice")


def test_a_refused_drain_exits_1(pool: StandInPool, hadelect: Terminal) -> None:
    member = pool.start_local(healthy_status(pool.names, pool.names[0]))
    member.on_drain = lambda _: CommandReply(ok=False, text="a witness never leads")
    answer = hadelect("drain", pool.names[1])
    assert (answer.code, answer.err) == (1, "hadelect: refused: a witness never leads\n")


def test_retry_names_the_member_and_exits_1_if_it_stays_unfit(
    pool: StandInPool, hadelect: Terminal
) -> None:
    member = pool.start_local(healthy_status(pool.names, pool.names[0]))
    assert hadelect("retry").code == 0
    answer = hadelect("retry", pool.names[1], "--reason", "exec works")
    assert (answer.code, answer.err) == (1, "hadelect: refused: it is not fit: exec failed\n")
    asked = [request for request in member.asked if isinstance(request, RetryRequest)]
    assert [(one.member, one.operator) for one in asked] == [
        ("", "alice"),
        (pool.names[1], "alice"),
    ]


@pytest.mark.ci
def test_restart_sends_its_member_operator_and_options(
    pool: StandInPool, hadelect: Terminal
) -> None:
    member = pool.start_local(healthy_status(pool.names, pool.names[0]))
    answer = hadelect("restart", "--reason", "new arguments")
    assert (answer.code, answer.out) == (0, "NEGOTIATOR runs again\n")
    assert hadelect("restart", pool.names[1], "--wait", "5", "--force").code == 0
    one, other = (request for request in member.asked if isinstance(request, RestartRequest))
    assert (one.force, other.force) == (False, True)
    assert (one.member, one.operator, one.reason) == ("", "alice", "new arguments")
    assert one.wait_seconds == 0  # The leader then allows for the scheduler's stop timeout.
    assert (other.member, other.wait_seconds) == (pool.names[1], 5.0)


# --- no daemon listens on the socket -------------------------------------------------------------


@pytest.mark.parametrize("words", [["handover"], ["drain", "0"], ["undrain", "0"]])
@pytest.mark.usefixtures("with_units")
def test_without_a_local_member_an_order_exits_3_with_advice(
    pool: StandInPool, hadelect: Terminal, words: list[str]
) -> None:
    command, *rest = words
    answer = hadelect(command, *(pool.names[int(i)] for i in rest))
    assert answer.code == 3
    (line,) = answer.err.splitlines()
    assert line.startswith(f"hadelect: no member runs here: {pool.socket} does not exist; ")
    assert "`systemctl start hadelect-had` there" in line
    assert "in a new pool, run `hadelect activate`" in line


def test_the_socket_of_a_dead_member_gets_its_own_message(
    pool: StandInPool, hadelect: Terminal
) -> None:
    with socket.socket(socket.AF_UNIX) as left:
        left.bind(str(pool.socket))
    answer = hadelect("handover")
    assert answer.code == 3
    assert "nobody listens on" in answer.err


@pytest.fixture
def shared() -> Iterator[Path]:
    """A directory that other users may enter, unlike pytest's tmp_path."""
    with TemporaryDirectory() as made:
        Path(made).chmod(0o755)
        yield Path(made)


@pytest.mark.full
@needs.OTHER_USERS.mark
def test_a_user_who_may_not_use_the_socket_is_told_what_to_do(shared: Path) -> None:
    pool = StandInPool(shared)
    pool.start_local(healthy_status(pool.names, pool.names[0]))
    pool.socket.chmod(0o660)
    script = (  # The other user may be unable to read this Python, so all is loaded first.
        "import glob, os, sys; from hadelect.cli import admin; "
        "from hadelect.config import load; from hadelect.cli.main import main;"
        "os.setgroups([]); os.setgid(65534); os.setuid(65534);"
        f"sys.argv[1:] = ['handover', '--config', {str(pool.config)!r}]; main()"
    )
    answer = run_captured([sys.executable, "-c", script])
    pool.close()
    assert answer.returncode == 1, answer.stderr
    assert answer.stderr == (
        f"hadelect: you may not use {pool.socket}; "
        "run this as root or as a member of the socket's group\n"
    )


def test_a_path_too_long_for_a_socket_is_a_configuration_error(tmp_path: Path) -> None:
    problem = check_socket(tmp_path / ("x" * 200))
    assert problem is not None
    assert problem.exit_code == 78
    assert "HAD_CONTROL_SOCKET" in problem.remedy


def test_a_command_fails_in_one_line_if_the_member_dies_meanwhile(
    pool: StandInPool, hadelect: Terminal
) -> None:
    member = pool.start_local(healthy_status(pool.names, pool.names[0]))
    going = threading.Event()

    def die(_: DrainRequest) -> CommandReply:
        going.set()
        member.changed.acquire(timeout=10)
        return CommandReply(ok=True)

    member.on_drain = die

    def kill() -> None:
        going.wait(10)
        pool.kill(member)

    killer = threading.Thread(target=kill)
    with member.changed:
        killer.start()
        answer = hadelect("drain", pool.names[1])
    killer.join()
    assert answer.code in {1, 3}
    assert len(answer.err.splitlines()) == 1


def test_an_order_with_a_broken_file_says_that_nothing_was_done(
    pool: StandInPool, hadelect: Terminal
) -> None:
    pool.config.write_text("this is no setting\n")
    answer = hadelect("drain", pool.names[0])
    assert answer.code == 78
    assert "nothing was done" in answer.err
    assert "on another member" in answer.err


@pytest.mark.parametrize(("words", "limit"), [((), 0), (("--wait", "30"), 30)])
def test_a_handover_has_a_fixed_limit_only_if_the_user_gives_one(
    pool: StandInPool, hadelect: Terminal, words: tuple[str, ...], limit: int
) -> None:
    member = pool.start_local(healthy_status(pool.names, pool.names[0]))
    member.on_handover = lambda _: CommandReply(ok=True)
    hadelect("handover", "--dry-run", *words)
    assert member.asked[0].wait_seconds == limit


async def test_a_command_that_waits_long_says_so(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(orders, "REMINDER_SECONDS", 0)
    said: asyncio.Queue[str] = asyncio.Queue()
    assert (await orders.with_reminders(said.get(), said.put_nowait)).startswith("still waiting")
