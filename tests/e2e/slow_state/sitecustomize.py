"""Imitates a large state: a replication daemon's step goes on while a file of its name exists.

SLOW_STEPS names the directory of these files.
"""

import asyncio
import os
import sys
import time
from pathlib import Path


def work(step: str) -> None:
    while Path(os.environ["SLOW_STEPS"], step).exists():
        time.sleep(0.05)


def slowed(step, function):
    def slow(*arguments, **options):
        work(step)
        return function(*arguments, **options)

    return slow


if "hadelect.replication" in sys.orig_argv:
    from hadelect.replication.store.version_store import Store
    from hadelect.replication.watching.file_watcher import SnapshotTrigger

    async def watch_slowly(trigger, start=SnapshotTrigger.start):
        await asyncio.to_thread(work, "watch")
        await start(trigger)

    Store.open = slowed("open", Store.open)
    SnapshotTrigger.start = watch_slowly
    Store.snapshot = slowed("snapshot", Store.snapshot)
    Store.install = slowed("install", Store.install)
