"""How `hadelect init` sets up pbs_server."""

import os
import shlex
from pathlib import Path

from hadelect.schedulers.recipe import (
    Pool,
    Recipe,
    SetupError,
    Step,
    guard_lines,
    host_in,
    installed,
    unit_is_off,
)
from hadelect.schedulers.torque.fitness import name_of, running_daemons, starter_among
from hadelect.schedulers.torque.nodes import RELOAD_MOM
from hadelect.schedulers.torque.program import HOME, SERVER_NAME, STATE, servers_in

CLIENT_RETRY = 60  # Seconds: so long qsub should wait for a pbs_server that moves.
# pbs_sched exits if pbs_server stops in the middle of a cycle, and its own unit leaves it off.
DROP_INS = "/etc/systemd/system/pbs_sched.service.d"
DROP_IN = "'[Unit]' StartLimitIntervalSec=0 '[Service]' Restart=always RestartSec=2"
RESTART_PBS_SCHED = (
    f"mkdir -p {DROP_INS}; printf '%s\\n' {DROP_IN} > {DROP_INS}/hadelect.conf",
    "systemctl daemon-reload",
)


class TorqueRecipe(Recipe):
    pool, example = "pbs", "pbs"

    def __init__(self) -> None:
        super().__init__(installed("pbs_server"))
        self._home = Path(os.environ.get("PBS_HOME") or HOME)
        try:
            self._servers = servers_in(self._home)
        except (OSError, ValueError):
            raise SetupError(
                f"{self._home / SERVER_NAME} cannot be read; or set PBS_HOME"
            ) from None
        self._port = "".join(one.removeprefix(host_in(one)) for one in self._servers[:1])
        self.members = list(map(host_in, self._servers)) if len(self._servers) > 1 else []
        self.state = (self._home / STATE,)

    def lines(self, guard: str) -> str:
        return f"""\
# hadelect checks that users are served, stops pbs_server with `qterm`, and repairs its state.
HAD_SCHEDULER   = torque
# No --ha: hadelect starts only one pbs_server.
HAD_CONTROLLEE  = PBS_SERVER
PBS_SERVER      = {self.program}
PBS_SERVER_ARGS = -D -d {self._quoted("")}
# If `qterm` has failed, pbs_server refuses jobs for this long, and is then killed.
PBS_SERVER_STOP_TIMEOUT = 15
PBS_SERVER_START_GRACE  = 120
{guard_lines(guard)}"""

    def _quoted(self, name: str | Path) -> str:
        """Return this path below PBS_HOME as one word of a command."""
        return shlex.quote(str(self._home / name))

    def preparations(self, pool: Pool) -> list[Step]:
        """These steps do no harm while the old pbs_server runs."""
        steps, hosts = [], [entry.host for entry in pool.members]
        if pool.address:
            ip = str(pool.address.interface.ip)
            name = name_of(ip)
            if not name:
                text = f"Give {ip} a name on every machine, in DNS or /etc/hosts. It is NAME below."
                steps.append(Step(text))
            hosts.insert(0, name or "NAME")
            text = "Once, while pbs_server runs. Without this, no job starts:"
            steps.append(Step(text, (f"qmgr -c 'set server managers += root@{hosts[0]}'",)))
        config = self._quoted("mom_priv/config")
        lines = " ".join(f"'$pbsserver {host}{self._port}'" for host in hosts)
        tell_mom = (
            f"sed -i '/^$pbsserver/d' {config}; printf '\\n%s' {lines} '' >> {config}",
            RELOAD_MOM,
        )
        retry = f"printf '\\nCLIENTRETRY {CLIENT_RETRY}\\n' >> {self._quoted('torque.cfg')}"
        return [
            *steps,
            Step("On every compute node, let pbs_mom report to each head node:", tell_mom),
            Step("On every machine where users submit jobs, let qsub wait for a move:", (retry,)),
        ]

    def stops(self, pool: Pool) -> list[Step]:
        """server_name comes after the stop: clients with the new one may find no pbs_server yet."""
        hosts, port = [entry.host for entry in pool.members], self._port
        if pool.address:
            hosts = [name_of(str(pool.address.interface.ip)) or "NAME"]
        names = ",".join(host + port for host in hosts)
        (unit_off,) = unit_is_off("pbs_server")
        stop = (f"if pgrep -x pbs_server; then qterm -t quick localhost{port}; fi", unit_off)
        scheduler = starter_among(running_daemons()) or "pbs_sched"
        restarts = RESTART_PBS_SCHED if scheduler == "pbs_sched" else ()
        tell_clients = (f"echo {names} > {self._quoted(SERVER_NAME)}", "systemctl restart trqauthd")
        return [
            Step("On every member, stop pbs_server; jobs run on:", stop),
            Step(
                "On every machine of the cluster, tell the clients where it will be:", tell_clients
            ),
            Step(
                "On every member, run the daemon that starts jobs. It must read server_name again:",
                (*restarts, f"systemctl enable {scheduler}; systemctl restart {scheduler}"),
            ),
        ]
