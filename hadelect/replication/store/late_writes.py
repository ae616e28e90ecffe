"""Finds writes that reached the live files just before a new version replaced them.

Example: a standby saves its changed files from 10:00:00 to 10:00:20, and then installs a version.
At 10:00:15 an administrator copies a job into a directory that is saved already.

A write can follow any check that is made before the files are replaced. So the replaced files are
checked afterwards. They are then the second copy, to which no path of STATE_FILE leads.
"""

import stat

from hadelect.replication.files.file_tree import ScannedEntry
from hadelect.replication.store.saved_copies import has_entry
from hadelect.replication.store.store_parts import StoreParts
from hadelect.replication.watching.watches import Paths


def fingerprints_of_changes(parts: StoreParts, paths: Paths) -> frozenset[int]:
    """Return a hash of the path and stat() of each file at `paths` that differs from its version.

    Directories and empty files are left out. Raises OSError.
    """
    return frozenset(map(fingerprint, filter(_has_content, parts.differences(paths))))


def has_late_write(parts: StoreParts, before: frozenset[int]) -> bool:
    """Return whether the second copy has a changed file whose content is stored nowhere else.

    Right after an exchange, this shows that somebody wrote to the old live files at the last
    moment. A file is ignored if it is empty, or if it matches the version of the second copy or of
    the live files. It is also ignored if it is in `before`, the hashes from
    fingerprints_of_changes() of the files that were saved already. Raises OSError.
    """
    written = parts.watches.since_survey()
    changed = filter(_has_content, parts.differences(written, second_copy=True))
    return any(fingerprint(it) not in before and not _is_kept(parts, it) for it in changed)


def _has_content(entry: ScannedEntry) -> bool:
    found = entry.stat
    return found is not None and found.st_size > 0 and not stat.S_ISDIR(found.st_mode)


def fingerprint(entry: ScannedEntry) -> int:
    """Return a hash of the file's path, inode, size and times, to notice a later write."""
    found = entry.stat
    assert found is not None
    # If STATE_FILE names the file itself, an installation renames it, which alters its change time.
    times = found.st_mtime_ns, found.st_ctime_ns if entry.path else 0
    return hash((entry.root, entry.path, found.st_ino, found.st_size, times))


def _is_kept(parts: StoreParts, entry: ScannedEntry) -> bool:
    rows, tree = parts.reader.rows, parts.roots[entry.root].second_copy
    return any(
        (row := rows.at(number, entry.root, entry.path)) and has_entry(tree, rows, number, row)
        for number in (parts.catalog.second_copy_number, parts.catalog.live_number)
    )
