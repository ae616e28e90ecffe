"""A day that tests the verdict of `status` by doing what it promises.

At a moment when `status` is OK on some member, the leader loses power for good. A scheduler must
then start without anybody's consent, and may lack only the writes within the lag that was shown
for its head node. This is the day's trial, and the day ends with it.

No verdict can know everything, so there are three allowances:

1. Nobody reads `status` for `notice_ms` after a fault. Members need that time to notice it.
2. The loss may exceed the shown lag by `stale_ms`, because the lag's report may be on its way.
3. A full HAD_STATE_DIR gets room at the trial if it has not refused a write yet.

A member may need longer to notice a fault if it was frozen, or if a link is cut in one direction.
exemptions.py has these two cases.
"""

from random import Random
from typing import TYPE_CHECKING, Any

from hadelect.core.frozen import replace
from hadelect.core.replication.lag import FRESH_MS
from hadelect.core.replication.state import SILENT_MS
from hadelect.core.vocabulary import Arbitration, Millis, Name, Rules, promise_length
from hadelect.pb.control_pb2 import StatusReply
from hadelect.reports.faults.health import HealthCode, judge_pool
from hadelect.reports.faults.rows import leaders
from tests.simulator.days.chaos import Chaos
from tests.simulator.days.faults import EVENTS, Faults
from tests.simulator.days.random_settings import TIMINGS, draw_harmless, with_actions, with_timings
from tests.simulator.days.replica_chaos import ReplicaChaos
from tests.simulator.days.replica_faults import REPLICA_EVENTS, ReplicaFaults, draw_replica_faults
from tests.simulator.referees.bounds import bound_ms
from tests.simulator.referees.exemptions import Exemption, excuse
from tests.simulator.world.contents import NOTHING, Content
from tests.simulator.world.terminal import status_on
from tests.simulator.world.world import pool_of

if TYPE_CHECKING:
    from tests.simulator.world.init import Init
    from tests.simulator.world.world import World

LOOK_MS = 50
DAYS, TRIALS = "verdict days", "trials"
TURNED_OK = "trials as the verdict turned OK"
NEAR_LIMIT = "trials near the limit of the lag"
UNREPAIRED = "trials before any repair"
# A run proves little unless each kind of trial happens on at least this share of its days.
LEAST_SHARES = {TRIALS: 0.8, TURNED_OK: 0.25, NEAR_LIMIT: 0.1, UNREPAIRED: 0.1}
ENOUGH = 100  # A run with fewer days needs only the share of TRIALS.

POOLS = (  # Head nodes, witnesses and mode. Each of these survives a failure.
    *[(2, 1, Arbitration.MAJORITY)] * 3,
    *[(3, 0, Arbitration.MAJORITY)] * 3,
    (4, 1, Arbitration.MAJORITY),
    *[(size, 0, mode) for size in (2, 3) for mode in (Arbitration.NONE, Arbitration.LOCK)],
)
# A failed exec would be a further fault during the trial, and "accepted" is a consent. A reload may
# bring a margin that is too short to detect a frozen init.
LEFT_OUT = ("exec_failure", "accepted", "pause_init", "heal")
BLOWS = tuple([name for name in (*EVENTS, *REPLICA_EVENTS) if name not in LEFT_OUT])


def draw_tried_pool(dice: Random) -> tuple[tuple[Rules, ...], Faults]:
    """Return a pool, and a world in which no fault happens by chance."""
    size, witnesses, mode = dice.choice(POOLS)
    primary = dice.random() < 0.15
    pool = pool_of(size, witnesses, mode, use_primary=primary, unfit_cooldown_ms=8000)
    pool = with_timings(pool, [dice.choice(TIMINGS[:6])] * len(pool))
    never: dict[str, Any] = dict.fromkeys(EVENTS, 0)
    faults = replace(
        draw_harmless(dice, pool[0].lease_ms),
        loss=0.0,
        datagram_loss=0.0,
        disk_stall=0.0,
        keepalive_ms=dice.choice((500, 3000, 10_000)),
        pause_ms=(20, 5 * pool[0].lease_ms),
        **never,
    )
    return with_actions(dice, pool, faults, kindly=True)


def draw_tried_replication(dice: Random, lease_ms: int) -> ReplicaFaults:
    low = max(lease_ms, SILENT_MS) + dice.randint(2000, 8000)
    return replace(
        draw_replica_faults(dice, kindly=True),
        max_lag_ms=Millis(dice.choice((low, low, low, 300_000))),
        write_ms=(100, dice.choice((500, 1500, 1500, 6000))),
        pause_ms=(100, 15_000),
        unsynced=dice.choice((0.0, 1.0)),
        comparison_ms=dice.choice((None, (1, 100))),
    )


def too_few_trials(totals: dict[str, int]) -> list[str]:
    """Return a sentence for each kind of trial of which a run has made too few."""
    days = totals.get(DAYS, 0)
    return [
        f"only {totals.get(kind, 0)} {kind} in {days} days"
        for kind, share in LEAST_SHARES.items()
        if totals.get(kind, 0) < share * days and (days >= ENOUGH or kind == TRIALS)
    ]


def notice_ms(rules: Rules, faults: Faults) -> int:
    """Return how long a member needs to report a lost peer or a lost replication daemon."""
    return promise_length(max(rules.lease_ms, SILENT_MS)) + report_ms(rules, faults)


def stale_ms(rules: Rules, faults: Faults) -> int:
    """Return for how long a lag of 0 may still be shown after a write."""
    return FRESH_MS + report_ms(rules, faults)


def report_ms(rules: Rules, faults: Faults) -> int:
    """Return how old the news in a member's report to a peer may be."""
    return rules.report_ms + faults.tick_late_ms[1] + 2 * faults.delay_ms[1]


def survives_failure(view: StatusReply) -> bool:
    """Return whether the pool still has enough members to survive the loss of one."""
    heads = sum([not row.witness for row in view.members])
    needs_third = view.arbitration == Arbitration.MAJORITY.value
    return heads >= 2 and (len(view.members) >= 3 or not needs_third)


class VerdictDay:
    def __init__(self, world: World, dice: Random) -> None:
        assert world.replicas is not None
        self.world = world
        self.pool = world.replicas
        self.dice = dice
        self.is_over = False
        self._was_ok = False  # Whether `status` was OK at the last check.
        self._is_unrepaired = False

    # -- what leads to the trial -----------------------------------------------------------------

    def cause_faults(self) -> None:
        """Let some faults happen, and wait until the last one can have been noticed."""
        world, dice = self.world, self.dice
        gaps = [dice.randint(0, dice.choice((50, 3000))) for _ in range(dice.randint(0, 4))]
        until = world.now + sum(gaps)
        chaos, replica_chaos = Chaos(world, until), ReplicaChaos(self.pool, until)
        for gap in (0, *gaps):
            world.run_for(gap)
            name = dice.choice(BLOWS)
            world.counters[name] += 1
            getattr(chaos if name in EVENTS else replica_chaos, name)()
        world.run_for(notice_ms(world.referees.slowest, world.faults))
        self._is_unrepaired = True

    def start_machines(self) -> bool:
        """Start all machines, but repair nothing else. Return whether any was down."""
        down = [one for one in self.world.machines.values() if one.supervisor is None]
        for machine in down:
            machine.power_on()
            machine.start_service()
        self._is_unrepaired = False
        return bool(down)

    def wait_for_ok(self, longest_ms: int) -> StatusReply | None:
        """Return the first status that is OK, on whatever member."""
        until = self.world.now + longest_ms
        while not self.is_over and self.world.now < until:
            if view := self._ok_on(self.dice.choice(self.world.names)):
                return view
            self._was_ok = False
            self.world.run_for(LOOK_MS)
        return None

    def try_first_ok(self, longest_ms: int) -> None:
        if view := self.wait_for_ok(longest_ms):
            self.world.counters[TURNED_OK] += not self._was_ok
            self.world.counters[UNREPAIRED] += self._is_unrepaired
            self.make_trial(view)

    def try_on(self, name: Name) -> None:
        if view := self._ok_on(name):
            self.make_trial(view)

    def settle(self) -> None:
        """Wait until the new pool's `status` is OK, and a little longer."""
        self._was_ok = self.wait_for_ok(20_000) is not None
        self.world.run_for(self.dice.randint(0, 1500))

    def try_highest_lag(self) -> None:
        """Slow down all transfers, and make the trial at the highest lag that is still OK."""
        world, limit = self.world, self.pool.faults.max_lag_ms
        self.pool.faults = replace(self.pool.faults, transfer_ms=(limit // 2, limit))
        at, until = self.dice.choice(world.names), world.now + 3 * limit
        while world.now < until:
            if view := self._ok_on(at):
                lag_ms = 1000 * max([row.replica.lag_seconds for row in view.members])
                if lag_ms + 2 * LOOK_MS > limit or not self._ok_on(at, ahead_ms=2 * LOOK_MS):
                    world.counters[NEAR_LIMIT] += 1
                    self.make_trial(view)
                    return
            world.run_for(LOOK_MS)

    def _ok_on(self, name: Name, ahead_ms: int = 0) -> StatusReply | None:
        daemon = self.world.machines[name].daemon
        if daemon is None or daemon.stopped:
            return None
        view = status_on(daemon, ahead_ms)
        return view if judge_pool(view).code is HealthCode.OK and survives_failure(view) else None

    # -- the trial -------------------------------------------------------------------------------

    def make_trial(self, view: StatusReply) -> None:
        world, leader = self.world, Name(leaders(view)[0].member)
        self.is_over = True
        world.counters[TRIALS] += 1
        shown = {row.member: round(1000 * row.replica.lag_seconds) for row in view.members}
        world.say(view.answered_by, f"status is OK: {leader} leads; the lags in ms are {shown}")
        self._spare_unnoticed_disks()
        left, lost_at = self.pool.stores[leader].live, world.now
        exemption = self._why_outdated(Name(view.answered_by))
        world.machines[leader].destroy()
        tree = self._await_start(lost_at)
        if tree is None:
            if exemption is None:
                world.referees.broken("status was OK, but no scheduler starts without the leader")
            excuse(world.counters, exemption)
            return
        self._note_worst("wait after a trial, worst ms", tree.since - lost_at)
        self._judge_loss(tree.name, left, lost_at, shown.get(tree.name, 0))

    def _why_outdated(self, name: Name) -> Exemption | None:
        """Return why this member cannot know yet of a fault that another member shows."""
        world, daemon = self.world, self.world.machines[name].daemon
        awake = [one for one in world.machines.values() if one.daemon and not one.is_frozen]
        if daemon is None or all(self._ok_on(one.name) for one in awake):
            return None
        wait_ms, cuts = notice_ms(world.referees.slowest, world.faults), world.network.cuts
        if daemon.went_on_at > max(0, world.now - wait_ms):
            return Exemption.VERDICT_AFTER_FREEZE
        # The peer needs `wait_ms` to notice this member's silence. If their stream breaks before
        # the peer reports that, this member needs another `wait_ms` to notice the peer's silence.
        for (source, to), since in cuts.items():
            if source == name and (to, source) not in cuts and since > world.now - 2 * wait_ms:
                return Exemption.VERDICT_BEHIND_CUT
        return None

    def _spare_unnoticed_disks(self) -> None:
        for machine in self.world.machines.values():
            if machine.disk.full and not machine.disk.has_refused:
                self.world.counters["full disks spared at a trial"] += 1
                machine.disk.recover()

    def _await_start(self, since: int) -> Init | None:
        world = self.world
        rules = replace(world.referees.slowest, replicates=True)
        until = since + bound_ms(rules, world.faults)
        while world.now < until:
            world.run_for(LOOK_MS)
            for tree in world.referees.running:
                if tree.since > since:
                    return tree
        return None

    def _judge_loss(self, name: Name, left: Content, lost_at: int, shown_ms: int) -> None:
        """Compare the files that the lost leader has `left` with those of the new scheduler."""
        world, contents = self.world, self.pool.referees.contents
        missing = contents.first_missing(self.pool.stores[name].live, left)
        if missing == NOTHING:
            return
        lost_ms = lost_at - contents.written_at(missing)
        world.counters["trials with a loss"] += 1
        self._note_worst("loss beyond the shown lag, worst ms", lost_ms - shown_ms)
        if lost_ms > shown_ms + stale_ms(world.referees.slowest, world.faults):
            world.referees.broken(
                f"status showed a lag of {shown_ms} ms, but {name} loses {lost_ms} ms of writes"
            )

    def _note_worst(self, what: str, length_ms: int) -> None:
        self.world.counters[what] = max(self.world.counters[what], length_ms)
