"""Remembers the HAD_LOCK_FILE at which this member has last found the pool's lock."""

import contextlib
import os
from pathlib import Path
from urllib.parse import quote, unquote_to_bytes

from hadelect.system.files import unique_beside, write_whole

FILE = "lock.place"


def read(state_dir: Path) -> Path | None:
    try:
        text = (state_dir / FILE).read_bytes().strip()
    except OSError:
        return None
    place = Path(os.fsdecode(unquote_to_bytes(text)))
    return place if place.is_absolute() and place.name and "\0" not in str(place) else None


def write(state_dir: Path, lock_file: Path) -> None:
    """Store the place if possible. A full disk must not keep the member from the lock."""
    path = state_dir / FILE
    with contextlib.suppress(OSError):
        write_whole(path, f"{quote(os.fsencode(lock_file))}\n", new=unique_beside(path))
