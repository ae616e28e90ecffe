from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.supervisor.external_harness import GUARDS, ExternalSetup, external_setup
from tests.supervisor.harness import SupervisorProcess
from tests.support import needs


@pytest.fixture
def had(tmp_path: Path) -> Iterator[SupervisorProcess]:
    """A supervisor that has just been started."""
    with SupervisorProcess(tmp_path / "state") as started:
        yield started


@pytest.fixture(params=GUARDS)
def managed(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[ExternalSetup]:
    """A supervisor with an external manager. It kills through the unit's cgroup, or with KILL."""
    with external_setup(tmp_path, str(request.param)) as both:
        yield both


@pytest.fixture(params=[pytest.param("unit", marks=needs.CGROUP.mark)])
def with_unit(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[ExternalSetup]:
    with external_setup(tmp_path, str(request.param)) as both:
        yield both


@pytest.fixture
def with_kill(tmp_path: Path) -> Iterator[ExternalSetup]:
    with external_setup(tmp_path, "kill") as both:
        yield both
