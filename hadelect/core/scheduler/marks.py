"""Manages the state mark, which says in which term a scheduler last started.

The mark also has the id of the state on which that scheduler ran. The leader sends the mark in its
heartbeats, and every member stores it. So a later leader's replication daemon can tell whether its
own copy is from the last scheduler that ran.
"""

# The rules:
#
# 1. Before a leader starts the scheduler, it writes a mark with its term and the id of its state.
#    The mark travels in its Alives, and every follower stores it.
# 2. In modes majority and lock, the leader starts only when a majority or the lock has stored the
#    mark (`is_stored`). So every later winner knows of every start, and a leader without a mark has
#    never started.
# 3. A leader that replicates nothing starts at once, so it writes its mark when it is elected.
# 4. Rule 2 does not apply in mode none, in a pool of one, or in a pause or disable. There every
#    leadership counts as a start, unless its leader's own record shows that it started no scheduler
#    (`is_denied`).
# 5. When a planned stop has ended the scheduler, the leader closes its mark. A later leader then
#    waits for all writes of that term (replication/last_writes.py).
# 6. Where rule 2 does not apply, a head node that is stopped before another one may miss the last
#    mark. It records that it has left early, and waits until it hears who can tell (`catch_up`).

from hadelect.core.effects import Record, Send
from hadelect.core.frozen import replace
from hadelect.core.messages import Alive, PeerState, Report
from hadelect.core.queries.leases import is_vote_embargoed
from hadelect.core.queries.peers import reaches
from hadelect.core.queries.terms import credible, last_led
from hadelect.core.replication.versions import CLOSED, NO_MARK, StateMark
from hadelect.core.self_report import peer_state_of
from hadelect.core.state import Draft, State
from hadelect.core.vocabulary import TERM_STRIDE, Role, Rules, Term

MOST_MARKS = 1 << 32  # A higher number is a peer's fault. To outbid it could overflow a message.

# --- Which start was the last one ---


def newest(state: State) -> StateMark:
    """Return the newest state mark that we or a peer have."""
    found = state.record.mark or NO_MARK
    for peer in state.peers:
        mark = peer.peer_state.mark if peer.peer_state else NO_MARK
        if mark.place > found.place and credible(state, mark.term):
            found = mark
    return found


def last_start(rules: Rules, state: State) -> StateMark:
    """Return a state mark with the last term in which a scheduler may have run in this pool.

    Usually that is the newest mark that we or a peer have stored. But a later leader may have
    started a scheduler without leaving a mark, as in mode none. The result then has that leader's
    term, and does not say on which state it ran.
    """
    mark = newest(state)
    led = state.leading.after if state.leading else last_led(state)
    if led <= mark.term or voters_store_marks(rules, state, mark) or is_denied(rules, state, led):
        return mark
    return StateMark(led)


def voters_store_marks(rules: Rules, state: State, mark: StateMark) -> bool:
    """Return whether any scheduler start after `mark` must have left a newer mark on the voters.

    If so, and no newer mark is known, there was no such start. Rule 4 lists the exceptions.
    """
    # An agreed configuration with a later term than `mark` may have ended a pause or disable, or
    # removed members by force. In both cases, our voters may have missed the mark of a start.
    config = state.record.config
    return needs_voters(rules) and (config is None or config.term <= mark.term)


def needs_voters(rules: Rules) -> bool:
    """Return whether a leader must wait for the voters to store its state mark before it starts."""
    return rules.counts_votes and rules.hold is None and not rules.is_alone


def is_denied(rules: Rules, state: State, term: Term) -> bool:
    """Return whether it is certain that the leader of `term` started no scheduler in that term.

    Call this only if no state mark for `term` is known. A leader writes such a mark before each
    start. So the missing mark proves that there was no start, but only if that leader's own record
    still has the term.
    """
    term_offset = term % TERM_STRIDE
    if term_offset == rules.term_offset(rules.me):
        return state.record.led >= term
    for peer in state.peers:
        says = peer.peer_state
        if (
            says
            and says.replica
            and says.led >= term
            and rules.term_offset(peer.name) == term_offset
        ):
            return says.role is not Role.LEADER or reaches(rules, peer, state.now)
    return False


def is_certain(rules: Rules, state: State, mark: StateMark) -> bool:
    """Return whether a majority of the voters confirms that no scheduler started after `mark`."""
    if not voters_store_marks(rules, state, mark):
        return False
    if state.leading is not None:
        return True
    heard = [
        peer.name
        for peer in state.peers
        if peer.peer_state
        and not peer.peer_state.vote_embargoed
        and reaches(rules, peer, state.now)
    ]
    counts_itself = not is_vote_embargoed(rules, state, state.now)
    return rules.has_majority([*heard, rules.me] if counts_itself else heard)


# --- The leader's side ---


def write(state: Draft, term: Term, state_id: str, *, is_closed: bool) -> bool:
    """Write this leader's state mark, and return True, unless the record has that mark already.

    A leader that has lost its record may use a term for which the voters still have its old mark.
    The new mark needs a higher number then, or the voters would never store it.
    """
    old = state.record.mark or NO_MARK
    said = [peer.peer_state.mark for peer in state.peers if peer.peer_state]
    known = [old, *[one for one in said if one.number < MOST_MARKS]]
    of_term = [one for one in known if one.term == term]
    is_highest = all(one == old or one.number < old.number for one in of_term)
    if (old.term, old.state_id, old.is_closed) == (term, state_id, is_closed) and is_highest:
        return False
    number = max([-1, *[one.number for one in of_term]]) + 1
    mark = StateMark(term, number | CLOSED if is_closed else number, state_id)
    state.mark_serial = state.persist(replace(state.record, mark=mark, left_early=False))
    return True


def is_stored(rules: Rules, state: State) -> bool:
    """Return whether enough voters have stored this leader's state mark to allow a start.

    Example: cm1 ends term 64 with a planned stop, and cm2 wins term 65 at 10.0 s. Suppose that cm2
    started at once, accepted a job, and lost power at 10.4 s, before any voter had its mark on
    disk. cm1 would be elected again, find only the mark of term 64, and conclude that cm2 never
    started. It would start without the job, and report no loss. Because cm2 waits for a majority,
    at least one of cm1's voters has the mark of term 65, and its Vote carries that mark.
    """
    if not needs_voters(rules):
        return True
    holders = [peer.name for peer in state.peers if has_stored(peer.peer_state, state.record.mark)]
    is_ours_stored = state.durable >= state.mark_serial
    return rules.has_majority([*holders, rules.me] if is_ours_stored else holders)


def has_stored(peer_state: PeerState | None, mark: StateMark | None) -> bool:
    """Return whether a voter's report says that the voter has this state mark on disk.

    A voter that may have forgotten a promise does not count, because it may have given a later
    candidate a vote without this mark.
    """
    if peer_state is None or peer_state.vote_embargoed:
        return False
    return peer_state.mark == mark and peer_state.mark_is_stored


# --- A head node that may have missed the last mark (rule 6) ---


def leaves_early(rules: Rules, state: State) -> bool:
    """Return whether a head node that is still running could lead without a voter's knowing it."""
    if state.replica is None or needs_voters(rules) or rules.holds:
        return False
    heads = [peer for peer in state.peers if peer.name in rules.identity.members]
    return any(reaches(rules, peer, state.now) for peer in heads)


def catch_up(rules: Rules, state: Draft) -> None:
    """Store the last mark, once we hear all head nodes, or one that has not left early.

    Example in mode none: cm1 is shut down, and cm2 leads for an hour before it is shut down, too.
    If cm1 boots first, its own mark looks like the last one. If cm2 boots first, it may start.
    """
    heads = [peer for peer in state.peers if peer.name in rules.identity.members]
    said = [p.peer_state for p in heads if p.peer_state and reaches(rules, p, state.now)]
    if len(said) == len(heads) or not all(one.left_early for one in said):
        record = replace(state.record, mark=newest(state), left_early=False)
        state.mark_serial, state.report_due = state.persist(record), state.now


# --- The voter's side ---


def at_boot(rules: Rules, record: Record) -> Record:
    """Return `record`, which HAD has read at its start, with a state mark added if one is missing.

    The added mark assumes that a scheduler has started in the last term that had a leader. The mark
    can be missing if an earlier release wrote the record, or if this member crashed as the leader.
    """
    # A leader that needs no voters starts without waiting for its own disk, so a crash may have
    # lost its last mark.
    led_last = record.led % TERM_STRIDE == rules.term_offset(rules.me)
    if record.mark is None:
        stopped_as_leader = record.clean and led_last
        planned_end = record.led if stopped_as_leader else record.planned_end
        return replace(record, mark=StateMark(record.led), planned_end=planned_end)
    may_be_lost = led_last and not record.clean and not needs_voters(rules)
    if may_be_lost and record.led > record.mark.term:
        state_id = record.mark.state_id if record.mark.names_state else ""
        return replace(record, mark=StateMark(record.led, 0, state_id))
    return record


def with_mark_of(record: Record, alive: Alive) -> Record:
    """Return the record with the state mark from a leader's heartbeat, if that mark is newer.

    The record is returned unchanged if the mark is one that another leader wrote.
    """
    mark = alive.peer_state.mark
    is_leaders_own = mark.term % TERM_STRIDE == alive.term % TERM_STRIDE
    if is_leaders_own and mark.place > (record.mark or NO_MARK).place:
        return replace(record, mark=mark)
    return record


def store_without_promise(state: Draft, alive: Alive) -> None:
    """Store the state mark from a leader's heartbeat, although we may not vote or ack yet.

    Example: we were reinstalled a moment ago, and the leader loses its disk next. Then only our
    record says that the pool has a state.
    """
    record = with_mark_of(state.record, alive)
    if record is not state.record:
        state.mark_serial = state.persist(record)


def on_stored(rules: Rules, state: Draft) -> None:
    """Tell the leader at once that its state mark is on our disk, as its start may be waiting."""
    mark = state.record.mark
    if mark is not None and mark.names_state and state.leader in rules.peers:
        assert state.leader is not None
        state.do(Send(state.leader, Report(peer_state_of(rules, state, state.now))))
