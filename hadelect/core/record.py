"""The flight record: a member's events and decisions, written for replay.

It also has the codec that converts the core's values to JSON and back.
"""

import json
import types
import typing
from collections.abc import Callable, Mapping
from enum import Enum
from functools import cache
from typing import Any, assert_never

from hadelect.core import member
from hadelect.core.blake2 import short_digest
from hadelect.core.effects import Effect, Emit, Record
from hadelect.core.events import Event
from hadelect.core.frozen import frozen_struct, is_frozen, names_of, replace, stored_names
from hadelect.core.messages import PeerState, ServiceReport
from hadelect.core.replication.versions import Replica
from hadelect.core.reported_fault import ReportedFault, from_lists, labels_of, texts_of
from hadelect.core.state import Decision, Fitness, State
from hadelect.core.texts import pool_name
from hadelect.core.texts.sentences import change
from hadelect.core.vocabulary import Millis, Rules, public_name

# --- The codec: every frozen struct of the core as JSON, and back ---
#
# 1. Every field is written, and the value that is read back is equal to the original.
# 2. A missing, unknown or ill-typed field is an error. The message gives the path of the field.
# 3. The codec works from the type annotations, so a new message or event needs no code here.
#
# If a value can be one of several structs, {"is": NAME, ...} names the right one.

type Plain = bool | int | str | list[Plain] | dict[str, Plain] | None
IS = "is"


class NotPlain(ValueError):
    """A JSON value does not fit the type that was asked for."""


@frozen_struct
class Codec:
    encode: Callable[[Any], Any]
    decode: Callable[[Any, str], Any]  # Takes the JSON value, and its path for error messages.


def encode(kind: Any, value: Any) -> Any:
    """Convert a value of the type `kind` to JSON types. Raise TypeError if there is no codec."""
    return codec_of(kind).encode(value)


def decode(kind: Any, plain: Any) -> Any:
    """Convert a JSON value to the type `kind`. Raise NotPlain if the value does not fit."""
    return codec_of(kind).decode(plain, "")


@cache
def codec_of(kind: Any) -> Codec:
    """Return the JSON codec for the type `kind`. Raise TypeError if there is none."""
    kind = getattr(kind, "__supertype__", kind)  # A NewType is encoded like its base type.
    if kind in (bool, int, str, type(None)):
        return scalar(kind)
    if isinstance(kind, type) and issubclass(kind, Enum):
        return enumerated(kind)
    if isinstance(kind, type) and is_frozen(kind):
        return structured(kind)
    arguments = typing.get_args(kind)
    if typing.get_origin(kind) is tuple:
        return sequence(arguments)
    if kind == int | str:
        return Codec(lambda value: value, number_or_text)
    if isinstance(kind, types.UnionType) or typing.get_origin(kind) is typing.Union:
        return union(arguments)
    raise TypeError(f"no codec for {kind}")


def scalar(kind: type) -> Codec:
    def read(plain: Any, where: str) -> Any:
        if type(plain) is not kind:
            raise NotPlain(f"{where or 'it'} is {plain!r}, not {kind.__name__}")
        return plain

    return Codec(lambda value: value, read)


def number_or_text(plain: Any, where: str) -> Any:
    return codec_of(str if isinstance(plain, str) else int).decode(plain, where)


def enumerated(kind: type[Enum]) -> Codec:
    members = {member.value: member for member in kind}

    def read(plain: Any, where: str) -> Any:
        if not isinstance(plain, str) or plain not in members:
            raise NotPlain(f"{where or 'it'} is {plain!r}, not {kind.__name__}")
        return members[plain]

    return Codec(lambda value: value.value, read)


def sequence(arguments: tuple[Any, ...]) -> Codec:
    many = len(arguments) == 2 and arguments[1] is Ellipsis
    each = [codec_of(argument) for argument in arguments if argument is not Ellipsis]

    def write(value: Any) -> Any:
        if many:
            item = each[0].encode
            return [item(one) for one in value]
        return [codec.encode(one) for codec, one in zip(each, value, strict=True)]

    def read(plain: Any, where: str) -> Any:
        if not isinstance(plain, list) or not (many or len(plain) == len(each)):
            raise NotPlain(f"{where or 'it'} is {plain!r}, not a list of {len(each)}")
        codecs = each * len(plain) if many else each
        return tuple(
            codec.decode(one, f"{where}[{place}]")
            for place, (codec, one) in enumerate(zip(codecs, plain, strict=True))
        )

    return Codec(write, read)


# A field with faults is stored under two keys: one for the texts, and one for the names.
FAULT_KEYS: dict[tuple[type, str], tuple[str, str]] = {
    (Fitness, "unready"): ("unready", "unready_name"),
    (PeerState, "unfit"): ("unfit_because", "unfit_name"),
    (PeerState, "unready"): ("unready_because", "unready_name"),
    (PeerState, "faults"): ("faults", "fault_names"),
    (Replica, "problem"): ("problem", "problem_name"),
    (Replica, "warnings"): ("warnings", "warning_names"),
    (ServiceReport, "faults"): ("faults", "fault_names"),
    (ServiceReport, "warnings"): ("warnings", "warning_names"),
}
# The names stand before this key, or else at the end. A `digest` depends on the order of the keys.
NAMES_BEFORE: dict[type, str] = {Replica: "needs_consent", ServiceReport: "final_state"}


def stored_keys(kind: type) -> list[tuple[str, str, Codec]]:
    """Return the keys of a struct in their stored order, each with its field and its codec."""
    hints, order = typing.get_type_hints(kind), stored_names(kind)
    keys, name_keys = [], []
    for key, field in order.items():
        if (kind, field) in FAULT_KEYS:
            text_key, name_key = FAULT_KEYS[kind, field]
            text_codec, name_codec = fault_codecs(hints[field])
            keys.append((text_key, field, text_codec))
            name_keys.append((name_key, field, name_codec))
        else:
            keys.append((key, field, codec_of(hints[field])))
    place = list(order).index(NAMES_BEFORE[kind]) if kind in NAMES_BEFORE else len(keys)
    return keys[:place] + name_keys + keys[place:]


def fault_codecs(kind: Any) -> tuple[Codec, Codec]:
    """Return the codecs for the texts and for the names of one fault, or of a tuple of faults."""
    if kind is ReportedFault:
        read = codec_of(str).decode
        return Codec(lambda fault: fault.text, read), Codec(lambda fault: str(fault.name), read)
    read = codec_of(tuple[str, ...]).decode
    return Codec(texts_of, read), Codec(labels_of, read)


def with_names(texts: Any, names: Any) -> Any:
    return ReportedFault(names, texts) if isinstance(texts, str) else from_lists(texts, names)


def structured(kind: type) -> Codec:
    codecs = stored_keys(kind)
    keys = {key for key, _, _ in codecs}
    writers = [(key, field, codec.encode) for key, field, codec in codecs]

    def write(value: Any) -> Any:
        return {key: writer(getattr(value, field)) for key, field, writer in writers}

    def read(plain: Any, where: str) -> Any:
        if not isinstance(plain, Mapping):
            raise NotPlain(f"{where or 'it'} is {plain!r}, not {kind.__name__}")
        if odd := set(plain) ^ keys:
            what = ", ".join(sorted(map(str, odd)))
            raise NotPlain(f"{where or kind.__name__}: missing or unknown here: {what}")
        fields: dict[str, Any] = {}
        for key, field, codec in codecs:
            value = codec.decode(plain[key], f"{where}.{key}")
            fields[field] = with_names(fields[field], value) if field in fields else value
        return kind(**fields)

    return Codec(write, read)


def union(arguments: tuple[Any, ...]) -> Codec:
    """Raise TypeError unless the union consists of frozen structs, or of one type and None."""
    structures: dict[str, Any] = {public_name(k): k for k in arguments if is_frozen(k)}
    others = [kind for kind in arguments if not is_frozen(kind)]
    optional = type(None) in others
    others = [kind for kind in others if kind is not type(None)]
    if structures and not others:
        named = tagged(structures)
    elif len(others) == 1 and not structures:
        named = codec_of(others[0])
    else:
        raise TypeError(f"no codec for one of {arguments}")
    if not optional:
        return named

    def read(plain: Any, where: str) -> Any:
        return None if plain is None else named.decode(plain, where)

    return Codec(lambda value: None if value is None else named.encode(value), read)


def tagged(structures: dict[str, Any]) -> Codec:
    """Return a codec that names the struct's class in the object: {"is": "Tick", "due": 500}."""
    codecs = {name: codec_of(kind) for name, kind in structures.items()}

    def write(value: Any) -> Any:
        name = public_name(type(value))
        return {IS: name, **codecs[name].encode(value)}

    def read(plain: Any, where: str) -> Any:
        name = plain.get(IS) if isinstance(plain, Mapping) else None
        if not isinstance(name, str) or name not in codecs:
            raise NotPlain(f"{where or 'it'} is {name!r}, none of {', '.join(codecs)}")
        rest = {key: value for key, value in plain.items() if key != IS}
        return codecs[name].decode(rest, where)

    return Codec(write, read)


# --- The flight record: the events that a member's core received, in order, and its decisions ---
#
# 1. Only `encode_line` and `decode_line` know the format of a line.
# 2. A decision is stored as a digest of its effects. So a replay through the same core agrees line
#    by line, or names the line where it does not.
# 3. Each file can be replayed alone. After its Head comes a Beginning (a start) or a Snapshot.
# 4. The record of another release is replayed as long as our core makes the same decisions. From
#    the first difference on, it is shown as recorded, because our core cannot judge another core.

# The version of Head, and of the keys that people read in other lines: `is`, `now`, `does`, `said`
# and the event's kind. Raise the number when one of these changes. All other keys may differ
# between releases. If a release cannot decode a line, it shows only the keys above (Foreign).
FORMAT = 2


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
    return json.dumps(codec_of(RecordLine).encode(line), separators=(",", ":"), ensure_ascii=False)


def decode_line(text: str) -> RecordLine | Foreign:
    """Parse one line of a flight record. Return a Foreign if it has values of another release.

    Raise NewerFormat if the file's format is too new, NotPlain if no release writes such a line,
    and another ValueError if the text is not JSON.
    """
    plain = json.loads(text)
    match plain:
        case {"is": "Head", "format": int(found), "software": str(software)} if found > FORMAT:
            raise NewerFormat(
                f"was written by a newer hadelect ({software[:100]}, format {found}):"
                " install the release that wrote it"
            )
    try:
        line: RecordLine = decode(RecordLine, plain)
    except NotPlain as error:
        return _foreign(plain, error)
    return line


def _foreign(plain: Any, error: NotPlain) -> Foreign:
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
    if not effects:
        return ""
    encode = codec_of(Effect).encode
    plain = [encode(effect) for effect in effects]
    text = json.dumps(plain, separators=(",", ":"))
    return short_digest(text.encode())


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
