"""The candidate's side of an election.

A standby whose leader has fallen silent first asks all peers whether they would vote for it. This
question, the pre-vote, binds nobody. If enough peers agree, the candidate asks for their votes in a
new term. With enough votes, it becomes the leader.
"""

# The rules:
#
# 1. If one member does not hear the leader, the leader may still be alive. So the member asks the
#    leader while the lease runs out, by datagrams and a new connection. Then it asks all peers
#    whether they would vote for it. This pre-vote binds nobody.
# 2. If the end of the leadership is proven, both steps are skipped, because the voters are free.
# 3. A member waits `stagger_ms` for each head node whose turn comes earlier, so split votes are
#    rare.
# 4. Terms are unique. A candidate takes the lowest term above all known ones whose remainder by
#    TERM_STRIDE is its own term offset.
# 5. A candidate counts its own vote only when that vote is on disk. It is written while the
#    requests for the other votes travel.

from typing import assert_never

from hadelect.core.effects import SendDatagram
from hadelect.core.election.leader import become_leader
from hadelect.core.election.lease import claimed_margin
from hadelect.core.election.roles import change_role, to_passive, wait_again
from hadelect.core.events import Persisted
from hadelect.core.frozen import replace
from hadelect.core.messages import (
    PreVote,
    PreVoteReply,
    Probe,
    ProbeReply,
    Refused,
    Vote,
    VoteRequest,
)
from hadelect.core.queries.blockers import blocker
from hadelect.core.queries.leases import active_promise, leader_lives
from hadelect.core.queries.peers import reached
from hadelect.core.queries.ranking import seniors_ahead, waits_for_embargoed_senior
from hadelect.core.queries.terms import credible, next_own_term
from hadelect.core.scheduler import actions
from hadelect.core.self_report import peer_state_of
from hadelect.core.state import LONG_AGO, NEVER, Candidacy, Draft, Phase, State
from hadelect.core.texts.log_events import Kind, LogEvent, logged
from hadelect.core.vocabulary import (
    LOCK,
    NO_CONFIG,
    Cause,
    Leadership,
    Millis,
    Name,
    Role,
    Rules,
    VoteDenial,
    promise_length,
)

# --- When to become a candidate ---


def schedule(rules: Rules, state: Draft, candidacy: Candidacy, delay_ms: int = 0) -> None:
    """Plan `candidacy` for `delay_ms` from now, plus `stagger_ms` for each preferred head node."""
    over = candidacy.silent or candidacy.proof
    gone = over.leader if over else None
    wait = delay_ms + seniors_ahead(rules, state, gone, state.now) * rules.stagger_ms
    state.wanted, state.stand_at = candidacy, Millis(state.now + wait)


def on_leader_timeout(rules: Rules, state: Draft) -> None:
    """Plan this member's candidacy, because it has heard no leader for too long."""
    if state.leader is None:
        schedule(rules, state, Candidacy(Phase.PREVOTE, Cause.COLD_START, logged(Kind.NO_LEADER)))
        return
    silent = Leadership(state.term, state.leader)
    if state.heard_at == LONG_AGO:
        reason = logged(Kind.LEADER_UNHEARD, leader=state.leader)
    else:
        reason = logged(
            Kind.LEADER_SILENT, leader=state.leader, silence_ms=state.now - state.heard_at
        )
    schedule(rules, state, Candidacy(Phase.PREVOTE, Cause.SILENCE, reason, silent))


def start_candidacy(rules: Rules, state: Draft) -> None:
    """Become a candidate as planned in `state.wanted`, or put that off if we may not lead now."""
    wanted = state.wanted
    assert wanted is not None
    cold = wanted.cause is Cause.COLD_START
    if blocker(rules, state, state.now) or (
        cold and waits_for_embargoed_senior(rules, state, state.now)
    ):
        state.stand_at = next_check_at(rules, state)
        return
    state.wanted = state.stand_at = None
    state.candidacy = replace(wanted, since=state.now, insisted=0)
    reason = wanted.reason
    if reason.kind is Kind.LEADER_SILENT and state.heard_at != LONG_AGO:
        # The candidacy may have been put off, so `silence_ms` does not date the last heartbeat.
        reason = LogEvent(reason.kind, (*reason.fields, ("heard_ms", state.now - state.heard_at)))
    elif reason.kind in (Kind.LEADER_DIED, Kind.LEADER_RESIGNED) and wanted.since:
        reason = LogEvent(reason.kind, (*reason.fields, ("heard_ms", state.now - wanted.since)))
    change_role(rules, state, Role.ELECTION, wanted.cause, reason)
    match wanted.phase:
        case Phase.PREVOTE | Phase.FENCE:
            send_prevotes(rules, state)
        case Phase.VOTE:
            start_vote(rules, state)
        case _:
            assert_never(wanted.phase)


def next_check_at(rules: Rules, state: State) -> Millis:
    """Return when a member that may not become a candidate now should check again."""
    promise = active_promise(state, state.now)
    instants = [Millis(state.now + rules.round_ms)]
    if promise:
        instants.append(promise.until)
    if state.embargo_until > state.now:
        instants.append(state.embargo_until)
    return min(instants)


def start_vote_at_once(rules: Rules, state: Draft, cause: Cause, reason: LogEvent) -> None:
    """Begin a pre-vote now, without first waiting for head nodes of higher priority."""
    state.wanted = Candidacy(Phase.PREVOTE, cause, reason)
    start_candidacy(rules, state)


# --- Probes: the silent leader is asked once more, just before we would replace it ---
#
# Example: the leader's last Alive came at 0 s, and the lease is 3 s. The leader is asked at 2.85,
# 2.90 and 2.95 s.


def probes_end(state: State) -> Millis | None:
    """Return when the Probes to a silent leader end, or None if none are to be sent.

    A Probe is a datagram that asks the leader whether it lives. Probes are sent just before we
    would stop waiting for the leader, and just before we would run a failed fence command again.
    """
    if state.leader is None:
        return None
    if leader_lives(state, state.now):
        return state.patience_until
    return state.stand_at if state.wanted and state.wanted.fence_failures else None


def probe_due(rules: Rules, state: State) -> Millis:
    """Return when to send the next Probe to a silent leader, or NEVER if none is needed."""
    end = probes_end(state)
    if end is None:
        return NEVER
    due = Millis(max(end - rules.probing_ms, state.probed_at + rules.probe_gap_ms))
    return due if due < end else NEVER


def probe_if_due(rules: Rules, state: Draft) -> None:
    if state.leader is not None and state.now >= probe_due(rules, state):
        state.probed_at = state.now
        state.do(SendDatagram(state.leader, Probe(state.term, state.now)))


def on_probe_reply(rules: Rules, state: Draft, sender: Name, reply: ProbeReply) -> None:
    """Wait for the silent leader for another lease, if it answers our Probe that it still leads."""
    if state.role is not Role.PASSIVE or (sender, reply.leads) != (state.leader, state.term):
        return
    if not max(state.heard_at, state.now - rules.probing_ms - 1) < reply.sent_at <= state.probed_at:
        return  # Not an answer to our last probes.
    state.heard_at, state.stalled_ms = state.now, Millis(0)
    wait_again(state, Millis(state.now + rules.lease_ms))
    state.log(Kind.LEADER_ANSWERS, leader=sender)


# --- After a network outage, the old leader gets time to come back ---
#
# If we were cut off ourselves, the leader's silence does not show that its machine has failed. Its
# scheduler went on writing for most of a lease, and no other copy has these writes. Links and
# connections do not all return at the same moment, so the first majority may lack the old leader.

RETURN_MS = 4000


def note_return(rules: Rules, state: Draft, sender: Name) -> None:
    """Remember the time if we were cut off until now. Call this before `sender` counts as heard."""
    # Two Reports are missing by then, and the leader's scheduler is not killed yet.
    since = state.now - rules.lease_ms * 3 // 4
    if not rules.replicates or state.peer(sender).heard_at > since:
        return
    others = [one.name for one in state.peers if one.heard_at > since and one.name != state.leader]
    if not rules.has_majority((rules.me, *others)):
        state.cut_off_until = state.now


def return_ms(rules: Rules) -> Millis:
    """Return how long the old leader has to come back. Without replication, it brings nothing."""
    return Millis(min(RETURN_MS, rules.lease_ms // 3) if rules.replicates else 0)


def awaits_old_leader(rules: Rules, state: State, candidacy: Candidacy) -> bool:
    if candidacy.phase is not Phase.PREVOTE or candidacy.cause is not Cause.SILENCE:
        return False
    return state.now < state.cut_off_until + return_ms(rules) and candidacy.silent is not None


# --- The phases: pre-vote and vote ---


def send_prevotes(rules: Rules, state: Draft) -> None:
    candidacy = state.candidacy
    assert candidacy is not None
    peer_state = peer_state_of(rules, state, state.now)
    state.send(rules.peers, PreVote(state.now, candidacy.silent, candidacy.proof, peer_state))
    asked = replace(candidacy, phase=Phase.PREVOTE, since=state.now)
    state.candidacy = replace(asked, grants=(rules.me,), refusals=())
    count_answers(rules, state, over=False)


def start_vote(rules: Rules, state: Draft) -> None:
    """Ask all peers for their votes in a new term, and write our own vote to disk meanwhile.

    If HAD_FENCE_COMMAND must first run for the old leader, only start that command.
    """
    candidacy = state.candidacy
    assert candidacy is not None
    if because := blocker(rules, state, state.now):
        to_passive(rules, state, Cause.LOST_ELECTION, logged(Kind.MAY_NOT_STAND, obstacle=because))
        schedule(rules, state, candidacy, rules.round_ms)
        return
    if silent := actions.leader_to_fence(rules, state):
        actions.fence_first(rules, state, candidacy, silent)
        return
    term = next_own_term(rules, state, state.now)
    record = replace(
        state.record,
        term=term,
        vote=rules.me,
        promised_term=term,
        promised_to=rules.me,
        promised_hash=state.secret_hash,
        started_without_record=False,
    )
    state.promise, state.started_without_record = None, False
    serial = state.promise_serial = state.persist(record)
    claim = replace(candidacy, phase=Phase.VOTE, term=term, serial=serial, claimed_at=state.now)
    send_vote_requests(rules, state, claim)


def send_vote_requests(rules: Rules, state: Draft, candidacy: Candidacy) -> None:
    """Begin a round of voting: forget earlier answers, and ask all peers for their votes.

    The term stays the same. So a round can be repeated while slow disks delay the votes.
    """
    durable = state.durable >= candidacy.serial
    granted = (rules.me,) if durable else ()
    state.candidacy = replace(
        candidacy, since=state.now, lease_ms=rules.lease_ms, grants=granted, refusals=(), insisted=0
    )
    state.send(rules.peers, vote_request(state, state.candidacy))


def vote_request(state: State, candidacy: Candidacy) -> VoteRequest:
    lease_ms = candidacy.lease_ms
    config = state.record.config
    return VoteRequest(
        candidacy.term,
        candidacy.since,
        lease_ms,
        state.secret_hash,
        candidacy.proof,
        config.id if config else NO_CONFIG,
    )


def resend_to_refusers(state: Draft, candidacy: Candidacy) -> None:
    """Repeat the request for a vote to the peers that had promised their vote to another candidate.

    If that candidate has a lower priority, it has given way by now.
    """
    state.candidacy = replace(candidacy, insisted=candidacy.insisted + 1)
    state.send(bound_to_others(candidacy), vote_request(state, candidacy))


# --- Counting the answers ---


def on_prevote_reply(rules: Rules, state: Draft, sender: Name, reply: PreVoteReply) -> None:
    candidacy = state.candidacy
    if candidacy is None or candidacy.phase is not Phase.PREVOTE:
        return
    leadership = Leadership(reply.peer_state.term, reply.peer_state.leader or sender)
    if candidacy.since != reply.round:
        # This answers an earlier round. Later rounds must last long enough for such an answer.
        trip = Millis(state.now - reply.round)
        if candidacy.trip_ms < trip <= rules.lease_ms // 2:
            state.candidacy = replace(candidacy, trip_ms=trip)
    elif reply.refusal is VoteDenial.LEADER_ALIVE and leadership not in state.released:
        on_leader_elsewhere(rules, state, sender, reply)
    else:
        note_answer(rules, state, sender, reply.refusal)


def on_leader_elsewhere(rules: Rules, state: Draft, sender: Name, reply: PreVoteReply) -> None:
    """Stop being a candidate, and wait for the leader that `sender` has recently heard."""
    # If the peer last heard the leader a lease or more ago, we do not store that leader, and so do
    # not report it. Otherwise the members' reports to each other could keep a dead leader alive.
    peer_state = reply.peer_state
    known = peer_state.leader in rules.peers and credible(state, peer_state.term)
    leader = peer_state.leader if known else None
    # The lock reports its holder's lease, which may differ from ours.
    lease_ms = promise_length(peer_state.longest_lease_ms) if sender == LOCK else rules.lease_ms
    until = lease_ms - peer_state.leader_heard_ms
    kind = Kind.STILL_LEADS if peer_state.leader == sender else Kind.PEER_HEARS_LEADER
    heard = sender if peer_state.leader == sender else leader or "a leader"
    event = logged(kind, peer=sender, leader=heard, term=peer_state.term)
    if until <= 0:
        retry_later(rules, state, Cause.FOLLOWS, event)
        return
    if state.leader != leader:
        state.heard_at = LONG_AGO
    state.leader, state.term = leader, peer_state.term if leader else state.term
    state.told_at = Millis(state.now - peer_state.leader_heard_ms - rules.stall_ms)
    state.stalled_ms = Millis(0)
    wait_again(state, Millis(state.now + until))
    to_passive(rules, state, Cause.FOLLOWS, event)


def retry_later(rules: Rules, state: Draft, cause: Cause, event: LogEvent) -> None:
    """Stop being a candidate, and plan a new attempt after `rules.round_ms`."""
    candidacy = state.candidacy
    assert candidacy is not None
    to_passive(rules, state, cause, event)
    retry = replace(candidacy, phase=Phase.PREVOTE, grants=(), refusals=())
    schedule(rules, state, retry, rules.round_ms)
    # There is another candidate, which we may not hear. So wait for every member of higher
    # priority, whether we hear it or not.
    if bound_to_others(candidacy):
        wait = rules.round_ms + rules.position(rules.me) * rules.stagger_ms
        state.stand_at = Millis(state.now + wait)


def on_vote(rules: Rules, state: Draft, sender: Name, vote: Vote) -> None:
    """Count a vote, but only if it answers this candidate's latest request.

    An earlier request of the same term is not enough, because the winner's lease begins with the
    latest one. Example: the lease is 3 s. cm1 asks at 10.0 s, and cm2 promises its support until
    13.03 s. cm1 repeats the request until 11.5 s, but no repetition reaches cm2. The vote arrives
    at 11.6 s. If it counted, cm1 would lead until 14.5 s, and so beyond cm2's promise.
    """
    candidacy = state.candidacy
    if candidacy is None or candidacy.phase is not Phase.VOTE:
        return
    if (vote.term, vote.sent_at) == (candidacy.term, candidacy.since):
        note_answer(rules, state, sender, None)


def on_refused(rules: Rules, state: Draft, sender: Name, refused: Refused) -> None:
    candidacy = state.candidacy
    if candidacy is None or candidacy.phase is not Phase.VOTE or refused.term != candidacy.term:
        return
    if refused.refusal is VoteDenial.OLD_TERM and credible(state, refused.peer_state.known_term):
        start_vote(rules, state)  # The voter's PeerState has told us a higher term.
    else:
        note_answer(rules, state, sender, refused.refusal)


def on_own_vote_durable(rules: Rules, state: Draft, written: Persisted) -> None:
    """Count the candidate's own vote, if `written` has stored that vote."""
    candidacy = state.candidacy
    if candidacy is None or candidacy.phase is not Phase.VOTE or written.serial < candidacy.serial:
        return
    if rules.me not in candidacy.grants:
        note_answer(rules, state, rules.me, None)


def note_answer(rules: Rules, state: Draft, sender: Name, refusal: VoteDenial | None) -> None:
    """Store a voter's answer and count again. `refusal` is None if the voter agrees."""
    candidacy = state.candidacy
    assert candidacy is not None
    if refusal is None:
        state.candidacy = candidacy.with_grant(sender)
    else:
        state.candidacy = candidacy.with_refusal(sender, refusal)
    count_answers(rules, state, over=False)


def count_answers(rules: Rules, state: Draft, *, over: bool) -> None:
    """Decide whether this candidate has won or lost its present round of pre-votes or votes.

    `over` says that the time for answers is up.
    """
    candidacy = state.candidacy
    assert candidacy is not None
    if has_quorum(rules, state, candidacy, over=over):
        on_quorum(rules, state, candidacy)
    elif refused_by_too_many(rules, candidacy, over=over):
        give_up(rules, state, candidacy)
    elif over and waits_for_disks(rules, state, candidacy):
        send_vote_requests(rules, state, candidacy)
    elif over:
        give_up(rules, state, candidacy)


def recount_after_goodbye(rules: Rules, state: Draft) -> None:
    """Count again after a peer has left, so that the candidate does not wait for its answer."""
    if state.candidacy and state.candidacy.phase in (Phase.PREVOTE, Phase.VOTE):
        count_answers(rules, state, over=False)


def give_up(rules: Rules, state: Draft, candidacy: Candidacy) -> None:
    """End a round in which too few members have agreed.

    After a pre-vote, a candidate that may still lead asks again at once, because nobody was bound.
    Otherwise the candidate frees any voters, and tries again later.
    """
    if candidacy.phase is Phase.PREVOTE and not blocker(rules, state, state.now):
        state.candidacy = replace(candidacy, insisted=min(candidacy.insisted + 1, DOUBLINGS))
        send_prevotes(rules, state)
        return
    refused = ", ".join(f"{name} {refusal.value}" for name, refusal in candidacy.refusals)
    needed = rules.majority if rules.counts_votes else "all it reaches"
    counted = (rules.me, *rules.others) if not rules.counts_votes else rules.electorates[0]
    grants = len([name for name in candidacy.grants if name in counted])
    lost = logged(
        Kind.TOO_FEW_VOTES, votes=grants, needed=needed, refusals=refused and f"; {refused}"
    )
    retry_later(rules, state, Cause.LOST_ELECTION, lost)


def on_quorum(rules: Rules, state: Draft, candidacy: Candidacy) -> None:
    """Go on after enough peers have agreed: from pre-vote to vote, or from vote to leadership."""
    # Voters promised the lease that we asked for; a reload may have changed ours since.
    authority_until = Millis(candidacy.since + candidacy.lease_ms)
    if candidacy.phase is not Phase.VOTE:
        start_vote(rules, state)
    elif authority_until - claimed_margin(rules, candidacy.lease_ms) <= state.now:
        give_up(rules, state, candidacy)  # The votes came too late to be of use.
    else:
        become_leader(rules, state, candidacy)


def tick_election(rules: Rules, state: Draft) -> None:
    """Repeat the candidate's request or end its round, if the time for that has come."""
    candidacy = state.candidacy
    assert candidacy is not None
    if state.now < next_instant(rules, candidacy):
        return
    if state.now < round_end(rules, candidacy):
        resend_to_refusers(state, candidacy)
    else:
        count_answers(rules, state, over=True)


# --- What the answers mean: the candidate has won, has lost, or must wait ---
#
# 1. In modes majority and lock, a majority of the voters must grant. An objection of a member with
#    a higher priority delays the candidate only until the end of the round.
# 2. In mode none, every peer that we reach and that may vote must grant, and none may refuse. A
#    peer that was heard within a lease but does not answer may still be on our side of a split. So
#    we ask it again, for at most one lease since we became a candidate. The exception is the old
#    leader whose silence caused the election. Even if we hear it again, we wait only one round for
#    its answer, because it cannot be elected again without our grant.

# These denials come from members that cannot vote at present, for any candidate.
NOT_VOTING = frozenset((VoteDenial.MUTE, VoteDenial.BLANK, VoteDenial.NO_STORE))
# The first wait before a candidate asks again, if a refusal will probably end in a moment.
OVERTAKEN_MS = 20
# In a pre-vote, that wait doubles at most this many times. It then exceeds `rules.round_ms`.
DOUBLINGS = 5


def has_quorum(rules: Rules, state: State, candidacy: Candidacy, *, over: bool) -> bool:
    """Return whether enough voters have agreed for this candidate to win its pre-vote or vote.

    Until the time for answers is `over`, the result is False if a preferred head node has replied
    that it wants to lead itself.
    """
    if rules.me not in candidacy.grants:
        return False
    if rules.counts_votes:
        objections = any(r is VoteDenial.HIGHER_PRIORITY for _, r in candidacy.refusals)
        if rules.uses_lock and candidacy.phase is Phase.PREVOTE:
            # The lock answers sooner than a member of higher priority, which may object.
            objections = objections or bool(unanswered(rules, state, candidacy))
        waits = awaits_old_leader(rules, state, candidacy) or (objections and not over)
        return rules.has_majority(candidacy.grants) and not waits
    if any(refusal not in NOT_VOTING for _, refusal in candidacy.refusals):
        return False
    silent = unanswered(rules, state, candidacy)
    if not over or not silent:
        return not silent
    leader = candidacy.silent.leader if candidacy.silent else None
    return silent == (leader,) or state.now - state.since >= rules.lease_ms


def unanswered(rules: Rules, state: State, candidacy: Candidacy) -> tuple[Name, ...]:
    answered = {*candidacy.grants, *(name for name, _ in candidacy.refusals)}
    return tuple([peer for peer in reached(rules, state, state.now) if peer not in answered])


def refused_by_too_many(rules: Rules, candidacy: Candidacy, *, over: bool) -> bool:
    """Return whether so many voters have refused that this candidate cannot win the vote.

    Until the time for answers is `over`, a refusal is ignored if the voter is only bound to another
    candidate.
    """
    # A candidate of lower priority gives way as soon as it hears of us, and that frees its voters.
    if candidacy.phase is Phase.PREVOTE:
        return False  # Refusals never end a pre-vote before its time is up.
    refusals = [
        (name, refusal)
        for name, refusal in candidacy.refusals
        if over or refusal is not VoteDenial.PROMISED
    ]
    if rules.counts_votes:
        refused = [name for name, _ in refusals]
        all_names = (rules.me, *rules.peers)
        return not rules.has_majority([name for name in all_names if name not in refused])
    return any(refusal not in NOT_VOTING for _, refusal in refusals)


def waits_for_disks(rules: Rules, state: State, candidacy: Candidacy) -> bool:
    """Return whether a candidate that lacks votes should repeat its request instead of giving up.

    Each vote must first be written to disk, which may be slow.
    """
    longest = rules.lease_ms if rules.me not in candidacy.grants else 3 * rules.lease_ms
    waits = candidacy.phase is Phase.VOTE and state.now - candidacy.claimed_at < longest
    return waits and reaches_enough_voters(rules, state, candidacy)


def reaches_enough_voters(rules: Rules, state: State, candidacy: Candidacy) -> bool:
    """Return whether the reachable voters that have not refused could still elect us."""
    if not rules.counts_votes:
        return True
    refused = {name for name, _ in candidacy.refusals}
    there = {rules.me, *candidacy.grants, *reached(rules, state, state.now)}
    return rules.has_majority(there - refused)


def bound_to_others(candidacy: Candidacy) -> tuple[Name, ...]:
    """Return the voters that have refused because their vote is promised to another member."""
    return tuple([name for name, refusal in candidacy.refusals if refusal is VoteDenial.PROMISED])


def next_instant(rules: Rules, candidacy: Candidacy) -> Millis:
    """Return when the candidate must next act: at the end of the round, or to repeat a request."""
    if candidacy.phase is Phase.FENCE:
        return NEVER
    ends = round_end(rules, candidacy)
    if candidacy.phase is not Phase.VOTE or not bound_to_others(candidacy):
        return ends
    return min(ends, Millis(candidacy.since + OVERTAKEN_MS * (2 ** (candidacy.insisted + 1) - 1)))


def round_end(rules: Rules, candidacy: Candidacy) -> Millis:
    """Return when this candidate stops waiting for answers to its present request."""
    # A pre-vote is shorter if the refusals will probably end soon, which is so in three cases. A
    # peer still hears a leader, but our question may have overtaken that leader's Resign. Or all
    # peers that refused cannot vote yet. Or only promises to a silent leader are in the way, which
    # end a moment after our own promise. A round always outlasts the slowest answer so far.
    refusals = {refusal for _, refusal in candidacy.refusals}
    wait = rules.round_ms
    if candidacy.phase is Phase.PREVOTE and VoteDenial.LEADER_ALIVE in refusals:
        wait = Millis(OVERTAKEN_MS)
    elif candidacy.phase is Phase.PREVOTE and refusals and refusals <= NOT_VOTING:
        wait = rules.stagger_ms
    elif candidacy.phase is Phase.PREVOTE and waits_for_promises(rules, candidacy):
        wait = Millis(min(wait, OVERTAKEN_MS << candidacy.insisted))
    return Millis(candidacy.since + max(wait, candidacy.trip_ms + OVERTAKEN_MS))


def waits_for_promises(rules: Rules, candidacy: Candidacy) -> bool:
    """Return whether this candidate lacks votes only because of promises to the silent leader."""
    only = {refusal for _, refusal in candidacy.refusals} - NOT_VOTING == {VoteDenial.PROMISED}
    lacks_votes = not (rules.counts_votes and rules.has_majority(candidacy.grants))
    return candidacy.silent is not None and only and lacks_votes
