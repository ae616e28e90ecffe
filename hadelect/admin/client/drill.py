"""Moves the scheduler to each head node in turn, and back to the first leader: `hadelect drill`.

The first leader (`home`) is the one that leads when the drill begins. The members' part is in
had/control/drill.py. If this command dies, the members move the scheduler back by themselves.

A head node fails only by a fault of its own. If anything else ends its trial, such as a colleague's
`pause` or a leader that cannot hand over, the drill ends without a verdict on that head node.
"""

import asyncio
import contextlib
import secrets
import time
from collections.abc import AsyncIterator
from dataclasses import dataclass, field

from hadelect.admin.client.calls import status_here
from hadelect.admin.client.failure import Exit, Failure, Say
from hadelect.admin.client.orders import if_interrupted, send
from hadelect.config.model import PoolView
from hadelect.core.fault_names import FaultName
from hadelect.core.replication.lag_limits import is_worse_than_crash
from hadelect.core.texts.pool_name import HADELECT
from hadelect.pb.control_pb2 import (
    CommandReply,
    DrillRequest,
    HandoverRequest,
    StatusReply,
)
from hadelect.reports.faults.health import Health, HealthCode, judge_pool
from hadelect.reports.faults.rows import RUNNING, is_daemon_starting, is_held_back
from hadelect.system.clock import boottime
from hadelect.system.text import counted
from hadelect.system.waiting import await_until

LEASE_SECONDS = 8.0  # A member ends the drill if this command sends it no JOIN for this long.
RENEW_SECONDS = 1.0
ANSWER_SECONDS = 10.0
QUERY_SECONDS = 25.0  # The other members try this long to get an answer from a new scheduler.
RETURN_SECONDS = 90.0
RETRY_SECONDS = 0.2
SETTLE_SECONDS = 10.0  # After a move, the members may need this long to allow the next one.
START_SECONDS = 60.0  # The members of a new pool may need this long to become ready.
PASSED, FAILED, NOT_TRIED = "passed", "failed", "not tried"
PASSING = (
    FaultName.MEMBER_STARTING,
    FaultName.COPY_UNUSABLE,
    FaultName.COPY_TOO_OLD,
    FaultName.LEADER_VERSION_OLD,
)


@dataclass(slots=True)
class Trial:
    """The result of the drill for one head node. Its fields are keys of the JSON output."""

    member: str
    verdict: str = NOT_TRIED
    seconds_without_scheduler: float | None = None
    because: str | None = None
    remedy: str | None = None


@dataclass(slots=True)
class DrillResult:
    """The result of `hadelect drill`. Its fields are the keys of the JSON output."""

    status: str
    summary: str
    leader: str | None = None
    saved: str | None = None
    members: list[Trial] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)


class CannotBegin(Exception):
    """The drill is refused before the scheduler has moved."""


def _may_begin(health: Health) -> bool:
    """Two members in mode majority survive no failure, but can make planned moves."""
    names = {fault.name for fault in health.all if fault.degrades}
    return health.code is HealthCode.OK or names == {FaultName.NEEDS_BOTH_MEMBERS}


def _is_getting_ready(view: StatusReply, health: Health) -> bool:
    """Return whether all faults are due to replication daemons that start or fetch a large copy."""
    busy = {
        row.member
        for row in view.members
        if is_daemon_starting(row) or row.replica.HasField("fetched_percent")
    }
    faults = [
        one for one in health.all if one.degrades and one.name != FaultName.NEEDS_BOTH_MEMBERS
    ]
    return all(one.member in busy and one.name in PASSING for one in faults)


async def wait_until_healthy(pool: PoolView, say: Say) -> StatusReply:
    """Wait until `hadelect status` would report no problem, and return the status of the pool.

    Raises CannotBegin if the pool stays degraded or has only one head node, and Failure if no
    member answers here.
    """
    began, is_told = boottime(), False
    while not _may_begin(health := judge_pool(view := await status_here(pool))):
        faults = "; ".join(health.faults or (health.line,))
        is_starting = any(row.mute or row.unready_because for row in view.members)
        if _is_getting_ready(view, health):
            began = boottime()
        if boottime() - began > (START_SECONDS if is_starting else SETTLE_SECONDS):
            raise CannotBegin(f"a drill needs a healthy pool: {faults}")
        if not is_told:
            say(f"waits for a healthy pool: {faults}")
            is_told = True
        await asyncio.sleep(RETRY_SECONDS)
    if len(turns_of(view)) < 2:
        raise CannotBegin("the pool has only one head node")
    return view


def turns_of(view: StatusReply) -> list[str]:
    """Return the head nodes in the order of the drill, with the present leader last."""
    members = [row.member for row in view.members if not row.witness]
    return sorted(members, key=lambda name: name == view.leader)


class CatchUp:
    """Follows a standby's copy. A former leader first checks its files, which may take minutes."""

    def __init__(self, member: str) -> None:
        self._member, self._versions = member, set[str]()

    def goes_on(self, view: StatusReply) -> bool:
        """Return whether the copy is far behind, and waiting may help.

        It does not help if the copy is still behind after two new versions, as on a slow link.
        """
        row = next((row for row in view.members if row.member == self._member), None)
        if row is None or not row.reachable or row.replica.problem or not row.replica.version:
            return False
        self._versions.add(row.replica.version)
        return is_worse_than_crash(1000 * row.replica.lag_seconds) and len(self._versions) <= 2


class Drill:
    def __init__(  # noqa: PLR0913 - One parameter per option.
        self,
        pool: PoolView,
        view: StatusReply,
        stay: float,
        wait: float,
        say: Say,
        *,
        limits_moves: bool,
    ) -> None:
        """Without `limits_moves`, a leader that makes progress may need longer than `wait`."""
        self._move_seconds = wait if limits_moves else None
        self._pool, self._stay, self._wait, self._say = pool, stay, wait, say
        self._id = secrets.token_hex(8)
        self._home, self._here = view.leader, view.answered_by
        self._voters = [row.member for row in view.members]
        self._trials = [Trial(name) for name in turns_of(view)]
        self._proved: dict[str, int] = {}
        self._failed: dict[str, int] = {}
        self._report = DrillResult("ok", "", members=self._trials)

    async def run(self) -> DrillResult:
        """Run the drill, and return its result. Raises CannotBegin, or Failure after Ctrl-C."""
        back = f"the scheduler returns to {self._home} by itself; see `{HADELECT} status`"
        with if_interrupted(back):
            try:
                async with self._lease():
                    await self._prepare()
                    await self._take_turns()
            except CannotBegin:
                await self._leave()
                raise
            self._report.warnings += await self._leave()
            return await self._judged()

    # --- Talking to the members ---

    async def _step(self, member: str, step: DrillRequest.Step, seconds: float = 0) -> CommandReply:
        request = DrillRequest(
            id=self._id,
            member=member,
            step=step,
            home=self._home,
            seconds=seconds,
            proved=self._proved,
            failed=self._failed,
        )
        return await self._send(
            request, None if step == DrillRequest.SAVE else seconds + ANSWER_SECONDS
        )

    async def _send(
        self, request: DrillRequest | HandoverRequest, seconds: float | None
    ) -> CommandReply:
        """Send a request through the member on this machine.

        If that member goes away, return a failed reply with `late` set, because the outcome is not
        known.
        """
        try:
            return await send(self._pool, request, seconds)
        except Failure as failure:
            if failure.exit_code == Exit.INTERRUPTED:
                raise asyncio.CancelledError from None
            return CommandReply(ok=False, text=failure.message, late=True)

    async def _on_all(self, step: DrillRequest.Step, seconds: float = 0) -> list[str]:
        """Send a step to all members, and return a message for each one that refuses or is silent.

        With JOIN, `seconds` says how long the members take part in the drill.
        """
        replies = await asyncio.gather(*(self._step(name, step, seconds) for name in self._voters))
        named = zip(self._voters, replies, strict=True)
        return [f"{name}: {reply.text}" for name, reply in named if not reply.ok]

    @contextlib.asynccontextmanager
    async def _lease(self) -> AsyncIterator[None]:
        """Make all members take part in the drill during the block.

        Raises CannotBegin if one refuses. The request is renewed every RENEW_SECONDS, so the
        members end the drill by themselves if this command dies.
        """
        if refusals := await self._on_all(DrillRequest.JOIN, LEASE_SECONDS):
            raise CannotBegin(refusals[0])
        renewals = [asyncio.create_task(self._renew(name)) for name in self._voters]
        try:
            yield
        finally:
            for task in renewals:
                task.cancel()
            await asyncio.wait(renewals)
            if (drill := asyncio.current_task()) and drill.cancelling():  # The user pressed Ctrl-C.
                await self._on_all(DrillRequest.JOIN, RENEW_SECONDS)

    async def _renew(self, member: str) -> None:
        while True:
            await asyncio.sleep(RENEW_SECONDS)
            await self._step(member, DrillRequest.JOIN, LEASE_SECONDS)

    async def _leave(self) -> list[str]:
        return await self._on_all(DrillRequest.LEAVE)

    # --- The drill ---

    async def _prepare(self) -> None:
        """Check that the leader's scheduler passes its probe, and save a copy of its state.

        Raises CannotBegin if either fails, because a scheduler whose probe fails now might not
        start again.
        """
        reply = await self._step(self._home, DrillRequest.IS_WELL, self._wait)
        if reply.ok:
            reply = await self._step(self._home, DrillRequest.SAVE)
        if not reply.ok:
            raise CannotBegin(f"{self._home}: {reply.text}")
        self._report.saved = f"{self._home}: {reply.text}"
        self._say(self._report.saved)

    async def _take_turns(self) -> None:
        leader = self._home
        for trial in self._trials:
            await self._wait_for_copy(trial.member)
            self._say(f"{trial.member}: takes over")
            began, reply = await self._hand_over(trial.member)
            if reply.ok or reply.late:
                await self._try(trial, began, reply)
                heir = self._trials[0].member
            else:
                because = f"{leader} has not handed over: {reply.text}"
                has_failed = reply.successor_is_unable or await self._cannot_lead(trial.member)
                self._end(trial, because, has_failed=has_failed)
                heir = leader
            # After a failure, the scheduler returns to the first leader. If the first leader itself
            # has failed, the scheduler goes to `heir`. That head node has already passed, because
            # the first leader is tried last.
            if trial.verdict == FAILED:
                await self._return(heir if trial.member == self._home else self._home)
            if trial.verdict != PASSED:
                return
            leader = trial.member

    async def _wait_for_copy(self, name: str) -> None:
        """Let this head node catch up, because users would wait for that work during the move."""
        copy, is_told = CatchUp(name), False
        with contextlib.suppress(Failure):
            while copy.goes_on(await status_here(self._pool)):
                if not is_told:
                    self._say(f"{name}: waits until its copy has caught up")
                    is_told = True
                await asyncio.sleep(RENEW_SECONDS)

    async def _try(self, trial: Trial, began: float, moved: CommandReply) -> None:
        """Check that the scheduler starts on `trial.member`, passes its probe and keeps running.

        `began` and `moved` are the result of `_hand_over`.
        """
        name = trial.member
        reply = await self._step(name, DrillRequest.RUNS, self._wait)
        if not (reply.ok or moved.ok):
            reply.text += f" (the handover: {moved.text})"
        if reply.ok:
            trial.seconds_without_scheduler = round(boottime() - began, 2)
            self._say(f"{name}: runs after {trial.seconds_without_scheduler:g} s; checking it")
            reply = await self._step(name, DrillRequest.IS_WELL, self._wait)
        if reply.ok:
            reply = await self._serves_and_stays(name)
        if reply.ok:
            trial.verdict, self._proved[name] = PASSED, int(time.time())
        else:
            self._end(trial, reply.text, has_failed=await self._is_to_blame(name, reply))

    async def _serves_and_stays(self, name: str) -> CommandReply:
        """Check that the scheduler on `name` keeps running, and answers the other members."""
        others = [one for one in self._voters if one != name]
        asking = (self._step(one, DrillRequest.QUERY, QUERY_SECONDS) for one in others)
        replies = dict(zip(others, await asyncio.gather(*asking), strict=True))
        silent = [f"{one} ({it.text})" for one, it in replies.items() if it.successor_is_unable]
        is_shut_off = bool(silent) and not any(it.ok for it in replies.values())
        stays = await self._step(name, DrillRequest.STAYS, 0 if is_shut_off else self._stay)
        if not (stays.ok and silent):
            return stays
        text = (
            f"its scheduler does not answer {' or '.join(silent)}; check that the firewall of"
            f" {name} opens the scheduler's port"
        )
        if not is_shut_off:
            self._report.warnings.append(f"{name}: {text}")
        return CommandReply(ok=not is_shut_off, text=text)

    def _end(self, trial: Trial, because: str, *, has_failed: bool) -> None:
        """Store why the drill ends at `trial`. Without `has_failed`, its verdict is NOT_TRIED."""
        name = trial.member
        trial.because, trial.remedy = because, f"see `{HADELECT} status`, then drill again"
        if has_failed:
            self._say(f"{name}: failed")
            trial.verdict, self._failed[name] = FAILED, int(time.time())
            trial.remedy = (
                f"see the scheduler's log there, repair the cause, run `{HADELECT} retry {name}`,"
                " and repeat the drill"
            )

    async def _cannot_lead(self, name: str) -> bool:
        """Return whether this head node is unreachable, unfit or not ready.

        Return False if no leader is known, or if the head node is drained or `is_held_back`.
        """
        try:
            view = await status_here(self._pool)
        except Failure:
            return False
        for row in view.members:
            if row.member == name and view.leader and not (row.drained or is_held_back(view, row)):
                # During a drill the primary always says that it is not ready, so that it does not
                # take the scheduler back.
                is_unready = row.unready_because and not row.primary
                return bool(is_unready or not (row.reachable and row.fit))
        return False

    async def _is_to_blame(self, name: str, reply: CommandReply) -> bool:
        """Return whether the failed check `reply` is the fault of the head node `name`.

        A head node that answers is to blame, unless the outcome of the check is unknown. A silent
        head node is to blame, unless this machine seems to be cut off from all other members.
        """
        if await self._answers(name):
            return not reply.late
        others = [one for one in self._voters if one not in {name, self._here}] or [self._here]
        return name == self._here or any(await asyncio.gather(*map(self._answers, others)))

    async def _answers(self, name: str) -> bool:
        # A member that has already ended the drill refuses JOIN, so LEAVE is tried, too.
        joined = await self._step(name, DrillRequest.JOIN, LEASE_SECONDS)
        return joined.ok or (await self._step(name, DrillRequest.LEAVE)).ok

    async def _hand_over(self, to: str) -> tuple[float, CommandReply]:
        """Order a handover. If the pool refuses, try again for up to SETTLE_SECONDS.

        Return the `boottime()` at which the last attempt began, and the pool's reply.
        """

        async def order() -> tuple[float, CommandReply]:
            began = boottime()
            request = HandoverRequest(to=to, reason="drill", wait_seconds=self._move_seconds)
            reply = await self._send(request, self._move_seconds)
            if reply.killed:
                self._report.warnings.append(f"in the move to {to}, {reply.killed}")
            return began, reply

        return await await_until(
            order, SETTLE_SECONDS, RETRY_SECONDS, lambda tried: tried[1].ok or tried[1].late
        )

    async def _return(self, to: str) -> None:
        """Move the scheduler to `to` after a failed trial. If time runs out, raise no error."""
        self._say(f"the scheduler returns to {to}")
        request = HandoverRequest(to=to, reason="a drill has failed", wait_seconds=self._wait)

        async def runs() -> bool:
            return (await self._step(to, DrillRequest.RUNS, self._wait)).ok

        async def has_returned() -> bool:
            # The pool may refuse the handover for a while, because the failed head node may be
            # handing over by itself.
            return await runs() or ((await self._send(request, self._wait)).ok and await runs())

        if not await await_until(has_returned, min(self._wait, RETURN_SECONDS), RETRY_SECONDS):
            # The first leader gets no LEAVE. So its part in the drill expires, and then it tries by
            # itself to take the scheduler back.
            self._voters.remove(self._home)

    async def _judged(self) -> DrillResult:
        report = self._report
        try:
            view = await status_here(self._pool)
        except Failure:
            view = StatusReply()
        report.leader = view.leader or None
        runs = any(
            row.member == view.leader and row.controllee.state == RUNNING for row in view.members
        )
        where = f"the scheduler runs on {view.leader}" if runs else f"see `{HADELECT} status` now"
        if failed := [trial.member for trial in self._trials if trial.verdict == FAILED]:
            report.status, report.summary = "critical", f"{failed[0]} has failed; {where}"
            return report
        if len(self._proved) < len(self._trials):
            report.status = "unknown"
            report.summary = f"the drill did not finish, but no head node failed its trial; {where}"
            return report
        report.status = "warning" if report.warnings or not runs else "ok"
        report.summary = f"{counted(len(self._trials), 'head node')} passed; {where}"
        return report
