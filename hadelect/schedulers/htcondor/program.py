"""Answers questions about a daemon of HTCondor, from its options and with HTCondor's tools."""

import os
from collections.abc import Mapping, Sequence
from itertools import pairwise
from pathlib import Path

from hadelect.config.model import ActionSpec, Address, CheckSpec, Config, ControlleeSpec, PoolView
from hadelect.schedulers.htcondor import collectors, condor_had, defaults, machines
from hadelect.schedulers.htcondor.tools import Tools
from hadelect.schedulers.interface import ClusterFindings, Program, StatePlace, is_path
from hadelect.schedulers.machine import run_tool

NEGOTIATOR, SCHEDD = "condor_negotiator", "condor_schedd"
JOB_LOG = "job_queue.log"
USUAL_CONFIGS = (Path("/etc/condor/condor_config"), Path("/usr/local/etc/condor_config"))
ANSWER_SECONDS = 5.0


class CondorDaemon(Program):
    """The `Program` for the negotiator, and for HTCondor's other daemons except the schedd."""

    no_configuration = "ONLY_ENV"

    @staticmethod
    def is_called(name: str) -> bool:
        return name.startswith("condor_") and name != SCHEDD

    @staticmethod
    def foreground_option(name: str) -> str:
        return "-f" if name.startswith("condor_") else ""

    @staticmethod
    def advice_on_manager(start: str) -> str:
        harm = "each start of a standby's condor_master runs a second negotiator for a moment"
        return harm if "condor_on" in start and "negotiator" in start.lower() else ""

    @staticmethod
    def default_environment(spec: ControlleeSpec) -> dict[str, str]:
        """A script is taken for a daemon of HTCondor if HAD_CONTROLLEE is NEGOTIATOR."""
        started = Path(spec.argv[0]).name if spec.argv else ""
        is_daemon = spec.name.upper() == "NEGOTIATOR" or started.startswith("condor_")
        if not is_daemon or started == "condor_master":
            return {}
        own = defaults.FOR_NEGOTIATORS if started == NEGOTIATOR else {}
        return {defaults.FAMILY_SESSION: "False", **own}

    def built_in_probe(self) -> tuple[ActionSpec, CheckSpec] | None:
        probe = (defaults.NEGOTIATOR_PROBE, defaults.NEGOTIATOR_CHECKS)
        return probe if self.started == NEGOTIATOR else None

    @property
    def asks_a_tool(self) -> bool:
        return self.started == NEGOTIATOR

    def state_place(self) -> StatePlace | None:
        return _of_negotiator(self.spec, self.environ) if self.started == NEGOTIATOR else None

    @property
    def remedy_if_foreign(self) -> str:
        """Do not advise to disable HTCondor's own service, because it also runs the collector."""
        daemon = self.started.removeprefix("condor_").upper()
        if daemon == "MASTER":
            return super().remedy_if_foreign
        return (
            f"take {daemon} out of DAEMON_LIST there (`condor_config_val -verbose DAEMON_LIST`"
            " names the file), and run `condor_reconfig`; or stop it"
        )

    def own_users(self) -> list[str]:
        return ["condor", self.environ.get("CONDOR_IDS", "").partition(".")[0]]

    def named_configuration(self, argv: Sequence[str], environ: Mapping[str, str]) -> str:
        given = [value for option, value in pairwise(argv) if option in {"-c", "-config"}]
        return given[-1] if given else environ.get("CONDOR_CONFIG", "")

    def instance_name(self, argv: Sequence[str]) -> str:
        given = [value for option, value in pairwise(argv) if option.startswith("-loc")]
        return given[-1].upper() if given else ""

    def usual_configurations(self) -> list[Path]:
        return [*USUAL_CONFIGS, Path(self.argv[0]).parent.parent / "etc/condor_config"]

    @property
    def needs_warm_up(self) -> bool:
        return self.started == NEGOTIATOR

    def _tools(self, config: Config) -> Tools:
        return Tools(self.argv, self.environ, self.spec.user, config.collector_addresses)

    def warm_up_lacks(self, config: Config, members: Sequence[Address]) -> str | None:
        return collectors.lacks_ads(self._tools(config), config.me, members)

    def warmer_members(self, config: Config) -> tuple[list[Address], str]:
        me = config.me
        because = (
            f"the collector on {me.host} knows no free slots or no idle jobs,"
            " but another collector knows some"
        )
        return collectors.could_match_instead(self._tools(config), me, config.members), because

    @staticmethod
    async def check_machines(pool: PoolView, seconds: float) -> ClusterFindings:
        return await machines.check_htcondor(pool, seconds)

    @staticmethod
    async def rival_at(ip: str, port: int, seconds: float) -> str:
        return condor_had.RUNS if await condor_had.is_condor_daemon_at(ip, port, seconds) else ""


class Schedd(CondorDaemon):
    is_known_by_state = True

    @staticmethod
    def is_called(name: str) -> bool:
        return name == SCHEDD

    @staticmethod
    def foreground_option(name: str) -> str:
        """`CondorDaemon` already names the option for all daemons of HTCondor."""
        return ""

    def ports(self) -> list[int]:
        return port_in(self.argv)


def port_in(argv: Sequence[str]) -> list[int]:
    """Return the port of the last -p option as a list, or [] if there is no such port."""
    given = [value for option, value in pairwise(argv) if option in {"-p", "-port"}]
    return [int(value) for value in given[-1:] if value.isdecimal()]


def _of_negotiator(scheduler: ControlleeSpec, environ: Mapping[str, str]) -> StatePlace | None:
    """Ask condor_config_val where the negotiator stores the priorities. Return None if unknown."""
    command = _config_val_command(scheduler.argv)
    if not command:
        return None
    # Old releases have only the second variable.
    for variable, name in (("ACCOUNTANT_DATABASE_FILE", ""), ("SPOOL", "Accountantnew.log")):
        ran = run_tool([*command, variable], ANSWER_SECONDS, environ, user=scheduler.user)
        if ran.code is None:
            return None
        if ran.code == 0 and (value := ran.output.strip()):
            source = f"`condor_config_val -subsystem NEGOTIATOR {variable}`"
            return StatePlace(Path(value, name), source) if is_path(value) else None
    return None


def _config_val_command(argv: Sequence[str]) -> list[str]:
    """Return a condor_config_val command that reads the configuration as this negotiator does.

    The tool must be of the negotiator's own installation. Return [] if it is not there.
    """
    sbin = Path(os.path.realpath(argv[0])).parent
    tools = (directory / "condor_config_val" for directory in (sbin, sbin.parent / "bin"))
    tool = next((tool for tool in tools if os.access(tool, os.X_OK)), None)
    command = [str(tool), "-subsystem", "NEGOTIATOR"]
    for option, value in pairwise(argv):
        if option.startswith("-loc"):
            command += ["-local-name", value]
        elif option in {"-c", "-config"}:
            command += ["-root-config", value]
    return command if tool else []
