import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.replication.stores import Member, write_sample_state
from tests.support import needs


@pytest.fixture
def place(tmp_path: Path) -> Iterator[Path]:
    """A directory in memory if possible, because killing a process needs no real disk."""
    if not needs.MEMORY_DISK.is_met:
        yield tmp_path
        return
    with tempfile.TemporaryDirectory(dir="/dev/shm") as place:
        yield Path(place)


@pytest.fixture
def source(place: Path) -> Iterator[Member]:
    member = Member(place / "source")
    write_sample_state(member)
    yield member
    member.store.close()


@pytest.fixture
def target(place: Path) -> Iterator[Member]:
    member = Member(place / "target")
    yield member
    member.store.close()


@pytest.fixture
def pair(place: Path) -> Iterator[tuple[Member, Member]]:
    """A leader and a standby without any version."""
    both = Member(place / "leader"), Member(place / "standby")
    both[0].spool.mkdir()
    yield both
    for member in both:
        member.store.close()
