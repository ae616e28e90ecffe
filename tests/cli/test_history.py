"""`history` reads the local file, another member, or the whole pool."""

import json
import os
import re
import subprocess
import threading
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from queue import Empty, Queue

import pytest

from hadelect.cli.options import parse_time
from hadelect.reports.history.history_file import excerpt
from hadelect.system.clock import stamp
from tests.cli.conftest import Terminal
from tests.cli.history_lines import VOTES, history_file, history_line
from tests.cli.stand_in_members import StandInPool, healthy_status
from tests.support import needs
from tests.support.processes import command_line, our_environment, run_captured

NOW = datetime(2026, 11, 25, 17, 30, tzinfo=UTC)


def test_without_a_daemon_each_change_is_printed_from_the_file(
    pool: StandInPool, hadelect: Terminal
) -> None:
    why = "drained by an operator: disk"
    drained = history_line(
        "10:00:01", was=None, role="PASSIVE", cause=None, operator="alice", because=why
    )
    history_file(pool).write_text(history_line("10:00:00") + drained)
    answer = hadelect("history")
    assert (answer.code, answer.err) == (0, "")
    assert answer.out.splitlines() == [
        f"2026-01-01T10:00:00.000Z  cm1:1  LEADER (was ELECTION), term 64: {VOTES} [cause notice]",
        f"2026-01-01T10:00:01.000Z  cm1:1  PASSIVE, term 64: {why} [by alice]",
    ]


def test_json_is_what_was_written(pool: StandInPool, hadelect: Terminal) -> None:
    history_file(pool).write_text(history_line("10:00:00"))
    assert json.loads(hadelect("history", "--format", "json").out) == json.loads(
        history_line("10:00:00")
    )


def test_since_is_included_and_until_is_not(pool: StandInPool, hadelect: Terminal) -> None:
    history_file(pool).write_text("".join(history_line(f"10:00:0{second}") for second in range(5)))
    bounds = ("--since", "2026-01-01T10:00:01", "--until", "2026-01-01T10:00:03Z")
    answer = hadelect("history", *bounds)
    assert [line[17:19] for line in answer.out.splitlines()] == ["01", "02"]
    assert "is not a time; write 10m (ago)" in hadelect("history", "--since", "yesterday").err


@pytest.mark.parametrize(
    ("text", "means"),
    [
        ("10m", "2026-11-25T17:20:00.000Z"),
        ("1.5h", "2026-11-25T16:00:00.000Z"),
        ("1h30m", "2026-11-25T16:00:00.000Z"),
        ("1h30", None),
        ("2d", "2026-11-23T17:30:00.000Z"),
        ("2026-01-31", "2026-01-31T00:00:00.000Z"),
        ("2026-01-31Z", "2026-01-31T00:00:00.000Z"),
        ("2026-01-31 17:05", "2026-01-31T17:05:00.000Z"),
        ("2026-01-31T17:05:06.789Z", "2026-01-31T17:05:06.789Z"),
        ("2026-01-31T17:05:06+01:00", "2026-01-31T16:05:06.000Z"),
        ("17:05", "2026-11-25T17:05:00.000Z"),
        ("17", None),
        ("soon", None),
    ],
)
def test_relative_and_absolute_times_are_parsed_as_utc(text: str, means: str | None) -> None:
    found = parse_time(text, NOW)
    assert (stamp(found) if found else None) == means


def test_one_request_skips_all_old_lines_even_if_the_clock_was_set_back(pool: StandInPool) -> None:
    days = ["09:00:00"] * 1000 + ["10:00:01", "09:00:01", "10:00:02"]
    history_file(pool).write_text("".join(history_line(time).replace('": ', '":') for time in days))
    found = excerpt(history_file(pool), since="2026-01-01T10:00:00.000Z", limit=2000)
    assert [json.loads(line)["time"][11:19] for line in found.lines] == ["10:00:01", "10:00:02"]
    assert not found.more


def test_a_damaged_line_is_skipped_with_a_warning(pool: StandInPool, hadelect: Terminal) -> None:
    junk = b'{"time": \n\xff\xfe\n[1]\n' + history_line("10:00:01", role="KING").encode()
    whole = history_line("10:00:00").encode() + junk + history_line("10:00:02").encode()
    history_file(pool).write_bytes(whole + b'{"time": "2026-01')
    answer = hadelect("history")
    assert answer.code == 0
    assert [line[17:19] for line in answer.out.splitlines()] == ["00", "02"]
    assert "4 damaged lines skipped" in answer.err
    assert "the last line is half-written" in answer.err


def test_the_rotated_file_is_read_first(pool: StandInPool, hadelect: Terminal) -> None:
    history_file(pool).with_name("history.old").write_text(history_line("10:00:00"))
    history_file(pool).write_text(history_line("10:00:01"))
    assert [line[17:19] for line in hadelect("history").out.splitlines()] == ["00", "01"]


def test_another_members_history_is_read_over_its_port_and_exits_3_if_it_is_down(
    pool: StandInPool, hadelect: Terminal, tmp_path: Path
) -> None:
    there = tmp_path / "there"
    there.write_text("".join(history_line(f"10:00:{second:02}") for second in range(20)))
    pool.start_remote(0, healthy_status(pool.names, pool.names[0])).history_file = there
    answer = hadelect("history", "--member", pool.names[0])
    assert (answer.code, answer.err) == (0, "")
    assert len(answer.out.splitlines()) == 20
    answer = hadelect("history", "--member", pool.names[1])
    assert answer.code == 3
    assert "nothing runs there" in answer.err


def test_the_pools_histories_are_merged_by_time_and_bad_clocks_and_silent_members_are_named(
    pool: StandInPool, hadelect: Terminal, tmp_path: Path
) -> None:
    for number, seconds in ((0, (0, 2)), (1, (1, 3))):
        file = tmp_path / f"past{number}"
        file.write_text("".join(history_line(f"10:00:0{s}", pool.names[number]) for s in seconds))
        member = pool.start_remote(number, healthy_status(pool.names, pool.names[number]))
        member.history_file, member.clock_ahead = file, 90.0 * number
    answer = hadelect("history", "--pool")
    assert answer.code == 0
    told = [(line[17:19], line.split()[1]) for line in answer.out.splitlines()]
    one, two, three = pool.names
    assert told == [("00", one), ("01", two), ("02", one), ("03", two)]
    assert "sorted by each member's own clock" in answer.err
    ahead = re.search(rf"{two}: its wall clock is (.+) s ahead of this machine's", answer.err)
    assert ahead
    assert 60 < float(ahead[1]) < 120  # A slow answer makes the measurement inexact.
    assert f"{three}: its history cannot be read" in answer.err
    assert hadelect("history", "--pool", "--member", one).code == 2


def test_a_missing_state_directory_exits_3_and_an_empty_one_prints_nothing(
    pool: StandInPool, hadelect: Terminal
) -> None:
    answer = hadelect("history", "--set", "HAD_STATE_DIR=/nowhere/at/all")
    assert answer.code == 3
    assert "name one with --member" in answer.err
    answer = hadelect("history")
    assert (answer.code, answer.out) == (0, "")


@contextmanager
def following(pool: StandInPool, *options: str) -> Iterator[Queue[str]]:
    """`history --follow` in a process of its own; yields its lines as they come."""
    lines: Queue[str] = Queue()
    with subprocess.Popen(
        command_line("history", "--follow", "--config", pool.config, *options),
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        env=our_environment(PYTHONUNBUFFERED="1"),
    ) as process:
        assert process.stdout is not None
        stdout = process.stdout
        reader = threading.Thread(target=lambda: deque(map(lines.put, stdout), maxlen=0))
        reader.start()
        yield lines
        process.terminate()
        reader.join()


@pytest.mark.full
def test_follow_prints_each_line_once_across_a_half_line_and_a_rotation(pool: StandInPool) -> None:
    file = history_file(pool)
    file.write_text(history_line("10:00:00"))
    with following(pool) as lines:
        assert lines.get(timeout=60)[17:19] == "00"
        half = history_line("10:00:01")
        with file.open("a") as writer:
            writer.write(half[:30])
            writer.flush()
            with pytest.raises(Empty):
                lines.get(timeout=1.2)
            writer.write(half[30:] + history_line("10:00:02"))
            writer.flush()
            assert [lines.get(timeout=60)[17:19] for _ in range(2)] == ["01", "02"]
            writer.write(history_line("10:00:03"))
        file.rename(file.with_name("history.old"))
        file.write_text(history_line("10:00:04"))
        assert [lines.get(timeout=60)[17:19] for _ in range(2)] == ["03", "04"]


@pytest.mark.full
def test_follow_continues_where_it_was_after_the_member_restarts(
    pool: StandInPool, tmp_path: Path
) -> None:
    there = tmp_path / "there"
    there.write_text(history_line("10:00:00"))
    first = pool.start_remote(0, healthy_status(pool.names, pool.names[0]))
    first.history_file = there
    with following(pool, "--member", pool.names[0]) as lines:
        assert lines.get(timeout=60)[17:19] == "00"
        pool.kill(first)
        assert "its history cannot be read" in lines.get(timeout=60)
        with there.open("a") as writer:
            writer.write(history_line("10:00:01"))
        second = pool.start_remote(0, healthy_status(pool.names, pool.names[0]))
        second.history_file = there
        assert "can be read again" in lines.get(timeout=60)
        assert lines.get(timeout=60)[17:19] == "01"


@pytest.mark.full
def test_a_user_who_may_not_read_the_file_asks_the_member(pool: StandInPool) -> None:
    file = history_file(pool)
    file.write_text(history_line("10:00:00"))
    file.chmod(0)
    command = []
    if os.access(file, os.R_OK):
        needs.program("setpriv").require()
        command = ["setpriv", "--bounding-set=-dac_override,-dac_read_search"]
    command += command_line("history", "--config", pool.config)
    answer = run_captured(command)
    assert answer.returncode == 3
    assert f"you may not read {file}, and no member runs here" in answer.stderr
    pool.start_local(healthy_status(pool.names, pool.names[1])).history_file = file
    answer = run_captured(command)
    assert (answer.returncode, answer.stdout[17:19]) == (0, "00")
