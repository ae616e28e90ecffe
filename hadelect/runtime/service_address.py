"""HAD_SERVICE_ADDRESS: the leader has it from before its scheduler starts until after its end.

The address gets a lifetime that ends before the leader's authority, and a thread renews it. So the
kernel removes it in time even if all of hadelect is killed or frozen. Lifetimes are whole seconds,
and the kernel ends them late: by less than LATE_MS, and long ones by more. With a lease of 3 s:

    0.00 s  a heartbeat is acknowledged: authority until 3.0; lifetime 2 s
    0.50 s  the next one: authority until 3.5; lifetime 2 s
    0.60 s  all of hadelect freezes
    2.5 to 3.0 s  the kernel removes the address
    3.53 s  another member may lead
"""

import asyncio
import contextlib
import ipaddress
import threading
from collections.abc import Awaitable, Callable
from pathlib import Path

from hadelect.config.model import ServiceAddress
from hadelect.config.service_address import SHORTEST_LEASE
from hadelect.core.events import Event
from hadelect.core.frozen import frozen_struct
from hadelect.core.queries import is_candidate_peer, reached
from hadelect.core.state import Decision, State
from hadelect.core.vocabulary import ControlleeState, Rules
from hadelect.runtime.clock import boottime_ms
from hadelect.runtime.driver import Driver, Observer
from hadelect.runtime.net import neighbours
from hadelect.runtime.threads import in_a_daemon_thread
from hadelect.supervisor import netlink

LATE_MS = 600
RENEW_SECONDS = 0.2
ANNOUNCE_AFTER_MS = (0, 1000, 2000, 5000)  # Linux ignores a change within a second of the last.
LOOK_SECONDS = 5.0  # Between two looks at the device, and two questions to the neighbours.
RETRY_MS = 600_000  # So long a member that failed to hold the address is not ready.
NET_ADMIN_AND_RAW = 1 << 12 | 1 << 13

Ip = ipaddress.IPv4Address | ipaddress.IPv6Address


class PlaceError(OSError):
    """This machine cannot take the address. The text has the remedy."""


@frozen_struct
class Place:
    device: netlink.Device
    # /32 or /128 if the device has the subnet already. Else the kernel could make it the source of
    # the machine's connections, or the primary address, whose removal takes the others along.
    prefix: int


def place_of(address: ServiceAddress) -> Place:
    """Where the address belongs on this machine. Raises OSError."""
    interface, devices = address.interface, netlink.devices()
    assigned = [(ipaddress.ip_address(one.ip), one) for one in netlink.addresses() if one.ip]
    if any(ip == interface.ip and one.is_fixed for ip, one in assigned):
        raise PlaceError(
            "this machine has it as a fixed address: choose a free one, or remove it from the"
            " network's configuration and with `ip address delete`"
        )
    near = [one for ip, one in assigned if _is_in_subnet(interface.ip, ip, one.prefix)]
    if address.device:
        found = [device for device in devices if device.name == address.device]
    else:
        found = [device for device in devices if any(one.device == device.index for one in near)]
    if not found and address.device:
        raise PlaceError(f"there is no device {address.device}: correct the name")
    if len(found) != 1:
        how_many = "more than one device is" if found else "no device is"
        raise PlaceError(f"{how_many} in its subnet: correct the address, or add `dev NAME` to it")
    (device,) = found
    if not device.is_up:
        raise PlaceError(f"{device.name} is down: check its link")
    if _capabilities() & NET_ADMIN_AND_RAW != NET_ADMIN_AND_RAW:
        raise PlaceError("run hadelect as root, or with CAP_NET_ADMIN and CAP_NET_RAW")
    has_subnet = any(one.device == device.index for one in near)
    return Place(device, interface.max_prefixlen if has_subnet else address.prefix)


def _is_in_subnet(ip: Ip, other: Ip, prefix: int) -> bool:
    return ip != other and ip in ipaddress.ip_network((other, prefix), strict=False)


def _capabilities() -> int:
    return int(Path("/proc/self/status").read_text().partition("CapEff:")[2].split()[0], 16)


def trouble_with(address: ServiceAddress) -> str:
    """Why this machine cannot take it; "" = it can."""
    try:
        place_of(address)
    except OSError as error:
        return _in_words(address, error)
    return ""


def _in_words(address: ServiceAddress, error: OSError) -> str:
    return f"HAD_SERVICE_ADDRESS {address.interface}: {error.strerror or error}"


def lifetime(left_ms: int, lease_ms: int) -> int:
    """Whole seconds that end within `left_ms` of authority; 0 = there is no such lifetime."""
    least = 1 if lease_ms < SHORTEST_LEASE * 1000 and left_ms > 0 else 0
    seconds = (left_ms - max(LATE_MS, left_ms // 4)) // 1000
    return min(max(least, seconds), netlink.LONGEST_SECONDS)


class Holder:
    """Holds the address in the kernel. The event loop takes and releases it, in order with the
    scheduler. Renewals are in a thread, because the kernel may make them wait.
    """

    def __init__(self, address: ServiceAddress) -> None:
        self._address = address
        self._lock = threading.Lock()
        self._over = threading.Event()  # Of the present tenure.
        self._over.set()
        self._place: Place | None = None
        self._expires_at = 0
        self._announce_at: list[int] = []
        self.authority = (0, 0)  # Until when, and the lease; milliseconds.
        self.trouble = ""  # Why the last renewal failed.

    @property
    def is_taken(self) -> bool:
        return not self._over.is_set()

    def take(self) -> None:
        over = self._over = threading.Event()
        self._place, self._expires_at = None, 0
        self._keep(over)
        try:
            threading.Thread(target=self._renew, args=(over,), name="address", daemon=True).start()
        except RuntimeError as error:
            self.trouble = _in_words(self._address, OSError(f"{error}: too many processes"))

    def release(self) -> None:
        self._over.set()
        with self._lock, contextlib.suppress(OSError):  # Then its lifetime ends it.
            self.trouble = ""
            netlink.remove(self._address.packed)

    def announce(self) -> None:
        now = boottime_ms()
        self._announce_at = [now + after for after in ANNOUNCE_AFTER_MS]

    def _renew(self, over: threading.Event) -> None:
        while not over.wait(RENEW_SECONDS):
            self._keep(over)

    def _keep(self, over: threading.Event) -> None:
        with self._lock:
            if over.is_set():
                return
            try:
                self._place = self._place or self._prepared_place()
                self._extend(self._place)
                self._announce_if_due(self._place)
                self.trouble = ""
            except OSError as error:
                self._place, self.trouble = None, _in_words(self._address, error)

    def _prepared_place(self) -> Place:
        place = place_of(self._address)
        if place.prefix < 32 and self._address.interface.version == 4:
            settings = Path("/proc/sys/net/ipv4/conf", place.device.name)
            with contextlib.suppress(OSError):  # Addresses that come later shall outlive ours.
                (settings / "promote_secondaries").write_text("1")
        return place

    def _extend(self, place: Place) -> None:
        address, (until, lease_ms), now = self._address, self.authority, boottime_ms()
        seconds = lifetime(until - now, lease_ms)
        if not seconds and now >= self._expires_at:
            raise PlaceError("the lease is renewed too late for it: raise HAD_LEASE_DURATION")
        if not seconds or now + 1000 * seconds < self._expires_at <= until - LATE_MS:
            return  # The present lifetime is the better one.
        netlink.add(address.packed, place.prefix, place.device.index, seconds)
        if now >= self._expires_at:  # It is new here, or has lapsed.
            self.announce()
        self._expires_at = now + 1000 * seconds

    def _announce_if_due(self, place: Place) -> None:
        now, due = boottime_ms(), self._announce_at
        if due and due[0] <= now < self._expires_at:
            neighbours.announce(self._address.packed, place.device)
            del due[0]


@frozen_struct
class KeeperDeps:
    driver: Driver
    unready: Callable[[str], None]  # Gets why this member cannot take the address; "" = it can.
    hand_over: Callable[[str, str], Awaitable[bool]]  # To whom, and why.
    warn: Callable[[str], None]


class Keeper(Observer):
    """Follows the leadership, and looks for other machines that have the address."""

    def __init__(self, address: ServiceAddress, deps: KeeperDeps) -> None:
        self._address = address
        self._deps = deps
        self._holder = Holder(address)
        self._view: object = None  # The term and the members in reach, while it leads.
        self._trouble = ""
        self._failure = ("", 0)  # Why it gave the address up, and until when that counts.
        self._conflict = ""

    @property
    def trouble(self) -> str:
        """Why the leader lacks the address. A standby's trouble is in its row of the status."""
        return self._holder.trouble or (self._trouble if self._holder.is_taken else "")

    @property
    def warnings(self) -> list[str]:
        return [self.trouble, self._conflict]

    def decided(self, event: Event, decision: Decision) -> None:
        """This comes before the effects: before a start, and before a Resign is sent."""
        state, holder, rules = decision.state, self._holder, self._deps.driver.rules
        if state.leading is None or state.leading.closed:
            if holder.is_taken and state.controllee.state is ControlleeState.STOPPED:
                holder.release()
            return
        holder.authority = (state.leading.authority_until, rules.lease_ms)
        view, self._view = self._view, (state.term, reached(rules, state, state.now))
        if not holder.is_taken:
            holder.take()
        elif view != self._view:  # A split may have healed.
            holder.announce()

    async def keep(self) -> None:
        """Until cancelled."""
        if not self._holder.is_taken:
            self._holder.release()  # An earlier run may have left it.
        suspects: list[str] = []
        while True:
            trouble, answers = await self._look()
            await self._on_trouble(trouble)
            # A move makes two answer for a moment: only the same ones twice are a conflict.
            is_too_many = len(answers) + self._holder.is_taken > 1
            self._on_conflict(answers if is_too_many and answers == suspects else [])
            suspects = answers
            await asyncio.sleep(LOOK_SECONDS)

    async def _look(self) -> tuple[str, list[str]]:
        def ask() -> list[str]:
            return neighbours.who_has(self._address.packed, place_of(self._address).device)

        try:
            return "", await in_a_daemon_thread("neighbours", ask)
        except OSError as error:
            return _in_words(self._address, error), []

    async def _on_trouble(self, seen: str) -> None:
        """A leader without the address makes way, but only for a member that can take it.

        What only a leader can find out counts for a while, or the scheduler would move in circles.
        """
        was, self._trouble = self._trouble, seen or self._holder.trouble
        trouble, driver = self._trouble, self._deps.driver
        failure, until = self._failure
        self._deps.unready(trouble or (failure if boottime_ms() < until else ""))
        if not (trouble and was and driver.state.leading):
            return
        if not seen:
            self._failure = (trouble, boottime_ms() + RETRY_MS)
        for name in _ready_members(driver.rules, driver.state):
            if await self._deps.hand_over(name, trouble):
                return

    def _on_conflict(self, answers: list[str]) -> None:
        conflict = ""
        if answers:
            conflict = (
                f"more than one machine answers for HAD_SERVICE_ADDRESS {self._address.interface}"
                f" ({', '.join(answers)}): remove it from all but the leader"
            )
        if conflict and conflict != self._conflict:
            self._deps.warn(conflict)
        if conflict or self._conflict:
            self._holder.announce()
        self._conflict = conflict


def _ready_members(rules: Rules, state: State) -> list[str]:
    able = (peer for peer in state.peers if is_candidate_peer(rules, peer, state.now))
    return [peer.name for peer in able if peer.standing and not peer.standing.unready_because]
