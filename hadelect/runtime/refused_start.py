"""Why HAD last refused to start, for `hadelect status` on the same machine.

It is only a hint: if the state directory cannot be used, there is none.
"""

import contextlib
from collections.abc import Iterable
from pathlib import Path

FILE = "refused"  # In HAD_STATE_DIR: plain lines.


def note(state_dir: Path, problems: Iterable[str]) -> None:
    with contextlib.suppress(OSError):
        text = "".join(f"{problem}\n" for problem in problems)
        (state_dir / FILE).write_text(text, errors="backslashreplace")


def forget(state_dir: Path) -> None:
    with contextlib.suppress(OSError):
        (state_dir / FILE).unlink()


def problems(state_dir: Path) -> list[str]:
    try:
        return (state_dir / FILE).read_text(errors="replace").splitlines()
    except OSError:
        return []
