"""Carries out operators' commands on this member, or forwards them to the right member.

1. A command is forwarded only once. A member that gets a command from another member carries it out
   or refuses it.
2. Every command is answered in limited time. The answer says what was done, or why it was not done.

A hold is a `hadelect pause` or a `hadelect disable`. The holder is the head node on which the
scheduler then stays.
"""

import asyncio
import contextlib
import math
import time
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

import grpc
import grpc.aio

from hadelect.config.defaults import Scheduler, usual_mode
from hadelect.config.errors import InvalidValue
from hadelect.config.model import Config
from hadelect.config.values import address
from hadelect.core.effects import Answer
from hadelect.core.election.resign import EVEN_IF_NOT_READY, cannot_take_over, handover_warning
from hadelect.core.events import ChangePool, Drain, ForcePool, Handover, HoldPool, Restart, Retry
from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.membership.pool_config import force_refusal
from hadelect.core.messages import Facts
from hadelect.core.queries.fitness import unfit_because
from hadelect.core.queries.peers import reached
from hadelect.core.scheduler.start_gate import lacks_daemon, successor
from hadelect.core.state import State
from hadelect.core.texts.pool_name import HADELECT
from hadelect.core.texts.sentences import (
    LONGEST_REASON,
    LONGEST_STORED_REASON,
    held,
    not_known,
    shortened,
    stranger,
)
from hadelect.core.vocabulary import ControlleeState, Hold, Millis, Name, Rules, Term
from hadelect.had.activator import Activator
from hadelect.had.control import killed_stops
from hadelect.had.control.restore import Restorer
from hadelect.had.driver import Driver
from hadelect.had.healed_splits import HealedSplits
from hadelect.had.readiness import compares, last_lack, why_cold
from hadelect.had.service.actions import call
from hadelect.had.service.verdict import report_of
from hadelect.had.service.watch import CHECK_SECONDS, ServiceWatch
from hadelect.net import transport
from hadelect.net.tls import Credentials, admits
from hadelect.net.transport import AddressBook, Unresolvable, reason
from hadelect.net.wire import MAX_BYTES, PROTOCOL, Wire, put_facts, take_facts
from hadelect.pb.control_pb2 import (
    ChangeMembersRequest,
    CommandReply,
    DrainRequest,
    DrillRequest,
    ExplainReply,
    HandoverRequest,
    HistoryReply,
    HistoryRequest,
    HoldRequest,
    ReloadedVariable,
    ReloadReply,
    RestartRequest,
    RestoreStateRequest,
    RetryRequest,
    SetActivationRequest,
    StatusReply,
)
from hadelect.pb.control_pb2_grpc import ControlStub
from hadelect.pb.election_pb2 import ExamineRequest, OperateRequest
from hadelect.reports.history.history_file import LONGEST_REPLY
from hadelect.reports.status.explanation import explain_reply
from hadelect.reports.status.pool_warnings import held_in_words
from hadelect.reports.status.reply import leads_or_follows
from hadelect.startup.reload import ReloadResult
from hadelect.startup.start_needs import why_no_start
from hadelect.state_dir.replication_progress import DaemonProgress
from hadelect.system.manual import manual
from hadelect.system.text import printable

OPERATE = "/hadelect.v1.Election/Operate"
# Seconds to look up another member's address, and extra seconds for its reply to a command.
FORWARD_SLACK = 1.0
LONGEST_NAME = 100  # An operator's name is cut to this length.
MAX_WAIT = 3600.0
START_WAIT = 60.0  # The default of `restart --wait`, which comes on top of the time for the stop.
# A planned move waits at most this long for a replication daemon that may be restarting.
RESTART_SECONDS = 5.0
LEASE = "HAD_LEASE_DURATION"
AGREE_SECONDS = 2.0
# Long enough for each peer to report its state. Standbys report to each other only three times per
# lease.
REPORT_SECONDS = 6.0
HOLD_SECONDS = 1.0  # The holder checks this often whether the time limit of its hold has passed.


@frozen_struct
class CommandDeps:
    driver: Driver
    config: Callable[[], Config]
    wire: Wire
    book: AddressBook
    tls: Credentials | None
    status: Callable[[], StatusReply]
    # Returns the seconds that a command may take if the operator sets no limit.
    patience: Callable[[], float]
    reload: Callable[[str], Awaitable[ReloadResult]]
    drill: Callable[[DrillRequest], Awaitable[CommandReply]]
    restorer: Restorer
    activator: Activator
    healed_splits: HealedSplits
    service: ServiceWatch | None = None
    may_escape: Callable[[], bool] = bool  # Returns whether the scheduler's fence may be weak.
    renew_user: Callable[[], Awaitable[None]] | None = None

    async def channel(
        self, name: Name, seconds: float, longest: int = MAX_BYTES
    ) -> grpc.aio.Channel:
        """Open a new gRPC channel to the member `name`.

        `seconds` limits the look-up of its address. `longest` is the size of the largest accepted
        answer, in bytes. Raises Unresolvable if the address cannot be found.
        """
        rules = self.driver.rules
        endpoint = self.book.endpoint(name) or await self.book.refresh(name, seconds)
        options = transport.channel_options(rules.heartbeat_ms, rules.lease_ms, longest)
        return transport.dial(endpoint, self.book.host(name), options, self.tls)


@frozen_struct
class Leases:
    """The lease's duration in this member's hadelect.conf, and in the pool."""

    # The lease that this member proposes. In mode majority, it is LONGEST_LEASE_MS at most, even if
    # the file has a higher value.
    file: Millis
    pool: Millis


class Commands:
    def __init__(self, deps: CommandDeps) -> None:
        self._deps = deps
        self._driver = deps.driver
        self.me = deps.driver.rules.me
        self._progress = DaemonProgress(deps.config().state_dir)

    @property
    def _rules(self) -> Rules:
        return self._driver.rules

    @property
    def _leader(self) -> Name | None:
        """Return the leader's name, or None if this member neither leads nor hears a leader."""
        state = self._driver.state
        return state.leader if leads_or_follows(state, self._driver.now) else None

    def status(self) -> StatusReply:
        return self._deps.status()

    def explain(self, member: str) -> ExplainReply | None:
        """Return the reply to `hadelect explain` for `member`, or None if it is not in the pool.

        An empty name means this member.
        """
        name = Name(member or self.me)
        if name not in self._rules.voters and name != self.me:
            return None
        driver, allowed = self._driver, self._deps.may_escape()
        return explain_reply(self._rules, driver.state, name, driver.now, may_escape=allowed)

    # --- Commands from an operator ---

    async def handover(self, request: HandoverRequest) -> CommandReply:
        if self._leader == self.me:
            return await self._hand_over(request)
        wait = self._time_limit(request) if request.wait_seconds > 0 else math.inf
        return await self._forward_to_leader(OperateRequest(handover=request), wait)

    async def drain(self, request: DrainRequest) -> CommandReply:
        if request.member in ("", self.me):
            return await self._with_outcome(self._drain(request))
        return await self._forward_to(request.member, OperateRequest(drain=request), math.inf)

    async def retry(self, request: RetryRequest) -> CommandReply:
        if request.member in ("", self.me):
            return await self._retry(request)
        return await self._forward_to(request.member, OperateRequest(retry=request))

    async def restart(self, request: RestartRequest) -> CommandReply:
        to = request.member or self._leader
        if to == self.me:
            return await self._with_outcome(self._restart(request))
        if not to or not self._leader:
            return self._reply(
                False, f"there is no leader, so no scheduler runs; see `{HADELECT} status`"
            )
        return await self._forward_to(
            to, OperateRequest(restart=request), self._time_limit(request)
        )

    async def change_members(self, request: ChangeMembersRequest) -> CommandReply:
        if request.lost or self._leader == self.me:
            return await self._change_members(request)
        forwarded = OperateRequest(change_members=request)
        return await self._forward_to_leader(forwarded, self._deps.patience())

    async def hold(self, request: HoldRequest) -> CommandReply:
        """Carry out or forward `hadelect pause`, `disable`, `resume` or `enable`."""
        if request.lost or self._leader == self.me:
            return await self._hold(request)
        # If there is no leader, the requested holder begins the hold.
        to = self._leader or Name(request.holder)
        if not to or not self._rules.is_voter:
            lost = held_in_words(self._rules, self._driver.state, self._driver.now)
            return self._reply(False, lost or self._no_leader())
        if to == self.me:
            return await self._hold(request)
        return await self._forward_to(to, OperateRequest(hold=request))

    async def drill(self, request: DrillRequest) -> CommandReply:
        if request.member == self.me:
            return await self._deps.drill(request)
        saves = request.step == DrillRequest.SAVE
        wait = math.inf if saves else min(request.seconds, MAX_WAIT) + REPORT_SECONDS
        return await self._forward_to(request.member, OperateRequest(drill=request), wait)

    async def restore_state(self, request: RestoreStateRequest) -> CommandReply:
        if self._leader == self.me:
            return await self._with_outcome(self._restore_state(request))
        return await self._forward_to_leader(OperateRequest(restore_state=request), math.inf)

    async def set_activation(self, request: SetActivationRequest) -> CommandReply:
        if request.member == self.me:
            return await self._deps.activator.change(request)
        return await self._forward_to(request.member, OperateRequest(set_activation=request))

    async def history_of(self, request: HistoryRequest) -> HistoryReply:
        """Fetch a piece of another member's history for an operator, with its private fields.

        Raises Unresolvable or AioRpcError.
        """
        name = Name(request.member)
        if name not in self._rules.others:
            raise Unresolvable(stranger(name[:255]))
        ours = HistoryRequest(cursor=request.cursor, since=request.since, sender=self.me)
        async with await self._deps.channel(name, FORWARD_SLACK, LONGEST_REPLY) as channel:
            reply: HistoryReply = await ControlStub(channel).History(ours, timeout=REPORT_SECONDS)
        return reply

    def _no_leader(self) -> str:
        if not self._rules.is_voter:
            return f"{self.me} is not a member of this pool: type this on a member"
        return f"there is no leader that could do it; see `{HADELECT} status`"

    async def _forward_to(
        self, member: str, request: OperateRequest, wait: float | None = None
    ) -> CommandReply:
        if member not in self._rules.voters:
            return self._reply(False, stranger(member))
        return await self._forward(Name(member), request, wait or self._deps.patience())

    # --- Commands from another member ---

    async def operate(self, request: OperateRequest, context: Any) -> CommandReply:
        """Carry out a command that another member has forwarded."""
        refusal = self._refusal_of_caller(request, context)
        if refusal:
            await context.abort(grpc.StatusCode.PERMISSION_DENIED, refusal)
        match request.WhichOneof("command"):
            case "handover":
                return await self._hand_over(request.handover)
            case "drain" if request.drain.member in ("", self.me):
                return await self._with_outcome(self._drain(request.drain))
            case "retry" if request.retry.member in ("", self.me):
                return await self._retry(request.retry)
            case "restart":
                return await self._with_outcome(self._restart(request.restart))
            case "change_members" if not request.change_members.lost:
                return await self._change_members(request.change_members)
            case "hold" if not request.hold.lost:
                return await self._hold(request.hold)
            case "drill":
                return await self._deps.drill(request.drill)
            case "examine":
                return await self._examine(request.sender, take_facts(request.examine.facts))
            case "set_activation" if request.set_activation.member == self.me:
                return await self._deps.activator.change(request.set_activation)
            case "restore_state":
                return await self._with_outcome(self._restore_state(request.restore_state))
            case _:
                return self._reply(
                    False, f"{self.me} cannot do this; upgrade it, or ask another member"
                )

    def is_member(self, sender: str, context: Any) -> bool:
        """Return whether a caller over TCP is taken for a member of this pool.

        With TLS, the caller must show a certificate for a member's host. Without TLS, nothing can
        be proved, and the name `sender` is believed.
        """
        if self._deps.tls is None:
            return sender in self._rules.others
        names = transport.certified_names(context.auth_context())
        return any(admits(names, address(name).host) for name in self._rules.voters)

    def _refusal_of_caller(self, request: OperateRequest, context: Any) -> str:
        """Return why this caller may not forward commands to this member, or "" if it may."""
        if not transport.caller(context):
            return "only members may forward a command, and only over TCP"
        if request.protocol != PROTOCOL or request.pool != self._rules.identity.pool:
            return (
                f"the two members differ in their pool or protocol: compare `{HADELECT} status` of"
                " both"
            )
        if request.sender not in self._rules.others:
            return stranger(request.sender[:255])
        if self._deps.tls is None:
            return ""
        names = transport.certified_names(context.auth_context())
        host = self._deps.book.host(Name(request.sender))
        return "" if admits(names, host) else f"its certificate is not for {host}"

    # --- Carrying a command out on this member ---

    async def _hand_over(self, request: HandoverRequest) -> CommandReply:
        rules, state = self._rules, self._driver.state
        to = Name(request.to) or successor(rules, state)
        # A collector is compared again below, and an outdated one leads to a refusal.
        is_compared = not request.even_if_not_ready and self._last_comparison(to)
        warning = "" if is_compared else handover_warning(rules, state, to)
        reply = await self._with_outcome(self._move(request))
        reply.warning = warning if reply.ok else ""
        return reply

    async def _with_outcome(self, command: Awaitable[CommandReply]) -> CommandReply:
        """Await `command`. If our scheduler was killed at a stop meanwhile, say so in the reply."""
        before = self._driver.state.killed_stop
        reply = await command
        stop = self._driver.state.killed_stop
        if stop is not None and stop != before and stop.member == self.me:
            reply.killed = killed_stops.in_words(self._rules, stop)
            reply.text += f"; {reply.killed}"
        return reply

    async def _move(self, request: HandoverRequest) -> CommandReply:
        """Hand the scheduler over, and reply when the next term has a leader."""
        if refusal := self._deps.restorer.unfinished:
            return self._reply(False, refusal)
        because = _reason_for_history(request.reason, request.operator, "handover")
        wait, to = self._time_limit(request), Name(request.to) if request.to else None

        def event(number: int) -> Handover:
            options = (request.force, request.dry_run, request.even_if_not_ready)
            return Handover(number, to, because, *options)

        before, if_late = self._driver.state.term, self._not_begun
        timeout = asyncio.timeout if request.wait_seconds > 0 else self._progress.timeout
        try:
            async with timeout(wait):
                if not request.force:
                    await self._wait_for_replication_daemons(to, wait)
                if not request.even_if_not_ready and (
                    harm := await self._objection_to_successor(to, EVEN_IF_NOT_READY)
                ):
                    return CommandReply(text=harm, leader=self.me, successor_is_unable=True)
                if_late = self._late
                answer = await self._driver.ask(event, request.operator[:LONGEST_NAME])
                now = self._driver.state
                stays = now.leading is not None and now.leaving is None and now.term == before
                if not answer.ok or request.dry_run or stays:
                    return self._answered(answer)
                state = await self._driver.until(lambda s: self._taken_over(s, before))
        except TimeoutError:
            return if_late(wait)
        text = f"{state.leader} leads term {state.term}"
        if state.leader != self.me and request.to in {"", state.leader}:
            return self._reply(True, text)
        failed = (
            f"the scheduler was stopped, but {request.to or 'the successor'} has not taken over"
        )
        return self._reply(False, f"{failed}: {text}; `{HADELECT} status` says why", late=True)

    async def _wait_for_replication_daemons(self, to: Name | None, wait: float) -> None:
        """Wait a few seconds while a replication daemon's problem would prevent a move to `to`.

        The daemon may just have been restarted. If `to` is None, the move goes to the head node
        that the leader would choose. At most half of `wait`, the command's time limit, is used.
        """
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(min(RESTART_SECONDS, wait / 2)):
                await self._driver.until(lambda state: not lacks_daemon(self._rules, state, to))

    async def _objection_to_successor(self, named: Name | None, override: str) -> str:
        """Ask the target of a planned move whether it could serve users. Return why not, or "".

        If `named` is None, the head node that the leader would choose is asked. `override` is the
        option with which the operator can move anyway. If the target does not answer, only its last
        comparison counts.
        """
        state, service = self._driver.state, self._deps.service
        to = named or successor(self._rules, state)
        has_checks = service is not None or compares(self._deps.config())
        if not has_checks or state.leading is None or to is None:
            return ""

        async def examine(facts: Facts) -> tuple[str, str]:
            request = OperateRequest(examine=ExamineRequest(facts=put_facts(facts)))
            reply = await self._forward(to, request, CHECK_SECONDS + FORWARD_SLACK)
            return (reply.text, reply.warning) if reply.ok else (self._last_comparison(to), "")

        # The target's last report may be a minute old, so it is asked anew.
        if service is None:
            harm = (await examine(()))[0]
        elif report_of(self._rules, state, to) is None:
            harm = self._last_comparison(to)
        else:
            harm = await service.harm_at(to, examine)
        return harm and cannot_take_over(to, harm, override)

    def _last_comparison(self, to: Name | None) -> str:
        """Return which of our data the standby `to` lacked according to its last report, or ""."""
        reports = (peer.peer_state for peer in self._driver.state.peers if peer.name == to)
        says = next(reports, None)
        return last_lack(says.unready) if says and compares(self._deps.config()) else ""

    async def _examine(self, leader: str, facts: Facts) -> CommandReply:
        """Answer the leader's question whether this standby could serve users."""
        config, service = self._deps.config(), self._deps.service
        healed = self._deps.healed_splits
        comparing = why_cold(config, self._driver.state, healed, leader, CHECK_SECONDS)
        if service is None:
            return CommandReply(ok=True, text=await comparing)
        cold, (lacks, unserved) = await asyncio.gather(comparing, service.examine(leader, facts))
        return CommandReply(ok=True, text=lacks or cold, warning=unserved)

    async def _objection_to_drain(self) -> str:
        state, service = self._driver.state, self._deps.service
        to = successor(self._rules, state) if state.leading else None
        if service is not None and to is not None and await service.converts_at(to):
            return (
                f"{to} has a newer release of the scheduler, so a move there cannot be undone;"
                f" to upgrade, run `{HADELECT} handover` first"
            )
        return await self._objection_to_successor(None, "drain --force")

    def _taken_over(self, state: State, before: int) -> bool:
        return state.term > before and leads_or_follows(state, state.now)

    async def _drain(self, request: DrainRequest) -> CommandReply:
        if not request.undrain and (refusal := self._deps.restorer.unfinished):
            return self._reply(False, refusal)
        because = _reason_for_history(request.reason, request.operator, "no reason given")

        def event(number: int) -> Drain:
            return Drain(number, not request.undrain, because, request.force)

        patience, if_late = self._deps.patience(), self._not_begun
        try:
            async with self._progress.timeout(patience):
                if not (request.undrain or request.force):
                    await self._wait_for_replication_daemons(None, patience)
                    if harm := await self._objection_to_drain():
                        return self._reply(False, harm)
                if_late = self._late
                answer = await self._driver.ask(event, request.operator[:LONGEST_NAME])
        except TimeoutError:
            return if_late(patience)
        return self._answered(answer)

    async def _retry(self, request: RetryRequest) -> CommandReply:
        """Reload before the retry, because the operator may have repaired the configuration."""
        because = _reason_for_history(request.reason, request.operator, "no reason given")
        operator = request.operator[:LONGEST_NAME]
        read = await self._deps.reload(operator)
        if read.problems:
            return self._reply(
                False, f"its configuration has a mistake: {'; '.join(read.problems)}"
            )
        answer = await self._driver.ask(lambda number: Retry(number, because), operator)
        return self._answered(answer)

    async def _restart(self, request: RestartRequest) -> CommandReply:
        """Restart the scheduler here, and reply when it runs again or this member stops leading."""
        if refusal := self._deps.restorer.unfinished:
            return self._reply(False, refusal)
        because = _reason_for_history(request.reason, request.operator, "no reason given")
        operator, wait = request.operator[:LONGEST_NAME], self._time_limit(request)
        if_late = self._not_begun
        try:
            async with asyncio.timeout(wait):
                if not request.force and (harm := await self._objection_to_restart()):
                    return self._reply(False, harm)
                if self._deps.renew_user:
                    await self._deps.renew_user()
                if_late = self._late
                answer = await self._driver.ask(lambda number: Restart(number, because), operator)
                if not answer.ok:
                    return self._answered(answer)
                state = await self._driver.until(_is_restart_over)
        except TimeoutError:
            return if_late(wait)
        name = self._rules.identity.controllee
        if state.leading is None or state.leaving:
            why = unfit_because(self._rules, state) or "it lost the leadership meanwhile"
            return self._reply(False, f"{name} does not run on {self.me} again: {why}", late=True)
        return self._reply(True, f"{name} runs again on {self.me}")

    async def _objection_to_restart(self) -> str:
        """Return why a scheduler that runs here would not serve after a restart, or ""."""
        state, service = self._driver.state, self._deps.service
        if state.leading is None or state.controllee.state is not ControlleeState.RUNNING:
            return ""
        lacks = await call(partial(why_no_start, self._deps.config()))
        harm = lacks if isinstance(lacks, str) else ""
        harm = harm or (await service.harm_of_restart() if service else "")
        return harm and (
            f"{self._rules.identity.controllee} may not serve again on {self.me}: {harm};"
            f" `{HADELECT} restart --force` restarts it anyway"
        )

    async def _restore_state(self, request: RestoreStateRequest) -> CommandReply:
        because = _reason_for_history(request.reason, request.operator, "no reason given")
        ledger = self._deps.service.ledger if self._deps.service else None
        done = await self._deps.restorer.obey(request, because, self._hold_now, ledger)
        reply = self._reply(done.ok, done.text, late=done.late)
        reply.needs_consent = done.needs_consent
        reply.consent_is_optional = done.consent_is_optional
        return reply

    def _why_mode_is_needed(self, request: ChangeMembersRequest) -> str:
        """Refuse new lists with which a file without a mode would mean another mode."""
        config, now = self._deps.config(), self._rules.identity
        if config.is_mode_written or not (request.members or request.lost):
            return ""
        lists = (
            (now.members, now.witnesses) if request.lost else (request.members, request.witnesses)
        )
        heads, witnesses = (len(set(names).difference(request.lost)) for names in lists)
        mode = config.arbitration
        if usual_mode(Scheduler.of(config), heads, witnesses, has_lock=mode == "lock") == mode:
            return ""
        steps = manual("admin/configure.md", "Changing the mode")
        risk = ", in which a split network runs two schedulers" * (mode == "none")
        return (
            f"the pool runs in mode {mode} by default, and the new members would have another"
            f" default. For another mode, follow {steps} first."
            f" To stay in mode {mode}{risk}, add the line `HAD_ARBITRATION = {mode}` on every"
            f" member, and run `{HADELECT} reload` there"
        )

    async def _change_members(self, request: ChangeMembersRequest) -> CommandReply:
        because = _reason_for_history(request.reason, request.operator, "no reason given")
        patience, lost = self._deps.patience(), tuple(map(Name, request.lost))
        if refusal := self._why_mode_is_needed(request):
            return self._reply(False, refusal)
        if lost and request.dry_run:
            return self._dry_run_of_force(ForcePool(0, lost, because))

        def event(number: int) -> ChangePool | ForcePool:
            if lost:
                return ForcePool(number, lost, because)
            members = tuple(map(Name, request.members))
            witnesses = tuple(map(Name, request.witnesses))
            seen = (Term(request.seen_term), request.seen_number)
            lease = Millis(round(request.lease_seconds * 1000))
            options = (lease, request.force, request.dry_run)
            return ChangePool(number, members, witnesses, because, seen, *options)

        try:
            for name in (*request.members, *request.witnesses):
                address(name)
            async with asyncio.timeout(patience):
                answer = await self._driver.ask(event, request.operator[:LONGEST_NAME])
        except InvalidValue as refused:
            return self._reply(False, str(refused))
        except TimeoutError:
            return self._late(patience)
        return self._answered(answer)

    def _dry_run_of_force(self, asked: ForcePool) -> CommandReply:
        """Say whether `hadelect member force` would succeed, and change nothing."""
        state = replace(self._driver.state, now=self._driver.now)
        if refusal := force_refusal(self._rules, state, asked):
            return self._reply(False, refusal)
        return self._reply(True, f"would go on without {' '.join(asked.lost)}")

    async def _hold(self, request: HoldRequest) -> CommandReply:
        if not (request.begin or request.lost) and (refusal := self._deps.restorer.unfinished):
            return self._reply(False, refusal)
        return await self._hold_now(request)

    async def _hold_now(self, request: HoldRequest) -> CommandReply:
        """Begin or end a hold, even while a `hadelect state restore` is unfinished.

        The restore itself uses this to pause and resume the pool.
        """
        because = _reason_for_history(request.reason, request.operator, "no reason given")
        patience, now = self._deps.patience(), int(time.time())
        wanted = None
        if request.begin:
            until = now + request.seconds if request.seconds else 0
            holder = Name(request.holder or self.me)
            stored = shortened(because, LONGEST_STORED_REASON)
            wanted = Hold(holder, request.untouched, stored, now, until)
        lost = Name(request.lost) if request.lost else None
        options = (lost, tuple(map(Name, request.absent)), request.dry_run)
        try:
            async with asyncio.timeout(patience):
                answer = await self._driver.ask(
                    lambda number: HoldPool(number, wanted, because, *options),
                    request.operator[:LONGEST_NAME],
                )
        except TimeoutError:
            return self._late(patience)
        if not answer.ok or lost or request.dry_run:
            return self._answered(answer)
        # A member can lead again only after it has learned that the hold has ended.
        await self._wait_until_all_know(AGREE_SECONDS)
        silent = self._unreached_members()
        words = (
            f"; these members were not reached, and do not know of it yet: {' '.join(silent)}"
            if silent
            else ""
        )
        done = held(wanted) if wanted else "other head nodes may lead again"
        return self._reply(True, done + words)

    async def _wait_until_all_know(self, seconds: float) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._driver.until(self._all_know)

    def _all_know(self, state: State) -> bool:
        """Return whether all reachable peers report this member's agreed configuration."""
        config, there = state.record.config, reached(self._rules, state, self._driver.now)
        peer_states = [peer.peer_state for peer in state.peers if peer.name in there]
        return config is not None and all(one and one.config == config.id for one in peer_states)

    def _unreached_members(self) -> list[Name]:
        state = self._driver.state
        there = reached(self._rules, state, self._driver.now)
        return [name for name in self._rules.others if name not in there]

    async def end_hold_in_time(self) -> None:
        """Keep ending holds whose time limit has passed, if this leader is their holder."""
        while True:
            await asyncio.sleep(HOLD_SECONDS)
            hold = self._rules.hold
            leads = self._rules.holds and self._driver.state.leading is not None
            if hold and leads and 0 < hold.until <= time.time():
                await self._hold(HoldRequest(reason="the time of the pause is over"))

    def leases(self) -> Leases:
        return Leases(self._driver.own.lease_ms, self._rules.lease_ms)

    async def agree_on_lease(self, reply: ReloadReply, before: Leases) -> None:
        """Write into a reload's `reply` whether the pool uses the lease of this member's file.

        If the reload has changed the file's lease, wait some seconds for the pool to agree on it.
        """
        if not reply.taken_by_had or self._driver.state.record.config is None:
            return
        wanted = self._driver.own.lease_ms
        lease = next((item for item in reply.variables if item.name == LEASE), None)
        if wanted == before.pool:
            if lease is not None:
                lease.remedy = "the pool has this lease already"
            return
        if lease is None:
            lease = reply.variables.add(name=LEASE, outcome="applied")
        lease.old, lease.new = f"{before.pool / 1000:g}", f"{wanted / 1000:g}"
        if wanted != before.file:
            await self._wait_for_lease(lease, wanted)
            return
        lease.outcome = "kept"
        lease.remedy = (
            "the pool still uses its stored lease; to apply the lease and the lists of members in"
            f" this file, run `{HADELECT} member apply`"
        )

    async def _wait_for_lease(self, lease: ReloadedVariable, wanted: Millis) -> None:
        """Wait for the pool to agree on the lease `wanted`, and write the result into `lease`."""

        def is_agreed(state: State) -> bool:
            config = state.record.config
            return config is not None and not config.before and config.now.lease_ms == wanted

        try:
            async with asyncio.timeout(AGREE_SECONDS):
                await self._driver.until(is_agreed)
        except TimeoutError:
            lease.outcome = "proposed"
            lease.remedy = f"the pool has not agreed yet; see `{HADELECT} member list`"
            return
        await self._wait_until_all_know(REPORT_SECONDS)
        state = self._driver.state
        config = state.record.config
        assert config is not None
        peer_states = [peer.peer_state for peer in state.peers if peer.name in config.now.voters]
        others = sum(one is not None and one.config == config.id for one in peer_states)
        lease.remedy = f"agreed by {others + 1} of {len(config.now.voters)}"

    # --- Forwarding and replies ---

    async def _forward_to_leader(self, request: OperateRequest, wait: float) -> CommandReply:
        if (leader := self._leader) is None:
            return self._reply(False, self._no_leader())
        return await self._forward(leader, request, wait)

    async def _forward(self, to: Name, request: OperateRequest, wait: float) -> CommandReply:
        """Send a command to the member `to`, and return its reply.

        `wait` is how many seconds the command may take there. Even if it is infinite, the call ends
        when the member stops answering gRPC's pings. If no reply comes, return a failed reply that
        says why.
        """
        wire, rules = self._deps.wire, self._rules
        request.pool, request.sender = rules.identity.pool, self.me
        request.protocol, request.identity_digest = PROTOCOL, wire.digest
        try:
            async with await self._deps.channel(to, FORWARD_SLACK) as channel:
                call = channel.unary_unary(
                    OPERATE,
                    request_serializer=OperateRequest.SerializeToString,
                    response_deserializer=CommandReply.FromString,
                )
                limit = wait + FORWARD_SLACK if math.isfinite(wait) else None
                reply: CommandReply = await call(request, timeout=limit)
        except (grpc.aio.AioRpcError, Unresolvable) as error:
            command = getattr(request, request.WhichOneof("command"))
            if not getattr(command, "dry_run", False) and _may_have_arrived(error):
                text = not_known(f"{to} did not answer ({reason(error, self._deps.tls)})")
                return self._reply(False, text, late=True)
            return self._reply(False, f"{to} could not be asked: {reason(error, self._deps.tls)}")
        return reply

    def _time_limit(self, request: HandoverRequest | RestartRequest) -> float:
        asked = request.wait_seconds
        if asked > 0:
            return min(asked, MAX_WAIT)
        return self._deps.patience() + (START_WAIT if isinstance(request, RestartRequest) else 0)

    def _answered(self, answer: Answer) -> CommandReply:
        return self._reply(answer.ok, answer.text, late=answer.unknown)

    def _not_begun(self, waited: float) -> CommandReply:
        text = f"the checks before this command took more than {waited:g} s, so nothing was done"
        return self._reply(False, text)

    def _late(self, waited: float) -> CommandReply:
        """Return the reply for a command that is not over after `waited` seconds, and goes on."""
        return self._reply(
            False,
            f"the command has not finished after {waited:g} s, and continues: see `{HADELECT}"
            " status`",
            late=True,
        )

    def _reply(self, ok: bool, text: str, *, late: bool = False) -> CommandReply:
        state = self._driver.state
        now = self._driver.now
        leader = state.leader if leads_or_follows(state, now) else None
        paused = held_in_words(self._rules, state, now)
        return CommandReply(ok=ok, text=text, leader=leader or "", late=late, paused=paused)


def _may_have_arrived(error: grpc.aio.AioRpcError | Unresolvable) -> bool:
    """Return whether the other member may have begun a command whose forwarding has failed."""
    if isinstance(error, Unresolvable) or error.code() is grpc.StatusCode.PERMISSION_DENIED:
        return False
    return not (error.details() or "").startswith("failed to connect")


def _reason_for_history(why: str, operator: str, otherwise: str) -> str:
    """Return `why`, or `otherwise` if `why` is empty, with the operator's name added."""
    text = shortened(why or otherwise, LONGEST_REASON)
    words = f"{text} ({operator[:100]})" if operator else text
    return printable(words)


def _is_restart_over(state: State) -> bool:
    """Return whether an operator's restart of the scheduler has ended, successfully or not."""
    return state.leading is None or state.leaving is not None or not state.leading.restarting
