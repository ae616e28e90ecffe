"""What the simulator found, each as a story: `python -m tests.simulator --replicates --seed N`."""

import pytest

from hadelect.core.events import ReplicaChanged
from hadelect.core.replication import events
from hadelect.core.replication.effects import Fetch, Install, Matter, OpenTerm, Snapshot
from hadelect.core.replication.events import Advert, Failure
from hadelect.core.replication.saving import before_break
from hadelect.core.replication.state import Consent
from hadelect.core.replication.versions import BreakCause, Replica, Version
from hadelect.core.scheduler.start_gate import leader_update
from tests.core.replication.policy_pool import A, B, C, Content, Disk, Pool, said, term, warned
from tests.core.replication.test_policy import FIRST, SECOND, THIRD, crashed, leading
from tests.core.replication.test_prepare_flush_restore import answered, bereft
from tests.core.test_start_gate import RULES, running


def started_on_nothing() -> Pool:
    """B leads with an operator's consent; what it writes (nothing) cannot be made a version."""
    pool = bereft()
    daemon = pool.daemons[B]
    daemon.fails |= {OpenTerm: Failure.DISK, Snapshot: Failure.DISK}
    daemon.feed(events.Accept(5, "begin anew (ann)", empty=True))
    assert answered(pool, B, 2)[0]
    pool.run_controllee(B, SECOND)
    return pool


def test_consent_to_start_on_nothing_is_used_up_by_one_leadership() -> None:
    """Seed 123: no version of nothing was ever taken; the next start needs consent of its own."""
    pool = started_on_nothing()
    pool.running.discard(B)
    pool.tell(None)
    pool.run()
    ok, because = answered(pool, B, 3)
    assert not ok
    assert "--accept-empty-state" in because


def test_a_restart_of_what_began_on_nothing_needs_no_consent_of_its_own() -> None:
    """And nothing old comes back under it, though there would be room for it by now."""
    pool = started_on_nothing()
    pool.running.discard(B)
    pool.daemons[B].fails.clear()
    pool.daemons[B].feed(events.Prepare(77, SECOND))
    pool.run()
    answer = pool.answer(B, 77)
    assert answer
    assert answer.ok
    assert answer.because.endswith("(gone), accepted: at the first start of this leadership")
    assert pool.disks[B].live is None


@pytest.mark.parametrize("what", ["loss", "empty"])
def test_consent_is_for_the_next_start_not_for_what_runs(what: str) -> None:
    """Refused while a scheduler runs here. Given before, its versions leave it alone."""
    pool = leading()
    daemon = pool.daemons[A]
    accept = events.Accept(5, "whatever comes", loss=what == "loss", empty=what == "empty")
    daemon.feed(accept)
    assert daemon.state.consent == Consent()
    daemon.write(2)
    pool.tell(None)
    daemon.feed(accept)
    pool.run()
    assert [answer.ok for answer in daemon.answers] == [False, True]
    assert getattr(daemon.state.consent, what) == "whatever comes"


def test_files_deleted_under_a_controllee_come_back_from_the_others() -> None:
    """The way out that is named loses nothing: nobody is told to accept that nothing is there."""
    pool = leading()
    daemon = pool.daemons[A]
    daemon.lose_live()
    pool.wait(10_000)
    way = "`hadelect state restore 64.2 --reason WHY` brings it back"
    assert daemon.replica.problem.text == f"the state is missing: gone; {way}"
    daemon.feed(events.Accept(5, "as it said", empty=True))
    assert daemon.answers[-1].text.endswith(f"the scheduler already runs here; {way}")
    pool.wait(10_000)
    assert pool.live(B) == pool.live(C) == [1]
    pool.pause(A, FIRST)
    pool.resume(A, FIRST)
    pool.wait(11_000)
    assert pool.live(A) == pool.live(B) == [1]


def test_a_controllee_that_writes_on_after_its_files_were_deleted() -> None:
    """Seed 100801: nobody can tell whether that was meant, so every member saves the state."""
    pool = leading()
    pool.daemons[A].lose_live()
    pool.wait(1_000)
    pool.write(A, 5)
    pool.wait(10_000)
    assert pool.live(B) == [5]
    for disk in pool.disks.values():
        assert disk.asides == [{1}]
        assert disk.saves == [before_break(BreakCause.VANISHED)]


def test_who_waited_for_a_consent_has_the_new_state_at_once() -> None:
    """However long it rests after it tried in vain to bring back what is gone."""
    pool = crashed(leading())
    for name in (B, C):
        pool.disks[name].torn = True
        pool.daemons[name].fails[Fetch] = Failure.GONE
        pool.daemons[name].lose_live()
    pool.wait(60_000)
    pool.daemons[B].feed(events.Accept(5, "begin anew (ann)", empty=True))
    assert answered(pool, B, 2)[0]
    pool.run_controllee(B, SECOND)
    pool.daemons[C].fails.clear()
    assert pool.daemons[C].state.job.again_at > pool.now
    pool.write(B, 7)
    assert pool.live(C) == [7]


def test_what_was_before_a_start_on_nothing_is_kept_aside() -> None:
    """By everybody who has it, until an operator forgets it: not for REPLICATION_KEEP versions."""
    pool = bereft()
    pool.daemons[B].feed(events.Accept(5, "begin anew (ann)", empty=True))
    assert answered(pool, B, 2)[0]
    pool.run_controllee(B, SECOND)
    pool.write(B, 7)
    pool.start(C)
    pool.daemons[C].feed(events.LeaderUpdate(B, SECOND))
    pool.wait(1_000)
    assert pool.live(B) == pool.live(C) == [7]
    assert pool.disks[C].asides == [frozenset({1})]


@pytest.mark.parametrize("then", ["restart", "end", "next leadership"])
def test_a_start_on_nothing_is_remembered_until_it_has_a_version(then: str) -> None:
    """Seed 28898: the disk is full at first. The late version must not claim the earlier state."""
    pool = started_on_nothing()
    pool.write(B, 7)
    pool.running.discard(B)
    if then == "restart":
        pool.daemons[B].feed(events.Prepare(77, SECOND))
    else:
        pool.tell(None)
    pool.run()
    if then == "next leadership":
        pool.lead(B, term(3, B))
    pool.daemons[B].fails.clear()
    pool.wait(11_000)
    pool.start(C)
    pool.wait(6_000)
    assert pool.live(C) == [7]
    assert pool.disks[C].asides == [frozenset({1})]


def test_a_start_on_nothing_is_forgotten_when_the_files_come_back() -> None:
    """They equal the held version again, so the next version continues it."""
    pool = started_on_nothing()
    pool.running.discard(B)
    pool.tell(None)
    pool.write(B, 1)
    pool.wait(11_000)
    pool.daemons[B].fails.clear()
    pool.lead(B, term(3, B))
    pool.write(B, 7)
    pool.start(C)
    pool.wait(6_000)
    assert (pool.live(C), pool.disks[C].asides) == ([1, 7], [])


def test_a_restart_in_the_same_leadership_waits_for_nobody() -> None:
    """Seed 144: the leader before has come back, with more of its own line: it lost already.

    What ran here wrote the live files, though no version of this term could be taken yet.
    """
    pool = leading()
    pool.daemons[A].write(2, seen=False)
    crashed(pool)
    pool.daemons[B].fails = {OpenTerm: Failure.DISK, Snapshot: Failure.UNSTABLE}
    pool.run_controllee(B, SECOND)
    pool.write(B, 7)
    pool.start(A)
    pool.daemons[A].feed(events.LeaderUpdate(B, SECOND))
    pool.run()
    assert pool.version(A) == f"{FIRST}.3"
    pool.running.discard(B)
    pool.daemons[B].feed(events.Prepare(77, SECOND, pool.daemons[A].state.known))
    pool.run()
    answer = pool.answer(B, 77)
    assert answer
    assert (answer.ok, answer.because) == (True, "")
    assert pool.live(B) == [1, 7]
    assert not [words for words in warned(pool.daemons[B]) if "lost" in words]


def test_what_was_deleted_under_a_leader_comes_back_at_its_restart() -> None:
    pool = leading()
    pool.running.discard(A)
    pool.daemons[A].lose_live()
    pool.run()
    pool.daemons[A].feed(events.Prepare(77, FIRST))
    pool.run()
    answer = pool.answer(A, 77)
    assert answer
    assert answer.ok
    assert pool.live(A) == [1]


def test_what_is_read_at_the_end_of_a_leadership_is_not_all_of_it() -> None:
    """Seed 10: a snapshot was under way; the last write came after it was read."""
    pool = leading()
    pool.daemons[A].write(2)
    pool.disks[A].live = frozenset({1, 2, 3})  # Nobody has noticed this one yet.
    pool.running.discard(A)
    assert isinstance(pool.daemons[A].work[0], Snapshot)
    pool.daemons[A].fails[Snapshot] = Failure.DISK
    taken = pool.daemons[A].work.pop()
    pool.daemons[A].feed(events.LeaderUpdate(None))
    pool.daemons[A].feed(events.Snapped(taken.id, None))
    assert pool.daemons[A].state.live.dirty
    pool.daemons[A].fails.clear()
    pool.run()
    assert pool.live(B) == [1, 2, 3]


def test_a_copy_that_was_just_deleted_is_looked_at_before_the_start() -> None:
    """Seed 99: inotify has told it, and waits for quiet; nothing starts on nothing."""
    pool = leading()
    pool.wait(6_000)
    crashed(pool)
    pool.disks[B].live = None
    pool.daemons[B].feed(events.Changed(settled=False))
    assert answered(pool, B, 2)[0]
    assert pool.live(B) == [1]


def test_what_was_just_written_is_a_version_before_a_restart() -> None:
    """Seed 99, of its own scheduler: nothing waits for quiet once that is dead."""
    pool = leading()
    pool.daemons[A].write(2, settled=False)
    pool.running.discard(A)
    pool.daemons[A].feed(events.Prepare(77, FIRST))
    pool.run()
    assert pool.answer(A, 77)
    assert pool.live(B) == [1, 2]


def test_a_version_that_is_heard_of_too_late() -> None:
    """Seed 235: HAD has started on what it knew; its daemon says what that lacks."""
    pool = leading()
    crashed(pool)
    late = Version(FIRST, 3, "1,2")
    pool.daemons[B].feed(events.Heard(C, Advert(lineage=pool.disks[C].held, known=late)))
    pool.run_controllee(B, SECOND)
    words = (
        f"the scheduler was started on version {FIRST}.2 before the newer version {FIRST}.3 was"
        " known here, so the state lacks the changes of that version"
    )
    assert said(pool.daemons[B], Matter.LOSS) == [words]


def test_a_restore_that_ends_after_the_start() -> None:
    """Seed 247: what runs on it by now makes it its own."""
    pool = leading()
    pool.write(A, 2)
    pool.running.discard(A)
    pool.tell(None)
    pool.run()
    daemon = pool.daemons[A]
    daemon.feed(events.AskRestore(5, Version(FIRST, 2, "1"), "an operator asks"))
    (restore,) = daemon.work
    daemon.work.clear()
    outcome = daemon.outcome(restore)
    pool.run_controllee(A, term(2))
    daemon.feed(outcome)
    pool.run()
    pool.write(A, 7)
    assert pool.live(B) == [1, 7]
    assert pool.version(B) == f"{term(2)}.2"


def leads_again(pool: Pool, writes: int) -> Content | None:
    """Mode none: alone and without memory A takes the numbers of its first life again."""
    for name in (B, C):
        pool.stop(name)
    pool.running.clear()
    pool.disks[A] = Disk()
    pool.places.clear()
    pool.start(A)
    pool.wait(6_000)
    pool.lead(A, FIRST)
    for number in range(writes):
        pool.write(A, 9 + number)
    return pool.disks[A].live


@pytest.mark.parametrize("writes", [1, 2, 3])
def test_a_term_that_led_twice(writes: int) -> None:
    """Seeds 436, 5341: its last place is below, at or above the last of its first life."""
    pool = leading()
    pool.write(A, 2)
    crashed(pool)
    pool.lead(B, SECOND)
    pool.wait(1_000)
    second = leads_again(pool, writes)
    pool.running.discard(A)
    pool.tell(None)
    pool.start(B)
    pool.wait(1_000)
    assert pool.live(A) == [1, 2]
    assert second in pool.disks[A].asides


@pytest.mark.parametrize("writes", [0, 1, 2, 3])
def test_a_copy_of_the_first_life_of_a_term(writes: int) -> None:
    """It goes aside before the leader's comes, wherever that has got to; nobody need write."""
    pool = leading()
    pool.write(A, 2)
    pool.stop(A)
    second = leads_again(pool, writes)
    pool.places.clear()
    pool.start(B)
    pool.tell(A, FIRST)
    pool.wait(1_000)
    assert pool.disks[B].live == second
    assert frozenset({1, 2}) in pool.disks[B].asides


def test_the_survivor_of_a_split_brain_that_leaves_at_once() -> None:
    """Seed 5340: its scheduler is dead when it gets its new term; its line wins all the same."""
    pool = leading()
    for name in (B, C):
        pool.cut(A, name)
    pool.wait(4_000)
    pool.lead(B, SECOND)
    pool.write(B, 3)
    pool.write(A, 2)
    pool.running.clear()
    pool.daemons[A].feed(events.Flush(88, FIRST))
    pool.run()
    for name in (B, C):
        pool.connect(A, name)
    pool.tell(A, term(3))
    pool.run()
    answer = pool.answer(A, 88)
    assert answer
    assert answer.ok
    assert pool.live(B) == pool.live(C) == [1, 2]
    assert frozenset({1, 3}) in pool.disks[B].asides


def test_a_flush_that_is_asked_for_again_after_a_new_term() -> None:
    """Seed 21045: by the name that the leadership had when it was asked for first."""
    pool = leading()
    pool.tell(A, term(3))
    pool.run()
    pool.daemons[A].write(2, seen=False)
    answer = pool.flush(A, FIRST, B)
    assert answer
    assert answer.ok
    assert pool.live(B) == [1, 2]


def test_files_that_were_deleted_while_nobody_watched() -> None:
    """What was written after the last version is lost: the next life knows that, too."""
    pool = leading()
    pool.wait(11_250)  # A write may have come after the last check.
    crashed(pool)
    pool.disks[A].live = None
    for _ in range(2):
        pool.start(A, connect=False)
        pool.wait(1_000)
        assert pool.live(A) == [1]
        assert pool.daemons[A].replica.lag_ms > 1_000
        pool.stop(A)


def test_a_leadership_that_was_heard_of_when_it_was_over() -> None:
    """Seed 22482: it went on after the last end that was seen, nobody knows for how long."""
    pool = leading()
    for name in (A, C):
        pool.cut(B, name)
    daemon = pool.daemons[B]
    daemon.feed(events.LeaderUpdate(None, FIRST))
    pool.wait(8_000)
    assert daemon.replica.lag_ms < 1_000
    daemon.feed(events.LeaderUpdate(None, term(3)))
    assert daemon.replica.lag_ms >= 8_000


def test_a_leader_behind_a_broken_link_may_lead_on() -> None:
    """Its HAD was just restarted and had not heard of it yet: nobody here knows of an end."""
    pool = leading()
    daemon = pool.daemons[B]
    daemon.feed(events.HadGone())
    daemon.feed(events.LeaderUpdate(None, FIRST))
    for name in (A, C):
        pool.cut(B, name)
    pool.wait(8_000)
    assert daemon.replica.lag_ms > 6_000


def test_members_without_memory_lead_a_lower_term_again() -> None:
    """Seed 22809: what they write is newer all the same; what C brings back is kept aside."""
    pool = Pool()
    pool.start(C)
    pool.lead(C, THIRD)
    pool.write(C, 1)
    pool.running.discard(C)
    pool.stop(C)
    pool.start(A, B)
    pool.lead(A, FIRST)
    pool.write(A, 2)
    pool.start(C)
    had = running(Replica(ready=True))
    had.feed(ReplicaChanged(pool.daemons[A].replica))
    pool.tell(A, leader_update(RULES, had.state).term)
    pool.write(A, 3)
    pool.wait(1_000)
    assert pool.live(B) == pool.live(C) == [2, 3]
    assert frozenset({1}) in pool.disks[C].asides
    words = (
        "the scheduler was started on version 64.2 before the newer version 194.2 was known here,"
        " so the state lacks the changes of that version"
    )
    assert said(pool.daemons[A], Matter.LOSS) == [words]


def test_a_snapshot_that_was_begun_before_the_end_is_not_the_last() -> None:
    """Seed 40048: a handover while one was being taken; what was written meanwhile goes along."""
    pool = leading()
    daemon = pool.daemons[A]
    daemon.write(2)
    taken = daemon.outcome(daemon.work.pop())
    daemon.write(3, seen=False)
    pool.running.discard(A)
    daemon.feed(events.Flush(77, FIRST, B))
    daemon.feed(taken)
    pool.run()
    answer = pool.answer(A, 77)
    assert answer
    assert answer.ok
    assert pool.live(B) == [1, 2, 3]


def orphan() -> Pool:
    """A and B led a part of the pool each. A's HAD is not heard, and its scheduler is dead."""
    pool = leading()
    pool.cut(A, B)
    pool.cut(A, C)
    pool.write(A, 2)
    pool.running.add(B)
    pool.daemons[B].feed(events.LeaderUpdate(B, SECOND, leads=True, started=True))
    pool.write(B, 3)
    pool.daemons[A].feed(events.HadGone())
    pool.running.discard(A)
    pool.connect(A, B)
    pool.wait(2_000)
    return pool


def test_a_leader_whose_had_comes_again_goes_on_with_its_own_state() -> None:
    """Seed 600088: its replication daemon was frozen, and took the other one's state meanwhile."""
    pool = orphan()
    pool.daemons[A].feed(events.LeaderUpdate(A, term(4), leads=True, started=True))
    pool.daemons[A].feed(events.Prepare(1, term(4)))
    pool.wait(1_000)
    assert pool.answer(A, 1)
    assert pool.live(A) == [1, 2]


def test_a_leader_whose_had_does_not_come_again_follows() -> None:
    """Its own line is kept aside."""
    pool = orphan()
    pool.wait(5_000)
    assert pool.live(A) == [1, 3]
    assert frozenset({1, 2}) in pool.disks[A].asides


def test_what_is_written_where_all_was_gone_is_nobodys_last_state() -> None:
    """Seed 700112: an old leader took a stranger's file for its own last version."""
    pool = leading()
    crashed(pool)
    pool.disks[A].live = None
    pool.start(A, connect=False)
    pool.daemons[A].fails = dict.fromkeys((Install, Snapshot), Failure.DISK)
    pool.daemons[A].lose_live()
    pool.run()
    pool.daemons[A].write(9)
    pool.wait(1_000)
    pool.daemons[A].fails.clear()
    pool.connect(A, B)
    pool.wait(11_000)
    pool.lead(A, term(2))
    assert pool.live(A) == pool.live(B) == [1]
    assert frozenset({9}) in pool.disks[A].asides


def test_a_leader_whose_daemon_is_new_goes_on_with_its_own_state() -> None:
    """Seed 9045259: its scheduler is dead for a moment, and the leader before comes back with a
    last version that nobody had; its HAD speaks a moment later.
    """
    pool = leading()
    pool.daemons[A].write(2, seen=False)
    crashed(pool)
    pool.daemons[B].fails = {OpenTerm: Failure.DISK, Snapshot: Failure.DISK}
    pool.run_controllee(B, SECOND)
    pool.write(B, 7)
    pool.running.discard(B)
    pool.stop(B)
    pool.start(A)
    pool.wait(5_000)
    assert pool.version(A) == f"{FIRST}.3"
    pool.start(B)
    pool.wait(1_000)
    pool.daemons[B].feed(events.LeaderUpdate(B, SECOND, leads=True, started=True))
    pool.daemons[B].feed(events.Prepare(1, SECOND))
    pool.run()
    answer = pool.answer(B, 1)
    assert answer
    assert answer.ok
    assert pool.live(B) == [1, 7]


def test_a_member_that_lost_often_follows_all_the_same() -> None:
    """Seed 14000405: four split brains in five minutes; only strangers' writes are limited."""
    pool = leading()
    for number in range(2, 6):
        for name in (A, B):
            pool.cut(name, C)
        pool.running.add(C)
        pool.daemons[C].feed(events.LeaderUpdate(C, term(2 * number, C), leads=True, started=True))
        pool.write(C, 90 + number)
        pool.running = {A}
        pool.daemons[C].feed(events.LeaderUpdate(None))
        pool.run()
        pool.tell(A, term(2 * number + 1))
        pool.write(A, number)
        for name in (A, B):
            pool.connect(name, C)
        pool.wait(1_000)
        assert pool.live(C) == pool.live(A)
    assert len(pool.disks[C].asides) == 4
