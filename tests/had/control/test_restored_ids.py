"""After the restore of a backup, job ids are skipped, or the operator is told how."""

from pathlib import Path
from typing import Any

import pytest

from hadelect.core.frozen import replace
from hadelect.core.messages import JobIds
from hadelect.had.control.restored_ids import RestoredIds
from hadelect.pb.control_pb2 import RestoreStateRequest
from hadelect.state_dir.ledger import Ledger
from tests.had.members import config_of, free_addresses

KNOWN = JobIds(7, 900, is_closed=True)


@pytest.fixture
def ledger(tmp_path: Path) -> Ledger:
    found = Ledger(tmp_path, pytest.fail)
    found.hear(KNOWN)
    return found


def ids_of(home: Path, ledger: Ledger, scheduler: str = "slurm", **request: Any) -> RestoredIds:
    members = free_addresses(1)
    config = replace(config_of(members[0], members, home), scheduler=scheduler)
    return RestoredIds(RestoreStateRequest(**request), config, ledger if scheduler else None)


@pytest.mark.parametrize(("wanted", "recorded"), [(0, 900), (5, 900), (500_000, 500_000)])
def test_the_record_is_raised_and_never_lowered(
    tmp_path: Path, ledger: Ledger, wanted: int, recorded: int
) -> None:
    ids = ids_of(tmp_path, ledger, is_backup=True, next_job_id=wanted)
    assert not ids.refusal()
    assert ("--next-job-id" in ids.before_start()) == (not wanted)
    ids.record()
    assert ledger.newest == JobIds(8, recorded, is_closed=False)
    assert ids.after_start().startswith("warning"), "the start has skipped nothing"
    ledger.add(replace(ledger.newest, first_void=10, last_void=recorded + 99))
    assert ids.after_start().startswith(f"job ids 10 to {recorded + 99} are skipped")


def test_an_id_that_the_start_has_ignored_is_a_warning(tmp_path: Path, ledger: Ledger) -> None:
    ids = ids_of(tmp_path, ledger, is_backup=True, next_job_id=60_000_000)
    ids.record()
    ledger.add(replace(ledger.newest, first_void=10, last_void=10_009))
    assert ids.after_start().startswith("warning")


@pytest.mark.parametrize(("scheduler", "wanted"), [("", 5), ("htcondor", 5), ("slurm", 10**8)])
def test_an_id_that_cannot_work_is_refused(
    tmp_path: Path, ledger: Ledger, scheduler: str, wanted: int
) -> None:
    assert ids_of(tmp_path, ledger, scheduler, is_backup=True, next_job_id=wanted).refusal()


@pytest.mark.parametrize(
    ("scheduler", "is_backup", "is_told"),
    [("slurm", False, False), ("htcondor", True, False), ("", False, False), ("", True, True)],
)
def test_other_restores_leave_the_record_alone(
    tmp_path: Path, ledger: Ledger, scheduler: str, is_backup: bool, is_told: bool
) -> None:
    ids = ids_of(tmp_path, ledger, scheduler, is_backup=is_backup)
    ids.record()
    assert (ledger.newest, bool(ids.after_start())) == (KNOWN, is_told)
