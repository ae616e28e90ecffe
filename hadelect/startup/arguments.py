"""What a daemon is started with. The `hadelect` command has checked the options already."""

import getopt
from pathlib import Path

from hadelect.core.frozen import frozen_struct
from hadelect.core.texts.pool_name import HADELECT


class UsageError(Exception):
    """The daemon was started with a bad option, or without a supervisor."""


@frozen_struct
class Arguments:
    port: int | None = None
    config: Path | None = None
    sets: tuple[str, ...] = ()
    member: str | None = None


def parse(argv: list[str]) -> Arguments:
    """Parse a daemon's command line. Raises UsageError if an option is unknown or invalid."""
    try:
        options, rest = getopt.getopt(argv, "p:", ["port=", "config=", "set=", "member="])
    except getopt.GetoptError as error:
        raise UsageError(f"{error}; see `{HADELECT} had --help`") from None
    if rest:
        raise UsageError(f"{rest[0]} is not an option; see `{HADELECT} had --help`")
    given = dict(options)
    port = given.get("-p") or given.get("--port")
    if port is not None and not (port.isdecimal() and 0 < int(port) < 65536):
        raise UsageError(f"-p {port}: a port is a number from 1 to 65535")
    return Arguments(
        port=int(port) if port is not None else None,
        config=Path(given["--config"]) if "--config" in given else None,
        sets=tuple(value for name, value in options if name == "--set"),
        member=given.get("--member"),
    )


# HAD may start a temporary replication daemon (had/stand_in.py), which finds HAD's pid in this
# environment variable. The name must not change, because after `git pull` a running HAD starts the
# code of a later release.
HAD_PID = "HADELECT_STAND_IN_FOR"
