"""Finds files of other programs in StateSaveLocation, and says how to move the state away."""

import contextlib
import fnmatch
import itertools
import os
import shlex
from collections.abc import Iterator
from pathlib import Path

from hadelect.schedulers.interface import is_path
from hadelect.schedulers.machine import account_of
from hadelect.schedulers.slurm.conf import DEFAULT_STATE, SlurmConf, neighbours_in
from hadelect.system.paths import is_dir

# slurmctld stores its state under these names. The key for JWT is in the same directory, unless
# slurm.conf names another path.
STATE = (
    *("*_state", "*_state.*", "*_usage", "*_usage.*", "last_config_lite*", "last_tres*"),
    *("priority_last_decay_ran*", "clustername", "dbd.messages", "client_nids", "jwt_hs256.key"),
    *("hash.[0-9]", "crontab"),
)
OF_SLURMD = "cred_state*"
HARMLESS = ("heartbeat*", "core", "core.*", "lost+found", "*hadelect*", "slurmctld*.log*")
FILES_OF_SLURMCTLD = ("slurmctldlogfile", "slurmctldpidfile", "slurmschedlogfile", "jobcomploc")
FILES_OF_SLURMD = ("slurmdlogfile", "slurmdpidfile")
NEW_PLACE = "/var/spool/slurmctld"


def state_of(conf: SlurmConf) -> Path:
    return Path(conf.values.get("statesavelocation", DEFAULT_STATE))


def files_of_others(conf: SlurmConf) -> dict[Path, str]:
    """Return the paths that must not lie in a replicated state, with descriptions for messages."""
    named = (line for name in FILES_OF_SLURMD for line in conf.lines(name)[-1:])
    found = neighbours_in(conf.values)
    found |= {Path(one.value): f"{one.name} ({one.value})" for one in named if is_path(one.value)}
    for path in _foreign_entries(conf):
        found.setdefault(path, f"{path.name} (not slurmctld's)")
    return found


def _foreign_entries(conf: SlurmConf) -> Iterator[Path]:
    """Yield the entries of StateSaveLocation that do not belong to slurmctld.

    An unknown file that SlurmUser owns is taken for slurmctld's, because a later Slurm may write
    it.
    """
    account, state = account_of(conf.values.get("slurmuser", "root")), state_of(conf)
    own = [conf.values[name] for name in FILES_OF_SLURMCTLD if conf.values.get(name)]
    with contextlib.suppress(OSError, ValueError):
        for path in sorted(state.iterdir()) if state.is_absolute() else ():
            is_known = any(fnmatch.fnmatchcase(path.name, one) for one in (*STATE, *HARMLESS))
            is_named = any(
                Path(one).is_relative_to(path) or str(path).startswith(one) for one in own
            )
            may_be_new = account and _is_file_of(account.pw_uid, path)
            is_ours = (is_known or is_named or may_be_new) and path != conf.path
            if not is_ours or fnmatch.fnmatchcase(path.name, OF_SLURMD):
                yield path


def _is_file_of(uid: int, path: Path) -> bool:
    try:
        return not is_dir(path) and path.lstat().st_uid == uid
    except FileNotFoundError:  # A running slurmctld has just replaced or removed the file.
        return True


def how_to_move(conf: SlurmConf) -> list[str]:
    """Return the instructions that copy slurmctld's files into a new StateSaveLocation.

    The old files stay, so a mistake in these steps loses nothing.
    """
    old, new = state_of(conf), _free_place(conf)
    names = " -o ".join(f"-name {shlex.quote(one)}" for one in STATE)
    return [
        "Where slurmctld runs, copy its files. Running jobs go on:",
        f"    {make_directory(conf, new)}",
        "    systemctl stop slurmctld",
        (
            f"    find {shlex.quote(f'{old}/')} -mindepth 1 -maxdepth 1 \\( {names} \\)"
            f" ! -name '{OF_SLURMD}' -exec cp -a -t {new} {{}} +"
        ),
        f"On every machine, replace the old line in {conf.file_of('statesavelocation')} by this:",
        f"    StateSaveLocation={new}",
        "Start slurmctld again, and check that its jobs are there:",
        "    systemctl start slurmctld; squeue",
    ]


def make_directory(conf: SlurmConf, path: Path) -> str:
    """Return the shell command that makes the directory `path` for SlurmUser alone."""
    user = conf.values.get("slurmuser", "root")
    return shlex.join(["install", "-d", "-o", user, "-m", "700", str(path)])


def _free_place(conf: SlurmConf) -> Path:
    taken = [state_of(conf), *files_of_others(conf)]
    places = (Path(f"{NEW_PLACE}{number if number > 1 else ''}") for number in itertools.count(1))
    return next(
        place
        for place in places
        if not os.path.lexists(place) and not any(one.is_relative_to(place) for one in taken)
    )
