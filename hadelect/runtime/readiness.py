"""Asks whether the scheduler would be of use on this member.

<X>_READY is the administrator's command for that; it runs on standbys. condor_negotiator has a
check of its own (collectors.py), which also moves it away from an empty collector.

Nothing waits for the answer. A member that is not ready comes last in an election, but it
leads if there is no other.
"""

import asyncio
import os
import subprocess
from collections.abc import Awaitable, Callable
from functools import partial

from hadelect.config.errors import printable
from hadelect.config.model import ActionSpec, Address, Config
from hadelect.core.events import Event, ReadinessChanged
from hadelect.core.frozen import replace
from hadelect.core.state import State
from hadelect.runtime.threads import in_a_daemon_thread
from hadelect.schedulers.table import program_of

UNKNOWN = "its first check is under way"
UNKNOWN_SECONDS, UNREADY_SECONDS, READY_SECONDS = 1.0, 5.0, 30.0  # Until the next question.
LEADER_SECONDS = 3.0

Tell = Callable[[str], None]  # Gets why the scheduler would be of no use here; "" = it would.
HandOver = Callable[[str, str], Awaitable[bool]]  # To whom, and why. Whether it was accepted.


class Readiness:
    """Several parts may find this member not ready. The core hears the gravest reason."""

    def __init__(self, hear: Callable[[Event], None]) -> None:
        self._hear = hear
        self._reasons: list[ReadinessChanged] = []

    def add_source(self, *, unable: bool = False) -> Tell:
        """For one more part. `unable`: its reasons refuse a planned move to this member."""
        self._reasons.append(ReadinessChanged("", unable))
        return partial(self._tell, len(self._reasons) - 1)

    def add_graded_source(self) -> Callable[[ReadinessChanged], None]:
        """For one more part, whose reasons are not all equally grave."""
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
        return max(found, key=lambda reason: reason.is_unable, default=ReadinessChanged(""))


async def keep_asking(
    config: Callable[[], Config], state: Callable[[], State], tell: Tell, hand_over: HandOver
) -> None:
    if _is_asked(config()):
        tell(UNKNOWN)
    while True:
        leads, leader = state().leading is not None, state().leader or ""
        if leads and config().ready is None and _needs_warm_up(config()):
            await _leave_if_cold(config(), tell, hand_over)
            await asyncio.sleep(LEADER_SECONDS)
            continue
        because, gap = "", READY_SECONDS
        if not leader and config().ready is None and _needs_warm_up(config()):
            because, gap = UNKNOWN, UNKNOWN_SECONDS  # There is no collector to compare with yet.
        elif not leads and _is_asked(config()):
            because = await _ask(config(), leader)
            gap = UNREADY_SECONDS if because else READY_SECONDS
        tell(because)
        await asyncio.sleep(gap)


async def _leave_if_cold(config: Config, tell: Tell, hand_over: HandOver) -> None:
    """It asks twice: a user's first jobs reach one collector a moment before the other."""
    better, because = await _warmer_members(config)
    if better:
        await asyncio.sleep(LEADER_SECONDS)
        better, because = await _warmer_members(config)
    tell(because if better else "")
    for member in better:
        if await hand_over(member.name, because):
            return


async def _warmer_members(config: Config) -> tuple[list[Address], str]:
    ask = partial(program_of(config.controllee).warmer_members, config.me, config.members)
    try:
        return await in_a_daemon_thread("readiness", ask)
    except OSError:
        return [], ""


async def _ask(config: Config, leader: str) -> str:
    try:
        return await in_a_daemon_thread("readiness", lambda: why_not(config, leader))
    except OSError as error:
        return f"it cannot be asked: {error}"


def _is_asked(config: Config) -> bool:
    return config.ready is not None or _needs_warm_up(config)


def _needs_warm_up(config: Config) -> bool:
    return program_of(config.controllee).needs_warm_up


def why_not(config: Config, leader: str) -> str:
    """Runs in a thread. `leader`: its entry in HAD_LIST, or ""."""
    if config.ready is not None:
        return _answer_of(config.ready, config, leader)
    return program_of(config.controllee).warm_up_lacks(config.me, config.members)


def _answer_of(command: ActionSpec, config: Config, leader: str) -> str:
    """Exit 0 = ready; else the last line that the command prints says why not."""
    about = {"HADELECT_MEMBER": config.me.name, "HADELECT_NEW_LEADER": leader}
    try:
        done = subprocess.run(
            command.argv,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
            timeout=command.timeout,
            env={**os.environ, **about},
            check=False,
        )
    except subprocess.TimeoutExpired:
        return f"{command.name} did not end within {command.timeout:g} s"
    if done.returncode == 0:
        return ""
    last = (done.stdout + done.stderr).strip().rpartition("\n")[2]
    return printable(last[:200]) or f"{command.name} ended with exit code {done.returncode}"
