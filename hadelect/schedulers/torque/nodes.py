"""Finds out whether the compute nodes report to this head node, or would after a move.

pbs_mom reports only to the hosts in its $pbsserver lines, and resets a connection from any other.
"""

import math
import re
import time
from collections.abc import Callable, Iterator

from hadelect.core.fault_names import FaultName
from hadelect.schedulers.machine import ToolResult
from hadelect.schedulers.service import Obstacle, Severity

AGAIN_SECONDS = 30.0  # While all is well, a question is repeated only after this time.
SILENT_SECONDS = 55.0  # pbs_mom reports every 45 s, unless status_update_time is set.
NODE_SECONDS = 1.0  # This limit is short, so that a move does not wait for a node that is off.
# So many nodes are asked, and all of them must refuse a standby before that is an obstacle. The
# fault of one node is not a fault of the pool.
SAMPLE = 3
NODE_STATE = re.compile(r"^(\S+) +([a-z,-]+) *$", re.MULTILINE)
# SIGHUP makes pbs_mom read its configuration again. A restart of pbs_mom would lose the exit codes
# of the running jobs.
RELOAD_MOM = "pkill -HUP -ox pbs_mom"
REMEDY = (
    "give mom_priv/config of every node a $pbsserver line for each head node, and run"
    f" `{RELOAD_MOM}` there"
)


class Nodes:
    def __init__(self, run: Callable[..., ToolResult]) -> None:
        self._run = run
        # The names of at most SAMPLE nodes that report to pbs_server.
        self._reporting: list[str] = []
        self._silent_since: float | None = None
        self._listed_at = self._accepted_at = -math.inf

    def refresh(self, *server: str) -> None:
        """Ask `pbsnodes` which compute nodes report to pbs_server, and remember the answer.

        `server` has the options that choose the pbs_server, such as `-s localhost:15001`. Offline
        nodes are ignored, because they need not report.
        """
        if self._reporting and time.monotonic() - self._listed_at < AGAIN_SECONDS:
            return
        ran = self._run("pbsnodes", *server, "-l", "all")
        if ran.code != 0:
            return
        nodes = [node for node in NODE_STATE.findall(ran.output) if "offline" not in node[1]]
        reporting = [name for name, state in nodes if not re.search("down|unknown", state)]
        self._reporting, self._listed_at = reporting[:SAMPLE], time.monotonic()
        if reporting or not nodes:
            self._silent_since = None
        elif self._silent_since is None:
            self._silent_since = self._listed_at

    def silence_obstacles(self) -> Iterator[Obstacle]:
        """Yield a fault if no compute node has reported to pbs_server for SILENT_SECONDS.

        The leader does not hand over, because all nodes may be off.
        """
        since = self._silent_since
        if since is not None and time.monotonic() - since > SILENT_SECONDS:
            text = f"no node reports to pbs_server, so no job starts; if the nodes are on, {REMEDY}"
            yield Obstacle(Severity.NOT_READY, text, FaultName.NODES_REFUSE)

    def refusal_obstacles(self, *, in_doubt: bool) -> Iterator[Obstacle]:
        """Yield a fault if the compute nodes refuse connections from this standby."""
        nodes = self._reporting
        if not nodes or (not in_doubt and time.monotonic() - self._accepted_at < AGAIN_SECONDS):
            return
        asked = (
            self._run("momctl", "-q", "version", "-h", one, seconds=NODE_SECONDS) for one in nodes
        )
        if not all(ran.code and "Connection reset" in ran.output for ran in asked):
            self._accepted_at = time.monotonic()
            return
        self._accepted_at = -math.inf
        text = f"pbs_mom on {nodes[0]} refuses this head node, so no job would start; {REMEDY}"
        yield Obstacle(Severity.UNABLE, text, FaultName.NODES_REFUSE)
