"""The toy scheduler, as a process."""

import os
import signal
import subprocess
import sys
import time
from pathlib import Path

from hadelect.cli.demo import toy_scheduler
from hadelect.cli.demo.journal import judge, lines_of
from tests.support.processes import run_captured
from tests.support.waiting import wait_until


def test_the_toy_scheduler_writes_its_term_pid_and_member_until_sigterm(tmp_path: Path) -> None:
    journal = tmp_path / "journal"
    scheduler = subprocess.Popen(
        [sys.executable, "-I", "-S", toy_scheduler.__file__, str(journal)],
        env=os.environ | {"HADELECT_TERM": "65", "HADELECT_MEMBER": "cm2:51450"},
    )
    wait_until(lambda: journal.exists() and journal.read_text().count("\n") >= 30)
    assert scheduler.poll() is None
    scheduler.send_signal(signal.SIGTERM)
    asked = time.monotonic_ns()
    assert scheduler.wait(30) == 0
    text = journal.read_text()
    assert text.endswith("\n")
    (run,) = judge(text).runs
    assert (run.member, run.term, run.pid) == ("cm2:51450", 65, scheduler.pid)
    lines = lines_of(text)
    assert sum(line.at > asked for line in lines) <= 2, "it went on writing after SIGTERM"
    mean = (lines[-1].at - lines[0].at) / (len(lines) - 1)
    assert mean >= 10_000_000, "it wrote more than 100 lines a second"


def test_without_an_argument_the_usage_is_printed() -> None:
    answer = run_captured([sys.executable, toy_scheduler.__file__])
    assert answer.returncode == 1
    assert answer.stderr == "usage: toy_scheduler.py JOURNAL\n"
