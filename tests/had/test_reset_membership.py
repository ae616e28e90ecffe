"""`hadelect had --reset-membership` stores the list of members from the configuration.

Afterwards HAD exits, unless it runs under systemd.
"""

import os
import signal
import socket

import pytest

from hadelect.core.effects import Record
from hadelect.core.vocabulary import Name, Term
from hadelect.state_dir.record_codec import decode
from hadelect.state_dir.record_file import FILE, RecordFile, Voters
from hadelect.supervisor import double_slot_file
from tests.had.had_process import HadProcess
from tests.support.ports import free_ports
from tests.support.processes import children, run_captured
from tests.support.waiting import async_wait_until


def stored_members(had: HadProcess) -> tuple[str, ...]:
    with (had.home / "state" / FILE).open("rb") as file:
        newest = double_slot_file.read(file.fileno()).newest
    assert newest
    return decode(newest.content).voters.members


def add_absent_member(had: HadProcess) -> str:
    (port,) = free_ports(1)
    had.settings["HAD_LIST"] = f"127.0.0.1:{had.port}, 127.0.0.1:{port}"
    had.settings["HAD_ARBITRATION"] = "none"
    return f"127.0.0.1:{port}"


@pytest.mark.full
def test_a_reset_writes_the_list_and_starts_nothing(had: HadProcess) -> None:
    me = f"127.0.0.1:{had.port}"
    RecordFile(had.home / "state", Voters((Name(me), Name("old:1")))).close(60)
    other = add_absent_member(had)
    done = run_captured(had.command("--reset-membership"))
    assert (done.returncode, done.stderr) == (0, "")
    said, following = done.stdout.splitlines()
    assert said == f"{me}: the list of members in use is now {me} {other}; it was {me} old:1"
    assert "hadelect had" in following
    assert "--reset-membership` on every other member" in following
    assert stored_members(had) == (me, other)
    assert not (had.home / "state" / "history").exists()
    again = run_captured(had.command("--reset-membership"))
    assert again.returncode == 0
    assert f"the list of members in use is {me} {other} already" in again.stdout


@pytest.mark.full
async def test_a_reset_is_refused_while_had_runs(had: HadProcess) -> None:
    had.start()
    await async_wait_until(lambda: had.has_logged("NEGOTIATOR runs"))
    add_absent_member(had)
    done = run_captured(had.command("--reset-membership"))
    assert (done.returncode, done.stdout) == (78, "")
    assert f"a HAD (pid {had.process.pid}) already runs on it; stop that one" in done.stderr
    had.process.terminate()
    assert had.wait_for_exit() == 0
    assert stored_members(had) == (f"127.0.0.1:{had.port}",)


@pytest.mark.full
async def test_without_a_reset_the_member_warns_that_its_file_has_another_list(
    had: HadProcess,
) -> None:
    """The member has voted, and the pool has agreed on no list yet."""
    me = f"127.0.0.1:{had.port}"
    store = RecordFile(had.home / "state", Voters((Name(me), Name("127.0.0.1:1"))))
    store.persist(Record(term=Term(64), vote=Name(me), led=Term(64)), lambda *_: None)
    store.close(60)
    other = add_absent_member(had)
    had.start()
    await async_wait_until(
        lambda: had.has_logged(f"hadelect.conf lists {me} {other}. To use the list")
    )
    had.process.terminate()
    assert had.wait_for_exit() == 0


@pytest.mark.ci
def test_a_mistake_in_the_file_changes_nothing(had: HadProcess) -> None:
    had.settings |= {"HAD_ARBITRATION": "maybe", "HAD_PRESET": "slow"}
    done = run_captured(had.command("--reset-membership"))
    assert done.returncode == 78
    assert [line.split()[0] for line in done.stderr.splitlines()] == ["hadelect:", "hadelect:"]
    assert not (had.home / "state").exists()


@pytest.mark.full
async def test_under_systemd_had_runs_after_the_reset_and_takes_a_corrected_list(
    had: HadProcess,
) -> None:
    """Until the pool has had a leader, each new daemon takes the list from the file."""
    me, other = f"127.0.0.1:{had.port}", add_absent_member(had)
    RecordFile(had.home / "state", Voters((Name(me),))).close(60)
    path = str(had.home / "notify")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(path)
        supervisor = had.run(had.command("--reset-membership"), NOTIFY_SOCKET=path).pid
        await async_wait_until(lambda: had.has_logged("PASSIVE (was PRE)"))
        assert had.has_logged(f"the list of members in use is now {me} {other}")
        had.config.write_text(had.config.read_text().replace(f", {other}", ""))
        os.kill(children(supervisor)[0], signal.SIGKILL)
        await async_wait_until(lambda: stored_members(had) == (me,))
        had.process.terminate()
        assert had.wait_for_exit() == 0
    assert stored_members(had) == (me,)
