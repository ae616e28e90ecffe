"""The checks of relations between variables, of safety, and of what the machine must provide.

A check only adds errors and warnings to the Settings, and raises nothing. All checks run, so that
all errors are reported at once.
"""

import os
import re
import shlex
from collections import Counter
from pathlib import Path

from hadelect.config import collector_addresses, commands, replication, service_address, values
from hadelect.config.defaults import ONLY_TWO
from hadelect.config.errors import Finding, InvalidValue
from hadelect.config.model import Address, Config
from hadelect.config.own_entry import is_loopback
from hadelect.config.parser import TRUE, Definition
from hadelect.config.schema import LONG_LEASE, ValueKind
from hadelect.config.values import MOST_VOTERS, Settings, timing_written
from hadelect.core.texts.pool_name import HADELECT, SUFFIX
from hadelect.supervisor.fence import ACCEPT_WEAK, SAFE_KIND
from hadelect.system.manual import manual
from hadelect.system.paths import is_dir, is_file

SLOW_LEASE = 60  # In seconds. A longer lease gets a warning, unless it was chosen for hadelect.
LONGEST_POOL = 255  # In characters.
LONGEST_SOCKET_PATH = 107  # In bytes: the kernel's sun_path, without its final zero byte.


def check_all(settings: Settings, config: Config) -> None:
    _check_pool_name(settings, config)
    _check_voters(settings, config)
    _check_default_mode(settings, config)
    _check_timing(settings, config)
    _check_security(settings, config)
    _check_scheduler(settings, config)
    commands.check_commands(settings, config)
    _check_paths(settings, config)
    _check_shared_port(settings)
    _check_condor_master(settings)
    _check_encoding(settings)
    _check_comments(settings)
    replication.check(settings, config)
    _check_lock_file(settings, config)
    service_address.check(settings, config)
    collector_addresses.check(settings, config)
    settings.warn_unknown()


def _check_default_mode(settings: Settings, config: Config) -> None:
    """Refuse a file without a mode if no default is safe, or if the pool runs in another mode.

    Members in two modes could each run a scheduler, so a default never changes a pool's mode.
    """
    name, before = "HAD_ARBITRATION", settings.last_run.mode
    if config.is_mode_written or settings.refused.intersection(values.LISTS):
        return
    if before and before != settings.usual_mode:
        steps = manual("admin/configure.md", "Changing the mode")
        text = (
            f"{name}: required, because this pool runs in mode {before}, which is not its default"
        )
        remedy = f"add the line `{name} = {before}` on every member; for another mode, see {steps}"
    elif not settings.usual_mode:
        text = f"{name}: required, because {ONLY_TWO}"
        remedy = (
            "add a witness (HAD_WITNESS_LIST), or a lock on a shared disk (HAD_LOCK_FILE), or"
            f" accept two schedulers with the line `{name} = none`"
        )
    else:
        return
    settings.errors.append(Finding(settings.main_place, text, remedy).line)


def _check_pool_name(settings: Settings, config: Config) -> None:
    """Refuse a HAD_POOL that the peers would not accept in a message.

    In mode none, a member that all peers refuse could become a second leader.
    """
    if not (0 < len(config.pool) <= LONGEST_POOL and config.pool.isprintable()):
        settings.error(
            "HAD_POOL",
            f"must be 1 to {LONGEST_POOL} characters that can be printed",
            "set a plain name, the same on all members",
        )


def _check_voters(settings: Settings, config: Config) -> None:
    if not has_members(settings):
        return
    counts = Counter((entry.host.lower(), entry.port) for entry in config.voters)
    for (host, port), count in counts.items():
        if count > 1:
            name = "HAD_LIST" if _count(config, host, port) > 1 else "HAD_WITNESS_LIST"
            settings.error(name, f"{host}:{port} is listed {count} times", "list it once")
    if len(config.voters) > MOST_VOTERS:
        settings.error(
            "HAD_LIST", f"must be at most {MOST_VOTERS} head nodes and witnesses", "list fewer"
        )
    if config.arbitration == "majority" and len(config.voters) == 2:
        text = "with two members, mode majority survives no failure"
        settings.warn("HAD_ARBITRATION", text, f"see `{HADELECT} help needs_both_members`")
    if config.arbitration == "none" and config.witnesses:
        settings.warn(
            "HAD_WITNESS_LIST",
            "in mode none, a witness does not prevent a split brain",
            f"change to mode majority; see {manual('admin/configure.md', 'Changing the mode')}",
        )


def double(one: Address, other: Address) -> tuple[str, str]:
    """Return the error text and the remedy for two list entries that are the same member."""
    return f"{one.name} and {other.name} are the same member", f"remove {other.name}"


def has_members(settings: Settings) -> bool:
    """Return whether HAD_LIST has an entry. If it has none, also add an error to `settings`."""
    if values.entries(settings.text("HAD_LIST")):
        return True
    remedy = (
        "list the head nodes: HAD_LIST = cm1:51450, cm2:51450. If another file has that line,"
        " name it with --config FILE or with the variable HADELECT_CONFIG"
    )
    settings.error("HAD_LIST", "required", remedy)
    return False


def _count(config: Config, host: str, port: int) -> int:
    return sum(1 for entry in config.members if (entry.host.lower(), entry.port) == (host, port))


def _check_timing(settings: Settings, config: Config) -> None:
    if settings.refused & {"HAD_LEASE_DURATION", "HAD_HEARTBEAT_INTERVAL", "HAD_LEASE_MARGIN"}:
        return  # The invalid value has been reported, and the intended value is unknown.
    asked = timing_written(settings)
    lease, heartbeat, margin = asked.lease, asked.heartbeat, asked.margin
    if lease < 4 * heartbeat:
        settings.error(
            "HAD_LEASE_DURATION",
            f"must be at least 4 x HAD_HEARTBEAT_INTERVAL ({heartbeat:g}) = {4 * heartbeat:g}",
            f"raise it, or lower HAD_HEARTBEAT_INTERVAL to {lease / 4:g} or less",
        )
    name = "HAD_LEASE_MARGIN" if settings.is_set("HAD_LEASE_MARGIN") else "HAD_LEASE_DURATION"
    if margin >= lease / 2:
        settings.error(
            name,
            f"HAD_LEASE_MARGIN ({margin:g}) must be less than half of the lease ({lease:g})",
            "raise HAD_LEASE_DURATION, or lower HAD_LEASE_MARGIN",
        )
    elif margin + 2 * heartbeat > lease:
        settings.error(
            name,
            f"the lease ({lease:g}) must hold two heartbeats and the margin ({margin:g})",
            "raise HAD_LEASE_DURATION, or lower HAD_HEARTBEAT_INTERVAL",
        )
    if config.lease < lease:
        settings.warn(
            "HAD_LEASE_DURATION",
            f"{config.lease:g} is used (heartbeat {config.heartbeat:g}, margin {config.margin:g}),"
            " because mode majority allows no longer lease",
            f"write {config.lease:g} or less",
        )
    elif config.margin > margin:
        settings.warn(
            "HAD_LEASE_MARGIN",
            f"{config.margin:g} is used, a sixth of the lease,"
            " because the members' clocks may run at different speeds",
            f"write {config.margin:g} or more",
        )
    if config.arbitration != "none" and lease < 1 and not settings.is_default("HAD_LEASE_DURATION"):
        settings.warn(
            "HAD_LEASE_DURATION",
            "with less than 1 s, a leader may lose its lease only because its machine is busy",
            f"1 or more is advised in mode {config.arbitration}",
        )
    elif settings.is_set("HAD_LEASE_MARGIN") and margin < 0.1:
        settings.warn(
            "HAD_LEASE_MARGIN",
            "a busy host may be stalled for longer than this",
            "0.25 or more is advised",
        )


def _check_security(settings: Settings, config: Config) -> None:
    tls = ("HAD_TLS_CERT", "HAD_TLS_KEY", "HAD_TLS_CA")
    given = [name for name in tls if settings.text(name)]
    if 0 < len(given) < len(tls):
        missing = ", ".join(name for name in tls if name not in given)
        settings.error(given[0], f"needs {missing} too", f"set {missing}, or none of the three")
    for name in given:
        file = settings.path(name)
        if file is not None and not os.access(file, os.R_OK):
            settings.absence_error(
                name, "must be a file that can be read", "correct the path or its permissions"
            )
    if given or all(is_loopback(entry.host) for entry in config.voters):
        return
    if not config.allow_insecure:
        settings.error(
            "HAD_LIST",
            "members on other hosts need TLS",
            f"let `{HADELECT} init` set it up, or set HAD_TLS_CERT, HAD_TLS_KEY and HAD_TLS_CA; on"
            " a network that you trust, you can add the line `HAD_ALLOW_INSECURE = true` instead",
        )


def _check_scheduler(settings: Settings, config: Config) -> None:
    name = settings.controllee
    # A witness needs no scheduler.
    if config.witness or (settings.unresolved and config.witnesses):
        return
    if "HAD_CONTROLLEE" in settings.refused:
        return  # The invalid name has been reported, and the intended name is unknown.
    if commands.is_external(settings):
        commands.check_external(settings, config)
        return
    program, meant = settings.text(name), _meant_scheduler(settings)
    choose = f"to run {meant} instead, add HAD_CONTROLLEE = {meant}"
    if not program:
        settings.error(name, "required: the path of the scheduler's program", f"{name} = /PATH")
    elif not program.startswith("/"):
        remedy = values.usual_remedy(program) or "begin it with /"
        settings.error(name, "must be an absolute path", remedy)
    elif not is_file(Path(program)) and is_file(Path(program.split()[0])):
        if values.has_comment(program):
            settings.error(name, "has a comment", values.COMMENT_REMEDY)
        else:
            settings.error(name, "has arguments", f"move them to {name}_ARGS")
    elif not is_file(Path(program)):
        remedy = f"install it on this machine, or correct {name}; arguments go to {name}_ARGS"
        if meant:
            remedy = choose
        elif not settings.is_set(name):
            remedy = f"set {name}, or name another scheduler, such as HAD_CONTROLLEE = SLURMCTLD"
        settings.absence_error(name, "this program does not exist", remedy)
    elif why := commands.why_not_runnable(program):
        settings.error(name, f"this program {why}", f"chmod +x {shlex.quote(str(program))}")
    elif meant:
        settings.warn(name, f"hadelect runs this program, although {meant} names another", choose)
    _check_fence(settings, config)
    _check_user(settings, config)


def _meant_scheduler(settings: Settings) -> str:
    """Return a variable such as SCHEDULER that names a program, but has no effect."""
    if settings.is_set("HAD_CONTROLLEE") or settings.is_set(settings.controllee):
        return ""
    found = filter(None, map(settings.macros.find, ("SCHEDULER", "SLURMCTLD", "PBS_SERVER")))
    return next((one.name for one in found if one.text.startswith("/")), "")


def _check_fence(settings: Settings, config: Config) -> None:
    """Refuse a weak HAD_FENCE_TREE, as the supervisor would."""
    if config.fence_tree not in ("auto", SAFE_KIND) and not config.allow_unfenced:
        settings.error(
            "HAD_FENCE_TREE",
            "this method may fail to kill some of the scheduler's processes",
            f"remove this line, so that hadelect chooses the safest method, or {ACCEPT_WEAK}",
        )


def _check_user(settings: Settings, config: Config) -> None:
    name, user = f"{settings.controllee}_USER", config.controllee.user
    if not user:
        return
    uid = commands.uid_of(user)
    if uid is None:
        remedy = "create the user, or correct the name"
        settings.absence_error(name, "no such user on this host", remedy)
        return
    if os.geteuid() not in {0, uid}:
        settings.error(name, "only root can run programs as another user", f"run as root or {user}")


def _check_paths(settings: Settings, config: Config) -> None:
    socket = os.fsencode(config.control_socket)
    if len(socket) > LONGEST_SOCKET_PATH:
        settings.error(
            "HAD_CONTROL_SOCKET",
            f"must be at most {LONGEST_SOCKET_PATH} bytes, as the kernel allows",
            f"set a shorter HAD_CONTROL_SOCKET, such as /run/hadelect{SUFFIX}.sock",
        )
    if config.replication and len(os.fsencode(config.replication_socket)) > LONGEST_SOCKET_PATH:
        settings.error(
            "HAD_STATE_DIR",
            f"replication.sock in it must be at most {LONGEST_SOCKET_PATH} bytes long",
            "set a shorter HAD_STATE_DIR",
        )
    if "HAD_STATE_DIR" not in settings.refused:
        _check_writable(settings, "HAD_STATE_DIR", config.state_dir)
    _check_log(settings, "HAD_LOG", config.log.path)
    if config.replication is not None:
        _check_log(settings, "REPLICATION_LOG", config.replication.log.path)


def _check_log(settings: Settings, name: str, path: Path | None) -> None:
    if path is None:
        return
    if is_dir(path):
        settings.error(name, "must be a file, but is a directory", "name a file in it")
    else:
        _check_writable(settings, name, path.parent)


def _check_writable(settings: Settings, name: str, directory: Path) -> None:
    """Add an error unless the directory is writable or can be created.

    The test creates and removes a temporary directory.
    """
    nearest = directory
    while not os.path.lexists(nearest) and nearest != nearest.parent:
        nearest = nearest.parent
    if not is_dir(nearest):
        settings.error(name, f"{nearest} is not a directory", f"remove it, or correct {name}")
        return
    try:
        trial = nearest / f".hadelect-{os.urandom(8).hex()}"
        trial.mkdir(mode=0o700)
        trial.rmdir()
    except OSError as error:
        first = "run as its owner" if isinstance(error, PermissionError) else "check that disk"
        settings.error(
            name,
            f"{nearest} cannot be written by uid {os.geteuid()} ({error.strerror})",
            f"{first}, or set {name} to a directory that can be written",
        )


def _check_comments(settings: Settings) -> None:
    """Warn about a `# comment` after a value, because the comment becomes part of the value."""
    for name, row in settings.variables:
        text = settings.text(name)
        if row.kind is ValueKind.ARGUMENTS:
            found = any(word.startswith("#") for word in settings.arguments(name))
        elif row.kind is ValueKind.ENVIRONMENT and text.startswith('"'):
            continue  # Inside the quotes, a # is intended. After them, it is an error anyway.
        else:
            found = row.kind in {ValueKind.TEXT, ValueKind.ENVIRONMENT} and values.has_comment(text)
        if found:
            message = "# and what follows are part of the value"
            settings.warn(name, message, values.COMMENT_REMEDY)


def _check_shared_port(settings: Settings) -> None:
    shared = settings.macros.find("HAD_USE_SHARED_PORT")
    refused = "HAD_LIST" in settings.refused  # That error mentions the shared port already.
    if shared is not None and shared.text.lower() in TRUE and not refused:
        text = "HAD_USE_SHARED_PORT has no effect: each HAD has a port of its own"
        settings.warnings.append(str(Finding(shared.place, text, "remove it")))


def _check_condor_master(settings: Settings) -> None:
    """Warn if condor_master would start a daemon that hadelect starts or replaces.

    Two schedulers could run then.
    """
    for name in ("DAEMON_LIST", "MASTER_HA_LIST"):
        found = settings.macros.find(name)
        if found is not None and found.place.source in settings.language.htcondors:
            _started_by_master(settings, name, found)  # condor_master reads only HTCondor's files.


def _started_by_master(settings: Settings, variable: str, found: Definition) -> None:
    ours = {"HAD", "REPLICATION"}
    if not commands.is_external(settings):
        ours.add(settings.controllee.upper())
    try:
        listed = values.entries(settings.macros.expand(found.text).upper())
    except InvalidValue:
        return
    if named := [name for name in listed if name in ours]:
        text = f"{variable}: condor_master starts {' and '.join(named)} beside hadelect"
        remedy = "take that out on all central managers, and run condor_reconfig there"
        settings.warnings.append(str(Finding(found.place, text, remedy)))


def _check_encoding(settings: Settings) -> None:
    """Warn about bytes that are not UTF-8, and about spaces or dashes that only look like ASCII."""
    for name, row in settings.variables:
        found = settings.macros.find(name)
        if found is None:
            continue
        # The parser has turned bytes that are not UTF-8 into escapes such as \xfc.
        foreign = found.place.source in settings.language.not_utf8
        if foreign and re.search(r"\\x[89a-f][0-9a-f]", found.text):
            text = "the file is not UTF-8, so this value is not what was written"
            settings.warn(name, text, "save the file as UTF-8")
        elif row.private and re.search(r"[^\S \t\n]", found.text):
            text = "has a special space character, perhaps copied from a web page"
            settings.warn(name, text, "type the spaces again")
        elif row.kind is ValueKind.ARGUMENTS and re.search(
            r"(^|[\s\"])[\u2010-\u2015\u2212]", found.text
        ):
            text = (
                "an argument begins with a dash that is not a minus sign,"
                " perhaps copied from a web page"
            )
            settings.warn(name, text, "type the dash again")


def _check_lock_file(settings: Settings, config: Config) -> None:
    named = settings.is_set("HAD_LOCK_FILE")
    if config.arbitration != "lock":
        if named:
            text = f"has no effect in mode {config.arbitration}"
            settings.warn("HAD_LOCK_FILE", text, "set HAD_ARBITRATION = lock, or remove it")
        return
    if config.lock_file is None:
        remedy = "name a file on the file system that all head nodes share"
        settings.error("HAD_LOCK_FILE", "required in mode lock", remedy)
    if config.witnesses:
        text = "a witness is not needed in mode lock, where the lock decides who leads"
        steps = manual("admin/configure.md", "Changing the mode")
        remedy = f"remove it, or change to mode majority; see {steps}"
        settings.warn("HAD_WITNESS_LIST", text, remedy)
    if config.lease > SLOW_LEASE and not settings.is_set("HAD_LEASE_DURATION"):
        settings.warn(
            "HAD_LEASE_DURATION",
            "this value comes from HTCondor's HA_LOCK_HOLD_TIME, so a dead leader is replaced only"
            f" after {config.lease:g} s",
            f"set HAD_LEASE_DURATION = {LONG_LEASE} and HAD_HEARTBEAT_INTERVAL = 1 on all members",
        )
