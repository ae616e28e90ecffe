"""Says how long the primary must still wait before it gets the scheduler back."""

from hadelect.core.queries.leases import leader_lives
from hadelect.core.queries.peers import reaches
from hadelect.core.state import State
from hadelect.core.texts.sentences import Reason, Topic, reason
from hadelect.core.vocabulary import Millis, Name, Rules, seconds


def own_wait_ms(rules: Rules, state: State, now: Millis) -> Millis:
    """Return the rest of the wait that this member keeps track of, or 0.

    The primary counts its own cooldown, and then HAD_PREEMPT_DELAY. The leader counts the cooldown
    of a primary that has crashed.
    """
    if rules.primary == rules.me and state.fitness.until is not None:
        return Millis(max(0, state.fitness.until - now) + rules.preempt_delay_ms)
    if state.ready_since is not None:
        return Millis(max(0, state.ready_since + rules.preempt_delay_ms - now))
    return Millis(max(0, state.primary.waits_until - now) if state.leading else 0)


def wait_ms_of(rules: Rules, state: State, name: Name, now: Millis) -> int:
    """Return `own_wait_ms` of any member, or 0 if we do not hear that member."""
    if name == rules.me:
        return own_wait_ms(rules, state, now)
    for peer in state.peers:
        if peer.name == name and peer.peer_state and reaches(rules, peer, now):
            return max(0, peer.heard_at + peer.peer_state.primary_wait_ms - now)
    return 0


def primary_wait(rules: Rules, state: State, now: Millis) -> Reason | None:
    """Return the longer one of the primary's two waits, or None if it waits for neither."""
    primary, leader = rules.primary, state.leader
    is_led = state.leading or leader_lives(state, now)
    if primary is None or leader is None or leader == primary or not is_led:
        return None
    delay_ms = wait_ms_of(rules, state, primary, now)
    cooldown_ms = wait_ms_of(rules, state, leader, now)
    topic = Topic.PRIMARY_RECOVERS if delay_ms > rules.preempt_delay_ms else Topic.PRIMARY_DELAY
    topic = Topic.PRIMARY_COOLDOWN if cooldown_ms > delay_ms else topic
    left_ms = max(delay_ms, cooldown_ms)
    return reason(topic, primary=primary, left_seconds=seconds(left_ms)) if left_ms else None
