"""Sums up why tests were skipped. With --fail-on-skip, a skipped test fails."""

from collections import Counter
from collections.abc import Generator

import pytest


def pytest_addoption(parser: pytest.Parser) -> None:
    text = "let a skipped test fail, unless it has called needs.excuse"
    parser.addoption("--fail-on-skip", action="store_true", help=text)


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo) -> Generator:
    report = yield
    is_excused = call.excinfo and hasattr(call.excinfo.value, "is_excused")
    return (
        report
        if is_excused or hasattr(report, "wasxfail")
        else _fail_if_skipped(report, item.config)
    )


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector: pytest.Collector) -> Generator:
    return _fail_if_skipped((yield), collector.config)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    skipped = terminalreporter.stats.get("skipped", ())
    reasons = Counter(report.longrepr[2].removeprefix("Skipped: ") for report in skipped)
    for reason, count in reasons.most_common():
        terminalreporter.line(f"{count:3} skipped: {reason}")


def _fail_if_skipped(report, config: pytest.Config):
    if report.skipped and config.option.fail_on_skip:
        _, _, reason = report.longrepr
        report.outcome = "failed"
        report.longrepr = f"{reason} (with --fail-on-skip, that is a failure)"
    return report
