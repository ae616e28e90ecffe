"""Checks that HTCondor's schedd serves its users, and keeps it from giving a cluster id twice.

docs/admin/schedd.md describes the same behaviour for administrators.

The schedd writes a job to the disk before it answers. So jobs are lost only if the next schedd
starts on another copy of job_queue.log. An id here is a cluster id, and stands for all its jobs.
"""

import contextlib
import errno
import hashlib
import os
import re
import shlex
import socket
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import ClassVar

from hadelect.config import parser, values
from hadelect.config.model import Config
from hadelect.config.own_entry import short_name
from hadelect.core.fault_names import FaultName
from hadelect.core.messages import Facts
from hadelect.core.vocabulary import Outcome
from hadelect.schedulers.htcondor import job_log, undone
from hadelect.schedulers.htcondor.leftovers import Leftovers
from hadelect.schedulers.htcondor.machines import host_of
from hadelect.schedulers.htcondor.program import JOB_LOG, SCHEDD, port_in
from hadelect.schedulers.htcondor.reconfig import ADDRESS_FILE
from hadelect.schedulers.htcondor.releases import RELEASE, OwnRelease, why_older
from hadelect.schedulers.htcondor.service import CondorService, journal_obstacles
from hadelect.schedulers.htcondor.tools import Tools
from hadelect.schedulers.id_range import IdRange
from hadelect.schedulers.machine import closed_directory, wait_for_replacement
from hadelect.schedulers.service import (
    Counter,
    Loss,
    LostJob,
    Obstacle,
    QueryResult,
    Severity,
    StartPlan,
    Survey,
)
from hadelect.system.manual import manual
from hadelect.system.paths import is_dir

# An upper bound. A schedd has one thread, and needed 3 ms for a cluster in our trial.
CLUSTERS_PER_SECOND = 1_000
# The other members may not know the ids that the schedd gave in this many seconds before a crash.
UNKNOWN_SECONDS = 30
MARGIN = CLUSTERS_PER_SECOND * UNKNOWN_SECONDS
HIGHEST_ID = 2**31 - 1
# Lost jobs are searched in this many bytes at the end of a saved copy's job_queue.log.
LAST_BYTES = 16 * 2**20
OF_CLUSTER = re.compile(r'^103 0(\d+)\.-1 (Owner|Iwd|Cmd|DAGManNodesLog) "(.*)"$', re.MULTILINE)
NUMBERS = [f"SCHEDD_CLUSTER_{name}_VALUE" for name in ("INITIAL", "MAXIMUM", "INCREMENT")]
NO_ADDRESS = "HAD_SCHEDULER = schedd needs HAD_SERVICE_ADDRESS, and `-p PORT` in SCHEDD_ARGS"
NOT_ADVERTISED = (
    "no collector knows the schedd, so no job starts; see its SchedLog, and allow the service"
    " address to advertise a schedd"
)
NO_COLLECTOR = (
    "no collector answers, so no job starts; after `condor_off`, run `condor_on` on each machine"
    " that was switched off; otherwise see `systemctl status condor` on the central managers"
)
# A schedd that no collector knows is reported only after this many checks in a row, because a new
# schedd may wait 20 s for a collector.
UNKNOWN_TIMES = 3
# Without this setting a tool exits after 20 s, with a message that does not tell silence from a
# refusal.
PATIENT = {"TOOL_TIMEOUT_MULTIPLIER": "100"}
IP_FREEBIND = 15  # Linux's option for binding to an address that the machine does not have yet.


class ScheddService(CondorService):
    """The `Service` for a condor_schedd that listens at the service address."""

    program = SCHEDD
    advice_after_loss = (
        "A job or a DAG that was started, removed, held or finished in that time may be running"
        " again. Its owner must check it with `condor_q`, and can stop it with `condor_rm` or"
        " `condor_hold`."
    )
    harm_of_restore = (
        "jobs that are newer than that copy are lost, even if they are running; jobs and DAGs that"
        " have ended since that copy may run again, even twice at once; see"
        f" {manual('admin/restore.md')}"
    )
    compared: ClassVar = {
        "TRUST_DOMAIN": "TRUST_DOMAIN",
        "UID_DOMAIN": "UID_DOMAIN",
        "ALLOW_WRITE_SCHEDD": "ALLOW_WRITE_SCHEDD",
        "SCHEDD_NAME": "SCHEDD_NAME",
        "SCHEDD_CLUSTER_*": "SCHEDD_CLUSTER_.*",
        "SYSTEM_PERIODIC_*": "SYSTEM_PERIODIC_.*",
        "JOB_TRANSFORM*": "JOB_TRANSFORM_.*",  # Release 0.6.0 has another checksum.
        "SUBMIT_REQUIREMENT_*": "SUBMIT_REQUIREMENT_.*",
    }

    def __init__(self, config: Callable[[], Config]) -> None:
        super().__init__(config)
        self._settings: dict[str, str] = {}  # The last values that could be read.
        # The first line of job_queue.log, how far we have read, and the next id so far.
        self._read = (b"", 0, 0)
        # The number of checks in a row in which no collector knew this schedd.
        self._times_unknown = 0
        self._why_unknown = ""
        self._leftovers = Leftovers(0)
        self._release = OwnRelease()

    def environment(self) -> dict[str, str]:
        """Return the variables that bind the schedd to the service address and its own port.

        Running jobs then find the next schedd after a failover, because it has the same address and
        port. Further variables make the schedd ask the collectors in a fixed order, and give it a
        log that it shares with no ordinary schedd.
        """
        address = self._config().service_address
        settings = {
            "USE_SHARED_PORT": "False",
            "HAD_USE_PRIMARY": "True",
            "SCHEDD_LOG": f"$(LOG)/SchedLog.{self._config().pool}",
            "SCHEDD_INTERVAL": "30",
            # DAGMan exits at each stop of the schedd, and HTCondor 25 would pause it for 300 s.
            "SCHEDULER_UNIVERSE_COOL_DOWN_DURATION": "5",
        }
        if address:
            # The schedd's own connections come from the service address, too, so the next leader
            # resets the connections of a dead leader. Otherwise a job that ends during a failover
            # would wait five minutes for the dead machine.
            settings |= {
                "NETWORK_INTERFACE": str(address.interface.ip),
                "BIND_ALL_INTERFACES": "False",
            }
        return {f"_CONDOR_{name}": value for name, value in settings.items()}

    def _read_settings(self) -> dict[str, str]:
        """Read the settings that a start and the checks need, and cache them. Raises OSError."""
        names = ("JOB_QUEUE_LOG", "CONDOR_FSYNC", "COLLECTOR_HOST", "TRUST_DOMAIN", *NUMBERS)
        self._settings = self._tools.settings(*names, ADDRESS_FILE)
        return self._settings

    def _last_settings(self) -> dict[str, str]:
        """Return the cached settings, or read them if there are none. Raises OSError."""
        return self._settings or self._read_settings()

    def _own_first(self, collectors: str) -> list[str]:
        """Return the entries of COLLECTOR_HOST, beginning with this machine's collector."""
        own = {short_name(self._config().me.host), short_name(socket.gethostname())}
        named = values.entries(collectors)
        return sorted(named, key=lambda one: short_name(host_of(one)) not in own)

    def _collector_order(self, settings: dict[str, str]) -> tuple[tuple[str, str], ...]:
        """Return the variables that make the schedd ask this machine's collector first.

        The schedd answers nobody while it waits for a dead machine's collector. TRUST_DOMAIN keeps
        its value, because a pool may derive it from COLLECTOR_HOST, and the tokens depend on it.
        """
        collectors = self._own_first(settings["COLLECTOR_HOST"])
        if collectors == list(values.entries(settings["COLLECTOR_HOST"])):
            return ()
        return (
            ("_CONDOR_COLLECTOR_HOST", ", ".join(collectors)),
            ("_CONDOR_TRUST_DOMAIN", settings["TRUST_DOMAIN"]),
        )

    # --- Are users served? ---

    def _endpoint(self) -> str:
        """Return the schedd's IP:PORT, or "" if the address or the port is not configured."""
        address = self._config().service_address
        ports = port_in(self._argv)
        if address is None or not ports:
            return ""
        ip = address.interface.ip
        return f"[{ip}]:{ports[-1]}" if ip.version == 6 else f"{ip}:{ports[-1]}"

    def ask(self, *, leads: bool) -> QueryResult:
        """Query the schedd with `condor_q` and `condor_ping`.

        Anybody may read the queue, so only the ping for WRITE proves that the schedd trusts this
        member.
        """
        endpoint, tools, seconds = self._endpoint(), self._tools, self._config().check.timeout
        if not endpoint:
            return QueryResult(Outcome.UNKNOWN, NO_ADDRESS)
        words = ("condor_q", "-allusers", "-limit", "1", "-af", "ClusterId")
        ran = tools.run(*words, seconds=seconds, SCHEDD_HOST=endpoint, **PATIENT)
        if ran.code != 0:
            is_silent = ran.code is None or "Failed to connect" in ran.errors
            return QueryResult(
                Outcome.FAILED if is_silent else Outcome.UNKNOWN, f"`condor_q`: {ran.complaint}"
            )
        ping = ("condor_ping", "-address", f"<{endpoint}>", "WRITE")
        if (code := tools.run(*ping, seconds=seconds, **PATIENT).code) != 0:
            outcome = Outcome.FAILED if code is None else Outcome.UNKNOWN
            return QueryResult(outcome, f"`{shlex.join(ping)}` fails")
        return QueryResult(Outcome.DONE)

    def tend(self) -> None:
        """Check that a collector knows the schedd, and that no earlier schedd blocks a slot."""
        tools, endpoint = self._tools, self._endpoint()
        collectors = self._own_first(tools.settings("COLLECTOR_HOST")["COLLECTOR_HOST"])
        why = _why_unknown(tools, collectors, endpoint)
        self._times_unknown, self._why_unknown = self._times_unknown + 1 if why else 0, why
        self._leftovers.look(tools, collectors, endpoint, time.time())

    # --- Could this member serve? ---

    def obstacles(self, *, leads: bool, in_doubt: bool) -> list[Obstacle]:
        """A leader hands over only for a bad disk. The next leader would share the other faults."""
        if self._config().witness:
            return []
        grave = Severity.NOT_READY if leads else Severity.UNABLE
        try:
            settings = self._read_settings()
        except OSError as error:
            return [Obstacle(grave, str(error), FaultName.SCHEDULER_MISCONFIGURED)]
        self._follow_master(settings, leads=leads)
        log = Path(settings["JOB_QUEUE_LOG"])
        if not is_dir(log.parent):
            spool = shlex.quote(str(log.parent))
            remedy = f"run `install -d -o condor -g condor {spool}`, or mount it"
            return [
                Obstacle(
                    grave,
                    f"the spool {log.parent} is missing; {remedy}",
                    FaultName.SCHEDULER_MISCONFIGURED,
                )
            ]
        found = journal_obstacles(log, leads=leads)
        # A standby reads only the header, because it would have to search the whole log again
        # after each replication.
        if self._has_unknown_format(log, whole=(leads and not in_doubt) or not self.is_in_daemon):
            found.append(Obstacle(Severity.WARNING, _unknown_format(log), FaultName.UNKNOWN_FORMAT))
        if leads and self._times_unknown >= UNKNOWN_TIMES:
            found.append(
                Obstacle(Severity.NOT_READY, self._why_unknown, FaultName.SCHEDD_NOT_ADVERTISED)
            )
        if leads and self.pid:
            found += self._leftovers.obstacles
        if self.is_in_daemon and not leads and not self.pid:
            found += self._port_obstacles()
            # Only a standby resets this count, so that a restart on the same leader does not hide
            # SCHEDD_NOT_ADVERTISED.
            self._times_unknown = 0
        state = self._config().state_paths
        if state and not any(log.resolve().is_relative_to(one.resolve()) for one in state):
            text = f"STATE_FILE does not contain {log}, so the next leader would have another queue"
            found.append(
                Obstacle(grave, f"{text}; correct SCHEDD_ENVIRONMENT", FaultName.STATE_ELSEWHERE)
            )
        if closed := closed_directory("condor", [log.parent]):
            command = "chown condor:" if closed == log.parent else "chmod o+x"
            remedy = f"{command} {shlex.quote(str(closed))}"
            text = f"the schedd cannot save its queue, because {closed} is not accessible to condor"
            found.append(Obstacle(grave, f"{text}; run `{remedy}`", FaultName.STATE_NOT_WRITABLE))
        return found

    def _port_obstacles(self) -> Iterator[Obstacle]:
        """Yield a fault if the kernel would refuse the schedd its address and port."""
        address = self._config().service_address
        for port in port_in(self._argv):
            if address and _is_taken(str(address.interface.ip), port):
                text = f"another program has the schedd's port; see `ss -ltnp sport = {port}`"
                yield Obstacle(Severity.UNABLE, text, FaultName.SCHEDULER_MISCONFIGURED)

    def _has_unknown_format(self, log: Path, *, whole: bool) -> bool:
        if whole:
            counter = self.counter()
            return counter is not None and not counter.next_id
        with contextlib.suppress(OSError), log.open("rb") as file:
            header = file.readline(80)
            return bool(header) and not job_log.HEADER.match(header)
        return False

    def facts(self, *, leads: bool) -> Facts:
        """Return the checksums of the settings, and HTCondor's release."""
        settings = super().facts(leads=leads)
        if not (settings or leads):
            return ()  # This tells `difference` that the settings cannot be read.
        release = self._release.installed(self._tools, self._argv[0])
        if leads and self.pid:
            release = self._release.newest_under(self.pid, release)
        return (*settings, (RELEASE, release)) if release else settings

    def difference(self, own: Facts, leaders: Facts, leader: str) -> str:
        return why_older(own, leaders, leader) or super().difference(own, leaders, leader)

    def is_downgrade(self, own: Facts, leaders: Facts) -> bool:
        return bool(why_older(own, leaders, "the leader"))

    # --- After an unplanned end ---

    def _ids(self) -> IdRange:
        texts = (self._settings.get(name, "") for name in NUMBERS)
        first, highest, step = (int(text) if text.isdecimal() else 0 for text in texts)
        first, step = first or 1, step or 1
        size = max(1, (highest or HIGHEST_ID) - first + 1)
        return IdRange(first, size, min(MARGIN, size // step // 4) * step)

    def later_id(self, one: int, other: int) -> int:
        return self._ids().later(one, other)

    def counter(self) -> Counter | None:
        """`saved_at` is always now, because the schedd writes each change before it answers."""
        try:
            log = Path(self._last_settings()["JOB_QUEUE_LOG"])
            if not log.stat().st_size:
                return None
            next_id = self._next_id(log)
        except job_log.UnknownFormatError:
            next_id = 0
        except OSError:
            return None
        return Counter(next_id, time.time(), time.time())

    def _next_id(self, log: Path) -> int:
        """Read what is new in the log, and return its next cluster id or 0. Raises OSError."""
        with log.open("rb") as file:
            header, (known, start, next_id) = file.readline(80), self._read
            if header != known or start > os.fstat(file.fileno()).st_size:
                start, next_id = 0, 0
            end = job_log.committed_end(file.fileno(), start)
            next_id = job_log.next_cluster(file.fileno(), end, start) or next_id
        # The next search begins at the last newline, because the pattern of a record includes it.
        self._read = (header, max(0, end - 1), next_id)
        return next_id

    def fingerprint(self) -> str:
        """The schedd only appends to its log, or begins a new log with another first line."""
        try:
            with Path(self._last_settings()["JOB_QUEUE_LOG"]).open("rb") as file:
                header, size = file.readline(80), os.fstat(file.fileno()).st_size
                tail = os.pread(file.fileno(), job_log.CHUNK, max(0, size - job_log.CHUNK))
        except OSError:
            return ""
        is_known = job_log.HEADER.match(header)
        return f"{size} {hashlib.sha256(header + tail).hexdigest()[:32]}" if is_known else ""

    def plan_start(self, given: int, *, is_unplanned: bool) -> StartPlan:
        self._read = (b"", 0, 0)
        self._leftovers = Leftovers(time.time())
        settings = self._read_settings()
        plan = self._plan_ids(settings, given, is_unplanned=is_unplanned)
        return replace(plan, environment=self._collector_order(settings))

    def _plan_ids(self, settings: dict[str, str], given: int, *, is_unplanned: bool) -> StartPlan:
        """Skip cluster ids if job_queue.log may lack jobs.

        A crash or a failover loses jobs only if the spool is replicated or CONDOR_FSYNC is off.
        """
        log, counter, ids = settings["JOB_QUEUE_LOG"], self.counter(), self._ids()
        is_synced = settings["CONDOR_FSYNC"].lower() in {"", *parser.TRUE}
        may_lack = is_unplanned and (self._config().replication is not None or not is_synced)
        if counter and not counter.next_id:
            return StartPlan(given, warning=_unknown_format(log) * may_lack, is_lossy=may_lack)
        if counter is None:
            text = (
                f"{log} is missing or cannot be read, so cluster ids may be given again; for a new"
                f" queue, set SCHEDD_CLUSTER_INITIAL_VALUE = {ids.plus(given, ids.margin)}"
            )
            return StartPlan(given, warning=text * bool(given), is_lossy=bool(given))
        saved = counter.next_id
        used = ids.later(saved, given)
        if used == saved and not may_lack:
            return StartPlan(saved)
        new = ids.plus(used, ids.margin)
        repair = (sys.executable, "-I", "-S", job_log.__file__, log, str(saved), str(new))
        return StartPlan(
            new, repair, (saved, ids.plus(new, -1)), saved_at=Path(log).stat().st_mtime
        )

    def note_loss(self, loss: Loss, earlier_at: int) -> None:
        self._leftovers.loss = loss

    def survey(self, loss: Loss) -> Survey | None:
        return self._leftovers.survey(time.time()) if loss == self._leftovers.loss else None

    def lost_in(self, copy: Path, void: tuple[int, int]) -> list[LostJob]:
        jobs: list[LostJob] = []
        for log in copy.glob(f"*/{JOB_LOG}"):
            try:
                next_id, tail = _committed_tail(log)
            except OSError:
                continue
            # A copy with another next id is left from another loss.
            revived = self._revived(tail, void) if self._is_void(next_id, void) else []
            if revived is None:
                wait_for_replacement(copy)
            jobs += [*self._void_clusters(tail, void), *(revived or ())]
        return jobs

    def _is_void(self, number: int, void: tuple[int, int]) -> bool:
        ids = self._ids()
        return ids.steps(void[0], number) <= ids.steps(*void)

    def _revived(self, saved: str, void: tuple[int, int]) -> list[LostJob] | None:
        """Return the jobs that the loss has brought back, or None if that cannot be told now."""
        if not (jobs := undone.progress_in(saved)):
            return []
        try:
            log = Path(self._last_settings()["JOB_QUEUE_LOG"])
            return undone.revived(jobs, log, lambda one: self.later_id(one, void[1]) != void[1])
        except OSError:
            return None

    def _void_clusters(self, saved: str, void: tuple[int, int]) -> Iterator[LostJob]:
        clusters = defaultdict[int, dict[str, str]](dict)
        for number, name, value in OF_CLUSTER.findall(saved):
            if self._is_void(int(number), void):
                clusters[int(number)][name] = value
        for number, found in sorted(clusters.items()):
            user, directory, program = (found.get(name, "") for name in ("Owner", "Iwd", "Cmd"))
            dag = found.get("DAGManNodesLog", "").removesuffix(".nodes.log").replace("/./", "/")
            yield LostJob(number, user, directory, program, dag=dag)


def _why_unknown(tools: Tools, collectors: list[str], endpoint: str) -> str:
    """Return why no collector lists the schedd at `endpoint`, or "" if one does."""
    why = NO_COLLECTOR
    for collector in collectors:
        ran = tools.run("condor_status", "-pool", collector, "-schedd", "-af", "MyAddress")
        if f"<{endpoint}" in ran.output:
            return ""
        if ran.code == 0:
            why = NOT_ADVERTISED
    return why


def _unknown_format(log: Path | str) -> str:
    return f"the format of {log} is unknown, so a crash may give ids twice; upgrade hadelect"


def _is_taken(ip: str, port: int) -> bool:
    """Return whether a program listens at this address and port.

    The trial socket does not keep a schedd from binding to the same port.
    """
    try:
        with socket.socket(socket.AF_INET6 if ":" in ip else socket.AF_INET) as trial:
            trial.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            trial.setsockopt(socket.IPPROTO_IP, IP_FREEBIND, 1)
            trial.bind((ip, port))
    except OSError as error:
        return error.errno == errno.EADDRINUSE
    return False


def _committed_tail(log: Path) -> tuple[int, str]:
    """Return the next cluster id, and the last LAST_BYTES of the valid records. Raises OSError."""
    fd = os.open(log, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
    try:
        end = job_log.committed_end(fd)
        start = max(0, end - LAST_BYTES)
        tail = os.pread(fd, end - start, start).decode(errors="replace")
        return job_log.next_cluster(fd, end) or 0, tail
    finally:
        os.close(fd)
