"""Advice on starting and stopping the daemons, for a pool with systemd's units or a pool by hand.

A process calls `detect` once, so that building a message never waits for a disk. Only messages
depend on the result. The core must not use it, because a replay on another machine would differ.
"""

import os
from pathlib import Path
from typing import Literal

from hadelect.config.places import conf_of
from hadelect.core.texts import pool_name
from hadelect.core.texts.pool_name import HAD_UNIT, HADELECT, Word

SYSTEMD_RUNS = Path("/run/systemd/system")  # Exists only where systemd runs.
# `init` installs the units into the first directory, and the packages into the second.
UNIT_DIRECTORIES = (Path("/etc/systemd/system"), Path("/usr/lib/systemd/system"))

_has_units = True


def detect(config: Path | None) -> None:
    """Find out how the pool runs on this machine. `config` is the value of --config."""
    assume(has_units=_units_read(config))


def assume(*, has_units: bool) -> None:
    global _has_units  # noqa: PLW0603 - It is the same for the whole process.
    _has_units = has_units


def has_units() -> bool:
    return _has_units


def _units_read(config: Path | None) -> bool:
    """Return whether `systemctl` could start HAD here, and HAD would read this configuration."""
    usual = conf_of(pool_name.chosen())
    used = Path(config or os.environ.get("HADELECT_CONFIG") or usual)
    unit = f"{HAD_UNIT.plain}{pool_name.chosen() and '@'}.service"
    return (
        all(map(os.path.exists, (SYSTEMD_RUNS, used)))
        and used.resolve() == usual.resolve()
        and any(os.path.lexists(directory / unit) for directory in UNIT_DIRECTORIES)
    )


def start_command(unit: Word) -> str:
    return f"systemctl start {unit}" if _has_units else _own_command(unit)


def how_to(verb: Literal["restart", "reload"], unit: Word) -> str:
    """Return an order such as "run `systemctl restart hadelect-had`"."""
    if _has_units:
        return f"run `systemctl {verb} {unit}`"
    return f"{'send SIGHUP to' if verb == 'reload' else verb} `{_own_command(unit)}`"


def how_to_check(unit: Word) -> str:
    if _has_units:
        return f"see `systemctl status {unit}`"
    return f"check that `{_own_command(unit)}` runs"


def log_of(unit: Word) -> str:
    return f"`journalctl -u {unit}`" if _has_units else f"the log of `{_own_command(unit)}`"


def _own_command(unit: Word) -> str:
    return f"{HADELECT} {'had' if unit is HAD_UNIT else 'replication'}"
