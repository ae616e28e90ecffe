"""The file that says that a restore is not finished."""

import shutil
from pathlib import Path

import pytest

from hadelect.state_dir import unfinished_restore
from hadelect.state_dir.unfinished_restore import UnfinishedRestore, restore_command

SAMPLE = Path(__file__).parents[1] / "formats/state.restoring-1"


def test_the_sample_is_read_and_written_again(tmp_path: Path) -> None:
    shutil.copy(SAMPLE, tmp_path / "state.restoring")
    restore = UnfinishedRestore("7.42-files", "cm2:51450", has_paused=True)
    assert unfinished_restore.read(tmp_path) == restore
    unfinished_restore.remove(tmp_path)
    assert unfinished_restore.read(tmp_path) is None
    unfinished_restore.write(tmp_path, restore)
    assert [path.read_bytes() for path in tmp_path.iterdir()] == [SAMPLE.read_bytes()]


@pytest.mark.parametrize("content", [b"", b"\xff", b"[]", b"7", b'{"format": 2}'])
def test_a_damaged_file_still_means_that_a_restore_is_unfinished(
    tmp_path: Path, content: bytes
) -> None:
    (tmp_path / "state.restoring").write_bytes(content)
    assert unfinished_restore.read(tmp_path) == UnfinishedRestore()


def test_the_advised_command_quotes_its_arguments() -> None:
    command = "hadelect state restore 'my copy' --reason WHY --from '[::1]:51450'"
    assert restore_command("my copy", "[::1]:51450") == command
