"""Carries out `hadelect pause` and `hadelect disable`, and the commands that end them.

A pause or disable is called a hold. During a hold, one member (the holder) keeps the scheduler, and
no other member may lead. The holder then goes on leading even if it loses its network. That is safe
because all members that are not lost store the hold before it begins. Throughout, `absent` are the
members that the operator has called lost, with --lost.
"""

# The rules:
#
# 1. A hold is a part of the agreed configuration (pool_config.py). It begins when all voters have
#    it on disk, except those that the operator calls lost. The lost ones must be too few to elect a
#    leader. A member that knows of the hold does not become a candidate, and refuses candidates
#    that do not know of it.
# 2. In a hold without a time limit, only the holder's vote counts. So the hold begins and ends like
#    any change of the voters' list. The holder leads whatever the network does, even after a
#    restart.
# 3. A hold with a time limit is one long lease. The holder needs no acks for that time, counted
#    from before it told anybody. The other members wait a fifth longer, counted from when they
#    heard of the hold. If one of them reboots, it begins its wait again. If the holder reboots, it
#    needs acks again. Every election needs the usual votes.
# 4. The holder never resigns because its scheduler fails. In a pause, it does not restart the
#    scheduler either.
# 5. Only the holder ends its hold early. If the holder's machine is gone for ever, an operator must
#    vouch for that.
# 6. A holder cannot overrule the end of its hold. The configuration that ends the hold has a higher
#    number than the hold, and the holder takes every newer configuration. The holder writes no
#    configuration of its own unless the usual voters answer (`may_be_outdated` in pool_config.py).
# 7. If no leader can be elected, the member that shall keep the scheduler begins a `disable`
#    itself.

from hadelect.core.events import HoldPool
from hadelect.core.frozen import replace
from hadelect.core.membership.pool_config import (
    change_under_way,
    id_of,
    impose,
    too_few_confirm,
    with_config,
)
from hadelect.core.messages import HoldsConfig, PeerState
from hadelect.core.queries.blockers import blocker
from hadelect.core.queries.leases import leader_lives, may_still_run_ms
from hadelect.core.queries.own_scheduler import is_idle
from hadelect.core.queries.peers import reached, reaches
from hadelect.core.queries.terms import next_own_term
from hadelect.core.state import ConfigChange, Draft, LeaderlessHold, State
from hadelect.core.texts.log_events import Kind
from hadelect.core.texts.pool_name import HADELECT
from hadelect.core.texts.sentences import end_of, force_without, held, stranger
from hadelect.core.vocabulary import (
    LOCK,
    ControlleeState,
    Hold,
    Name,
    PoolConfig,
    PoolSettings,
    Role,
    Rules,
)

NOT_HELD = "the pool is neither paused nor disabled"


def on_hold(rules: Rules, state: Draft, asked: HoldPool) -> None:
    """Begin or end a pause or disable as an operator has ordered, or answer why that is refused.

    The operator usually gets the answer later, when the voters have stored the change or the change
    has failed.
    """
    config, leading, hold = state.record.config, state.leading, asked.hold
    refusal = refusal_to_hold(rules, state, asked)
    if refusal or config is None:
        state.answer(asked.id, refusal, ok=False)
    elif asked.dry_run:
        state.answer(asked.id, f"would be done: {in_words(hold)}", ok=True)
    elif asked.lost is not None:
        end_for_the_lost(rules, state, config, asked)
    elif leading is None:
        begin_without_leader(rules, state, config, asked)
    else:
        settings = with_hold(state, config, hold)
        change = ConfigChange(settings, asked.because, asked.id, absent=asked.absent)
        state.leading = replace(leading, change=change)
        state.log(Kind.HOLD_ORDERED, hold=in_words(hold), because=asked.because)


def in_words(hold: Hold | None) -> str:
    """Return a sentence about this pause or disable, or about its end if `hold` is None."""
    return held(hold) if hold else "other head nodes may lead again"


def with_hold(state: State, config: PoolConfig, hold: Hold | None) -> PoolSettings:
    """Return the pool's settings with this hold, whose time begins to run now, or with no hold."""
    return replace(config.now, hold=hold and replace(hold, asked_at=state.now))


def without_hold(settings: PoolSettings) -> PoolSettings:
    return replace(settings, hold=None)


# --- Why a command is refused ---


def refusal_to_hold(rules: Rules, state: State, asked: HoldPool) -> str:
    """Return why an order to begin or end a pause or disable is refused, or "" if it is not."""
    hold, leader = asked.hold, state.leader if leader_lives(state, state.now) else None
    if asked.lost is not None:
        return refusal_for_the_lost(rules, state, asked)
    if state.leading is not None:
        own = refusal_to_begin(rules, state, hold, asked) if hold else refusal_to_end(rules, state)
        return refusal_of_leader(rules, state) or own
    if hold and not hold.is_pause and rules.counts_votes and not leader:
        return refusal_without_leader(rules, state, hold, asked.absent)
    return f"{rules.me} does not lead; ask {leader or 'the leader, once there is one'}"


def refusal_of_leader(rules: Rules, state: State) -> str:
    """Return why this leader can neither begin nor end a pause or disable now, or "" if it can."""
    if state.leaving is not None:
        return f"the leader is handing over: {state.leaving.because}"
    return state.fitness.store or change_under_way(rules, state)


def refusal_to_begin(rules: Rules, state: State, hold: Hold, asked: HoldPool) -> str:
    """Return why this leader cannot begin the pause or disable `hold`, or "" if it can."""
    if rules.hold:
        return f"the pool is already paused or disabled ({held(rules.hold)})"
    if hold.holder != rules.me and not (asked.dry_run and hold.holder in rules.others):
        return f"{rules.me} leads, not {hold.holder}"
    there = [rules.me, *reached(rules, state, state.now)]
    if refusal := refusal_of_absent(rules, asked.absent, there):
        return refusal
    if theirs := hold.holder != rules.me and state.peer(hold.holder).peer_state:
        there = [name for name in there if name == hold.holder or name in theirs.hears]
    silent = [name for name in rules.electors if name not in there + list(asked.absent)]
    return refusal_for_silent(rules, silent)


def refusal_of_absent(rules: Rules, absent: tuple[Name, ...], there: list[Name]) -> str:
    """Return why a pause or disable cannot begin without the `absent` members, or "" if it can.

    `there` are the members that answer.
    """
    for name in absent:
        if name not in rules.voters:
            return stranger(name)
        if name in there:
            return f"{name} answers, so it is not lost: leave out --lost {name}"
    if absent and not rules.counts_votes:
        return (
            "in mode none, a lost member would start a scheduler when it returns: start it, or"
            f" `{HADELECT} member remove {absent[0]}`"
        )
    if rules.has_majority(absent):
        return (
            f"the lost members are a majority, and could elect a leader: `{HADELECT} member force`"
        )
    return ""


def refusal_for_silent(rules: Rules, silent: list[Name]) -> str:
    """Return a refusal because these voters do not answer, or "" if `silent` is empty."""
    if not silent:
        return ""
    remedy = f"start it, or `{HADELECT} member remove` it"
    if LOCK in silent:
        remedy = "mount the file system with HAD_LOCK_FILE"
    elif rules.uses_lock:
        remedy = "start it, or bring the file server back"
    elif rules.counts_votes:
        remedy = f"start it, or add {' '.join([f'--lost {name}' for name in silent])}"
    return (
        f"all members must learn of this command, but {' '.join(silent)} does not answer: {remedy}"
    )


def refusal_to_end(rules: Rules, state: State) -> str:
    """Return why this leader cannot end the pause or disable now, or "" if it can."""
    if rules.hold is None:
        return NOT_HELD
    if state.fitness.foreign and is_idle(state):
        return f"{state.fitness.foreign}: stop that process first, or two schedulers would run"
    return too_few_confirm(rules, state, rules.voters)


def refusal_for_the_lost(rules: Rules, state: State, asked: HoldPool) -> str:
    """Return why a hold cannot be ended without its lost holder, or "" if it can.

    The order is refused if there is any sign that the holder may still run.
    """
    hold = rules.hold
    if hold is None:
        return NOT_HELD
    if asked.lost != hold.holder or rules.holds:
        return f"{hold.holder} keeps the scheduler, not {asked.lost}: type `{end_of(hold)}`"
    if reaches(rules, state.peer(hold.holder), state.now):
        return f"{hold.holder} answers, so it is not lost: type `{end_of(hold)}`"
    if left := may_still_run_ms(state, (hold.holder,)):
        return f"{hold.holder} may still run the scheduler: ask again in {left / 1000:.0f} s"
    # The hold may have ended while this member was cut off, and another member may lead by now.
    if leader_lives(state, state.now):
        return f"other members report that {state.leader} leads: look at `{HADELECT} status`"
    return too_few_confirm(rules, state, rules.voters)


def refusal_without_leader(rules: Rules, state: State, hold: Hold, absent: tuple[Name, ...]) -> str:
    """Return why this member cannot begin the `disable` in `hold` while nobody leads, or ""."""
    config = state.record.config
    if config is None:
        return f"the pool has had no leader yet: see `{HADELECT} status`"
    config = config if state.leaderless else without_beginning(rules, config)
    if config.before or config.hold:
        return (
            f"the pool is already paused or disabled ({held(config.hold)})"
            if config.hold
            else "a change of the pool's settings is under way"
        )
    if absent and rules.uses_lock:
        return (
            "--lost is not possible while the lock cannot be reached, because a lost member could"
            " still take the lock"
        )
    there = [rules.me, *reached(rules, state, state.now)]
    silent = [name for name in rules.voters if name not in there + list(absent)]
    if refusal := refusal_of_absent(rules, absent, there) or refusal_for_silent(rules, silent):
        return refusal
    usual = with_config(rules, config)
    if usual.has_majority(there):
        return f"a leader can be elected: type this again when `{HADELECT} status` shows one"
    if rules.voters[0] in absent:  # Otherwise both halves of a split network could do this.
        first = rules.voters[0]
        return (
            f"without a leader, only the members that reach {first} may do this:"
            f" {force_without(absent)}"
        )
    if left := absent and may_still_run_ms(state, absent):
        return f"a lost member may still lead: ask again in {left / 1000:.0f} s"
    for name in required_voters(rules, absent):
        peer_state = state.peer(name).peer_state
        if not is_at_rest(peer_state, absent) or (peer_state and peer_state.config > config.id):
            return f"{name} may still follow a leader: ask again in some seconds"
    alone = with_config(rules, replace(config, now=replace(config.now, hold=hold)))
    return blocker(alone, state, state.now)


# --- A `disable` where no leader can be elected ---
#
# This is needed when the file server is gone, or half of the voters are. The member writes the two
# steps of the change itself, under a new term. Between the steps, each member that is not lost must
# have the first step on disk, and must run no scheduler. From then on, none of these members
# becomes a candidate.


def required_voters(rules: Rules, absent: tuple[Name, ...]) -> list[Name]:
    """Return the members that must store a `disable` before it can begin without a leader."""
    return [name for name in rules.voters if name != rules.me and name not in absent]


def is_at_rest(peer_state: PeerState | None, absent: tuple[Name, ...]) -> bool:
    """Return whether a peer reports that it runs no scheduler and follows no leader.

    The peer must also hear none of the `absent` members.
    """
    if (
        peer_state is None
        or peer_state.role is Role.PRE
        or peer_state.leader
        or set(peer_state.hears) & set(absent)
    ):
        return False
    return peer_state.controllee.state is ControlleeState.STOPPED


def without_beginning(rules: Rules, config: PoolConfig) -> PoolConfig:
    """Return `config` as it was before this member began a `disable` that it has not completed.

    The member may have been interrupted between the two steps. With the result, it can begin that
    `disable` again.
    """
    if rules.holds and config.before and not config.before.hold:
        return replace(config, now=config.before, before=None)
    return config


def begin_without_leader(rules: Rules, state: Draft, config: PoolConfig, asked: HoldPool) -> None:
    """Write the first step of the `disable`. `go_on` takes the second step, and answers."""
    term, config = next_own_term(rules, state, state.now), without_beginning(rules, config)
    first = PoolConfig(term, config.number + 1, with_hold(state, config, asked.hold), config.now)
    state.leaderless = LeaderlessHold(asked.id, first, asked.absent, state.now)
    impose(rules, state, first)
    state.warn(Kind.HOLD_WITHOUT_LEADER, hold=in_words(asked.hold), because=asked.because)


def on_holds(state: Draft, sender: Name, word: HoldsConfig) -> None:
    """Note that `sender` has stored the `disable` that we began without a leader."""
    begun = state.leaderless
    if begun is not None and word.id == begun.config.id and sender not in begun.holders:
        state.leaderless = replace(begun, holders=(*begun.holders, sender))


def go_on(rules: Rules, state: Draft, begun: LeaderlessHold) -> None:
    """Complete a `disable` once the others have stored it, or take it back after two leases."""
    first = begun.config
    assert first.before is not None
    missing = [
        name
        for name in required_voters(rules, begun.absent)
        if not has_first_step(state, begun, name)
    ]
    done = replace(first, number=first.number + 1, before=None)
    if state.leading is not None or id_of(state.record.config) != first.id:
        state.answer_unknown(begun.command, "a leader was elected meanwhile")
    elif not missing and state.durable >= state.config_serial:
        impose(rules, state, done)
        state.answer(begun.command, in_words(first.now.hold), ok=True)
    elif state.now >= begun.since + 2 * rules.lease_ms:
        impose(rules, state, replace(done, now=first.before))
        silent = " ".join(missing) or "its own disk"
        state.answer_unknown(
            begun.command, f"no answer from {silent}, so the command is being undone"
        )
    else:
        return
    state.leaderless = None


def has_first_step(state: State, begun: LeaderlessHold, name: Name) -> bool:
    """Return whether the peer `name` has stored the first step, and has no scheduler or leader."""
    peer_state = state.peer(name).peer_state
    knows = peer_state is not None and peer_state.config == begun.config.id
    return name in begun.holders and knows and is_at_rest(peer_state, begun.absent)


# --- How a hold ends if its holder does not end it ---


def tick(rules: Rules, state: Draft) -> None:
    """Stop obeying a pause or disable whose time limit is over, if no leader is there to end it."""
    hold, record = rules.hold, state.record
    if hold is None or not 0 < record.held_until <= state.now or leader_lives(state, state.now):
        return
    state.persist(replace(record, hold_expired=True))
    state.warn(Kind.PAUSE_RAN_OUT, keeper=hold.holder)


def end_expired(state: Draft) -> None:
    """Have this leader remove a pause or disable that has run out from the agreed configuration."""
    leading, config = state.leading, state.record.config
    if leading is None or leading.change or config is None or config.now.hold is None:
        return
    change = ConfigChange(without_hold(config.now), "the time of the pause is over")
    state.leading = replace(leading, change=change)


def end_for_the_lost(rules: Rules, state: Draft, config: PoolConfig, asked: HoldPool) -> None:
    """End a hold although its holder is gone (--lost), so that the peers can elect a leader.

    If the lost member is alive after all, two schedulers may run.
    """
    term = next_own_term(rules, state, state.now)
    before = without_hold(config.before) if config.before else None
    impose(rules, state, PoolConfig(term, config.number + 1, without_hold(config.now), before))
    state.warn(Kind.HOLD_GIVEN_UP, keeper=str(asked.lost), because=asked.because)
    state.answer(
        asked.id, f"{asked.lost} is declared lost, so other head nodes may lead again", ok=True
    )
