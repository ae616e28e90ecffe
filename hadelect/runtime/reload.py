"""A reload: reads the configuration again, in a thread, and applies what may change at run time.

1. Nothing is read on the event loop, so that a file server that hangs delays no Alive.
2. One reload runs at a time. All requests during a reload share the next one, so that a storm
   of signals causes two reloads.
3. All or nothing. If something cannot be used (a mistake in the file, an expired certificate, a
   log that cannot be opened), the old configuration stays in force and the reason is reported.
4. A reload never moves the leader and never touches the scheduler, even if it fails.
"""

import asyncio
from collections.abc import Callable
from typing import Protocol, assert_never

from hadelect.config.errors import CHANGED, ConfigError, from_to, printable
from hadelect.config.model import Address, Config, ReplicationSpec
from hadelect.config.schema import VARIABLES, Change
from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.texts.pool_name import HADELECT
from hadelect.runtime.net.tls import KeyPair, TlsError, read_and_try
from hadelect.runtime.supervisor_messages import next_program
from hadelect.runtime.telemetry import log
from hadelect.runtime.threads import NoThreadError, in_a_daemon_thread
from hadelect.supervisor.packets import Body

# --- Which changes a reload may apply ---
#
# A change that would move the leader or touch the scheduler waits for a restart, or for
# `hadelect member`, and is reported. If a change would make members refuse each other, the whole
# file is refused.

_TLS = ("HAD_TLS_CERT", "HAD_TLS_KEY", "HAD_TLS_CA")


@frozen_struct
class Difference:
    """One variable whose text in force has changed. Everybody may read it."""

    name: str
    old: str
    new: str
    change: Change

    def __str__(self) -> str:
        values = from_to(self.old, self.new)
        return f"{self.name}: {values}, {outcome(self.change)}{remedy(self.change)}"


def outcome(change: Change) -> str:
    match change:
        case Change.LIVE:
            return "applied"
        case Change.RESTART | Change.NEXT_START:
            return "needs a restart"
        case Change.MEMBERSHIP:
            return "kept"
        case Change.NEVER:
            return "refused"
    assert_never(change)


def remedy(change: Change) -> str:
    match change:
        case Change.LIVE:
            return ""
        case Change.NEXT_START:
            return f" of the scheduler: `{HADELECT} restart`, or its next start on this machine"
        case Change.RESTART:
            return " of this member's HAD; until then the old value holds"
        case Change.MEMBERSHIP:
            return (
                ": the pool goes by the list that it agreed on; to let it take this one:"
                f" `{HADELECT} member apply`"
            )
        case Change.NEVER:
            return (
                ": it must be equal on all members; take the change back, or stop all members,"
                " change it everywhere and start them"
            )
    assert_never(change)


def differences(old: Config, new: Config) -> tuple[Difference, ...]:
    """All variables that differ, in the order of the schema."""
    other_controllee = old.controllee.name != new.controllee.name
    changes = {
        row.name.replace("<X>", old.controllee.name): row.change
        for row in VARIABLES
        if not (other_controllee and "<X>" in row.name)
    }
    if not _starts_program(old, new):
        changes = {
            name: Change.RESTART if change is Change.NEXT_START else change
            for name, change in changes.items()
        }
    if (old.tls is None) != (new.tls is None):  # The ports would change between TLS and plain text.
        changes |= dict.fromkeys(_TLS, Change.NEVER)
    if _own_daemon(old) != _own_daemon(new):  # Other members announce their own addresses.
        changes["REPLICATION_LIST"] = Change.RESTART
    private = {row.name.replace("<X>", old.controllee.name) for row in VARIABLES if row.private}
    after = dict(new.values)
    return tuple(
        Difference(name, CHANGED, CHANGED, changes[name])
        if name in private
        else Difference(name, text, after.get(name, ""), changes[name])
        for name, text in old.values
        if name in changes and after.get(name, "") != text
    )


def with_agreed_lists(config: Config, new: Config) -> Config:
    """`config` with the lists of the file, once the pool has agreed on the same ones."""
    lists = {row.name for row in VARIABLES if row.change is Change.MEMBERSHIP}
    after = dict(new.values)
    values = (
        (name, after.get(name, text) if name in lists else text) for name, text in config.values
    )
    return replace(config, values=tuple(values))


def reloaded(old: Config, new: Config) -> Config:
    """The new configuration, but with every old value that cannot change while the member runs."""
    applied = (Change.LIVE, Change.NEXT_START)
    kept = {item.name for item in differences(old, new) if item.change not in applied}
    program = new.controllee if _starts_program(old, new) else old.controllee
    before, after = dict(old.values), dict(new.values)
    values = tuple((name, (before if name in kept else after)[name]) for name in before)
    return replace(
        new,
        pool=old.pool,
        me=old.me,
        members=old.members,
        witnesses=old.witnesses,
        arbitration=old.arbitration,
        scheduler=old.scheduler,
        controllee=replace(
            old.controllee,
            argv=program.argv,
            environment=program.environment,
            user=program.user,
            stop_signal=new.controllee.stop_signal,
            stop_timeout=new.controllee.stop_timeout,
            start_grace=new.controllee.start_grace,
        ),
        fence_tree=old.fence_tree,
        allow_unfenced=old.allow_unfenced,
        state_dir=old.state_dir,
        control_socket=old.control_socket,
        http_address=old.http_address,
        max_history=old.max_history,
        max_flight=old.max_flight,
        lock_file=old.lock_file,
        service_address=old.service_address,
        replication=_replication(old, new),
        tls=new.tls if old.tls and new.tls else old.tls,
        allow_insecure=old.allow_insecure,
        values=values,
    )


def _starts_program(old: Config, new: Config) -> bool:
    """Whether we start the scheduler ourselves, before and after. Else a change of its program
    needs a supervisor of the other kind.
    """
    return old.controllee.external is None and new.controllee.external is None


def _own_daemon(config: Config) -> Address | None:
    return config.replication.me if config.replication else None


def _replication(old: Config, new: Config) -> ReplicationSpec | None:
    before, after = old.replication, new.replication
    if before is None or after is None:
        return before
    return replace(
        after,
        daemons=before.daemons,
        me=before.me,
        roots=before.roots,
        key_file=before.key_file,
        http_address=before.http_address,
    )


# --- Reading and applying ---

PATIENCE_SECONDS = 10.0  # For reading; after that a warning says that it hangs.
PAUSE_SECONDS = 0.1  # Between two reloads, so that parsing does not keep a CPU core busy.


@frozen_struct
class Found:
    """Everything that a reload needs: read, checked and opened."""

    config: Config  # As the files say.
    merged: Config  # The values that apply while the member runs.
    differences: tuple[Difference, ...]
    pair: KeyPair | None
    log: log.Sink
    program: Body | None = None  # What the next start of the scheduler runs, if that has changed.


@frozen_struct
class Outcome:
    differences: tuple[Difference, ...] = ()
    # Not empty = the reload was refused, the old configuration stays.
    problems: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    operator: str = ""

    def with_agreed_lists(self) -> "Outcome":
        """The same, where the pool has agreed on the lists of the file."""
        differences = tuple(
            replace(item, change=Change.LIVE) if item.change is Change.MEMBERSHIP else item
            for item in self.differences
        )
        return replace(self, differences=differences)

    @property
    def text(self) -> str:
        """One line for log and history."""
        by = f" ({printable(self.operator[:100])})" if self.operator else ""
        if self.problems:
            why = "; ".join((*self.problems, *self.warnings))
            return f"reload refused, the old configuration holds: {why}{by}"
        return f"reload: {'; '.join(map(str, self.differences)) or 'nothing has changed'}{by}"


class Reloadable(Protocol):
    """The member, as a reload uses it."""

    @property
    def config(self) -> Config: ...
    @property
    def alone(self) -> bool: ...  # The list in force has no other member.
    def reloading(self) -> None: ...
    def adopt(self, found: Found, outcome: Outcome) -> Outcome: ...
    def refuse_reload(self, outcome: Outcome) -> None: ...
    def note(self, text: str, *, warning: bool = False) -> None: ...


class Reloader:
    """Must be created inside a running loop."""

    def __init__(self, member: Reloadable, read: Callable[[], Config]) -> None:
        """`read` runs in a thread of its own; it may raise ConfigError."""
        self._member = member
        self._read = read
        self._running: asyncio.Task[Outcome] | None = None
        self._next: asyncio.Task[Outcome] | None = None

    async def reload(self, operator: str) -> Outcome:
        return await asyncio.shield(self.ask(operator))

    def ask(self, operator: str) -> "asyncio.Task[Outcome]":
        loop = asyncio.get_running_loop()
        if self._next is not None:
            return self._next
        if self._running is None or self._running.done():
            self._running = loop.create_task(self._once(operator))
            return self._running
        self._next = loop.create_task(self._after(self._running, operator))
        return self._next

    async def _after(self, running: "asyncio.Task[Outcome]", operator: str) -> Outcome:
        await asyncio.wait((running,))
        await asyncio.sleep(PAUSE_SECONDS)
        self._running, self._next = self._next, None
        return await self._once(operator)

    async def _once(self, operator: str) -> Outcome:
        self._member.reloading()
        old, alone = self._member.config, self._member.alone
        loop = asyncio.get_running_loop()
        reading = loop.create_task(off_the_loop(lambda: read_all(self._read, old, alone=alone)))
        done, _ = await asyncio.wait((reading,), timeout=PATIENCE_SECONDS)
        if not done:
            hangs = f"not read within {PATIENCE_SECONDS:g} s: does a file server hang?"
            self._member.refuse_reload(Outcome(problems=(hangs,), operator=operator))
        try:
            found = await reading
        except ConfigError as refused:
            outcome = Outcome((), refused.problems, refused.warnings, operator)
            self._member.refuse_reload(outcome)
            return outcome
        for warning in found.pair.warnings if found.pair else ():
            self._member.note(warning, warning=True)
        return self._member.adopt(found, Outcome(found.differences, operator=operator))


def read_all(read: Callable[[], Config], old: Config, *, alone: bool) -> Found:
    """Read and check the new configuration, in a thread of its own. Raises ConfigError."""
    new = read()
    changes = differences(old, new)
    never = [str(item) for item in changes if item.change is Change.NEVER]
    if never:
        raise ConfigError(never)
    merged = reloaded(old, new)
    problems: list[str] = []
    pair = None
    if merged.tls is not None:
        try:
            pair = read_and_try(merged.tls, merged.me.host, alone=alone)
            merged = replace(merged, warnings=(*merged.warnings, *pair.warnings))
        except TlsError as error:
            problems.append(str(error))
    program = None
    if any(item.change is Change.NEXT_START for item in changes):
        try:
            program = next_program(merged)
        except ValueError as error:
            problems.append(str(error))
    handler = None
    try:
        handler = log.opened(merged.log)
    except OSError as error:
        problems.append(
            f"{merged.log.variable}: {merged.log.path}: {error.strerror};"
            " name a file that this user may write"
        )
    if problems or handler is None:
        if handler is not None:
            handler.close()
        raise ConfigError(problems)
    return Found(new, merged, changes, pair, handler, program)


async def off_the_loop(work: Callable[[], Found]) -> Found:
    """Read in a thread. Only ConfigError is raised: no reload ends a daemon, not even by a bug."""
    try:
        return await in_a_daemon_thread("reload", work)
    except ConfigError:
        raise
    except NoThreadError as error:
        raise ConfigError([f"{error}; ask again later"]) from error
    except Exception as error:
        raise ConfigError([f"a bug of ours, please report it: {error!r}"]) from error
