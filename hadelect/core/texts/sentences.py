"""Turns the core's messages, events and effects into texts for people.

The sentences of `hadelect explain` (`REASONS`) are here, too. Users' scripts depend on the key of
each such sentence (`Topic`), and on the names of its placeholders. So these are only ever added,
and never changed or removed.
"""

from collections.abc import Iterable
from enum import Enum
from typing import assert_never

from hadelect.core.effects import (
    Answer,
    Cancel,
    ChangeTerm,
    Effect,
    Emit,
    EndLeadership,
    EndRun,
    Extend,
    Persist,
    Quit,
    Run,
    Send,
    SendDatagram,
    Start,
)
from hadelect.core.events import (
    ActionFinished,
    ActivationChanged,
    ChangePool,
    Command,
    ControlleeChanged,
    DeathNotice,
    Drain,
    Event,
    ForcePool,
    ForeignControllee,
    Handover,
    HandshakeFailed,
    HoldPool,
    KilledStopFound,
    MachineAnswered,
    MakeWay,
    OrphanStillRunning,
    PeerRefused,
    Persisted,
    PersistFailed,
    ReadinessChanged,
    Received,
    Reloaded,
    ReplicaChanged,
    ReplicationLogged,
    Restart,
    Retry,
    SchedulerStuck,
    ServiceChanged,
    ServiceLogged,
    Shutdown,
    SupervisorReady,
    Tick,
)
from hadelect.core.frozen import frozen_struct
from hadelect.core.messages import (
    Alive,
    AliveAck,
    AskHandover,
    AskState,
    Goodbye,
    Hello,
    HoldsConfig,
    Leader,
    Message,
    OffersConfig,
    PreVote,
    PreVoteReply,
    Probe,
    ProbeReply,
    ProposesLease,
    Refused,
    Report,
    Resign,
    StateReply,
    Vote,
    VoteRequest,
    Withdraw,
)
from hadelect.core.releases import release_refusal
from hadelect.core.texts.pool_name import HAD_UNIT, HADELECT
from hadelect.core.vocabulary import LOCK, Arbitration, Cause, Hold, Identity, Rules, VoteDenial

Fact = str | int | float | bool


class Topic(Enum):
    """What one line of `hadelect explain` is about. Users' scripts rely on the values."""

    # The member's role.
    LEADS = "leads"
    FOLLOWS = "follows"
    FOLLOWS_HEARSAY = "follows_hearsay"
    STANDS = "stands"
    NO_LEADER = "no_leader"
    STARTING = "starting"
    HEARSAY = "hearsay"  # The member did not answer: this is what another member knows of it.
    NEVER_HEARD = "never_heard"
    # Why the member is no candidate (`queries.blockers`).
    UNFIT = "unfit"
    DRAINED = "drained"
    ENDING = "ending"
    OWN_TREE = "own_tree"
    MUTE = "mute"
    DISK_BEHIND = "disk_behind"
    PROMISED = "promised"
    TERMS_UNKNOWN = "terms_unknown"
    TERMS_SPENT = "terms_spent"
    JUST_STARTED = "just_started"
    # What the member waits for.
    NOT_READY = "not_ready"
    LEADER_LIVES = "leader_lives"
    PATIENCE_EXTENDED = "patience_extended"
    TURN = "turn"
    STANDS_AT = "stands_at"
    PROBES = "probes"
    FENCES = "fences"
    NOT_FENCED = "not_fenced"
    ASKS = "asks"
    ASKS_FOR_VOTES = "asks_for_votes"
    OWN_VOTE_UNWRITTEN = "own_vote_unwritten"
    GRANTS = "grants"
    REFUSAL = "refusal"
    MAJORITY_MISSING = "majority_missing"
    SURVIVORS_MISSING = "survivors_missing"
    MAJORITY = "majority"
    ALL_REACHED = "all_reached"
    # The member's peers.
    PEER_SILENT = "peer_silent"
    PEER_NEVER_HEARD = "peer_never_heard"
    PEER_GONE = "peer_gone"
    PEER_REFUSED = "peer_refused"
    LOCK_FAILS = "lock_fails"
    MISFIT = "misfit"
    PEER_HEARS_LEADER = "peer_hears_leader"
    PEER_COULD_NOT_LEAD = "peer_could_not_lead"
    PEER_NOT_READY = "peer_not_ready"
    TWO_LEADERS = "two_leaders"
    # Only for a leader.
    AUTHORITY = "authority"
    ACKS = "acks"
    HAS_LOCK = "has_lock"
    CONTROLLEE = "controllee"
    CONTROLLEE_ENDS = "controllee_ends"
    RESTARTS_AT = "restarts_at"
    LEFT_ALONE = "left_alone"
    STOP_FAILED = "stop_failed"
    LEAVING = "leaving"
    HIGHER_TERM = "higher_term"
    SUCCESSOR = "successor"
    NO_SUCCESSOR = "no_successor"
    # The replicated state.
    STATE = "state"
    STATE_NONE = "state_none"
    STATE_PROBLEM = "state_problem"
    STATE_HINDRANCE = "state_hindrance"
    STATE_AWAITED = "state_awaited"
    STATE_FLUSHED = "state_flushed"
    PEER_STATE_BEHIND = "peer_state_behind"
    PEER_STATE_NO_LINK = "peer_state_no_link"
    # What follows from the configuration.
    WITNESS = "witness"
    PRIORITY = "priority"
    PRIMARY_ASKS = "primary_asks"
    PRIMARY_DELAY = "primary_delay"
    PRIMARY_RECOVERS = "primary_recovers"
    PRIMARY_COOLDOWN = "primary_cooldown"
    PRIMARY_NOT_READY = "primary_not_ready"
    PRIMARY_ELSEWHERE = "primary_elsewhere"
    NO_FAILBACK = "no_failback"
    WOULD_LEAD = "would_lead"
    WOULD_LEAD_THEN = "would_lead_then"


@frozen_struct
class Reason:
    """One line of `hadelect explain`, before it is turned into text."""

    topic: Topic
    # The values for the placeholders in the topic's sentence, such as ("leader", "cm1:51450"). The
    # name of a fact that is a length of time ends in `_seconds`.
    facts: tuple[tuple[str, Fact], ...] = ()
    # Whether the line says what keeps the member from leading, or what prevents a failover.
    holds_back: bool = False


def reason(topic: Topic, **facts: Fact) -> Reason:
    return Reason(topic, tuple(facts.items()))


def blocking_reason(topic: Topic, **facts: Fact) -> Reason:
    """Return a line for `hadelect explain` that says what prevents leading or a failover."""
    return Reason(topic, tuple(facts.items()), holds_back=True)


def refused(peer: str, why: str) -> Reason:
    """Return the line that says why `peer` is refused, or why the lock cannot be used."""
    if peer == LOCK:
        return reason(Topic.LOCK_FAILS, because=why)
    return reason(Topic.PEER_REFUSED, peer=peer, because=why)


def refusal_in_words(peer: str, why: str) -> str:
    return because(refused(peer, why))


# --- Messages, events and effects in words ---


def words(message: Message) -> str:
    """Return a short description of a message between members, without its sender and receiver."""
    match message:
        case Hello(_, version):
            return f"hello from version {version}"
        case Report(peer_state):
            return f"report: {peer_state.role.value} term {peer_state.term}"
        case Alive(term):
            return f"alive, term {term}"
        case AliveAck(term):
            follows = message.peer_state.leader or "nobody"
            return f"answers the heartbeat of term {term}, follows {follows}"
        case Leader(term):
            return f"I am leader of term {term}"
        case PreVote():
            return "would you vote for me?"
        case PreVoteReply(_, refusal, _):
            return f"would not: {refusal.value}" if refusal else "would"
        case VoteRequest(term):
            return f"vote for me in term {term}"
        case Vote(term):
            return f"votes in term {term}"
        case Refused(term, refusal, _):
            return f"no vote in term {term}: {refusal.value}"
        case Withdraw(term):
            return f"withdraws from term {term}"
        case Resign(proof, successor, because):
            to = f" in favour of {successor}" if successor else ""
            return f"resigns from term {proof.term}{to}: {because}"
        case AskHandover(term, because):
            return f"asks for a handover of term {term}: {because}"
        case AskState():
            return "what is your role now?"
        case StateReply(_, peer_state):
            return (
                f"has the role {peer_state.role.value}{', drained' if peer_state.drained else ''}"
            )
        case OffersConfig(config):
            return f"the pool has list {config.number} of term {config.term}"
        case HoldsConfig((term, number)):
            return f"has list {number} of term {term} on disk"
        case ProposesLease(lease_ms):
            return f"proposes a lease of {lease_ms / 1000:g} s"
        case Goodbye(because):
            return f"goodbye: {because}"
        case Probe():
            return "are you there?"
        case ProbeReply(_, leads):
            return f"here, leads term {leads}" if leads else "here, does not lead"
    assert_never(message)


def happening(event: Event) -> str:
    """Return a short description of an event that the election's core handles."""
    match event:
        case Tick(due):
            return f"its timer for {due} ms is due"
        case Received(sender, message):
            return f"hears {sender}: {words(message)}"
        case PeerRefused(sender, why):
            return refusal_in_words(sender, why)
        case ServiceChanged(report):
            return f"its check of the scheduler: {report.unserved or 'no query has failed'}"
        case ServiceLogged(logged_event):
            return f"the scheduler's module says: {logged_event}"
        case SchedulerStuck(term, why):
            return f"the scheduler of term {term} is stuck: {why}"
        case HandshakeFailed(peer, why):
            return f"cannot verify {peer}: {why}"
        case MachineAnswered(peer):
            return f"the machine of {peer} is on"
        case DeathNotice(proof):
            return f"death notice of {proof.leader}, term {proof.term}"
        case SupervisorReady():
            return "its supervisor is ready"
        case OrphanStillRunning(because):
            return f"a process is left from the last run: {because}"
        case ForeignControllee(because):
            return f"a scheduler that hadelect did not start: {because or 'none any more'}"
        case ActivationChanged(because):
            return f"whether it is active: {because or 'yes'}"
        case ReadinessChanged(because):
            return f"whether its scheduler could serve users here: {because or 'yes'}"
        case ControlleeChanged(term, state):
            why = f": {event.because}" if event.because else ""
            return f"its scheduler of term {term} is {state.value}{why}"
        case KilledStopFound(stop):
            return f"its history has a killed stop in term {stop.term}"
        case ActionFinished(number, outcome, because):
            return f"command {number} is {outcome.value}: {because}"
        case ReplicaChanged(replica):
            problem = replica.problem.text or "no problem"
            return f"its copy of the state is {replica.version}: {problem}"
        case ReplicationLogged(because):
            return f"its replication daemon says: {because}"
        case Persisted(serial):
            return f"record {serial} is on disk"
        case PersistFailed(serial, because):
            return f"record {serial} was not written: {because}"
        case (
            Handover()
            | MakeWay()
            | Drain()
            | Retry()
            | ChangePool()
            | ForcePool()
            | HoldPool()
            | Restart()
            | Shutdown()
        ):
            return f"command: {asked(event)}: {event.because}"
        case Reloaded(_, because):
            return f"its configuration was read again: {because}"
    assert_never(event)


def asked(command: Command) -> str:
    """Return a short description of an operator's command, without the operator's reason."""
    match command:
        case Handover(_, to) | MakeWay(_, to):
            return f"handover{f' to {to}' if to else ''}"
        case Drain(_, drained):
            return "drain" if drained else "undrain"
        case Retry():
            return "retry"
        case ChangePool(_, members, witnesses):
            return f"the members shall be {' '.join(members + witnesses)}"
        case ForcePool(_, lost):
            return f"remove as lost: {' '.join(lost)}"
        case HoldPool(_, hold, _, lost):
            return held(hold) if hold else f"resume{f' without {lost}' if lost else ''}"
        case Restart():
            return "restart"
        case Shutdown():
            return "shutdown"
    assert_never(command)


def line(effect: Effect) -> str:
    """Return a short description of an effect, for traces and `hadelect replay`."""
    match effect:
        case Emit():
            return change(effect)
        case Send(to, message):
            return f"tells {to}: {words(message)}"
        case SendDatagram(to, message):
            return f"asks {to} by datagram: {words(message)}"
        case Persist(record, _):
            return f"writes term {record.term}, promise to {record.promised_to or 'nobody'}"
        case Start(term, _):
            return f"starts the scheduler, term {term}"
        case Extend(term, deadline):
            return f"extends term {term} to {deadline}"
        case EndLeadership(term, kill, because):
            return f"{'kills' if kill else 'stops'} the scheduler, term {term}: {because}"
        case ChangeTerm(term, to):
            return f"its scheduler of term {term} goes on as term {to}"
        case EndRun(term, because):
            return f"ends the scheduler, term {term} goes on: {because}"
        case Run(_, action):
            return f"runs {action.value}"
        case Cancel(number):
            return f"kills its command {number}"
        case Answer(_, ok, text):
            return f"answers {'yes' if ok else 'no'}: {text}"
        case Quit(code):
            return f"ends with {code}"
    assert_never(effect)


def change(effect: Emit) -> str:
    """Return the effect's log line, such as `LEADER (was ELECTION), term 64: MESSAGE`."""
    was = effect.was.value if effect.was else None
    return f"{position(effect.role.value, was, effect.term)}: {effect.because}"


def position(role: str, was: str | None, term: int) -> str:
    """Return the beginning of a log line, such as `LEADER (was ELECTION), term 64`."""
    return f"{role}{f' (was {was})' if was and was != role else ''}, term {term}"


def promise_in_words(rules: Rules, left: int | None = None, *, may_escape: bool = False) -> str:
    """Return the sentence that says what this pool guarantees, and how many failures it survives.

    `left` is how many more failures the pool survives at present. If `left` is None, the sentence
    assumes that all members are up.
    """
    voters = len(rules.voters)
    safety = (
        f"never two schedulers, unless a process escapes from HAD (see `{HADELECT} help unfenced`)"
        if may_escape
        else "never two schedulers"
    )
    if rules.hold is not None:
        return f"{safety}; {held(rules.hold)}, and survives no failures"
    if rules.identity.arbitration is Arbitration.NONE:
        return (
            "if the network splits, each side may run a scheduler"
            f"{'' if left is None else f'; {survives(left)} now'}"
            f" (mode none, {voters} member{'' if voters == 1 else 's'})"
        )
    if rules.uses_lock:
        most = len(rules.identity.members) - 1
        return (
            f"{safety}; the leader must reach the lock file:"
            f" {survives(most) if left is None else f'{survives(left)} now'} (mode lock)"
        )
    most = min(voters - rules.majority, len(rules.identity.members) - 1)
    return (
        f"{safety}; a majority of {rules.majority} of {voters} must be up:"
        f" {survives(most) if left is None else f'{survives(left)} now'} (mode majority)"
    )


def survives(failures: int) -> str:
    return f"survives {failures or 'no'} failure{'' if failures == 1 else 's'}"


def damage_advice() -> str:
    """Return what to do if an old scheduler has outlived the start of the next one."""
    return (
        "the shared state may be damaged: make a backup, and check the jobs of that time as"
        f" `{HADELECT} help split_brain_ended` says"
    )


def weak_fence(scheduler: str, why: str) -> str:
    return (
        f"{scheduler} has only the weaker fence `cgroup` ({why}), so a process that leaves the"
        f" cgroup may survive a failover; see `{HADELECT} help unfenced`"
    )


def unfenced(rules: Rules) -> str:
    """Return the warning that the scheduler could outlive its supervisor."""
    return (
        f"{rules.identity.controllee} has no PID namespace and no cgroup of its own, so its"
        " processes may survive a failover; hadelect needs root with CAP_SYS_ADMIN, and"
        " HAD_FENCE_TREE = auto"
    )


def misfit(ours: Hello, theirs: Hello) -> str:
    """Return why two members are incompatible, or "" if they are compatible.

    Different lists of members are tolerated if one of the two members has an agreed configuration.
    """
    if too_old := release_refusal(theirs.version):
        return f"it {too_old}"
    return difference(ours.identity, theirs.identity, lists=not (ours.config or theirs.config))


def held(hold: Hold) -> str:
    """Return the text that says that the pool is paused or disabled, and on which head node."""
    way = "paused" if hold.is_pause else "high availability is disabled"
    return f"{way}: {hold.holder} keeps the scheduler"


def end_of(hold: Hold) -> str:
    """Return the command that ends this pause or disable."""
    return f"{HADELECT} resume" if hold.is_pause else f"{HADELECT} enable"


LONGEST_REASON = 500  # An operator's reason has at most this many characters in the history.
# The reason for a pause or a drain is stored in the member's record, which has little room.
LONGEST_STORED_REASON = 100


def shortened(text: str, most: int) -> str:
    """Return the text, cut to at most `most` characters.

    The cut is made in the middle, because an operator's reason ends with the operator's name.
    """
    if len(text) <= most:
        return text
    end = most // 3
    return f"{text[: most - end - 1]}…{text[-end:]}"


def without_operator(reason: str, operator: str) -> str:
    """Return the reason for a command without the " (operator)" at its end."""
    return reason.removesuffix(f" ({operator})") if operator else reason


def not_known(why: str) -> str:
    """Return the message for an operator whose command may or may not have taken effect."""
    return f"the result is not known: {why}; see `{HADELECT} status`"


def may_belong_elsewhere(peer: str, why: str) -> str:
    """Return why a new member does not lead while it cannot verify `peer`, and the remedy."""
    return (
        f"{peer} may run the scheduler: {why}. To join that pool, run `{HADELECT} init --force"
        " --from FILE` here with the file that was made there for this machine, and restart"
        f" {HAD_UNIT}. If {peer} is the wrong one, run `systemctl disable --now {HAD_UNIT}` there"
    )


def force_without(lost: Iterable[str]) -> str:
    return f"`{HADELECT} member force {' '.join([f'--lost {name}' for name in lost])} --reason …`"


def stranger(name: str) -> str:
    return (
        f"{name} is not a member of this pool; to make it one, type on a member: `{HADELECT}"
        f" member add {name}`"
    )


def difference(ours: Identity, theirs: Identity, *, lists: bool = True) -> str:
    """Return the settings that must be equal on all members but differ, or "" if none does."""
    lists_of_both = (
        ("HAD_LIST", " ".join(ours.members), " ".join(theirs.members)),
        ("HAD_WITNESS_LIST", " ".join(ours.witnesses), " ".join(theirs.witnesses)),
    )
    pairs = (
        ("HAD_POOL", ours.pool, theirs.pool),
        *(lists_of_both if lists else ()),
        ("HAD_ARBITRATION", ours.arbitration.value, theirs.arbitration.value),
        ("HAD_CONTROLLEE", ours.controllee, theirs.controllee),
    )
    return "; ".join(
        f"{name} is '{own}' here and '{other}' there"
        + (": upper and lower case count" if own.lower() == other.lower() else "")
        for name, own, other in pairs
        if own != other
    )


# --- Explanations ---

REASONS: dict[Topic, str] = {
    Topic.LEADS: "{member} leads term {term}, for {since_seconds:.0f} s now: {cause}",
    Topic.FOLLOWS: "{member} does not lead: {leader} leads term {term}, heard"
    " {silence_seconds:.1f} s ago",
    Topic.FOLLOWS_HEARSAY: "{member} does not lead: other members report that {leader} leads term"
    " {term}",
    Topic.STANDS: "{member} is a candidate in an election: {because}",
    Topic.NO_LEADER: "{member} does not lead, and reaches no leader",
    Topic.STARTING: "{member} does not lead: its HAD is still starting (PRE)",
    Topic.HEARSAY: "{member} did not answer; {told_by} heard it {silence_seconds:.1f} s ago:"
    " {role}, term {term}",
    Topic.NEVER_HEARD: "{member} did not answer, and {told_by} has not heard it since it started",
    Topic.UNFIT: "{because}",
    Topic.DRAINED: "drained until `{hadelect} undrain`: {because}",
    Topic.ENDING: "shutting down",
    Topic.OWN_TREE: "its own scheduler may still be running",
    Topic.MUTE: "it may not vote yet: after a first start, a reboot or a lost disk, it waits until"
    " any earlier lease has ended",
    Topic.DISK_BEHIND: "its last vote or promise is not written to its disk yet",
    Topic.PROMISED: "votes for no other member while {leader} leads (term {term})",
    Topic.TERMS_UNKNOWN: "it has no election.record, and has not yet learned the terms of the"
    " other members",
    Topic.TERMS_SPENT: "no term above {term} is left; stop all members, remove election.record from"
    " each HAD_STATE_DIR, and start them",
    Topic.JUST_STARTED: "it has just started, and has had no message from {unheard} yet",
    Topic.NOT_READY: "not ready yet: {because}; it leads only if no other head node can",
    Topic.LEADER_LIVES: "the leader {leader} is alive; an election begins after {lease_seconds:g}"
    " s without a heartbeat",
    Topic.PATIENCE_EXTENDED: "this HAD did not run for {stall_seconds:.1f} s, so it waits that"
    " much longer for a heartbeat",
    Topic.TURN: "these head nodes would be elected first: {members}",
    Topic.STANDS_AT: "it will try to become the leader: {because}",
    Topic.PROBES: "asks the silent leader {leader} whether it is alive, attempt {count} of {of}",
    Topic.FENCES: "waits for HAD_FENCE_COMMAND to fence the silent {leader}",
    Topic.NOT_FENCED: "HAD_FENCE_COMMAND failed ({failures} in a row), so it does not take over"
    " from {leader}",
    Topic.ASKS: "asks all members whether they would vote for it",
    Topic.ASKS_FOR_VOTES: "asks for votes in term {term}",
    Topic.OWN_VOTE_UNWRITTEN: "its own vote is not on its disk yet",
    Topic.GRANTS: "has {count} of {needed} votes: {members}",
    Topic.REFUSAL: "{peer} refuses: {refusal}",
    Topic.MAJORITY_MISSING: "reaches only {count} of {voters} members, itself included; an"
    " election needs {needed}",
    Topic.SURVIVORS_MISSING: "without it, only {count} of {voters} members would be left; an"
    " election needs {needed}",
    Topic.MAJORITY: "reaches {count} of {voters} members, itself included; an election needs"
    " {needed}",
    Topic.ALL_REACHED: "in mode none, it needs the votes of all members that it reaches: {members}",
    Topic.PEER_SILENT: "{peer} is unreachable: no message for {silence_seconds:.1f} s",
    Topic.PEER_NEVER_HEARD: "{peer} is unreachable: not heard since this member started",
    Topic.PEER_GONE: "{peer} is gone: its HAD was stopped, or has crashed",
    Topic.PEER_REFUSED: "refuses {peer}: {because}",
    Topic.LOCK_FAILS: "cannot use the lock: {because}",
    Topic.MISFIT: "no other head node can take over while {peer} runs with an incompatible"
    " configuration",
    Topic.PEER_HEARS_LEADER: "{peer} follows {leader} (term {term}) and votes for nobody else",
    Topic.PEER_COULD_NOT_LEAD: "{peer} could not lead: {because}",
    Topic.PEER_NOT_READY: "{peer} is not ready yet: {because}; other head nodes are preferred",
    Topic.TWO_LEADERS: "split brain: {count} members say that they lead: {members}",
    Topic.AUTHORITY: "each heartbeat renews its lease; without one the scheduler is killed"
    " {margin_seconds:g} s before the lease ends",
    Topic.ACKS: "its heartbeats within the last lease were answered by {members}: that makes"
    " {count} with itself, and it needs {needed}",
    Topic.HAS_LOCK: "has the lock on the shared file system",
    Topic.CONTROLLEE: "{name} is {state}; restarts here: {restarts}",
    Topic.CONTROLLEE_ENDS: "failures of {name} within {window_seconds:g} s: {count}; at {limit}"
    " this member hands over; if no other head node can lead, it tries again here",
    Topic.LEFT_ALONE: "{name} has ended, and is not started again while the pool is paused:"
    " `{hadelect} restart` starts it",
    Topic.RESTARTS_AT: "{name} is started again here",
    Topic.STOP_FAILED: "stop_failed: {name} cannot be killed; the next scheduler must wait until"
    " this one has ended",
    Topic.LEAVING: "is handing over to {successor}: {because}",
    Topic.HIGHER_TERM: "raises its term to {term} once that is on disk; the scheduler keeps"
    " running",
    Topic.SUCCESSOR: "if it fails, {successor} takes over, as the first of the head nodes that can"
    " lead",
    Topic.NO_SUCCESSOR: "if it fails, nobody could take over",
    Topic.STATE: "its copy of the state is {version}, {behind}",
    Topic.STATE_NONE: "it has no copy of the state yet",
    Topic.STATE_PROBLEM: "its changes reach no standby: {because}",
    Topic.STATE_HINDRANCE: "a planned move needs --force: {because}",
    Topic.STATE_AWAITED: "{name} does not start yet: {because}",
    Topic.STATE_FLUSHED: "its last state is on its way to {to} before it resigns",
    Topic.PEER_STATE_BEHIND: "{peer}'s copy of the state is {behind}",
    Topic.PEER_STATE_NO_LINK: "its replication daemon and {peer}'s cannot connect: {because}",
    Topic.WITNESS: "a witness votes and never leads",
    Topic.PRIORITY: "priority {priority}: entry {entry} of {entries} in HAD_LIST",
    Topic.PRIMARY_ASKS: "it is the primary: it asks {leader} to hand over",
    Topic.PRIMARY_DELAY: "the primary {primary} gets the scheduler back after HAD_PREEMPT_DELAY",
    Topic.PRIMARY_RECOVERS: "the primary {primary} gets the scheduler back after its cooldown and"
    " HAD_PREEMPT_DELAY",
    Topic.PRIMARY_COOLDOWN: "moves back to the primary {primary} have failed, so it waits for a"
    " cooldown; once it is repaired, `{hadelect} handover --to {primary}` ends the wait",
    Topic.PRIMARY_NOT_READY: "it is the primary: once it is ready, it asks {leader} to hand over",
    Topic.PRIMARY_ELSEWHERE: "{primary} is the primary: it leads whenever it is alive and fit",
    Topic.NO_FAILBACK: "it has a higher priority than {leader}, but without HAD_USE_PRIMARY the"
    " scheduler does not move back",
    Topic.WOULD_LEAD: "it can take over if {leader} fails or resigns",
    Topic.WOULD_LEAD_THEN: "it may lead once this is over: {because}",
}


def because(one: Reason) -> str:
    """Return the text of a line of `hadelect explain`, without a suffix such as "(2.5 s left)"."""
    return REASONS[one.topic].format(hadelect=HADELECT, **dict(one.facts))


def explained(one: Reason) -> str:
    """Return the text of a line of `hadelect explain`, with its remaining time if it has one."""
    left = dict(one.facts).get("left_seconds")
    return because(one) + ("" if left is None else f" ({left:.1f} s left)")


CAUSES: dict[Cause, str] = {
    Cause.BOOT: "it started",
    Cause.COLD_START: "it found no other leader",
    Cause.SILENCE: "the old leader sent no heartbeat, and its lease ran out",
    Cause.NOTICE: "the old leader's supervisor reported that its scheduler had ended",
    Cause.RESIGN: "the old leader had to resign because of a fault",
    Cause.HANDOVER: "the old leader left as planned",
    Cause.PRIMARY: "the scheduler moved back to the primary",
    Cause.SHUTDOWN: "a clean stop",
    Cause.UNFIT: "the member was unfit",
    Cause.LOST_AUTHORITY: "its lease ran out",
    Cause.SPLIT_BRAIN: "a split brain ended",
    Cause.LOST_ELECTION: "it did not win",
    Cause.FOLLOWS: "another member became the leader",
    Cause.RESTART: "a local restart of the scheduler",
}

REFUSALS: dict[VoteDenial, str] = {
    VoteDenial.LEADER_ALIVE: "it still has a leader",
    VoteDenial.HIGHER_PRIORITY: "it has priority, and wants to lead itself",
    VoteDenial.PROMISED: "it has promised its vote to another member, or its own scheduler may"
    " still be running",
    VoteDenial.OLD_TERM: "it knows a higher term",
    VoteDenial.MUTE: "it may not vote yet after a first start, a reboot or a lost disk",
    VoteDenial.BLANK: "it has no election.record, and has not yet learned the terms of the other"
    " members",
    VoteDenial.NO_STORE: "its HAD_STATE_DIR cannot be written",
    VoteDenial.NOT_A_MEMBER: "it does not have this member in its HAD_LIST",
    VoteDenial.INCOMPATIBLE: "an incompatible member might lead",
    VoteDenial.OLD_CONFIG: "it knows a newer list of members",
    VoteDenial.DEACTIVATED: "it is deactivated",
}
