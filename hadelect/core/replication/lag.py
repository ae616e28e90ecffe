"""The lag of our copy: how much a start on it could lose now.

Law 1: at `verified_at` (on our clock), the held version contained all of the leader's live state.
Law 2: the lag grows while another member leads. It stands still without a leader, and while a new
       leader has not started its controllee, because nothing is written then.
Law 3: the leader's adverts reduce the lag. A daemon that has followed no leader in this run accepts
       a peer's claim about a version that ours contains, until it learns of a leadership that this
       peer did not know. The last leader knows best: it has all that it wrote.
Law 4: adverts carry ages that keep growing. `idle_ms` says how long there has been no leader, so
       that one member's silence is not counted for another.
Law 5: a new leadership may leave writes behind on other members (a fork). If such a member leads
       later, those writes are part of the state again, and the lag counts from the fork.
"""

from hadelect.core.frozen import replace
from hadelect.core.replication.events import UNKNOWN_MS, Advert, Told
from hadelect.core.replication.state import LONG_AGO, Claim, Fork, Peer, ReplicationRules, State
from hadelect.core.versions import Line, contains, newer
from hadelect.core.vocabulary import NO_TERM, Millis, Name, Term

BLIND_MS = Millis(100)  # A running machine notices a write within this time.
CLAIMS_KEPT = 32
FORKS_KEPT = 8


def lag_ms(state: State) -> Millis:
    """0 on the member that wrote the newest state."""
    if state.writes or wrote_newest(state) or not (state.known or state.held):
        return Millis(0)
    if state.held is None:
        return UNKNOWN_MS
    return bounded(ended_at(state) - copied_at(state))


def ended_at(state: State) -> Millis:
    """The last instant at which a leader may have written; now, if we saw no end."""
    return state.lost_at if state.ended and not state.led else state.now


def bounded(length_ms: int) -> Millis:
    return Millis(min(max(0, length_ms), UNKNOWN_MS))


def age_ms(state: State) -> Millis:
    """The age of the held version, for adverts. Our live files may be newer."""
    if state.writes:
        return unwritten_ms(state)
    if wrote_newest(state) and is_clean(state) and not state.orphaned:
        return bounded(state.now - ended_at(state))
    return copied_ms(state)


def copied_ms(state: State) -> Millis:
    return bounded(state.now - copied_at(state))


def copied_at(state: State) -> Millis:
    """As far as we know, the held version has all writes of leaders up to this instant."""
    vouched, at = state.vouched, state.verified_at
    if vouched is not None and vouched.knows >= state.others:
        at = max(at, vouched.at)
    if state.forked_at is not None and state.others > state.verified_in:
        return min(at, state.forked_at)
    return at


def noted_ms(state: State) -> Millis:
    """The age to store for the next run, which adds the time in between.

    A note has no field for a fork, so the age counts from there.
    """
    age = unwritten_ms(state) if state.writes else copied_ms(state)
    return age if state.forked_at is None else max(age, bounded(state.now - state.forked_at))


def unwritten_ms(state: State) -> Millis:
    """On a leader: the age of the oldest write that `held` may lack."""
    clean_at = noticed_at(state) if is_clean(state) else copied_at(state)
    return bounded(BLIND_MS + state.now - clean_at)


def noticed_at(state: State) -> Millis:
    """All writes before this instant have been noticed. After a freeze, that is its start."""
    return state.slept_at if state.now <= state.woke_at + BLIND_MS else state.now


def notice_freeze(state: State, now: Millis, due: Millis) -> State:
    """A step long after `due` means that we were frozen; events of that time are still queued."""
    if now > due + BLIND_MS:
        until = Millis(state.orphaned_until + now - state.now)
        state = replace(state, slept_at=state.now, woke_at=now, orphaned_until=until)
    return replace(state, now=now)


def is_clean(state: State) -> bool:
    """Whether the live files are known to equal the held version."""
    return state.live.looked and not state.live.dirty


def idle_ms(state: State) -> Millis:
    """How long there has been no leader; also sent in adverts."""
    if state.led:
        return Millis(0)
    seen = state.ended and not state.orphaned
    return bounded(state.now - state.lost_at) if seen else UNKNOWN_MS


def wrote_newest(state: State) -> bool:
    """Whether we wrote last. Any later leader may have taken versions that we do not know."""
    wrote = bool(state.author) and state.author != state.others
    return wrote and not newer(state.known, state.version) and not others_led_since(state)


def others_led_since(state: State) -> bool:
    return state.version is not None and state.others > state.version.term


# --- Current and past leaders ---


def update_leadership(state: State) -> State:
    """Update whether there is a leader, according to HAD or to the leader's own adverts.

    A leader behind a broken link may still lead. Only a HAD that knew it can tell when it ended.
    """
    adverts = [peer.advert for peer in state.peers if peer.up and peer.advert]
    other = state.told.leader is not None and not state.leads
    led = other or state.writes or any(said.leads for said in adverts)
    if led == state.led:
        return state
    if led:
        return replace(state, led=True)
    return replace(state, led=False, lost_at=state.now, ended=state.named)


def is_abandoned(rules: ReplicationRules, state: State) -> bool:
    """Whether there has been no leader for so long that no member with a newer copy can lead."""
    return not state.led and state.now >= state.lost_at + rules.young_ms


def others_led(rules: ReplicationRules, state: State, term: Term) -> State:
    """Record a leadership of another member, or one of ours of which nothing is left here."""
    ours = max(state.ours, state.version.term if state.version else NO_TERM)
    if (rules.leads(term) and term <= ours) or term <= state.others or term == state.wrote:
        return state
    state = on_fork_continued(rules, state, term)
    # If we missed its start, we have not seen its end either.
    return replace(state, others=term, ended=state.ended and state.led)


def notice_unused_term(state: State, told: Told) -> State:
    """HAD reports every change in order, so it would have reported a start before the end.

    A lost connection to HAD proves nothing: the report of a start may be lost with it.
    """
    unused = state.leads and not state.writes and not told.leads
    return replace(state, unused=state.told.term) if unused else state


def on_term_mentioned(rules: ReplicationRules, state: State, term: Term) -> State:
    """A peer knows that somebody leads that term, or did.

    If it is ours, our own HAD may be about to say so.
    """
    if not rules.leads(term):
        return others_led(rules, state, term)
    known, since = state.rumour
    if term > known:
        return replace(state, rumour=(term, state.now))
    return others_led(rules, state, known) if state.now >= since + rules.silent_ms else state


def on_own_writes_lost(rules: ReplicationRules, state: State, line: Line) -> State:
    """If we fetched a version of our own term, we lost our store or files, and later writes."""
    if not rules.wrote(line.version):
        return state
    return replace(state, others=max(state.others, line.version.term), left_at=LONG_AGO)


def on_advert(rules: ReplicationRules, state: State, peer: Peer, said: Advert) -> State:
    """Learn about leaderships and the age of a copy from an advert.

    Its ages are corrected for its delay: we may have been frozen, or the link slow.
    """
    late, over = extra_delay(peer, said, state.now), said.idle_ms > 0
    said = replace(said, age_ms=bounded(said.age_ms + late), idle_ms=bounded(said.idle_ms + late))
    lives = said.line is not None and said.line.version.term == state.verified_in
    if lives and state.others <= state.verified_in:
        state = close_forks(state, peer.name)
    state = on_term_mentioned(rules, state, max(said.leads, said.others))
    return take_claim(adopt_end_of_leadership(rules, state, said, over=over), said, late)


def shortest_delay(peer: Peer, said: Advert, now: Millis) -> Millis | None:
    """The shortest delay of an advert on this stream, allowing for 1 % of clock drift."""
    if said.sent_at is None:
        return peer.usual
    took = Millis(now - said.sent_at)
    if peer.usual is None:
        return took
    return Millis(min(took, peer.usual + (now - peer.heard_at) // 100))


def extra_delay(peer: Peer, said: Advert, now: Millis) -> int:
    if said.sent_at is None or peer.usual is None:
        return 0
    return now - said.sent_at - peer.usual


def adopt_end_of_leadership(
    rules: ReplicationRules, state: State, said: Advert, *, over: bool
) -> State:
    """Adopt a peer's view if it saw the last leadership clearly longer than we did.

    The peer may not have seen it end.
    """
    if state.led or state.leads or said.idle_ms >= UNKNOWN_MS:
        return state
    if last_term_known_to(said) < last_term_known(state):
        return state  # It speaks of an earlier one.
    at = Millis(state.now - said.idle_ms)
    if state.ended and at <= state.lost_at + rules.slow_beat_ms:
        return state
    return replace(state, lost_at=at, ended=over)


def last_term_known_to(said: Advert) -> Term:
    """The last leadership that a peer knows of."""
    versions = (said.known, said.line.version if said.line else None)
    return max(said.leads, said.others, said.wrote, *(one.term for one in versions if one))


def last_term_known(state: State) -> Term:
    """The last leadership that we know of."""
    versions = (state.known, state.version)
    return max(state.others, state.rumour[0], *(one.term for one in versions if one))


# --- When all of the leader's state was in our copy ---


def take_claim(state: State, said: Advert, late: int) -> State:
    """Remember the age that a peer gives for its line; it applies once we have that line."""
    if said.line is None or state.writes:
        return state
    if said.wrote and not others_led_after(state, said):
        at = Millis(state.now - late)
        return remember_claim(state, Claim(said.line, at, said.wrote, leader=False))
    if said.age_ms >= UNKNOWN_MS:
        return state
    if said.leads:
        highest = max([peer.advert.leads for peer in state.peers if peer.up and peer.advert])
        if said.leads < highest:
            return state  # The older leader of a split brain.
    elif state.synced:
        return state
    knows = max(said.leads, said.others, said.line.version.term)
    at = Millis(state.now - said.age_ms)
    return remember_claim(state, Claim(said.line, at, knows, leader=bool(said.leads)))


def others_led_after(state: State, said: Advert) -> bool:
    """Whether a member led after that peer. Terms in which we started nothing do not count."""
    mine = (state.told.term if state.leads else NO_TERM, state.unused)
    led = (state.others, state.rumour[0], said.others)
    return any(term > said.wrote and term not in mine for term in led)


def remember_claim(state: State, mine: Claim) -> State:
    others = [one for one in state.claims if one.line != mine.line]
    return apply_claims(replace(state, claims=(*others, mine)[-CLAIMS_KEPT:]))


def apply_claims(state: State) -> State:
    """Apply the claims about versions that `held` contains.

    The last leader's claim counts even if an earlier leader gave a smaller age: its live files may
    have older writes that no version has.
    """
    claims = (*state.claims, state.vouched) if state.vouched else state.claims
    ours = [one for one in claims if contains(state.held, one.line)]
    led = [one for one in ours if one.leader]
    last = max([one.knows for one in led], default=NO_TERM)
    if last and last >= state.verified_in:
        at = max([one.at for one in led if one.knows == last])
        if last > state.verified_in:
            state = add_fork(state)
            state = replace(state, verified_at=at, verified_in=last, left_at=LONG_AGO)
            state = replace(state, forked_at=None)
        state = replace(state, verified_at=max(state.verified_at, at), synced=True)
    told = [one for one in ours if not one.leader and one.knows >= state.others]
    return replace(state, vouched=max(told, key=lambda one: one.at)) if told else state


def on_controllee_started(state: State) -> State:
    """The live files may still have unsaved writes from our previous leadership."""
    at = copied = copied_at(state)
    if is_clean(state):
        at = noticed_at(state)
    elif state.author:
        at = min(at, state.saved_at)
    if may_fork(state):
        state = count_from_fork(add_fork(state), copied)
    return replace(state, verified_at=at, verified_in=state.told.term, vouched=None)


def on_controllee_ended(state: State, before: State) -> State:
    """All its writes are in the live files, and will soon be in the held version.

    If another member already leads, HAD was frozen, and the time of the end is unknown.
    """
    saved_at = Millis(state.now - unwritten_ms(before))
    state = replace(state, saved_at=saved_at)
    if state.others <= before.told.term:
        return replace(state, verified_at=saved_at, left_at=state.now)
    return apply_claims(replace(state, verified_at=LONG_AGO, left_at=LONG_AGO, synced=False))


def on_all_saved(state: State) -> State:
    """If the live files are clean, record that `held` has all writes of our last controllee."""
    if not is_clean(state):
        return state
    verified_at = max(state.verified_at, state.left_at)
    return replace(state, verified_at=verified_at, saved_at=state.now)


def on_other_line_installed(state: State, line: Line) -> State:
    """`line` replaces a line that it does not contain, and that the last leader may have used.

    Claims about the old line are void. The age comes from the peers that have the new one.
    """
    words = [(peer, peer.advert) for peer in state.peers if peer.advert]
    ages = [
        said.age_ms + extra_delay(peer, said, peer.heard_at) + state.now - peer.heard_at
        for peer, said in words
        if said.line == line
        and said.age_ms < UNKNOWN_MS
        and last_term_known_to(said) >= state.others
    ]
    at = Millis(state.now - max(ages)) if ages else LONG_AGO
    claims = tuple([one for one in state.claims if one.leader and one.knows >= state.others])
    state = replace(state, verified_at=at, left_at=LONG_AGO, synced=bool(ages))
    return replace(state, claims=claims, vouched=None)


def too_old(rules: ReplicationRules, state: State) -> bool:
    """More would be lost than REPLICATION_MAX_LAG allows without consent."""
    return lag_ms(state) > rules.max_lag_ms


# --- Forks: writes that a new leadership left behind on other members ---


def may_fork(state: State) -> bool:
    """Whether a start on our copy may leave writes behind on other members.

    A new run does not know whether its last leadership did.
    """
    continues_own = wrote_newest(state) and state.verified_in != NO_TERM
    return bool(state.known or state.held) and not continues_own


def count_from_fork(state: State, at: Millis) -> State:
    """Of several open forks, the earliest counts."""
    return replace(state, forked_at=at if state.forked_at is None else min(at, state.forked_at))


def add_fork(state: State) -> State:
    fork = Fork(copied_at(state), state.now, tuple([peer.name for peer in state.peers]))
    return replace(state, forks=(*state.forks, fork)[-FORKS_KEPT:])


def close_forks(state: State, name: Name) -> State:
    """That peer has a version of the last leadership, so it would continue our line."""
    forks = [
        replace(fork, peers=tuple([one for one in fork.peers if one != name]))
        for fork in state.forks
    ]
    return replace(state, forked_at=None, forks=tuple([fork for fork in forks if fork.peers]))


def on_fork_continued(rules: ReplicationRules, state: State, term: Term) -> State:
    """The leader of that term may have started on writes that our line left behind.

    Once our line has gone on for REPLICATION_MAX_LAG, such a start needs an operator's consent. So
    older forks do not count, or a member that returns after days would make every copy too old.
    """
    for fork in state.forks:
        recent = state.verified_at <= fork.seen_at + rules.max_lag_ms
        if recent and rules.leader_of(term) in fork.peers:
            state = count_from_fork(state, fork.at)
    return state
