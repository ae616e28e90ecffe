"""Settings and fixtures for all tests."""

import gc
from collections.abc import Iterator

import pytest
from hypothesis import HealthCheck, given, settings, strategies

from hadelect.core.texts import pool_name

pytest_plugins = ["tests.support.selection", "tests.support.skips", "tests.support.surroundings"]


def pytest_configure(config: pytest.Config) -> None:
    # Hypothesis would choose other settings if the variable CI is set.
    settings.register_profile(
        "hadelect",
        settings.get_profile("default"),
        deadline=None,
        suppress_health_check=[HealthCheck.too_slow],
        derandomize=config.getoption("hypothesis_seed", None) is None,
        print_blob=True,
    )
    settings.load_profile("hadelect")


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Iterator[None]:
    """Keep the garbage collector away from the tests and modules, which stay until the end.

    Each search through them would take as long as fifty small tests.
    """
    # Hypothesis sets itself up in its first test, and gives a warning if that is after gc.freeze().
    given(strategies.none())(lambda _: None)()
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


@pytest.fixture
def named_pool() -> Iterator[None]:
    """Let this process act for the pool with the name b."""
    pool_name.choose("b")
    yield
    pool_name.choose("")
