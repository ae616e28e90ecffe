"""TORQUE's pbs_server."""

import os
from collections.abc import Mapping, Sequence
from itertools import pairwise
from pathlib import Path

from hadelect.config import parser, values
from hadelect.schedulers.interface import Module, Program
from hadelect.schedulers.recipe import (
    Pool,
    Recipe,
    SetupError,
    Step,
    deploy,
    guard_lines,
    host_in,
    installed,
    short_name,
    unit_is_off,
)

HOME = Path("/var/spool/torque")
FOREGROUND = {"pbs_server": "-D", "pbs_server.bin": "-D", "pbs_sched": "-D", "maui": "-d"}


class PbsServer(Program):
    wrapper = "pbs-server"  # This script is in deploy/pbs.

    @staticmethod
    def is_called(name: str) -> bool:
        return name == "pbs_server"

    @staticmethod
    def foreground_option(name: str) -> str:
        return FOREGROUND.get(name, "")

    @staticmethod
    def advice_on_manager(start: str) -> str:
        harm = (
            "TORQUE's own unit stops pbs_server by SIGTERM, and pbs_server then refuses jobs until"
            " all running jobs have ended"
        )
        return harm if "pbs_server" in start else ""

    def named_configuration(self, argv: Sequence[str], environ: Mapping[str, str]) -> str:
        pairs = pairwise([*argv, ""])
        given = [word[2:] or value for word, value in pairs if word.startswith("-d")]
        return given[-1] if given else ""

    def usual_configurations(self) -> list[Path]:
        return [HOME]

    def states_in(self, configuration: Path) -> list[Path]:
        return [configuration / "server_priv"]


class TorqueRecipe(Recipe):
    pool, example = "pbs", "pbs"

    def __init__(self) -> None:
        super().__init__(installed("pbs_server"))
        self._home = Path(os.environ.get("PBS_HOME") or HOME)
        try:
            self._servers = list(values.entries(parser.read_file(self._home / "server_name")))
        except (OSError, ValueError):
            raise SetupError(f"{self._home}/server_name cannot be read; or set PBS_HOME") from None
        self.members = list(map(host_in, self._servers)) if len(self._servers) > 1 else []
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
{guard_lines(guard)}"""

    def preparations(self, pool: Pool) -> list[Step]:
        hosts = [entry.host for entry in pool.members]
        if set(map(short_name, hosts)) <= set(map(short_name, self.members)):
            return []
        text = f"On every machine of the cluster, put this into {self._home}/server_name:"
        return [Step(text, (",".join(hosts),))]

    def stops(self, pool: Pool) -> list[Step]:
        stop = ("qterm -t quick", *unit_is_off("pbs_server"))
        return [Step("On every member, stop pbs_server; jobs run on:", stop)]


MODULE = Module("torque", PbsServer.wrapper, PbsServer, TorqueRecipe)
