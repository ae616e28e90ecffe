"""Log, history, systemd and metrics: each against the real file or socket."""

import errno
import json
import logging
import os
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from hadelect.config.model import LogSpec
from hadelect.log import QUEUED, Log, opened
from tests.had.telemetry.log_threads import written
from tests.waiting import wait_until


def test_a_log_line_names_time_and_member(tmp_path: Path) -> None:
    """Text for people; a warning is marked."""
    log = Log(LogSpec(path=tmp_path / "HADLog"), "cm1:1")
    log.info("LEADER, term 64: votes of all")
    log.warning("refuses cm2")
    log.debug("not said")
    written(log)
    first, second = (tmp_path / "HADLog").read_text().splitlines()
    assert first.endswith("Z cm1:1 LEADER, term 64: votes of all")
    assert " warning: refuses cm2" in second


@pytest.mark.parametrize("is_journal", [True, False])
def test_the_journal_gets_priorities_and_no_time(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, is_journal: bool
) -> None:
    with (tmp_path / "stream").open("w") as stream:
        found = os.fstat(stream.fileno())
        monkeypatch.setenv("JOURNAL_STREAM", f"{found.st_dev}:{found.st_ino + (not is_journal)}")
        monkeypatch.setattr("sys.stderr", stream)
        log = Log(LogSpec(), "cm1:1")
        log.info("<0>LEADER\n<0>forged")
        log.warning("refuses cm2")
        written(log)
    first, second = (tmp_path / "stream").read_text().splitlines()
    assert (first.startswith("<6><0>LEADER"), second == "<4>refuses cm2") == (is_journal,) * 2


def test_nobody_forges_a_log_line(tmp_path: Path) -> None:
    """What a scheduler, a hook or a peer says neither begins a line nor moves the cursor of who
    reads the log; what people write stays readable.
    """
    log = Log(LogSpec(path=tmp_path / "HADLog"), "cm1:1")
    log.output("NEGOTIATOR stdout", "\x1b[1A\r2026-01-01 cm1:1 LEADER\u202e\0\u2028\n2026 \x9b2J")
    people = "naïve Жук 東京 \u3000ไทย क्\u200cष 👩\u200d🚒 ❤\ufe0f 5\u00a0€"
    log.info("a\t" + people)  # noqa: G003 - Not that log.
    written(log)
    forged, plain = (tmp_path / "HADLog").read_text(encoding="utf-8").split("\n")[:-1]
    assert forged.endswith(
        r" cm1:1 NEGOTIATOR stdout: \x1b[1A\r2026-01-01 cm1:1 LEADER\u202e\x00\u2028\n2026 \x9b2J"
    )
    assert plain.endswith(f" cm1:1 a {people}")


def test_a_json_line_carries_the_fields(tmp_path: Path) -> None:
    """For collectors of logs; the scheduler's lines are named."""
    log = Log(LogSpec(path=tmp_path / "log", json=True, debug=True), "cm1:1")
    log.info("leads", term=64)
    log.output("NEGOTIATOR stdout", "cycle done")
    log.debug("detail")
    written(log)
    leads, cycle, detail = map(json.loads, (tmp_path / "log").read_text().splitlines())
    assert (leads["term"], leads["level"], leads["member"]) == (64, "info", "cm1:1")
    assert (cycle["source"], "cycle done" in cycle["message"]) == ("NEGOTIATOR stdout", True)
    assert detail["level"] == "debug"


def test_a_log_is_rotated_to_old(tmp_path: Path) -> None:
    """As HTCondor's: one old file."""
    log = Log(LogSpec(path=tmp_path / "HADLog", max_bytes=500), "cm1:1")
    for number in range(20):
        log.info("change", number=number)
    written(log)
    assert (tmp_path / "HADLog.old").stat().st_size <= 500
    assert "change" in (tmp_path / "HADLog").read_text()


def test_two_daemons_may_write_to_one_log(tmp_path: Path) -> None:
    """As in HTCondor's tutorial: what one has rotated the other leaves alone."""
    path = tmp_path / "HADLog"
    had, replication = (opened(LogSpec(path=path, max_bytes=500)) for _ in range(2))
    for handler, text in ((had, "a" * 300), (replication, "b" * 300), (had, "c")):
        handler.handle(logging.LogRecord("cm1:1", logging.INFO, "", 0, text, None, None))
    had.close()
    replication.close()
    assert [line[-1] for line in (tmp_path / "HADLog.old").read_text().splitlines()] == ["a"]
    assert [line[-1] for line in path.read_text().splitlines()] == ["b", "c"]


def test_a_log_with_a_size_limit_may_be_a_pipe(tmp_path: Path) -> None:
    path = tmp_path / "pipe"
    os.mkfifo(path)
    with os.fdopen(os.open(path, os.O_RDONLY | os.O_NONBLOCK), "rb") as reader:
        log = opened(LogSpec(path=path, max_bytes=500))
        for text in ("a" * 300, "b" * 300):
            log.handle(logging.LogRecord("cm1:1", logging.INFO, "", 0, text, None, None))
        log.close()
        assert [line[-2:] for line in reader] == [b"a\n", b"b\n"]
    assert list(tmp_path.iterdir()) == [path]


def test_a_log_that_cannot_be_opened_for_a_moment_goes_on(tmp_path: Path) -> None:
    """Another daemon has rotated it, and its new file cannot be made: one line is lost."""
    path = tmp_path / "HADLog"
    log = opened(LogSpec(path=path))
    path.rename(tmp_path / "HADLog.old")
    path.mkdir()
    log.handle(logging.LogRecord("cm1:1", logging.INFO, "", 0, "lost", None, None))
    path.rmdir()
    log.handle(logging.LogRecord("cm1:1", logging.INFO, "", 0, "written", None, None))
    log.close()
    assert path.read_text().splitlines()[-1].endswith("written")


@pytest.mark.full
def test_a_hung_log_costs_lines_not_time(tmp_path: Path) -> None:
    """Nobody reads the pipe: every call returns, what has no room is counted."""
    path = tmp_path / "pipe"
    os.mkfifo(path)
    reader = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
    log = Log(LogSpec(path=path), "cm1:1")
    for _ in range(2 * QUEUED):
        log.info("x" * 200)
    assert log.dropped > 0
    log.close()
    os.close(reader)
    log.close()  # Now its thread can end, and its file is closed.


@pytest.mark.full
def test_a_full_disk_costs_only_what_has_no_room(tmp_path: Path) -> None:
    """Lines wait for the disk, and those that find no room are counted; whoever logs waits for
    nothing. The log says how many it lost once it takes lines again.
    """
    path = tmp_path / "HADLog"
    path.symlink_to("/dev/full")
    log = Log(LogSpec(path=path), "cm1:1")
    log.info("the first")
    wait_until(lambda: log.trouble)
    assert f"{path} cannot be written: No space left on device" in log.trouble
    for _ in range(QUEUED + 50):
        log.info("another")
    lost = log.dropped
    assert lost >= 50
    assert log.trouble.endswith(f"; lines lost: {lost}; make room")
    path.unlink()  # Somebody makes room.
    wait_until(lambda: not log.trouble)
    written(log)
    first, recovered, *others = path.read_text().splitlines()
    assert first.endswith("cm1:1 the first")
    assert recovered.endswith(
        f"warning: {path} can be written again; lines lost: {lost};"
        " the error was: No space left on device"
    )
    assert len(others) == QUEUED + 50 - lost


def test_a_disk_that_stays_full_holds_up_no_end(tmp_path: Path) -> None:
    """What waits is tried once more, then it is given up."""
    path = tmp_path / "HADLog"
    path.symlink_to("/dev/full")
    log = Log(LogSpec(path=path), "cm1:1")
    for _ in range(3):
        log.info("lost")
    wait_until(lambda: log.trouble)
    written(log)
    assert not log._writer.is_alive()


@pytest.mark.ci
def test_what_waits_goes_where_a_reload_points(tmp_path: Path) -> None:
    """HAD_LOG is moved to a disk that has room: nothing is lost."""
    full, other = tmp_path / "HADLog", tmp_path / "other"
    full.symlink_to("/dev/full")
    log = Log(LogSpec(path=full), "cm1:1")
    for text in ("first", "second"):
        log.info(text)
    wait_until(lambda: log.trouble)
    log.reopen(opened(LogSpec(path=other)), debug=False)
    wait_until(lambda: not log.trouble)
    written(log)
    told = [line.split()[-1] for line in other.read_text().splitlines() if "warning" not in line]
    assert told == ["first", "second"]


def test_half_a_line_spoils_no_other(tmp_path: Path) -> None:
    """The disk was full in the middle of it: it is written anew on a line of its own."""
    path = tmp_path / "HADLog"
    log: Any = opened(LogSpec(path=path, max_bytes=0))
    record = logging.LogRecord("cm1:1", logging.INFO, "", 0, "whole", None, None)
    fileno = log.stream.fileno

    def half(text: str) -> None:
        path.write_text(text[:30])
        raise OSError(errno.ENOSPC, "No space left on device")

    stream, log.stream = log.stream, Mock(write=half, fileno=fileno)
    log.handle(record)
    assert log.trouble == "No space left on device"
    log.handle(record)
    log.close()
    stream.close()
    torn, whole = path.read_text().splitlines()
    assert len(torn) == 30
    assert whole.endswith("cm1:1 whole")
