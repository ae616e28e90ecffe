"""`hadelect had --reset-membership`: it writes the list of the file, and runs for systemd only."""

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
from tests.ports import free_ports
from tests.processes import children, completed
from tests.waiting import async_wait_until


def in_force(had: HadProcess) -> tuple[str, ...]:
    """What the state directory remembers."""
    with (had.home / "state" / FILE).open("rb") as file:
        newest = double_slot_file.read(file.fileno()).newest
    assert newest
    return decode(newest.content).voters.members


def other_list(had: HadProcess) -> str:
    """One more member in the file, which does not run."""
    (port,) = free_ports(1)
    had.settings["HAD_LIST"] = f"127.0.0.1:{had.port}, 127.0.0.1:{port}"
    return f"127.0.0.1:{port}"


@pytest.mark.full
def test_it_writes_the_list_and_starts_nothing(had: HadProcess) -> None:
    """The next command is printed; typed once more it changes nothing."""
    me = f"127.0.0.1:{had.port}"
    RecordFile(had.home / "state", Voters((Name(me), Name("old:1")))).close(60)
    other = other_list(had)
    done = completed(had.command("--reset-membership"))
    assert (done.returncode, done.stderr) == (0, "")
    said, following = done.stdout.splitlines()
    assert said == f"{me}: the list of members in use is now {me} {other}; it was {me} old:1"
    assert "hadelect had" in following or "systemctl start hadelect-had" in following
    assert "--reset-membership` on every other member" in following
    assert in_force(had) == (me, other)
    assert not (had.home / "state" / "history").exists()
    again = completed(had.command("--reset-membership"))
    assert again.returncode == 0
    assert f"the list of members in use is {me} {other} already" in again.stdout


@pytest.mark.full
async def test_it_refuses_beside_a_had_that_runs(had: HadProcess) -> None:
    """Also while that one's daemon has crashed: its supervisor starts another. Its list stays."""
    had.start()
    await async_wait_until(lambda: had.has_logged("NEGOTIATOR runs"))
    other_list(had)
    done = completed(had.command("--reset-membership"))
    assert (done.returncode, done.stdout) == (78, "")
    assert f"a HAD (pid {had.process.pid}) already runs on it; stop that one" in done.stderr
    had.process.terminate()
    assert had.wait_for_exit() == 0
    assert in_force(had) == (f"127.0.0.1:{had.port}",)


@pytest.mark.full
async def test_without_it_the_member_warns_and_names_it(had: HadProcess) -> None:
    """The member has voted, and the pool has agreed on no list yet."""
    me = f"127.0.0.1:{had.port}"
    store = RecordFile(had.home / "state", Voters((Name(me), Name("127.0.0.1:1"))))
    store.persist(Record(term=Term(64), vote=Name(me), led=Term(64)), lambda *_: None)
    store.close(60)
    other = other_list(had)
    had.start()
    await async_wait_until(
        lambda: had.has_logged(f"hadelect.conf lists {me} {other}. To use the list")
    )
    had.process.terminate()
    assert had.wait_for_exit() == 0


@pytest.mark.ci
def test_a_mistake_in_the_file_changes_nothing(had: HadProcess) -> None:
    """78, and every error on a line of its own."""
    had.settings |= {"HAD_ARBITRATION": "maybe", "HAD_PRESET": "slow"}
    done = completed(had.command("--reset-membership"))
    assert done.returncode == 78
    assert [line.split()[0] for line in done.stderr.splitlines()] == ["hadelect:", "hadelect:"]
    assert not (had.home / "state").exists()


@pytest.mark.full
async def test_by_systemd_it_runs_and_a_corrected_file_counts(had: HadProcess) -> None:
    """The list is taken at the start of the unit. Until the pool has had a leader, a daemon that is
    started again after a crash takes that of the file.
    """
    me, other = f"127.0.0.1:{had.port}", other_list(had)
    RecordFile(had.home / "state", Voters((Name(me),))).close(60)
    path = str(had.home / "notify")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(path)
        supervisor = had.run(had.command("--reset-membership"), NOTIFY_SOCKET=path).pid
        await async_wait_until(lambda: had.has_logged("PASSIVE (was PRE)"))
        assert had.has_logged(f"the list of members in use is now {me} {other}")
        had.config.write_text(had.config.read_text().replace(f", {other}", ""))
        os.kill(children(supervisor)[0], signal.SIGKILL)
        await async_wait_until(lambda: in_force(had) == (me,))
        had.process.terminate()
        assert had.wait_for_exit() == 0
    assert in_force(had) == (me,)
