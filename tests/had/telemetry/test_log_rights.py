"""Ordinary users cannot read a log file, because it has the scheduler's output."""

from pathlib import Path

import pytest

from hadelect.config.model import LogSpec
from hadelect.log import Log


def modes(directory: Path) -> dict[str, int]:
    return {path.name: path.stat().st_mode & 0o777 for path in directory.iterdir()}


def test_a_new_log_and_its_rotated_file_are_private(tmp_path: Path):
    log = Log(LogSpec(path=tmp_path / "log", max_bytes=100), "cm1")
    for _ in range(3):
        log.output("stderr", "x" * 80)
    log.close()
    assert modes(tmp_path) == {"log": 0o600, "log.old": 0o600}


@pytest.mark.parametrize(("before", "after"), [(0o644, 0o600), (0o640, 0o640)])
def test_an_existing_log_keeps_its_mode_unless_everybody_may_read_it(tmp_path: Path, before, after):
    for name in ("log", "log.old"):
        (tmp_path / name).touch()
        (tmp_path / name).chmod(before)
    Log(LogSpec(path=tmp_path / "log"), "cm1").close()
    assert modes(tmp_path) == {"log": after, "log.old": after}
