"""A pool that names one release of Slurm learns that the site has gone on to the next one."""

import os

import pytest

from hadelect.schedulers.slurm import installation
from hadelect.schedulers.slurm.releases import missed_upgrade, through_link


@pytest.fixture
def opt(tmp_path, monkeypatch):
    """The releases 1, 2 and 3 were built in this order."""
    monkeypatch.setattr(installation, "ROOT", tmp_path)
    for release in (1, 2, 3):
        program = tmp_path / f"opt/{release}/sbin/slurmctld"
        program.parent.mkdir(parents=True)
        program.touch(0o755)
        os.utime(program, (release, release))
    return tmp_path / "opt"


@pytest.mark.parametrize(("linked", "warns"), [("1", False), ("2", False), ("3", True)])
def test_only_a_link_to_a_later_release_gives_a_warning(opt, linked, warns):
    (opt / "link").symlink_to(linked)
    assert bool([*missed_upgrade(f"{opt}/2/sbin/slurmctld")]) == warns


def test_a_unit_with_a_later_release_gives_a_warning_unless_the_pool_follows_a_link(opt):
    unit = opt.parent / "etc/systemd/system/slurmctld.service"
    unit.parent.mkdir(parents=True)
    unit.write_text(f"[Service]\nExecStart={opt}/3/sbin/slurmctld --systemd\n")
    (opt / "current").symlink_to("2")
    (warning,) = missed_upgrade(f"{opt}/2/sbin/slurmctld")
    assert f"{opt}/3/sbin/slurmctld is newer" in warning
    assert not [*missed_upgrade(f"{opt}/current/sbin/slurmctld")]


def test_of_two_links_none_is_guessed(opt):
    pinned = f"{opt}/2/sbin/slurmctld"
    for name in ("current", "tested"):
        (opt / name).symlink_to("2")
    assert through_link([pinned]) == pinned
    assert "tested" in through_link([pinned, f"{opt}/tested/sbin/slurmctld"])
