"""Writes the samples of election.record and tree.json, with the code of a release.

git worktree add /tmp/release COMMIT && cd /tmp/release
PYTHONPATH=. PYTHON -P THIS_FILE DIRECTORY
"""

import sys
import tempfile
from pathlib import Path

from hadelect.core.effects import Record
from hadelect.state_dir import record_file
from hadelect.supervisor import previous_run, spec

BOOT = "b0070000-0000-4000-8000-000000000001"
VOTERS = record_file.Voters(("cm1:51450", "cm2:51450"), ("w:51450",))
OLDER = Record(
    serial=6,
    term=64,
    vote="cm1:51450",
    led=64,
    promised_term=64,
    promised_to="cm1:51450",
    promised_life="c0ffee",
    promised_hash="ab" * 32,
    longest_lease_ms=3000,
)
NEWER = Record(
    serial=7,
    term=129,
    vote="cm2:51450",
    led=64,
    drained=True,
    promised_term=129,
    promised_to="cm2:51450",
    promised_life="beef",
    promised_hash="cd" * 32,
    longest_lease_ms=14000,
    started_without_record=True,
    clean=True,
    promised_until=123456,
    embargo_until=234567,
)
EXTERNAL = {
    "start": ["systemctl", "start", "slurmctld"],
    "stop": ["systemctl", "stop", "slurmctld"],
    "status": ["systemctl", "is-active", "slurmctld"],
    "kill": [],
    "cgroup": "/sys/fs/cgroup/system.slice/slurmctld.service",
    "kill_limit_ms": 1000,
    "status_limit_ms": 1000,
    "status_gap_ms": 1000,
}


def election_record(directory: Path) -> bytes:
    made = record_file.RecordFile(directory, VOTERS)
    for record in (OLDER, NEWER):
        made._write(record_file.Memory(VOTERS, BOOT, record))
    made.close(60)
    return (directory / record_file.FILE).read_bytes()


def tree(directory: Path, kind: str, cgroup: str, besides: spec.External | None) -> bytes:
    directory.mkdir()
    previous_run.record(str(directory), kind, 1234, cgroup, besides)
    return (directory / previous_run.FILE).read_bytes()


def make(samples: Path, home: Path) -> None:
    record_file.boot_id = previous_run.boot_id = lambda: BOOT
    previous_run.start_time = lambda _: 4711
    other = spec.optional_external(EXTERNAL, lambda _: {})
    for name, content in {
        "election.record-1": election_record(home),
        "tree.json-1": tree(home / "a", "namespace", "", None),
        "tree.json-1-external": tree(home / "b", "cgroup", "/sys/fs/cgroup/hadelect-7", other),
    }.items():
        (samples / name).write_bytes(content)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as made_in:
        make(Path(sys.argv[1]), Path(made_in))
