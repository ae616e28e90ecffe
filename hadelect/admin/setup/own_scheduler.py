"""Stops and starts the scheduler's own service and hadelect's units on this machine.

The "own" scheduler is the one that its own service runs, without hadelect.
"""

import contextlib
import os
import shlex
import shutil
import stat
import subprocess
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

from hadelect.config.daemon_advice import SYSTEMD_RUNS
from hadelect.config.model import Config
from hadelect.core.frozen import replace
from hadelect.core.texts.pool_name import HAD_UNIT, REPLICATION_UNIT
from hadelect.had.foreign import find_foreign, interpreter_of, scheduler_of, separate_schedulers
from hadelect.had.own_unit_check import startable_units
from hadelect.schedulers.machine import listening_ports, run_tool
from hadelect.schedulers.own_unit import OwnUnit, blocked_units
from hadelect.schedulers.recipe import SYSTEM_PATH, CheckCommand, Pool, Recipe, SetupError
from hadelect.schedulers.table import recipe_for, usual_unit
from hadelect.schedulers.unit_files import UnitFiles
from hadelect.system.paths import is_dir
from hadelect.system.waiting import wait_until

POLL_SECONDS = 0.2
ANSWER_SECONDS = 10.0
END_SECONDS = 180.0  # A scheduler with a long queue needs minutes to save it.
START_SECONDS = 150.0  # condor_had takes up to two minutes to start its negotiator.
IDLE = ("inactive", "failed")  # In these states, systemd starts nothing of a unit.
# Makes sure that a change of a unit is still there after a power cut.
FLUSH = "sync -f /etc"


class OwnScheduler:
    """Switches this machine between the scheduler's own service and hadelect's units.

    A method that returns shell commands does not run them. `run` runs them.
    """

    def __init__(self, config: Config, unit: str, say: Callable[[str], None]) -> None:
        """Find the commands that stop and start the scheduler's own service.

        `unit` replaces the usual name of the scheduler's own unit, unless it is "". `say` gets each
        command just before the command runs. Raises SetupError.
        """
        self._config, self._say = config, say
        self._spec = scheduler_of(config)
        self.pool = Pool(
            config.members,
            config.witnesses,
            config.service_address,
            config.state_paths,
            config.replication is not None,
            self._spec,
            config.collector_addresses,
        )
        self.recipe = self._recipe()
        self.is_unit_named = bool(unit)
        self._blocked = blocked_units(UnitFiles())
        if unit:
            self.recipe.unit = OwnUnit(unit).short_name
        elif len(self._blocked) == 1:
            self.recipe.unit = self._blocked[0].short_name

    @property
    def unit(self) -> OwnUnit | None:
        """The scheduler's own unit, as its files are at this moment."""
        return OwnUnit(self.recipe.unit) if self.recipe.unit else None

    def other_units(self) -> list[OwnUnit]:
        """Return the further units that could start the scheduler, which --unit has not named."""
        known = self.unit.name if self.unit else ""
        return [one for one in startable_units(self._config, UnitFiles()) if one.name != known]

    def _recipe(self) -> Recipe:
        """Return the `Recipe` that has the commands to stop and start the scheduler's own service.

        On a witness, the result only names the scheduler's unit, which must be off there, too. It
        names no unit if the witness has none, or if that unit runs the scheduler of another
        cluster.
        """
        if not self._config.witness:
            return recipe_for(self._spec)
        recipe = Recipe("", replace(self._spec, argv=()))
        if name := usual_unit(self._spec):
            unit, startable = OwnUnit(name), startable_units(self._config, UnitFiles())
            is_ours = not unit.can_start or name in (one.name for one in startable)
            if unit.exists and is_ours and (self.pid() or not _systemctl("is-active", name)):
                recipe.unit = unit.short_name
        return recipe

    # --- What runs on this machine ---

    def pid(self) -> int:
        """Return the pid of this pool's scheduler if it runs here without hadelect, or else 0."""
        pid = find_foreign(self._spec, self.pool.state, supervisor=0)[1]
        if pid or not (self._spec.argv and interpreter_of(self._spec.argv[0])):
            return pid
        # After a script's `exec`, only its unit still knows that the process is the scheduler.
        units = startable_units(self._config, UnitFiles())
        return max((_main_pid(one.name) for one in units), default=0)

    def state_changed(self) -> int:
        """Return when the state last changed, in seconds since 1970, or 0 if there is no state."""
        return state_changed(self.pool)

    def state_size(self) -> tuple[int, int]:
        """Return how many entries and how many bytes the state has."""
        sizes = [found.st_size * _has_content(found) for found in _stats_in(self.pool.state)]
        return len(sizes), sum(sizes)

    def require_named_unit(self) -> None:
        """Raise SetupError if --unit names a unit that this machine does not have."""
        if self.is_unit_named and (unit := self.unit) and not (unit.exists or unit.is_masked):
            raise SetupError(f"--unit: this machine has no {unit.name}; correct the name")

    def require_means_to_stop(self) -> None:
        """Raise SetupError if no stop command is known, or if that might leave a scheduler behind.

        The cut-over would otherwise find that out only when users have lost their scheduler.
        """
        unit = self.recipe.unit
        if len(pids := separate_schedulers(self._spec, self.pool.state)) > 1:
            raise SetupError(
                "several schedulers with this pool's configuration or state run here, with the"
                f" pids {', '.join(map(str, pids))}. Stop all but one, and repeat this command"
            )
        if not self.recipe.stop(self.pool) or (unit and not _systemctl("is-active", unit)):
            owner = f"the unit {unit} does not run it" if unit else "its unit is not known"
            raise SetupError(
                f"the scheduler runs here with pid {self.pid()}, but {owner}. Name its unit with"
                " --unit. Or stop it yourself, keep it from starting again, and repeat this command"
            )

    def require_idle_unit(self) -> None:
        """Raise SetupError if the scheduler's own systemd unit is active.

        Call this only if no process of this pool's scheduler was found. An active unit then runs
        another program or configuration than hadelect.conf names, and `activate` must not stop it.
        """
        if (unit := self.recipe.unit) and _systemctl("is-active", unit):
            raise SetupError(
                f"the unit {unit} is active, but its program, its user or its configuration is not"
                " the one that hadelect.conf names. Correct hadelect.conf. Stop that unit yourself"
                " only if you want this difference"
            )

    def require_unit_to_go_back_to(self) -> None:
        """Raise SetupError if the unit is missing, or starts another installation."""
        if (unit := self.unit) is None:
            if names := " and ".join(one.name for one in self._blocked):
                raise SetupError(f"{names} are blocked; name the scheduler's unit with --unit")
            return
        ours = Path(self.recipe.program)
        theirs = Path(*UnitFiles().command_of(unit.name)[:1])
        is_other = theirs.is_absolute() and theirs.name == ours.name
        if not unit.exists:
            problem, remedy = f"{unit.name} has no file here", "Check the unit's name and its file"
        elif is_other and theirs.resolve() != ours.resolve():
            problem = f"{unit.name} starts {theirs}, but hadelect runs {ours}"
            remedy = f"Write {ours} into the unit's ExecStart=, run `systemctl daemon-reload`"
        else:
            return
        raise SetupError(f"{problem}, so nothing was changed. {remedy}, and repeat this command")

    # --- The commands ---

    @property
    def units(self) -> list[str]:
        return [str(HAD_UNIT), *[str(REPLICATION_UNIT)] * self.pool.replicates]

    def stop(self) -> list[str]:
        """Return the commands that stop the scheduler's own service.

        A blocked unit refuses a stop, so its drop-in is first written anew without that refusal.
        """
        unit = self.unit
        return [*(unit.block() if unit and unit.refuses_stop else ()), *self.recipe.stop(self.pool)]

    def takeover(self) -> list[str]:
        """Return the commands that keep the scheduler from starting without hadelect."""
        commands = [*unit.block_and_stop(), *unit.disable()] if (unit := self.unit) else []
        return [*commands, *self.recipe.takeover(self.pool), FLUSH]

    def block_again(self) -> list[str]:
        """Return the commands that block, stop and disable the unit, or [] if none is needed.

        An active unit is left alone, because it runs something else than this pool's scheduler.
        """
        if (unit := self.unit) is None or _systemctl("is-active", unit.name):
            return []
        is_guarded = unit.is_masked or not unit.exists or (unit.is_blocked and unit.refuses_stop)
        is_done = is_guarded and _is_idle(unit.name)
        commands = [*([] if is_done else unit.block_and_stop()), *unit.disable()]
        return [*commands, FLUSH] if commands else []

    def handback(self) -> list[str]:
        """Return the commands that start the scheduler's own service, or [] if none are known."""
        commands = self.recipe.handback(self.pool)
        if unit := self.unit:
            commands = [*unit.unblock(), *commands]
        return [*commands, FLUSH] if commands else []

    def start_hadelect(self) -> list[str]:
        """Return the commands that enable and start hadelect's units, or [] if none are needed."""
        units = self.units
        if all(_systemctl(verb, one) for one in units for verb in ("is-active", "is-enabled")):
            return []
        return [f"systemctl enable --now {shlex.join(reversed(units))}", FLUSH]

    def start_replication(self) -> list[str]:
        """Return the commands that start the replication daemon, but not at the next boot."""
        return [f"systemctl start {REPLICATION_UNIT}"]

    def stop_replication(self) -> list[str]:
        """Return the commands that stop the replication daemon, also between two restarts."""
        unit = str(REPLICATION_UNIT)
        return [] if _is_idle(unit) else [f"systemctl stop {unit}"]

    def stop_hadelect(self) -> list[str]:
        """Return the commands that stop and disable hadelect's units, or [] if none are needed.

        HAD stops first, because a leader needs its replication daemon to copy the last changes.
        """
        on = (
            one
            for one in self.units
            if _systemctl("is-active", one) or _systemctl("is-enabled", one)
        )
        commands = [f"systemctl disable --now {one}" for one in on]
        return [*commands, FLUSH] if commands else []

    # --- Acting ---

    def run(self, commands: Iterable[str]) -> None:
        """Run these shell commands in order. Raises SetupError at the first one that fails.

        Each command has its own session, so that a signal from the terminal does not reach it.
        """
        environ = self.recipe.environ
        # Use only the system's PATH, because the scheduler's user may own the scheduler's programs
        # and libraries.
        if self._spec.user:
            environ = {**os.environ, "PATH": f"{SYSTEM_PATH}:/sbin:/bin"}
        for command in commands:
            if not isinstance(command, CheckCommand):
                self._say(f"+ {command}")
            done = subprocess.run(
                ("/bin/sh", "-ec", command),
                env=environ,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                text=True,
                errors="replace",
                start_new_session=True,
                check=False,
            )
            if done.returncode != 0:
                said = done.stdout.strip()[-2000:] or f"exit code {done.returncode}"
                failed = "" if isinstance(command, CheckCommand) else f"`{command}` has failed:\n"
                raise SetupError(failed + said)

    def wait_for_end(self) -> None:
        """Wait until the own scheduler has exited. Raises SetupError after END_SECONDS."""
        if not wait_until(lambda: not self.pid(), END_SECONDS, POLL_SECONDS):
            raise SetupError(f"the scheduler still runs with pid {self.pid()}; see its log")

    def wait_for_ports(self) -> None:
        """Wait until the scheduler's own failover daemons have released hadelect's ports.

        No error is raised if the ports stay in use, because HAD reports that when it starts.
        """
        copies = self._config.replication
        ours = {self._config.me.port, *([copies.me.port] if copies else [])}
        seconds = END_SECONDS if self.recipe.may_have_our_ports else 0
        wait_until(lambda: not ours & listening_ports(), seconds, POLL_SECONDS)

    def wait_for_start(self) -> None:
        """Wait until the own scheduler runs. Raises SetupError after START_SECONDS."""
        if not wait_until(self.pid, START_SECONDS, POLL_SECONDS):
            raise SetupError("the scheduler's own service has not started it; see its log")


def has_systemd() -> bool:
    """Return whether systemd runs here. A container often has systemctl, but no systemd."""
    return is_dir(SYSTEMD_RUNS) and bool(shutil.which("systemctl"))


def state_changed(pool: Pool) -> int:
    """Return when a file of the state last changed here, or 0 if there is no state."""
    files = filter(_has_content, _stats_in(pool.state))
    return int(max((max(1, found.st_mtime) for found in files), default=0))


def unit_of(pid: int, program: str) -> str:
    """Return the service that has started `program` as its main process `pid`, or ""."""
    units = UnitFiles().services_that_start(program)
    return next((unit for unit in units if _main_pid(unit) == pid), "")


def _is_idle(unit: str) -> bool:
    return run_tool(("systemctl", "is-active", unit), ANSWER_SECONDS).output.strip() in IDLE


def _main_pid(unit: str) -> int:
    asked = ("systemctl", "show", "--property=MainPID", "--value", unit)
    answer = run_tool(asked, ANSWER_SECONDS).output.strip()
    return int(answer) if answer.isdecimal() else 0


def _systemctl(verb: str, unit: str) -> bool:
    """Return whether `systemctl VERB UNIT` exits with 0. Raises SetupError if it cannot be run."""
    try:
        done = subprocess.run(("systemctl", verb, unit), capture_output=True, check=False)
    except OSError as error:
        raise SetupError(f"this command needs systemd (systemctl: {error.strerror})") from error
    return done.returncode == 0


def _stats_in(roots: Iterable[Path]) -> Iterator[os.stat_result]:
    """Yield the stat() of these paths, and the lstat() of each readable entry below them."""
    waiting = [str(root) for root in roots]
    for root in waiting:
        with contextlib.suppress(OSError):
            yield Path(root).stat()
    while waiting:
        with contextlib.suppress(OSError), os.scandir(waiting.pop()) as entries:
            for entry in entries:
                try:
                    found = entry.stat(follow_symlinks=False)
                except OSError:
                    continue
                yield found
                if stat.S_ISDIR(found.st_mode):
                    waiting.append(entry.path)


def _has_content(found: os.stat_result) -> bool:
    return found.st_size > 0 and not stat.S_ISDIR(found.st_mode)
