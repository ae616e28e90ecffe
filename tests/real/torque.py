"""A TORQUE cluster as its own manual sets it up: one pbs_server, on the first head node.

HADELECT_TORQUE names what `make install DESTDIR=…` of TORQUE has made, with its default paths and
its units in usr/lib/systemd/system.
"""

import contextlib
import os
import re
import shutil
import time
from collections.abc import Collection, Iterator, Sequence
from pathlib import Path

from tests.real.batch import BatchWithOrders, Queued
from tests.real.machines import Site, on_all

INSTALLATION = os.environ.get("HADELECT_TORQUE", "")
NOT_INSTALLED = "the stories of TORQUE need its installation: TORQUE=DIR"
NAMES = ("head1", "head2", "login")  # The last one is also the compute node and the witness.
HOME = "/var/spool/torque"
STATE = f"{HOME}/server_priv"
ADDRESS, ADDRESS_NAME = "10.0.0.100", "pbs.example.org"
AS_USER = "runuser -u alice --"
QSUB_SECONDS = 120  # Without a limit, a qsub waits as long as a deadlock lasts.
GHOST_SECONDS = 400  # pbs_mom reports the end of a job again after $prologalarm, which is 300 s.

INSTALL = f"""
cp -a --no-preserve=ownership /shared/torque/usr /shared/torque/var /
echo /usr/local/lib > /etc/ld.so.conf.d/torque.conf; ldconfig
useradd --create-home --uid 2000 alice
sed -i 's/^{ADDRESS} .*/{ADDRESS} {ADDRESS_NAME} pbs/' /etc/hosts
echo head1 > {HOME}/server_name
systemctl daemon-reload; systemctl enable --now trqauthd
"""
SETTINGS = (
    "set server managers += root@head1.example.org",
    "set server operators += root@head1.example.org",
    "set server submit_hosts = login",
    "set server query_other_jobs = true",
    "set server keep_completed = 300",
    "set server mom_job_sync = true",
    "set server scheduling = true",
    "create queue batch queue_type = execution, started = true, enabled = true",
    "set queue batch resources_default.nodes = 1",
    "set server default_queue = batch",
    "create node login np = 32",
)


def installation() -> Path:
    assert INSTALLATION, NOT_INSTALLED
    directory = Path(INSTALLATION)
    for name in ("usr/local/sbin/pbs_server", "usr/lib/systemd/system/pbs_server.service"):
        assert (directory / name).exists(), f"TORQUE={directory} has no {name}"
    return directory


class TorqueCluster(BatchWithOrders):
    question = "timeout 5 qstat -B"

    def __init__(self, site: Site) -> None:
        super().__init__(site, "pbs_server")
        self._active_since: dict[str, float] = {}

    def submission(self, name: str, script: str, *, is_held: bool) -> str:
        options = f"{'-h' * is_held} -N {name} -o /dev/null -j oe"
        return f"cd /home/alice; echo '{script}' | {AS_USER} timeout {QSUB_SECONDS} qsub {options}"

    def jobs(self) -> dict[str, tuple[str, str]]:
        """Return the id and the state of each job, by its name."""
        self.wait_for_answer()
        rows = map(str.split, self.login.sh("qstat -t 2>/dev/null").splitlines()[2:])
        return {name: (number, state) for number, name, _, _, state, _ in rows}

    def known_jobs(self, held: Collection[str]) -> set[str]:
        return {
            name for name, (_, state) in self.jobs().items() if name not in held or state != "C"
        }

    def cancel(self, ids: Sequence[int]) -> None:
        self.login.try_sh(f"{AS_USER} qdel {' '.join(map(str, ids))}")

    def long_job(self, name: str, *, runs: bool) -> str:
        later = "" if runs else "-a $(date -d tomorrow +%Y%m%d%H%M)"
        return f"{self.submission(name[:15], 'sleep 600', is_held=False)} {later}"

    def order(self, verb: str, job_id: int) -> bool:
        command = {"cancel": "qdel", "hold": "qhold"}[verb]
        done = self.login.try_sh(f"{AS_USER} timeout {QSUB_SECONDS} {command} {job_id}")
        return done.returncode == 0

    def unfinished(self) -> dict[str, Queued]:
        """A deleted job is shown as running until pbs_mom reports its end."""
        self.wait_for_answer()
        found = {}
        for text in self.login.sh("qstat -f -1 -t 2>/dev/null").split("Job Id: ")[1:]:
            key, job = text.split()[0], dict(re.findall(r"^ +(\w+) = (.*)", text, re.MULTILINE))
            state, number = job["job_state"], int(re.split(r"\D", key)[0])
            if state in "HQW" or (state == "R" and self._is_alive(key)):
                starts = int(job.get("start_count", 0)) + (state in "QW")
                found[key] = Queued(number, job["Job_Name"], job["Hold_Types"] != "n", starts)
        return found

    def _is_alive(self, job: str) -> bool:
        """Return whether the job has a process, after a pause in which `qdel` can take effect."""
        return not self.login.try_sh(
            f"sleep 1; grep -qszFx PBS_JOBID={job} /proc/*/environ"
        ).returncode

    def wait_for_working_node(self) -> None:
        """Assert that a new job runs, and that no job has been active for over GHOST_SECONDS."""
        self.assert_new_job_runs()
        now, before = time.monotonic(), self._active_since
        self._active_since = {name: before.get(name, now) for name in self._active()}
        assert not [
            name for name, since in self._active_since.items() if now - since > GHOST_SECONDS
        ]

    def _active(self) -> list[str]:
        """Return the queued, running and exiting jobs, except those from `long_job`.

        If the `qsub` of a long job was interrupted, its owner lacks the id to cancel the job.
        """
        active = (name for name, (_, state) in self.jobs().items() if state in "QRE")
        return [name for name in active if not name.startswith("long")]

    def wait_until_all_jobs_end(self) -> None:
        """Every job that waits or runs now must end."""
        names = ["none", *self._active()]
        self.assert_new_job_runs()
        self.login.write("/root/active", "".join(f" {name} \n" for name in names))
        left = "grep -Ff /root/active /root/queue | grep ' [QRE] '"
        self.login.wait_for(f"qstat -t > /root/queue && ! {left}", GHOST_SECONDS)

    def start(self, *, shares_state: bool) -> None:
        first, login = self.heads[0], self.login
        shutil.copytree(installation(), login.site.shared / "torque", symlinks=True)
        on_all(self.machines, INSTALL)
        if shares_state:
            first.sh(f"cp -a {STATE} /shared/")
            on_all(
                self.heads, f"echo /shared/server_priv {STATE} none bind >> /etc/fstab; mount -a"
            )
        first.sh("/usr/local/sbin/pbs_server -t create -f >/dev/null 2>&1")
        first.wait_for("qstat -B")
        for setting in SETTINGS:
            first.sh(f"qmgr -c '{setting}'")
        first.sh("qterm")
        first.wait_for("! pgrep -x pbs_server")
        first.sh("systemctl enable --now pbs_server pbs_sched")
        login.write(f"{HOME}/mom_priv/config", "$pbsserver head1\n")
        login.sh("chmod 1777 /shared; systemctl enable --now pbs_mom")
        self.wait_for_answer()

    def wait_for_answer(self) -> None:
        self.login.wait_for(self.question)

    def submit(self, script: str, options: str = "") -> str:
        """Return the job's full id."""
        name = f"job{next(self.numbers)}"
        command = self.submission(name, script, is_held=False)
        return self.login.sh(f"{command} {options}").split()[-1]

    def assert_new_job_runs(self) -> None:
        mark = f"/shared/done-{next(self.numbers)}"
        self.submit(f"touch {mark}")
        self.login.wait_for(f"test -e {mark}", GHOST_SECONDS)

    @contextlib.contextmanager
    def assert_running_job_survives(self) -> Iterator[None]:
        """A job runs once, through the whole block, and its exit code arrives afterwards."""
        mark = f"/shared/long-{next(self.numbers)}"
        job = self.submit(f"echo >> {mark}; until [ -e {mark}.end ]; do sleep 1; done; exit 42")
        self.login.wait_for(f"test -e {mark} && qstat {job} | grep ' R '", GHOST_SECONDS)
        yield
        self.login.sh(f"touch {mark}.end")
        self.login.wait_for(f"qstat {job} | grep ' C '", GHOST_SECONDS)
        assert "exit_status = 42" in self.login.sh(f"qstat -f {job}")
        assert self.login.sh(f"wc -l < {mark}") == "1\n"
