"""`init` names every port at which the schedd and its shadows listen."""

import os

import pytest

from hadelect.admin.setup.pool import settings_in
from hadelect.schedulers.htcondor import ScheddRecipe
from hadelect.schedulers.recipe import Pool
from tests.schedulers.condor_tools import CONFIG_VAL, install_tool


@pytest.mark.parametrize(
    ("own", "printed", "written"),
    [
        ("", "21000 to 31999", "21000"),
        ("LOWPORT = 9700\nHIGHPORT = 9999", "9700 to 9999", None),
        ("LOWPORT = 1\nHIGHPORT = 2\nIN_LOWPORT = 7000\nIN_HIGHPORT = 8000", "7000 to 8000", None),
    ],
)
def test_the_shadows_get_a_range_of_ports_unless_they_have_one(
    tmp_path, monkeypatch, own, printed, written
):
    install_tool(tmp_path, "condor_config_val", CONFIG_VAL)
    install_tool(tmp_path, "condor_schedd", "true")
    (tmp_path / "conf").write_text(f"SBIN = {tmp_path}\nSPOOL = {tmp_path}\n{own}\n")
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setenv("CONDOR_CONFIG", str(tmp_path / "conf"))
    text = f"HAD_LIST = cm1:51450\nSTATE_FILE = /ha\n{ScheddRecipe().lines()}"
    pool = Pool.of(settings_in(text, tmp_path / "hadelect.conf"))
    assert dict(pool.controllee.environment).get("_CONDOR_LOWPORT") == written
    (step,) = [one for one in ScheddRecipe(pool.controllee).preparations(pool) if not one.commands]
    assert "9615 for TCP and UDP" in step.text
    assert printed in step.text
