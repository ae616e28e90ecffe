"""A replication daemon stores these records for its next run. All else may be forgotten.

Provenance is raft's HardState: it is on disk before the next piece of work begins. The lag record
is written in the background, because an older one only makes the lag longer.
"""

from enum import Enum

from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.replication.versions import BreakCause, TermEnd
from hadelect.core.vocabulary import NO_TERM, Millis, Name, Term

LONG_AGO = Millis(-(10**12))
# In a Match, this stands for the leader of a term whose seat nobody has now.
FORMER_MEMBER = Name("")

# --- Who wrote the live files ---


class Phase(Enum):
    """A phase says what has happened to the live files since our scheduler was started on them."""

    # Our scheduler never ran on the files, or another member's version has replaced them.
    COPY = "copy"
    # Our scheduler may have written to the files since the held version was taken.
    RUNNING = "running"
    ENDED = "ended"  # Our scheduler has ended. Any later change is somebody else's.
    EDITED = "edited"  # Somebody else has changed the files since. They are still the state.
    CRASHED = "crashed"  # A power cut has left the files, and the held version wins over them.
    REPLACED = "replaced"  # The files were seen missing. What is there now is not the state.


@frozen_struct
class Provenance:
    """The provenance is the proof that the live files may become a version.

    The store adds the boot and the directory for which it holds (provenance_file.py).
    """

    # `term` is the term in which we wrote last. It is NO_TERM exactly in phase COPY.
    term: Term = NO_TERM
    phase: Phase = Phase.COPY
    # `gap` says why the files do not continue the held version. It is None if they do.
    gap: BreakCause | None = None


# --- How old the held version is ---


@frozen_struct
class Confirmation:
    """The held version had all of the pool's state at `at`, if nobody led after `term`."""

    at: Millis = LONG_AGO
    term: Term = NO_TERM
    # `is_final` means that the scheduler of that term was gone by then, and writes no more.
    is_final: bool = False


@frozen_struct
class Match:
    """A Match compares our copy with one member's, as in raft. This member has a Match, too."""

    name: Name
    led: Term = NO_TERM  # `led` is the last term that the member led, as far as we know.
    # The held version has all that the member had at the time `copied_until`.
    copied_until: Millis = LONG_AGO
    # `holds` is the last version of our line that the member was seen to hold.
    holds: TermEnd | None = None
    # `current_until` is when the version `holds` last had all of our line.
    current_until: Millis = LONG_AGO


@frozen_struct
class LagRecord:
    """This record proves how much of the pool's state the held version has."""

    # `confirmed` is what the leader of that term said while it led.
    confirmed: Confirmation = Confirmation()
    # `vouched` is what another member passed on (hearsay.py).
    vouched: Confirmation = Confirmation()
    matches: tuple[Match, ...] = ()
    # `left` is what the leader said after its scheduler had ended.
    left: Confirmation = Confirmation()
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
    """Return the same record on a clock that is `by_ms` ahead."""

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
