"""Chooses the mode of a new pool and whether it replicates, and makes the text of hadelect.conf."""

import contextlib
import re
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from hadelect.admin.setup.environment_file import with_settings
from hadelect.admin.setup.files import existing_text
from hadelect.admin.setup.pool import (
    replication_port,
    settings_in,
    settings_with_config_d,
    with_port,
)
from hadelect.config.defaults import ONLY_TWO, usual_mode
from hadelect.config.errors import InvalidValue
from hadelect.config.model import Address, CollectorAddress, ServiceAddress
from hadelect.config.parser import NAME
from hadelect.config.schema import LONG_LEASE
from hadelect.config.shared_place import CLUSTER, LOCAL_FILE_SYSTEMS, mounts_to_guard, unmounted
from hadelect.config.values import Settings, is_lease_chosen
from hadelect.core.texts import pool_name
from hadelect.core.texts.pool_name import HADELECT, SUFFIX
from hadelect.schedulers.recipe import Recipe, SetupError
from hadelect.system.mounts import file_system_of
from hadelect.system.paths import is_dir

SHARED_FILE_SYSTEMS = ("nfs", "nfs4", "cifs", "smb3", "fuse.glusterfs", *CLUSTER)
# `init` chooses these variables itself, or has an option for them. So --set must not change them.
CHOSEN = re.compile(
    r"(HAD\.)?(HAD_(LIST|WITNESS_LIST|LOCK_FILE|SERVICE_ADDRESS|USE_REPLICATION|TLS_\w+"
    r"|CONTROLLEE|COLLECTOR_ADDRESSES)|STATE_FILE)",
    re.IGNORECASE,
)
MODE, LEASE = "HAD_ARBITRATION", "HAD_LEASE_DURATION"
SETS_MODE = re.compile(rf"\s*(HAD\.)?{MODE}\s*=\s*(?P<mode>.*?)\s*", re.IGNORECASE | re.DOTALL)
ALLOWS_SPLIT = (
    "if the network splits, each side runs a scheduler. A third machine (--witness) or a shared"
    " file (--lock-file) prevents that"
)
WHY_THE_MOUNTS = "# The scheduler starts only while these file systems are mounted."
WHY_THE_LEASE = (
    "# A long lease lets the scheduler survive a short network outage. A failover takes this long."
)


@dataclass(frozen=True, slots=True)
class InitRequest:
    scheduler: Recipe
    members: tuple[Address, ...]
    witnesses: tuple[Address, ...]
    address: ServiceAddress | None
    state: tuple[Path, ...]
    state_is: str  # "local" or "shared", or "" if the file system shall decide.
    lock_file: Path | None
    settings: tuple[str, ...]  # One NAME=VALUE for each --set.
    http_port: int | None = None  # Only for a pool with a name. Other pools use the default port.
    collectors: tuple[CollectorAddress, ...] = ()


@dataclass(frozen=True, slots=True)
class Choice:
    """The mode that `init` has chosen, and whether the state is shared, with the reasons."""

    mode: str
    mode_because: str
    is_shared: bool
    state_because: str
    lock_file: Path | None = None


def choose(request: InitRequest, path: Path) -> Choice:
    """Choose the safest mode that the requested machines allow, and whether to replicate the state.

    `path` names hadelect.conf, which may exist. Raises SetupError for a --set that is not allowed,
    if it is unclear whether the state is shared, or if the administrator must decide on the mode.
    """
    for name in (setting.partition("=")[0].strip() for setting in request.settings):
        if not NAME.fullmatch(name):
            raise SetupError(f"--set {name}: a name has only letters, digits, _ and .")
        if CHOSEN.fullmatch(name):
            raise SetupError(
                f"--set {name}: init chooses this; use its options, or edit the file later"
            )
    is_shared, state_because = _sharing(request)
    heads, witnesses = len(request.members), len(request.witnesses)
    if _is_none_asked(request):
        return Choice("none", "as --set asks; " + ALLOWS_SPLIT, is_shared, state_because)
    beside = _lock_beside(request.state[0]) if is_shared and heads + witnesses < 3 else None
    lock_file = request.lock_file or beside
    scheduler = settings_in(
        "\n".join((request.scheduler.lines(), *request.settings)), path
    ).scheduler
    mode = usual_mode(scheduler, heads, witnesses, has_lock=lock_file is not None)
    if mode == "majority":
        because = (
            f"{heads + witnesses} machines vote, so a split network cannot cause two schedulers"
        )
        return Choice(mode, because, is_shared, state_because)
    if mode == "lock":
        because = (
            "a lock on the shared file system decides who leads,"
            " so two schedulers never run at once"
        )
        return Choice(mode, because, is_shared, state_because, lock_file)
    old = _existing(path)
    if not mode and not (old.is_set(MODE) and old.word(MODE) == "none"):
        raise SetupError(
            f"{ONLY_TWO}, and the jobs of one side are lost afterwards. Add a third machine with"
            " --witness HOST, or a lock on a shared disk with --lock-file PATH. To accept two"
            f" schedulers, add --set {MODE}=none"
        )
    return Choice("none", ALLOWS_SPLIT, is_shared, state_because)


def _is_none_asked(request: InitRequest) -> bool:
    """Raise SetupError if --set names another mode, because the other options decide on those."""
    asked = {found["mode"].lower() for found in map(SETS_MODE.fullmatch, request.settings) if found}
    if asked - {"none"} or (asked and request.lock_file):
        raise SetupError(
            f"--set {MODE}: only none can be set, without --lock-file. init chooses mode majority"
            " for three or more machines, and mode lock for --lock-file"
        )
    return bool(asked)


def _existing(path: Path) -> Settings:
    return settings_in(existing_text(path), path)


def _sharing(request: InitRequest) -> tuple[bool, str]:
    """Return whether all head nodes see the same state files, and a sentence that explains this.

    The option --state-is decides, or else the type of the state's file system. Raises SetupError if
    that file system is not mounted, or if --state-is is needed but missing.
    """
    if not request.state:
        return False, "nothing is replicated; --state PATH would name the scheduler's files"
    for path in request.state:
        if mount := unmounted(path):
            raise SetupError(f"{mount} is not mounted, and {path} belongs there; mount it")
    kinds = {file_system_of(path) for path in request.state}
    named = ", ".join(sorted(kinds))
    if request.state_is:
        is_shared, why = request.state_is == "shared", "according to --state-is"
    elif kinds <= set(SHARED_FILE_SYSTEMS):
        is_shared, why = True, named
    elif kinds <= set(LOCAL_FILE_SYSTEMS) and not request.scheduler.shared_because:
        is_shared, why = False, named
    else:
        doubt = request.scheduler.shared_because and f", but {request.scheduler.shared_because}"
        raise SetupError(
            f"the state is on {named}{doubt}: do all head nodes see the same files there? Add"
            " --state-is shared, or --state-is local"
        )
    paths = " ".join(map(str, request.state))
    if is_shared:
        return True, f"{paths} is shared ({why}), so nothing is replicated"
    return False, f"{paths} is on each head node's own disk ({why}), so it is replicated"


def _lock_beside(state: Path) -> Path:
    return (state if is_dir(state) else state.parent) / f"hadelect{SUFFIX}.lock"


def text_of(request: InitRequest, choice: Choice, path: Path) -> str:
    """Return the text of the new pool's hadelect.conf, which `path` names. Raises SetupError."""
    guard = _guard_for(request, choice)
    lease = _lease_for(_text_with(request, choice, guard, "", path), path)
    return _text_with(request, choice, guard, lease, path)


def _lease_for(text: str, path: Path) -> str:
    """Return the HAD_LEASE_DURATION that must be added to `text`, or "".

    An existing file keeps its lease, so that a repeated `init` changes nothing.
    """
    new = settings_in(text, path)
    if not new.is_default(LEASE) or new.is_set("HAD_PRESET") or not new.needs_long_lease:
        return ""
    old = _existing(path)
    if old.needs_long_lease:
        return f"{old.seconds(LEASE):g}" if old.is_set(LEASE) else ""
    return "" if is_lease_chosen(settings_with_config_d(text, path)) else str(LONG_LEASE)


def _text_with(request: InitRequest, choice: Choice, guard: str, lease: str, path: Path) -> str:
    witnesses = ", ".join(entry.name for entry in request.witnesses)
    others = (setting for setting in request.settings if not SETS_MODE.fullmatch(setting))
    manual = "See `man hadelect.conf`."
    parts = [
        f"# Written by `{HADELECT} init`: the same file on every member. {manual}\n",
        "# Highest priority first. Each port is used for TCP and UDP.",
        f"HAD_LIST = {', '.join(entry.name for entry in request.members)}",
        witnesses and f"# These vote and never lead.\nHAD_WITNESS_LIST = {witnesses}",
        f"HAD_POOL = {pool_name.chosen() or request.scheduler.pool}",
        request.http_port and f"HAD_HTTP_ADDRESS = :{request.http_port}",
        f"{MODE} = {choice.mode}",
        choice.lock_file and f"HAD_LOCK_FILE = {choice.lock_file}",
        lease and f"{WHY_THE_LEASE}\n{LEASE} = {lease}",
        f"\n# Mutual TLS. `{HADELECT} certs` shows when the certificates end, and renews them.",
        "HAD_TLS_CERT = $(CONFIG_ROOT)/tls/cert.pem",
        "HAD_TLS_KEY  = $(CONFIG_ROOT)/tls/key.pem",
        "HAD_TLS_CA   = $(CONFIG_ROOT)/tls/ca.pem\n",
        request.scheduler.lines() + guard,
        _address_lines(request.address),
        _collector_lines(request.collectors),
        _state_lines(request, choice),
    ]
    lines = [" = ".join(map(str.strip, setting.split("=", 1))) for setting in others]
    text = with_settings("".join(f"{part}\n" for part in parts if part), lines, path)
    return re.sub(r"\n{3,}", "\n\n", re.sub(r" +\n", "\n", text)).rstrip() + "\n"


def require_as_meant(text: str, path: Path) -> None:
    """Raise SetupError if a new hadelect.conf has a mistake, or would alter an option's value.

    A value would change if it ends with a backslash, or if it refers to an undefined $(NAME).
    """
    for line in text.splitlines():
        if line.endswith("\\"):
            raise SetupError(
                f"{line}: in hadelect.conf, a backslash at the end joins a line with the next one;"
                " leave it out, or put the value into quotes"
            )
    settings = settings_in(text, path)
    settings.in_force()
    if settings.errors:
        head = "these options would give a hadelect.conf with mistakes:"
        raise SetupError("\n".join([head, *settings.errors]))
    macros = settings_with_config_d(text, path).macros
    for one in settings.macros.definitions():
        # If a line cannot be expanded here, nothing uses it, or `settings.errors` would list it.
        with contextlib.suppress(InvalidValue):
            for name in macros.undefined_in(one.text):
                raise SetupError(
                    f"{one.name} = {one.text}: hadelect.conf has no variable {name}, so"
                    f" $({name}) would vanish; write its value, or $(DOLLAR)({name}) for this text"
                )


def _guard_for(request: InitRequest, choice: Choice) -> str:
    """Return the lines that make HAD check the mounts of a shared state, or ""."""
    points = mounts_to_guard(request.state, choice.lock_file) if choice.is_shared else []
    if not points:
        return ""
    return f"\n{WHY_THE_MOUNTS}\nHAD_STATE_MOUNTS = {', '.join(map(str, points))}\n"


def _address_lines(address: ServiceAddress | None) -> str:
    if address is None:
        return ""
    device = address.device and f" dev {address.device}"
    return f"# It moves with the scheduler.\nHAD_SERVICE_ADDRESS = {address.interface}{device}\n"


def _collector_lines(collectors: Sequence[CollectorAddress]) -> str:
    listed = ", ".join(f"{one.head.host}={one.ip}" for one in collectors)
    return listed and (
        "# The leader covers the address of a dead head node's collector.\n"
        f"HAD_COLLECTOR_ADDRESSES = {listed}\n"
    )


def _state_lines(request: InitRequest, choice: Choice) -> str:
    state = f"STATE_FILE = {', '.join(map(str, request.state))}"
    if not request.state:
        return ""
    if choice.is_shared:
        is_in_doubt = any(file_system_of(path) in LOCAL_FILE_SYSTEMS for path in request.state)
        said = "HAD_STATE_IS_SHARED = true\n" * is_in_doubt
        return f"# The scheduler's state, which all head nodes mount.\n{state}\n{said}"
    return f"""\
# The scheduler's state, of which each head node has a copy.
{state}
HAD_USE_REPLICATION = true
REPLICATION_LIST = {replication_list(request.members)}
"""


def replication_list(members: Sequence[Address]) -> str:
    """Return the value of REPLICATION_LIST for these head nodes."""
    return ", ".join(with_port(one, replication_port(one.port)) for one in members)
