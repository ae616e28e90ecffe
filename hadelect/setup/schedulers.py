"""What `hadelect init` knows of each scheduler: what its own configuration says, its lines of
hadelect.conf, and what its administrator must change. These files are only read.

The lines are those of the examples in deploy/; a test compares them.
"""

import os
import re
import shlex
import shutil
from pathlib import Path

from hadelect.config import parser, values
from hadelect.config.errors import ConfigError, Refused
from hadelect.config.own_entry import resolve_within_limit, this_host
from hadelect.config.scheduler_state import (
    DEFAULT_STATE,
    PACKAGED_CONFS,
    slurm_settings,
    slurmd_spool_in,
)
from hadelect.config.schema import builtins
from hadelect.config.values import Settings
from hadelect.setup import SetupError
from hadelect.setup.layout import deploy
from hadelect.setup.pool import Pool, Step

SYSTEM_PATH = "/usr/sbin:/usr/local/sbin:/usr/bin:/usr/local/bin"


class Scheduler:
    """Any program. The subclasses know more."""

    pool = "hadelect"  # HAD_POOL.
    example = ""  # Its directory in deploy/.
    needs_address = False
    state_option = "--state"  # This is where the administrator names another place for the state.
    slurmd_spool: Path | None = None

    def __init__(self, program: str, arguments: str = "") -> None:
        self.program = program
        self._arguments = arguments
        self.members: list[str] = []  # HOST or HOST:PORT, if its configuration names several.
        self.state: tuple[Path, ...] = ()
        self.shared_because = ""  # Why its configuration suggests that the state is shared.

    def lines(self, guard: str) -> str:
        """`guard`: a command that must succeed before each start, or ""."""
        return f"""\
# It must stay in the foreground. A probe: SCHEDULER_CHECK = COMMAND.
HAD_CONTROLLEE = SCHEDULER
SCHEDULER      = {self.program}
SCHEDULER_ARGS = {self._arguments}
{_guard_lines(guard)}"""

    def preparations(self, pool: Pool) -> list[Step]:
        """Changes of its own files, before it is stopped."""
        return []

    def stops(self, pool: Pool) -> list[Step]:
        return [Step(f"On every member, stop {self.program} and disable its own service.")]


def _guard_lines(guard: str) -> str:
    return guard and f"HAD_PRE_START = {guard}\nHAD_POST_STOP = /bin/true\n"


def _installed(name: str) -> str:
    found = shutil.which(name, path=f"{os.environ.get('PATH', '')}:{SYSTEM_PATH}")
    if found is None:
        raise SetupError(f"{name} is not installed here; install it, or add its directory to PATH")
    return str(Path(found).parent.resolve() / name)


def _unit_is_off(unit: str) -> tuple[str]:
    return (f"systemctl disable --now {unit}; systemctl mask {unit}",)


class HTCondor(Scheduler):
    pool, example = "condor", "htcondor"
    CONF = "/etc/condor/condor_config"
    OURS = ("NEGOTIATOR", "HAD", "REPLICATION")

    def __init__(self) -> None:
        host, path = this_host(), Path(os.environ.get("CONDOR_CONFIG") or self.CONF)
        try:
            self._macros = parser.read(path, (), {}, builtins(host.name, host.addresses)).macros
        except ConfigError:
            text = f"{path} cannot be read; install HTCondor, or set CONDOR_CONFIG"
            raise SetupError(text) from None
        super().__init__(self._value("$(NEGOTIATOR)"))
        self._collectors = [_host_of(one) for one in self._list("COLLECTOR_HOST")]
        shared_port = f":{self._value('$(SHARED_PORT_PORT)')}"
        self.members = [
            _host_of(entry) if "?" in entry or entry.endswith(shared_port) else entry
            for entry in self._list("HAD_LIST")
        ] or (self._collectors if len(self._collectors) > 1 else [])
        self.state = (Path(self._value("$(ACCOUNTANT_DATABASE_FILE:$(SPOOL)/Accountantnew.log)")),)

    def _value(self, text: str) -> str:
        try:
            return self._macros.expand(text).strip()
        except Refused as refused:
            raise SetupError(f"HTCondor's {text}: {refused}; correct it") from refused

    def _list(self, name: str) -> list[str]:
        return [entry.strip("<>") for entry in values.entries(self._value(f"$({name})"))]

    def lines(self, guard: str) -> str:
        has_primary = self._value("$(HAD_USE_PRIMARY)").lower() in parser.TRUE
        return f"""\
# In the foreground. It becomes condor by itself.
NEGOTIATOR      = {self.program}
NEGOTIATOR_ARGS = -f
{"HAD_USE_PRIMARY = true" * has_primary}
{_guard_lines(guard)}"""

    def preparations(self, pool: Pool) -> list[Step]:
        ours = "/etc/condor/config.d/99-hadelect.config"
        commands = [f"cp {deploy()}/htcondor/99-hadelect.config {ours}"]
        named = map(str.upper, ("MASTER", "COLLECTOR", *self._list("DAEMON_LIST")))
        if len(stay := [name for name in dict.fromkeys(named) if name not in self.OURS]) > 2:
            commands.append(f"echo {shlex.quote('DAEMON_LIST = ' + ', '.join(stay))} >> {ours}")
        text = (
            "Take the negotiator from condor_master. Each member's init prints its own lines; here:"
        )
        steps = [Step(text, tuple(commands))]
        hosts = [entry.host for entry in pool.members]
        if not set(map(_short, hosts)) <= set(map(_short, self._collectors)):
            text = (
                "On every machine of the pool, write this line into a file of /etc/condor/config.d."
                " Run condor_reconfig on all but the members:"
            )
            steps.append(Step(text, (f"COLLECTOR_HOST = {', '.join(hosts)}",)))
        return steps

    def stops(self, pool: Pool) -> list[Step]:
        text = "On every member, last where the negotiator runs (never condor_restart):"
        stop = "condor_reconfig; while pgrep condor_negotiat >/dev/null; do sleep 1; done"
        return [Step(text, (stop,))]


def _host_of(entry: str) -> str:
    return re.sub(r"(:\d+)?(\?.*)?$", "", entry)


def _short(host: str) -> str:
    return host if values.is_literal(host) else host.lower().partition(".")[0]


class Slurm(Scheduler):
    pool, example = "slurm", "slurm"
    needs_address = True
    MESSAGE_TIMEOUT = 30  # Seconds: so long commands should wait for a slurmctld that moves.

    def __init__(self) -> None:
        super().__init__(_installed("slurmctld"))
        beside = Path(self.program).parents[1] / "etc/slurm.conf"
        usual = next(filter(Path.exists, (*PACKAGED_CONFS, beside)), PACKAGED_CONFS[0])
        self._conf = Path(os.environ.get("SLURM_CONF") or usual).absolute()
        self._is_usual = self._conf == usual
        try:
            settings = slurm_settings(self._conf)
        except (OSError, ValueError):
            text = f"{self._conf} or a file that it includes cannot be read; or set SLURM_CONF"
            raise SetupError(text) from None
        keys = ("slurmctldhost", "controlmachine", "backupcontroller")
        self._hosts = [value for key, value in settings if key in keys]
        names = [name for line in self._hosts for name in line.partition("(")[0].split(",")]
        self.members = names if len(names) > 1 else []
        self.state = (Path(dict(settings).get("statesavelocation", DEFAULT_STATE)),)
        self.state_option = f"StateSaveLocation of {self._conf}"
        self.slurmd_spool = slurmd_spool_in(dict(settings))
        if len(self._hosts) > 1:
            self.shared_because = f"{self._conf} has a backup controller"
        timeout = dict(settings).get("messagetimeout", "")
        self._timeout = int(timeout) if timeout.isdecimal() else 10

    def lines(self, guard: str) -> str:
        patience = max(self._timeout, self.MESSAGE_TIMEOUT) + 10
        conf = "" if self._is_usual else f"SLURMCTLD_ENVIRONMENT = SLURM_CONF={self._conf}\n"
        return f"""\
# No -D: in the background, slurmctld survives a `scontrol reconfigure` that finds a mistake.
HAD_CONTROLLEE = SLURMCTLD
SLURMCTLD      = {self.program}
{conf}SLURMCTLD_STOP_TIMEOUT = 60
SLURMCTLD_START_GRACE  = 120

# The probe waits longer than MessageTimeout of slurm.conf.
LIBEXEC = {deploy()}/slurm
SLURMCTLD_CHECK          = $(LIBEXEC)/slurmctld-answers $(HAD_STATE_DIR)/slurmctld-answered
SLURMCTLD_CHECK_INTERVAL = {patience}
SLURMCTLD_CHECK_TIMEOUT  = {patience}

# These complete a save that a crash has interrupted, and keep sbatch from failing during a stop.
HAD_PRE_START = $(LIBEXEC)/finish-save {self.state[0]} {guard}
HAD_PRE_STOP  = $(LIBEXEC)/refuse-connections $(HAD_SERVICE_ADDRESS)
HAD_POST_STOP = $(HAD_PRE_STOP)
"""

    def preparations(self, pool: Pool) -> list[Step]:
        if not pool.replicates or pool.state[0].is_dir():
            return []
        make = f"install -d -o slurm -g slurm -m 700 {pool.state[0]}"
        return [Step("On this machine, make StateSaveLocation for SlurmUser:", (make,))]

    def stops(self, pool: Pool) -> list[Step]:
        """slurm.conf comes after the stop: clients with the new one find no slurmctld yet."""
        steps = [Step("On every member, stop slurmctld; jobs run on:", _unit_is_off("slurmctld"))]
        names = ",".join(_short(entry.host) for entry in pool.members)
        lines = []
        if pool.address and not self._has_host_line(names, str(pool.address.interface.ip)):
            lines.append(f"SlurmctldHost={names}({pool.address.interface.ip})")
        if self._timeout < self.MESSAGE_TIMEOUT:
            lines.append(f"MessageTimeout={self.MESSAGE_TIMEOUT}")
        if lines:
            text = (
                f"On every machine of the cluster, put this into {self._conf}, then restart slurmd."
                " No other line may name a controller; hosts are as in `hostname -s`:"
            )
            steps.append(Step(text, tuple(lines)))
        return steps

    def _has_host_line(self, names: str, ip: str) -> bool:
        listed, _, address = " ".join(self._hosts).removesuffix(")").partition("(")
        return listed == names and (
            address == ip or ip in resolve_within_limit([address]).get(address, ())
        )


class Torque(Scheduler):
    pool, example = "pbs", "pbs"

    def __init__(self) -> None:
        super().__init__(_installed("pbs_server"))
        self._home = Path(os.environ.get("PBS_HOME") or "/var/spool/torque")
        try:
            self._servers = list(values.entries(parser.read_file(self._home / "server_name")))
        except (OSError, ValueError):
            raise SetupError(f"{self._home}/server_name cannot be read; or set PBS_HOME") from None
        self.members = list(map(_host_of, self._servers)) if len(self._servers) > 1 else []
        self.state = (self._home / "server_priv",)

    def lines(self, guard: str) -> str:
        return f"""\
# The wrapper stops it with `qterm -t quick`, so jobs run on. No --ha.
HAD_CONTROLLEE  = PBS_SERVER
PBS_SERVER      = {deploy()}/pbs/pbs-server
PBS_SERVER_ARGS = {self.program} -D -d {self._home}
PBS_SERVER_STOP_TIMEOUT = 60
PBS_SERVER_START_GRACE  = 120

# Only silence counts as a failure.
PBS_SERVER_CHECK          = "/bin/sh -c 'qstat -B localhost || exit 3'"
PBS_SERVER_CHECK_INTERVAL = 40
PBS_SERVER_CHECK_TIMEOUT  = 40
{_guard_lines(guard)}"""

    def preparations(self, pool: Pool) -> list[Step]:
        hosts = [entry.host for entry in pool.members]
        if set(map(_short, hosts)) <= set(map(_short, self.members)):
            return []
        text = f"On every machine of the cluster, put this into {self._home}/server_name:"
        return [Step(text, (",".join(hosts),))]

    def stops(self, pool: Pool) -> list[Step]:
        stop = ("qterm -t quick", *_unit_is_off("pbs_server"))
        return [Step("On every member, stop pbs_server; jobs run on:", stop)]


KNOWN: dict[str, type[HTCondor | Slurm | Torque]] = {
    "htcondor": HTCondor,
    "slurm": Slurm,
    "torque": Torque,
}
BY_PROGRAM = {"condor_negotiator": HTCondor, "slurmctld": Slurm, "pbs-server": Torque}


def scheduler_named(text: str) -> Scheduler:
    """One of KNOWN, or a program with its arguments. Raises SetupError."""
    program, _, arguments = text.strip().partition(" ")
    if known := KNOWN.get(program.lower()):
        return known()
    if not program.startswith("/"):
        raise SetupError(
            f"{text} is no scheduler: name {', '.join(KNOWN)}, or a program's full path"
        )
    if not (Path(program).is_file() and os.access(program, os.X_OK)):
        raise SetupError(f"{program} is no program; correct the path")
    return Scheduler(program, arguments.strip())


def scheduler_in(settings: Settings) -> Scheduler:
    """The one that this configuration runs. Raises SetupError."""
    program = settings.text(settings.controllee)
    known = BY_PROGRAM.get(Path(program).name)
    return known() if known else Scheduler(program)
