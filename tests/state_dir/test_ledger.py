"""Every member remembers which job ids the pool has given."""

import asyncio
import shutil
from pathlib import Path

import pytest

from hadelect.core.frozen import replace
from hadelect.core.messages import JobIds
from hadelect.state_dir.ledger import FILE, Ledger, read
from tests.had.members import until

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
    await until(lambda: read(tmp_path / FILE) == JobIds(8, 30_000))
    keeping.cancel()


def test_a_loss_is_mentioned_for_a_day(tmp_path):
    ledger = Ledger(tmp_path, pytest.fail)
    ledger.hear(STORED)
    assert "job ids 10008 to 20008 are void" in ledger.notes(STORED.lost_at + 86_000)[0]
    assert not ledger.notes(STORED.lost_at + 87_000)
