from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.had.had_process import HadProcess


@pytest.fixture
def had(tmp_path: Path) -> Iterator[HadProcess]:
    """A HadProcess that the test still has to start."""
    had = HadProcess(tmp_path)
    yield had
    if had.process is not None and had.process.poll() is None:
        had.process.kill()
        had.process.wait()
