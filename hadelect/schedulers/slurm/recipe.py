"""How `hadelect init` sets up slurmctld."""

import os
from pathlib import Path

from hadelect.config.own_entry import resolve_within_limit
from hadelect.schedulers.recipe import (
    Pool,
    Recipe,
    SetupError,
    Step,
    guard_lines,
    installed,
    short_name,
    unit_is_off,
)
from hadelect.schedulers.slurm.conf import (
    DEFAULT_STATE,
    PACKAGED_CONFS,
    neighbours_in,
    slurm_settings,
)


class SlurmRecipe(Recipe):
    pool, example = "slurm", "slurm"
    needs_address = True
    MESSAGE_TIMEOUT = 30  # Seconds: so long commands should wait for a slurmctld that moves.

    def __init__(self) -> None:
        super().__init__(installed("slurmctld"))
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
        self.neighbours = neighbours_in(dict(settings))
        if len(self._hosts) > 1:
            self.shared_because = f"{self._conf} has a backup controller"
        timeout = dict(settings).get("messagetimeout", "")
        self._timeout = int(timeout) if timeout.isdecimal() else 10

    def lines(self, guard: str) -> str:
        conf = "" if self._is_usual else f"SLURMCTLD_ENVIRONMENT = SLURM_CONF={self._conf}\n"
        return f"""\
# hadelect checks that users are served, and repairs Slurm's state after a crash.
HAD_SCHEDULER  = slurm
# No -D: in the background, slurmctld survives a `scontrol reconfigure` that finds a mistake.
HAD_CONTROLLEE = SLURMCTLD
SLURMCTLD      = {self.program}
{conf}SLURMCTLD_STOP_TIMEOUT = 60
SLURMCTLD_START_GRACE  = 120
{guard_lines(guard)}"""

    def preparations(self, pool: Pool) -> list[Step]:
        if not pool.replicates or pool.state[0].is_dir():
            return []
        make = f"install -d -o slurm -g slurm -m 700 {pool.state[0]}"
        return [Step("On this machine, make StateSaveLocation for SlurmUser:", (make,))]

    def stops(self, pool: Pool) -> list[Step]:
        """slurm.conf comes after the stop: clients with the new one find no slurmctld yet."""
        steps = [Step("On every member, stop slurmctld; jobs run on:", unit_is_off("slurmctld"))]
        names = ",".join(short_name(entry.host) for entry in pool.members)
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
