"""The requests to a replication daemon: the permit for a start, the last copy, and a restore."""

import pytest

from hadelect.core.frozen import replace
from hadelect.core.replication import events
from hadelect.core.replication.effects import Fetch, Install, Matter, Note, Restore, Scan, Snapshot
from hadelect.core.replication.events import UNKNOWN_MS, Advert, WorkFailure
from hadelect.core.replication.state import SILENT_MS
from hadelect.core.replication.versions import Version
from hadelect.core.vocabulary import Millis, Name
from tests.core.replication.policy_pool import (
    ABANDONED_MS,
    ADVERT_MS,
    ANSWER_MS,
    FEW_RETRIES_MS,
    FLUSH_MS,
    HALF_CHECK_MS,
    LONGEST_RETRY_MS,
    PATIENCE_MS,
    RETRIED_MS,
    STARTUP_MS,
    TOO_LONG_MS,
    WARM_UP_MS,
    YOUNG_MS,
    A,
    B,
    C,
    Daemon,
    Disk,
    PolicyPool,
    logged,
    logged_warnings,
    term,
)
from tests.core.replication.scenarios import (
    ALL,
    FIRST,
    SECOND,
    THIRD,
    ask_for_permit,
    crash_leader,
    pool_with_leader,
    pool_with_lost_state,
)


def test_the_files_of_the_first_leader_become_the_state() -> None:
    pool = PolicyPool()
    pool.disks[A].live = frozenset({5})
    pool.start()
    pool.tell_leader(None)
    pool.run()
    assert pool.daemons[A].replica.ready
    pool.lead(A, FIRST)
    assert pool.live(B) == [5]


def test_a_current_copy_gets_its_permit_at_once() -> None:
    pool = pool_with_leader()
    pool.wait(YOUNG_MS)
    crash_leader(pool)
    assert pool.is_current(B)
    answer = pool.prepare(B, SECOND)
    assert answer
    assert answer.ok


def test_after_a_cold_start_the_winner_fetches_the_newest_version() -> None:
    pool = pool_with_leader()
    pool.stop(B)
    pool.write(A, 2)
    for name in (A, C):
        pool.stop(name)
    pool.running.clear()
    pool.start()
    pool.lead(B, SECOND)
    assert pool.live(B) == [1, 2]


def test_a_winner_installs_a_fetched_version_although_its_files_were_changed() -> None:
    """A has fetched B's write. Then a foreign program writes to A's files, and B is lost."""
    pool = pool_with_leader()
    pool.running.clear()
    pool.daemons[A].fails[Install] = WorkFailure.LOCKED
    pool.lead(B, SECOND)
    pool.write(B, 2)
    pool.daemons[A].write(666)
    for name in (B, C):
        pool.stop(name)
    pool.running.clear()
    pool.daemons[A].fails.clear()
    pool.lead(A, THIRD)
    assert pool.live(A) == [1, 2]
    assert pool.disks[A].saved_copies == [{1, 666}]


def test_a_winner_waits_for_a_peer_that_still_scans_its_files() -> None:
    """A peer may find something newer in its files."""
    pool = pool_with_leader()
    pool.wait(STARTUP_MS)
    pool.daemons[A].write(2, settled=False)
    crash_leader(pool)
    pool.start(A)
    pool.stop(A)
    pool.start(A, connect=False)
    pool.daemons[A].feed(events.Changed(settled=True))
    pool.connect(A, B)
    while pool.deliver():
        pass
    pool.tell_leader(B, SECOND, started=False)
    pool.daemons[B].feed(events.Prepare(1, SECOND))
    while pool.deliver():
        pass
    assert not pool.daemons[B].done
    pool.run()
    assert pool.answer(B, 1)
    assert pool.live(B) == [1, 2]


def test_a_silent_peer_delays_a_permit_by_at_most_two_seconds() -> None:
    pool = pool_with_leader()
    crash_leader(pool)
    pool.wait(STARTUP_MS)
    pool.silenced.add(C)
    pool.tell_leader(B, SECOND, started=False)
    # A daemon with a ready copy would not ask its peers, so make the copy not ready.
    pool.daemons[B].feed(events.Changed(settled=True))
    pool.daemons[B].feed(events.Prepare(1, SECOND))
    pool.run()
    assert not pool.answer(B, 1)
    pool.wait(PATIENCE_MS)
    assert pool.answer(B, 1)
    pool.wait(SILENT_MS + ADVERT_MS)
    pool.daemons[B].feed(events.Changed(settled=True))
    pool.daemons[B].feed(events.Prepare(2, SECOND))  # C has been silent for too long.
    pool.run()
    assert pool.answer(B, 2)


def test_a_new_daemon_waits_30_seconds_for_its_peers() -> None:
    """After an outage of the whole pool, the peers' daemons may start a little later."""
    pool = pool_with_leader()
    pool.wait(2 * ADVERT_MS)
    crash_leader(pool)
    for name in (B, C):
        pool.stop(name)
    pool.start(B)
    pool.wait(ADVERT_MS)
    assert not pool.daemons[B].replica.ready
    assert pool.prepare(B, SECOND) is None
    pool.wait(FLUSH_MS - ADVERT_MS - 1)
    assert pool.answer(B) is None
    pool.wait(1)
    assert pool.answer(B)
    pool.tell_leader(None)
    assert pool.daemons[B].replica.ready
    assert pool.prepare(B, SECOND)


def test_a_winner_that_lacks_a_version_waits_two_seconds_for_its_owner() -> None:
    pool = pool_with_leader()
    pool.wait(STARTUP_MS)
    pool.stop(C)
    pool.daemons[B].fails[Fetch] = WorkFailure.PEER
    pool.write(A, 2)
    crash_leader(pool)
    assert pool.prepare(B, SECOND) is None
    pool.wait(PATIENCE_MS - 1)
    assert pool.answer(B) is None
    pool.wait(1)
    answer = pool.answer(B)
    assert answer
    assert answer.ok


def test_a_winner_waits_for_the_previous_leader_that_had_names() -> None:
    """All members return from a power cut, and A, which has missed B's term, wins first."""
    pool = pool_with_leader()
    pool.stop(A)
    pool.running.clear()
    pool.tell_leader(None)
    pool.lead(B, SECOND)
    pool.write(B, 2)
    pool.running.clear()
    pool.stop(B)
    pool.start(A, connect=False)
    pool.wait(2 * YOUNG_MS)
    pool.daemons[A].feed(events.LeaderUpdate(A, term(3), leads=True))
    pool.daemons[A].feed(events.Prepare(1, term(3), after=SECOND))
    pool.run()
    assert not pool.answer(A, 1)
    pool.start(B)
    pool.daemons[B].feed(events.LeaderUpdate(A, term(3)))
    pool.run()
    assert pool.answer(A, 1)
    assert pool.live(A) == [1, 2]


def test_a_loss_below_the_limit_needs_no_consent_and_is_logged() -> None:
    pool = pool_with_leader()
    for name in (B, C):
        pool.daemons[name].fails[Fetch] = WorkFailure.PEER
    pool.write(A, 2)
    crash_leader(pool)
    ok, because = ask_for_permit(pool, B, 2)
    assert ok
    assert because.startswith(f"version {FIRST}.3, which cm1 wrote, cannot be fetched")
    assert "at most the changes of" in because
    assert logged(pool.daemons[B], Matter.LOSS) == [because]
    assert because in logged_warnings(pool.daemons[B])


@pytest.mark.parametrize(
    ("silence_ms", "had_knows_more", "waits"),
    [(12_000, False, False), (12_000, True, True), (100, False, True)],
)
def test_a_leader_that_was_silent_for_a_lease_is_not_awaited(silence_ms, had_knows_more, waits):
    """If HAD has heard of a later version, the old leader's machine is up."""
    pool = pool_with_leader()
    for name in (B, C):
        pool.daemons[name].fails[Fetch] = WorkFailure.PEER
    pool.write(A, 2)
    crash_leader(pool)
    pool.wait(silence_ms)
    known = pool.daemons[B].state.known
    known = replace(known, sequence=known.sequence + had_knows_more)
    pool.daemons[B].feed(events.LeaderUpdate(B, SECOND, leads=True))
    pool.daemons[B].feed(events.Prepare(99, SECOND, known, FIRST))
    pool.run()
    assert bool(pool.answer(B, 99)) != waits


def test_after_a_split_the_other_leaders_daemon_gets_time_to_connect_again() -> None:
    """Our HAD has just heard that leader, so its machine is up, however long it was silent."""
    pool = pool_with_leader()
    for name in (B, C):
        pool.daemons[name].fails[Fetch] = WorkFailure.PEER
    pool.write(A, 2)
    for name in (B, C):
        pool.cut(A, name)
        pool.daemons[name].fails.clear()
    pool.wait(12_000)
    pool.tell_leader(B, SECOND, started=False)
    known = pool.daemons[B].state.known
    pool.daemons[B].feed(events.Prepare(99, SECOND, known, FIRST, rival_at=pool.now))
    pool.wait(1_000)
    assert pool.answer(B, 99) is None
    pool.connect(A, B)
    pool.run()
    assert pool.answer(B, 99).ok
    assert pool.live(B) == pool.live(A)


def fall_far_behind(pool: PolicyPool, name: str = B) -> None:
    """Let the member's fetches fail for TOO_LONG_MS, and then stop A and C."""
    who = next(one for one in ALL if one == name)
    pool.daemons[who].fails[Fetch] = WorkFailure.PEER
    pool.write(A, 2)
    pool.wait(TOO_LONG_MS)
    pool.stop(C)
    crash_leader(pool)
    pool.daemons[who].fails.clear()


def test_a_loss_above_the_limit_needs_consent() -> None:
    pool = pool_with_leader()
    fall_far_behind(pool)
    replica = pool.daemons[B].replica
    assert not replica.ready
    assert "cannot be fetched, and" in replica.problem.text
    assert replica.lag_ms >= TOO_LONG_MS
    ok, because = ask_for_permit(pool, B, 2)
    assert not ok
    assert "bring cm1 back with both daemons, or accept the loss: `hadelect state accept" in because
    ok, again = ask_for_permit(pool, B, 2)
    assert (ok, again) == (False, because)
    assert logged(pool.daemons[B], Matter.REFUSED) == [because]
    assert because in logged_warnings(pool.daemons[B])
    pool.daemons[B].feed(events.Accept(5, "cm1 burnt (ann)", loss=True))
    assert pool.daemons[B].answers[-1].ok
    assert pool.daemons[B].replica.problem.text == ""  # With the consent, B may lead.
    ok, because = ask_for_permit(pool, B, 2)
    assert ok
    assert "accepted: cm1 burnt (ann)" in because
    pool.start_scheduler(B, SECOND)
    assert pool.daemons[B].state.consent.loss == ""


def test_the_advice_to_bring_a_member_back_names_only_unreachable_members() -> None:
    """The member that wrote the version has lost its store."""
    pool = PolicyPool()
    pool.disks[A] = Disk(note=Note(Version(FIRST, 3, "1,2"), UNKNOWN_MS))
    pool.start(A, B)
    pool.wait(STARTUP_MS)
    _, because = ask_for_permit(pool, A, 3)
    assert (
        "has no copy; bring cm3 back with both daemons, or accept the loss of the whole" in because
    )
    pool.start(C)
    _, because = ask_for_permit(pool, A, 4)
    assert "has no copy; accept the loss of the whole state" in because


def test_a_copy_that_was_cut_off_for_long_gets_no_permit_although_it_seems_newest() -> None:
    pool = pool_with_leader()
    pool.cut(A, B)
    pool.stop(C)
    pool.wait(TOO_LONG_MS)
    replica = pool.daemons[B].replica
    assert "its lag is unknown or above" in replica.problem.text
    ok, because = ask_for_permit(pool, B, 2)
    assert not ok
    assert "here may be too old: its lag is unknown or above" in because


def parted_for_long() -> PolicyPool:
    """Return a pool in which B gets no permit, because it was cut off from A for TOO_LONG_MS."""
    pool = pool_with_leader()
    pool.cut(A, B)
    pool.stop(C)
    pool.wait(TOO_LONG_MS)
    pool.running.discard(A)
    assert not ask_for_permit(pool, B, 2)[0]
    return pool


def test_the_last_leaders_confirmation_spares_the_consent() -> None:
    pool = parted_for_long()
    pool.connect(A, B)
    assert ask_for_permit(pool, B, 3) == (True, "")


def test_a_last_leader_that_has_lost_its_disk_confirms_nothing() -> None:
    """A has only the copy that it fetched from B. Another restart of A must not change that."""
    pool = parted_for_long()
    pool.stop(A)
    pool.disks[A] = Disk()
    for _ in range(2):
        pool.start(A)
        pool.wait(2 * YOUNG_MS)
        assert pool.live(A) == [1]
        assert not ask_for_permit(pool, B, 3)[0]
        pool.stop(A)


def test_a_member_without_its_note_that_lacks_a_version_needs_consent() -> None:
    pool = pool_with_leader()
    for name in (B, C):
        pool.stop(name)
    pool.disks[B].note = Disk().note
    crash_leader(pool)
    pool.start(B)
    pool.tell_leader(B, SECOND, started=False)
    pool.daemons[B].feed(events.Prepare(1, SECOND, Version(FIRST, 99, "y")))
    pool.wait(ANSWER_MS)
    answer = pool.answer(B, 1)
    assert answer
    assert not answer.ok
    pool.daemons[B].feed(events.Accept(5, "so be it", loss=True))
    ok, because = ask_for_permit(pool, B, 3)
    assert ok
    assert "an unknown length of time" in because


def test_a_member_without_a_copy_gets_no_permit_if_a_version_exists() -> None:
    pool = pool_with_leader()
    pool.stop(B)
    crash_leader(pool)
    pool.disks[C].held = None
    pool.disks[C].kept.clear()
    pool.disks[C].live = frozenset()
    pool.stop(C)
    pool.disks[C].note = Note(Version(FIRST, 2, "1"), Millis(0))
    pool.start(C)
    pool.wait(STARTUP_MS)
    assert not pool.daemons[C].replica.ready
    ok, because = ask_for_permit(pool, C, 3)
    assert not ok
    assert "this head node has no copy" in because


def test_a_start_without_the_first_leaders_unversioned_writes_needs_consent() -> None:
    """The first leader's disk is full, so only its live files have those writes."""
    for accepted in (True, False):
        pool = PolicyPool()
        pool.start()
        pool.daemons[A].fails[Snapshot] = WorkFailure.DISK
        pool.lead(A, FIRST)
        pool.write(A, 1)
        pool.running.discard(A)
        pool.tell_leader(None, FIRST)
        ok, because = ask_for_permit(pool, B, 1)
        assert not ok
        assert (
            "cm1 has run a scheduler on the pool's state, and this head node has no copy" in because
        )
        assert "; start HAD on cm1, and repair the faults of cm1. If that cannot" in because
        if accepted:
            pool.daemons[B].feed(events.Accept(5, "cm1 burnt (ann)", loss=True))
        else:
            pool.daemons[A].fails.clear()
            pool.wait(2 * LONGEST_RETRY_MS)
        ok, because = ask_for_permit(pool, B, 1)
        assert ok
        assert ("an unknown length of time are lost" in because) is accepted
        assert pool.live(B) == ([] if accepted else [1])


def test_a_winner_without_a_copy_waits_for_members_that_may_have_one() -> None:
    """The winner's disk may have been too full to store even the fact that a state exists."""
    pool = pool_with_leader()
    for name in ALL:
        pool.stop(name)
    pool.running.discard(A)
    pool.disks[C] = Disk()
    pool.start(C)
    pool.wait(2 * YOUNG_MS)
    assert not pool.daemons[C].replica.ready
    assert not pool.prepare(C, THIRD)
    pool.wait(PATIENCE_MS // 4)
    pool.start(A)
    pool.daemons[A].feed(events.LeaderUpdate(C, THIRD))
    pool.wait(ADVERT_MS)
    answer = pool.answer(C)
    assert answer
    assert answer.ok
    assert pool.live(C) == [1]


@pytest.mark.ci
def test_consent_to_a_loss_ends_only_when_nothing_is_missing_any_more() -> None:
    pool = pool_with_leader()
    for name in (B, C):
        pool.daemons[name].fails[Fetch] = WorkFailure.PEER
    pool.write(A, 2)
    pool.wait(TOO_LONG_MS)
    pool.daemons[C].fails.clear()
    pool.wait(RETRIED_MS)  # C now has the write 2, and B still lacks it.
    pool.daemons[C].fails[Fetch] = WorkFailure.PEER
    pool.write(A, 3)
    pool.daemons[B].feed(events.Accept(5, "so be it", loss=True))
    pool.daemons[B].fails.clear()
    pool.cut(A, B)
    pool.daemons[B].feed(events.Heard(C, pool.daemons[C].announced[-1].advert))
    pool.wait(3 * ADVERT_MS)
    assert pool.live(B) == [1, 2]
    assert pool.daemons[B].state.consent.loss == "so be it"
    pool.connect(A, B)
    pool.wait_until(lambda: pool.live(B) == [1, 2, 3], within_ms=3 * ADVERT_MS)
    assert pool.daemons[B].state.consent.loss == ""


def test_a_failed_fetch_from_a_reachable_member_refuses_the_first_request_and_says_why() -> None:
    pool = pool_with_leader()
    pool.daemons[B].fails[Fetch] = WorkFailure.PEER
    pool.write(A, 2)
    crash_leader(pool)
    ok, because = ask_for_permit(pool, B, 2)
    assert not ok
    assert because.startswith(f"version {FIRST}.3 could not be fetched from cm3: it is peer")
    assert "the scheduler starts soon, even without this command" in because


def test_a_version_that_nobody_can_fetch_does_not_block_the_start_for_ever() -> None:
    """For example, the old leader's disk has failed, but its daemon still answers."""
    pool = pool_with_leader()
    for name in (B, C):
        pool.daemons[name].fails[Fetch] = WorkFailure.PEER
    pool.write(A, 2)
    pool.wait(FEW_RETRIES_MS)
    pool.running.discard(A)
    pool.tell_leader(None)
    pool.run()
    assert (
        pool.daemons[B].replica.problem.text
        == "the newest state cannot be fetched from cm1: it is peer"
    )
    pool.wait(ABANDONED_MS)
    assert pool.daemons[B].replica.problem.text == ""
    # The first request is refused, because another member may be able to fetch the version.
    assert not ask_for_permit(pool, B, 3)[0]
    ok, because = ask_for_permit(pool, B, 3)
    assert ok
    assert because.startswith(
        f"version {FIRST}.3 could not be fetched from cm1: it is peer: at most"
    )
    pool.start_scheduler(B, term(3, B))
    pool.write(B, 7)
    assert pool.live(A) == [1, 7]
    assert pool.disks[A].saved_copies == [{1, 2}]


def test_a_winner_cancels_a_fetch_from_a_member_that_is_gone() -> None:
    pool = pool_with_leader()
    pool.daemons[A].write(2)
    pool.daemons[A].do_work()
    while pool.deliver():
        pass
    assert isinstance(pool.daemons[B].work[0], Fetch)
    crash_leader(pool)
    pool.daemons[B].feed(events.LeaderUpdate(B, SECOND, leads=True))
    pool.daemons[B].feed(events.Prepare(1, SECOND))
    assert pool.daemons[B].cancelled
    pool.wait(ANSWER_MS)
    answer = pool.answer(B, 1)
    assert answer
    assert answer.ok


def test_a_transfer_that_brings_the_newest_goes_on() -> None:
    pool = pool_with_leader()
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


def test_a_fetched_version_is_installed_after_a_restart_although_its_sender_is_gone() -> None:
    pool = pool_with_leader()
    pool.wait(YOUNG_MS)  # The note with the lag is on disk by now.
    pool.stop(C)
    pool.daemons[A].write(2)
    pool.daemons[A].do_work()
    while pool.deliver():
        pass
    pool.daemons[B].do_work()
    assert isinstance(pool.daemons[B].work[0], Install)
    pool.stop(B)
    crash_leader(pool)
    pool.daemons[B] = Daemon(pool, B, pool.disks[B])
    assert pool.prepare(B, SECOND) is None
    pool.wait(FLUSH_MS)  # A may be about to come back.
    assert pool.answer(B)
    assert pool.live(B) == [1, 2]


def test_a_missing_state_is_rebuilt_from_the_held_version_without_consent() -> None:
    pool = pool_with_leader()
    crash_leader(pool)
    pool.daemons[B].fails[Install] = WorkFailure.LOCKED
    pool.daemons[B].delete_files()
    pool.run()
    assert pool.daemons[B].replica.problem.text == "the state is missing: gone"
    assert not pool.daemons[B].replica.ready
    pool.daemons[B].fails.clear()
    pool.tell_leader(B, SECOND, started=False)
    ok, _ = ask_for_permit(pool, B, 2)
    assert ok
    assert pool.live(B) == [1]


def test_a_missing_state_that_cannot_be_rebuilt_is_fetched_within_one_request() -> None:
    pool = pool_with_leader()
    crash_leader(pool)
    pool.disks[B].torn = True
    pool.daemons[B].delete_files()
    ok, _ = ask_for_permit(pool, B, 2)
    assert ok
    assert pool.live(B) == [1]


def test_a_leader_whose_state_is_gone_fetches_it_from_a_standby() -> None:
    pool = pool_with_leader()
    pool.running.discard(A)
    pool.disks[A].torn = True
    pool.daemons[A].delete_files()
    pool.daemons[A].feed(events.Prepare(7, FIRST))
    pool.wait(ANSWER_MS)
    answer = pool.answer(A, 7)
    assert answer
    assert answer.ok
    assert pool.live(A) == [1]


def test_a_repair_that_fails_after_consent_to_an_empty_state_refuses_no_start() -> None:
    pool = pool_with_lost_state()
    pool.daemons[B].feed(events.Accept(5, "begin anew (ann)", empty=True))
    pool.wait(pool.daemons[B].state.job.again_at - pool.now, work=False)
    assert isinstance(pool.daemons[B].work[0], Install)
    ok, _ = ask_for_permit(pool, B, 2)
    assert ok


def test_missing_state_that_nobody_has_needs_consent() -> None:
    pool = pool_with_lost_state()
    ok, because = ask_for_permit(pool, B, 2)
    assert not ok
    assert "--accept-empty-state" in because
    pool.daemons[B].feed(events.Accept(5, "begin anew (ann)", empty=True))
    ok, because = ask_for_permit(pool, B, 2)
    assert ok
    assert because == "the scheduler starts with missing files (gone), accepted: begin anew (ann)"
    assert because in logged_warnings(pool.daemons[B])
    assert pool.daemons[B].waived
    pool.daemons[B].fails.clear()
    pool.running.add(B)
    pool.start_scheduler(B, SECOND)
    pool.daemons[B].write(7)
    pool.run()
    pool.wait(ADVERT_MS)
    assert pool.live(B) == [7]
    assert pool.daemons[B].state.consent.empty == ""


def test_a_consent_on_the_leader_is_for_one_start() -> None:
    pool = pool_with_leader()
    pool.running.discard(A)
    pool.daemons[A].feed(events.Prepare(6, FIRST))
    pool.daemons[A].feed(events.Accept(7, "begin anew (ann)", empty=True))
    pool.run()
    assert pool.daemons[A].done[-1].ok
    pool.daemons[A].delete_files()
    pool.daemons[A].feed(events.Prepare(8, FIRST))
    pool.wait(ANSWER_MS)
    answer = pool.answer(A, 8)
    assert answer
    assert (answer.ok, answer.because, pool.live(A)) == (True, "", [1])


def test_consent_to_an_empty_state_ends_the_problem_of_a_missing_state() -> None:
    pool = pool_with_lost_state()
    assert pool.daemons[B].replica.problem.text == "the state is missing: gone"
    pool.wait(2 * YOUNG_MS)
    assert "gone; bring it back, or `hadelect state accept" in pool.daemons[B].replica.problem.text
    pool.daemons[B].feed(events.Accept(5, "begin anew (ann)", empty=True))
    assert (pool.daemons[B].replica.problem.text, pool.daemons[B].replica.ready) == ("", False)


def test_consent_to_an_empty_state_permits_no_start_while_a_peer_has_a_newer_one() -> None:
    pool = pool_with_leader()
    pool.daemons[B].fails[Fetch] = WorkFailure.PEER
    pool.write(A, 2)
    crash_leader(pool)
    pool.daemons[B].fails = {Install: WorkFailure.DISK}
    pool.daemons[B].delete_files()
    pool.run()
    pool.daemons[B].feed(events.Accept(5, "begin anew", empty=True))
    ok, because = ask_for_permit(pool, B, 2)
    assert (ok, because[:10]) == (False, "it is disk")


def test_a_new_daemon_makes_a_version_of_the_last_writes_in_their_own_term() -> None:
    pool = pool_with_leader()
    pool.daemons[A].write(2, seen=False)
    pool.stop(A)
    pool.running.discard(A)
    pool.daemons[A] = Daemon(pool, A, pool.disks[A])
    pool.daemons[A].feed(events.LeaderUpdate(A, term(7), leads=True))
    pool.daemons[A].feed(events.Prepare(1, term(7)))
    pool.wait(YOUNG_MS)
    works = [work for name, work in pool.begun if name == A]
    assert isinstance(works[-2], Scan)
    assert isinstance(works[-1], Snapshot)
    assert works[-1].term == FIRST


def test_files_that_cannot_be_read_start_nothing() -> None:
    pool = pool_with_leader()
    crash_leader(pool)
    pool.daemons[B].fails[Scan] = WorkFailure.DISK
    pool.daemons[B].feed(events.Changed(settled=True))
    pool.run()
    ok, because = ask_for_permit(pool, B, 2)
    assert (ok, because) == (False, "it is disk")


def test_the_last_leader_may_start_again_on_writes_that_no_version_has() -> None:
    pool = pool_with_leader()
    pool.daemons[A].fails[Snapshot] = WorkFailure.UNSTABLE
    pool.daemons[A].write(2)
    pool.running.discard(A)
    pool.tell_leader(None)
    ok, _ = ask_for_permit(pool, A, 7)
    assert ok
    assert pool.live(A) == [1, 2]
    pool.daemons[A].fails.clear()
    pool.start_scheduler(A, term(7))
    pool.wait_until(lambda: pool.live(B) == [1, 2], within_ms=LONGEST_RETRY_MS)


def test_changes_of_unknown_origin_are_saved_and_never_started_on() -> None:
    pool = pool_with_leader()
    crash_leader(pool)
    pool.stop(B)
    pool.disks[B].live = frozenset({1, 8})
    pool.start(B)
    assert not pool.daemons[B].replica.ready
    pool.wait(2 * ADVERT_MS)  # C tells B that A's leadership has ended.
    assert ask_for_permit(pool, B, 2)[0]
    assert (pool.live(B), pool.disks[B].saved_copies) == ([1], [{1, 8}])


def test_a_withdrawn_request_for_a_permit_is_not_answered() -> None:
    pool = pool_with_leader()
    crash_leader(pool)
    pool.silenced.add(C)
    pool.daemons[B].feed(events.Prepare(1, SECOND))
    pool.daemons[B].feed(events.Unwanted(2))
    assert pool.daemons[B].state.had.preparing
    pool.daemons[B].feed(events.Unwanted(1))
    pool.wait(ANSWER_MS)
    assert not pool.daemons[B].done


# --- the last copy ---


def test_a_flush_waits_for_its_successor_although_a_third_member_has_the_version() -> None:
    pool = pool_with_leader()
    pool.daemons[B].fails[Fetch] = WorkFailure.PEER
    pool.daemons[A].write(2, seen=False)
    assert pool.flush(A, FIRST, B) is None
    assert pool.live(C) == [1, 2]
    pool.wait(2 * FLUSH_MS)
    assert pool.answer(A) is None  # Only HAD sees whether the copy makes progress.


def test_a_flush_without_a_successor_succeeds_with_any_head_node() -> None:
    pool = pool_with_leader()
    pool.stop(B)
    pool.daemons[A].write(2, seen=False)
    answer = pool.flush(A, FIRST, None)
    assert answer
    assert answer.ok
    assert logged(pool.daemons[A], Matter.FLUSHED) == [
        f"version {FIRST}.3 has reached another head node"
    ]
    assert pool.live(C) == [1, 2]
    pool.begun.clear()
    pool.wait(ADVERT_MS)
    pool.tell_leader(None)
    pool.run()
    assert not [name for name, _ in pool.begun if name == A]  # A has nothing left to copy.


def test_a_flush_fails_soon_if_no_daemon_is_reachable() -> None:
    pool = pool_with_leader()
    pool.stop(B)
    pool.stop(C)
    assert pool.flush(A, FIRST, None) is None
    pool.wait(SILENT_MS)
    answer = pool.answer(A)
    assert answer
    assert answer.because == "the replication daemon of any other head node cannot be reached"


def test_a_flush_of_deleted_files_fails_and_keeps_the_old_version() -> None:
    pool = pool_with_leader()
    pool.disks[A].live = None
    answer = pool.flush(A, FIRST, B)
    assert answer
    assert answer.because == "the last changes cannot be recorded: gone"
    assert pool.live(B) == [1]


def test_a_flush_whose_snapshots_fail_times_out_with_their_reason() -> None:
    pool = pool_with_leader()
    pool.daemons[A].fails[Snapshot] = WorkFailure.UNSTABLE
    assert pool.flush(A, FIRST, B) is None
    pool.wait(FLUSH_MS)
    answer = pool.answer(A)
    assert answer
    assert answer.because == "it is unstable"


def test_a_slow_flush_goes_on_and_a_flush_can_be_withdrawn() -> None:
    pool = pool_with_leader()
    pool.running.discard(A)
    pool.daemons[A].feed(events.Flush(3, FIRST, B))
    pool.now = Millis(pool.now + FLUSH_MS)
    pool.daemons[A].feed(events.Tick())
    assert pool.answer(A, 3) is None
    pool.run()
    assert pool.answer(A, 3).ok
    pool.daemons[A].feed(events.Flush(4, FIRST, B))
    pool.daemons[A].feed(events.Unwanted(4))
    assert pool.daemons[A].state.had.flushing is None


# --- operators ---


def restore_answer(pool: PolicyPool, name: str, version: str) -> str:
    who = next(one for one in ALL if one == name)
    kept = next(one for one in pool.disks[who].kept if str(one) == version)
    pool.daemons[who].feed(events.AskRestore(9, kept, "it was better (ann)"))
    pool.run()
    answer = pool.daemons[who].answers[-1]
    return answer.text if answer.ok else f"no: {answer.text}"


def test_a_restore_is_refused_beside_a_scheduler_and_otherwise_reaches_every_member() -> None:
    pool = pool_with_leader()
    pool.write(A, 2)
    old = f"{FIRST}.2"
    assert restore_answer(pool, A, old).startswith("no: the scheduler runs on these files: type")
    pool.tell_leader(B, SECOND)
    pool.running.discard(A)
    pool.run()
    assert restore_answer(pool, A, old).startswith("no: another member leads: type")
    pool.tell_leader(None)
    pool.run()
    text = restore_answer(pool, B, old)
    assert text == (
        f"{old} is restored, as {SECOND}.2: it was better (ann); what it replaced is saved,"
        " and `hadelect state restore copy-1 --reason WHY` brings those files back"
    )
    assert text in logged_warnings(pool.daemons[B])
    assert [pool.live(name) for name in ALL] == [[1]] * 3
    assert [pool.disks[name].saved_copies for name in ALL] == [[{1, 2}]] * 3
    assert restore_answer(pool, B, f"{SECOND}.1").startswith(
        f"{SECOND}.1 is restored, as {SECOND}.3: "
    )


def test_a_restore_before_the_start_is_the_first_version_of_the_leaders_term() -> None:
    pool = pool_with_leader()
    pool.write(A, 2)
    crash_leader(pool)
    pool.tell_leader(B, SECOND, started=False)
    assert restore_answer(pool, B, f"{FIRST}.2").startswith(f"{FIRST}.2 is restored, as {SECOND}.1")


def test_a_restore_on_an_outdated_member_wins_and_the_newer_state_is_saved() -> None:
    pool = pool_with_leader()
    for name in (B, C):
        pool.daemons[name].fails[Fetch] = WorkFailure.PEER
    pool.write(A, 2)
    crash_leader(pool)
    pool.wait(YOUNG_MS)
    assert restore_answer(pool, B, f"{FIRST}.2").startswith(
        f"{FIRST}.2 is restored, as {term(1, B)}.1"
    )
    pool.start(A)
    pool.wait(YOUNG_MS)
    assert (pool.live(A), pool.disks[A].saved_copies) == ([1], [{1, 2}])


@pytest.mark.parametrize("other_leads", [False, True])
def test_a_new_daemon_adopts_when_it_has_heard_the_others(*, other_leads: bool) -> None:
    pool = pool_with_leader()
    if not other_leads:
        pool.end()
    pool.stop(B)
    pool.disks[B].put(frozenset({7}), pool.now)
    pool.start(B, connect=False)
    pool.daemons[B].feed(events.AskRestore(8, None, "a backup"))
    pool.wait(ADVERT_MS)
    assert not pool.daemons[B].answers
    pool.connect(A, B)
    pool.wait(YOUNG_MS)
    assert [answer.ok for answer in pool.daemons[B].answers] == [not other_leads]
    assert pool.live(A) == ([1] if other_leads else [7])


def test_a_failed_restore_answers_with_the_reason() -> None:
    pool = pool_with_leader()
    crash_leader(pool)
    pool.tell_leader(B, SECOND, started=False)
    pool.daemons[B].fails[Restore] = WorkFailure.GONE
    assert restore_answer(pool, B, f"{FIRST}.2") == "no: it is gone"


def test_a_second_restore_is_refused_while_the_first_one_waits() -> None:
    pool = pool_with_leader()
    crash_leader(pool)
    pool.tell_leader(B, SECOND, started=False)
    pool.daemons[B].feed(events.Changed(settled=True))
    kept = next(iter(pool.disks[B].kept))
    pool.daemons[B].feed(events.AskRestore(8, kept, "why"))
    pool.daemons[B].feed(events.AskRestore(9, kept, "why"))
    assert "under way" in pool.daemons[B].answers[-1].text


def test_a_waiting_restore_is_dropped_when_a_scheduler_starts() -> None:
    """Otherwise the restore would run when that leadership ends, and undo all its writes."""
    pool = pool_with_leader()
    pool.running.clear()
    pool.tell_leader(None)
    pool.run()
    daemon = pool.daemons[A]
    daemon.feed(events.Changed(settled=True))
    assert daemon.work
    old = next(iter(pool.disks[A].kept))
    daemon.feed(events.AskRestore(8, old, "why"))
    assert not daemon.answers
    pool.start_scheduler(A, SECOND)
    assert daemon.answers[-1].text.startswith("nothing was changed, because the pool has a leader")
    assert "type this on a member whose HAD runs" in daemon.answers[-1].text
    pool.write(A, 7)
    pool.running.clear()
    pool.tell_leader(None)
    pool.run()
    assert pool.live(A) == [1, 7]


def test_a_reload_applies_a_shorter_interval_at_once_and_disturbs_no_transfer() -> None:
    pool = pool_with_leader()
    pool.daemons[A].write(2)
    pool.daemons[A].do_work()
    while pool.deliver():
        pass
    assert isinstance(pool.daemons[B].work[0], Fetch)
    for name in (A, B):
        daemon = pool.daemons[name]
        assert daemon.state.live.scan_due > pool.now + 5_000
        daemon.rules = replace(daemon.rules, interval_ms=Millis(5_000))
        daemon.feed(events.Reloaded())
        assert daemon.state.live.scan_due <= pool.now + 5_000
    assert not pool.daemons[B].cancelled
    pool.run()
    assert pool.live(B) == [1, 2]
    assert pool.daemons[A].state.writes


def test_events_about_unknown_peers_or_work_change_nothing() -> None:
    pool = pool_with_leader()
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


def test_no_loss_is_reported_if_a_peer_learns_of_the_winner_before_its_own_daemon() -> None:
    pool = pool_with_leader()
    pool.wait(WARM_UP_MS + HALF_CHECK_MS)
    crash_leader(pool)
    pool.daemons[C].feed(events.LeaderUpdate(B, SECOND))
    pool.run()
    assert ask_for_permit(pool, B, 2) == (True, "")
    assert not logged_warnings(pool.daemons[B])


@pytest.mark.parametrize("failure", [None, events.WorkFailure.PEER])
def test_a_peer_can_be_removed_during_a_fetch_from_it_and_added_again(
    failure: events.WorkFailure | None,
) -> None:
    pool = pool_with_leader()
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
    """In mode none, a split may heal while the scheduler waits for its restart."""
    pool = pool_with_leader()
    daemon = pool.daemons[A]
    pool.pause(A, FIRST)
    daemon.feed(events.Prepare(77, FIRST))
    pool.tell_leader(A, term(3), stopped=True)
    pool.wait(ANSWER_MS)
    assert [done.ok for done in daemon.done if done.id == 77] == [True]
