"""Builds the Config: reads the files, finds this member's entry, and runs the checks.

The public `load` functions raise ConfigError with everything that is wrong. Their parameters are
the options: `path` is --config, `sets` has each --set, `port` is -p, and `member` is --member.

A peer whose name cannot be resolved is treated as a peer that is down, and not as an error. Names
are resolved here only to find this member's own entry, and to notice a member that is listed twice.
"""

import hashlib
import os
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from hadelect.config import checks, commands, own_entry, parser, replication, values
from hadelect.config.collector_addresses import collector_addresses_of
from hadelect.config.errors import ConfigError, InvalidValue, Place, Unresolved
from hadelect.config.model import (
    Address,
    Config,
    ControlleeSpec,
    LogSpec,
    MonitorSpec,
    PoolView,
    ServiceAddress,
    TlsSpec,
    bound_of_lease,
)
from hadelect.config.parser import Macros
from hadelect.config.schema import builtins
from hadelect.config.service_address import parse as parse_address
from hadelect.config.service_address import service_address_of
from hadelect.config.values import Settings, is_lease_chosen, timing_in_force
from hadelect.core.frozen import replace
from hadelect.core.texts.pool_name import HADELECT
from hadelect.system.text import printable

# Stands for our own entry while errors are being collected. It never leaves this module.
_NOBODY = Address("", "localhost", 0)
_FULL_DEBUG = ("D_FULLDEBUG", "D_ALL", "D_ANY")


def load(
    path: Path | None = None,
    sets: Sequence[str] = (),
    environ: Mapping[str, str] | None = None,
    port: int | None = None,
    member: str | None = None,
) -> Config:
    """Read and check the configuration of this member.

    Do not call this on the event loop: it reads files, writes to directories to test them, and may
    resolve names.
    """
    host = own_entry.this_host()
    settings = _complete(_settings(path, sets, environ, host))
    return _checked(settings, _own_entry(settings, port, member, host))


def load_again(
    running: Address,
    path: Path | None,
    sets: Sequence[str],
    port: int | None = None,
    member: str | None = None,
) -> Config:
    """Read and check the configuration for a reload of the member that was started as `running`.

    If HAD_LIST and HAD_WITNESS_LIST do not contain that entry any more, this is only a warning,
    because somebody may be removing the member from the pool.
    """
    host = own_entry.this_host()
    settings = _complete(_settings(path, sets, None, host))
    listed = settings.members("HAD_LIST") + settings.members("HAD_WITNESS_LIST")
    if not listed or running in listed:
        return _checked(settings, _own_entry(settings, port, member, host))
    text = (
        f"this member, {running.name}, is not listed any more; it keeps running,"
        " but would not start again"
    )
    remedy = f"add it, or take it out of the pool: `{HADELECT} member remove {running.name}`"
    settings.warn("HAD_LIST", text, remedy)
    return _checked(settings, running)


def _checked(settings: Settings, me: Address | None) -> Config:
    config = _compose(settings, me)
    checks.check_all(settings, config)
    if settings.errors:
        raise _config_error(settings)
    return replace(config, warnings=tuple(settings.warnings))


def load_replication(
    path: Path | None = None,
    sets: Sequence[str] = (),
    environ: Mapping[str, str] | None = None,
    port: int | None = None,
    member: str | None = None,
) -> Config:
    """Read and check the configuration for a replication daemon.

    `port` is the port of the daemon's entry in REPLICATION_LIST. It is an error if this member
    replicates no state.
    """
    host = own_entry.this_host()
    settings = _complete(_settings(path, sets, environ, host))
    if not member and not settings.text("HAD_MEMBER"):
        member = replication.member_of(settings, port, host)
    if settings.errors:
        settings.in_force()  # This parses all other values, to report their errors, too.
        raise _config_error(settings)
    config = _checked(settings, _own_entry(settings, None, member, host))
    found = config.replication
    if found is None:
        name = "HAD_WITNESS_LIST" if config.witness else "HAD_USE_REPLICATION"
        remedy = "" if config.witness else "set it to true, or "
        text = f"nothing is replicated to {config.me.name}"
        settings.error(name, text, f"{remedy}do not start this daemon")
    elif port is not None and port != found.me.port:
        text = f"{found.me.name} has another port than -p {port}"
        settings.error(replication.LIST, text, "make the two agree")
    if settings.errors:
        raise _config_error(settings)
    return config


def _config_error(settings: Settings) -> ConfigError:
    alone = len(settings.errors) == 1
    may_come = settings.absent.issuperset(settings.errors) and settings.has_run()
    return ConfigError(
        settings.errors,
        settings.warnings,
        passing=may_come or (alone and settings.unresolved),
        whose=alone and settings.whose,
    )


def load_pool(
    path: Path | None = None,
    sets: Sequence[str] = (),
    environ: Mapping[str, str] | None = None,
) -> PoolView:
    """Read what a client needs to reach the members: their addresses and the TLS settings.

    This also works on a machine that is not a member, and where the scheduler is not installed.
    """
    settings = _settings(path, sets, environ, own_entry.this_host())
    view = _view(settings)
    checks.has_members(settings)
    if settings.errors:
        settings.warn_unknown()
        raise ConfigError(settings.errors, settings.warnings)
    return view


def load_lease(path: Path | None, sets: Sequence[str]) -> float:
    """Return the configured lease in seconds. The pool may have agreed on another length."""
    return _read(path, sets, lambda settings: timing_in_force(settings).lease)


def load_scheduler(path: Path | None, sets: Sequence[str]) -> ControlleeSpec:
    return _read(path, sets, lambda settings: controllee_of(_complete(settings), leads=True))


def _read[T](path: Path | None, sets: Sequence[str], view: Callable[[Settings], T]) -> T:
    """Return what `view` extracts. An invalid value is an error only if `view` reads it."""
    settings = _settings(path, sets, None, own_entry.this_host())
    part = view(settings)
    if settings.errors:
        raise ConfigError(settings.errors, settings.warnings)
    return part


def load_in_spite_of_errors(path: Path | None, sets: Sequence[str]) -> PoolView:
    """Read what a client needs to reach the members, and ignore all mistakes in the configuration.

    A member may still be running although its file is broken. If the default file cannot be read,
    the default values are returned. Raises ConfigError if a file that the user has named cannot be
    read.
    """
    host = own_entry.this_host()
    try:
        return _view(_settings(path, sets, None, host))
    except ConfigError:
        if path or os.environ.get("HADELECT_CONFIG"):
            raise
    return _view(_settings(Path(os.devnull), sets, None, host))


def _address_if_valid(settings: Settings) -> ServiceAddress | None:
    """A client can do without the service address, so a mistake in it is no error here."""
    try:
        return parse_address(settings.text("HAD_SERVICE_ADDRESS"))
    except InvalidValue:
        return None


def _view(settings: Settings) -> PoolView:
    return PoolView(
        pool=settings.text("HAD_POOL"),
        members=settings.members("HAD_LIST"),
        witnesses=settings.members("HAD_WITNESS_LIST"),
        control_socket=settings.path("HAD_CONTROL_SOCKET") or Path("/"),
        state_dir=settings.path("HAD_STATE_DIR") or Path("/"),
        tls=_tls(settings),
        replication=replication.daemons_of(settings),
        runs_negotiator=(
            settings.controllee.upper() == "NEGOTIATOR" and not commands.is_external(settings)
        ),
        http_address=settings.http("HAD_HTTP_ADDRESS"),
        lock_file=settings.path("HAD_LOCK_FILE") if _uses_lock(settings) else None,
        is_named=settings.is_set("HAD_POOL"),
        service_address=_address_if_valid(settings),
        collector_addresses=collector_addresses_of(settings),
    )


def _uses_lock(settings: Settings) -> bool:
    return settings.word("HAD_ARBITRATION") == "lock"


def load_monitor(path: Path | None, sets: Sequence[str]) -> MonitorSpec:
    return _read(path, sets, _monitor)


def _monitor(settings: Settings) -> MonitorSpec:
    return MonitorSpec(
        state=settings.path("HAD_MONITOR_STATE") or Path("/"),
        missing=settings.seconds("HAD_MONITOR_MISSING"),
        bound=_failover_seconds(settings) + _start_delay(settings),
        command=settings.arguments("HAD_MONITOR_COMMAND"),
        sendmail=settings.path("HAD_MONITOR_SENDMAIL") or Path("/"),
        mail_to=" ".join(settings.text("HAD_MONITOR_MAIL_TO").split()),
    )


def _failover_seconds(settings: Settings) -> float:
    lease = timing_in_force(settings).lease
    return bound_of_lease(lease, settings.word("HAD_ARBITRATION"))


def _start_delay(settings: Settings) -> float:
    """Return how many seconds the commands before a start of the scheduler may take."""
    hook = settings.seconds("HAD_HOOK_TIMEOUT") if settings.text("HAD_PRE_START") else 0.0
    grace = settings.seconds(f"{settings.controllee}_START_GRACE")
    return hook + (grace if commands.is_external(settings) else 0.0)


TIMING = ("HAD_HEARTBEAT_INTERVAL", "HAD_LEASE_DURATION", "HAD_LEASE_MARGIN")


def load_timing(path: Path) -> tuple[str, ...]:
    """Return the timing variables of this file as NAME=VALUE texts, for `hadelect demo`."""
    settings = _read(path, (), lambda settings: settings)
    return tuple(f"{name}={settings.text(name)}" for name in TIMING if settings.text(name))


def load_for_reload(path: Path | None, sets: Sequence[str]) -> PoolView:
    """Read what `hadelect reload` needs to reach the HAD on this machine.

    Only an unreadable file is an error, because HAD itself reports invalid values in its reply. HAD
    also reports a changed HAD_POOL. So the result has `is_named=False`, which switches off the
    usual check that HAD runs with the file's HAD_POOL.
    """
    return replace(_view(_settings(path, sets, None, own_entry.this_host())), is_named=False)


def _settings(
    path: Path | None,
    sets: Sequence[str],
    environ: Mapping[str, str] | None,
    host: own_entry.Host,
) -> Settings:
    environ = os.environ if environ is None else environ
    language = parser.read(path, sets, environ, builtins(host.name, host.addresses))
    settings = Settings(language)
    if _uses_lock(settings):
        settings.set_htcondor_defaults(_lock_variables(settings.macros, settings.controllee))
    return settings


def _complete(settings: Settings) -> Settings:
    """Raise ConfigError if the scheduler's environment is unreadable. Only a client may skip it."""
    problems = [
        printable(f"{path}: cannot be read by uid {os.geteuid()}; run this as the file's owner")
        for path in settings.language.withheld
    ]
    if problems:
        raise ConfigError(problems, unreadable=True)
    return settings


def _own_entry(
    settings: Settings, port: int | None, member: str | None, host: own_entry.Host
) -> Address | None:
    """Return this member's entry in the lists, or else None with the error left in `settings`."""
    before = len(settings.errors)
    listed = settings.members("HAD_LIST") + settings.members("HAD_WITNESS_LIST")
    if not listed or len(settings.errors) > before:
        return None  # The invalid entry may be this member's.
    if pair := own_entry.find_double(listed, host):
        name = "HAD_LIST" if pair[1] in settings.members("HAD_LIST") else "HAD_WITNESS_LIST"
        settings.error(name, *checks.double(*pair))
        return None
    wanted = (member or settings.text("HAD_MEMBER")).removeprefix("<").removesuffix(">")
    source = "HAD_MEMBER" if not member and wanted else "HAD_LIST"
    try:
        written = values.port_of(settings.text("HAD_ARGS"))
    except InvalidValue as refused:
        ports = {str(entry.port) for entry in listed}
        remedy = refused.remedy.replace("PORT", ports.pop() if len(ports) == 1 else "PORT")
        settings.error("HAD_ARGS", refused.allowed, remedy)
        return None
    try:
        # With --member or HAD_MEMBER, the port in HAD_ARGS is ignored, because several members on
        # one machine may share HAD_ARGS.
        if wanted:
            return _named(listed, wanted, port)
        return own_entry.find(listed, port or written, host)
    except InvalidValue as refused:
        settings.unresolved = isinstance(refused, Unresolved)
        elsewhere = written and any(own_entry.is_local(entry.host, host) for entry in listed)
        # If this host has an entry, but with another port than HAD_ARGS gives, `whose` is False.
        # Such a host is a member, and its configuration has a mistake.
        settings.whose = not wanted and not elsewhere
        settings.error(source, refused.allowed, refused.remedy)
        return None


def _named(listed: tuple[Address, ...], wanted: str, port: int | None) -> Address:
    for entry in listed:
        if entry.name.lower() == wanted.lower():
            if port is not None and port != entry.port:
                raise InvalidValue(
                    f"{entry.name} has another port than -p {port}", "make the two agree"
                )
            return entry
    names = ", ".join(entry.name for entry in listed)
    raise InvalidValue(f"{wanted} is not among the members ({names})", "name one of them")


def _compose(settings: Settings, me: Address | None) -> Config:
    timing = timing_in_force(settings)
    witnesses = settings.members("HAD_WITNESS_LIST")
    state_dir = settings.path("HAD_STATE_DIR") or Path("/")
    log = _log(settings)
    return Config(
        pool=settings.text("HAD_POOL"),
        me=me or _NOBODY,
        members=settings.members("HAD_LIST"),
        witnesses=witnesses,
        arbitration=settings.word("HAD_ARBITRATION"),
        is_mode_written=settings.is_set("HAD_ARBITRATION"),
        use_primary=settings.boolean("HAD_USE_PRIMARY"),
        preempt_delay=settings.seconds("HAD_PREEMPT_DELAY"),
        connection_timeout=settings.seconds("HAD_CONNECTION_TIMEOUT"),
        heartbeat=timing.heartbeat,
        lease=timing.lease,
        margin=timing.margin,
        is_lease_chosen=is_lease_chosen(settings),
        restart_limit=settings.count("HAD_RESTART_LIMIT"),
        restart_window=settings.seconds("HAD_RESTART_WINDOW"),
        unfit_cooldown=settings.seconds("HAD_UNFIT_COOLDOWN"),
        controllee=controllee_of(settings, leads=me not in witnesses),
        fence_tree=settings.word("HAD_FENCE_TREE"),
        allow_unfenced=settings.boolean("HAD_ALLOW_UNFENCED"),
        state_dir=state_dir,
        control_socket=settings.path("HAD_CONTROL_SOCKET") or state_dir / "control.sock",
        http_address=settings.http("HAD_HTTP_ADDRESS"),
        http_is_asked=settings.is_set("HAD_HTTP_ADDRESS"),
        log=log,
        tls=_tls(settings),
        allow_insecure=settings.boolean("HAD_ALLOW_INSECURE"),
        actions=commands.actions_of(settings, leads=me not in witnesses),
        check=commands.check_of(settings),
        ready=commands.ready_of(settings),
        scheduler=settings.text("HAD_SCHEDULER"),
        advertise=settings.path("HAD_ADVERTISE"),
        max_history=settings.size("MAX_HAD_HISTORY"),
        max_flight=_max_flight(settings),
        lock_file=settings.path("HAD_LOCK_FILE"),
        state_files=settings.paths("STATE_FILE") if settings.is_set("STATE_FILE") else (),
        state_mounts=settings.paths("HAD_STATE_MOUNTS"),
        pool_replicates=settings.boolean("HAD_USE_REPLICATION"),
        is_state_shared=settings.boolean("HAD_STATE_IS_SHARED"),
        service_address=service_address_of(settings),
        collector_addresses=collector_addresses_of(settings),
        replication=replication.spec(settings, me, log),
        max_lag=settings.seconds("REPLICATION_MAX_LAG"),
        witnessed_argv=commands.scheduler_argv(settings) if me in witnesses else (),
        values=settings.in_force(),
        digest=_digest(settings),
    )


def controllee_of(settings: Settings, *, leads: bool) -> ControlleeSpec:
    name = settings.controllee
    outside = commands.external_of(settings)
    return ControlleeSpec(
        name=name,
        argv=commands.scheduler_argv(settings) if leads else (),
        environment=settings.environment(f"{name}_ENVIRONMENT"),
        user=settings.text(f"{name}_USER"),
        stop_signal=settings.signal(f"{name}_STOP_SIGNAL"),
        stop_timeout=settings.seconds(f"{name}_STOP_TIMEOUT"),
        start_grace=settings.seconds(f"{name}_START_GRACE"),
        external=outside,
    )


def _log(settings: Settings) -> LogSpec:
    debug = settings.text("HAD_DEBUG").upper().replace(",", " ").split()
    return LogSpec(
        path=settings.path("HAD_LOG"),
        max_bytes=settings.size("MAX_HAD_LOG"),
        debug=any(word.startswith(_FULL_DEBUG) or word.endswith(":2") for word in debug),
        json=settings.word("HAD_LOG_FORMAT") == "json",
        update_interval=settings.seconds("HAD_UPDATE_INTERVAL"),
    )


def _tls(settings: Settings) -> TlsSpec | None:
    cert, key, ca = (settings.path(f"HAD_TLS_{part}") for part in ("CERT", "KEY", "CA"))
    if cert is None or key is None or ca is None:
        return None
    return TlsSpec(cert, key, ca)


def _digest(settings: Settings) -> str:
    """Return a hash of the variables that should be equal on all members, apart from paths."""
    lines = [
        f"{row.name}={settings.value(name, row)!r}" for name, row in settings.variables if row.equal
    ]
    # Without these addresses, the digest must equal that of releases which do not know them.
    if address := service_address_of(settings):
        lines.append(str(address.interface))
    lines += [f"{one.head.name}={one.ip}" for one in collector_addresses_of(settings)]
    return hashlib.sha256("\n".join(lines).encode("utf-8", "backslashreplace")).hexdigest()[:12]


def _max_flight(settings: Settings) -> int:
    size = settings.size("MAX_HAD_FLIGHT_RECORDER")
    return size if settings.boolean("HAD_FLIGHT_RECORDER") else 0


def _lock_variables(macros: Macros, controllee: str) -> dict[str, tuple[str, Place]]:
    """Translate HTCondor's lock variables into defaults, each with the place where it is set.

    As in HTCondor, a variable such as HA_SCHEDD_LOCK_URL wins over HA_LOCK_URL.
    """
    found = {}
    for ours, end in (
        ("HAD_LOCK_FILE", "LOCK_URL"),
        ("HAD_LEASE_DURATION", "LOCK_HOLD_TIME"),
        ("HAD_HEARTBEAT_INTERVAL", "POLL_PERIOD"),
    ):
        theirs = macros.find(f"HA_{controllee}_{end}") or macros.find(f"HA_{end}")
        if theirs is None:
            continue
        try:
            text = macros.expand(theirs.text).strip()
        except InvalidValue:
            continue  # HTCondor's own tools report this mistake.
        if end == "LOCK_URL":
            text = f"{text.removeprefix('file:').rstrip('/')}/{controllee}.lock"
        elif not text.isdigit():  # HTCondor ignores such a value, too.
            continue
        found[ours] = (text, theirs.place)
    return found
