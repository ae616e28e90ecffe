"""Everything that a referee of replication lets pass although a promise seems to be broken.

A referee asks for an exemption only when it would otherwise stop the day. An exemption covers that
one event and nothing that comes later. The report counts how often each one was used.
"""

from collections import Counter
from enum import Enum


class Exemption(Enum):
    """The value is the sentence that the report prints."""

    ACCEPTED_LOSS = "An operator accepted the loss for this start."
    NO_RECORD = "No member in reach, no witness and not the lock had a record of the lost writes."
    BEYOND_A_SPLIT = (
        "In mode none, the leader made the lost writes after the members in reach last heard it."
    )
    TWO_HISTORIES = (
        "In mode none, two schedulers ran without knowing of each other, and the start continues"
        " one of them."
    )
    LEADER_STAYED = (
        "In mode none, the start continues a member that led when the other leader's scheduler last"
        " ran, and that has no scheduler now."
    )
    END_UNTOLD = (
        "In mode none, the leader made the lost writes after the others last heard it, and its HAD"
        " is in reach again, but its replication daemon is not."
    )
    OLDER_BRANCH = (
        "In mode none, the loss is within the lag, and only a version with a lower number has some"
        " of the lost writes."
    )
    IDLE_BEFORE_POWER_CUT = (
        "The old leader starts after a power cut, its lag lasts until its last write, and it has"
        " saved the lost writes."
    )
    RESTORED = "The scheduler starts on the files that an operator has restored or adopted."
    EDITED = "Somebody changed the files of the last leader, and the scheduler starts on them."
    JUST_CHANGED = "Somebody changed the files less than a second before they were used."
    CHANGED_AFTER_PERMIT = "Somebody changed the files between the permit and the start."
    DESTROYED = "An accident destroyed the only copy of the last writes."
    FRAGMENT = (
        "The lost writes went into a deleted state or onto another disk, and are in a saved copy"
        " with an alarm."
    )
    STOP_FORGOTTEN = (
        "The leader's disk lost the note of a planned stop, and the last writes are in a saved copy"
        " without an alarm."
    )
    TRANSFER_FAILED = "The member tried to get the newer copy for this start, and that failed."
    HOLDER_JUST_LOST = "The member that confirmed a flush lost its disk less than 3.5 s ago."
    ACCEPTED_UNSAVED = "An operator allowed one replacement without a saved copy."
    NUMBER_FORGOTTEN = "A member lost its disk, and then used the number of a version again."
    VERDICT_AFTER_FREEZE = "The HAD that said OK had just been frozen. Another one knew better."
    VERDICT_BEHIND_CUT = (
        "The HAD that said OK had just lost one direction of a link. Another one knew better."
    )

    @property
    def counter(self) -> str:
        """Return the name under which the world counts this exemption."""
        return f"excused: {self.name.lower()}"


def excuse(counters: Counter[str], exemption: Exemption) -> None:
    counters[exemption.counter] += 1
