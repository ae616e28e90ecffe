"""Plans all files that `hadelect init` writes on one machine, and the administrator's next steps.

Nothing is written here. files.py does that.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from ipaddress import ip_address
from pathlib import Path

from hadelect.admin.setup import dependents, steps
from hadelect.admin.setup.carried_file import CarriedFile, Purpose
from hadelect.admin.setup.certificates import (
    Authority,
    Identity,
    certificate_if_any,
    is_for,
    is_of_client,
)
from hadelect.admin.setup.conf import SHARED_FILE_SYSTEMS
from hadelect.admin.setup.environment_file import files_for
from hadelect.admin.setup.files import SECRET, Change, File, content_of
from hadelect.admin.setup.layout import Layout, drop_ins, identity_files, unit_files, unit_warnings
from hadelect.admin.setup.other_pools import require_apart
from hadelect.admin.setup.pool import settings_in, settings_with_config_d
from hadelect.admin.setup.running import Running, find_running_daemons
from hadelect.admin.setup.sessions import Sessions
from hadelect.admin.setup.site_settings import advice_on_units
from hadelect.config import own_entry
from hadelect.config.errors import InvalidValue
from hadelect.config.model import Address, ServiceAddress, TlsSpec
from hadelect.config.service_address import ips_of, machines_own, owned_by
from hadelect.config.values import Settings
from hadelect.core.texts.pool_name import HAD_UNIT, HADELECT
from hadelect.net.knock import PortAnswer
from hadelect.schedulers.recipe import Instruction, Pool, Recipe, SetupError
from hadelect.schedulers.state_faults import files_of_others
from hadelect.schedulers.table import recipe_for, usual_unit
from hadelect.schedulers.unit_files import UnitFiles
from hadelect.supervisor import netlink
from hadelect.system.mounts import file_system_of
from hadelect.system.paths import exists


@dataclass(slots=True)
class Installation:
    """The plan of `hadelect init` for one machine."""

    files: list[File]
    next_steps: list[Instruction] = field(default_factory=list)
    member: Address | None = None  # This machine's entry, or None on a client.
    tls: TlsSpec | None = None  # Where a member's certificate files are written.
    running: Running = field(default_factory=Running)
    warnings: list[str] = field(default_factory=list)
    backup: Instruction | None = None  # Only the machine with the authority's key has this step.

    @property
    def steps(self) -> list[Instruction]:
        return [*steps.stop(self.running), *self.next_steps, *filter(None, [self.backup])]

    @property
    def precautions(self) -> list[Instruction]:
        """Return the steps that are needed even if the new files have a mistake."""
        return [*steps.stop(self.running), *filter(None, [self.backup])]


def first_machine(conf: str, layout: Layout, units: Path) -> Installation:
    """Plan the files for the head node on which `init` sets up the pool. Raises SetupError.

    `conf` is the text of hadelect.conf. Besides its own files, this machine gets the certificate
    authority, and a carried file for each other member.
    """
    settings = settings_in(conf, layout.conf)
    pool, issuer = Pool.of(settings), Issuer(layout, settings.text("HAD_POOL"))
    me = own_entry_among(pool.members)
    identity = _existing_identity(layout, me.host) or issuer.issue(me.host)
    own = other_machine(CarriedFile(me.host, Purpose.FOUNDER, conf, identity), layout, units)
    if issuer.is_new or not own.running.has_run_here:
        _require_no_other_pool(own.running)
    changes = {file.change for file in files_for(conf, layout.conf)} - {Change.UNCHANGED}
    waiting = []
    for host in (entry.host for entry in pool.voters if entry != me):
        is_due = changes or issuer.is_new or issuer.has_missed(host)
        if is_due:
            own.files += layout.to_carry(
                CarriedFile(host, Purpose.FOUNDER, conf, issuer.issue(host))
            )
        if is_due or exists(layout.carried_file_of(host)):
            waiting.append(host)
    if issuer.is_new:
        own.files += [issuer.key_file(), layout.record(me.host, identity)]
    if issuer.has_key:
        own.backup = steps.back_up(layout)
    if waiting:
        force = " --force" * (Change.REPLACED in changes)
        own.next_steps.insert(0, steps.carry(layout, waiting, f"{HADELECT} init{force} --from"))
    return own


def _require_no_other_pool(running: Running) -> None:
    """Raise SetupError if `init` would make a new pool on machines where another pool runs already.

    A HAD is of another pool if it has another certificate authority, or no TLS. A pool without TLS
    is accepted if this machine's HAD runs, too, because `init` then only adds TLS to that pool.
    """
    for daemon in running.conflicting:
        if daemon.found is PortAnswer.OTHER_AUTHORITY:
            join = (
                f"run `{HADELECT} certs issue` with this machine's name where the first init ran,"
                f" and `{HADELECT} init --from FILE` here"
            )
        elif daemon.found is PortAnswer.WITHOUT_TLS and running.here is None:
            join = "copy hadelect.conf from one of its members"
        else:
            continue
        raise SetupError(
            f"a hadelect answers at {daemon.name} and {daemon.conflict}; a new pool would start a"
            f" second scheduler beside it. To join its pool, {join}. To replace its pool, first run"
            f" `systemctl stop {HAD_UNIT}` on all of its members. If that pool is another one,"
            " give this pool a free port with --members HOST:PORT,…"
        )


class Issuer:
    """Signs certificates for `init`, with this machine's authority or with a new one.

    An existing authority is never replaced, because the other members would refuse this member.
    """

    def __init__(self, layout: Layout, pool: str) -> None:
        self._layout = layout
        key, trusted = content_of(layout.authority_key), content_of(layout.tls.ca)
        self.is_new = key is None and trusted is None
        self._authority = Authority.new(pool) if self.is_new else None
        if key and trusted:
            self._authority = Authority.of(trusted, key)

    @property
    def has_key(self) -> bool:
        return self._authority is not None

    def has_missed(self, host: str) -> bool:
        """Return whether the authority's key is here, but no certificate was issued for `host`."""
        return self.has_key and not exists(self._layout.record_of(host))

    def key_file(self) -> File:
        assert self._authority is not None
        return File(self._layout.authority_key, self._authority.key_pem, SECRET)

    def issue(self, host: str) -> Identity:
        """Raise SetupError if the authority's key is not here, or if the authority has expired."""
        if self._authority is None:
            raise SetupError(
                "these options differ from this machine's pool, and the key of its authority"
                f" ({self._layout.authority_key}) is not here: run this where the first init ran,"
                f" or bring that key. Only for a new pool, remove {self._layout.tls.ca.parent}"
            )
        return self._authority.issue([host])


def _existing_identity(layout: Layout, host: str) -> Identity | None:
    """Return the certificate and key that an earlier `init` wrote, if they still fit this host."""
    paths = (layout.tls.cert, layout.tls.key, layout.tls.ca)
    identity = Identity(*(content_of(path) or b"" for path in paths))
    return identity if identity.is_whole_for(host) else None


def own_entry_among(entries: tuple[Address, ...], remedy: str = "correct the names") -> Address:
    """Return the entry that stands for this machine. Raises SetupError if there is none."""
    try:
        return own_entry.find(entries, None, own_entry.this_host())
    except InvalidValue as refused:
        hosts = " or ".join(entry.host for entry in entries)
        raise SetupError(
            f"this machine is not {hosts}; {remedy}, or run this there ({refused})"
        ) from refused


def other_machine(carried: CarriedFile, layout: Layout, units: Path) -> Installation:
    """Plan `init --from FILE` for a head node, a witness or a client. Raises SetupError."""
    settings = settings_in(carried.conf, layout.conf)
    cert, key, ca = (settings.path(f"HAD_TLS_{name}") for name in ("CERT", "KEY", "CA"))
    tls = TlsSpec(*map(layout.below_root, (cert, key, ca))) if cert and key and ca else layout.tls
    conf = files_for(carried.conf, layout.conf)
    identity = identity_files(tls, carried.identity)
    files, in_force = [*conf, *identity], settings_with_config_d(carried.conf, layout.conf)
    require_apart(in_force, layout.root)
    if carried.purpose is Purpose.CLIENT:
        carried.identity.require_usable(_hosts_of_own_certificate(tls, settings, layout))
        return Installation(files, [steps.ask()])
    pool = Pool.of(settings)
    named = tuple(entry for entry in pool.voters if entry.host.lower() == carried.host.lower())
    me = own_entry_among(named or pool.voters, "use the file that is named after this machine")
    if any(file.change is not Change.UNCHANGED for file in identity):
        carried.identity.require_usable([me.host])
    _require_free_address(in_force, me)
    files += unit_files(units)
    if me in pool.witnesses:
        installed = _recipe_if_installed(pool)
        next_steps = steps.of_witness(me, carried.purpose, pool, installed)
        # `activate` blocks the scheduler's unit on a witness, too.
        unit = usual_unit(pool.controllee)
        has_unit = unit and UnitFiles().files_of(unit)
        advice = list(dependents.of_scheduler(unit, UnitFiles())) if has_unit else []
    else:
        _require_own_disk(pool)
        scheduler = recipe_for(pool.controllee)
        _require_own_directory(pool, scheduler)
        files += drop_ins(units, scheduler.example, replicates=pool.replicates)
        sessions = Sessions.of(scheduler, pool)
        next_steps = steps.of_member(me, carried.purpose, pool, scheduler, sessions)
        spec = Pool.of(in_force).controllee
        advice = advice_on_units(scheduler, spec, layout.conf, UnitFiles(), files)
    running = find_running_daemons(carried.conf, layout.conf, me, carried.identity)
    if running.here is not None:
        is_changed = any(file.change is not Change.UNCHANGED for file in files)
        next_steps = steps.of_running(me, pool, running, is_changed=is_changed)
    next_steps = [*(one.step for one in advice), *next_steps]
    return Installation(files, next_steps, me, tls, running, unit_warnings())


def _recipe_if_installed(pool: Pool) -> Recipe | None:
    try:
        return recipe_for(pool.controllee)
    except SetupError:
        return None


def _voters(settings: Settings) -> tuple[Address, ...]:
    return settings.members("HAD_LIST") + settings.members("HAD_WITNESS_LIST")


def _hosts_of_own_certificate(tls: TlsSpec, new: Settings, layout: Layout) -> list[str]:
    """Return the members of the `new` settings for which this machine's certificate is valid.

    The list is empty if there is no certificate yet, or if it is only a client's.
    """
    cert = certificate_if_any(tls.cert) or certificate_if_any(layout.tls.cert)
    if cert is None or is_of_client(cert):
        return []
    return [entry.host for entry in _voters(new) if is_for(cert, entry.host)]


def _require_free_address(settings: Settings, me: Address) -> None:
    """Raise SetupError if the service address is the own address of a member."""
    pool = Pool.of(settings)
    if pool.address is None:
        return
    daemons = settings.members("REPLICATION_LIST") if pool.replicates else ()
    found = own_entry.resolve_within_limit({entry.host for entry in pool.voters + daemons})
    ip = pool.address.interface.ip
    machines = {host: ips_of(machines_own(found[host], ip)) for host in sorted(found)}
    owner = owned_by(pool.address, machines)
    # If a name has several addresses, only that machine can tell its own from a registered one.
    if not owner and ip in ips_of(found.get(me.host, ())):
        owner = me.host if ip.packed in _fixed_addresses_in_subnet(pool.address) else ""
    # Debian resolves a machine's own name to 127.0.1.1, so the interfaces must be checked, too.
    if not owner and all(one.is_loopback for one in machines.get(me.host, ())):
        # If the subnet has several fixed addresses here, one of them may be a service address that
        # the site's own script has added. So the service address counts as this machine's own only
        # if it is the only fixed address in the subnet.
        owner = me.host if _fixed_addresses_in_subnet(pool.address) == [pool.address.packed] else ""
    if owner:
        raise SetupError(
            f"the service address {pool.address.interface.ip} is the address of {owner}. It moves"
            " with the scheduler, so no machine may have it as its own; give --address a free one"
        )


def _fixed_addresses_in_subnet(address: ServiceAddress) -> Sequence[bytes]:
    """Return this machine's fixed addresses in the subnet, packed, or [] if they cannot be read."""
    try:
        fixed = [one.ip for one in netlink.addresses() if one.ip and one.is_fixed]
    except OSError:
        return []
    return [ip for ip in fixed if ip_address(ip) in address.interface.network]


def _require_own_disk(pool: Pool) -> None:
    """Raise SetupError if a path that is to be replicated is on a shared file system here.

    This can happen if the first machine exports its own disk. `init` has then found a local disk on
    that machine, and has chosen replication.
    """
    for path in pool.state if pool.replicates else ():
        if (kind := file_system_of(path)) in SHARED_FILE_SYSTEMS:
            raise SetupError(
                f"{path} is on {kind} here, so it must not be replicated; begin again on the first"
                " machine with --state-is shared --force"
            )


def _require_own_directory(pool: Pool, scheduler: Recipe) -> None:
    """Raise SetupError if a directory that is to be replicated has files of other programs, too."""
    roots = pool.state if pool.replicates else ()
    if text := next(files_of_others(roots, scheduler.neighbours), ""):
        raise SetupError(
            f"{text}; move the scheduler's state to a directory of its own, name that directory in"
            f" {scheduler.state_option}, and run `{HADELECT} init` again on the first machine"
            + "".join(f"\n{line}" for line in scheduler.state_move(pool))
        )
