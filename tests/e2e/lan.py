"""A network for one test: each host has a network namespace, and one bridge joins them.

No packet leaves these namespaces. A cut is silent: the carrier stays up, and there is no reset and
no ICMP.

The namespaces are removed by `close`, at exit, or by the next run's `sweep`. Their names hold the
owner's pid and start time, so that `sweep` spares those in use.
"""

import atexit
import contextlib
import ctypes
import itertools
import os
import re
import signal
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from tests.support.processes import is_alive, started

PREFIX = "hade2e"
NETNS = Path("/run/netns")
UNUSED_MAC = "02:00:00:00:ff:ff"  # Frames to this address are lost silently.
_count = itertools.count(1)


class LabError(Exception):
    """An error of the lab itself, and not of the code under test."""


def owner() -> str:
    return f"{os.getpid()}.{started(os.getpid())}"


def pids_in(namespace: str) -> Iterator[int]:
    try:
        inode = (NETNS / namespace).stat().st_ino
    except FileNotFoundError:
        return
    for entry in Path("/proc").iterdir():
        if entry.name.isdigit():
            with contextlib.suppress(OSError):
                if (entry / "ns/net").stat().st_ino == inode:
                    yield int(entry.name)


def within_namespace[T](namespace: str, make: Callable[[], T]) -> T:
    """Call `make` in a thread that has entered the namespace, and return its result."""
    made: list[T] = []

    def step_in() -> None:
        enter = ctypes.CDLL(None, use_errno=True).setns
        with (NETNS / namespace).open() as door:
            if enter(door.fileno(), 0) == 0:
                made.append(make())

    thread = threading.Thread(target=step_in)
    thread.start()
    thread.join()
    if not made:
        raise LabError(f"{namespace}: nothing could be made in it")
    return made[0]


def socket_in(
    namespace: str,
    kind: socket.SocketKind,
    family: socket.AddressFamily = socket.AF_INET,
    protocol: int = 0,
) -> socket.socket:
    return within_namespace(namespace, lambda: socket.socket(family, kind, protocol))


def kill_all_in(namespace: str) -> None:
    """Kill all processes in a namespace, and wait until the namespace is empty.

    The youngest process is killed first, because the kernel continues a stopped process group whose
    parent ends.
    """
    deadline = time.monotonic() + 30
    while living := list(filter(is_alive, pids_in(namespace))):
        for pid in sorted(living, key=lambda pid: (started(pid), pid), reverse=True):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        if time.monotonic() > deadline:
            raise LabError(f"{namespace}: SIGKILL does not end {living}")
        time.sleep(0.002)


def _remove(namespace: str) -> None:
    kill_all_in(namespace)
    subprocess.run(["ip", "netns", "delete", namespace], capture_output=True, check=False)


def sweep() -> None:
    """Remove the namespaces whose owner has ended."""
    for name in [entry.name for entry in NETNS.iterdir()] if NETNS.is_dir() else ():
        match = re.fullmatch(rf"{PREFIX}-(\d+)\.(\d+)-.*", name)
        if match and started(int(match[1])) != int(match[2]):
            _remove(name)


class Lan:
    """`size` hosts on one bridge, numbered from 1."""

    def __init__(self, size: int) -> None:
        sweep()
        self.tag = f"{PREFIX}-{owner()}-{next(_count)}"
        self.numbers = tuple(range(1, size + 1))
        self.bridge = f"{self.tag}-b"
        atexit.register(self.close)
        try:
            self._build()
        except LabError:
            self.close()
            raise

    def namespace(self, number: int) -> str:
        return f"{self.tag}-{number}"

    def address(self, number: int) -> str:
        return f"10.77.0.{number}"

    def close(self) -> None:
        """Kill all that runs in the namespaces and remove them. May be called twice."""
        atexit.unregister(self.close)
        for name in (*map(self.namespace, self.numbers), self.bridge):
            _remove(name)

    def cut(self, number: int) -> None:
        """Disconnect the host from the bridge. The host's carrier stays up."""
        ip(self.bridge, f"link set v{number} nomaster")

    def mend(self, number: int) -> None:
        """Undo `cut`."""
        ip(self.bridge, f"link set v{number} master br0")

    def block(self, source: int, target: int) -> None:
        """Lose every frame from `source` to `target`; the other way stays open."""
        ip(self.namespace(source), self._station(target, UNUSED_MAC))

    def unblock(self, source: int, target: int) -> None:
        ip(self.namespace(source), self._station(target, _mac(target)))

    def part(self, left: int, right: int) -> None:
        """Lose every frame between two hosts, in both directions."""
        self.block(left, right)
        self.block(right, left)

    def join(self, left: int, right: int) -> None:
        self.unblock(left, right)
        self.unblock(right, left)

    def lose_udp(self, source: int, target: int) -> None:
        """Lose datagrams from `source` to `target` as a firewall would; TCP passes."""
        rules = (
            "add table inet lost",
            "add chain inet lost out { type filter hook output priority 0; }",
            f"add rule inet lost out ip daddr {self.address(target)} meta l4proto udp drop",
        )
        door = f"--net={NETNS / self.namespace(source)}"
        run("nsenter", door, "nft", "; ".join(rules))

    def close_port(self, number: int, port: int) -> None:
        """Drop the host's traffic on this TCP port, and its calls to that port of other hosts."""
        rules = ["add table inet closed"]
        for way, end in (("input", "dport"), ("output", "dport"), ("output", "sport")):
            hook = f"type filter hook {way} priority 0;"
            rules.append(f"add chain inet closed {way} {{ {hook} }}")
            rules.append(f"add rule inet closed {way} tcp {end} {port} drop")
        door = f"--net={NETNS / self.namespace(number)}"
        run("nsenter", door, "nft", "; ".join(rules))

    def drop_connections(self, number: int) -> None:
        """Drop all packets of the host's established TCP connections. New connections work."""
        door = f"--net={NETNS / self.namespace(number)}"
        listed = run("nsenter", door, "cat", "/proc/net/tcp", "/proc/net/tcp6")
        pairs = re.findall(r":(\w{4}) \w+:(\w{4}) 01 ", listed)  # The state 01 is ESTABLISHED.
        ends = {frozenset((int(ours, 16), int(theirs, 16))) for ours, theirs in pairs}
        rules = ["add table inet forgot"]
        for way in ("input", "output"):
            hook = f"type filter hook {way} priority 0;"
            rules.append(f"add chain inet forgot {way} {{ {hook} }}")
            for one, other in (sorted(end) for end in ends):
                for source, target in ((one, other), (other, one)):
                    ports = f"tcp sport {source} tcp dport {target}"
                    rules.append(f"add rule inet forgot {way} {ports} drop")
        run("nsenter", door, "nft", "; ".join(rules))

    def ipv6(self, number: int) -> str:
        return f"fd77::{number}"

    def add_ipv6(self) -> None:
        """Give each host a private IPv6 address, too."""
        for number in self.numbers:
            ip(self.namespace(number), f"addr add {self.ipv6(number)}/64 dev eth0 nodad")

    def _station(self, number: int, mac: str) -> str:
        return f"neigh replace {self.address(number)} lladdr {mac} dev eth0 nud permanent"

    def _build(self) -> None:
        names = (*map(self.namespace, self.numbers), self.bridge)
        ip("", *(f"netns add {name}" for name in names))
        ip(
            self.bridge,
            "link add br0 type bridge forward_delay 0 mcast_snooping 0",
            "link set br0 up",
        )
        for number in self.numbers:
            home = self.namespace(number)
            ip(
                self.bridge,
                f"link add v{number} type veth peer name eth0 address {_mac(number)} netns {home}",
                f"link set v{number} master br0 up",
            )
            ip(
                home,
                "link set lo up",
                f"addr add {self.address(number)}/24 dev eth0",
                "link set eth0 up",
                *(self._station(other, _mac(other)) for other in self.numbers if other != number),
            )


def _mac(number: int) -> str:
    return f"02:00:00:00:00:{number:02x}"


def ip(namespace: str, *commands: str) -> None:
    where = ["-n", namespace] if namespace else []
    run("ip", *where, "-batch", "-", said="\n".join(commands))


def run(*command: str, said: str = "") -> str:
    """Return the command's output. If the command fails, raise LabError."""
    done = subprocess.run(command, input=said, capture_output=True, text=True, check=False)
    if done.returncode:
        raise LabError(f"{' '.join(command)}: {said}: {done.stderr.strip()}")
    return done.stdout
