"""Bind mounts for tests. They need root, and are removed when the block ends."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest


@contextmanager
def bound(source: Path, point: Path) -> Iterator[None]:
    if subprocess.run(["mount", "--bind", source, point], check=False).returncode:
        pytest.skip("a bind mount needs root")
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", point], check=True)
