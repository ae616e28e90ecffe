"""The sentences for messages, effects, events and incompatible members."""

import re

import pytest

from hadelect.core.effects import (
    Answer,
    ChangeTerm,
    Effect,
    Emit,
    EndLeadership,
    Extend,
    Persist,
    Quit,
    Record,
    Send,
    SendDatagram,
    Start,
    carry_out,
)
from hadelect.core.events import (
    ActionFinished,
    ActivationChanged,
    ChangePool,
    ControlleeChanged,
    DeathNotice,
    Drain,
    Event,
    ForcePool,
    ForeignControllee,
    Handover,
    HandshakeFailed,
    HoldPool,
    MachineAnswered,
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
    Shutdown,
    SupervisorReady,
    Tick,
)
from hadelect.core.fault_names import FaultName
from hadelect.core.frozen import replace
from hadelect.core.messages import (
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
from hadelect.core.replication.versions import Replica
from hadelect.core.texts.log_events import Kind, logged
from hadelect.core.texts.sentences import (
    asked,
    damage_advice,
    difference,
    happening,
    line,
    promise_in_words,
    unfenced,
    weak_fence,
    words,
)
from hadelect.core.vocabulary import (
    Arbitration,
    Cause,
    ControlleeState,
    Hold,
    Millis,
    Name,
    Outcome,
    PoolConfig,
    PoolSettings,
    Role,
    Term,
    VoteDenial,
)
from tests.core.member import A, B, C, D, peer_state, proof_of, rules_of, say_alive
from tests.support.faults import some_fault

T64 = Term(64)
PAUSE = Hold(A, is_pause=True, because="why", since=1)
CONFIG = PoolConfig(T64, 3, PoolSettings((A, B), (), (0, 1), Millis(3000)))
EVENTS: list[tuple[Event, str]] = [
    (Tick(Millis(7)), "its timer for 7 ms is due"),
    (Received(A, Withdraw(T64)), "hears cm1:51450: withdraws from term 64"),
    (PeerRefused(A, "HAD_POOL differs"), "refuses cm1:51450: HAD_POOL differs"),
    (HandshakeFailed(A, "no TLS"), "cannot verify cm1:51450: no TLS"),
    (DeathNotice(proof_of(A, 64)), "death notice of cm1:51450, term 64"),
    (
        ReplicaChanged(Replica(problem=some_fault("no room"))),
        "its copy of the state is None: no room",
    ),
    (ReplicationLogged("saved", warning=False), "its replication daemon says: saved"),
    (SupervisorReady("x"), "its supervisor is ready"),
    (MachineAnswered(B), f"the machine of {B} is on"),
    (OrphanStillRunning("pid 9"), "a process is left from the last run: pid 9"),
    (ControlleeChanged(T64, ControlleeState.RUNNING), "its scheduler of term 64 is running"),
    (
        ControlleeChanged(T64, ControlleeState.STOPPED, because="exit 1"),
        "its scheduler of term 64 is stopped: exit 1",
    ),
    (ActionFinished(2, Outcome.FAILED, "exit 1"), "command 2 is failed: exit 1"),
    (ReplicationLogged("all is kept"), "its replication daemon says: all is kept"),
    (Persisted(3), "record 3 is on disk"),
    (PersistFailed(3, "full"), "record 3 was not written: full"),
    (Handover(1, None, "why"), "command: handover: why"),
    (Drain(1, drained=True, because="why"), "command: drain: why"),
    (Drain(1, drained=False, because="why"), "command: undrain: why"),
    (Shutdown("SIGTERM"), "command: shutdown: SIGTERM"),
    (Reloaded(rules_of(), "a new lease"), "its configuration was read again: a new lease"),
    (ForeignControllee("pid 9"), "a scheduler that hadelect did not start: pid 9"),
    (ActivationChanged("it waits"), "whether it is active: it waits"),
    (ForeignControllee(""), "a scheduler that hadelect did not start: none any more"),
    (Restart(1, "why"), "command: restart: why"),
    (
        ChangePool(1, (A, B), (C,), "why", (T64, 1)),
        f"command: the members shall be {A} {B} {C}: why",
    ),
    (ForcePool(1, (B, C), "why"), f"command: remove as lost: {B} {C}: why"),
    (HoldPool(1, PAUSE, "why"), f"command: paused: {A} keeps the scheduler: why"),
    (HoldPool(1, None, "why"), "command: resume: why"),
    (ReadinessChanged("no ads"), "whether its scheduler could serve users here: no ads"),
    (ReadinessChanged(""), "whether its scheduler could serve users here: yes"),
]
NOW = Millis(5)
IDENTITY = rules_of().identity
MESSAGES: list[tuple[Message, str]] = [
    (Hello(IDENTITY, "0.1.0", "x"), "hello from version 0.1.0"),
    (Report(peer_state()), "report: PASSIVE term 0"),
    (say_alive(A, 64), "alive, term 64"),
    (
        AliveAck(T64, NOW, Millis(3000), peer_state()),
        "answers the heartbeat of term 64, follows nobody",
    ),
    (Leader(T64, NOW, ""), "I am leader of term 64"),
    (PreVote(NOW, None, None, peer_state()), "would you vote for me?"),
    (PreVoteReply(NOW, None, peer_state()), "would"),
    (PreVoteReply(NOW, VoteDenial.MUTE, peer_state()), "would not: MUTE"),
    (VoteRequest(T64, NOW, NOW, "", None), "vote for me in term 64"),
    (Vote(T64, NOW), "votes in term 64"),
    (Refused(T64, VoteDenial.OLD_TERM, peer_state()), "no vote in term 64: OLD_TERM"),
    (Withdraw(T64), "withdraws from term 64"),
    (Resign(proof_of(A, 64), B, "why"), f"resigns from term 64 in favour of {B}: why"),
    (Resign(proof_of(A, 64), None, "why"), "resigns from term 64: why"),
    (AskHandover(T64, "back"), "asks for a handover of term 64: back"),
    (AskState(Millis(7), peer_state()), "what is your role now?"),
    (StateReply(Millis(7), peer_state(drained=True)), "has the role PASSIVE, drained"),
    (OffersConfig(CONFIG), "the pool has list 3 of term 64"),
    (HoldsConfig(CONFIG.id), "has list 3 of term 64 on disk"),
    (ProposesLease(Millis(2500), "its file has changed"), "proposes a lease of 2.5 s"),
    (Goodbye("stop"), "goodbye: stop"),
    (Probe(T64, NOW), "are you there?"),
    (ProbeReply(NOW, T64), "here, leads term 64"),
    (ProbeReply(NOW, Term(0)), "here, does not lead"),
]
EFFECTS: list[tuple[Effect, str]] = [
    (Send(B, Withdraw(T64)), f"tells {B}: withdraws from term 64"),
    (SendDatagram(B, Probe(T64, NOW)), f"asks {B} by datagram: are you there?"),
    (Persist(Record(term=T64)), "writes term 64, promise to nobody"),
    (Start(T64, NOW), "starts the scheduler, term 64"),
    (Extend(T64, NOW), "extends term 64 to 5"),
    (EndLeadership(T64, kill=True, because="why"), "kills the scheduler, term 64: why"),
    (EndLeadership(T64, kill=False, because="why"), "stops the scheduler, term 64: why"),
    (ChangeTerm(T64, Term(128)), "its scheduler of term 64 goes on as term 128"),
    (Emit(Role.LEADER, T64, logged(Kind.RESIGNED, because="why")), "LEADER, term 64: why"),
    (
        Emit(Role.LEADER, T64, logged(Kind.RESIGNED, because="why"), Cause.SILENCE, Role.ELECTION),
        "LEADER (was ELECTION), term 64: why",
    ),
    (Answer(1, ok=True, text="done"), "answers yes: done"),
    (Answer(1, ok=False, text="not fit"), "answers no: not fit"),
    (Quit(0), "ends with 0"),
]


@pytest.mark.parametrize("message, said", MESSAGES, ids=lambda value: str(value)[:20])
def test_every_message_has_a_sentence(message: Message, said: str) -> None:
    assert words(message) == said


@pytest.mark.parametrize("effect, said", EFFECTS, ids=lambda value: str(value)[:20])
def test_every_effect_has_a_sentence(effect: Effect, said: str) -> None:
    assert line(effect) == said


class Recorder:
    """An effect handler that records the effects."""

    def __init__(self) -> None:
        self.done: list[Effect] = []

    def __getattr__(self, name: str) -> object:
        return self.done.append


def test_every_effect_reaches_the_handler_once_and_in_order() -> None:
    recorder = Recorder()
    effects = [effect for effect, _ in EFFECTS]
    carry_out(effects, recorder)  # type: ignore[arg-type]
    assert recorder.done == effects


@pytest.mark.parametrize(
    "change, named",
    [
        ({"pool": "other"}, "HAD_POOL is 'pool' here and 'other' there"),
        ({"members": (A, B)}, f"HAD_LIST is '{A} {B} {C}' here and '{A} {B}' there"),
        ({"witnesses": (C,)}, f"HAD_WITNESS_LIST is '' here and '{C}' there"),
        ({"arbitration": Arbitration.NONE}, "HAD_ARBITRATION is 'majority' here and 'none' there"),
        ({"controllee": "SCHEDD"}, "HAD_CONTROLLEE is 'NEGOTIATOR' here and 'SCHEDD' there"),
        ({}, ""),
    ],
)
def test_a_difference_between_members_names_the_variable_and_both_values(
    change: dict[str, object], named: str
) -> None:
    assert difference(IDENTITY, replace(IDENTITY, **change)) == named  # type: ignore[arg-type]


def test_the_guarantee_says_how_many_failures_the_pool_survives() -> None:
    assert "survives 1 failure " in promise_in_words(rules_of())
    assert "survives no failures" in promise_in_words(rules_of(members=(A, B)))
    assert "survives no failures now" in promise_in_words(rules_of(), 0)
    witnessed = rules_of(members=(A, B), witnesses=(C, D, Name("cm5:1")))
    assert "survives 1 failure " in promise_in_words(witnessed)  # Somebody must be left to lead.
    assert "each side may run a scheduler" in promise_in_words(
        rules_of(arbitration=Arbitration.NONE)
    )
    held = replace(rules_of(), hold=PAUSE)
    assert promise_in_words(held).endswith("keeps the scheduler, and survives no failures")


def test_the_warning_about_a_missing_pid_namespace_names_the_scheduler() -> None:
    assert unfenced(rules_of()).startswith(f"{rules_of().identity.controllee} has no PID")


def test_advice_leads_only_to_the_help_of_a_fault_that_exists() -> None:
    for advice in (damage_advice(), weak_fence("NEGOTIATOR", "no rights")):
        (name,) = re.findall(r"help (\w+)`", advice)
        assert name in set(FaultName)


def test_every_event_has_a_sentence() -> None:
    assert [happening(event) for event, _ in EVENTS] == [words for _, words in EVENTS]


def test_the_command_retry_is_called_retry() -> None:
    assert asked(Retry(1, "it is repaired")) == "retry"
