"""The voters' list and the Rules of this member: what its file proposes, what its disk says, and
how they differ.
"""

import hashlib
import os
import secrets
from pathlib import Path

from hadelect.config import values
from hadelect.config.errors import Refused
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
from hadelect.runtime.machine_id import machine_id
from hadelect.runtime.memory import Voters, voters_of
from hadelect.runtime.store import LAST_SECONDS, Preview, Store, StoreError
from hadelect.schedulers.table import with_built_in_probe
from hadelect.supervisor import previous_run
from hadelect.supervisor.spec import ConfigurationError


@frozen_struct
class Membership:
    voters: Voters
    addresses: tuple[Address, ...]  # Of every voter except this member.


def proposed(config: Config) -> Voters:
    """The voters' list that the configuration proposes."""
    return Voters(
        tuple(Name(member.name) for member in config.members),
        tuple(Name(witness.name) for witness in config.witnesses),
    )


def member_key(config: Config) -> str:
    """A name for this member in its network and mode, for Store."""
    try:
        network = Path("/proc/self/ns/net").stat().st_ino
    except OSError:
        network = 0
    return f"{network} {config.me.name} {config.arbitration}"


def reset(config: Config) -> tuple[Voters, Voters, tuple[str, ...]]:
    """Put the list of the configuration in force. Returns the old list, the new list and warnings.

    Raises StoreError, also while a HAD runs here: its supervisor holds the lock even if its daemon
    has crashed.
    """
    try:
        lock = previous_run.lock_state_dir(str(config.state_dir))
    except (OSError, ConfigurationError) as error:
        raise StoreError(str(error)) from error
    try:
        store = Store(config.state_dir, proposed(config), member_key(config), reset_voters=True)
        store.close(LAST_SECONDS)
    finally:
        os.close(lock)
    return store.found.voters, store.voters, store.warnings


def in_force(config: Config, store: Store | Preview) -> Membership:
    """Check the voters' list from the disk, and find its addresses. Raises StoreError."""
    voters, current = store.voters, store.current
    is_agreed = voters_of(store.found.record) is not None
    names = (*voters.members, *voters.witnesses)
    alone = names == (config.me.name,) and config.arbitration == "majority"
    if alone and not current and len(config.voters) > 1:
        raise StoreError(
            f"HAD_LIST: {config.state_dir} remembers {config.me.name} as the only member, the file"
            " lists more: it may be a backup from before the pool grew, and this member would lead"
            f" beside the others; to take the list of the file: {_how_to_take_the_list()};"
            f" to lead alone: HAD_LIST = {config.me.name}"
        )
    if config.me.name not in names and not is_agreed:
        raise StoreError(
            f"HAD_LIST: {config.me.name} is not in the voters' list in force ({' '.join(names)}),"
            f" which {config.state_dir} remembers; write it as it is there, or to take the list of"
            f" the file: {_how_to_take_the_list()}"
        )
    known = {address.name: address for address in config.voters}
    others = (name for name in names if name != config.me.name)
    addresses = tuple(known.get(name) or _address(name) for name in others)
    return Membership(voters, addresses)


def own_rules(config: Config, record: Record | None, voters: Voters) -> Rules:
    """The rules of this member, for the core. Once the pool has agreed on its voters, the list of
    the file is heard beside that one; until then only the list from the disk counts.
    """
    if record is not None and record.config is not None:
        rules = rules_of(config)
    else:
        rules = rules_of(config, voters.members, voters.witnesses)
    return replace(rules, machine=machine_id())


def _address(name: str) -> Address:
    try:
        return values.address(name)
    except Refused as refused:
        raise StoreError(
            f"the voters' list in force holds {name}: {refused}; to take the list of the file:"
            f" {_how_to_take_the_list()}"
        ) from None


def file_of(config: Config) -> PoolSettings:
    """What the file proposes; seats are given when the pool agrees."""
    wanted = proposed(config)
    return PoolSettings(wanted.members, wanted.witnesses, (), millis(config.lease))


def warning_if_lists_differ(wanted: Voters, voters: Voters) -> str:
    """How the file differs from the list on disk, which counts until the pool agrees on one."""
    if wanted == voters:
        return ""
    return (
        "the voters' list in force is"
        f" {' '.join((*voters.members, *voters.witnesses))}, the configuration proposes"
        f" {' '.join((*wanted.members, *wanted.witnesses))}; to take it: {_how_to_take_the_list()}"
    )


# --- The configuration as the core's Rules: whole milliseconds, names, one identity ---


def millis(seconds: float) -> Millis:
    """Round down to whole milliseconds. The rounding error of a binary fraction is ignored."""
    return Millis(round(seconds * 1_000_000) // 1000)


def rules_of(
    config: Config,
    members_in_force: tuple[Name, ...] = (),
    witnesses_in_force: tuple[Name, ...] | None = None,
) -> Rules:
    """The rules of this member. The voters' list in force is on disk: the file only proposes one.

    Without a list on disk (`members_in_force` is empty) the file's list is used.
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
        check_failures=config.check.failures,
        check_digest=check_digest(config),
        start_grace_ms=millis(config.controllee.start_grace),
        replicates=config.replication is not None,
        max_lag_ms=millis(config.replication.max_lag if config.replication else config.max_lag),
    )
    return with_short_waits(rules)


def actions_of(config: Config) -> tuple[ActionKind, ...]:
    """The steps of a scheduler's module are run as parts of these hooks (service/actions.py)."""
    kinds = [ActionKind(key) for key, _ in config.actions]
    if config.scheduler and not config.witness:
        kinds += [
            ActionKind.PRE_START,
            ActionKind.PRE_STOP,
            ActionKind.POST_STOP,
            ActionKind.CHECK,
        ]
    return tuple(dict.fromkeys(kinds))


_SALT = secrets.token_bytes(16)  # Per process: a recorded digest does not help to guess.


def check_digest(config: Config) -> str:
    """Tells whether two probes are the same command, without the text, which may hold a secret."""
    argv = [spec.argv for key, spec in config.actions if key == ActionKind.CHECK.value]
    text = repr(argv).encode("utf-8", "backslashreplace")
    return hashlib.sha256(_SALT + text).hexdigest()[:12]


def _how_to_take_the_list() -> str:
    """Return how to use the file's list instead of the one in force."""
    return (
        f"if all other members run with that list already, stop this one, type `{HADELECT} had"
        " --reset-membership` and start it; else stop all members, type it on each, then start them"
    )
