"""Ends the thread that writes a log or a history, so that a test can read the whole file."""

from hadelect.history.history_file import History
from hadelect.log import Log


def written(file: Log | History) -> None:
    """Its end, however busy the thread that writes: for a hung disk a daemon waits a second."""
    file._writer.stop_within(60)
