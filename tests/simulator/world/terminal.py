"""A simulated operator, who types commands and reads `status` on any machine.

As in `had/control/commands.py` and `cli/`, a command goes to the leader if the member follows one.
If a handover is only the first step of a command, a dry run comes before the handover.
"""

import re
from collections.abc import Callable
from enum import Enum
from random import Random
from typing import TYPE_CHECKING

from hadelect.core.effects import Answer
from hadelect.core.events import (
    ChangePool,
    Drain,
    ForcePool,
    Handover,
    HoldPool,
    Order,
    Restart,
    Retry,
)
from hadelect.core.frozen import replace
from hadelect.core.membership.pool_config import id_of, settings_of
from hadelect.core.queries.peers import reached
from hadelect.core.vocabulary import Hold, Millis, Name, Role
from hadelect.pb.control_pb2 import StatusReply
from hadelect.reports.faults.fault import FaultSeverity
from hadelect.reports.faults.health import judge_pool
from hadelect.reports.status.facts import Facts
from hadelect.reports.status.reply import leads_or_follows, status_of

if TYPE_CHECKING:
    from tests.simulator.world.daemon import Daemon
    from tests.simulator.world.world import World

WHY = "an operator asks"
LOOK_MS = 100
PATIENCE_MS = 40_000


class Verdict(Enum):
    DONE = "done"
    REFUSED = "refused"
    NOT_KNOWN = "not known"


def status_on(daemon: Daemon, ahead_ms: int = 0) -> StatusReply:
    """Return this member's status as it would be after `ahead_ms` without any news."""
    facts = Facts(daemon.rules, "sim", "", settings_of(daemon.own))
    now = Millis(daemon.now() + ahead_ms)
    return status_of(facts, {}, replace(daemon.state, now=now), now)


class Operator:
    """Each command lets the world run until its answer."""

    def __init__(self, world: World, dice: Random) -> None:
        self.world = world
        self.dice = dice
        self._number = 1000
        self._waits = True  # Whether a command waits for its answer.

    # -- reading ---------------------------------------------------------------------------------

    def status(self, at: Name) -> list[str]:
        """Return the lines of `hadelect status` on this machine, without the table."""
        daemon = self.world.machines[at].daemon
        if daemon is None:
            return []
        health = judge_pool(status_on(daemon))
        return [health.line, *health.fault_lines(), *map(str, health.of(FaultSeverity.WARNING))]

    def advice(self, at: Name) -> list[list[str]]:
        """Return the commands that `status` suggests on this machine."""
        found = re.findall("`hadelect ([^`]*)`", "\n".join(self.status(at)))
        return [command.removesuffix(" --reason …").split() for command in found]

    # -- typing ----------------------------------------------------------------------------------

    def types(self, at: Name, words: list[str], *, dry_run: bool = False) -> Verdict:
        """Raises ValueError for a command that this operator does not know."""
        daemon = self.world.machines[at].daemon
        if daemon is None:
            return Verdict.REFUSED
        self.world.say(at, f"$ hadelect {' '.join(words)}{' --dry-run' if dry_run else ''}")
        lost = tuple([Name(words[n + 1]) for n, word in enumerate(words) if word == "--lost"])
        match words:
            case ["pause", *_] | ["disable", *_]:
                return self._hold(daemon, words, lost, dry_run=dry_run)
            case ["resume" | "enable", *_]:
                ends = HoldPool(0, None, WHY, lost[0] if lost else None, dry_run=dry_run)
                return self._ask(daemon if lost else self._leader(daemon), ends)
            case ["handover", "--to", to]:
                return self._hand_over(daemon, Name(to), dry_run=dry_run)
            case ["member", "force", *_]:
                return self._ask(daemon, ForcePool(0, lost, WHY))
            case ["member", "add" | "remove", name]:
                return self._members(daemon, Name(name), dry_run=dry_run)
            case ["drain" | "undrain" as verb, name]:
                return self._ask(self._reach(daemon, Name(name)), Drain(0, verb == "drain", WHY))
            case ["restart"]:
                return self._ask(self._leader(daemon), Restart(0, WHY))
            case ["retry", name]:
                return self._ask(self._reach(daemon, Name(name)), Retry(0, WHY))
        raise ValueError(" ".join(words))

    def begins(self, at: Name, words: list[str]) -> None:
        """Send the first request of this command, and do not wait for the answer."""
        self._waits = False
        self.types(at, words)
        self._waits = True

    def _hold(
        self, daemon: Daemon, words: list[str], absent: tuple[Name, ...], *, dry_run: bool
    ) -> Verdict:
        leader = self._leader(daemon)
        on = Name(words[2]) if words[1:2] == ["--on"] else leader.name if leader else None
        if on is None:
            return Verdict.REFUSED
        seconds = int(words[2]) if words[1:2] == ["--for"] else 0
        hold = Hold(on, words[0] == "pause", WHY, since=0, until=seconds)
        self.world.referees.causes.note("a pause may run out", 2000 * seconds)
        order = HoldPool(0, hold, WHY, absent=absent, dry_run=dry_run)
        if leader is None or leader.name == on:
            return self._ask(self._reach(daemon, on), order)
        possible = self._ask(leader, replace(order, dry_run=True))
        return self._after_move(daemon, on, possible, lambda: order, dry_run=dry_run)

    def _members(self, daemon: Daemon, name: Name, *, dry_run: bool) -> Verdict:
        """Remove `name` if it is a member, and otherwise add it."""
        leader, config = self._leader(daemon), daemon.state.record.config
        if leader is None or config is None:
            return Verdict.REFUSED
        members = tuple([one for one in config.now.members if one != name])
        witnesses = tuple([one for one in config.now.witnesses if one != name])
        if name not in config.now.voters:
            if self._reach(daemon, name) is None:
                return Verdict.REFUSED
            members += (name,)
        order = ChangePool(0, members, witnesses, WHY, config.id, dry_run=dry_run)
        if name != leader.name:
            return self._ask(leader, order)
        there = (daemon.name, *reached(daemon.rules, daemon.state, daemon.now()))
        staying = [one for one in (*members, *witnesses) if one in there]
        is_majority = 2 * len(staying) > len(members + witnesses)
        needs_one = daemon.rules.counts_votes and not daemon.rules.uses_lock
        if not staying or staying[0] not in members or (needs_one and not is_majority):
            return Verdict.REFUSED
        possible = self._ask(leader, replace(order, members=(*members, name), dry_run=True))

        def seen() -> ChangePool:
            return replace(order, seen=id_of(daemon.state.record.config))

        return self._after_move(daemon, staying[0], possible, seen, dry_run=dry_run)

    def _after_move(
        self,
        daemon: Daemon,
        to: Name,
        possible: Verdict,
        order: Callable[[], Order],
        *,
        dry_run: bool,
    ) -> Verdict:
        if possible is not Verdict.DONE:
            return Verdict.REFUSED
        moved = self._hand_over(daemon, to, dry_run=dry_run)
        if dry_run or moved is not Verdict.DONE:
            return moved
        done = self._ask(self._leader(daemon), order())
        return Verdict.DONE if done is Verdict.DONE else Verdict.NOT_KNOWN

    def _hand_over(self, daemon: Daemon, to: Name, *, dry_run: bool) -> Verdict:
        verdict = self._ask(self._leader(daemon), Handover(0, to, WHY, dry_run=dry_run))
        if dry_run or verdict is not Verdict.DONE:
            return verdict
        machine = self.world.machines[to]
        if not self._wait(lambda: machine.role is Role.LEADER and machine.tree is not None, 15_000):
            return Verdict.NOT_KNOWN
        self.world.run_for(2000)  # The real command waits to see whether the scheduler stays up.
        return Verdict.DONE

    # -- the way to a member, and back -----------------------------------------------------------

    def _leader(self, daemon: Daemon) -> Daemon | None:
        leader = daemon.state.leader if leads_or_follows(daemon.state, daemon.now()) else None
        return self._reach(daemon, leader) if leader and daemon.rules.is_voter else None

    def _reach(self, daemon: Daemon, name: Name) -> Daemon | None:
        is_cut = self.world.network.is_cut(daemon.name, name)
        return None if is_cut or not daemon.alive else self.world.machines[name].daemon

    def _ask(self, daemon: Daemon | None, order: Order) -> Verdict:
        if daemon is None:
            return Verdict.REFUSED
        self._number += 1
        number, answers = self._number, self.world.answers
        daemon.machine.command(replace(order, id=number))
        if self._waits:
            self._wait(lambda: number in answers or not daemon.alive, PATIENCE_MS)
        return verdict_of(answers.get(number))

    def _wait(self, is_over: Callable[[], bool], longest_ms: int) -> bool:
        until = self.world.now + longest_ms
        while not is_over() and self.world.now < until:
            self.world.run_for(LOOK_MS)
        return is_over()

    # -- choosing commands -----------------------------------------------------------------------

    def idea(self, at: Name, *, changes_members: bool) -> list[str]:
        """Choose a command, usually one that fits what this member sees."""
        dice, daemon = self.dice, self.world.machines[at].daemon
        assert daemon is not None
        rules, careless = daemon.rules, dice.random() < 0.15
        if (rules.hold is not None) != careless and dice.random() < 0.9:
            return ["resume"]
        there = (at, *reached(rules, daemon.state, daemon.now()))
        silent = [name for name in rules.voters if name not in there]
        lost = [] if careless else [word for name in silent for word in ("--lost", name)]
        fitting = [name for name in rules.identity.members if name in there]
        one = dice.choice(self.world.names if careless or not fitting else fitting)
        others = [name for name in fitting if name != daemon.state.leader]
        ideas = [
            ["pause", *lost],
            ["pause", "--for", dice.choice(("2", "20")), *lost],
            ["disable", "--on", one, *lost],
            ["disable", "--on", one, *lost],
            ["handover", "--to", dice.choice(others) if others else one],
        ]
        if changes_members:
            name = dice.choice(self.world.names)
            ideas.append(["member", "remove" if name in rules.voters else "add", name])
        return dice.choice(ideas)


def verdict_of(answer: Answer | None) -> Verdict:
    if answer is None or answer.unknown:
        return Verdict.NOT_KNOWN
    return Verdict.DONE if answer.ok else Verdict.REFUSED
