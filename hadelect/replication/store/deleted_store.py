"""Notices that somebody has deleted the store's directory, or a part of it.

The running daemon still has the catalog open then, and writes it back to disk. So the daemon still
knows the held version after its restart, and its next version continues that one. Deleted old
versions and saved copies stay lost.
"""

import contextlib
import sqlite3

from hadelect.replication.files import disk
from hadelect.replication.files.catalog import Catalog
from hadelect.replication.store.store_parts import StoreParts
from hadelect.system.files import sync_directory, sync_file
from hadelect.system.paths import exists


def is_deleted(parts: StoreParts) -> bool:
    """Return whether the catalog or the directory of packs or copies is gone. Raises OSError."""
    path = parts.catalog.path
    packs_are_gone = disk.is_replaced(parts.packs.directory, path.with_name("packs"))
    return packs_are_gone or parts.copies.is_replaced() or not exists(path)


def write_catalog_back(catalog: Catalog) -> None:
    """Recreate the catalog's deleted file from the database that is still open.

    Errors are ignored. The next run then begins with an empty store, which loses none of the
    scheduler's files.
    """
    path, new = catalog.path, catalog.path.with_suffix(".new")
    with contextlib.suppress(OSError, sqlite3.Error):
        if exists(path) or catalog.db.in_transaction:
            return
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        for stale in (new, path.with_name(f"{path.name}-wal"), path.with_name(f"{path.name}-shm")):
            stale.unlink(missing_ok=True)
        with contextlib.closing(sqlite3.connect(new)) as copy:
            catalog.db.backup(copy)
        sync_file(new)
        new.replace(path)
        sync_directory(path.parent)
