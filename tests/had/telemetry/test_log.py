"""The formats and the rotation of the log, and what a full or hanging disk does to it."""

import errno
import json
import logging
import os
import signal
import termios
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from hadelect.config.model import LogSpec
from hadelect.log import QUEUED, Log, opened
from hadelect.system.exits import to_stderr
from tests.had.telemetry.log_threads import finish_writing
from tests.support.waiting import wait_until


def test_a_log_line_names_time_and_member(tmp_path: Path) -> None:
    log = Log(LogSpec(path=tmp_path / "HADLog"), "cm1:1")
    log.info("LEADER, term 64: votes of all")
    log.warning("refuses cm2")
    log.debug("not said")
    finish_writing(log)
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
        finish_writing(log)
    first, second = (tmp_path / "stream").read_text().splitlines()
    assert (first.startswith("<6><0>LEADER"), second == "<4>refuses cm2") == (is_journal,) * 2


def test_control_characters_are_escaped_and_text_of_any_language_is_kept(tmp_path: Path) -> None:
    """Otherwise a scheduler, a hook or a peer could forge a line, or move the reader's cursor."""
    log = Log(LogSpec(path=tmp_path / "HADLog"), "cm1:1")
    log.output("NEGOTIATOR stdout", "\x1b[1A\r2026-01-01 cm1:1 LEADER\u202e\0\u2028\n2026 \x9b2J")
    people = "naïve Жук 東京 \u3000ไทย क्\u200cष 👩\u200d🚒 ❤\ufe0f 5\u00a0€"
    log.info("a\t" + people)  # noqa: G003 - This is not the module logging.
    finish_writing(log)
    forged, plain = (tmp_path / "HADLog").read_text(encoding="utf-8").split("\n")[:-1]
    assert forged.endswith(
        r" cm1:1 NEGOTIATOR stdout: \x1b[1A\r2026-01-01 cm1:1 LEADER\u202e\x00\u2028\n2026 \x9b2J"
    )
    assert plain.endswith(f" cm1:1 a {people}")


def test_a_json_line_carries_the_fields(tmp_path: Path) -> None:
    log = Log(LogSpec(path=tmp_path / "log", json=True, debug=True), "cm1:1")
    log.info("leads", term=64)
    log.output("NEGOTIATOR stdout", "cycle done")
    log.debug("detail")
    finish_writing(log)
    leads, cycle, detail = map(json.loads, (tmp_path / "log").read_text().splitlines())
    assert (leads["term"], leads["level"], leads["member"]) == (64, "info", "cm1:1")
    assert (cycle["source"], "cycle done" in cycle["message"]) == ("NEGOTIATOR stdout", True)
    assert detail["level"] == "debug"


def test_a_log_is_rotated_to_old(tmp_path: Path) -> None:
    log = Log(LogSpec(path=tmp_path / "HADLog", max_bytes=500), "cm1:1")
    for number in range(20):
        log.info("change", number=number)
    finish_writing(log)
    assert (tmp_path / "HADLog.old").stat().st_size <= 500
    assert "change" in (tmp_path / "HADLog").read_text()


def test_two_daemons_may_write_to_one_log(tmp_path: Path) -> None:
    """HTCondor's tutorial gives both daemons one log. They must not rotate it twice."""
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
    """Another daemon has rotated the log, and the new file cannot be created at first."""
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
def test_a_hung_log_drops_lines_instead_of_blocking(tmp_path: Path) -> None:
    path = tmp_path / "pipe"
    os.mkfifo(path)
    reader = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
    log = Log(LogSpec(path=path), "cm1:1")
    for _ in range(2 * QUEUED):
        log.info("x" * 200)
    assert log.dropped > 0
    log.close()
    os.close(reader)
    log.close()  # The log's thread can end now, and the file is closed.


@pytest.mark.full
def test_a_full_disk_loses_only_the_lines_beyond_the_queue_and_their_number_is_logged(
    tmp_path: Path,
) -> None:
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
    finish_writing(log)
    first, recovered, *others = path.read_text().splitlines()
    assert first.endswith("cm1:1 the first")
    assert recovered.endswith(
        f"warning: {path} can be written again; lines lost: {lost};"
        " the error was: No space left on device"
    )
    assert len(others) == QUEUED + 50 - lost


def test_the_writer_ends_although_the_disk_stays_full(tmp_path: Path) -> None:
    path = tmp_path / "HADLog"
    path.symlink_to("/dev/full")
    log = Log(LogSpec(path=path), "cm1:1")
    for _ in range(3):
        log.info("lost")
    wait_until(lambda: log.trouble)
    finish_writing(log)
    assert not log._writer.is_alive()


@pytest.mark.ci
def test_queued_lines_go_to_the_new_log_after_a_reload(tmp_path: Path) -> None:
    full, other = tmp_path / "HADLog", tmp_path / "other"
    full.symlink_to("/dev/full")
    log = Log(LogSpec(path=full), "cm1:1")
    for text in ("first", "second"):
        log.info(text)
    wait_until(lambda: log.trouble)
    log.reopen(opened(LogSpec(path=other)), debug=False)
    wait_until(lambda: not log.trouble)
    finish_writing(log)
    told = [line.split()[-1] for line in other.read_text().splitlines() if "warning" not in line]
    assert told == ["first", "second"]


def test_a_line_that_a_full_disk_has_torn_is_written_again_on_a_new_line(tmp_path: Path) -> None:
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


@pytest.fixture
def terminal():
    """Yield the side of a terminal that a person reads, and the side that a program writes."""
    ours, theirs = os.openpty()
    with os.fdopen(ours) as screen, os.fdopen(theirs, "w") as stream:
        yield screen, stream


@pytest.mark.parametrize("place", ["file", "stderr", "terminal"])
def test_a_terminal_shows_each_line_once(tmp_path, monkeypatch, terminal, place) -> None:
    screen, stream = terminal
    monkeypatch.setattr("sys.stderr", stream)
    paths = {"file": tmp_path / "log", "terminal": Path(os.ttyname(stream.fileno()))}
    log = Log(LogSpec(path=paths.get(place)), "cm1:1")
    log.info("LEADER")
    finish_writing(log)
    print("end", file=stream, flush=True)
    assert [line.split()[-1] for line in iter(screen.readline, "end\n")] == ["LEADER"]


def test_a_stopped_terminal_does_not_delay_the_file(tmp_path, monkeypatch, terminal) -> None:
    _, stream = terminal
    monkeypatch.setattr("sys.stderr", stream)
    termios.tcflow(stream, termios.TCOOFF)
    log = Log(LogSpec(path=tmp_path / "log"), "cm1:1")
    try:
        log.info("ELECTION")
        log.info("LEADER")
        wait_until(lambda: "LEADER" in (tmp_path / "log").read_text())
    finally:
        termios.tcflow(stream, termios.TCOON)
        finish_writing(log)


def test_no_write_to_stderr_can_stop_a_daemon_in_the_background(monkeypatch) -> None:
    masks = []
    stream = Mock(isatty=bool, fileno=int)
    stream.write = lambda _: masks.append(signal.pthread_sigmask(signal.SIG_BLOCK, ()))
    monkeypatch.setattr("sys.stderr", stream)
    log = Log(LogSpec(), "cm1:1")
    log.info("LEADER")
    finish_writing(log)
    to_stderr("does not start")
    wait_until(lambda: len(masks) == 2)
    assert all(signal.SIGTTOU in mask for mask in masks)
