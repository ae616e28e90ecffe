"""How a command reports trouble: by its exit code, a Failure, or a line for the user."""

from collections.abc import Callable
from enum import IntEnum


class Exit(IntEnum):
    """The exit code of a `hadelect` command.

    The codes 0 to 3 report on the pool, such as 1 for "degraded" and 2 for "no leader". If the
    command itself cannot run, for example after a usage error, the code is 64 or higher, so that a
    script can tell the two apart.
    """

    OK = 0
    # Code 1 has three names, because different commands give it for different negative answers.
    REFUSED = 1
    DEGRADED = 1
    NONE = 1
    NO_LEADER = 2  # There is no leader, or more than one.
    NO_ANSWER = 3  # No member answered.
    USAGE = 64  # EX_USAGE of sysexits.h. click's own code 2 would mean "no leader".
    NO_INPUT = 66  # EX_NOINPUT: a file cannot be read.
    INTERNAL = 70  # EX_SOFTWARE: hadelect has a bug.
    CANNOT_WRITE = 74  # EX_IOERR: stdout or the file of a backup cannot be written.
    TEMPORARY = 75  # EX_TEMPFAIL: the same command may succeed in a moment.
    CONFIG = 78  # EX_CONFIG: the configuration has an error.
    INTERRUPTED = 130
    BROKEN_PIPE = 141  # 128 + SIGPIPE: the reader of stdout has gone.


class Failure(Exception):
    """Ends a command with an error message and an exit code."""

    def __init__(self, message: str, code: Exit) -> None:
        super().__init__(message)
        self.message, self.exit_code = message, code


type Say = Callable[[str], None]  # Shows one line to the user.
