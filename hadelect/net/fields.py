"""Checks single fields of protobuf messages, and makes a message's codec from a table of fields.

`put` converts a value into protobuf. `take` checks protobuf and converts it back, or raises
ProtocolError. Both daemons use these limits and checks.
"""

import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from enum import Enum
from functools import partial
from typing import Any, Protocol, Self

from hadelect.core.vocabulary import MAX_TERM, Millis, Name, Term
from hadelect.system.old_output import without_output
from hadelect.system.text import printable

MAX_TEXT = 255  # Characters in a name, a pool's name or a version.
MAX_WORDS = 2000  # Characters in a free text, such as a reason.
MAX_NUMBER = int(MAX_TERM)  # The highest term, and the highest count of milliseconds.

HEX_256 = re.compile(r"[0-9a-f]{64}")


class ProtocolError(Exception):
    """A peer has sent invalid data."""


# --- Checks ---


def bounded(number: int, what: str, most: int) -> int:
    """Return `number`, or raise ProtocolError about the field `what` if it exceeds `most`."""
    if number > most:
        raise ProtocolError(f"{what}: {number} is more than {most}")
    return number


def term(number: int, what: str = "term") -> Term:
    return Term(bounded(number, what, MAX_NUMBER))


def millis(number: int, what: str) -> Millis:
    return Millis(bounded(number, what, MAX_NUMBER))


def digits(secret: str, what: str) -> str:
    """Return a secret or hash. Raises ProtocolError unless it is empty or matches HEX_256."""
    if secret and not HEX_256.fullmatch(secret):
        raise ProtocolError(f"{what}: 64 hexadecimal digits are needed")
    return secret


def text(value: str, what: str, least: int = 1) -> str:
    """Return a short string. Raises ProtocolError if it is too short, too long or unprintable."""
    if not least <= len(value) <= MAX_TEXT:
        raise ProtocolError(f"{what}: {len(value)} characters, {least} to {MAX_TEXT} are allowed")
    if not value.isprintable():
        raise ProtocolError(f"{what}: {value!r} has characters that cannot be printed")
    return value


def named(name: str, what: str) -> Name:
    return Name(text(name, what))


def words(value: str, what: str) -> str:
    """Return a free text from a peer, such as a reason, with unprintable characters escaped.

    The escapes keep a peer from forging log lines. Raises ProtocolError if the text is too long.
    """
    if len(value) > MAX_WORDS:
        raise ProtocolError(f"{what}: {len(value)} characters, at most {MAX_WORDS} are allowed")
    return printable(value)[:MAX_WORDS]


def reason(value: str, what: str) -> str:
    """Like `words`, but remove the scheduler's output, which a member of release 0.8.0 quotes."""
    return without_output(words(value, what))


def put_words(text: str) -> str:
    """Return free text in a form that protobuf and the receiver accept.

    Bytes of a file name that are not UTF-8 become escapes, because protobuf would refuse them.
    """
    return text.encode("utf-8", "backslashreplace").decode()[:MAX_WORDS]


# --- Tables ---


@dataclass(frozen=True)
class Codec[Value, Proto]:
    kind: type[Value]
    put: Callable[[Value], Proto]
    take: Callable[[Proto], Value]
    fields: tuple[str, ...] = ()  # The fields of `kind` that the table lists.


class Row(Protocol):
    """Says how the field `name` of a value travels in a protobuf message."""

    def write(self, value: Any, name: str) -> Mapping[str, Any]: ...
    def read(self, message: Any, name: str) -> Any: ...


def table[Value, Proto](
    kind: type[Value], proto: Callable[..., Proto], /, **rows: Row
) -> Codec[Value, Proto]:
    """Return the codec between `kind` and `proto`. Each keyword is a field of `kind`."""

    def put(value: Value) -> Proto:
        fields: dict[str, Any] = {}
        for name, row in rows.items():
            fields.update(row.write(getattr(value, name), name))
        return proto(**fields)

    def take(message: Proto) -> Value:
        return kind(**{name: row.read(message, name) for name, row in rows.items()})

    return Codec(kind, put, take, tuple(rows))


@dataclass(frozen=True)
class Field:
    """The usual row: the value travels in one protobuf field, and None leaves that field unset."""

    take: Callable[[Any, str], Any]  # Also gets the field's name for error messages.
    put: Callable[[Any], Any] = lambda value: value
    key: str = ""
    what: str = ""
    is_optional: bool = False
    is_required: bool = False

    def sent_as(self, key: str) -> Self:
        """Give the field another name in protobuf."""
        return replace(self, key=key)

    def called(self, what: str) -> Self:
        """Give the field another name in error messages."""
        return replace(self, what=what)

    def write(self, value: Any, name: str) -> Mapping[str, Any]:
        return {} if value is None else {self.key or name: self.put(value)}

    def read(self, message: Any, name: str) -> Any:
        key = self.key or name
        if self.is_optional and not message.HasField(key):
            return None
        if self.is_required and not message.HasField(key):
            raise ProtocolError(f"{key}: missing")
        return self.take(getattr(message, key), self.what or key)


def converted(take: Callable[[Any], Any], put: Callable[[Any], Any] = lambda value: value) -> Field:
    return Field(lambda value, _: take(value), put)


def nested(codec: Codec[Any, Any]) -> Field:
    return converted(codec.take, codec.put)


def optional(field: Field) -> Field:
    """Read an unset field as None."""
    return replace(field, is_optional=True)


def required(field: Field) -> Field:
    """Refuse a message in which the field is unset."""
    return replace(field, is_required=True)


def none_if_empty(field: Field) -> Field:
    """Read "" or 0 as None."""
    return replace(field, take=lambda value, what: field.take(value, what) if value else None)


def enum(
    kind: type[Enum], prefix: str, numbers: Iterable[tuple[str, int]], later: Enum | None = None
) -> Field:
    """Send `kind.X` as the value `<prefix>_X` of the protobuf enum that has these `numbers`.

    A number that only a later release knows is read as `later`, or is refused if `later` is None.
    An unset field is refused.
    """
    by_name = {f"{prefix}_{member.name}": member for member in kind}
    known = {number: by_name[name] for name, number in numbers if name in by_name}

    def take(number: int, what: str) -> Enum:
        member = known.get(number, later if number else None)
        if member is None:
            raise ProtocolError(f"{what}: {number} is not a value that this release knows")
        return member

    return Field(take, lambda member: f"{prefix}_{member.name}")


AS_IS = Field(lambda value, _: value)  # For a field in which every value is harmless.
NUMBER = Field(partial(bounded, most=MAX_NUMBER))
DIGITS = Field(digits)
TEXT = Field(text)
TEXT_OR_EMPTY = Field(partial(text, least=0))
TEXTS = Field(lambda values, what: tuple([text(value, what) for value in values]))
WORDS = Field(words, put_words)
REASON = Field(reason, put_words)
