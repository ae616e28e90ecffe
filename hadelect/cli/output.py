"""How a command answers: an exit code, lines of text, and failures that name their remedy.

1. Members, files and daemons may send any text. None of it may move the cursor of a terminal or
   turn a line around. JSON is escaped by itself, so it goes through click.echo.
2. Nothing here loads the configuration's parser at import: `hadelect had` does not wait for it.
"""

import json
import os
import re
import shutil
import sys
from collections.abc import Iterable, Iterator, Mapping
from enum import IntEnum
from typing import IO, Any, NoReturn

import click


class Exit(IntEnum):
    """Exit codes. 0 to 3 are answers, as of monitoring plug-ins; all others are no answer, so that
    no script mistakes them for one.
    """

    OK = 0
    REFUSED = 1
    DEGRADED = 1  # Three questions share code 1: not the answer that one hopes for.
    NONE = 1
    NO_LEADER = 2  # Or more than one.
    NO_ANSWER = 3  # No member answered.
    USAGE = 64  # sysexits' EX_USAGE: click's own 2 would say "no leader".
    NO_INPUT = 66  # EX_NOINPUT: a file cannot be read.
    INTERNAL = 70  # EX_SOFTWARE: our bug.
    CANNOT_WRITE = 74  # EX_IOERR: stdout cannot be written to.
    TEMPORARY = 75  # EX_TEMPFAIL: the same command may succeed in a moment.
    CONFIG = 78  # EX_CONFIG.
    INTERRUPTED = 130
    BROKEN_PIPE = 141  # 128 + SIGPIPE: the reader of stdout has gone.


class Failure(click.ClickException):
    """Why a command could not do what was asked, and its exit code.

    Each line of the message goes to stderr; with `--format json` the message is on stdout, too.
    """

    def __init__(self, message: str, code: Exit) -> None:
        super().__init__(message)
        self.exit_code = int(code)  # type: ignore[misc]  # click reads it from the instance.
        context = click.get_current_context(silent=True)
        self._form = context.params.get("form") if context else None

    def show(self, file: IO[Any] | None = None) -> None:
        if self._form == "json":
            try:
                click.echo(json.dumps({"ok": False, "text": self.message}, indent=2))
            except OSError:
                close_stdout()
        for line in self.message.split("\n"):
            prefix = "" if line.startswith("    ") else "hadelect: "  # Such a line is for pasting.
            click.echo(f"{prefix}{_printable(line)}", err=True, file=file)


class PluginStatus(IntEnum):
    """The exit code, as of monitoring plug-ins."""

    OK = 0
    WARNING = 1
    CRITICAL = 2
    UNKNOWN = 3


def end_as_plugin(report: Mapping[str, object], lines: Iterable[str], form: str) -> NoReturn:
    """Print the report: as JSON, or its status and summary, then `lines`. Exit by its status."""
    status = str(report["status"]).upper()
    if form == "json":
        click.echo(json.dumps(report, indent=2))
    else:
        for line in (f"{status}: {report['summary']}", *lines):
            print_line(line)
    sys.exit(PluginStatus[status])


def print_line(text: str, *, err: bool = False) -> None:
    """Print exactly one line, even if the text has several."""
    click.echo(_printable(text), err=err)


def print_wrapped(text: str) -> None:
    """Print one entry of a list. On a terminal, a long entry continues on indented lines.

    In a pipe, the entry stays one line, so that grep finds all of it.
    """
    text = _printable(text)
    if sys.stdout is None or not sys.stdout.isatty():
        click.echo(text)
        return
    first = len(text) - len(text.lstrip(" "))
    width = shutil.get_terminal_size().columns
    for indent, begin, end in line_spans(text, width, first, first + 2):
        click.echo(" " * indent + text[begin:end])


_FIELD = re.compile(r"[^ ]+(?: [^ ]+)*")  # Two blanks separate the fields of a line.
_WORD = re.compile(r"[^ ]*\d (?:ms|s|min|h)\b[^ ]*|[^ ]+")  # A number stays with its unit.


def line_spans(
    text: str, width: int, first_indent: int, later_indent: int
) -> Iterator[tuple[int, int, int]]:
    """Divide `text` into lines of this width. Yield the indent, begin and end of each line.

    A line ends between two fields if possible, and otherwise between two words. A word is never
    divided: a long path gets less indent, or a line that is wider than `width`.
    """
    spans: list[tuple[int, int]] = []
    for field in _FIELD.finditer(text):
        for word in _WORD.finditer(text, *field.span()):
            needed = field.end() if word.start() == field.start() else word.end()
            indent = first_indent if len(spans) == 1 else later_indent
            if spans and indent + needed - spans[-1][0] <= width:
                spans[-1] = (spans[-1][0], word.end())
            else:
                spans.append(word.span())
    for number, (begin, end) in enumerate(spans):
        indent = later_indent if number else first_indent
        yield max(0, min(indent, width - (end - begin))), begin, end


def counted(number: int, what: str) -> str:
    """`1 restart`, `2 restarts`."""
    return f"{number} {what}{'' if number == 1 else 's'}"


def age(seconds: float) -> str:
    """A length of time, short enough for a column of a table."""
    if seconds < 10:
        return f"{seconds:.1f} s"
    if seconds < 120:
        return f"{seconds:.0f} s"
    if seconds < 7200:
        return f"{seconds / 60:.0f} min"
    return f"{seconds / 3600:.0f} h"


def close_stdout() -> None:
    """Discard what is still buffered: the reader has gone, or stdout cannot be written to."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), 1)


def _printable(text: str) -> str:
    from hadelect.config.errors import printable  # noqa: PLC0415 - It is slow to import.

    return printable(text)
