"""The main program of HAD's daemon.

Runs one Member, and handles the signals and the exit of the process.

1. A problem that an operator must repair prevents the start. All problems are printed at once, one
   on each line. The exit code is CONFIGURATION, or PASSING if the problems may go away by
   themselves.
2. A bug of hadelect makes this process exit at once. That is safe, because the supervisor then
   kills the scheduler.
3. Once the member runs, the event loop touches no file and no resolver, and no thread waits for
   them while it has the interpreter lock.
4. The exit waits for no hung disk, resolver, client or reader of stderr. The process calls os._exit
   as soon as the last messages are sent, or their time limit has passed.
"""

import asyncio
import contextlib
import gc
import linecache
import os
import signal
import socket
import traceback
from collections.abc import Callable
from typing import Any, NoReturn

from hadelect import __version__
from hadelect.config import daemon_advice
from hadelect.config.errors import ConfigError
from hadelect.config.load import load, load_again, load_in_spite_of_errors
from hadelect.config.model import Address, Config
from hadelect.core.texts import pool_name
from hadelect.core.texts.pool_name import HADELECT
from hadelect.core.texts.sentences import promise_in_words
from hadelect.had import stand_in
from hadelect.had.member import Member, MemberDeps
from hadelect.had.supervision.client import SupervisorClient
from hadelect.net.ports import PortError
from hadelect.startup.arguments import Arguments, UsageError, parse
from hadelect.startup.startup_checks import Prepared, prepare
from hadelect.state_dir import refused_start
from hadelect.supervisor import child_process
from hadelect.supervisor.death_watch import LifeMutex
from hadelect.supervisor.linux import Notifier
from hadelect.supervisor.memory import lock_memory
from hadelect.system.exits import BUG, CONFIGURATION, bug_in, end, refuse, to_stderr
from hadelect.system.sockets import connect_error

PASSING = LOST = 75  # EX_TEMPFAIL: no name server answers, or the supervisor is gone.
# A clean stop is abandoned after this time, plus the time limits of the scheduler's stop and of the
# hooks. The time begins anew when the replication daemon has compared or copied the state files.
STOP_SECONDS = 30.0
# After the loss of the supervisor, the daemon waits this long for the last copy of the state. It
# then has as long again to resign, to write its election record and to tell the other members.
LAST_WORDS_SECONDS = 0.5
# A leader that stops waits this long before it closes its files and connections. That leaves the
# CPU to a successor on the same machine.
RESPITE_SECONDS = 0.05


def main(argv: list[str]) -> NoReturn:
    pool_name.choose(os.environ.get(pool_name.VARIABLE, ""))
    try:
        arguments = parse(argv)
        daemon_advice.detect(arguments.config)
        prepared, fd = get_ready(arguments)
    except UsageError as error:
        refuse([str(error)])
    child_process.raise_fd_limit()
    read_no_source_files()
    loop = asyncio.new_event_loop()
    asyncio.set_event_loop(loop)
    me = prepared.config.me
    process = Process(prepared, fd, lambda: read_again(arguments, me))
    loop.run_until_complete(process.live(stand_in.command_for(arguments, me.name)))
    os._exit(BUG)  # This line is not reached, because live() exits the process.


def read_no_source_files() -> None:
    """Make tracebacks wait for no disk: they quote no lines, and their modules are loaded now.

    gRPC formats a traceback on the event loop when a stream is cancelled, even if nobody logs it.
    """
    linecache.checkcache = lambda *_, **__: None
    linecache.getline = lambda *_, **__: ""
    # An error that gets the hint "Did you mean" needs the most modules.
    traceback.format_exception(AttributeError(name="misspelt", obj=traceback))


def get_ready(arguments: Arguments) -> tuple[Prepared, int]:
    """Load and check the configuration, and open the member's files and ports.

    Return what was opened, and the descriptor of the socket to the supervisor. If the configuration
    cannot be used, print the problems and exit. Raises UsageError if there is no supervisor.
    """
    path, sets = arguments.config, arguments.sets
    try:
        config = load(path, sets, port=arguments.port, member=arguments.member)
        fd = supervisor_fd()
        return prepare(config), fd
    except ConfigError as error:
        with contextlib.suppress(ConfigError):
            pool = load_in_spite_of_errors(path, sets)
            # If a HAD runs already, a stored refusal would later seem to explain its end.
            if connect_error(pool.control_socket):
                refused_start.note(pool.state_dir, error.problems)
        refuse(error.lines, PASSING if error.passing else CONFIGURATION)


def read_again(arguments: Arguments, running: Address) -> Config:
    """Read the configuration again for a reload. Raises ConfigError.

    `running` is the entry in HAD_LIST or HAD_WITNESS_LIST under which this member runs.
    """
    return load_again(
        running, arguments.config, arguments.sets, port=arguments.port, member=arguments.member
    )


def supervisor_fd() -> int:
    """Return the descriptor of the socket that the supervisor has passed to this process.

    Raises UsageError if no supervisor has started this process.
    """
    fd = os.environ.pop("HADELECT_SUPERVISOR_FD", "")
    if not fd.isdecimal():
        raise UsageError(f"the daemon has no supervisor; start it with `{HADELECT} had`")
    return int(fd)


class Process:
    """Runs one member, and handles signals, the loss of the supervisor and the exit."""

    def __init__(self, prepared: Prepared, fd: int, read: Callable[[], Config]) -> None:
        self._loop = asyncio.get_event_loop()
        self._prepared = prepared
        self._systemd = Notifier(os.environ)
        self._fd = fd
        self._read = read
        self._life = LifeMutex(fd)
        self._is_stopping = False
        self._led = False  # Whether the member was the leader when it was asked to stop.
        self._member: Member | None = None
        # Whether the supervisor is gone, or it and the daemon do not understand each other.
        self._is_lost = False

    async def live(self, stand_in_command: tuple[str, ...]) -> NoReturn:
        """Start the member, run it until it has stopped, and then exit this process.

        `stand_in_command` starts a temporary replication daemon. A leader that resigns uses it to
        copy the scheduler's last writes to a standby, if the real daemon does not answer.
        """
        self._loop.set_exception_handler(self._unexpected)
        deps = MemberDeps(self._crashed, self._systemd, read=self._read, stand_in=stand_in_command)
        member = self._member = Member(self._prepared, deps)
        try:
            await member.start()
            supervisor = SupervisorClient(
                self._fd, member.hear, member.output, self._lost, self._refused
            )
            supervisor.configure(self._prepared.config)
        except (PortError, ValueError) as error:
            self._refused(str(error))
        refused_start.forget(self._prepared.config.state_dir)
        lock_memory()  # Now with the code of all libraries.
        self._listen_to_signals()
        self._say_start(member)
        member.boot(supervisor)
        # The objects that exist by now are never searched for garbage, because that search would
        # cause long pauses.
        gc.freeze()
        gc.enable()
        code = await self._run(member)
        if self._led:
            await asyncio.sleep(RESPITE_SECONDS)
        supervisor.close()
        await member.stop()
        end(LOST if self._is_lost else code)

    async def _run(self, member: Member) -> int:
        try:
            return await member.run()
        except BaseException:
            self._crashed()
            raise

    def _say_start(self, member: Member) -> None:
        rules = self._prepared.rules
        promise = promise_in_words(rules, may_escape=self._prepared.config.allow_unfenced)
        member.note(f"hadelect {__version__}, pool {rules.identity.pool}: {promise}")
        for warning in self._prepared.config.warnings:
            member.note(warning, warning=True)

    # --- Signals ---

    def _listen_to_signals(self) -> None:
        for number in (signal.SIGTERM, signal.SIGINT, signal.SIGQUIT):
            self._loop.add_signal_handler(number, self._on_stop, signal.Signals(number).name)
        self._loop.add_signal_handler(signal.SIGHUP, self._on_reload)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGHUP})  # The supervisor blocked it.

    def _on_stop(self, name: str) -> None:
        """Begin a clean stop. A further signal must not cut the scheduler's save short."""
        assert self._member is not None
        if self._is_stopping:
            return
        self._is_stopping = True
        self._led = self._member.driver.state.leading is not None
        self._systemd.stopping()
        self._member.driver.shut_down(f"clean stop ({name})")
        config = self._member.config
        limit = STOP_SECONDS + config.controllee.stop_timeout + config.hooks_take
        self._loop.call_later(limit, self._end_late_stop, limit)

    def _end_late_stop(self, limit: float) -> None:
        assert self._member is not None
        because, driver = f"not stopped after {limit:g} s", self._member.driver
        if (left := limit - self._member.seconds_since_copying()) > 0:
            self._loop.call_later(left, self._end_late_stop, limit)
        elif driver.state.leading is None and not driver.state.quit_serial:
            self._member.note(f"the leader has {because}, so HAD waits no longer", warning=True)
            driver.shut_down(because, is_urgent=True)
            self._loop.call_later(STOP_SECONDS, self._give_up, because)
        else:
            self._give_up(because)

    def _on_reload(self) -> None:
        assert self._member is not None
        self._member.reload("SIGHUP")

    # --- The exit of the process ---

    def _give_up(self, because: str) -> NoReturn:
        """Exit without a clean stop.

        The supervisor then kills the scheduler's process tree, and tells the other members.
        """
        self._last_words(f"HAD exits without a clean stop: {because}")
        end(1)

    def _lost(self) -> None:
        """Resign, tell the other members, and exit with LOST, because the supervisor is gone.

        This function does not kill the scheduler. The caller has done that, or else the scheduler
        is killed before the lease ends.
        """
        assert self._member is not None
        self._is_lost = True
        self._member.note("HAD exits, because the supervisor is gone", warning=True)
        self._member.driver.shut_down("the supervisor is gone", is_urgent=True)
        self._loop.call_later(LAST_WORDS_SECONDS, self._resign_now)

    def _resign_now(self) -> None:
        assert self._member is not None
        self._member.stop_waiting_for_last_copy("the supervisor is gone")
        self._loop.call_later(LAST_WORDS_SECONDS, end, LOST)

    def _refused(self, because: str) -> NoReturn:
        """Report problems that an operator must repair, one on each line, and exit."""
        # `refuse` prints the problems to stderr. Log them only if the log is a file, because stderr
        # would otherwise show them twice.
        if self._prepared.config.log.path is not None:
            self._prepared.log.leave_terminal()
            self._last_words("; ".join(because.splitlines()))
        refused_start.note(self._prepared.config.state_dir, because.splitlines())
        refuse(because.splitlines())

    def _hang_up(self) -> None:
        """Close the socket to the supervisor, which tells the supervisor that this process exits.

        The supervisor then kills the scheduler's process tree, and tells the other members. Call
        this before writing any text, because a slow disk may delay the writing.
        """
        with contextlib.suppress(OSError), socket.socket(fileno=os.dup(self._fd)) as supervisor:
            supervisor.shutdown(socket.SHUT_RDWR)

    def _crashed(self) -> NoReturn:
        """Report the exception that is being handled as a bug of hadelect, and exit with BUG."""
        words = traceback.format_exc()
        self._hang_up()
        to_stderr(words)
        self._last_words(
            f"HAD exits because of a bug in hadelect: {words.strip().splitlines()[-1]}"
        )
        end(BUG)

    def _unexpected(self, loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        """Exit with BUG if an exception that the event loop has caught is a bug of hadelect.

        Any other such error comes from gRPC, and is only written to the debug log.
        """
        if (error := bug_in(context)) is None:
            if self._member is not None:
                words = f"{context.get('message')}: {context.get('exception')!r}"
                self._member.log.debug(words)
            return
        self._hang_up()
        to_stderr("".join(traceback.format_exception(error)))
        self._last_words(f"HAD exits because of a bug in hadelect: {error!r}")
        end(BUG)

    def _last_words(self, because: str) -> None:
        if self._member is not None:
            self._member.last_words(because)
