"""Notes where beacon.c runs and who has the service address, by the clock of the host's kernel."""

import contextlib
import socket
import struct
import time
from collections.abc import Iterator
from itertools import pairwise

from tests.e2e.lan import within_namespace
from tests.real.guest import JUDGE, SECOND_CARD
from tests.real.machines import SUBNET, Site
from tests.real.watch import repeated

PORT, SERVICE_ADDRESS = 7000, f"{SUBNET}.100"
SO_TIMESTAMP, ETH_P_IP, ETH_P_ARP, REQUEST, REPLY = 29, 0x800, 0x806, 1, 2
ARP = struct.Struct("!HHBBH6s4s6s4s")


class Sightings:
    def __init__(self) -> None:
        self.all: list[tuple[float, str]] = []

    def since(self, begin: float) -> dict[str, tuple[float, float]]:
        """Return when each name was seen first and last, in seconds after `begin`."""
        spans: dict[str, tuple[float, float]] = {}
        for at, name in sorted(one for one in self.all if one[0] >= begin):
            spans[name] = (spans[name][0] if name in spans else at - begin, at - begin)
        return spans

    def machines(self, begin: float) -> list[str]:
        return [name.split()[0] for name in self.since(begin)]

    def longest_silence(self, begin: float) -> float:
        times = sorted(at for at, _ in self.all if at >= begin)
        return max(later - at for at, later in pairwise([begin, *times, time.time()]))

    def gap(self, begin: float) -> float:
        """Return the seconds between the two names seen since `begin`. An overlap is negative."""
        old, new = self.since(begin).values()
        return new[0] - old[1]


def _sockets() -> list[socket.socket]:
    made = [socket.socket(socket.AF_INET, socket.SOCK_DGRAM)]
    made[0].bind((JUDGE, PORT))
    for card in ("br0", SECOND_CARD):
        made.append(socket.socket(socket.AF_PACKET, socket.SOCK_RAW))
        made[-1].bind((card, ETH_P_ARP))
    for one in made:
        one.setsockopt(socket.SOL_SOCKET, SO_TIMESTAMP, 1)
        one.setblocking(False)
    return made


def _arrived(sock: socket.socket) -> Iterator[tuple[float, bytes]]:
    with contextlib.suppress(BlockingIOError):
        while True:
            data, ((_, _, stamp),), _, _ = sock.recvmsg(200, 200)
            seconds, micros = struct.unpack("ll", stamp)
            yield seconds + micros / 1e6, data


@contextlib.contextmanager
def watched(site: Site) -> Iterator[tuple[Sightings, Sightings]]:
    """Yield the sightings of each run of the scheduler, and of each holder of the address.

    Holders are found by ARP, because a kernel answers for all its addresses on each network card,
    even while no process can run.
    """
    runs, holders = Sightings(), Sightings()
    judge, service = socket.inet_aton(JUDGE), socket.inet_aton(SERVICE_ADDRESS)
    reports, *cards = within_namespace(site.prefix, _sockets)

    def look() -> None:
        runs.all.extend((at, data.decode()) for at, data in _arrived(reports))
        for card in cards:
            own = card.getsockname()[4]
            header = b"\xff" * 6 + own + ETH_P_ARP.to_bytes(2)
            with contextlib.suppress(BlockingIOError):  # A paused guest takes no packets.
                card.send(header + ARP.pack(1, ETH_P_IP, 6, 4, REQUEST, own, judge, b"", service))
            for at, data in _arrived(card):
                *_, kind, sender, address, _, _ = ARP.unpack_from(data, len(header))
                if (kind, address) == (REPLY, service):
                    holders.all.append((at, site.machines[sender[-1] - 1].name))

    with reports, cards[0], cards[1], repeated(look, 0.05):
        yield runs, holders
