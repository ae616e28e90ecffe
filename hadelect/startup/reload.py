"""Reads the configuration again for a reload, and decides which changes a running daemon can use.

1. The files are read in a thread, so that a file server that hangs delays no heartbeat.
2. One reload runs at a time. All requests that arrive during a reload, however many, cause only one
   further reload.
3. A daemon applies a reload completely or not at all. If something is unusable, its configuration
   stays in force, and the reason is reported. Examples are a mistake in the file, an expired
   certificate, and a log that cannot be opened.
4. A reload never touches the scheduler, even if it fails. Only HAD_USE_PRIMARY leads to a move.
5. Each daemon judges only the variables that it uses. HAD passes its reload on to the replication
   daemon, and reports for both (had/replication_reload.py).
"""

import asyncio
from collections.abc import Awaitable, Callable
from enum import Enum
from typing import Protocol, assert_never

from hadelect import log
from hadelect.config.commands import PROBE_SUFFIXES
from hadelect.config.daemon_advice import has_units
from hadelect.config.errors import CHANGED, ConfigError, from_to
from hadelect.config.model import Address, Config, ReplicationSpec
from hadelect.config.schema import VARIABLES, Change, UsedBy
from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.texts.pool_name import HADELECT, REPLICATION_UNIT
from hadelect.core.vocabulary import ActionKind
from hadelect.net.tls import KeyPair, TlsError, read_and_try
from hadelect.startup.supervisor_settings import next_program
from hadelect.supervisor.packets import Body
from hadelect.system.manual import manual
from hadelect.system.text import printable
from hadelect.system.threads import NoThreadError, in_a_daemon_thread

# --- Which changes a reload may apply ---
#
# A change that would move the leader or touch the scheduler is reported, and waits for a restart or
# for `hadelect member`. If a change would make the members refuse each other, the whole file is
# refused.

_TLS = ("HAD_TLS_CERT", "HAD_TLS_KEY", "HAD_TLS_CA")


class Untaken(Enum):
    """The outcome of a change that the replication daemon has not reported as taken."""

    UNCONFIRMED = "not confirmed"
    UNUSED = "not used"


@frozen_struct
class Difference:
    """A changed variable. Anybody may see it, because private values are masked."""

    name: str
    old: str
    new: str
    change: Change
    used_by: UsedBy = UsedBy.HAD
    steps: tuple[str, str] | None = None  # As in Variable.
    untaken: Untaken | None = None
    remark: str = ""  # Replaces the usual remedy.

    def __str__(self) -> str:
        return f"{self.name}: {from_to(self.old, self.new)}, {self.outcome}{self.remedy}"

    @property
    def outcome(self) -> str:
        """Return, in words, what the reload has done with this variable."""
        if self.untaken:
            return self.untaken.value
        match self.change:
            case Change.LIVE:
                return "applied"
            case Change.RESTART | Change.NEXT_START:
                return "needs a restart"
            case Change.MEMBERSHIP:
                return "kept"
            case Change.NEVER:
                return "refused"
        assert_never(self.change)

    @property
    def remedy_alone(self) -> str:
        """Return the remedy for a text in which it does not follow `outcome`."""
        if self.change in {Change.NEXT_START, Change.RESTART} and not self.remark:
            return f"the new value waits for a restart{self.remedy}"
        return self.remedy.lstrip(": ")

    @property
    def remedy(self) -> str:
        """Return what an operator must do so that the change takes effect, or "".

        The result is appended to `outcome`, so it begins with a space or a colon.
        """
        if self.remark:
            return f": {self.remark}"
        match self.change:
            case Change.LIVE:
                return ""
            case Change.NEXT_START:
                return f" of the scheduler: `{HADELECT} restart`, or its next start on this machine"
            case Change.RESTART:
                steps = f"; follow {manual(*self.steps)}" if self.steps else ""
                return f" of {_named(self.used_by)}; until then the old value stays in use{steps}"
            case Change.MEMBERSHIP:
                return (
                    ": the pool uses the list that its members have agreed on; to use this list"
                    f" instead, run `{HADELECT} member apply`"
                )
            case Change.NEVER if self.steps:
                return (
                    ": it cannot change while the pool runs; undo the change, or follow"
                    f" {manual(*self.steps)}"
                )
            case Change.NEVER:
                return (
                    ": it must be equal on all members; undo the change, or stop the daemons of"
                    " all members, change it everywhere and start them"
                )
        assert_never(self.change)

    def needs_restart_of(self, daemon: UsedBy) -> bool:
        return self.change is Change.RESTART and daemon in self.used_by


def _named(daemons: UsedBy) -> str:
    if daemons is UsedBy.REPLICATION:
        command = f" (`systemctl restart {REPLICATION_UNIT}`)" if has_units() else ""
        return f"this member's replication daemon{command}"
    return "this member's HAD" + (" and replication daemon" if daemons is UsedBy.BOTH else "")


def differences(old: Config, new: Config) -> tuple[Difference, ...]:
    """Return the variables whose values differ, in the schema's order."""
    other_controllee = old.controllee.name != new.controllee.name
    rows = {
        row.name.replace("<X>", old.controllee.name): row
        for row in VARIABLES
        if not (other_controllee and "<X>" in row.name)
    }
    exceptions, after = _exceptions(old, new), dict(new.values)
    found = []
    for name, text in old.values:
        if (row := rows.get(name)) and after.get(name, "") != text:
            texts = (CHANGED, CHANGED) if row.private else (text, after.get(name, ""))
            change = exceptions.get(row.name, row.change)
            steps = row.steps if change is row.change else None
            found.append(Difference(name, *texts, change, row.used_by, steps))
    return tuple(found)


def _exceptions(old: Config, new: Config) -> dict[str, Change]:
    """Return the rows of the schema that need another change than usual in this reload."""
    restart = []
    if not _starts_program(old, new):
        restart += [row.name for row in VARIABLES if row.change is Change.NEXT_START]
    if _changes_built_in_probe(old, new):
        restart += [f"<X>_CHECK{suffix}" for suffix in PROBE_SUFFIXES]
    # Only this member's own entry needs a restart. The other members announce their addresses.
    if _own_daemon(old) != _own_daemon(new):
        restart.append("REPLICATION_LIST")
    if not (old.replication and new.replication) or old.state_paths == new.state_paths:
        restart.append("STATE_FILE")
    if old.arbitration != "lock" or old.lock_file == new.lock_file:
        restart.append("HAD_LOCK_FILE")
    # The ports would change between TLS and plain text.
    never = _TLS if (old.tls is None) != (new.tls is None) else ()
    return dict.fromkeys(restart, Change.RESTART) | dict.fromkeys(never, Change.NEVER)


def with_agreed_lists(config: Config, new: Config) -> Config:
    """Copy HAD_LIST and HAD_WITNESS_LIST from `new`, but only into `config.values`.

    `values` has the variables as strings, which the next reload compares with the file. Call this
    when the pool has agreed on the lists of `new`, so that they are not reported as changed again.
    """
    lists = {row.name for row in VARIABLES if row.change is Change.MEMBERSHIP}
    after = dict(new.values)
    values = (
        (name, after.get(name, text) if name in lists else text) for name, text in config.values
    )
    return replace(config, values=tuple(values))


def reloaded(old: Config, new: Config, daemon: UsedBy = UsedBy.HAD) -> Config:
    """Return `new`, but with the old value of each variable that a running daemon cannot change."""
    applied = (Change.LIVE, Change.NEXT_START)
    used = [item for item in differences(old, new) if daemon in item.used_by]
    kept = {item.name for item in used if item.change not in applied}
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
        check=old.check if _changes_built_in_probe(old, new) else new.check,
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
        state_files=old.state_files,
        service_address=old.service_address,
        replication=_replication(old, new),
        tls=new.tls if old.tls and new.tls else old.tls,
        allow_insecure=old.allow_insecure,
        values=values,
    )


def _starts_program(old: Config, new: Config) -> bool:
    """Return whether hadelect itself starts the scheduler under both configurations.

    If another service manager starts the scheduler under either one, a changed command line of the
    scheduler needs a restart of HAD.
    """
    return old.controllee.external is None and new.controllee.external is None


def _changes_built_in_probe(old: Config, new: Config) -> bool:
    """Return whether the limits in `new` are for the probe of another HAD_SCHEDULER."""
    return old.scheduler != new.scheduler and ActionKind.CHECK.value not in dict(new.actions)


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

# If reading the files takes longer than this, the reload is reported as refused. But the reading
# goes on, and a valid configuration is still applied when the reading ends.
PATIENCE_SECONDS = 10.0
NOT_READ_YET = (
    f"the files were not read within {PATIENCE_SECONDS:g} s, perhaps because a file server hangs;"
    " hadelect keeps waiting, and applies them when it can read them"
)
PAUSE_SECONDS = 0.1  # This pause between two reloads keeps the parser from using a whole CPU core.


@frozen_struct
class NewConfig:
    """The new configuration of a reload, with its certificate and its opened log.

    Everything in it has been checked, so it can be applied without reading any file.
    """

    config: Config  # All values as they are in the files.
    # What the daemon will use. A variable that needs a restart or the pool's agreement has its old
    # value here.
    merged: Config
    differences: tuple[Difference, ...]
    pair: KeyPair | None
    log: log.Sink
    # The scheduler's command line, environment and user for its next start, or None to keep them.
    program: Body | None = None


@frozen_struct
class ReloadResult:
    """The result of a reload: the changed variables, or why it was refused."""

    differences: tuple[Difference, ...] = ()
    # If this is not empty, the reload was refused, and the old configuration stays in force.
    problems: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    operator: str = ""
    # Why the replication daemon, which runs, has not taken a reload that HAD has taken.
    replication_failure: str = ""

    def with_agreed_lists(self) -> ReloadResult:
        """Return this result with the changes of HAD_LIST and HAD_WITNESS_LIST marked as applied.

        Call this when the pool has already agreed on the lists that hadelect.conf has.
        """
        differences = tuple(
            replace(item, change=Change.LIVE) if item.change is Change.MEMBERSHIP else item
            for item in self.differences
        )
        return replace(self, differences=differences)

    @property
    def text(self) -> str:
        """Return one line that describes the reload, for the log and the history."""
        by = f" ({printable(self.operator[:100])})" if self.operator else ""
        if self.problems:
            why = "; ".join((*self.problems, *self.warnings))
            return f"reload refused, the old configuration stays in use: {why}{by}"
        parts = filter(None, (*map(str, self.differences), self.replication_failure))
        return f"reload: {'; '.join(parts) or 'nothing has changed'}{by}"


class Reloadable(Protocol):
    """What HAD and the replication daemon implement to be reloaded.

    A Reloader calls `reloading` when a reload begins. It then calls `adopt` with the new
    configuration, or `refuse_reload` with the problems.
    """

    @property
    def config(self) -> Config: ...
    @property
    def alone(self) -> bool: ...  # Whether the pool has no other member.
    def reloading(self) -> None: ...
    def adopt(self, found: NewConfig, outcome: ReloadResult) -> ReloadResult: ...
    def refuse_reload(self, outcome: ReloadResult) -> None: ...
    def note(self, text: str, *, warning: bool = False) -> None: ...


class Reloader:
    """Runs the reloads of one daemon, one at a time."""

    def __init__(
        self,
        member: Reloadable,
        read: Callable[[], Config],
        daemon: UsedBy,
        pass_on: Callable[[NewConfig, ReloadResult], Awaitable[ReloadResult]] | None = None,
    ) -> None:
        """`read` loads the configuration. It is called in a thread, and may raise ConfigError.

        `pass_on` reloads the other daemon, once it is certain that this one accepts the files.
        """
        self._daemon = daemon
        self._pass_on = pass_on
        self._member = member
        self._read = read
        self._running: asyncio.Task[ReloadResult] | None = None
        self._next: asyncio.Task[ReloadResult] | None = None

    async def reload(self, operator: str) -> ReloadResult:
        """Reload the configuration and return the result. Cancelling this call stops no reload."""
        return await asyncio.shield(self.ask(operator))

    def ask(self, operator: str) -> asyncio.Task[ReloadResult]:
        """Request a reload, and return the task that will carry it out.

        All requests that arrive during a reload get the same task, which runs after that reload.
        """
        loop = asyncio.get_running_loop()
        if self._next is not None:
            return self._next
        if self._running is None or self._running.done():
            self._running = loop.create_task(self._once(operator))
            return self._running
        self._next = loop.create_task(self._after(self._running, operator))
        return self._next

    async def _after(self, running: asyncio.Task[ReloadResult], operator: str) -> ReloadResult:
        await asyncio.wait((running,))
        await asyncio.sleep(PAUSE_SECONDS)
        self._running, self._next = self._next, None
        return await self._once(operator)

    async def _once(self, operator: str) -> ReloadResult:
        self._member.reloading()
        old, alone = self._member.config, self._member.alone
        loop = asyncio.get_running_loop()
        reading = loop.create_task(
            off_the_loop(lambda: read_all(self._read, old, self._daemon, alone=alone))
        )
        done, _ = await asyncio.wait((reading,), timeout=PATIENCE_SECONDS)
        if not done:
            self._member.refuse_reload(ReloadResult(problems=(NOT_READ_YET,), operator=operator))
        try:
            found = await reading
        except ConfigError as refused:
            outcome = ReloadResult((), refused.problems, refused.warnings, operator)
            self._member.refuse_reload(outcome)
            return outcome
        for warning in found.pair.warnings if found.pair else ():
            self._member.note(warning, warning=True)
        outcome = ReloadResult(found.differences, operator=operator)
        if self._pass_on is not None:
            try:
                outcome = await self._pass_on(found, outcome)
            except asyncio.CancelledError:
                found.log.close()
                raise
        return self._member.adopt(found, outcome)


def read_all(read: Callable[[], Config], old: Config, daemon: UsedBy, *, alone: bool) -> NewConfig:
    """Read and check everything that a reload needs. This may block, so call it in a thread.

    Raises ConfigError if the reload must be refused. If the member is `alone` in its pool, the
    check of the certificate is less strict.
    """
    new = read()
    changes = differences(old, new)
    if daemon is UsedBy.REPLICATION:
        changes = tuple(replace(one, used_by=daemon) for one in changes if daemon in one.used_by)
    never = [str(item) for item in changes if item.change is Change.NEVER]
    if never:
        raise ConfigError(never)
    merged = reloaded(old, new, daemon)
    problems: list[str] = []
    pair = None
    if merged.tls is not None:
        try:
            pair = read_and_try(merged.tls, merged.me.host, alone=alone)
            merged = replace(merged, warnings=(*merged.warnings, *pair.warnings))
        except TlsError as error:
            problems.append(str(error))
    program = None
    is_changed = any(item.change is Change.NEXT_START for item in changes)
    if is_changed or (daemon is UsedBy.HAD and merged.controllee.user):  # It may have new groups.
        try:
            program = next_program(merged)
        except ValueError as error:
            problems += [str(error)] * is_changed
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
    return NewConfig(new, merged, changes, pair, handler, program)


async def off_the_loop(work: Callable[[], NewConfig]) -> NewConfig:
    """Run `work` in a thread. Any exception becomes a ConfigError, so that the daemon goes on."""
    try:
        return await in_a_daemon_thread("reload", work)
    except ConfigError:
        raise
    except NoThreadError as error:
        raise ConfigError([f"{error}; ask again later"]) from error
    except Exception as error:
        raise ConfigError([f"internal error, please report it: {error!r}"]) from error
