"""Reading a history that is damaged, rotated or long."""

import json
from collections.abc import Callable
from pathlib import Path
from unittest.mock import Mock

import pytest

from hadelect.had.control.control_service import HISTORIES, OF_ONE_ADDRESS, ControlService
from hadelect.pb.control_pb2 import HistoryRequest
from hadelect.reports.history.history_file import History, HistoryBusy, HistoryReader, excerpt


def entry(number: int) -> dict[str, object]:
    return {
        "time": f"2026-01-01T10:{number:02}:00.000Z",
        "member": "cm1:1",
        "term": number,
        "role": "PASSIVE",
        "was": None,
        "because": "x",
    }


def terms(lines: tuple[str, ...]) -> list[int]:
    return [json.loads(line)["term"] for line in lines]


def test_a_line_that_a_dead_daemon_has_half_written_damages_no_later_line(tmp_path: Path) -> None:
    path = tmp_path / "history"
    path.write_text(json.dumps(entry(1)) + "\n" + '{"time": "2026')
    history = History(path, 4_000_000)
    history.append(entry(2))
    history._writer.stop_within(60)
    found = excerpt(path)
    assert (terms(found.lines), found.damaged, found.half_written) == ([1, 2], 1, False)


def test_rotation_limits_both_files_and_a_reader_gets_all_their_lines(tmp_path: Path) -> None:
    path = tmp_path / "history"
    history = History(path, 1000)
    for number in range(20):
        history.append(entry(number))
    history._writer.stop_within(60)
    sizes = [path.stat().st_size, path.with_name("history.old").stat().st_size]
    assert all(0 < size <= 1000 for size in sizes)
    seen, cursor = [], ""
    while True:
        found = excerpt(path, cursor, limit=200)
        seen += terms(found.lines)
        cursor = found.cursor
        if not found.more:
            break
    assert seen == list(range(seen[0], 20))
    assert len(seen) > 10


def test_since_skips_no_line_that_is_wanted(tmp_path: Path) -> None:
    """The time `since` lies in the middle of history.old, which takes several reads."""
    path = tmp_path / "history"
    old = "".join(json.dumps(entry(number)) + "\n" for number in range(20))
    path.with_name("history.old").write_text(old)
    path.write_text(json.dumps(entry(20)) + "\n")
    seen, cursor, more = [], "", True
    while more:
        found = excerpt(path, cursor, since="2026-01-01T10:15", limit=300)
        seen += terms(found.lines)
        cursor, more = found.cursor, found.more
    assert seen == [15, 16, 17, 18, 19, 20]


def test_one_read_skips_only_a_part_of_a_long_history(tmp_path: Path) -> None:
    """Skipping a whole long history in one read could exceed the time limit of that read."""
    path = tmp_path / "history"
    old, new = (json.dumps(entry(number), separators=(",", ":")) + "\n" for number in (1, 20))
    path.write_text(old * (8_000_000 // len(old)) + new)
    first = excerpt(path, since="2026-01-01T10:15")
    assert (first.lines, first.more) == ((), True)
    rest = excerpt(path, first.cursor, since="2026-01-01T10:15")
    assert (terms(rest.lines), rest.more, rest.damaged) == ([20], False, 0)


def test_an_invalid_cursor_reads_from_the_beginning(tmp_path: Path) -> None:
    """The cursors are nonsense, belong to a removed file, or point behind the end of the file."""
    path = tmp_path / "history"
    path.write_text(json.dumps(entry(1)) + "\n")
    inode = path.stat().st_ino
    for cursor in ("nonsense", "1:2:3", "5:7", f"{inode}:9999"):
        assert terms(excerpt(path, cursor).lines) == [1]
    assert excerpt(tmp_path / "absent", "5:7").cursor == "5:7"


def test_an_overlong_line_is_skipped_as_damaged(tmp_path: Path) -> None:
    path = tmp_path / "history"
    path.write_bytes(b"x" * 1000 + b"\n" + json.dumps(entry(1)).encode() + b"\n")
    seen, damaged, cursor = [], 0, ""
    for _ in range(20):
        found = excerpt(path, cursor, limit=300)
        seen += terms(found.lines)
        damaged += found.damaged
        cursor = found.cursor
    assert seen == [1]
    assert damaged > 0


class Caller:
    """The gRPC context of a caller by TCP. Its answer is unread until the test calls `over`."""

    over: Callable[[object], None]

    def __init__(self, address: str) -> None:
        self._address = address

    def peer(self) -> str:
        return f"ipv4:{self._address}:1"

    def add_done_callback(self, over: Callable[[object], None]) -> None:
        self.over = over

    async def abort(self, _: object, why: str) -> None:
        raise HistoryBusy(why)


async def test_unread_answers_are_limited_for_each_address_and_in_total(tmp_path: Path) -> None:
    """An unread answer stays in the daemon's memory."""
    archive = HistoryReader(tmp_path / "history")
    service = ControlService(Mock(me="cm1:1"), Mock(), archive, Mock())
    addresses = [f"10.0.0.{number % (HISTORIES // OF_ONE_ADDRESS)}" for number in range(HISTORIES)]
    callers = [Caller(address) for address in addresses]
    for number, caller in enumerate(callers, start=1):
        await service.History(HistoryRequest(), caller)
        if number == HISTORIES - 1:
            with pytest.raises(HistoryBusy, match="too many"):
                await service.History(HistoryRequest(), Caller(addresses[0]))
    with pytest.raises(HistoryBusy, match="too many"):
        await service.History(HistoryRequest(), Caller("10.0.1.1"))
    callers[0].over(None)
    assert (await service.History(HistoryRequest(), Caller("10.0.1.1"))).member == "cm1:1"
    archive.close()
