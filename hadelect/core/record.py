"""The flight record of a member, and the codec that writes the core's values as JSON."""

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
from hadelect.core.state import Decision, State
from hadelect.core.texts import pool_name
from hadelect.core.texts.sentences import change
from hadelect.core.vocabulary import Millis, Rules, public_name

# --- The codec: every frozen dataclass of the core as JSON, and back ---
#
# 1. Complete: every field is written; what is read back is equal.
# 2. Strict: a missing, unknown or ill-typed field is an error that names its place.
# 3. Generic: the types are enough; a new message or event needs no code here.
#
# If a type can be one of several dataclasses, {"is": NAME, ...} names the right one.

Plain = None | bool | int | str | list["Plain"] | dict[str, "Plain"]
IS = "is"


class NotPlain(ValueError):
    """The JSON value does not fit the type that was asked for."""


@frozen_struct
class Codec:
    encode: Callable[[Any], Any]
    decode: Callable[[Any, str], Any]  # (JSON value, its place)


def encode(kind: Any, value: Any) -> Any:
    """Convert `value` to JSON types. `kind` is a type or a union; TypeError if it has no codec."""
    return codec_of(kind).encode(value)


def decode(kind: Any, plain: Any) -> Any:
    """The reverse of `encode`. Raises NotPlain."""
    return codec_of(kind).decode(plain, "")


@cache
def codec_of(kind: Any) -> Codec:
    kind = getattr(kind, "__supertype__", kind)  # NewType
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
            raise NotPlain(f"{where or 'it'} is {plain!r}, no {kind.__name__}")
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
            raise NotPlain(f"{where or 'it'} is {plain!r}, no list of {len(each)}")
        codecs = each * len(plain) if many else each
        return tuple(
            codec.decode(one, f"{where}[{place}]")
            for place, (codec, one) in enumerate(zip(codecs, plain, strict=True))
        )

    return Codec(write, read)


def structured(kind: type) -> Codec:
    hints = typing.get_type_hints(kind)
    names = stored_names(kind)
    codecs = [(key, name, codec_of(hints[name])) for key, name in names.items()]
    writers = [(key, name, codec.encode) for key, name, codec in codecs]

    def write(value: Any) -> Any:
        return {key: writer(getattr(value, name)) for key, name, writer in writers}

    def read(plain: Any, where: str) -> Any:
        if not isinstance(plain, Mapping):
            raise NotPlain(f"{where or 'it'} is {plain!r}, no {kind.__name__}")
        if odd := set(plain) ^ set(names):
            what = ", ".join(sorted(map(str, odd)))
            raise NotPlain(f"{where or kind.__name__}: missing or unknown here: {what}")
        return kind(*[one.decode(plain[key], f"{where}.{key}") for key, _, one in codecs])

    return Codec(write, read)


def union(arguments: tuple[Any, ...]) -> Codec:
    """The codec for one of several dataclasses, or for a value or None."""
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
# 1. Every line is a value; only `encode_line` and `decode_line` know its format.
# 2. A decision is kept as a digest of its effects. So a replay through the same core agrees
#    line by line, or names the line where it does not.
# 3. Each file can be replayed alone: it begins with a Beginning (a start) or a Snapshot.
# 4. The record of another release is replayed as long as our core decides the same. From then
#    on it is shown as recorded: our core cannot judge the decisions of another one.

# The version of Head, and of what people read in other lines: `is`, `now`, `does`, `said` and the
# event's kind. Raise it when one of these changes. All other values depend on the software that
# Head names; a core with other values shows the texts instead (Foreign).
FORMAT = 2


@frozen_struct
class Head:
    """First in every file: the software that wrote it, and both clocks at one instant."""

    format: int
    software: str
    wall: str
    now: Millis


@frozen_struct
class Beginning:
    """A member starts: the arguments of `boot`."""

    rules: Rules
    found: Record | None
    same_boot: bool
    now: Millis
    digest: str
    pool_name: str = ""  # The texts of the effects contain it.


@frozen_struct
class Snapshot:
    """The file begins while the member runs: all that the member knew."""

    rules: Rules
    state: State
    continues: bool  # Nothing is missing between the previous file and this one.
    pool_name: str = ""  # This is the same as in Beginning.


@frozen_struct
class NewRules:
    """A reload: later lines are decided by these rules."""

    rules: Rules


@frozen_struct
class Step:
    """One event. `digest`: "" = there was nothing to do, None = the step never returned."""

    now: Millis
    event: Event
    digest: str | None
    does: str  # The kinds of the effects, for people.
    said: tuple[str, ...]  # The texts for people.


@frozen_struct
class Foreign:
    """A line with values that our core does not know, as far as people can read it."""

    unknown: str  # The error that names the unknown value.
    now: Millis | None = None  # None = the line has none.
    event: str = ""  # The event's kind; "" = the line is no Step.
    does: str = ""
    said: tuple[str, ...] = ()


RecordLine = Head | Beginning | Snapshot | NewRules | Step


class NewerFormat(ValueError):
    """The file was written by a newer release, in a format that we cannot read."""


def encode_line(line: RecordLine) -> str:
    return json.dumps(codec_of(RecordLine).encode(line), separators=(",", ":"), ensure_ascii=False)


def decode_line(text: str) -> RecordLine | Foreign:
    """Raises NotPlain (a ValueError), NewerFormat, or ValueError if the text is not JSON."""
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
    """Raises the error if no release writes such a line."""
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
    if effects is None:
        return Step(now, event, None, "", ())
    lines = tuple(change(effect) for effect in effects if isinstance(effect, Emit))
    does = " ".join(public_name(type(effect)) for effect in effects)
    return Step(now, event, digest(effects), does, lines)


def digest(effects: tuple[Effect, ...]) -> str:
    """A digest of all effects, in order."""
    if not effects:
        return ""
    encode = codec_of(Effect).encode
    plain = [encode(effect) for effect in effects]
    text = json.dumps(plain, separators=(",", ":"))
    return short_digest(text.encode())


@frozen_struct
class Played:
    """A replayed line: today's decision, and how it differs from the record ("" = it does not)."""

    line: RecordLine | Foreign
    now: Millis
    effects: tuple[Effect, ...] = ()
    difference: str = ""
    as_recorded: bool = False  # Our core decided nothing: the line itself is shown.


class Replay:
    """Feeds one member's lines to the core, in order. This process takes the name of its pool."""

    def __init__(
        self, core_step: Callable[..., Decision] = member.step, software: str | None = None
    ) -> None:
        """`software`: our own. A difference in a record of other software is no error.
        None: every record counts as ours.
        """
        self._step = core_step
        self._software = software
        self._is_ours = True  # Our software wrote the present file.
        self._as_recorded = False
        self._now = Millis(0)
        self._rules: Rules | None = None
        self._state: State | None = None

    def play(self, line: RecordLine | Foreign) -> Played:
        """Replay a line. Raises ValueError if it cannot follow the lines before."""
        if self._is_ours or isinstance(line, Head):
            return self._decide(line)
        if self._as_recorded:
            return self._show(line)
        try:
            played = self._decide(line)
        except (ValueError, AssertionError, LookupError) as error:  # The state is another core's.
            played = Played(line, self._now, difference=str(error) or type(error).__name__)
        if played.difference:
            self._as_recorded = True
            return replace(self._show(line), difference=played.difference)
        return played

    def _open(self, head: Head) -> Played:
        """Each file can be replayed alone: nothing is carried over from another release's file."""
        if head.format > FORMAT:
            raise ValueError(f"format {head.format} is not {FORMAT}: another version's")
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
        words = "the member would begin otherwise" if differs else ""
        return Played(line, line.now, decision.effects, words)

    def _snapshot(self, line: Snapshot) -> Played:
        """Also check that the previous file leads to this state, if it should."""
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
    """The decision in words, as far as the record keeps it."""
    text = "".join(f" «{words}»" for words in line.said)
    return f"{line.does or 'nothing'}{text}"
