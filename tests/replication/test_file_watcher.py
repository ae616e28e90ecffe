"""Writes to the live files are noticed in time."""

import asyncio
import os
from pathlib import Path

from hadelect.core.replication.events import Changed
from hadelect.replication.file_watcher import SnapshotTrigger
from tests.runtime.members import until


async def test_the_first_write_after_a_snapshot_began_is_told_at_once(tmp_path: Path) -> None:
    """Even during the pause after a costly snapshot: from now on a crash loses something."""
    told: list[Changed] = []
    trigger = SnapshotTrigger([tmp_path], lambda: 0.02, told.append, lambda _: None)
    watching = asyncio.create_task(trigger.run())
    trigger.cost(100.0)
    for _ in range(3):
        trigger.begin()
        before = len(told)

        def noticed(before: int = before) -> bool:
            (tmp_path / "job").write_text("x")
            return len(told) > before

        await until(noticed)
    assert set(told) == {Changed(settled=False)}
    watching.cancel()
    trigger.close()


async def test_names_that_are_not_utf8(tmp_path: Path) -> None:
    """Such a file is seen, and so is one in such a new directory."""
    told: list[Changed] = []
    trigger = SnapshotTrigger([tmp_path], lambda: 0.02, told.append, lambda _: None)
    watching = asyncio.create_task(trigger.run())
    await until(lambda: trigger._watchers != [])
    directory = tmp_path / os.fsdecode(b"\xfe")
    directory.mkdir()
    for path in (tmp_path / os.fsdecode(b"\xff"), directory / "job"):
        await until(lambda: told and told[-1].settled)
        trigger.begin()
        before = len(told)
        await until(lambda path=path, before=before: path.write_text("x") and len(told) > before)
    assert not trigger._watchers[0].failed
    watching.cancel()
    trigger.close()
