"""Advice about a setting of HTCondor names the file that sets it, and works when it is followed."""

import dataclasses
import os
import re
import socket
from pathlib import Path

import pytest

from hadelect.admin.setup import steps
from hadelect.admin.setup.carried_file import Purpose
from hadelect.admin.setup.own_scheduler import OwnScheduler
from hadelect.config import own_entry
from hadelect.config.model import Address, ControlleeSpec
from hadelect.core.frozen import replace
from hadelect.schedulers.htcondor import NegotiatorRecipe, ScheddRecipe
from hadelect.schedulers.recipe import Instruction, Pool, SetupError, deploy
from tests.schedulers.condor_tools import CONFIG_VAL, install_tool
from tests.support.configs import config_in

HEADS = (Address("cm1:1", "cm1", 1), Address("cm2:1", "cm2", 1))
WITNESS = Address("login:1", "login", 1)
POOL = Pool(HEADS, (WITNESS,), None, (Path("/ha"),), False, ControlleeSpec("X", ()))
BOTH = "COLLECTOR_HOST = cm1, cm2\n"


@pytest.fixture
def local(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The file that HTCondor reads last. As on Debian, cm1 finds itself at 127.0.1.1."""

    def resolve(host: str, *_: object, **__: object) -> list[tuple]:
        return [(0, 0, 0, "", ({"cm1": "127.0.1.1", "cm2": "10.77.0.2"}.get(host, host), 0))]

    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    monkeypatch.setattr(own_entry, "own_addresses", lambda: frozenset({"10.77.0.1"}))
    install_tool(tmp_path, "condor_config_val", CONFIG_VAL)
    (tmp_path / "conf").write_text(
        f"SBIN = {tmp_path}\nSPOOL = /spool\nLOCAL_CONFIG_DIR = {tmp_path}/config.d\n"
        f"LOCAL_CONFIG_FILE = {tmp_path}/local\n"
    )
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setenv("CONDOR_CONFIG", str(tmp_path / "conf"))
    return tmp_path / "local"


def lines_for(file: Path, advised: list[Instruction]) -> list[str]:
    named = (step for step in advised if re.search(rf"at the end of {file}\b", step.text))
    return [line for step in named for line in step.commands]


def follow(file: Path, advised: list[Instruction]) -> None:
    assert lines_for(file, advised)
    file.write_text("\n".join([file.read_text(), *lines_for(file, advised), ""]))


@pytest.mark.parametrize("line", ["COLLECTOR_HOST = cm1", f"{BOTH}MASTER_HA_LIST = negotiator"])
def test_activate_refuses_only_until_the_advice_is_followed(local: Path, line: str):
    local.write_text(line)
    follow(local, NegotiatorRecipe().required_changes(POOL))
    assert not NegotiatorRecipe().required_changes(POOL)


def test_a_witness_is_told_its_own_files_and_prefixes(local: Path):
    local.write_text(f"{BOTH}SCHEDD.SCHEDD_INTERVAL = 300\n")
    advised = steps.of_witness(WITNESS, Purpose.FOUNDER, POOL, NegotiatorRecipe())
    assert lines_for(local, advised) == ["SCHEDD.SCHEDD_INTERVAL = 30"]
    assert "SCHEDD.QUERY_TIMEOUT = 5" in advised[0].commands


def test_no_startd_is_told_to_try_a_dead_collector_every_half_minute(local: Path):
    """The printed lines are those of the example file, which explains them."""
    local.write_text(BOTH)
    lines = NegotiatorRecipe().preparations_everywhere(POOL)[0].commands
    example = (deploy() / "htcondor/50-central-managers.config").read_text().splitlines()
    assert [line for line in example if not line.startswith("#")][-len(lines) :] == list(lines)
    short = [line.partition(".")[0] for line in lines if line.endswith("AVOIDANCE_TIME = 30")]
    assert short == ["SCHEDD", "NEGOTIATOR"]


def test_a_collector_that_is_listed_by_address_is_not_added_by_name(local: Path):
    local.write_text("COLLECTOR_HOST = 10.77.0.1:9619, 10.77.0.2\n")
    assert not NegotiatorRecipe().required_changes(POOL)


def test_deactivate_requires_that_htcondor_reads_hadelects_file_last(local: Path):
    local.write_text("DAEMON_LIST = MASTER, COLLECTOR\n")
    follow(local, NegotiatorRecipe().required_changes_without_pool(POOL))
    assert f"include ifexist : {local.parent}/config.d/99-hadelect.config" in local.read_text()
    assert not NegotiatorRecipe().required_changes_without_pool(POOL)


def test_a_failed_check_of_daemon_list_shows_advice_and_not_its_command(local: Path):
    local.write_text("DAEMON_LIST = MASTER, NEGOTIATOR\n")
    spec, said = ControlleeSpec("NEGOTIATOR", (f"{local.parent}/condor_negotiator",)), []
    config = replace(config_in(local.parent, HEADS[0], HEADS), controllee=spec)
    own = OwnScheduler(config, "", said.append)
    with pytest.raises(SetupError, match=rf"(?s)^This line overrides.*{local}"):
        own.run(own.stop())
    assert "grep" not in str(said)


def test_htcondors_own_failover_of_a_schedd_is_named(local: Path):
    """`activate` refuses only if the schedd in MASTER_HA_LIST uses the pool's queue."""
    local.write_text("MASTER_HA_LIST = SCHEDD\nALLOW_WRITE_SCHEDD = ann\n")
    recipe, same_queue = ScheddRecipe(), dataclasses.replace(POOL, state=(Path("/spool"),))
    beside, access, _ = recipe.preparations(POOL)
    assert f"MASTER_HA_LIST of {local}" in beside.text
    assert lines_for(local, [access])
    assert not recipe.required_changes(POOL)
    follow(local, recipe.required_changes(same_queue))
    assert not recipe.required_changes(same_queue)
