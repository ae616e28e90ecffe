"""Every later release reads all values of an earlier election.record and tree.json.

`make_record_samples.py` wrote the samples with each release's own code (438c4c2 for format 1).
"""

import json
import shutil
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from hadelect.core.frozen import replace
from hadelect.state_dir import record_file
from hadelect.state_dir.record_codec import FORMAT, Memory, encode
from hadelect.state_dir.record_file import RecordFile, StateDirError
from hadelect.supervisor import double_slot_file, previous_run
from hadelect.supervisor.spec import ConfigurationError
from tests.formats.samples import (
    AGREED,
    BOOT,
    CHANGING,
    HERE,
    LEFT_EARLY,
    MARKED,
    NEWEST,
    TIMED,
    VOTERS,
    read_record_file,
)

REMEDY = r"was written by a newer hadelect \(format 99\): install the release that wrote it"


def body_of(path: Path) -> Any:
    with path.open("rb") as file:
        newest = double_slot_file.read(file.fileno()).newest
    assert newest
    return json.loads(newest.content)


def write_changed_sample(sample: str, path: Path, *, without: str = "", **fields: object) -> bytes:
    """Write the sample to `path` with other fields, and return the file's bytes."""
    body = body_of(HERE / sample) | fields
    body.pop(without, None)
    double_slot_file.create(str(path), json.dumps(body).encode())
    return path.read_bytes()


# --- election.record -----------------------------------------------------------------------------


def test_a_sample_of_the_record_opens_whole(tmp_path: Path) -> None:
    shutil.copy(HERE / "election.record-1", tmp_path / record_file.FILE)
    found = read_record_file(tmp_path)
    assert found.found == Memory(VOTERS, BOOT, NEWEST)
    assert (found.voters, found.warnings) == (VOTERS, ())


@pytest.mark.parametrize("key", sorted(body_of(HERE / "election.record-1")["record"]))
def test_a_record_that_lacks_a_key_is_damaged(tmp_path: Path, key: str) -> None:
    """No key has a default, because the missing value may have been a promise."""
    record = body_of(HERE / "election.record-1")["record"]
    del record[key]
    write_changed_sample("election.record-1", tmp_path / record_file.FILE, record=record)
    with pytest.raises(StateDirError, match=f"is damaged .*{key} is missing"):
        read_record_file(tmp_path)


def test_the_machine_id_of_a_voter_is_read_and_written_again(tmp_path: Path) -> None:
    """The optional key `machines` identifies each voter by its position in the member lists."""
    agreed = body_of(HERE / "election.record-5")["agreed"] | {"machines": [[2, "c0ffee"]]}
    write_changed_sample("election.record-5", tmp_path / record_file.FILE, agreed=agreed)
    found = read_record_file(tmp_path).found
    assert found.record.config.now.machines == (("w:51450", "c0ffee"),)
    assert json.loads(encode(found))["agreed"] == agreed


def test_a_newer_record_is_refused_unless_it_says_that_we_can_read_it(tmp_path: Path) -> None:
    path = tmp_path / record_file.FILE
    content = write_changed_sample("election.record-1", path, format=99, record={"new": "words"})
    with pytest.raises(StateDirError, match=REMEDY):
        read_record_file(tmp_path)
    assert path.read_bytes() == content
    write_changed_sample("election.record-6", path, format=99, readable_by=3, new="word")
    assert read_record_file(tmp_path).found.record == LEFT_EARLY


@pytest.mark.parametrize(("number", "record"), [(2, AGREED), (3, TIMED)])
def test_a_sample_with_an_agreed_configuration_opens_whole(tmp_path, number, record):
    """The samples contain an unfinished change of the members, and a pause."""
    sample = HERE / f"election.record-{number}"
    shutil.copy(sample, tmp_path / record_file.FILE)
    assert read_record_file(tmp_path).found == Memory(VOTERS, BOOT, record)
    assert body_of(sample)["readable_by"] == number


def test_a_sample_with_the_mode_opens_whole(tmp_path):
    """Release 0.2.0 must be able to read this record, too."""
    shutil.copy(HERE / "election.record-4", tmp_path / record_file.FILE)
    assert read_record_file(tmp_path).found == Memory(VOTERS, BOOT, replace(TIMED, mode="majority"))
    assert body_of(HERE / "election.record-4")["readable_by"] == 3


def test_a_sample_with_the_state_mark_opens_whole(tmp_path):
    """Releases 0.2.0 and 0.3.0 must be able to read this record, too."""
    shutil.copy(HERE / "election.record-5", tmp_path / record_file.FILE)
    assert read_record_file(tmp_path).found == Memory(VOTERS, BOOT, MARKED)
    assert body_of(HERE / "election.record-5")["readable_by"] == 3


def test_a_sample_with_a_closed_mark_opens_whole(tmp_path):
    shutil.copy(HERE / "election.record-6", tmp_path / record_file.FILE)
    assert read_record_file(tmp_path).found == Memory(VOTERS, BOOT, LEFT_EARLY)
    assert LEFT_EARLY.mark.is_closed
    assert body_of(HERE / "election.record-6")["readable_by"] == 3


@pytest.mark.parametrize("mark", [[64, 0], [-1, 0, ""], [64, 0, "../x"], "64"])
def test_a_record_with_a_wrong_mark_is_damaged(tmp_path, mark):
    record = body_of(HERE / "election.record-5")["record"] | {"mark": mark}
    write_changed_sample("election.record-5", tmp_path / record_file.FILE, record=record)
    with pytest.raises(StateDirError, match=r"is damaged .*mark is"):
        read_record_file(tmp_path)


def test_our_record_has_all_keys_of_format_1_unchanged(tmp_path: Path) -> None:
    """An older release skips unknown keys, but needs all keys that it knows."""
    read_record_file(tmp_path)
    shutil.copy(HERE / "election.record-1", tmp_path / record_file.FILE)
    again = RecordFile(tmp_path, VOTERS)
    agreed = replace(CHANGING, number=1, before=None)
    again._write(Memory(VOTERS, BOOT, replace(NEWEST, config=agreed)))
    again.close(60)
    written, sample = body_of(tmp_path / record_file.FILE), body_of(HERE / "election.record-1")
    assert (written["format"], written["readable_by"]) == (FORMAT, 1)
    assert written["record"] | sample.pop("record") == written["record"]
    assert written | sample == written


# --- tree.json -----------------------------------------------------------------------------------


@pytest.mark.parametrize("sample", ["tree.json-1", "tree.json-1-external"])
def test_a_sample_of_the_tree_file_names_the_leftovers_of_its_own_boot_only(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, sample: str
) -> None:
    shutil.copy(HERE / sample, tmp_path / previous_run.FILE)
    assert previous_run.recorded_leftover(str(tmp_path), Mock()) is None, "of another boot"
    monkeypatch.setattr(previous_run, "boot_id", lambda: BOOT)
    monkeypatch.setattr(previous_run, "_recorded_tree", looked := Mock(return_value=None))
    left = previous_run.recorded_leftover(str(tmp_path), Mock())
    is_external = sample.endswith("external")
    assert (left is not None) == is_external
    kind, cgroup = ("cgroup", "/sys/fs/cgroup/hadelect-7") if is_external else ("namespace", "")
    looked.assert_called_once_with(kind, cgroup, 1234, 4711)


@pytest.mark.parametrize("key", sorted(body_of(HERE / "tree.json-1")))
def test_a_tree_that_lacks_a_key_is_damaged(tmp_path: Path, key: str) -> None:
    """A scheduler may still run that the incomplete file does not identify."""
    write_changed_sample("tree.json-1", tmp_path / previous_run.FILE, without=key)
    with pytest.raises(ConfigurationError, match=f"cannot be read .*{key}"):
        previous_run.recorded_leftover(str(tmp_path), Mock())


def test_a_newer_tree_file_is_refused_unless_it_says_that_we_can_read_it(tmp_path: Path) -> None:
    path = tmp_path / previous_run.FILE
    content = write_changed_sample("tree.json-1", path, format=99)
    with pytest.raises(ConfigurationError, match=REMEDY):
        previous_run.recorded_leftover(str(tmp_path), Mock())
    assert path.read_bytes() == content
    write_changed_sample("tree.json-1", path, format=99, readable_by=1, new="word")
    assert previous_run.recorded_leftover(str(tmp_path), Mock()) is None


def test_our_tree_file_has_all_keys_of_format_1_unchanged(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(previous_run, "boot_id", lambda: BOOT)
    monkeypatch.setattr(previous_run, "start_time", lambda _: 4711)
    previous_run.record(str(tmp_path), "namespace", 1234, "", None)
    written, sample = body_of(tmp_path / previous_run.FILE), body_of(HERE / "tree.json-1")
    assert written["format"] == previous_run.FORMAT
    assert written | sample == written
