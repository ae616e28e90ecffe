"""A held pool: one member keeps the scheduler, and nobody else may lead.

`hadelect pause` is for work on the scheduler or the network, `hadelect disable` for a time without
high availability.

1. A hold is a part of the agreed configuration (pool_config.py). It begins when all voters have it
   on disk. A member that knows of it does not stand, and refuses candidates that do not know of it.
2. Without a time limit, only the holder's vote counts. So the hold begins and ends like any change
   of the voters' list, and the holder leads whatever the network does, after a restart, too.
3. With a time limit, the hold is one long lease. The holder needs no acks for that time, counted
   from before it told anybody. The others wait a fifth longer, counted from when they heard of it.
   After a reboot they wait anew, and the holder needs acks. Every election needs the usual votes.
4. The holder never resigns because its scheduler fails. Paused, it does not restart it either.
5. Only the holder ends its hold early. If its machine is gone for good, an operator vouches for it.
"""

from hadelect.core.events import HoldPool
from hadelect.core.frozen import replace
from hadelect.core.pool_config import change_under_way, id_of, impose, upgrades_first
from hadelect.core.queries import is_idle, leader_lives, next_own_term, reached, reaches
from hadelect.core.state import ConfigChange, Draft, State
from hadelect.core.text import end_of, held
from hadelect.core.vocabulary import (
    LONGEST_LEASE_MS,
    Hold,
    PoolConfig,
    PoolSettings,
    Rules,
    promise_length,
)


def on_hold(rules: Rules, state: Draft, asked: HoldPool) -> None:
    """The answer comes when all that count have it on disk, or cannot be reached."""
    if asked.lost is not None:
        end_for_the_lost(rules, state, asked)
        return
    refusal = refusal_to_hold(rules, state, asked.hold)
    leading, config = state.leading, state.record.config
    if refusal or leading is None or config is None:
        state.answer(asked.id, refusal, ok=False)
        return
    settings = replace(config.now, hold=asked.hold and replace(asked.hold, asked_at=state.now))
    state.leading = replace(leading, change=ConfigChange(settings, asked.because, asked.id))
    state.tell(f"{held(asked.hold) if asked.hold else 'others may lead again'}: {asked.because}")


def refusal_to_hold(rules: Rules, state: State, wanted: Hold | None) -> str:
    """Why a hold cannot begin (or end: `wanted` is None); "" = it can."""
    if state.leading is None:
        return f"{rules.me} does not lead; ask {state.leader or 'the leader, once there is one'}"
    if state.leaving is not None:
        return f"it is leaving: {state.leaving.because}"
    if under_way := change_under_way(rules, state):
        return under_way
    if state.fitness.store:
        return state.fitness.store
    if wanted and rules.hold:
        return f"{held(rules.hold)} already"
    if wanted is None and rules.hold is None:
        return "the pool is neither paused nor disabled"
    if wanted is None and state.fitness.foreign and is_idle(state):
        return f"{state.fitness.foreign}: end it first, or two would run"
    there = (rules.me, *reached(rules, state, state.now))
    if wanted and (silent := " ".join([name for name in rules.electors if name not in there])):
        remedy = "mount it" if rules.uses_lock else "start it, or `hadelect member remove` it"
        return f"all voters must know of it, and {silent} does not answer: {remedy}"
    return upgrades_first(state.peers)


def tick(rules: Rules, state: Draft) -> None:
    """The time of another member's hold is over, and that member is not there to end it."""
    hold, record = rules.hold, state.record
    if hold is None or not 0 < record.held_until <= state.now or leader_lives(state, state.now):
        return
    state.persist(replace(record, hold_expired=True))
    said = f"the pause is over and {hold.holder} does not lead: others may lead again"
    state.tell(said, warning=True)


def end_expired(state: Draft) -> None:
    """A leader that has waited out a hold takes it out of the agreed configuration."""
    leading, config = state.leading, state.record.config
    if leading is None or leading.change or config is None or config.now.hold is None:
        return
    change = ConfigChange(free(config.now), "the time of the pause is over")
    state.leading = replace(leading, change=change)


def end_for_the_lost(rules: Rules, state: Draft, asked: HoldPool) -> None:
    """The holder cannot end it any more. If it lives after all, two run: the operator vouches."""
    config = state.record.config
    refusal = refusal_for_the_lost(rules, state, asked)
    if refusal or config is None:
        state.answer(asked.id, refusal, ok=False)
        return
    term = next_own_term(rules, state, state.now)
    before = free(config.before) if config.before else None
    impose(rules, state, PoolConfig(term, config.number + 1, free(config.now), before))
    said = f"{asked.lost} is gone, others may lead again"
    state.tell(f"{said}: {asked.because}", warning=True)
    state.answer(asked.id, said, ok=True)


def free(settings: PoolSettings) -> PoolSettings:
    return replace(settings, hold=None)


def refusal_for_the_lost(rules: Rules, state: State, asked: HoldPool) -> str:
    hold = rules.hold
    if hold is None:
        return "the pool is neither paused nor disabled"
    if asked.lost != hold.holder or rules.holds:
        return f"{hold.holder} keeps the scheduler, not {asked.lost}: type `{end_of(hold)}`"
    holder = state.peer(hold.holder)
    if reaches(rules, holder, state.now):
        return f"{hold.holder} is heard, it is not lost: type `{end_of(hold)}`"
    left = max(holder.heard_at, state.started_at) + promise_length(LONGEST_LEASE_MS) - state.now
    if left > 0:
        return f"{hold.holder} may still run: ask again in {left / 1000:.0f} s"
    return may_be_outdated(rules, state)


def may_be_outdated(rules: Rules, state: State) -> str:
    """The hold may have ended while this member was cut off: then it must not overrule the pool."""
    if leader_lives(state, state.now):
        return f"others hear that {state.leader} leads: look at `hadelect status`"
    mine = id_of(state.record.config)
    there = [peer for peer in state.peers if reaches(rules, peer, state.now)]
    agree = {rules.me, *(p.name for p in there if p.standing and p.standing.config <= mine)}
    if not rules.counts_votes or 2 * len(agree & {*rules.electors}) > len(rules.electors):
        return ""
    if rules.uses_lock:
        return "the file system with HAD_LOCK_FILE must answer first"
    return "too few members answer: start them; if they are gone, too: `hadelect member force`"
