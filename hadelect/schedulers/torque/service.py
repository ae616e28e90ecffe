"""Checks that pbs_server serves its users, stops it with `qterm`, and prepares its starts.

docs/admin/torque.md describes the same behaviour for administrators.
"""

import contextlib
import dataclasses
import re
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from hadelect.config.model import Config
from hadelect.core.fault_names import FaultName
from hadelect.core.frozen import replace
from hadelect.core.messages import Facts
from hadelect.core.texts.pool_name import HADELECT
from hadelect.core.vocabulary import Outcome
from hadelect.schedulers.lost_jobs import LOST_JOBS
from hadelect.schedulers.machine import (
    LONGEST_COMPLAINT,
    ToolResult,
    disk_obstacles,
    enabled_unit_obstacles,
    find_tool,
    run_tool,
    wait_for_replacement,
)
from hadelect.schedulers.service import (
    Counter,
    LostJob,
    Obstacle,
    QueryResult,
    Service,
    Severity,
    StartPlan,
)
from hadelect.schedulers.torque import fitness, job_ids
from hadelect.schedulers.torque.fitness import AUTHORIZER, Daemons
from hadelect.schedulers.torque.nodes import Nodes
from hadelect.schedulers.torque.program import SERVER_NAME, STATE, PbsServer, option_in, servers_in
from hadelect.schedulers.torque.repair import SERVERDB
from hadelect.system.text import printable
from hadelect.system.waiting import wait_until

TOOL_SECONDS = 5.0
LISTEN_SECONDS, RETRY_SECONDS = 30.0, 0.3  # pbs_server listens only when it has read all jobs.
NAMES_SECONDS = 60.0  # The hosts of server_name are resolved again after this time.
# The defaults of these settings, which `qstat` does not always print.
TCP_SECONDS = {"tcp_timeout": 300, "tcp_incoming_timeout": 600}
PROMPT_CYCLE_SECONDS = 60  # With a longer scheduler_iteration, jobs may wait long after a start.
# Two names in the result of `facts`, and the release of a pbs_server that is missing.
RELEASE, STARTER, NOT_INSTALLED = "release", "starter", "none"
REFUSED = re.compile(r"errno=111\b")
# A command says one of these if pbs_server refuses the connection, or is silent.
NO_ANSWER = re.compile(rf"{REFUSED.pattern}|[Tt]imed? out|Connection reset|End of File")
# The error if all of pbs_server's threads for requests are in use. A deadlock, high load and idle
# connections all cause it.
TOO_BUSY = "errno=15134"
QUEUED = re.compile(r"Queued:[1-9]")
SETTING = re.compile(r"^\s+(\w+) = (.*)$", re.MULTILINE)


class TorqueService(Service):
    advice_after_loss = (
        "A job that was deleted or held in that time may run, and a job below the void ids may be"
        " lost. Users must check their jobs with `qstat`."
    )

    def __init__(self, config: Callable[[], Config]) -> None:
        super().__init__(config)
        self._daemons = Daemons()
        # The inode and ctime of pbs_server's file, and the release of that file.
        self._release = ((0, 0), "")
        self._begin_run()

    def _begin_run(self) -> None:
        """Forget what was learned from the last pbs_server here."""
        self._has_served = False
        self._settings: dict[str, str] = {}
        self._nodes = Nodes(self._run)
        self._began_at = time.monotonic()

    # --- TORQUE's files and tools ---

    @property
    def _program(self) -> PbsServer:
        config = self._config()
        argv = config.witnessed_argv or config.controllee.argv or ("pbs_server",)
        return PbsServer(replace(config.controllee, argv=argv))

    @property
    def _home(self) -> Path:
        return self._program.configurations()[0]

    @property
    def _patience(self) -> float:
        return self._config().check.timeout

    def _servers(self) -> list[str]:
        try:
            return servers_in(self._home)
        except OSError, ValueError:
            return []

    def _own_server(self) -> str:
        """Return a name such as `localhost:15001` that reaches only this member's pbs_server."""
        named = option_in(self._program.argv, "p") or next(iter(self._servers()), "")
        port = re.search(r"(?:^|:)(\d+)$", named)
        return f"localhost:{port[1]}" if port else "localhost"

    def _run(self, tool: str, *words: str, seconds: float = TOOL_SECONDS) -> ToolResult:
        """Run one of TORQUE's commands as PBS_SERVER_USER, who may own the command.

        In the result, `output` has stdout and then stderr. `complaint` is the last line that does
        not say "Unknown error", because TORQUE's commands often print the real cause before that.
        """
        program = self._program
        argv = (find_tool(tool, program.argv[0]) or tool, *words)
        ran = run_tool(argv, seconds, program.environ, user=program.spec.user)
        output = ran.output + ran.errors
        lines = [line for line in output.splitlines() if line and "Unknown error" not in line]
        complaint = printable(lines[-1])[:LONGEST_COMPLAINT] if lines else ran.complaint
        return ToolResult(ran.code, output, complaint)

    # --- Are users served? ---

    def ask(self, *, leads: bool) -> QueryResult:
        """The leader asks its own pbs_server. The other members find the server as users do."""
        ran = self._stat_of_own_server() if leads else self._stat()
        settings = dict(SETTING.findall(ran.output.replace("\n\t", "")))
        if ran.code != 0 or "server_state" not in settings:
            return self._failure(ran)
        if settings["server_state"] == "Terminating_Delay":
            return QueryResult(
                Outcome.UNKNOWN, "after `qterm -t delay`, pbs_server refuses new jobs"
            )
        if settings["server_state"] == "Terminating":
            because = f"pbs_server has had a SIGTERM, and refuses jobs; run `{HADELECT} restart`"
            return QueryResult(Outcome.FAILED, because, is_ending=True)
        if self._are_jobs_locked(f"@{self._own_server()}" if leads else ""):
            return QueryResult(
                Outcome.FAILED, "`qstat -B` works, but `qstat` for a job does not end"
            )
        if leads:
            self._has_served, self._settings = True, settings
        if not self._config().witness:
            self._nodes.refresh(*(("-s", self._own_server()) if leads else ()))
        return QueryResult(Outcome.DONE)

    def _stat(self, *server: str) -> ToolResult:
        return self._run("qstat", "-B", "-f", *server, seconds=self._patience)

    def _are_jobs_locked(self, server: str) -> bool:
        """Return whether a `qstat` for one job hangs. The reply "Unknown job" is a good answer.

        `qstat -B` does not reveal this, because it passes even if the list of jobs is locked for
        ever.
        """
        return self._run("qstat", f"0{server}", seconds=self._patience).code is None

    def _stat_of_own_server(self) -> ToolResult:
        """Run `qstat -B -f` for this member's pbs_server, and wait for a new one to listen.

        Without this wait the first probe would always fail, and the next probe comes much later.
        """
        return wait_until(
            lambda: self._stat(self._own_server()),
            LISTEN_SECONDS,
            RETRY_SECONDS,
            lambda ran: self._has_served or not REFUSED.search(ran.complaint),
        )

    def _failure(self, ran: ToolResult) -> QueryResult:
        if AUTHORIZER not in self._daemons.running():
            return QueryResult(Outcome.UNKNOWN, next(self._daemons.obstacles(leads=False)).text)
        is_silent = ran.code is None or NO_ANSWER.search(ran.complaint)
        because = f"`qstat -B`: {ran.complaint.removeprefix('qstat: ') or f'exit code {ran.code}'}"
        if TOO_BUSY in ran.complaint:
            because += f" If that lasts, it may be deadlocked; then run `{HADELECT} restart`"
        return QueryResult(Outcome.FAILED if is_silent else Outcome.UNKNOWN, because)

    def patience(self) -> float:
        """Return how long pbs_server waits for a silent node or client, maybe holding a lock."""
        return max(self._number(name) or default for name, default in TCP_SECONDS.items())

    def _number(self, setting: str) -> int:
        text = self._settings.get(setting, "")
        return int(text) if text.isdecimal() else 0

    # --- Could this member serve? ---

    def obstacles(self, *, leads: bool, in_doubt: bool) -> list[Obstacle]:
        found, state = list(enabled_unit_obstacles("pbs_server")), self._home / STATE
        if self._config().witness:
            return found
        found += self._daemons.obstacles(leads=leads)
        found += self._unknown_to_clients(Severity.NOT_READY if leads else Severity.UNABLE)
        with contextlib.suppress(FileNotFoundError):
            found += disk_obstacles(state, (state / SERVERDB).stat().st_size)
        with contextlib.suppress(OSError):
            if unknown := job_ids.unknown_format(state):
                found.append(Obstacle(Severity.WARNING, unknown, FaultName.UNKNOWN_FORMAT))
        if leads:
            found += self._nodes.silence_obstacles()
            return [*found, *self._refused_starter(), *self._late_cycle()]
        return [*found, *self._nodes.refusal_obstacles(in_doubt=in_doubt)]

    def _destination(self) -> fitness.Destination:
        address, period = self._config().service_address, int(time.monotonic() / NAMES_SECONDS)
        ip = str(address.interface.ip) if address else ""
        return fitness.destination_of(tuple(self._servers()), ip, period)

    def _unknown_to_clients(self, severity: Severity) -> Iterator[Obstacle]:
        """Yield a fault if the file server_name would not lead clients to this machine."""
        if not self._destination().is_here:
            yield Obstacle(
                severity,
                "clients would not find pbs_server there; name every head node, or the service"
                f" address, in {self._home / SERVER_NAME} of every machine, and restart trqauthd",
                FaultName.SCHEDULER_MISCONFIGURED,
            )

    def _refused_starter(self) -> Iterator[Obstacle]:
        """Yield a fault if pbs_server refuses the daemon that starts jobs, such as pbs_sched.

        That happens if root at the service address is neither a manager nor an operator of
        pbs_server. The leader does not hand over, because the next leader would have the same
        managers.
        """
        name = self._destination().address_name if self._settings else ""
        starter = fitness.starter_among(self._daemons.running())
        if name and starter and not fitness.may_start_jobs(name, self._settings):
            yield Obstacle(
                Severity.NOT_READY,
                f"pbs_server refuses {starter} at the service address, so no job starts; run"
                f" `qmgr -c 'set server managers += root@{name}' localhost` there",
                FaultName.PBS_SCHED_WAITS,
            )

    def _late_cycle(self) -> Iterator[Obstacle]:
        """Yield a warning while jobs may wait for the second cycle of pbs_sched after a start.

        The first cycle finds the nodes down. hadelect could begin another cycle only by setting
        `scheduling`. It does not, because the administrator may be switching scheduling off at the
        same moment.
        """
        seconds, settings = self._number("scheduler_iteration"), self._settings
        is_due = seconds > PROMPT_CYCLE_SECONDS and time.monotonic() - self._began_at < seconds
        has_work = settings.get("scheduling") == "True" and QUEUED.search(
            settings.get("state_count", "")
        )
        if is_due and has_work and "pbs_sched" in self._daemons.running():
            yield Obstacle(
                Severity.WARNING,
                f"after this start, jobs may wait {seconds} s for pbs_sched; to begin a cycle now,"
                " run `qmgr -c 'set server scheduling = true'`; to avoid such waits, run"
                " `qmgr -c 'set server scheduler_iteration = 30'`",
                FaultName.PBS_SCHED_WAITS,
            )

    def facts(self, *, leads: bool) -> Facts:
        # An upgrade under a running pbs_server does not change the format that it writes.
        running = self._settings.get("pbs_version", "") if leads else ""
        found = {
            RELEASE: running or self._installed_release(),
            SERVER_NAME: ",".join(self._servers()),
            STARTER: fitness.starter_among(self._daemons.running()),
        }
        return tuple([(name, value) for name, value in found.items() if value])

    def _installed_release(self) -> str:
        """Return the installed release of TORQUE, such as "6.1.3", or "" if it is unknown.

        Return NOT_INSTALLED if the program pbs_server is missing. This asks `qstat`, because
        `pbs_server --version` would look like a second scheduler.
        """
        try:
            found = Path(self._program.argv[0]).stat()
        except OSError:
            return NOT_INSTALLED
        if (identity := (found.st_ino, found.st_ctime_ns)) != self._release[0]:
            named = re.search(r"[Vv]ersion: (\S+)", self._run("qstat", "--version").output)
            self._release = (identity, named[1]) if named else ((0, 0), "")
        return self._release[1]

    def difference(self, own: Facts, leaders: Facts, leader: str) -> str:
        ours, theirs = dict(own), dict(leaders)
        our_release, their_release = ours.get(RELEASE, ""), theirs.get(RELEASE, "")
        if our_release == NOT_INSTALLED:
            return f"{self._program.argv[0]} is missing; install the TORQUE of {leader}"
        if () < _series(our_release) < _series(their_release):
            return (
                f"its TORQUE {our_release} may not read the state that TORQUE {their_release}"
                f" writes on {leader}; install that release"
            )
        if SERVER_NAME in theirs and ours.get(SERVER_NAME) != theirs[SERVER_NAME]:
            return (
                f"its {self._home / SERVER_NAME} differs from that of {leader}, so a move would"
                " change the job ids; give all machines the same file, and restart trqauthd"
            )
        if STARTER in theirs and STARTER not in ours:
            return fitness.missing_daemon(theirs[STARTER], "no job starts").text
        return ""

    def conversion(self, own: Facts, leaders: Facts) -> str:
        ours, theirs = dict(own).get(RELEASE, ""), dict(leaders).get(RELEASE, "")
        if () < _series(theirs) < _series(ours):
            return f"TORQUE {ours} writes a state that TORQUE {theirs} may not read"
        return ""

    # --- A stop ---

    def shut_down(self) -> bool:
        """Stop pbs_server with `qterm -t quick`.

        After SIGTERM alone, pbs_server would refuse new jobs, and go on until no job runs. A
        wrapper script cannot run `qterm`, because trqauthd refuses a client in the PID namespace of
        pbs_server.
        """
        ran = self._run("qterm", "-t", "quick", self._own_server())
        return ran.code == 0 or AUTHORIZER not in self._daemons.running()

    # --- After an unplanned end ---

    def last_saved(self) -> float:
        state = self._home / STATE
        return max(one.stat().st_mtime for one in (state / SERVERDB, *state.glob("jobs/**/*.JB")))

    def counter(self) -> Counter | None:
        try:
            return job_ids.counter_in(self._home / STATE)
        except OSError:
            return None

    def later_id(self, one: int, other: int) -> int:
        return job_ids.later(one, other)

    def plan_start(self, given: int, *, is_unplanned: bool) -> StartPlan:
        self._begin_run()
        planner = job_ids.TorqueIdPlanner(self._home / STATE, self._config().state_dir / LOST_JOBS)
        plan, counter = planner.plan(given, is_unplanned=is_unplanned), self.counter()
        return dataclasses.replace(plan, saved_at=counter.saved_at if counter else 0.0)

    def lost_in(self, copy: Path, void: tuple[int, int]) -> Iterator[LostJob]:
        for serverdb in copy.glob(f"*/{SERVERDB}"):
            undone = None
            with contextlib.suppress(OSError):
                undone = job_ids.undone_deletions(serverdb.parent, self._home / STATE, void)
            if undone is None:
                wait_for_replacement(copy)
            planner = job_ids.TorqueIdPlanner(serverdb.parent, self._config().state_dir / LOST_JOBS)
            yield from planner.jobs_between(*void)
            yield from undone or ()


def _series(release: str) -> tuple[int, ...]:
    """Return the first two numbers of a release, such as (6, 1) for 6.1.3, or () if it has none."""
    found = re.match(r"(\d+)\.(\d+)", release)
    return (int(found[1]), int(found[2])) if found else ()
