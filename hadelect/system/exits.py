"""Makes the process of HAD's daemon or of the replication daemon exit, without ever hanging."""

import contextlib
import os
import signal
import sys
import threading
from collections.abc import Iterable, Mapping
from typing import Any, NoReturn

from hadelect.system.text import printable

BUG = 70  # EX_SOFTWARE
CONFIGURATION = 78  # EX_CONFIG
STDERR_SECONDS = 0.5  # An exit waits at most this long for somebody to read stderr.


def refuse(problems: Iterable[str], code: int = CONFIGURATION) -> NoReturn:
    end(code, "".join(f"hadelect: {printable(problem)}\n" for problem in problems))


def end(code: int, text: str = "") -> NoReturn:
    to_stderr(text)
    os._exit(code)


def allow_background_writes() -> None:
    """Let this thread write to a terminal with `stty tostop`, which would stop the process.

    HAD's daemon has a process group of its own, so it is always in the terminal's background.
    """
    signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTTOU})


def to_stderr(text: str) -> None:
    """Write `text` to stderr and flush it. Return after STDERR_SECONDS even if the write blocks."""

    def write() -> None:
        allow_background_writes()
        with contextlib.suppress(OSError):
            sys.stderr.write(text)
            sys.stderr.flush()

    thread = threading.Thread(target=write, name="stderr", daemon=True)
    with contextlib.suppress(RuntimeError):  # If no thread can be started, the text is not written.
        thread.start()
        thread.join(STDERR_SECONDS)


def bug_in(context: Mapping[str, Any]) -> BaseException | None:
    """Return the exception in an asyncio error context if it is a bug of hadelect, or else None.

    Among the errors that no task awaits, only an error in a callback is hadelect's own. The other
    errors come from gRPC.
    """
    error: BaseException | None = context.get("exception")
    return error if "handle" in context and not isinstance(error, BlockingIOError) else None
