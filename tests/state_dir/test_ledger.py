"""Every member remembers which job ids the pool has given."""

import asyncio
import shutil
from pathlib import Path

import pytest

from hadelect.core.frozen import replace
from hadelect.core.messages import JobIds
from hadelect.core.vocabulary import MAX_TERM
from hadelect.schedulers.id_range import IdRange
from hadelect.state_dir.ledger import FILE, Ledger, read
from tests.support.waiting import async_wait_until

SAMPLES = Path(__file__).parents[1] / "formats"
STORED = JobIds(7, 20_009, True, 1_798_503_611, 10_008, 20_008, 1)


@pytest.mark.parametrize(("number", "entry"), [(1, STORED), (2, replace(STORED, is_misread=True))])
def test_the_stored_sample_opens_whole(tmp_path, number, entry):
    shutil.copy(SAMPLES / f"{FILE}-{number}", tmp_path / FILE)
    assert Ledger(tmp_path, pytest.fail).newest == entry


@pytest.mark.parametrize("content", ["", "[]", '{"format": 1}', '{"format": 3}'])
def test_a_file_that_cannot_be_read_is_a_warning(tmp_path, content):
    (tmp_path / FILE).write_text(content)
    warnings = []
    assert Ledger(tmp_path, warnings.append).newest == JobIds()
    assert "cannot be read" in warnings[0]


async def test_the_newest_entry_is_stored(tmp_path):
    ledger = Ledger(tmp_path, pytest.fail)
    keeping = asyncio.create_task(ledger.keep())
    assert ledger.hear(STORED)
    assert not ledger.hear(JobIds(6, 99_999))
    assert ledger.hear(JobIds(7, 20_009)), "of two entries with one serial, the open one wins"
    ledger.add(JobIds(0, 30_000))
    await async_wait_until(lambda: read(tmp_path / FILE) == JobIds(8, 30_000))
    keeping.cancel()


def test_a_loss_is_mentioned_for_a_day(tmp_path):
    ledger = Ledger(tmp_path, pytest.fail)
    ledger.hear(STORED)
    (note,) = ledger.notes(STORED.lost_at + 86_000)
    assert "may have lost its last changes: job ids 10008 to 20008 are void" in note
    assert not ledger.notes(STORED.lost_at + 87_000)


@pytest.mark.parametrize(
    ("given", "skipped_to", "next_id"),
    [(150, 200, 200), (250, 200, 250), (990, 50, 50), (20, 990, 20), (150, 0, 0)],
)
def test_a_returning_leader_adds_only_the_ids_that_were_not_skipped(
    tmp_path, given, skipped_to, next_id
):
    old, new = Ledger(tmp_path, pytest.fail), Ledger(tmp_path, pytest.fail)
    for _ in range(3):
        old.add(JobIds(next_id=given, lost_at=STORED.lost_at + 1), 64)
    new.add(replace(STORED, next_id=skipped_to), 65)
    for hearer, sender in [(new, old), (old, new), (new, old)]:
        hearer.hear(sender.newest, IdRange(1, 1000, 100).later)
    assert old.newest == new.newest
    assert (new.newest.next_id, new.newest.lost_at) == (next_id, STORED.lost_at)


def test_a_member_that_was_away_for_long_adds_no_ids(tmp_path):
    away, leader = Ledger(tmp_path, pytest.fail), Ledger(tmp_path, pytest.fail)
    away.hear(STORED)
    leader.add(JobIds(next_id=5), 64)
    away.hear(leader.newest)
    assert away.newest == leader.newest


def test_serials_grow_and_can_be_sent_whatever_the_terms_are(tmp_path):
    ledger = Ledger(tmp_path, pytest.fail)
    for term in (128, 64, MAX_TERM, MAX_TERM):
        before = ledger.newest.serial
        ledger.add(STORED, term)
        assert before < ledger.newest.serial < MAX_TERM


@pytest.mark.parametrize("first_stays", [True, False])
def test_after_a_split_brain_the_entry_of_the_scheduler_that_stays_is_valid(tmp_path, first_stays):
    first, second = Ledger(tmp_path, pytest.fail), Ledger(tmp_path, pytest.fail)
    first.add(JobIds(next_id=STORED.first_void + 20), 128)
    second.add(STORED, 129)
    valid = (first if first_stays else second).newest
    assert first.contest(second.newest, 192 if first_stays else 128)
    assert not second.contest(first.newest, 129)
    second.hear(first.newest)
    first.hear(second.newest)
    assert first.newest == second.newest == replace(valid, serial=first.newest.serial)


def test_a_leader_on_an_old_state_still_learns_that_its_ids_were_given(tmp_path):
    stale, other = Ledger(tmp_path, pytest.fail), Ledger(tmp_path, pytest.fail)
    stale.add(JobIds(next_id=STORED.first_void - 1), 128)
    other.add(STORED, 129)
    assert not stale.contest(other.newest, 192)
