"""Builds the core's Rules, and decides which head nodes and witnesses a starting member uses.

The member uses the list that is stored on its disk, which is called the list in force.
hadelect.conf only proposes a list.
"""

import hashlib
import os
import secrets
import sys
from pathlib import Path

from hadelect.config import values
from hadelect.config.errors import InvalidValue
from hadelect.config.model import Address, Config
from hadelect.core.effects import Record
from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.texts.pool_name import HADELECT
from hadelect.core.vocabulary import (
    ActionKind,
    Arbitration,
    Identity,
    Millis,
    Name,
    PoolSettings,
    Rules,
    with_short_waits,
)
from hadelect.schedulers.table import with_built_in_probe
from hadelect.state_dir.machine_id import machine_id
from hadelect.state_dir.record_codec import Voters, voters_of
from hadelect.state_dir.record_file import LAST_SECONDS, Preview, RecordFile, StateDirError
from hadelect.supervisor import previous_run
from hadelect.supervisor.spec import ConfigurationError


@frozen_struct
class Membership:
    """The head nodes and witnesses with which a member starts."""

    voters: Voters
    addresses: tuple[Address, ...]  # Of every voter except this member.


def proposed(config: Config) -> Voters:
    """Return the head nodes and the witnesses that the configuration file lists."""
    return Voters(
        tuple(Name(member.name) for member in config.members),
        tuple(Name(witness.name) for witness in config.witnesses),
    )


def member_key(config: Config) -> str:
    """Return a text that identifies this member by its network namespace, its name and its mode.

    RecordFile uses this key to find out which record the member has last written since the boot.
    """
    try:
        network = Path("/proc/self/ns/net").stat().st_ino
    except OSError:
        network = 0
    return f"{network} {config.me.name} {config.arbitration}"


def reset(config: Config) -> tuple[Voters, Voters, tuple[str, ...]]:
    """Replace the list of members on this member's disk by the list in hadelect.conf.

    Return the old list, the new list, and warnings about the file on disk. Raises StateDirError if
    that file cannot be used, or while a HAD runs on this member.
    """
    try:
        # The supervisor of a running HAD has this lock, even if its daemon has crashed.
        lock = previous_run.lock_state_dir(str(config.state_dir))
    except (OSError, ConfigurationError) as error:
        raise StateDirError(str(error)) from error
    try:
        store = RecordFile(
            config.state_dir, proposed(config), member_key(config), reset_voters=True
        )
        store.close(LAST_SECONDS)
    finally:
        os.close(lock)
    return store.found.voters, store.voters, store.warnings


def in_force(config: Config, store: RecordFile | Preview) -> Membership:
    """Return the head nodes and witnesses from `store`, with the addresses of the other members.

    Raises StateDirError if this member must not start with that list. For example, the list may
    name only this member while hadelect.conf names more. Such a list may come from an old backup,
    and this member would then lead beside the others.
    """
    voters, current = store.voters, store.current
    is_agreed = voters_of(store.found.record) is not None
    names = (*voters.members, *voters.witnesses)
    alone = names == (config.me.name,) and config.arbitration == "majority"
    if alone and not current and len(config.voters) > 1:
        raise StateDirError(
            f"HAD_LIST: {config.state_dir} remembers {config.me.name} as the only member, but"
            " hadelect.conf lists more. That directory may be a backup from before the pool grew,"
            " so a start could cause a split brain. To use the list in hadelect.conf:"
            f" {_how_to_take_the_list()}. To let this member lead alone,"
            f" write HAD_LIST = {config.me.name}"
        )
    if config.me.name not in names and not is_agreed:
        raise StateDirError(
            f"HAD_LIST: {config.me.name} is not in the list of members in use ({' '.join(names)}),"
            f" which {config.state_dir} remembers; write this member's name as in that list. To"
            f" use the list in hadelect.conf instead: {_how_to_take_the_list()}"
        )
    known = {address.name: address for address in config.voters}
    others = (name for name in names if name != config.me.name)
    addresses = tuple(known.get(name) or _address(name) for name in others)
    return Membership(voters, addresses)


def own_rules(config: Config, record: Record | None, voters: Voters) -> Rules:
    """Return the rules to give to the core at a start or a reload.

    If `record` has an agreed list, the result has the members from hadelect.conf, and the core
    itself replaces them by the agreed ones. Otherwise the result has the members in `voters`, the
    list that was read from this member's disk at the start.
    """
    if record is not None and record.config is not None:
        rules = rules_of(config)
    else:
        rules = rules_of(config, voters.members, voters.witnesses)
    return replace(rules, machine=machine_id())


def _address(name: str) -> Address:
    try:
        return values.address(name)
    except InvalidValue as refused:
        raise StateDirError(
            f"the list of members in use contains {name}: {refused}. To use the list in"
            f" hadelect.conf instead: {_how_to_take_the_list()}"
        ) from None


def file_of(config: Config) -> PoolSettings:
    """Return the head nodes, the witnesses and the lease that the configuration file proposes.

    The result has no term offsets, because the members get those when the pool agrees.
    """
    wanted = proposed(config)
    return PoolSettings(wanted.members, wanted.witnesses, (), millis(config.lease))


def warning_if_lists_differ(wanted: Voters, voters: Voters) -> str:
    """Return a warning if the list in hadelect.conf (`wanted`) is not the list in force, or ""."""
    if wanted == voters:
        return ""
    return (
        f"the list of members in use is {' '.join((*voters.members, *voters.witnesses))}, but"
        f" hadelect.conf lists {' '.join((*wanted.members, *wanted.witnesses))}. To use the list"
        f" in hadelect.conf: {_how_to_take_the_list()}"
    )


# --- The configuration as the core's Rules ---


def millis(seconds: float) -> Millis:
    """Convert seconds to whole milliseconds, rounding down, but ignoring floating-point errors."""
    return Millis(round(seconds * 1_000_000) // 1000)


def rules_of(
    config: Config,
    members_in_force: tuple[Name, ...] = (),
    witnesses_in_force: tuple[Name, ...] | None = None,
) -> Rules:
    """Turn a configuration into the core's Rules.

    If `members_in_force` is not empty, it replaces HAD_LIST, and `witnesses_in_force` replaces
    HAD_WITNESS_LIST. None then means that there are no witnesses.
    """
    members, witnesses = members_in_force, witnesses_in_force or ()
    if not members:
        members = tuple(Name(address.name) for address in config.members)
        witnesses = tuple(Name(address.name) for address in config.witnesses)
    config = with_built_in_probe(config)
    rules = Rules(
        me=Name(config.me.name),
        identity=Identity(
            pool=config.pool,
            members=members,
            witnesses=witnesses,
            arbitration=Arbitration(config.arbitration),
            controllee=config.controllee.name,
        ),
        heartbeat_ms=millis(config.heartbeat),
        lease_ms=millis(config.lease),
        margin_ms=millis(config.margin),
        use_primary=config.use_primary,
        preempt_delay_ms=millis(config.preempt_delay),
        restart_limit=config.restart_limit,
        restart_window_ms=millis(config.restart_window),
        unfit_cooldown_ms=millis(config.unfit_cooldown),
        actions=actions_of(config),
        check_interval_ms=millis(config.check.interval),
        check_failures=sys.maxsize if config.check.is_built_in else config.check.failures,
        check_digest=check_digest(config),
        start_grace_ms=millis(config.controllee.start_grace),
        replicates=config.replication is not None,
        shares_state=bool(config.state_files or config.state_mounts) and not config.pool_replicates,
        max_lag_ms=millis(config.replication.max_lag if config.replication else config.max_lag),
    )
    return with_short_waits(rules)


def actions_of(config: Config) -> tuple[ActionKind, ...]:
    """Return the kinds of hooks and probes that the core must run under this configuration.

    With HAD_SCHEDULER, some kinds run even without a command, because hadelect does built-in work
    for that scheduler at these points. A shared state needs such work before each start.
    """
    kinds = [ActionKind(key) for key, _ in config.actions]
    if config.checks_state_before_start:
        kinds.append(ActionKind.PRE_START)
    if config.scheduler and not config.witness:
        kinds += [
            ActionKind.PRE_START,
            ActionKind.PRE_STOP,
            ActionKind.POST_STOP,
            ActionKind.CHECK,
        ]
    return tuple(dict.fromkeys(kinds))


# Each process has its own salt, so that a recorded digest does not help to guess the command.
_SALT = secrets.token_bytes(16)


def check_digest(config: Config) -> str:
    """Return a salted hash of the probe's command, by which the core notices a changed probe.

    The core does not get the command itself, because the command may contain a secret.
    """
    argv = [spec.argv for key, spec in config.actions if key == ActionKind.CHECK.value]
    text = repr(argv).encode("utf-8", "backslashreplace")
    return hashlib.sha256(_SALT + text).hexdigest()[:12]


def _how_to_take_the_list() -> str:
    return (
        f"if all other members run with that list already, stop this one, type `{HADELECT} had"
        " --reset-membership` and start it; otherwise stop all members,"
        " type that command on each, then start them"
    )
