"""Only operators learn whose jobs were lost, through whichever interface somebody asks."""

import json
import stat
from pathlib import Path

import grpc.aio
import pytest

from hadelect.admin.client import histories
from hadelect.admin.client.calls import ask_member
from hadelect.admin.client.histories import LocalHistory, RemoteHistory
from hadelect.config.load import load_pool
from hadelect.config.model import Config, PoolView
from hadelect.core.effects import Emit
from hadelect.core.events import ServiceLogged
from hadelect.core.frozen import replace
from hadelect.core.texts.log_events import Kind, logged
from hadelect.core.vocabulary import Role, Term
from hadelect.pb.control_pb2 import HistoryRequest
from hadelect.pb.control_pb2_grpc import ControlStub
from hadelect.reports.history.history_file import (
    LIMIT,
    History,
    entry_for,
    excerpt,
    for_anybody,
    for_operator,
)
from tests.had.members import (
    DEADLINE,
    RunningMember,
    http_get,
    pool_of,
    unix_channel,
    wait_for_stable_leader,
)
from tests.support.certificates import certify
from tests.support.processes import configure
from tests.support.waiting import async_wait_until

LOST = logged(Kind.JOB_LOST, job=7, user="alice", directory="/alice/dir", script="/alice/run")


def line_of(event=LOST) -> str:
    """Return the line as release 0.4.0 wrote it into the history."""
    entry = entry_for(Emit(Role.LEADER, Term(64), event), "2026-01-01T00:00:00.000Z", "cm1:1")
    return json.dumps(entry, separators=(",", ":"))


def public_files_that_name_alice(directory: Path) -> list[str]:
    files = (path for path in directory.iterdir() if path.is_file())
    open_ones = (path for path in files if path.stat().st_mode & stat.S_IROTH)
    return [path.name for path in open_ones if b"alice" in path.read_bytes()]


def view_from(member: RunningMember, home: Path) -> PoolView:
    config = member.config
    names = ", ".join(one.name for one in config.members)
    configure(home / "conf", {"HAD_LIST": names, "HAD_STATE_DIR": config.state_dir})
    view = load_pool(home / "conf", ())
    return replace(view, pool=config.pool, control_socket=config.control_socket, tls=config.tls)


async def lose_a_job(pool: list[RunningMember]) -> RunningMember:
    leader = await wait_for_stable_leader(pool)
    leader.member.hear(ServiceLogged(LOST, warning=True))
    for name in ("history", "log"):
        path = leader.config.state_dir / name
        await async_wait_until(lambda path=path: "job 7 is lost" in path.read_text())
    return leader


@pytest.fixture(autouse=True)
def long_answer_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(histories, "ANSWER_SECONDS", DEADLINE)


@pytest.mark.ci
async def test_without_tls_only_operators_see_the_owner_of_a_lost_job(tmp_path: Path) -> None:
    """The public files, the web page and the TCP port show at most the job's id."""

    def with_debug_log(config: Config) -> Config:
        return replace(config, log=replace(config.log, debug=True))

    async with pool_of(tmp_path, 2, with_debug_log) as pool:
        leader = await lose_a_job(pool)
        for member in pool:
            for route in ("/", "/status.json", "/explain.json", "/timeline.json", "/metrics"):
                assert "alice" not in (await http_get(member, route))[1]
            operator = view_from(member, tmp_path)
            user = replace(operator, control_socket=tmp_path / "none")
            for view, is_operator in ((operator, True), (user, False)):
                source = RemoteHistory(view, leader.name)
                (line,) = [one for one in await source.new_lines("") if "job 7 is lost" in one]
                assert ("alice" in line, source.withheld) == (is_operator, not is_operator)
        async with unix_channel(leader) as channel:
            with pytest.raises(grpc.aio.AioRpcError, match="nobody:1"):
                await ControlStub(channel).History(HistoryRequest(member="nobody:1"))
    assert "/alice/dir" in "".join(await LocalHistory(view_from(leader, tmp_path)).new_lines(""))
    assert public_files_that_name_alice(leader.config.state_dir) == []
    assert not (leader.config.state_dir / "flight").stat().st_mode & stat.S_IRWXO


@pytest.mark.ci
async def test_with_tls_only_a_members_certificate_reveals_the_owner_over_tcp(
    tmp_path: Path,
) -> None:
    """The command line of release 0.4.0 requests the history with a member's certificate."""
    members, monitors = (certify(tmp_path, name) for name in ("IP:127.0.0.1", "DNS:monitor"))
    async with pool_of(tmp_path, 2, lambda config: replace(config, tls=members)) as pool:
        leader = await lose_a_job(pool)
        (other,) = (one.name for one in pool if one is not leader)
        for tls, sender, is_shown in ((members, "", True), (monitors, other, False)):
            request = HistoryRequest(sender=sender)
            view = replace(view_from(leader, tmp_path), tls=tls)
            reply = await ask_member(view, leader.name, request, DEADLINE)
            assert ("alice" in str(reply), reply.withheld) == (is_shown, not is_shown)


def test_lines_of_release_0_4_0_become_private_and_keep_their_offsets(tmp_path: Path) -> None:
    """The cursor of `monitor` contains an offset, and must stay valid after an upgrade."""
    path = tmp_path / "history"
    lines = (line_of(logged(Kind.STARTS)), line_of(), line_of(logged(Kind.READY)))
    for name in ("history", "history.old"):
        (tmp_path / name).write_text("".join(f"{line}\n" for line in lines))
    assert "alice" not in "".join(for_anybody(path, "", "").lines)
    before = excerpt(path)
    for _ in range(2):
        History(path, 0).close()
    assert public_files_that_name_alice(tmp_path) == []
    assert for_operator(path, "", "") == before
    assert for_operator(path, before.cursor, "").lines == lines
    assert json.loads(excerpt(path).lines[1])["event"].keys() == LOST.as_dict().keys()


def test_long_names_do_not_make_a_reply_too_large(tmp_path: Path) -> None:
    path, long = tmp_path / "history", "\N{SNOWMAN}" * 300
    events = (
        logged(Kind.JOB_LOST, job=n, user=long, directory=long, script="") for n in range(200)
    )
    lines = tuple(map(line_of, events))
    path.write_text("".join(f"{line}\n" for line in lines))
    History(path, 0).close()
    first = for_operator(path, "", "")
    assert sum(map(len, first.lines)) <= LIMIT
    assert first.more
    assert first.lines + for_operator(path, first.cursor, "").lines == lines
