"""Ten thousand pieces of junk at every port of a leader and of a standby.

`HADELECT_FUZZ=N` sets the seed, which each test prints.
"""

import collections
import contextlib
import os
import socket
import struct
import time
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from random import Random
from typing import Any

import pytest

from hadelect.pb import election_pb2 as pb
from hadelect.pb import replication_pb2 as replica
from hadelect.pb.control_pb2 import DrainRequest, StatusRequest
from tests.e2e import junk_bytes as junk
from tests.e2e import lan
from tests.e2e.host import HTTP_PORT, Host, Part
from tests.e2e.lab import START_TIMEOUT, Build, PoolSpec
from tests.e2e.replicas import PORT, Replicas
from tests.support.waiting import wait_until

SEED = int(os.environ.get("HADELECT_FUZZ", "51450"))
PIECES = 10_000  # How many inputs of each kind are sent to each of the two members.
OPEN = 50  # At most this many connections are left open during the flood.
IN_A_ROW = 100  # Calls on one connection.
ANSWER_S = 60  # A call that has no answer after this time will never get one.
MORE_RSS_KIB = 32 * 1024
LINES_PER_1000 = 1
RESET_AT_CLOSE = struct.pack("ii", 1, 0)
type Connect = Callable[[], socket.socket]


@dataclass(frozen=True, slots=True)
class ResourceUse:
    rss_kib: int
    descriptors: int
    lines: int

    @classmethod
    def of(cls, host: Host, pid: int) -> ResourceUse:
        process = Path(f"/proc/{pid}")
        status = dict(line.split(":", 1) for line in (process / "status").read_text().splitlines())
        lines = host.log.read_bytes().count(b"\n")
        return cls(int(status["VmRSS"].split()[0]), len(list((process / "fd").iterdir())), lines)


def tcp(address: str, port: int) -> Connect:
    return lambda: socket.create_connection((address, port), timeout=3)


def unix(target: Host) -> Connect:
    def connect() -> socket.socket:
        link = socket.socket(socket.AF_UNIX)
        link.settimeout(3)
        link.connect(str(target.home / "state" / "control.sock"))
        return link

    return connect


def pour_datagrams(target: Host, lies: Iterable[bytes]) -> None:
    """Send with short pauses, so that the kernel does not drop the datagrams."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        for number, data in enumerate(lies):
            sock.sendto(data, (target.address, target.port))
            if number % 100 == 0:
                time.sleep(0.005)


def pour_connections(dice: Random, door: Connect, count: int) -> None:
    """Send junk on `count` connections. Each is then closed, reset or left open, at random."""
    half_open: collections.deque[socket.socket] = collections.deque()
    for data in junk.openings(dice, count):
        with contextlib.suppress(OSError):
            link = door()
            half_open.append(link)
            link.sendall(data)
            end = dice.random()
            if end < 0.1:
                link.settimeout(0.02)
                link.recv(4096)
            elif end < 0.4:
                link.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET_AT_CLOSE)
            if end < 0.9 or len(half_open) > OPEN:
                half_open.pop().close()
    for link in half_open:
        link.close()


def pour_calls(door: Connect, calls: list[bytes]) -> None:
    """Send the calls in batches, and wait until each is answered or its connection ends."""
    for start in range(0, len(calls), IN_A_ROW):
        row = calls[start : start + IN_A_ROW]
        received = b""
        with door() as link, contextlib.suppress(ConnectionError):
            link.settimeout(ANSWER_S)
            link.sendall(junk.BEGIN + b"".join(row))
            while junk.ended_streams(received) < len(row):
                piece = link.recv(65536)
                if not piece:
                    break
                received += piece


@dataclass(frozen=True, slots=True)
class Flood:
    """All kinds of junk, from one host, at one member."""

    dice: Random
    target: Host
    pool: str
    names: list[str]

    def pour(self, pieces: int) -> None:
        """Send `pieces` of each kind to each port. Call this within the sender's namespace."""
        dice, target = self.dice, self.target
        member = tcp(target.address, target.port)
        pour_datagrams(target, self._notices(pieces))
        for door in (member, tcp(target.address, HTTP_PORT), unix(target)):
            pour_connections(dice, door, pieces)
        samples = envelopes_of_strangers(dice, self.pool, self.names)
        pour_calls(member, calls(dice, pieces, junk.METHODS, samples))
        pour_calls(unix(target), calls(dice, pieces, junk.READING, samples))

    def _notices(self, pieces: int) -> Iterator[bytes]:
        for number in range(pieces):
            lie = junk.notice(self.dice, self.pool, self.names)
            yield lie if number % 2 else junk.noise(self.dice)


def calls(
    dice: Random, pieces: int, methods: tuple[str, ...], samples: tuple[bytes, ...]
) -> list[bytes]:
    return [
        junk.rpc(dice, 2 * (number % IN_A_ROW) + 1, methods, samples) for number in range(pieces)
    ]


def envelopes_of_strangers(dice: Random, pool: str, names: list[str]) -> tuple[bytes, ...]:
    """Return well-formed messages from a sender that is not a member."""
    identity = pb.Identity(
        pool="another", members=names, arbitration=pb.ARBITRATION_MAJORITY, controllee="NEGOTIATOR"
    )
    hello = pb.Hello(identity=identity, version="0.1", life="x")
    says: dict[str, Any] = {
        "sender": f"10.77.0.99:{dice.randrange(1000)}",
        "protocol": 1,
        "identity_digest": "x",
    }
    return (
        pb.Envelope(pool="another", hello=hello, **says).SerializeToString(),
        pb.Envelope(pool=pool, vote=pb.Vote(term=2**40, sent_at=1), **says).SerializeToString(),
        pb.Envelope(pool=pool, withdraw=pb.Withdraw(term=1), **says).SerializeToString(),
        pb.OperateRequest(pool=pool, drain=DrainRequest(), **says).SerializeToString(),
        StatusRequest().SerializeToString(),
    )


def refused(host: Host) -> float:
    return host.metric("hadelect_messages_total", result="refused")


def messages_with_wrong_seal(dice: Random, names: list[str]) -> tuple[bytes, ...]:
    says: dict[str, Any] = {"pool": "x", "sender": dice.choice(names), "protocol": 1, "seal": b"x"}
    greeting = replica.Spoken(greeting=replica.Greeting(version="1", members=names, roots=1))
    asker = replica.Asker(**says)
    return (
        replica.Word(said=greeting.SerializeToString(), **says).SerializeToString(),
        replica.ChangesRequest(asker=asker).SerializeToString(),
        replica.BlocksRequest(asker=asker).SerializeToString(),
    )


def assert_no_leak(target: Host, pid: int, sender: Host, pour: Callable[[int], None]) -> None:
    """Send the junk, and assert that `pid` leaks no memory or descriptors, and logs little."""
    idle = ResourceUse.of(target, pid)
    # malloc keeps the peak of simultaneous connections, which only a whole flood reaches.
    lan.within_namespace(sender.namespace, partial(pour, PIECES))
    warm, began = ResourceUse.of(target, pid), time.monotonic()
    lan.within_namespace(sender.namespace, partial(pour, PIECES))
    took = time.monotonic() - began
    wait_until(
        lambda: ResourceUse.of(target, pid).descriptors <= idle.descriptors,
        START_TIMEOUT,
        lambda: (
            f"{idle.descriptors} descriptors before, now {ResourceUse.of(target, pid).descriptors}"
        ),
    )
    after = ResourceUse.of(target, pid)
    print(f"{target}: {took:.1f} s\n  idle {idle}\n  warm {warm}\n  after {after}")
    assert after.rss_kib - warm.rss_kib < MORE_RSS_KIB
    assert after.lines - warm.lines <= LINES_PER_1000 * 6 * PIECES / 1000
    assert b"Traceback" not in target.log.read_bytes()


@pytest.mark.timeout(900)  # The test is slow on a busy machine.
@pytest.mark.release
def test_junk_at_hads_ports_causes_no_leak_and_no_failover(build: Build, mode: str) -> None:
    print(f"HADELECT_FUZZ={SEED}")
    lab = build(PoolSpec(mode, preset=""))
    lab.start()
    leader = lab.switch_to_long_lease()
    before = lab.newest_run()
    sender, standby = lab.peers(leader)
    pool, names = str((leader.status() or {})["pool"]), [host.name for host in lab.hosts]
    daemons = [host.pid(Part.DAEMON) for host in lab.hosts]
    for target in (leader, standby):
        flood = Flood(Random(f"{SEED} {target}"), target, pool, names)
        assert_no_leak(target, target.pid(Part.DAEMON), sender, flood.pour)
        assert refused(target) > PIECES
    assert lab.wait_for_one_scheduler() is leader
    assert (lab.newest_run().pid, lab.newest_run().term) == (before.pid, before.term)
    assert [host.pid(Part.DAEMON) for host in lab.hosts] == daemons
    lab.assert_no_overlap()


@pytest.mark.timeout(900)
@pytest.mark.release
def test_junk_at_the_replication_port_causes_no_leak_and_copying_goes_on(
    replicated: Callable[..., Replicas], mode: str
) -> None:
    print(f"HADELECT_FUZZ={SEED}")
    pool = replicated(mode)
    pool.start_all()
    pool.lab.switch_to_long_lease()
    leader = pool.wait_for_current_copies()
    before, names = pool.lab.newest_run(), [host.name for host in pool.lab.hosts]
    sender, standby = pool.lab.peers(leader)
    for target in (leader, standby):
        assert target.replication is not None
        dice, door = Random(f"{SEED} {target}"), tcp(target.address, PORT)

        def pour(pieces: int, dice: Random = dice, door: Connect = door) -> None:
            pour_connections(dice, door, pieces)
            pour_calls(
                door, calls(dice, pieces, junk.COPYING, messages_with_wrong_seal(dice, names))
            )

        assert_no_leak(target, target.replication.pid, sender, pour)
        assert target.replication.poll() is None
    pool.wait_for_more_jobs()
    assert pool.wait_for_current_copies() is leader
    assert pool.lab.newest_run().pid == before.pid
    pool.lab.assert_no_overlap()
