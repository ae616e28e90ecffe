"""Decides what `activate` and `deactivate` do on this machine. Nothing here asks, waits or acts.

In whatever order the administrator types these commands, they never cause two schedulers, and never
replace a state without consent:

1. A head node waits, and does not lead, unless it has seen an active head node. So no member leads
   before the cut-over, in which hadelect takes the scheduler over from the scheduler's own service.
2. The cut-over is allowed only if all other head nodes wait, and none of them runs the scheduler.
3. The other head nodes stop waiting only when the cut-over has succeeded. So a failed cut-over can
   start the old scheduler again without causing a second one.
4. The scheduler's own unit starts again only on the one head node whose name all other members have
   stored for that purpose.
"""

import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import Enum

from hadelect.core.texts.pool_name import HAD_UNIT, HADELECT
from hadelect.schedulers.recipe import SetupError
from hadelect.state_dir.activation import Stage

LAST = "Run it last on the machine where the scheduler runs or ran."
LEADING = (Stage.ACTIVE, Stage.CUTTING_OVER)  # A head node in one of these stages may lead.


@dataclass(frozen=True, slots=True)
class Voter:
    """What one head node or witness reports about itself."""

    name: str
    is_witness: bool = False
    stage: Stage | None = None  # None if the member's HAD does not answer. See `why_silent`.
    why_silent: str = ""
    # The only head node that may start the scheduler's own unit. It is "" if this member is not
    # deactivated.
    home: str = ""
    runs_own_scheduler: bool = False  # The scheduler runs there, and hadelect did not start it.
    # When the member's state last changed, in seconds since 1970, or 0 if the member has no state.
    # Another member reports this time only while it waits for the cut-over.
    state_changed: int = 0
    leads: bool = False
    runs_our_scheduler: bool = False
    version: tuple[int, ...] = ()  # The version of the member's copy, or () if it has none.
    copy_problem: str = ""
    has_last_writes: bool = False  # The lag of the member's copy is 0.
    is_copy_ready: bool = False  # A scheduler could start on the member's files now.
    is_held: bool = False  # The member reports a paused or disabled pool.


@dataclass(frozen=True, slots=True)
class Survey:
    """What `activate` or `deactivate` has learned about the members before it acts."""

    me: Voter
    others: tuple[Voter, ...]
    stored: Stage | None  # The stage on this machine's disk. None if hadelect has never run here.
    replicates: bool
    needs_majority: bool
    lost: frozenset[str] = frozenset()  # The members that --lost declares to be off.

    @property
    def heads(self) -> list[Voter]:
        """Return the head nodes other than this machine."""
        return [one for one in self.others if not one.is_witness]

    @property
    def sent_elsewhere(self) -> list[Voter]:
        """Return the other members that are deactivated with another machine as their `home`."""
        return [one for one in self.others if one.home not in {"", self.me.name}]

    @property
    def missing(self) -> list[Voter]:
        """Return the other members that do not answer, except those that --lost names."""
        return [one for one in self.others if one.stage is None and one.name not in self.lost]


class Act(Enum):
    """What `hadelect activate` does on this machine."""

    NOTHING = "nothing"  # This member is active already.
    WAIT = "wait"  # Start hadelect, but do not let this head node lead before the cut-over.
    JOIN = "join"  # Start hadelect as an active member.
    CUT_OVER = "cut_over"  # Make this machine's files the state, and run the scheduler here.


@dataclass(frozen=True, slots=True)
class Plan:
    act: Act
    note: str = ""  # With WAIT, what the administrator must do next, or "".
    doubt: str = ""  # Why the cut-over needs the administrator's consent, or "" if it needs none.


def plan_activation(survey: Survey, *, as_standby: bool, begins_here: bool) -> Plan:
    """Decide what `hadelect activate` does on this machine. Raises SetupError to refuse.

    `as_standby` is the option --standby, which only prepares this machine, without a cut-over.
    `begins_here` is the option --here, which insists that the pool begins with this machine's
    state.
    """
    me = survey.me
    _require_lost_to_be_silent(survey)
    if me.runs_own_scheduler and not as_standby:
        return _where_it_runs(survey)
    _require_no_missed_deactivation(survey)
    if me.stage is Stage.ACTIVE:
        return Plan(Act.NOTHING)
    if me.is_witness or any(one.stage is Stage.ACTIVE for one in survey.heads):
        return Plan(Act.JOIN)
    if survey.stored is Stage.CUTTING_OVER and not as_standby:
        _require_prepared(survey)
        return Plan(Act.CUT_OVER)
    if survey.stored is Stage.ACTIVE and not (as_standby or begins_here):
        raise SetupError(
            "hadelect has run on this machine before, and no active head node answers. If that pool"
            f" is only stopped, run `systemctl start {HAD_UNIT}` on all members. To prepare this"
            " machine for a new cut-over, add --standby"
        )
    return _where_it_does_not_run(survey, as_standby=as_standby, begins_here=begins_here)


def _require_no_missed_deactivation(survey: Survey) -> None:
    """Raise SetupError if this member is deactivated, but a head node has missed that deactivation.

    A head node that was off during `deactivate` is still active when it returns. With this member's
    vote, that head node could start a second scheduler.
    """
    me, active = survey.me, [one.name for one in survey.heads if one.stage is Stage.ACTIVE]
    if me.home and active and me.home not in {*active, *survey.lost}:
        raise SetupError(
            f"the scheduler was given back to {me.home}, but {active[0]} is active: it has probably"
            f" missed that. Run `{HADELECT} deactivate` there first. If the pool was activated"
            f" again without {me.home}, add `--lost {me.home}`"
        )


def _require_prepared(survey: Survey) -> None:
    if lacking := list(_not_prepared(survey)):
        raise SetupError("\n".join(["the other machines are not prepared:", *lacking]))


def _where_it_runs(survey: Survey) -> Plan:
    """Plan the cut-over where the scheduler runs without hadelect. Raises SetupError to refuse."""
    me = survey.me
    if me.is_witness:
        raise SetupError(
            "the scheduler runs on this machine, which is only a witness. Stop it, and copy its"
            " state to a head node. If its state is of no value, add --standby"
        )
    if active := [one.name for one in (me, *survey.heads) if one.stage in LEADING]:
        raise SetupError(
            f"the scheduler runs here without hadelect, but hadelect is active on {active[0]}. If"
            f" the pool has the right state, stop this scheduler with `{HADELECT} activate"
            f" --standby`. Otherwise run `systemctl stop {HAD_UNIT}` on all head nodes, then"
            f" `{HADELECT} activate --standby` on the others, and this command again"
        )
    _require_prepared(survey)
    rivals = [one for one in survey.heads if one.state_changed] if survey.replicates else []
    return Plan(Act.CUT_OVER, doubt=_several_states([me, *rivals]) if rivals else "")


def _where_it_does_not_run(survey: Survey, *, as_standby: bool, begins_here: bool) -> Plan:
    """Decide whether this head node does the cut-over, or only waits for it.

    With --standby, the head node always waits. Otherwise it does the cut-over if both of these
    conditions hold:

    - All other members answer and are prepared, and none of them runs the scheduler.
    - This head node has a state, or no head node has one.

    With --here, an unmet condition raises SetupError.
    """
    me = survey.me
    holders = [one for one in (me, *survey.heads) if one.state_changed]
    lacking = list(_not_prepared(survey))
    if running := [one.name for one in survey.heads if one.runs_own_scheduler]:
        lacking = [f"the scheduler runs on {running[0]}: run `{HADELECT} activate` there"]
    elif survey.missing and not begins_here:  # This message must not suggest --lost.
        names = ", ".join(one.name for one in survey.missing)
        lacking = [f"run `{HADELECT} activate` on the other machines ({names}). {LAST}"]
    elif holders and me not in holders and not lacking:
        names = " or ".join(one.name for one in holders)
        lacking = [f"this machine has no state: run `{HADELECT} activate` on {names}"]
    if begins_here and lacking:
        first = "If the scheduler runs on another machine, leave --here out on this one."
        raise SetupError("\n".join([f"the pool cannot begin here yet. {first}", *lacking]))
    if lacking or as_standby:
        return Plan(Act.WAIT, "\n".join(lacking))
    if not holders:
        doubt = "no head node runs the scheduler or has a state, so it would begin without jobs"
    elif not survey.replicates:
        doubt = "no head node runs the scheduler; it must not run on any other machine either"
    else:
        doubt = _several_states(holders) if len(holders) > 1 else ""
        if doubt and me.runs_own_scheduler:
            doubt += ". The scheduler runs on this machine, so users work with this state now"
    return Plan(Act.CUT_OVER, doubt=doubt)


def _not_prepared(survey: Survey) -> Iterator[str]:
    """Yield each reason why the other members are not prepared for a cut-over here."""
    for one in survey.others:
        if one in survey.missing:
            yield (
                f"{one.name} does not answer ({one.why_silent}): run `{HADELECT} activate` there."
                " If it runs only a backup of the scheduler, add --standby there. If you have run"
                f" it already, open the port {one.name.rpartition(':')[2]} in its firewall. If that"
                f" machine is dead, add `--lost {one.name}` here"
            )
        elif one.stage is Stage.DEACTIVATED:
            yield f"{one.name} is deactivated: run `{HADELECT} activate` there"
        elif one.stage is Stage.CUTTING_OVER:
            yield f"the cut-over on {one.name} is not finished: see `{HADELECT} activate` there"
        elif one.runs_own_scheduler:
            yield f"the scheduler runs on {one.name}: run `{HADELECT} activate --standby` there"
    voters = 1 + len(survey.others)
    if survey.needs_majority and 2 * len(survey.lost) >= voters:
        yield f"without {', '.join(sorted(survey.lost))}, the pool has no majority"


def _several_states(holders: Sequence[Voter]) -> str:
    def changed(one: Voter) -> str:
        return time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime(one.state_changed))

    states = ", ".join(f"{one.name} (changed {changed(one)})" for one in holders)
    return (
        f"several machines have a state: {states}. This machine's state would replace the others,"
        " which are kept as saved copies"
    )


def _require_lost_to_be_silent(survey: Survey) -> None:
    for one in (survey.me, *survey.others):
        if one.name in survey.lost and (one.stage is not None or one is survey.me):
            raise SetupError(f"{one.name} is not lost, because it answers; leave that --lost out")


# --- `hadelect deactivate` ---


class WayBack(Enum):
    """What `hadelect deactivate` does on this machine."""

    LEAVE = "leave"  # Only stop hadelect on this machine.
    STOP_POOL = "stop_pool"  # Deactivate all members, then start the scheduler's own unit here.
    FINISH = "finish"  # All members are deactivated. Start the scheduler's own unit here.


def plan_deactivation(survey: Survey) -> WayBack:
    """Decide what `hadelect deactivate` does on this machine. Raises SetupError to refuse."""
    me = survey.me
    _require_lost_to_be_silent(survey)
    active = [one.name for one in survey.heads if one.stage in LEADING]
    if me.leads and (stale := survey.sent_elsewhere):
        raise SetupError(
            f"{stale[0].name} is still deactivated from an earlier time: run `{HADELECT} activate`"
            " there first"
        )
    if survey.stored is None or survey.sent_elsewhere:
        return WayBack.LEAVE
    if me.home == me.name and not active:
        _require_no_own_scheduler(survey.others)
        return WayBack.FINISH
    if not active and (me.is_witness or survey.stored not in LEADING):
        return WayBack.LEAVE
    if leaders := [one.name for one in survey.heads if one.leads]:
        move = (
            ""
            if me.is_witness
            else f", or first move the scheduler here with `{HADELECT} handover --to {me.name}`"
        )
        raise SetupError(f"{leaders[0]} is the leader: run this command there{move}")
    if me.is_witness or survey.stored not in LEADING:
        raise SetupError(f"the pool is still active: run this command on {active[0]} first")
    if me.stage is None:
        raise SetupError(
            f"hadelect must run here to stop the other members: run `systemctl start {HAD_UNIT}`"
        )
    if missing := survey.missing:
        raise SetupError(
            f"{missing[0].name} does not answer ({missing[0].why_silent}), and might start a second"
            f" scheduler. Start hadelect there. If it is dead, add `--lost {missing[0].name}`"
        )
    # In a paused or disabled pool, one head node may run the scheduler without any votes.
    if any(one.is_held for one in (me, *survey.others)):
        raise SetupError(
            f"the pool is paused or disabled: first run `{HADELECT} resume` or `{HADELECT} enable`"
        )
    _require_no_own_scheduler((me, *survey.others))
    if not me.runs_our_scheduler:
        _require_newest_state(survey)
    return WayBack.STOP_POOL


def _require_no_own_scheduler(voters: Sequence[Voter]) -> None:
    if running := [one.name for one in voters if one.runs_own_scheduler]:
        raise SetupError(f"a scheduler runs without hadelect on {running[0]}: stop it first")


def _require_newest_state(survey: Survey) -> None:
    """Raise SetupError unless this head node's copy is usable, and is known to be the newest."""
    me = survey.me
    newest = max((me, *survey.heads), key=lambda one: one.version)
    if newest is not me:
        raise SetupError(f"{newest.name} has a newer state: run this command there")
    for one in survey.heads:
        if one.copy_problem and not one.version:
            raise SetupError(f"it is not known which state {one.name} has: {one.copy_problem}")
    if me.copy_problem:
        raise SetupError(f"the state on this machine cannot be used: {me.copy_problem}")
    _require_best_files(survey)


def _require_best_files(survey: Survey) -> None:
    """Raise SetupError if another head node has the same version, but better files.

    The last leader may have writes that are in no version yet. It is then not ready, but only its
    lag is 0. And a standby is not ready while it has files that somebody has changed.
    """
    me = survey.me
    usable = [one for one in survey.heads if one.stage in LEADING and not one.copy_problem]
    rivals = [one for one in usable if one.version == me.version]
    best = max((me, *rivals), key=lambda one: (one.has_last_writes, one.is_copy_ready))
    if best is not me:
        remedy = "try again in a moment" if me.leads else f"run this command on {best.name}"
        raise SetupError(f"the files on this machine may differ from the last state: {remedy}")
