"""Only a pool that systemd's units can run is sent to `systemctl` and `activate`."""

import shutil

import pytest
from click.testing import CliRunner

from hadelect.cli.main import cli
from hadelect.config import daemon_advice, places
from hadelect.reports.status.status_json import status_dict
from tests.reports.faults.pools import POOLS, view_of

FOR_UNITS = ("systemctl", "journalctl", "hadelect activate")


@pytest.mark.parametrize("command", ["status", "retry"])
@pytest.mark.parametrize("lacking", ["", "systemd", "the unit", "the usual file"])
def test_the_advice_fits_the_machine(pool, tmp_path, monkeypatch, command, lacking):
    usual = tmp_path / "usual.conf"
    shutil.copy(pool.config, usual)
    monkeypatch.setattr(places, "DEFAULT_PATH", usual)
    monkeypatch.setattr(daemon_advice, "SYSTEMD_RUNS", tmp_path / "systemd")
    monkeypatch.setattr(daemon_advice, "UNIT_DIRECTORIES", [tmp_path])
    if lacking != "systemd":
        (tmp_path / "systemd").mkdir()
    if lacking != "the unit":
        (tmp_path / "hadelect-had.service").touch()
    environ = {"HADELECT_CONFIG": str(pool.config)} if lacking == "the usual file" else {}
    said = CliRunner().invoke(cli, [command], env=environ).output
    assert ("`hadelect had`" in said) == bool(lacking)
    assert any(word in said for word in FOR_UNITS) != bool(lacking)


@pytest.mark.parametrize("name", POOLS)
def test_no_status_of_a_pool_by_hand_names_systemd(monkeypatch, name):
    monkeypatch.setattr(daemon_advice, "_has_units", False)
    said = str(status_dict(view_of(**POOLS[name])))
    assert [word for word in FOR_UNITS if word in said] == []
