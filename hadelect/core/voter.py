"""The voter's side: pre-votes, votes and withdrawals; then how a member follows a leader."""

from hadelect.core.candidate import start_vote_at_once
from hadelect.core.effects import Emit, Send
from hadelect.core.frozen import replace
from hadelect.core.lease import grant, grant_refusal, promise_to_leader, with_known
from hadelect.core.messages import (
    Alive,
    AliveAck,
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
    leader_lives,
    obstacle,
    outranks,
    own_turn,
    standing_of,
    turn_of,
)
from hadelect.core.roles import to_passive
from hadelect.core.state import LONG_AGO, Decision, Phase, State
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


def on_prevote(rules: Rules, state: State, sender: Name, asked: PreVote) -> Decision:
    state = forget_as_leader(state, sender)
    refusal, state = grant_refusal(rules, state, sender, asked.proof)
    objects = refusal is None and may_object_to(rules, state, sender)
    if objects:
        refusal = VoteDenial.HIGHER_PRIORITY
        state = replace(state, objected=True)
    standing = standing_of(rules, state, state.now)
    decided = Decision(state, (Send(sender, PreVoteReply(asked.round, refusal, standing)),))
    put_off = state.wanted is not None and state.wanted.fence_failures > 0
    if not objects or put_off or state.role is Role.ELECTION:
        return decided
    # The Bully algorithm: a senior member answers by becoming a candidate itself.
    because = f"{sender} asks for votes and we are senior"
    return decided.then(lambda s: start_vote_at_once(rules, s, cause_of(s), because))


def cause_of(state: State) -> Cause:
    return Cause.SILENCE if state.term else Cause.COLD_START


def may_object_to(rules: Rules, state: State, sender: Name) -> bool:
    """Only a senior that could win objects, and only once per silence."""
    if state.objected or own_turn(rules, state) > turn_of(rules, state.peer(sender)):
        return False
    return not obstacle(rules, state, state.now)


def on_vote_request(rules: Rules, state: State, sender: Name, asked: VoteRequest) -> Decision:
    """A candidate asks for our vote. If we are a candidate, too, the junior one gives way."""
    first = Decision(state)
    if state.candidacy is not None and state.candidacy.phase is Phase.VOTE:
        if rules.position(rules.me) < rules.position(sender):
            return refuse(rules, state, sender, asked, VoteDenial.PROMISED)
        first = to_passive(rules, state, (Cause.LOST_ELECTION, f"gives way to senior {sender}"))
    return first.then(lambda s: vote(rules, s, sender, asked))


def forget_as_leader(state: State, sender: Name) -> State:
    """A member that asks for votes does not lead: do not follow it. Promises to it stay valid. If
    others heard it lead after we did, two daemons use its name, and the other one leads.
    """
    if state.leader != sender or state.told_at > state.heard_at:
        return state
    return replace(state, leader=None)


def vote(rules: Rules, state: State, sender: Name, asked: VoteRequest) -> Decision:
    state = forget_as_leader(state, sender)
    refusal, state = grant_refusal(rules, state, sender, asked.proof)
    again = (asked.term, sender) == (state.record.term, state.record.vote)
    newest = max(state.record.term, state.record.led, state.term)
    if refusal is None and asked.term <= newest and not again:
        refusal = VoteDenial.OLD_TERM
    if refusal is None and Leadership(asked.term, sender) in state.released:
        refusal = VoteDenial.OLD_TERM
    if refusal is None and has_older_config(state, sender, asked.config):
        refusal = VoteDenial.OLD_CONFIG
    if refusal:
        return refuse(rules, state, sender, asked, refusal)
    granted = to_passive(rules, state, (Cause.LOST_ELECTION, f"votes for {sender}"))
    return granted.then(lambda s: grant(s, sender, asked))


def has_older_config(state: State, sender: Name, theirs: ConfigId) -> bool:
    """The first release knows of no agreed configuration: it may vote until the first change."""
    mine = state.record.config
    if mine is None or theirs >= mine.id:
        return False
    return state.peer(sender).agrees or mine.number > 1


def refuse(
    rules: Rules, state: State, sender: Name, asked: VoteRequest, refusal: VoteDenial
) -> Decision:
    answer = Refused(asked.term, refusal, standing_of(rules, state, state.now))
    return Decision(state, (Send(sender, answer),))


def on_withdraw(state: State, sender: Name, withdrawn: Withdraw) -> Decision:
    """The candidate counts no vote of that term any more: our promise to it is void."""
    promise = state.promise
    if promise is None or (promise.term, promise.leader) != (withdrawn.term, sender):
        return Decision(state)
    freed = replace(state, promise=None)
    if state.leader is None:
        freed = replace(freed, patience_until=state.now)
    return Decision(freed)


# --- How a member treats a leader: follow it, ack its Alives, wait for it ---
#
# 1. Only an Alive renews a promise. An indirect report ("others hear the leader") only makes us
#    wait longer, as long as the member that heard the leader itself.
# 2. An ack counts only if its PeerState names (term, leader). A member that has promised its vote
#    to somebody else answers, too, but its answer does not count.
# 3. Of two live leaders, mode none follows the higher priority, mode majority the later term.


def on_leader(state: State, sender: Name, word: Leader) -> Decision:
    """A new leader: remember the hash that a proof of its end must match."""
    return Decision(with_known(state, Leadership(word.term, sender), word.secret_hash))


def on_alive(rules: Rules, state: State, sender: Name, alive: Alive) -> Decision:
    theirs = Leadership(alive.term, sender)
    if theirs in state.released:
        hashes = {one.secret_hash for one in state.known if one.leadership == theirs}
        if rules.counts_votes or hashes <= {alive.secret_hash}:
            return Decision(state)  # A late message: its leadership is proven over.
        # Mode none: another secret, so a leader that lost its record uses this term again.
        state = replace(state, released=tuple(one for one in state.released if one != theirs))
    state = with_known(state, theirs, alive.secret_hash)
    if state.role is Role.LEADER or not should_follow(rules, state, theirs):
        return Decision(state, (answer_without_promise(rules, state, sender, alive),))
    return follow(rules, state, sender, alive)


def answer_without_promise(rules: Rules, state: State, sender: Name, alive: Alive) -> Send:
    """An answer that does not count, because it does not name the sender as our leader."""
    standing = standing_of(rules, state, state.now)
    if standing.leader == sender:
        standing = replace(standing, leader=None)
    return Send(sender, AliveAck(alive.term, alive.sent_at, Millis(0), standing))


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


def follow(rules: Rules, state: State, sender: Name, alive: Alive) -> Decision:
    """Wait for this leader for another lease, and promise it this lease."""
    known = (state.leader, state.term) == (sender, alive.term)
    news = not known or state.now - state.heard_at >= max(rules.lease_ms, alive.lease_ms)
    state = replace(
        state,
        leader=sender,
        term=alive.term,
        lease_ms=alive.lease_ms,
        heard_at=state.now,
        patience_until=Millis(state.now + max(alive.lease_ms, rules.lease_ms)),
        stalled_ms=Millis(0),
        objected=False,
        wanted=None,
        stand_at=None,
    )
    because = f"{sender} leads term {alive.term}"
    followed = to_passive(rules, state, (Cause.FOLLOWS, because))
    if news and not followed.effects:
        followed = followed.plus(Emit(state.role, alive.term, because))
    if state.now < state.mute_until:
        # It may have voted for a later candidate and forgotten it: its ack must not count.
        return followed.plus(answer_without_promise(rules, followed.state, sender, alive))
    return followed.then(lambda s: promise_and_ack(rules, s, sender, alive))


def promise_and_ack(rules: Rules, state: State, sender: Name, alive: Alive) -> Decision:
    standing = standing_of(rules, state, state.now)
    ack = Send(sender, AliveAck(alive.term, alive.sent_at, alive.lease_ms, standing))
    promised = promise_to_leader(state, sender, alive, ack)
    if promised.effects:
        return promised
    return promised.plus(answer_without_promise(rules, promised.state, sender, alive))


def on_indirect_leader(rules: Rules, state: State, standing: PeerState) -> State:
    """Others hear a leader: wait for it as long as the member that heard it itself. The report
    grows older from member to member, so that nobody keeps a dead leader alive.
    """
    leader = standing.leader
    if leader not in rules.peers or state.role in (Role.LEADER, Role.ELECTION):
        return state
    rumour = Leadership(standing.term, leader)
    if rumour in state.released or not credible(state, rumour.term):
        return state
    heard_at = Millis(state.now - standing.leader_heard_ms)
    patience = Millis(heard_at + max(rules.lease_ms, state.lease_ms))
    if patience <= state.now or not is_news(rules, state, rumour, patience):
        return state
    return replace(
        state,
        leader=leader,
        term=rumour.term,
        heard_at=state.heard_at if state.leader == leader else LONG_AGO,
        told_at=Millis(heard_at - rules.stall_ms),  # Minus the longest time on its way.
        patience_until=patience,
        wanted=None,
        stand_at=None,
    )


def is_news(rules: Rules, state: State, rumour: Leadership, patience: Millis) -> bool:
    """Mode none: a senior leader counts although we hear a junior one, which learns of it so."""
    if rules.counts_votes and rumour.term < state.term:
        return False
    if state.leader is None or state.leader == rumour.leader or not leader_lives(state, state.now):
        return patience > state.patience_until
    return not rules.counts_votes and outranks(rules, rumour, Leadership(state.term, state.leader))
