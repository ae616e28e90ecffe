"""The small files that the replication daemon writes in the background."""

import asyncio

import pytest

from hadelect.core.replication.effects import Note
from hadelect.core.vocabulary import Millis, Term
from hadelect.replication.store import json_files
from hadelect.replication.store.json_files import JsonFile
from tests.replication.daemons import one_member_config, running
from tests.support.waiting import PATIENCE_S


async def test_a_write_that_still_waits_at_the_close_raises_nothing(tmp_path):
    warnings = []
    file = JsonFile(tmp_path / "note", warnings.append)
    file.write({})
    file.close()
    await file._writing
    assert not warnings


@pytest.mark.ci
async def test_a_clean_stop_writes_the_note_that_still_waits(tmp_path, monkeypatch):
    monkeypatch.setattr(json_files, "FLUSH_SECONDS", PATIENCE_S)
    async with running(one_member_config(tmp_path)) as one:
        notes, server = one.daemon.note_file, one.daemon._port_server
        stop = server.stop

        async def stop_with_a_last_note(grace):
            await asyncio.gather(stop(grace), one.daemon._socket_server.stop(grace))
            notes.keep(Note(None, Millis(0)))
            await asyncio.sleep(0)  # The first note's write begins, so the second must wait.
            notes.keep(Note(None, Millis(0), Term(64)))

        monkeypatch.setattr(server, "stop", stop_with_a_last_note)
    assert notes.read().highest_foreign == 64
