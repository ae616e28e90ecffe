"""Tells `hadelect init`, `activate` and `deactivate` how to set up HTCondor's negotiator or schedd.

HTCondor's configuration is read with condor_config_val.
"""

import contextlib
import shlex
from collections.abc import Iterable, Sequence
from ipaddress import ip_address
from pathlib import Path

from hadelect.config import own_entry, parser, values
from hadelect.config.model import ControlleeSpec
from hadelect.config.own_entry import short_name
from hadelect.core.texts import pool_name
from hadelect.core.texts.pool_name import HADELECT
from hadelect.schedulers.htcondor import collector_address
from hadelect.schedulers.htcondor.machines import FOR_NEGOTIATOR, host_of
from hadelect.schedulers.htcondor.negotiator import NOT_FOR_THE_MASTER, ONLY_ONE
from hadelect.schedulers.htcondor.program import JOB_LOG, NEGOTIATOR, SCHEDD, port_in
from hadelect.schedulers.htcondor.tools import CondorDefinition, Tools, collector_entry
from hadelect.schedulers.recipe import (
    CheckCommand,
    Instruction,
    Pool,
    Recipe,
    SetupError,
    commands_to_add,
    deploy,
    environ_of,
    host_in,
    installed,
)
from hadelect.schedulers.unit_files import text_of
from hadelect.system.paths import exists, is_dir, is_file

SETTINGS = (
    *("NEGOTIATOR", "SCHEDD", "SPOOL", "ACCOUNTANT_DATABASE_FILE", "LOCAL_CONFIG_DIR"),
    *("LOCAL_CONFIG_FILE", "COLLECTOR_HOST", "SHARED_PORT_PORT", "HAD_LIST", "HAD_USE_PRIMARY"),
    *("IN_LOWPORT", "IN_HIGHPORT", "LOWPORT", "HIGHPORT", "REPLICATION_LIST"),
)
# These lines shorten the daemons' waits for a dead collector. docs/admin/htcondor.md explains each.
# If the leader covers the collector's address, only a query that is under way still has to wait.
FOR_A_COVERED_COLLECTOR = {"SCHEDD.QUERY_TIMEOUT": "5"}
FOR_A_STARTD = {"STARTD.DEAD_COLLECTOR_MAX_AVOIDANCE_TIME": "300"}
FOR_A_DEAD_COLLECTOR = FOR_A_COVERED_COLLECTOR | {"SCHEDD_INTERVAL": "30"} | FOR_A_STARTD
UPDATES_EVERY_COLLECTOR = "24.5"  # An older HTCondor sends no ads to a collector that it avoids.
FOR_OLD_RELEASES = FOR_A_STARTD | {
    "SCHEDD.DEAD_COLLECTOR_MAX_AVOIDANCE_TIME": "30",
    "NEGOTIATOR.DEAD_COLLECTOR_MAX_AVOIDANCE_TIME": "30",
}
EVERYWHERE = "On every machine of HTCondor's pool"
FOR_THE_MASTER = "99-hadelect.config"
# HAD cannot send the users' priorities if a collector lists two negotiators (accounting.py). So
# this variable in NEGOTIATOR_ENVIRONMENT stands for an HTCondor pool with a second negotiator.
SENDS_PRIORITIES = "_CONDOR_NEGOTIATOR_ADVERTISE_ACCOUNTING"

type Changes = list[tuple[CondorDefinition, str]]  # Each setting's present line, and its new value.


class CondorRecipe(Recipe):
    """What the recipes for the negotiator and for the schedd have in common."""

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
        self._tools = Tools([program], environ, spec.user if spec else "")
        try:
            self._settings = self._tools.settings(*SETTINGS)
        except OSError as error:
            remedy = "correct it, or set CONDOR_CONFIG"
            raise SetupError(
                f"HTCondor's configuration cannot be read ({error}); {remedy}"
            ) from None
        super().__init__(self._settings[program.removeprefix("condor_").upper()], spec)
        self.environ = environ
        named = environ.get("CONDOR_CONFIG", "")
        self._conf = str(Path(named).absolute()) if is_file(Path(named)) else named

    def _list(self, name: str) -> list[str]:
        return list(values.entries(self._settings[name]))

    def _definition(self, name: str, daemon: str = "") -> CondorDefinition:
        try:
            return self._tools.definition(name, daemon)
        except OSError as error:
            raise SetupError(f"HTCondor's {name} cannot be read ({error}); try again") from None

    def _environment(self, *more: str) -> str:
        """Return the value for <X>_ENVIRONMENT: `more`, and CONDOR_CONFIG if that is set.

        The scheduler must read the same configuration as `init`.
        """
        return ";".join([*([f"CONDOR_CONFIG={self._conf}"] if self._conf else []), *more])

    def _place_of(self, name: str) -> Path:
        """Return where hadelect installs its HTCondor configuration file `name`."""
        return Path(*self._list("LOCAL_CONFIG_DIR")[-1:], name)

    def _install_command(self, name: str, *more: str) -> str:
        """Return the command that installs deploy/htcondor/`name`, and appends the lines `more`."""
        ours, place = (
            shlex.quote(str(one)) for one in (deploy() / "htcondor" / name, self._place_of(name))
        )
        added = "".join(f" echo {shlex.quote(line)};" for line in more)
        home = self._place_of(name).parent
        make = "" if is_dir(home) else f"mkdir -p {shlex.quote(str(home))}; "
        return make + (f"{{ cat {ours};{added} }} > {place}" if more else f"cp {ours} {place}")

    def _overrides(self, line: CondorDefinition, name: str) -> bool:
        """Return whether HTCondor is known to read `line` after hadelect's file `name`."""
        ours, source = self._place_of(name), Path(line.source)
        is_later = source.parent == ours.parent and source.name > name
        return is_later or source in map(Path, self._list("LOCAL_CONFIG_FILE"))

    def required_changes(self, pool: Pool) -> list[Instruction]:
        if self._list("LOCAL_CONFIG_DIR"):
            return []
        source = self._definition("LOCAL_CONFIG_DIR").source or self._tools.first_file()
        text = (
            "hadelect installs one file of its own, and needs a directory for it. On every head"
            f" node, write this line at the end of {source or 'condor_config'}:"
        )
        return [Instruction(text, ("LOCAL_CONFIG_DIR = /etc/condor/config.d",))]


class NegotiatorRecipe(CondorRecipe):
    """Moves condor_negotiator from condor_master to hadelect."""

    pool = "condor"
    staying_unit = "condor"
    failover_daemons = ("condor_had", "condor_replication")
    has_collectors = True

    def __init__(self, spec: ControlleeSpec | None = None) -> None:
        super().__init__(NEGOTIATOR, spec)
        sends = dict(spec.environment if spec else ()).get(SENDS_PRIORITIES, "")
        self._has_second = sends.lower() in parser.TRUE
        collectors = [host_of(entry) for entry in self._list("COLLECTOR_HOST")]
        shared_port = f":{self._settings['SHARED_PORT_PORT']}"
        self.members = [
            host_in(entry) if "?" in entry or entry.endswith(shared_port) else entry
            for entry in (entry.strip("<>") for entry in self._list("HAD_LIST"))
        ] or (collectors if len(collectors) > 1 else [])
        usual = f"{self._settings['SPOOL']}/Accountantnew.log"
        self.state = (Path(self._settings["ACCOUNTANT_DATABASE_FILE"] or usual),)

    def lines(self) -> str:
        has_primary = self._settings["HAD_USE_PRIMARY"].lower() in parser.TRUE
        environment = self._environment(*[f"{SENDS_PRIORITIES}=True"] * self._runs_a_second_one())
        return f"""\
# hadelect checks that users are served, and sends their priorities to the collectors.
HAD_SCHEDULER   = htcondor
# In the foreground. It becomes condor by itself.
NEGOTIATOR      = {self.program}
NEGOTIATOR_ARGS = -f
{environment and f"NEGOTIATOR_ENVIRONMENT = {environment}"}
{"HAD_USE_PRIMARY = true" * has_primary}
"""

    def _runs_a_second_one(self) -> bool:
        """Return whether DAEMON_LIST has a negotiator under another name, such as NEG_GPU."""
        listed = values.entries(self._definition("DAEMON_LIST", "MASTER").value.upper())
        others = [
            name for name in listed if name not in ("MASTER", "COLLECTOR", *NOT_FOR_THE_MASTER)
        ]
        with contextlib.suppress(OSError):
            programs = self._tools.settings(*others).values() if others else ()
            return any(Path(program).name == NEGOTIATOR for program in programs)
        return False

    def _collector_lines(self, pool: Pool) -> Changes:
        """Return the changes that put the collectors of all head nodes into COLLECTOR_HOST.

        A collector with an address of its own is listed by that address's name instead.
        """
        known = self._list("COLLECTOR_HOST")
        wanted, own = list(known), {one.head: one for one in pool.collectors}
        names = {head: collector_address.name_of(address, known) for head, address in own.items()}
        for head in pool.members:
            hosts = [head.host, *([names[head], str(own[head].ip)] if head in own else [])]
            old = [one for one in wanted if host_of(one) in hosts or _is_listed(head.host, [one])]
            if not old:
                wanted += (old := [collector_entry(head.host, known)])
            if head in own:
                wanted = [_renamed(one, names[head]) if one in old else one for one in wanted]
        if wanted == known:
            return []
        value = ", ".join(dict.fromkeys(wanted))
        return [(self._definition("COLLECTOR_HOST"), value), *self._keep_trust_domain(value)]

    def _keep_trust_domain(self, collectors: str) -> Changes:
        """A TRUST_DOMAIN that is made from COLLECTOR_HOST would change, and end all tokens."""
        ask = ("condor_config_val", "-subsystem", "MASTER", "TRUST_DOMAIN")
        now = values.entries(self._tools.run(*ask).output)[:1]
        later = values.entries(self._tools.run(*ask, COLLECTOR_HOST=collectors).output)[:1]
        return [(self._definition("TRUST_DOMAIN"), now[0])] if now and now != later else []

    def _to_write(self, who: str, changes: Changes, more: Sequence[str] = ()) -> list[Instruction]:
        """Return the steps that give these settings these values, with one step for each file.

        `who` begins each step's text. The lines in `more` go into the new file.
        """
        *packaged, usual = map(Path, self._list("LOCAL_CONFIG_DIR") or ["config.d"])
        new_file, lines = f"into a file in {usual}", dict[str, list[str]]()
        for line, value in changes:
            is_free = not line.source or Path(line.source).parent in packaged or line.value == value
            where = new_file if is_free else line.where
            lines.setdefault(where, []).append(f"{line.name} = {value}")
        if more:
            lines.setdefault(new_file, []).extend(more)
        return [
            Instruction(f"{who}, write this {where}:", tuple(some)) for where, some in lines.items()
        ]

    @staticmethod
    def _reconfig(changes: Changes, when: str = "On") -> list[Instruction]:
        names = " ".join(line.name for line, _ in changes)
        text = (
            f"Leave CONDOR_HOST as it is. {when} every machine but the head nodes, type the"
            " following. If it shows an old value, write the new line at the end of the file that"
            " it names:"
        )
        check = (f"condor_config_val -verbose {names}", "condor_reconfig")
        return [Instruction(text, check)] if changes else []

    def _own_address(self, pool: Pool) -> list[Instruction]:
        """Return the steps that this head node still needs for its collector's address."""
        if not (own := pool.own_collector):
            return []
        name = collector_address.name_of(own, self._list("COLLECTOR_HOST"))
        wanted = {"NETWORK_INTERFACE": str(own.ip), FOR_NEGOTIATOR: name}
        lines = ((self._definition(setting), value) for setting, value in wanted.items())
        changes = [(line, value) for line, value in lines if line.value != value]
        changes += self._lists_of_condor_had(pool)
        add = Instruction("Give this machine its collector's address:", commands_to_add(own))
        steps = [] if collector_address.is_added(own) else [add]
        return [*steps, *self._to_write("Only on this machine", changes)]

    def _lists_of_condor_had(self, pool: Pool) -> Changes:
        """Return the changes that put the collectors' names into the lists of condor_had.

        condor_had exits, and leaves no negotiator, unless it finds NETWORK_INTERFACE in its list.
        """
        changes, known = [], self._list("COLLECTOR_HOST")
        for setting in filter(self._list, ("HAD_LIST", "REPLICATION_LIST")):
            wanted = self._list(setting)
            for one in pool.collectors:
                name = collector_address.name_of(one, known)
                wanted = [
                    _renamed(entry, name) if _is_listed(one.head.host, [entry]) else entry
                    for entry in wanted
                ]
            if wanted != self._list(setting):
                changes.append((self._definition(setting), ", ".join(wanted)))
        return changes

    @staticmethod
    def _restart(own_address: Sequence[Instruction]) -> list[Instruction]:
        text = (
            "When every head node has its collector's address, restart HTCondor on one head node at"
            " a time. That ends the jobs that run on a head node itself, but no others:"
        )
        return [Instruction(text, ("systemctl try-restart condor",))] if own_address else []

    def required_changes(self, pool: Pool) -> list[Instruction]:
        address, changes = self._own_address(pool), self._collector_lines(pool)
        return [
            *address,
            *self._to_write(EVERYWHERE, changes),
            *self._restart(address),
            *self._central_manager(pool),
            *self._own_failover(),
            *self._reconfig(changes),
        ]

    def _own_failover(self) -> list[Instruction]:
        line = self._definition("MASTER_HA_LIST", "MASTER")
        text = (
            "With MASTER_HA_LIST, condor_master would start a second negotiator. On every head"
            f" node, write this {line.where}. Do not run condor_reconfig, because `activate` does:"
        )
        named = line.among(*NOT_FOR_THE_MASTER)
        return [Instruction(text, (line.without(*named),))] if named else []

    @property
    def _include(self) -> str:
        """Return the line that makes HTCondor read hadelect's file again, if that file exists."""
        return f"include ifexist : {self._place_of(FOR_THE_MASTER)}"

    def _read_ours_last(self, line: CondorDefinition) -> list[Instruction]:
        """Return the step that makes HTCondor read hadelect's file after `line`, if needed."""
        text = (
            f"HTCondor reads the DAEMON_LIST of {line.source} after hadelect's file. On every head"
            f" node that has this line, write this {line.where}:"
        )
        is_done = self._include in text_of(Path(line.source)).splitlines()
        is_needed = self._overrides(line, FOR_THE_MASTER) and not is_done
        return [Instruction(text, (self._include,))] if is_needed else []

    def _central_manager(self, pool: Pool) -> list[Instruction]:
        """Return the steps that this machine still needs to become a central manager of HTCondor.

        If the directory of the users' priorities is missing, HTCondor has never run here, because
        HTCondor makes that directory at its first start.
        """
        if not pool.replicates or is_dir(pool.state[0].parent):
            return super().required_changes(pool)
        text = (
            "HTCondor has never run on this machine. It needs the pool's CONDOR_HOST, key and"
            " token: copy /etc/condor from the present central manager. Then type the following,"
            " but start HTCondor only if the DAEMON_LIST that is shown has no NEGOTIATOR:"
        )
        show = "condor_config_val -verbose DAEMON_LIST"
        start = (self._install_for_master(), show, "systemctl enable --now condor")
        return [*super().required_changes(pool), Instruction(text, start)]

    def clients(self, pool: Pool) -> list[Instruction]:
        text = "Check that every machine of HTCondor's pool knows all central managers:"
        return [Instruction(text, (f"{HADELECT} check pool",))]

    def preparations(self, pool: Pool) -> list[Instruction]:
        address, (write, then) = self._own_address(pool), self._for_every_machine(pool)
        return [
            *self._read_ours_last(self._definition("DAEMON_LIST", "MASTER")),
            *address,
            *write,
            *self._restart(address),
            *self._central_manager(pool),
            *self._own_failover(),
            *then,
        ]

    def preparations_everywhere(self, pool: Pool) -> list[Instruction]:
        write, then = self._for_every_machine(pool)
        return [*write, *then]

    def _for_every_machine(self, pool: Pool) -> tuple[list[Instruction], list[Instruction]]:
        """Return the steps that write the lines for every machine, and those that apply them."""
        settings = FOR_A_COVERED_COLLECTOR if pool.collectors else FOR_A_DEAD_COLLECTOR
        timeouts = ((self._definition(name, "SCHEDD"), value) for name, value in settings.items())
        changes = [*self._collector_lines(pool), *timeouts]
        old = [
            f"{name} = {value}" for name, value in FOR_OLD_RELEASES.items() if name not in settings
        ]
        wait = "Wait until HTCondor runs with the new lines on all head nodes. Then, on"
        reconfig = self._reconfig(changes, wait if pool.collectors else "On")
        restart = (
            f"Only where HTCondor is older than {UPDATES_EVERY_COLLECTOR}, restart the schedd, now"
            " or later. Running jobs go on, but DAGMan, jobs of the local universe and jobs without"
            " a lease are restarted. Until its restart, such a schedd may ignore a central manager"
            " that has rebooted, for some minutes:"
        )
        block = (f"if version < {UPDATES_EVERY_COLLECTOR}", *old, "endif")
        then = [*reconfig, Instruction(restart, ("condor_restart -schedd",))]
        return self._to_write(EVERYWHERE, changes, block), then

    def required_changes_without_pool(self, pool: Pool) -> list[Instruction]:
        line = self._definition("DAEMON_LIST", "MASTER")
        steps = [] if line.among("NEGOTIATOR") else self._read_ours_last(line)
        own = pool.own_collector
        if own and self._definition("NETWORK_INTERFACE").value == str(own.ip):
            steps += self._to_write("On every head node", self._lists_of_condor_had(pool))
        return steps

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

        They remove the file FOR_THE_MASTER. If the administrator's own files start no negotiator on
        this machine, they write that file anew, with a line that starts one.
        """
        ours = shlex.quote(str(self._place_of(FOR_THE_MASTER)))
        add = f"echo 'DAEMON_LIST = $(DAEMON_LIST), NEGOTIATOR' > {ours}"
        has_one = f"{self._as_user('condor_config_val')} DAEMON_LIST | grep -qiw NEGOTIATOR"
        return [f"rm -f {ours}", f"{has_one} || {add}", self._as_user("condor_reconfig")]

    def _without_negotiator(self) -> list[str]:
        """Return the commands that take NOT_FOR_THE_MASTER out of DAEMON_LIST.

        They install the file FOR_THE_MASTER. Return [] if that file exists and DAEMON_LIST is right
        already. The administrator may have edited the file, and installing it would undo the edits.
        """
        listed = values.entries(self._definition("DAEMON_LIST", "MASTER").value.upper())
        named = dict.fromkeys(("MASTER", "COLLECTOR", *listed))
        stay = [name for name in named if name not in NOT_FOR_THE_MASTER]
        if stay == list(named) and exists(self._place_of(FOR_THE_MASTER)):
            if not self._hides_second_negotiator():
                return []
            place = shlex.quote(str(self._place_of(FOR_THE_MASTER)))
            return [f"echo '{ONLY_ONE} = False' >> {place}"]
        more = [f"DAEMON_LIST = {', '.join(stay)}"] if len(stay) > 2 else []
        return [self._install_for_master(*more), self._require_no_negotiator()]

    def _install_for_master(self, *more: str) -> str:
        allow_two = [f"{ONLY_ONE} = False"] * self._has_second
        return self._install_command(FOR_THE_MASTER, *more, *allow_two)

    def _hides_second_negotiator(self) -> bool:
        """Return whether the two negotiators' ads would replace each other in this collector."""
        return (
            self._has_second
            and self._definition(ONLY_ONE, "COLLECTOR").value.lower() in parser.TRUE
        )

    def _require_no_negotiator(self) -> str:
        """Return a command that fails if DAEMON_LIST still has a daemon that hadelect replaces.

        That can happen, because a file that HTCondor reads after ours may set DAEMON_LIST again.
        """
        ask = self._as_user("condor_config_val -subsystem MASTER")
        advice = (
            f"This line overrides the file of hadelect. Write `{self._include}` at the end of its"
            f" file, or take {', '.join(NOT_FOR_THE_MASTER)} out of the line:"
        )
        return CheckCommand(
            f"if {ask} DAEMON_LIST | grep -qiwE '{'|'.join(NOT_FOR_THE_MASTER)}'; then"
            f" echo {shlex.quote(advice)}; {ask} -verbose DAEMON_LIST; exit 1; fi"
        )


def _renamed(entry: str, name: str) -> str:
    """Return this entry of COLLECTOR_HOST with another host, but with the same port."""
    return name + entry.strip("<>").partition(host_of(entry))[2].removeprefix("]")


def _is_listed(host: str, collectors: list[str]) -> bool:
    """Return whether an entry of COLLECTOR_HOST is this host, by a name or by an address."""
    hosts = list(map(host_of, collectors))
    if short_name(host) in map(short_name, hosts):
        return True
    found = own_entry.resolve_within_limit([host, *hosts])
    # Debian resolves a machine's own name to 127.0.1.1.
    for name, ips in found.items():
        if any(ip_address(ip).is_loopback for ip in ips):
            found[name] = ips | own_entry.own_addresses()
    return any(found.get(host, frozenset()) & found.get(one, frozenset()) for one in hosts)


class ScheddRecipe(CondorRecipe):
    """Sets up a new schedd, beside any schedd that condor_master runs."""

    pool = "schedd"
    needs_address = True
    PORT = 9615
    # A shadow (condor_shadow) is the process that the schedd starts for each running job.
    # Each shadow listens at a port of its own, because condor_shared_port belongs to one machine,
    # and need not run there. The range has room for HTCondor's default of 10,000 running jobs, and
    # ends below the ports that Linux gives to other programs. Outgoing connections use the range,
    # too, because the next leader can reset a dead leader's connection only if its firewall admits
    # that port.
    SHADOW_PORTS = ("21000", "31999")
    FOR_USERS = "60-hadelect-schedd.config"
    # Without this variable, a user's command that is under way at a power cut waits six minutes.
    # The first probe must find the next leader, because the second one follows only 75 s later.
    NOTICES_A_MOVE = "_CONDOR_TCP_KEEPALIVE_INTERVAL=20"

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

    @property
    def may_be_new(self) -> bool:
        return True

    def lines(self) -> str:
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
"""

    def _shadow_ports(self, environment: Iterable[tuple[str, str]] = ()) -> str:
        """Return the range of ports at which the shadows listen, in words, or "" if none is set."""
        known = self._settings | {
            name.upper().removeprefix("_CONDOR_"): value for name, value in environment
        }
        ranges = ((known[f"{kind}LOWPORT"], known[f"{kind}HIGHPORT"]) for kind in ("IN_", ""))
        return next((f"{low} to {high}" for low, high in ranges if low and high), "")

    def _port(self, pool: Pool) -> int:
        return (port_in(pool.controllee.argv) or [self.PORT])[0]

    def preparations(self, pool: Pool) -> list[Instruction]:
        ports = self._shadow_ports(pool.controllee.environment)
        shadows = f"the TCP ports {ports}" if ports else "all TCP ports"
        text = (
            f"In the firewall of every head node, open the schedd's port {self._port(pool)} for TCP"
            f" and UDP. Also let the execute nodes reach {shadows}, because each running job"
            " transfers its files through one of them."
        )
        others = self.required_changes(pool) or self._beside_own_failover()
        return [*others, *self._access_of_users(), Instruction(text)]

    def required_changes(self, pool: Pool) -> list[Instruction]:
        """Add a step if a schedd in MASTER_HA_LIST has the same spool or name as our schedd."""
        steps, line = super().required_changes(pool), self._definition("MASTER_HA_LIST", "MASTER")
        if not line.among("SCHEDD"):
            return steps
        is_same_queue = Path(self._settings["SPOOL"]).resolve() in map(Path.resolve, pool.state)
        if is_same_queue or self._definition("SCHEDD_NAME").value == self._name:
            text = (
                "With MASTER_HA_LIST, condor_master would run a second schedd with the same"
                f" {'spool directory' if is_same_queue else 'name'}. On every machine that has that"
                f" setting, write this {line.where}, and restart HTCondor:"
            )
            steps.append(Instruction(text, (line.without("SCHEDD"),)))
        return steps

    def _beside_own_failover(self) -> list[Instruction]:
        line = self._definition("MASTER_HA_LIST", "MASTER")
        text = (
            f"Advice: with the MASTER_HA_LIST of {line.source}, HTCondor fails over a schedd of its"
            " own. That schedd goes on, and keeps its jobs. hadelect makes another schedd, with an"
            " empty queue."
        )
        return [Instruction(text)] if line.among("SCHEDD") else []

    def _access_of_users(self) -> list[Instruction]:
        line = self._definition("ALLOW_WRITE_SCHEDD")
        text = (
            f"The {line.name} of {line.source} overrides hadelect's file. Unless it admits the"
            f" users of the new schedd, write this {line.where} on every head node:"
        )
        admit = f"{line.name} = $({line.name}) *@$(UID_DOMAIN)"
        return [Instruction(text, (admit,))] if self._overrides(line, self.FOR_USERS) else []

    def takeover(self, pool: Pool) -> list[str]:
        spool = f"install -d -o condor -g condor {shlex.quote(str(pool.state[0]))}"
        is_there = exists(self._place_of(self.FOR_USERS))
        return [spool, *([] if is_there else [self._install_command(self.FOR_USERS)])]

    def clients(self, pool: Pool) -> list[Instruction]:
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
            steps.append(Instruction(f"{where} describe the schedd:", (write,)))
            text = (
                "Each user needs a token from `condor_token_create -identity USER@UID_DOMAIN` in"
                " ~/.condor/tokens.d/, and this line in the shell's profile:"
            )
            choice = f"export _CONDOR_SCHEDD_DAEMON_AD_FILE={self._ad} {self.NOTICES_A_MOVE}"
            steps.append(Instruction(text, (choice,)))
        return steps
