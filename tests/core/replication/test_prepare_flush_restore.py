"""What a winner's scheduler starts on, and when it does not start."""

import pytest

from hadelect.core.frozen import replace
from hadelect.core.replication import events
from hadelect.core.replication.effects import Fetch, Install, Matter, Note, Restore, Scan, Snapshot
from hadelect.core.replication.events import UNKNOWN_MS, Advert, Failure
from hadelect.core.replication.versions import Version
from hadelect.core.vocabulary import Millis, Name
from tests.core.replication.policy_pool import A, B, C, Daemon, Disk, Pool, said, term, warned
from tests.core.replication.test_policy import ALL, FIRST, SECOND, THIRD, crashed, leading

LONG = Millis(400_000)  # More than REPLICATION_MAX_LAG.


def answered(pool: Pool, name: str, number: int) -> tuple[bool, str]:
    """HAD asks, and waits as long as a peer may be waited for."""
    who = next(one for one in ALL if one == name)
    pool.prepare(who, term(number, who))
    pool.wait(6_000)
    answer = pool.answer(who)
    assert answer
    return answer.ok, answer.because


def test_nothing_was_ever_kept() -> None:
    """The first start of all: what is there is the state."""
    pool = Pool()
    pool.disks[A].live = frozenset({5})
    pool.start()
    pool.tell(None)
    pool.run()
    assert pool.daemons[A].replica.ready
    pool.lead(A, FIRST)
    assert pool.live(B) == [5]


def test_at_once_when_it_is_current() -> None:
    """The fast path needs no question; asked all the same, it answers without waiting."""
    pool = leading()
    pool.wait(5_000)
    crashed(pool)
    assert pool.current(B)
    answer = pool.prepare(B, SECOND)
    assert answer
    assert answer.ok


def test_the_newest_wins_not_the_first_in_the_list() -> None:
    """Case 41: the whole pool was down."""
    pool = leading()
    pool.stop(B)
    pool.write(A, 2)
    for name in (A, C):
        pool.stop(name)
    pool.running.clear()
    pool.start()
    pool.lead(B, SECOND)
    assert pool.live(B) == [1, 2]


def test_what_a_later_leader_wrote_is_here_though_somebody_wrote_to_the_copy() -> None:
    """A led first, and has all of what B wrote since, when a stranger writes and B is lost."""
    pool = leading()
    pool.running.clear()
    pool.daemons[A].fails[Install] = Failure.LOCKED
    pool.lead(B, SECOND)
    pool.write(B, 2)
    pool.daemons[A].write(666)
    for name in (B, C):
        pool.stop(name)
    pool.running.clear()
    pool.daemons[A].fails.clear()
    pool.lead(A, THIRD)
    assert pool.live(A) == [1, 2]
    assert pool.disks[A].asides == [{1, 666}]


def test_a_winner_waits_for_who_is_still_looking() -> None:
    """A peer may find something newer in its files."""
    pool = leading()
    pool.wait(6_000)
    pool.daemons[A].write(2, settled=False)
    crashed(pool)
    pool.start(A)
    pool.stop(A)
    pool.start(A, connect=False)
    pool.daemons[A].feed(events.Changed(settled=True))
    pool.connect(A, B)
    while pool.deliver():
        pass
    pool.tell(B, SECOND, started=False)
    pool.daemons[B].feed(events.Prepare(1, SECOND))
    while pool.deliver():
        pass
    assert not pool.daemons[B].done
    pool.run()
    assert pool.answer(B, 1)
    assert pool.live(B) == [1, 2]


def test_a_peer_that_says_nothing_is_not_waited_for_long() -> None:
    pool = leading()
    crashed(pool)
    pool.wait(6_000)
    pool.silenced.add(C)
    pool.tell(B, SECOND, started=False)
    pool.daemons[B].feed(events.Changed(settled=True))  # A copy that is ready asks nobody.
    pool.daemons[B].feed(events.Prepare(1, SECOND))
    pool.run()
    assert not pool.answer(B, 1)
    pool.wait(2_000)
    assert pool.answer(B, 1)
    pool.wait(4_000)
    pool.daemons[B].feed(events.Changed(settled=True))
    pool.daemons[B].feed(events.Prepare(2, SECOND))  # Silent for so long, it is not asked any more.
    pool.run()
    assert pool.answer(B, 2)


def test_a_new_daemon_gives_its_peers_the_time_to_come() -> None:
    """The whole pool was down, and theirs starts a little later."""
    pool = leading()
    pool.wait(2_000)
    crashed(pool)
    for name in (B, C):
        pool.stop(name)
    pool.start(B)
    pool.wait(1_000)
    assert not pool.daemons[B].replica.ready
    assert pool.prepare(B, SECOND) is None
    pool.wait(28_900)
    assert pool.answer(B) is None
    pool.wait(200)
    assert pool.answer(B)
    pool.tell(None)
    assert pool.daemons[B].replica.ready
    assert pool.prepare(B, SECOND)


def test_who_misses_something_gives_its_holder_the_time_to_come_back() -> None:
    """Two seconds; who misses nothing asks nobody who is not there."""
    pool = leading()
    pool.wait(6_000)
    pool.stop(C)
    pool.daemons[B].fails[Fetch] = Failure.PEER
    pool.write(A, 2)
    crashed(pool)
    assert pool.prepare(B, SECOND) is None
    pool.wait(1_900)
    assert pool.answer(B) is None
    pool.wait(200)
    answer = pool.answer(B)
    assert answer
    assert answer.ok


def test_had_tells_a_winner_who_led_before_it() -> None:
    """Seed 12000955: all come back from a power cut, and A, which was away, wins in that moment."""
    pool = leading()
    pool.stop(A)
    pool.running.clear()
    pool.tell(None)
    pool.lead(B, SECOND)
    pool.write(B, 2)
    pool.running.clear()
    pool.stop(B)
    pool.start(A, connect=False)
    pool.wait(10_000)
    pool.daemons[A].feed(events.LeaderUpdate(A, term(3), leads=True))
    pool.daemons[A].feed(events.Prepare(1, term(3), after=SECOND))
    pool.run()
    assert not pool.answer(A, 1)
    pool.start(B)
    pool.daemons[B].feed(events.LeaderUpdate(A, term(3)))
    pool.run()
    assert pool.answer(A, 1)
    assert pool.live(A) == [1, 2]


def test_a_little_may_be_lost_unasked() -> None:
    """Less than REPLICATION_MAX_LAG: it starts, and says what is missing."""
    pool = leading()
    for name in (B, C):
        pool.daemons[name].fails[Fetch] = Failure.PEER
    pool.write(A, 2)
    crashed(pool)
    ok, because = answered(pool, B, 2)
    assert ok
    assert because.startswith(f"version {FIRST}.3, which cm1 wrote, cannot be fetched")
    assert "at most the changes of" in because
    assert said(pool.daemons[B], Matter.LOSS) == [because]
    assert because in warned(pool.daemons[B])


@pytest.mark.parametrize(
    ("silence_ms", "had_knows_more", "waits"),
    [(12_000, False, False), (12_000, True, True), (100, False, True)],
)
def test_a_leader_that_was_silent_for_a_lease_is_not_awaited(silence_ms, had_knows_more, waits):
    """If HAD has heard of a later version, the old leader's machine is up."""
    pool = leading()
    for name in (B, C):
        pool.daemons[name].fails[Fetch] = Failure.PEER
    pool.write(A, 2)
    crashed(pool)
    pool.wait(silence_ms)
    known = pool.daemons[B].state.known
    known = replace(known, sequence=known.sequence + had_knows_more)
    pool.daemons[B].feed(events.LeaderUpdate(B, SECOND, leads=True))
    pool.daemons[B].feed(events.Prepare(99, SECOND, known, FIRST))
    pool.run()
    assert bool(pool.answer(B, 99)) != waits


def behind(pool: Pool, name: str = B) -> None:
    """It hears of a newer version for an hour and cannot have it; then the leader is gone."""
    who = next(one for one in ALL if one == name)
    pool.daemons[who].fails[Fetch] = Failure.PEER
    pool.write(A, 2)
    pool.wait(LONG)
    pool.stop(C)
    crashed(pool)
    pool.daemons[who].fails.clear()


def test_much_is_lost_only_with_consent() -> None:
    pool = leading()
    behind(pool)
    replica = pool.daemons[B].replica
    assert not replica.ready
    assert "cannot be fetched, and" in replica.problem.text
    assert replica.lag_ms >= LONG
    ok, because = answered(pool, B, 2)
    assert not ok
    assert "bring cm1 back, or accept the loss: `hadelect state accept --accept-loss" in because
    ok, again = answered(pool, B, 2)
    assert (ok, again) == (False, because)
    assert said(pool.daemons[B], Matter.REFUSED) == [because]
    assert because in warned(pool.daemons[B])
    pool.daemons[B].feed(events.Accept(5, "cm1 burnt (ann)", loss=True))
    assert pool.daemons[B].answers[-1].ok
    assert pool.daemons[B].replica.problem.text == ""  # A human knows: HAD may well lead here.
    ok, because = answered(pool, B, 2)
    assert ok
    assert "accepted: cm1 burnt (ann)" in because
    pool.run_controllee(B, SECOND)
    assert pool.daemons[B].state.consent.loss == ""


def test_who_is_to_be_brought_back_is_not_who_is_there() -> None:
    """The member that wrote it lost its store: another may have it that is not connected; if all
    are, nobody has it.
    """
    pool = Pool()
    pool.disks[A] = Disk(note=Note(Version(FIRST, 3, "1,2"), UNKNOWN_MS))
    pool.start(A, B)
    pool.wait(6_000)
    _, because = answered(pool, A, 3)
    assert "has no copy; bring cm3 back, or accept the loss of the whole" in because
    pool.start(C)
    _, because = answered(pool, A, 4)
    assert "has no copy; accept the loss of the whole state" in because


def test_too_old_without_knowing_of_anything_newer() -> None:
    """The leader's replication daemon was silent for an hour."""
    pool = leading()
    pool.cut(A, B)
    pool.stop(C)
    pool.wait(LONG)
    replica = pool.daemons[B].replica
    assert "its lag is unknown or above" in replica.problem.text
    ok, because = answered(pool, B, 2)
    assert not ok
    assert "here may be too old: its lag is unknown or above" in because


def parted_for_long() -> Pool:
    """Nobody but A knows whether it wrote meanwhile; it is no leader any more."""
    pool = leading()
    pool.cut(A, B)
    pool.stop(C)
    pool.wait(LONG)
    pool.running.discard(A)
    assert not answered(pool, B, 2)[0]
    return pool


def test_who_led_last_says_that_nothing_is_missing() -> None:
    """Seed 400009: the winner has all, and hears it when that one follows it already."""
    pool = parted_for_long()
    pool.connect(A, B)
    assert answered(pool, B, 3) == (True, "")


def test_who_led_last_and_lost_its_disk_says_nothing_of_what_is_missing() -> None:
    """What it has is the winner's own copy, also after another restart."""
    pool = parted_for_long()
    pool.stop(A)
    pool.disks[A] = Disk()
    for _ in range(2):
        pool.start(A)
        pool.wait(10_000)
        assert pool.live(A) == [1]
        assert not answered(pool, B, 3)[0]
        pool.stop(A)


def test_who_slept_through_it_knows_nothing_of_its_age() -> None:
    """HAD's peers name a version that this daemon never heard of. Its note is lost."""
    pool = leading()
    for name in (B, C):
        pool.stop(name)
    pool.disks[B].note = Disk().note
    crashed(pool)
    pool.start(B)
    pool.tell(B, SECOND, started=False)
    pool.daemons[B].feed(events.Prepare(1, SECOND, Version(FIRST, 99, "y")))
    pool.wait(6_000)
    answer = pool.answer(B, 1)
    assert answer
    assert not answer.ok
    pool.daemons[B].feed(events.Accept(5, "so be it", loss=True))
    ok, because = answered(pool, B, 3)
    assert ok
    assert "an unknown length of time" in because


def test_a_new_machine_does_not_start_on_nothing() -> None:
    """It has no copy, and somebody had one."""
    pool = leading()
    pool.stop(B)
    crashed(pool)
    pool.disks[C].held = None
    pool.disks[C].kept.clear()
    pool.disks[C].live = frozenset()
    pool.stop(C)
    pool.disks[C].note = Note(Version(FIRST, 2, "1"), Millis(0))
    pool.start(C)
    pool.wait(6_000)
    assert not pool.daemons[C].replica.ready
    ok, because = answered(pool, C, 3)
    assert not ok
    assert "this head node has no copy" in because


def test_what_the_first_leader_could_not_save_is_not_given_up_unasked() -> None:
    """Its disk is full: no version has what it wrote, but its files have it. Who leads next and has
    nothing does not start on nothing, until an operator gives that up or the disk has room.
    """
    for accepted in (True, False):
        pool = Pool()
        pool.start()
        pool.daemons[A].fails[Snapshot] = Failure.DISK
        pool.lead(A, FIRST)
        pool.write(A, 1)
        pool.running.discard(A)
        pool.tell(None, FIRST)
        ok, because = answered(pool, B, 1)
        assert not ok
        assert (
            "cm1 has run a scheduler on the pool's state, and this head node has no copy" in because
        )
        assert "; wait for cm1, and start its HAD if that is stopped. If cm1 cannot" in because
        if accepted:
            pool.daemons[B].feed(events.Accept(5, "cm1 burnt (ann)", loss=True))
        else:
            pool.daemons[A].fails.clear()
            pool.wait(20_000)
        ok, because = answered(pool, B, 1)
        assert ok
        assert ("an unknown length of time are lost" in because) is accepted
        assert pool.live(B) == ([] if accepted else [1])


def test_who_has_no_copy_waits_for_whoever_may_have_one() -> None:
    """Seed 448: it had no room for a copy and no room to note that there is one; the other member
    was started a moment after the election.
    """
    pool = leading()
    for name in ALL:
        pool.stop(name)
    pool.running.discard(A)
    pool.disks[C] = Disk()
    pool.start(C)
    pool.wait(10_000)
    assert not pool.daemons[C].replica.ready
    assert not pool.prepare(C, THIRD)
    pool.wait(500)
    pool.start(A)
    pool.daemons[A].feed(events.LeaderUpdate(C, THIRD))
    pool.wait(1_000)
    answer = pool.answer(C)
    assert answer
    assert answer.ok
    assert pool.live(C) == [1]


@pytest.mark.ci
def test_consent_goes_when_nothing_is_missing_any_more() -> None:
    """And not before: a start that another copy helped on is the one that was meant."""
    pool = leading()
    for name in (B, C):
        pool.daemons[name].fails[Fetch] = Failure.PEER
    pool.write(A, 2)
    pool.wait(LONG)
    pool.daemons[C].fails.clear()
    pool.wait(11_000)  # C has it, B has not.
    pool.daemons[C].fails[Fetch] = Failure.PEER
    pool.write(A, 3)
    pool.daemons[B].feed(events.Accept(5, "so be it", loss=True))
    pool.daemons[B].fails.clear()
    pool.cut(A, B)
    pool.daemons[B].feed(events.Heard(C, pool.daemons[C].announced[-1].advert))
    pool.wait(3_000)
    assert pool.live(B) == [1, 2]
    assert pool.daemons[B].state.consent.loss == "so be it"
    pool.connect(A, B)
    pool.wait(3_000)
    assert pool.live(B) == [1, 2, 3]
    assert pool.daemons[B].state.consent.loss == ""


def test_a_transfer_that_fails_is_not_a_loss_to_be_accepted_silently() -> None:
    """The newest is within reach: what keeps it from us is named."""
    pool = leading()
    pool.daemons[B].fails[Fetch] = Failure.PEER
    pool.write(A, 2)
    crashed(pool)
    ok, because = answered(pool, B, 2)
    assert not ok
    assert because.startswith(f"version {FIRST}.3 could not be fetched from cm3: it is peer")
    assert "the scheduler starts soon, even without this command" in because  # Not yet.


def test_what_nobody_can_read_keeps_nobody_from_leading() -> None:
    """The leader's disk fails, and it is drained: what others lack is as good as out of reach."""
    pool = leading()
    for name in (B, C):
        pool.daemons[name].fails[Fetch] = Failure.PEER
    pool.write(A, 2)
    pool.wait(4_000)
    pool.running.discard(A)
    pool.tell(None)
    pool.run()
    assert (
        pool.daemons[B].replica.problem.text
        == "the newest state cannot be fetched from cm1: it is peer"
    )
    pool.wait(6_000)
    assert pool.daemons[B].replica.problem.text == ""
    assert not answered(pool, B, 3)[0]  # Another one may be able to lead on it.
    ok, because = answered(pool, B, 3)
    assert ok
    assert because.startswith(
        f"version {FIRST}.3 could not be fetched from cm1: it is peer: at most"
    )
    pool.run_controllee(B, term(3, B))
    pool.write(B, 7)
    assert pool.live(A) == [1, 7]
    assert pool.disks[A].asides == [{1, 2}]


def test_a_transfer_that_brings_something_else_is_broken_off() -> None:
    """The source died, or there is something newer by now."""
    pool = leading()
    pool.daemons[A].write(2)
    pool.daemons[A].do_work()
    while pool.deliver():
        pass
    assert isinstance(pool.daemons[B].work[0], Fetch)
    crashed(pool)
    pool.daemons[B].feed(events.LeaderUpdate(B, SECOND, leads=True))
    pool.daemons[B].feed(events.Prepare(1, SECOND))
    assert pool.daemons[B].cancelled
    pool.wait(6_000)
    answer = pool.answer(B, 1)
    assert answer
    assert answer.ok


def test_a_transfer_that_brings_the_newest_goes_on() -> None:
    pool = leading()
    pool.daemons[A].write(2)
    pool.daemons[A].do_work()
    while pool.deliver():
        pass
    pool.running.discard(A)
    pool.daemons[A].feed(events.LeaderUpdate(B, SECOND))
    pool.daemons[B].feed(events.LeaderUpdate(B, SECOND, leads=True))
    pool.daemons[B].feed(events.Prepare(1, SECOND))
    assert not pool.daemons[B].cancelled
    pool.run()
    assert pool.live(B) == [1, 2]
    assert pool.answer(B, 1)


def test_what_was_fetched_counts_though_its_sender_is_gone() -> None:
    """The leader's machine is lost; the standby's daemon, too, just before the installation."""
    pool = leading()
    pool.wait(5_000)  # What is known of the age of the copy is on the disk.
    pool.stop(C)
    pool.daemons[A].write(2)
    pool.daemons[A].do_work()
    while pool.deliver():
        pass
    pool.daemons[B].do_work()
    assert isinstance(pool.daemons[B].work[0], Install)
    pool.stop(B)
    crashed(pool)
    pool.daemons[B] = Daemon(pool, B, pool.disks[B])
    assert pool.prepare(B, SECOND) is None
    pool.wait(30_000)  # A may be about to come back.
    assert pool.answer(B)
    assert pool.live(B) == [1, 2]


def bereft() -> Pool:
    """Only B is left, its live files are gone and cannot be brought back."""
    pool = leading()
    crashed(pool)
    pool.stop(C)
    pool.daemons[B].fails[Install] = Failure.GONE
    pool.daemons[B].lose_live()
    pool.run()
    return pool


def test_missing_state_comes_back() -> None:
    """From what is held: nobody goes on without it, and no consent is needed."""
    pool = leading()
    crashed(pool)
    pool.daemons[B].fails[Install] = Failure.LOCKED
    pool.daemons[B].lose_live()
    pool.run()
    assert pool.daemons[B].replica.problem.text == "the state is missing: gone"
    assert not pool.daemons[B].replica.ready
    pool.daemons[B].fails.clear()
    pool.tell(B, SECOND, started=False)
    ok, _ = answered(pool, B, 2)
    assert ok
    assert pool.live(B) == [1]


def test_missing_state_that_is_not_whole_here_comes_from_another() -> None:
    """At once: the winner need not ask a second time."""
    pool = leading()
    crashed(pool)
    pool.disks[B].torn = True
    pool.daemons[B].lose_live()
    ok, _ = answered(pool, B, 2)
    assert ok
    assert pool.live(B) == [1]


def test_a_leader_whose_state_is_gone_gets_it_from_another() -> None:
    """What it holds cannot be put together here any more; its scheduler waits for it."""
    pool = leading()
    pool.running.discard(A)
    pool.disks[A].torn = True
    pool.daemons[A].lose_live()
    pool.daemons[A].feed(events.Prepare(7, FIRST))
    pool.wait(6_000)
    answer = pool.answer(A, 7)
    assert answer
    assert answer.ok
    assert pool.live(A) == [1]


def test_what_was_tried_before_a_consent_refuses_nothing() -> None:
    """The repair that was under way when HAD asked fails, as the ones before."""
    pool = bereft()
    pool.daemons[B].feed(events.Accept(5, "begin anew (ann)", empty=True))
    pool.wait(pool.daemons[B].state.job.again_at - pool.now, work=False)
    assert isinstance(pool.daemons[B].work[0], Install)
    ok, _ = answered(pool, B, 2)
    assert ok


def test_missing_state_that_nobody_has_needs_consent() -> None:
    pool = bereft()
    ok, because = answered(pool, B, 2)
    assert not ok
    assert "--accept-empty-state" in because
    pool.daemons[B].feed(events.Accept(5, "begin anew (ann)", empty=True))
    ok, because = answered(pool, B, 2)
    assert ok
    assert because == "the scheduler starts with missing files (gone), accepted: begin anew (ann)"
    assert because in warned(pool.daemons[B])
    assert pool.daemons[B].waived
    pool.daemons[B].fails.clear()
    pool.running.add(B)
    pool.run_controllee(B, SECOND)
    pool.daemons[B].write(7)
    pool.run()
    pool.wait(1_000)
    assert pool.live(B) == [7]
    assert pool.daemons[B].state.consent.empty == ""


def test_a_consent_on_the_leader_is_for_one_start() -> None:
    """Its scheduler starts again in the same leadership; the next loss asks again."""
    pool = leading()
    pool.running.discard(A)
    pool.daemons[A].feed(events.Prepare(6, FIRST))
    pool.daemons[A].feed(events.Accept(7, "begin anew (ann)", empty=True))
    pool.run()
    assert pool.daemons[A].done[-1].ok
    pool.daemons[A].lose_live()
    pool.daemons[A].feed(events.Prepare(8, FIRST))
    pool.wait(6_000)
    answer = pool.answer(A, 8)
    assert answer
    assert (answer.ok, answer.because, pool.live(A)) == (True, "", [1])


def test_a_member_without_state_may_lead_once_it_may_start_on_nothing() -> None:
    """Before, its problem keeps it from leading, and names the way out when all has been tried."""
    pool = bereft()
    assert pool.daemons[B].replica.problem.text == "the state is missing: gone"
    pool.wait(10_000)
    assert "gone; bring it back, or `hadelect state accept" in pool.daemons[B].replica.problem.text
    pool.daemons[B].feed(events.Accept(5, "begin anew (ann)", empty=True))
    assert (pool.daemons[B].replica.problem.text, pool.daemons[B].replica.ready) == ("", False)


def test_consent_to_nothing_is_no_consent_to_leave_behind_what_others_have() -> None:
    """Who has something newer that cannot be installed here is told; nothing starts on nothing."""
    pool = leading()
    pool.daemons[B].fails[Fetch] = Failure.PEER
    pool.write(A, 2)
    crashed(pool)
    pool.daemons[B].fails = {Install: Failure.DISK}
    pool.daemons[B].lose_live()
    pool.run()
    pool.daemons[B].feed(events.Accept(5, "begin anew", empty=True))
    ok, because = answered(pool, B, 2)
    assert (ok, because[:10]) == (False, "it is disk")


def test_what_a_controllee_left_is_a_version_before_anything_else() -> None:
    """The daemon is new, and its HAD asks before it has looked."""
    pool = leading()
    pool.daemons[A].write(2, seen=False)
    pool.stop(A)
    pool.running.discard(A)
    pool.daemons[A] = Daemon(pool, A, pool.disks[A])
    pool.daemons[A].feed(events.LeaderUpdate(A, term(7), leads=True))
    pool.daemons[A].feed(events.Prepare(1, term(7)))
    pool.wait(5_000)
    works = [work for name, work in pool.begun if name == A]
    assert isinstance(works[-2], Scan)
    assert isinstance(works[-1], Snapshot)
    assert works[-1].term == FIRST


def test_files_that_cannot_be_read_start_nothing() -> None:
    pool = leading()
    crashed(pool)
    pool.daemons[B].fails[Scan] = Failure.DISK
    pool.daemons[B].feed(events.Changed(settled=True))
    pool.run()
    ok, because = answered(pool, B, 2)
    assert (ok, because) == (False, "it is disk")


def test_own_last_words_that_cannot_be_a_version_are_good_enough_to_start_on() -> None:
    """The same member leads again: nobody went on from elsewhere."""
    pool = leading()
    pool.daemons[A].fails[Snapshot] = Failure.UNSTABLE
    pool.daemons[A].write(2)
    pool.running.discard(A)
    pool.tell(None)
    ok, _ = answered(pool, A, 7)
    assert ok
    assert pool.live(A) == [1, 2]
    pool.daemons[A].fails.clear()
    pool.run_controllee(A, term(7))
    pool.wait(10_000)
    assert pool.live(B) == [1, 2]


def test_changes_of_unknown_origin_are_saved_and_never_started_on() -> None:
    """Perhaps of a leadership that this daemon never saw."""
    pool = leading()
    crashed(pool)
    pool.stop(B)
    pool.disks[B].live = frozenset({1, 8})
    pool.start(B)
    assert not pool.daemons[B].replica.ready
    pool.wait(2_000)  # C tells it that A's leadership has ended.
    assert answered(pool, B, 2)[0]
    assert (pool.live(B), pool.disks[B].asides) == ([1], [{1, 8}])


def test_unwanted() -> None:
    """HAD withdraws its question."""
    pool = leading()
    crashed(pool)
    pool.silenced.add(C)
    pool.daemons[B].feed(events.Prepare(1, SECOND))
    pool.daemons[B].feed(events.Unwanted(2))
    assert pool.daemons[B].state.had.preparing
    pool.daemons[B].feed(events.Unwanted(1))
    pool.wait(6_000)
    assert not pool.daemons[B].done


# --- the last copy ---


def test_a_flush_waits_for_its_successor() -> None:
    """Another one's copy does not do."""
    pool = leading()
    pool.daemons[B].fails[Fetch] = Failure.PEER
    pool.daemons[A].write(2, seen=False)
    assert pool.flush(A, FIRST, B) is None
    assert pool.live(C) == [1, 2]
    pool.wait(31_000)
    answer = pool.answer(A)
    assert answer
    assert answer.because == f"cm2 has not confirmed version {FIRST}.3 in time"


def test_a_flush_to_anybody() -> None:
    pool = leading()
    pool.stop(B)
    pool.daemons[A].write(2, seen=False)
    answer = pool.flush(A, FIRST, None)
    assert answer
    assert answer.ok
    assert said(pool.daemons[A], Matter.FLUSHED) == [
        f"version {FIRST}.3 has reached another head node"
    ]
    assert pool.live(C) == [1, 2]
    pool.begun.clear()
    pool.wait(1_000)
    pool.tell(None)
    pool.run()
    assert not [name for name, _ in pool.begun if name == A]  # It was all taken.


def test_a_flush_to_nobody_ends_soon() -> None:
    pool = leading()
    pool.stop(B)
    pool.stop(C)
    assert pool.flush(A, FIRST, None) is None
    pool.wait(3_000)
    answer = pool.answer(A)
    assert answer
    assert answer.because == "the replication daemon of any other head node cannot be reached"


def test_a_flush_of_nothing() -> None:
    """The scheduler removed its files: nothing is taken, and the old version stays."""
    pool = leading()
    pool.disks[A].live = None
    answer = pool.flush(A, FIRST, B)
    assert answer
    assert answer.because == "the last changes cannot be recorded: gone"
    assert pool.live(B) == [1]


def test_a_flush_that_cannot_be_taken() -> None:
    pool = leading()
    pool.daemons[A].fails[Snapshot] = Failure.UNSTABLE
    assert pool.flush(A, FIRST, B) is None
    pool.wait(31_000)
    answer = pool.answer(A)
    assert answer
    assert answer.because == "it is unstable"


def test_a_flush_that_takes_too_long() -> None:
    pool = leading()
    pool.running.discard(A)
    pool.daemons[A].feed(events.Flush(3, FIRST, B))
    pool.now = Millis(pool.now + 31_000)
    pool.daemons[A].feed(events.Tick())
    answer = pool.answer(A, 3)
    assert answer
    assert answer.because == "recording the last version takes too long"
    pool.run()
    pool.daemons[A].feed(events.Flush(4, FIRST, B))
    pool.daemons[A].feed(events.Unwanted(4))
    assert pool.daemons[A].state.had.flushing is None


# --- operators ---


def restored(pool: Pool, name: str, version: str) -> str:
    who = next(one for one in ALL if one == name)
    kept = next(one for one in pool.disks[who].kept if str(one) == version)
    pool.daemons[who].feed(events.AskRestore(9, kept, "it was better (ann)"))
    pool.run()
    answer = pool.daemons[who].answers[-1]
    return answer.text if answer.ok else f"no: {answer.text}"


def test_restore_where_it_was_written() -> None:
    """An old content as a new version; everybody gets it."""
    pool = leading()
    pool.write(A, 2)
    old = f"{FIRST}.2"
    assert restored(pool, A, old).startswith("no: the scheduler runs on these files: type")
    pool.tell(B, SECOND)
    pool.running.discard(A)
    pool.run()
    assert restored(pool, A, old).startswith("no: another member leads: type")
    pool.tell(None)
    pool.run()
    text = restored(pool, B, old)
    assert text == (
        f"{old} is restored, as {SECOND}.2: it was better (ann); what it replaced is saved,"
        " and `hadelect state restore copy-1 --reason WHY` brings those files back"
    )
    assert text in warned(pool.daemons[B])
    assert [pool.live(name) for name in ALL] == [[1]] * 3
    assert [pool.disks[name].asides for name in ALL] == [[{1, 2}]] * 3
    assert restored(pool, B, f"{SECOND}.1").startswith(f"{SECOND}.1 is restored, as {SECOND}.3: ")


def test_restore_before_a_start() -> None:
    """The leader's scheduler waits: its next version is the old content."""
    pool = leading()
    pool.write(A, 2)
    crashed(pool)
    pool.tell(B, SECOND, started=False)
    assert restored(pool, B, f"{FIRST}.2").startswith(f"{FIRST}.2 is restored, as {SECOND}.1")


def test_restore_on_a_member_that_lacks_the_newest() -> None:
    """Its version is the newest all the same, and who had more saves that."""
    pool = leading()
    for name in (B, C):
        pool.daemons[name].fails[Fetch] = Failure.PEER
    pool.write(A, 2)
    crashed(pool)
    pool.wait(5_000)
    assert restored(pool, B, f"{FIRST}.2").startswith(f"{FIRST}.2 is restored, as {term(1, B)}.1")
    pool.start(A)
    pool.wait(5_000)
    assert (pool.live(A), pool.disks[A].asides) == ([1], [{1, 2}])


@pytest.mark.parametrize("other_leads", [False, True])
def test_a_new_daemon_adopts_when_it_has_heard_the_others(*, other_leads: bool) -> None:
    pool = leading()
    if not other_leads:
        pool.end()
    pool.stop(B)
    pool.disks[B].put(frozenset({7}), pool.now)
    pool.start(B, connect=False)
    pool.daemons[B].feed(events.AskRestore(8, None, "a backup"))
    pool.wait(1_000)
    assert not pool.daemons[B].answers
    pool.connect(A, B)
    pool.wait(5_000)
    assert [answer.ok for answer in pool.daemons[B].answers] == [not other_leads]
    assert pool.live(A) == ([1] if other_leads else [7])


def test_restore_that_fails() -> None:
    pool = leading()
    crashed(pool)
    pool.tell(B, SECOND, started=False)
    pool.daemons[B].fails[Restore] = Failure.GONE
    assert restored(pool, B, f"{FIRST}.2") == "no: it is gone"


def test_restore_while_something_else_is_asked() -> None:
    pool = leading()
    crashed(pool)
    pool.tell(B, SECOND, started=False)
    pool.daemons[B].feed(events.Changed(settled=True))
    kept = next(iter(pool.disks[B].kept))
    pool.daemons[B].feed(events.AskRestore(8, kept, "why"))
    pool.daemons[B].feed(events.AskRestore(9, kept, "why"))
    assert "under way" in pool.daemons[B].answers[-1].text


def test_restore_that_waited_when_a_controllee_started() -> None:
    """It is given up: at the end of that leadership it would take back all that was written."""
    pool = leading()
    pool.running.clear()
    pool.tell(None)
    pool.run()
    daemon = pool.daemons[A]
    daemon.feed(events.Changed(settled=True))
    assert daemon.work
    old = next(iter(pool.disks[A].kept))
    daemon.feed(events.AskRestore(8, old, "why"))
    assert not daemon.answers
    pool.run_controllee(A, SECOND)
    assert daemon.answers[-1].text.startswith("nothing was changed, because the pool has a leader")
    assert "`hadelect handover --to MEMBER`" in daemon.answers[-1].text
    pool.write(A, 7)
    pool.running.clear()
    pool.tell(None)
    pool.run()
    assert pool.live(A) == [1, 7]


def test_reload() -> None:
    """Case 54: a shorter REPLICATION_INTERVAL counts at once; leadership and transfers go on."""
    pool = leading()
    pool.daemons[A].write(2)
    pool.daemons[A].do_work()
    while pool.deliver():
        pass
    assert isinstance(pool.daemons[B].work[0], Fetch)
    for name in (A, B):
        pool.daemons[name].feed(events.Reloaded())
        assert pool.daemons[name].state.live.scan_due <= pool.now + 20_000
    assert not pool.daemons[B].cancelled
    pool.run()
    assert pool.live(B) == [1, 2]
    assert pool.daemons[A].state.writes


def test_strangers_and_answers_of_nobody() -> None:
    """Nothing follows from them."""
    pool = leading()
    one = pool.daemons[B]
    before = one.state
    for event in (
        events.PeerUp(Name("x")),
        events.PeerDown(Name("x")),
        events.Heard(Name("x"), Advert()),
        events.Scanned(99),
        events.LeaderUpdate(A, FIRST),
    ):
        one.feed(event)
    assert one.state == before


def test_a_peer_may_know_who_won_before_the_winners_own_daemon() -> None:
    """The local word was slower: nobody led in between, and nothing is lost."""
    pool = leading()
    pool.wait(10_250)
    crashed(pool)
    pool.daemons[C].feed(events.LeaderUpdate(B, SECOND))
    pool.run()
    assert answered(pool, B, 2) == (True, "")
    assert not warned(pool.daemons[B])


@pytest.mark.parametrize("failure", [None, events.Failure.PEER])
def test_who_is_removed_is_no_peer_any_more(failure: events.Failure | None) -> None:
    """What was being fetched from it comes or does not come; the next version comes from others."""
    pool = leading()
    pool.daemons[A].write(2)
    pool.daemons[A].do_work()
    while pool.deliver():
        pass
    one = pool.daemons[B]
    assert isinstance(one.work[0], Fetch)
    if failure:
        one.fails[Fetch] = failure
    one.rules = replace(one.rules, members=(B, C), term_offsets=(1, 2))
    one.feed(events.Reloaded())
    one.do_work()
    one.fails.clear()
    assert [peer.name for peer in one.state.peers] == [C]
    pool.run()
    assert pool.live(B) == [1, 2]
    one.rules = replace(one.rules, members=(A, B, C), term_offsets=(0, 1, 2))
    one.feed(events.Reloaded())
    assert [peer.up for peer in one.state.peers] == [False, True]


def test_a_prepare_outlasts_a_new_term_of_its_leadership() -> None:
    """Seed 206157, mode none: the scheduler waits for its restart while a split heals."""
    pool = leading()
    daemon = pool.daemons[A]
    pool.pause(A, FIRST)
    daemon.feed(events.Prepare(77, FIRST))
    pool.tell(A, term(3), stopped=True)
    pool.wait(6_000)
    assert [done.ok for done in daemon.done if done.id == 77] == [True]
