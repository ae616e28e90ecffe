"""Reads the lines of slurm.conf that name controllers, and works out what they must say.

slurmctld compares the names in such a line with its `hostname -s` or `hostname`, letter for letter.
All other programs connect to the address in parentheses. A head node knows only its own host name
for certain. In this file, `members` always means the head nodes.
"""

import contextlib
import socket
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv6Address, ip_address

from hadelect.config import own_entry
from hadelect.config.errors import InvalidValue
from hadelect.config.model import Address
from hadelect.config.own_entry import short_name
from hadelect.config.service_address import machines_own
from hadelect.config.values import is_literal
from hadelect.schedulers.recipe import Instruction
from hadelect.schedulers.slurm.conf import HOST_SETTINGS, SlurmConf

type Ip = IPv4Address | IPv6Address
# This prefix marks the placeholder for a head node whose `hostname -s` we cannot know.
UNKNOWN_NAME = "HOSTNAME_OF_"


@dataclass(frozen=True, slots=True)
class Controller:
    """One SlurmctldHost line: its host names, and the address that clients use.

    If the line has several names, any of these machines may be the controller.
    """

    names: tuple[str, ...]
    address: str

    def __str__(self) -> str:
        names = ",".join(self.names)
        return f"SlurmctldHost={names}" + f"({self.address})" * (self.address != names)

    @property
    def is_here(self) -> bool:
        """Return whether a slurmctld on this machine would recognise itself in this line."""
        is_anywhere = [name.lower() for name in self.names] == ["localhost"]
        return is_anywhere or bool({own_name(), socket.gethostname()}.intersection(self.names))


def own_name() -> str:
    """Return this machine's host name, as `hostname -s` prints it."""
    return socket.gethostname().partition(".")[0]


def controllers_in(conf: SlurmConf) -> list[Controller]:
    """Return the controllers that slurm.conf names, with the primary controller first.

    Like Slurm, this ignores ControlMachine and BackupController if SlurmctldHost is set.
    """
    hosts = [text for name, text in conf.settings if name == "slurmctldhost"]
    pairs = [text.removesuffix(")").partition("(")[::2] for text in hosts] or [
        (conf.values[name], conf.values.get(address, ""))
        for name, address in (("controlmachine", "controladdr"), ("backupcontroller", "backupaddr"))
        if name in conf.values
    ]
    return [Controller(tuple(names.split(",")), address or names) for names, address in pairs]


def is_primary_here(controllers: Sequence[Controller]) -> bool:
    """Return whether a slurmctld on this machine would be the primary controller.

    If the first line lists this machine among several, and a backup line names it alone, Slurm
    takes the backup line.
    """
    ours = [one for one in controllers if one.is_here]
    ours.sort(key=lambda one: len(one.names) > 1)
    return bool(ours) and ours[0] is controllers[0]


def ips_of(host: str) -> set[Ip]:
    """Return the IP addresses of a host, or an empty set if its name does not resolve in time."""
    found = [host] if is_literal(host) else own_entry.resolve_within_limit([host]).get(host, ())
    return {ip_address(one) for one in found}


def _own_ips_of(host: str, ip: Ip | None) -> set[Ip]:
    """Like `ips_of`, but without the service address `ip` if dynamic DNS has added it."""
    return set(map(ip_address, machines_own(map(str, ips_of(host)), ip)))


def own_member(members: Sequence[Address]) -> Address | None:
    with contextlib.suppress(InvalidValue):
        return own_entry.find(tuple(members), None, own_entry.this_host())
    return None


def in_place_of(conf: SlurmConf, *names: str) -> str:
    """Return ", in place of LINES" with the lines that set one of `names`, or "" if none does."""
    lines = conf.lines(*names)
    return f", in place of {', '.join(map(str, lines))}" if lines else ""


# --- The lines while hadelect runs slurmctld ---


def has_only_address(conf: SlurmConf, ip: Ip) -> bool:
    controllers = controllers_in(conf)
    return len(controllers) == 1 and ip in ips_of(controllers[0].address)


def wrong_address(conf: SlurmConf, members: Sequence[Address], ip: Ip) -> Iterator[Instruction]:
    """Yield the step that corrects SlurmctldHost, unless the only controller is at `ip` already."""
    if not has_only_address(conf, ip):
        text = (
            f"slurm.conf must have one controller, at the service address {ip}. On every machine,"
            f" write this line{in_place_of(conf, *HOST_SETTINGS)}:"
        )
        yield Instruction(text, (str(moving_controller(conf, members, ip)),))


def moving_controller(conf: SlurmConf, members: Sequence[Address], ip: Ip) -> Controller:
    """Return the SlurmctldHost line that lists all head nodes at the service address `ip`.

    If the administrator has written such a line already, its names are kept, and only this
    machine's name is corrected or added.
    """
    present, me = controllers_in(conf), own_member(members)
    is_moving = bool(present) and ip in ips_of(present[0].address)
    address = present[0].address if is_moving else str(ip)
    if not is_moving or len(present[0].names) < len(members):
        return Controller(tuple(_name_of(one, me, present) for one in members), address)
    if present[0].is_here:
        return Controller(present[0].names, address)
    mistaken = {own_name().lower()}
    mistaken |= {me.host.lower(), f"{UNKNOWN_NAME}{me.host}".lower()} if me else set()
    names = [own_name() if one.lower() in mistaken else one for one in present[0].names]
    return Controller(tuple(dict.fromkeys([*names, own_name()])), address)


def _name_of(member: Address, me: Address | None, present: Sequence[Controller]) -> str:
    """Return the short host name of `member`, as a SlurmctldHost line must have it.

    HAD_LIST need not use host names: it may call the machine cm1 `cm1-ib`. So another member's
    entry is taken for its host name only if this machine's entry is this machine's host name. An
    unknown name becomes a placeholder for the administrator to replace.
    """
    if member == me:
        return own_name()
    if known := _listed_name(member, present):
        return known
    is_by_host_name = me is not None and me.host.partition(".")[0] == own_name()
    if is_by_host_name and not is_literal(member.host):
        return member.host.partition(".")[0]
    return f"{UNKNOWN_NAME}{member.host}"


def _listed_name(member: Address, present: Sequence[Controller]) -> str:
    """Return the name under which these controllers list this head node, or "" if they do not."""
    for name in (name for one in present for name in one.names):
        if short_name(name) == short_name(member.host):
            return name
    for one in present:
        if len(one.names) == 1 and not one.is_here and _is_same_host(one.address, member.host):
            return one.names[0]
    return ""


def _is_same_host(one: str, other: str) -> bool:
    return one.lower() == other.lower() or bool(ips_of(one) & ips_of(other))


def controllers_outside_pool(
    conf: SlurmConf, members: Sequence[Address], ip: Ip | None
) -> list[Controller]:
    """Return the controllers in slurm.conf that are not known to be head nodes of the pool."""
    return [
        one
        for one in controllers_in(conf)
        if len(one.names) == 1 and not one.is_here and ip not in ips_of(one.address)
        if not any(_listed_name(member, [one]) for member in members)
    ]


# --- The lines after `hadelect deactivate` ---


def own_controller(members: Sequence[Address]) -> Controller:
    """Return the SlurmctldHost line that names only this machine.

    The address is this machine's entry in HAD_LIST, because its host name may not resolve
    elsewhere.
    """
    me = own_member(members)
    return Controller((own_name(),), me.host if me else own_name())


def is_reached_here(address: str, members: Sequence[Address], ip: Ip | None) -> bool:
    """Return whether clients that connect to `address` reach this machine, also without hadelect.

    Any address that resolves is presumed to lead here, as the public address of a cloud machine
    does. The exceptions are the service address `ip` and the addresses of other head nodes.
    """
    me, found = own_member(members), _own_ips_of(address, ip)
    others = [one.host for one in members if me is not None and one != me]
    is_other = any(address.lower() == one.lower() or found & ips_of(one) for one in others)
    if ip in found or is_other:
        return False
    return bool(found) or address in {own_name(), socket.gethostname(), me and me.host}
