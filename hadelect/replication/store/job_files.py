"""Lets a snapshot end although the running scheduler never stops writing the files of new jobs.

Only the other files, such as Slurm's job_state, must be unchanged for an instant. The jobs' files
that were written until that instant are read afterwards. So the version has the files of each job
that its job_state names. If a job's files are found deleted in this last step, they stay in the
version, because the version's job_state may still name that job.

This is enough, because slurmctld completes a job's files before job_state names the job, and never
changes them. A job lacks its files only as it would after a crash, or if it was submitted, ran and
was purged during one snapshot.
"""

import os
from collections.abc import Iterable

from hadelect.replication.files.file_tree import EntryPath, ScannedEntry, Tree
from hadelect.replication.watching.watches import EVERYWHERE, Paths, union
from hadelect.schedulers.habits import Habits


class JobFiles:
    """The entries that one snapshot postpones or leaves out. With NO_HABITS, there are none."""

    def __init__(self, habits: Habits) -> None:
        self.directories = frozenset(map(os.fsencode, habits.job_directories))
        self._draft_names = frozenset(map(os.fsencode, habits.drafts))
        self.postponed: Paths = set()
        self.drafts: set[EntryPath] = set()

    def has(self, path: bytes) -> bool:
        return not self.directories.isdisjoint(path.split(b"/"))

    def postpone(self, entries: Iterable[EntryPath], *, everywhere: bool) -> frozenset[EntryPath]:
        """Remember the jobs' files among `entries` for later, and return the other entries."""
        every = frozenset(entries)
        jobs = {entry for entry in every if self.has(entry[1])} if self.directories else set()
        self.postponed = union(self.postponed, jobs)
        if everywhere and self.directories:
            self.postponed = EVERYWHERE
        return every - jobs

    def without_draft(self, found: ScannedEntry, tree: Tree) -> ScannedEntry:
        """Return a draft, such as job_state.new, as missing if the file without the suffix exists.

        So a large file is not copied under two names. Other entries are returned unchanged.
        """
        if found.stat is None or found.path.rpartition(b"/")[2] not in self._draft_names:
            return found
        if tree.stat(found.path.rpartition(b".")[0]) is None:
            return found
        self.drafts.add((found.root, found.path))
        return ScannedEntry(found.root, found.path, None, found.row)
