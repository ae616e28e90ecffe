"""Run one catcher in this process, against the `hadelect` in the current directory.

Call it as `python catch.py KIND NAME…`. The exit code is 3 if the catcher has found a fault, and 0
if it has found none. Any other code means that the catcher itself is broken.
"""

import os
import sys
from pathlib import Path

sys.path.insert(0, str(Path.cwd()))


def trace_failure(name: str) -> str:
    """Return how the run differs from its recorded trace, or which promise it breaks."""
    from tests.simulator.referees.election_referee import BrokenPromise  # noqa: PLC0415
    from tests.simulator.referees.limits import LimitReached  # noqa: PLC0415 - only what this catcher needs
    from tests.simulator.trace import difference  # noqa: PLC0415

    try:
        return difference(Path("tests") / "traces" / f"{name}.trace")
    except LimitReached:
        return "it reaches a limit that the recorded trace does not"
    except BrokenPromise as broken:
        return str(broken)


def day_failure(seed: str, kind: str) -> str:
    """Return the promise that this simulated day breaks."""
    from tests.simulator.days.swarm import bad_day  # noqa: PLC0415
    from tests.simulator.referees.election_referee import BrokenPromise  # noqa: PLC0415

    try:
        bad_day(int(seed), kind=kind)
    except BrokenPromise as broken:
        return f"seed {seed}: {broken}"
    return ""


def search_failure(depth: str) -> str:
    """Return the invariant that an exhaustive search to this depth finds broken."""
    from tests.simulator.explore import POOLS, search  # noqa: PLC0415

    found = (search(pool, int(depth), 60.0) for pool in POOLS)
    return next(filter(None, (each.violation for each in found)), "")


def pytest_failure(names: list[str]) -> str:
    import pytest  # noqa: PLC0415

    calm = ("cacheprovider",)
    options = [word for name in calm for word in ("-p", f"no:{name}")]
    limit = ("--timeout=60", "--timeout-method=signal")  # A test that hangs has failed.
    code = pytest.main(
        [*options, "-q", "-x", "--no-header", "--tb=line", "-Werror", *limit, *names]
    )
    if code not in (0, 1):
        print(f"pytest ended with {code}: is the test still there?", file=sys.stderr)
        sys.exit(2)
    return "" if code == 0 else "a test failed"


def first_failure(kind: str, names: list[str]) -> str:
    """Return what the catcher has found, or "" if it has found nothing."""
    match kind:
        case "story":
            return next(filter(None, map(trace_failure, names)), "")
        case "aimed" | "verdict":
            return next(filter(None, (day_failure(name, kind) for name in names)), "")
        case "explored":
            return next(filter(None, map(search_failure, names)), "")
        case "test":
            return pytest_failure(names)
    sys.exit(2)


if __name__ == "__main__":
    os.environ["PYTHONPATH"] = str(Path.cwd())
    what = first_failure(sys.argv[1], sys.argv[2:])
    print(what)
    sys.exit(3 if what else 0)
