"""Carries out `hadelect activate` and `hadelect deactivate`.

cutover.py decides what these commands do on each member.
"""

import asyncio
import contextlib
import fcntl
import os
import secrets
import signal
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from hadelect.admin.client.calls import ask_here
from hadelect.admin.client.config_source import ConfigSource
from hadelect.admin.client.cut_over import await_adoption
from hadelect.admin.client.failure import Failure, Say
from hadelect.admin.client.handover import STAYS_SECONDS
from hadelect.admin.client.orders import send
from hadelect.admin.client.targets import check_socket, loaded, pool_to_change
from hadelect.admin.setup import dependents, steps
from hadelect.admin.setup.config_report import report_for
from hadelect.admin.setup.cutover import (
    LEADING,
    Act,
    Plan,
    Survey,
    WayBack,
    plan_activation,
    plan_deactivation,
)
from hadelect.admin.setup.dependents import Advice
from hadelect.admin.setup.own_scheduler import FLUSH, POLL_SECONDS, OwnScheduler, has_systemd
from hadelect.admin.setup.sessions import Sessions
from hadelect.admin.setup.site_settings import advice_on_units
from hadelect.admin.setup.survey import ANSWER_SECONDS, take_survey
from hadelect.admin.setup.ticker import CopyProgress, Ticker
from hadelect.config.load import load
from hadelect.config.places import conf_of
from hadelect.core.texts import pool_name
from hadelect.core.texts.pool_name import HAD_UNIT, HADELECT, SUFFIX
from hadelect.pb.control_pb2 import (
    DrainRequest,
    DrillRequest,
    SetActivationRequest,
    StatusReply,
    StatusRequest,
)
from hadelect.replication.files import meter
from hadelect.reports.faults.health import judge_pool
from hadelect.reports.status.merge import NoAnswer
from hadelect.schedulers.recipe import CheckCommand, Instruction, SetupError
from hadelect.schedulers.unit_files import UnitFiles
from hadelect.startup.config_checks import INIT_CHECKS, MACHINE_CHECKS
from hadelect.startup.port_check import ports_in_use
from hadelect.state_dir import activation, refused_start, unfinished_restore
from hadelect.state_dir.activation import Activation, Stage
from hadelect.system.clock import boottime
from hadelect.system.manual import manual
from hadelect.system.waiting import wait_until


@dataclass(slots=True)
class ActivationResult:
    """The result of `activate` or `deactivate`. Its fields are the keys of the JSON output."""

    dry_run: bool
    ok: bool = True
    changed: bool = False
    stage: str = ""  # The value of the Stage that this member has afterwards.
    text: str = ""
    steps: list[Instruction] = field(default_factory=list)  # What the administrator must still do.
    # Users' sessions that would break if the scheduler moved away. None if they are not known.
    sessions: list[str] | None = field(default_factory=list)


def _require_none(changes: Sequence[Instruction]) -> None:
    """Raise SetupError if the scheduler's own configuration still needs any `changes`."""
    if changes:
        first = "the scheduler's own configuration must be changed first."
        raise SetupError("\n".join([first, *_in_lines(changes)]))


def _in_lines(changes: Sequence[Instruction]) -> Iterator[str]:
    for step in changes:
        yield step.text
        yield from (f"    {line}" for line in step.commands)


def _cause_of(error: BaseException) -> str:
    return str(error) or "it was interrupted"


@contextlib.contextmanager
def _uninterrupted(*, drops_signals: bool = False) -> Iterator[None]:
    """Delay Ctrl-C and SIGTERM until the block has ended, so that nothing is left half done.

    With `drops_signals`, a signal that arrives during the block is ignored.
    """
    caught: list[int] = []
    numbers = (signal.SIGINT, signal.SIGTERM)
    handlers = [signal.signal(one, lambda number, _: caught.append(number)) for one in numbers]
    try:
        yield
    finally:
        for number, handler in zip(numbers, handlers, strict=True):
            signal.signal(number, handler)
    if caught and not drops_signals:
        signal.raise_signal(caught[0])


class ThisMachine:
    """Activates or deactivates hadelect on the machine where the command runs.

    Every method may raise SetupError. In a dry run, each action is printed instead of done.
    """

    def __init__(
        self, source: ConfigSource, lost: Sequence[str], unit: str, dry_run: bool, say: Say
    ) -> None:
        self._source, self._lost, self._ticker = source, lost, Ticker(say)
        self._say = self._ticker.say
        self._pool = pool_to_change(source)
        self._config = loaded(load, source.path, source.settings)
        if self._config.controllee.external is not None:
            raise SetupError(
                "another manager runs this scheduler, so only you know its steps: follow"
                f" {manual('admin/external.md')}"
            )
        if not has_systemd():
            raise SetupError(
                "this command needs a running systemd, and systemctl on the PATH; nothing was"
                f" changed. Follow {steps.WITHOUT_SYSTEMD}"
            )
        self._own = OwnScheduler(self._config, unit, self._say)
        self._me = self._config.me.name
        self.report = ActivationResult(dry_run)

    @contextlib.contextmanager
    def alone(self) -> Iterator[None]:
        """Lock out any other `activate` or `deactivate` of this pool on this machine."""
        path = Path(f"/run/hadelect{SUFFIX}-activate.lock")
        with contextlib.ExitStack() as held:
            try:
                if not self.report.dry_run:
                    fd = os.open(path, os.O_WRONLY | os.O_CREAT, 0o600)
                    held.callback(os.close, fd)
                    fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                raise SetupError("another activate or deactivate runs here; wait for it") from None
            except OSError as error:
                raise SetupError(f"{path}: {error.strerror}; run this as root") from error
            held.enter_context(self._ticker.running())
            yield

    # --- activate ---

    def activate(
        self, consents: Callable[[str], bool], *, here: bool, standby: bool, wait: float
    ) -> None:
        """`consents` shows a doubt to the user, and asks whether to begin on this machine."""
        self._own.require_named_unit()
        survey = self._survey()
        # On an active member the scheduler's own unit is off already, so a refusal would
        # prevent no harm.
        if self._refuses(self._advice_on_units(), may_refuse=survey.stored not in LEADING):
            return
        sessions = self._sessions(survey)
        if survey.me.runs_own_scheduler and not standby:
            self._warn(sessions.at_first_move())
        if survey.me.stage is not Stage.ACTIVE:
            self._require_good_configuration()
        plan = plan_activation(survey, as_standby=standby, begins_here=here)
        if plan.act is Act.CUT_OVER and survey.me.runs_own_scheduler:
            self._mind_the_primary(sessions)
        if survey.me.runs_own_scheduler:
            self._own.require_means_to_stop()
        elif survey.me.stage is not Stage.ACTIVE or self._own.is_unit_named:
            self._own.require_idle_unit()
        if plan.doubt and not here and not self._asks(consents, plan.doubt):
            how = f"{plan.doubt}. To begin on this machine, run `{HADELECT} activate --here`"
            if survey.me.runs_own_scheduler:
                raise SetupError(how)
            plan, self.report.ok = Plan(Act.WAIT, f"NO SCHEDULER RUNS: {how}"), False
        match plan.act:
            case Act.CUT_OVER:
                self._cut_over(survey, wait)
                self.report.steps.append(steps.drill(sessions))
            case Act.WAIT:
                self._prepare(survey, Stage.WAITING)
                note = plan.note or f"run `{HADELECT} activate` on the machine with the state"
                self._end(
                    Stage.WAITING, f"{self._me} is prepared, and starts no scheduler yet\n{note}"
                )
            case Act.JOIN | Act.NOTHING:
                self._prepare(survey, Stage.ACTIVE)
                if survey.me.runs_our_scheduler:
                    self._release(survey)
                self._end(Stage.ACTIVE, f"{self._me} is active")

    def _asks(self, consents: Callable[[str], bool], doubt: str) -> bool:
        with self._ticker.paused():
            return not self.report.dry_run and consents(doubt)

    def _advice_on_units(self) -> list[Advice]:
        recipe, files = self._own.recipe, UnitFiles()
        if self._config.witness:
            return list(dependents.of_scheduler(recipe.unit, files)) if recipe.unit else []
        conf = (self._source.named_file or conf_of(pool_name.chosen())).absolute()
        return advice_on_units(recipe, self._config.controllee, conf, files)

    def _mind_the_primary(self, sessions: Sessions) -> None:
        """Refuse or warn if HAD_USE_PRIMARY would move the scheduler right after the cut-over."""
        primary = self._config.members[0]
        if not self._config.use_primary or primary == self._config.me:
            return
        move = f"with HAD_USE_PRIMARY, the scheduler moves to {primary.name} after the cut-over"
        if sessions.names == []:
            self._warn([Instruction(f"{move}, so change the clients at once")])
            return
        raise SetupError(
            f"{move}, which breaks the sessions. Let them end first. Or write HAD_USE_PRIMARY ="
            f" false on all members, run `{HADELECT} reload` on those that are prepared, and"
            " switch it on when the sessions have ended"
        )

    def _require_good_configuration(self) -> None:
        check = report_for(self._source, checks=(*INIT_CHECKS, *MACHINE_CHECKS))
        if check.errors:
            raise SetupError("\n".join([f"check config: {check.summary}", *check.findings()]))
        for line in check.findings():
            self._say(line)
        self._require_free_ports()
        _require_none(self._own.recipe.required_changes(self._own.pool))

    def _require_free_ports(self) -> None:
        if occupied := ports_in_use(self._config):
            raise SetupError("\n".join(occupied))

    def _prepare(self, survey: Survey, stage: Stage) -> None:
        self._take_over(survey)
        self._cancel_adoption()
        self._enter(survey, stage)
        self._start_hadelect()

    def _take_over(self, survey: Survey) -> None:
        """Stop and block the scheduler's own service here."""
        me, own = survey.me, self._own
        if me.runs_own_scheduler:
            with _uninterrupted():  # The stop of a scheduler cannot be undone halfway.
                self._run(own.stop())
                self._do("wait until the scheduler has ended", own.wait_for_end)
        if me.runs_own_scheduler or me.stage in {None, Stage.DEACTIVATED}:
            self._run(own.takeover())
        else:
            self._run(own.block_again())
        for unit in own.other_units():
            self._say(
                f"warning: {unit.name} starts the same program; if it is the scheduler's unit,"
                f" {unit.advice}"
            )
        if me.stage is None:
            self._do("", own.wait_for_ports)

    def _enter(self, survey: Survey, stage: Stage) -> None:
        """Store this member's `stage`."""
        changed = self._own.state_changed() if stage is Stage.WAITING else 0
        wanted = Activation(stage, state_changed=changed)
        if survey.me.stage is None:
            self._do(f"store that this member is {stage.value}", lambda: self._store(wanted))
        elif survey.me.stage is not stage:
            self._set(self._me, wanted)
        elif stage is Stage.WAITING and not self.report.dry_run:
            # Store `state_changed` again, because somebody may have copied the state here.
            self._order(self._me, wanted)

    def _start_hadelect(self) -> None:
        try:
            self._run(self._own.start_hadelect())
        except SetupError as error:
            causes = refused_start.problems(self._config.state_dir)
            raise SetupError("\n".join([str(error), *causes])) from error

    def _cut_over(self, survey: Survey, wait: float) -> None:
        """Move the scheduler from its own service to hadelect, then let the other head nodes lead.

        The scheduler must answer within `wait` seconds. If the cut-over fails, undo it and raise
        SetupError.
        """
        unit = self._own.unit
        was_disabled = bool(survey.me.runs_own_scheduler and unit and not unit.is_enabled)
        is_copied = self._copy_before_stop(survey)
        try:
            if survey.stored is Stage.CUTTING_OVER and not survey.me.runs_own_scheduler:
                self._start_hadelect()
            else:
                self._take_over(survey)
                self._start_on_own_files(survey, is_copied=is_copied)
                self._set(self._me, Activation(Stage.CUTTING_OVER))
            self._end_drain()
            self._do("wait until the scheduler serves", lambda: self._wait_until_served(wait))
        except (SetupError, Failure, KeyboardInterrupt) as error:
            with _uninterrupted(drops_signals=True):
                now = self._go_back(survey, was_disabled=was_disabled)
            raise SetupError(f"the cut-over has failed: {_cause_of(error)}\n{now}") from error
        self._set(self._me, Activation())
        self._release(survey)
        self._end(Stage.ACTIVE, f"the scheduler runs under hadelect on {self._me}")
        self.report.steps = [
            *steps.for_lost(sorted(survey.lost), "its own scheduler may start"),
            *self._own.recipe.clients(self._own.pool),
        ]

    def _copy_before_stop(self, survey: Survey) -> bool:
        """Let the replication daemon copy the state while the old scheduler runs, if that can be.

        Return whether the daemon now waits for the last step of the adoption.
        """
        me, own = survey.me, self._own
        has_work = own.pool.replicates and me.runs_own_scheduler and me.state_changed
        if not has_work or own.recipe.may_have_our_ports:
            return False
        try:
            self._enter(survey, Stage.WAITING)
            self._begin_adoption()
            self._do("copy the state while the scheduler runs", lambda: self._adopt(early=True))
            self._do("", self._require_unchanged_pool)
        except (SetupError, Failure, KeyboardInterrupt) as error:
            with _uninterrupted(drops_signals=True):
                self._cancel_adoption()
            now = self._with_old_scheduler("hadelect has not stopped the old scheduler")
            raise SetupError(f"the cut-over has failed: {_cause_of(error)}\n{now}") from error
        return True

    def _require_unchanged_pool(self) -> None:
        """Raise SetupError unless the cut-over is still allowed, because a copy takes minutes."""
        survey = self._survey()
        if not survey.me.runs_own_scheduler:
            raise SetupError("the scheduler has ended meanwhile")
        plan_activation(survey, as_standby=False, begins_here=True)
        self._require_free_ports()

    def _start_on_own_files(self, survey: Survey, *, is_copied: bool) -> None:
        """Start the daemons. With replication, adopt this machine's files as the pool's state."""
        adopts = is_copied or (self._own.pool.replicates and self._own.state_changed())
        if not is_copied:
            self._cancel_adoption()
            self._enter(survey, Stage.WAITING)
        if adopts and not is_copied:
            self._begin_adoption()
        self._start_hadelect()
        if adopts:
            adopt = partial(self._adopt, is_copied=is_copied)
            self._do("make this machine's files the pool's state", adopt)

    def _begin_adoption(self) -> None:
        """Start the replication daemon anew, with the order to adopt this machine's files."""
        state_dir = self._config.state_dir
        self._run(self._own.stop_replication())
        try:
            self._do("", lambda: activation.order_adoption(state_dir))
        except OSError as error:
            raise SetupError(f"{state_dir}: {error.strerror}") from error
        self._run(self._own.start_replication())

    def _cancel_adoption(self) -> None:
        """Remove the order to adopt, and first stop the daemon that may have read it."""
        if activation.is_adoption_ordered(self._config.state_dir):
            self._run(self._own.stop_replication())
        self._do("", lambda: activation.cancel_adoption(self._config.state_dir))

    def _adopt(self, *, early: bool = False, is_copied: bool = False) -> None:
        progress = CopyProgress(lambda: meter.work_of_adoption(*self._own.state_size()))

        def show(done: int) -> None:
            self._ticker.progress = "" if is_copied else progress.after(done)

        def warn(text: str) -> None:
            self._say(f"hadelect: {text}")

        reply = asyncio.run(await_adoption(self._source, warn, show, early=early))
        if not reply.ok:
            raise SetupError(reply.text)
        if early and reply.text:
            self._say(f"warning: {reply.text}, so users wait while they are copied after the stop")

    def _end_drain(self) -> None:
        """End a drain from before `deactivate`, because only this head node may lead now."""
        view = self._status()
        rows = () if isinstance(view, NoAnswer) else view.members
        if any(row.drained and row.member == self._me for row in rows):
            request = DrainRequest(member=self._me, undrain=True, reason="the cut-over")
            self._do(f"end the drain of {self._me}", lambda: self._send(request))

    def _wait_until_served(self, seconds: float) -> None:
        def is_elected(view: StatusReply | NoAnswer) -> bool:
            return not isinstance(view, NoAnswer) and view.leader == self._me

        until = boottime() + seconds
        if not is_elected(view := wait_until(self._status, seconds, POLL_SECONDS, is_elected)):
            why = [view.why] if isinstance(view, NoAnswer) else judge_pool(view).faults
            raise SetupError("\n".join([f"{self._me} was not elected within {seconds:g} s", *why]))
        trial = secrets.token_hex(8)
        for step, length in (
            (DrillRequest.IS_WELL, max(1, round(until - boottime()))),
            (DrillRequest.STAYS, STAYS_SECONDS),
        ):
            request = DrillRequest(id=trial, member=self._me, step=step, seconds=length)
            reply = asyncio.run(send(self._pool, request, length + ANSWER_SECONDS))
            if not reply.ok:
                raise SetupError(f"{reply.text}; `journalctl -u {HAD_UNIT}` says more")

    def _go_back(self, survey: Survey, *, was_disabled: bool) -> str:
        """Undo a failed cut-over, and return a text that says which scheduler runs now.

        No other head node can have started a scheduler, because all of them still wait for the
        cut-over.
        """
        try:
            self._stop_hadelect()
            self._store(Activation(Stage.WAITING))
            if survey.me.runs_own_scheduler or survey.stored is Stage.CUTTING_OVER:
                self._start_own_scheduler()
            if was_disabled and (unit := self._own.unit):
                self._run([*unit.disable(), FLUSH])
        except SetupError as error:
            return (
                f"the old scheduler could not be put back: {error}\nNO SCHEDULER MAY BE RUNNING."
                f" Repair the cause. Then run `{HADELECT} activate --here`, or start the old one"
            )
        if not self._own.pid():
            return f"no scheduler runs. Repair the cause, and run `{HADELECT} activate` again"
        return self._with_old_scheduler("the old scheduler runs again")

    def _with_old_scheduler(self, fact: str) -> str:
        changes = self._own.recipe.required_changes_without_pool(self._own.pool)
        lines = [f"{fact}. You can repeat `{HADELECT} activate`"]
        if changes:
            meanwhile = (
                "until then, the scheduler's commands on this machine fail. Only if you want to"
                " stay without hadelect, do this:"
            )
            lines += [meanwhile, *_in_lines(changes)]
        return "\n".join(lines)

    def _release(self, survey: Survey) -> None:
        """Activate the head nodes that are WAITING in `survey`."""
        for one in survey.heads:
            if one.stage is Stage.WAITING:
                try:
                    self._set(one.name, Activation())
                except SetupError as error:
                    self._say(f"warning: {error}; run `{HADELECT} activate` on {one.name}")

    # --- deactivate ---

    def deactivate(self) -> None:
        survey, own = self._survey(), self._own
        way = plan_deactivation(survey)
        advice = [one for unit in own.units for one in dependents.of_hadelect(unit, UnitFiles())]
        # With WayBack.FINISH, all members are deactivated already, and nothing may delay the start
        # of the scheduler. So the advice is only a warning in that case.
        if self._refuses(
            advice, may_refuse=way is not WayBack.FINISH and bool(own.stop_hadelect())
        ):
            return
        if way is WayBack.LEAVE:
            self._leave(survey)
            return
        sessions = self._sessions(survey)
        rescue = sessions.keep_address(own.pool.address)
        self._warn(sessions.at_way_back(has_rescue=bool(rescue)))
        if restore := unfinished_restore.read(self._config.state_dir):
            raise SetupError(restore.advice)
        own.require_unit_to_go_back_to()
        _require_none(own.recipe.required_changes_without_pool(own.pool))
        with _uninterrupted(drops_signals=True):  # Ctrl-C would leave no scheduler.
            if way is WayBack.STOP_POOL:
                self._deactivate_all(survey)
            self._stop_hadelect()
            self._start_own_scheduler()
        text = f"the scheduler runs without hadelect on {self._me}"
        if not (own.handback() or own.pid()):
            text = f"the pool is stopped, and no scheduler runs; {self._me} has the last state"
        self._end(Stage.DEACTIVATED, text)
        self.report.steps = [
            *rescue[:1],
            *own.recipe.clients_without_pool(own.pool),
            Instruction(
                "On every other machine of the pool, stop hadelect:", (f"{HADELECT} deactivate",)
            ),
            *steps.for_lost(sorted(survey.lost), "hadelect may start a scheduler"),
            *rescue[1:],
        ]

    def _deactivate_all(self, survey: Survey) -> None:
        """Tell each member that has answered to store that it must neither lead nor vote.

        If that fails for one member, try to undo it for the others, and raise the error. The member
        on this machine comes last. So if this member is deactivated, the others are, too.
        """
        answering = [one for one in (*survey.others, survey.me) if one.stage is not None]
        with contextlib.ExitStack() as undo:
            for one in answering:
                if one.stage is not None and not one.home:
                    undo.callback(self._try_to_set, one.name, Activation(one.stage))
                self._set(one.name, Activation(Stage.DEACTIVATED, home=self._me))
            undo.pop_all()

    def _try_to_set(self, member: str, wanted: Activation) -> None:
        with contextlib.suppress(SetupError):
            self._set(member, wanted)

    def _leave(self, survey: Survey) -> None:
        """Stop hadelect on a member that is not to get the scheduler back.

        The scheduler's own service stays off, because the newest state may be on another
        machine.
        """
        self._stop_hadelect()
        voters = (survey.me, *survey.others)
        if survey.stored is Stage.ACTIVE and survey.sent_elsewhere:
            self._store(Activation(Stage.DEACTIVATED, home=survey.sent_elsewhere[0].home))
        is_unclaimed = not any(one.home or one.runs_own_scheduler for one in voters)
        if is_unclaimed and survey.me.state_changed and (commands := self._own.handback()):
            how = "Only if the scheduler runs nowhere, and this machine has its state, start it:"
            self.report.steps = [Instruction(how, tuple(commands))]
        text = f"hadelect is stopped on {self._me}"
        if not survey.me.is_witness and not survey.me.runs_own_scheduler:
            text += ". The scheduler's own service stays off here"
        self._end(Stage.DEACTIVATED, text)

    def _stop_hadelect(self) -> None:
        self._run(self._own.stop_hadelect())
        self._cancel_adoption()
        if not self.report.dry_run and check_socket(self._pool.control_socket) is None:
            raise SetupError(
                "hadelect still runs here, but its systemd unit has not started it;"
                " stop that process yourself"
            )

    def _start_own_scheduler(self) -> None:
        own = self._own
        is_idle = not own.pid()
        if (commands := own.handback()) and (is_idle or self.report.changed):
            self._run(commands)
            self._do("wait until the scheduler runs", own.wait_for_start)

    # --- What both commands use ---

    def _survey(self) -> Survey:
        return take_survey(self._pool, self._config, self._own, self._lost)

    def _refuses(self, advice: Sequence[Advice], *, may_refuse: bool) -> bool:
        """Refuse and return True if `may_refuse` and a step is required. Otherwise only warn."""
        if may_refuse and any(one.is_required for one in advice):
            self.report.ok, self.report.steps = False, [one.step for one in advice]
            self.report.text = "refused, and nothing was changed. Do these steps, and try again"
            return True
        self._warn(one.step for one in advice)
        return False

    def _warn(self, warnings: Iterable[Instruction]) -> None:
        for step in warnings:
            for line in _in_lines([Instruction(f"warning: {step.text}", step.commands)]):
                self._say(line)

    def _sessions(self, survey: Survey) -> Sessions:
        runs_here = survey.me.runs_own_scheduler or survey.me.runs_our_scheduler
        sessions = Sessions.of(self._own.recipe, self._own.pool) if runs_here else Sessions([])
        self.report.sessions = sessions.names
        return sessions

    def _status(self) -> NoAnswer | StatusReply:
        found: NoAnswer | StatusReply = asyncio.run(ask_here(self._pool, StatusRequest()))
        return found

    def _run(self, commands: Iterable[str]) -> None:
        for command in commands:
            self.report.changed = True
            if not self.report.dry_run:
                with _uninterrupted():
                    self._own.run([command])
            elif not isinstance(command, CheckCommand):
                self._say(f"would run: {command}")

    def _do(self, what: str, act: Callable[[], None]) -> None:
        if what:
            self._say(f"would {what}" if self.report.dry_run else f"+ {what}")
        if not self.report.dry_run:
            act()

    def _store(self, wanted: Activation) -> None:
        """Write `wanted` directly into HAD_STATE_DIR. HAD must not run here."""
        try:
            if not self.report.dry_run:
                self._config.state_dir.mkdir(mode=0o755, parents=True, exist_ok=True)
                activation.write(self._config.state_dir, wanted)
        except OSError as error:
            raise SetupError(f"{self._config.state_dir}: {error.strerror}") from error

    def _set(self, member: str, wanted: Activation) -> None:
        """Tell the running HAD of `member` to store `wanted`."""
        self.report.changed = True
        stage = wanted.stage.value.replace("_", " ")
        self._do(f"store on {member} that it is {stage}", lambda: self._order(member, wanted))

    def _order(self, member: str, wanted: Activation) -> None:
        self._send(SetActivationRequest(member=member, activation=wanted.to_wire()))

    def _send(self, request: SetActivationRequest | DrainRequest) -> None:
        try:
            reply = asyncio.run(send(self._pool, request))
        except Failure as failure:
            raise SetupError(failure.message) from failure
        if not reply.ok:
            raise SetupError(reply.text)

    def _end(self, stage: Stage, text: str) -> None:
        self.report.stage, self.report.text = stage.value, text
