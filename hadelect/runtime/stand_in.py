"""Runs a replication daemon for the last copy, if none answers when the leader leaves.

Without this stand-in, a restart of both units could lose the scheduler's last writes: systemd may
stop the replication daemon first, and starts the new one only after HAD has stopped.

1. The stand-in is an ordinary replication daemon, of HAD's own build and with HAD's options. HAD
   finds it at the usual socket. replication/daemon/turns.py keeps it apart from the real daemon.
2. It stays for some seconds after the leadership, because the successor may still fetch from it.
3. It never outlives HAD. HAD ends it at a clean stop, and the kernel kills it at any other end.
4. A thread starts it and waits for it, so that no heartbeat waits for a slow disk.
"""

import asyncio
import contextlib
import os
import subprocess
import sys
from collections.abc import Callable, Sequence

from hadelect.runtime.exits import CONFIGURATION
from hadelect.runtime.startup_checks import Arguments
from hadelect.runtime.threads import in_a_daemon_thread
from hadelect.supervisor.linux import describe_exit
from hadelect.supervisor.spec import NOT_FOR_CONTROLLEES

# The pid of the HAD that has started this stand-in. The name must stay: after `git pull`, a running
# HAD starts the code of a later release.
HAD_PID = "HADELECT_STAND_IN_FOR"
ATTEMPTS = 3  # So many stand-ins in a row may end without having answered.
LINGER_SECONDS = 5.0
STOP_SECONDS = 2.0  # Then a stand-in that was asked to end is killed.


def command_for(arguments: Arguments, member: str) -> tuple[str, ...]:
    """Return the command that starts the stand-in of a HAD with these arguments."""
    path = ("--config", str(arguments.config)) if arguments.config else ()
    sets = [word for setting in arguments.sets for word in ("--set", setting)]
    return (sys.executable, "-P", "-m", "hadelect.replication", "--member", member, *path, *sets)


class StandIn:
    """Must be created inside a running loop."""

    def __init__(self, command: Sequence[str], note: Callable[[str], None]) -> None:
        self._command = command
        self._note = note
        self._loop = asyncio.get_running_loop()
        self._needed = False  # The leader leaves, and its last copy is not over.
        self._answers = False  # Some replication daemon answers HAD.
        self._attempts_left = ATTEMPTS
        self._run: asyncio.Future[int] | None = None  # Of the stand-in that starts or runs now.
        self._process: subprocess.Popen[bytes] | None = None
        self._dismissal: asyncio.TimerHandle | None = None

    @property
    def is_coming(self) -> bool:
        """Whether it is worth waiting for: a stand-in has been started, and has not ended."""
        return self._run is not None

    def follow(self, *, needed: bool, answers: bool) -> None:
        """Start or dismiss the stand-in. Call this whenever one of the two may have changed."""
        if answers or not needed:
            self._attempts_left = ATTEMPTS
        if needed != self._needed:
            if self._dismissal is not None:
                self._dismissal.cancel()
            self._dismissal = None if needed else self._loop.call_later(LINGER_SECONDS, self._end)
        self._needed, self._answers = needed, answers
        self._start_if_missing()

    async def close(self) -> None:
        """End the stand-in, and wait briefly for its end."""
        self.follow(needed=False, answers=self._answers)
        self._end()
        if self._run is not None:
            await asyncio.wait([self._run], timeout=STOP_SECONDS)

    def _start_if_missing(self) -> None:
        if self._needed and not self._answers and self._run is None and self._attempts_left:
            self._attempts_left -= 1
            self._note("no replication daemon answers: a stand-in is started for the last copy")
            self._run = in_a_daemon_thread("stand-in", self._start_and_wait)
            self._run.add_done_callback(self._ended)

    def _start_and_wait(self) -> int:
        """Return its exit code. The thread must stay: the kernel kills the stand-in at its end."""
        hidden = set(NOT_FOR_CONTROLLEES) - {"JOURNAL_STREAM"}  # It logs to HAD's journal.
        environment = {name: value for name, value in os.environ.items() if name not in hidden}
        environment[HAD_PID] = str(os.getpid())
        process = subprocess.Popen(self._command, stdin=subprocess.DEVNULL, env=environment)
        with contextlib.suppress(RuntimeError):  # The loop is closed: HAD ends.
            self._loop.call_soon_threadsafe(self._started, process)
        return process.wait()

    def _started(self, process: "subprocess.Popen[bytes]") -> None:
        self._process = process
        if not self._needed:
            self._end()

    def _end(self) -> None:
        if (process := self._process) is not None:
            process.terminate()
            self._loop.call_later(STOP_SECONDS, process.kill)

    def _ended(self, run: "asyncio.Future[int]") -> None:
        self._run = self._process = None
        try:
            code = run.result()
        except OSError as error:
            self._note(f"the stand-in cannot be started: {error}")
        else:
            how = describe_exit(code << 8 if code >= 0 else -code)
            self._note(f"the stand-in for the replication daemon has ended: {how}")
            if code == CONFIGURATION:  # The next one would fail in the same way.
                self._attempts_left = 0
        self._start_if_missing()
