"""The fixtures that build labs, and the marks that decide which make target runs a story."""

import zlib
from collections.abc import Callable, Generator, Iterator
from pathlib import Path

import pytest

from tests.e2e import disks, lan
from tests.e2e.judge import TwoSchedulers
from tests.e2e.lab import FAILURE_REPORT, LABS, Lab, PoolSpec
from tests.e2e.replicas import Replicas
from tests.support import needs

STORIES = Path(__file__).parent


def runs_in_ci(item: pytest.Item) -> bool:
    return item.get_closest_marker("ci") is not None and mode_of(item) != "none"


def mode_of(item: pytest.Item) -> str:
    return item.callspec.params.get("mode", "") if hasattr(item, "callspec") else ""


def twin_in_mode(item: pytest.Item, mode: str) -> str | None:
    """Return a key that is equal for all modes of a story, or None unless it runs in `mode`."""
    params = dict(item.callspec.params) if hasattr(item, "callspec") else {}
    return f"{item.path} {item.originalname} {params}" if params.pop("mode", "") == mode else None


def turn_of(item: pytest.Item) -> int:
    """Return a sort key that mixes the files, so that similar heavy stories rarely run at once."""
    return zlib.crc32(item.nodeid.encode())


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Mark each story for its make target, and choose the order of the stories.

    `make test-ci` has the stories with the mark `ci`, in mode majority. `make test-all` has the
    first variant of each story, in each mode that matters. `make test-release` has the rest.
    """
    stories = [item for item in items if item.path.parent == STORIES]
    with_majority = {twin_in_mode(item, "majority") for item in stories} - {None}
    first_variants = {}
    for item in stories:
        marks = {mark.name for mark in item.iter_markers()}
        if not runs_in_ci(item):
            item.add_marker("full")
        if twin_in_mode(item, "none") in with_majority and "both_modes" not in marks:
            item.add_marker("release")
        elif "release" not in marks:
            first = first_variants.setdefault((item.path, item.originalname, mode_of(item)), item)
            if first is not item and not runs_in_ci(item) and "all_variants" not in marks:
                item.add_marker("release")
    scattered = iter(sorted(stories, key=turn_of))
    items[:] = [next(scattered) if item.path.parent == STORIES else item for item in items]


@pytest.fixture(scope="session", autouse=True)
def network() -> Iterator[None]:
    """Require network namespaces, and remove what crashed runs have left."""
    needs.NETWORKS.require()
    # Sweep the disks first, because a process that waits for a frozen disk cannot be killed.
    disks.sweep()
    lan.sweep()
    yield
    disks.sweep()
    lan.sweep()


@pytest.fixture(params=["none", "majority"])
def mode(request: pytest.FixtureRequest) -> str:
    """The value of HAD_ARBITRATION."""
    return str(request.param)


@pytest.fixture
def build(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Callable[[PoolSpec], Lab]]:
    """A function that builds a lab, and starts nothing in it."""
    built = request.node.stash.setdefault(LABS, [])

    def make(pool: PoolSpec) -> Lab:
        lab = Lab(tmp_path / f"lab{len(built)}", pool)
        built.append(lab)
        request.node.stash[FAILURE_REPORT] = lab.failure_report
        return lab

    yield make
    for lab in built:
        lab.close()


@pytest.fixture
def replicated(build: Callable[[PoolSpec], Lab]) -> Callable[..., Replicas]:
    """A function that builds a lab with replication, from a mode and further variables."""

    def make(mode: str, manner: str = "keeps_jobs", **more: object) -> Replicas:
        return Replicas(build(PoolSpec(mode, manner=manner)), **more)

    return make


@pytest.fixture
def keyed(replicated: Callable[..., Replicas]) -> Callable[..., Replicas]:
    """Like `replicated`, with a REPLICATION_KEY_FILE. Without a key, `check pool` is never OK."""

    def make(mode: str, **more: object) -> Replicas:
        pool = replicated(mode, **more)
        pool.set_key(b"sixteen bytes at least")
        return pool

    return make


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Add the journal and the logs to a failure. If two schedulers ran at once, end the run."""
    report = yield
    if call.excinfo is not None and report.failed:
        if story := item.stash.get(FAILURE_REPORT, None):
            report.sections.append(("the story", story()))
        broken = any(lab.has_forbidden_overlap() for lab in item.stash.get(LABS, []))
        if call.excinfo.errisinstance(TwoSchedulers) or broken:
            item.session.shouldfail = f"two schedulers at once: {item.nodeid}"
    return report
