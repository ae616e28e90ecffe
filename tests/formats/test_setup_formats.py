"""The files of `hadelect init` and `hadelect drill`."""

import json
import shutil
from pathlib import Path

import pytest

from hadelect.admin.setup.carried_file import CarriedFile, Purpose, read_carried_file
from hadelect.admin.setup.certificates import Authority, Identity
from hadelect.state_dir import activation
from hadelect.state_dir.activation import Activation, Stage
from hadelect.state_dir.drill_results import DrillResults

HERE = Path(__file__).parent


def test_the_stage_of_activation_is_read_and_written_unchanged(tmp_path: Path) -> None:
    assert activation.read(tmp_path) == Activation(Stage.ACTIVE)
    shutil.copy(HERE / "activation.json-1", tmp_path / "activation.json")
    found = activation.read(tmp_path)
    assert found == Activation(Stage.DEACTIVATED, "cm2:51450")
    activation.write(tmp_path, found)
    assert (tmp_path / "activation.json").read_bytes() == (HERE / "activation.json-1").read_bytes()


@pytest.mark.parametrize("text", ["", "[]", '{"format": 2, "stage": "active"}'])
def test_a_damaged_stage_is_read_as_waiting(tmp_path: Path, text: str) -> None:
    (tmp_path / "activation.json").write_text(text)
    assert activation.read(tmp_path).stage is Stage.WAITING


def test_an_order_to_adopt_counts_only_in_its_boot(tmp_path: Path) -> None:
    activation.write(tmp_path, Activation(Stage.WAITING))
    activation.order_adoption(tmp_path)
    assert activation.is_adoption_ordered(tmp_path)
    (tmp_path / "replication.adopt").write_text("another boot")
    assert not activation.is_adoption_ordered(tmp_path)


def test_the_times_of_a_drill_are_read(tmp_path: Path) -> None:
    shutil.copy(HERE / "drill.json-1", tmp_path / "drill.json")
    results = DrillResults(tmp_path)
    assert (results.passed, results.failed) == (
        {"cm2:51450": 1798287852},
        {"cm1:51450": 1798287858},
    )


@pytest.mark.parametrize("text", ["", "[]", '{"format": 1, "passed": {"cm1:51450": "x"}}'])
def test_damaged_drill_results_mean_that_no_member_has_passed(tmp_path: Path, text: str) -> None:
    (tmp_path / "drill.json").write_text(text)
    assert DrillResults(tmp_path).passed == {}


@pytest.mark.parametrize(("sample", "name"), [("carry-1.json", ""), ("carry-2.json", "schedd")])
def test_a_carried_file_of_an_older_format_is_read(tmp_path: Path, sample: str, name: str) -> None:
    """The sample has no key, so the test adds a new one."""
    identity = Authority.new("pool").issue(["cm2"])
    body = json.loads((HERE / sample).read_text())
    body |= {name: getattr(identity, name).decode() for name in ("cert", "key", "ca")}
    (tmp_path / "cm2.json").write_text(json.dumps(body))
    carried = read_carried_file(tmp_path / "cm2.json")
    assert (carried.host, carried.purpose, carried.identity) == ("cm2", Purpose.FOUNDER, identity)
    assert carried.pool_name == name


def test_a_carried_file_of_format_3_is_read_and_written_unchanged(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The sample has words in place of a key and certificates."""
    monkeypatch.setattr(Identity, "is_whole_for", lambda *_: True)
    conf, identity = "HAD_LIST = cm1:51451, cm2:51451\n", Identity(b"cert", b"key", b"ca")
    carried = CarriedFile("cm2", Purpose.FOUNDER, conf, identity, "schedd")
    assert read_carried_file(HERE / "carry-3.json") == carried
    assert carried.packed() == (HERE / "carry-3.json").read_bytes()
