"""Which HAD_STATE_DIR gets the warning that a reboot would empty it."""

from pathlib import Path

import pytest

from hadelect.config.model import Address
from hadelect.config.volatile import volatile_warnings, why_volatile
from hadelect.core.frozen import replace
from hadelect.system import mounts
from tests.support.configs import config_in

TABLE = """\
1 0 8:1 / / rw - ext4 /dev/sda1 rw
2 1 0:2 / /usr rw - tmpfs tmpfs rw
3 2 8:2 / /usr/disk rw - xfs /dev/sda2 rw
4 1 0:4 / /live rw shared:1 - overlay overlay rw,lowerdir=/a,upperdir=/usr/bin,workdir=/usr/w
5 1 0:5 / /kept rw - overlay overlay rw,lowerdir=/a,upperdir=/etc,workdir=/w
6 1 0:6 / /container rw - overlay overlay rw,lowerdir=/a,upperdir=/usr/of-the-host,workdir=/w
7 1 252:0 / /packed rw - ext4 /dev/zram0 rw
8 1 0:8 / /ram rw - ramfs  rw
"""


@pytest.fixture(autouse=True)
def table(tmp_path, monkeypatch):
    (tmp_path / "mountinfo").write_text(TABLE)
    monkeypatch.setattr(mounts, "MOUNTINFO", tmp_path / "mountinfo")


@pytest.mark.parametrize("place", ["/usr", "/live", "/packed", "/ram", "/tmp", "/var/tmp"])
def test_a_directory_in_memory_or_below_tmp_is_volatile(place):
    assert "reboot" in why_volatile(Path(place, "hadelect"))


@pytest.mark.parametrize("place", ["/var/lib", "/usr/disk", "/kept", "/container"])
def test_a_directory_that_may_be_on_a_disk_is_not_volatile(place):
    assert not why_volatile(Path(place, "hadelect"))


@pytest.mark.parametrize(
    ("host", "file", "directory", "warns"),
    [
        ("cm1", None, "/tmp/own", True),
        ("cm1", Path("/etc/hadelect.conf"), "/tmp/own", True),
        ("cm1", Path("/tmp/hadelect.conf"), "/ram/own", True),
        ("cm1", Path("/tmp/hadelect.conf"), "/tmp/own", False),
        ("127.0.0.1", None, "/ram/own", False),
    ],
)
def test_a_volatile_directory_gets_a_warning_unless_the_pool_is_a_trial(
    tmp_path, host, file, directory, warns
):
    me = Address(f"{host}:1", host, 1)
    config = replace(config_in(tmp_path, me, (me,)), state_dir=Path(directory))
    assert any(volatile_warnings(config, file)) is warns
