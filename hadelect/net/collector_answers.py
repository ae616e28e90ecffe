"""Asks the local network who has the collectors' addresses, and says what is wrong with each.

The kernel answers ARP, so a machine that is busy, or whose HAD is stopped, is not taken for dead.
All functions may block.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from hadelect.config.collector_addresses import NAME
from hadelect.config.model import CollectorAddress
from hadelect.config.service_address import Ip, machines_own
from hadelect.core.frozen import frozen_struct
from hadelect.net import neighbours
from hadelect.net.address_place import AddressPlace, NoSubnetError, place_of
from hadelect.schedulers.recipe import commands_to_add, is_added_at_boot
from hadelect.supervisor.netlink import Device

type Machines = Mapping[str, frozenset[Ip]]  # The addresses of each member's host names.

NO_NFT = f"{NAME} needs the program nft; install the package nftables"


@frozen_struct
class Answers:
    """The result of one round of requests for one collector's address."""

    place: AddressPlace | None = None  # None if this machine could not ask. See `obstacle`.
    obstacle: str = ""
    mistake: str = ""  # Why the address is a wrong one for this collector, or "".
    cards: tuple[str, ...] = ()  # The network cards of other machines that have the address.
    heads_cards: tuple[str, ...] = ()  # The cards that answer for the head node's own address.

    @property
    def is_here(self) -> bool:
        """Whether this machine has the address for good, and does not merely cover it."""
        return self.place is not None and self.place.is_fixed


def ask(
    addresses: Sequence[CollectorAddress], machines: Machines, me: str
) -> dict[CollectorAddress, Answers]:
    found: dict[CollectorAddress, Answers] = {}
    places: dict[CollectorAddress, AddressPlace] = {}
    for address in addresses:
        if owner := _owner_of(address, machines):
            text = f"{NAME}: {address.ip} is the address of {owner}; choose a free one"
            found[address] = Answers(mistake=text)
            continue
        try:
            places[address] = place_of(address.extra)
        except OSError as error:
            found[address] = Answers(obstacle=in_words(address, error))
    heads = {one.head.name: machines.get(one.head.name, ()) for one in addresses}
    heads.pop(me, None)
    for device in {place.device.index: place.device for place in places.values()}.values():
        there = {one: place for one, place in places.items() if place.device.index == device.index}
        try:
            found |= _ask_on(device, there, heads, me)
        except OSError as error:
            found |= {one: Answers(obstacle=in_words(one, error)) for one in there}
    return {address: found[address] for address in addresses}


def _ask_on(
    device: Device,
    places: Mapping[CollectorAddress, AddressPlace],
    heads: Mapping[str, Iterable[Ip]],
    me: str,
) -> dict[CollectorAddress, Answers]:
    # Dynamic DNS may have registered a collector's address under a head node's name.
    listed = {address.ip.packed for address in places}
    own = {
        name: {ip.packed for ip in ips if ip.version == 4 and not ip.is_loopback} - listed
        for name, ips in heads.items()
    }
    cards = neighbours.who_has_each(listed, device, set[bytes]().union(*own.values()))
    of_heads = {name: {card for ip in ips for card in cards[ip]} for name, ips in own.items()}
    known = set[str]().union(*of_heads.values())
    return {
        address: Answers(
            place,
            mistake=_mistake(address, place, cards[address.ip.packed], known, me),
            cards=tuple(cards[address.ip.packed]),
            heads_cards=tuple(sorted(of_heads.get(address.head.name, ()))),
        )
        for address, place in places.items()
    }


def _mistake(
    address: CollectorAddress,
    place: AddressPlace,
    cards: Sequence[str],
    of_heads: Collection[str],
    me: str,
) -> str:
    """Any head node may answer for an address, because the leader covers it."""
    is_mine = address.head.name == me
    if place.is_fixed and not is_mine:
        return (
            f"{NAME}: {address.ip} is listed for {address.head.host}, but this machine has it;"
            f" if the list is right, run `systemctl disable --now collector-address@{address.ip};"
            f" ip address del {address.ip}/32 dev {place.device.name}`"
        )
    # If no head node answers for its own address, their cards are not known. An answer for our own
    # collector's address is then still a reason not to take it.
    strangers = [card for card in cards if card not in of_heads] if of_heads or is_mine else []
    if strangers:
        return (
            f"{NAME}: {address.ip} is in use on a machine that is no head node (network card"
            f" {', '.join(strangers)}); choose a free address"
        )
    return ""


def _owner_of(address: CollectorAddress, machines: Machines) -> str:
    ip = address.ip
    owners = (name for name, ips in machines.items() if str(ip) in machines_own(map(str, ips), ip))
    return next(owners, "")


def advice_if_missing(found: Mapping[CollectorAddress, Answers], me: str) -> Iterator[str]:
    """Advise to add this head node's address, but only if the whole list looks right."""
    if any(answers.mistake for answers in found.values()):
        return
    for own, answers in found.items():
        is_lasting = answers.is_here and is_added_at_boot(own)
        if own.head.name == me and answers.place and not is_lasting:
            lack = "will lose" if answers.is_here else "lacks"
            when = " at the next boot" * answers.is_here
            commands = " && ".join(commands_to_add(own))
            yield f"{own.head.host} {lack} its collector's address{when}; run `{commands}` there"


def in_words(address: CollectorAddress, error: OSError) -> str:
    why = error.strerror or error
    if isinstance(error, NoSubnetError):
        why = "no device is in its subnet; correct the address. All head nodes need the same subnet"
    return f"{NAME}: {address.ip}: {why}"
