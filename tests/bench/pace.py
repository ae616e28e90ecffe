"""Keep all systems at the pace of the slowest one, so that their trials span the whole run."""

import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

AHEAD = 0.04
LOOK = 0.2  # The seconds between two checks of the other systems' progress.


class Pace:
    """The progress of each system, in a directory that processes share."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def line_up(self, names: Iterable[str]) -> None:
        for name in names:
            self.reached(name, 0.0)

    @contextmanager
    def taking_part(self, name: str) -> Iterator[None]:
        """Mark this system as finished after the block, so that nobody waits for a failed one."""
        try:
            yield
        finally:
            self.reached(name, 1.0)

    def reached(self, name: str, share: float) -> None:
        fresh = self._directory / f"{name}.new"
        fresh.write_text(str(share))
        fresh.replace(self._directory / f"{name}.share")

    def wait(self, name: str) -> None:
        """Wait until this system's lead over the slowest one is at most AHEAD."""
        while self._share(name) > self.slowest() + AHEAD:
            time.sleep(LOOK)

    def slowest(self) -> float:
        """Return the share of its trials that the slowest system has made."""
        return min(float(share.read_text()) for share in self._directory.glob("*.share"))

    def _share(self, name: str) -> float:
        return float((self._directory / f"{name}.share").read_text())
