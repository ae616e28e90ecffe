"""Carries out, on one member, the steps that the command `hadelect drill` asks for.

The command itself directs the drill (admin/client/drill.py). A head node passes if the scheduler
starts there, passes its probe, answers another member, and keeps running for some seconds. Each
step is answered with a CommandReply. If something else has interrupted a step, such as a pause,
that reply has the field `late` set, and the head node has neither passed nor failed.

The command keeps telling each member that the drill is still running. If these messages stop, the
command has died, and the head node that led before the drill takes the scheduler back. During a
drill, the primary does not ask to get the scheduler back. Only the results of a drill are stored on
disk.
"""

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable, Mapping

from hadelect.config.model import Config
from hadelect.core.events import ControlleeChanged, Event
from hadelect.core.frozen import frozen_struct
from hadelect.core.queries.fitness import unfit_because
from hadelect.core.state import Decision, State
from hadelect.core.texts.sentences import held
from hadelect.core.vocabulary import ActionKind, Cause, ControlleeState
from hadelect.had.driver import Driver, Observer
from hadelect.had.service.watch import ServiceWatch
from hadelect.had.state_copy import save_before_drill
from hadelect.pb.control_pb2 import CommandReply, DrillRequest, HandoverRequest
from hadelect.state_dir.drill_results import DrillResults

LONGEST_SECONDS = 3600.0  # The time that a step asks for is cut to this limit.
# After an interrupted drill, the head node that led before tries this long to get the scheduler
# back.
RETURN_SECONDS = 120.0
RETRY_SECONDS = 1.0


@frozen_struct
class DrillDeps:
    driver: Driver
    config: Callable[[], Config]
    drill_results: DrillResults
    unready: Callable[[str], None]
    # Returns why the leader lacks the service address, or "".
    address_trouble: Callable[[], str]
    hand_over: Callable[[HandoverRequest], Awaitable[CommandReply]]
    service: ServiceWatch | None


class Drill(Observer):
    """Answers the steps of a drill, and notices if the scheduler exits or this member resigns."""

    def __init__(self, deps: DrillDeps) -> None:
        self._deps = deps
        self._driver = deps.driver
        self._drill = ""  # The id of the running drill, or "" if none runs.
        # The id of the previous drill. A JOIN that arrives late must not begin that drill again.
        self._last = ""
        self._expiry: asyncio.Task[None] | None = None
        # How the scheduler has exited by itself during this drill, if it has.
        self._ended = ""
        # The fault that made this member resign, or "" if its last resignation had another cause.
        self._left = ""
        self._home = ""
        self._was_served = False  # The scheduler answered this member when the drill began.

    def awaits_return(self) -> bool:
        """Return whether a drill is to bring the scheduler back to this member."""
        is_running = self._expiry is not None and not self._expiry.done()
        return is_running and self._home == self._driver.rules.me

    def decided(self, event: Event, decision: Decision) -> None:
        if isinstance(event, ControlleeChanged) and event.state is ControlleeState.STOPPED:
            self._ended = self._ended or ("" if event.asked else event.because)

    def stepped(self, old: State, new: State) -> None:
        if new.leaving and not old.leaving:
            is_unfit = new.leaving.cause is Cause.UNFIT
            self._left = new.leaving.because if is_unfit else self._deps.address_trouble()

    def close(self) -> None:
        if self._expiry is not None:
            self._expiry.cancel()

    async def step(self, request: DrillRequest) -> CommandReply:
        if self._drill not in {"", request.id}:
            return CommandReply(ok=False, text="another drill is under way")
        if request.id == self._last and request.step != DrillRequest.LEAVE:
            text = "the drill is over, because its next step did not arrive in time"
            return CommandReply(ok=False, text=text, late=True)
        seconds = min(request.seconds, LONGEST_SECONDS)
        match request.step:
            case DrillRequest.JOIN:
                self._join(request.id, request.home, seconds)
                return CommandReply(ok=True)
            case DrillRequest.SAVE:
                return await save_before_drill(self._deps.config(), request.operator)
            case DrillRequest.RUNS:
                return await self._wait_for(self._runs, seconds)
            case DrillRequest.IS_WELL:
                return await self._wait_for(self._is_well, seconds)
            case DrillRequest.STAYS:
                return await self._stays(seconds)
            case DrillRequest.QUERY:
                return await self._query(seconds)
            case DrillRequest.LEAVE:
                self.close()
                self._leave()
                results = map(self._of_members, (request.proved, request.failed))
                trouble = await self._deps.drill_results.add(*results)
                return CommandReply(ok=not trouble, text=trouble)
        return CommandReply(ok=False, text="this member does not know that step; upgrade it")

    def _of_members(self, times: Mapping[str, int]) -> dict[str, int]:
        return {name: at for name, at in times.items() if name in self._driver.rules.voters}

    # --- Joining and leaving a drill ---

    def _join(self, drill: str, home: str, seconds: float) -> None:
        """Take part in the drill with the id `drill` for the next `seconds`.

        `home` is the head node that led before the drill.
        """
        self.close()
        if drill != self._drill:
            self._drill, self._ended, self._left = drill, "", ""
            service = self._deps.service
            self._home, self._was_served = home, service is not None and service.can_query()
        rules = self._driver.rules
        self._deps.unready("a drill is under way" if rules.primary == rules.me else "")
        self._expiry = asyncio.get_running_loop().create_task(self._expire(home, seconds))

    async def _expire(self, home: str, seconds: float) -> None:
        """End the drill here after `seconds`, because `hadelect drill` seems to have died.

        Each JOIN cancels this task. If the time runs out and this member is `home`, it tries to get
        the scheduler back.
        """
        await asyncio.sleep(seconds)
        self._leave()
        until = time.monotonic() + RETURN_SECONDS
        back = HandoverRequest(to=home, reason="a drill was interrupted", operator="hadelect")
        while home == self._driver.rules.me and time.monotonic() < until:
            state = self._driver.state
            if (state.leading and not state.leaving) or (await self._deps.hand_over(back)).ok:
                return
            await asyncio.sleep(RETRY_SECONDS)

    def _leave(self) -> None:
        self._drill, self._last = "", self._drill or self._last
        self._deps.unready("")

    async def _query(self, seconds: float) -> CommandReply:
        if self._deps.service is None or not self._was_served:
            return CommandReply(ok=False, text="this member cannot query the scheduler")
        because = await self._deps.service.wait_for_answer(seconds)
        return CommandReply(ok=not because, text=because, successor_is_unable=bool(because))

    # --- Whether this member passes ---

    def _runs(self, state: State) -> bool:
        return state.controllee.state is ControlleeState.RUNNING

    def _is_well(self, state: State) -> bool:
        has_probe = ActionKind.CHECK in self._driver.rules.actions
        return self._runs(state) and (not has_probe or _passes(state))

    def _failure(self, state: State) -> str:
        """Return why this member fails the drill, or "" if no failure has been seen yet."""
        rules = self._driver.rules
        name = rules.identity.controllee
        if state.leading is None or state.leaving:
            unfit = "" if rules.hold else unfit_because(rules, state)
            return state.fitness.controllee or unfit or self._left
        if self._ended:
            return f"{name} ended: {self._ended}"
        # While the scheduler loads its state, the probe's outcome may be unknown. Only a probe that
        # has ended after the start grace shows a failure.
        check = state.check
        is_late = check.due is not None and check.due - rules.check_interval_ms >= check.grace_until
        counts = check.failures or check.passed or is_late
        return (check.because if counts else "") or self._deps.address_trouble()

    def _interruption(self, state: State) -> str:
        """Return why the drill cannot go on testing this member as the leader, or "" if it can."""
        if hold := self._driver.rules.hold:
            return held(hold)
        if state.leaving:
            return f"it hands over: {state.leaving.because}"
        return "" if state.leading else "it does not lead"

    def _early_end(self, state: State) -> CommandReply | None:
        """Return a failed reply if this member has failed or was interrupted, or else None."""
        failure = self._failure(state)
        text = failure or self._interruption(state)
        return CommandReply(ok=False, text=text, late=not failure) if text else None

    async def _wait_for(self, is_done: Callable[[State], bool], seconds: float) -> CommandReply:
        state = await self._watch(is_done, seconds)
        if (reply := self._early_end(state)) is not None:
            return reply
        if is_done(state):
            return CommandReply(ok=True)
        name = self._driver.rules.identity.controllee
        what = f"no probe of {name} has passed" if self._runs(state) else f"{name} did not start"
        why = state.check.because or state.gate.because
        return CommandReply(ok=False, text=f"{what} within {seconds:g} s{why and f': {why}'}")

    async def _stays(self, seconds: float) -> CommandReply:
        reply = self._early_end(await self._watch(lambda _: False, seconds))
        return CommandReply(ok=True) if reply is None else reply

    async def _watch(self, is_done: Callable[[State], bool], seconds: float) -> State:
        """Return the state when `is_done` holds, `_early_end` has a reply, or the time is over."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                return await self._driver.until(
                    lambda now: is_done(now) or self._early_end(now) is not None
                )
        return self._driver.state


def _passes(state: State) -> bool:
    return state.check.passed and not state.check.because
