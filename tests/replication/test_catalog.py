"""What the catalog needs from SQLite and from the machine."""

import sqlite3
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from hadelect.replication.files.catalog import Catalog, PendingVersion, Rows, why_unusable
from hadelect.replication.files.disk import StoreError, store_errors
from hadelect.replication.files.manifest import EntryChange, EntryKind
from hadelect.replication.store.version_store import Options, Store
from tests.replication.stores import Member
from tests.support.ports import free_ports
from tests.support.processes import configure, run_captured

OLD_LIMIT = 999  # The variables of one statement in RHEL 8's SQLite.


@pytest.fixture
def catalog(tmp_path: Path) -> Iterator[Catalog]:
    with closing(Catalog(tmp_path / "catalog.sqlite", [])) as catalog:
        yield catalog


def test_every_sqlite_gets_the_limit_of_the_oldest(catalog: Catalog) -> None:
    assert catalog.db.getlimit(sqlite3.SQLITE_LIMIT_VARIABLE_NUMBER) == OLD_LIMIT


def test_a_version_may_have_more_entries_than_a_statement_has_variables(catalog: Catalog) -> None:
    paths = [b"%04d" % number for number in range(OLD_LIMIT + 1)]
    catalog.begin()
    pending = PendingVersion(catalog)
    for path in paths:
        pending.put(EntryChange(0, path, EntryKind.DIRECTORY, 0o700, 0, 0, 0, 0, b""), b"", 0, None)
    assert [row.path for row in Rows(catalog).of(pending.number)] == paths


def test_more_versions_may_be_kept_than_a_statement_has_variables(catalog: Catalog) -> None:
    catalog.begin()
    _, *kept = (catalog.new() for _ in range(OLD_LIMIT + 2))
    catalog.drop_others(kept)
    assert sorted(catalog.unfinished()) == kept


@pytest.mark.parametrize("guard", [Catalog.transaction, store_errors])
@pytest.mark.parametrize(
    ("pragma", "statement", "advice"),
    [
        ("query_only=0", f"SELECT ?{OLD_LIMIT + 1}", "report"),
        ("query_only=1", "DELETE FROM state", "may write"),
        ("max_page_count=1", "UPDATE state SET seed = zeroblob(100000)", "disk"),
    ],
)
def test_an_error_gets_only_its_own_remedy(catalog: Catalog, guard, pragma, statement, advice):
    catalog.db.execute(f"PRAGMA {pragma}")
    with pytest.raises(StoreError) as raised, guard(catalog):
        catalog.db.execute(statement)
    said = str(raised.value).replace(str(catalog.path.parent), "")
    assert [one for one in ("report", "may write", "disk", "remove") if one in said] == [advice]


# The daemon, up to the opening of its catalog. It then prints the temporary files of a large table.
WITH_A_LARGE_TABLE = """
import glob, os, sys
from hadelect.replication.__main__ import main
from hadelect.replication.files.catalog import Catalog

def fill(catalog):
    catalog.db.execute("CREATE TEMP TABLE large AS SELECT zeroblob(8000000)")
    for path in map(os.path.realpath, glob.glob("/proc/self/fd/*")):
        if path.endswith(" (deleted)") and not path.startswith("/memfd:"):
            print(os.path.dirname(path), flush=True)
    os._exit(0)

Catalog.expect_writes = fill
main(sys.argv[1:])
"""


@pytest.mark.ci
def test_the_daemon_has_its_temporary_files_in_the_store(tmp_path_factory) -> None:
    home, (had, port) = tmp_path_factory.mktemp("t").resolve(), free_ports(2)
    settings = {
        "HAD_LIST": f"127.0.0.1:{had}",
        "HAD_STATE_DIR": home / "it's",
        "HAD_USE_REPLICATION": "true",
        "REPLICATION_LIST": f"127.0.0.1:{port}",
        "STATE_FILE": home / "queue",
        "NEGOTIATOR": "/bin/true",
    }
    configure(conf := home / "conf", settings)
    done = run_captured([sys.executable, "-P", "-c", WITH_A_LARGE_TABLE, "--config", str(conf)])
    assert set(done.stdout.splitlines()) == {f"{home}/it's/replication"}, done.stderr


@pytest.mark.parametrize("more", [False, True])
def test_a_changed_state_file_setting_is_refused_and_the_check_predicts_it(
    pair: tuple[Member, Member], more: bool
) -> None:
    leader, _ = pair
    leader.store.close()
    roots = [leader.path / "elsewhere", leader.spool, *([leader.queue] if more else [])]
    catalog = leader.path / "replication/catalog.sqlite"
    before = sorted(catalog.parent.iterdir())
    foreseen = why_unusable(catalog, list(map(str, roots)))
    assert sorted(catalog.parent.iterdir()) == before
    with pytest.raises(StoreError, match="Moving the state to another directory") as refusal:
        Store.open(leader.path / "replication", roots, Options(leader.lock))
    assert str(refusal.value) == foreseen
    leader.store = leader.open()


def test_a_damaged_catalog_is_unusable_and_a_missing_one_is_not(tmp_path: Path) -> None:
    catalog = tmp_path / "catalog.sqlite"
    assert (why_unusable(catalog, []), catalog.exists()) == ("", False)
    catalog.write_text("no database" * 100)
    assert "cannot be used" in why_unusable(catalog, [])
