"""The daemon's death is seen before the kernel has taken down its memory."""

import errno
import mmap
import os
import signal
import socket
from pathlib import Path
from unittest.mock import Mock

import pytest

from hadelect.supervisor import death_watch, packets
from hadelect.supervisor.child_process import ChildReaper
from hadelect.supervisor.linux import EventLoop, memory_file
from hadelect.supervisor.packets import JunkError, Packet
from tests.supervisor.harness import SupervisorProcess, is_alive
from tests.support.processes import children, name_of
from tests.support.waiting import wait_until


@pytest.mark.ci
def test_the_notice_is_sent_as_soon_as_the_main_thread_of_the_daemon_is_gone(
    tmp_path: Path,
) -> None:
    # Without --patient, the supervisor would soon kill the half-dead daemon.
    with SupervisorProcess(tmp_path / "state", "--patient") as had:
        had.configure_and_start("forks")
        had.order("half-die")
        assert had.wait_for_notice().term == 1
        assert Path(f"/proc/{had.daemon}").exists(), "the notice came only after the daemon's exit"
        assert not had.scheduler_pids()


@pytest.mark.ci
def test_a_frozen_daemon_is_not_taken_for_dead(had: SupervisorProcess) -> None:
    had.configure_and_start()
    had.kill(had.daemon, signal.SIGSTOP)
    had.kill(had.daemon, signal.SIGCONT)
    had.order("ping")
    had.wait_for("pong")
    assert had.scheduler_pids()
    assert not had.notices()


@pytest.mark.full
@pytest.mark.parametrize("marks", [True, False])
def test_the_watch_over_an_ended_daemon_leaves_no_process_or_descriptor(
    had: SupervisorProcess, *, marks: bool
) -> None:
    """Without `marks`, the daemon unmaps its mutex, so the kernel cannot mark its death there."""

    def held() -> tuple[int, int]:
        return len(children(had.process.pid)), descriptors_of(had.process.pid)

    had.configure_and_wait()
    had.order("stop", term=1, kill=False)
    had.wait_for("ControlleeChanged", state="stopped")  # All earlier orders are done.
    before, first = held(), watcher_of(had)
    if marks:
        had.kill(had.daemon)
    else:
        had.order("exit", code=5, unmarked=True)
    had.configure_and_wait()
    wait_until(lambda: held() == before)
    assert watcher_of(had) != first


@pytest.mark.ci
def test_the_watcher_dies_with_the_supervisor(had: SupervisorProcess) -> None:
    had.configure_and_wait()
    watcher = watcher_of(had)
    had.kill(had.daemon, signal.SIGSTOP)
    had.kill(had.process.pid)
    wait_until(lambda: not is_alive(watcher))


@pytest.mark.ci
def test_the_death_of_the_watcher_does_no_harm(had: SupervisorProcess) -> None:
    had.configure_and_start()
    had.kill(watcher := watcher_of(had))
    wait_until(lambda: watcher not in children(had.process.pid))
    had.extend_and_wait(1, 600_000)
    assert had.scheduler_pids()
    had.kill(had.daemon)
    assert had.wait_for_notice().term == 1


def watcher_of(had: SupervisorProcess) -> int:
    (pid,) = wait_until(
        lambda: [pid for pid in children(had.process.pid) if name_of(pid) == "hadelect-watch"]
    )
    return pid


def descriptors_of(pid: int | str) -> int:
    return len(list(Path(f"/proc/{pid}/fd").iterdir()))


def mortal_packet(*fds: int) -> Packet:
    """Return the packet in which the daemon sends the page with its mutex."""
    return Packet({"do": death_watch.MORTAL}, list(fds), 0)


def test_a_packet_without_exactly_one_sealed_memory_file_is_refused() -> None:
    loop = EventLoop()
    unsealed = memory_file("test")
    os.ftruncate(unsealed, mmap.PAGESIZE)
    ours, theirs = socket.socketpair()
    with ours, theirs:
        for packet in (
            mortal_packet(),
            mortal_packet(unsealed, unsealed),
            mortal_packet(unsealed),
            mortal_packet(ours.fileno()),
        ):
            with pytest.raises(JunkError, match="mortal"):
                death_watch.DeathWatch(loop, ChildReaper(), packet, lambda: None)
    os.close(unsealed)


def test_a_watch_that_gets_no_process_leaks_no_descriptor(monkeypatch: pytest.MonkeyPatch) -> None:
    """The supervisor still learns of the daemon's death when the socket closes."""
    page = memory_file("test", mmap.PAGESIZE)
    loop, before = EventLoop(), descriptors_of("self")
    monkeypatch.setattr(os, "fork", Mock(side_effect=OSError(errno.EAGAIN, "too many processes")))
    with pytest.raises(OSError, match="too many processes"):
        death_watch.DeathWatch(loop, ChildReaper(), mortal_packet(page), lambda: None)
    os.close(page)
    assert descriptors_of("self") < before


def test_the_daemon_locks_its_mutex_and_sends_the_page() -> None:
    ours, theirs = packets.pair()
    with ours, theirs:
        life = death_watch.LifeMutex(theirs.fileno())
        packet = packets.receive(ours)
    assert life.is_held
    assert packet is not None
    assert (packet.do, len(packet.fds)) == (death_watch.MORTAL, 1)
    for fd in packet.fds:
        os.close(fd)
