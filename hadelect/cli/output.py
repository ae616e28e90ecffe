"""Prints text, JSON and the reports of monitoring plug-ins.

1. Members, files and daemons may send any text. Characters that would move the cursor of a
   terminal, or reverse the direction of writing, are therefore printed as escapes. JSON has its own
   escapes, and goes through click.echo.
2. Importing this file does not load the configuration's parser, so `hadelect had` starts quickly.
"""

import json
import os
import re
import shutil
import sys
from collections.abc import Iterable, Iterator, Mapping
from enum import IntEnum
from typing import NoReturn

import click

from hadelect.admin.client.failure import Failure
from hadelect.system.text import printable


class PluginStatus(IntEnum):
    """The verdict of a monitoring plug-in. Its value is the exit code."""

    OK = 0
    WARNING = 1
    CRITICAL = 2
    UNKNOWN = 3


def end_as_plugin(report: Mapping[str, object], lines: Iterable[str], form: str) -> NoReturn:
    """Print the report as a Nagios plug-in does, and exit with the code of `report["status"]`."""
    status = str(report["status"]).upper()
    if form == "json":
        print_json(report)
    else:
        for line in (f"{status}: {report['summary']}", *lines):
            print_line(line)
    sys.exit(PluginStatus[status])


def print_line(text: str, *, err: bool = False) -> None:
    """Print the text as one line. Line breaks and control characters become escapes."""
    click.echo(printable(text), err=err)


def warn(text: str) -> None:
    print_line(f"hadelect: {text}", err=True)


def print_json(value: object) -> None:
    click.echo(json.dumps(value, indent=2))


def print_failure(failure: Failure) -> None:
    for line in failure.message.split("\n"):
        # An indented line gets no prefix, so that the user can copy and paste it.
        prefix = "" if line.startswith("    ") else "hadelect: "
        print_line(f"{prefix}{line}", err=True)


def has_terminal() -> bool:
    """Return whether the user can be asked a question."""
    return sys.stdin is not None and sys.stdin.isatty()


def print_wrapped(text: str) -> None:
    """Print one entry of a list. On a terminal, a long entry continues on indented lines.

    In a pipe, the entry stays one line, so that grep finds all of it.
    """
    text = printable(text)
    if sys.stdout is None or not sys.stdout.isatty():
        click.echo(text)
        return
    first = len(text) - len(text.lstrip(" "))
    width = shutil.get_terminal_size().columns
    for indent, begin, end in line_spans(text, width, first, first + 2):
        click.echo(" " * indent + text[begin:end])


_FIELD = re.compile(r"[^ ]+(?: [^ ]+)*")  # Two or more blanks separate the fields of a line.
_WORD = re.compile(r"[^ ]*\d (?:ms|s|min|h)\b[^ ]*|[^ ]+")  # A number stays with its unit.


def line_spans(
    text: str, width: int, first_indent: int, later_indent: int
) -> Iterator[tuple[int, int, int]]:
    """Wrap `text`, and yield each line's indent, and its begin and end as indexes into `text`.

    If possible, a line ends between two fields, which are separated by two or more spaces.
    Otherwise it ends between two words. A word is never divided: a long path gets less indent, or a
    line that is wider than `width`.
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


def age(seconds: float) -> str:
    """Return a length of time in a short form for a table, such as "0.4 s" or "3 min"."""
    if seconds < 10:
        return f"{seconds:.1f} s"
    if seconds < 120:
        return f"{seconds:.0f} s"
    if seconds < 7200:
        return f"{seconds / 60:.0f} min"
    return f"{seconds / 3600:.0f} h"


def close_stdout() -> None:
    """Send all further output to /dev/null, after a write to stdout has failed."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), 1)
