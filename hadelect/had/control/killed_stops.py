"""What `status` and the answers to commands say about a planned stop that ended in a kill."""

import contextlib
import time

from hadelect.core.messages import KilledStop
from hadelect.core.texts.log_events import Kind, logged
from hadelect.core.vocabulary import Rules, Term
from hadelect.reports.history.history_file import HistoryBusy, HistoryReader, entry_of
from hadelect.reports.history.milestones import event_of
from hadelect.system.clock import seconds_of, stamp_at

NOTED_SECONDS = 86_400


def in_words(rules: Rules, stop: KilledStop) -> str:
    return str(logged(Kind.STOP_KILLED, scheduler=rules.identity.controllee, because=stop.because))


def notes(rules: Rules, stop: KilledStop | None, now: float) -> list[str]:
    """Return the note for `status` about `stop`, unless it is older than NOTED_SECONDS."""
    if stop is None or now - (seconds_of(stop.at) or 0) > NOTED_SECONDS:
        return []
    return [f"at {stop.at} on {stop.member}, {in_words(rules, stop)}"]


async def last_in(archive: HistoryReader, rules: Rules) -> KilledStop | None:
    """Return the last stop in this member's history that ended in a kill, within NOTED_SECONDS.

    After a restart of the whole pool, only the history knows of that stop.
    """
    found, cursor, more = None, "", True
    since = stamp_at(time.time() - NOTED_SECONDS)
    with contextlib.suppress(HistoryBusy, OSError):
        while more:
            piece = await archive.read(cursor, since)
            cursor, more = piece.cursor, piece.more
            lines = (line for line in piece.lines if Kind.STOP_KILLED.name.lower() in line)
            for entry in filter(None, map(entry_of, lines)):
                kind, fields = event_of(entry)
                if kind is Kind.STOP_KILLED:
                    at, because = str(fields.get("at")), str(fields.get("because"))
                    term, resigns = Term(max(0, entry["term"])), bool(fields.get("resigns"))
                    found = KilledStop(rules.me, term, at, because, resigns)
    return found
