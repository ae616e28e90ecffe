"""Recognises a file that a newer release wrote, by the number of its format."""

from pathlib import Path
from typing import Any


class NewerFormatError(Exception):
    """A newer release wrote a file in a format that we cannot read. The file is left unchanged."""

    def __init__(self, path: Path, found: int) -> None:
        super().__init__(
            f"{path} was written by a newer hadelect (format {found}): install the release that"
            " wrote it"
        )


def format_of(content: Any) -> int:
    """Return the number `format` of a parsed JSON file. A file without one has format 1."""
    found = content.get("format") if isinstance(content, dict) else None
    return found if isinstance(found, int) else 1
