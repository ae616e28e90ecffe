"""`init` and `activate` warn if the state needs more inotify watches than are left."""

import os
import socket
from pathlib import Path

import pytest

from hadelect.admin.setup.config_report import checked
from hadelect.config.model import Config
from hadelect.startup import watch_check
from hadelect.startup.config_checks import WATCH_CHECK, Subject
from hadelect.startup.watch_check import count_directories, too_few_watches
from tests.had.members import free_addresses
from tests.support.configs import config_in, replicating

DIRECTORIES = 13


@pytest.fixture
def config(tmp_path: Path) -> Config:
    me, copy = free_addresses(2)
    config = replicating(config_in(tmp_path, me, (me,)), me=copy)
    for job in range(10):
        directory = config.state_paths[0] / f"hash.{job % 2}/job.{job}"
        directory.mkdir(parents=True)
        (directory / "script").touch()
    return config


def made_up_proc(home: Path, limit: int, pid: int = 1, watches: int = 0) -> Path:
    proc = home / f"proc-{limit}"
    for directory in ("sys/fs/inotify", f"{pid}/fd", f"{pid}/fdinfo"):
        (proc / directory).mkdir(parents=True)
    (proc / "sys/fs/inotify/max_user_watches").write_text(f"{limit}\n")
    (proc / f"{pid}/fd/3").symlink_to("anon_inode:inotify")
    (proc / f"{pid}/fdinfo/3").write_text("pos:\t0\n" + "inotify wd:1 ino:2\n" * watches)
    return proc


def test_links_files_and_missing_paths_are_not_counted(config: Config, tmp_path: Path) -> None:
    (state,) = config.state_paths
    (state / "link").symlink_to(tmp_path)
    others = (state / "hash.0/job.0/script", tmp_path / "missing")
    assert count_directories([state, *others]) == DIRECTORIES


def test_the_watches_of_other_programs_are_not_available(config: Config, tmp_path: Path) -> None:
    enough = 2 * DIRECTORIES + 5
    assert not list(too_few_watches(config, made_up_proc(tmp_path, enough, watches=5)))
    (warning,) = too_few_watches(config, made_up_proc(tmp_path, enough - 1, watches=5))
    assert "need 26 inotify watches, but the limit is 30, and other programs use 5" in warning
    assert "fs.inotify.max_user_watches=10000 " in warning


def test_the_watches_of_our_running_daemon_are_not_counted_twice(
    config: Config, tmp_path: Path
) -> None:
    proc = made_up_proc(tmp_path, 2 * DIRECTORIES, os.getpid(), 2 * DIRECTORIES)
    with socket.socket(socket.AF_UNIX) as daemon:
        daemon.bind(str(config.replication_socket))
        daemon.listen()
        assert not list(too_few_watches(config, proc))
    assert list(too_few_watches(config, proc))


def test_the_set_up_only_warns(config: Config, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watch_check, "PER_DIRECTORY", 2**31)
    report = checked(Subject(config), [WATCH_CHECK])
    assert not report.errors
    assert any("max_user_watches" in text for text in report.warnings)
