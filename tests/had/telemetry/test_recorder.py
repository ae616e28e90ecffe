"""The flight recorder: real files, a real thread, the real core."""

import gzip
import os
import threading
from pathlib import Path

import pytest

from hadelect.core import member
from hadelect.core.events import Event, Tick
from hadelect.core.frozen import replace
from hadelect.core.record import Head, NewRules, RecordLine, Replay, Snapshot, Step
from hadelect.core.state import Decision, State
from hadelect.core.vocabulary import Millis, Rules
from hadelect.had.telemetry import recorder
from hadelect.had.telemetry.recorder import Block, Flight, Unreadable, files_in
from tests.had.telemetry.recorded_core import RULES, RecordedCore
from tests.support.waiting import wait_until


@pytest.fixture(autouse=True)
def _long_wait_at_close(monkeypatch: pytest.MonkeyPatch) -> None:
    """Give the writing thread time to finish on a busy machine."""
    monkeypatch.setattr(recorder, "LAST_SECONDS", 60)


def assert_replays(lines: list[RecordLine]) -> int:
    """Assert that every line leads to its recorded decision, and return the number of lines."""
    player = Replay()
    for line in lines:
        assert player.play(line).difference == ""
    return len(lines)


def test_a_replay_of_the_record_makes_the_same_decisions(tmp_path: Path) -> None:
    recorded = RecordedCore(tmp_path / "flight")
    recorded.run(40)
    assert recorded.state.leading is not None
    recorded.recorder.close()
    (path,) = files_in(recorded.directory)
    assert assert_replays(recorded.lines()) == 2 + 2 + 80
    assert gzip.decompress(path.read_bytes()).startswith(b'{"is":"Head","format":3')
    assert recorded.recorder.dropped == 0


def test_blocks_are_written_regularly_and_soon_after_a_change_of_role(tmp_path: Path) -> None:
    recorded = RecordedCore(tmp_path / "flight")
    recorded.run(3)  # These steps take 1.5 s. The member becomes the leader in the first.
    recorded.wait_for_lines(6)
    recorded.run(19)
    before = len(recorded.lines())
    recorded.run(2)
    recorded.wait_for_lines(before + 30)
    recorded.recorder.close()


def test_the_ring_is_bounded_and_each_file_can_be_replayed_alone(tmp_path: Path) -> None:
    recorded = RecordedCore(tmp_path / "flight", max_bytes=10_000)
    for _ in range(12):
        recorded.run(25)
        wait_until(recorded.recorder._ring._waiting.empty)
    recorded.recorder.close()
    paths = files_in(recorded.directory)
    assert sum(path.stat().st_size for path in paths) <= 11_000
    assert int(paths[0].name.split(".")[0]) > 1
    assert len(paths) > 3
    for path in paths:
        assert_replays([line for _, line in Flight(path).lines()])
    assert_replays(recorded.lines())


def test_many_restarts_leave_a_limited_number_of_files(tmp_path: Path) -> None:
    for _ in range(recorder.MOST_FILES + 2):
        RecordedCore(tmp_path / "flight").recorder.close()
    assert len(files_in(tmp_path / "flight")) == recorder.MOST_FILES


def test_after_failed_writes_the_next_file_begins_with_a_snapshot(tmp_path: Path) -> None:
    directory = tmp_path / "flight"
    directory.write_text("in the way")  # No directory can be made here.
    recorded = RecordedCore(directory)
    recorded.run(30)
    wait_until(lambda: recorded.recorder.dropped > 0)
    directory.unlink()
    recorded.run(30)
    recorded.recorder.close()
    lines = recorded.lines()
    assert isinstance(lines[1], Snapshot)
    assert_replays(lines)


def test_a_hung_disk_drops_blocks_and_the_record_then_begins_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(recorder, "WAITING", 1)
    recorded = RecordedCore(tmp_path / "flight")
    ring = recorded.recorder._ring
    pack, reached, disk = ring._compressed, threading.Event(), threading.Event()

    def hung(lines: list[RecordLine]) -> bytes:
        reached.set()
        disk.wait()
        return pack(lines)

    monkeypatch.setattr(ring, "_compressed", hung)
    recorded.run(22)
    assert reached.wait(60)
    recorded.run(200)  # One block is queued, and the later blocks are dropped.
    assert recorded.recorder.dropped > 0
    disk.set()

    def begins_anew() -> bool:
        recorded.run(22)  # This fills a block, which is dropped if the writer is still busy.
        return sum(isinstance(line, Head) for line in recorded.lines()) > 1

    wait_until(begins_anew)
    recorded.recorder.close()
    assert_replays(recorded.lines())


def test_close_writes_the_blocks_of_a_full_queue(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(recorder, "WAITING", 1)
    recorded = RecordedCore(tmp_path / "flight")
    ring = recorded.recorder._ring
    write, reached, disk = ring._write, threading.Event(), threading.Event()

    def slow(block: Block) -> None:
        reached.set()
        disk.wait()
        write(block)

    monkeypatch.setattr(ring, "_write", slow)
    recorded.recorder.hand_over()
    assert reached.wait(60)
    recorded.feed(Tick(Millis(100)), 100)
    recorded.recorder.hand_over()
    assert ring._waiting.full()
    assert recorded.recorder.dropped == 0
    closing = threading.Thread(target=ring.close)
    closing.start()
    disk.set()
    closing.join()
    assert not ring._thread.is_alive()
    assert assert_replays(recorded.lines()) == 2 + 2 + 1


def test_a_flight_record_can_be_read_from_a_pipe(tmp_path: Path) -> None:
    """The reader must not seek back after it has looked at the first bytes."""
    recorded = RecordedCore(tmp_path / "flight")
    recorded.run(4)
    recorded.recorder.close()
    (path,) = files_in(recorded.directory)
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    writing = threading.Thread(target=lambda: pipe.write_bytes(path.read_bytes()))
    writing.start()
    lines = [line for _, line in Flight(pipe).lines()]
    writing.join()
    assert lines == recorded.lines()


def test_reloaded_rules_are_recorded_once(tmp_path: Path) -> None:
    recorded = RecordedCore(tmp_path / "flight")
    recorded.run(5)
    recorded.rules = replace(RULES, lease_ms=Millis(9000))
    recorded.run(5)
    recorded.recorder.close()
    assert sum(isinstance(line, NewRules) for line in recorded.lines()) == 1
    assert_replays(recorded.lines())


def test_the_event_that_crashed_the_core_is_the_last_one(tmp_path: Path) -> None:
    class Broken:
        @staticmethod
        def step(rules: Rules, state: State, event: Event, now: Millis) -> Decision:
            if now > 1000:
                raise ZeroDivisionError
            return member.step(rules, state, event, now)

    recorded = RecordedCore(tmp_path / "flight", core=Broken)
    with pytest.raises(ZeroDivisionError):
        recorded.run(5)
    recorded.recorder.close()
    last = recorded.lines()[-1]
    assert isinstance(last, Step)
    assert (last.digest, last.now) == (None, 1500)


def ends_at_block_boundary(packed: bytes) -> bool:
    """Each block is compressed separately, so a cut between two blocks leaves a valid file."""
    try:
        gzip.decompress(packed)
    except EOFError:
        return False
    return True


def test_a_file_that_is_cut_anywhere_is_read_up_to_the_cut(tmp_path: Path) -> None:
    recorded = RecordedCore(tmp_path / "flight")
    recorded.run(30)
    recorded.recorder.close()
    (path,) = files_in(recorded.directory)
    whole = path.read_bytes()
    for length in range(0, len(whole), 97):
        path.write_bytes(whole[:length])
        flight = Flight(path)
        assert_replays([line for _, line in flight.lines()])
        assert flight.torn or ends_at_block_boundary(whole[:length])
    path.write_bytes(whole + b"\x1f\x8bjunk")
    damaged = Flight(path)
    assert assert_replays([line for _, line in damaged.lines()]) > 50
    assert "damaged" in damaged.torn


def test_an_invalid_line_is_reported_with_its_file_and_number(tmp_path: Path) -> None:
    path = tmp_path / "x.jsonl"
    path.write_text('{"is":"Head","format":2,"software":"","wall":"","now":1}\n{"is":"Nonsense"}\n')
    with pytest.raises(Unreadable, match=r"x.jsonl, line 2: Invalid value 'Nonsense'"):
        list(Flight(path).lines())
    path.write_text('{"is":"Head","format":2,"software":"","wall":"","now":1}\n{"is"')
    flight = Flight(path)
    assert len(list(flight.lines())) == 1
    assert flight.torn == "line 2 has no end"
