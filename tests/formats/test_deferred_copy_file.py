"""base.json of a deferred saved copy."""

from pathlib import Path

from hadelect.core.replication.versions import Version
from hadelect.replication.store.deferred_copies import Base, read_base


def test_the_sample_opens_whole():
    found = read_base(Path(__file__).with_name("base.json-1"))
    assert found == Base(Version(64, 42, "ab" * 32), ((0, b"hash.7/job.7"),))


def test_a_damaged_file_names_no_version(tmp_path):
    for text in ("", "[]", '{"version": 3}'):
        (tmp_path / "base.json").write_text(text)
        assert read_base(tmp_path / "base.json") == Base(None, ())
