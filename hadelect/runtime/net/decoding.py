"""Turns protobuf into messages of the core. Raises ProtocolError, which says what is wrong.

Law 1: every number is within its limits, every text within its length. A name may be unknown here,
       because members learn of a new list one after the other; the core ignores such names.
Law 2: members are upgraded one by one, so messages from later versions do no harm. An unknown
       message raises Unheard. An unknown value counts as the known value that allows least.
"""

from collections.abc import Iterable
from functools import lru_cache
from typing import TypeVar

from hadelect.config import values
from hadelect.config.errors import Refused
from hadelect.core import messages as core
from hadelect.core.versions import Replica
from hadelect.core.vocabulary import (
    TERM_STRIDE,
    Arbitration,
    ConfigId,
    ControlleeState,
    Hold,
    Identity,
    Leadership,
    Millis,
    Name,
    PoolConfig,
    PoolSettings,
    Role,
    Term,
    VoteDenial,
)
from hadelect.pb import election_pb2 as pb
from hadelect.pb.control_pb2 import Hold as Held
from hadelect.runtime.net.fields import (
    MAX_NUMBER,
    ProtocolError,
    bounded,
    digits,
    take_replica,
    text,
    words,
)

MAX_LEASE_MS = 24 * 3_600_000

Member = TypeVar("Member", Role, Arbitration, ControlleeState, VoteDenial)


class Unheard(ProtocolError):
    """A message of a later version: ignore it."""


def by_number(
    prefix: str, numbers: Iterable[tuple[str, int]], kind: type[Member]
) -> dict[int, Member]:
    known = {f"{prefix}_{member.name}": member for member in kind}
    return {number: known[name] for name, number in numbers if name in known}


ROLES = by_number("ROLE", pb.Role.items(), Role)
ARBITRATIONS = by_number("ARBITRATION", pb.Arbitration.items(), Arbitration)
STATES = by_number("CONTROLLEE_STATE", pb.ControlleeState.items(), ControlleeState)
REFUSALS = by_number("REFUSAL", pb.Refusal.items(), VoteDenial)


def take(envelope: pb.Envelope) -> core.Message:
    """Decode the message in an envelope. Raises ProtocolError."""
    match envelope.WhichOneof("message"):
        case "hello":
            return hello(envelope.hello)
        case "report":
            return core.Report(standing(envelope.report))
        case "alive":
            return alive(envelope.alive)
        case "alive_ack":
            return alive_ack(envelope.alive_ack)
        case "leader":
            return leader(envelope.leader)
        case "pre_vote":
            return pre_vote(envelope.pre_vote)
        case "pre_vote_reply":
            return pre_vote_reply(envelope.pre_vote_reply)
        case "send_id":
            return send_id(envelope.send_id)
        case "vote":
            said = envelope.vote
            sent_at = millis(said.sent_at, "sent_at")
            return core.Vote(term(said.term), sent_at, replica(said))
        case "refused":
            return refused(envelope.refused)
        case "withdraw":
            return core.Withdraw(term(envelope.withdraw.term))
        case "resign":
            return resign(envelope.resign)
        case "offers_config":
            return core.OffersConfig(pool_config(envelope.offers_config))
        case "holds_config":
            return core.HoldsConfig(config_id(envelope.holds_config))
        case _:
            return take_short(envelope)


def take_short(envelope: pb.Envelope) -> core.Message:
    match envelope.WhichOneof("message"):
        case "ask_handover":
            asked = envelope.ask_handover
            return core.AskHandover(term(asked.term), words(asked.because, "because"))
        case "proposes_lease":
            proposed = envelope.proposes_lease
            because = words(proposed.because, "because")
            return core.ProposesLease(lease(proposed.lease_ms), because)
        case "goodbye":
            return core.Goodbye(words(envelope.goodbye.because, "because"))
        case "probe":
            probe = envelope.probe
            return core.Probe(term(probe.term), millis(probe.sent_at, "sent_at"))
        case "probe_reply":
            reply = envelope.probe_reply
            return core.ProbeReply(millis(reply.sent_at, "sent_at"), term(reply.leads, "leads"))
        case _:
            raise Unheard("no message that this version knows")


# --- messages ---


def hello(said: pb.Hello) -> core.Hello:
    count = len(said.identity.members) + len(said.identity.witnesses)
    if count > TERM_STRIDE:
        raise ProtocolError(f"identity: {count} voters, at most {TERM_STRIDE} are allowed")
    identity = Identity(
        pool=text(said.identity.pool, "pool"),
        members=tuple(Name(text(name, "members")) for name in said.identity.members),
        witnesses=tuple(Name(text(name, "witnesses")) for name in said.identity.witnesses),
        arbitration=choice(ARBITRATIONS, said.identity.arbitration, "arbitration"),
        controllee=text(said.identity.controllee, "controllee", least=0),
    )
    # A peer that does not say its role may be a candidate.
    role = ROLES.get(said.role, Role.ELECTION)
    return core.Hello(
        identity,
        text(said.version, "version"),
        text(said.life, "life"),
        role,
        pool_config(said.config) if said.HasField("config") else None,
        said.agrees,
        daemon(said.replication),
    )


def daemon(address: str) -> str:
    """HOST:PORT; "" also for what a later version may write there: an election needs no copies."""
    try:
        return values.address(text(address, "replication", least=0)).name
    except Refused:
        return ""


def pool_config(said: pb.PoolConfig) -> PoolConfig:
    before = pool_settings(said.before) if said.HasField("before") else None
    written, number = config_id(said.id)
    if not written or not number:
        raise ProtocolError("config: without a term or a number")
    return PoolConfig(written, number, pool_settings(said.now), before)


def pool_settings(said: pb.PoolSettings) -> PoolSettings:
    members = tuple(Name(text(name, "members")) for name in said.members)
    witnesses = tuple(Name(text(name, "witnesses")) for name in said.witnesses)
    voters, seats = members + witnesses, tuple(said.seats)
    if not members or len(set(voters)) < len(voters) or len(set(seats)) != len(voters):
        raise ProtocolError("config: no list of members, each with a seat of its own")
    if len(seats) > len(voters) or max(seats) >= TERM_STRIDE:
        raise ProtocolError(f"config: seats {seats}, at most {TERM_STRIDE - 1} can be")
    held = hold(said.hold) if said.HasField("hold") else None
    if held and held.holder not in members:
        raise ProtocolError(f"config: held by {held.holder}, which is no member")
    return PoolSettings(members, witnesses, seats, lease(said.lease_ms), held)


def hold(said: Held) -> Hold:
    times = (said.since, said.until, said.asked_at)
    since, until, asked_at = (bounded(at, "time of the hold", MAX_NUMBER) for at in times)
    because = words(said.because, "reason of the hold")
    return Hold(
        Name(text(said.holder, "holder")), said.untouched, because, since, until, Millis(asked_at)
    )


def config_id(said: pb.ConfigId) -> ConfigId:
    """An absent one is NO_CONFIG."""
    return term(said.term), bounded(said.number, "number of the config", MAX_NUMBER)


def alive(said: pb.Alive) -> core.Alive:
    return core.Alive(
        term(said.term),
        millis(said.sent_at, "sent_at"),
        lease(said.lease_ms),
        digits(said.secret_hash, "secret_hash"),
        standing(said),
    )


def alive_ack(said: pb.AliveAck) -> core.AliveAck:
    return core.AliveAck(
        term(said.term),
        millis(said.sent_at, "sent_at"),
        millis(said.lease_ms, "lease_ms"),
        standing(said),
    )


def leader(said: pb.Leader) -> core.Leader:
    return core.Leader(
        term(said.term), lease(said.lease_ms), digits(said.secret_hash, "secret_hash")
    )


def pre_vote(said: pb.PreVote) -> core.PreVote:
    return core.PreVote(
        millis(said.round, "round"),
        leadership(said.silent) if said.HasField("silent") else None,
        proof(said.proof) if said.HasField("proof") else None,
        standing(said),
    )


def pre_vote_reply(said: pb.PreVoteReply) -> core.PreVoteReply:
    refusal = refusal_of(said.refusal) if said.refusal else None
    return core.PreVoteReply(millis(said.round, "round"), refusal, standing(said))


def send_id(said: pb.SendId) -> core.VoteRequest:
    return core.VoteRequest(
        term(said.term),
        millis(said.sent_at, "sent_at"),
        lease(said.lease_ms),
        digits(said.secret_hash, "secret_hash"),
        proof(said.proof) if said.HasField("proof") else None,
        config_id(said.config),
    )


def refused(said: pb.Refused) -> core.Refused:
    refusal = refusal_of(said.refusal)
    return core.Refused(term(said.term), refusal, standing(said))


def resign(said: pb.Resign) -> core.Resign:
    if not said.HasField("proof"):
        raise ProtocolError("proof: missing")
    successor = named(said.successor, "successor") if said.successor else None
    because = words(said.because, "because")
    return core.Resign(proof(said.proof), successor, because, said.planned)


# --- parts of messages ---

Standing = pb.Report | pb.Alive | pb.AliveAck | pb.PreVote | pb.PreVoteReply | pb.Refused


def standing(within: Standing) -> core.PeerState:
    if not within.HasField("standing"):
        raise ProtocolError("standing: missing")
    return said_of_itself(within.standing.SerializeToString())


@lru_cache(maxsize=TERM_STRIDE)
def said_of_itself(data: bytes) -> core.PeerState:
    """Decode a peer's state. The result is cached, as a peer mostly repeats itself."""
    said = pb.Standing.FromString(data)
    if len(said.hears) > 2 * TERM_STRIDE:  # The members of two lists, during a change.
        raise ProtocolError(f"hears: {len(said.hears)} names, at most {2 * TERM_STRIDE} can be")
    return core.PeerState(
        role=choice(ROLES, said.role, "role", Role.ELECTION),
        term=term(said.term),
        leader=named(said.leader, "leader") if said.leader else None,
        leader_heard_ms=millis(said.leader_heard_ms, "leader_heard_ms"),
        known_term=term(said.known_term, "known_term"),
        blank=said.blank,
        mute=said.mute,
        fit=said.fit,
        unfit_because=words(said.unfit_because, "unfit_because"),
        drained=said.drained,
        hears=tuple(named(name, "hears") for name in said.hears),
        controllee=controllee(said.controllee),
        replica=replica(said),
        led=term(said.led, "led"),
        longest_lease_ms=Millis(bounded(said.longest_lease_ms, "longest_lease_ms", MAX_LEASE_MS)),
        config=config_id(said.config),
        drained_because=words(said.drained_because, "drained_because"),
        unready_because=words(said.unready_because, "unready_because"),
    )


def replica(within: pb.Standing | pb.Vote) -> Replica | None:
    """None if the member replicates nothing or has an older version."""
    return take_replica(within.replica) if within.HasField("replica") else None


def controllee(said: pb.Controllee) -> core.Controllee:
    return core.Controllee(
        name=text(said.name, "controllee", least=0),
        state=choice(STATES, said.state, "controllee's state", ControlleeState.STOPPING),
        pid=said.pid,
        since=text(said.since, "since", least=0),
        restarts=said.restarts,
    )


def leadership(said: pb.Leadership) -> Leadership:
    return Leadership(term(said.term), named(said.leader, "leader"))


def proof(said: pb.Proof) -> core.DeathProof:
    secret = digits(said.secret, "secret")
    return core.DeathProof(term(said.term), named(said.leader, "leader"), secret)


def term(number: int, what: str = "term") -> Term:
    return Term(bounded(number, what, MAX_NUMBER))


def millis(number: int, what: str) -> Millis:
    return Millis(bounded(number, what, MAX_NUMBER))


def lease(number: int) -> Millis:
    if number == 0:
        raise ProtocolError("lease_ms: missing")
    return Millis(bounded(number, "lease_ms", MAX_LEASE_MS))


def refusal_of(number: int) -> VoteDenial:
    return choice(REFUSALS, number, "refusal", VoteDenial.PROMISED)


def choice(known: dict[int, Member], number: int, what: str, later: Member | None = None) -> Member:
    """`later` stands for values of a later version; None = such a value is an error."""
    member = known.get(number, later if number else None)
    if member is None:
        raise ProtocolError(f"{what}: {number} is none that this version knows")
    return member


def named(name: str, what: str) -> Name:
    return Name(text(name, what))
