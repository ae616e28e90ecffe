"""Tells this pool's scheduler from another instance of the same program.

A user's personal HTCondor on a login node, or the slurmctld of another cluster, is no second
scheduler of this pool. In doubt, a process of root or of the scheduler's user is taken for one.

This reads files and asks for users: do not call it on the event loop.
"""

import contextlib
import os
import pwd
from collections.abc import Iterator, Mapping, Sequence
from itertools import pairwise
from pathlib import Path

from hadelect.config.model import ControlleeSpec
from hadelect.config.scheduler_state import PACKAGED_CONFS, slurm_settings, slurmctld_options
from hadelect.core.frozen import frozen_struct

TORQUE_WRAPPER = "pbs-server"  # This script of deploy/pbs runs its arguments.
CONDOR_CONFIGS = (Path("/etc/condor/condor_config"), Path("/usr/local/etc/condor_config"))
CONDOR_WITHOUT_FILE = "ONLY_ENV"  # As CONDOR_CONFIG, this word means that no file is read.
TORQUE_HOME = Path("/var/spool/torque")


@frozen_struct
class Process:
    """What the kernel shows of a process that runs the scheduler's program."""

    argv: tuple[str, ...]
    environ: Mapping[str, str]
    directories: tuple[Path, ...]  # It may have been started in any of these.
    open_files: tuple[Path, ...]


class PoolScheduler:
    """The scheduler as this pool's configuration describes it."""

    def __init__(self, spec: ControlleeSpec, state: Sequence[Path]) -> None:
        """`spec` must have an `argv`. `state` is STATE_FILE, and may be empty."""
        is_wrapped = Path(spec.argv[0]).name == TORQUE_WRAPPER and len(spec.argv) > 1
        self.argv = spec.argv[1:] if is_wrapped else spec.argv
        self.name = Path(self.argv[0]).name
        self._spec = spec
        self._state = state

    def users(self) -> set[int]:
        """Return the ids of the users that it is started as, or that it becomes by itself."""
        names = [self._spec.user]
        if self.name == "slurmctld":
            named = list(self._slurm_values(self._configurations(), "slurmuser"))
            names += named or ["slurm"]
        elif self.name.startswith("condor_"):
            names += ["condor", self._environ().get("CONDOR_IDS", "").partition(".")[0]]
        found = {0, os.geteuid()}
        for name in filter(None, names):
            with contextlib.suppress(KeyError, ValueError):
                found.add(int(name) if name.isdecimal() else pwd.getpwnam(name).pw_uid)
        return found

    def is_run_by(self, process: Process) -> bool:
        """Return False if the process names another configuration, and does not use our state."""
        named = self._named_configuration(process.argv, process.environ)
        if not named:
            return True
        if named == CONDOR_WITHOUT_FILE:
            is_alike = named == self._named_configuration(self.argv, self._environ())
            return is_alike or self._has_state(process.open_files)
        theirs = [directory / named for directory in process.directories]
        if not Path(named).is_absolute() and not any(map(os.path.exists, theirs)):
            return True  # It has left the directory in which that name had a meaning.
        if _real(theirs) & _real(self._configurations()):
            return True
        return self._has_state([*process.open_files, *self._states_in(theirs)])

    def _environ(self) -> dict[str, str]:
        return {**os.environ, **dict(self._spec.environment)}

    def _named_configuration(self, argv: Sequence[str], environ: Mapping[str, str]) -> str:
        """Return the file or directory that an option or a variable names, or "" if none does."""
        if self.name == "slurmctld":
            return dict(slurmctld_options(argv)).get("f") or environ.get("SLURM_CONF", "")
        if self.name.startswith("condor_"):
            given = [value for option, value in pairwise(argv) if option in {"-c", "-config"}]
            return given[-1] if given else environ.get("CONDOR_CONFIG", "")
        if self.name == "pbs_server":
            pairs = pairwise([*argv, ""])
            given = [word[2:] or value for word, value in pairs if word.startswith("-d")]
            return given[-1] if given else ""
        return ""

    def _configurations(self) -> list[Path]:
        """Return our configuration. If we name none, return all places where it usually is."""
        if named := self._named_configuration(self.argv, self._environ()):
            return [Path(named)]
        beside = Path(self.argv[0]).parent.parent / "etc"
        if self.name == "slurmctld":
            return [*PACKAGED_CONFS, beside / "slurm.conf"]
        if self.name == "pbs_server":
            return [TORQUE_HOME]
        return [*CONDOR_CONFIGS, beside / "condor_config"]

    def _has_state(self, paths: Sequence[Path]) -> bool:
        """Return whether one of these paths belongs to this pool's state."""
        ours = _real([*self._state, *self._states_in(self._configurations())])
        return any(path.is_relative_to(root) for path in paths for root in ours)

    def _states_in(self, configurations: Sequence[Path]) -> set[Path]:
        """Return where these configurations put the state, as far as no program must be asked."""
        if self.name == "slurmctld":
            named = self._slurm_values(configurations, "statesavelocation")
            return _real([Path(text) for text in named if text.startswith("/")])
        if self.name == "pbs_server":
            return _real([home / "server_priv" for home in configurations])
        return set()

    @staticmethod
    def _slurm_values(confs: Sequence[Path], key: str) -> Iterator[str]:
        for conf in confs:
            with contextlib.suppress(OSError, ValueError, KeyError):
                yield dict(slurm_settings(conf))[key]


def _real(paths: Sequence[Path]) -> set[Path]:
    return {Path(os.path.realpath(path)) for path in paths}
