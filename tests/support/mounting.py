"""Bind mounts for tests. They need root, and are removed when the block ends."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.support import needs


@contextmanager
def bind_mounted(source: Path, point: Path) -> Iterator[None]:
    needs.NAMESPACES.require()
    subprocess.run(["mount", "--bind", source, point], check=True)
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", point], check=True)
