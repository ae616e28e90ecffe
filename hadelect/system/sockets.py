"""Finds out whether a process listens on a Unix socket."""

import socket
from pathlib import Path


def connect_error(path: Path | str) -> OSError | None:
    """Try to connect, and return the error. BlockingIOError means that the listener is stuck."""
    with socket.socket(socket.AF_UNIX) as attempt:
        attempt.setblocking(False)
        try:
            attempt.connect(str(path))
        except OSError as error:
            return error
    return None
