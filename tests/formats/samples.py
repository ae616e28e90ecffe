"""The values that the stored samples contain, and functions that open the samples."""

import json
import sqlite3
import tarfile
from contextlib import closing
from pathlib import Path
from typing import Any

from click.testing import CliRunner

from hadelect.cli.main import cli
from hadelect.core.effects import Record
from hadelect.core.frozen import replace
from hadelect.core.replication.versions import StateMark
from hadelect.core.vocabulary import (
    Arbitration,
    Hold,
    Identity,
    Millis,
    Name,
    PoolConfig,
    PoolSettings,
    Term,
)
from hadelect.state_dir.record_codec import Voters
from hadelect.state_dir.record_file import RecordFile

HERE = Path(__file__).parent
BOOT = "b0070000-0000-4000-8000-000000000001"
VOTERS = Voters((Name("cm1:51450"), Name("cm2:51450")), (Name("w:51450"),))
# NEWEST, AGREED, TIMED and MARKED are the contents of election.record-1, -2, -3 and -5.
NEWEST = Record(
    serial=7,
    term=Term(129),
    vote=Name("cm2:51450"),
    led=Term(64),
    drained=True,
    promised_term=Term(129),
    promised_to=Name("cm2:51450"),
    promised_life="beef",
    promised_hash="cd" * 32,
    longest_lease_ms=Millis(14000),
    started_without_record=True,
    clean=True,
    promised_until=Millis(123456),
    embargo_until=Millis(234567),
)
OLD = PoolSettings(VOTERS.members[:1], (Name("gone:51450"),), (0, 5), Millis(3000))
HOLD = Hold(Name("cm1:51450"), True, "a new slurm.conf (alice)", 1_800_000_000, 1_800_007_200)
NEW = PoolSettings(VOTERS.members, VOTERS.witnesses, (0, 1, 2), Millis(10_000), HOLD)
CHANGING = PoolConfig(Term(129), 4, NEW, before=OLD)
AGREED = replace(
    NEWEST,
    config=CHANGING,
    file_lease_ms=Millis(3000),
    drained_because="disk swap (alice)",
)
ASKED = replace(CHANGING, now=replace(NEW, hold=replace(HOLD, asked_at=Millis(345_678))))
TIMED = replace(AGREED, config=ASKED, held_until=Millis(9_000_000), hold_expired=True)
MARK = StateMark(Term(64), 1, "0123456789abcdef")
MARKED = replace(TIMED, mode="majority", mark=MARK, planned_end=Term(64))
LEFT_EARLY = replace(MARKED, mark=replace(MARK, number=65535), left_early=True)  # Of -6.


def read_record_file(directory: Path) -> RecordFile:
    found = RecordFile(directory, Voters((Name("another:1"),)))
    found.close(60)
    return found


A, B, C = (Name(f"cm{number}:51450") for number in (1, 2, 3))
IDENTITY = Identity("pool", (A, B), (C,), Arbitration.MAJORITY, "NEGOTIATOR")


def contains(new: Any, old: Any) -> bool:
    """Return whether `new` has every key and value of `old`, at any depth."""
    if isinstance(old, dict):
        return isinstance(new, dict) and all(
            name in new and contains(new[name], value) for name, value in old.items()
        )
    return bool(new == old)


def unpack_catalog(sample: str, tmp_path: Path) -> Path:
    with tarfile.open(HERE / sample) as packed:
        packed.extractall(tmp_path / "member", filter="tar")
    roots = [str(tmp_path / "member" / name) for name in ("job_queue", "spool")]
    set_catalog_column(tmp_path / "member", "roots", json.dumps(roots))
    return tmp_path / "member"


def set_catalog_column(member: Path, column: str, value: object) -> None:
    with closing(sqlite3.connect(member / "replication/catalog.sqlite")) as db, db:
        db.execute(f"UPDATE state SET {column} = ?", (value,))


def run_replay(*words: str) -> tuple[int, str, str]:
    done = CliRunner().invoke(cli, ["replay", *words])
    assert done.exception is None or isinstance(done.exception, SystemExit)
    return done.exit_code, done.stdout, done.stderr
