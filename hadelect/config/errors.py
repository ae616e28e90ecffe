"""Errors and warnings about a configuration, written so that an administrator can correct it.

Each error or warning is one line. It gives the place, the value that is written there, what is
allowed, and the remedy.
"""

from collections.abc import Iterable
from typing import Self

from hadelect.core.frozen import frozen_struct
from hadelect.system.text import printable


@frozen_struct
class Place:
    """Where a value comes from: a file's line, the environment, the command line, or a default."""

    source: str
    line: int = 0

    def __str__(self) -> str:
        return f"{self.source}:{self.line}" if self.line else self.source


class PublicLine(str):
    """An error or warning without any value that may be a password, safe for logs and `status`."""

    __slots__ = ("in_full", "variable")
    in_full: str  # The same line with those values.
    variable: str  # The variable that the line is about. It may be empty.

    def __new__(cls, public: str, in_full: str) -> Self:
        line = super().__new__(cls, public)
        line.in_full, line.variable = in_full, ""
        return line


def is_about(line: str, variable: str) -> bool:
    return isinstance(line, PublicLine) and line.variable == variable


def in_full(line: str) -> str:
    """Return an error or warning including its private values, such as a command with a password.

    Show the result only to the administrator who checks the configuration on this machine.
    """
    return line.in_full if isinstance(line, PublicLine) else line


@frozen_struct
class Finding:
    """One error or warning about the configuration."""

    place: Place
    text: str  # Quotes the written value, and says what is allowed.
    remedy: str = ""
    # Like `text`, but without any value that may be a password. Empty if `text` is safe to show.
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


class InvalidValue(ValueError):
    def __init__(self, allowed: str, remedy: str = "") -> None:
        super().__init__(allowed)
        self.allowed = allowed
        self.remedy = remedy


class Unresolved(InvalidValue):
    """This host's entry in a list such as HAD_LIST cannot be found at the moment.

    A name does not resolve, or the host has no address yet. The configuration itself may be right.
    """


class ConfigError(Exception):
    """Everything that is wrong with a configuration. It normally leads to exit code 78.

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
        """Return the problems and the warnings, because a warning may explain a problem."""
        return (*self.problems, *(f"warning: {warning}" for warning in self.warnings))


CHANGED = "(changed)"  # Shown instead of the old and the new value of a private variable.


def from_to(old: str, new: str) -> str:
    return CHANGED if new == CHANGED else f"{old or 'unset'} -> {new or 'unset'}"
