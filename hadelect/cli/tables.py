"""Lays out the tables of all commands, so that they fit the terminal.

No word, time or path is broken or cut. If a table is too wide, its last columns move below each
row, where every value has the name of its column:

    SAVED        KIND   TAKEN
    64.42-files  alarm  2026-11-25T17:01:22Z
      WHERE: /var/lib/hadelect/replication/aside/64.42-files
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property

from rich.console import Console, ConsoleOptions, RenderResult
from rich.text import Text

from hadelect.cli.output import line_spans
from hadelect.system.text import printable

type Row = Mapping[str, str | Text]  # The keys of a row are the names of the columns.

_RIGHT_ALIGNED = ("PRIO", "TERM", "HEARD", "SIZE", "ENTRIES", "BEHIND", "UID", "GID")


class Table:
    def __init__(self, rows: Sequence[Row]) -> None:
        self._columns = [
            _Column(name, [_text_of(row[name]) for row in rows]) for name in (rows or [{}])[0]
        ]

    def fits(self, width: int) -> bool:
        """Return whether all columns fit side by side into a line of this width."""
        return _width_of(self._columns, gap=1) <= width

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        width, beside = options.max_width, list(self._columns)
        while len(beside) > 1 and _width_of(beside, gap=1) > width:
            beside.pop()
        below = self._columns[len(beside) :]
        gap = 2 if _width_of(beside, gap=2) <= width else 1
        if beside:
            yield _line(beside, [Text(column.name, "bold") for column in beside], gap)
        for place, cells in enumerate(zip(*(column.cells for column in beside), strict=True)):
            yield _line(beside, cells, gap)
            yield from _lines_below(below, place, width)


@dataclass(frozen=True)
class _Column:
    name: str
    cells: list[Text]

    @cached_property
    def width(self) -> int:
        return max(len(self.name), *(cell.cell_len for cell in self.cells))


def _text_of(cell: str | Text) -> Text:
    return cell if isinstance(cell, Text) else Text(printable(cell))


def _width_of(columns: Sequence[_Column], gap: int) -> int:
    return sum(column.width + gap for column in columns) - gap


def _line(columns: Sequence[_Column], cells: Sequence[Text], gap: int) -> Text:
    line = Text()
    for column, cell in zip(columns, cells, strict=True):
        room = column.width - cell.cell_len
        before = room if column.name in _RIGHT_ALIGNED else 0
        line.append(" " * before).append(cell).append(" " * (room - before + gap))
    line.rstrip()
    return line


def _lines_below(columns: Sequence[_Column], place: int, width: int) -> Iterator[Text]:
    """Yield the lines below row number `place`, for the `columns` that do not fit into the row."""
    named = (
        Text.assemble(f"{column.name}: " if column.name else "", column.cells[place])
        for column in columns
        if column.cells[place]
    )
    text = Text("  ").join(named)
    for indent, begin, end in line_spans(text.plain, width, first_indent=2, later_indent=2):
        yield Text.assemble(" " * indent, text[begin:end])
