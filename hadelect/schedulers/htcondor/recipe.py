"""Tells `hadelect init`, `activate` and `deactivate` how to set up HTCondor's negotiator or schedd.

HTCondor's configuration is read with condor_config_val.
"""

import shlex
from collections.abc import Iterable
from pathlib import Path

from hadelect.config import parser, values
from hadelect.config.model import ControlleeSpec
from hadelect.core.texts import pool_name
from hadelect.core.texts.pool_name import HADELECT
from hadelect.schedulers.htcondor.machines import host_of
from hadelect.schedulers.htcondor.negotiator import NOT_FOR_THE_MASTER
from hadelect.schedulers.htcondor.program import JOB_LOG, NEGOTIATOR, SCHEDD, port_in
from hadelect.schedulers.htcondor.tools import Tools, collector_entry
from hadelect.schedulers.recipe import (
    Pool,
    Recipe,
    SetupError,
    Step,
    deploy,
    environ_of,
    guard_lines,
    host_in,
    installed,
)

SETTINGS = (
    *("NEGOTIATOR", "SCHEDD", "SPOOL", "ACCOUNTANT_DATABASE_FILE", "LOCAL_CONFIG_DIR"),
    *("DAEMON_LIST", "COLLECTOR_HOST", "SHARED_PORT_PORT", "HAD_LIST", "HAD_USE_PRIMARY"),
    *("IN_LOWPORT", "IN_HIGHPORT", "LOWPORT", "HIGHPORT"),
)
# These lines shorten a schedd's wait for a dead collector. The example
# deploy/htcondor/50-central-managers.config has the same lines, and explains each.
FOR_A_DEAD_COLLECTOR = (
    "SCHEDD.QUERY_TIMEOUT = 5",
    "SCHEDD_INTERVAL = 30",
    "DEAD_COLLECTOR_MAX_AVOIDANCE_TIME = 30",
)


FOR_THE_MASTER = "99-hadelect.config"


class CondorRecipe(Recipe):
    """A CondorRecipe has what `init`, `activate` and `deactivate` need for both the negotiator and
    the schedd.

    It reads HTCondor's settings, and installs hadelect's file into HTCondor's configuration.
    """

    example = "htcondor"

    def __init__(self, program: str, spec: ControlleeSpec | None) -> None:
        """Read HTCondor's settings with condor_config_val. Raises SetupError.

        The `_CONDOR_` variables of <X>_ENVIRONMENT are left out, because HTCondor's other daemons
        do not have them.
        """
        installed("condor_config_val", spec)
        ours = dict(spec.environment) if spec else {}
        environ = {
            name: value
            for name, value in environ_of(spec).items()
            if not (name in ours and name.upper().startswith("_CONDOR_"))
        }
        try:
            tools = Tools([program], environ, spec.user if spec else "")
            self._settings = tools.settings(*SETTINGS)
        except OSError as error:
            remedy = "correct it, or set CONDOR_CONFIG"
            raise SetupError(
                f"HTCondor's configuration cannot be read ({error}); {remedy}"
            ) from None
        super().__init__(self._settings[program.removeprefix("condor_").upper()], spec)
        self.environ = environ
        named = environ.get("CONDOR_CONFIG", "")
        self._conf = str(Path(named).absolute()) if Path(named).is_file() else named

    def _list(self, name: str) -> list[str]:
        return list(values.entries(self._settings[name]))

    def _environment(self, *more: str) -> str:
        """Return the value for <X>_ENVIRONMENT: the variables `more`, and CONDOR_CONFIG if it is
        set.

        The scheduler must read the same configuration as `init`.
        """
        return ";".join([*([f"CONDOR_CONFIG={self._conf}"] if self._conf else []), *more])

    def _place_of(self, name: str) -> Path:
        """Return where hadelect installs its HTCondor configuration file `name`.

        That is in the last directory of LOCAL_CONFIG_DIR.
        """
        return Path(*self._list("LOCAL_CONFIG_DIR")[-1:], name)

    def _install_command(self, name: str, *more: str) -> str:
        """Return the command that installs deploy/htcondor/`name`, with the lines `more`
        appended.
        """
        ours, place = (
            shlex.quote(str(one)) for one in (deploy() / "htcondor" / name, self._place_of(name))
        )
        added = "".join(f" echo {shlex.quote(line)};" for line in more)
        return f"{{ cat {ours};{added} }} > {place}" if more else f"cp {ours} {place}"

    def hindrances(self, pool: Pool) -> list[Step]:
        if self._list("LOCAL_CONFIG_DIR"):
            return []
        text = (
            "hadelect installs one file of its own. On every head node, make a directory for it,"
            " and name that in HTCondor's configuration:"
        )
        return [Step(text, ("LOCAL_CONFIG_DIR = /etc/condor/config.d",))]


class NegotiatorRecipe(CondorRecipe):
    """A NegotiatorRecipe is the `Recipe` that moves condor_negotiator from condor_master to
    hadelect.
    """

    pool = "condor"
    staying_unit = "condor"
    may_have_our_ports = True

    def __init__(self, spec: ControlleeSpec | None = None) -> None:
        super().__init__(NEGOTIATOR, spec)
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

    def _collector_line(self, pool: Pool) -> list[str]:
        """Return a COLLECTOR_HOST line with all head nodes, or [] if the present one lists them
        all.
        """
        known = self._list("COLLECTOR_HOST")
        wanted = dict.fromkeys(
            [*known, *(collector_entry(one.host, known) for one in pool.members)]
        )
        return [f"COLLECTOR_HOST = {', '.join(wanted)}"] * (list(wanted) != known)

    def hindrances(self, pool: Pool) -> list[Step]:
        text = (
            "On every machine of HTCondor's pool, write this line into a file in config.d."
            " Leave CONDOR_HOST as it is. Run condor_reconfig on all but the head nodes:"
        )
        collectors = [Step(text, (line,)) for line in self._collector_line(pool)]
        return [*self._central_manager(pool), *collectors]

    def _central_manager(self, pool: Pool) -> list[Step]:
        """Return the steps that this machine still needs to become a central manager of HTCondor.

        If the directory of the users' priorities is missing, HTCondor has never run here, because
        HTCondor makes that directory at its first start.
        """
        if not pool.replicates or pool.state[0].parent.is_dir():
            return super().hindrances(pool)
        text = (
            "HTCondor has never run on this machine. It needs the pool's CONDOR_HOST, key and"
            " token: copy /etc/condor from the present central manager. Then start it without a"
            " negotiator:"
        )
        start = (self._install_command(FOR_THE_MASTER), "systemctl enable --now condor")
        return [*super().hindrances(pool), Step(text, start)]

    def clients(self, pool: Pool) -> list[Step]:
        text = "Check that every machine of HTCondor's pool knows all central managers:"
        return [Step(text, (f"{HADELECT} check pool",))]

    def preparations(self, pool: Pool) -> list[Step]:
        write = (
            "On every machine of HTCondor's pool, write these lines into a file in config.d."
            " Leave CONDOR_HOST as it is. Run condor_reconfig on all but the head nodes:"
        )
        restart = (
            "Restart every schedd, now or later. Running jobs go on, but DAGMan, jobs of the local"
            " universe and jobs without a lease are restarted. Until its restart, a schedd may"
            " ignore a central manager that has rebooted, for some minutes:"
        )
        return [
            *self._central_manager(pool),
            Step(write, (*self._collector_line(pool), *FOR_A_DEAD_COLLECTOR)),
            Step(restart, ("condor_restart -schedd",)),
        ]

    def stop(self, pool: Pool) -> list[str]:
        """Return the commands that take the negotiator out of DAEMON_LIST, so that it is stopped.

        `condor_restart` or a stop of condor.service would also empty the collector.
        """
        return [*self._without_negotiator(), self._as_user("condor_reconfig")]

    def takeover(self, pool: Pool) -> list[str]:
        tell = f"if systemctl is-active --quiet condor; then {self._as_user('condor_reconfig')}; fi"
        return [*self._without_negotiator(), tell, "systemctl enable --now condor"]

    def handback(self, pool: Pool) -> list[str]:
        """Return the commands that make condor_master run the negotiator again.

        They remove 99-hadelect.config from HTCondor's configuration. If the administrator's own
        files start no negotiator on this machine, they write that file anew, with a line that
        starts one.
        """
        ours = shlex.quote(str(self._place_of(FOR_THE_MASTER)))
        add = f"echo 'DAEMON_LIST = $(DAEMON_LIST), NEGOTIATOR' > {ours}"
        has_one = f"{self._as_user('condor_config_val')} DAEMON_LIST | grep -qiw NEGOTIATOR"
        return [f"rm -f {ours}", f"{has_one} || {add}", self._as_user("condor_reconfig")]

    def _without_negotiator(self) -> list[str]:
        """Return the commands that take NEGOTIATOR, HAD and REPLICATION out of DAEMON_LIST.

        They install 99-hadelect.config into HTCondor's configuration. Return [] if that file exists
        and has that effect, because the administrator may have edited it.
        """
        named = dict.fromkeys(map(str.upper, ("MASTER", "COLLECTOR", *self._list("DAEMON_LIST"))))
        stay = [name for name in named if name not in NOT_FOR_THE_MASTER]
        if stay == list(named) and self._place_of(FOR_THE_MASTER).exists():
            return []
        more = [f"DAEMON_LIST = {', '.join(stay)}"] if len(stay) > 2 else []
        return [self._install_command(FOR_THE_MASTER, *more), self._require_no_negotiator()]

    def _require_no_negotiator(self) -> str:
        """Return a command that fails if DAEMON_LIST still has a daemon that hadelect replaces.

        That can happen, because a file that HTCondor reads after ours may set DAEMON_LIST again.
        """
        ask = self._as_user("condor_config_val")
        return (
            f"if {ask} DAEMON_LIST | grep -qiwE '{'|'.join(NOT_FOR_THE_MASTER)}'; then"
            f" echo Take {', '.join(NOT_FOR_THE_MASTER)} out of this line:;"
            f" {ask} -verbose DAEMON_LIST; exit 1; fi"
        )


class ScheddRecipe(CondorRecipe):
    """A ScheddRecipe is the `Recipe` for a new schedd, beside any schedd that condor_master
    runs.
    """

    pool = "schedd"
    needs_address = True
    PORT = 9615
    # Each shadow listens at a port of its own, because condor_shared_port belongs to one machine,
    # and need not run there. This has room for HTCondor's default of 10,000 running jobs, and ends
    # below the ports that Linux gives to other programs. Outgoing connections use the range, too:
    # the next leader can reset a dead leader's connection only if its firewall admits that port.
    SHADOW_PORTS = ("21000", "31999")
    FOR_USERS = "60-hadelect-schedd.config"
    # Without this variable, a user's command that is under way at a power cut waits six minutes.
    NOTICES_A_MOVE = "_CONDOR_TCP_KEEPALIVE_INTERVAL=5"

    def __init__(self, spec: ControlleeSpec | None = None) -> None:
        super().__init__(SCHEDD, spec)
        own = f"ha-{pool_name.chosen() or self.pool}"
        self._name = f"{own}@"
        # With this file, HTCondor's commands need no collector to find the schedd. An address alone
        # is not enough: the commands would not know the schedd's release, and would refuse
        # arguments with blanks.
        self._ad = f"/etc/condor/{own}.ad"
        self.state = (Path("/var/lib/condor/ha-spool"),)
        self.neighbours = {Path(self._settings["SPOOL"]): "the SPOOL of HTCondor's other daemons"}

    def lines(self, guard: str) -> str:
        own = (
            "_CONDOR_SPOOL=$(STATE_FILE)",
            f"_CONDOR_JOB_QUEUE_LOG=$(STATE_FILE)/{JOB_LOG}",
            f"_CONDOR_SCHEDD_NAME={self._name}",
        )
        low, high = self.SHADOW_PORTS
        ports = (f"_CONDOR_LOWPORT={low}", f"_CONDOR_HIGHPORT={high}")
        environment = self._environment(*own, *(() if self._shadow_ports() else ports))
        return f"""\
# hadelect checks that users are served, and gives no cluster id twice.
HAD_SCHEDULER  = schedd
# In the foreground, with a port, a spool and a name of its own. It becomes condor by itself.
HAD_CONTROLLEE = SCHEDD
SCHEDD         = {self.program}
SCHEDD_ARGS    = -f -p {self.PORT}
SCHEDD_ENVIRONMENT  = {environment}
SCHEDD_STOP_TIMEOUT = 120
{guard_lines(guard)}"""

    def _shadow_ports(self, environment: Iterable[tuple[str, str]] = ()) -> str:
        """Return the range of ports at which the shadows listen, in words, or "" if none is set."""
        known = self._settings | {
            name.upper().removeprefix("_CONDOR_"): value for name, value in environment
        }
        ranges = ((known[f"{kind}LOWPORT"], known[f"{kind}HIGHPORT"]) for kind in ("IN_", ""))
        return next((f"{low} to {high}" for low, high in ranges if low and high), "")

    def _port(self, pool: Pool) -> int:
        return (port_in(pool.controllee.argv) or [self.PORT])[0]

    def preparations(self, pool: Pool) -> list[Step]:
        ports = self._shadow_ports(pool.controllee.environment)
        shadows = f"the TCP ports {ports}" if ports else "all TCP ports"
        text = (
            f"In the firewall of every head node, open the schedd's port {self._port(pool)} for TCP"
            f" and UDP. Also let the execute nodes reach {shadows}, because each running job"
            " transfers its files through one of them."
        )
        return [*super().preparations(pool), Step(text)]

    def takeover(self, pool: Pool) -> list[str]:
        spool = f"install -d -o condor -g condor {shlex.quote(str(pool.state[0]))}"
        is_there = self._place_of(self.FOR_USERS).exists()
        return [spool, *([] if is_there else [self._install_command(self.FOR_USERS)])]

    def clients(self, pool: Pool) -> list[Step]:
        steps = []
        if pool.address is not None:
            ip = pool.address.interface.ip
            host = f"[{ip}]" if ip.version == 6 else ip
            port = self._port(pool)
            known = {"Name": self._name, "Machine": ip, "MyAddress": f"<{host}:{port}>"}
            lines = " ".join(f"'{name} = \"{value}\"'" for name, value in known.items())
            version = '"CondorVersion = \\"$(condor_version | head -n 1)\\""'
            write = f"printf '%s\\n' {lines} {version} > {self._ad}"
            where = "On every machine where users submit, and on the head nodes,"
            steps.append(Step(f"{where} describe the schedd:", (write,)))
            text = (
                "Each user needs a token from `condor_token_create -identity USER@UID_DOMAIN` in"
                " ~/.condor/tokens.d/, and this line in the shell's profile:"
            )
            choice = f"export _CONDOR_SCHEDD_DAEMON_AD_FILE={self._ad} {self.NOTICES_A_MOVE}"
            steps.append(Step(text, (choice,)))
        return steps
