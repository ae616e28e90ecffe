"""Runs REPLICATION_SNAPSHOT_COMMAND, so that the scheduler writes its state before a snapshot."""

import asyncio
import contextlib
import os
import signal
from collections.abc import Callable, Sequence
from tempfile import TemporaryFile
from typing import IO

from hadelect.core.vocabulary import Term

# The command runs only while the scheduler may run, and for at most COMMAND_TIMEOUT. Its process
# group is killed afterwards, also after a success. While the scheduler may run, any exit code but 0
# postpones the snapshot.

COMMAND_TIMEOUT = 60.0  # In seconds.
POLL_SECONDS = 0.1  # How often we check whether the scheduler may still run.
KILL_LIMIT = 5.0  # We wait this many seconds for a killed command.
MAX_OUTPUT = 300  # At most this many characters of the command's output are reported.


class CommandFailed(Exception):
    """The command cannot be run, takes too long, or exits with another code than 0."""


class SnapshotCommand:
    def __init__(self, argv: Callable[[], Sequence[str]], wanted: Callable[[], bool]) -> None:
        """`wanted` returns whether the scheduler may be running."""
        self._argv = argv
        self._wanted = wanted

    async def run(self, term: Term) -> None:
        """Run the command if it is set and wanted. Raise CommandFailed if it fails."""
        argv = self._argv()
        if not argv or not self._wanted():
            return
        # A pipe would not do, because a leftover process could keep it open.
        with TemporaryFile() as output:
            await self._run(argv, term, output)

    async def _run(self, argv: Sequence[str], term: Term, output: IO[bytes]) -> None:
        name = f"REPLICATION_SNAPSHOT_COMMAND ({argv[0]})"
        environ = {**os.environ, "HADELECT_TERM": str(term)}
        environ.pop("NOTIFY_SOCKET", None)
        try:
            process = await asyncio.create_subprocess_exec(
                *argv,
                stdin=asyncio.subprocess.DEVNULL,
                stdout=output,
                stderr=asyncio.subprocess.STDOUT,
                env=environ,
                start_new_session=True,
            )
        except OSError as error:
            raise CommandFailed(f"{name} cannot be run: {error.strerror}") from None
        try:
            async with asyncio.timeout(COMMAND_TIMEOUT):
                await self._wait_for(process)
        except TimeoutError:
            raise CommandFailed(f"{name} did not end within {COMMAND_TIMEOUT:g} s") from None
        finally:
            # We may lack the permission to kill a process, for example one that sudo has started.
            with contextlib.suppress(ProcessLookupError, PermissionError):
                os.killpg(process.pid, signal.SIGKILL)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(KILL_LIMIT):
                    await process.wait()
        if process.returncode and self._wanted():
            output.seek(max(0, output.seek(0, os.SEEK_END) - 4 * MAX_OUTPUT))
            tail = output.read().decode(errors="replace").strip().replace("\n", " | ")[-MAX_OUTPUT:]
            raise CommandFailed(f"{name} ended with {process.returncode}: {tail or 'no output'}")

    async def _wait_for(self, process: asyncio.subprocess.Process) -> None:
        """Wait until the command or the scheduler ends, so that no planned stop is delayed."""
        while self._wanted():
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(POLL_SECONDS):
                    await process.wait()
                    return
