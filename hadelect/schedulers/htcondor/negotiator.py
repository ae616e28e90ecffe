"""Checks that HTCondor's negotiator can match jobs, and publishes the users' priorities.

docs/admin/htcondor.md describes the same behaviour for administrators.
"""

import contextlib
import os
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import ClassVar

from hadelect.config import parser, values
from hadelect.config.model import Config
from hadelect.config.own_entry import short_name
from hadelect.core.fault_names import FaultName
from hadelect.core.texts.pool_name import HADELECT
from hadelect.core.vocabulary import Outcome
from hadelect.schedulers.htcondor import accounting
from hadelect.schedulers.htcondor.collectors import is_filling
from hadelect.schedulers.htcondor.program import NEGOTIATOR
from hadelect.schedulers.htcondor.reconfig import ADDRESS_FILE
from hadelect.schedulers.htcondor.refusals import Refusals
from hadelect.schedulers.htcondor.service import CondorService, journal_obstacles
from hadelect.schedulers.htcondor.startds import Startds
from hadelect.schedulers.htcondor.tools import CondorDefinition, Tools
from hadelect.schedulers.machine import ToolResult
from hadelect.schedulers.owners import real_uid
from hadelect.schedulers.service import Obstacle, QueryResult, Severity
from hadelect.system import proc
from hadelect.system.waiting import wait_until

# condor_master must not start these daemons, because hadelect runs or replaces them.
NOT_FOR_THE_MASTER = ("NEGOTIATOR", "HAD", "REPLICATION")
MASTERS_LISTS = ("DAEMON_LIST", "MASTER_HA_LIST")  # condor_master starts the daemons of both.
SETTINGS = (
    *(*MASTERS_LISTS, "ACCOUNTANT_DATABASE_FILE", ADDRESS_FILE),
    *("COLLECTOR_HOST", "COLLECTOR_LOG", "COLLECTOR_ADDRESS_FILE"),
)
COLLECTOR = "condor_collector"
POLL_SECONDS = 0.25
REPORT_SECONDS = 15.0  # A new negotiator has sent its ad to the collector twice within this time.
ONLY_ONE = "COLLECTOR_ALLOW_ONLY_ONE_NEGOTIATOR"


class NegotiatorService(CondorService):
    program = NEGOTIATOR
    harm_of_restore = ""
    compared: ClassVar = {
        "TRUST_DOMAIN": "TRUST_DOMAIN",
        "ACCOUNTING_DOMAIN": "ACCOUNTING_DOMAIN",
        "GROUP_*": "GROUP_.*",
        "*_LIMIT": r"(?!DETECTED_).*_LIMIT|CONCURRENCY_LIMIT_DEFAULT.*",
        "PRIORITY_HALFLIFE": "PRIORITY_HALFLIFE",
        "*_PRIO_FACTOR": ".*_PRIO_FACTOR",
        "*PREEMPTION*": "PREEMPTION_.*|NEGOTIATOR_CONSIDER_(EARLY_)?PREEMPTION",
        "NEGOTIATOR_*_RANK": "NEGOTIATOR_.*_RANK",
        "NEGOTIATOR_*_CONSTRAINT": "NEGOTIATOR_.*_CONSTRAINT",
    }

    def __init__(self, config: Callable[[], Config]) -> None:
        super().__init__(config)
        self._usage = ""  # The result of `_usage_of` when the negotiator was last seen active.
        # The host whose collector last knew the negotiator. A standby asks it first.
        self._answering = ""
        self._reported_pid = 0  # The pid of the last negotiator that a collector has listed.
        self._refusals, self._startds = Refusals(), Startds()

    def environment(self) -> dict[str, str]:
        """Make the negotiator send its ad more often.

        A collector that has just started then learns of the negotiator in seconds, not minutes.
        """
        return {"_CONDOR_NEGOTIATOR_UPDATE_INTERVAL": "10"}

    # --- Are users served? ---

    def ask(self, *, leads: bool) -> QueryResult:
        """Check that a collector knows the negotiator, and on the leader that it is not frozen.

        The negotiator itself is not asked, because a healthy one answers nothing during a long
        cycle.
        """
        config = self._config()
        if not leads:
            return self._ask_collectors(leads=False)
        if not self._wait_for_activity(config.check.timeout):
            return QueryResult(
                Outcome.FAILED,
                f"the negotiator has shown no activity for {config.check.timeout:g} s",
            )
        # The first probe comes before the negotiator's first ad, and the next probe comes only much
        # later. So the first probe waits for that ad.
        pid = self.pid
        answer = wait_until(
            lambda: self._ask_collectors(leads=True),
            0 if pid == self._reported_pid else REPORT_SECONDS,
            4 * POLL_SECONDS,
            lambda answer: answer.outcome is Outcome.DONE or pid != self.pid,
        )
        if answer.outcome is Outcome.DONE:
            self._reported_pid = pid
        return answer

    def _ask_collectors(self, *, leads: bool) -> QueryResult:
        """Ask one collector after the other, until one of them lists the negotiator.

        The leader ignores the ad of another head node's negotiator, which outlives a power cut. It
        asks further collectors only if its own is silent or new, as after `condor_restart`.
        """
        config, tools = self._config(), self._tools
        me, hosts = config.me.host, [member.host for member in config.members]
        first = me if leads else self._answering
        dead = set(map(short_name, hosts)) - {short_name(me)} if leads else set()
        collectors, because = tools.collectors_of([me, *hosts]), ""
        for host in sorted(collectors, key=lambda one: one != first):
            ran = _negotiators(tools, collectors[host])
            if ran.code == 0 and set(map(short_name, ran.output.split())) - dead:
                self._answering = host
                return QueryResult(Outcome.DONE)
            unknown = (
                f"the collector on {host} knows no negotiator; see NegotiatorLog on the leader"
            )
            because = because or (unknown if ran.code == 0 else _silent(host, ran))
            if leads and host == me and ran.code == 0 and not is_filling(tools, collectors[me]):
                break
        return QueryResult(Outcome.UNKNOWN, because)

    def _wait_for_activity(self, seconds: float) -> bool:
        """Wait until the negotiator has had CPU time since the last call.

        Return False at a timeout. Even an idle negotiator wakes up (see defaults.py).
        """

        def is_new(usage: str) -> bool:
            return usage not in {"", self._usage}

        usage = wait_until(lambda: _usage_of(self.pid), seconds, POLL_SECONDS, is_new)
        if not is_new(usage):
            return False
        self._usage = usage
        return True

    def tend(self) -> None:
        """Send the users' priorities from the negotiator to all collectors."""
        config, tools = self._config(), self._tools
        collectors = tools.collectors_of([member.host for member in config.members])
        settings = tools.settings(ONLY_ONE, "COLLECTOR_HOST")
        everywhere = {*collectors.values(), *values.entries(settings["COLLECTOR_HOST"])}
        is_only = settings[ONLY_ONE].lower() in parser.TRUE
        accounting.publish(tools, collectors[config.me.host], sorted(everywhere), is_only=is_only)

    # --- Could this member serve? ---

    def obstacles(self, *, leads: bool, in_doubt: bool) -> list[Obstacle]:
        config, tools = self._config(), self._tools
        if config.witness:
            return []
        try:
            settings = tools.settings(*SETTINGS)
        # A running negotiator has not read the broken configuration, so a leader need not move.
        except OSError as error:
            return [
                Obstacle(
                    Severity.NOT_READY if leads else Severity.UNABLE,
                    str(error),
                    FaultName.SCHEDULER_MISCONFIGURED,
                )
            ]
        self._follow_master(settings, leads=leads)
        host = config.me.host
        own = tools.collectors_in(settings["COLLECTOR_HOST"], [host])[host]
        # Before the cut-over, condor_master runs the only negotiator.
        when = "" if self.is_in_daemon else f"if `{HADELECT} activate` has already run here, "
        found = list(_daemons_of_the_master(tools, settings, when))
        if (log := Path(settings["ACCOUNTANT_DATABASE_FILE"])).is_absolute():
            found += journal_obstacles(log, leads=leads)
        has_answered = leads and not in_doubt and self._answering in {"", host}
        if not has_answered and (ran := _negotiators(tools, own)).code != 0:
            # Users' queries can keep a collector busy, and the negotiator then asks another one. So
            # a leader hands over only if the collector does not run, or is stopped by a signal.
            stays = leads and _runs(COLLECTOR) and not _is_stopped(COLLECTOR)
            severity = Severity.NOT_READY if stays else Severity.UNABLE
            name = FaultName.COLLECTOR_SILENT
            return [*found, Obstacle(severity, _silent(host, ran), name, shows_on_standby=True)]
        found += self._refusals.obstacles(tools, own, Path(settings["COLLECTOR_LOG"]))
        if self.is_in_daemon and (address_file := settings["COLLECTOR_ADDRESS_FILE"]):
            found += self._startds.obstacles(tools, own, Path(address_file), config.state_dir)
        return found


def _negotiators(tools: Tools, collector: str) -> ToolResult:
    return tools.run("condor_status", "-pool", collector, "-negotiator", "-af", "Machine")


def _runs(program: str) -> bool:
    """Return whether any user runs this program. Its port may belong to condor_shared_port."""
    for pid in proc.pids():
        with contextlib.suppress(OSError):
            if proc.stat(pid).name == program[:15]:
                return True
    return False


def _is_stopped(program: str) -> bool:
    """Return whether a signal has stopped a process of this program that has our own real uid."""
    for process in (Path(f"/proc/{pid}") for pid in proc.pids()):
        with contextlib.suppress(OSError):
            is_program = (process / "exe").readlink().name == program
            if is_program and proc.stat(process).state == "T" and real_uid(process) == os.getuid():
                return True
    return False


def _silent(host: str, ran: ToolResult) -> str:
    """Return the message that the collector on `host` does not answer.

    The complaint of condor_status is only general advice. So it is included only if the tool could
    not be started.
    """
    because = f" ({ran.complaint})" if ran.code == 127 else ""
    return (
        f"the collector on {host} does not answer{because}; after `condor_off`, run `condor_on` on"
        " each machine that was switched off; otherwise see `systemctl status condor` there"
    )


def _daemons_of_the_master(
    tools: Tools, settings: Mapping[str, str], when: str
) -> Iterator[Obstacle]:
    for name in MASTERS_LISTS:
        if not CondorDefinition(name, settings[name]).among(*NOT_FOR_THE_MASTER):
            continue
        line = tools.definition(name, "MASTER")
        if named := line.among(*NOT_FOR_THE_MASTER):
            yield Obstacle(
                Severity.NOT_READY,
                f"{name} contains {', '.join(named)}, so condor_master may start a second"
                f" negotiator; {when}write `{line.without(*named)}` {line.where}, and run"
                " `condor_reconfig`",
                FaultName.OWN_SERVICE_ENABLED,
            )


def _usage_of(pid: int) -> str:
    """Return the process's CPU time and context switches as a text, or "" if it is stopped or gone.

    The text changes whenever the kernel runs the process.
    """
    with contextlib.suppress(OSError):
        stat = proc.stat(pid)
        switches = [proc.status(pid, f"{non}voluntary_ctxt_switches") for non in ("", "non")]
        return "" if stat.state == "T" else f"{pid} {stat.ticks} {switches}"
    return ""
