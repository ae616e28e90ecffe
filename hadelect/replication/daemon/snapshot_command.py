"""Runs REPLICATION_SNAPSHOT_COMMAND, so that the scheduler writes its state before a snapshot."""

import asyncio
import contextlib
import os
import signal
import subprocess
import threading
from collections.abc import Callable, Sequence
from tempfile import TemporaryFile

from hadelect.core.vocabulary import Term
from hadelect.system.commands import start_process
from hadelect.system.threads import in_a_daemon_thread

# The command runs only while the scheduler may run, and for at most COMMAND_TIMEOUT. Its process
# group is killed afterwards, also after a success. While the scheduler may run, any exit code but 0
# postpones the snapshot.

COMMAND_TIMEOUT = 60.0  # In seconds.
POLL_SECONDS = 0.1  # How often we check whether the scheduler may still run.
KILL_LIMIT = 5.0  # We wait this many seconds for a killed command.
MAX_OUTPUT = 300  # At most this many characters of the command's output are logged.


class CommandFailed(Exception):
    """The command cannot be run, takes too long, or exits with another code than 0."""


class SnapshotCommand:
    def __init__(
        self,
        argv: Callable[[], Sequence[str]],
        wanted: Callable[[], bool],
        on_output: Callable[[str], None] = lambda _: None,
    ) -> None:
        """`wanted` returns whether the scheduler may be running.

        `on_output` gets the end of a failed command's output, and "" after a success. The text of
        CommandFailed does not quote the output, because anybody may read that text.
        """
        self._on_output = on_output
        self._argv = argv
        self._wanted = wanted

    async def run(self, term: Term) -> None:
        """Run the command if it is set and wanted. Raise CommandFailed if it fails."""
        argv = self._argv()
        if not argv or not self._wanted():
            return
        is_over = threading.Event()
        run = in_a_daemon_thread("snapshot command", lambda: _run(argv, term, is_over))
        try:
            async with asyncio.timeout(COMMAND_TIMEOUT):
                # The end of the scheduler ends the command, so that no planned stop is delayed.
                while self._wanted() and not run.done():
                    await asyncio.wait([run], timeout=POLL_SECONDS)
            code, output = run.result() if self._wanted() else (0, "")
            self._on_output(output)
            hint = "; its output is in the replication daemon's log" if output else ""
            failure = f"exited with {code}{hint}" if code else ""
        except TimeoutError:
            failure = f"did not end within {COMMAND_TIMEOUT:g} s"
        except OSError as error:
            failure = f"cannot be run: {error.strerror or error}"
        finally:
            is_over.set()
            with contextlib.suppress(OSError):  # That includes the TimeoutError.
                async with asyncio.timeout(KILL_LIMIT):
                    await run
        if failure:
            raise CommandFailed(f"REPLICATION_SNAPSHOT_COMMAND ({argv[0]}) {failure}")


def _run(argv: Sequence[str], term: Term, is_over: threading.Event) -> tuple[int, str]:
    """Run the command until it exits or `is_over` is set. Return its exit code and output."""
    environ = {**os.environ, "HADELECT_TERM": str(term)}
    # A pipe would not do, because a leftover process could keep it open.
    with TemporaryFile() as output:
        streams = {"stdin": subprocess.DEVNULL, "stdout": output, "stderr": output}
        process = start_process(argv, env=environ, start_new_session=True, **streams)
        while process.returncode is None and not is_over.is_set():
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(POLL_SECONDS)
        # We may lack the permission to kill a process, for example one that sudo has started.
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.killpg(process.pid, signal.SIGKILL)
        if not process.wait():
            return 0, ""
        output.seek(max(0, output.seek(0, os.SEEK_END) - 4 * MAX_OUTPUT))
        tail = output.read().decode(errors="replace").strip().replace("\n", " | ")[-MAX_OUTPUT:]
    return process.wait(), tail
