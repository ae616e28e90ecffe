"""Reads and checks the settings of replication.

REPLICATION_LIST has the order of HAD_LIST: its n-th entry is the replication daemon of the n-th
head node. In replication, too, a head node's name is its entry in HAD_LIST.
"""

import os
import shlex
import stat
from collections.abc import Iterator
from pathlib import Path

from hadelect.config import own_entry, values
from hadelect.config.commands import check_runnable
from hadelect.config.errors import InvalidValue, Unresolved
from hadelect.config.model import ActionSpec, Address, Config, LogSpec, ReplicationSpec
from hadelect.config.own_entry import is_loopback
from hadelect.config.values import Settings
from hadelect.core.texts.pool_name import HADELECT
from hadelect.system.paths import is_dir, is_symlink

LIST, KEY = "REPLICATION_LIST", "REPLICATION_KEY_FILE"
SHORTEST_KEY = 16  # In bytes.


def daemons_of(settings: Settings) -> tuple[Address, ...]:
    return settings.members(LIST) if settings.boolean("HAD_USE_REPLICATION") else ()


def spec(settings: Settings, me: Address | None, log: LogSpec) -> ReplicationSpec | None:
    """Return the replication daemon's settings, or None on a witness and without replication.

    `me` is our entry in HAD_LIST, and `log` has HAD's own log settings.
    """
    members = settings.members("HAD_LIST")
    daemons = settings.members(LIST)
    if not settings.boolean("HAD_USE_REPLICATION") or me not in members:
        return None
    place = members.index(me)
    return ReplicationSpec(
        daemons=daemons,
        me=daemons[place] if place < len(daemons) else me,
        roots=settings.paths(STATE),
        interval=settings.seconds("REPLICATION_INTERVAL"),
        settle=settings.seconds("REPLICATION_SETTLE"),
        max_lag=settings.seconds("REPLICATION_MAX_LAG"),
        flush_timeout=settings.seconds("REPLICATION_FLUSH_TIMEOUT"),
        keep=settings.count("REPLICATION_KEEP"),
        transfer_lifetime=settings.seconds("MAX_TRANSFER_LIFETIME"),
        is_lifetime_asked=settings.is_set("MAX_TRANSFER_LIFETIME"),
        rate_limit=settings.size("REPLICATION_RATE_LIMIT"),
        compression=settings.word("REPLICATION_COMPRESSION"),
        key_file=settings.path(KEY),
        snapshot_command=settings.arguments("REPLICATION_SNAPSHOT_COMMAND"),
        http_address=settings.http("REPLICATION_HTTP_ADDRESS"),
        log=LogSpec(
            path=settings.path("REPLICATION_LOG"),
            max_bytes=settings.size("MAX_REPLICATION_LOG"),
            debug="D_FULLDEBUG" in settings.text("REPLICATION_DEBUG").upper(),
            json=log.json,
            update_interval=log.update_interval,
            variable="REPLICATION_LOG",
        ),
    )


def member_of(settings: Settings, port: int | None, host: own_entry.Host) -> str | None:
    """Return the head node whose entry in REPLICATION_LIST has an address of `host` and this port.

    Return None if neither `port` nor REPLICATION_ARGS gives a port. If no entry matches, add an
    error to `settings` and return None.
    """
    daemons, members = settings.members(LIST), settings.members("HAD_LIST")
    try:
        asked = port or values.port_of(settings.text("REPLICATION_ARGS"))
        if asked is None:
            return None
        return members[daemons.index(own_entry.find(daemons, asked, host))].name
    except IndexError:
        return None  # `check` reports that the lists have different lengths.
    except InvalidValue as refused:
        settings.unresolved = isinstance(refused, Unresolved)
        settings.error(LIST, refused.allowed, refused.remedy)
        return None


def check(settings: Settings, config: Config) -> None:
    if not settings.boolean("HAD_USE_REPLICATION"):
        return
    _check_daemons(settings, config)
    _check_security(settings, config)
    if config.replication is not None:
        check_files(settings, config, config.replication.roots)
        _check_key(settings, config.replication.key_file)
        _check_command(settings, config)
        _check_http(settings, config)


def _check_daemons(settings: Settings, config: Config) -> None:
    daemons = settings.members(LIST)
    if len(daemons) != len(config.members):
        settings.error(
            LIST,
            f"must have one entry for each of the {len(config.members)} head nodes in HAD_LIST",
            "list the replication daemons in the order of HAD_LIST, with ports of their own",
        )
        return
    if [entry.host.lower() for entry in daemons] != [m.host.lower() for m in config.members]:
        settings.warn(
            LIST,
            "should be the hosts of HAD_LIST in the same order",
            "list them as in HAD_LIST, with the replication daemons' ports",
        )
    taken = {(entry.host.lower(), entry.port) for entry in config.voters}
    for entry in daemons:
        if (entry.host.lower(), entry.port) in taken:
            settings.error(LIST, f"{entry.name} is listed already", "give it a port of its own")
        taken.add((entry.host.lower(), entry.port))


def _check_security(settings: Settings, config: Config) -> None:
    outside = not all(is_loopback(entry.host) for entry in settings.members(LIST))
    if outside and config.tls is None and not settings.text(KEY):
        settings.warn(
            KEY,
            "whoever reaches a replication daemon's port can pretend to be a member",
            f"set {KEY} (openssl rand -hex 32) on all head nodes, or HAD_TLS_*",
        )


def _check_command(settings: Settings, config: Config) -> None:
    assert config.replication is not None
    if argv := config.replication.snapshot_command:
        check_runnable(settings, ActionSpec("REPLICATION_SNAPSHOT_COMMAND", argv, 0))


def _check_http(settings: Settings, config: Config) -> None:
    assert config.replication is not None
    ours, had = config.replication.http_address, config.http_address
    if ours is not None and had is not None and ours[1] == had[1] != 0:
        settings.error(
            "REPLICATION_HTTP_ADDRESS",
            f"port {ours[1]} is already used by HAD_HTTP_ADDRESS",
            "give it a port of its own",
        )


def _check_key(settings: Settings, path: Path | None) -> None:
    if path is None:
        return
    try:
        found = path.stat()
    except OSError as error:
        remedy = "correct the path, or make the file: openssl rand -hex 32"
        settings.error(KEY, f"cannot be read ({error.strerror})", remedy)
        return
    if not stat.S_ISREG(found.st_mode) or found.st_size < SHORTEST_KEY:
        settings.error(
            KEY, f"must be a file of at least {SHORTEST_KEY} bytes", "openssl rand -hex 32"
        )
    if found.st_mode & 0o077:
        settings.error(
            KEY, "other users than its owner may read it", f"chmod 600 {shlex.quote(str(path))}"
        )


# --- The checks of STATE_FILE ---
#
# It must be possible to exchange each path with another copy in one rename, and no path may overlap
# with hadelect's own files. A setting that can never work is an error. A problem that an
# administrator can still repair in time, such as a missing directory, is only a warning, because it
# must not prevent the start of a leader.

STATE = "STATE_FILE"
MOST_ROOTS = 256


def check_files(settings: Settings, config: Config, roots: tuple[Path, ...]) -> None:
    undefined = settings.undefined(STATE)
    if undefined:
        settings.error(STATE, f"{', '.join(undefined)} is not defined", "write the path itself")
    elif not roots:
        settings.error(
            STATE, "required: the files or directories to replicate", "STATE_FILE = /PATH, /PATH …"
        )
    if len(roots) > MOST_ROOTS:
        settings.error(STATE, f"must be at most {MOST_ROOTS} paths", "name their directory")
        return
    for index, root in enumerate(roots):
        for why, remedy in never(root):
            settings.error(STATE, f"{root} {why}", remedy)
        for other in roots[:index]:
            if root.is_relative_to(other) or other.is_relative_to(root):
                settings.error(STATE, f"{root} and {other} overlap", "name one of them")
        _check_no_own_files(settings, config, root)
        _check_parent_directory(settings, root)


def never(root: Path) -> Iterator[tuple[str, str]]:
    """Yield each reason why this path can never be an entry of STATE_FILE, with its remedy."""
    if ".." in root.parts:
        yield "must not contain ..", "write the path itself"
    if is_symlink(root):
        yield "is a symbolic link", "name what it points to"
    if root == Path("/") or os.path.ismount(root):
        yield (
            "is a mount point, which hadelect cannot replace with a new version",
            "name a directory below it",
        )


def _check_no_own_files(settings: Settings, config: Config, root: Path) -> None:
    """Refuse an entry that overlaps with HAD_STATE_DIR, a log file or the control socket.

    Replication would overwrite these files with those of another head node, and a log would change
    the state all the time.
    """
    if root.is_relative_to(config.state_dir) or config.state_dir.is_relative_to(root):
        settings.error(
            STATE,
            f"{root} and HAD_STATE_DIR ({config.state_dir}) overlap",
            "choose a HAD_STATE_DIR that is separate from the scheduler's state",
        )
    files = {"HAD_LOG": config.log.path, "HAD_CONTROL_SOCKET": config.control_socket}
    if config.replication is not None:
        files["REPLICATION_LOG"] = config.replication.log.path
    for name, path in files.items():
        within_state_dir = path is not None and path.is_relative_to(config.state_dir)
        if path is not None and path.is_relative_to(root) and not within_state_dir:
            settings.error(STATE, f"{name} ({path}) lies in {root}", f"set {name} elsewhere")


def _check_parent_directory(settings: Settings, root: Path) -> None:
    """Warn unless the entry's parent is writable, because the second copy is made there."""
    parent = root.parent
    if not is_dir(parent):
        settings.warn(
            STATE,
            f"{parent} is not there: the replication daemon will not start",
            f"make it, or correct {STATE}",
        )
    elif not os.access(parent, os.W_OK | os.X_OK):
        settings.warn(
            STATE,
            f"uid {os.geteuid()} may not write to {parent},"
            " where hadelect stores its second copy of the state",
            f"run `{HADELECT} replication` as a user who may write there",
        )
