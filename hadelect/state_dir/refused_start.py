"""Stores why HAD last refused to start, so that `hadelect status` on this machine can show it.

The reasons are only a hint. If the state directory cannot be used, they are not stored.
"""

import contextlib
from collections.abc import Iterable
from pathlib import Path

from hadelect.system.paths import text_or_empty

FILE = "refused"  # This file is in HAD_STATE_DIR. It has one problem on each line.


def note(state_dir: Path, problems: Iterable[str]) -> None:
    with contextlib.suppress(OSError):
        text = "".join(f"{problem}\n" for problem in problems)
        (state_dir / FILE).write_text(text, errors="backslashreplace")


def forget(state_dir: Path) -> None:
    with contextlib.suppress(OSError):
        (state_dir / FILE).unlink()


def problems(state_dir: Path) -> list[str]:
    """Return the reasons why HAD last refused to start, or an empty list if none are stored."""
    return text_or_empty(state_dir / FILE).splitlines()
