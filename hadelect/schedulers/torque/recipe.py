"""Tells `hadelect init`, `activate` and `deactivate` how to set up pbs_server."""

import re
import shlex
import socket
from pathlib import Path

from hadelect.config.model import ControlleeSpec
from hadelect.config.own_entry import resolve_within_limit
from hadelect.config.service_address import resolve_members
from hadelect.schedulers.machine import run_tool
from hadelect.schedulers.recipe import Instruction, Pool, Recipe, SetupError, host_in, installed
from hadelect.schedulers.torque.fitness import (
    may_start_jobs,
    name_of,
    running_daemons,
    starter_among,
)
from hadelect.schedulers.torque.nodes import RELOAD_MOM
from hadelect.schedulers.torque.program import HOME, SERVER_NAME, STATE, option_in, servers_in

ANSWER_SECONDS = 10
CLIENT_RETRY = 60  # qsub should wait this many seconds for a pbs_server that moves.
# pbs_sched exits if pbs_server stops in the middle of a cycle, and its own unit does not restart
# it. So `activate` adds a drop-in that does.
DROP_INS = "/etc/systemd/system/pbs_sched.service.d"
DROP_IN = "'[Unit]' StartLimitIntervalSec=0 '[Service]' Restart=always RestartSec=2"
RESTART_TRQAUTHD = "systemctl restart trqauthd"
RESTART_PBS_SCHED = (
    f"mkdir -p {DROP_INS}; printf '%s\\n' {DROP_IN} > {DROP_INS}/hadelect.conf",
    "systemctl daemon-reload",
)


class TorqueRecipe(Recipe):
    pool, example = "pbs", "pbs"
    unit = "pbs_server"

    def __init__(self, spec: ControlleeSpec | None = None) -> None:
        super().__init__(installed("pbs_server", spec), spec)
        named = option_in(spec.argv, "d") if spec else ""
        self._home = Path(named or self.environ.get("PBS_HOME") or HOME)
        try:
            self._servers = servers_in(self._home)
        except OSError, ValueError:
            raise SetupError(
                f"{self._home / SERVER_NAME} cannot be read; correct that file, or set PBS_HOME"
            ) from None
        self._port = "".join(one.removeprefix(host_in(one)) for one in self._servers[:1])
        self.members = list(map(host_in, self._servers)) if len(self._servers) > 1 else []
        self.state = (self._home / STATE,)

    def lines(self) -> str:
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
"""

    def _quoted(self, name: str | Path) -> str:
        """Return the path of `name` below PBS_HOME, quoted for a shell."""
        return shlex.quote(str(self._home / name))

    def preparations(self, pool: Pool) -> list[Instruction]:
        """Return the steps that tell the compute nodes and the clients about all head nodes.

        These steps do no harm while the old pbs_server runs.
        """
        steps, hosts = [], [entry.host for entry in pool.members]
        if pool.address:
            ip = str(pool.address.interface.ip)
            name = name_of(ip)
            if not name:
                text = f"Give {ip} a name on every machine, in DNS or /etc/hosts. It is NAME below."
                steps.append(Instruction(text))
            hosts.insert(0, name or "NAME")
            steps.append(_as_manager(hosts[0]))
        config = self._quoted("mom_priv/config")
        lines = " ".join(f"'$pbsserver {host}{self._port}'" for host in hosts)
        tell_mom = (
            f"sed -i '/^$pbsserver/d' {config}; printf '\\n%s' {lines} '' >> {config}",
            RELOAD_MOM,
        )
        retry = f"printf '\\nCLIENTRETRY {CLIENT_RETRY}\\n' >> {self._quoted('torque.cfg')}"
        return [
            *steps,
            Instruction("On every compute node, let pbs_mom report to each head node:", tell_mom),
            Instruction(
                "On every machine where users submit jobs, let qsub wait for a move:", (retry,)
            ),
            *self._server_name_of_heads(pool),
        ]

    def required_changes(self, pool: Pool) -> list[Instruction]:
        """Check the file server_name, and that root at the service address may start jobs.

        The second point is checked only on the machine where pbs_server runs.
        """
        steps = self._server_name_of_heads(pool)
        if pool.address and (name := name_of(str(pool.address.interface.ip))):
            asked = ["qstat", "-B", "-f", "-1", f"localhost{self._port}"]
            ran = run_tool(asked, ANSWER_SECONDS, self.environ, user=self.user)
            settings = dict(re.findall(r"^\s+(\w+) = (.*)$", ran.output, re.MULTILINE))
            steps += [_as_manager(name)] if settings and not may_start_jobs(name, settings) else []
        return steps

    def clients(self, pool: Pool) -> list[Instruction]:
        text = "When hadelect runs pbs_server, tell the clients on every other machine:"
        return [
            Instruction(text, (self._name_servers(self._wanted_servers(pool)), RESTART_TRQAUTHD))
        ]

    def required_changes_without_pool(self, pool: Pool) -> list[Instruction]:
        first = host_in(self._servers[0]) if self._servers else ""
        addresses = resolve_members([first], pool.address).get(first, frozenset())
        moving = {str(pool.address.interface.ip)} if pool.address else set()
        if addresses.isdisjoint(moving):
            return []
        text = "Name this machine in server_name, instead of the service address:"
        return [Instruction(text, (self._name_servers([socket.gethostname()]),))]

    def clients_without_pool(self, pool: Pool) -> list[Instruction]:
        text = "Tell the clients on every other machine where pbs_server is:"
        return [Instruction(text, (self._name_servers([socket.gethostname()]), RESTART_TRQAUTHD))]

    def stop(self, pool: Pool) -> list[str]:
        """Return the commands that stop pbs_server with `qterm`, and then stop its unit.

        After SIGTERM alone, pbs_server would go on as long as a job runs.
        """
        return [self._as_user(f"qterm -t quick localhost{self._port}"), *super().stop(pool)]

    def takeover(self, pool: Pool) -> list[str]:
        """Return the commands that restart TORQUE's other daemons.

        trqauthd and the daemon that starts jobs must read server_name again.
        """
        starter = _starter()
        restarts = RESTART_PBS_SCHED if starter == "pbs_sched" else ()
        run_starter = (f"systemctl enable {starter}", f"systemctl restart {starter}")
        return [RESTART_TRQAUTHD, *restarts, *run_starter]

    def handback(self, pool: Pool) -> list[str]:
        return [RESTART_TRQAUTHD, *super().handback(pool), f"systemctl restart {_starter()}"]

    def _wanted_servers(self, pool: Pool) -> list[str]:
        if pool.address:
            return [name_of(str(pool.address.interface.ip)) or "NAME"]
        return [entry.host for entry in pool.members]

    def _name_servers(self, hosts: list[str]) -> str:
        """Return the shell command that writes these hosts into the file server_name."""
        return f"echo {','.join(host + self._port for host in hosts)} > {self._quoted(SERVER_NAME)}"

    def _server_name_of_heads(self, pool: Pool) -> list[Instruction]:
        """Return the step that corrects the file server_name, or [] if that file is right.

        Another name for the right address is accepted.
        """
        wanted, named = self._wanted_servers(pool), list(map(host_in, self._servers))
        found = resolve_within_limit([*wanted, *named])
        if {found.get(host, host) for host in wanted} == {found.get(host, host) for host in named}:
            return []
        text = "On every head node, just before the next step, say where pbs_server will be:"
        return [Instruction(text, (self._name_servers(wanted),))]


def _as_manager(name: str) -> Instruction:
    text = "Once, while pbs_server runs. Without this, no job starts:"
    return Instruction(text, (f"qmgr -c 'set server managers += root@{name}'",))


def _starter() -> str:
    return starter_among(running_daemons()) or "pbs_sched"
