"""Puts the entries of `hadelect history --moves` into words."""

from typing import Any

from hadelect.cli.output import age
from hadelect.core.vocabulary import Cause
from hadelect.reports.history.moves import Move


def _length(seconds: float) -> str:
    return f"{seconds * 1000:.0f} ms" if seconds < 1 else age(seconds)


def move_line(move: Move) -> str:
    is_end = move["cause"] == Cause.SPLIT_BRAIN.value
    if is_end:
        what = "end of the split brain"
        what += f", {move['to']} remains the leader" if move["term"] else ""
        why = (
            f"{move['from']}: {move['because'] or 'its end is not in the histories that were read'}"
        )
    else:
        what = _two_schedulers(move["split"]) if move["split"] else _without_scheduler(move)
        why = move["because"] or "the reason is not in the histories that were read"
    by = f", by {move['operator']}" if move["operator"] else ""
    return f"{move['time']}  {move['from'] or '-'} -> {move['to']}  {what}  {why}{by}"


def _two_schedulers(split: dict[str, Any]) -> str:
    length = "an unknown time" if split["seconds"] is None else _length(split["seconds"])
    so_far = " so far" if split["lasts"] else ""
    two = "two schedulers" if split["is_certain"] else "two schedulers may have run"
    return f"split brain, {two} for {length}{so_far}, on {' and '.join(split['members'])}"


def _without_scheduler(move: Move) -> str:
    gap, least, unserved = move["gap_seconds"], move["gap_least_seconds"], move["unserved_seconds"]
    if move["gap_is_exact"]:
        without = f"{_length(gap)} without a scheduler"
    elif least:
        is_range = gap and _length(least) != _length(gap)
        bounds = f"{_length(least)} to {_length(gap)}" if is_range else f"at least {_length(least)}"
        without = f"{bounds} without a scheduler"
    else:
        without = f"gap unknown, at most {_length(gap)}" if gap else "gap unknown"
    return without if unserved is None else f"{without}, first answer after {_length(unserved)}"
