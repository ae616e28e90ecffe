"""How old a copy may be: never younger than what is said."""

from copy import deepcopy

import pytest

from hadelect.core.frozen import replace
from hadelect.core.replication import events
from hadelect.core.replication.effects import Announce, Fetch, Install, Note, OpenTerm, Snapshot
from hadelect.core.replication.events import UNKNOWN_MS, Advert, Failure
from hadelect.core.replication.lag import FRESH_MS, PROOFS_KEPT, age_ms, lag_ms
from hadelect.core.replication.policy import lag_at
from hadelect.core.replication.records import Confirmation, LagRecord, Match, shifted
from hadelect.core.replication.versions import Replica, TermEnd, Version
from hadelect.core.vocabulary import Millis, Name
from tests.core.replication.policy_pool import A, B, C, Daemon, Disk, Pool, term
from tests.core.replication.test_policy import FIRST, SECOND, THIRD, crashed, leading


def lag(pool: Pool, name: Name) -> int:
    """At this instant."""
    one = pool.daemons[name]
    one.feed(events.Tick())
    return lag_ms(one.rules, one.state)


def age(pool: Pool, name: Name) -> int:
    return age_ms(replace(pool.daemons[name].state, now=pool.now))


def test_equal_copies_of_an_idle_pool_show_0() -> None:
    pool = leading()
    pool.wait(10_000)
    for _ in range(60):
        pool.wait(17)
        assert lag(pool, A) == lag(pool, B) == pool.daemons[C].replica.lag_ms == 0


def test_silence_of_the_files_proves_nothing() -> None:
    """The leader's daemon cannot check them: all copies grow old, and HAD hears of it at once."""
    pool = leading()
    pool.wait(10_000)
    pool.daemons[A].blind = True
    pool.wait(FRESH_MS)
    assert pool.daemons[B].replica.lag_ms == FRESH_MS
    pool.wait(7_000)
    assert lag(pool, B) == 8_000


def test_a_write_ends_the_0_though_no_version_has_it() -> None:
    pool = leading()
    pool.wait(10_000)
    pool.daemons[A].write(2, settled=False)
    pool.wait(700, settled=False)
    assert lag(pool, B) == 700


def test_a_scrape_is_told_how_old_it_is_now() -> None:
    """Not how old it was when it was said last: a second ago, perhaps."""
    pool = leading()
    pool.wait(10_000)
    later = Millis(pool.now + 1_700)
    assert [lag_at(one.rules, one.state, later) for one in pool.daemons.values()] == [
        0,
        1_700,
        1_700,
    ]


def test_it_counts_from_the_first_write_that_is_not_here() -> None:
    """A leader that cannot take a snapshot lets all copies grow old, though it beats."""
    pool = leading()
    pool.wait(10_000)
    pool.daemons[A].fails[Snapshot] = Failure.UNSTABLE
    pool.daemons[A].write(2)
    pool.wait(7_000)
    assert 7_000 <= lag(pool, B) <= 7_500
    pool.daemons[A].fails.clear()
    pool.wait(10_000)
    assert lag(pool, B) <= 500


def test_a_write_that_goes_on_during_the_snapshot() -> None:
    """What was taken is as old as the beginning of the snapshot."""
    pool = leading()
    pool.wait(10_000)
    pool.daemons[A].write(2)
    pool.now = Millis(pool.now + 200)
    pool.daemons[A].write(3, settled=False)
    pool.run()
    assert pool.live(B) == [1, 2, 3]  # The table's snapshots take what is there at their end.
    pool.wait(800, settled=False)
    assert 1_000 <= lag(pool, B) <= 1_500


def test_it_stands_still_when_nobody_leads() -> None:
    pool = leading()
    pool.wait(10_250)
    crashed(pool)
    before = lag(pool, B)
    pool.wait(100_000)
    assert lag(pool, B) == before <= 500


def test_had_hears_how_old_it_is() -> None:
    """Every second while another leads, though it be the same as before: HAD lets it grow. When
    nobody leads, at once: HAD lets it stand still.
    """
    pool = leading()
    pool.wait(10_250)
    for _ in range(5):
        pool.daemons[B].replica = Replica()
        pool.wait(1_000)
        assert pool.daemons[B].replica.version
    pool.now = Millis(pool.now + 170)
    crashed(pool)
    pool.run()
    assert 170 < pool.daemons[B].replica.lag_ms == lag(pool, B)


def test_it_grows_while_the_leader_cannot_be_heard() -> None:
    """HAD's word is enough for it: the leader leads, its replication daemon is silent."""
    pool = leading()
    pool.wait(10_000)
    pool.cut(A, B)
    pool.stop(C)
    pool.wait(60_000)
    assert 60_000 <= lag(pool, B) <= 60_500


def test_who_led_last_is_current_until_another_leads() -> None:
    pool = leading()
    pool.wait(10_000)
    pool.running.discard(A)
    pool.tell(None)
    pool.run()
    pool.wait(50_000)
    assert lag(pool, A) == 0
    pool.cut(A, B)
    pool.cut(A, C)
    pool.daemons[A].feed(events.LeaderUpdate(B, SECOND))
    newer = Version(SECOND, 5, "x")
    pool.connect(A, C)
    pool.silenced |= {C}
    pool.daemons[A].feed(events.Heard(C, Advert(known=newer)))
    pool.wait(30_000)
    assert 30_000 <= lag(pool, A) <= 80_500


def test_the_lower_leader_of_a_split_brain_is_not_believed() -> None:
    pool = leading()
    pool.wait(10_000)
    lineage = pool.disks[C].held
    high, low = Advert(lineage=lineage, leads=term(9)), Advert(lineage=lineage, leads=term(8))
    pool.silenced |= {A, B}
    pool.daemons[C].feed(events.Heard(A, replace(high, age_ms=Millis(900))))
    pool.now = Millis(pool.now + 5_000)
    pool.daemons[C].feed(events.Heard(B, low))
    assert lag(pool, C) >= 5_000


def test_who_was_away_believes_who_was_there() -> None:
    """It cannot know whether somebody led meanwhile; a peer that has the same version can."""
    pool = leading()
    pool.wait(10_000)
    pool.stop(C)
    pool.write(A, 2)
    pool.wait(10_250)
    crashed(pool)
    pool.wait(20_000)
    pool.start(C, connect=False)
    pool.connect(B, C)
    pool.daemons[C].fails[Fetch] = Failure.PEER
    pool.run()
    assert lag(pool, C) >= 10_250  # It lacks what was written while it was away.
    pool.daemons[C].fails.clear()
    pool.wait(2_000)
    assert pool.live(C) == [1, 2]
    assert lag(pool, C) <= 600


def test_two_copies_do_not_make_each_other_younger() -> None:
    """Both have lost the leader, and each advert between them takes 300 ms."""
    pool = leading()
    pool.wait(10_000)
    pool.silenced |= {A, B, C}
    for _ in range(20):
        pool.wait(700)
        last = {name: pool.daemons[name].announced[-1].advert for name in (B, C)}
        ages = {
            name: replace(last[name], age_ms=Millis(age(pool, name)), sent_at=None) for name in last
        }
        pool.wait(300)
        pool.daemons[B].feed(events.Heard(C, ages[C]))
        pool.daemons[C].feed(events.Heard(B, ages[B]))
    assert lag(pool, B) == lag(pool, C) == 20_000


@pytest.mark.ci
def test_a_restart_makes_nothing_younger() -> None:
    """What was noted, and the time since then: somebody may have led meanwhile."""
    pool = leading()
    pool.daemons[B].fails[Fetch] = Failure.PEER
    pool.write(A, 2)
    pool.wait(400_000)
    pool.stop(B)
    pool.stop(C)
    crashed(pool)
    pool.wait(60_000)
    pool.start(B)
    assert not pool.daemons[B].replica.ready
    assert pool.daemons[B].replica.known == Version(FIRST, 3, "1,2")
    assert 459_000 <= lag(pool, B) <= 461_500


def test_who_was_down_for_long_starts_only_with_consent() -> None:
    """Alone with a witness: the leader may have led on for as long (simulator: seed 529)."""
    pool = leading()
    pool.wait(10_250)
    pool.stop(B)
    pool.stop(C)
    pool.running.discard(A)
    pool.stop(A)
    pool.wait(400_000)
    pool.start(B)
    pool.wait(6_000)
    assert not pool.daemons[B].replica.ready
    assert pool.prepare(B, SECOND)
    answer = pool.answer(B)
    assert answer
    assert not answer.ok


def test_the_last_leader_knows_that_nothing_is_missing() -> None:
    """However long all were down: who follows takes its word."""
    pool = leading()
    pool.wait(10_250)
    for name in (A, B, C):
        pool.stop(name)
    pool.running.discard(A)
    pool.wait(400_000)
    pool.start(A, B, C)
    pool.tell(None)
    pool.wait(1_000)
    assert [lag(pool, name) for name in (A, B, C)] == [0, 0, 0]
    assert pool.daemons[B].replica.ready


@pytest.mark.ci
def test_a_winner_that_has_not_started_anything_makes_nothing_older() -> None:
    """A pool without a leader for ten minutes; its first winner has to wait for its state."""
    pool = leading()
    pool.wait(10_250)
    crashed(pool)
    pool.wait(600_000)
    answer = pool.prepare(B, SECOND)
    assert answer
    assert answer.ok
    assert pool.daemons[B].replica.lag_ms <= 500


def test_a_lag_that_stands_still_is_not_told_as_a_younger_one() -> None:
    """Who missed the end of the leadership hears of it; the silence is not counted for it twice."""
    pool = leading()
    pool.wait(10_250)
    pool.silenced.add(A)
    pool.wait(20_000)
    crashed(pool)
    pool.wait(50_000)
    before = lag(pool, B)
    assert 20_000 <= before <= 21_000
    pool.stop(C)
    pool.disks[C].note = Note(None, UNKNOWN_MS)
    pool.start(C)
    pool.wait(5_000)
    assert lag(pool, B) == before
    assert before <= lag(pool, C) <= before + 100


def test_a_leadership_that_others_saw_longer() -> None:
    """B lost sight of the leader early: C tells it how long it led on."""
    pool = leading()
    pool.wait(10_250)
    pool.cut(A, B)
    pool.cut(B, C)
    pool.daemons[B].feed(events.LeaderUpdate(None))
    pool.wait(60_000)
    assert lag(pool, B) <= 500
    crashed(pool)
    pool.wait(5_000)
    pool.connect(B, C)
    pool.run()
    assert 60_000 <= lag(pool, B) <= 61_500 or pool.version(B) == pool.version(C)


def test_an_old_leader_is_not_current_once_another_has_led() -> None:
    """Seed 120: the other could take no version, and its writes are gone with it."""
    pool = leading()
    pool.wait(10_250)
    pool.running.discard(A)
    pool.tell(None)
    pool.run()
    assert lag(pool, A) == 0
    pool.daemons[B].fails = {OpenTerm: Failure.DISK, Snapshot: Failure.DISK}
    pool.run_controllee(B, SECOND)
    pool.write(B, 7)
    pool.wait(30_000)
    pool.running.discard(B)
    pool.stop(B)
    pool.tell(None)
    pool.run()
    assert 30_000 <= lag(pool, A) <= 31_500
    pool.stop(A)
    pool.start(A)  # It remembers that.
    assert lag(pool, A) >= 30_000


def test_who_lost_its_store_did_not_write_the_newest() -> None:
    """Seed 418: it led last, has its old versions from others, and knows that after a restart."""
    pool = leading()
    pool.wait(10_250)
    pool.cut(A, B)
    pool.cut(A, C)
    pool.write(A, 2)
    pool.wait(5_000)
    crashed(pool)
    pool.disks[A] = Disk()
    pool.start(A)
    pool.wait(20_000)
    assert pool.live(A) == [1]
    pool.stop(A)
    pool.start(A, connect=False)
    assert lag(pool, A) >= 5_000


def test_an_own_leadership_that_is_forgotten_is_another_ones() -> None:
    """Seed 3232: it led last, alone with a witness, and lost its store; the others were away."""
    pool = leading()
    pool.wait(10_250)
    pool.stop(A)
    pool.stop(C)
    pool.running.discard(A)
    pool.tell(None)
    pool.run_controllee(B, SECOND)
    pool.write(B, 2)
    pool.running.discard(B)
    pool.stop(B)
    pool.disks[B] = Disk()
    pool.start(A, B)
    pool.tell(None)
    pool.wait(1_000)
    assert (pool.live(B), lag(pool, B)) == ([1], 0)
    pool.daemons[B].feed(events.LeaderUpdate(None, SECOND))
    assert lag(pool, B) == UNKNOWN_MS


def test_a_daemon_that_was_frozen_does_not_know_when_its_controllee_wrote_first() -> None:
    """Seed 4000: it hears of the start and of the write at once, both long after they were."""
    pool = leading()
    pool.wait(10_250)
    pool.running.discard(A)
    pool.tell(None)
    pool.wait(10_000)
    pool.now = Millis(pool.now + 30_000)
    pool.daemons[A].fails = {OpenTerm: Failure.DISK, Snapshot: Failure.DISK}
    pool.daemons[A].feed(events.LeaderUpdate(A, term(3), leads=True, started=True))
    ages = [pool.daemons[A].announced[-1].advert.age_ms]
    pool.write(A, 2)
    pool.wait(1_000)
    ages += [pool.daemons[A].announced[-1].advert.age_ms]
    assert min(ages) >= 30_000


def another_led_and_is_gone() -> Pool:
    """B led after A, could take no version, and died; C, which followed it, was restarted."""
    pool = leading()
    pool.wait(10_250)
    crashed(pool)
    pool.daemons[B].fails = {OpenTerm: Failure.DISK, Snapshot: Failure.DISK}
    pool.run_controllee(B, SECOND)
    pool.write(B, 7)
    pool.wait(30_000)
    pool.running.discard(B)
    pool.stop(B)
    pool.tell(None)
    pool.stop(C)
    return pool


def test_who_does_not_know_who_led_last_vouches_for_nothing() -> None:
    """A comes back and believes that it led last; C knows better."""
    pool = another_led_and_is_gone()
    pool.start(A, C)
    assert lag(pool, C) >= 30_000


def test_a_word_is_worth_nothing_once_a_later_leadership_is_heard_of() -> None:
    """C has lost its memory and believes A, until its HAD hears of the last leader."""
    pool = another_led_and_is_gone()
    pool.disks[C].note = Note(None, UNKNOWN_MS)
    pool.start(A, C)
    pool.tell(None)
    pool.run()
    assert lag(pool, C) == 0
    pool.daemons[C].feed(events.LeaderUpdate(None, SECOND))
    assert lag(pool, C) == UNKNOWN_MS


def test_what_a_later_leader_may_have_written_is_said() -> None:
    """Nobody knows a version of it: the start waits for the question, and people hear of it."""
    pool = another_led_and_is_gone()
    pool.start(C)
    pool.wait(6_000)
    assert not pool.daemons[C].replica.ready
    assert pool.prepare(C, THIRD) is None  # B may be about to come back.
    pool.wait(25_000)
    answer = pool.answer(C)
    assert answer
    assert answer.ok
    assert (
        "cm2 has been the leader meanwhile, and its changes are not here: at most" in answer.because
    )


def test_a_leader_that_was_frozen_does_not_know_when_its_controllee_died() -> None:
    """Seed 214: another led by then; what its peers saw of its own leadership is all it has."""
    pool = leading()
    pool.wait(10_250)
    pool.running.discard(A)
    pool.daemons[B].feed(events.LeaderUpdate(B, SECOND, leads=True, started=True))
    pool.daemons[C].feed(events.LeaderUpdate(B, SECOND))
    pool.cut(A, B)
    pool.daemons[A].fails[Fetch] = Failure.PEER
    pool.run()
    pool.wait(20_000)
    pool.daemons[A].feed(events.LeaderUpdate(None, FIRST))
    pool.run()
    assert lag(pool, A) >= 20_000


def test_an_old_leader_that_could_take_no_version() -> None:
    """Seed 427: its disk was full, its last writes are in its own files alone."""
    pool = leading()
    pool.wait(10_250)
    pool.daemons[A].fails = {Snapshot: Failure.DISK}
    pool.write(A, 2)
    pool.wait(20_000)
    pool.running.discard(A)
    pool.tell(None)
    pool.wait(5_000)
    assert lag(pool, A) == 0
    assert pool.daemons[A].announced[-1].advert.age_ms >= 25_000


def test_a_daemon_started_beside_its_controllee_does_not_say_that_all_is_taken() -> None:
    """Seed 186: before it has looked it knows only what its last life noted."""
    pool = leading()
    pool.wait(10_250)
    pool.stop(A)
    pool.daemons[B].feed(events.LeaderUpdate(A, FIRST))
    pool.wait(5_000)
    pool.disks[A].live = frozenset({1, 2})
    pool.daemons[A] = Daemon(pool, A, pool.disks[A])
    pool.daemons[A].feed(events.LeaderUpdate(A, FIRST, leads=True, started=True))
    pool.connect(A, B)
    assert pool.daemons[A].announced[-1].advert.age_ms >= 5_000


def test_words_that_were_held_back_are_as_old_as_they_are() -> None:
    """Seed 149: by a link that hung, or because we were frozen; then all of them come at once."""
    pool = leading()
    pool.wait(10_250)
    held: list[tuple[Name, Name, Advert]] = []
    for _ in range(20):
        pool.wait(500)
        sent = pool.daemons[A].announced[-1]
        held.append((A, B, sent.advert))
    pool.cut(A, B)
    pool.stop(C)
    pool.connect(A, B)
    pool.silenced.add(A)
    before = pool.now
    pool.wait(30_000)
    for sender, _, advert in held:
        pool.daemons[B].feed(events.Heard(sender, advert))
    assert lag(pool, B) >= (pool.now - before) * 0.99


def test_what_an_advert_says_a_start_could_lose() -> None:
    assert Advert(age_ms=Millis(9_000), idle_ms=Millis(7_500)).lag_ms == 1_500
    assert Advert(age_ms=Millis(9_000)).lag_ms == 9_000
    assert Advert(age_ms=UNKNOWN_MS, idle_ms=Millis(5)).lag_ms == UNKNOWN_MS


def test_who_was_started_alone_does_not_know_that_nobody_leads() -> None:
    """Seed 659: with a witness; the leader, which it could not reach, wrote on after that."""
    pool = leading()
    pool.wait(10_250)
    for name in (A, B, C):
        pool.stop(name)
    pool.start(B)
    before = lag(pool, B)
    pool.wait(20_000)
    assert lag(pool, B) >= before + 20_000


def test_notes_are_rare() -> None:
    """Of a thousand versions not a thousand notes."""
    pool = leading()
    kept: list[Note] = []
    pool.daemons[B].note = kept.append  # type: ignore[assignment, method-assign]
    for number in range(10, 60):
        pool.write(A, number)
        pool.wait(20)
    assert len(kept) <= 2


def test_beats() -> None:
    """Twice a second of a leader, once of everybody else; at once when there is something new."""
    pool = leading()
    pool.wait(10_000)
    before = {name: len(pool.daemons[name].announced) for name in (A, B)}
    pool.wait(10_000)
    told = {name: len(pool.daemons[name].announced) - before[name] for name in (A, B)}
    assert told == {A: 40, B: 20}
    assert all(isinstance(one, Announce) for one in pool.daemons[A].announced)


def test_a_copy_that_was_never_there_has_no_age() -> None:
    pool = Pool()
    pool.start()
    assert lag(pool, A) == 0
    pool.daemons[A].feed(events.Heard(B, Advert(known=Version(FIRST, 1, "x"))))
    assert lag(pool, A) == UNKNOWN_MS


def test_old_writes_of_a_leader_whose_disk_was_full() -> None:
    """No version has them, and another led since, whose disk was full, too. When the first one
    leads again, on its own files, every copy lacks them.
    """
    pool = leading()
    pool.wait(10_000)
    for name in (A, B):
        pool.daemons[name].fails |= dict.fromkeys((OpenTerm, Snapshot, Install), Failure.DISK)
    pool.write(A, 2)
    for name, number in ((B, SECOND), (A, term(3))):
        pool.wait(5_000)
        pool.running.clear()
        pool.tell(None)
        pool.lead(name, number)
    assert (pool.live(A), pool.live(C)) == ([1, 2], [1])
    assert lag(pool, C) >= 10_000


def test_last_writes_of_an_old_leader_that_were_deleted() -> None:
    """Seed 41287: before a version had them; and its machine loses power soon after the repair."""
    pool = leading()
    pool.wait(10_250)
    pool.daemons[A].fails = {Snapshot: Failure.DISK}
    pool.write(A, 2)
    pool.wait(5_000)
    crashed(pool)
    pool.disks[A].live = None
    pool.start(A, connect=False)
    assert pool.live(A) == [1]
    pool.stop(A)
    pool.start(A)
    pool.tell(None)
    pool.run()
    assert min(lag(pool, A), lag(pool, B)) >= 5_000  # B does not hear that all is here, either.


def test_last_writes_of_an_old_leader_that_were_deleted_before_its_eyes() -> None:
    """Seed 100141: once the copy is whole again, it is still not all that was written."""
    pool = leading()
    pool.wait(10_250)
    pool.daemons[A].fails = {Snapshot: Failure.DISK}
    pool.write(A, 2)
    pool.wait(5_000)
    pool.running.discard(A)
    pool.tell(None)
    pool.daemons[A].fails.clear()
    pool.daemons[A].lose_live()
    pool.wait(25_000)
    assert pool.live(A) == [1]
    assert lag(pool, A) >= 5_000


def test_who_has_lost_its_had_does_not_know_that_the_leader_ended() -> None:
    """Seed 200691: behind a broken link that leads on."""
    pool = leading()
    pool.wait(10_250)
    pool.cut(A, B)
    pool.cut(B, C)
    pool.daemons[B].feed(events.HadGone())
    pool.wait(10_000)
    assert lag(pool, B) >= 10_000


def test_a_peer_that_sees_a_leader_does_not_see_its_end() -> None:
    """Seed 200691: what it sees no more, as its HAD is gone, too, may lead on."""
    pool = leading()
    pool.wait(10_250)
    pool.cut(A, B)
    pool.cut(A, C)
    pool.daemons[B].feed(events.HadGone())
    pool.wait(2_000)
    pool.daemons[C].feed(events.HadGone())
    pool.wait(10_000)
    assert min(lag(pool, B), lag(pool, C)) >= 12_000


def led_apart(pool: Pool) -> None:
    """A wrote on beyond a broken link and is gone; B led for a second, on what it had."""
    pool.wait(10_250)
    pool.stop(C)
    pool.cut(A, B)
    pool.write(A, 2)
    pool.wait(20_000)
    pool.stop(A)
    pool.lead(B, SECOND)
    pool.write(B, 3)
    pool.wait(1_000)


def test_who_leads_after_us_may_go_on_from_before() -> None:
    """Seed 785: nobody has anything of our leadership; what it left behind lives on elsewhere."""
    pool = leading()
    led_apart(pool)
    pool.running.discard(B)
    pool.tell(None)
    pool.wait(1_000)
    assert lag(pool, B) == 0
    pool.daemons[B].feed(events.LeaderUpdate(A, term(9, A)))
    assert lag(pool, B) >= 20_000


@pytest.mark.parametrize("then", ["lead", "restart", "lead restart", "restart lead"])
def test_a_fork_outlasts_our_next_leadership_and_a_restart(then: str) -> None:
    """Seed 24183: no peer has any of our versions yet, so A still continues the older state."""
    pool = leading()
    written_at = pool.now + 10_250  # A's last write, which B lacks.
    led_apart(pool)
    for step in then.split():
        pool.running.discard(B)
        pool.tell(None)
        if step == "lead":
            pool.lead(B, term(5, B))
        else:
            pool.wait(12_000)
            pool.stop(B)
            pool.start(B)
        pool.wait(1_000)
    pool.running.discard(B)
    pool.tell(None)
    # A new run that hears no peer cannot know that nobody has led meanwhile.
    assert (lag(pool, B) == 0) == then.endswith("lead")
    pool.daemons[B].feed(events.LeaderUpdate(A, term(9, A)))
    assert lag(pool, B) >= pool.now - written_at


def test_who_has_our_line_goes_on_from_it() -> None:
    """Then no more than what it wrote since is missing."""
    pool = leading()
    led_apart(pool)
    pool.start(C)
    pool.tell(B, SECOND)
    pool.wait(1_000)
    pool.running.discard(B)
    pool.tell(None)
    pool.stop(C)
    pool.daemons[B].feed(events.LeaderUpdate(C, term(9, C)))
    assert lag(pool, B) < 2_000


def followed_a_fork(length_ms: int) -> Pool:
    """A wrote on behind a broken link for 20 s. Then B led without those writes, and C followed."""
    pool = leading()
    pool.wait(10_250)
    for name in (B, C):
        pool.cut(A, name)
    pool.write(A, 2)
    pool.wait(20_000)
    crashed(pool)
    pool.lead(B, SECOND)
    pool.wait(length_ms)
    return pool


def lag_once_a_leads_unheard(pool: Pool, name: Name) -> int:
    pool.running.discard(B)
    pool.tell(None)
    pool.run()
    for one, other in ((A, B), (A, C)):
        pool.cut(one, other)
    pool.daemons[name].feed(events.LeaderUpdate(A, term(9, A)))
    return lag(pool, name)


@pytest.mark.parametrize("name", [B, C])
def test_a_member_that_never_had_our_line_may_continue_its_own(name: Name) -> None:
    """Seed 25192: A leads again, with the writes that B's leadership left behind."""
    assert lag_once_a_leads_unheard(followed_a_fork(5_000), name) >= 25_000


@pytest.mark.parametrize("name", [B, C])
def test_a_member_that_was_seen_with_our_line_continues_it(name: Name) -> None:
    pool = followed_a_fork(5_000)
    pool.start(A)
    pool.wait(11_000)
    assert lag_once_a_leads_unheard(pool, name) < 2_000


@pytest.mark.parametrize("name", [B, C])
def test_a_member_that_was_away_for_long_may_continue_its_own_line(name: Name) -> None:
    """An operator may have let it start on that."""
    assert lag_once_a_leads_unheard(followed_a_fork(302_000), name) >= 322_000


@pytest.mark.parametrize("name", [B, C])
def test_a_restart_does_not_forget_who_never_had_our_line(name: Name) -> None:
    """Seed 108651: the daemon was restarted, and a peer then said that A had led."""
    pool = followed_a_fork(15_000)
    pool.running.discard(B)
    pool.tell(None)
    pool.wait(11_000)
    pool.stop(name)
    pool.start(name)
    assert lag_once_a_leads_unheard(pool, name) >= 35_000


def led_beside_a_lost_line() -> Pool:
    """B led, alone with what it wrote; then A, on what B had not got, with C, which has it all."""
    pool = leading()
    pool.wait(10_250)
    for one, other in ((A, B), (A, C), (B, C)):
        pool.cut(one, other)
    pool.write(A, 2)
    pool.running.discard(A)
    pool.run_controllee(B, SECOND)
    pool.write(B, 3)
    pool.wait(30_000)
    pool.running.discard(B)
    pool.tell(None)
    pool.run()
    pool.connect(A, C)
    pool.daemons[A].fails = {OpenTerm: Failure.DISK}
    pool.run_controllee(A, term(3))
    pool.wait(20_000)
    pool.running.discard(A)
    pool.tell(None)
    pool.run()
    assert pool.live(C) == [1, 2]
    assert lag(pool, C) <= 500
    return pool


def test_a_line_that_went_another_way_is_as_old_as_who_has_it_says() -> None:
    """Seed 22002406: B's is the newest, and comes without what all others had."""
    pool = led_beside_a_lost_line()
    pool.connect(B, C)
    pool.run()
    assert [pool.live(name) for name in (A, B, C)] == [[1, 3]] * 3
    assert min(lag(pool, name) for name in (A, B, C)) >= 50_000


def test_a_line_that_went_another_way_is_as_old_as_its_sender_said() -> None:
    """B is gone again before its line is installed."""
    pool = led_beside_a_lost_line()
    pool.daemons[C].fails = {Install: Failure.LOCKED}
    pool.connect(B, C)
    pool.run()
    pool.cut(B, C)
    pool.daemons[C].fails.clear()
    pool.wait(1_000)
    assert pool.live(C) == [1, 3]
    assert 50_000 <= lag(pool, C) <= 52_000


def led_without_a_version() -> Pool:
    """A led, and knows that all it wrote is everywhere; then B, whose disk is full."""
    pool = leading()
    pool.wait(10_250)
    pool.running.discard(A)
    pool.tell(None)
    pool.daemons[B].fails = {OpenTerm: Failure.DISK, Snapshot: Failure.DISK}
    pool.lead(B, SECOND)
    pool.write(B, 7)
    pool.wait(30_000)
    return pool


def test_who_led_before_knows_nothing_of_what_was_written_after() -> None:
    """Seed 8007291: B's daemon is new, and has not heard yet that its member leads."""
    pool = led_without_a_version()
    pool.stop(B)
    pool.disks[B].provenance = None  # As an earlier release leaves it.
    pool.start(B)
    pool.daemons[B].fails = {OpenTerm: Failure.DISK, Snapshot: Failure.DISK}
    pool.tell(B, SECOND)
    pool.run()
    assert pool.daemons[B].announced[-1].advert.age_ms >= 30_000
    assert lag(pool, C) >= 30_000


def test_who_did_not_hear_of_the_last_leadership_has_not_seen_its_end() -> None:
    """Seed 8010502: A was behind a broken link; B is gone, and C has forgotten when it ended."""
    pool = leading()
    pool.wait(10_250)
    for name in (B, C):
        pool.cut(A, name)
    pool.running.discard(A)
    pool.daemons[A].feed(events.LeaderUpdate(None, FIRST))
    pool.daemons[B].fails = {Snapshot: Failure.DISK}
    pool.running.add(B)
    pool.daemons[B].feed(events.LeaderUpdate(B, SECOND, leads=True, started=True))
    pool.daemons[C].feed(events.LeaderUpdate(B, SECOND))
    pool.write(B, 7)
    pool.wait(30_000)
    pool.stop(B)
    pool.stop(C)
    pool.start(C)
    pool.wait(1_000)
    assert pool.live(A) == pool.live(C) == [1]
    assert min(lag(pool, A), lag(pool, C)) >= 30_000


def test_a_leader_that_does_not_hear_its_had_does_not_know_that_it_has_all() -> None:
    """Seed 8007578: it was frozen, its HAD gave it up, and it sleeps again; what runs writes on."""
    pool = leading()
    pool.wait(10_250)
    pool.daemons[A].feed(events.HadGone())
    pool.run()
    pool.now = Millis(pool.now + 20_000)
    pool.daemons[A].feed(events.Tick())
    pool.run()
    assert lag(pool, B) >= 20_000
    pool.stop(C)
    pool.disks[C].note = Note(None, UNKNOWN_MS)
    pool.start(C)
    assert lag(pool, C) >= 20_000


def test_another_list_of_members_does_not_change_who_wrote_what() -> None:
    """A is taken out of it, and the others have other places: B's last term would be one of C's."""
    pool = leading()
    pool.running.discard(A)
    pool.tell(None)
    pool.lead(B, SECOND)
    pool.write(B, 2)
    pool.running.discard(B)
    for name in (A, B, C):
        pool.stop(name)
    pool.wait(400_000)
    pool.names = (B, C)
    pool.start(C)
    pool.daemons[C].feed(events.LeaderUpdate(None, SECOND))
    assert lag(pool, C) >= 400_000
    pool.start(B)
    for name in (B, C):
        pool.daemons[name].feed(events.LeaderUpdate(None, SECOND))
    pool.run()
    assert lag(pool, B) == lag(pool, C) == 0


@pytest.mark.parametrize("had_is_lost", [False, True])
def test_a_leadership_that_started_nothing_makes_no_copy_too_old(*, had_is_lost: bool) -> None:
    """Seed 7300260: C is cut off, and writes. A is elected before it hears C again, and starts
    nothing. Then all have the newest state, and A needs no consent, if it knows that nothing ran.
    """
    pool = Pool()
    pool.start()
    for daemon in pool.daemons.values():
        daemon.rules = replace(daemon.rules, max_lag_ms=Millis(2_000))
    pool.lead(C, term(1, C))
    pool.write(C, 1)
    pool.cut(A, C)
    pool.cut(B, C)
    pool.write(C, 2)
    pool.wait(2_000)
    pool.running.discard(C)
    pool.tell(None, term(1, C))
    pool.wait(4_500)
    pool.connect(B, C)
    pool.run()
    pool.prepare(A, term(2))
    pool.wait(3_000)
    if had_is_lost:
        pool.daemons[A].feed(events.HadGone())
    pool.tell(None, term(2))
    pool.connect(A, C)
    pool.wait(10_000)
    assert [pool.live(name) for name in (A, B, C)] == [[1, 2]] * 3
    assert bool(pool.daemons[A].replica.problem.text) == had_is_lost


def test_a_new_term_does_not_confirm_writes_that_nobody_has_checked() -> None:
    pool = leading()
    pool.daemons[A].blind = True
    pool.daemons[A].write(2, seen=False)
    pool.wait(5_000)
    pool.run_controllee(A, term(4))
    assert pool.live(B) == [1]
    assert lag(pool, B) >= 5_000


def test_a_stored_lag_about_another_line_says_nothing_of_the_held_one() -> None:
    """The run ended between an installation and its note."""
    pool = leading()
    pool.wait(12_000)
    pool.stop(B)
    disk = pool.disks[B]
    disk.note = replace(disk.note, lag_of=TermEnd(FIRST, 99))
    pool.start(B, connect=False)
    assert lag(pool, B) == UNKNOWN_MS


def test_the_last_leader_shows_0_after_a_restart_only_when_its_peers_have_spoken() -> None:
    """Seed 108651: another member may have led while its daemon was away."""
    pool = leading()
    pool.end()
    pool.stop(A)
    pool.wait(5_000)
    pool.start(A, connect=False)
    assert lag(pool, A) >= 5_000
    for name in (B, C):
        pool.connect(A, name)
    pool.run()
    assert lag(pool, A) == 0


def test_a_restore_makes_every_copy_current() -> None:
    pool = leading()
    pool.daemons[A].write(2, seen=False)
    pool.wait(250)
    crashed(pool).wait(6_000)
    assert lag(pool, C) > 0
    assert pool.restore(B, None).ok
    pool.wait(2_000)
    assert lag(pool, B) == lag(pool, C) == 0


def test_a_record_on_another_clock_has_the_same_ages_and_unknown_stays_unknown() -> None:
    record = LagRecord(Confirmation(Millis(7), FIRST), matches=(Match(B, copied_until=Millis(5)),))
    moved = LagRecord(Confirmation(Millis(10), FIRST), matches=(Match(B, copied_until=Millis(8)),))
    assert shifted(record, 3) == moved
    assert record.match(C) == Match(C)


def test_a_later_leadership_is_stored_at_once() -> None:
    """The next run of the last leader must not believe that it wrote last."""
    pool = leading()
    pool.end()
    for number in (SECOND, THIRD):
        pool.daemons[A].feed(events.LeaderUpdate(None, number))
        assert pool.disks[A].note.highest_foreign == number


def test_an_old_leader_that_names_a_later_term_of_ours_does_not_have_everything() -> None:
    """Our HAD has not named that term to this run, but our scheduler may have written in it."""
    pool = leading()
    pool.silenced.update((A, C))
    pool.wait(20_000)
    lineage, since = pool.disks[A].held, Millis(20_000)
    advert = Advert(lineage, sure=True, age_ms=since, highest_foreign=SECOND, wrote=FIRST)
    pool.daemons[B].feed(events.Heard(A, advert))
    assert lag(pool, B) >= since


def test_a_copy_from_before_a_break_confirms_nothing_after_it() -> None:
    """Seed 200775: A's files are replaced by others. B never hears of that, and leads on the state
    of before. A lacks all of that state, though its line has B's version as an ancestor.
    """
    pool = leading()
    pool.wait(10_250)
    pool.stop(C)
    pool.cut(A, B)
    pool.daemons[A].lose_live()
    pool.run()
    pool.write(A, 5)
    pool.wait(2_000)
    pool.running.discard(A)
    pool.tell(None)
    pool.daemons[B].fails = dict.fromkeys((Fetch, OpenTerm), Failure.DISK)
    pool.run_controllee(B, SECOND)
    pool.connect(A, B)
    pool.wait(1_000)
    assert (pool.live(A), pool.live(B)) == ([5], [1])
    assert lag(pool, A) == UNKNOWN_MS


def test_a_crash_image_that_cannot_be_replaced_has_writes_that_no_copy_has() -> None:
    """Seeds 201671, 202639 and 202953: the last leader comes back with a full disk."""
    pool = leading()
    pool.daemons[A].fails = {Snapshot: Failure.DISK}
    pool.write(A, 2)
    pool.wait(4_000)
    pool.reboot(A)
    pool.start(A, work=False)
    pool.daemons[A].fails = dict.fromkeys((Snapshot, Install), Failure.DISK)
    pool.wait(5_000)
    assert (pool.live(A), pool.live(B)) == ([1, 2], [1])
    assert lag(pool, B) >= 4_000


def leads_beyond_a_split() -> Pool:
    """B has led beside A for 20 s. Now nobody leads, and A has heard nothing of B."""
    pool = leading()
    pool.stop(C)
    pool.cut(A, B)
    pool.wait(20_000)
    pool.end()
    assert lag(pool, A) == 0
    return pool


@pytest.mark.parametrize("source", ["advert", "HAD"])
def test_a_version_proves_that_its_term_was_led(source: str) -> None:
    """Seeds 200577 and 201449: nobody names the term itself."""
    pool, version = leads_beyond_a_split(), Version(SECOND, 1, "other")
    daemon = pool.daemons[A]
    if source == "HAD":
        daemon.feed(events.Prepare(9, term(9), version))
    else:
        daemon.feed(events.PeerUp(C))
        daemon.feed(events.Heard(C, Advert(known=version)))
    assert lag(pool, A) >= 20_000


def test_nobody_knows_what_a_removed_member_wrote_beyond_a_split() -> None:
    """Seed 200870: it was removed on our side, and led on."""
    pool = leads_beyond_a_split()
    daemon = pool.daemons[A]
    daemon.rules = replace(daemon.rules, members=(A, C), term_offsets=(0, 2))
    daemon.feed(events.Reloaded())
    daemon.feed(events.LeaderUpdate(None, SECOND))
    assert lag(pool, A) == UNKNOWN_MS


def test_a_broken_stream_does_not_end_a_leadership_that_our_had_never_knew() -> None:
    """Seed 301289: A's HAD was frozen while B took over, and wakes up cut off."""
    pool = leading()
    pool.stop(C)
    pool.running = {B}
    pool.daemons[B].feed(events.LeaderUpdate(B, SECOND, leads=True, started=True, since=pool.now))
    pool.wait(2_000)
    pool.daemons[A].feed(events.LeaderUpdate(None, FIRST))
    pool.cut(A, B)
    pool.wait(10_000)
    assert lag(pool, A) >= 10_000


def test_another_leaders_confirmation_is_not_about_our_break() -> None:
    """Seed 211557: B confirms the version before, and takes none itself."""
    pool = leading()
    pool.stop(C)
    pool.end()
    pool.daemons[B].fails = dict.fromkeys((Fetch, OpenTerm, Snapshot), Failure.DISK)
    pool.run_controllee(B, SECOND)
    pool.wait(2_000)
    pool.end()
    pool.daemons[A].put_live(7)
    pool.wait(6_000)
    assert pool.version(A) == f"{FIRST}.3"
    assert lag(pool, A) == UNKNOWN_MS


def test_a_slow_fetch_of_one_among_many_versions_shortens_the_lag() -> None:
    pool = leading()
    leader, standby = pool.daemons[A], pool.daemons[B]
    pool.wait(10_000)
    pool.stop(C)
    pool.cut(A, B)
    pool.write(A, 2)
    pool.wait(60_000)
    pool.connect(A, B)
    pool.run(work=False)
    for number in range(3, 3 + 2 * PROOFS_KEPT):
        leader.write(number)
        leader.do_work()
        pool.wait(100, work=False)
    standby.do_work()
    standby.do_work()
    assert pool.live(B) == [1, 2]
    assert lag(pool, B) < 10_000


def test_the_age_of_the_first_copy_is_stored_at_once() -> None:
    pool = Pool()
    pool.start()
    pool.lead(A, FIRST)
    pool.write(A, 1)
    pool.stop(B)
    pool.start(B, connect=False)
    assert lag(pool, B) < FRESH_MS


def test_a_standby_that_was_cut_off_does_not_end_the_lag_of_one_that_was_rebooted() -> None:
    pool = leading()
    pool.cut(A, C)
    pool.cut(B, C)
    pool.daemons[C].feed(events.LeaderUpdate(None))
    pool.wait(30_000)
    pool.stop(B)
    pool.wait(1_000)
    pool.write(A, 2)
    pool.wait(20_000)
    crashed(pool).start(B)
    assert lag(pool, B) >= 20_000


def test_the_lag_does_not_end_before_the_leader_was_last_heard_here() -> None:
    pool = leading()
    pool.daemons[A].blind = True
    pool.cut(A, C)
    pool.cut(B, C)
    pool.daemons[C].feed(events.LeaderUpdate(None))
    pool.wait(20_000)
    pool.daemons[B].feed(events.HadGone())
    crashed(pool).connect(B, C)
    pool.wait(5_000)
    assert lag(pool, B) == 20_000


@pytest.mark.parametrize(("after_ms", "expected_ms"), [(1_000, 0), (20_000, 20_000)])
def test_a_version_that_turns_up_late_lengthens_the_lag(after_ms: int, expected_ms: int) -> None:
    pool = crashed(leading())
    pool.wait(after_ms)
    pool.prepare(B, SECOND, Version(FIRST, 9, "unseen"))
    assert lag(pool, B) == expected_ms


# --- A head node whose disk is a copy of another head node's disk ---


def with_clone(of: Name, *, is_writing: bool) -> Pool:
    """Return a pool in which C has booted from a copy of that disk, and has no connection yet."""
    pool = leading()
    pool.stop(C)
    if is_writing:
        pool.daemons[A].write(2, settled=False)
    pool.disks[C] = deepcopy(pool.disks[of])
    pool.start(C, connect=False)
    pool.tell(A, FIRST)
    return pool


@pytest.mark.parametrize("of", [A, B])
@pytest.mark.parametrize("is_writing", [False, True])
def test_a_clone_becomes_a_standby(of: Name, is_writing: bool) -> None:
    pool = with_clone(of, is_writing=is_writing)
    pool.connect(A, C)
    pool.wait(6_000)
    assert (lag(pool, C), pool.daemons[C].replica.ready) == (0, True)
    assert pool.disks[C].held == pool.disks[A].held


def test_a_clone_of_the_leader_takes_no_version_in_the_leaders_term() -> None:
    pool = with_clone(A, is_writing=True)
    pool.wait(6_000, settled=False)
    assert pool.version(C) == pool.version(A)


def test_a_clone_of_the_leader_does_not_shorten_the_lag_of_a_standby() -> None:
    pool = with_clone(A, is_writing=False)
    pool.connect(B, C)
    pool.cut(A, B)
    pool.write(A, 2)
    pool.wait(8_000)
    assert lag(pool, B) == 8_000
