"""Ports for tests that run side by side."""

import os

from hadelect.cli.demo import pool

WORKERS = 16  # An upper limit. A worker that replaces a crashed one gets a new number.
WORKER = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw")) % WORKERS
_given: set[int] = set()


def free_ports(count: int) -> list[int]:
    """Return free ports that were not returned before, and that no other worker can choose."""
    ports: list[int] = []
    while len(ports) < count:
        (port,) = pool.free_ports(1)
        if port % WORKERS == WORKER and port not in _given:
            _given.add(port)
            ports.append(port)
    return ports
