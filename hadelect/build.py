"""Which build this is: the release, or the commit before it from which this code comes.

The running code is named correctly, even in a clone that was pulled and not installed again.
This module does not run git: it reads some small files, once per process.
"""

import os
import time

RELEASE = "0.4.0"  # The next release, until its commit has the tag v0.4.0.
ARCHIVED = "$Format:%ct %H %D$"  # `git archive` writes time, hash and tags here (.gitattributes).
NOTED = "built_from"  # Beside this file: the same, from scripts/built-from, at each build.


def version() -> str:
    """The version in PEP 440's form, so that later builds sort behind earlier ones.

    For example 0.2.0.dev202612201253+gdd96e79.
    """
    here = os.path.dirname(os.path.abspath(__file__))
    noted = _read(here, NOTED) or ARCHIVED
    built_at, commit, tags = (*noted.split(" ", 2), "", "")[:3]
    if not built_at.isdecimal():
        built_at = commit = tags = ""
    runs = _checked_out(os.path.join(os.path.dirname(here), ".git")) or commit
    if not runs or (runs == commit and f"tag: v{RELEASE}" in tags.split(", ")):
        return RELEASE
    day = time.strftime("%Y%m%d%H%M", time.gmtime(int(built_at))) if built_at else "0"
    pulled = ".pulled" if commit not in {"", runs} else ""
    return f"{RELEASE}.dev{day}+g{runs[:7]}{pulled}"


def _checked_out(git: str) -> str:
    """The commit of a clone or worktree; "" = there is none, or this user cannot read it."""
    elsewhere = _read(git).removeprefix("gitdir: ")  # In a worktree .git is a file.
    git = os.path.join(os.path.dirname(git), elsewhere) if elsewhere else git
    head = _read(git, "HEAD")
    if not head.startswith("ref: "):
        return head
    branch = head.removeprefix("ref: ")
    shared = os.path.join(git, _read(git, "commondir"))
    packed = (line.partition(" ") for line in _read(shared, "packed-refs").splitlines())
    return _read(shared, branch) or next((hash_ for hash_, _, ref in packed if ref == branch), "")


def _read(*path: str) -> str:
    try:
        with open(os.path.join(*path), encoding="utf-8") as file:
            return file.read().strip()
    except (OSError, ValueError):
        return ""
