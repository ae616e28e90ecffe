"""The process of `hadelect replication`: signals, priority, exit codes.

1. Configuration errors stop the start with exit code 78. All are reported, one line each.
2. A bug ends this process at once with 70, and systemd restarts it. The disk is consistent at
   every instant, and the leader does not change.
3. It yields the processor to HAD: lower priority, batch scheduling.
4. HAD may run it as a stand-in for the last copy. The real daemon then waits for its end.
5. If it is asked to stop while its HAD leaves the leadership, it finishes the last copy first.
"""

import asyncio
import contextlib
import ctypes
import os
import signal
import sqlite3
import sys
import traceback
from collections.abc import Callable
from typing import Any, NoReturn

from hadelect.config.errors import ConfigError
from hadelect.config.load import load_replication, load_scheduler
from hadelect.config.model import Config
from hadelect.core.frozen import replace
from hadelect.core.replication import policy
from hadelect.core.texts import pool_name
from hadelect.replication.daemon import turns
from hadelect.replication.daemon.daemon import DIRECTORY, Daemon, MemberDeps, Prepared, prepare
from hadelect.replication.files.disk import EmptyStateError, LockedError, StoreError
from hadelect.runtime.exits import BUG, CONFIGURATION, bug_in, end, refuse, to_stderr
from hadelect.runtime.net.ports import PortError
from hadelect.runtime.stand_in import HAD_PID
from hadelect.runtime.startup_checks import Arguments, UsageError, is_passing, parse
from hadelect.schedulers.table import append_only_of
from hadelect.supervisor.linux import Notifier

TRANSIENT = 75  # EX_TEMPFAIL: no name server answers, a disk is full, a scheduler runs.
USAGE = 64  # EX_USAGE
FULL = {sqlite3.SQLITE_FULL, sqlite3.SQLITE_IOERR, sqlite3.SQLITE_BUSY}
FIRST_ENVIRONMENT = dict(os.environ)
NICE = 5
M_TRIM_THRESHOLD, M_MMAP_THRESHOLD, M_ARENA_MAX = -1, -3, -8  # Of malloc.h.
KEPT = 32 << 20  # Bytes.
STOP_SECONDS = 5.0  # Then a clean stop is given up: a disk hangs.
LAST_COPY_SECONDS = 20.0  # With STOP_SECONDS, this stays below the unit's TimeoutStopSec.
WAITS = "hadelect: HAD's stand-in or another daemon starts or runs here: waiting for it\n"
NOT_NEEDED = "the stand-in for the last copy does not start: a replication daemon runs here"


def main(argv: list[str]) -> NoReturn:
    pool_name.choose(os.environ.get(pool_name.VARIABLE, ""))
    had_pid = os.environ.pop(HAD_PID, "")
    if had_pid and not turns.tie_to(had_pid):
        end(0)
    try:
        arguments = parse(argv)
        state_dir = read(arguments).state_dir
        turn = turns.Turn(state_dir, lambda: to_stderr(WAITS))
        if had_pid and not turns.is_released(state_dir / DIRECTORY / "lock", STOP_SECONDS):
            refuse([NOT_NEEDED])
        prepared = prepare(read(arguments))
    except UsageError as error:
        refuse([str(error)], USAGE)
    except ConfigError as error:
        refuse(error.lines, TRANSIENT if error.passing else CONFIGURATION)
    lower_priority()
    tune_malloc()
    started = (lambda: None) if had_pid else turn.give_back
    asyncio.run(Process(prepared, arguments).live(started))
    os._exit(BUG)  # Not reached: live() ends the process.


def read(arguments: Arguments) -> Config:
    """Raises ConfigError."""
    config = load_replication(
        arguments.config, arguments.sets, port=arguments.port, member=arguments.member
    )
    assert config.replication is not None
    return replace(config, log=config.replication.log)


def start_anew() -> None:
    """Replace this process by a new daemon, also where no systemd would. Returns if that fails."""
    signal.signal(signal.SIGHUP, signal.SIG_IGN)  # A reload must not end it while it starts.
    with contextlib.suppress(OSError):
        os.execve(sys.executable, [sys.executable, *sys.orig_argv[1:]], FIRST_ENVIRONMENT)  # noqa: S606


def is_transient(error: Exception) -> bool:
    """Whether a later start may succeed: is_passing(), extended to the errors of the store."""
    code = getattr(error.__cause__, "sqlite_errorcode", 0) & 0xFF  # Without the details.
    return isinstance(error, LockedError | EmptyStateError) or code in FULL or is_passing(error)


def lower_priority() -> None:
    """Before any thread is started, so that all inherit it."""
    with contextlib.suppress(OSError):
        os.nice(NICE)
        os.sched_setscheduler(0, os.SCHED_BATCH, os.sched_param(0))


def tune_malloc() -> None:
    """Make malloc reuse message buffers: new pages cost as much as copying the message."""
    with contextlib.suppress(AttributeError):  # Another libc.
        for name, value in (
            (M_ARENA_MAX, 2),
            (M_MMAP_THRESHOLD, 8 << 20),
            (M_TRIM_THRESHOLD, KEPT),
        ):
            ctypes.CDLL(None).mallopt(name, value)


class Process:
    def __init__(self, prepared: Prepared, arguments: Arguments) -> None:
        self._prepared = prepared
        self._read = lambda: read(arguments)
        self._read_scheduler = lambda: load_scheduler(arguments.config, arguments.sets)
        self._systemd = Notifier(os.environ)
        self._daemon: Daemon | None = None
        self._stopping = False

    async def live(self, started: Callable[[], None]) -> NoReturn:
        """`started` is called when the daemon has its port, its socket and its store."""
        loop = asyncio.get_running_loop()
        loop.set_exception_handler(self._unexpected)
        process = MemberDeps(
            policy,
            self._crashed,
            self._systemd,
            self._read,
            self._read_scheduler,
            append_only_of(self._prepared.config),
        )
        try:
            daemon = self._daemon = await Daemon.open(self._prepared, process)
            await daemon.start()
        except (StoreError, PortError) as error:
            self._say(f"not started: {error}")
            self._prepared.log.close()
            refuse(str(error).splitlines(), TRANSIENT if is_transient(error) else CONFIGURATION)
        started()
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, self._on_stop)
        loop.add_signal_handler(signal.SIGHUP, daemon.reload, "SIGHUP")
        try:
            code = await daemon.run()
        except BaseException:  # noqa: BLE001 - The composition root: ends this process.
            self._crashed()
        await daemon.stop()
        if daemon.store.was_deleted and not self._stopping:
            start_anew()
        end(code)

    def _on_stop(self) -> None:
        assert self._daemon is not None
        if self._stopping:
            end(1)
        self._stopping = True
        self._systemd.stopping()
        leaves = self._daemon.local.update.leaving
        self._daemon.note("clean stop, after the last copy" if leaves else "clean stop")
        self._stop_after_last_copy(asyncio.get_running_loop().time() + LAST_COPY_SECONDS)

    def _stop_after_last_copy(self, latest: float) -> None:
        assert self._daemon is not None
        loop = asyncio.get_running_loop()
        if self._daemon.local.update.leaving and loop.time() < latest:
            loop.call_later(turns.LOOK_SECONDS, self._stop_after_last_copy, latest)
        else:
            self._daemon.stop_soon()
            loop.call_later(STOP_SECONDS, end, 1)

    def _crashed(self) -> NoReturn:
        text = traceback.format_exc()
        self._log_crash(text.strip().splitlines()[-1])
        end(BUG, text)

    def _unexpected(self, loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        if (error := bug_in(context)) is None:
            if self._daemon is not None:
                text = f"{context.get('message')}: {context.get('exception')!r}"
                self._daemon.log.debug(text)
            return
        self._log_crash(repr(error))
        end(BUG, "".join(traceback.format_exception(error)))

    def _log_crash(self, because: str) -> None:
        self._say(f"ends: a bug of ours: {because}")
        self._prepared.log.close()

    def _say(self, text: str) -> None:
        self._prepared.log.warning(text)


if __name__ == "__main__":
    main(sys.argv[1:])
