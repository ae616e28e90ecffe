"""Children start quickly and inherit nothing, also with an old kernel or with conda's Python."""

import json
import sys

import pytest

from tests.support.processes import run_captured

# This program prints the descriptors that stay open, and how many numbers os.closerange tried.
CLOSING = """
import json, os, resource, sys
from hadelect.supervisor import child_process, linux

for fd in (*range(3, 20), 200):
    os.dup2(1, fd)
tried, closerange, listdir = [], os.closerange, os.listdir
os.closerange = lambda low, high: (tried.append(high - low), closerange(low, min(high, 256)))
if "old-kernel" in sys.argv:
    linux._SYSTEM_CALLS["close_range"] = 9999
if "none-free" in sys.argv:
    resource.setrlimit(resource.RLIMIT_NOFILE, (20, 20))
if "no-proc" in sys.argv:
    os.listdir = lambda path: listdir("/nonexistent" + path)
child_process.close_other_fds(*json.loads(sys.argv[1]))
print([[fd for fd in range(256) if os.path.lexists(f"/proc/self/fd/{fd}")], sum(tried)])
"""


def close_all_but(kept: list[int], troubles: str) -> tuple[list[int], int]:
    command = [sys.executable, "-P", "-c", CLOSING, str(kept), *troubles.split()]
    return json.loads(run_captured(command).stdout)


@pytest.mark.parametrize("kept", [[], [9, 3, 5]], ids=["all", "some"])
@pytest.mark.parametrize("troubles", ["", "old-kernel", "old-kernel none-free"])
def test_only_open_descriptors_are_closed(troubles: str, kept: list[int]) -> None:
    left, tried = close_all_but(kept, troubles)
    assert left == [0, 1, 2, *sorted(kept)]
    assert tried < 30


def test_a_descriptor_above_the_limit_is_closed_without_proc() -> None:
    left, _ = close_all_but([5], "old-kernel none-free no-proc")
    assert left == [0, 1, 2, 5]
