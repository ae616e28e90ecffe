"""Keeps the scheduler from giving job ids twice after the restore of a backup.

Every start skips the ids that the members have recorded (state_dir/ledger.py). A pool that
was set up anew has no record of the ids that were given after the backup, so the operator must name
them. A pool cannot tell whether it has made the backup itself, so every restore of a backup
without --next-job-id advises the operator to use that option.
"""

from hadelect.config.model import Config
from hadelect.core.frozen import replace
from hadelect.core.messages import JobIds
from hadelect.core.texts.pool_name import HADELECT
from hadelect.pb.control_pb2 import RestoreStateRequest
from hadelect.schedulers.service import Service
from hadelect.schedulers.table import service_of
from hadelect.state_dir.ledger import Ledger
from hadelect.system.manual import manual

OPTION = "--next-job-id"
NEW_POOL = (
    "hadelect skips only the job ids that this pool has recorded; if the pool was set up anew since"
    f" the backup, restore with {OPTION} ID, where ID is above every id of the earlier pool"
)
UNKNOWN_SCHEDULER = (
    "without HAD_SCHEDULER, hadelect skips no job ids; if the scheduler has job ids, raise its next"
    f" id yourself ({manual('admin/restore.md')})"
)


class RestoredIds:
    """The job ids of one `hadelect state restore`. `ledger` is None without HAD_SCHEDULER."""

    def __init__(self, request: RestoreStateRequest, config: Config, ledger: Ledger | None) -> None:
        self._wanted = request.next_job_id
        self._applies = request.is_backup or bool(request.next_job_id)
        self._service = service_of(lambda: config)
        has_ids = self._service is not None and type(self._service).counter is not Service.counter
        self._ledger = ledger if has_ids and self._applies else None
        self._recorded = JobIds()

    def refusal(self) -> str:
        wanted = self._wanted
        if not wanted:
            return ""
        if self._service is None or self._ledger is None:
            return f"{OPTION} needs a HAD_SCHEDULER that has job ids"
        is_valid = wanted < 1 << 31 and self._service.later_id(wanted - 1, wanted) == wanted
        return "" if is_valid else f"{OPTION} {wanted} is above the scheduler's highest job id"

    def record(self) -> None:
        """Make the next start skip ids, as after a crash. Call this while no scheduler runs."""
        if self._ledger is not None:
            known = self._ledger.newest
            next_id = max(known.next_id, self._wanted)
            self._ledger.add(replace(known, next_id=next_id, is_closed=False))
            self._recorded = self._ledger.newest

    def before_start(self) -> str:
        """Return what the operator must know before the scheduler starts, or ""."""
        if self._ledger is None:
            return UNKNOWN_SCHEDULER if self._applies and self._service is None else ""
        if self._wanted:
            return f"new jobs will get ids above {self._wanted}"
        return NEW_POOL

    def after_start(self) -> str:
        if self._ledger is None:
            return self.before_start()
        now = self._ledger.newest
        has_skipped = now.last_void not in {0, self._recorded.last_void}
        if not has_skipped or now.last_void < self._wanted:
            return f"warning: job ids may be given twice; see `{HADELECT} history`"
        skipped = f"job ids {now.first_void} to {now.last_void} are skipped"
        if self._wanted:
            return skipped
        return (
            f"{skipped}; if the pool was set up anew, and the earlier pool has given higher ids,"
            f" repeat this command at once with {OPTION} ID, where ID is above all of them"
        )
