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
from hadelect.config.collector_addresses import paired, parse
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
    """The printed lines are those of the manual, which explains them."""
    local.write_text(BOTH)
    lines = NegotiatorRecipe().preparations_everywhere(POOL)[0].commands
    page = (Path(__file__).parents[3] / "docs/admin/htcondor.md").read_text()
    assert "".join(f"    {line}\n" for line in lines) in page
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


@pytest.fixture
def addressed(local: Path, monkeypatch: pytest.MonkeyPatch) -> Pool:
    """The pool's collectors have addresses with names, and this machine is cm1."""
    names = {"collector1": "10.77.0.101", "collector2": "10.77.0.102"}
    plain, others = socket.getaddrinfo, names | {"login": "10.77.0.3", "other": "10.77.0.4"}
    monkeypatch.setattr(socket, "getaddrinfo", lambda host, *_, **__: plain(others.get(host, host)))
    back = {ip: name for name, ip in names.items()}
    monkeypatch.setattr(socket, "gethostbyaddr", lambda ip: (back.get(ip, "cm2"), [], [ip]))
    return dataclasses.replace(
        POOL, collectors=paired(parse("cm1=10.77.0.101 cm2=10.77.0.102"), HEADS)
    )


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("cm1", "collector1, collector2"),
        ("cm2:9620, 10.77.0.1:9619", "collector2:9620, collector1:9619"),
        (
            "cm1?sock=a, cm1?sock=b, other",
            "collector1?sock=a, collector1?sock=b, other, collector2?sock=a",
        ),
        ("10.77.0.101, collector2", "collector1, collector2"),
    ],
)
def test_collector_host_gets_the_collectors_names_with_the_old_ports(local, addressed, old, new):
    local.write_text(f"COLLECTOR_HOST = {old}\nNETWORK_INTERFACE = eth0\n")
    advised = NegotiatorRecipe().required_changes(addressed)
    assert lines_for(local, advised) == [
        "NETWORK_INTERFACE = 10.77.0.101",
        f"COLLECTOR_HOST = {new}",
    ]
    commands = [command for step in advised for command in step.commands]
    assert "systemctl enable --now collector-address@10.77.0.101" in commands
    assert "COLLECTOR_HOST_FOR_NEGOTIATOR = collector1" in commands
    follow(local, advised)
    assert not lines_for(local, NegotiatorRecipe().required_changes(addressed))


def test_covered_collectors_need_only_the_lines_of_the_example(local: Path, addressed: Pool):
    local.write_text("COLLECTOR_HOST = collector1, collector2\n")
    write, *_, restart = NegotiatorRecipe().preparations_everywhere(addressed)
    example = (deploy() / "htcondor/50-central-managers.config").read_text().splitlines()
    assert list(write.commands) == [line for line in example if line and line[0] != "#"][1:]
    assert write.commands[:2] == ("SCHEDD.QUERY_TIMEOUT = 5", "if version < 24.5")
    assert restart.commands == ("condor_restart -schedd",)


def test_an_address_whose_name_is_a_machines_is_refused(local: Path, addressed: Pool):
    local.write_text(BOTH)
    pool = dataclasses.replace(addressed, collectors=paired(parse("cm2=10.77.0.112"), HEADS))
    with pytest.raises(SetupError, match=r"10\.77\.0\.112.* has no name of its own"):
        NegotiatorRecipe().required_changes(pool)


def test_tokens_stay_valid_if_the_trust_domain_is_made_from_collector_host(local, addressed):
    local.write_text(f"{BOTH}TRUST_DOMAIN = $(COLLECTOR_HOST)\n")
    assert "TRUST_DOMAIN = cm1" in lines_for(local, NegotiatorRecipe().required_changes(addressed))


@pytest.mark.parametrize(
    ("program", "is_second"), [("$(SBIN)/condor_negotiator", True), ("/bin/other", False)]
)
def test_the_collectors_list_a_second_negotiator_of_the_site(
    local: Path, program: str, is_second: bool
):
    local.write_text(
        f"{BOTH}DAEMON_LIST = MASTER, COLLECTOR, NEGOTIATOR, NEG_GPU\nNEG_GPU = {program}\n"
    )
    written = re.findall(r"_CONDOR_NEGOTIATOR_\w+=\w+", NegotiatorRecipe().lines())
    environment = tuple(tuple(one.split("=")) for one in written)
    install = NegotiatorRecipe(ControlleeSpec("X", (), environment)).stop(POOL)[0]
    assert "DAEMON_LIST = MASTER, COLLECTOR, NEG_GPU" in install
    assert ("COLLECTOR_ALLOW_ONLY_ONE_NEGOTIATOR = False" in install) == is_second


def test_condor_had_is_told_the_address_that_it_will_have(local: Path, addressed: Pool):
    lists = "HAD_LIST = cm1:51450, <10.77.0.2:51450>\nREPLICATION_LIST = cm1:41450, cm2:41450\n"
    local.write_text(f"{BOTH}DAEMON_LIST = MASTER, HAD\n{lists}")
    advised = NegotiatorRecipe().required_changes(addressed)
    assert lines_for(local, advised)[:2] == [
        "HAD_LIST = collector1:51450, collector2:51450",
        "REPLICATION_LIST = collector1:41450, collector2:41450",
    ]
    follow(local, advised)
    assert not lines_for(local, NegotiatorRecipe().required_changes(addressed))


def test_deactivate_refuses_while_condor_had_would_exit(local: Path, addressed: Pool):
    local.write_text(f"{BOTH}DAEMON_LIST = MASTER, NEGOTIATOR\nHAD_LIST = cm1:51450, cm2:51450\n")
    assert not NegotiatorRecipe().required_changes_without_pool(addressed)
    local.write_text(f"{local.read_text()}NETWORK_INTERFACE = 10.77.0.101\n")
    follow(local, NegotiatorRecipe().required_changes_without_pool(addressed))
    assert not NegotiatorRecipe().required_changes_without_pool(addressed)
