"""A file is replaced as a whole, and survives a power cut."""

import errno
import os
import stat
from pathlib import Path

import pytest

from hadelect.system.files import write_whole


@pytest.fixture
def place(tmp_path):
    (tmp_path / "a.json").write_text("old")
    return tmp_path / "a.json"


def fail_sync(monkeypatch, is_kind, number):
    def fsync(fd):
        if is_kind(os.fstat(fd).st_mode):
            raise OSError(number, os.strerror(number))

    monkeypatch.setattr(os, "fsync", fsync)


def test_the_content_is_synced_before_the_rename_and_the_directory_after_it(place, monkeypatch):
    seen = []

    def fsync(fd):
        synced = Path(f"/proc/self/fd/{fd}").readlink()
        seen.append((synced.name, synced.is_file() and synced.read_text(), place.read_text()))

    monkeypatch.setattr(os, "fsync", fsync)
    write_whole(place, "new")
    assert seen == [("a.json.new", "new", "old"), (place.parent.name, False, "new")]


def test_a_failed_write_leaves_only_the_old_file(place, monkeypatch):
    fail_sync(monkeypatch, stat.S_ISREG, errno.ENOSPC)
    with pytest.raises(OSError, match="No space"):
        write_whole(place, "new")
    assert [path.read_text() for path in place.parent.iterdir()] == ["old"]


def test_a_file_system_need_not_sync_directories_but_must_not_fail(place, monkeypatch):
    fail_sync(monkeypatch, stat.S_ISDIR, errno.EINVAL)
    write_whole(place, "new")
    fail_sync(monkeypatch, stat.S_ISDIR, errno.EIO)
    with pytest.raises(OSError, match="Input/output"):
        write_whole(place, "new")


def test_a_leftover_link_is_not_followed(place):
    place.with_name("a.json.new").symlink_to("other")
    write_whole(place, "new")
    assert [path.read_text() for path in place.parent.iterdir()] == ["new"]
