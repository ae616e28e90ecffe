"""Errors and warnings about a configuration, written so that an administrator can correct it.

Each error or warning is one line. It gives the place, the value that is written there, what is
allowed, and the remedy.
"""

from collections.abc import Iterable
from typing import Self

from hadelect.core.frozen import frozen_struct


@frozen_struct
class Place:
    """A Place says where a value comes from: a line of a file, the environment, the command line,
    or a default.
    """

    source: str
    line: int = 0

    def __str__(self) -> str:
        return f"{self.source}:{self.line}" if self.line else self.source


class PublicLine(str):
    """A PublicLine is an error or warning about the configuration without any value that may be a
    password.

    It is safe for logs and `status`. Its attribute `in_full` is the same line with those values.
    """

    __slots__ = ("in_full", "variable")
    in_full: str
    variable: str  # This is the variable that the line is about. It may be empty.

    def __new__(cls, public: str, in_full: str) -> Self:
        line = super().__new__(cls, public)
        line.in_full, line.variable = in_full, ""
        return line


def is_about(line: str, variable: str) -> bool:
    """Return whether this error or warning is about the configuration variable `variable`."""
    return isinstance(line, PublicLine) and line.variable == variable


def in_full(line: str) -> str:
    """Return an error or warning including its private values, such as a command with a password.

    Show the result only to the administrator who checks the configuration on this machine.
    """
    return line.in_full if isinstance(line, PublicLine) else line


@frozen_struct
class Finding:
    """A Finding is one error or warning about the configuration.

    It says where the value is set (such as a file and a line), what is wrong with it, and how to
    correct it.
    """

    place: Place
    text: str  # `text` quotes the written value, and says what is allowed.
    remedy: str = ""
    # `public` is `text` without any value that may be a password. If `public` is empty, `text` is
    # safe to show.
    public: str = ""

    def __str__(self) -> str:
        """Return the finding as one line, without any value that may be a password."""
        return self._line(self.public or self.text)

    @property
    def line(self) -> PublicLine:
        return PublicLine(str(self), self._line(self.text))

    def _line(self, text: str) -> str:
        line = f"{self.place}: {text}" + (f"; {self.remedy}" if self.remedy else "")
        return printable(line)


class Refused(ValueError):
    """A Refused says that a variable has an invalid value. It contains what is allowed, and the
    remedy.
    """

    def __init__(self, allowed: str, remedy: str = "") -> None:
        super().__init__(allowed)
        self.allowed = allowed
        self.remedy = remedy


class Unresolved(Refused):
    """An Unresolved says that this host's entry in a list such as HAD_LIST cannot be found at the
    moment, because a name does not resolve or the host has no address yet. The configuration itself
    may be right.
    """


class ConfigError(Exception):
    """A ConfigError lists everything that is wrong with a configuration, one problem in each line.
    It normally leads to exit code 78.

    Three flags mark special cases:

    - `unreadable`: a configuration file could not be read.
    - `passing`: the problem may go away by itself, such as a host name that does not resolve yet.
      The exit code is then 75.
    - `whose`: the only problem is that it is unknown which entry of HAD_LIST or HAD_WITNESS_LIST
      belongs to this host.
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
        """Return the problems and then the warnings, as lines to print.

        The warnings are included because one of them may explain a problem, for example a misspelt
        HAD_LIST.
        """
        return (*self.problems, *(f"warning: {warning}" for warning in self.warnings))


# Python treats these characters as unprintable, but people write them: the joiners in Persian and
# Indian words and in emoji, and spaces of all widths.
_JOINERS = "\u200c\u200d"
_BLANKS = "\u00a0\u1680\u202f\u205f\u3000" + "".join(map(chr, range(0x2000, 0x200B)))
_KEPT = frozenset(_JOINERS + _BLANKS)


def printable(text: str) -> str:
    """Return the text as one line that is safe for every terminal and log.

    Characters that move the cursor, begin a line or change the direction of writing become escapes,
    so that nobody can forge a line. A tab becomes a space. Ordinary text stays as it is.
    """
    return text if text.isprintable() else "".join(map(_shown, text))


def _shown(char: str) -> str:
    if char.isprintable() or char in _KEPT:
        return char
    return " " if char == "\t" else repr(char)[1:-1]


CHANGED = "(changed)"  # This is shown instead of the old and the new value of a private variable.


def from_to(old: str, new: str) -> str:
    """Return the change of a variable's value as "old -> new". An empty value is shown as "unset".

    If `new` is the placeholder "(changed)", which stands for a value that may contain a password,
    return only that placeholder.
    """
    return CHANGED if new == CHANGED else f"{old or 'unset'} -> {new or 'unset'}"
