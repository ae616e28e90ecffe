"""`replication.shared` opens in every later release, and a newer file is refused."""

import shutil
from pathlib import Path

import pytest

from hadelect.core.vocabulary import Name
from hadelect.replication.files.disk import NewerError
from hadelect.replication.network.shared_files import SHARED_FILE, SharingMembers


def test_the_sample_is_read_and_a_newer_file_is_refused(tmp_path: Path) -> None:
    """The sample also names a member that has left the pool, which is ignored."""
    shutil.copy(Path(__file__).with_name(f"{SHARED_FILE}-1"), tmp_path / SHARED_FILE)
    members = SharingMembers(tmp_path, pytest.fail)
    members.read()
    assert members.among([Name("cm1:51450"), Name("cm2:51450")]) == ("cm1:51450",)
    (tmp_path / SHARED_FILE).write_text('{"format": 2}')
    with pytest.raises(NewerError):
        members.read()
    members.close()
