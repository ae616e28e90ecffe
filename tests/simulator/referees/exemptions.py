"""Everything that a referee lets pass although a promise seems to be broken.

A referee asks for an exemption only when it would otherwise stop the day. An exemption covers that
one event and nothing that comes later. The report counts how often each one was used.
limits.py has three more ways to two schedulers.
"""

from collections import Counter
from enum import Enum

BAD_NETWORK_MS = 15_000  # How much later a very slow or lossy network may deliver news.


class Exemption(Enum):
    """The value is the sentence that the report prints."""

    # Two schedulers. In mode none, each excuse ends `resolve_ms` after its cause (partitions.py).
    SPLIT_BY_FROZEN_RELAY = "In mode none, only a frozen member connected the two leaders."
    SPLIT_BY_CUT_LINK = "In mode none, other members had to tell the two leaders of each other."
    SPLIT_ON_BAD_NETWORK = (
        "In mode none, a very slow or lossy network made a split up to BAD_NETWORK_MS longer."
    )
    MEMBERS_GIVEN_UP = (
        "An operator said that members are gone, whose lists could still elect a leader. Two"
        " schedulers still stop the day."
    )
    # A start beside a scheduler that has had its SIGKILL, and hangs in the kernel.
    HUNG_ON_OWN_STATE = "The hung scheduler shares no state with the new one."
    FORCED_MOVE = "An operator forced the move after the kill."
    HUNG_UNTOLD = "The hung scheduler's member has been up and in reach for at most 1.5 s."
    HUNG_ON_BAD_NETWORK = "A very slow or lossy network delayed the news by up to BAD_NETWORK_MS."
    # Lost writes.
    ACCEPTED_LOSS = "An operator accepted the loss for this start."
    NO_RECORD = (
        "No member in reach, no witness and not the lock had a record of the lost writes. The mode"
        " is none, or records were lost with a disk, or an operator has given up members."
    )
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
    DESTROYED = "An accident destroyed the only copy of the last writes."
    FRAGMENT = (
        "The lost writes went into a deleted state or onto another disk, and are in a saved copy"
        " with an alarm."
    )
    STOP_FORGOTTEN = (
        "The leader's disk lost the note of a planned stop, and the last writes are in a saved copy"
        " without an alarm."
    )
    ACCEPTED_UNSAVED = "An operator allowed one replacement without a saved copy."
    NUMBER_FORGOTTEN = "A member lost its disk, and then used the number of a version again."
    VERDICT_AFTER_FREEZE = "The HAD that said OK had just been frozen. Another one knew better."
    VERDICT_BEHIND_CUT = (
        "The HAD that said OK had just lost one direction of a link. Another one knew better."
    )
    # The reports about the past.
    WRITTEN_AFTER_FREEZE = "A time is wrong by at most the length of a freeze at that time."
    LATE_HEARTBEAT = "A gap seems shorter, by at most three times the streams' keepalive."
    PRESUMED_RUN = "A gap seems to begin with the end of a leader whose election was not read."
    HISTORY_GONE = "A run is ruled out, whose member has since been wiped or removed."
    RUN_UNSEEN = "An outage that is called doubtful has a run after the last line about that run."
    SPLIT_WITHOUT_LINES = "A split is missed, because no lines show the two runs at the same time."
    OUTAGE_WITHOUT_LINES = "An outage is missed, because no line shows an earlier run."
    DOUBT_AFTER_HANG = "A split is called possible after a kill that had failed."
    DOUBT_AFTER_CUT = "A split is called possible within 2.5 s of a leader's line about a rival."

    @property
    def counter(self) -> str:
        """Return the name under which the world counts this exemption."""
        return f"excused: {self.name.lower()}"


def excuse(counters: Counter[str], exemption: Exemption) -> None:
    counters[exemption.counter] += 1
