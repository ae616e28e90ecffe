"""What `activate` and `deactivate` decide, and that no order of them does harm."""

import itertools
from dataclasses import dataclass, replace

import pytest

from hadelect.admin.setup.cutover import (
    LEADING,
    Act,
    Survey,
    Voter,
    WayBack,
    plan_activation,
    plan_deactivation,
)
from hadelect.schedulers.recipe import SetupError
from hadelect.state_dir.activation import Stage

ME, RUNS = Voter("a"), Voter("a", runs_own_scheduler=True, state_changed=9)
WAITS, ACTIVE = Voter("b", stage=Stage.WAITING), Voter("b", stage=Stage.ACTIVE)
WITNESS = Voter("w", is_witness=True, stage=Stage.ACTIVE)
LEADER = Voter("a", stage=Stage.ACTIVE, leads=True, runs_our_scheduler=True)


def survey(me, head, witness=WITNESS, **more):
    usual = {"stored": me.stage, "replicates": True, "needs_majority": True}
    return Survey(me, (head, witness), **(usual | more))


def plan(found, *, as_standby=False, begins_here=False):
    return plan_activation(found, as_standby=as_standby, begins_here=begins_here)


@pytest.mark.parametrize(
    ("found", "act", "asks"),
    [
        (survey(ME, Voter("b")), Act.WAIT, False),
        (survey(ME, replace(WAITS, state_changed=5)), Act.WAIT, False),
        (survey(ME, replace(WAITS, stage=Stage.CUTTING_OVER)), Act.WAIT, False),
        (survey(ME, ACTIVE), Act.JOIN, False),
        (survey(replace(ME, is_witness=True), Voter("b")), Act.JOIN, False),
        (survey(LEADER, ACTIVE), Act.NOTHING, False),
        (survey(RUNS, WAITS), Act.CUT_OVER, False),
        (survey(RUNS, Voter("b"), lost=frozenset("b")), Act.CUT_OVER, False),
        (survey(RUNS, replace(WAITS, state_changed=5)), Act.CUT_OVER, True),
        (survey(RUNS, replace(WAITS, state_changed=5), replicates=False), Act.CUT_OVER, False),
        (survey(replace(ME, state_changed=9), WAITS), Act.CUT_OVER, False),
        (survey(replace(ME, state_changed=9), WAITS, replicates=False), Act.CUT_OVER, True),
        (survey(ME, WAITS), Act.CUT_OVER, True),
        (survey(ME, WAITS, stored=Stage.CUTTING_OVER), Act.CUT_OVER, False),
    ],
)
def test_activate_chooses_its_action_and_asks_for_consent_only_in_doubt(found, act, asks):
    assert (plan(found).act, bool(plan(found).doubt)) == (act, asks)


@pytest.mark.parametrize(
    ("found", "why"),
    [
        (survey(RUNS, Voter("b")), "--lost b"),
        (survey(RUNS, WAITS, replace(WITNESS, stage=None)), "--lost w"),
        (survey(RUNS, WAITS, replace(WITNESS, stage=Stage.DEACTIVATED)), "w is deactivated"),
        (survey(RUNS, ACTIVE), "active on b"),
        (survey(RUNS, replace(WAITS, runs_own_scheduler=True)), "--standby` there"),
        (survey(RUNS, WAITS, lost=frozenset("b")), "b is not lost"),
        (survey(RUNS, Voter("b"), Voter("w", True), lost=frozenset("bw")), "no majority"),
        (survey(replace(RUNS, is_witness=True), WAITS), "only a witness"),
        (survey(ME, Voter("b"), stored=Stage.ACTIVE), "only stopped"),
        (survey(ME, Voter("b"), stored=Stage.CUTTING_OVER), "b does not answer"),
        (survey(replace(ME, home="c"), ACTIVE, stored=Stage.DEACTIVATED), "probably missed"),
    ],
)
def test_activate_refuses_an_unsafe_pool_with_the_reason(found, why):
    with pytest.raises(SetupError, match=why):
        plan(found)


def test_a_machine_without_a_state_never_replaces_one():
    with pytest.raises(SetupError, match="has no state"):
        plan(survey(ME, replace(WAITS, state_changed=5)), begins_here=True)


IDLE = replace(LEADER, leads=False, runs_our_scheduler=False, version=(64, 9))
READY = replace(ACTIVE, version=IDLE.version, is_copy_ready=True)
LAST_LEADER = replace(READY, has_last_writes=True, is_copy_ready=False)  # Its snapshot is due.


@pytest.mark.parametrize(
    ("found", "why"),
    [
        (survey(IDLE, replace(ACTIVE, leads=True)), "b is the leader"),
        (survey(LEADER, Voter("b")), "--lost b"),
        (survey(LEADER, replace(ACTIVE, is_held=True)), "paused"),
        (survey(LEADER, replace(ACTIVE, runs_own_scheduler=True)), "without hadelect on b"),
        (
            survey(
                replace(ME, home="a"),
                replace(WAITS, runs_own_scheduler=True),
                stored=Stage.DEACTIVATED,
            ),
            "without hadelect on b",
        ),
        (survey(LEADER, ACTIVE, replace(WITNESS, home="b")), "w is still deactivated"),
        (survey(IDLE, replace(ACTIVE, copy_problem="no daemon")), "which state b has"),
        (survey(IDLE, replace(ACTIVE, version=(64, 10))), "b has a newer state"),
        (survey(replace(IDLE, copy_problem="it is damaged"), ACTIVE), "damaged"),
        (survey(IDLE, READY), "run this command on b"),
        (survey(replace(IDLE, leads=True), READY), "try again"),
        (survey(replace(IDLE, is_copy_ready=True), LAST_LEADER), "run this command on b"),
        (survey(ME, Voter("b"), stored=Stage.ACTIVE), "must run here"),
        (survey(replace(ME, stage=Stage.WAITING), ACTIVE), "on b first"),
    ],
)
def test_deactivate_refuses_an_unsafe_pool_with_the_reason(found, why):
    with pytest.raises(SetupError, match=why):
        plan_deactivation(found)


def goes_back(me, other):
    try:
        return plan_deactivation(survey(me, other)) is WayBack.STOP_POOL
    except SetupError:
        return False


def test_a_pool_without_a_leader_can_go_back_on_one_of_its_head_nodes():
    copies = [
        {"has_last_writes": has_last_writes, "is_copy_ready": is_ready}
        for has_last_writes, is_ready in itertools.product([False, True], repeat=2)
    ]
    heads = [READY, replace(READY, stage=Stage.WAITING), replace(READY, copy_problem="disk full")]
    for mine, theirs, head in itertools.product(copies, copies, heads):
        a, b = replace(IDLE, **mine), replace(head, **theirs)
        assert goes_back(a, b) or goes_back(b, a), (a, b)


# --- Every order of the commands, on a model of three head nodes ---


@dataclass(frozen=True)
class HeadNodeModel:
    stored: Stage | None = None
    home: str = ""
    is_up: bool = False  # Whether hadelect runs.
    own: bool = False  # Whether the scheduler runs without hadelect.
    age: int = 0  # The version of its state. The highest is the newest, and 0 means no state.

    @property
    def may_lead(self):
        return self.is_up and self.stored in LEADING


def surveyed(heads, name):
    leader = next((one for one, head in heads.items() if head.may_lead), "")
    voters = {
        one: Voter(one, False, head.stored, "", head.home, head.own, head.age, *[one == leader] * 2)
        for one, head in heads.items()
    }
    me = voters.pop(name)
    others = [one if heads[one.name].is_up else Voter(one.name) for one in voters.values()]
    me = me if heads[name].is_up else replace(me, stage=None)
    return Survey(me, tuple(others), heads[name].stored, replicates=True, needs_majority=True)


def after_activate(heads, name, *, as_standby):
    """Yield each state in which `activate` may end, if the user never gives consent."""
    me, decided = heads[name], plan(surveyed(heads, name), as_standby=as_standby)
    waiting = replace(me, stored=Stage.WAITING, home="", is_up=True, own=False)
    if decided.doubt and me.own:
        return
    if decided.act is Act.WAIT or decided.doubt:
        yield heads | {name: waiting}
    elif decided.act is Act.CUT_OVER:
        assert me.age == max(head.age for head in heads.values()), "it replaces a newer state"
        yield heads | {name: replace(waiting, stored=Stage.CUTTING_OVER)}
        yield heads | {name: replace(waiting, is_up=False, own=True)}
        yield heads | {name: replace(waiting, stored=Stage.ACTIVE)}
        yield {one: HeadNodeModel(Stage.ACTIVE, is_up=True, age=me.age) for one in heads}
    else:
        newest = max(head.age for head in heads.values())
        yield heads | {name: replace(waiting, stored=Stage.ACTIVE, age=newest)}


def after_deactivate(heads, name):
    way = plan_deactivation(surveyed(heads, name))
    if way is WayBack.STOP_POOL:
        for one in sorted(heads, key=lambda one: one == name):
            if heads[one].home not in {"", name}:
                return
            heads = heads | {one: replace(heads[one], stored=Stage.DEACTIVATED, home=name)}
            yield heads
    own = {} if way is WayBack.LEAVE else {"own": True}
    yield heads | {name: replace(heads[name], is_up=False, **own)}


def successors(heads):
    for name, typed in itertools.product(heads, ("activate", "standby", "deactivate")):
        try:
            if typed == "deactivate":
                yield from after_deactivate(heads, name)
            else:
                yield from after_activate(heads, name, as_standby=typed == "standby")
        except SetupError:
            pass


@pytest.mark.parametrize("ages", [(2, 0, 0), (0, 2, 0), (2, 1, 0), (1, 1, 2)])
def test_no_order_of_the_commands_gives_two_schedulers(ages):
    """Each command may also be killed between its steps."""
    first = {
        name: HeadNodeModel(own=age == 2, age=age) for name, age in zip("abc", ages, strict=True)
    }
    paths, waiting = {tuple(first.values()): [first]}, [first]
    for heads in waiting:
        path = paths[tuple(heads.values())]
        pools = any(head.may_lead for head in heads.values())
        assert sum(head.own for head in heads.values()) + pools <= 1, "\n".join(map(str, path))
        for after in successors(heads):
            if tuple(after.values()) not in paths:
                paths[tuple(after.values())] = [*path, after]
                waiting.append(after)
    is_reached = any(all(head.may_lead for head in heads.values()) for heads in waiting)
    assert is_reached == (1 not in ages)  # A head node with an older state needs consent.
