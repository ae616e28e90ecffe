"""Decides whether a process is this pool's scheduler, or another instance of the same program.

A user's personal HTCondor on a login node, or the slurmctld of another cluster, is not a second
scheduler of this pool. In doubt, a process of root or of the scheduler's user is taken for this
pool's scheduler.

The methods here read files and look up users, so do not call them on the event loop.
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
class SchedulerProcess:
    """A running process of the scheduler's program, as /proc shows it."""

    argv: tuple[str, ...]
    environ: Mapping[str, str]
    # The process may have been started in any of these directories.
    directories: tuple[Path, ...]
    open_files: tuple[Path, ...]


class PoolScheduler:
    """Recognises the processes that use this pool's configuration or state."""

    def __init__(self, spec: ControlleeSpec, state: Sequence[Path]) -> None:
        """`spec.argv` must not be empty. `state` has the paths of STATE_FILE, and may be empty."""
        self._program = program_of(spec)
        self.argv = self._program.argv
        self.name = Path(self.argv[0]).name
        self._state = state

    def users(self) -> set[int]:
        """Return the uids under which this pool's scheduler may run."""
        found = {0, os.geteuid()}
        for name in filter(None, (self._program.spec.user, *self._program.own_users())):
            with contextlib.suppress(KeyError, ValueError):
                found.add(int(name) if name.isdecimal() else pwd.getpwnam(name).pw_uid)
        return found

    def is_run_by(self, process: SchedulerProcess) -> bool:
        """Return whether this process is this pool's scheduler.

        The answer is False only for a process that names another configuration or instance, and
        also does not use this pool's state.

        A schedd is the exception, because several schedds may share a configuration. If STATE_FILE
        is set, a schedd is this pool's only if it has a file of the state open.
        """
        program = self._program
        is_other = program.instance_name(process.argv) != program.instance_name(self.argv)
        if is_other or (program.is_known_by_state and self._state):
            return self._has_state(process.open_files)
        named = program.named_configuration(process.argv, process.environ)
        if not named:
            return True
        if named == program.no_configuration:
            is_alike = named == program.named_configuration(self.argv, program.environ)
            return is_alike or self._has_state(process.open_files)
        theirs = [directory / named for directory in process.directories]
        if not Path(named).is_absolute() and not any(map(os.path.exists, theirs)):
            # The process has left the directory to which its relative path refers.
            return True
        if _real(theirs) & _real(program.configurations()):
            return True
        return self._has_state([*process.open_files, *self._states_in(theirs)])

    def _has_state(self, paths: Sequence[Path]) -> bool:
        """Return whether one of these paths lies in this pool's state."""
        ours = _real([*self._state, *self._states_in(self._program.configurations())])
        return any(path.is_relative_to(root) for path in paths for root in ours)

    def _states_in(self, configurations: Sequence[Path]) -> set[Path]:
        return _real([path for one in configurations for path in self._program.states_in(one)])


def _real(paths: Sequence[Path]) -> set[Path]:
    return {Path(os.path.realpath(path)) for path in paths}
