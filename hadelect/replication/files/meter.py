"""Counts the store's work, so that people can be told how far a long copy has come."""

ENTRY = 16 << 10  # To list or create an entry takes about as long as to copy this many bytes.
WRITTEN = 99  # The highest percentage, because the last sync and check are not counted.


class Meter:
    """The work since the store was opened. Any thread may read it."""

    def __init__(self) -> None:
        self.done = 0  # The copying, in bytes.
        self.files = 0  # Each time that an entry is compared, copied or saved.

    def add(self, *, entries: int = 0, size: int = 0) -> None:
        self.done += work_of(entries, size)
        self.files += entries


def work_of(entries: int, size: int) -> int:
    return entries * ENTRY + size


def work_of_adoption(entries: int, size: int) -> int:
    """Return the work to read a state, and to write its second copy."""
    return 2 * work_of(entries, size)


def work_of_first_copy(entries: int, size: int) -> int:
    """Return the work to list a peer's state, and to write it to both copies on this disk."""
    return work_of(entries, 0) + 2 * work_of(entries, size)


def percent(done: int, whole: int) -> int:
    return min(WRITTEN, 100 * done // whole) if whole else 0
