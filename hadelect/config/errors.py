"""Errors and warnings about a configuration, written so that an administrator can correct it.

A finding is one line: the place, what is written there, what is allowed, and the remedy.
"""

from collections.abc import Iterable
from typing import Self

from hadelect.core.frozen import frozen_struct


@frozen_struct
class Place:
    """Where a value comes from: a line of a file, the environment, the command line, a default."""

    source: str
    line: int = 0

    def __str__(self) -> str:
        return f"{self.source}:{self.line}" if self.line else self.source


class PublicLine(str):
    """A line that everybody may read, in logs and status. `in_full` also shows private values."""

    __slots__ = ("in_full", "variable")
    in_full: str
    variable: str  # The one that the line is about, or empty.

    def __new__(cls, public: str, in_full: str) -> Self:
        line = super().__new__(cls, public)
        line.in_full, line.variable = in_full, ""
        return line


def is_about(line: str, variable: str) -> bool:
    return isinstance(line, PublicLine) and line.variable == variable


def in_full(line: str) -> str:
    """Only for the operator who checks a configuration on this machine."""
    return line.in_full if isinstance(line, PublicLine) else line


@frozen_struct
class Finding:
    place: Place
    text: str  # The written value, and what is allowed.
    remedy: str = ""
    public: str = ""  # `text` without a value that may be a password; "" = there is none.

    def __str__(self) -> str:
        """The line that everybody may read."""
        return self._line(self.public or self.text)

    @property
    def line(self) -> PublicLine:
        return PublicLine(str(self), self._line(self.text))

    def _line(self, text: str) -> str:
        line = f"{self.place}: {text}" + (f"; {self.remedy}" if self.remedy else "")
        return printable(line)


class Refused(ValueError):
    """A value that its variable does not allow; with what is allowed, and the remedy."""

    def __init__(self, allowed: str, remedy: str = "") -> None:
        super().__init__(allowed)
        self.allowed = allowed
        self.remedy = remedy


class Unresolved(Refused):
    """Names cannot be resolved now; the configuration itself may be right."""


class ConfigError(Exception):
    """Everything that is wrong with this configuration, one line each; the exit code is 78.

    `unreadable`: a file could not be read, so its content is unknown.
    `passing`: the configuration may be right and another try may succeed; the exit code is 75.
    `whose`: the only problem is that nothing shows which member this host is.
    """

    def __init__(
        self,
        problems: Iterable[str],
        warnings: Iterable[str] = (),
        *,
        unreadable: bool = False,
        passing: bool = False,
        whose: bool = False,
    ) -> None:
        self.problems = tuple(problems)
        self.warnings = tuple(warnings)
        self.unreadable = unreadable
        self.passing = passing
        self.whose = whose
        super().__init__("\n".join(self.problems))

    @property
    def lines(self) -> tuple[str, ...]:
        """For people: a warning may name the cause, such as a misspelt HAD_LIST."""
        return (*self.problems, *(f"warning: {warning}" for warning in self.warnings))


# Python counts these as unprintable, but people write them: the joiners of Persian and Indian words
# and of emoji, and blanks of all widths.
_JOINERS = "\u200c\u200d"
_BLANKS = "\u00a0\u1680\u202f\u205f\u3000" + "".join(map(chr, range(0x2000, 0x200B)))
_KEPT = frozenset(_JOINERS + _BLANKS)


def printable(text: str) -> str:
    """The text as one line that is safe for every terminal and log.

    Characters that move the cursor, begin a line or change the direction of writing become escapes,
    so that nobody can forge a line. Ordinary text stays as it is; a tab becomes a blank.
    """
    return text if text.isprintable() else "".join(map(_shown, text))


def _shown(char: str) -> str:
    if char.isprintable() or char in _KEPT:
        return char
    return " " if char == "\t" else repr(char)[1:-1]


CHANGED = "(changed)"  # Shown instead of a private value, old or new.


def from_to(old: str, new: str) -> str:
    """The change as text for people."""
    return CHANGED if new == CHANGED else f"{old or 'unset'} -> {new or 'unset'}"
