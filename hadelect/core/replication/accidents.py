"""These rules tell an accident under a running scheduler from the scheduler's own work.

Nobody can see who changed a file, so these rules are guesses. A version that loses much of the
state is saved whatever they say. They only choose between two kinds of saved copy:

- After an accident the new version is a break. Every member saves the version before it, and
  raises an alarm.
- After what looks like the scheduler's work, the leader saves a precaution: a copy without an
  alarm. Rotated logs, a compacted journal and a queue that runs empty are such work.
"""

from collections.abc import Iterable

from hadelect.core.frozen import frozen_struct
from hadelect.core.replication.versions import BreakCause

MOST_GONE = 3 / 4  # A mass deletion removes at least this share of the entries.
FEW = 20  # A mass deletion also removes at least so many entries.
MANY_EMPTIED = 5  # A scheduler may empty fewer files than this, in order to write them anew.
ALARMING_SHARE = 1 / 2  # Emptied files that held more of the state's bytes are an accident.
NOTABLE_SHARE = 1 / 4  # One file counts by its size if it holds this share of the state's bytes.
LARGE = 1 << 20  # A file of so many bytes is large.
HABIT = 20  # With so many alarms of one guessed cause, the cause is the scheduler's habit.
GUESSED = (BreakCause.VANISHED, BreakCause.ROLLED_BACK)


@frozen_struct
class Shrunk:
    """This describes a file that is empty now, or that has lost most of its length."""

    share: float  # `share` is the part of the state's bytes that the file held.
    # `is_new` means that the file shrank since the held version, not in the seconds before.
    is_new: bool = True
    is_empty: bool = True
    # `is_replaced` means that another file has taken its name, as after a compaction.
    is_replaced: bool = False
    # `is_rotated` means that its content is still in the state, under a longer name.
    is_rotated: bool = False


@frozen_struct
class Losses:
    """This describes what a new version lacks, compared with the versions of the last seconds."""

    entries: int  # `entries` is the number of entries in the fullest of those versions.
    gone: int = 0  # `gone` says how many fewer entries the new version has.
    # `is_top_gone` means that a top directory is gone, or most entries at the top are.
    is_top_gone: bool = False
    shrunk: tuple[Shrunk, ...] = ()
    # `is_rolled_back` means that a file has other content and an older time.
    is_rolled_back: bool = False


def is_mass_deletion(entries: int, gone: int) -> bool:
    return gone >= max(FEW, MOST_GONE * entries)


def has_collapsed(before: int, now: int, *, is_only: bool) -> bool:
    """Return whether a file that is no journal counts as cut, by its sizes before and now.

    A scheduler may well rewrite a small file in place, unless that is the only file of its state.
    """
    return 10 * now < before and (is_only or before >= LARGE)


def accident_in(losses: Losses) -> BreakCause | None:
    """Return the cause of the accident that these losses look like, or None.

    Example: `scancel` of 10,000 jobs empties Slurm's hash.0 to hash.9. `rm -rf *` removes them.
    """
    lost = [one for one in losses.shrunk if not one.is_rotated]
    cut = [one for one in lost if one.is_new and (one.is_empty or not one.is_replaced)]
    if (
        (is_mass_deletion(losses.entries, losses.gone) and losses.is_top_gone)
        or (sum(one.is_empty for one in lost) >= MANY_EMPTIED and bool(cut))
        or sum(one.share for one in cut) > ALARMING_SHARE
    ):
        return BreakCause.VANISHED
    return BreakCause.ROLLED_BACK if losses.is_rolled_back else None


def has_shrunk_much(losses: Losses) -> bool:
    """Return whether so much has just shrunk that the held version is worth a precaution."""
    new = [one.share for one in losses.shrunk if one.is_new]
    return bool(new) and (len(losses.shrunk) >= MANY_EMPTIED or sum(new) >= NOTABLE_SHARE)


def is_habit(cause: BreakCause | None, alarms: Iterable[BreakCause | None]) -> bool:
    """Return whether one more copy with this cause is only a precaution.

    `alarms` has the cause of each saved copy that has an alarm. Such a copy is never deleted, so a
    scheduler that looks like an accident every second would otherwise use up all the room.
    """
    return cause in GUESSED and sum(one is cause for one in alarms) >= HABIT
