"""This file defines the two records that a replication daemon stores on disk for its next run.

A Provenance says who last wrote the scheduler's files. It must be on disk before the daemon works
on those files again.

A LagRecord says until when the local copy was current. It is written in the background, because an
outdated record only makes the lag look longer.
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
    """A Phase says what has last happened to the live files (STATE_FILE) on this head node. For
    example, they are a standby's copy (COPY), the local scheduler writes to them (RUNNING), or
    somebody has edited them after its end (EDITED).
    """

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
    """A Provenance says who last wrote this head node's live files (STATE_FILE), and in which term.

    It decides whether these files may become a new version of the state. On disk it also has the
    boot and the directory for which it is valid (replication/store/provenance_file.py).
    """

    # `term` is the last term in which our scheduler wrote. It is NO_TERM exactly in phase COPY.
    term: Term = NO_TERM
    phase: Phase = Phase.COPY
    # `gap` says why the live files are not simply the held version plus the scheduler's writes. The
    # next version is then a break with this cause. `gap` is None in the usual case.
    gap: BreakCause | None = None


# --- How old the held version is ---


@frozen_struct
class Confirmation:
    """A Confirmation says that the local copy had all writes of the pool at the time `at`.

    It is true only if no scheduler has run in a term after `term`.
    """

    at: Millis = LONG_AGO
    term: Term = NO_TERM
    # `is_final` means that the scheduler of `term` had ended by then, so no more writes follow.
    is_final: bool = False


@frozen_struct
class Match:
    """A Match says how the local copy compares with the copy on the head node `name`.

    The local copy has everything that `name` had at the time `copied_until`. The copy on `name`
    last had all of our writes at the time `current_until`.

    In a head node's Match about itself, `copied_until` says until when the held version has all
    writes to the live files.
    """

    name: Name
    led: Term = NO_TERM  # `led` is the last term that the head node led, as far as we know.
    # The held version has everything that the head node had at the time `copied_until`.
    copied_until: Millis = LONG_AGO
    # `holds` is the last version of our lineage that the head node was seen to have.
    holds: TermEnd | None = None
    # `current_until` is the last time at which the version `holds` had all writes of our lineage.
    current_until: Millis = LONG_AGO


@frozen_struct
class LagRecord:
    """A LagRecord holds the times at which the local copy was known to have all writes, and who
    confirmed each. The lag is computed from it.
    """

    # `confirmed` is what a leader confirmed while it led.
    confirmed: Confirmation = Confirmation()
    # `vouched` is what another head node passed on second-hand (hearsay.py).
    vouched: Confirmation = Confirmation()
    matches: tuple[Match, ...] = ()
    # `left` is what the last leader confirmed after its scheduler had ended.
    left: Confirmation = Confirmation()
    # `cut_ms` is not 0 if a power cut has ended our own scheduler, and the held version was
    # preferred to the files that were left. The scheduler wrote for at most `cut_ms` after that
    # version.
    cut_ms: Millis = Millis(0)

    def match(self, name: Name) -> Match:
        """Return the entry that says how the local copy compares with the copy of the head node
        `name`. Return an entry without times if nothing is known about that head node.
        """
        for match in self.matches:
            if match.name == name:
                return match
        return Match(name)


def with_match(record: LagRecord, new: Match) -> LagRecord:
    """Return a copy of `record` in which `new` replaces the entry about the head node `new.name`.
    The entry is added if there is none.
    """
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
