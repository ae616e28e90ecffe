"""Guesses whether a large loss of files under a running scheduler is an accident.

Nobody can see who changed a file. So whenever a new version loses much of the state, the version
before it becomes a saved copy. The rules only choose between two kinds of saved copy:

- After an accident, every head node saves the previous version and raises an alarm. The new version
  is marked as a break.
- After what looks like the scheduler's work, only the leader saves a copy, without an alarm. Such a
  copy is called a precaution. Rotated logs, a compacted journal and a queue that runs empty are
  such work.
"""

from collections.abc import Iterable

from hadelect.core.frozen import frozen_struct
from hadelect.core.replication.versions import BreakCause

MOST_GONE = 3 / 4  # A mass deletion removes at least this share of the entries.
FEW = 20  # A mass deletion also removes at least this many entries.
MANY_EMPTIED = 5  # A scheduler may empty fewer files than this, in order to write them anew.
# It is an accident if files that held more than this share of the state's bytes are truncated.
ALARMING_SHARE = 1 / 2
# A file that is not empty counts as shrunk only if it held this share of the state's bytes.
NOTABLE_SHARE = 1 / 4
LARGE = 1 << 20  # In bytes.
# A cause in GUESSED raises no further alarm once this many saved copies have an alarm for it.
HABIT = 20
GUESSED = (BreakCause.VANISHED, BreakCause.ROLLED_BACK)


@frozen_struct
class Shrunk:
    """A file of the state that has become empty, or has lost most of its length."""

    share: float  # The part of the state's bytes that the file held.
    is_new: bool = True  # The file shrank since the held version, not in the seconds before.
    is_empty: bool = True
    is_replaced: bool = False  # Another file has taken its name, as after a compaction.
    is_rotated: bool = False  # Its content is still in the state, under a longer name.


@frozen_struct
class Losses:
    """What a new version lacks, compared with the versions of the last seconds."""

    entries: int  # The number of entries in the fullest of those versions.
    gone: int = 0  # How many fewer entries the new version has.
    # A directory directly below STATE_FILE is gone, or most entries at that level are gone.
    is_top_gone: bool = False
    shrunk: tuple[Shrunk, ...] = ()
    is_rolled_back: bool = False  # A file has other content and an older time.


def is_mass_deletion(entries: int, gone: int) -> bool:
    return gone >= max(FEW, MOST_GONE * entries)


def has_collapsed(before: int, now: int, *, is_only: bool) -> bool:
    """Return whether a file has shrunk suspiciously, from `before` bytes to `now` bytes.

    The file must have been large, or be the only file of the state (`is_only`), because a scheduler
    may well rewrite a small file in place.
    """
    return 10 * now < before and (is_only or before >= LARGE)


def accident_in(losses: Losses) -> BreakCause | None:
    """Return the accident that the losses look like, or None if they look like a scheduler's work.

    Example: `scancel` of 10,000 jobs empties Slurm's directories hash.0 to hash.9, which is no
    accident. `rm -rf *` removes these directories, which is an accident.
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
    """Return whether files have shrunk so much that the previous version becomes a precaution."""
    new = [one.share for one in losses.shrunk if one.is_new]
    return bool(new) and (len(losses.shrunk) >= MANY_EMPTIED or sum(new) >= NOTABLE_SHARE)


def is_habit(cause: BreakCause | None, alarms: Iterable[BreakCause | None]) -> bool:
    """Return whether this kind of loss is so frequent that it needs no further alarm.

    `alarms` has the cause of each existing saved copy with an alarm. Such a copy is never deleted
    automatically, so a scheduler that looks like an accident every second would fill the disk.
    """
    return cause in GUESSED and sum(one is cause for one in alarms) >= HABIT
