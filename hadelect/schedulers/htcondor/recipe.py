"""How `hadelect init` sets up HTCondor's negotiator."""

import os
import shlex
from pathlib import Path

from hadelect.config import parser, values
from hadelect.config.errors import ConfigError, Refused
from hadelect.config.own_entry import this_host
from hadelect.config.schema import builtins
from hadelect.schedulers.recipe import (
    Pool,
    Recipe,
    SetupError,
    Step,
    deploy,
    guard_lines,
    host_in,
    short_name,
)


class HTCondorRecipe(Recipe):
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
        self._collectors = [host_in(one) for one in self._list("COLLECTOR_HOST")]
        shared_port = f":{self._value('$(SHARED_PORT_PORT)')}"
        self.members = [
            host_in(entry) if "?" in entry or entry.endswith(shared_port) else entry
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
{guard_lines(guard)}"""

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
        if not set(map(short_name, hosts)) <= set(map(short_name, self._collectors)):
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
