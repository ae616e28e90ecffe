"""Mount points are parsed whatever their characters, because any user can name a FUSE mount."""

import os
from pathlib import Path

from hadelect.supervisor import fence
from hadelect.system import mounts


def test_a_mount_point_with_any_characters_is_parsed(tmp_path, monkeypatch):
    (tmp_path / "mountinfo").write_bytes(
        b"2 1 0:9 / /a\\040-\\040cgroup2\\012\r\xff rw shared:1 - fuse  rw\n"
        b"3 1 0:7 / /b ro - tmpfs none ro\n"
    )
    monkeypatch.setattr(mounts, "MOUNTINFO", tmp_path / "mountinfo")
    assert [(one.point, one.file_system, one.device) for one in mounts.mounts()] == [
        (Path(os.fsdecode(b"/a - cgroup2\n\r\xff")), "fuse", "0:9"),
        (Path("/b"), "tmpfs", "0:7"),
    ]


def test_the_supervisor_undoes_the_escapes_too():
    assert fence._unescaped(r"/a\040b\134x2d\134040") == r"/a b\x2d\040"
