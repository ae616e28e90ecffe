"""The flight record: the events that a member's core received, in order, and its decisions.

1. Only `encode_line` and `decode_line` know the format of a line.
2. A decision is stored as a digest of its effects. So a replay through the same core agrees line
   by line, or names the line where it does not.
3. Each file can be replayed alone. After its Head comes a Beginning (a start) or a Snapshot.
4. The record of another release is replayed as long as our core makes the same decisions. From
   the first difference on, it is shown as recorded, because our core cannot judge another core.
"""

import json
from collections.abc import Callable
from typing import Any, assert_never

import msgspec
from xxhash import xxh3_64_hexdigest

from hadelect.core import member
from hadelect.core.effects import Effect, Emit, Record
from hadelect.core.events import Event
from hadelect.core.frozen import frozen_struct, names_of, replace
from hadelect.core.state import Decision, State
from hadelect.core.texts import pool_name
from hadelect.core.texts.sentences import change
from hadelect.core.vocabulary import Millis, Rules, public_name

# The version of Head, and of the keys that people read in other lines: `is`, `now`, `does`, `said`
# and the event's kind. Raise the number when one of these changes. All other keys may differ
# between releases. If a release cannot decode a line, it shows only the keys above (Foreign).
FORMAT = 3


@frozen_struct
class Head:
    """The first line of each file. It names the writer's release."""

    format: int
    software: str
    # The same instant on the wall clock and on the member's own clock.
    wall: str
    now: Millis


@frozen_struct
class Beginning:
    """The line for a member's start, with the arguments of `boot`."""

    rules: Rules
    found: Record | None
    same_boot: bool
    now: Millis
    digest: str  # The digest of the effects that `boot` returned.
    pool_name: str = ""  # A replay needs the name, because the texts in the effects contain it.


@frozen_struct
class Snapshot:
    """The member's whole state, so that a file that begins in mid-run can be replayed alone."""

    rules: Rules
    state: State
    continues: bool  # No event is missing between the previous file and this one.
    pool_name: str = ""  # As in Beginning.


@frozen_struct
class NewRules:
    """The line for a reload. Later lines use these rules."""

    rules: Rules


@frozen_struct
class Step:
    """The line for one event and the core's decision about it."""

    now: Millis
    event: Event
    # Empty if there were no effects, and None if the core never returned from the step.
    digest: str | None
    # For people: the kinds of the effects, and the logged texts.
    does: str
    said: tuple[str, ...]


@frozen_struct
class Foreign:
    """What can still be shown of a line that this release cannot decode."""

    unknown: str  # The decoder's error, which names the unknown value.
    # The time and the kind of the event. They are None and "" if the line is not a Step.
    now: Millis | None = None
    event: str = ""
    does: str = ""
    said: tuple[str, ...] = ()


RecordLine = Head | Beginning | Snapshot | NewRules | Step


class NewerFormat(ValueError):
    """The flight record's format is too new for this release."""


def encode_line(line: RecordLine) -> str:
    return _as_json(line)


def _as_json(value: object) -> str:
    """Msgspec's own encoder would refuse the surrogates of a file name that is not UTF-8."""
    return json.dumps(msgspec.to_builtins(value), separators=(",", ":"))


def decode_line(text: str) -> RecordLine | Foreign:
    """Parse one line of a flight record. Return a Foreign if it has values of another release.

    Raise NewerFormat if the file's format is too new, and another ValueError if no release writes
    such a line.
    """
    plain = json.loads(text)
    match plain:
        case {"is": "Head", "format": int(found), "software": str(software)} if found > FORMAT:
            raise NewerFormat(
                f"was written by a newer hadelect ({software[:100]}, format {found}):"
                " install the release that wrote it"
            )
    try:
        line: RecordLine = msgspec.convert(plain, RecordLine)
    except msgspec.ValidationError as error:
        return _foreign(plain, error)
    return line


def _foreign(plain: Any, error: msgspec.ValidationError) -> Foreign:
    """Return the readable parts of a rejected line. Raise `error` if no release writes it."""
    match plain:
        case {"is": "Beginning" | "Snapshot" | "NewRules"}:
            return Foreign(str(error))
        case {
            "is": "Step",
            "now": int(now),
            "event": {"is": str(event)},
            "does": str(does),
            "said": [*said],
        } if all(isinstance(words, str) for words in said):
            return Foreign(str(error), Millis(now), event, does, tuple(said))
    raise error


def stepped(now: Millis, event: Event, effects: tuple[Effect, ...] | None) -> Step:
    """Return the line for a step. `effects` is None if the core never returned from the step."""
    if effects is None:
        return Step(now, event, None, "", ())
    lines = tuple(change(effect) for effect in effects if isinstance(effect, Emit))
    does = " ".join(public_name(type(effect)) for effect in effects)
    return Step(now, event, digest(effects), does, lines)


def digest(effects: tuple[Effect, ...]) -> str:
    """Return a short digest of the effects and their order, or "" if there are no effects."""
    return xxh3_64_hexdigest(_as_json(effects).encode()) if effects else ""


@frozen_struct
class Played:
    """The result of replaying one line through our core."""

    line: RecordLine | Foreign
    now: Millis
    effects: tuple[Effect, ...] = ()
    difference: str = ""  # How our core's decision differs from the recorded one, or "".
    as_recorded: bool = False  # Our core has not decided, so the line is shown as it was recorded.


class Replay:
    """Feeds one member's flight record to the core, and compares the decisions.

    As a side effect, this process takes the pool name of the record, because the logged texts
    contain that name.
    """

    def __init__(
        self, core_step: Callable[..., Decision] = member.step, software: str | None = None
    ) -> None:
        """`software` names our own release. If it is None, the writer's release is not checked."""
        self._step = core_step
        self._software = software
        self._is_ours = True  # Our own software wrote the present file.
        self._as_recorded = False
        self._now = Millis(0)
        self._rules: Rules | None = None
        self._state: State | None = None

    def play(self, line: RecordLine | Foreign) -> Played:
        """Replay the next line. Raise ValueError if the line cannot follow the lines before it."""
        if self._is_ours or isinstance(line, Head):
            return self._decide(line)
        if self._as_recorded:
            return self._show(line)
        try:
            played = self._decide(line)
        # Our core may fail on the state of another release.
        except (ValueError, AssertionError, LookupError) as error:
            played = Played(line, self._now, difference=str(error) or type(error).__name__)
        if played.difference:
            self._as_recorded = True
            return replace(self._show(line), difference=played.difference)
        return played

    def _open(self, head: Head) -> Played:
        """Begin to replay the next file. Raise ValueError if the file's format is too new."""
        # A decision that differs is an error only in a file of our own release. If we could not
        # replay the previous file to its end, its rules and state are of no use.
        if head.format > FORMAT:
            raise ValueError(
                f"the file has format {head.format}, but this release reads only up to format"
                f" {FORMAT}"
            )
        self._is_ours = head.format == FORMAT and self._software in {None, head.software}
        if self._as_recorded:
            self._as_recorded, self._rules, self._state = False, None, None
        self._now = head.now
        return Played(head, head.now)

    def _show(self, line: RecordLine | Foreign) -> Played:
        if isinstance(line, Beginning | Step | Foreign) and line.now is not None:
            self._now = line.now
        return Played(line, self._now, as_recorded=True)

    def _decide(self, line: RecordLine | Foreign) -> Played:
        match line:
            case Foreign():
                raise ValueError(line.unknown)
            case Head():
                return self._open(line)
            case Beginning():
                return self._begin(line)
            case Snapshot():
                return self._snapshot(line)
            case NewRules(rules):
                _, state = self._known()
                self._rules = rules
                return Played(line, state.now)
            case Step():
                return self._play_step(line)
        assert_never(line)

    def _known(self) -> tuple[Rules, State]:
        if self._rules is None or self._state is None:
            raise ValueError("an event before any state: the beginning of the file is missing")
        return self._rules, self._state

    def _begin(self, line: Beginning) -> Played:
        pool_name.choose(line.pool_name)
        decision = member.boot(line.rules, line.found, line.same_boot, line.now)
        self._rules, self._state = line.rules, decision.state
        differs = digest(decision.effects) != line.digest
        words = "the member's start differs from the record" if differs else ""
        return Played(line, line.now, decision.effects, words)

    def _snapshot(self, line: Snapshot) -> Played:
        """Take over the recorded state. Report fields that differ, unless events are missing."""
        pool_name.choose(line.pool_name)
        before = self._state
        self._rules, self._state = line.rules, line.state
        if before is None or before == line.state or not line.continues:
            return Played(line, line.state.now)
        names = [n for n in names_of(line.state) if getattr(before, n) != getattr(line.state, n)]
        words = f"the state that was recorded differs in {', '.join(names)}"
        return Played(line, line.state.now, (), words)

    def _play_step(self, line: Step) -> Played:
        rules, state = self._known()
        decision = self._step(rules, state, line.event, line.now)
        self._state = decision.state
        difference = ""
        if line.digest is not None and digest(decision.effects) != line.digest:
            today = stepped(line.now, line.event, decision.effects)
            difference = f"recorded: {decision_in_words(line)}; now: {decision_in_words(today)}"
        return Played(line, line.now, decision.effects, difference)


def decision_in_words(line: Step) -> str:
    text = "".join(f" «{words}»" for words in line.said)
    return f"{line.does or 'nothing'}{text}"
