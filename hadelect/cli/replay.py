"""Feeds a flight record to the core again, and compares the decisions: `hadelect replay`.

1. If this release of hadelect wrote the record, the first difference is shown, and the command
   exits with 1.
2. If another release wrote the record, a difference is an error only with --strict. Without
   --strict, the rest is shown as it was recorded.
"""

import json
import sys
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path

import click

from hadelect import __version__
from hadelect.admin.client.config_source import ConfigSource
from hadelect.admin.client.failure import Exit, Failure
from hadelect.admin.client.targets import pool_of
from hadelect.cli.options import TIME_HELP, Time, config_options, format_option
from hadelect.cli.output import print_line, warn
from hadelect.core.effects import Emit
from hadelect.core.record import Beginning, Foreign, Head, NewRules, Played, Replay, Snapshot, Step
from hadelect.core.texts.sentences import happening, line
from hadelect.core.vocabulary import Millis, public_name
from hadelect.had.telemetry.recorder import DIRECTORY, Flight, Unreadable, files_in
from hadelect.system.clock import stamp
from hadelect.system.paths import is_dir
from hadelect.system.text import counted


@click.command()
@click.argument("files", nargs=-1, type=click.Path(path_type=Path), metavar="[FILE…]")
@click.option(
    "--from",
    "start",
    type=Time(),
    default="",
    help=f"Show only what happened from this time on. Write {TIME_HELP}.",
)
@click.option("--until", type=Time(), default="", help="Show only what happened before this time.")
@click.option("--verbose", is_flag=True, help="Show every event and every decision.")
@click.option(
    "--strict",
    is_flag=True,
    help="Stop at the first different decision, even if another release has written the file.",
)
@format_option
@config_options
def replay(  # noqa: PLR0913, PLR0917 - One parameter per option.
    source: ConfigSource,
    files: tuple[Path, ...],
    start: str,
    until: str,
    verbose: bool,
    strict: bool,
    form: str,
) -> None:
    """Show what a member has received and decided in elections.

    Each member records these events in the directory HAD_STATE_DIR/flight. FILE is such a
    directory, or a file from it. Without FILE, the command reads the records of the member on this
    machine.

    You can replay the files on any machine. They contain the reasons that operators gave, and
    the owners and directories of lost jobs. They contain no passwords from the configuration.

    The command computes each decision again, and compares it with the recorded one. If this release
    has written the file, a difference is a bug. If another release has written the file and decided
    differently, the rest is shown as it was recorded.

    The exit code is 0 if everything was shown, 1 if the command has stopped at a different
    decision, and 66 if a file cannot be read.
    """
    printer = ReplayPrinter(start, until, verbose=verbose, as_json=form == "json")
    own = () if files else (pool_of(source).state_dir / DIRECTORY,)
    found = [path for named in files or own for path in _expanded(named)]
    sys.exit(_replay(found, printer, lambda: Replay(software=None if strict else __version__)))


def _expanded(given: Path) -> list[Path]:
    """Return the flight records in this directory, or the path itself if it is no directory.

    Raises Failure if there are none.
    """
    if not is_dir(given):
        return [given]
    found = files_in(given)
    if not found:
        raise Failure(f"{given} holds no flight record", Exit.NO_INPUT)
    return found


def _replay(files: list[Path], printer: ReplayPrinter, new_player: Callable[[], Replay]) -> Exit:
    player, before = new_player(), Path()
    for path in files:
        if not is_next_file(path, before):
            player = new_player()
        flight, before = Flight(path), path
        try:
            for number, entry in flight.lines():
                try:
                    played = player.play(entry)
                except ValueError as error:
                    raise Failure(f"{path}, line {number}: {error}", Exit.NO_INPUT) from error
                if played.difference and played.as_recorded:
                    printer.note_other_release(path, number, played)
                printer.played(played)
                if played.difference and not played.as_recorded:
                    printer.difference(path, number, played)
                    return Exit.REFUSED
        except Unreadable as error:
            raise Failure(str(error), Exit.NO_INPUT) from error
        except BrokenPipeError:
            raise  # This error comes from stdout, not from the file.
        except OSError as error:
            raise Failure(f"{path}: {error.strerror}", Exit.NO_INPUT) from error
        if flight.torn:
            printer.note(f"{path}: {flight.torn}; the earlier part of the file was replayed")
    printer.end(len(files))
    return Exit.OK


def is_next_file(path: Path, before: Path) -> bool:
    """Return whether the same recorder has written `path` directly after `before`."""
    numbers = [name.partition(".")[0] for name in (path.name, before.name)]
    if path.parent != before.parent or not all(number.isdecimal() for number in numbers):
        return False
    return int(numbers[0]) == int(numbers[1]) + 1


class ReplayPrinter:
    """Prints the log lines of a replay. With --verbose, it prints every event and every effect."""

    def __init__(self, start: str, until: str, *, verbose: bool, as_json: bool) -> None:
        self._start, self._until = start, until
        self._verbose = verbose
        self._json = as_json
        self._boot: datetime | None = None  # At this time, the recorder's CLOCK_BOOTTIME was 0.
        self._events = 0
        self._as_recorded = False  # Some decisions were shown as recorded, not as computed.

    def played(self, played: Played) -> None:
        if isinstance(played.line, Head):
            self._head(played.line)
        self._events += isinstance(played.line, Step | Foreign) and bool(played.line.event)
        at = self._at(played.now)
        if at < self._start or (self._until and at >= self._until):
            return
        for text in self._texts(played):
            self._print(at, text)

    def _head(self, head: Head) -> None:
        wall = datetime.fromisoformat(head.wall).astimezone(UTC)
        self._boot = wall - timedelta(milliseconds=head.now)
        if head.software != __version__:
            self.note(
                f"recorded by version {head.software}, replayed by {__version__}:"
                " the two releases may decide differently"
            )

    def _at(self, now: Millis) -> str:
        return stamp(self._boot + timedelta(milliseconds=now)) if self._boot else ""

    def _texts(self, played: Played) -> Iterator[str]:
        if self._verbose:
            yield from _event_text(played)
        if played.as_recorded and isinstance(played.line, Step | Foreign):
            yield from played.line.said
            does = [effect for effect in played.line.does.split() if effect != public_name(Emit)]
            if self._verbose and does:
                yield " ".join(does)
        for effect in played.effects:
            if isinstance(effect, Emit) or self._verbose:
                yield line(effect)

    def _print(self, at: str, text: str) -> None:
        if self._json:
            click.echo(json.dumps({"time": at, "text": text}))
        else:
            print_line(f"{at}  {text}")

    def note(self, text: str) -> None:
        warn(text)

    def difference(self, path: Path, number: int, played: Played) -> None:
        what = next(_event_text(played), "")
        text = (
            f"{path}, line {number}: the decision after «{what}» differs from the recorded one:"
            f" {played.difference}"
        )
        if self._json:
            at = self._at(played.now)
            click.echo(json.dumps({"time": at, "text": text, "difference": played.difference}))
        else:
            print_line(f"DIFFERENT: {text}")

    def note_other_release(self, path: Path, number: int, played: Played) -> None:
        """Say once that this release decides differently, so the rest is shown as recorded."""
        if not self._as_recorded:
            self._as_recorded = True
            self.note(
                f"{path}, line {number}: the rest is shown as it was recorded, because this"
                f" release decides or words it differently: {played.difference}"
            )

    def end(self, files: int) -> None:
        what = f"{counted(files, 'file')}, {self._events} events"
        how = "shown" if self._as_recorded else "the same decisions as recorded"
        self.note(f"{how}: {what}")


def _event_text(played: Played) -> Iterator[str]:
    match played.line:
        case Step():
            yield f"> {happening(played.line.event)}"
        case Beginning():
            yield "> the daemon starts"
        case Snapshot():
            yield "> the recording continues"
        case NewRules():
            yield "> new rules"
        case Foreign(event=event) if event:
            yield f"> {event}"
        case Head() | Foreign():
            pass
