"""Where the manual is on this machine, for messages that refer to it."""

import os
import sys
from pathlib import Path

PACKAGED = Path("/usr/share/doc/hadelect/docs")


def _installed() -> Path:
    """Return the manual of the clone, of an installation by pip, or else of the package."""
    places = (Path(__file__).parents[2] / "docs", Path(sys.prefix, "share/doc/hadelect/docs"))
    found = (place for place in places if os.access(place / "reference/messages.md", os.F_OK))
    return next(found, PACKAGED)


# Found at the start, so that a daemon does not wait for a disk when it later builds a message.
DIRECTORY = _installed()


def manual(page: str = "", section: str = "") -> str:
    """Return the path of the manual or of a page, such as "admin/slurm.md", for a message."""
    path = os.path.normpath(DIRECTORY / page)
    return f'"{section}" in {path}' if section else path
