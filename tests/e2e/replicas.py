"""Replication daemons beside the members of a lab, and a scheduler that keeps its jobs in files.

The ledger says which jobs a scheduler accepted, and how many it found at its start.
"""

import contextlib
import json
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.e2e import lan
from tests.e2e.host import STOP_TIMEOUT, Host
from tests.e2e.lab import Lab
from tests.e2e.scheduler import JOB_PERIOD
from tests.support import needs
from tests.support.processes import frozen, signal_each
from tests.support.waiting import wait_until

PORT = 41450


@dataclass(frozen=True, slots=True)
class Entry:
    """A line of the ledger."""

    ns: int  # CLOCK_MONOTONIC.
    word: str  # One of "began", "job" and "torn" (a start on inconsistent files).
    number: int
    term: int
    member: str


@dataclass(frozen=True, slots=True)
class SavedCopy:
    """A row of `hadelect state list`."""

    host: Host
    name: str
    concern: str  # One of "alarm", "kept" and "leftover".
    path: Path

    @property
    def files(self) -> Path:
        """The directory with the saved files of STATE_FILE."""
        return self.path / "0.state"


def write_scripts(state: Path, count: int) -> None:
    """Add job scripts, one file for each, until there are `count`."""
    (state / "scripts").mkdir(parents=True, exist_ok=True)
    for number in range(scripts_in(state), count):
        (state / "scripts" / str(number)).write_text(f"echo job {number}\n")


def scripts_in(state: Path) -> int:
    """Return how many job scripts are undamaged."""
    whole = 0
    for script in (state / "scripts").glob("*"):
        with contextlib.suppress(OSError):
            whole += script.read_text() == f"echo job {script.name}\n"
    return whole


def rsync(backup: Path, state: Path) -> None:
    subprocess.run(["rsync", "-a", "--delete", f"{backup}/", state], check=True)


needs_rsync = needs.program("rsync").mark


def delete_content(directory: Path) -> None:
    subprocess.run(["rm", "-rf", *directory.iterdir()], check=True)


class Ledger:
    """One file outside the state, in which all schedulers record their starts and their jobs."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.path.touch()

    def entries(self) -> list[Entry]:
        whole, _, _ = self.path.read_text().rpartition("\n")  # The last line may be half written.
        lines = (line.split() for line in whole.splitlines())
        return [Entry(int(n), word, int(num), int(t), who) for n, word, num, t, who in lines]

    def starts(self) -> list[Entry]:
        """Return the entry of each start. Fail if a scheduler has found a torn state."""
        found = [entry for entry in self.entries() if entry.word != "job"]
        assert not [entry for entry in found if entry.word == "torn"], found
        return found

    def last_job(self) -> int:
        jobs = [entry for entry in self.entries() if entry.word == "job"]
        return jobs[-1].number if jobs else 0


def replication_settings(hosts: Sequence[Host], state: Path) -> dict[str, object]:
    """Return the variables that replicate `state` among these hosts."""
    return {
        "HAD_USE_REPLICATION": "true",
        "REPLICATION_LIST": ", ".join(f"{host.address}:{PORT}" for host in hosts),
        "REPLICATION_ARGS": f"-p {PORT}",
        "STATE_FILE": state,
    }


class Replicas:
    """The replication daemons of a lab, and their copies of the state."""

    def __init__(self, lab: Lab, **more: object) -> None:
        self.lab = lab
        self.ledger = Ledger(lab.journal.path.with_name("ledger"))
        self.more = more
        self._spools = {host: host.home / "spool" for host in lab.hosts}
        for host in lab.hosts:
            self._spools[host].mkdir()
            host.configure({**lab.settings(host), **self.settings(host)})

    def settings(self, host: Host) -> dict[str, object]:
        return {
            **replication_settings(self.lab.hosts, self.state(host)),
            "NEGOTIATOR_ENVIRONMENT": f"STATE={self.state(host)};LEDGER={self.ledger.path}",
            **({"REPLICATION_KEY_FILE": self.key(host)} if self.key(host).exists() else {}),
            **self.more,
        }

    def state(self, host: Host) -> Path:
        return self._spools[host] / "state"

    def key(self, host: Host) -> Path:
        """Return the host's REPLICATION_KEY_FILE."""
        return host.home / "key"

    def put_state_on(self, host: Host, disk: Path) -> None:
        """Choose the directory for the host's state, before the host is started."""
        self._spools[host] = disk
        host.configure({**self.lab.settings(host), **self.settings(host)})

    def set_key(self, key: bytes) -> None:
        """Give all hosts this key, before they are started."""
        for host in self.lab.hosts:
            self.key(host).write_bytes(key)
            self.key(host).chmod(0o600)
            host.configure({**self.lab.settings(host), **self.settings(host)})

    # --- life ----------------------------------------------------------------------------------

    def start(self, *hosts: Host) -> None:
        for host in hosts or self.lab.hosts:
            host.start_replication()

    def start_all(self, *hosts: Host) -> None:
        """Start both daemons of each host."""
        self.start(*hosts)
        self.lab.start(*hosts)

    def start_without_the_others(self, *hosts: Host) -> None:
        """Start a pool that looks new to these hosts, and tell it not to wait for the others."""
        self.start_all(*hosts)
        waiting = wait_until(
            lambda: [host for host in hosts if "the pool is new" in host.tail()],
            self.lab.spec.settle_timeout,
            hosts[0].tail,
        )
        done = waiting[0].cli("state", "accept", "--accept-loss", "--reason", "the others are late")
        assert done.returncode == 0, done.stdout + done.stderr

    def start_and_wait(self, scripts: int = 0, leader: Host | None = None) -> Host:
        """Start the pool with a long lease, and return the leader once all copies are current.

        `scripts` is the number of job scripts that each copy must have by then.
        """
        self.start_all()
        self.lab.switch_to_long_lease(lease=5)
        found = self.wait_for_current_copies()
        if leader is not None and leader is not found:
            self.lab.make_leader(leader)
            found = self.wait_for_current_copies()
        if scripts:
            self.submit(found, scripts)
        return found

    def stop_hads(self) -> None:
        """Stop the leader's HAD last, so that the scheduler does not move."""
        leader = self.lab.newest_run().member
        for host in sorted(self.lab.hosts, key=lambda host: host.name == leader):
            if host.up:
                assert host.end() == 0, host.tail()

    def stop_all(self) -> None:
        self.stop_hads()
        self.stop(*self.lab.hosts)

    def stop(self, *hosts: Host) -> None:
        """Stop only the replication daemons, with SIGTERM."""
        for host in hosts:
            self._daemon(host).terminate()
        for host in hosts:
            assert self._daemon(host).wait(STOP_TIMEOUT) == 0, host.tail()

    def power_cut(self, *hosts: Host) -> None:
        """Power the hosts off, and give them a new boot id."""
        self.power_off(*hosts)
        for host in hosts or self.lab.hosts:
            host.new_boot()

    def kill(self, host: Host) -> None:
        """Kill only the replication daemon."""
        daemon = self._daemon(host)
        daemon.kill()
        daemon.wait(STOP_TIMEOUT)

    def frozen(self, host: Host) -> contextlib.AbstractContextManager[None]:
        return frozen(self._daemon(host).pid)

    def power_off(self, *hosts: Host) -> None:
        """Kill all processes of these hosts at once."""
        for host in hosts or self.lab.hosts:
            signal_each(lan.pids_in(host.namespace), signal.SIGSTOP)
        for host in hosts or self.lab.hosts:
            host.power_off()

    def _daemon(self, host: Host) -> subprocess.Popen[bytes]:
        assert host.replication is not None, f"no replication daemon on {host}"
        return host.replication

    def lose_live(self, *hosts: Host) -> None:
        """Delete the live files. They are renamed first, because a scheduler may be writing."""
        for host in hosts:
            shutil.rmtree(self.state(host).rename(self.state(host).with_name("lost")))

    def lose_all(self, *hosts: Host) -> None:
        """Delete the live files and all stored contents, but keep the records about them."""
        for host in hosts:
            for path in self._spools[host].iterdir():
                shutil.rmtree(path)
            shutil.rmtree(host.home / "state/replication/packs", ignore_errors=True)

    # --- asking --------------------------------------------------------------------------------

    def copies(self, host: Host) -> dict[str, dict[str, Any] | None]:
        """Return the status of the copy of each member that this host reaches."""
        view = host.status()
        rows = view["members"] if view else []
        return {row["member"]: row["replica"] for row in rows if row["reachable"]}

    def problem(self, host: Host) -> str:
        """Return the problem of the host's own copy, or "" if it reports none."""
        copy = self.copies(host).get(host.name)
        return str(copy["problem"]) if copy else ""

    def wait_for_current_copies(self, *among: Host, within: float | None = None) -> Host:
        """Wait for a leader, and until the hosts have all its writes so far. Return the leader."""
        chosen = among or tuple(host for host in self.lab.hosts if host.up)
        leader = self.lab.wait_for_leader(*among, within=within)
        since = time.monotonic()

        def fresh() -> bool:
            waited = time.monotonic() - since
            found = self.copies(leader)
            said = [found.get(host.name) for host in chosen]
            return all(
                c and c["version"] and c["lag_seconds"] <= waited and not c["problem"] for c in said
            )

        bound = self.lab.spec.settle_timeout if within is None else within
        wait_until(fresh, bound, lambda: f"copies are late: {self.copies(leader)}")
        return leader

    def wait_for_more_jobs(self, jobs: int = 3) -> int:
        """Wait until the scheduler has accepted `jobs` more jobs, and return the last number."""
        before = self.ledger.last_job()

        def enough() -> bool:
            return self.ledger.last_job() >= before + jobs

        wait_until(
            enough,
            self.lab.spec.settle_timeout + jobs * JOB_PERIOD,
            lambda: f"no job after {before}",
        )
        return self.ledger.last_job()

    def saved(self, *hosts: Host) -> list[SavedCopy]:
        """Return the saved copies of these hosts, or of all hosts."""
        return [
            SavedCopy(host, copy["name"], copy["concern"], Path(copy["path"]))
            for host in hosts or self.lab.hosts
            for copy in self.listed(host)["asides"]
        ]

    def alarms(self, *hosts: Host) -> list[SavedCopy]:
        return [copy for copy in self.saved(*hosts) if copy.concern == "alarm"]

    def submit(self, leader: Host, count: int) -> None:
        """Add job scripts on the leader until it has `count`, and wait until all have them."""
        write_scripts(self.state(leader), count)
        self.wait_for_scripts(count)

    def wait_for_scripts(self, count: int, *hosts: Host) -> None:
        """Wait until these hosts, or all hosts, have exactly `count` undamaged scripts."""

        def found() -> list[int]:
            return [scripts_in(self.state(host)) for host in hosts or self.lab.hosts]

        bound = self.lab.spec.settle_timeout
        wait_until(
            lambda: set(found()) == {count}, bound, lambda: f"not {count} scripts: {found()}"
        )

    def listed(self, host: Host) -> dict[str, Any]:
        """Return the output of `hadelect state list` on this host."""
        answer = host.cli("state", "list", "--format", "json")
        assert answer.stdout, answer.stderr
        found: dict[str, Any] = json.loads(answer.stdout)
        return found

    def trouble(self, host: Host, with_: Host) -> str:
        """Return why the replication daemon of `host` is not connected to that of `with_`."""
        peers = self.listed(host)["peers"]
        return next(str(peer["trouble"]) for peer in peers if peer["member"] == with_.name)

    # --- judging -------------------------------------------------------------------------------

    def assert_lost_nothing(self) -> None:
        """Assert that the newest scheduler found every job that was accepted before its start."""
        start = self._last_start()
        told = max(e.number for e in self.ledger.entries() if e.word == "job" and e.ns < start.ns)
        assert start.number >= told, f"{told} jobs were accepted, {start} found less"
        assert start.number <= told + 1, f"{told} jobs were accepted, {start} found more"

    def assert_lost_at_most(self, seconds: float, known: int) -> None:
        """Assert that the newest scheduler found the jobs up to number `known` at its start.

        The jobs of the last `seconds` before job `known` may be missing.
        """
        start = self._last_start()
        missed = (known - start.number) * JOB_PERIOD
        assert missed <= seconds, (
            f"{missed:.1f} s of jobs are lost: {known} were accepted, then {start}"
        )

    def jobs_at_start(self) -> int:
        """Return how many jobs the newest scheduler found at its start."""
        return self._last_start().number

    def _last_start(self) -> Entry:
        """Wait for the newest scheduler's entry, which may come after its first journal line."""
        run = self.lab.newest_run()

        def told() -> Entry | None:
            last = self.ledger.starts()[-1]
            return last if (last.term, last.member) == (run.term, run.member) else None

        return wait_until(
            told, self.lab.spec.settle_timeout, lambda: f"{run} did not say what it found"
        )

    @contextlib.contextmanager
    def scheduler_frozen(self, *among: Host) -> Iterator[tuple[str, int]]:
        """Freeze the scheduler, wait for equal copies, and yield their version and last job."""
        hosts = among or tuple(self.lab.hosts)

        def alike() -> tuple[str, int] | None:
            copies = self.copies(hosts[0])
            found = [copies.get(host.name) for host in hosts]
            versions = {str(copy["version"]) if copy else "" for copy in found}
            jobs = {self.jobs(host) for host in hosts}
            same = len(versions) == 1 == len(jobs) and "" not in versions
            return (versions.pop(), jobs.pop()) if same else None

        def differ() -> str:
            return f"copies differ: {self.copies(hosts[0])}"

        with frozen(*self.lab.controllees()):
            yield wait_until(alike, self.lab.spec.settle_timeout, differ)

    def wait_for_job_everywhere(self, known: int) -> None:
        """Wait until the live files of all hosts have this job."""

        def there() -> bool:
            return all(self.jobs(host) >= known for host in self.lab.hosts)

        found = lambda: f"{known} is not in all of {[self.jobs(h) for h in self.lab.hosts]}"  # noqa: E731
        wait_until(there, self.lab.spec.settle_timeout, found)

    def torn(self, host: Host) -> str:
        """Describe how the host's live files mix two versions, or return "" if they do not."""
        state = self.state(host)
        done = [int(line) for line in (state / "jobs").read_text().split()]
        last = int((state / "last").read_text())
        whole = done == list(range(1, len(done) + 1)) and len(done) - last in {0, 1}
        return "" if whole else f"last job {last}, jobs {done[:3]} … {done[-3:]}, {len(done)}"

    def jobs(self, host: Host) -> int:
        """Return the number of the last job in the host's live files, or -1 without files."""
        try:
            return int((self.state(host) / "last").read_text())
        except OSError, ValueError:
            return -1


type Replicated = Callable[..., Replicas]  # The type of the fixtures `replicated` and `keyed`.
