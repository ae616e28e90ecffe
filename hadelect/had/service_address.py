"""Gives the leader the service address, from before its scheduler starts until after it has exited.

The leader's authority is the time until which it may lead. The address gets a lifetime that ends
before this authority, and a thread renews the lifetime. So the kernel removes the address in time
even if all of hadelect is killed or frozen. Lifetimes are whole seconds, and the kernel ends them
late: short ones by less than LATE_MS, and long ones by more. With a lease of 3 s:

    0.00 s  a heartbeat is acknowledged: authority until 3.0; lifetime 2 s
    0.50 s  the next one: authority until 3.5; lifetime 2 s
    0.60 s  all of hadelect freezes
    2.5 to 3.0 s  the kernel removes the address
    3.53 s  another member may lead

The kernel may make a netlink call wait for seconds, so the event loop makes none. When the
leadership begins or ends, the loop waits for the thread, but only for half a heartbeat.
"""

import asyncio
import contextlib
import threading
from collections.abc import Awaitable, Callable
from enum import Enum, auto
from functools import partial

from hadelect.config.model import Config, ServiceAddress
from hadelect.config.service_address import SHORTEST_LEASE, Ip, owned_by, replication_hosts
from hadelect.core.events import Event
from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.queries.peers import reached
from hadelect.core.queries.ranking import is_candidate_peer
from hadelect.core.state import Decision, State
from hadelect.core.vocabulary import ControlleeState, Rules
from hadelect.had.driver import Driver, Observer
from hadelect.had.voter_addresses import VoterAddresses
from hadelect.net import neighbours
from hadelect.net.address_place import (
    FIXED,
    AddressPlace,
    PlaceError,
    in_words,
    place_of,
    protect_later_addresses,
)
from hadelect.net.transport import member_lookup
from hadelect.supervisor import netlink
from hadelect.system.clock import boottime_ms
from hadelect.system.threads import in_a_daemon_thread

LATE_MS = 600
RENEW_SECONDS = 0.2
# The leader reads its network device again this often, and before each announcement.
READ_PLACE_MS = 1000
# The address is announced several times, because a Linux neighbour ignores a change of its entry
# for an address within a second of the last change.
ANNOUNCE_AFTER_MS = (0, 1000, 2000, 5000)
# The pause between two checks of the network device, and of which machines have the address.
LOOK_SECONDS = 5.0
# A leader hands over only if it has lacked the address without a break for this long, and for a
# whole lease. By then, a standby that has the same trouble has checked its device and said so.
PATIENCE_MS = 2 * int(1000 * LOOK_SECONDS)
# How many heartbeat intervals the event loop waits at most for the address to be added or removed.
WAIT_HEARTBEATS = 0.5
STUCK_MS = 2000  # If the kernel keeps the thread waiting for longer, the status says so.


def lifetime(left_ms: int, lease_ms: int) -> int:
    """Return after how many whole seconds the kernel shall remove the service address by itself.

    The result is clearly less than `left_ms`, the time for which this member may still lead,
    because the kernel removes an address late. It is 0 if even 1 s would be too long. But if the
    lease (`lease_ms`) is below SHORTEST_LEASE, the result is at least 1 while any time is left.
    """
    least = 1 if lease_ms < SHORTEST_LEASE * 1000 and left_ms > 0 else 0
    seconds = (left_ms - max(LATE_MS, left_ms // 4)) // 1000
    return min(max(least, seconds), netlink.LONGEST_SECONDS)


class KernelAddress:
    """Adds, renews and announces an address during one leadership, or during one cover.

    Its methods may block, so do not call them on the event loop.
    """

    def __init__(self, address: ServiceAddress, describe: Callable[[OSError], str]) -> None:
        self._address, self._describe = address, describe
        self._read_at = 0  # When the network device is next read again.
        self._expires_at = 0
        self._announce_at: list[int] = []
        self.place: AddressPlace | None = None
        self.trouble = ""  # Why the last renewal or announcement failed, or "".
        # When a renewal and its announcement last succeeded, or else when this leadership began.
        self.worked_at = boottime_ms()

    def renew(self, authority: tuple[int, int], owner: str) -> None:
        """Add the service address, or postpone the time at which the kernel removes it.

        `authority` is as in AddressHolder. If `owner` names another member whose host has the same
        IP address, the address is not taken. Why a call has failed is stored in `self.trouble`.
        """
        try:
            self._renew(authority, owner)
        except OSError as error:
            self.trouble = self._describe(error)
        else:
            if self.trouble:  # The neighbours may have missed announcements meanwhile.
                self.plan_announcements()
            self.trouble = ""

    def plan_announcements(self) -> None:
        now = boottime_ms()
        self._announce_at = [now + after for after in ANNOUNCE_AFTER_MS]

    def announce_if_due(self) -> None:
        """Tell the network that the service address is here, if an announcement is due.

        Call this right after `renew`, so that the network device is up to date.
        """
        place = self.place
        if place is None or self.trouble or not self._is_announcement_due():
            return
        del self._announce_at[0]
        try:
            neighbours.announce(self._address.packed, place.device)
        except OSError as error:
            self.trouble = "" if place.is_fixed else self._describe(error)

    def _is_announcement_due(self) -> bool:
        return bool(self._announce_at) and self._announce_at[0] <= boottime_ms()

    def _renew(self, authority: tuple[int, int], owner: str) -> None:
        try:
            if owner or self.trouble or self._is_announcement_due() or self._is_place_old():
                self._move_to(place_of(self._address, self.place, owner))
        except OSError:
            if owner:
                self.give_back()
            elif self.place is not None:
                # Keep the address where it is: the link or the subnet may be back in a moment.
                with contextlib.suppress(OSError):
                    self._extend(self.place, authority)
            raise
        assert self.place is not None
        self._extend(self.place, authority)

    def _is_place_old(self) -> bool:
        return boottime_ms() >= self._read_at

    def _move_to(self, place: AddressPlace) -> None:
        before = self.place
        if before is None or before.identity != place.identity:
            if before is not None and before.device.index != place.device.index:
                self.give_back()
            protect_later_addresses(self._address, place)
            self._expires_at = 0
            self.plan_announcements()
        self.place, self._read_at = place, boottime_ms() + READ_PLACE_MS

    def give_back(self) -> None:
        if self.place is not None:
            netlink.remove(self._address.packed)
            self.place = None

    def _extend(self, place: AddressPlace, authority: tuple[int, int]) -> None:
        """Add the service address at `place`, or extend its lifetime.

        Raises OSError if that fails, for example because too little of the lease is left.
        """
        if place.is_fixed:  # A renewal would give the machine's own address a lifetime.
            return
        (until, lease_ms), now = authority, boottime_ms()
        seconds = lifetime(until - now, lease_ms)
        if not seconds and now >= self._expires_at:
            raise PlaceError(
                "the lease is renewed too late to keep this address: raise HAD_LEASE_DURATION"
            )
        if not seconds or now + 1000 * seconds < self._expires_at <= until - LATE_MS:
            return  # There is no new lifetime, or the present one is longer and ends in time.
        netlink.add(self._address.packed, place.prefix, place.device.index, seconds)
        if now >= self._expires_at:  # The address is new here, or its lifetime has run out.
            self.plan_announcements()
        self._expires_at = now + 1000 * seconds


class NoOwner(Enum):
    """Why no other member is named as the owner of the service address."""

    NOBODY = auto()  # The service address is not the own address of another member.
    NOT_KNOWN_YET = auto()  # The members' host names have not been looked up yet.


def _name_or_empty(owner: str | NoOwner) -> str:
    return "" if isinstance(owner, NoOwner) else owner


class AddressHolder:
    """Adds and removes the service address in a thread of its own.

    The event loop gives orders, and the thread always carries out the newest order. So a removal
    that the kernel delays cannot take the address away from the next leadership.
    """

    def __init__(self, address: ServiceAddress, owner: Callable[[], str | NoOwner]) -> None:
        """`owner` returns the name of another member whose host has the same IP address.

        The address is added only when it is known that there is no such member.
        """
        self._address = address
        self._owner = owner
        self._changed = threading.Condition()  # Nobody calls the kernel while holding its lock.
        self._wanted: KernelAddress | None = None  # None if the address must be removed.
        # The numbers of the newest order, and of the last order that the thread has carried out.
        self._ordered = self._done = 0
        self._has_thread = False
        self._no_thread = ""  # Why the thread could not be started, or "".
        self._wants_announcement = False
        # When the thread began its present order, or None while the thread waits.
        self._busy_since: int | None = None
        # The time until which this member may lead, and the lease, in milliseconds.
        self.authority = (0, 0)

    @property
    def is_taken(self) -> bool:
        """Return whether this member wants the service address. The kernel may not have it yet."""
        return self._wanted is not None

    @property
    def place(self) -> AddressPlace | None:
        return self._wanted.place if self._wanted else None

    @property
    def trouble(self) -> str:
        """Return why this member lacks the service address although it wants it, or else ""."""
        since = self._busy_since
        if self._wanted and since is not None and boottime_ms() - since > STUCK_MS:
            return in_words(self._address, OSError("the kernel does not answer: see `dmesg`"))
        return (self._no_thread or self._wanted.trouble) if self._wanted else ""

    @property
    def trouble_ms(self) -> int:
        """Return for how long `trouble` has lasted without a break, or 0 if there is none."""
        wanted = self._wanted
        return boottime_ms() - wanted.worked_at if wanted and self.trouble else 0

    def take(self, wait_seconds: float) -> None:
        """Have the thread add the service address, and wait at most `wait_seconds` for that."""
        self._order(KernelAddress(self._address, partial(in_words, self._address)), wait_seconds)

    def release(self, wait_seconds: float) -> None:
        """Have the thread remove the service address, and wait at most `wait_seconds` for that."""
        self._order(None, wait_seconds)

    def announce(self) -> None:
        self._wants_announcement = True

    def wake(self) -> None:
        """Have the thread carry out the last order again, and do not wait for it."""
        self._order(self._wanted, 0)

    def _order(self, wanted: KernelAddress | None, wait_seconds: float) -> None:
        with self._changed:
            self._wanted = wanted
            self._ordered += 1
            self._changed.notify_all()
            if self._has_thread or self._start_thread():
                self._changed.wait_for(lambda: self._done == self._ordered, wait_seconds)

    def _start_thread(self) -> bool:
        try:
            threading.Thread(target=self._work, name="address", daemon=True).start()
        except RuntimeError as error:
            self._no_thread = in_words(self._address, OSError(f"{error}: too many processes"))
        else:
            self._has_thread, self._no_thread = True, ""
        return self._has_thread

    def _work(self) -> None:
        """Renew the address while it is wanted, and then remove it. This runs in the thread."""
        while True:
            with self._changed:
                wanted, number = self._wanted, self._ordered
            self._busy_since = boottime_ms()
            self._carry_out(wanted)
            self._busy_since = None
            with self._changed:
                self._done = number
                self._changed.notify_all()
                if wanted is None and number == self._ordered:
                    self._has_thread = False
                    return
            if wanted is not None and wanted is self._wanted:
                wanted.announce_if_due()
                if not wanted.trouble:
                    wanted.worked_at = boottime_ms()
            with self._changed:
                self._changed.wait_for(lambda: self._done != self._ordered, RENEW_SECONDS)

    def _carry_out(self, wanted: KernelAddress | None) -> None:
        if wanted is None:
            # After an error, the address goes away when its lifetime ends.
            with contextlib.suppress(OSError):
                netlink.remove(self._address.packed)
            return
        if self._wants_announcement:
            self._wants_announcement = False
            wanted.plan_announcements()
        if (owner := self._owner()) is not NoOwner.NOT_KNOWN_YET:
            wanted.renew(self.authority, _name_or_empty(owner))


@frozen_struct
class AddressCheck:
    """The result of one regular check of the service address."""

    trouble: str = ""  # Why this machine cannot have the address, or "".
    is_fixed: bool = False  # Somebody has added the address here permanently.
    # The network cards that answer for the address, if several machines have it.
    rivals: tuple[str, ...] = ()


@frozen_struct
class AddressKeeperDeps:
    driver: Driver
    # Gets the reason why this member cannot take the address, or "" if it can.
    unready: Callable[[str], None]
    # Gets a successor's name and a reason, and returns whether the core has agreed.
    hand_over: Callable[[str, str], Awaitable[bool]]
    warn: Callable[[str], None]


class AddressKeeper(Observer):
    """Gives this member the service address for as long as it leads.

    It also checks regularly whether this member could take the address, and whether several
    machines have it.
    """

    def __init__(self, config: Config, deps: AddressKeeperDeps) -> None:
        assert config.service_address is not None
        self._address = address = config.service_address
        self._deps = deps
        self._voters = VoterAddresses(
            lambda: deps.driver.rules.voters, replication_hosts(config), member_lookup(address)
        )
        self._holder = AddressHolder(address, self._other_owner)
        # The term and the reachable members while this member leads. The address is announced again
        # when they change.
        self._view: object = None
        self._last_check = AddressCheck()
        self._conflict = ""

    @property
    def trouble(self) -> str:
        """Return why this leader lacks the service address, or "". A standby always returns ""."""
        return self._holder.trouble or (self._last_check.trouble if self._holder.is_taken else "")

    @property
    def warnings(self) -> list[str]:
        """Return the warnings for `status`. A warning that does not apply is ""."""
        return [self.trouble, self._fixed_warning() if self._belongs_here() else "", self._conflict]

    def decided(self, event: Event, decision: Decision) -> None:
        """Take the address when a leadership begins, and release it after the scheduler's end.

        This runs before the core's effects. So the address is taken before the scheduler starts,
        and released before the other members are told of a resignation.
        """
        state, holder, rules = decision.state, self._holder, self._deps.driver.rules
        wait_seconds = WAIT_HEARTBEATS * rules.heartbeat_ms / 1000
        if state.leading is None or state.leading.closed:
            if holder.is_taken and state.controllee.state is ControlleeState.STOPPED:
                holder.release(wait_seconds)
                # A program that has added a fixed address may remove it when the scheduler ends.
                # So forget the fixed address until the next check.
                self._last_check = replace(self._last_check, is_fixed=False)
                self._tell_readiness()
            return
        holder.authority = (state.leading.authority_until, rules.lease_ms)
        view, self._view = self._view, (state.term, reached(rules, state, state.now))
        if not holder.is_taken:
            holder.take(wait_seconds)
            self._tell_readiness()
        elif view != self._view:  # A network split may have healed.
            holder.announce()

    async def keep(self) -> None:
        """Check the service address every LOOK_SECONDS, until the task is cancelled.

        A leader whose trouble with the address lasts hands over to a head node that was ready at
        two checks in a row. A head node that has only just become ready is no better: when a switch
        returns, the leader's own link may follow a moment later.
        """
        self._holder.wake()  # A standby removes the address that an earlier run may have left.
        were_ready: list[str] = []
        while True:
            await self._voters.refresh()
            if self._holder.is_taken:
                self._holder.wake()
            was_taken, check = self._holder.is_taken, await self._check()
            if was_taken != self._holder.is_taken:
                continue
            self._on_checked(check)
            ready = _ready_head_nodes(self._deps.driver.rules, self._deps.driver.state)
            await self._make_way([name for name in ready if name in were_ready])
            were_ready = ready
            await asyncio.sleep(LOOK_SECONDS)

    def _other_owner(self) -> str | NoOwner:
        """Name another member whose host has the service address. Any thread may call this."""
        known = self._voters.known
        if known is None:
            return NoOwner.NOT_KNOWN_YET
        others = {name: ips for name, ips in known.items() if name != self._deps.driver.rules.me}
        return owned_by(self._address, others) or NoOwner.NOBODY

    def _addresses_of(self, name: str | None) -> frozenset[Ip]:
        return (self._voters.known or {}).get(name or "", frozenset())

    def _belongs_here(self) -> bool:
        """Return whether it is right for this machine to have the service address at present.

        That is so on the leader. It is also so if this member's own host name resolves to that
        address, because no other member takes the address then.
        """
        own = self._addresses_of(self._deps.driver.rules.me)
        return self._holder.is_taken or self._address.interface.ip in own

    def _fixed_warning(self) -> str:
        return in_words(self._address, PlaceError(FIXED)) if self._last_check.is_fixed else ""

    def _tell_readiness(self) -> None:
        misplaced = "" if self._belongs_here() else self._fixed_warning()
        self._deps.unready(self._last_check.trouble or self._holder.trouble or misplaced)

    async def _check(self) -> AddressCheck:
        address, is_taken, held = self._address, self._holder.is_taken, self._holder.place
        owner = _name_or_empty(self._other_owner())
        leader = self._addresses_of(self._deps.driver.state.leader)

        def check_in_thread() -> AddressCheck:
            place = place_of(address, held, owner)
            try:
                rivals = rivals_for(address, place, None if is_taken or place.is_fixed else leader)
            except OSError:
                if not place.is_fixed:
                    raise
                rivals = ()
            return AddressCheck(is_fixed=place.is_fixed, rivals=rivals)

        try:
            return await in_a_daemon_thread("neighbours", check_in_thread)
        except OSError as error:
            return AddressCheck(trouble=in_words(address, error))

    def _on_checked(self, check: AddressCheck) -> None:
        before, warned = self._last_check, self.warnings
        self._last_check, had_conflict, self._conflict = check, bool(self._conflict), ""
        # During a move, two machines answer for a moment. So there is a conflict only if the same
        # cards answer in two checks in a row.
        if check.rivals and check.rivals == before.rivals:
            self._conflict = (
                f"more than one machine answers for HAD_SERVICE_ADDRESS {self._address.interface}"
                f" ({', '.join(check.rivals)}): remove it from all but the leader"
            )
        if self._conflict or had_conflict:
            self._holder.announce()
        for warning in self.warnings:
            if warning and warning not in warned:
                self._deps.warn(warning)
        self._tell_readiness()

    async def _make_way(self, successors: list[str]) -> None:
        """Hand over to one of `successors`, if this leader has long lacked the service address.

        The lease is the length of an outage that the administrator wants to sit out. That holds
        also if the address is on another device than the one that carries the heartbeats.
        """
        driver, trouble = self._deps.driver, self.trouble
        has_lasted = self._holder.trouble_ms > max(PATIENCE_MS, driver.rules.lease_ms)
        for name in successors if trouble and has_lasted and driver.state.leading else ():
            if await self._deps.hand_over(name, trouble):
                return


def rivals_for(
    address: ServiceAddress, place: AddressPlace, leader: frozenset[Ip] | None
) -> tuple[str, ...]:
    """Ask the network who has the service address, and return the cards if several machines do.

    Return () if there is no such conflict, or if that cannot be told. `leader` is None if this
    machine has the address, so that any answer is a conflict. Otherwise it holds the leader's own
    IP addresses.
    """
    cards = tuple(neighbours.who_has(address.packed, place.device))
    if leader is None:
        return cards
    if len(cards) < 2:
        return ()
    if address.interface.version == 6:  # Only the card that has an IPv6 address answers for it.
        return cards
    # Linux answers ARP for each of its addresses on each of its cards. So a standby recognises the
    # leader's cards by their answers for the leader's own address. If the standby knows no such
    # address, it cannot tell two cards from two machines, and leaves the warning to the leader.
    own = sorted(ip.packed for ip in leader if ip.version == 4 and ip != address.interface.ip)
    leaders = {card for ip in own for card in neighbours.who_has(ip, place.device)}
    return cards if own and not leaders.issuperset(cards) else ()


def _ready_head_nodes(rules: Rules, state: State) -> list[str]:
    able = (peer for peer in state.peers if is_candidate_peer(rules, peer, state.now))
    return [peer.name for peer in able if peer.peer_state and not peer.peer_state.unready]
