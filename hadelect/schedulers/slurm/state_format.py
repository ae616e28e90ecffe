"""Finds out whether a release of Slurm can read the state as it is on the disk.

Each file of the state begins with the number of the protocol in which it was written. slurmctld
exits at its start if it does not know that protocol.
"""

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path

from hadelect.schedulers.slurm.repair import JOB_STATE, MAGIC

# What precedes the protocol in each file. slurmctld saves these files at different times, so they
# may have different protocols.
PREFIXES = {"last_config_lite": b"", JOB_STATE: MAGIC, "node_state": MAGIC, "part_state": MAGIC}
BEFORE_24_05 = {"20.11": 36, "21.08": 37, "22.05": 38, "23.02": 39, "23.11": 40}
PROTOCOL_OF_24_05, PROTOCOL_OF_24_11 = 41, 42


def protocol_of(release: str) -> int | None:
    """Return the protocol of a release such as "24.11", or None if that cannot be told.

    Since 24.05, each May and each November bring a release with the next protocol.
    """
    year, _, month = release.partition(".")
    if release >= "24.05" and month in {"05", "11"}:
        return PROTOCOL_OF_24_05 + 2 * (int(year) - 24) + (month == "11")
    return BEFORE_24_05.get(release)


def protocols_in(state: Path) -> Iterator[int]:
    for name, prefix in PREFIXES.items():
        with contextlib.suppress(OSError):  # Each file is missing for a moment while it is saved.
            fd = os.open(state / name, os.O_RDONLY | os.O_NONBLOCK | os.O_NOFOLLOW)
            try:
                header = os.read(fd, len(prefix) + 2)
            finally:
                os.close(fd)
            # The protocol's second byte is always 0. A power cut may leave a file of zeros.
            if header[:-2] == prefix and header[-1:] == b"\0" and any(header[-2:]):
                yield header[-2]


def why_unreadable(release: str, protocols: set[int]) -> str:
    """Return why this release cannot read files with these protocols, or ""."""
    own = protocol_of(release)
    if own is None or not protocols:
        return ""
    if max(protocols) > own:
        return (
            f"its Slurm {release} cannot read the state, which a newer Slurm has written; install"
            " that release, or go back to the copy that was saved before the upgrade"
        )
    if min(protocols) < own - (3 if own >= PROTOCOL_OF_24_11 else 2):
        return (
            f"its Slurm {release} cannot read the state, which a much older Slurm has written;"
            " install that release, and upgrade in smaller steps"
        )
    return ""
