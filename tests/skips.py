"""The option --fail-on-skip, so that no test is left out unnoticed on a machine that can run it."""

from collections.abc import Generator

import pytest

from tests import needs


def pytest_addoption(parser: pytest.Parser) -> None:
    text = "let a skipped test fail, unless it has called needs.excuse"
    parser.addoption("--fail-on-skip", action="store_true", help=text)


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo) -> Generator:
    report = yield
    is_excused = call.excinfo and call.excinfo.errisinstance(needs.Excused)
    return report if is_excused or hasattr(report, "wasxfail") else _judged(report, item.config)


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector: pytest.Collector) -> Generator:
    return _judged((yield), collector.config)


def _judged(report, config: pytest.Config):
    if report.skipped and config.option.fail_on_skip:
        _, _, reason = report.longrepr
        report.outcome = "failed"
        report.longrepr = f"{reason} (with --fail-on-skip, that is a failure)"
    return report
