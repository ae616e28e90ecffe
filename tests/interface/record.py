"""Records the public interface of a release, from that release's own code. As root:

python -m tests.interface.record RELEASE COMMIT
"""

import contextlib
import sys
import tempfile
from pathlib import Path

from tests.e2e.lab import Lab
from tests.e2e.releases import ROOT, unpacked
from tests.interface.listing import DECLARED, OBSERVED, Listing, parsed
from tests.interface.observed import POOL, observed
from tests.support.processes import run_captured


def declared_by(code: Path) -> Listing:
    command = [sys.executable, "-P", "-m", "tests.interface.declared"]
    done = run_captured(command, PYTHONPATH=f"{code}:{ROOT}")
    assert done.returncode == 0, done.stderr
    return parsed(done.stdout)


def observed_in(code: Path, home: Path) -> Listing:
    with contextlib.closing(Lab(home, POOL)) as lab:
        return observed(lab, code)


def main(release: str, commit: str) -> None:
    head = f"# Release {release} ({commit}), recorded by tests/interface/record.py. Do not edit.\n"
    with tempfile.TemporaryDirectory() as home:
        code = unpacked(commit, Path(home, "code"))
        DECLARED.write_text(head + declared_by(code).text())
        # Record only what two runs have in common, because the rest depends on chance.
        one, other = (observed_in(code, Path(home, name)) for name in ("one", "other"))
        OBSERVED.write_text(head + one.common(other).text())
    for line in sorted(set(one.text().splitlines()) ^ set(other.text().splitlines())):
        print(f"in one run only: {line}")


if __name__ == "__main__":
    main(*sys.argv[1:])
