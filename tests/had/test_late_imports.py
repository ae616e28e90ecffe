"""HAD's processes import nothing after their start, because an import may wait for a disk.

tests/supervisor/harness.py checks that in each test of the supervisor.
"""

import os
import signal
import sys

import pytest

from tests.support.processes import children, name_of, run_captured
from tests.support.waiting import wait_until

pytestmark = pytest.mark.ci

SPY = """
sys.addaudithook(lambda event, said: event in ("import", "open") and print(event, said[0]))
"""

TRACEBACKS = f"""
import logging, sys, traceback, warnings
from hadelect.had.main import read_no_source_files
mistakes = ["1 / 0", "sys.pth", "prnt", "raise ExceptionGroup('\\xe4', [OSError()])", "len(sze=1)"]
read_no_source_files()
{SPY}
for mistake in mistakes:
    try:
        exec(mistake)
    except Exception:
        traceback.format_exc()
        traceback.print_exc()
        logging.exception("logged")
warnings.warn("warned")
"""


def test_a_traceback_or_a_warning_of_the_daemon_needs_no_file():
    done = run_captured([sys.executable, "-P", "-c", TRACEBACKS])
    assert (done.returncode, done.stdout) == (0, ""), done.stderr


def test_the_daemon_leaves_only_lazy_imports_that_it_never_uses():
    """A patch release of Python, or a library, may add a lazy import."""
    code = """if True:
        import sys, hadelect.had.main
        hadelect.had.main.read_no_source_files()
        for name in sys.lazy_modules - sys.modules.keys():
            parent = sys.modules.get(name.rpartition(".")[0])
            if parent is None or hasattr(parent, "__path__"):
                print(name)
    """
    unused = (
        *("concurrent.futures.interpreter", "concurrent.futures.process", "sysconfig"),
        "google.protobuf.json_format",  # Only the commands read a status from JSON.
    )
    done = run_captured([sys.executable, "-P", "-c", code])
    assert done.returncode == 0, done.stderr
    assert [name for name in done.stdout.split() if not name.startswith(unused)] == []


def test_a_bug_of_the_supervisor_is_logged_without_any_file():
    code = f"""
import sys
from hadelect.supervisor.supervisor import Supervisor
class Faulty(Supervisor):
    def _start_daemon(self):
        {SPY.strip()}
        self.misspelt
Faulty([]).run()
"""
    done = run_captured([sys.executable, "-P", "-c", code])
    assert (done.returncode, done.stdout) == (1, "")
    assert "in _start_daemon\nAttributeError(" in done.stderr


def test_the_environment_cannot_make_the_imports_of_had_lazy(had):
    """Python itself lists each import of each process on stderr."""
    had.settings["NEGOTIATOR_READY"] = "/bin/true"
    had.run(had.command(), PYTHON_LAZY_IMPORTS="all", PYTHONPROFILEIMPORTTIME="1")

    def wait_for_run(number):
        wait_until(
            lambda: had.log.read_text().count("NEGOTIATOR runs") == number,
            otherwise=lambda: had.log.read_text()[-2000:],
        )

    wait_for_run(1)
    had.process.send_signal(signal.SIGHUP)
    (init,) = (pid for pid in children(had.process.pid) if name_of(pid) == "hadelect-init")
    os.kill(init, signal.SIGKILL)
    wait_for_run(2)
    had.process.terminate()
    assert had.wait_for_exit() == 0
    before, _, after = had.log.read_text().partition("NEGOTIATOR runs")
    assert "import time:" in before
    assert [line for line in after.splitlines() if "import time:" in line] == []
