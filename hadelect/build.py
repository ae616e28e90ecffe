"""Finds the version of the running code: a release, or a commit before the next release.

The version is correct even in a clone that was pulled and not installed again. This module does not
run git. It reads some small files, once per process.
"""

import os
import time

RELEASE = "0.9.0"  # Only the commit with this tag has this version. Others get a ".dev" version.
# `git archive` writes time, hash and tags here (.gitattributes), so the line may get any length.
ARCHIVED = "$Format:%ct %H %D$"  # noqa: E501, RUF100  # fmt: skip
# At each build, scripts/built-from writes the time, the hash and the tags into a file with this
# name, beside this module.
NOTED = "built_from"


def version() -> str:
    """Return hadelect's version, for example 0.2.0 or 0.2.0.dev202612201253+gdd96e79.

    The version has the form of PEP 440, so that a later build sorts after an earlier one.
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
    """Return the hash of the commit that the `.git` at this path has checked out, or else ""."""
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
    """Return the stripped text of the file at this path, or "" if the file cannot be read."""
    try:
        with open(os.path.join(*path), encoding="utf-8") as file:
            return file.read().strip()
    except OSError, ValueError:
        return ""
