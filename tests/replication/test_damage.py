"""The store tells an accident from a scheduler's work, and repairs what a power cut has emptied."""

import os
import shutil
import subprocess
import time
from pathlib import Path

import pytest

from hadelect.core.replication.saving import before_break
from hadelect.core.versions import BreakCause, Lineage
from hadelect.replication.store.version_store import MOST_ALARMS, SAME_ACCIDENT_SECONDS
from tests.replication.machines import Member, concerns, files_of, follow, saved_files, send

HOUR = 3600


def cause(line: Lineage | None) -> BreakCause | None:
    """If this version is a break."""
    assert line is not None
    last = line.last_break
    return last.cause if last and last.place == line.version.place else None


def submit(member: Member, jobs: int = 200, script: bytes = b"script") -> None:
    """As Slurm keeps them."""
    member.queue.write_bytes(b"queue")
    for job in range(jobs):
        directory = member.spool / f"hash.{job % 10}" / f"job.{job}"
        directory.mkdir(parents=True)
        (directory / "script").write_bytes(script)
    (member.spool / "job_state").write_bytes(b"%d jobs" % jobs)


def remove(member: Member, hashes: range = range(10)) -> None:
    for number in hashes:
        shutil.rmtree(member.spool / f"hash.{number}")


def date(path: Path, seconds: float) -> None:
    """As if it had been written so much later than now."""
    os.utime(path, (time.time() + seconds,) * 2)


# --- Deleted ---


@pytest.mark.parametrize("at_once", [10, 5, 1])
def test_a_deleted_queue_is_saved_whole(target: Member, at_once: int) -> None:
    """However many snapshots the deletion takes; it is one break."""
    submit(target)
    target.snap()
    before, causes = files_of(target), []
    for first in range(0, 10, at_once):
        remove(target, range(first, first + at_once))
        causes.append(cause(target.snap()))
    assert list(filter(None, causes)) == [BreakCause.VANISHED]
    assert concerns(target)["1.1"] == "alarm"
    assert saved_files(target, "1.1") == before


def test_a_snapshot_that_comes_late_still_sees_the_deletion(
    target: Member, monkeypatch: pytest.MonkeyPatch
) -> None:
    """For example after attempts that had no room to save."""
    submit(target, 40)
    target.snap()
    remove(target, range(7))
    assert cause(target.snap()) is None
    remove(target, range(7, 9))
    later = time.time() + 60
    monkeypatch.setattr(time, "time", lambda: later)
    assert cause(target.snap()) is BreakCause.VANISHED


@pytest.mark.full
@pytest.mark.parametrize("at_once", [50, 2, 1])
def test_files_that_are_emptied_in_place_are_saved_whole(target: Member, at_once: int) -> None:
    submit(target, 50)
    target.snap()
    before, causes = files_of(target), []
    scripts = list(target.spool.glob("hash.*/job.*/script"))
    for first in range(0, len(scripts), at_once):
        for script in scripts[first : first + at_once]:
            script.write_bytes(b"")
        causes.append(cause(target.snap()))
    assert list(filter(None, causes)) == [BreakCause.VANISHED]
    assert concerns(target)["1.1"] == "alarm"
    assert saved_files(target, "1.1") == before


def test_new_empty_files_and_one_that_is_emptied_again_and_again_alarm_nobody(
    target: Member,
) -> None:
    submit(target, 3)
    for number in range(20):
        (target.spool / f"flag.{number}").touch()
        (target.spool / "journal").write_bytes(b"entry" * (number % 2))
        assert cause(target.snap()) is None


def test_a_queue_that_drains_alarms_nobody(target: Member) -> None:
    submit(target)
    target.snap()
    for job in list(target.spool.glob("hash.*/job.*")):
        shutil.rmtree(job)
    assert cause(target.snap()) is None
    assert concerns(target) == {}


def test_an_old_alarm_hides_no_new_accident(
    target: Member, monkeypatch: pytest.MonkeyPatch
) -> None:
    """But a scheduler that does this every day does not fill the disk."""
    clock = [time.time()]
    monkeypatch.setattr(time, "time", lambda: clock[0])
    for day in range(MOST_ALARMS + 2):
        clock[0] += 24 * SAME_ACCIDENT_SECONDS
        submit(target, 20, b"of day %d" % day)
        target.snap()
        remove(target)
        target.snap()
        assert len(concerns(target)) == min(day + 1, MOST_ALARMS)


# --- Rolled back ---


@pytest.mark.parametrize(
    "command",
    ["rsync -a backup/ spool", "tar c -C backup . | tar x -C spool", "cp -a backup/. spool"],
)
def test_a_backup_under_the_scheduler_is_noticed(target: Member, command: str) -> None:
    if not shutil.which(program := command.split(maxsplit=1)[0]):
        pytest.skip(f"needs {program}")
    submit(target, 3)
    date(target.spool / "job_state", -HOUR)
    shutil.copytree(target.spool, target.path / "backup")
    (target.spool / "job_state").write_bytes(b"more jobs")
    target.snap()
    before = files_of(target)
    subprocess.run(["sh", "-c", command], cwd=target.path, check=True)
    assert cause(target.snap()) is BreakCause.ROLLED_BACK
    assert concerns(target) == {"1.1": "alarm"}
    assert saved_files(target, "1.1") == before


def save_as_slurm(member: Member, content: bytes) -> None:
    now, old, new = (member.spool / f"job_state{end}" for end in ("", ".old", ".new"))
    new.write_bytes(content)
    old.unlink(missing_ok=True)
    old.hardlink_to(now)
    now.unlink()
    now.hardlink_to(new)
    new.unlink()


@pytest.mark.parametrize("ahead", [-HOUR, HOUR], ids=["as usual", "the clock was set back"])
def test_a_scheduler_that_renames_its_files_alarms_nobody(target: Member, ahead: int) -> None:
    """Each file becomes `job_state.old` a minute after it was written."""
    submit(target, 3)
    date(target.spool / "job_state", ahead)
    date(target.queue, ahead)
    target.snap()
    for turn in range(4):
        save_as_slurm(target, b"turn %d" % turn)
        target.queue.write_bytes(b"turn %d" % turn)
        assert cause(target.snap()) is None
        date(target.spool / "job_state", -60 + turn)
        target.snap()
    assert concerns(target) == {}


def test_a_version_that_was_only_received_is_not_rolled_back(
    source: Member, target: Member
) -> None:
    """The standby takes over on the version that it holds."""
    date(source.queue, -HOUR)
    follow(source, target)
    source.queue.write_bytes(b"newer")
    source.snap()
    send(source, target)
    (target.spool / "new").write_bytes(b"job")
    assert cause(target.store.snapshot(target.line_of(2))) is None


# --- Emptied by a power cut ---


def test_emptied_files_get_their_content_back(source: Member) -> None:
    """With mode and time. Other files stay as the cut has left them, and the version is saved."""
    nested = source.spool / "deep/er/file"
    nested.chmod(0o400)
    nested.parent.chmod(0o500)
    (source.spool / "changed").write_bytes(b"old")
    source.snap()
    held = files_of(source)
    (source.spool / "changed").write_bytes(b"new")
    (source.spool / "never copied").touch()
    wanted = files_of(source)
    for path in (nested, source.queue):
        os.truncate(path, 0)
    line = source.store.snapshot(source.line_of(2), gap=BreakCause.POWER_CUT)
    assert (cause(line), files_of(source)) == (BreakCause.POWER_CUT, wanted)
    assert concerns(source) == {"1.1": "alarm"}
    assert saved_files(source, "1.1") == held


def test_a_refill_that_leaves_no_difference_is_no_break(source: Member) -> None:
    source.snap()
    os.truncate(source.queue, 0)
    assert source.store.snapshot(source.line_of(2), gap=BreakCause.POWER_CUT) is None
    assert concerns(source) == {}


def test_a_file_is_refilled_whole_or_not_at_all(source: Member) -> None:
    source.queue.write_bytes(os.urandom(3 << 20))
    source.snap()
    os.truncate(source.path / ".job_queue.hadelect", 2 << 20)
    os.truncate(source.queue, 0)
    source.store.snapshot(source.line_of(2), gap=BreakCause.POWER_CUT)
    assert (source.queue.stat().st_size, source.queue.stat().st_mode & 0o7777) == (0, 0o640)


@pytest.mark.full
def test_a_standby_that_followed_half_a_deletion_saves_the_whole_queue(
    target: Member, tmp_path: Path
) -> None:
    """The first copy that it names is the whole one."""
    standby = Member(tmp_path / "standby")
    submit(target)
    before = files_of(target)
    for hashes in (range(0), range(5), range(5, 10)):
        remove(target, hashes)
        line = target.snap()
        send(target, standby)
        standby.store.install(line, None, cause(line) and before_break(cause(line)))
    assert [copy.name for copy in standby.store.saved_copies()] == ["1.1", "1.2"]
    assert saved_files(standby, "1.1") == before
    standby.store.close()
