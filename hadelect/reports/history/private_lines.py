"""The owners, directories and scripts of lost jobs, which only operators may read.

Anybody may read the history, so its line about a lost job has only the job's id. The whole line is
in `history.private`, which has the history's format, and which only HAD's user may read. The same
holds for a line in which an old release has quoted the output of the scheduler or of a command.
"""

import contextlib
import json
import os
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from hadelect.core.texts.log_events import Kind
from hadelect.log import ends_a_line, old_name
from hadelect.system.old_output import quotes_output, without_any_output
from hadelect.system.paths import exists, is_file

KINDS = (Kind.JOB_LOST.name.lower(), Kind.JOB_HARMED.name.lower())
# The private fields. `script` is one of them, because in HTCondor it is a path that a user chose.
FIELDS = ("user", "directory", "script", "dag")
CUT = " "  # Ends a line whose quoted output is in the private file. JSON ignores it.

type Entry = Mapping[str, Any]


def private_name(history: Path) -> Path:
    return history.with_name(f"{history.name}.private")


def public_entry(entry: Entry) -> Entry:
    """Return an entry of the history as anybody may see it."""
    event = entry["event"]
    if event["kind"] not in KINDS or not any(event.get(name) for name in FIELDS):
        return entry
    # The sentence of JOB_LOST has private fields, so it is replaced. The sentence of JOB_HARMED has
    # none. Only JOB_HARMED has a `fate`.
    because = entry.get("because") if "fate" in event else f"job {event.get('job')} is lost"
    blanks = {name: "" for name in FIELDS if name in event}
    return {**entry, "because": because, "event": {**event, **blanks}}


def lost_job_in(line: str) -> Entry | None:
    """Return the entry in this line of the history if it is about a lost job."""
    if not any(kind in line for kind in KINDS):
        return None
    try:
        entry: Entry = json.loads(line)
        return entry if entry["event"]["kind"] in KINDS else None
    except ValueError, RecursionError, KeyError, TypeError:
        return None


def public_line(line: str) -> str:
    """Return a line of the history as anybody may see it."""
    entry = lost_job_in(line)
    if entry is None and quotes_output(line):
        with contextlib.suppress(ValueError, RecursionError):
            whole = json.loads(line)
            if (cut := without_any_output(whole)) != whole:
                return json.dumps(cut, separators=(",", ":")) + CUT
    if entry is None or (public := public_entry(entry)) is entry:
        return line
    return json.dumps(public, separators=(",", ":"))


def whole_lines(history: Path, lines: Sequence[str]) -> tuple[str, ...]:
    """Return these lines of the history with their private fields. Raises OSError."""
    if not any(map(_may_be_cut, lines)):
        return tuple(lines)
    stored = {_key(line): line for line in _stored(history)}
    return tuple(stored.get(_key(line), line) if _may_be_cut(line) else line for line in lines)


def _may_be_cut(line: str) -> bool:
    return line.endswith(CUT) or lost_job_in(line) is not None


def _key(line: str) -> str:
    if (entry := lost_job_in(line)) is None:
        return public_line(line).rstrip()
    event = entry["event"]
    return f"{entry.get('time')} {event.get('job')} {event.get('name')} {event.get('fate')}"


def _stored(history: Path) -> Iterator[str]:
    for path in (old_name(private_name(history)), private_name(history)):
        with contextlib.suppress(FileNotFoundError):
            yield from path.read_text(errors="replace").split("\n")


def store(history: Path, lines: Iterable[str], max_bytes: int = 0, *, sync: bool = False) -> None:
    """Append the lines to the private file, which is rotated at `max_bytes`. Raises OSError."""
    path = private_name(history)
    if max_bytes and exists(path) and path.stat().st_size >= max_bytes:
        path.replace(old_name(path))
    with os.fdopen(os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600), "ab") as file:
        begin = "" if ends_a_line(path) else "\n"  # A power cut may have left half a line.
        file.write((begin + "".join(f"{line}\n" for line in lines)).encode())
        if sync:
            file.flush()
            os.fsync(file.fileno())


def move_out_of(history: Path) -> None:
    """Move the private parts that older releases wrote into the history to the private file.

    Each line is overwritten in its place and filled up with blanks, so that the readers' cursors
    stay valid. Raises OSError.
    """
    for path in filter(is_file, (old_name(history), history)):
        with path.open("r+b") as file:
            found, offset = {}, 0
            for raw in file:
                line = raw.decode(errors="replace").removesuffix("\n")
                if line.isascii() and len(public_line(line)) < len(line):
                    found[offset] = line
                offset += len(raw)
            if found:
                store(history, found.values(), sync=True)
            for offset, line in found.items():
                os.pwrite(file.fileno(), public_line(line).ljust(len(line)).encode(), offset)
