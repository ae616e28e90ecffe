"""Watches whether slurmdbd takes slurmctld's records.

slurmctld goes on serving users without slurmdbd, and keeps the records in its memory. But if
slurmdbd accepts a connection and does not answer, slurmctld can neither stop nor start.
"""

import math
import re
from collections.abc import Callable

from hadelect.core.fault_names import FaultName
from hadelect.schedulers.machine import ToolResult, account_of
from hadelect.schedulers.service import Obstacle, Severity
from hadelect.schedulers.slurm.conf import SlurmConf, number_in
from hadelect.schedulers.slurm.source_address import Slurmdbd

WAITING_SECONDS = 20.0
BATCH = 1_000  # slurmctld sends at most this many records at once.
QUEUE = re.compile(r"^DBD Agent queue size: *(\d+)", re.MULTILINE)
# A locked database still answers reads, so only a write reveals the lock. When sacctmgr asks for
# confirmation, we answer "no", so the write is rolled back. It would change nothing anyway, because
# root is always an administrator.
TRIAL = ("sacctmgr", "modify", "user", "where", "name=root", "set", "adminlevel=admin")
READ = ("sacctmgr", "show", "cluster")
# After a TRIAL has hung, `has_hung` does not repeat it for this long, because each one occupies a
# thread of slurmdbd until the database's lock ends.
HANG_KEPT_SECONDS = 300.0
HANGS = (
    "slurmdbd hangs, or its database is locked, and no slurmctld can stop or start meanwhile;"
    " end the lock, or stop slurmdbd"
)
# Each further slurmctld would wait for a row that slurmdbd has locked, and slurmdbd would exit.
UNREGISTERED = (
    "slurmdbd does not register the new slurmctld; do not restart slurmctld; if this lasts, run"
    " `systemctl kill -s KILL slurmdbd; systemctl restart slurmdbd` on {hosts}"
)


def has_accounting(conf: SlurmConf | None) -> bool:
    return conf is not None and "slurmdbd" in conf.values.get("accountingstoragetype", "")


def slurmdbd_of(conf: SlurmConf) -> Slurmdbd | None:
    values = conf.values
    account = account_of(values.get("slurmuser", "root"))
    if account is None or not has_accounting(conf):
        return None
    hosts = (
        values.get("accountingstoragehost", "localhost"),
        values.get("accountingstoragebackuphost", ""),
    )
    port = number_in(values, "accountingstorageport", 6819)
    return Slurmdbd(tuple(filter(None, hosts)), port, account.pw_uid)


class Accounting:
    """Watches slurmdbd for one run of slurmctld. Times are seconds on the monotonic clock."""

    def __init__(self, run: Callable[..., ToolResult]) -> None:
        self._run = run
        self._size = 0
        self._waits_since = math.inf
        self._hung_at = -math.inf

    def answers(self) -> bool:
        return self._run(*READ).code == 0

    def hangs(self) -> bool:
        """Return whether a write times out.

        A slurmdbd that is down refuses the write at once, and does no harm.
        """
        return self._run(*TRIAL, given="n\n").code is None

    def has_hung(self, now: float) -> bool:
        """Like `hangs`, but remember a hang for HANG_KEPT_SECONDS, or until slurmdbd is stopped."""
        if now - self._hung_at > HANG_KEPT_SECONDS:
            self._hung_at = now if self.hangs() else -math.inf
        elif self._run(*READ).code not in {0, None}:  # slurmdbd has been stopped.
            self._hung_at = -math.inf
        return now - self._hung_at <= HANG_KEPT_SECONDS

    def obstacles(self, now: float) -> list[Obstacle]:
        """Report a fault if records have waited in slurmctld's memory for WAITING_SECONDS."""
        found = QUEUE.search(self._run("sdiag").output)
        if found is None:
            return []
        size, before = int(found[1]), self._size
        self._size = size
        if size < before or not size:
            self._hung_at = -math.inf
        # slurmctld sends the oldest BATCH records at once. So if a queue of at most that size has
        # shrunk, all its old records were sent, and the remaining ones are new.
        if not size or size < before <= BATCH:
            self._waits_since = math.inf
        if size:
            self._waits_since = min(self._waits_since, now)
        if now - self._waits_since < WAITING_SECONDS:
            return []
        text = (
            "accounting records wait in slurmctld's memory, and a crash would lose them; see"
            " `sdiag` and `systemctl status slurmdbd`"
        )
        waiting = Obstacle(Severity.WARNING, text, FaultName.ACCOUNTING_WAITS)
        hanging = Obstacle(Severity.NOT_READY, HANGS, FaultName.ACCOUNTING_HANGS)
        return [waiting, hanging] if size >= before and self.has_hung(now) else [waiting]
