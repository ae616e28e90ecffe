"""REPLICATION_SNAPSHOT_COMMAND does not stop the daemon's event loop."""

import asyncio

import pytest

from hadelect.replication.daemon.snapshot_command import CommandFailed, SnapshotCommand
from tests.support.processes import write_script
from tests.support.stalled_files import stalled
from tests.support.waiting import wait_until


async def test_the_loop_runs_while_the_exec_waits(tmp_path):
    save = write_script(tmp_path / "save", 'echo $HADELECT_TERM > "$0.done"')
    with stalled(save) as exec_waits:
        run = asyncio.create_task(SnapshotCommand(lambda: [str(save)], lambda: True).run(7))
        await asyncio.to_thread(wait_until, exec_waits)
        assert exec_waits()
    await run
    assert save.with_suffix(".done").read_text() == "7\n"


async def test_the_output_of_a_failed_command_is_logged_and_not_quoted():
    logged = []
    argv = ("/bin/sh", "-c", "echo hunter2; exit 3")
    with pytest.raises(CommandFailed, match="exited with 3") as failure:
        await SnapshotCommand(lambda: argv, lambda: True, logged.append).run(7)
    assert "hunter2" not in str(failure.value)
    assert logged == ["hunter2"]
