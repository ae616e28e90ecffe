"""Checks that slurmctld serves its users, and prepares its stops and starts.

docs/admin/slurm.md describes the same behaviour for administrators.
"""

import contextlib
import dataclasses
import itertools
import os
import re
import shutil
import time
from collections.abc import Callable, Iterator
from functools import cached_property
from pathlib import Path

from hadelect.config.model import Config
from hadelect.core.fault_names import FaultName
from hadelect.core.frozen import replace
from hadelect.core.messages import Facts
from hadelect.core.texts.pool_name import HADELECT, SUFFIX
from hadelect.core.vocabulary import Outcome
from hadelect.schedulers.lost_jobs import LOST_JOBS
from hadelect.schedulers.machine import (
    NOT_STARTED,
    ToolResult,
    disk_obstacles,
    enabled_unit_obstacles,
    find_tool,
    run_tool,
)
from hadelect.schedulers.service import (
    Conversion,
    Counter,
    Loss,
    LostJob,
    Obstacle,
    QueryResult,
    Service,
    Severity,
    StartPlan,
    Survey,
)
from hadelect.schedulers.slurm.accounting import (
    HANGS,
    UNREGISTERED,
    Accounting,
    has_accounting,
    slurmdbd_of,
)
from hadelect.schedulers.slurm.aftermath import Aftermath
from hadelect.schedulers.slurm.conf import DEFAULT_STATE, MOST_FILES, SlurmConf, number_in
from hadelect.schedulers.slurm.false_drains import FalseDrains
from hadelect.schedulers.slurm.fitness import (
    locked_out_user,
    missing_mail_program,
    not_primary_here,
    unwritable_state,
    usable_files,
)
from hadelect.schedulers.slurm.header_check import HeaderCheck
from hadelect.schedulers.slurm.job_ids import (
    DAY,
    SlurmIdPlanner,
    counter_in,
    id_range_of,
    unknown_format,
)
from hadelect.schedulers.slurm.job_lists import JobLists
from hadelect.schedulers.slurm.program import Slurmctld
from hadelect.schedulers.slurm.refusal import Refusal, Stage, stage_of
from hadelect.schedulers.slurm.releases import missed_upgrade
from hadelect.schedulers.slurm.repair import JOB_STATE
from hadelect.schedulers.slurm.source_address import SourceAddress
from hadelect.schedulers.slurm.state_format import protocol_of, protocols_in, why_unreadable
from hadelect.system.paths import exists, is_dir
from hadelect.system.text import printable

TOOL_SECONDS = 5.0
PARSE_SECONDS = 2.0
CRASH_SECONDS = 10  # A crash loses the jobs of this many seconds: Slurm's 5, and a standby's lag.
SETTLE_SECONDS = 0.3  # Requests that are under way get this long to finish before a stop.
RARELY_SAVED = "part_state"  # slurmctld saves this file every five minutes, and at its end.
NOT_INSTALLED = "none"
CONSENT = "handover --even-if-not-ready --force --reason WHY"
# These variables change what a command prints, or which cluster it asks.
DEFAULT_OPTIONS = ("SQUEUE_", "SCONTROL_", "SACCT_", "SLURM_CLUSTERS")
UNUSED_ID = 0x03FFFFFF  # The highest MaxJobId. Slurm gives only the ids below MaxJobId.
# To look up one job, slurmctld takes the same locks as to list all jobs. Asking for a user's jobs
# would not do, because `squeue` fetches the whole queue if that user is root or unknown.
# Without --local, `squeue` waits for every cluster of a federation.
QUERY = ("squeue", "--local", "--noheader", f"--jobs={UNUSED_ID}", "--format=%i")
NO_SUCH_JOB = "slurm_load_jobs error: Invalid job id specified"  # The good answer to QUERY.
# Names in the result of `facts`: Slurm's release, and the prefix for a file that slurm.conf needs.
RELEASE, NEEDS = "release", "needs "
# A Slurm command says one of these if slurmctld refuses the connection, or is silent.
NO_ANSWER = re.compile(r"connect failure|timed out|Connection (refused|reset)|Zero Bytes")
NO_NFT = "the command nft is missing; install the package nftables"
TIMEOUTS = (("messagetimeout", 10), ("slurmctldtimeout", 120))  # With their defaults.
CONNECTION_TIMEOUT = re.compile(r"conmgr_\w+_timeout=(\d+)", re.IGNORECASE)


class SlurmService(Service):
    # hadelect could make slurmctld ask every node for its jobs at once. It does not, because
    # slurmctld would then end the jobs that are still in their Prolog.
    advice_after_loss = (
        "A batch job that ended just before a loss may stay RUNNING for half an hour, even if it is"
        ' not listed here. See "Removing a finished job that is still shown as RUNNING" in the'
        " manual's page on Slurm."
    )
    harm_of_restore = (
        "jobs that are newer than that copy are lost, and Slurm kills those that are running; jobs"
        " that have started or ended since that copy may run again"
    )

    def __init__(self, config: Callable[[], Config]) -> None:
        super().__init__(config)
        self._conf: SlurmConf | None = None  # The last slurm.conf that could be read.
        # The slurm.conf with which `squeue` last succeeded.
        self._answered_with: SlurmConf | None = None
        self._has_served = False  # The slurmctld that this member started last has answered.
        self._has_failed = False  # The last `squeue` of `ask` has failed or timed out.
        # The ctimes of slurmctld and squeue, and the release that they had then.
        self._installed: tuple[list[int], str] = ([], "")
        self._running = (0, "")  # The pid of this member's slurmctld, and its release.
        self._header = HeaderCheck(self._run)
        self._accounting = Accounting(self._run)
        self._aftermaths: dict[Loss, Aftermath] = {}
        self._saved_at = 0.0  # When job_state was saved, as the last `plan_start` has found it.
        self._was_unplanned = False
        # Two pools on one machine get different names, even if their HAD_POOL is the same.
        self._refusal = Refusal(lambda: f"{config().pool}{SUFFIX}")

    # --- slurm.conf and Slurm's tools ---

    @property
    def _program(self) -> Slurmctld:
        config = self._config()
        argv = config.witnessed_argv or config.controllee.argv or ("slurmctld",)
        return Slurmctld(replace(config.controllee, argv=argv))

    def _conf_path(self) -> Path:
        places = self._program.configurations()
        return next(filter(exists, places), places[0])

    def _read_conf(self) -> SlurmConf:
        """Return slurm.conf, read again if it has changed. Raises OSError or ValueError."""
        path, conf = self._conf_path(), self._conf
        if conf is None or conf.path != path or conf.has_changed():
            conf = self._conf = SlurmConf(path)
        return conf

    def _last_conf(self) -> SlurmConf | None:
        """Return the present slurm.conf, or else the last one that could be read, or else None."""
        try:
            return self._read_conf()
        except OSError, ValueError:
            return self._conf

    def _state(self, conf: SlurmConf) -> Path:
        return Path(conf.values.get("statesavelocation", DEFAULT_STATE))

    def _run(
        self,
        tool: str,
        *words: str,
        seconds: float = TOOL_SECONDS,
        leads: bool = True,
        given: str = "",
    ) -> ToolResult:
        """Run one of Slurm's commands as the scheduler's user, with the scheduler's environment.

        If `leads` is True, the command reads the slurm.conf of this member's slurmctld. Otherwise
        it reads the slurm.conf that users read. The two files differ if the pool has no service
        address.
        """
        program = self._program
        environ = {
            name: value
            for name, value in program.environ.items()
            if not name.startswith(DEFAULT_OPTIONS)
        }
        environ["SLURM_TIME_FORMAT"] = "%s"
        environ["SLURM_BITSTR_LEN"] = "0"  # Otherwise a long range of tasks is cut short.
        if leads:
            environ["SLURM_CONF"] = str(self._conf_path())
        return run_tool((self._tool(tool), *words), seconds, environ, given, program.spec.user)

    def _tool(self, name: str) -> str:
        program = self._program
        named = shutil.which(name, path=dict(program.spec.environment).get("PATH", ""))
        return named or find_tool(name, program.argv[0]) or name

    # --- Are users served? ---

    def ask(self, *, leads: bool) -> QueryResult:
        """Query slurmctld with `squeue`.

        `scontrol ping` would not do, because it succeeds even if slurmctld's list of jobs is locked
        for ever.
        """
        conf, check = self._last_conf(), self._config().check
        patience = number_in(conf.values, "messagetimeout", 10) + 10 if conf else 0
        seconds = check.timeout if check.is_timeout_chosen else max(check.timeout, patience)
        ran = self._run(*QUERY, seconds=seconds, leads=leads)
        self._has_failed = ran.code != 0 and NO_SUCH_JOB not in ran.errors
        if not self._has_failed:
            self._answered_with = conf
            self._has_served |= leads
            return QueryResult(Outcome.DONE)
        because = f"`squeue`: {ran.complaint or f'exit code {ran.code}'}"
        if ran.code is not None and not NO_ANSWER.search(ran.complaint):
            return QueryResult(Outcome.UNKNOWN, because)
        if munge := next(self._munge(conf), None):
            return QueryResult(Outcome.UNKNOWN, munge.text)
        if is_new := leads and not self._has_served:
            self.tend()  # A slurmdbd that has started late may not admit the service address.
        if is_new and has_accounting(conf) and self._accounting.has_hung(time.monotonic()):
            return QueryResult(Outcome.UNKNOWN, HANGS)
        if is_new and (advice := self._unregistered(conf)):
            return QueryResult(Outcome.UNKNOWN, advice)
        known = self._answered_with
        if conf and known and conf.address_lines() != known.address_lines():
            return QueryResult(
                Outcome.UNKNOWN, f"{because}; {conf.path} names another host or port now"
            )
        return QueryResult(Outcome.FAILED, because)

    def patience(self) -> float:
        """Return the longest of Slurm's own limits for a controller or a connection that is silent.

        A reconfiguration waits twice MessageTimeout for a slow client.
        """
        values = conf.values if (conf := self._last_conf()) else {}
        own = CONNECTION_TIMEOUT.findall(values.get("slurmctldparameters", ""))
        message, backup = (number_in(values, *one) for one in TIMEOUTS)
        return max(2 * message, backup, *map(int, own))

    # --- Could this member serve? ---

    def obstacles(self, *, leads: bool, in_doubt: bool) -> list[Obstacle]:
        """Return the faults of this machine that would keep slurmctld from serving users.

        A leader hands over only in these cases:

        - munge does not work.
        - The disk is full or read-only, and a stop would lose no more jobs than a crash.
        - slurm.conf does not make this machine the primary controller, and its slurmctld has never
          answered.
        """
        found = list(enabled_unit_obstacles("slurmctld"))
        if self._config().witness:
            return found
        conf, grave = self._last_conf(), Severity.NOT_READY if leads else Severity.UNABLE
        if in_doubt and (mistake := self._mistake_in_conf()):
            found.append(Obstacle(grave, mistake, FaultName.SCHEDULER_MISCONFIGURED))
        if conf is not None:
            state = self._state(conf)
            # A slurmctld that has served users has read the state, whatever is installed now.
            if not (leads and self._has_served) and (protocols := set(protocols_in(state))):
                text = why_unreadable(self._installed_release(), protocols)
                found += [Obstacle(grave, text, FaultName.SCHEDULER_OLDER)] if text else []
            # A leader stays if the state has a wrong owner, because its successor's state would
            # have the same owner.
            found += [
                Obstacle(grave, text, FaultName.STATE_NOT_WRITABLE)
                for text in unwritable_state(conf, state)
            ]
            # A slurmctld that has served users has not read the wrong SlurmctldHost, and may stay.
            role = Severity.UNABLE if in_doubt and not self._has_served else grave
            found += [
                Obstacle(role, text, FaultName.SCHEDULER_MISCONFIGURED)
                for text in not_primary_here(conf)
            ]
            found += [
                Obstacle(Severity.WARNING, text, FaultName.SCHEDULER_MISCONFIGURED)
                for text in (*missing_mail_program(conf), *missed_upgrade(self._program.argv[0]))
            ]
            if (counter := self.counter()) and not counter.next_id:
                found.append(
                    Obstacle(
                        Severity.WARNING,
                        unknown_format(state / JOB_STATE),
                        FaultName.UNKNOWN_FORMAT,
                    )
                )
            if is_dir(state):
                disk = self._disk_obstacles(conf)
                if leads and (harm := self._unsaved_jobs(conf, disk)):
                    text = f"{harm}; `{HADELECT} {CONSENT}` accepts that"
                    disk = [Obstacle(Severity.NOT_READY, text, disk[0].name)]
                found += disk
        if leads and self.is_in_daemon and not in_doubt and has_accounting(conf):
            found += self._accounting.obstacles(time.monotonic())
        found += self._lacking_guards() if has_accounting(conf) else ()
        return [*found, *(self._munge(conf) if in_doubt else ())]

    def _disk_obstacles(self, conf: SlurmConf) -> list[Obstacle]:
        state = self._state(conf)
        names = {one.stem for one in (*state.glob("*_state"), *state.glob("*_state.old"))}
        saves = filter(None, (_last_save(state / name) for name in names))
        return list(disk_obstacles(state, sum(one.st_size for one in saves)))

    def _unsaved_jobs(self, conf: SlurmConf, disk: list[Obstacle]) -> str:
        """Return a warning if saves fail, and a stop would lose more jobs than a crash, or ""."""
        counter = (
            self.counter() if any(it.severity is Severity.CANNOT_SAVE for it in disk) else None
        )
        if counter is None or not counter.next_id:
            return ""
        if self._planner(conf, self._state(conf)).unsaved_seconds(counter) <= CRASH_SECONDS:
            return ""
        return f"{disk[0].text}; a stop of slurmctld would lose the jobs from {counter.next_id} on"

    def _mistake_in_conf(self) -> str:
        """Return why Slurm rejects slurmctld's slurm.conf, or ""."""
        ran = self._run("squeue", "--version", seconds=PARSE_SECONDS)
        why = ""
        if ran.code and "fatal:" in ran.errors:
            why = printable(ran.errors.partition("\n")[0].removeprefix("squeue: "))[:200]
        elif ran.code is None:  # Slurm waits a minute for a file that is missing.
            try:
                self._read_conf()
            except (OSError, ValueError) as error:
                why = printable(str(error))
        return why and f"slurmctld cannot start with {self._conf_path()} ({why}); correct the file"

    def _munge(self, conf: SlurmConf | None) -> Iterator[Obstacle]:
        """Yield a fault if Slurm uses munge, and munge cannot make a credential here."""
        values, tool = conf.values if conf else {}, find_tool("munge", self._program.argv[0])
        if tool is None or "munge" not in values.get("authtype", "munge"):
            return
        socket = _munge_socket(conf)
        argv = (tool, "--no-input", *(["--socket", socket] if socket else []))
        ran = run_tool(argv, TOOL_SECONDS, user=self._program.spec.user)
        # A timeout of munge counts only if `squeue` has failed, too, because the machine may just
        # be busy. If the tool `munge` cannot be started, that proves nothing.
        if self._has_failed if ran.code is None else ran.code not in {0, NOT_STARTED}:
            remedy = "see `systemctl status munge`"
            yield Obstacle(
                Severity.UNABLE,
                f"munge does not work ({ran.complaint}); {remedy}",
                FaultName.MUNGE_FAILS,
            )

    def facts(self, *, leads: bool) -> Facts:
        """Return Slurm's release, the checksums of its configuration, and the `usable_files`."""
        conf = self._last_conf() if leads else self._conf_or_none()
        name = self._running_release() if leads and self.pid else self._installed_release()
        release = ((RELEASE, name),) if name else ()
        if conf is None:
            return release
        files = itertools.islice(usable_files(conf), MOST_FILES)
        return (*release, *conf.digests, *((NEEDS + name, str(path)) for name, path in files))

    def _conf_or_none(self) -> SlurmConf | None:
        try:
            return self._read_conf()
        except OSError, ValueError:
            return None

    def _running_release(self) -> str:
        """Return the release that was installed when we first saw the present pid of slurmctld.

        An upgrade takes effect only in a new process, as after `scontrol reconfigure`.
        """
        if (pid := self.pid) != self._running[0] or not self._running[1]:
            self._running = (pid, self._installed_release())
        return self._running[1]

    def _installed_release(self) -> str:
        """Return the release of Slurm on the disk, such as "24.05", or "" if it is unknown.

        This asks `squeue`, because `slurmctld -V` would look like a second scheduler.
        """
        programs = (Path(self._program.argv[0]), Path(self._tool("squeue")))
        if not exists(programs[0]):
            return NOT_INSTALLED
        changed = [path.stat().st_ctime_ns for path in programs if exists(path)]
        if changed != self._installed[0] or not self._installed[1]:
            named = re.search(r"\d\d\.\d\d", self._run("squeue", "--version").output)
            self._installed = (changed, named[0] if named else "")
        return self._installed[1]

    def conversion(self, own: Facts, leaders: Facts) -> str:
        ours, theirs = (dict(facts).get(RELEASE, "") for facts in (own, leaders))
        is_newer = ours[:1].isdigit() and theirs[:1].isdigit() and ours > theirs
        return f"Slurm {ours} writes a state that Slurm {theirs} cannot read" if is_newer else ""

    def conversion_at_start(self, own: Facts, last: Facts) -> Conversion:
        """Judge by the state's files, and by `last` only if a protocol is unknown.

        If one file has our protocol already, the conversion has begun. A copy would then be of no
        use to the older release, and could replace the copy from before the upgrade.
        """
        conf, release = self._last_conf(), dict(own).get(RELEASE, "")
        state = (self._state(conf),) if conf else ()
        written = max((one for path in state for one in protocols_in(path)), default=None)
        if written and (ours := protocol_of(release)):
            because = f"Slurm {release} converts the state of an older Slurm" * (written < ours)
        elif state and not _last_save(state[0] / JOB_STATE):
            because = ""
        else:
            because = self.conversion(own, last)
        return Conversion(because, needs_copy=True, state=state)

    def difference(self, own: Facts, leaders: Facts, leader: str) -> str:
        ours, theirs = (
            {name: value for name, value in facts if not name.startswith(NEEDS)}
            for facts in (own, leaders)
        )
        our_release, their_release = ours.pop(RELEASE, ""), theirs.pop(RELEASE, "")
        if our_release == NOT_INSTALLED:
            return f"{self._program.argv[0]} is missing; install the Slurm of {leader}"
        if our_release and their_release[:1].isdigit() and not can_read(our_release, their_release):
            return (
                f"its Slurm {our_release} cannot read the state that Slurm {their_release} writes"
                f" on {leader}; the scheduler cannot move back, so install that release"
            )
        if theirs and not ours:
            return f"{self._conf_path()} or an included file cannot be read; copy it from {leader}"
        differing = [name for name in {**theirs, **ours} if ours.get(name) != theirs.get(name)]
        if theirs and differing:
            return (
                f"its {', '.join(differing)} differs from that of {leader}, and a move could end"
                " running jobs; give all head nodes the same files"
            )
        needed = {name: path for name, path in leaders if name.startswith(NEEDS)}
        missing = ", ".join(path for name, path in needed.items() if name not in dict(own))
        return missing and f"slurm.conf needs {missing}; copy that from {leader}, with its mode"

    # --- A planned stop ---

    def harm_of_move(self) -> str:
        # Skip the checks if slurm.conf cannot be read now. sacctmgr also hangs while slurm.conf
        # includes a missing file, and that would look like a hang of slurmdbd.
        conf = self._conf_or_none()
        if has_accounting(conf) and self._accounting.hangs():
            return HANGS
        if conf is None:
            return ""
        return self._unregistered(conf) or self._unsaved_jobs(conf, self._disk_obstacles(conf))

    def last_saved(self) -> float:
        """Raises OSError during a save. Without the file that is missing, the time would be old."""
        state = self._state(self._read_conf())
        return max(one.stat().st_mtime for one in (state / JOB_STATE, *state.glob("*_state")))

    def before_stop(self) -> None:
        address = self._config().service_address
        if address and self._refusal.during_stop(address.interface.ip):
            time.sleep(SETTLE_SECONDS)

    def after_stop(self) -> None:
        self._refusal.end()
        if self._source:
            self._source.remove()

    # --- slurmdbd's connections ---

    @cached_property
    def _source(self) -> SourceAddress | None:
        address = self._config().service_address
        return SourceAddress(address.interface.ip) if address else None

    def before_start(self) -> None:
        if (conf := self._last_conf()) and has_accounting(conf):
            self.tend()
            self._refusal.until_registered(conf.port, lambda: self.pid)

    def tend(self) -> None:
        """Repair the route to slurmdbd, which a network manager or a lost link may have removed."""
        if self._source and (conf := self._last_conf()) and (slurmdbd := slurmdbd_of(conf)):
            self._source.keep(slurmdbd)

    def _lacking_guards(self) -> Iterator[Obstacle]:
        """The advice to restart would harm a slurmctld that still waits for its registration."""
        source = self._source.trouble if self._source and self._has_served else ""
        for why in filter(None, (source, "" if find_tool("nft") else NO_NFT)):
            text = f"a change with `sacctmgr` during a failover could block slurmctld: {why}"
            yield Obstacle(Severity.WARNING, text, FaultName.ACCOUNTING_MAY_BLOCK)

    def _unregistered(self, conf: SlurmConf | None) -> str:
        """Return advice if our slurmctld waits for a slurmdbd that answers others, or ""."""
        slurmdbd = slurmdbd_of(conf) if conf and stage_of(self.pid) is Stage.REGISTERING else None
        if slurmdbd is None or not self._accounting.answers():
            return ""
        return UNREGISTERED.format(hosts=" or ".join(slurmdbd.hosts))

    # --- After an unplanned end ---

    def counter(self) -> Counter | None:
        conf = self._last_conf()
        if conf is None:
            return None
        state = self._state(conf)
        try:
            counter = None if self.is_misread else counter_in(state / JOB_STATE)
            saved_at = counter.saved_at if counter else (state / JOB_STATE).stat().st_mtime
        except OSError:  # job_state is missing for a moment during each save.
            return None
        all_saved_at = 0.0
        with contextlib.suppress(OSError):
            all_saved_at = min(saved_at, (state / RARELY_SAVED).stat().st_mtime)
        next_id = max(counter.next_id, id_range_of(conf.values).first) if counter else 0
        return Counter(next_id, saved_at, all_saved_at)

    def confirms_counter(self) -> bool | None:
        conf = self._read_conf()
        return self._header.agrees(self._state(conf) / JOB_STATE, id_range_of(conf.values))

    def later_id(self, one: int, other: int) -> int:
        return id_range_of(self._conf.values if self._conf else {}).later(one, other)

    def plan_start(self, given: int, *, is_unplanned: bool) -> StartPlan:
        self._has_served, self._header = False, HeaderCheck(self._run)
        self._accounting = Accounting(self._run)
        conf = self._last_conf()
        if conf is None:
            return StartPlan(given)  # slurmctld will say what is wrong with the file.
        self._saved_at, self._was_unplanned = _saved_at(self._state(conf)), is_unplanned
        plan = self._planner(conf, self._state(conf)).plan(given, is_unplanned=is_unplanned)
        return dataclasses.replace(plan, saved_at=self._saved_at)

    def _planner(self, conf: SlurmConf, state: Path) -> SlurmIdPlanner:
        copies, owner = self._config().state_dir / LOST_JOBS, locked_out_user(conf, state)
        return SlurmIdPlanner(state, id_range_of(conf.values), copies, owner, self.is_misread)

    def lost_in(self, copy: Path, void: tuple[int, int]) -> Iterator[LostJob]:
        for job_state in copy.glob(f"*/{JOB_STATE}"):
            yield from self._planner(self._read_conf(), job_state.parent).jobs_among(void)

    def note_loss(self, loss: Loss, earlier_at: int) -> None:
        if has_accounting(self._last_conf()):
            aftermath = self._aftermath(loss, self._saved_at)
            aftermath.follows_crash = self._was_unplanned
            aftermath.read_early(lambda: self._has_served, earlier_at)
            if self._accounting.hangs():
                aftermath.note_hang()

    def survey(self, loss: Loss) -> Survey:
        survey = self._aftermath(loss).survey(has_accounting=has_accounting(self._last_conf()))
        is_last = all(one.at <= loss.at for one in self._aftermaths)
        drains = FalseDrains(self._run, loss.at).steps() if is_last else ()
        return dataclasses.replace(survey, commands=(*survey.commands, *drains))

    def _aftermath(self, loss: Loss, saved_at: float = 0) -> Aftermath:
        ids = id_range_of(self._conf.values if self._conf else {})
        known = {one: it for one, it in self._aftermaths.items() if one.at > loss.at - DAY}
        self._aftermaths = {loss: Aftermath(JobLists(self._run), loss, ids, saved_at), **known}
        return self._aftermaths[loss]

    def clean_up(self, lost_at: float) -> str:
        return FalseDrains(self._run, lost_at).undo()


def _saved_at(state: Path) -> float:
    """Return when the queue was saved, or 0."""
    return saved.st_mtime if (saved := _last_save(state / JOB_STATE)) else 0.0


def _last_save(file: Path) -> os.stat_result | None:
    """Look at a file of the state, or at FILE.old while a save is under way or was cut short."""
    for path in (file, file.with_suffix(".old")):
        with contextlib.suppress(OSError):
            return path.stat()
    return None


def _munge_socket(conf: SlurmConf | None) -> str:
    """Return the socket of munge that slurm.conf names, or "" if munge's default is used."""
    named = re.search(r"socket=([^,]+)", conf.values.get("authinfo", "") if conf else "")
    return named[1] if named else ""


def can_read(reader: str, writer: str) -> bool:
    """Return whether the Slurm release `reader`, such as "24.05", can read the state of `writer`.

    Slurm reads the state of its own release and of the two releases before, which are at most 18
    months older. Since 24.11 it reads a third release, which is at most 21 months older.
    """
    ours, theirs = (12 * int(release[:2]) + int(release[3:]) for release in (reader, writer))
    return 0 <= ours - theirs <= (21 if reader >= "24.11" else 18)
