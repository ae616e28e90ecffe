"""Ends the thread that writes a log or a history, so that a test can read the whole file."""

from hadelect.log import Log
from hadelect.reports.history.history_file import History


def finish_writing(file: Log | History) -> None:
    """Wait much longer than `close` does, because the machine may be busy."""
    file._writer.stop_within(60)
    if isinstance(file, Log) and file._terminal:
        file._terminal.stop_within(60)
