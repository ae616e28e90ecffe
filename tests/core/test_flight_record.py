"""A replay of a flight record gives the same decisions, and detects a core that differs."""

import json
from typing import Any

import msgspec
import pytest
from hypothesis import given, settings

from hadelect.core.effects import Effect, Quit, Record
from hadelect.core.events import Event, Persisted, Received, SupervisorReady, Tick
from hadelect.core.frozen import replace
from hadelect.core.member import boot, step
from hadelect.core.record import (
    FORMAT,
    Beginning,
    Foreign,
    Head,
    NewerFormat,
    NewRules,
    RecordLine,
    Replay,
    Snapshot,
    Step,
    decode_line,
    digest,
    encode_line,
    stepped,
)
from hadelect.core.state import Decision, State
from hadelect.core.texts.sentences import happening
from hadelect.core.vocabulary import Millis, Role, Rules
from tests.core.member import A, B, C, Member, hash_of, leader_of, rules_of, say_alive
from tests.core.strategies import FOUND, RULES, STEPS, made_possible


class Tape:
    """The core of a member, with its flight record in memory."""

    def __init__(self, rules: Rules, found: Record | None) -> None:
        decision = boot(rules, found, same_boot=True, now=Millis(0))
        self.rules = rules
        self.state = decision.state
        begun = Beginning(rules, found, True, Millis(0), digest(decision.effects))
        self.lines: list[RecordLine] = [
            Head(FORMAT, "0.1.0", "2026-01-01T00:00:00.000Z", Millis(0)),
            begun,
        ]

    def feed(self, event: Event, now: int) -> tuple[Effect, ...]:
        decision = step(self.rules, self.state, event, Millis(now))
        self.state = decision.state
        self.lines.append(stepped(Millis(now), event, decision.effects))
        return decision.effects

    def written(self) -> list[RecordLine]:
        """Return the lines after encoding and decoding."""
        return [decode_line(encode_line(line)) for line in self.lines]


def differences(lines: list[RecordLine], player: Replay | None = None) -> list[str]:
    player = player or Replay()
    return [played.difference for line in lines if (played := player.play(line)).difference]


@pytest.mark.ci
@settings(max_examples=30, deadline=None)
@given(rules=RULES, found=FOUND, steps=STEPS)
def test_any_sequence_of_events_comes_back_and_decides_the_same(
    rules: Rules, found: Record | None, steps: list[tuple[Event, int]]
) -> None:
    tape = Tape(rules, found)
    now = 0
    for event, wait in [(SupervisorReady(hash_of("x")), 4000), *steps]:
        now += wait
        tape.feed(Tick(Millis(now)), now)
        tape.feed(made_possible(event, tape.state), now)
    tape.lines.append(Snapshot(rules, tape.state, continues=True))
    written = tape.written()
    assert written == tape.lines
    assert all(happening(line.event) for line in written if isinstance(line, Step))
    assert differences(written) == []


def recorded() -> Tape:
    """Return the record of a cold start in a pool of one."""
    tape = Tape(rules_of(members=(A,)), Record(clean=True))
    tape.feed(Persisted(1), 1)
    tape.feed(SupervisorReady(hash_of("x")), 1)
    tape.feed(Tick(Millis(2)), 2)
    tape.feed(Persisted(tape.state.record.serial), 3)
    assert tape.state.leading is not None
    return tape


def test_a_core_that_omits_an_effect_is_reported_with_both_decisions() -> None:
    tape = recorded()

    def mutated(rules: Rules, state: State, event: Event, now: Millis) -> Decision:
        decision = step(rules, state, event, now)
        return Decision(decision.state, decision.effects[:-1])

    found = differences(tape.written(), Replay(mutated))
    assert found
    assert "recorded: Emit" in found[0]
    assert "now: nothing" in found[0]


def test_a_core_that_adds_an_effect_is_reported() -> None:
    def eager(rules: Rules, state: State, event: Event, now: Millis) -> Decision:
        decided = step(rules, state, event, now)
        return Decision(decided.state, (*decided.effects, Quit(0)))

    found = differences(recorded().written(), Replay(eager))
    assert found[0] == "recorded: nothing; now: Quit"


def test_a_different_boot_is_reported() -> None:
    tape = recorded()
    begun = tape.lines[1]
    assert isinstance(begun, Beginning)
    tape.lines[1] = replace(begun, digest="0")
    assert differences(tape.lines)[0] == "the member's start differs from the record"


def test_a_step_that_never_returned_is_no_difference() -> None:
    """A crash of the core leaves the event in the record, without a decision."""
    tape = recorded()
    tape.lines.append(stepped(Millis(9), Persisted(1), None))
    assert differences(tape.written()) == []


def test_a_snapshot_must_equal_the_replayed_state_unless_a_gap_precedes_it() -> None:
    tape = recorded()
    other = replace(tape.state, relapses=7, objected=not tape.state.objected)
    said = differences([*tape.lines, Snapshot(tape.rules, other, continues=True)])
    assert said == ["the state that was recorded differs in objected, relapses"]
    assert differences([*tape.lines, Snapshot(tape.rules, tape.state, continues=True)]) == []
    after_a_gap = Snapshot(tape.rules, other, continues=False)
    assert differences([*tape.lines, after_a_gap]) == []
    assert differences([Snapshot(tape.rules, tape.state, continues=True)]) == []


def test_a_replay_uses_the_reloaded_rules() -> None:
    tape = recorded()
    slower = replace(tape.rules, lease_ms=Millis(60_000))
    tape.lines.append(NewRules(slower))
    tape.rules = slower
    due = tape.state.leading.alive_due if tape.state.leading else Millis(0)
    tape.feed(Tick(due), due)
    assert differences(tape.written()) == []
    del tape.lines[-2]
    assert differences(tape.written()) != []


@pytest.mark.parametrize(
    ("lines", "says"),
    [
        (
            [Head(9, "9", "", Millis(0))],
            f"format 9, but this release reads only up to format {FORMAT}",
        ),
        ([Step(Millis(1), Persisted(1), "", "", ())], "the beginning of the file is missing"),
        ([NewRules(rules_of())], "the beginning of the file is missing"),
    ],
)
def test_a_record_that_cannot_be_replayed_says_why(lines: list[RecordLine], says: str) -> None:
    with pytest.raises(ValueError, match=says):
        differences(lines)


def another_release(lines: list[RecordLine]) -> list[RecordLine]:
    head = lines[0]
    assert isinstance(head, Head)
    return [replace(head, software="another"), *lines[1:]]


def test_another_releases_file_is_shown_as_recorded_from_its_first_difference_on() -> None:
    tape = recorded()
    lines = another_release(tape.written())
    assert isinstance(lines[3], Step)
    lines[3] = replace(lines[3], digest="f00d")
    snapshot = Snapshot(tape.rules, tape.state, continues=True)
    player = Replay(software="0.1.0")
    played = [player.play(line) for line in (*lines, NewRules(tape.rules), snapshot)]
    assert [one.as_recorded for one in played] == [False] * 3 + [True] * (len(played) - 3)
    assert [bool(one.difference) for one in played].count(True) == 1
    assert all(not one.effects for one in played[3:])
    assert [one.now for one in played[-3:]] == [Millis(3)] * 3
    again = [player.play(line) for line in (tape.lines[0], snapshot)]
    assert not any(one.as_recorded or one.difference for one in again)


def test_an_older_format_is_treated_as_another_release() -> None:
    tape = recorded()
    head = tape.lines[0]
    assert isinstance(head, Head)
    player = Replay()
    assert not player.play(replace(head, format=FORMAT - 1)).difference
    assert player.play(Foreign("a value")).as_recorded


def test_an_exception_in_the_replay_of_another_release_is_reported_once() -> None:
    def lawful(rules: Rules, state: State, event: Event, now: Millis) -> Decision:
        raise AssertionError

    lines = another_release(recorded().written())
    player = Replay(lawful, "0.1.0")
    assert [player.play(line).difference for line in lines[:4]] == ["", "", "AssertionError", ""]


def with_unknown_field(line: RecordLine, name: str) -> str:
    """Return the encoded line, with an unknown field added under the key `name`."""
    plain = json.loads(encode_line(line))
    plain[name]["more"] = 1
    return json.dumps(plain)


def test_an_unknown_field_is_tolerated_only_in_the_file_of_another_release() -> None:
    tape = recorded()
    texts = [encode_line(another_release(tape.lines)[0])]
    texts += [
        with_unknown_field(line, "rules" if n == 0 else "event")
        for n, line in enumerate(tape.lines[1:])
    ]
    lines = [decode_line(text) for text in texts]
    assert [type(line) for line in lines] == [Head] + [Foreign] * (len(texts) - 1)
    player = Replay(software="0.1.0")
    played = [player.play(line) for line in lines]
    assert "more" in played[1].difference
    assert [getattr(one.line, "said", ()) for one in played[2:]] == [
        line.said for line in tape.lines[2:] if isinstance(line, Step)
    ]
    with pytest.raises(ValueError, match="more"):
        differences([tape.lines[0], lines[1]])  # type: ignore[list-item]


def test_a_newer_format_says_the_remedy() -> None:
    with pytest.raises(NewerFormat, match="install the release that wrote it"):
        decode_line(json.dumps({"is": "Head", "format": FORMAT + 1, "software": "9", "more": 1}))


@pytest.mark.parametrize(
    "text",
    ['{"is":"Head","format":2}', '{"is":"Step","now":1,"event":{"is":"X"},"said":[1]}', "[]"],
)
def test_a_line_that_no_release_writes_is_an_error(text: str) -> None:
    with pytest.raises(msgspec.ValidationError):
        decode_line(text)


def test_the_state_of_each_role_survives_encoding_and_decoding() -> None:
    follower = Member(rules_of(B))
    follower.hear(A, say_alive(A, 64))
    candidate = Member(rules_of(C))
    candidate.wait_for_role(Role.ELECTION)
    for member in (leader_of(rules_of(), B, C), follower, candidate):
        line = Snapshot(member.rules, member.state, continues=True)
        assert decode_line(encode_line(line)) == line


def test_a_line_is_json_with_the_names_of_the_fields() -> None:
    event = Received(A, say_alive(A, 64))
    line: Any = encode_line(stepped(Millis(5), event, ()))
    assert line.startswith('{"is":"Step","now":5,"event":{"is":"Received","sender":"cm1:51450"')
