"""The core of one member without any I/O: a test feeds it events, and looks at the effects.

A, B, C and D are cm1 to cm4, in the order of their priority. A term belongs to one member: A leads
the terms 64, 128 and so on, B leads 65 and 129, and C leads 66 and 130. The time is simulated, in
milliseconds.
"""

import hashlib
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from hadelect.core.effects import Effect, Emit, Persist, Record, Send
from hadelect.core.events import (
    ControlleeChanged,
    Event,
    Persisted,
    Received,
    SupervisorReady,
    Tick,
)
from hadelect.core.frozen import replace
from hadelect.core.member import boot, step, wake_at
from hadelect.core.messages import (
    Alive,
    AliveAck,
    DeathProof,
    Message,
    PeerState,
    PreVoteReply,
    Refused,
    Report,
    Vote,
    VoteRequest,
)
from hadelect.core.reported_fault import NO_FAULT
from hadelect.core.state import Draft, PeerView, State
from hadelect.core.vocabulary import (
    Arbitration,
    ControlleeState,
    Identity,
    Millis,
    Name,
    Role,
    Rules,
    Term,
    VoteDenial,
)
from tests.core.invariants import broken

WITHOUT_LOCK = (Arbitration.NONE, Arbitration.MAJORITY)
A, B, C, D = (Name(f"cm{i}:51450") for i in (1, 2, 3, 4))
SECRETS = {name: hashlib.sha256(name.encode()).hexdigest() for name in (A, B, C, D)}
CLEAN = Record(clean=True)

# A wait is written in these times. `wait(1)` only crosses a limit that the wait before it has
# stopped short of. They are numbers, so that a change of a default in `Rules` fails the tests.
LEASE = Millis(3000)
HEARTBEAT = Millis(500)
MARGIN = Millis(500)  # The scheduler is killed this long before the lease ends.
PROMISE = Millis(3030)  # A voter's promise outlasts the lease, because clocks drift.
REPORT = Millis(1000)  # The time between two reports of a member that does not lead.
ROUND = Millis(500)  # How long a candidate waits for answers, or before it tries again.
STAGGER = Millis(150)  # How long a member waits for each head node that ranks before it.
SUCCESSOR = Millis(300)  # How long the others wait for a named successor.
PROBE_GAP = Millis(50)
PROBING = 3 * PROBE_GAP  # A silent leader is probed for this long before its lease ends.
GREETING = Millis(750)  # All running peers connect to a new member within this time.
REFUSAL = 15_000 + LEASE  # How long a refused peer counts as present.
LISTEN_MS = PROMISE + STAGGER  # How long a member waits for a leader after its start.
MOMENT = 100  # No rule has this length. It only keeps two events apart.
MANY_LEASES = 10 * LEASE  # No rule has this length either. It shows that a situation lasts.


def hash_of(secret: str) -> str:
    return hashlib.sha256(secret.encode()).hexdigest()


def with_peer(state: State, view: PeerView) -> State:
    draft = Draft.of(state)
    draft.update_peer(view)
    return draft.decision().state


def rules_of(
    me: Name = A,
    arbitration: Arbitration = Arbitration.MAJORITY,
    members: tuple[Name, ...] = (A, B, C),
    witnesses: tuple[Name, ...] = (),
) -> Rules:
    return Rules(me, Identity("pool", members, witnesses, arbitration, "NEGOTIATOR"))


def proof_of(name: Name, term: int) -> DeathProof:
    return DeathProof(Term(term), name, SECRETS[name])


def peer_state(role: Role = Role.PASSIVE, **changes: object) -> PeerState:
    plain = PeerState(
        role=role,
        term=Term(0),
        leader=None,
        leader_heard_ms=Millis(0),
        known_term=Term(0),
        never_saw_leader=True,
        vote_embargoed=False,
        fit=True,
        unfit=NO_FAULT,
        drained=False,
        hears=(A, B, C),
    )
    return replace(plain, **changes)  # type: ignore[arg-type]


@dataclass
class Member:
    """The real core of one member. The invariants are asserted after each event."""

    rules: Rules
    found: Record | None = field(default_factory=lambda: CLEAN)  # The record on its disk.
    now: Millis = Millis(0)
    ready: bool = True  # Its supervisor has reported that it is ready.
    current: bool = True  # `found` is the newest record, and was written in this boot.
    state: State = field(init=False)
    boot_effects: tuple[Effect, ...] = field(init=False)

    def __post_init__(self) -> None:
        decision = boot(self.rules, self.found, same_boot=self.current, now=self.now)
        self.state, self.boot_effects = decision.state, decision.effects
        self.feed(Persisted(1))
        if self.ready:
            self.feed(SupervisorReady(hash_of(SECRETS[self.rules.me])))

    def role(self) -> Role:
        return self.state.role

    def feed(self, event: Event) -> tuple[Effect, ...]:
        decision = step(self.rules, self.state, event, self.now)
        self.state = decision.state
        assert broken(self.rules, self.state) == ()
        return decision.effects

    def hear(self, sender: Name, message: Message) -> tuple[Effect, ...]:
        return self.feed(Received(sender, message))

    def follow(self, leader: Name, term: int) -> tuple[Effect, ...]:
        """Receive a heartbeat, and complete the write of the promise to that leader."""
        effects = self.hear(leader, say_alive(leader, term))
        return effects + self.feed(Persisted(self.state.record.serial))

    def wait(self, length_ms: int) -> tuple[Effect, ...]:
        """Advance the simulated time, with a Tick whenever the member asks for one."""
        until, effects = self.now + length_ms, ()
        while (due := max(wake_at(self.rules, self.state), self.now + 1)) <= until:
            self.now = Millis(due)
            effects += self.feed(Tick(self.now))  # type: ignore[assignment]
        self.now = Millis(until)
        return effects

    def do_what_is_due(self) -> tuple[Effect, ...]:
        """Let the member do what it has planned to do at once, which takes one millisecond."""
        return self.wait(1)

    def wait_for_tick(self) -> tuple[Effect, ...]:
        """Advance the time to the next Tick that the member asks for."""
        return self.wait(max(wake_at(self.rules, self.state) - self.now, 1))

    def wait_until(self, condition: Callable[[], object], *, within_ms: int) -> None:
        """Advance the time until the condition holds, and fail if that takes too long."""
        end = self.now + within_ms
        while not condition():
            self.wait_for_tick()
            assert self.now <= end, f"still waiting after {within_ms} ms, as {self.role()}"

    def wait_for_role(self, role: Role, *, within_ms: int = LISTEN_MS + ROUND) -> None:
        self.wait_until(lambda: self.role() is role, within_ms=within_ms)

    def stall(self, length_ms: int) -> tuple[Effect, ...]:
        """Advance the time as if the process were frozen, and then feed its overdue Tick."""
        due = max(wake_at(self.rules, self.state), self.now + 1)
        self.now = Millis(self.now + length_ms)
        return self.feed(Tick(Millis(due)))


def of_type[T](effects: tuple[Effect, ...], kind: type[T]) -> list[T]:
    return [effect for effect in effects if isinstance(effect, kind)]


def sent[T](effects: tuple[Effect, ...], kind: type[T], to: Name | None = None) -> list[T]:
    """Return the sent messages of one kind, including those that still wait for the disk."""
    sends = of_type(effects, Send)
    for persist in of_type(effects, Persist):
        sends += persist.then
    return [
        send.message
        for send in sends
        if isinstance(send.message, kind) and (to is None or send.to == to)
    ]


def log_text(effects: tuple[Effect, ...]) -> str:
    """Return the sentences that these effects write to the log."""
    return "; ".join(emit.because for emit in of_type(effects, Emit))


def say_alive(name: Name, term: int, sent_at: int = 7, **changes: object) -> Alive:
    """Return a heartbeat that `name` sends as the leader of `term`."""
    own = Term(term)
    leads: dict[str, Any] = {"term": own, "leader": name, "known_term": own, **changes}
    return Alive(
        Term(term),
        Millis(sent_at),
        Millis(3000),
        hash_of(SECRETS[name]),
        peer_state(Role.LEADER, **leads),
    )


def leader_of(rules: Rules, *voters: Name, found: Record | None = CLEAN) -> Member:
    """Return a member that these voters have elected at a cold start."""
    member = Member(rules, found)
    for peer in voters:
        member.hear(peer, Report(peer_state()))
    member.wait(LISTEN_MS - 1 if voters else 1)
    for peer in voters:
        member.hear(peer, Report(peer_state()))
    member.wait(ROUND if voters else 0)  # It stands, and its first round is not over yet.
    for peer in voters:
        round_ = member.state.candidacy.since if member.state.candidacy else Millis(0)
        member.hear(peer, PreVoteReply(round_, None, peer_state()))
    candidacy = member.state.candidacy
    assert candidacy is not None
    for peer in voters:
        member.hear(peer, Vote(candidacy.term, candidacy.since))
    member.feed(Persisted(member.state.record.serial))
    assert member.state.role is Role.LEADER
    return member


def ack(member: Member, peer: Name, **changes: object) -> tuple[Effect, ...]:
    """Let a peer acknowledge a heartbeat that was sent at this moment."""
    state = member.state
    follows: dict[str, Any] = {"term": state.term, "leader": member.rules.me, **changes}
    said = peer_state(follows.pop("role", Role.PASSIVE), **follows)
    return member.hear(peer, AliveAck(state.term, member.now, member.rules.lease_ms, said))


def stop_event(term: int, **changes: object) -> ControlleeChanged:
    """Return the supervisor's report that A's scheduler is dead and its leadership is over."""
    values = {
        "asked": True,
        "secret": SECRETS[A],
        "next_secret_hash": hash_of("next"),
        **changes,
    }
    return ControlleeChanged(Term(term), ControlleeState.STOPPED, **values)  # type: ignore[arg-type]


def exit_event(term: int, **changes: object) -> ControlleeChanged:
    """Return the supervisor's report that the scheduler has exited by itself."""
    return ControlleeChanged(
        Term(term),
        ControlleeState.STOPPED,
        because="exit status 1",
        **changes,  # type: ignore[arg-type]
    )


def keep_leading(member: Member, length_ms: int, *peers: Name) -> tuple[object, ...]:
    """Advance the time by whole heartbeats, which these peers acknowledge."""
    effects: tuple[object, ...] = ()
    for _ in range(length_ms // HEARTBEAT):
        for effect in (seen := member.wait(HEARTBEAT)):
            if isinstance(effect, Send) and isinstance(effect.message, Alive):
                alive = effect.message
                if effect.to in peers:
                    follows = peer_state(term=alive.term, leader=member.rules.me)
                    effects += member.hear(
                        effect.to, AliveAck(alive.term, alive.sent_at, alive.lease_ms, follows)
                    )
        effects += seen
    return effects


def vote_request(
    name: Name, term: int, sent_at: int = 7, proof: DeathProof | None = None
) -> VoteRequest:
    return VoteRequest(Term(term), Millis(sent_at), LEASE, hash_of(SECRETS[name]), proof)


def refusals(effects: tuple[object, ...]) -> list[VoteDenial]:
    return [refused.refusal for refused in sent(effects, Refused)]  # type: ignore[arg-type]
