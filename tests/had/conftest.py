from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.had.had_process import Had


@pytest.fixture
def had(tmp_path: Path) -> Iterator[Had]:
    """Not started yet."""
    had = Had(tmp_path)
    yield had
    if had.process is not None and had.process.poll() is None:
        had.process.kill()
        had.process.wait()
