"""How the process of either daemon ends."""

import contextlib
import os
import sys
import threading
from collections.abc import Iterable, Mapping
from typing import Any, NoReturn

from hadelect.config.errors import printable

BUG = 70  # EX_SOFTWARE
CONFIGURATION = 78  # EX_CONFIG
STDERR_SECONDS = 0.5  # For stderr to be read.


def refuse(problems: Iterable[str], code: int = CONFIGURATION) -> NoReturn:
    end(code, "".join(f"hadelect: {printable(problem)}\n" for problem in problems))


def end(code: int, text: str = "") -> NoReturn:
    to_stderr(text)
    os._exit(code)


def to_stderr(text: str) -> None:
    """Write `text` and everything buffered before it. Give up if nobody reads stderr."""

    def write() -> None:
        with contextlib.suppress(OSError):
            sys.stderr.write(text)
            sys.stderr.flush()

    thread = threading.Thread(target=write, name="stderr", daemon=True)
    with contextlib.suppress(RuntimeError):  # Too many processes: end without it.
        thread.start()
        thread.join(STDERR_SECONDS)


def bug_in(context: Mapping[str, Any]) -> BaseException | None:
    """Of the errors that no task awaits, only one in a callback is ours. The others are gRPC's."""
    error: BaseException | None = context.get("exception")
    return error if "handle" in context and not isinstance(error, BlockingIOError) else None
