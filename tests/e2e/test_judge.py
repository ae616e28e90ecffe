"""The assertions of judge.py, on stand-in schedulers that run without HAD."""

import os
import pwd
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from hadelect.cli.demo.pool import processes_with
from tests.e2e.judge import Journal, assert_no_overlap, assert_terms_rise
from tests.e2e.lab import SCHEDULER, START_TIMEOUT
from tests.e2e.scheduler import MANNERS
from tests.support.waiting import wait_until

type Begin = Callable[[str, int], int]


@pytest.fixture
def journal(tmp_path: Path) -> Journal:
    return Journal(tmp_path / "journal")


@pytest.fixture
def begin(journal: Journal) -> Iterator[Begin]:
    """A function that starts a scheduler with a manner and a term, and returns its pid."""
    groups: list[subprocess.Popen[bytes]] = []

    def start(manner: str, term: int) -> int:
        groups.append(
            subprocess.Popen(
                [sys.executable, "-ISE", SCHEDULER, journal.path, manner],
                env={"HADELECT_TERM": str(term), "HADELECT_MEMBER": f"cm{term % 3}:1"},
            )
        )
        return groups[-1].pid

    yield start
    for pid in processes_with(journal.path):
        os.kill(pid, signal.SIGKILL)
    for process in groups:
        process.wait(5)


def wait_for_writers(journal: Journal, count: int) -> None:
    wait_until(
        lambda: len(journal.running()) == count, START_TIMEOUT, lambda: f"not {count} schedulers"
    )


def test_consecutive_schedulers_are_no_overlap(journal: Journal, begin: Begin) -> None:
    first = begin("plain", 1)
    wait_for_writers(journal, 1)
    os.kill(first, signal.SIGKILL)
    wait_for_writers(journal, 0)
    begin("plain", 2)
    wait_for_writers(journal, 1)
    assert_no_overlap(journal)
    assert_terms_rise(journal)
    assert [run.term for run in journal.runs()] == [1, 2]


def test_two_schedulers_at_once_are_an_overlap_even_with_the_same_term_and_member(
    journal: Journal, begin: Begin
) -> None:
    begin("plain", 1)
    wait_for_writers(journal, 1)
    begin("plain", 1)
    wait_for_writers(journal, 2)

    def objection() -> str:
        try:
            assert_no_overlap(journal)
        except AssertionError as error:
            return str(error)
        return ""  # The first scheduler has not written its next line yet.

    assert "two schedulers at once" in wait_until(
        objection, START_TIMEOUT, lambda: "no overlap is seen"
    )


def test_a_falling_term_fails_the_check(journal: Journal, begin: Begin) -> None:
    first = begin("plain", 5)
    wait_for_writers(journal, 1)
    os.kill(first, signal.SIGKILL)
    wait_for_writers(journal, 0)
    begin("plain", 2)
    wait_for_writers(journal, 1)
    with pytest.raises(AssertionError, match="a lower term"):
        assert_terms_rise(journal)
    with pytest.raises(AssertionError, match="a lower term"):
        assert_terms_rise(journal, "none")  # `begin` gives the terms 5 and 2 to the same member.


# These manners are tested only by the stories that use them.
ODD = {"fails", "fork_bomb", "huge", "keeps_jobs", "maps_a_file", "writes_to_a_disk"}


@pytest.mark.parametrize("manner", sorted(set(MANNERS) - ODD))
@pytest.mark.all_variants
def test_each_manner_writes_the_journal_and_behaves_as_its_name_says(
    journal: Journal, begin: Begin, manner: str
) -> None:
    first = begin(manner, 1)
    wait_for_writers(journal, 1)
    if manner == "changes_uid":
        assert Path(f"/proc/{first}").stat().st_uid == pwd.getpwnam("nobody").pw_uid
    if manner == "daemonises":
        wait_until(
            lambda: first not in processes_with(journal.path),
            START_TIMEOUT,
            lambda: "its first process stays",
        )
    else:
        os.kill(first, signal.SIGTERM)
    if manner in ("stubborn", "double_forks", "daemonises"):
        asked = time.monotonic_ns()
        wait_until(lambda: journal.newest().last > asked + 10**8, START_TIMEOUT, lambda: "all gone")
    else:
        wait_until(
            lambda: not processes_with(journal.path),
            START_TIMEOUT,
            lambda: "does not end when asked",
        )
