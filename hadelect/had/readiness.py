"""Finds out whether this head node is ready, that is, whether its scheduler would serve users well.

<X>_READY is the administrator's command for this question, and runs on standbys. A scheduler's
module may have a check of its own. For example, the check of condor_negotiator compares the
collectors, and also moves the negotiator away from an empty one.

No failover waits for the answer. A head node that is not ready comes last in an election, but it
leads if no other head node can.
"""

import asyncio
import contextlib
import os
import subprocess
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from pathlib import Path

from hadelect.config.model import ActionSpec, Address, Config
from hadelect.core.events import Event, ReadinessChanged
from hadelect.core.fault_names import NO_START, FaultName
from hadelect.core.frozen import replace
from hadelect.core.queries.peers import reaches
from hadelect.core.reported_fault import ReportedFault
from hadelect.core.state import State
from hadelect.core.vocabulary import Name, Rules
from hadelect.had.driver import Driver
from hadelect.had.healed_splits import HealedSplits
from hadelect.schedulers.table import program_of
from hadelect.startup.own_disk import unshared_state
from hadelect.startup.start_needs import why_no_start, why_unwritable
from hadelect.system.commands import run_command
from hadelect.system.text import printable
from hadelect.system.threads import NoThreadError, in_a_daemon_thread

UNKNOWN = "its check is under way"
# The pauses until the next check, for each result of the last check.
UNREADY_SECONDS, READY_SECONDS = 5.0, 30.0
LEADER_SECONDS = 3.0
# After this many comparisons without an answer, the others are taken to have no better data.
UNANSWERED_TRIES = 4
START_SECONDS = 5.0  # The pause between two checks in `_keep_checking`.
DISK_SECONDS = 10.0  # A check that takes longer is reported as a disk that does not answer.

# Gets the reason why this member is not ready, or "" if it is ready.
type Tell = Callable[[str], None]
# Gets a successor's name and a reason, and returns whether the core has agreed.
type HandOver = Callable[[str, str], Awaitable[bool]]
# Gets the last line that <X>_READY has printed, or "" if the command has succeeded.
type OnOutput = Callable[[str], None]


class Readiness:
    """Collects the reasons why this member is not ready, and tells the core the gravest one."""

    def __init__(self, hear: Callable[[Event], None]) -> None:
        self._hear = hear
        self._reasons: list[ReadinessChanged] = []

    def add_source(self, name: FaultName, *, unable: bool = False) -> Tell:
        """Return a new function with which the caller reports why this member is not ready.

        Each call of that function replaces the caller's previous reason, and "" withdraws it. If
        `unable` is set, these reasons also prevent a planned move to this member.
        """
        self._reasons.append(ReadinessChanged("", unable, name.value))
        return partial(self._tell, len(self._reasons) - 1)

    def add_graded_source(self) -> Callable[[ReadinessChanged], None]:
        """Like `add_source`, but each report has its own name and its own `is_unable`."""
        self._reasons.append(ReadinessChanged(""))
        return partial(self._set, len(self._reasons) - 1)

    def _tell(self, part: int, because: str) -> None:
        self._set(part, replace(self._reasons[part], because=because))

    def _set(self, part: int, reason: ReadinessChanged) -> None:
        before = self._gravest()
        self._reasons[part] = reason
        if self._gravest() != before:
            self._hear(self._gravest())

    def _gravest(self) -> ReadinessChanged:
        found = (reason for reason in self._reasons if reason.because)
        return max(
            found,
            key=lambda one: (one.is_unable, one.name in NO_START),
            default=ReadinessChanged(""),
        )


async def keep_asking(  # noqa: PLR0913 - three of them are callbacks.
    config: Callable[[], Config],
    driver: Driver,
    healed: HealedSplits,
    tell: Tell,
    hand_over: HandOver,
    *,
    on_output: OnOutput = lambda _: None,
) -> None:
    """Check again and again whether this head node is ready, until the task is cancelled.

    The command <X>_READY runs only on a standby. A comparison with the other head nodes begins anew
    for each leader. Its last result stays meanwhile, so that it can rank the candidates. Only the
    primary withdraws its result: it may have been cut off, and would ask for the scheduler at once.
    """
    if config().ready is not None or compares(config()):
        tell(UNKNOWN)
    while True:
        if compares(config()):
            comparing = _compare(config(), driver, healed, tell, hand_over)
            has_changed = await _leader_changes_during(comparing, driver)
            if has_changed and driver.rules.primary == driver.rules.me and not driver.state.leading:
                tell(UNKNOWN)
            continue
        because = ""
        if config().ready is not None and not driver.state.leading:
            because = await _ask(config(), driver.state.leader or "", on_output)
        tell(because)
        await asyncio.sleep(UNREADY_SECONDS if because else READY_SECONDS)


async def _compare(
    config: Config, driver: Driver, healed: HealedSplits, tell: Tell, hand_over: HandOver
) -> None:
    """Compare our data with that of the other head nodes, and wait until that is due again."""
    gap = READY_SECONDS
    if driver.state.leading is not None:
        await _leave_if_cold(config, tell, hand_over)
        gap = LEADER_SECONDS
    elif leader := _leader_in_reach(driver.rules, driver.state):
        too_soon = healed.why_too_soon(leader)  # Only a comparison after that wait counts.
        tell(because := await _ask(config, leader) or too_soon)
        gap = UNREADY_SECONDS if because else READY_SECONDS
    await asyncio.sleep(gap)


def _leader_in_reach(rules: Rules, state: State) -> str | None:
    """After a split, a witness may name the leader before the leader's own machine answers."""
    is_cut_off = any(
        peer.name == state.leader and not reaches(rules, peer, state.now) for peer in state.peers
    )
    return None if is_cut_off else state.leader


async def _leader_changes_during(work: Coroutine[None, None, None], driver: Driver) -> bool:
    """Await `work`, but cancel it and return True as soon as this member's leader changes."""
    leader = _leader_in_reach(driver.rules, driver.state)

    def has_changed(state: State) -> bool:
        return _leader_in_reach(driver.rules, state) != leader

    changes = asyncio.create_task(driver.until(has_changed))
    working = asyncio.create_task(work)
    try:
        await asyncio.wait([changes, working], return_when=asyncio.FIRST_COMPLETED)
        if working.done():
            working.result()  # This raises the work's error.
        return changes.done() or has_changed(driver.state)
    finally:
        changes.cancel()
        working.cancel()


async def why_cold(
    config: Config, state: State, healed: HealedSplits, leader: str, seconds: float
) -> str:
    """Return which of the leader's data this standby lacks now, before a planned move, or "".

    Other head nodes are not asked, because a dead one would take too long. Without an answer in
    `seconds`, return the result of the last regular check.
    """
    if not compares(config):
        return ""
    too_soon = healed.why_too_soon(leader)
    leaders = [member for member in config.members if member.name == leader]
    ask = partial(program_of(config.controllee).warm_up_lacks, config, leaders)
    with contextlib.suppress(OSError):
        async with asyncio.timeout(seconds):
            if (because := await in_a_daemon_thread("readiness", ask)) is not None:
                return because or too_soon
    return last_lack(state.fitness.unready) or too_soon


def last_lack(unready: ReportedFault) -> str:
    """Return the reason why a member is not ready, but only if it concerns that member's data."""
    is_lack = unready.name in (FaultName.READY_CHECK_FAILS, FaultName.COLLECTOR_INCOMPLETE)
    return unready.text if is_lack else ""


async def keep_checking_start(
    config: Callable[[], Config],
    state: Callable[[], State],
    tell: Tell,
    own_disk_of: Callable[[Name], str],
) -> None:
    """Keep reporting why no scheduler could start on this standby, until the task is cancelled.

    `own_disk_of` returns what a peer has said about the place of its state.
    """
    if_silent = "the disk with its programs does not answer"

    def check() -> str:
        leader = state().leader
        told = own_disk_of(leader) if leader else ""
        return why_no_start(config()) or printable(
            unshared_state(config(), is_in_use=bool(leader), of_leader=told)
        )

    await _keep_checking(check, if_silent, state, tell)


async def keep_checking_disk(record: Path, state: Callable[[], State], tell: Tell) -> None:
    """Keep reporting why this member could not store a vote, until the task is cancelled.

    A standby or a witness may write nothing for months. Without this check, it would learn of a
    failed disk only in the next election.
    """

    def tell_news(because: str) -> None:
        tell("" if state().fitness.store else because)

    await asyncio.sleep(START_SECONDS)  # The daemon has just written that file.
    check = partial(why_unwritable, record)
    await _keep_checking(check, "HAD_STATE_DIR does not answer", state, tell_news)


async def _keep_checking(
    check: Callable[[], str], if_silent: str, state: Callable[[], State], tell: Tell
) -> None:
    """Keep reporting the result of `check`, or `if_silent` while `check` hangs.

    A leader checks nothing, because a thread that waits for a disk would delay the daemon's death.
    """
    while True:
        if state().leading:
            tell("")
        else:
            answer = in_a_daemon_thread("readiness", check)
            while not (await asyncio.wait([answer], timeout=DISK_SECONDS))[0]:
                tell("" if state().leading else if_silent)
            with contextlib.suppress(NoThreadError):
                because = answer.result()
                tell("" if state().leading else because)
        await asyncio.sleep(START_SECONDS)


async def _leave_if_cold(config: Config, tell: Tell, hand_over: HandOver) -> None:
    """Hand over if this leader's scheduler lacks data that it would have on another head node.

    No cooldown follows. The member stays not ready until its check as a standby succeeds.
    """
    better, because = await _warmer_members(config)
    if better:  # Check again: a user's first jobs reach one collector a moment before the other.
        await asyncio.sleep(LEADER_SECONDS)
        better, because = await _warmer_members(config)
    tell(because if better else "")
    for member in better:
        if await hand_over(member.name, because):
            return


async def _warmer_members(config: Config) -> tuple[list[Address], str]:
    """Return the head nodes on which the scheduler would have data that it lacks here, and why.

    The list is empty if the scheduler lacks nothing, or if the check fails.
    """
    ask = partial(program_of(config.controllee).warmer_members, config)
    try:
        return await in_a_daemon_thread("readiness", ask)
    except OSError:
        return [], ""


async def _ask(config: Config, leader: str, on_output: OnOutput = lambda _: None) -> str:
    ask = partial(why_not, config, leader, on_output)
    for _ in range(UNANSWERED_TRIES):
        try:
            because = await in_a_daemon_thread("readiness", ask)
        except OSError as error:
            return f"the readiness check could not run: {error}"
        if because is not None:
            return because
        await asyncio.sleep(UNREADY_SECONDS)
    return ""


def compares(config: Config) -> bool:
    """Return whether a head node is ready only if it has the same data as the others."""
    return config.ready is None and program_of(config.controllee).needs_warm_up


def why_not(config: Config, leader: str, on_output: OnOutput = lambda _: None) -> str | None:
    """Return why this standby is not ready, "" if it is ready, or None if that is unknown.

    `leader` is the leader's entry in HAD_LIST, or "" if there is no leader. This function may run a
    command, so call it in a thread.
    """
    if config.ready is not None:
        return _answer_of(config.ready, config, leader, on_output)
    return program_of(config.controllee).warm_up_lacks(config, config.members)


def _answer_of(command: ActionSpec, config: Config, leader: str, on_output: OnOutput) -> str:
    """Run the command <X>_READY, and return why this standby is not ready, or "" if it is.

    Exit code 0 means ready. Anybody may read the reason, so it does not quote the output.
    """
    about = {"HADELECT_MEMBER": config.me.name, "HADELECT_NEW_LEADER": leader}
    try:
        done = run_command(command.argv, command.timeout, env={**os.environ, **about})
    except subprocess.TimeoutExpired:
        return f"{command.name} did not end within {command.timeout:g} s"
    output = (done.stdout + done.stderr).strip() if done.returncode else ""
    on_output(output.rpartition("\n")[2][:200])
    if done.returncode == 0:
        return ""
    hint = "; its output is in HAD's log" if output else ""
    return f"{command.name} ended with exit code {done.returncode}{hint}"
