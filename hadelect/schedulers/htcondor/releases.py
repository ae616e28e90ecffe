"""Finds and compares the releases of HTCondor that the head nodes of a schedd have.

A release is the first two numbers of the version, such as "25.0". The third number counts only bug
fixes. DAGMan runs finished nodes again if it does not understand the node log of a newer release.
"""

import re
from pathlib import Path

from hadelect.core.messages import Facts
from hadelect.schedulers.htcondor.tools import Tools
from hadelect.system.paths import exists

# The name in the result of `facts`. hadelect 0.8.0 does not send this fact, and ignores it.
RELEASE = "release"


class OwnRelease:
    """Remembers this machine's release, so that `condor_version` runs only after a change."""

    def __init__(self) -> None:
        self._changed: list[int] | None = None  # The ctimes of the programs at the last answer.
        self._installed = ""
        self._running = (0, "")  # The schedd's pid, and the newest release that it has seen.

    def installed(self, tools: Tools, program: str) -> str:
        """Return the release on the disk, or else the last one that was known, or else ""."""
        programs = (Path(program), Path(tools.path_of("condor_version")))
        changed = [path.stat().st_ctime_ns for path in programs if exists(path)]
        if changed != self._changed:
            output = tools.run("condor_version").output
            if named := re.search(r"CondorVersion: (\d+\.\d+)", output):
                self._changed, self._installed = changed, named[1]
        return self._installed

    def newest_under(self, pid: int, installed: str) -> str:
        """Return the newest release that may have written a node log while the schedd `pid` ran.

        A running schedd keeps its own release, but starts the shadows that are installed now.
        """
        earlier = self._running[1] if self._running[0] == pid else ""
        self._running = (pid, max(earlier, installed, key=_numbers))
        return self._running[1]


def why_older(own: Facts, leaders: Facts, leader: str) -> str:
    """Return why a move to the standby would be a downgrade, or "". Unknown releases are none."""
    ours, theirs = (dict(facts).get(RELEASE, "") for facts in (own, leaders))
    if not () < _numbers(ours) < _numbers(theirs):
        return ""
    return (
        f"its HTCondor {ours} is older than HTCondor {theirs} on {leader}, so finished nodes of a"
        " DAG could run again; install that release"
    )


def _numbers(release: str) -> tuple[int, ...]:
    found = re.fullmatch(r"(\d{1,9})\.(\d{1,9})", release)
    return tuple(map(int, found.groups())) if found else ()
