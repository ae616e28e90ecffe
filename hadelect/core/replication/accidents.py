"""These rules guess whether a large loss of files under a running scheduler is an accident or the
scheduler's own work.

Nobody can see who changed a file. So whenever a new version loses much of the state, the version
before it becomes a saved copy. The rules only choose between two kinds of saved copy:

- After an accident, every head node saves the previous version and raises an alarm. The new version
  is marked as a break, which means that no scheduler made it.
- After what looks like the scheduler's work, only the leader saves a copy, without an alarm. Such a
  copy is called a precaution. Rotated logs, a compacted journal and a queue that runs empty are
  such work.
"""

from collections.abc import Iterable

from hadelect.core.frozen import frozen_struct
from hadelect.core.replication.versions import BreakCause

MOST_GONE = 3 / 4  # A mass deletion removes at least this share of the entries.
FEW = 20  # A mass deletion also removes at least so many entries.
MANY_EMPTIED = 5  # A scheduler may empty fewer files than this, in order to write them anew.
ALARMING_SHARE = 1 / 2  # Emptied files that held more of the state's bytes are an accident.
NOTABLE_SHARE = 1 / 4  # A file's size is examined if it has this share of the state's bytes.
LARGE = 1 << 20  # A file of so many bytes is large.
HABIT = 20  # After this many alarms with one guessed cause, it is the scheduler's habit.
GUESSED = (BreakCause.VANISHED, BreakCause.ROLLED_BACK)


@frozen_struct
class Shrunk:
    """Shrunk describes one file of the state that has become empty, or has lost most of its
    length.
    """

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
    """Losses describes what a new version lacks, compared with the versions of the last seconds:
    how many files are gone, which files have shrunk, and whether a file was replaced by an older
    one.
    """

    entries: int  # `entries` is the number of entries in the fullest of those versions.
    gone: int = 0  # `gone` says how many fewer entries the new version has.
    # `is_top_gone` means that a directory directly below STATE_FILE is gone, or that most entries
    # at that level are gone.
    is_top_gone: bool = False
    shrunk: tuple[Shrunk, ...] = ()
    # `is_rolled_back` means that a file has other content and an older time.
    is_rolled_back: bool = False


def is_mass_deletion(entries: int, gone: int) -> bool:
    """Return whether at least three quarters of the state's files and directories have vanished,
    and at least 20 of them. `entries` is how many there were, and `gone` is how many have vanished.
    """
    return gone >= max(FEW, MOST_GONE * entries)


def has_collapsed(before: int, now: int, *, is_only: bool) -> bool:
    """Return whether a file has shrunk suspiciously, from `before` bytes to `now` bytes.

    It must have lost more than nine tenths of its size. It must also have been large, or be the
    only file of the state (`is_only`), because a scheduler may well rewrite a small file in place.
    """
    return 10 * now < before and (is_only or before >= LARGE)


def accident_in(losses: Losses) -> BreakCause | None:
    """Return the kind of accident that these losses of files look like, or None if they look like
    the scheduler's own work.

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
    """Return whether a new version has emptied or shortened so many files that the previous version
    should become a saved copy without an alarm.

    That is so if a file has just shrunk, and at least five have done so in the last seconds. It is
    also so if the files that have just shrunk had at least a quarter of the state's bytes.
    """
    new = [one.share for one in losses.shrunk if one.is_new]
    return bool(new) and (len(losses.shrunk) >= MANY_EMPTIED or sum(new) >= NOTABLE_SHARE)


def is_habit(cause: BreakCause | None, alarms: Iterable[BreakCause | None]) -> bool:
    """Return whether a loss of files that looks like an accident has happened so often that it must
    be the scheduler's normal behaviour, and needs no further alarm.

    `cause` is the kind of this loss. `alarms` has the cause of each existing saved copy with an
    alarm. Return True if `cause` is deleted or rolled-back files, and occurs there at least HABIT
    times.
    """
    # A saved copy with an alarm is never deleted automatically. So a scheduler that looks like an
    # accident every second would fill the disk.
    return cause in GUESSED and sum(one is cause for one in alarms) >= HABIT
