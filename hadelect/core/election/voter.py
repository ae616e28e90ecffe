"""The voter's side: pre-votes, votes and withdrawals; then how a member follows a leader."""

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
from hadelect.core.queries import (
    active_promise,
    credible,
    is_vote_embargoed,
    leader_lives,
    obstacle,
    outranks,
    own_turn,
    peer_state_of,
    turn_of,
)
from hadelect.core.scheduler import marks
from hadelect.core.state import LONG_AGO, Draft, Phase, State
from hadelect.core.texts.log_events import Kind, logged
from hadelect.core.vocabulary import (
    Cause,
    ConfigId,
    Leadership,
    Millis,
    Name,
    Role,
    Rules,
    VoteDenial,
)


def on_prevote(rules: Rules, state: Draft, sender: Name, asked: PreVote) -> None:
    """A leader that fell silent and is back does not object: it returns as a standby."""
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
        # The Bully algorithm: a senior member answers by becoming a candidate itself.
        cause = Cause.SILENCE if state.term else Cause.COLD_START
        start_vote_at_once(rules, state, cause, logged(Kind.IS_SENIOR, candidate=sender))


def may_object_to(rules: Rules, state: State, sender: Name) -> bool:
    """Only a senior that could win objects, and only once per silence."""
    if state.objected or own_turn(rules, state) > turn_of(rules, state.peer(sender)):
        return False
    return not obstacle(rules, state, state.now)


def on_vote_request(rules: Rules, state: Draft, sender: Name, asked: VoteRequest) -> None:
    """A candidate asks for our vote. If we are a candidate, too, the junior one gives way."""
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
    """A member that asks for votes does not lead: do not follow it. Promises to it stay valid. If
    others heard it lead after we did, two daemons use its name, and the other one leads.

    It may bring the proof that a leadership is over.
    """
    if state.leader == sender and state.told_at <= state.heard_at:
        state.leader = None
    if proof and proves(state, proof):
        release(state, proof)


def outdated_refusal(state: State, sender: Name, asked: VoteRequest) -> VoteDenial | None:
    """Whether the candidate's term or its agreed configuration is too old."""
    again = (asked.term, sender) == (state.record.term, state.record.vote)
    newest = max(state.record.term, state.record.led, state.term)
    if asked.term <= newest and not again:
        return VoteDenial.OLD_TERM
    if Leadership(asked.term, sender) in state.released:
        return VoteDenial.OLD_TERM
    if has_older_config(state, sender, asked.config):
        return VoteDenial.OLD_CONFIG
    return None


def has_older_config(state: State, sender: Name, theirs: ConfigId) -> bool:
    """The first release knows of no agreed configuration: it may vote until the first change."""
    mine = state.record.config
    if mine is None or theirs >= mine.id:
        return False
    return state.peer(sender).agrees or mine.number > 1


def refuse(rules: Rules, state: Draft, sender: Name, asked: VoteRequest, why: VoteDenial) -> None:
    state.do(Send(sender, Refused(asked.term, why, peer_state_of(rules, state, state.now))))


def on_withdraw(state: Draft, sender: Name, withdrawn: Withdraw) -> None:
    """The candidate counts no vote of that term any more: our promise to it is void."""
    promise = state.promise
    if promise is None or (promise.term, promise.leader) != (withdrawn.term, sender):
        return
    state.promise = None
    if state.leader is None:
        state.patience_until = state.now


# --- How a member treats a leader: follow it, ack its Alives, wait for it ---
#
# 1. Only an Alive renews a promise. An indirect report ("others hear the leader") only makes us
#    wait longer, as long as the member that heard the leader itself.
# 2. An ack counts only if its PeerState names (term, leader). A member that has promised its vote
#    to somebody else answers, too, but its answer does not count.
# 3. Of two live leaders, mode none follows the higher priority, mode majority the later term.


def on_leader(state: Draft, sender: Name, word: Leader) -> None:
    """A new leader: remember the hash that a proof of its end must match."""
    remember(state, Leadership(word.term, sender), word.secret_hash)


def on_alive(rules: Rules, state: Draft, sender: Name, alive: Alive) -> None:
    theirs = Leadership(alive.term, sender)
    if theirs in state.released:
        hashes = {one.secret_hash for one in state.known if one.leadership == theirs}
        if rules.counts_votes or hashes <= {alive.secret_hash}:
            return  # A late message: its leadership is proven over.
        # Mode none: another secret, so a leader that lost its record uses this term again.
        state.released = tuple(one for one in state.released if one != theirs)
    remember(state, theirs, alive.secret_hash)
    if state.role is Role.LEADER or not should_follow(rules, state, theirs):
        answer_without_promise(rules, state, sender, alive)
    else:
        follow(rules, state, sender, alive)


def answer_without_promise(rules: Rules, state: Draft, sender: Name, alive: Alive) -> None:
    """An answer that does not count, because it does not name the sender as our leader."""
    peer_state = peer_state_of(rules, state, state.now)
    if peer_state.leader == sender:
        peer_state = replace(peer_state, leader=None)
    state.do(Send(sender, AliveAck(alive.term, alive.sent_at, Millis(0), peer_state)))


def should_follow(rules: Rules, state: State, theirs: Leadership) -> bool:
    promise = active_promise(state, state.now)
    bound = promise is not None and promise.leader != theirs.leader
    if bound and (rules.counts_votes or state.leader is None):
        return False  # Another leader may still count on our promise, whatever the terms are.
    # If a later claim has overtaken this leadership, our promise is for that claim.
    if rules.counts_votes:
        return theirs.term >= max(state.term, promise.term if promise else state.term)
    if state.leader in (None, theirs.leader):
        return True  # Believe a leader about its own term, even after it lost its record.
    ours = Leadership(state.term, state.leader) if state.leader else theirs
    return not leader_lives(state, state.now) or outranks(rules, theirs, ours)


def follow(rules: Rules, state: Draft, sender: Name, alive: Alive) -> None:
    """Wait for this leader for another lease, and promise it this lease."""
    patience = max(rules.lease_ms, alive.lease_ms)
    known = (state.leader, state.term) == (sender, alive.term)
    news = not known or state.now - state.heard_at >= patience
    state.leader, state.term, state.lease_ms = sender, alive.term, alive.lease_ms
    state.heard_at, state.stalled_ms, state.objected = state.now, Millis(0), False
    wait_again(state, Millis(state.now + patience))
    event = logged(Kind.FOLLOWS, leader=sender, term=alive.term)
    if news and rules.uses_lock:  # The Report tells our side of the lock which one is the pool's.
        state.report_due = state.now
    if state.role is Role.ELECTION:
        to_passive(rules, state, Cause.FOLLOWS, event)
    elif news:
        state.emit(event)
    if is_vote_embargoed(rules, state, state.now):
        marks.store_without_promise(state, alive)
        # It may have voted for a later candidate and forgotten it: its ack must not count.
        answer_without_promise(rules, state, sender, alive)
        return
    ack = AliveAck(
        alive.term, alive.sent_at, alive.lease_ms, peer_state_of(rules, state, state.now)
    )
    if not promise_to_leader(state, sender, alive, Send(sender, ack)):
        answer_without_promise(rules, state, sender, alive)


def on_indirect_leader(rules: Rules, state: Draft, peer_state: PeerState) -> None:
    """Others hear a leader: wait for it as long as the member that heard it itself. The report
    grows older from member to member, so that nobody keeps a dead leader alive.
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
    state.told_at = Millis(heard_at - rules.stall_ms)  # Minus the longest time on its way.
    wait_again(state, patience)


def is_useful_report(rules: Rules, state: State, rumour: Leadership, patience: Millis) -> bool:
    """Mode none: a senior leader counts although we hear a junior one, which learns of it so."""
    if rules.counts_votes and rumour.term < state.term:
        return False
    if state.leader is None or state.leader == rumour.leader or not leader_lives(state, state.now):
        return patience > state.patience_until
    return not rules.counts_votes and outranks(rules, rumour, Leadership(state.term, state.leader))
