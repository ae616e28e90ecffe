"""What a replication daemon stores for its next run. All else may be forgotten.

Provenance is raft's HardState: it is on disk before the next piece of work begins. The lag record
is written in the background, because an older one only makes the lag longer.
"""

from enum import Enum

from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.versions import BreakCause, TermEnd
from hadelect.core.vocabulary import NO_TERM, Millis, Name, Term

LONG_AGO = Millis(-(10**12))
FORMER_MEMBER = Name("")  # In a Match: the leader of a term whose seat nobody has now.

# --- Who wrote the live files ---


class Phase(Enum):
    """What has happened to the live files since our scheduler was started on them."""

    COPY = "copy"  # It never was, or another member's version has replaced them.
    RUNNING = "running"  # It may have written to them since the held version was taken.
    ENDED = "ended"  # It has ended. Any later change is somebody else's.
    EDITED = "edited"  # Somebody else has changed them since; they still are the state.
    CRASHED = "crashed"  # A power cut has left them, and the held version wins over them.
    REPLACED = "replaced"  # They were seen missing. What is there now is not the state.


@frozen_struct
class Provenance:
    """The proof that the live files may become a version.

    The store adds the boot and the directory for which it holds (provenance_file.py).
    """

    term: Term = NO_TERM  # In which we wrote last. NO_TERM exactly in phase COPY.
    phase: Phase = Phase.COPY
    gap: BreakCause | None = None  # Why the files do not continue the held version, if they do not.


# --- How old the held version is ---


@frozen_struct
class Confirmation:
    """The held version had all of the pool's state at `at`, if nobody led after `term`."""

    at: Millis = LONG_AGO
    term: Term = NO_TERM
    is_final: bool = False  # The scheduler of that term was gone by then, and writes no more.


@frozen_struct
class Match:
    """How our copy compares with one member's, as raft's Match. This member has one, too."""

    name: Name
    led: Term = NO_TERM  # The last term that it led, as far as we know.
    copied_until: Millis = LONG_AGO  # The held version has all that the member had at this time.
    holds: TermEnd | None = None  # The last version of our line that it was seen to hold, …
    current_until: Millis = LONG_AGO  # … and when that one last had all of our line.


@frozen_struct
class LagRecord:
    """What proves how much of the pool's state the held version has."""

    confirmed: Confirmation = Confirmation()  # The leader of that term said this while it led.
    vouched: Confirmation = Confirmation()  # Another member passed this on (hearsay.py).
    matches: tuple[Match, ...] = ()
    left: Confirmation = Confirmation()  # The leader said this after its scheduler had ended.
    # `cut_ms` is not 0 if a power cut has ended our own scheduler, and the held version has won
    # over the files that were left. It bounds how long the scheduler wrote after that version.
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
    """The same record on a clock that is `by_ms` ahead."""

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
