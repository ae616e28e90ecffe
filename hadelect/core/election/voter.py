"""The voter's side of an election, and how a member follows a leader.

The promises that a voter makes are computed in lease.py.
"""

from hadelect.core.effects import Send
from hadelect.core.election.candidate import start_vote_at_once
from hadelect.core.election.lease import (
    grant,
    grant_refusal,
    promise_to_leader,
    proves,
    release,
    remember,
)
from hadelect.core.election.roles import to_passive, wait_again
from hadelect.core.frozen import replace
from hadelect.core.messages import (
    Alive,
    AliveAck,
    DeathProof,
    Leader,
    PeerState,
    PreVote,
    PreVoteReply,
    Refused,
    VoteRequest,
    Withdraw,
)
from hadelect.core.queries.blockers import blocker
from hadelect.core.queries.leases import active_promise, is_vote_embargoed, leader_lives
from hadelect.core.queries.ranking import outranks, own_turn, turn_of
from hadelect.core.queries.terms import credible
from hadelect.core.scheduler import marks
from hadelect.core.self_report import peer_state_of
from hadelect.core.state import LONG_AGO, Draft, Phase, State
from hadelect.core.texts.log_events import Kind, logged
from hadelect.core.vocabulary import (
    Cause,
    Leadership,
    Millis,
    Name,
    Role,
    Rules,
    VoteDenial,
)


def on_prevote(rules: Rules, state: Draft, sender: Name, asked: PreVote) -> None:
    """Tell a candidate whether we would vote for it. The answer is no promise.

    If our own turn comes before the candidate's, we object and become a candidate ourselves. A
    former leader that fell silent and is back does not object: it returns as a standby.
    """
    note_candidate(state, sender, asked.proof)
    refusal = grant_refusal(rules, state, sender, asked.proof)
    was_silent = asked.silent is not None and asked.silent.leader == rules.me
    objects = refusal is None and not was_silent and may_object_to(rules, state, sender)
    if objects:
        refusal = VoteDenial.HIGHER_PRIORITY
        state.objected = True
    state.do(
        Send(sender, PreVoteReply(asked.round, refusal, peer_state_of(rules, state, state.now)))
    )
    put_off = state.wanted is not None and state.wanted.fence_failures > 0
    if objects and not put_off and state.role is not Role.ELECTION:
        # As in the Bully algorithm, a member of higher priority becomes a candidate itself.
        cause = Cause.SILENCE if state.term else Cause.COLD_START
        start_vote_at_once(rules, state, cause, logged(Kind.IS_SENIOR, candidate=sender))


def may_object_to(rules: Rules, state: State, sender: Name) -> bool:
    """Return whether this member may refuse the candidate `sender` in order to lead itself.

    It may do so only once until the pool has had a leader again.
    """
    if state.objected or own_turn(rules, state) > turn_of(rules, state.peer(sender)):
        return False
    return not blocker(rules, state, state.now)


def on_vote_request(rules: Rules, state: Draft, sender: Name, asked: VoteRequest) -> None:
    """Vote for the candidate that asks, or tell it why we refuse.

    If we are asking for votes, too, the candidate with the lower priority gives way.
    """
    if state.candidacy is not None and state.candidacy.phase is Phase.VOTE:
        if rules.position(rules.me) < rules.position(sender):
            refuse(rules, state, sender, asked, VoteDenial.PROMISED)
            return
        to_passive(rules, state, Cause.LOST_ELECTION, logged(Kind.GIVES_WAY, candidate=sender))
    note_candidate(state, sender, asked.proof)
    if refusal := grant_refusal(rules, state, sender, asked.proof) or outdated_refusal(
        state, sender, asked
    ):
        refuse(rules, state, sender, asked, refusal)
        return
    to_passive(rules, state, Cause.LOST_ELECTION, logged(Kind.VOTES, candidate=sender))
    grant(state, sender, asked)


def note_candidate(state: Draft, sender: Name, proof: DeathProof | None) -> None:
    """Stop following `sender`, because a candidate does not lead, and apply its `proof`."""
    # Our promises to `sender` stay valid. We go on following `sender` if a peer has heard it lead
    # more recently than we have. Then two daemons use that name, and the other daemon leads.
    if state.leader == sender and state.told_at <= state.heard_at:
        state.leader = None
    if proof and proves(state, proof):
        release(state, proof)


def outdated_refusal(state: State, sender: Name, asked: VoteRequest) -> VoteDenial | None:
    again = (asked.term, sender) == (state.record.term, state.record.vote)
    newest = max(state.record.term, state.record.led, state.term)
    if asked.term <= newest and not again:
        return VoteDenial.OLD_TERM
    if Leadership(asked.term, sender) in state.released:
        return VoteDenial.OLD_TERM
    if state.record.config is not None and asked.config < state.record.config.id:
        return VoteDenial.OLD_CONFIG
    return None


def refuse(rules: Rules, state: Draft, sender: Name, asked: VoteRequest, why: VoteDenial) -> None:
    state.do(Send(sender, Refused(asked.term, why, peer_state_of(rules, state, state.now))))


def on_withdraw(state: Draft, sender: Name, withdrawn: Withdraw) -> None:
    """Drop our promise to a candidate that has withdrawn, so that we can vote for another one."""
    promise = state.promise
    if promise is None or (promise.term, promise.leader) != (withdrawn.term, sender):
        return
    state.promise = None
    if state.leader is None:
        state.patience_until = state.now


# --- How a member treats a leader: it follows the leader, acks its Alives, and waits for it ---
#
# 1. Only an Alive renews a promise. A peer's report that it hears the leader only makes us wait
#    longer. We then wait as long as the member that heard the leader itself.
# 2. An ack counts only if its PeerState names the leader. A member that has promised its vote to
#    another member answers, too, but its answer does not count.
# 3. Of two living leaders, a member in mode none follows the one with the higher priority. A member
#    in mode majority follows the one with the later term.


def on_leader(rules: Rules, state: Draft, sender: Name, word: Leader) -> None:
    """Remember the hash of a new leader's secret, so that we can later check a proof of its end."""
    theirs = Leadership(word.term, sender)
    forget_end_if_reused(rules, state, theirs, word.secret_hash)
    remember(state, theirs, word.secret_hash)


def forget_end_if_reused(rules: Rules, state: Draft, theirs: Leadership, secret_hash: str) -> None:
    """In mode none, believe that a leader without a record uses a term again that had ended.

    Only the hash of a leadership that has ended shows that its message is merely late.
    """
    if rules.counts_votes or theirs not in state.released:
        return
    ended = [one.secret_hash for one in state.known if one.leadership in state.released]
    if secret_hash not in ended:
        state.released = tuple(one for one in state.released if one != theirs)


def on_alive(rules: Rules, state: Draft, sender: Name, alive: Alive) -> None:
    """Answer a leader's heartbeat, and follow that leader if `should_follow` agrees."""
    theirs = Leadership(alive.term, sender)
    forget_end_if_reused(rules, state, theirs, alive.secret_hash)
    if theirs in state.released:
        return  # This message is late: its leadership is proven over.
    remember(state, theirs, alive.secret_hash)
    if state.role is Role.LEADER or not should_follow(rules, state, theirs):
        answer_without_promise(rules, state, sender, alive)
    else:
        follow(rules, state, sender, alive)


def answer_without_promise(rules: Rules, state: Draft, sender: Name, alive: Alive) -> None:
    """Answer a heartbeat with our state, in a way that does not renew the sender's lease."""
    peer_state = peer_state_of(rules, state, state.now)
    if peer_state.leader == sender:
        peer_state = replace(peer_state, leader=None)
    state.do(Send(sender, AliveAck(alive.term, alive.sent_at, Millis(0), peer_state)))


def should_follow(rules: Rules, state: State, theirs: Leadership) -> bool:
    """Return whether this member should follow the leadership that has sent a heartbeat."""
    promise = active_promise(state, state.now)
    # Unlike in Raft, a higher term does not end a promise, because the later leader may have the
    # lower term. Example: of five members, cm1, cm2 and cm5 elect cm1 in term 128. cm5 loses its
    # disk, and cm1's lease ends. cm3, cm4 and cm5 know nothing of term 128, and elect cm4 in term
    # 67. Then an old heartbeat of cm1 reaches cm3. If cm3 followed it, cm1's Resign would free cm3
    # to elect cm2 while cm4 still leads.
    bound = promise is not None and promise.leader != theirs.leader
    if bound and (rules.counts_votes or state.leader is None):
        return False
    # The term of a promise must not fall, even for the same leader. Example: cm1 has led term 64,
    # and gets cm3's vote for term 128 at 10.0 s. A late heartbeat of term 64 arrives at 10.1 s. If
    # cm3 followed it, its promise would be for term 64 again. The proof that term 64 has ended
    # would then free cm3, although cm1 relies on its vote in term 128.
    if rules.counts_votes:
        return theirs.term >= max(state.term, promise.term if promise else state.term)
    if state.leader in (None, theirs.leader):
        return True  # Believe a leader about its own term, even after it lost its record.
    ours = Leadership(state.term, state.leader) if state.leader else theirs
    return not leader_lives(state, state.now) or outranks(rules, theirs, ours)


def follow(rules: Rules, state: Draft, sender: Name, alive: Alive) -> None:
    """Follow the sender of this heartbeat, and promise to support it for another lease.

    A member whose votes do not count yet follows and answers, but promises nothing.
    """
    patience = max(rules.lease_ms, alive.lease_ms)
    known = (state.leader, state.term) == (sender, alive.term)
    news = not known or state.now - state.heard_at >= patience
    state.leader, state.term, state.lease_ms = sender, alive.term, alive.lease_ms
    state.heard_at, state.stalled_ms, state.objected = state.now, Millis(0), False
    wait_again(state, Millis(state.now + patience))
    event = logged(Kind.FOLLOWS, leader=sender, term=alive.term)
    if news and rules.uses_lock:  # Our Report tells our `Lock` which lock the pool uses.
        state.report_due = state.now
    if state.role is Role.ELECTION:
        to_passive(rules, state, Cause.FOLLOWS, event)
    elif news:
        state.emit(event)
    if is_vote_embargoed(rules, state, state.now):
        marks.store_without_promise(state, alive)
        # We may have voted for a later candidate and forgotten it, so our ack must not count.
        answer_without_promise(rules, state, sender, alive)
        return
    ack = AliveAck(
        alive.term, alive.sent_at, alive.lease_ms, peer_state_of(rules, state, state.now)
    )
    if not promise_to_leader(state, sender, alive, Send(sender, ack)):
        answer_without_promise(rules, state, sender, alive)


def on_indirect_leader(rules: Rules, state: Draft, peer_state: PeerState) -> None:
    """Put off our candidacy, because a peer's report says that it has recently heard a leader.

    We then wait until one lease after that leader was last heard, even if we do not hear it.

    Example: the lease is 3 s, and cm1 dies after a heartbeat at 10 s that only cm2 has received. At
    12 s, cm2 reports that cm1 was heard 2 s ago. So cm3 waits until 13 s, and its own reports count
    from 10 s, too. If cm3 counted from the report's arrival, it would tell the others that cm1
    lived at 12 s. The members could then keep each other waiting for a dead leader for ever.
    """
    leader = peer_state.leader
    if leader not in rules.peers or state.role in (Role.LEADER, Role.ELECTION):
        return
    rumour = Leadership(peer_state.term, leader)
    if rumour in state.released or not credible(state, rumour.term):
        return
    heard_at = Millis(state.now - peer_state.leader_heard_ms)
    patience = Millis(heard_at + max(rules.lease_ms, state.lease_ms))
    if patience <= state.now or not is_useful_report(rules, state, rumour, patience):
        return
    if state.leader != leader:
        state.heard_at = LONG_AGO
    state.leader, state.term = leader, rumour.term
    # `stall_ms` allows for the time that the report was on its way.
    state.told_at = Millis(heard_at - rules.stall_ms)
    wait_again(state, patience)


def is_useful_report(rules: Rules, state: State, rumour: Leadership, patience: Millis) -> bool:
    """Return whether we should wait for `rumour`, a leader that a peer says it has heard.

    `patience` is the time until which we would then wait.
    """
    # If we switch to `rumour`, our present leader learns of that rival from our answers.
    if rules.counts_votes and rumour.term < state.term:
        return False
    if state.leader is None or state.leader == rumour.leader or not leader_lives(state, state.now):
        return patience > state.patience_until
    return not rules.counts_votes and outranks(rules, rumour, Leadership(state.term, state.leader))
