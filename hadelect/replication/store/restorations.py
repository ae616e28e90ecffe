"""The records that decide which alarms a successful `hadelect state restore` ends.

An alarm warns that the state may lack what a saved copy has. A restore of that copy ends the alarm.
So does a restore of a later version that the scheduler had made from the copy's version.
"""

from hadelect.core.frozen import frozen_struct
from hadelect.core.replication.versions import Lineage, Version


@frozen_struct
class Position:
    """Where the version of a saved copy stands among the other versions."""

    # Equal for the versions that one leader took in one term, with no break between them.
    stretch: str = ""
    sequence: int = 0
    entries: int = 0

    def is_part_of(self, later: Position) -> bool:
        """Return whether the scheduler has made `later` from this version, without a loss.

        The numbers of entries are compared too, because the first versions during an `rm -rf` have
        lost files, but are not marked as a break yet.
        """
        is_related = bool(self.stretch) and self.stretch == later.stretch
        return is_related and self.sequence <= later.sequence and self.entries <= later.entries


def position_of(lineage: Lineage, entries: int) -> Position:
    last, version = lineage.last_break, lineage.version
    since = f"{last.term}.{last.sequence}" if last else "-"
    return Position(f"{version.term} {lineage.store} {since}", version.sequence, entries)


@frozen_struct
class Restoration:
    """A restore that has succeeded on some head node."""

    result: Version  # Its digest is that of the restored content.
    # The name that was restored. The digest alone does not identify a saved copy, because a later
    # accident may save the same content again.
    name: str
    position: Position = Position()
