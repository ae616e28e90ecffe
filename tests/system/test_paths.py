"""An error is never taken for a missing file, whichever Python runs."""

import re
from pathlib import Path

import pytest

from hadelect.state_dir import ledger
from hadelect.system.paths import exists, is_dir, is_file, is_symlink, matching
from tests.support.processes import ROOT

QUESTIONS = (exists, is_dir, is_file, is_symlink)


@pytest.fixture
def home(tmp_path: Path) -> Path:
    (tmp_path / "file").touch()
    (tmp_path / "directory").mkdir()
    for name, target in {"link": "file", "broken": "none", "loop": "loop", "up": "/proc"}.items():
        (tmp_path / name).symlink_to(target)
    return tmp_path


@pytest.mark.parametrize(
    ("name", "true"),
    [
        ("file", {exists, is_file}),
        ("directory", {exists, is_dir}),
        ("up", {exists, is_dir, is_symlink}),
        ("link", {exists, is_file, is_symlink}),
        ("broken", {is_symlink}),
        ("loop", {is_symlink}),
        ("none", set()),
        ("file/below", set()),
        ("a\0b", set()),
    ],
)
def test_each_kind_of_path_is_recognised(home: Path, name: str, true: set[object]) -> None:
    assert {ask for ask in QUESTIONS if ask(home / name)} == true


@pytest.mark.parametrize("ask", [*QUESTIONS, lambda path: matching(path, "*"), ledger.read])
def test_an_error_other_than_a_missing_file_is_raised(tmp_path: Path, ask) -> None:
    with pytest.raises(OSError, match="File name too long"):
        ask(tmp_path / ("x" * 300))


def test_names_are_matched(home: Path) -> None:
    assert sorted(matching(home, "l???")) == [home / "link", home / "loop"]
    assert matching(home / "none", "*") == []


def test_no_source_uses_a_method_that_hides_errors_of_the_disk() -> None:
    """Path.exists and similar methods hide errors. Use hadelect.system.paths.

    Calls on `entry` are allowed, because an os.DirEntry raises such errors.
    """
    names = "(exists|is_dir|is_file|is_mount|is_symlink|is_socket|is_fifo)"
    method = re.compile(rf"(?<!entry)\.{names}\(\)|\(Path\.{names},")
    sources = ROOT.glob("hadelect/**/*.py")
    assert [str(source) for source in sources if method.search(source.read_text())] == []
