"""The daemon: `python -m hadelect.daemon ARGS`, a child of the supervisor. It puts all parts
together.

1. Everything that an operator must put right stops the start: all problems at once, one line
   each, exit code 78 (75 if they may pass by themselves).
2. Our own bug ends this process at once; the supervisor makes that safe.
3. Once the member runs, the event loop touches no file and no resolver.
4. The end waits for no hung disk, resolver, client or reader of stderr. It calls os._exit as
   soon as the last messages are out or their time is over.
"""

import gc

if __name__ == "__main__":
    gc.disable()  # Imports stay in memory: searching them for garbage costs a tenth of the start.

import asyncio
import contextlib
import os
import signal
import socket
import sys
import traceback
from collections.abc import Callable
from typing import Any, NoReturn

from hadelect import __version__
from hadelect.config.errors import ConfigError
from hadelect.config.load import load, load_again, load_in_spite_of_errors
from hadelect.config.model import Address, Config
from hadelect.core.texts import pool_name
from hadelect.core.texts.pool_name import HADELECT
from hadelect.core.texts.sentences import promise_in_words
from hadelect.runtime import refused_start, stand_in
from hadelect.runtime.exits import BUG, CONFIGURATION, bug_in, end, refuse, to_stderr
from hadelect.runtime.member import Member, MemberDeps
from hadelect.runtime.net.ports import PortError
from hadelect.runtime.startup_checks import Arguments, Prepared, UsageError, parse, prepare
from hadelect.runtime.supervisor_client import SupervisorClient
from hadelect.supervisor import child_process
from hadelect.supervisor.death_watch import LifeMutex
from hadelect.supervisor.linux import Notifier

PASSING = LOST = 75  # EX_TEMPFAIL: no name server answers, or the supervisor is gone.
STOP_SECONDS = 30.0  # Plus the time of scheduler and hooks; then a clean stop is given up.
LAST_WORDS_SECONDS = 0.5  # For Resign, the clean record and Goodbye, without a supervisor.
RESPITE_SECONDS = 0.05  # For a successor on this same machine, before this member shuts down.
ONE_SIGNAL_SECONDS = 1.0  # The process group and the supervisor may both send us the same signal.


def main(argv: list[str]) -> NoReturn:
    pool_name.choose(os.environ.get(pool_name.VARIABLE, ""))
    try:
        arguments = parse(argv)
        prepared, fd = get_ready(arguments)
    except UsageError as error:
        refuse([str(error)])
    child_process.raise_fd_limit()
    loop = asyncio.new_event_loop()
    asyncio.set_event_loop(loop)
    me = prepared.config.me
    process = Process(prepared, fd, lambda: read_again(arguments, me))
    loop.run_until_complete(process.live(stand_in.command_for(arguments, me.name)))
    os._exit(BUG)  # Not reached: live() ends the process.


def get_ready(arguments: Arguments) -> tuple[Prepared, int]:
    """With the supervisor's socket. Raises UsageError; a mistake ends this process."""
    path, sets = arguments.config, arguments.sets
    try:
        config = load(path, sets, port=arguments.port, member=arguments.member)
        fd = supervisor_fd()
        return prepare(config), fd
    except ConfigError as error:
        with contextlib.suppress(ConfigError):
            refused_start.note(load_in_spite_of_errors(path, sets).state_dir, error.problems)
        refuse(error.lines, PASSING if error.passing else CONFIGURATION)


def read_again(arguments: Arguments, running: Address) -> Config:
    """Read the configuration again, for a reload. Raises ConfigError."""
    return load_again(
        running, arguments.config, arguments.sets, port=arguments.port, member=arguments.member
    )


def supervisor_fd() -> int:
    """The descriptor of the supervisor's socket. Raises UsageError."""
    fd = os.environ.pop("HADELECT_SUPERVISOR_FD", "")
    if not fd.isdecimal():
        raise UsageError(f"the daemon has no supervisor; start it with `{HADELECT} had`")
    return int(fd)


class Process:
    """The member, and what belongs to its process: signals, the supervisor, the end."""

    def __init__(self, prepared: Prepared, fd: int, read: Callable[[], Config]) -> None:
        self._loop = asyncio.get_event_loop()
        self._prepared = prepared
        self._systemd = Notifier(os.environ)
        self._fd = fd
        self._read = read
        self._life = LifeMutex(fd)
        self._asked_at: float | None = None
        self._led = False  # It was leading when it was asked to stop.
        self._member: Member | None = None
        self._is_lost = False  # The supervisor is gone, or the two do not understand each other.

    async def live(self, stand_in_command: tuple[str, ...]) -> NoReturn:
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
        self._listen_to_signals()
        self._say_start(member)
        member.boot(supervisor)
        gc.freeze()  # Never search the present objects for garbage: that would cause long pauses.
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
        member.note(
            f"hadelect {__version__}, pool {rules.identity.pool}: {promise_in_words(rules)}"
        )
        for warning in self._prepared.config.warnings:
            member.note(warning, warning=True)

    # --- signals -------------------------------------------------------------------------------

    def _listen_to_signals(self) -> None:
        for number in (signal.SIGTERM, signal.SIGINT, signal.SIGQUIT):
            self._loop.add_signal_handler(number, self._on_stop, signal.Signals(number).name)
        self._loop.add_signal_handler(signal.SIGHUP, self._on_reload)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGHUP})  # The supervisor blocked it.

    def _on_stop(self, name: str) -> None:
        assert self._member is not None
        now = self._loop.time()
        if self._asked_at is None:
            self._asked_at = now
            self._led = self._member.driver.state.leading is not None
            self._systemd.stopping()
            self._member.driver.shut_down(f"clean stop ({name})")
            config = self._member.config
            limit = STOP_SECONDS + config.controllee.stop_timeout + config.hooks_take
            self._loop.call_later(limit, self._give_up, f"not stopped after {limit:g} s")
        elif now - self._asked_at > ONE_SIGNAL_SECONDS:
            self._give_up(f"a second {name}")

    def _on_reload(self) -> None:
        assert self._member is not None
        self._member.reload("SIGHUP")

    # --- the end of the process ----------------------------------------------------------------

    def _give_up(self, because: str) -> NoReturn:
        """End without a clean stop: the supervisor kills the tree and sends the death notice."""
        self._last_words(f"ends without a clean stop: {because}")
        end(1)

    def _lost(self) -> None:
        """The supervisor is gone: resign, tell all members, then end.

        Its tree is verified dead, or it is unknown to this process and ends at its deadline.
        """
        assert self._member is not None
        self._is_lost = True
        self._member.note("ends: the supervisor is gone", warning=True)
        self._member.driver.shut_down("the supervisor is gone")
        self._loop.call_later(LAST_WORDS_SECONDS, end, LOST)

    def _refused(self, because: str) -> NoReturn:
        if self._prepared.config.log.path is not None:  # Otherwise stderr would show it twice.
            self._last_words("; ".join(because.splitlines()))
        refused_start.note(self._prepared.config.state_dir, because.splitlines())
        refuse(because.splitlines())

    def _hang_up(self) -> None:
        """Tell the supervisor that this process ends, by closing its socket. It then ends our tree
        and sends the death notice. This comes before any text is written, because a disk may delay
        that.
        """
        with contextlib.suppress(OSError), socket.socket(fileno=os.dup(self._fd)) as supervisor:
            supervisor.shutdown(socket.SHUT_RDWR)

    def _crashed(self) -> NoReturn:
        words = traceback.format_exc()
        self._hang_up()
        to_stderr(words)
        self._last_words(f"ends: a bug of ours: {words.strip().splitlines()[-1]}")
        end(BUG)

    def _unexpected(self, loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        if (error := bug_in(context)) is None:
            if self._member is not None:
                words = f"{context.get('message')}: {context.get('exception')!r}"
                self._member.log.debug(words)
            return
        self._hang_up()
        to_stderr("".join(traceback.format_exception(error)))
        self._last_words(f"ends: a bug of ours: {error!r}")
        end(BUG)

    def _last_words(self, because: str) -> None:
        if self._member is not None:
            self._member.last_words(because)


if __name__ == "__main__":
    main(sys.argv[1:])
