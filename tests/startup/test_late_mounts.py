"""The replication daemon waits only for a mount that would hide the state."""

from pathlib import Path

import pytest

from hadelect.startup.late_mounts import coming_mount

STATE = [Path("/srv/slurm-state/ctld")]


@pytest.mark.parametrize(
    ("jobs", "point"),
    [
        ("71 home.mount start running\n72 srv.mount  start waiting\n", "/srv"),
        ("72 srv-slurm\\x2dstate.mount start waiting\n", "/srv/slurm-state"),
        ("72 srv-slurm.mount start waiting\n", None),
        ("72 srv.mount stop waiting\n", None),
        ("Failed to connect to bus: No such file or directory\n", None),
    ],
)
def test_only_the_start_of_a_mount_above_the_state_counts(jobs, point):
    assert coming_mount(jobs, STATE) == (point and Path(point))
