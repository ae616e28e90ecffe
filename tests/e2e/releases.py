"""The code of earlier releases, unpacked from the git history."""

import shlex
import subprocess
from pathlib import Path

from tests.support import needs

ROOT = Path(__file__).parents[2]
RELEASED = "438c4c2"  # The oldest release whose files and streams must stay readable.
WITHOUT_PROVENANCE = "2f9b5c0"  # The last release that did not record who wrote the live files.
WITHOUT_STAND_IN = "cf9464f"  # The last release whose leader needs HAD to be stopped first.
WITHOUT_BACKUPS = "196c4b72"  # Release 0.4.0, which cannot read format 2 of job-ids.json.
WITH_TWO_RELOADS = "4b4e9207"  # Release 0.5.0, whose HAD does not reload the replication daemon.
WITH_MASKS = "0683ce9a"  # Release 0.6.0, whose `activate` masks the scheduler's own unit.
LAST_RELEASE = "48b08b34"  # Release 0.7.0.
# tests/real upgrades from these, and goes back.
ON_REAL_MACHINES = (WITHOUT_BACKUPS, WITH_TWO_RELOADS, WITH_MASKS, LAST_RELEASE)
RELEASES = (RELEASED, WITHOUT_PROVENANCE, WITHOUT_STAND_IN, *ON_REAL_MACHINES)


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
