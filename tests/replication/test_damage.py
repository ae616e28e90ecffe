"""The store tells an accident from a scheduler's work, and repairs what a power cut has emptied."""

import os
import shutil
import subprocess
import time
from pathlib import Path

import pytest

from hadelect.core.replication import accidents, room
from hadelect.core.replication.saving import before_break
from hadelect.core.replication.versions import BreakCause, Lineage
from tests.replication.stores import (
    Member,
    concerns,
    files_of,
    saved_files,
    send,
    snap_and_replicate,
)
from tests.support import needs

HOUR = 3600


def break_cause(lineage: Lineage | None) -> BreakCause | None:
    """Return the cause if this very version is a break in the lineage, and otherwise None."""
    assert lineage is not None
    last = lineage.last_break
    return last.cause if last and last.place == lineage.version.place else None


def submit(member: Member, jobs: int = 200, script: bytes = b"script") -> None:
    """Write the files of jobs in Slurm's layout."""
    member.queue.write_bytes(b"queue")
    for job in range(jobs):
        directory = member.spool / f"hash.{job % 10}" / f"job.{job}"
        directory.mkdir(parents=True)
        (directory / "script").write_bytes(script)
    (member.spool / "job_state").write_bytes(b"%d jobs" % jobs)


def remove(member: Member, hashes: range = range(10)) -> None:
    for number in hashes:
        shutil.rmtree(member.spool / f"hash.{number}")


def shift_mtime(path: Path, seconds: float) -> None:
    """Set the file's time to `seconds` from now."""
    os.utime(path, (time.time() + seconds,) * 2)


# --- Deleted ---


@pytest.mark.full
@pytest.mark.parametrize("at_once", [10, 5, 1])
def test_a_deleted_queue_is_saved_whole(target: Member, at_once: int) -> None:
    """The deletion makes one break, however many snapshots are taken during it."""
    submit(target)
    target.snap()
    before, causes = files_of(target), []
    for first in range(0, 10, at_once):
        remove(target, range(first, first + at_once))
        causes.append(break_cause(target.snap()))
    assert list(filter(None, causes)) == [BreakCause.VANISHED]
    assert concerns(target)["1.1"] == "alarm"
    assert saved_files(target, "1.1") == before


def test_a_snapshot_that_comes_late_still_sees_the_deletion(
    target: Member, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A snapshot can be late because earlier attempts had no room for the saved copy."""
    submit(target, 40)
    target.snap()
    remove(target, range(7))
    assert break_cause(target.snap()) is None
    remove(target, range(7, 9))
    later = time.time() + 60
    monkeypatch.setattr(time, "time", lambda: later)
    assert break_cause(target.snap()) is BreakCause.VANISHED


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
        causes.append(break_cause(target.snap()))
    assert list(filter(None, causes)) == [BreakCause.VANISHED]
    assert concerns(target)["1.1"] == "alarm"
    assert saved_files(target, "1.1") == before


@pytest.mark.ci
def test_new_empty_files_and_one_that_is_emptied_again_and_again_alarm_nobody(
    target: Member,
) -> None:
    submit(target, 3)
    for number in range(20):
        (target.spool / f"flag.{number}").touch()
        (target.spool / "journal").write_bytes(b"entry" * (number % 2))
        assert break_cause(target.snap()) is None


def test_a_queue_that_drains_is_saved_once_without_an_alarm(target: Member) -> None:
    """The store cannot tell a draining queue from `rm -rf hash.*/*`."""
    submit(target, 50)
    target.snap()
    before = files_of(target)
    for job in list(target.spool.glob("hash.*/job.*")):
        shutil.rmtree(job)
    assert break_cause(target.snap()) is None
    target.queue.write_bytes(b"goes on")
    assert break_cause(target.snap()) is None
    assert concerns(target) == {"precaution-1.1": "kept"}
    assert saved_files(target, "precaution-1.1") == before


def delete_a_new_queue(member: Member, turn: int) -> tuple[str, object]:
    """Return the name of the version before the deletion, and its files."""
    submit(member, 10, b"of turn %d" % turn)
    lineage, before = member.snap(), files_of(member)
    remove(member)
    assert break_cause(member.snap()) is BreakCause.VANISHED
    return str(lineage.version), before


@pytest.mark.full
def test_each_accident_is_saved_although_alarms_stand(target: Member) -> None:
    for turn in range(8):
        name, before = delete_a_new_queue(target, turn)
        assert saved_files(target, name) == before
    assert list(concerns(target).values()) == ["alarm"] * 8


@pytest.mark.full
def test_repeated_deletions_are_each_saved_in_bounded_room(target: Member, monkeypatch) -> None:
    """The first copies keep their alarms. Later ones have none, and the oldest are deleted."""
    monkeypatch.setattr(accidents, "HABIT", 2)
    monkeypatch.setattr(room, "PRECAUTIONS_BYTES", 3 * room.LEAST_BYTES)
    for turn in range(7):
        name, before = delete_a_new_queue(target, turn)
        assert saved_files(target, name if turn < 2 else f"precaution-{name}") == before
    assert list(concerns(target).values()) == ["alarm"] * 2 + ["kept"] * 3


@pytest.mark.parametrize("change", ["nothing", "a new job", "the copy is forgotten"])
def test_a_continued_deletion_needs_no_new_alarm_if_the_first_copy_has_all_files(
    target: Member, change: str
) -> None:
    submit(target, 12)
    target.snap()
    scripts = list(target.spool.glob("hash.*/job.*/script"))
    for script in scripts[:6]:
        script.write_bytes(b"")
    assert break_cause(target.snap()) is BreakCause.VANISHED
    if change == "a new job":
        scripts[-1].write_bytes(b"another script")
        target.snap()
    elif change == "the copy is forgotten":
        target.store.discard("1.1")()
    for script in scripts[6:]:
        script.write_bytes(b"")
    assert break_cause(target.snap()) is (None if change == "nothing" else BreakCause.VANISHED)


# --- Emptied and rotated ---


def append(path: Path, content: bytes) -> None:
    with path.open("ab") as file:
        file.write(content)


def keep_a_journal(member: Member) -> object:
    for turn in range(3):
        append(member.queue, b"entry %d\n" % turn * 50)
        member.snap()
    return files_of(member)


@pytest.mark.parametrize("then", ["it stays empty", "the scheduler appends"])
def test_an_emptied_journal_alarms(target: Member, then: str) -> None:
    """The first case needs a second file, because a wholly empty state gives no version."""
    if then == "it stays empty":
        target.spool.write_bytes(b"a small file")
    before = keep_a_journal(target)
    os.truncate(target.queue, 0)
    if then == "the scheduler appends":
        append(target.queue, b"entry 3\n")
    assert break_cause(target.snap()) is BreakCause.VANISHED
    assert concerns(target) == {"1.3": "alarm"}
    assert saved_files(target, "1.3") == before


@pytest.mark.parametrize("file", ["the only one", "a large one"])
def test_a_truncated_file_alarms_although_nobody_saw_it_grow(target: Member, file: str) -> None:
    """After each compaction, HTCondor's log is a new file that the store has not seen growing."""
    if file == "a large one":
        target.spool.write_bytes(b"a small file")
    target.queue.write_bytes(b"entry\n" * (50 if file == "the only one" else 200_000))
    target.snap()
    target.queue.write_bytes(b"entry\n")
    assert break_cause(target.snap()) is BreakCause.VANISHED
    assert concerns(target) == {"1.1": "alarm"}


def test_a_compacted_journal_is_saved_without_an_alarm(target: Member) -> None:
    before = keep_a_journal(target)
    (target.path / "compacted").write_bytes(b"the sum of all entries\n")
    (target.path / "compacted").replace(target.queue)
    assert break_cause(target.snap()) is None
    assert concerns(target) == {"precaution-1.3": "kept"}
    assert saved_files(target, "precaution-1.3") == before


@pytest.mark.parametrize(
    ("command", "alarms"),
    [
        ("echo one more line >>$f; mv $f $f.1; : >$f", False),
        ("mkdir -p old; cp $f old/$f-20300101; : >$f", False),
        ("gzip $f; : >$f", False),
        ("echo something else >$f.1; : >$f", True),
    ],
)
@pytest.mark.parametrize("logs", [1, 5])
def test_rotated_logs_alarm_nobody(target: Member, command: str, alarms: bool, logs: int) -> None:
    target.spool.mkdir()
    for number in range(logs):
        (target.spool / f"{number}.log").write_bytes(b"a line of log %d\n" % number)
    target.snap()
    before = files_of(target)
    subprocess.run(["sh", "-c", f"for f in *; do {command}; done"], cwd=target.spool, check=True)
    assert break_cause(target.snap()) is (BreakCause.VANISHED if alarms else None)
    target.queue.write_bytes(b"goes on")
    assert break_cause(target.snap()) is None
    name, concern = ("1.1", "alarm") if alarms else ("precaution-1.1", "kept")
    assert concerns(target) == {name: concern}
    assert saved_files(target, name) == before


# --- Rolled back ---


@pytest.mark.parametrize(
    "command",
    ["rsync -a backup/ spool", "tar c -C backup . | tar x -C spool", "cp -a backup/. spool"],
)
def test_a_backup_under_the_scheduler_is_noticed(target: Member, command: str) -> None:
    needs.program(command.split(maxsplit=1)[0]).require()
    submit(target, 3)
    shift_mtime(target.spool / "job_state", -HOUR)
    shutil.copytree(target.spool, target.path / "backup")
    (target.spool / "job_state").write_bytes(b"more jobs")
    target.snap()
    before = files_of(target)
    subprocess.run(["sh", "-c", command], cwd=target.path, check=True)
    assert break_cause(target.snap()) is BreakCause.ROLLED_BACK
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
    shift_mtime(target.spool / "job_state", ahead)
    shift_mtime(target.queue, ahead)
    target.snap()
    for turn in range(4):
        save_as_slurm(target, b"turn %d" % turn)
        target.queue.write_bytes(b"turn %d" % turn)
        assert break_cause(target.snap()) is None
        shift_mtime(target.spool / "job_state", -60 + turn)
        target.snap()
    assert concerns(target) == {}


def test_a_version_that_was_only_received_is_not_rolled_back(
    source: Member, target: Member
) -> None:
    """The standby takes over with its installed version, although it has received a newer one."""
    shift_mtime(source.queue, -HOUR)
    snap_and_replicate(source, target)
    source.queue.write_bytes(b"newer")
    source.snap()
    send(source, target)
    (target.spool / "new").write_bytes(b"job")
    assert break_cause(target.store.snapshot(target.lineage_of(2))) is None


# --- Emptied by a power cut ---


def test_emptied_files_get_their_content_back(source: Member) -> None:
    """Modes and times return, too. The other files stay as the power cut has left them."""
    nested = source.spool / "deep/er/file"
    nested.chmod(0o400)
    nested.parent.chmod(0o500)
    (source.spool / "changed").write_bytes(b"old")
    source.snap()
    held = files_of(source)
    (source.spool / "changed").write_bytes(b"new")
    (source.spool / "never copied").touch()
    wanted = files_of(source)
    nested.chmod(0o600)
    for path in (nested, source.queue):
        os.truncate(path, 0)
    nested.chmod(0o400)
    lineage = source.store.snapshot(source.lineage_of(2), gap=BreakCause.POWER_CUT)
    assert (break_cause(lineage), files_of(source)) == (BreakCause.POWER_CUT, wanted)
    assert concerns(source) == {"1.1": "alarm"}
    assert saved_files(source, "1.1") == held


def test_a_refill_that_leaves_no_difference_is_no_break(source: Member) -> None:
    source.snap()
    os.truncate(source.queue, 0)
    assert source.store.snapshot(source.lineage_of(2), gap=BreakCause.POWER_CUT) is None
    assert concerns(source) == {}


def test_a_file_is_refilled_whole_or_not_at_all(source: Member) -> None:
    source.queue.write_bytes(os.urandom(3 << 20))
    source.snap()
    os.truncate(source.path / ".job_queue.hadelect", 2 << 20)
    os.truncate(source.queue, 0)
    source.store.snapshot(source.lineage_of(2), gap=BreakCause.POWER_CUT)
    assert (source.queue.stat().st_size, source.queue.stat().st_mode & 0o7777) == (0, 0o640)


@pytest.mark.full
def test_a_standby_that_followed_half_a_deletion_saves_the_whole_queue(
    target: Member, tmp_path: Path
) -> None:
    standby = Member(tmp_path / "standby")
    submit(target)
    before = files_of(target)
    for hashes in (range(0), range(5), range(5, 10)):
        remove(target, hashes)
        lineage = target.snap()
        send(target, standby)
        standby.store.install(
            lineage, None, break_cause(lineage) and before_break(break_cause(lineage))
        )
    assert [copy.name for copy in standby.store.saved_copies()] == ["1.1", "1.2"]
    assert saved_files(standby, "1.1") == before
    standby.store.close()


@pytest.mark.parametrize(("seconds_later", "whole"), [(0, "1.1"), (60, "None")])
def test_a_deletion_that_empties_the_state_saves_the_version_before_it(
    target: Member, monkeypatch: pytest.MonkeyPatch, seconds_later: int, whole: str
) -> None:
    """A snapshot is taken during the deletion. Jobs deleted a minute earlier are not saved."""
    submit(target, 40)
    target.snap()
    before = files_of(target)
    remove(target, range(3))
    assert break_cause(target.snap()) is None
    shutil.rmtree(target.spool)
    later = time.time() + seconds_later
    monkeypatch.setattr(time, "time", lambda: later)
    assert str(target.store.after_deletion()) == whole
    assert concerns(target) == ({} if seconds_later else {"1.1": "alarm"})
    assert seconds_later or saved_files(target, "1.1") == before
