"""The code of the last release, unpacked from the git history."""

import shlex
import subprocess
from pathlib import Path

from tests.support import needs

ROOT = Path(__file__).parents[2]
LAST_RELEASE = "e181283a"  # Release 0.8.0.
REFUSED_RELEASE = "48b08b34"  # Release 0.7.0.


def unpacked(commit: str, into: Path, *more: str) -> Path:
    """Unpack `hadelect` and the paths `more` of that commit. Return a directory for PYTHONPATH.

    The test is skipped if the git history lacks the commit.
    """
    git = ["git", "-C", str(ROOT)]
    if not needs.succeeds(shlex.join([*git, "cat-file", "-e", f"{commit}^{{commit}}"])):
        needs.excuse(f"a clone whose git history has the commit {commit}")
    archive = subprocess.check_output([*git, "archive", "--format=tar", commit, "hadelect", *more])
    into.mkdir()
    subprocess.run(["tar", "-x", "-C", str(into)], input=archive, check=True)
    return into
