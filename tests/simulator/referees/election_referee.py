"""The referees of the election, which see all machines at once and check the promises.

A tree is the process tree of one scheduler. Safety is judged whenever a tree, a role or a disk
changes:
1. In modes majority and lock, two trees never run at one instant, on whatever machine and in
   whatever run of a daemon they were started.
   A tree in state D that has had its SIGKILL is judged by rule 7 instead.
2. In mode none, two trees run only while their machines are parted, and `resolve_ms` longer. See
   partitions.py.
3. No term has two leaderships. A term's remainder names its leader. No vote is given twice.
   Only a pool that has lost every trace of a term may use it again, as a new pool would.
4. In modes majority and lock, a fencing token is never lower than the one before it. The exception
   is that the lock, or every member that voted for both terms, has lost its records in between.
   The report counts these exceptions.
5. No tree runs without authority: it runs for a term that won, and not beyond its deadline.
6. A secret is revealed, and a direct Resign is sent, only when nothing is left of that tree.
7. No start is ordered beside a tree in state D.
Stability is judged after `settle`: no leader changes and no tree ends without a cause (causes.py).
exemptions.py and limits.py name and count the exceptions to 1, 2, 6 and 7.
"""

from itertools import combinations
from typing import TYPE_CHECKING, NoReturn

from hadelect.core.effects import Record
from hadelect.core.election.lock import LockState
from hadelect.core.membership.pool_config import id_of, in_words, with_config
from hadelect.core.messages import DeathProof
from hadelect.core.state import State
from hadelect.core.vocabulary import LOCK, TERM_STRIDE, Name, PoolConfig, Role, Rules, Term
from tests.simulator.referees.bounds import bound_ms, resolve_ms
from tests.simulator.referees.causes import Causes
from tests.simulator.referees.exemptions import BAD_NETWORK_MS, Exemption, excuse
from tests.simulator.referees.limits import Limits
from tests.simulator.referees.partitions import Partitions

if TYPE_CHECKING:
    from tests.simulator.world.daemon import Daemon
    from tests.simulator.world.init import Init
    from tests.simulator.world.world import World

KILL_SLACK_MS = 10  # The init needs some milliseconds to notice the deadline and to kill.
LOOK_MS = 250
SAYS_MS = 1500  # A member reports within this time that its tree hangs.
BESIDE_HUNG = "starts beside a hung scheduler"
LOSSY_LEASE_MS = 3000  # With a shorter lease, packet loss may move the scheduler.


class BrokenPromise(Exception):
    """The pool did what it must never do."""


class Referees:
    def __init__(self, world: World, pool: tuple[Rules, ...]) -> None:
        self.world = world
        # The rules with the longest lease that any member ever had. They set the time limits.
        self.slowest = rules = max(pool, key=_slowness)
        self.majority = rules.counts_votes
        self.causes = Causes(world, bound_ms(rules, world.faults))
        self.running: list[Init] = []
        # When each disk, or the lock, last lost its records.
        self._forgot_at: dict[Name, int] = {}
        # An operator has said that members are gone for good.
        self.vouched = False
        self.forced_at = -1  # The last `handover --force`.
        self.settled = False  # Stability is judged once `settled` is True.
        self._shortest_lease_ms = min(each.lease_ms for each in pool)
        self._resolve_ms = resolve_ms(rules, world.faults)
        self._led: dict[Term, list[Name]] = {}
        # Terms that may be used again, because all disks and daemons have forgotten them.
        self._forgotten: set[Term] = set()
        # The rules by which the votes of each term were counted.
        self._won_by: dict[Term, Rules] = {}
        self._votes: dict[Term, dict[Name, Name]] = {}
        # When each voter voted in each term.
        self._voted_at: dict[tuple[Term, Name], int] = {}
        self._token = Term(0)
        # The configuration on each disk.
        self._configs: dict[Name, PoolConfig | None] = {}
        self.partitions = Partitions(world)
        self.limits = Limits(world)
        self._looks_at = -1

    def rules_changed(self, rules: Rules) -> None:
        """Widen the bounds for a member's new timing.

        Promises under the old timing may still hold.
        """
        self.slowest = max(self.slowest, rules, key=_slowness)
        faults = self.world.faults
        self.causes.window_ms = max(self.causes.window_ms, bound_ms(self.slowest, faults))
        self._resolve_ms = max(self._resolve_ms, resolve_ms(self.slowest, faults))
        self._shortest_lease_ms = min(self._shortest_lease_ms, rules.lease_ms)
        self.partitions.note()  # A member that learns of its removal relays nothing more.

    def broken(self, what: str) -> NoReturn:
        self.world.say("", f"BROKEN: {what}")
        raise BrokenPromise(what)

    # -- trees -----------------------------------------------------------------------------------

    def start_ordered(self, daemon: Daemon) -> None:
        for machine in self.world.machines.values():
            for tree in [tree for tree in machine.trees if tree.hangs]:
                self.world.counters[BESIDE_HUNG] += 1
                exemption = self._why_beside_hung(daemon, tree)
                if exemption is None:
                    self.broken(f"{daemon.name} starts although the tree of {tree.name} hangs")
                excuse(self.world.counters, exemption)

    def _why_beside_hung(self, daemon: Daemon, tree: Init) -> Exemption | None:
        if not daemon.own.shares_state:
            return Exemption.HUNG_ON_OWN_STATE
        if self.forced_at >= tree.killed_at:
            return Exemption.FORCED_MOVE
        known_ms = self._could_tell_for(daemon, tree)
        if known_ms <= SAYS_MS:
            return Exemption.HUNG_UNTOLD
        if self.world.faults.harsh and known_ms <= SAYS_MS + BAD_NETWORK_MS:
            return Exemption.HUNG_ON_BAD_NETWORK
        return None

    def _could_tell_for(self, daemon: Daemon, tree: Init) -> int:
        """Return for how long the member of a hung tree has been able to tell `daemon` of it."""
        teller, supervisor = tree.machine.daemon, tree.machine.supervisor
        if teller is None or supervisor is None or tree.name not in daemon.rules.peers:
            return 0
        since = self.world.network.flows_since(daemon.name, tree.name)
        if since is None or teller.stopped or supervisor.stopped:
            return 0
        awake = max(daemon.went_on_at, teller.went_on_at, supervisor.went_on_at)
        return self.world.now - max(since, awake, tree.killed_at)

    def tree_started(self, init: Init) -> None:
        self.running.append(init)
        self.world.counters["schedulers started"] += 1
        if len(self.running) > 1:
            self._check_two_running()
        self._check_token(init)
        self._check_won(init)
        if init.machine.clock.read(self.world.now) >= init.latest_asked:
            self.broken(f"{init.name} starts term {init.term} after its deadline")
        # A lone start needs no cause, because the previous scheduler's end had one.
        if len(self.running) > 1:
            self._check_has_cause(f"the scheduler moves to {init.name}, term {init.term}")
        self._keep_looking()

    def term_changed(self, init: Init) -> None:
        self._check_token(init)

    def tree_killed(self, init: Init) -> None:
        """Note a SIGKILL. A tree that then hangs in the kernel no longer runs."""
        if init.machine.stuck_until > self.world.now:
            self._ended(init)

    def tree_gone(self, init: Init) -> None:
        if init in self.running:
            self._check_deadline(init)
            self._ended(init)

    def _ended(self, init: Init) -> None:
        self.running.remove(init)
        self._check_has_cause(
            f"the scheduler of {init.name}, term {init.term}, ends: {init.ended_by}"
        )

    def _check_token(self, init: Init) -> None:
        if not self.majority:
            return
        if init.term < self._token:
            if not self._may_be_forgotten(self._token, init):
                self.broken(f"fencing token {init.term} after {self._token}")
            self.world.counters["fencing tokens that fell after a lost disk"] += 1
        self._token = init.term

    def _may_be_forgotten(self, term: Term, init: Init) -> bool:
        """Return whether a disk that had to remember `term` for this start has lost its records."""
        voters = self._votes.get(term, {})
        since = min([self._voted_at[term, voter] for voter in voters], default=0)
        forgot = [name for name, at in self._forgot_at.items() if at >= since]
        won_by = self._won_by.get(init.term)
        if LOCK in voters and not (won_by and won_by.elects_itself):
            return LOCK in forgot
        # A term that a pool has forgotten may be used again. Its earlier votes do not count.
        in_both = [name for name in voters if self._voted_at.get((init.term, name), -1) >= since]
        # Without a common voter, the two terms were won under different configurations.
        return all(name in forgot for name in in_both) if in_both else bool(forgot)

    def _check_won(self, init: Init) -> None:
        """Check that this member led the tree's term.

        In modes majority and lock, also check that the votes for that term are on enough disks.
        """
        if init.name not in self._led.get(init.term, []):
            self.broken(f"{init.name} starts term {init.term}, which it never led")
        if self.majority:
            voters = [n for n, to in self._votes.get(init.term, {}).items() if to == init.name]
            if not self._won_by[init.term].has_majority(voters):
                self.broken(f"term {init.term} runs with the votes of {voters} only")

    def _check_deadline(self, init: Init) -> None:
        """Check that the tree has not outlived its authority.

        A frozen init gets the margin beyond the latest deadline that was asked for. Any other init
        gets KILL_SLACK_MS.
        """
        now = self.world.now
        just_went_on = now - init.went_on_at <= KILL_SLACK_MS
        frozen = init.stopped or (init.went_on_at >= 0 and just_went_on)
        allowed = init.latest_asked + (init.machine.widest_margin_ms if frozen else KILL_SLACK_MS)
        if init.machine.clock.read(now) > allowed:
            self.broken(f"the tree of {init.name}, term {init.term}, outlives its authority")

    def _check_two_running(self) -> None:
        """Judge an instant at which two trees run."""
        if self.majority:
            for tree in self.running:
                owner = tree.owner
                self.limits.end_day_if_outdated(owner.state.record.config if owner else None)
                self.limits.end_day_if_forgotten(owner.rules if owner else None)
            who = ", ".join(f"{tree.name} (term {tree.term})" for tree in self.running)
            self.broken(f"two schedulers run: {who}")
        self.world.counters["overlaps while parted"] += 1
        self._check_overlap()

    def _check_overlap(self) -> None:
        for one, other in combinations(self.running, 2):
            if one.name == other.name:
                self.broken(f"two schedulers run on {one.name}")
            if self.partitions.excuses_overlap(one, other, self._resolve_ms):
                continue
            if not self.limits.excuses_overlap(one, other, self._resolve_ms):
                self.broken(
                    f"{one.name} and {other.name} both run a scheduler although they could talk"
                )

    def topology_changed(self) -> None:
        self.partitions.note()
        self.causes.network_changed()

    # -- roles, votes, secrets -------------------------------------------------------------------

    def role_changed(self, daemon: Daemon, before: State) -> None:
        state = daemon.state
        if state.role is Role.LEADER:
            if before.role is not Role.LEADER and not self.majority:
                self.limits.won(daemon)
            if state.term in self._forgotten:
                self._forgotten.remove(state.term)
                del self._led[state.term], self._won_by[state.term]
            self._led.setdefault(state.term, []).append(daemon.name)
            first = self._led[state.term][0]
            self._won_by[state.term] = daemon.rules
            # In mode none, the other side of a split may remove a leader and reuse its term offset.
            is_known = self.majority or daemon.rules.term_offset(first) == state.term % TERM_STRIDE
            if first != daemon.name and is_known:
                self.broken(f"term {state.term} is led by {first} and {daemon.name}")
            if state.term % TERM_STRIDE != daemon.rules.term_offset(daemon.name):
                self.broken(f"term {state.term} is not one of {daemon.name}'s")
        elif before.role is Role.LEADER:
            self._check_has_cause(f"{daemon.name} leaves term {before.term}")

    def persisted(self, name: Name, record: Record) -> None:
        config = None if record.started_without_record else record.config
        twin, known = self.world.network.twin, self._configs.get(name)
        if twin is not None and twin.name == name:  # The two disks count as one.
            config = max(config, known, key=id_of)
        if config != known:
            self._configs[name] = config
            self.partitions.note()
            if self.majority:
                self._check_lists()
        if record.vote is None:
            return
        votes = self._votes.setdefault(record.term, {})
        if name not in votes or self._voted_at[record.term, name] <= self._forgot_at.get(name, -1):
            votes[name], self._voted_at[record.term, name] = record.vote, self.world.now
        if votes[name] != record.vote:
            self.broken(f"{name} votes for {votes[name]} and {record.vote} in term {record.term}")

    def lock_renamed(self, claim: LockState) -> None:
        if claim.holder is not None:
            self._votes.setdefault(claim.term, {})[LOCK] = claim.holder
            self._voted_at.setdefault((claim.term, LOCK), self.world.now)

    def lock_restored(self) -> None:
        """Note that the lock has forgotten terms, as a voter's disk may."""
        self._forgot_at[LOCK] = self.world.now
        self.causes.note("the lock is restored")
        self.limits.forgets_hold(LOCK)
        if self.world.replicas is not None:
            self.world.replicas.referees.evidence.lock_replaced()

    def forgot(self, name: Name, backup: Record | None) -> None:
        """Note that this member's disk is empty now, or was replaced by a backup."""
        self.limits.disk_replaced(name, backup, self._configs.values())
        self._configs[name], self._forgot_at[name] = None, self.world.now
        if self.world.replicas is not None:
            self.world.replicas.referees.record_replaced(name)
        if not self.slowest.uses_lock:
            remembered = max(one.highest_term for one in self.world.machines.values())
            self._forgotten.update(term for term in self._led if term > remembered)

    def _check_lists(self) -> None:
        """Check that no two stored configurations could elect leaders without a common voter."""
        known = {config.id: config for config in self._configs.values() if config}
        for one, other in combinations([known[id_] for id_ in sorted(known)], 2):
            if self._could_part(one, other):
                if self.vouched:
                    excuse(self.world.counters, Exemption.MEMBERS_GIVEN_UP)
                    return
                for config in (one, other):
                    self.limits.end_day_if_outdated(config)
                    self.limits.end_day_if_forgotten(with_config(self.slowest, config))
                self.broken(f"{in_words(one)} and {in_words(other)} could both elect a leader")

    def _could_part(self, one: PoolConfig, other: PoolConfig) -> bool:
        """Return whether two sides without a common member could both win.

        Each side would go by one of these two configurations.
        """
        first, second = (with_config(self.slowest, config) for config in (one, other))
        votes = [self._who_votes_for(config) for config in (one, other)]
        for size in range(1, len(votes[0]) + 1):
            for side in combinations(votes[0], size):
                rest = [name for name in votes[1] if name not in side]
                if first.has_majority(side) and second.has_majority(rest):
                    return True
        return False

    def _who_votes_for(self, config: PoolConfig) -> list[Name]:
        """Return the members that have no newer configuration than this one.

        A member that has lost its disk is left out, because it asks the others first.
        """
        held = self._configs.items()
        return [name for name, its in held if its is not None and its.id <= config.id]

    def secret_revealed(self, proof: DeathProof) -> None:
        """Check that no tree of the proof's term still runs when its end is announced.

        The announcement is a death notice, the answer to a stop, or the leader's Resign.
        """
        for tree in self.world.machines[proof.leader].trees:
            if not tree.running or tree.term != proof.term:
                continue
            if proof.secret or not tree.killed:
                self.broken(f"{proof.leader} says that term {proof.term} is over, its tree lives")
            excuse(self.world.counters, Exemption.FORCED_MOVE)

    # -- stability and periodic checks -----------------------------------------------------------

    def settle(self) -> None:
        """Begin to judge stability.

        The pool has had time to find its leader, so from now on every change needs a cause.
        """
        self.settled = True

    def _check_has_cause(self, what: str) -> None:
        losses = self.world.faults.loss or self.world.faults.files_fail
        lossy = losses and self._shortest_lease_ms < LOSSY_LEASE_MS
        if not self.settled or lossy or self.world.faults.harsh:
            return
        if not self.causes.recent():
            for machine in self.world.machines.values():
                machine.judge_pause()  # The lease may have been shortened during the freeze.
        if not self.causes.recent():
            self.broken(f"without a cause: {what}")

    def _keep_looking(self) -> None:
        if self._looks_at <= self.world.now:
            self._looks_at = self.world.now + LOOK_MS
            self.world.at(self._looks_at, self._look_again)

    def _look_again(self) -> None:
        self.look()
        if self.running:
            self._keep_looking()

    def look(self) -> None:
        """Check periodically that no tree outlives its authority, and no overlap lasts too long."""
        for tree in self.running:
            machine = tree.machine
            if machine.clock.read(self.world.now) > tree.latest_asked + machine.widest_margin_ms:
                self._check_deadline(tree)
        if len(self.running) > 1:
            self._check_overlap()


def _slowness(rules: Rules) -> int:
    return rules.lease_ms
