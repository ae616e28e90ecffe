"""The small files that the replication daemon writes in the background."""

from hadelect.replication.store.json_files import JsonFile


async def test_a_write_that_still_waits_at_the_close_raises_nothing(tmp_path):
    warnings = []
    file = JsonFile(tmp_path / "note", warnings.append)
    file.write({})
    file.close()
    await file._writing
    assert not warnings
