"""Runs the process of `hadelect replication`, with its signals, its priority and its exit codes.

1. Errors in the configuration stop the start with exit code 78. All errors are reported, one on
   each line.
2. A bug makes this process exit at once with code 70, and systemd restarts it. The disk is
   consistent at every instant, and the leader does not change.
3. The process must not delay HAD. So it has a lower CPU priority, and uses batch scheduling.
4. If no replication daemon runs when the leader hands over, HAD runs this program as a stand-in, to
   copy the scheduler's last writes. A real daemon that starts meanwhile waits until the stand-in
   has exited.
5. If the process is asked to stop while its head node hands over, it first finishes copying the
   scheduler's last writes.
"""

import asyncio
import contextlib
import ctypes
import gc
import os
import pickle
import signal
import sqlite3
import sys
import traceback
from collections.abc import Callable
from typing import Any, NoReturn

from hadelect.config import daemon_advice
from hadelect.config.errors import ConfigError
from hadelect.config.load import load_replication, load_scheduler
from hadelect.config.model import Config
from hadelect.core.frozen import replace
from hadelect.core.replication import policy
from hadelect.core.texts import pool_name
from hadelect.net.ports import PortError
from hadelect.replication.daemon import turns
from hadelect.replication.daemon.daemon import (
    DIRECTORY,
    MemberDeps,
    PreparedConfig,
    ReplicationDaemon,
    prepare,
)
from hadelect.replication.daemon.progress import ProgressSign
from hadelect.replication.files.catalog import keep_temporary_files_in
from hadelect.replication.files.disk import EmptyStateError, LockedError, StoreError, sqlite_code
from hadelect.schedulers.table import habits_of
from hadelect.startup.arguments import HAD_PID, Arguments, UsageError, parse
from hadelect.startup.late_mounts import wait_for_mounts
from hadelect.startup.startup_checks import is_passing
from hadelect.state_dir.replication_progress import DaemonProgress
from hadelect.supervisor.child_process import raise_fd_limit
from hadelect.supervisor.linux import Notifier
from hadelect.system.exits import BUG, CONFIGURATION, bug_in, end, refuse, to_stderr

# EX_TEMPFAIL, for example if no name server answers, if a disk is full, or if a scheduler runs.
TRANSIENT = 75
USAGE = 64  # EX_USAGE.
FULL = {sqlite3.SQLITE_FULL, sqlite3.SQLITE_IOERR, sqlite3.SQLITE_BUSY}
FIRST_ENVIRONMENT = dict(os.environ)
NICE = 5
M_TRIM_THRESHOLD, M_MMAP_THRESHOLD, M_ARENA_MAX = -1, -3, -8  # From malloc.h.
KEPT = 32 << 20  # malloc may keep this many free bytes instead of returning them to the kernel.
STOP_SECONDS = 5.0  # A clean stop is abandoned after this time, because a disk may hang.
# A stop waits for the head node's handover. It gives up if no work has made progress for this long,
# plus REPLICATION_FLUSH_TIMEOUT.
LAST_COPY_SECONDS = 20.0
WAITS = (
    "hadelect: another replication daemon, perhaps HAD's temporary one, starts or runs here:"
    " waiting for it\n"
)
NOT_NEEDED = "HAD needs no temporary replication daemon, because a replication daemon runs here"


def main(argv: list[str]) -> NoReturn:
    pool_name.choose(os.environ.get(pool_name.VARIABLE, ""))
    had_pid = os.environ.pop(HAD_PID, "")
    if had_pid and not turns.tie_to(had_pid):
        end(0)
    # The configuration may change after it is read, and before the daemon can reload.
    hangups: list[int] = []
    signal.signal(signal.SIGHUP, lambda number, _: hangups.append(number))
    signal.signal(signal.SIGINT, signal.SIG_DFL)  # Like SIGTERM, it ends a start at once.
    try:
        arguments = parse(argv)
        daemon_advice.detect(arguments.config)
        # A stand-in's stdin is written by its parent, HAD.
        of_had = with_own_log(pickle.load(sys.stdin.buffer)) if had_pid else None  # noqa: S301
        first = of_had or read(arguments)
        state_dir = first.state_dir
        turn = turns.Turn(state_dir, lambda: to_stderr(WAITS))
        if had_pid and not turns.is_released(state_dir / DIRECTORY / "lock", STOP_SECONDS):
            refuse([NOT_NEEDED])
        wait_for_mounts(first.state_paths, to_stderr, turn.show_progress)
        prepared = prepare(of_had or read(arguments))
    except UsageError as error:
        refuse([str(error)], USAGE)
    except ConfigError as error:
        refuse(error.lines, TRANSIENT if error.passing else CONFIGURATION)
    raise_fd_limit()
    lower_priority()
    tune_malloc()
    keep_temporary_files_in(prepared.config.state_dir / DIRECTORY)
    started = (lambda: None) if had_pid else turn.give_back
    asyncio.run(Process(prepared, arguments).live(started, hangups))
    os._exit(BUG)  # Not reached, because live() ends the process.


def read(arguments: Arguments) -> Config:
    """Raises ConfigError."""
    path, sets = arguments.config, arguments.sets
    return with_own_log(load_replication(path, sets, port=arguments.port, member=arguments.member))


def with_own_log(config: Config) -> Config:
    assert config.replication is not None
    return replace(config, log=config.replication.log)


def start_anew() -> None:
    """Restart by exec, which also works without systemd. Return only if the exec fails."""
    # A reload must not kill the new process while it starts.
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    with contextlib.suppress(OSError):
        os.execve(sys.executable, [sys.executable, *sys.orig_argv[1:]], FIRST_ENVIRONMENT)  # noqa: S606


def is_transient(error: Exception) -> bool:
    """Return whether this error at the daemon's start may go away by itself."""
    code = sqlite_code(error.__cause__)
    return isinstance(error, LockedError | EmptyStateError) or code in FULL or is_passing(error)


def lower_priority() -> None:
    """Lower the CPU priority of this process, so that it does not delay HAD.

    Call this before any thread is started, so that all threads inherit the priority.
    """
    with contextlib.suppress(OSError):
        os.nice(NICE)
        os.sched_setscheduler(0, os.SCHED_BATCH, os.sched_param(0))


def tune_malloc() -> None:
    """Configure glibc's malloc to reuse the buffers of messages.

    Getting new pages from the kernel costs as much as copying the message.
    """
    with contextlib.suppress(AttributeError):  # Another libc may have no mallopt.
        for name, value in (
            (M_ARENA_MAX, 2),
            (M_MMAP_THRESHOLD, 8 << 20),
            (M_TRIM_THRESHOLD, KEPT),
        ):
            ctypes.CDLL(None).mallopt(name, value)


class Process:
    """Connects one replication daemon with signals, systemd and the exit code."""

    def __init__(self, prepared: PreparedConfig, arguments: Arguments) -> None:
        self._prepared = prepared
        self._read = lambda: read(arguments)
        self._read_scheduler = lambda: load_scheduler(arguments.config, arguments.sets)
        self._systemd = Notifier(os.environ)
        self._daemon: ReplicationDaemon | None = None
        self._stopping: asyncio.Task[None] | None = None

    async def live(self, started: Callable[[], None], hangups: list[int]) -> NoReturn:
        """Start the replication daemon, run it until it is stopped, and then exit the process.

        `started` is called as soon as the daemon has opened its port, its socket and its store.
        `hangups` gets each SIGHUP that arrives until then.
        """
        loop = asyncio.get_running_loop()
        loop.set_exception_handler(self._unexpected)
        process = MemberDeps(
            policy,
            self._crashed,
            self._systemd,
            self._read,
            self._read_scheduler,
            habits_of(self._prepared.config),
        )
        progress = ProgressSign(self._prepared.config.state_dir)
        progress.start()
        try:
            daemon = self._daemon = await ReplicationDaemon.open(self._prepared, process)
            await daemon.start()
        except (StoreError, PortError) as error:
            self._say(f"not started: {error}")
            self._prepared.log.close()
            refuse(str(error).splitlines(), TRANSIENT if is_transient(error) else CONFIGURATION)
        progress.follow(daemon.store_worker)
        started()
        gc.freeze()  # Imported modules stay in memory anyway, and need no search for garbage.
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, self._on_stop)
        loop.add_signal_handler(signal.SIGHUP, daemon.reload, "SIGHUP")
        if hangups:
            daemon.reload("SIGHUP")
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
            return
        self._systemd.stopping()
        leaves = self._daemon.local.update.leaving
        self._daemon.note(
            "clean stop, as soon as the last changes are copied" if leaves else "clean stop"
        )
        self._stopping = asyncio.create_task(self._stop_after_last_copy(self._daemon))

    async def _stop_after_last_copy(self, daemon: ReplicationDaemon) -> None:
        progress = DaemonProgress(daemon.config.state_dir)
        with contextlib.suppress(TimeoutError):
            async with progress.timeout(LAST_COPY_SECONDS + daemon.spec.flush_timeout):
                while daemon.local.update.leaving:
                    self._systemd.still_busy()
                    await asyncio.sleep(turns.LOOK_SECONDS)
        daemon.stop_soon()
        asyncio.get_running_loop().call_later(STOP_SECONDS, end, 1)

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
        self._say(f"exits because of a bug in hadelect: {because}")
        self._prepared.log.close()

    def _say(self, text: str) -> None:
        self._prepared.log.warning(text)


if __name__ == "__main__":
    main(sys.argv[1:])
