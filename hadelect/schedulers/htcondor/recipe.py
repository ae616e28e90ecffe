"""How `hadelect init` sets up HTCondor's negotiator and its schedd. condor_config_val answers."""

import os
import shlex
from pathlib import Path

from hadelect.config import parser, values
from hadelect.core import pool_name
from hadelect.schedulers.htcondor.machines import host_of
from hadelect.schedulers.htcondor.negotiator import NOT_FOR_THE_MASTER
from hadelect.schedulers.htcondor.program import JOB_LOG, NEGOTIATOR, SCHEDD, USUAL_CONFIGS, port_in
from hadelect.schedulers.htcondor.tools import Tools, collector_entry
from hadelect.schedulers.recipe import (
    Pool,
    Recipe,
    SetupError,
    Step,
    deploy,
    guard_lines,
    host_in,
    installed,
)

SETTINGS = (
    *("NEGOTIATOR", "SCHEDD", "SPOOL", "ACCOUNTANT_DATABASE_FILE", "LOCAL_CONFIG_DIR"),
    *("DAEMON_LIST", "COLLECTOR_HOST", "SHARED_PORT_PORT", "HAD_LIST", "HAD_USE_PRIMARY"),
)
# deploy/htcondor/50-central-managers.config has the same lines, and says why.
FOR_A_DEAD_COLLECTOR = (
    "SCHEDD.QUERY_TIMEOUT = 5",
    "SCHEDD_INTERVAL = 30",
    "DEAD_COLLECTOR_MAX_AVOIDANCE_TIME = 30",
)


class CondorRecipe(Recipe):
    example = "htcondor"

    def __init__(self, program: str) -> None:
        installed("condor_config_val")
        try:
            self._settings = Tools([program], os.environ).settings(*SETTINGS)
        except OSError as error:
            remedy = "correct it, or set CONDOR_CONFIG"
            raise SetupError(
                f"HTCondor's configuration cannot be read ({error}); {remedy}"
            ) from None
        super().__init__(self._settings[program.removeprefix("condor_").upper()])
        named = os.environ.get("CONDOR_CONFIG", "")
        self._conf = str(Path(named).absolute()) if Path(named).is_file() else named

    def _list(self, name: str) -> list[str]:
        return list(values.entries(self._settings[name]))

    def _environment(self, *more: str) -> str:
        """Return the value for <X>_ENVIRONMENT. The daemon must read what `init` has read."""
        return ";".join([*([f"CONDOR_CONFIG={self._conf}"] if self._conf else []), *more])

    def _installation(self, name: str) -> tuple[str, str]:
        """Return the command that has HTCondor read this file of ours last, and the file then."""
        ours = shlex.quote(f"{deploy()}/htcondor/{name}")
        if directories := self._list("LOCAL_CONFIG_DIR"):
            place = shlex.quote(f"{directories[-1]}/{name}")
            return f"cp {ours} {place}", place
        place = shlex.quote(self._conf or str(USUAL_CONFIGS[0]))
        return f"cat {ours} >> {place}", place


class NegotiatorRecipe(CondorRecipe):
    pool = "condor"

    def __init__(self) -> None:
        super().__init__(NEGOTIATOR)
        collectors = [host_of(entry) for entry in self._list("COLLECTOR_HOST")]
        shared_port = f":{self._settings['SHARED_PORT_PORT']}"
        self.members = [
            host_in(entry) if "?" in entry or entry.endswith(shared_port) else entry
            for entry in (entry.strip("<>") for entry in self._list("HAD_LIST"))
        ] or (collectors if len(collectors) > 1 else [])
        usual = f"{self._settings['SPOOL']}/Accountantnew.log"
        self.state = (Path(self._settings["ACCOUNTANT_DATABASE_FILE"] or usual),)

    def lines(self, guard: str) -> str:
        has_primary = self._settings["HAD_USE_PRIMARY"].lower() in parser.TRUE
        environment = self._environment()
        return f"""\
# hadelect checks that users are served, and sends their priorities to the collectors.
HAD_SCHEDULER   = htcondor
# In the foreground. It becomes condor by itself.
NEGOTIATOR      = {self.program}
NEGOTIATOR_ARGS = -f
{environment and f"NEGOTIATOR_ENVIRONMENT = {environment}"}
{"HAD_USE_PRIMARY = true" * has_primary}
{guard_lines(guard)}"""

    def preparations(self, pool: Pool) -> list[Step]:
        install, ours = self._installation("99-hadelect.config")
        commands = [install]
        named = dict.fromkeys(map(str.upper, ("MASTER", "COLLECTOR", *self._list("DAEMON_LIST"))))
        if len(stay := [name for name in named if name not in NOT_FOR_THE_MASTER]) > 2:
            commands.append(f"echo {shlex.quote('DAEMON_LIST = ' + ', '.join(stay))} >> {ours}")
        text = (
            "Take the negotiator from condor_master. Each member's init prints its own lines; here:"
        )
        steps = [Step(text, tuple(commands))]
        known = self._list("COLLECTOR_HOST")
        wanted = dict.fromkeys(
            [*known, *(collector_entry(one.host, known) for one in pool.members)]
        )
        collectors = [f"COLLECTOR_HOST = {', '.join(wanted)}"] * (list(wanted) != known)
        write = (
            "On every machine of the pool, write these lines into a file of HTCondor's config.d."
            " Leave CONDOR_HOST as it is. Run condor_reconfig on all but the members:"
        )
        restart = (
            "On every machine with a schedd, now or later. Running jobs go on, but DAGMan, jobs of"
            " the local universe and jobs without a lease are restarted. Until then, that schedd"
            " may ignore a central manager for minutes after its reboot:"
        )
        return [
            *steps,
            Step(write, (*collectors, *FOR_A_DEAD_COLLECTOR)),
            Step(restart, ("condor_restart -schedd",)),
        ]

    def stops(self, pool: Pool) -> list[Step]:
        text = "On every member, last where the negotiator runs (never condor_restart):"
        old = "'condor_(negotiat|had|replicat)'"  # The last two have the ports that we need.
        stop = f"condor_reconfig; while pgrep {old} >/dev/null; do sleep 1; done"
        return [Step(text, (stop,))]


class ScheddRecipe(CondorRecipe):
    """It is a new schedd, beside any that condor_master runs."""

    pool = "schedd"
    needs_address = True
    is_new = True
    PORT = 9615
    # Otherwise a command that is under way at a power cut waits six minutes for its answer.
    NOTICES_A_MOVE = "_CONDOR_TCP_KEEPALIVE_INTERVAL=5"

    def __init__(self) -> None:
        super().__init__(SCHEDD)
        own = f"ha-{pool_name.chosen() or self.pool}"
        self._name = f"{own}@"
        # With this file, HTCondor's commands ask no collector. A mere address would not do: they
        # would not know the schedd's release, and refuse arguments with blanks.
        self._ad = f"/etc/condor/{own}.ad"
        self.state = (Path("/var/lib/condor/ha-spool"),)
        self.neighbours = {Path(self._settings["SPOOL"]): "the SPOOL of HTCondor's other daemons"}

    def lines(self, guard: str) -> str:
        own = (
            "_CONDOR_SPOOL=$(STATE_FILE)",
            f"_CONDOR_JOB_QUEUE_LOG=$(STATE_FILE)/{JOB_LOG}",
            f"_CONDOR_SCHEDD_NAME={self._name}",
        )
        return f"""\
# hadelect checks that users are served, and gives no cluster id twice.
HAD_SCHEDULER  = schedd
# In the foreground, with a port, a spool and a name of its own. It becomes condor by itself.
HAD_CONTROLLEE = SCHEDD
SCHEDD         = {self.program}
SCHEDD_ARGS    = -f -p {self.PORT}
SCHEDD_ENVIRONMENT  = {self._environment(*own)}
SCHEDD_STOP_TIMEOUT = 120
{guard_lines(guard)}"""

    def preparations(self, pool: Pool) -> list[Step]:
        spool = f"install -d -o condor -g condor {shlex.quote(str(pool.state[0]))}"
        install, _ = self._installation("60-hadelect-schedd.config")
        steps = [Step("On every member, make the spool, and let users submit:", (spool, install))]
        if pool.address is not None:
            ip = pool.address.interface.ip
            host = f"[{ip}]" if ip.version == 6 else ip
            (port,) = port_in(pool.controllee.argv) or [self.PORT]
            known = {"Name": self._name, "Machine": ip, "MyAddress": f"<{host}:{port}>"}
            lines = " ".join(f"'{name} = \"{value}\"'" for name, value in known.items())
            version = '"CondorVersion = \\"$(condor_version | head -n 1)\\""'
            write = f"printf '%s\\n' {lines} {version} > {self._ad}"
            steps.append(
                Step("On every machine where users submit, describe the schedd:", (write,))
            )
            text = (
                "Each user needs a token from `condor_token_create -identity USER@UID_DOMAIN` in"
                " ~/.condor/tokens.d/, and this line in the shell's profile:"
            )
            choice = f"export _CONDOR_SCHEDD_DAEMON_AD_FILE={self._ad} {self.NOTICES_A_MOVE}"
            steps.append(Step(text, (choice,)))
        return steps

    def stops(self, pool: Pool) -> list[Step]:
        return []
