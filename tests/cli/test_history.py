"""`history`: of the file, of a member, of the pool; while it is written, rotated, damaged."""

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
from hadelect.history.history_file import excerpt
from hadelect.system.clock import stamp
from tests import needs
from tests.cli.conftest import Terminal
from tests.cli.history_lines import VOTES, history_file, history_line
from tests.cli.stand_in_members import StandInPool, healthy
from tests.processes import command_line, completed, our_environment

NOW = datetime(2026, 11, 25, 17, 30, tzinfo=UTC)


def test_one_line_a_change_without_a_daemon(pool: StandInPool, hadelect: Terminal) -> None:
    """Term, cause, operator and reason, in the words of the log, read from the file."""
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
    """JSON is one object a line, with every key."""
    history_file(pool).write_text(history_line("10:00:00"))
    assert json.loads(hadelect("history", "--format", "json").out) == json.loads(
        history_line("10:00:00")
    )


def test_since_and_until(pool: StandInPool, hadelect: Terminal) -> None:
    """--since is included, --until is not."""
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
def test_times(text: str, means: str | None) -> None:
    """Times as people write them, in UTC."""
    found = parse_time(text, NOW)
    assert (stamp(found) if found else None) == means


def test_old_lines_cost_no_request(pool: StandInPool) -> None:
    """And a line that follows a later one is found: the clock was set back."""
    days = ["09:00:00"] * 1000 + ["10:00:01", "09:00:01", "10:00:02"]
    history_file(pool).write_text("".join(history_line(time).replace('": ', '":') for time in days))
    found = excerpt(history_file(pool), since="2026-01-01T10:00:00.000Z", limit=2000)
    assert [json.loads(line)["time"][11:19] for line in found.lines] == ["10:00:01", "10:00:02"]
    assert not found.more


def test_a_damaged_line_is_skipped_with_a_warning(pool: StandInPool, hadelect: Terminal) -> None:
    """Invalid JSON, other objects, unknown roles and a half line at the end are skipped."""
    junk = b'{"time": \n\xff\xfe\n[1]\n' + history_line("10:00:01", role="KING").encode()
    whole = history_line("10:00:00").encode() + junk + history_line("10:00:02").encode()
    history_file(pool).write_bytes(whole + b'{"time": "2026-01')
    answer = hadelect("history")
    assert answer.code == 0
    assert [line[17:19] for line in answer.out.splitlines()] == ["00", "02"]
    assert "4 damaged lines skipped" in answer.err
    assert "the last line is half-written" in answer.err


def test_the_rotated_file_is_read_first(pool: StandInPool, hadelect: Terminal) -> None:
    """history.old comes before history."""
    history_file(pool).with_name("history.old").write_text(history_line("10:00:00"))
    history_file(pool).write_text(history_line("10:00:01"))
    assert [line[17:19] for line in hadelect("history").out.splitlines()] == ["00", "01"]


def test_of_another_member(pool: StandInPool, hadelect: Terminal, tmp_path: Path) -> None:
    """It is asked on its port, piece by piece; without an answer: exit 3."""
    there = tmp_path / "there"
    there.write_text("".join(history_line(f"10:00:{second:02}") for second in range(20)))
    pool.start_remote(0, healthy(pool.names, pool.names[0])).history_file = there
    answer = hadelect("history", "--member", pool.names[0])
    assert (answer.code, answer.err) == (0, "")
    assert len(answer.out.splitlines()) == 20
    answer = hadelect("history", "--member", pool.names[1])
    assert answer.code == 3
    assert "nothing runs there" in answer.err


def test_of_the_pool_merged_by_time(pool: StandInPool, hadelect: Terminal, tmp_path: Path) -> None:
    """Each line has its member; differing wall clocks and missing answers are reported."""
    for number, seconds in ((0, (0, 2)), (1, (1, 3))):
        file = tmp_path / f"past{number}"
        file.write_text("".join(history_line(f"10:00:0{s}", pool.names[number]) for s in seconds))
        member = pool.start_remote(number, healthy(pool.names, pool.names[number]))
        member.history_file, member.clock_ahead = file, 90.0 * number
    answer = hadelect("history", "--pool")
    assert answer.code == 0
    told = [(line[17:19], line.split()[1]) for line in answer.out.splitlines()]
    one, two, three = pool.names
    assert told == [("00", one), ("01", two), ("02", one), ("03", two)]
    assert "sorted by each member's own clock" in answer.err
    ahead = re.search(rf"{two}: its wall clock is (.+) s ahead of this machine's", answer.err)
    assert ahead
    assert 60 < float(ahead[1]) < 120  # The way of the answer counts: a busy machine adds to it.
    assert f"{three}: its history cannot be read" in answer.err
    assert hadelect("history", "--pool", "--member", one).code == 2


def test_no_history_here(pool: StandInPool, hadelect: Terminal) -> None:
    """Without a state directory: the remedy. Without any change yet: an empty answer."""
    answer = hadelect("history", "--set", "HAD_STATE_DIR=/nowhere/at/all")
    assert answer.code == 3
    assert "name one with --member" in answer.err
    answer = hadelect("history")
    assert (answer.code, answer.out) == (0, "")


@contextmanager
def following(pool: StandInPool, *options: str) -> Iterator["Queue[str]"]:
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
def test_follow_survives_rotation_and_restarts(pool: StandInPool) -> None:
    """New lines are shown once and in order, also after a half line, a rotation and a restart."""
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
def test_follow_of_a_member_that_restarts(pool: StandInPool, tmp_path: Path) -> None:
    """That a member is down is reported once; then its history continues where it was."""
    there = tmp_path / "there"
    there.write_text(history_line("10:00:00"))
    first = pool.start_remote(0, healthy(pool.names, pool.names[0]))
    first.history_file = there
    with following(pool, "--member", pool.names[0]) as lines:
        assert lines.get(timeout=60)[17:19] == "00"
        pool.kill(first)
        assert "its history cannot be read" in lines.get(timeout=60)
        with there.open("a") as writer:
            writer.write(history_line("10:00:01"))
        second = pool.start_remote(0, healthy(pool.names, pool.names[0]))
        second.history_file = there
        assert "can be read again" in lines.get(timeout=60)
        assert lines.get(timeout=60)[17:19] == "01"


@pytest.mark.full
def test_who_may_not_read_the_file_asks_the_member(pool: StandInPool) -> None:
    """A user who may not read the file asks the member; if that fails, both reasons are given."""
    file = history_file(pool)
    file.write_text(history_line("10:00:00"))
    file.chmod(0)
    command = []
    if os.access(file, os.R_OK):
        needs.program("setpriv").require()
        command = ["setpriv", "--bounding-set=-dac_override,-dac_read_search"]
    command += command_line("history", "--config", pool.config)
    answer = completed(command)
    assert answer.returncode == 3
    assert f"you may not read {file}, and no member runs here" in answer.stderr
    pool.start_local(healthy(pool.names, pool.names[1])).history_file = file
    answer = completed(command)
    assert (answer.returncode, answer.stdout[17:19]) == (0, "00")
