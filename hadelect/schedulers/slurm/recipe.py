"""How `hadelect init` sets up slurmctld."""

import shlex
import socket
from pathlib import Path

from hadelect.config.model import ControlleeSpec
from hadelect.config.own_entry import resolve_within_limit
from hadelect.schedulers.recipe import (
    Pool,
    Recipe,
    SetupError,
    Step,
    guard_lines,
    installed,
    short_name,
)
from hadelect.schedulers.slurm.conf import (
    DEFAULT_STATE,
    PACKAGED_CONFS,
    neighbours_in,
    slurm_settings,
    slurmctld_options,
)


class SlurmRecipe(Recipe):
    pool, example = "slurm", "slurm"
    needs_address = True
    unit = "slurmctld"
    MESSAGE_TIMEOUT = 30  # Seconds: so long commands should wait for a slurmctld that moves.

    def __init__(self, spec: ControlleeSpec | None = None) -> None:
        super().__init__(installed("slurmctld", spec), spec)
        beside = Path(self.program).parents[1] / "etc/slurm.conf"
        usual = next(filter(Path.exists, (*PACKAGED_CONFS, beside)), PACKAGED_CONFS[0])
        named = dict(slurmctld_options(spec.argv)).get("f") if spec else ""
        self._conf = Path(named or self.environ.get("SLURM_CONF") or usual).absolute()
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
        self._user = dict(settings).get("slurmuser", "root")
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

    def hindrances(self, pool: Pool) -> list[Step]:
        text = (
            f"On every head node, put this into {self._conf}. No other line may name a controller;"
            " hosts are as in `hostname -s`. The slurmctld that runs does not notice it:"
        )
        is_ready = self._timeout >= self.MESSAGE_TIMEOUT and self._has_host_line(pool)
        return [] if is_ready else [Step(text, self._lines(pool))]

    def clients(self, pool: Pool) -> list[Step]:
        text = (
            "After the cut-over, put the same lines into slurm.conf on every other machine of the"
            " cluster, and restart slurmd:"
        )
        return [Step(text, self._lines(pool))]

    def hindrances_without_pool(self, pool: Pool) -> list[Step]:
        text = f"In {self._conf}, replace the SlurmctldHost line by this one:"
        is_moving = pool.address is not None and self._has_host_line(pool)
        return [Step(text, (_own_host_line(),))] if is_moving else []

    def clients_without_pool(self, pool: Pool) -> list[Step]:
        text = "Put this line into slurm.conf on every other machine, and restart slurmd:"
        return [Step(text, (_own_host_line(),))]

    def takeover(self, pool: Pool) -> list[str]:
        commands = super().takeover(pool)
        if pool.replicates and not pool.state[0].is_dir():
            commands.append(
                shlex.join(["install", "-d", "-o", self._user, "-m", "700", str(pool.state[0])])
            )
        return commands

    def _lines(self, pool: Pool) -> tuple[str, ...]:
        hosts = (
            [f"SlurmctldHost={_names(pool)}({pool.address.interface.ip})"] if pool.address else []
        )
        return (*hosts, f"MessageTimeout={max(self._timeout, self.MESSAGE_TIMEOUT)}")

    def _has_host_line(self, pool: Pool) -> bool:
        if pool.address is None:
            return True
        ip = str(pool.address.interface.ip)
        listed, _, address = " ".join(self._hosts).removesuffix(")").partition("(")
        return listed == _names(pool) and (
            address == ip or ip in resolve_within_limit([address]).get(address, ())
        )


def _names(pool: Pool) -> str:
    return ",".join(short_name(entry.host) for entry in pool.members)


def _own_host_line() -> str:
    return f"SlurmctldHost={socket.gethostname().partition('.')[0]}"
