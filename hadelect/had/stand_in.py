"""Runs a stand-in: a temporary replication daemon that copies a resigning leader's last writes.

A stand-in is started only if no replication daemon answers. Without it, a restart of both units
could lose the scheduler's last writes. systemd may stop the replication daemon first, and starts
the new one only after HAD has stopped.

1. The stand-in is an ordinary replication daemon, of HAD's own build. Its stdin has the settings
   that HAD has in force, because hadelect.conf may have an error by now. HAD finds it at the
   usual socket. replication/daemon/turns.py keeps it from running together with the real daemon.
2. The stand-in stays for some seconds after the leadership has ended, because the successor may
   still fetch from it.
3. The stand-in never outlives HAD. HAD stops it at a clean stop, and the kernel kills it if HAD
   exits in any other way.
4. A thread starts the stand-in and waits for it, so that no heartbeat waits for a slow disk.
"""

import asyncio
import contextlib
import os
import pickle
import subprocess
from collections.abc import Callable, Sequence

from hadelect.config.model import Config
from hadelect.core.frozen import replace
from hadelect.startup.arguments import HAD_PID, Arguments
from hadelect.supervisor.interpreter import RUN_MODULE
from hadelect.supervisor.linux import describe_exit, memory_file
from hadelect.supervisor.spec import NOT_FOR_CONTROLLEES
from hadelect.system.commands import start_process
from hadelect.system.exits import CONFIGURATION
from hadelect.system.progress import process_time_ns
from hadelect.system.threads import in_a_daemon_thread

ATTEMPTS = 3  # No further stand-in is started after so many in a row have exited without an answer.
LINGER_SECONDS = 5.0
LINGERS = "only a temporary replication daemon runs here, and that ends soon"
STOP_SECONDS = 2.0  # A stand-in that was asked to exit is killed after this time.


def command_for(arguments: Arguments, member: str) -> tuple[str, ...]:
    path = ("--config", str(arguments.config)) if arguments.config else ()
    sets = [word for setting in arguments.sets for word in ("--set", setting)]
    return (*RUN_MODULE, "hadelect.replication", "--member", member, *path, *sets)


class StandIn:
    """Starts and stops the stand-in. Create it inside a running event loop."""

    def __init__(
        self,
        command: Sequence[str],
        config: Callable[[], Config],
        note: Callable[[str], None],
        unready: Callable[[str], None],
    ) -> None:
        self._command = command
        self._config = config
        self._note = note
        self._unready = unready
        self._loop = asyncio.get_running_loop()
        # True while this leader resigns after it has started a scheduler.
        self._needed = False
        self._answers = False  # True while some replication daemon answers HAD.
        self._attempts_left = ATTEMPTS
        # Gets the exit code of the stand-in that is starting or running. None if there is none.
        self._run: asyncio.Future[int] | None = None
        self._process: subprocess.Popen[bytes] | None = None
        self._dismissal: asyncio.TimerHandle | None = None

    @property
    def is_coming(self) -> bool:
        """Return whether a stand-in is starting or running."""
        return self._run is not None

    @property
    def used_ns(self) -> int:
        """Return the stand-in's processor time, or 0 if none runs."""
        return process_time_ns(self._process.pid) if self._process else 0

    def follow(self, *, needed: bool, answers: bool) -> None:
        """Start a stand-in if one is `needed`, and no daemon `answers` HAD.

        The stand-in is stopped LINGER_SECONDS after the need has ended. Call this whenever an
        argument may have changed.
        """
        if answers or not needed:
            self._attempts_left = ATTEMPTS
        if needed != self._needed:
            if self._dismissal is not None:
                self._dismissal.cancel()
            self._dismissal = None if needed else self._loop.call_later(LINGER_SECONDS, self._end)
            self._unready(LINGERS if self.is_coming and not needed else "")
        self._needed, self._answers = needed, answers
        self._start_if_missing()

    async def close(self) -> None:
        """Stop the stand-in, and wait at most STOP_SECONDS for its exit."""
        self.follow(needed=False, answers=self._answers)
        self._end()
        if self._run is not None:
            await asyncio.wait([self._run], timeout=STOP_SECONDS)

    def _start_if_missing(self) -> None:
        if self._needed and not self._answers and self._run is None and self._attempts_left:
            self._attempts_left -= 1
            self._note(
                "no replication daemon answers, so a temporary one is started to copy the last"
                " changes"
            )
            self._run = in_a_daemon_thread("stand-in", self._start_and_wait)
            self._run.add_done_callback(self._ended)

    def _start_and_wait(self) -> int:
        """Start the stand-in, wait for its exit, and return its exit code.

        The calling thread must live that long: the kernel kills the stand-in when the thread ends.
        """
        # The stand-in gets JOURNAL_STREAM, because it logs to HAD's journal.
        hidden = set(NOT_FOR_CONTROLLEES) - {"JOURNAL_STREAM"}
        environment = {name: value for name, value in os.environ.items() if name not in hidden}
        environment[HAD_PID] = str(os.getpid())
        with os.fdopen(memory_file("settings"), "w+b") as settings:
            pickle.dump(replace(self._config(), warnings=()), settings)
            settings.seek(0)
            process = start_process(self._command, stdin=settings, env=environment)
        with contextlib.suppress(RuntimeError):  # The loop is closed if HAD is exiting.
            self._loop.call_soon_threadsafe(self._started, process)
        return process.wait()

    def _started(self, process: subprocess.Popen[bytes]) -> None:
        self._process = process
        if not self._needed:
            self._end()

    def _end(self) -> None:
        if (process := self._process) is not None:
            process.terminate()
            self._loop.call_later(STOP_SECONDS, process.kill)

    def _ended(self, run: asyncio.Future[int]) -> None:
        self._run = self._process = None
        self._unready("")
        try:
            code = run.result()
        except OSError as error:
            self._note(f"the temporary replication daemon cannot be started: {error}")
        else:
            how = describe_exit(code << 8 if code >= 0 else -code)
            self._note(f"the temporary replication daemon has ended: {how}")
            if code == CONFIGURATION:  # The next stand-in would fail in the same way.
                self._attempts_left = 0
        self._start_if_missing()
