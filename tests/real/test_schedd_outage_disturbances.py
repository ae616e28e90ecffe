"""A schedd survives a short network outage, and a long outage loses no job."""

import re
from collections import defaultdict
from collections.abc import Sequence

import pytest

from tests.real.disturbances import LAST_JOBS_SECONDS
from tests.real.get_htcondor import EVENTS, SCHEDD
from tests.real.htcondor_disturbances import CondorUsers, users_of_a_pool
from tests.real.judge import Judge
from tests.real.outages import OutageStories, Queue
from tests.support.waiting import wait_until

EVENT = re.compile(
    r"^\d{3} \(0*(\d+)\.000\.000\) \S+ \S+ (.*\n(?:\tFileTransfer.*\n)?)", re.MULTILINE
)
# The events of a job whose end its shadow has missed. Such a job runs again, as schedulers.md says.
UNHEARD_END = re.compile(
    r"transferring output files\nJob disconnected.*\nJob reconnection failed"
    r"|Shadow exception!\n\tFileTransfer::Download called during active transfer"
)
SLOTS = """
date +%s; condor_q -allusers -name ha-schedd@ -af:jh JobStatus JobCurrentReconnectAttempt RemoteHost
condor_status -direct $(hostname -f) -af:h Name State Activity EnteredCurrentActivity JobId
tail -n 150 /var/log/condor/StartLog
"""


class ScheddQueue(Queue):
    hadelect, unit, pause = SCHEDD, "hadelect-had@schedd.service", 0.5

    def __init__(self, users: CondorUsers) -> None:
        self.schedd, self.negotiator, self.machines = users.schedd, users.negotiator, users.machines
        self.witness, self.schedulers = users.login, users.schedd.controllers
        self._losses = self.schedd.reported_losses()

    def submit(self, name: str, script: str, *, is_held: bool) -> str:
        done = self.witness.try_sh(self.schedd.submission(name, script, is_held=is_held))
        return "" if done.returncode else done.stdout.split()[-1]

    def cancel(self, job_id: str) -> bool:
        return not self.witness.try_sh(self.schedd.alice(f"condor_rm {job_id}")).returncode

    def unfinished(self) -> set[str]:
        query = "condor_q -constraint '!member(JobStatus, {3, 4})' -af:j JobStatus"
        return set(self.witness.sh(self.schedd.alice(query)).split()[::2])

    def harm(self) -> Sequence[str]:
        """Return the newly reported losses, because each makes the administrator warn the users."""
        new = self.schedd.reported_losses() - self._losses
        self._losses |= new
        return sorted(new)

    def ended_unheard(self) -> set[str]:
        events_by_job = defaultdict[str, str](str)
        for cluster, line in EVENT.findall(self.witness.sh(f"cat /shared/alice/{EVENTS}")):
            events_by_job[f"{cluster}.0"] += line
        return {job_id for job_id, events in events_by_job.items() if UNHEARD_END.search(events)}

    def repair(self) -> None:
        """`status` may be OK for a minute before it names the slot of a lost job."""
        self.witness.try_sh(self.schedd.alice("condor_rm alice"))
        Judge(self.negotiator).follow_advice_until_ok(may_lose=False)
        states = f"sleep 1; condor_status -direct {self.witness.full_name} -af State"

        def slots_are_free() -> bool:
            is_claimed = "Claimed" in self.witness.sh(states)
            self.schedd.forget_stuck_jobs()
            Judge(self.schedd).follow_advice_until_ok(may_lose=True)
            return not is_claimed

        wait_until(
            slots_are_free,
            LAST_JOBS_SECONDS,
            lambda: f"`status` does not name a blocked slot:\n{self.witness.try_sh(SLOTS).stdout}",
        )


class TestOutages(OutageStories):
    @pytest.fixture(scope="class")
    @classmethod
    def queue(cls, root, package, tmp_path_factory, quiet):
        home = tmp_path_factory.mktemp("outages")
        with quiet.busy(), users_of_a_pool(home, root, package) as users:
            users.schedd.reuse_claims()
            yield ScheddQueue(users)
