"""The two records that a replication daemon stores on disk for its next run.

A Provenance must be on disk before the daemon works on the live files again. A LagRecord is written
in the background, because an outdated record only makes the lag look longer.
"""

from enum import Enum

from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.replication.versions import BreakCause, TermEnd
from hadelect.core.vocabulary import NO_TERM, Millis, Name, Term

LONG_AGO = Millis(-(10**12))
# In a Match, this name stands for the leader of a term that belongs to no present head node.
FORMER_MEMBER = Name("")

# --- Who wrote the live files ---


class Phase(Enum):
    """What has last happened to the live files."""

    # Our scheduler never ran on the files, or another head node's version has replaced them.
    COPY = "copy"
    # Our scheduler may have written to the files since the held version was taken.
    RUNNING = "running"
    ENDED = "ended"  # Our scheduler has ended. Any later change is somebody else's.
    EDITED = "edited"  # Somebody else has changed the files since. They are still the state.
    # A power cut may have damaged the files, so the held version will replace them.
    CRASHED = "crashed"
    REPLACED = "replaced"  # The files were seen missing. What is there now is not the state.


@frozen_struct
class Provenance:
    """Who last wrote the live files, and in which term.

    It decides whether these files may become a new version of the state. On disk it also has the
    boot and the directory for which it is valid (replication/store/provenance_file.py).
    """

    # The last term in which our scheduler wrote. It is NO_TERM exactly in phase COPY.
    term: Term = NO_TERM
    phase: Phase = Phase.COPY
    # Why the live files are not simply the held version plus the scheduler's writes, or None in the
    # usual case. The next version is a break with this cause.
    gap: BreakCause | None = None


# --- How old the held version is ---


@frozen_struct
class Confirmation:
    """Our copy had all writes at the time `at`, unless a scheduler has run after `term`."""

    at: Millis = LONG_AGO
    term: Term = NO_TERM
    is_final: bool = False  # The scheduler of `term` had ended by then, so no more writes follow.


@frozen_struct
class Match:
    """How our copy compares with the copy on the head node `name`."""

    name: Name
    led: Term = NO_TERM  # The last term that the head node led, as far as we know.
    # The held version has everything that the head node had at this time. In our Match about
    # ourselves, the held version has all writes to the live files until this time.
    copied_until: Millis = LONG_AGO
    # The last version of our lineage that the head node was seen to have.
    holds: TermEnd | None = None
    # The last time at which the version `holds` had all writes of our lineage.
    current_until: Millis = LONG_AGO


@frozen_struct
class LagRecord:
    """The times at which our copy was known to have all writes, from which the lag is computed."""

    confirmed: Confirmation = Confirmation()  # What a leader confirmed while it led.
    vouched: Confirmation = Confirmation()  # What a peer passed on second-hand (hearsay.py).
    matches: tuple[Match, ...] = ()
    # What the last leader confirmed after its scheduler had ended.
    left: Confirmation = Confirmation()
    # Not 0 if a power cut has ended our own scheduler, and the held version was preferred to the
    # files that were left. The scheduler wrote for at most this long after that version.
    cut_ms: Millis = Millis(0)

    def match(self, name: Name) -> Match:
        for match in self.matches:
            if match.name == name:
                return match
        return Match(name)


def with_match(record: LagRecord, new: Match) -> LagRecord:
    others = [match for match in record.matches if match.name != new.name]
    return replace(record, matches=(*others, new))


def shifted(record: LagRecord, by_ms: int) -> LagRecord:
    """Return the record with `by_ms` added to each known time, to convert it to another clock."""

    def moved(at: Millis) -> Millis:
        return at if at == LONG_AGO else Millis(at + by_ms)

    matches = [
        replace(it, copied_until=moved(it.copied_until), current_until=moved(it.current_until))
        for it in record.matches
    ]
    confirmed, vouched, left = [
        replace(it, at=moved(it.at)) for it in (record.confirmed, record.vouched, record.left)
    ]
    return LagRecord(confirmed, vouched, tuple(matches), left, record.cut_ms)
