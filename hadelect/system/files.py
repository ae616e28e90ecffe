"""Writes files durably."""

import os
import secrets
from pathlib import Path


def write_whole(place: Path, text: str) -> None:
    """Write `text` to the file `place` atomically, so that a crash leaves no half-written file.

    Two processes may write the file at once: `hadelect lock create`, and the daemon that sees the
    new lock.
    """
    new = place.with_suffix(f".{secrets.token_hex(8)}.new")
    try:
        with new.open("w") as file:
            file.write(text)
            file.flush()
            os.fsync(file.fileno())
        new.rename(place)
    finally:
        new.unlink(missing_ok=True)
