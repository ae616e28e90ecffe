"""Collects what a running member reports about itself: its status, its metrics, its HTTP answers.

The package hadelect/reports/status has the pure functions that build the replies. They are fed here
with the present values of the member's parts. None of these parts is changed.
"""

import asyncio
import contextlib
import time
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from hadelect.config.model import CollectorAddress
from hadelect.core.fault_names import FaultName
from hadelect.core.frozen import replace
from hadelect.core.messages import Controllee
from hadelect.core.queries.peers import reached, reaches
from hadelect.core.reported_fault import ReportedFault
from hadelect.core.scheduler.hung_peers import may_hang_unheard
from hadelect.core.texts.explain import explain
from hadelect.core.texts.pool_name import HADELECT
from hadelect.core.texts.sentences import explained, unfenced, weak_fence
from hadelect.core.vocabulary import ControlleeState, Role, Rules
from hadelect.had.activator import Activator
from hadelect.had.boot_check import BootCheck
from hadelect.had.collector_cover import CollectorCover, covered_text
from hadelect.had.config_in_force import ConfigInForce
from hadelect.had.control import killed_stops
from hadelect.had.control.split_watch import SplitWatch
from hadelect.had.driver import Driver, Pulse
from hadelect.had.foreign import ForeignWatch
from hadelect.had.network.peers import Peers
from hadelect.had.own_unit_check import OwnUnitCheck
from hadelect.had.service.watch import ServiceWatch
from hadelect.had.service_address import AddressKeeper
from hadelect.had.telemetry.metrics import Metrics, health_readings
from hadelect.had.telemetry.recorder import FlightRecorder
from hadelect.log import Log
from hadelect.metrics import Reading
from hadelect.net import tls
from hadelect.net.tls import Credentials
from hadelect.net.web.server import HttpView, WebView
from hadelect.pb.control_pb2 import Notice, StatusReply
from hadelect.reports.faults.health import judge_pool
from hadelect.reports.faults.notices import warnings
from hadelect.reports.history.history_file import History
from hadelect.reports.status.explanation import explain_dict, explain_reply
from hadelect.reports.status.pages import line_of, page
from hadelect.reports.status.reply import status_of
from hadelect.reports.status.status_json import status_dict
from hadelect.state_dir.drill_results import DrillResults


@dataclass(eq=False)
class StatusReporter:
    """Builds the reply to `hadelect status`, and logs a summary regularly."""

    driver: Driver
    in_force: ConfigInForce
    peers: Peers
    tls: Credentials | None
    log: Log
    history: History
    drill_results: DrillResults
    activator: Activator
    address: AddressKeeper | None
    cover: CollectorCover
    service: ServiceWatch | None
    splits: SplitWatch
    foreign: ForeignWatch
    boot_check: BootCheck
    own_unit_check: OwnUnitCheck
    # The address of this member's replication daemon, or "" if it has none.
    replication: str
    # Returns whether the scheduler has neither a PID namespace nor a cgroup around it.
    is_unfenced: Callable[[], bool]
    why_only_cgroup: Callable[[], str]  # Returns "" unless the fence is `cgroup`.

    def may_escape(self) -> bool:
        return self.in_force.facts.may_escape or bool(self.why_only_cgroup())

    def status(self) -> StatusReply:
        """Return the status of the pool as this member sees it. Any thread may call this."""
        driver, in_force = self.driver, self.in_force
        links = [self.peers.link(name) for name in in_force.rules.others]
        digests = {link.name: link.config_digest for link in links}
        other_files = tuple((link.name, link.file_differs) for link in links)
        notices = (*self._warnings(), *self._expiries(), *self._unit_warnings(), *self._notes())
        facts = replace(in_force.facts, notices=notices, other_files=other_files)
        facts = replace(facts, may_escape=self.may_escape())
        reply = status_of(facts, digests, driver.state, driver.now)
        reply.replication, reply.shares_state = self.replication, in_force.rules.shares_state
        reply.activation.CopyFrom(self.activator.to_wire(driver.state))
        if address := in_force.config.service_address:
            reply.service_address = str(address.interface)
        for row in reply.members:
            row.proved_at = self.drill_results.passed.get(row.member, 0)
        return reply

    def _warnings(self) -> Iterator[Notice]:
        in_force, rules = self.in_force, self.in_force.rules
        about_list = FaultName.MEMBER_LIST_DIFFERS if rules.is_voter else FaultName.NOT_A_MEMBER
        replaced = outdated_program(rules, self.driver.state.controllee, self.foreign.replaced)
        own: dict[FaultName, Iterable[str]] = {
            FaultName.CONFIG_WARNING: in_force.still_true(in_force.file_warnings),
            about_list: [in_force.warning_about_list()],
            FaultName.RELOAD_REFUSED: [in_force.refused_reload],
            FaultName.LOG_FAILS: [self.log.trouble, self.history.trouble],
            FaultName.SERVICE_ADDRESS: self.address.warnings if self.address else (),
            FaultName.COLLECTOR_ADDRESS: self.cover.report.warnings,
            FaultName.RESTART_PENDING: [*in_force.changes_for_next_start(), *replaced],
            FaultName.UNFENCED: [unfenced(rules)] if self.is_unfenced() else (),
        }
        for name, texts in own.items():
            yield from warnings(name, texts, rules.me)
        for old in may_hang_unheard(rules, self.driver.state, self.driver.now):
            text = (
                f"if {old} is still on, switch it off before you repair its network: its scheduler"
                " may hang in a write, which would then damage the shared state"
            )
            yield from warnings(FaultName.LATE_WRITE_POSSIBLE, [text], old)
        for head in rules.identity.members:
            yield from warnings(FaultName.DRILL_FAILED, self.drill_results.warnings([head]), head)
        for peer in self.driver.state.peers:
            # The status already shows a refused peer, with the reason for the refusal.
            if not peer.refused_because and peer.name in rules.voters:
                yield from self.peers.link(peer.name).warnings()

    def _expiries(self) -> Iterator[Notice]:
        """Yield one notice for all members whose certificates expire at the same time."""
        rules = self.in_force.rules
        heard = reached(rules, self.driver.state, self.driver.now)
        told = {one: self.peers.link(one).certificate_fault for one in rules.others if one in heard}
        told[rules.me] = tls.expiry_fault(self.tls)
        alike: dict[ReportedFault, list[str]] = {}
        for name in sorted(filter(told.get, told)):
            alike.setdefault(told[name], []).append(name)
        for fault, names in alike.items():
            text = f"on {', '.join(names)}: {fault.text}"
            yield Notice(name=fault.name, text=text, member=names[0], because=fault.text)

    def _unit_warnings(self) -> Iterator[Notice]:
        rules = self.in_force.rules
        heard = reached(rules, self.driver.state, self.driver.now)
        links = {name: self.peers.link(name) for name in rules.others if name in heard}
        told = {name: (link.boot_warning, link.own_unit_warning) for name, link in links.items()}
        told[rules.me] = (self.boot_check.warning, self.own_unit_check.warning)
        faults = (FaultName.UNIT_NOT_ENABLED, FaultName.OWN_UNIT_CAN_START)
        for name in filter(told.get, rules.voters):
            for fault, text in zip(faults, told[name], strict=True):
                yield from warnings(fault, [text and f"on {name}: {text}"], name)

    def _notes(self) -> Iterator[Notice]:
        service, stop, now = self.service, self.driver.state.killed_stop, time.time()
        notes = {
            FaultName.SPLIT_BRAIN_ENDED: self.splits.notes(now),
            FaultName.JOBS_LOST: service.ledger.notes(now) if service else [],
            FaultName.STOP_KILLED: killed_stops.notes(self.in_force.rules, stop, now),
            FaultName.COLLECTOR_COVERED: list(map(covered_text, self._covered())),
        }
        if why := self.why_only_cgroup():  # A warning would change the exit code of `check pool`.
            rules = self.in_force.rules
            notes[FaultName.UNFENCED] = [
                f"on {rules.me}: {weak_fence(rules.identity.controllee, why)}"
            ]
        for name, texts in notes.items():
            yield from (Notice(name=name, text=text, is_note=True) for text in texts)

    def _covered(self) -> Iterator[CollectorAddress]:
        """Yield the addresses that this member covers, or a member that it still hears."""
        rules = self.in_force.rules
        heard = reached(rules, self.driver.state, self.driver.now)
        links = (self.peers.link(name) for name in rules.others if name in heard)
        told = {ip for link in links for ip in link.covered_addresses}
        for one in self.in_force.config.collector_addresses:
            if one in self.cover.report.covered or str(one.ip) in told:
                yield one

    def readings(self) -> Iterator[Reading]:
        """Yield the gauges that do not come from the core's state. Any thread may call this."""
        driver, facts = self.driver, self.in_force.facts
        service, rules = self.service, facts.rules
        yield from health_readings(judge_pool(self.status()))
        yield "jobs_lost_timestamp_seconds", service.ledger.newest.lost_at if service else 0
        warnings = copy.warnings if (copy := driver.state.replica) else ()
        by_replication = any(one.name == FaultName.RELOAD_REFUSED for one in warnings)
        yield "config_reload_failed", bool(self.in_force.refused_reload) or by_replication
        expiry = tls.expiry_in_use(self.tls)
        yield "certificate_expiry_timestamp_seconds", expiry.at
        yield "certificate_warning_timestamp_seconds", expiry.warns_at
        covered = self.cover.report.covered
        for one in self.in_force.config.collector_addresses:
            yield "collector_covered", one in covered, one.head.name, str(one.ip)
        yield "lines_dropped", self.log.dropped, "log"
        yield "lines_dropped", self.history.dropped, "history"
        for name in rules.identity.members:
            yield "drill_passed_timestamp_seconds", self.drill_results.passed.get(name, 0), name
        for peer in (peer for peer in driver.state.peers if peer.name in rules.voters):
            digest = self.peers.link(peer.name).config_digest
            differs = digest not in ("", facts.config_digest) and reaches(rules, peer, driver.now)
            yield "config_mismatch", differs or bool(peer.refused_because), peer.name

    async def log_regularly(self) -> None:
        """Log one line of status at regular intervals, until the task is cancelled.

        A reload begins a new interval, because it may have changed the interval's length.
        """
        while True:
            interval = max(1.0, self.in_force.config.log.update_interval)
            try:
                async with asyncio.timeout(interval):
                    await self.in_force.reloaded.wait()
                self.in_force.reloaded.clear()
            except TimeoutError:
                self.log.info(line_of(self.status()))


@dataclass(eq=False)
class HttpAnswers:
    """Computes the content of each HTTP page, in the server's threads."""

    driver: Driver
    in_force: ConfigInForce
    status: Callable[[], StatusReply]
    timeline: Callable[[], dict[str, Any]]
    pulse: Pulse
    metrics: Metrics
    readings: Callable[[], Iterable[Reading]]
    recorder: FlightRecorder | None
    may_escape: Callable[[], bool]

    def view(self) -> HttpView:
        return HttpView(
            leads=self._leads,
            alive=lambda: self.pulse.beats,
            ready=lambda: self.driver.state.role is not Role.PRE,
            status=lambda: status_dict(self.status()),
            page=self._page,
            metrics=self._metrics_text,
            web=WebView(explain=self._explain, timeline=self.timeline),
        )

    def _leads(self) -> bool:
        """Return whether this member leads with a valid lease, and its scheduler runs."""
        state = self.driver.state
        led = state.leading if state.controllee.state is ControlleeState.RUNNING else None
        return led is not None and self.driver.now < led.authority_until

    def _page(self) -> str:
        reasons = explain(self.in_force.rules, self.driver.state, self.driver.now)
        return page(self.status(), map(explained, reasons))

    def _explain(self) -> dict[str, Any]:
        rules, state, now = self.in_force.rules, self.driver.state, self.driver.now
        return explain_dict(
            explain_reply(rules, state, rules.me, now, may_escape=self.may_escape())
        )

    def _metrics_text(self) -> bytes:
        driver = self.driver
        dropped = self.recorder.dropped if self.recorder else 0
        readings: list[Reading] = [*self.readings(), ("lines_dropped", dropped, "flight")]
        return self.metrics.text(self.in_force.rules, driver.state, driver.now, readings)


def outdated_program(
    rules: Rules, controllee: Controllee, replaced: frozenset[str]
) -> Iterator[str]:
    """Yield a warning if an upgrade has deleted the running program, or switched its link."""
    if controllee.state is not ControlleeState.RUNNING:
        return
    with contextlib.suppress(OSError):
        running = str(Path(f"/proc/{controllee.pid}/exe").readlink())
        if running.endswith(" (deleted)") or running in replaced:
            yield (
                f"the program of {rules.identity.controllee} on {rules.me} was replaced:"
                f" `{HADELECT} restart` starts the new one"
            )
