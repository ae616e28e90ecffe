"""Tells this pool's scheduler from another instance of the same program.

A user's personal HTCondor on a login node, or the slurmctld of another cluster, is no second
scheduler of this pool. In doubt, a process of root or of the scheduler's user is taken for one.

This reads files and asks for users: do not call it on the event loop.
"""

import contextlib
import os
import pwd
from collections.abc import Mapping, Sequence
from pathlib import Path

from hadelect.config.model import ControlleeSpec
from hadelect.core.frozen import frozen_struct
from hadelect.schedulers.table import program_of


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
        self._program = program_of(spec)
        self.argv = self._program.argv
        self.name = Path(self.argv[0]).name
        self._state = state

    def users(self) -> set[int]:
        """Return the ids of the users that it is started as, or that it becomes by itself."""
        found = {0, os.geteuid()}
        for name in filter(None, (self._program.spec.user, *self._program.own_users())):
            with contextlib.suppress(KeyError, ValueError):
                found.add(int(name) if name.isdecimal() else pwd.getpwnam(name).pw_uid)
        return found

    def is_run_by(self, process: Process) -> bool:
        """Return False if the process names another configuration, and does not use our state."""
        program = self._program
        if program.is_known_by_state and self._state:
            return self._has_state(process.open_files)
        named = program.named_configuration(process.argv, process.environ)
        if not named:
            return True
        if named == program.no_configuration:
            is_alike = named == program.named_configuration(self.argv, program.environ)
            return is_alike or self._has_state(process.open_files)
        theirs = [directory / named for directory in process.directories]
        if not Path(named).is_absolute() and not any(map(os.path.exists, theirs)):
            return True  # It has left the directory in which that name had a meaning.
        if _real(theirs) & _real(program.configurations()):
            return True
        return self._has_state([*process.open_files, *self._states_in(theirs)])

    def _has_state(self, paths: Sequence[Path]) -> bool:
        """Return whether one of these paths belongs to this pool's state."""
        ours = _real([*self._state, *self._states_in(self._program.configurations())])
        return any(path.is_relative_to(root) for path in paths for root in ours)

    def _states_in(self, configurations: Sequence[Path]) -> set[Path]:
        return _real([path for one in configurations for path in self._program.states_in(one)])


def _real(paths: Sequence[Path]) -> set[Path]:
    return {Path(os.path.realpath(path)) for path in paths}
