"""The stories of one file follow each other on the same machines."""

import os
from collections.abc import Generator
from pathlib import Path

import pytest

from tests.bench.quiet import Quiet
from tests.real import packages

JOURNAL = "journalctl --no-pager --no-hostname -n 40; hadelect status"


@pytest.fixture(scope="session")
def root() -> Path:
    """The machines' root file system, from scripts/debian-root."""
    assert "HADELECT_ROOT" in os.environ, "run `make test-real`"
    return Path(os.environ["HADELECT_ROOT"])


@pytest.fixture(scope="session")
def package(root: Path) -> Path:
    return packages.built(root)


@pytest.fixture(scope="session")
def later_package(root: Path) -> Path:
    return packages.built(root, later=True)


@pytest.fixture(scope="session")
def quiet(pytestconfig):
    """Lets a story that prints short times wait until the HTCondor pool is gone."""
    return Quiet(pytestconfig.cache.mkdir("real"))


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """A signal, so that the machines are removed afterwards."""
    for item in items:
        item.add_marker(pytest.mark.timeout(1200, method="signal"))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Function) -> Generator[None, None, None]:
    """A failed story shows the end of each machine's journal."""
    try:
        return (yield)
    except Exception as error:
        for fixture in item.funcargs.values():
            for machine in [one for one in getattr(fixture, "machines", ()) if one.init]:
                error.add_note(f"--- {machine} ---\n{machine.tried(JOURNAL).stdout}")
        raise
