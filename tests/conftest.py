"""What holds for every test: in CI a test in tests/e2e that is skipped has failed."""

import gc
import os
import signal
from collections.abc import Iterator

import pytest
from hypothesis import settings

from hadelect.core.texts import pool_name

_skipped: list[str] = []


def _in_ci() -> bool:
    return os.environ.get("CI", "").lower() in {"1", "true", "yes"}


def _is_e2e(nodeid: str) -> bool:
    return nodeid.startswith("tests/e2e/")


def pytest_configure(config: pytest.Config) -> None:
    """A busy machine is no failure of a property. Who starts us in the background may have SIGINT
    ignored, and our children would inherit it: Ctrl-C is part of what is tested.
    """
    if not _in_ci():  # There Hypothesis has a profile of its own, without deadlines too.
        settings.register_profile("busy", deadline=None)
        settings.load_profile("busy")
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    # A forked child must not collect an earlier test's gRPC objects: the last one waits for ever
    # for a thread that only the parent has.
    os.register_at_fork(after_in_child=gc.freeze)


def pytest_collection_finish() -> None:
    """Thousands of tests and all modules stay until the end. Each search for garbage that went
    through them would take as long as fifty small tests.
    """
    gc.freeze()


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    """Sees the reports of xdist's workers too: they are replayed in the session that prints."""
    if report.skipped and not hasattr(report, "wasxfail") and _is_e2e(report.nodeid):
        reason = report.longrepr[2] if isinstance(report.longrepr, tuple) else report.longrepr
        _skipped.append(f"{report.nodeid}: {reason}")


def pytest_collectreport(report: pytest.CollectReport) -> None:
    """A whole file may be skipped while it is collected."""
    if report.skipped and _is_e2e(report.nodeid):
        reason = report.longrepr[2] if isinstance(report.longrepr, tuple) else report.longrepr
        _skipped.append(f"{report.nodeid}: {reason}")


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    if _skipped and _in_ci():
        terminalreporter.section(
            "skipped in CI, where nothing of tests/e2e may be skipped", red=True
        )
        for line in _skipped:
            terminalreporter.line(line)


@pytest.hookimpl(trylast=True)
def pytest_sessionfinish(session: pytest.Session) -> None:
    if (
        _skipped
        and _in_ci()
        and session.exitstatus in {pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED}
    ):
        session.exitstatus = pytest.ExitCode.TESTS_FAILED


@pytest.fixture
def named_pool() -> Iterator[None]:
    """This process serves the pool with the name b."""
    pool_name.choose("b")
    yield
    pool_name.choose("")
