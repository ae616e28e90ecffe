"""Tells `hadelect init`, `activate` and `deactivate` how to set up slurmctld and slurm.conf."""

import contextlib
import os
import shlex
from collections.abc import Iterator
from pathlib import Path

from hadelect.config.model import ControlleeSpec
from hadelect.schedulers.machine import find_tool
from hadelect.schedulers.recipe import (
    SYSTEM_PATH,
    Instruction,
    Pool,
    Recipe,
    SetupError,
    installed,
    quoted_list,
)
from hadelect.schedulers.slurm import conflicts, controllers, installation, state_directory
from hadelect.schedulers.slurm.conf import HOST_SETTINGS, ConfError, SlurmConf, slurmctld_options
from hadelect.schedulers.slurm.controllers import Controller, Ip, controllers_in, in_place_of
from hadelect.schedulers.slurm.releases import is_pinned, through_link
from hadelect.schedulers.slurm.sessions import sessions_at
from hadelect.system.manual import manual
from hadelect.system.paths import exists, is_dir

# `init` does not copy these options from slurmctld's unit. -D and -d choose the foreground or the
# background. -c and -i could discard jobs at each move.
OF_THE_UNIT, HARMFUL_OPTIONS = "Dd", "ci"
WAIT_FOR_SESSIONS = Instruction(
    "An srun, salloc or `sbatch --wait` that began before that change breaks when slurmctld first"
    " moves. Let these sessions end before a drill or a handover. This lists them on a login node:",
    ("ps -o user,lstart,args -C srun,salloc,sbatch",),
)


class SlurmRecipe(Recipe):
    pool, example = "slurm", "slurm"
    needs_address = True
    unit = "slurmctld"
    changes_user = True
    unit_options = ("-D", "-s", "--systemd")
    reopen_log = "pkill -x -USR2 slurmctld || true"
    needless_settings = (
        *("ConditionPathExists", "RuntimeDirectory", "RuntimeDirectoryMode"),
        "After=sssd.service",  # HAD's unit waits for nss-user-lookup.target.
    )
    read_by_init = (*installation.FOR_INIT, *map(str, installation.UNIT_FILES))

    def __init__(self, spec: ControlleeSpec | None = None) -> None:
        super().__init__(_program_of(spec), spec)
        self._default = installation.default_conf(self.program)
        self._unit = installation.unit_settings()
        self._unit_conf = Path("/", self._unit.named_conf or self._default)
        self._options, self._variables = (
            self._settings_of_spec(spec) if spec else self._settings_of_unit()
        )
        named = dict(self._options).get("f") or self._variables.get("SLURM_CONF")
        self._conf = conf = _read(Path(named or self._default).absolute())
        present = controllers_in(conf)
        names = [name for one in present for name in one.names]
        self.members = names if len(names) > 1 else []
        self.state = (state_directory.state_of(conf),)
        self.state_option = f"StateSaveLocation of {conf.file_of('statesavelocation')}"
        self.neighbours = state_directory.files_of_others(conf)
        if len(present) > 1:
            self.shared_because = f"{conf.path} has a backup controller"

    @property
    def former_unit(self) -> str:
        """Return "" if slurmctld.service belongs to another cluster on this machine."""
        with contextlib.suppress(SetupError):
            cluster = _read(self._unit_conf).values["clustername"]
            if self.unit == SlurmRecipe.unit and cluster != self._conf.values["clustername"]:
                return ""
        return self.unit

    # --- How hadelect starts slurmctld ---

    @staticmethod
    def _settings_of_spec(spec: ControlleeSpec) -> tuple[list[tuple[str, str]], dict[str, str]]:
        """Return the options and the variables that hadelect.conf gives to slurmctld.

        The variables of the administrator's shell are ignored, because HAD does not have them.
        """
        return list(slurmctld_options(spec.argv)), dict(spec.environment)

    def _settings_of_unit(self) -> tuple[list[tuple[str, str]], dict[str, str]]:
        """Return the options and the variables for slurmctld that `init` writes into hadelect.conf.

        SLURM_CONF and PATH are set only if Slurm is not at its usual paths. If SLURM_CONF in the
        administrator's shell names another file than the unit does, the shell's file is used,
        without the unit's options.
        """
        asked = os.environ.get("SLURM_CONF")
        if asked and not _is_same(Path(asked), self._unit_conf):
            options, conf = [], Path(asked).absolute()
        else:
            dropped = OF_THE_UNIT + HARMFUL_OPTIONS
            options = [one for one in self._unit.options if one[0] not in dropped]
            conf = Path("/", dict(self._unit.variables).get("SLURM_CONF") or self._default)
        is_usual = conf == self._default and installation.is_packaged(self.program)
        variables = {} if is_usual else {"SLURM_CONF": str(conf)}
        tools = filter(None, (find_tool(name, self.program) for name in ("squeue", "scontrol")))
        homes = (Path(tool).absolute().parent for tool in tools)
        usual = SYSTEM_PATH.split(":")
        if home := next((one for one in homes if str(one.resolve()) not in usual), None):
            variables["PATH"] = f"{home}:{SYSTEM_PATH}:/sbin:/bin"
        return options, variables

    def lines(self) -> str:
        words = [word for letter, value in self._options for word in (f"-{letter}", value) if word]
        variables = [f"{name}={value}" for name, value in self._variables.items()]
        more = f"SLURMCTLD_ARGS = {quoted_list(words, ' ')}\n" if words else ""
        more += f"SLURMCTLD_ENVIRONMENT = {quoted_list(variables, ';')}\n" if variables else ""
        return f"""\
# hadelect checks that users are served, and repairs Slurm's state after a crash.
HAD_SCHEDULER  = slurm
# No -D: in the background, slurmctld survives a `scontrol reconfigure` that finds a mistake.
HAD_CONTROLLEE = SLURMCTLD
SLURMCTLD      = {self.program.replace("$", "$(DOLLAR)")}
{more}SLURMCTLD_STOP_TIMEOUT = 60
SLURMCTLD_START_GRACE  = 120
"""

    def takeover(self, pool: Pool) -> list[str]:
        is_missing = pool.replicates and not is_dir(pool.state[0])
        return [state_directory.make_directory(self._conf, pool.state[0])] if is_missing else []

    # --- Steps for `init` and `activate` ---

    def state_move(self, pool: Pool) -> list[str]:
        return state_directory.how_to_move(self._conf) if pool.state == self.state else []

    def preparations(self, pool: Pool) -> list[Instruction]:
        conf, ip = self._conf, _ip_of(pool)
        advice = [*conflicts.doubtful_settings(conf), *self._advice_on_unit_settings()]
        steps = [
            *self._chosen_path(),
            *(Instruction(f"Advice: {text}.") for text in advice),
            *self.required_changes(pool),
        ]
        if ip is not None and self._names_the_pool(ip):
            steps += self._edit(self._missing_names(pool, ip))
        return steps

    def _chosen_path(self) -> Iterator[Instruction]:
        text = f"Check that hadelect shall start {self.program}."
        if is_pinned(self.program):
            text += (
                " This path has no link. If you upgrade Slurm by switching a link, write that link"
                " into SLURMCTLD and SLURMCTLD_ENVIRONMENT in hadelect.conf on every member."
            )
        if not installation.is_packaged(self.program):
            yield Instruction(text)

    def required_changes(self, pool: Pool) -> list[Instruction]:
        """A short MessageTimeout or UnkillableStepTimeout alone requires no change."""
        conf, ip = self._conf, _ip_of(pool)
        steps = list(conflicts.missing_prerequisites(conf, self.environ))
        steps += conflicts.parse_errors(conf, self.program, self.environ, self.user)
        if ip is None:
            return [*steps, *self._without_address(pool)]
        steps += conflicts.required_edits(conf, ip)
        if not self._names_the_pool(ip):
            steps += self._old_controllers(pool)
            # `_edit` also adds longer timeouts, so that the administrator edits the file only once.
            steps += self._edit(controllers.moving_controller(conf, pool.members, ip))
        return steps

    def clients(self, pool: Pool) -> list[Instruction]:
        conf, ip = self._conf, _ip_of(pool)
        if ip is None:
            return []
        if self._names_the_pool(ip):
            timeouts = (one for name in conflicts.TIMEOUTS for one in conf.lines(name)[-1:])
            lines = [str(controllers_in(conf)[0]), *(f"{one.name}={one.value}" for one in timeouts)]
        else:
            moving = controllers.moving_controller(conf, pool.members, ip)
            lines = [str(moving), *conflicts.timeout_lines(conf)]
        text = (
            f"When hadelect runs slurmctld, make the same changes to {_files_with(conf, lines)} on"
            " every other machine, also on a witness, and restart slurmd. It then has these lines:"
        )
        return [*self._on_clients(str(ip), text, lines), WAIT_FOR_SESSIONS]

    def sessions(self, pool: Pool) -> list[str]:
        here = controllers.own_controller(pool.members)
        return sessions_at(here, self._conf, self.program, self.environ, self.user)

    def _names_the_pool(self, ip: Ip) -> bool:
        """Return whether slurm.conf has only one controller, with this host and this address."""
        is_primary = controllers.is_primary_here(controllers_in(self._conf))
        return is_primary and controllers.has_only_address(self._conf, ip)

    def _missing_names(self, pool: Pool, ip: Ip) -> Controller | None:
        """Return a SlurmctldHost line for all head nodes, or None if the present line has them."""
        (present,) = controllers_in(self._conf)
        is_short = len(present.names) < len(pool.members) and present.names != ("localhost",)
        if is_short or controllers.UNKNOWN_NAME in str(present):
            return controllers.moving_controller(self._conf, pool.members, ip)
        return None

    def _edit(self, controller: Controller | None) -> list[Instruction]:
        """Return one step for each file of Slurm's configuration that needs new lines.

        The lines are `controller`, and a longer value for each timeout that is too short for a
        failover.
        """
        conf = self._conf
        lines = [*([str(controller)] if controller else []), *conflicts.timeout_lines(conf)]
        steps = []
        for file, some in conflicts.by_file(conf, lines).items():
            names = (name for line in some for name in conflicts.names_replaced_by(line))
            text = f"On every head node, put this into {file}{in_place_of(conf, *names)}."
            if controller and str(controller) in some:
                text += f" {_about_the_names(controller)}. The slurmctld that runs does not notice"
                text += " it. Commands that read this file work only while hadelect runs slurmctld."
            steps.append(Instruction(text, tuple(some)))
        return steps

    def _without_address(self, pool: Pool) -> list[Instruction]:
        """Return the step that makes this machine the primary controller, or [] if it is already.

        Without a service address, each head node needs a slurm.conf that names only that head node.
        """
        if controllers.is_primary_here(controllers_in(self._conf)):
            return []
        text = (
            "This pool has no service address, so slurmctld needs a file that names only its own"
            f" machine: see {manual('admin/slurm.md', 'Head nodes in different networks')}."
            f" That file has this line{in_place_of(self._conf, *HOST_SETTINGS)}:"
        )
        return [Instruction(text, (str(controllers.own_controller(pool.members)),))]

    def _old_controllers(self, pool: Pool) -> Iterator[Instruction]:
        """Yield a step that stops slurmctld on each controller that is not a head node.

        The administrator must stop it and fetch its state by hand, because `activate` reaches only
        members, and finds no state on a witness.
        """
        primary = controllers_in(self._conf)[:1]
        for one in controllers.controllers_outside_pool(self._conf, pool.members, _ip_of(pool)):
            name = one.names[0]
            host = f"[{one.address}]" if ":" in one.address else one.address
            text = (
                f"slurm.conf names {name} as a controller, and that is not known as a head node."
                " Skip this step if it is one, or if hadelect runs slurmctld already. Otherwise"
                " stop its slurmctld for ever, just before the cut-over"
            )
            commands = [shlex.join(["ssh", one.address, "systemctl disable --now slurmctld"])]
            if pool.replicates and [one] == primary:
                text += ". Then fetch its state, on the one head node that is activated last"
                state = self.state[0]
                commands.append(state_directory.make_directory(self._conf, state))
                commands.append(shlex.join(["rsync", "-a", f"{host}:{state}/", f"{state}/"]))
            yield Instruction(f"{text}:", tuple(commands))

    def _advice_on_unit_settings(self) -> Iterator[str]:
        """Yield advice about the options and variables of slurmctld's unit that `init` leaves out.

        The variables are not copied, because one may contain a secret, and every user may read
        hadelect.conf.
        """
        unit = self._unit
        if not _is_same(self._conf.path, self._unit_conf):
            return
        for letter in (letter for letter, _ in unit.options if letter in HARMFUL_OPTIONS):
            yield f"hadelect leaves out -{letter} of {unit.source}, because a move could lose jobs"
        if names := [name for name, _ in unit.variables if name not in self._variables]:
            yield (
                f"hadelect does not read {unit.source}; if slurmctld needs {', '.join(names)}, add"
                " that to SLURMCTLD_ENVIRONMENT in hadelect.conf"
            )

    def _on_clients(self, server: str, text: str, lines: list[str]) -> list[Instruction]:
        """Return the step `text` for machines with a slurm.conf, and one for configless ones."""
        if not conflicts.is_configless(self._conf):
            return [Instruction(text, tuple(lines))]
        fetch = f"From now on, {conflicts.configless_advice(self._conf, server)}. Restart them."
        return [
            Instruction(fetch),
            Instruction(f"Skip this step on configless machines. {text}", tuple(lines)),
        ]

    # --- Steps for `deactivate` ---

    def _conf_without_pool(self) -> SlurmConf:
        """Return the slurm.conf that slurmctld reads under its own unit. Raises SetupError.

        Under hadelect, SLURMCTLD_ARGS may name another file with -f.
        """
        is_only_ours = "f" in dict(self._options) and self.unit == SlurmRecipe.unit
        if is_only_ours and exists(self._unit_conf):
            other = _read(self._unit_conf)
            if other.values["clustername"] == self._conf.values["clustername"]:
                return other
        return self._conf

    def required_changes_without_pool(self, pool: Pool) -> list[Instruction]:
        conf, ip = self._conf_without_pool(), _ip_of(pool)
        steps = []
        named = conf.values.get("slurmctldaddr")
        adds_it = "slurmctldprimaryonprog" in conf.values
        if named and not adds_it and not controllers.is_reached_here(named, pool.members, ip):
            because = "it sends Slurm's commands to another address than this machine's"
            steps.append(conflicts.removal_step(conf.lines("slurmctldaddr"), because))
        if state_directory.state_of(conf) != self.state[0]:
            name = "statesavelocation"
            text = f"In {conf.file_of(name)}, write this line{in_place_of(conf, name)}:"
            steps.append(Instruction(text, (f"StateSaveLocation={self.state[0]}",)))
        if not self._names_this_machine(conf, pool):
            file = conf.file_of(*HOST_SETTINGS)
            text = f"In {file}, write this line{in_place_of(conf, *HOST_SETTINGS)}."
            if not pool.replicates:
                text += " Lines for Slurm's own backup controllers may follow it."
            text += " Machines that share this file follow this head node from then on."
            steps.append(Instruction(text, (str(controllers.own_controller(pool.members)),)))
        return steps

    @staticmethod
    def _names_this_machine(conf: SlurmConf, pool: Pool) -> bool:
        """Return whether `conf` lets slurmctld run on this machine without hadelect.

        If the pool replicates, `conf` must name no backup controller, because that controller would
        start on its own old copy of the state.
        """
        present, ip = controllers_in(conf), _ip_of(pool)
        return (
            controllers.is_primary_here(present)
            and controllers.is_reached_here(present[0].address, pool.members, ip)
            and not (pool.replicates and present[1:])
            and not any(ip in controllers.ips_of(one.address) for one in present[1:])
        )

    def clients_without_pool(self, pool: Pool) -> list[Instruction]:
        conf = self._conf_without_pool()
        present = controllers_in(conf)
        if not self._names_this_machine(conf, pool) or present[0].names == ("localhost",):
            present = [controllers.own_controller(pool.members)]
        lines = list(map(str, present))
        text = (
            f"Make the same changes to {_files_with(conf, lines)} on every other machine, and"
            " restart slurmd. Only these lines may then name a controller:"
        )
        return self._on_clients(present[0].address, text, lines)


def _files_with(conf: SlurmConf, lines: list[str]) -> str:
    files = conflicts.by_file(conf, lines)
    return " and ".join(file.name if file == conf.path else str(file) for file in files)


def _about_the_names(controller: Controller) -> str:
    if controllers.UNKNOWN_NAME in str(controller):
        return f"Write the `hostname -s` of that machine for each {controllers.UNKNOWN_NAME}…"
    return "Write each host as `hostname -s` prints it there"


def _program_of(spec: ControlleeSpec | None) -> str:
    """Return the path of slurmctld. Raises SetupError if it is not installed.

    If hadelect.conf names a path, only that path is accepted, because HAD would start no other
    slurmctld of this machine.
    """
    if spec is None:
        return _installed_slurmctld()
    if not os.access(spec.argv[0], os.X_OK):
        raise SetupError(f"{spec.argv[0]} is not installed here; install Slurm in that place")
    return spec.argv[0]


def _installed_slurmctld() -> str:
    """Return the slurmctld of the administrator's PATH, or else that of the unit.

    Either may name one release, as after `module load`. So a path through a link is preferred.
    """
    of_unit = installation.program_of_unit()
    try:
        found = installed("slurmctld")
    except SetupError:
        if not of_unit:
            raise
        found = of_unit
    is_same = of_unit and _is_same(Path(of_unit), Path(found))
    return through_link([of_unit, found] if is_same else [found])


def _read(path: Path) -> SlurmConf:
    """Return the slurm.conf at `path`. Raises SetupError if it cannot be read or has a mistake."""
    try:
        conf = SlurmConf(path)
    except ConfError as error:
        raise SetupError(str(error)) from None
    if conf.mistake:
        raise SetupError(conf.mistake)
    return conf


def _ip_of(pool: Pool) -> Ip | None:
    return pool.address.interface.ip if pool.address else None


def _is_same(one: Path, other: Path) -> bool:
    return os.path.realpath(one) == os.path.realpath(other)
