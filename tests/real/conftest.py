"""The stories of one file follow each other on the same machines."""

import os
from collections.abc import Generator
from pathlib import Path

import pytest

from tests.bench.quiet import Quiet
from tests.real import packages
from tests.real.machines import journals_shown


@pytest.fixture(scope="session")
def stable_root() -> Path:
    """The root file system from scripts/debian-root. The packages are kept beside it."""
    assert "HADELECT_ROOT" in os.environ, "run `make test-real`"
    return Path(os.environ["HADELECT_ROOT"])


@pytest.fixture(scope="session")
def root(stable_root: Path) -> Path:
    """The machines' root file system. With NEWEST=1 it is from scripts/debian-newest-root."""
    return Path(f"{stable_root}-newest") if os.environ.get("HADELECT_NEWEST") else stable_root


@pytest.fixture(scope="session")
def package(stable_root: Path) -> Path:
    return packages.built(stable_root)


@pytest.fixture(scope="session")
def later_package(stable_root: Path) -> Path:
    return packages.built(stable_root, later=True)


@pytest.fixture(scope="session")
def quiet(pytestconfig):
    """A lock with which a story waits until no HTCondor pool runs, before it measures times."""
    return Quiet(pytestconfig.cache.mkdir("real"))


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Time out by a signal, so that the fixtures still remove the machines."""
    for item in items:
        if not item.get_closest_marker("timeout"):
            item.add_marker(pytest.mark.timeout(1200, method="signal"))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Function) -> Generator[None]:
    """A failed story shows the end of each machine's journal."""
    machines = [one for given in item.funcargs.values() for one in getattr(given, "machines", ())]
    with journals_shown(machines):
        return (yield)
