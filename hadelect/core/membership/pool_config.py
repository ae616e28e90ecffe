"""Manages the agreed configuration: the settings that all members store and share.

These are the lists of head nodes and witnesses, the length of the lease, and any pause or disable.
Until the pool's first election, each member takes them from its own hadelect.conf. After that, the
leader changes them, for example for `hadelect member remove`. A change needs a majority of both the
old and the new members, as in Raft's joint consensus.

Throughout, `own` are the rules of this member's file alone, without the agreed settings.
"""

# In these rules, a "value" is one numbered edition of the agreed configuration:
#
# 1. Of two values, the one with the higher (term, number) is newer. A member takes a newer value
#    from any member of its own list, and writes it to disk.
# 2. A change takes two writes: first the new settings beside the old ones, then the new ones alone.
#    While both are in force, a majority of each list must vote for a candidate, and must ack a
#    leader's Alive.
# 3. A leader first offers a value. It takes the value itself, and goes on, only when a majority of
#    each list in the value has it on disk. These majorities must also have promised as much time as
#    the leader relies on now. So a change never ends a scheduler, and the old lists are not needed
#    any more when they are removed.
# 4. Before a change, a leader offers the present value again under its own term (`next_offer`).
# 5. A voter refuses a candidate that has an older value than the voter's.
# 6. A member that is only in the old lists votes as long as these are in force, but never leads.
# 7. In mode none, all members that the leader reaches must have the value, instead of a majority.

from hadelect.core.effects import Record, Send
from hadelect.core.election.lease import agreed_lease, majority_until
from hadelect.core.election.roles import change_role, to_passive, wait_again
from hadelect.core.events import ChangePool, Event, ForcePool, PeerRefused, Received
from hadelect.core.frozen import replace
from hadelect.core.membership import twins
from hadelect.core.messages import Hello, HoldsConfig, OffersConfig, PeerState, ProposesLease
from hadelect.core.queries.leases import leader_lives, may_still_run_ms
from hadelect.core.queries.mode import mode_is_confirmed
from hadelect.core.queries.peers import reached, reaches
from hadelect.core.queries.terms import next_own_term
from hadelect.core.scheduler.start_gate import UNKNOWN_YET
from hadelect.core.state import (
    ConfigChange,
    Draft,
    LeaderState,
    LeaseProposal,
    Offer,
    PeerView,
    State,
)
from hadelect.core.texts.log_events import Kind, logged
from hadelect.core.texts.pool_name import HAD_UNIT, HADELECT
from hadelect.core.texts.sentences import difference, held
from hadelect.core.vocabulary import (
    FORCE_LEAP,
    LOCK,
    LONGEST_LEASE_MS,
    NO_CONFIG,
    NO_TERM,
    TERM_STRIDE,
    Arbitration,
    Cause,
    ConfigId,
    Hold,
    Millis,
    Name,
    PoolConfig,
    PoolSettings,
    Role,
    Rules,
    Term,
    promise_length,
    with_short_waits,
)

# --- The rules of a member: its own file, with the agreed lists and lease ---


def rules_in_force(own: Rules, state: State) -> Rules:
    """Return the rules that this member obeys now: its file, with the pool's agreed settings."""
    offer = state.leading.offer if state.leading else None
    if state.record.config is None and offer is None:
        return own
    guests: tuple[Name, ...] = ()
    if offer is not None:
        guests = offer.config.now.voters
    elif state.started_without_record or state.leader is None:
        guests = own.voters  # Members in our file may have a newer configuration, or may lead.
    return with_config(own, state.record.config, guests, expired=state.record.hold_expired)


# Every event needs the rules in force, so they are cached. Hashing the inputs would take longer
# than handling the event. So the key has the `id()` of the inputs, and each entry holds its inputs,
# so that these ids are not reused.
_known: dict[tuple[int, int, tuple[Name, ...], bool], tuple[Rules, PoolConfig | None, Rules]] = {}
MOST_KNOWN = 256


def with_config(
    own: Rules, config: PoolConfig | None, guests: tuple[Name, ...] = (), *, expired: bool = False
) -> Rules:
    """Return the rules of a member's file, with the lists and the lease of `config` put in.

    `guests` become peers whose votes do not count. With `expired`, a pause or disable in `config`
    is left out, because its time limit is over.
    """
    key = (id(own), id(config), guests, expired)
    found = _known.get(key)
    if found is None:
        if len(_known) >= MOST_KNOWN:
            _known.clear()
        hold = config.hold if config and not expired else None
        found = _known[key] = (own, config, replace(_with_config(own, config, guests), hold=hold))
    return found[2]


def _with_config(own: Rules, config: PoolConfig | None, guests: tuple[Name, ...]) -> Rules:
    """Do the work of `with_config`, without the cache.

    A member that `config` is removing becomes a witness, so that it still votes but cannot lead.
    """
    now = config.now if config else settings_of(own)
    before = config.before if config else None
    leaving = tuple([name for name in before.voters if name not in now.voters]) if before else ()
    voters = now.voters + leaving
    others = tuple([name for name in guests if name not in voters])
    identity = replace(own.identity, members=now.members, witnesses=now.witnesses + leaving)
    old_term_offsets = dict(zip(before.voters, before.term_offsets, strict=True)) if before else {}
    term_offsets = now.term_offsets + tuple([old_term_offsets[name] for name in leaving])
    lists = tuple([electors(own, one) for one in (now, before) if one])
    changed = replace(own, identity=identity, lists=lists, term_offsets=term_offsets, guests=others)
    changed = replace(changed, machines=twins.counted_machines(own, config))
    return with_lease(changed, now.lease_ms)


def electors(own: Rules, settings: PoolSettings) -> tuple[Name, ...]:
    """Return the names whose votes count under these settings."""
    if settings.hold and not settings.hold.length_ms:
        return (settings.hold.holder,)
    return (LOCK,) if own.uses_lock else settings.voters


def with_lease(rules: Rules, lease_ms: Millis) -> Rules:
    """Return `rules` with the lease `lease_ms`, and with the other times adjusted to fit it."""
    if lease_ms == rules.lease_ms:
        return rules
    margin = min(max(rules.margin_ms, lease_ms // 6), lease_ms // 2)
    # As with the default values, five heartbeats must fit into the lease minus the margin.
    heartbeat = min(rules.heartbeat_ms, (lease_ms - margin) // 5)
    timed = replace(rules, margin_ms=Millis(margin), heartbeat_ms=Millis(heartbeat))
    return with_short_waits(replace(timed, lease_ms=lease_ms))


def settings_of(rules: Rules) -> PoolSettings:
    """Return the part of these rules that all members must agree on."""
    term_offsets = rules.term_offsets or tuple(range(len(rules.voters)))
    members, witnesses = rules.identity.members, rules.identity.witnesses
    return PoolSettings(
        members, witnesses, term_offsets, rules.lease_ms, rules.hold, rules.machines
    )


def settings_with(
    config: PoolConfig, members: tuple[Name, ...], witnesses: tuple[Name, ...], lease_ms: Millis
) -> PoolSettings:
    """Return the pool's settings, changed to these head nodes and witnesses and to this lease.

    A member that stays keeps its term offset, and a new member gets a free one. A pause or disable
    is dropped if the member that keeps the scheduler is removed.
    """
    taken = dict(zip(config.now.voters, config.now.term_offsets, strict=True))
    for name in members + witnesses:
        if name not in taken:
            taken[name] = term_offset_for(name, list(taken.values()))
    term_offsets = tuple([taken[name] for name in members + witnesses])
    hold = config.now.hold
    hold = hold if hold and hold.holder in members else None
    machines = twins.still_needed(config.now.machines, members + witnesses)
    return PoolSettings(members, witnesses, term_offsets, lease_ms, hold, machines)


def term_offset_for(name: Name, taken: list[int]) -> int:
    """Return a term offset for the new member `name` that is not among the `taken` ones."""
    # The choice depends on the name, and not on which members have left. A removed member may still
    # use its offset, because in mode none it can go on leading on the other side of a split. If a
    # new member got that offset, both could lead in one term, and give the same number to two
    # versions of the state. So new members get offsets in the upper half, away from the first
    # members. Names that differ in one digit get different offsets, even on two sides of a split.
    half = TERM_STRIDE // 2
    first = half + sum(name.encode()) % half
    term_offsets: list[int] = [*range(first, TERM_STRIDE), *range(first)]
    return next(term_offset for term_offset in term_offsets if term_offset not in taken)


def id_of(config: PoolConfig | None) -> ConfigId:
    return config.id if config else NO_CONFIG


# --- Every member takes a newer value ---


def hear_config(own: Rules, state: Draft, event: Event) -> None:
    """If the event carries a newer agreed configuration than ours, put that configuration in force.

    This is called before the event itself is handled.
    """
    match event:
        case Received(sender, Hello() | OffersConfig() as message) if message.config:
            leads = isinstance(message, Hello) and message.role is Role.LEADER
            on_config(own, state, sender, message.config, leads=leads)
        case PeerRefused(sender, _, Hello() as hello):
            state.was_double = state.was_double or hello.double
            if hello.config and not difference(own.identity, hello.identity, lists=False):
                on_config(own, state, sender, hello.config, leads=hello.role is Role.LEADER)


def on_config(own: Rules, state: Draft, sender: Name, config: PoolConfig, *, leads: bool) -> None:
    """Take the configuration that `sender` has sent if it is newer, or confirm it if we have it.

    `leads` says that `sender` is a leader.
    """
    # Apart from the cases below, even a leader takes a newer configuration. Its own may be out of
    # date, for example after a restored backup.
    leading, mine = state.leading, state.record.config
    if config.id == id_of(mine) and not wins_tie(own, config, mine):
        if state.durable >= state.config_serial:
            state.do(Send(sender, HoldsConfig(config.id)))
        return
    if config.id < id_of(mine) or not is_ours(own, state, sender, config):
        return
    is_elected = leading and own.counts_votes and not rules_in_force(own, state).elects_itself
    if is_elected and not leads and config.term < state.term:
        return  # An earlier leader has abandoned this offer. Our next offer will replace it.
    if leading and leading.offer and is_own_offer(leading.offer.config, config):
        return  # We take our own offer only when enough peers have it.
    # A clone must not take a configuration by which it could lead without votes. Example: cm1
    # removes cm2 and cm3. These two stop hearing cm1, so they accept a clone of cm1, and tell the
    # clone that cm1 is a pool of one.
    state.may_be_clone = state.was_double and with_config(own, config).is_alone
    if not state.may_be_clone:
        take(own, state, sender, config)


def is_own_offer(offered: PoolConfig, config: PoolConfig) -> bool:
    """Return whether a peer's `config` is this leader's present offer, or the offer before it."""
    # Example: the leader offers number 6, which adds cm4. As cm4 does not answer, the leader takes
    # the change back by offering the old list as number 7. A peer that has stored number 6 may
    # still send it to the leader, which must not take it as news.
    return config == offered or config.id == (offered.term, offered.number - 1)


def wins_tie(own: Rules, config: PoolConfig, mine: PoolConfig | None) -> bool:
    """Return whether a peer's `config` replaces ours (`mine`) although both have the same id.

    That happens only in mode none, where both sides of a split network can change the settings.
    All members must end up with the same ones. Otherwise each of two head nodes could believe that
    a disable keeps the scheduler on the other.
    """
    return not own.counts_votes and mine is not None and tie_order(config) > tie_order(mine)


def tie_order(config: PoolConfig) -> tuple[tuple[Name, ...], str, Millis]:
    """Return the key that breaks a tie. The voters come first, as in older releases."""
    return config.now.voters, config.hold.holder if config.hold else "", config.now.lease_ms


def take(own: Rules, state: Draft, sender: Name, config: PoolConfig) -> None:
    """Store the newer `config` from `sender`, and then confirm that to `sender`.

    A candidate withdraws. A leader steps down, except in mode none if it may still lead.
    """
    old = rules_in_force(own, state)
    if old.counts_votes and may_have_known_others(old, state):
        # We may have forgotten a promise to a member in `config`, so we must wait before we vote.
        state.embargo_until = Millis(state.started_at + promise_length(LONGEST_LEASE_MS))
    set_config(own, state, config)
    new = rules_in_force(own, state)
    # Tell the removed members now. They might not hear the leader, and we stop talking to them.
    state.send([name for name in old.peers if name not in new.peers], OffersConfig(config))
    if new.is_voter and not (old.is_voter or new.counts_votes):
        # We may lead from now on, but only a member that knows this would talk to us.
        state.send([name for name in new.peers if name != sender], OffersConfig(config))
        # The leader has renewed its lease by heartbeats that it did not send to us.
        wait_again(state, max(state.patience_until, Millis(state.now + new.lease_ms)))
    write_config(state, Send(sender, HoldsConfig(config.id)))
    rebase_change(state, sender, config)
    if config.before is None and config.now != settings_of(old):
        state.log(Kind.CONFIG_LEARNED, peer=sender, **fields_of(config))
    if state.role is Role.LEADER and (new.counts_votes or new.never_leads):
        why = logged(Kind.REMOVED if new.never_leads else Kind.LIST_OUTDATED)
        change_role(new, state, Role.PASSIVE, Cause.SPLIT_BRAIN, why)
        return
    if state.role is Role.ELECTION:
        to_passive(new, state, Cause.LOST_ELECTION, logged(Kind.CONFIG_DIFFERS))


def rebase_change(state: Draft, sender: Name, config: PoolConfig) -> None:
    """Adapt or cancel this leader's unfinished change, because `sender`'s `config` is newer."""
    # This matters in mode none, where the leader may stay. A change that an operator has ordered is
    # cancelled, because the order was meant for the old list.
    leading = state.leading
    change = leading.change if leading else None
    if leading is None or change is None:
        return
    if change.command:
        text = (
            f"not changed: {sender} has a newer list of members; look at it with `{HADELECT}"
            " member list`"
        )
        state.answer(change.command, text, ok=False)
        state.leading = replace(leading, change=None)
    else:
        settings = replace(config.now, lease_ms=change.settings.lease_ms)
        state.leading = replace(leading, change=replace(change, settings=settings))


def is_ours(own: Rules, state: State, sender: Name, config: PoolConfig) -> bool:
    """Return whether the configuration that `sender` has sent is from our own pool.

    Another pool may list this member by mistake. So a sender that is neither our voter nor the lock
    is believed only if our own list may be out of date, for example because we lost our record.
    """
    # Our list may be out of date in two more cases. In mode none, our side of a split may have
    # removed the sender, although the sender has the newer configuration. And if nobody in our own
    # list answers, all other members may have been replaced while this member was off.
    rules, mine = rules_in_force(own, state), state.record.config
    in_file, none = sender in own.voters, not rules.counts_votes
    may_have_forgotten = may_have_known_others(rules, state)
    if (
        sender in rules.voters
        or sender == LOCK
        or (in_file and (state.started_without_record or may_have_forgotten or none))
    ):
        return True
    if rules.me not in config.now.voters:
        # The sender may have left our pool long ago, although our file still names it.
        return False
    if in_file or mine is None or may_have_forgotten:
        return True
    has_listened = state.now >= state.started_at + rules.lease_ms // 2
    was_alone = not rules.peers and mine.number == 1  # Nobody else could change its list.
    return has_listened and not was_alone and not reached(rules, state, state.now)


def may_have_known_others(rules: Rules, state: State) -> bool:
    """Return whether this member could lead alone, but may have forgotten members of its pool.

    It could lead alone if it is the only voter, or if a pause or disable keeps the scheduler here.
    It may have forgotten members if its record was missing at the start, or may be an old one.
    """
    return rules.is_alone and state.record.started_without_record


def set_config(own: Rules, state: Draft, config: PoolConfig) -> None:
    """Put `config` into the record in memory, and update our peers to match its lists.

    The caller must then call `write_config`.
    """
    record = with_hold_time(own.me, state.record, config, state.now)
    # `agreed_lease` returns 0 until this record is on disk. Put the old agreed lease into
    # `longest_lease_ms`, so that our acks can go on promising that lease meanwhile.
    owed = Millis(max(record.longest_lease_ms, agreed_lease(state)))
    mode = record.mode or own.identity.arbitration.value
    state.record = replace(record, config=config, longest_lease_ms=owed, mode=mode)
    if own.replicates and state.replica is None and own.me in config.now.members:
        state.replica = UNKNOWN_YET  # This member was a witness, which has no copy of the state.
    update_peers(own, state)


def write_config(state: Draft, *then: Send) -> None:
    """Write the record with a new agreed configuration to disk, and then send the messages `then`.

    Until the write has ended, this member does not confirm the configuration, and offers no next
    one.
    """
    state.config_serial = state.persist(state.record, *then)


def with_hold_time(me: Name, record: Record, config: PoolConfig, now: Millis) -> Record:
    """Return `record` with `held_until` set to fit `config`, which we are about to store.

    The member that keeps the scheduler gives up its remaining time with the first of the two writes
    that end a pause or disable. Example: a pause lets cm1 lead without acks until 11:00, and an
    operator ends it at 10:10. cm2 and cm3 store the second write, which frees them, but cm1 is cut
    off before their answers arrive. If cm1 kept its time until its own second write, it would lead
    until 11:00, beside the leader that cm2 and cm3 elect.
    """
    hold = config.hold
    if hold != (record.config.hold if record.config else None):
        return replace(record, held_until=waits_until(me, hold, now), hold_expired=False)
    if hold and hold.holder == me and config.now.hold is None:
        return replace(record, held_until=Millis(0))
    return record


def waits_until(me: Name, hold: Hold | None, now: Millis) -> Millis:
    """Return until when the member `me` must not lead because of `hold`, a pause or disable.

    The extra fifth allows for clocks that run at different speeds. Return 0 if `me` need not wait
    for a time limit.
    """
    if hold is None or hold.holder == me or not hold.length_ms:
        return Millis(0)
    return Millis(now + hold.length_ms * 6 // 5)


def update_peers(own: Rules, state: Draft) -> None:
    """Make `state.peers` list exactly the members that this member must talk to now."""
    # The peers can change with the agreed list, with the leader, with an offer and with a reload.
    names = rules_in_force(own, state).peers
    if names != tuple([peer.name for peer in state.peers]):
        known = {peer.name: peer for peer in state.peers}
        state.peers = tuple([known.get(name) or PeerView(name) for name in names])
        if state.leaving is not None and state.leaving.successor not in names:
            state.leaving = replace(state.leaving, successor=None)


def in_words(config: PoolConfig) -> str:
    """Return the agreed configuration as one line of text for the log, the history and answers."""
    now = config.now
    names = " ".join(now.members) + "".join(f" {name} (witness)" for name in now.witnesses)
    way = " (the change is under way)" if config.before else ""
    hold = f"; {held(now.hold)}" if now.hold else ""
    return f"member list {config.number}{way}: {names}; lease {now.lease_ms / 1000:g} s{hold}"


def fields_of(config: PoolConfig) -> dict[str, str]:
    """Return the fields with which a log event describes this agreed configuration."""
    hold = config.now.hold
    return {"config": in_words(config), "paused_on": hold.holder if hold and hold.is_pause else ""}


def tell_newer(state: Draft, sender: Name, peer_state: PeerState) -> None:
    """Send our agreed configuration to a peer that has reported an older one."""
    mine = state.record.config
    if mine is not None and peer_state.config < mine.id:
        state.do(Send(sender, OffersConfig(mine)))


# --- A file with another lease proposes it ---


def lease_proposal_at_start(found: Record | None, lease_ms: Millis) -> LeaseProposal | None:
    """Return a proposal for a new lease, if the lease in our file has changed since the last run.

    So a restart with a changed file has the same effect as a reload.
    """
    if found is None or found.config is None or found.file_lease_ms in (0, lease_ms):
        return None
    return LeaseProposal(lease_ms, found.config.now.lease_ms)


def on_new_file(own: Rules, state: Draft, new: Rules) -> None:
    """Propose a new lease to the pool, if a reload has changed the lease in this member's file."""
    if new.lease_ms == own.lease_ms:
        return
    state.record = replace(state.record, file_lease_ms=new.lease_ms)
    if config := state.record.config:
        state.lease_proposal = LeaseProposal(new.lease_ms, config.now.lease_ms)


def propose_lease(own: Rules, state: Draft, proposal: LeaseProposal) -> None:
    """Ask the leader again and again for the new lease in our file, until the pool's lease changes.

    If this member leads, it begins the change itself as soon as it can.
    """
    config, leading = state.record.config, state.leading
    word = ProposesLease(
        proposal.lease_ms, f"HAD_LEASE_DURATION has changed in the file of {own.me}"
    )
    if (
        config is None
        or config.now.lease_ms != proposal.instead_of
        or proposal.lease_ms == proposal.instead_of
    ):
        state.lease_proposal = None
    elif leading is not None:
        rules = rules_in_force(own, state)
        if may_begin_change(rules, state):
            state.lease_proposal = None  # No other change is under way, so this one begins now.
            on_proposed_lease(rules, state, word)
    elif state.leader is not None and state.now - proposal.told_at >= own.heartbeat_ms:
        state.lease_proposal = replace(proposal, told_at=state.now)
        state.do(Send(state.leader, word))


def may_begin_change(rules: Rules, state: State) -> bool:
    """Return whether this leader may begin a change of the agreed configuration now."""
    return not (change_under_way(rules, state) or may_be_outdated(rules, state, rules.voters))


def on_proposed_lease(rules: Rules, state: Draft, proposed: ProposesLease) -> None:
    """Begin to change the pool's lease to the proposed one, if we lead and may do so now."""
    leading, config = state.leading, state.record.config
    if leading is None or config is None or not may_begin_change(rules, state):
        return
    if config.now.lease_ms == proposed.lease_ms:
        return
    settings = replace(config.now, lease_ms=proposed.lease_ms)
    state.leading = replace(leading, change=ConfigChange(settings, proposed.because))


# --- An operator changes the members ---


def on_change(rules: Rules, state: Draft, asked: ChangePool) -> None:
    """Begin the change of the members that an operator has ordered, or answer why it is refused.

    If the change begins, the operator gets the answer when it is complete or has failed.
    """
    refusal = change_refusal(rules, state, asked)
    leading, config = state.leading, state.record.config
    if refusal or leading is None or config is None:
        state.answer(asked.id, refusal, ok=False)
        return
    lease_ms = asked.lease_ms or config.now.lease_ms
    settings = settings_with(config, asked.members, asked.witnesses, lease_ms)
    if asked.dry_run:
        shown = replace(config, number=config.number + 2, now=settings)
        state.answer(asked.id, f"would be {in_words(shown)}", ok=True)
        return
    change = ConfigChange(settings, asked.because, asked.id, asked.force)
    state.leading = replace(leading, change=change)
    state.log(Kind.CHANGES_MEMBERS, because=asked.because)


def change_refusal(rules: Rules, state: State, asked: ChangePool) -> str:
    """Return why an operator's change of the members is refused, or "" if it may begin."""
    leading, config, wanted = state.leading, state.record.config, asked.members + asked.witnesses
    if leading is None:
        return f"{rules.me} does not lead; ask {state.leader or 'the leader, once there is one'}"
    if state.leaving is not None:
        return f"the leader is handing over: {state.leaving.because}"
    if under_way := change_under_way(rules, state):
        return under_way
    assert config is not None
    if asked.seen != config.id:
        return f"the members have changed meanwhile: look again with `{HADELECT} member list`"
    if state.fitness.store:
        return state.fitness.store
    if rules.me not in asked.members:
        return f"{rules.me} leads: hand over first"
    if len(set(wanted)) < len(wanted):
        return "a member is named twice"
    if raised := [name for name in asked.members if name in config.now.witnesses]:
        names = " ".join(raised)
        return (
            f"{names}: a witness has no copy of the state; remove it, then add it again as a head"
            " node"
        )
    if len({*wanted, *config.now.voters}) > TERM_STRIDE:
        return f"at most {TERM_STRIDE} members are allowed, old and new ones together"
    there = reached(rules, state, state.now)
    return too_few_answer(rules, there, wanted) or may_be_outdated(rules, state, wanted)


def too_few_answer(rules: Rules, there: tuple[Name, ...], wanted: tuple[Name, ...]) -> str:
    """Return a refusal if too few members of the proposed list `wanted` answer, or else "".

    `there` are the peers that we reach. Members that are new to us are assumed to answer.
    """
    silent = [name for name in wanted if name in rules.others and name not in there]
    if rules.identity.arbitration is not Arbitration.MAJORITY or 2 * len(silent) < len(wanted):
        return ""
    return f"the new list would have no majority: {' '.join(silent)} does not answer"


def may_be_outdated(rules: Rules, state: State, staying: tuple[Name, ...]) -> str:
    """Return why this leader must not change the settings during a pause or disable, or ""."""
    # The others may have ended the pause or disable without this member. A configuration that it
    # wrote would then overrule that end. So a majority of `staying`, the voters after the change,
    # must confirm that our settings are still the newest.
    voters = tuple([name for name in rules.voters if name in staying])
    return too_few_confirm(rules, state, voters) if rules.elects_itself else ""


def too_few_confirm(rules: Rules, state: State, voters: tuple[Name, ...]) -> str:
    """Return a refusal if too few of `voters` confirm that our settings are the newest, or ""."""
    mine = id_of(state.record.config)
    there = [peer for peer in state.peers if reaches(rules, peer, state.now)]
    agree = {rules.me, *(p.name for p in there if p.peer_state and p.peer_state.config <= mine)}
    if rules.uses_lock:
        why = state.peer(LOCK).refused_because
        first = "the file system with HAD_LOCK_FILE must answer first"
        return "" if LOCK in agree else f"{first}: {why}" if why else first
    if not rules.counts_votes or 2 * len(agree.intersection(voters)) > len(voters):
        return ""
    command = "remove" if state.leading else "force"
    return f"too few members answer: start them; if they are gone: `{HADELECT} member {command}`"


def change_under_way(rules: Rules, state: State) -> str:
    """Return a sentence if this leader is still changing the pool's settings, or else ""."""
    leading, config = state.leading, state.record.config
    assert leading is not None
    if config is not None and leading.change is None and config.before is None:
        return ""
    holders = leading.offer.holders if leading.offer else rules.peers
    missing = " ".join([name for name in rules.peers if name not in holders])
    return f"a change of the pool's settings is under way; it waits for {missing or 'a disk'}"


# --- Most members are gone for ever ---


def on_force(rules: Rules, state: Draft, asked: ForcePool) -> None:
    """Remove the lost members from the pool without a majority, as `member force` has ordered.

    If these members are alive after all, there are two pools. The operator vouches that they are
    not.
    """
    if refusal := force_refusal(rules, state, asked):
        state.answer(asked.id, refusal, ok=False)
        return
    config = state.record.config or PoolConfig(NO_TERM, 0, settings_of(rules))
    members, witnesses = (
        tuple([name for name in names if name not in asked.lost])
        for names in (config.now.members, config.now.witnesses)
    )
    settings = settings_with(config, members or (rules.me,), witnesses, config.now.lease_ms)
    term = Term(next_own_term(rules, state, state.now) + FORCE_LEAP)
    forced = PoolConfig(term, config.number + 1, settings)
    impose(rules, state, forced)
    lost = " ".join(asked.lost)
    state.warn(Kind.CONFIG_FORCED, lost=lost, because=asked.because, **fields_of(forced))
    state.answer(asked.id, f"{in_words(forced)}; removed as lost: {lost}", ok=True)


def impose(rules: Rules, state: Draft, config: PoolConfig) -> None:
    """Write an agreed configuration without any vote on it, and then send it to all peers."""
    set_config(rules, state, config)
    write_config(state, *[Send(peer.name, OffersConfig(config)) for peer in state.peers])


def force_refusal(rules: Rules, state: State, asked: ForcePool) -> str:
    """Return why `hadelect member force` may not remove the lost members now, or "" if it may."""
    now = state.now
    if state.role is Role.LEADER or leader_lives(state, now):
        return f"{state.leader} leads: use `{HADELECT} member remove`"
    takes_part = rules.is_voter and mode_is_confirmed(rules, state)
    if takes_part and (not rules.counts_votes or rules.uses_lock):
        mode = rules.identity.arbitration.value
        return f"mode {mode} needs no majority: use `{HADELECT} member remove`"
    if unknown := [name for name in asked.lost if name not in rules.peers]:
        return f"{' '.join(unknown)}: no other member of this pool has this name"
    rest = [name for name in rules.voters if name not in asked.lost]
    if not rules.is_voter and rest:
        return (
            f"{rules.me} is not a member: type this on {rest[0]}; if that member is gone for ever,"
            f" too, add --lost {rest[0]}"
        )
    if set(rules.identity.members) <= set(asked.lost) and (rest or state.fitness.program):
        return "only witnesses would be left, and they never lead: begin a new pool"
    there = (rules.me, *reached(rules, state, now))
    if silent := [name for name in rest if name not in there]:
        return f"{' '.join(silent)} does not answer either: start it, or name it as lost, too"
    if rules.uses_lock and LOCK not in there:
        return "the file system with HAD_LOCK_FILE must answer first"
    if takes_part and rules.has_majority(rest):
        return (
            "the remaining members are a majority: wait until they elect a leader, then use"
            f" `{HADELECT} member remove`"
        )
    if left := may_still_run_ms(state, asked.lost):
        return f"a lost member may still lead: ask again in {left / 1000:.0f} s"
    return ""


# --- The leader offers the next value, and takes it once enough others have it ---


def offer_to(state: Draft, newcomer: Name) -> None:
    """Send this leader's open offer to a peer that has just connected, unless that peer has it."""
    offer = state.leading.offer if state.leading else None
    if offer is not None and newcomer not in offer.holders:
        state.do(Send(newcomer, OffersConfig(offer.config)))


def on_holds(state: Draft, sender: Name, held: HoldsConfig) -> None:
    """Note that `sender` has stored the configuration that this leader is offering."""
    leading = state.leading
    if leading is None or leading.offer is None or held.id != leading.offer.config.id:
        return
    others = [name for name in leading.offer.holders if name != sender]
    state.leading = replace(leading, offer=replace(leading.offer, holders=(*others, sender)))


def go_on(own: Rules, state: Draft) -> None:
    """Take the next step in a change of the pool's agreed settings, such as its members or lease.

    This is called after every event.
    """
    update_peers(own, state)
    if state.lease_proposal is not None:
        propose_lease(own, state, state.lease_proposal)
    if state.leading is None or state.leaving is not None:
        return
    if twins.is_any_known(state) and may_begin_change(rules := rules_in_force(own, state), state):
        assert state.record.config is not None
        twins.choose(rules, state, state.record.config)
    leading = state.leading
    if leading.offer is None:
        if offered := next_offer(own, state, leading.change):
            make_offer(own, state, offered)
    elif leading.offer.config.id <= id_of(state.record.config):
        # We have taken a newer configuration from another leader.
        state.leading = replace(leading, offer=None)
        update_peers(own, state)
    elif is_accepted(own, state, leading.offer):
        adopt(own, state, leading.offer)
    else:
        offer_again(own, state, leading.offer)


def next_offer(own: Rules, state: State, change: ConfigChange | None) -> PoolConfig | None:
    """Return the configuration that this leader should send its peers to store next, or None.

    That is the first of these that is needed:

    1. The pool's first configuration, if it has none yet.
    2. The present configuration under our own term, which replaces the offers of earlier leaders.
    3. The settings of `change` beside the old settings.
    4. The new settings alone, which completes the change.
    """
    config = state.record.config
    if config is None:
        return PoolConfig(state.term, 1, settings_of(own))
    if state.durable < state.config_serial:
        return None
    if config.before is None and change is None and not peer_has_abandoned_offer(state, config):
        return None
    staying = change.settings if change else config.now
    if may_be_outdated(rules_in_force(own, state), state, staying.voters):
        return None
    mine = Term(max(state.term, config.term))  # In mode none, another leader's term may be higher.
    # Example for step 2: in term 64, cm1 offers to replace cm2 and cm3 by cm4 and cm5, and only the
    # new members store that. In term 65, cm2 offers another value, which only cm3 stores. cm1 then
    # gets its unfinished change back from cm4, and wins term 128 with cm2's vote. If cm1 went
    # straight to step 4, no old member but cm1 would have to store anything. cm3's value would
    # still be newer than cm2's, so these two could elect a second leader. After step 2, a majority
    # of the old list has a value of term 128, and refuses a candidate with the value of term 65.
    if config.term != mine:
        return replace(config, term=mine)
    if config.before is not None:
        # A hold whose beginning was interrupted is dropped, because some voter may lack it.
        begins = config.now.hold and not config.before.hold
        is_dropped = begins and change is None and not state.record.held_until
        return PoolConfig(mine, config.number + 1, config.before if is_dropped else config.now)
    # A peer can have an abandoned offer only if `config` has an older term, which is handled above.
    assert change is not None
    return PoolConfig(mine, config.number + 1, change.settings, before=config.now)


def peer_has_abandoned_offer(state: State, config: PoolConfig) -> bool:
    """Return whether an earlier leader has left a peer with a newer configuration than ours."""
    configs = [peer.peer_state.config for peer in state.peers if peer.peer_state]
    return any(config.id < theirs and theirs[0] < state.term for theirs in configs)


def make_offer(own: Rules, state: Draft, config: PoolConfig) -> None:
    assert state.leading is not None
    state.leading = replace(state.leading, offer=Offer(config, since=state.now, told_at=state.now))
    update_peers(own, state)
    state.send(rules_in_force(own, state).peers, OffersConfig(config))


def is_accepted(own: Rules, state: State, offer: Offer) -> bool:
    """Return whether this leader may begin to use the configuration that it has offered.

    A majority of both the old and the new members (in mode lock, the lock) must have stored the
    offer, and must have promised their support until the leader's lease ends. In mode none, all
    reachable peers must have stored it instead. Without --force, each new member must have stored
    it, too. A new pause or disable needs every voter that is not lost.
    """
    leading = state.leading
    assert leading is not None
    new = with_config(own, offer.config)
    if leading.change and not leading.change.force and still_required(own, leading, offer):
        return False
    if not new.counts_votes:
        there = reached(rules_in_force(own, state), state, state.now)
        return all(name in offer.holders for name in there)
    if not new.has_majority((own.me, *offer.holders)):
        return False
    acked = leading.acked
    # A longer lease can be promised only by a member that has stored it.
    if new.lease_ms > rules_in_force(own, state).lease_ms:
        acked = tuple([ack for ack in acked if ack[0] in offer.holders])
    # The new lists must cover the whole lease, because the next step drops the old voters on whose
    # promises it rests so far. This also keeps the scheduler running. Example: the lease is 3 s,
    # and cm1 replaces cm2 and cm3 by cm4 and cm5, which have started at 0 s. Both store the offer
    # at 1 s, but their vote embargo may last until 15 s. If cm1 used the new list at once, no ack
    # could renew its lease, which would end by 4 s. So the change waits for the embargo's end.
    return new.is_alone or majority_until(new, acked) >= leading.authority_until


def still_required(own: Rules, leading: LeaderState, offer: Offer) -> list[Name]:
    """Return the members that must still store `offer`, even if a majority has stored it."""
    now, before = offer.config.now, offer.config.before or offer.config.now
    needed = [name for name in now.voters if name not in before.voters]
    if now.hold and not before.hold:
        absent = leading.change.absent if leading.change else ()
        needed += [name for name in electors(own, before) if name not in absent]
    return [name for name in needed if name != own.me and name not in offer.holders]


def adopt(own: Rules, state: Draft, offer: Offer) -> None:
    """Put the offered configuration in force on this leader, as enough members have stored it."""
    leading, old, config = state.leading, state.record.config, offer.config
    assert leading is not None
    change, is_everywhere = leading.change, not still_required(own, leading, offer)
    is_done = old is not None and config.number > old.number and config.before is None
    # If `config` has other settings than `change`, it completes an earlier change, and `change` has
    # yet to begin.
    over = change if is_done and change and change.settings == config.now else None
    leading = replace(leading, offer=None, change=None if over else change)
    if config.now.lease_ms != rules_in_force(own, state).lease_ms:
        # Send a heartbeat now, because the new margin needs acks for the new lease.
        leading = replace(leading, alive_due=state.now)
    state.leading = leading
    set_config(own, state, config)
    hold, was_held = config.hold, old and old.hold
    if hold and hold.length_ms and not was_held and is_everywhere:
        # All voters have stored the hold, and they wait longer than this (see `waits_until`).
        until = Millis(hold.asked_at + hold.length_ms)
        state.record = replace(state.record, held_until=until)
    write_config(state)
    if is_done:
        state.log(Kind.CONFIG_AGREED, **fields_of(config))
    if over and over.command:
        state.answer(over.command, over.failure or in_words(config), ok=not over.failure)


def offer_again(own: Rules, state: Draft, offer: Offer) -> None:
    """Repeat the offer to the peers that lack it, or take the change back if its time is up."""
    leading, rules = state.leading, rules_in_force(own, state)
    assert leading is not None
    missing = [peer for peer in rules.peers if peer not in offer.holders]
    change = leading.change
    if change and offer.config.before and state.now >= patience_until(rules, leading, offer):
        withdraw(own, state, offer, " ".join(missing))
    elif state.now - offer.told_at >= rules.heartbeat_ms:
        state.leading = replace(leading, offer=replace(offer, told_at=state.now))
        state.send(missing, OffersConfig(offer.config))


def patience_until(rules: Rules, leading: LeaderState, offer: Offer) -> Millis:
    """Return when this leader gives up `offer`.

    If only a majority is missing, and no particular member, the leader waits longer, because voters
    that have just started may be in their vote embargo.
    """
    embargo = 0 if still_required(rules, leading, offer) else promise_length(LONGEST_LEASE_MS)
    return Millis(offer.since + 2 * rules.lease_ms + embargo)


def withdraw(own: Rules, state: Draft, offer: Offer, silent: str) -> None:
    """Take a failed change back, by offering the old settings again under a higher number.

    Some members may have the new settings on disk. So the operator's order counts as refused only
    when the old settings are agreed again. `silent` names the peers that have not answered.
    """
    config, leading = state.record.config, state.leading
    assert config is not None
    assert leading is not None
    assert leading.change is not None
    why = (
        f"not changed: no answer from {silent}"
        if silent
        else "not changed: too few members may vote yet"
    )
    if still_required(own, leading, offer):
        why += f"; has {HAD_UNIT} been started there?"
    state.warn(Kind.CHANGE_FAILED, failure=why)
    back = replace(leading.change, settings=config.now, failure=why)
    state.leading = replace(leading, change=back)
    make_offer(own, state, replace(config, term=offer.config.term, number=offer.config.number + 1))
