"""The network of the lab does what the stories rely on."""

import contextlib
import os
import signal
import socket
import subprocess
import sys
import textwrap
from collections.abc import Iterator

import pytest

from tests.e2e import lan as network
from tests.e2e.lan import Lan, socket_in
from tests.support.processes import is_alive


@pytest.fixture
def lan() -> Iterator[Lan]:
    net = Lan(3)
    assert all(reaches(net, a, b) for a in net.numbers for b in net.numbers if a != b)
    yield net
    net.close()


def arrives(lan: Lan, source: int, target: int) -> bool:
    """Return whether one datagram gets through."""
    with (
        socket_in(lan.namespace(source), socket.SOCK_DGRAM) as sender,
        socket_in(lan.namespace(target), socket.SOCK_DGRAM) as receiver,
    ):
        receiver.bind((lan.address(target), 9))
        receiver.settimeout(0.2)
        sender.sendto(b"here", (lan.address(target), 9))
        with contextlib.suppress(TimeoutError):
            return receiver.recv(16) == b"here"
    return False


def reaches(lan: Lan, source: int, target: int) -> bool:
    """Try several datagrams, because a busy kernel needs time to bring a link up."""
    return any(arrives(lan, source, target) for _ in range(25))


def test_all_hosts_reach_each_other(lan: Lan) -> None:
    assert all(reaches(lan, a, b) for a in lan.numbers for b in lan.numbers if a != b)


def test_a_cut_host_is_unreachable_until_its_link_is_mended(lan: Lan) -> None:
    lan.cut(1)
    assert not arrives(lan, 1, 2)
    assert not arrives(lan, 3, 1)
    assert reaches(lan, 2, 3)
    lan.mend(1)
    assert reaches(lan, 1, 2)


def test_one_direction_alone_can_be_lost(lan: Lan) -> None:
    lan.block(1, 3)
    assert not arrives(lan, 1, 3)
    assert reaches(lan, 3, 1)
    lan.unblock(1, 3)
    assert reaches(lan, 1, 3)


def test_two_parted_hosts_still_reach_the_third(lan: Lan) -> None:
    lan.part(1, 3)
    assert not arrives(lan, 1, 3)
    assert not arrives(lan, 3, 1)
    assert reaches(lan, 1, 2)
    assert reaches(lan, 2, 3)
    lan.join(1, 3)
    assert reaches(lan, 3, 1)


def test_sweep_removes_the_namespaces_and_processes_of_a_killed_run() -> None:
    story = textwrap.dedent("""
        import subprocess
        from tests.e2e.lan import Lan
        lan = Lan(1)
        door = f"--net=/run/netns/{lan.namespace(1)}"
        print(lan.tag, flush=True)
        subprocess.run(["nsenter", door, "sh", "-c", "echo $$; exec sleep 60"])
    """)
    run = subprocess.Popen(
        [sys.executable, "-c", story], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    )
    with run:
        assert run.stdout is not None
        # The child prints its pid once it is in the namespace.
        tag, left_behind = run.stdout.readline().strip(), run.stdout.readline()
        os.kill(run.pid, signal.SIGKILL)
    network.sweep()
    assert not list(network.NETNS.glob(f"{tag}-*"))
    assert not is_alive(int(left_behind))
