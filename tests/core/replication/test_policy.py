"""What becomes of the state in the stories that an administrator would tell."""

from errno import ENOSPC, EROFS

from hadelect.core.frozen import replace
from hadelect.core.replication import events, lineages
from hadelect.core.replication.effects import (
    Concern,
    Fetch,
    Install,
    Matter,
    Note,
    OpenTerm,
    Snapshot,
)
from hadelect.core.replication.events import Advert, Failure
from hadelect.core.replication.versions import Lineage, TermEnd, Version
from hadelect.core.vocabulary import NO_TERM, Millis
from tests.core.replication.policy_pool import A, B, C, Disk, Pool, said, term, warned

FIRST, SECOND, THIRD = term(1, A), term(2, B), term(3, C)
ALL = (A, B, C)


def leading() -> Pool:
    """A leads, and everybody has its first write."""
    pool = Pool()
    pool.start()
    pool.lead(A, FIRST)
    pool.write(A, 1)
    return pool


def fetching() -> Pool:
    """A has taken a second version, and the others have begun to fetch it."""
    pool = leading()
    pool.daemons[A].write(2)
    pool.daemons[A].do_work()
    while pool.deliver():
        pass
    return pool


def crashed(pool: Pool) -> Pool:
    """A, which led, is gone, and everybody knows."""
    pool.stop(A)
    pool.running.discard(A)
    pool.tell(None)
    return pool


# --- copies ---


def test_everybody_gets_what_the_leader_wrote() -> None:
    """Case 42: each change is a version, and everybody installs it."""
    pool = leading()
    assert [pool.live(name) for name in ALL] == [[1]] * 3
    assert pool.version(C) == f"{FIRST}.2"  # The first: what it started on.
    pool.write(A, 2)
    assert [pool.live(name) for name in ALL] == [[1, 2]] * 3
    assert pool.version(C) == f"{FIRST}.3"


def test_a_leader_that_changes_nothing_takes_no_version() -> None:
    """Case 42: the comparison at REPLICATION_INTERVAL finds nothing, and nothing is announced."""
    pool = leading()
    before = pool.version(A)
    pool.wait(60_000)
    assert pool.version(A) == pool.version(B) == before


def test_a_write_that_inotify_missed_is_found() -> None:
    """By the comparison of everything, at REPLICATION_INTERVAL."""
    pool = leading()
    pool.daemons[A].write(2, seen=False)
    pool.wait(20_000)
    assert [pool.live(name) for name in ALL] == [[1, 2]] * 3


def test_a_write_during_a_snapshot_is_in_the_next_one() -> None:
    """Case 43: nothing is taken for clean that was written to meanwhile."""
    pool = leading()
    pool.daemons[A].write(2)
    pool.daemons[A].write(3, settled=False)
    pool.run()
    assert pool.daemons[A].state.live.dirty
    pool.wait(0)
    assert pool.live(B) == [1, 2, 3]


def test_a_new_machine_gets_all_of_it() -> None:
    """Case 37: content and version are the leader's, before anything changes again."""
    pool = leading()
    pool.write(A, 2)
    pool.stop(C)
    pool.disks[C] = Disk()
    pool.start(C)
    assert (pool.live(C), pool.version(C)) == ([1, 2], pool.version(A))


def test_a_word_of_an_older_version_moves_nobody() -> None:
    """Case 44: but the first version of a later leadership is newer than any before it."""
    pool = leading()
    older = pool.disks[A].held
    pool.write(A, 2)
    pool.begun.clear()
    for name in (A, C):
        pool.daemons[name].feed(events.Heard(B, Advert(lineage=older)))
    pool.run()
    assert not pool.begun
    pool.running.discard(A)
    pool.lead(B, SECOND)
    assert {pool.version(name) for name in ALL} == {f"{SECOND}.1"}


def test_who_was_away_catches_up_from_anybody() -> None:
    """Cases 38, 41, 45: no leader is needed for it."""
    pool = leading()
    pool.stop(C)
    pool.write(A, 2)
    crashed(pool)
    pool.start(C)
    assert pool.live(C) == [1, 2]
    assert pool.version(C) == pool.version(B)


def test_the_same_version_is_not_fetched_again() -> None:
    """Case 39."""
    pool = leading()
    pool.stop(C)
    pool.start(C)
    assert not [one for one in pool.begun if one[0] == C and isinstance(one[1], Fetch)][2:]


def test_from_a_leader_first() -> None:
    """Case 40: of two that have the newest version the leader is asked, whatever the order."""
    pool = leading()
    pool.running.discard(A)
    pool.lead(B, SECOND)
    pool.stop(C)
    pool.write(B, 2)
    pool.begun.clear()
    pool.start(C, connect=False)
    pool.daemons[C].feed(events.Changed(settled=True))  # It is busy while both are heard.
    pool.connect(A, C)
    pool.connect(B, C)
    while pool.deliver():
        pass
    pool.run()
    sources = [work.source for name, work in pool.begun if isinstance(work, Fetch)]
    assert sources == [B]


def test_another_holder_is_asked_after_a_failure() -> None:
    """Cases 45, 46, 48; and the one that failed again later, when it has something else."""
    pool = leading()
    pool.daemons[C].fails[Fetch] = Failure.PEER
    pool.write(A, 2)
    sources = [one[1].source for one in pool.begun if one[0] == C and isinstance(one[1], Fetch)]
    assert sources[-2:] == [A, B]
    assert said(pool.daemons[C], Matter.FAILED)
    pool.daemons[C].fails.clear()
    pool.wait(1_000)
    assert pool.live(C) == [1, 2]


def test_a_copy_that_cannot_be_had_is_told() -> None:
    """After some attempts HAD knows that nobody should be started here, and why."""
    pool = leading()
    pool.daemons[C].fails[Fetch] = Failure.GONE
    pool.write(A, 2)
    assert not pool.daemons[C].replica.ready
    pool.wait(20_000)
    problem = pool.daemons[C].replica.problem.text
    assert "the newest state cannot be fetched from" in problem
    assert problem.endswith(": it is gone")
    pool.daemons[C].fails[Fetch] = Failure.PEER
    pool.wait(60_000)
    assert pool.daemons[C].replica.problem.text.endswith(": it is peer")


def test_a_reason_with_numbers_in_it_is_told_once() -> None:
    """Else each attempt on a full disk would be a line of the log."""
    pool = fetching()
    standby = pool.daemons[C]
    pool.cut(B, C)

    def reason_after(because: str, errno: int) -> str:
        pool.wait(20_000, work=False)
        standby.feed(events.Failed(standby.work.pop().id, Failure.DISK, because, errno=errno))
        return standby.state.peer(A).because

    assert reason_after("needs 12 bytes", ENOSPC) == "needs 12 bytes"
    assert reason_after("needs 4711 bytes", ENOSPC) == "needs 12 bytes"
    assert reason_after("mount it", EROFS) == "mount it"


def test_who_may_get_it_from_another_has_no_problem() -> None:
    """Nothing could be had from anybody for a while (the disk was full), then it could again from
    the leader: what failed with others before is no reason not to hand over.
    """
    pool = leading()
    pool.daemons[C].fails[Fetch] = Failure.PEER
    pool.write(A, 2)
    pool.wait(20_000)
    pool.daemons[C].fails.clear()
    pool.wait(40_000)
    assert pool.live(C) == [1, 2]
    pool.daemons[C].fails[Fetch] = Failure.PEER
    pool.write(A, 3)
    replica = pool.daemons[C].replica
    assert (replica.ready, replica.problem.text) == (False, "")


def test_a_disk_that_is_full_is_told_and_tried_again() -> None:
    """Nothing is lost by it."""
    pool = leading()
    pool.daemons[C].fails[Install] = Failure.DISK
    pool.write(A, 2)
    pool.wait(5_000)
    problem = pool.daemons[C].replica.problem.text
    assert problem == "its copy of the state cannot be kept up to date: it is disk"
    assert len(said(pool.daemons[C], Matter.FAILED)) == 1
    assert said(pool.daemons[C], Matter.FAILED) == warned(pool.daemons[C])
    pool.daemons[C].fails.clear()
    pool.wait(20_000)
    assert pool.live(C) == [1, 2]
    assert pool.daemons[C].replica.problem.text == ""


def test_what_was_fetched_and_is_gone_is_fetched_again() -> None:
    pool = leading()
    pool.daemons[C].fails[Install] = Failure.GONE
    pool.write(A, 2)
    pool.daemons[C].fails.clear()
    pool.wait(2_000)
    assert pool.live(C) == [1, 2]


def test_nothing_is_installed_under_a_controllee() -> None:
    """Case 50: the lock holds even where HAD's word is late."""
    pool = leading()
    pool.running.add(C)
    pool.write(A, 2)
    pool.wait(20_000)
    assert pool.live(C) == [1]
    pool.running.discard(C)
    pool.wait(1_000)  # A lock is tried as often as at first, not seldom as a disk that is full.
    assert pool.live(C) == [1, 2]


def test_a_fetch_ends_when_leadership_begins() -> None:
    """Case 50: what others have is no use to a leader."""
    pool = fetching()
    assert isinstance(pool.daemons[B].work[0], Fetch)
    pool.running.discard(A)
    pool.tell(B, SECOND)
    assert pool.daemons[B].cancelled
    pool.run()
    assert pool.live(B) == [1]


def test_a_long_fetch_is_reported_until_it_ends() -> None:
    pool = fetching()
    standby = pool.daemons[B]
    standby.feed(events.Fetching(40))
    assert standby.state.sent.report.fetched_percent == 40
    pool.run()
    assert standby.state.sent.report.fetched_percent is None


# --- damaged copies ---


def test_a_copy_that_somebody_damaged_is_mended() -> None:
    """And what was written there is kept aside."""
    pool = leading()
    pool.daemons[C].write(9)
    pool.run()
    assert pool.live(C) == [1]
    assert pool.disks[C].asides == [{1, 9}]
    assert said(pool.daemons[C], Matter.CONFLICT)


def test_a_damaged_copy_that_is_not_whole_here_comes_from_another() -> None:
    """Seed 65047: its second copy had not caught up yet when somebody wrote to the first."""
    pool = leading()
    pool.disks[C].torn = True
    pool.daemons[C].write(9)
    pool.wait(1_000)
    assert pool.live(C) == [1]
    assert pool.disks[C].asides == [{1, 9}]
    assert pool.daemons[C].replica.problem.text == ""


def test_a_missing_copy_comes_back() -> None:
    pool = leading()
    pool.disks[C].live = None
    pool.wait(20_000)
    assert pool.live(C) == [1]


def test_who_writes_to_a_copy_for_ever_fills_no_disk() -> None:
    pool = leading()
    for number in range(10, 20):
        pool.daemons[C].write(number)
        pool.run()
    assert len(pool.disks[C].asides) == 3
    assert "somebody keeps writing to STATE_FILE" in pool.daemons[C].replica.hindrance
    assert not pool.daemons[C].replica.ready
    pool.wait(21_000)
    assert pool.live(C) == [1]


def test_a_standby_with_many_saved_copies_still_leads_on_the_newest_state() -> None:
    """It has stopped repairing its files, but it is not unfit: nobody else may be left."""
    pool = leading()
    for number in range(10, 20):
        pool.daemons[C].write(number)
        pool.run()
    pool.write(A, 2)
    pool.wait(1_000)
    assert pool.daemons[C].replica.problem.text == ""
    pool.end()
    pool.stop(A)
    pool.stop(B)
    pool.lead(C, term(2, C))
    assert pool.live(C) == [1, 2]
    assert 19 in pool.disks[C].asides[-1]


def test_a_copy_that_is_deleted_again_and_again_comes_back() -> None:
    """There is nothing to set aside, which is what is limited."""
    pool = leading()
    for _ in range(5):
        pool.daemons[C].lose_live()
        pool.wait(1_000)
        assert pool.live(C) == [1]
    assert pool.daemons[C].replica.ready


def test_a_write_while_it_is_installed() -> None:
    """It is seen, though it came between."""
    pool = leading()
    pool.daemons[C].after_switch = lambda: pool.daemons[C].write(7)
    pool.write(A, 2)
    assert pool.live(C) == [1, 2]
    assert {7} <= set().union(*pool.disks[C].asides)


# --- the end of a leadership ---


def test_handover() -> None:
    """The last write, unseen by inotify, is at the successor before the leadership goes."""
    pool = leading()
    pool.daemons[A].write(2, seen=False)
    answer = pool.flush(A, FIRST, B)
    assert answer
    assert answer.ok
    assert pool.live(B) == [1, 2]
    pool.lead(B, SECOND)
    pool.write(B, 3)
    assert [pool.live(name) for name in ALL] == [[1, 2, 3]] * 3
    assert not any(pool.disks[name].asides for name in ALL)


def test_crash() -> None:
    """Case 53: the next one starts with what it had confirmed. What the leader had not told is kept
    aside at it, when it is back.
    """
    pool = leading()
    pool.daemons[A].write(2, settled=False)
    crashed(pool)
    pool.lead(B, SECOND)
    pool.write(B, 3)
    assert pool.live(B) == pool.live(C) == [1, 3]
    pool.start(A)
    pool.tell(B, SECOND)
    pool.wait(1000)
    assert pool.live(A) == [1, 3]
    assert pool.disks[A].asides == [{1, 2}]


def test_the_last_words_of_a_controllee_become_a_version() -> None:
    """Only its own member can take it: a cold start finds it, whatever the order of HAD_LIST."""
    pool = leading()
    pool.daemons[A].write(2, settled=False)
    for name in ALL:
        pool.stop(name)
    pool.running.clear()
    pool.start(C)
    pool.start(B)
    pool.start(A)
    pool.lead(C, THIRD)
    assert pool.live(C) == [1, 2]
    assert [save.concern for save in pool.disks[A].saves] == [Concern.KEPT]  # Nobody saw the end.


def test_last_words_are_tried_until_there_is_room() -> None:
    """A disk that was full: nobody went on from elsewhere, so nothing replaces them."""
    pool = leading()
    pool.daemons[A].fails[Snapshot] = Failure.DISK
    pool.daemons[A].write(2)
    pool.running.discard(A)
    pool.tell(None)
    pool.wait(60_000)
    assert pool.live(A) == [1, 2]
    pool.daemons[A].fails.clear()
    pool.wait(20_000)
    assert pool.live(B) == [1, 2]


def test_last_words_that_nobody_can_read_hold_up_nothing() -> None:
    """Another leads: after some attempts they are kept aside as they are."""
    pool = leading()
    pool.daemons[A].fails[Snapshot] = Failure.UNSTABLE
    pool.daemons[A].write(2)
    pool.running.discard(A)
    pool.lead(B, SECOND)
    pool.write(B, 3)
    pool.wait(20_000)
    assert pool.live(A) == [1, 3]
    assert pool.disks[A].asides == [{1, 2}]


def test_a_leadership_lost_alive() -> None:
    """Case 49: HAD lost it (or ended): what is left is taken and told. It may lead again."""
    pool = leading()
    pool.daemons[A].write(2, seen=False)
    pool.running.discard(A)
    pool.daemons[A].feed(events.HadGone())
    pool.run()
    assert pool.live(B) == [1, 2]
    pool.lead(A, term(2))
    pool.write(A, 3)
    assert [pool.live(name) for name in ALL] == [[1, 2, 3]] * 3


def test_a_new_term_of_the_same_leader() -> None:
    """A running scheduler that changes its title: a new line from here on."""
    pool = leading()
    pool.tell(A, term(5))
    pool.run()
    pool.write(A, 2)
    assert pool.version(C) == f"{term(5)}.2"
    held = pool.disks[C].held
    assert held
    assert held.ends == (TermEnd(FIRST, 2, pool.disks[A].number),)


def test_split_brain() -> None:
    """Case 51: the line of the survivor goes on, the other one is kept aside where it was."""
    pool = leading()
    pool.cut(A, B)
    pool.cut(A, C)
    pool.daemons[B].feed(events.Prepare(90, SECOND))
    pool.wait(6_000)
    pool.running.add(B)
    for name in (B, C):
        pool.daemons[name].feed(events.LeaderUpdate(B, SECOND, leads=name == B, started=name == B))
    pool.run()
    pool.write(A, 2)
    pool.write(B, 3)
    assert (pool.live(A), pool.live(C)) == ([1, 2], [1, 3])
    pool.connect(A, B)
    pool.connect(A, C)
    pool.run()
    assert pool.live(A) == [1, 2]  # Its scheduler runs yet.
    pool.running.discard(A)
    pool.tell(B, SECOND)
    pool.wait(2_000)
    assert pool.live(A) == [1, 3]
    assert pool.disks[A].asides == [{1, 2}]


def test_a_line_of_a_later_leader_is_not_continued() -> None:
    """A leader whose copy is of a later term than its own takes no versions, and says so."""
    pool = leading()
    pool.running.discard(A)
    pool.tell(C, term(0, C))
    pool.run()
    pool.write(C, 2)
    assert pool.version(C) == f"{FIRST}.2"
    assert "is from a later term" in pool.daemons[C].replica.problem.text
    answer = pool.flush(C, term(0, C), B)
    assert answer
    assert not answer.ok
    pool.lead(B, SECOND)
    pool.wait(1_000)
    assert {1, 2} in pool.disks[C].asides


def test_a_store_that_was_lost_in_the_middle_of_a_leadership() -> None:
    """Case 52: no place is given twice: the leader goes on after what others have of its term."""
    pool = leading()
    disk = pool.disks[A]
    pool.stop(A)
    disk.held, disk.received, disk.provenance = None, None, None
    disk.kept.clear()
    pool.start(A)
    pool.tell(A, FIRST)
    pool.run()
    pool.write(A, 2)
    pool.wait(1_000)
    assert pool.live(B) == [1, 2]
    assert pool.version(B) == f"{FIRST}.4"


def test_a_place_that_is_only_known_is_not_given_twice_either() -> None:
    pool = leading()
    disk = pool.disks[A]
    crashed(pool)
    for name in (B, C):
        pool.stop(name)
    disk.held, disk.provenance = None, None
    disk.kept.clear()
    disk.note = Note(Version(FIRST, 2, "1"), Millis(0))
    pool.running.add(A)
    pool.start(A)
    pool.tell(A, FIRST)
    pool.run()
    assert pool.version(A) == f"{FIRST}.3"


def test_the_first_version_of_a_term_that_cannot_be_marked() -> None:
    """A snapshot does as well."""
    pool = leading()
    pool.running.discard(A)
    pool.daemons[B].fails[OpenTerm] = Failure.GONE
    pool.tell(B, SECOND)
    pool.run()
    pool.running.add(B)
    pool.write(B, 2)
    pool.wait(2_000)
    assert pool.live(C) == [1, 2]


def test_two_contents_at_one_place() -> None:
    """A store was lost: told, and what a copy holds goes aside before the leader's comes."""
    pool = leading()
    lineage = pool.disks[A].held
    assert lineage
    other = replace(lineage, version=replace(lineage.version, digest="x"))
    words = Advert(lineage=other, known=other.version, leads=FIRST)
    pool.daemons[C].feed(events.Heard(A, words))
    pool.daemons[C].feed(events.Heard(A, words))
    assert len(said(pool.daemons[C], Matter.CONFLICT)) == 1
    assert pool.daemons[C].state.live.dirty
    pool.daemons[B].feed(events.Heard(C, replace(words, leads=NO_TERM)))
    assert not pool.daemons[B].state.live.dirty


def test_a_known_version_is_no_ancestor() -> None:
    """Only its number counts where our store was lost: what we hold is what the next one goes on
    from.
    """
    daemon = leading().daemons[B]
    held = daemon.state.held
    assert held is not None
    known = Version(SECOND, 33, "f" * 64)
    onto = lineages.lineage_to_continue(
        daemon.rules, replace(daemon.state, known=known, peers=()), known.term
    )
    assert onto == Lineage(known, (*held.ends, held.end), held.store)
