"""How much room a disk needs, and when a version seems to have lost files by accident."""

import pytest

from hadelect.core.frozen import replace
from hadelect.core.replication import accidents, room, saving
from hadelect.core.replication.accidents import Losses, Shrunk
from hadelect.core.replication.effects import Concern, Save
from hadelect.core.replication.room import MIB, Amount, Disk, Series
from hadelect.core.replication.versions import BreakCause
from hadelect.core.vocabulary import Millis

VANISHED, ROLLED_BACK = BreakCause.VANISHED, BreakCause.ROLLED_BACK
SMALL, ROTATED = Shrunk(0.01), Shrunk(0.01, is_rotated=True)
VAR = Disk(size=1920 * MIB, free=500 * MIB, largest_file=200 * MIB, inodes=3200, free_inodes=150)


@pytest.mark.parametrize(
    ("losses", "cause", "has_shrunk"),
    [
        (Losses(100), None, False),
        (Losses(100, 75, is_top_gone=True), VANISHED, False),
        (Losses(100, 74, is_top_gone=True), None, False),
        (Losses(20, 19, is_top_gone=True), None, False),
        (Losses(100, 90), None, False),
        (Losses(100, is_rolled_back=True), ROLLED_BACK, False),
        (Losses(100, shrunk=(SMALL,) * 4), None, False),
        (Losses(100, shrunk=(SMALL,) * 5), VANISHED, True),
        (Losses(100, shrunk=(replace(SMALL, is_new=False),) * 5), None, False),
        (Losses(100, shrunk=(ROTATED,) * 5), None, True),
        (Losses(100, shrunk=(replace(ROTATED, is_new=False),) * 5), None, False),
        (Losses(1, shrunk=(Shrunk(1),)), VANISHED, True),
        (Losses(1, shrunk=(Shrunk(1, is_empty=False),)), VANISHED, True),
        (Losses(1, shrunk=(Shrunk(1, is_empty=False, is_replaced=True),)), None, True),
        (Losses(3, shrunk=(Shrunk(0.3),)), None, True),
    ],
)
def test_the_kind_and_size_of_a_loss_decide_between_alarm_and_precaution(
    losses: Losses, cause: BreakCause | None, has_shrunk: bool
) -> None:
    assert (accidents.accident_in(losses), accidents.has_shrunk_much(losses)) == (cause, has_shrunk)


def test_only_a_large_file_or_the_only_one_collapses() -> None:
    assert accidents.has_collapsed(MIB, 100, is_only=False)
    assert accidents.has_collapsed(101, 10, is_only=True)
    assert not accidents.has_collapsed(100, 10, is_only=True)
    assert not accidents.has_collapsed(MIB - 1, 1, is_only=False)


def test_only_a_guessed_cause_with_many_alarms_is_a_habit() -> None:
    alarms = [VANISHED, BreakCause.EDITED, None] * accidents.HABIT
    assert accidents.is_habit(VANISHED, alarms)
    assert not accidents.is_habit(VANISHED, alarms[1:])
    assert not any(accidents.is_habit(it, alarms) for it in (ROLLED_BACK, BreakCause.EDITED, None))


@pytest.mark.parametrize(
    ("parted_ms", "concern"),
    [(None, Concern.LEFTOVER), (31_000, Concern.LEFTOVER), (31_001, Concern.ALARM)],
)
def test_writes_long_after_two_states_parted_alarm(
    parted_ms: Millis | None, concern: Concern
) -> None:
    how = saving.after_last_write(Save("", Concern.LEFTOVER, parted_ms), written_ms=1000)
    assert how.concern is concern
    assert saving.is_enough(Concern.KEPT, how) is (concern is Concern.LEFTOVER)


def test_the_floor_has_room_for_the_largest_file() -> None:
    assert VAR.largest_file == 200 * MIB
    assert (VAR.reserve, VAR.floor, VAR.ample) == (60 * MIB, 260 * MIB, 460 * MIB)


def test_the_reserve_of_a_large_disk_is_limited() -> None:
    assert Disk(1 << 40, 0).ample == 2 * room.MOST_RESERVE


def test_only_the_bytes_above_the_floor_may_be_used() -> None:
    assert VAR.free - VAR.floor == 240 * MIB
    assert [room.bytes_lacking(VAR, size * MIB) for size in (1, 240, 241)] == [0, 0, MIB]
    assert room.lacking_for_copy(VAR, Amount(241 * MIB)).size == MIB


def test_a_copy_must_leave_the_least_margin_free_on_a_small_disk() -> None:
    assert room.lacking_for_copy(Disk(32 * MIB, room.LEAST_MARGIN), Amount(MIB, 9)) == Amount(MIB)


def test_inodes_have_a_floor_if_the_file_system_limits_them() -> None:
    assert VAR.free_inodes - VAR.inode_floor == 50
    assert [room.inodes_lacking(VAR, entries) for entries in (50, 51)] == [0, 1]
    assert room.inodes_lacking(replace(VAR, inodes=0, free_inodes=0), 51) == 0


def test_a_small_pack_takes_at_most_an_eighth_of_the_reserve() -> None:
    assert VAR.reserve / 8 == 7.5 * MIB
    assert [room.is_small_pack(VAR, size * MIB) for size in (7, 8)] == [True, False]


@pytest.mark.parametrize(
    ("free", "growth", "leader", "standby"),
    [
        (500, 440, True, True),
        (500, 441, False, False),
        (40, 20, True, True),
        (40, 21, False, False),
        (10, 1, True, False),
        (0, 0, True, True),
    ],
)
def test_the_second_copy_never_takes_the_last_room(
    free: int, growth: int, leader: bool, standby: bool
) -> None:
    disk = replace(VAR, free=free * MIB)
    found = [room.may_grow(disk, growth * MIB, is_own=is_own) for is_own in (True, False)]
    assert found == [leader, standby]


@pytest.mark.parametrize(
    ("sizes", "kept"), [([], 0), ([1] * 99, 64), ([30 * MIB] * 3, 2), ([900 * MIB, 1], 1)]
)
def test_precautions_are_limited_by_their_room(sizes: list[int], kept: int) -> None:
    assert room.count_kept(Series.PRECAUTION, sizes) == kept
    assert room.count_kept(Series.LEFTOVER, sizes) == room.NEWEST_KEPT


BUSY = Disk(2048 * MIB, 1000 * MIB, 20 * MIB, 320_000, 30_000, 300 * MIB, state_entries=60_000)


def test_the_floor_of_inodes_grows_with_the_state() -> None:
    assert (BUSY.inode_floor, replace(BUSY, state_entries=9).inode_floor) == (15_000, 10_000)
    assert room.is_ample(BUSY)
    assert not room.is_ample(BUSY, entries=1)
    assert not room.is_ample(BUSY, size=900 * MIB)
    assert room.is_ample(replace(BUSY, inodes=0, free_inodes=0))


def test_only_a_large_second_copy_crowds_the_scheduler() -> None:
    assert not room.crowds_scheduler(BUSY, 916 * MIB, 15_000)
    assert room.crowds_scheduler(BUSY, 917 * MIB)
    assert room.crowds_scheduler(BUSY, entries=15_001)
    assert not room.crowds_scheduler(Disk(2048 * MIB, 0, 0, 320_000, 0, MIB, state_entries=999))


@pytest.mark.parametrize(
    ("free", "is_own", "may"),
    [(2100, False, True), (2099, False, False), (200, True, True), (199, True, False)],
)
def test_a_standby_leaves_inodes_for_a_start(free: int, is_own: bool, may: bool) -> None:
    assert room.may_grow(replace(BUSY, free_inodes=free), 0, 100, is_own=is_own) is may


@pytest.mark.parametrize("size", [64, 512, 1 << 20])
@pytest.mark.parametrize("largest", [0, 8, 24, 1000])
def test_a_copy_that_is_admitted_sets_off_no_other_rule(size: int, largest: int) -> None:
    full, copy = replace(BUSY, size=size * MIB, free=0, free_inodes=0), Amount(9 * MIB, 99)
    full = replace(full, largest_file=largest * MIB)
    for rule in (room.lacking_for_copy, room.lacking_for_command):
        left = rule(full, copy).beyond(copy)
        after = full.with_more(left.size, left.entries)
        assert not after.lacks(room.full_below(largest * MIB))
        assert not room.bytes_lacking(after, 0)
        assert not room.inodes_lacking(after, 0)
        assert not room.crowds_scheduler(after)


@pytest.mark.parametrize("growth", [Amount(), Amount(MIB, 1), Amount(900 * MIB, 50_000)])
def test_the_second_copy_may_grow_as_a_restore_was_promised(growth: Amount) -> None:
    full = replace(BUSY, free=0, free_inodes=0)
    freed = room.lacking_for_growth(full, growth)
    disk = full.with_more(freed.size, freed.entries)
    assert room.may_grow(disk, growth.size, growth.entries, is_own=True)


def test_a_cache_leaves_the_largest_reserve() -> None:
    assert [room.may_cache(VAR, size * MIB) for size in (372, 373)] == [True, False]


def test_an_amount_is_rounded_up_for_people() -> None:
    amounts = Amount(1), Amount(0, 2), room.filling_below(MIB)
    assert list(map(str, amounts)) == ["1 MiB", "2 inodes", "259 MiB and 1600 inodes"]
