"""What `hadelect init` reads in each scheduler's own files."""

import os
import re
import socket
import subprocess
from pathlib import Path

import pytest

from hadelect.admin.setup.own_scheduler import OwnScheduler
from hadelect.admin.setup.pool import settings_in
from hadelect.config.load import load
from hadelect.config.model import Address, CheckSpec, ControlleeSpec
from hadelect.config.schema import LONG_LEASE
from hadelect.core.frozen import replace
from hadelect.schedulers import torque
from hadelect.schedulers.recipe import Pool, deploy
from hadelect.schedulers.state_faults import crowded_state
from hadelect.schedulers.table import recipe_for
from tests.admin.setup.conftest import MEMBERS, NO_ARBITER, WITNESS, SetupMachine, commands
from tests.schedulers.condor_tools import CONFIG_VAL, install_tool
from tests.support.configs import config_in

HOST = socket.gethostname().partition(".")[0]
ADDRESS = ("--address", "10.0.0.100/24")


@pytest.fixture(autouse=True)
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The three schedulers are installed here."""
    home = tmp_path / "home"
    (home / "server_priv").mkdir(parents=True)
    for program in ("slurmctld", "pbs_server", "condor_negotiator", "condor_schedd"):
        (home / program).touch(0o755)
    install_tool(home, "condor_config_val", CONFIG_VAL)
    (home / "server_name").write_text("127.0.0.1,10.77.0.2\n")
    (home / "slurm.conf").write_text("ClusterName=c\nInclude more.conf\nMessageTimeout=30\n")
    (home / "more.conf").write_text(
        f"SlurmctldHost=127.0.0.1,10.77.0.2(10.0.0.100)\nStateSaveLocation={home}/server_priv\n"
    )
    (home / "condor_config").write_text(
        f"SBIN = {home}\nSPOOL = {home}\nHAD_LIST = 127.0.0.1:51450, 10.77.0.2:51450\n"
    )
    monkeypatch.setenv("PATH", f"{home}:{os.environ['PATH']}")
    monkeypatch.setenv("PBS_HOME", str(home))
    monkeypatch.setenv("SLURM_CONF", str(home / "slurm.conf"))
    monkeypatch.setenv("CONDOR_CONFIG", str(home / "condor_config"))
    return home


def recipe_of(machine: SetupMachine):
    """Return the recipe and the pool as `activate` has them."""
    pool = Pool.of(settings_in(machine.conf.read_text(), machine.conf))
    return recipe_for(pool.controllee), pool


@pytest.mark.full
@pytest.mark.parametrize(
    ("scheduler", "example"),
    [
        ("htcondor", "htcondor/hadelect.conf"),
        ("slurm", "slurm/hadelect.conf"),
        ("torque", "pbs/hadelect-replicated.conf"),
    ],
)
def test_init_writes_the_settings_of_the_example(
    machine: SetupMachine, home: Path, scheduler, example
):
    """Only host names and paths may differ. The scheduler's own files stay unchanged."""
    theirs = {path: path.read_bytes() for path in home.iterdir() if path.is_file()}
    machine.init("--scheduler", scheduler, *WITNESS, *ADDRESS * (scheduler == "slurm"))
    written, wanted = (
        dict(settings_in(path.read_text(), path).in_force())
        for path in (machine.conf, deploy() / example)
    )
    differing = {name for name in wanted if wanted[name] != written[name]}
    assert {name for name in differing if "/" not in wanted[name] + written[name]} <= {
        *("HAD_LIST", "HAD_WITNESS_LIST", "HAD_ARGS", "REPLICATION_LIST", "REPLICATION_ARGS")
    }
    assert {name for name in wanted if wanted[name] and not written[name]} == {
        *("HAD_ARGS", "REPLICATION_ARGS")
    }
    assert list(machine.root.glob("etc/systemd/system/hadelect-had.service.d/*.conf"))
    assert {path: path.read_bytes() for path in theirs} == theirs


@pytest.mark.ci
@pytest.mark.parametrize(
    ("scheduler", "lease"),
    [("slurm", LONG_LEASE), ("schedd", LONG_LEASE), ("torque", LONG_LEASE), ("htcondor", 3)],
)
def test_a_scheduler_with_a_queue_gets_the_long_lease(machine: SetupMachine, scheduler, lease):
    machine.init("--scheduler", scheduler, *MEMBERS, *WITNESS, *ADDRESS)
    assert load(machine.conf).lease == lease


@pytest.mark.ci
def test_slurms_own_backup_suggests_a_shared_state(machine: SetupMachine, home: Path):
    with (home / "more.conf").open("w") as file:
        file.write(f"SlurmctldHost=127.0.0.1\nSlurmctldHost=10.77.0.2\nStateSaveLocation={home}\n")
    assert "backup controller" in machine.init("--scheduler", "slurm", *ADDRESS, code=1).stderr
    report = machine.init_json("--scheduler", "slurm", *ADDRESS, "--state-is", "shared")
    assert "Mount it, unless" in report["steps"][1]["text"]
    config = load(machine.conf)
    assert (config.replication, config.lock_file) == (None, home / "hadelect.lock")
    assert f"SlurmctldHost={HOST},10.77.0.2(10.0.0.100)" in commands(report)
    (drop_in,) = machine.root.glob("etc/systemd/system/*.d/*")
    assert "hadelect-replication" not in drop_in.read_text()


@pytest.mark.ci
def test_slurms_hooks_are_free_for_the_administrator(machine: SetupMachine):
    machine.init("--scheduler", "slurm", *NO_ARBITER, *ADDRESS)
    config = load(machine.conf)
    assert (config.scheduler, config.actions) == ("slurm", ())
    assert config.check == CheckSpec(interval=40, failures=3, timeout=40, is_built_in=True)
    slower = ["SLURMCTLD_CHECK_TIMEOUT=90", "SLURMCTLD_CHECK_INTERVAL=100"]
    wanted = CheckSpec(100, 3, 90, is_built_in=True, is_timeout_chosen=True)
    assert load(machine.conf, slower).check == wanted
    assert not load(machine.conf, ["SLURMCTLD_CHECK_FAILURES=3"]).check.is_built_in


@pytest.mark.ci
@pytest.mark.parametrize(("address", "is_advised"), [("10.0.0.100", False), ("10.0.0.7", True)])
def test_slurm_conf_must_name_the_address(machine: SetupMachine, home: Path, address, is_advised):
    machine.init("--scheduler", "slurm", *NO_ARBITER, "--address", f"{address}/24")
    more = home / "more.conf"
    more.write_text(more.read_text().replace("127.0.0.1", HOST))
    recipe, pool = recipe_of(machine)
    assert bool(recipe.required_changes(pool)) == is_advised
    assert bool(recipe.required_changes_without_pool(pool)) != is_advised


def test_torque_needs_no_hooks_and_its_steps_name_each_head_node(machine: SetupMachine, home: Path):
    (home / "server_name").write_text("127.0.0.1:15011\n")
    printed = commands(
        machine.init_json("--scheduler", "torque", "--members", "127.0.0.1,10.77.0.2", *NO_ARBITER)
    )
    config = load(machine.conf)
    assert (config.scheduler, config.actions) == ("torque", ())
    assert config.controllee.argv[0] == str(home / "pbs_server")
    assert f"echo 127.0.0.1:15011,10.77.0.2:15011 > {home}/server_name" in printed
    assert not [command for command in printed if command.startswith("qmgr")]
    (home / "mom_priv").mkdir()
    (home / "mom_priv/config").write_text("$pbsserver old\n$logevent 255")
    (tell_mom,) = [command for command in printed if "mom_priv" in command]
    subprocess.run(["sh", "-ec", tell_mom], check=True)
    assert (home / "mom_priv/config").read_text() == (
        "$logevent 255\n$pbsserver 127.0.0.1:15011\n$pbsserver 10.77.0.2:15011\n"
    )


def test_torque_goes_back_under_a_name_to_which_dynamic_dns_has_added_the_service_address(
    machine: SetupMachine, home: Path, monkeypatch: pytest.MonkeyPatch
):
    machine.init("--scheduler", "torque", *NO_ARBITER, *ADDRESS)
    (home / "server_name").write_text("head1\n")
    recipe, pool = recipe_of(machine)
    found = [(0, 0, 0, "", (ip, 0)) for ip in ("10.0.0.1", "10.0.0.100")]
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: found)
    assert not recipe.required_changes_without_pool(pool)


@pytest.mark.parametrize("name", ["pbs.example.org", ""])
def test_torque_knows_a_service_address_by_its_name(machine: SetupMachine, home, monkeypatch, name):
    monkeypatch.setattr(torque.recipe, "name_of", lambda _: name)
    report = machine.init_json("--scheduler", "torque", *NO_ARBITER, *ADDRESS)
    assert f"qmgr -c 'set server managers += root@{name or 'NAME'}'" in commands(report)
    assert f"echo {name or 'NAME'} > {home}/server_name" in commands(report)
    assert any("It is NAME" in step["text"] for step in report["steps"]) == (not name)


@pytest.mark.ci
def test_torques_home_is_one_word_in_commands(machine: SetupMachine, home: Path, monkeypatch):
    odd = home / "R&D;it's"
    odd.symlink_to(home)
    monkeypatch.setenv("PBS_HOME", str(odd))
    printed = commands(
        machine.init_json("--scheduler", "torque", "--members", "127.0.0.1,10.77.0.2", *NO_ARBITER)
    )
    assert load(machine.conf).controllee.argv[-1] == str(odd)
    (home / "mom_priv").mkdir()
    (home / "mom_priv/config").touch()
    writing = [command for command in printed if "R&D" in command]
    subprocess.run(["sh", "-ec", "\n".join(writing)], check=True, cwd=home)
    assert len(writing) == 3
    assert "CLIENTRETRY" in (home / "torque.cfg").read_text()


def test_root_runs_nothing_of_an_installation_that_the_schedulers_user_may_own(home: Path):
    (home / "sync").write_text("#!/bin/sh\nexit 1\n")
    (home / "sync").chmod(0o755)
    me, libraries = Address("localhost:1", "localhost", 1), (("LD_LIBRARY_PATH", str(home)),)
    spec = ControlleeSpec("PBS_SERVER", (str(home / "pbs_server"),), libraries, "nobody")
    own = OwnScheduler(replace(config_in(home, me, (me,)), controllee=spec), "", print)
    own.run(["sync --version"])
    own.run([f'test "$LD_LIBRARY_PATH" != "{home}"'])
    qterm = own.recipe.stop(own.pool)[0]
    assert qterm.startswith("runuser -u nobody -- env ")
    assert f" LD_LIBRARY_PATH={home} " in qterm


def test_the_negotiators_commands_run_as_its_user_and_its_unit_stays(home: Path):
    recipe = recipe_for(
        ControlleeSpec("NEGOTIATOR", (str(home / "condor_negotiator"),), (), "root")
    )
    commands = "\n".join([*recipe.stop(None), *recipe.takeover(None), *recipe.handback(None)])
    assert commands.count("runuser -u root") == len(
        re.findall(r"\bcondor_(rec|config_v)", commands)
    )
    assert (recipe.unit, recipe.former_unit) == ("", "condor")


def test_slurm_needs_an_address(machine: SetupMachine):
    assert "--address is needed" in machine.init("--scheduler", "slurm", code=2).stderr


@pytest.mark.ci
def test_init_replaces_the_shared_port_and_keeps_the_primary_and_the_other_daemons(
    machine: SetupMachine, home: Path
):
    with (home / "condor_config").open("a") as file:
        file.write(
            "HAD_LIST = <127.0.0.1:9618?sock=had>, 10.77.0.2:9618\nHAD_USE_PRIMARY = TRUE\n"
            "DAEMON_LIST = MASTER COLLECTOR NEGOTIATOR HAD SCHEDD\n"
        )
    machine.init("--scheduler", "htcondor")
    config = load(machine.conf)
    assert [entry.name for entry in config.members] == ["127.0.0.1:51450", "10.77.0.2:51450"]
    assert config.use_primary
    assert config.replication.roots == (home / "Accountantnew.log",)
    recipe, pool = recipe_of(machine)
    assert "'DAEMON_LIST = MASTER, COLLECTOR, SCHEDD'" in recipe.takeover(pool)[0]
    assert "LOCAL_CONFIG_DIR" in str(recipe.required_changes(pool))


@pytest.mark.ci
def test_htcondors_port_and_configuration_are_kept(machine: SetupMachine, home: Path):
    with (home / "condor_config").open("a") as file:
        file.write(f"COLLECTOR_HOST = 127.0.0.1:9619\nLOCAL_CONFIG_DIR = /a, {home}/my.d\n")
    printed = commands(machine.init_json("--scheduler", "htcondor"))
    assert "COLLECTOR_HOST = 127.0.0.1:9619, 10.77.0.2:9619" in printed
    recipe, pool = recipe_of(machine)
    assert recipe.takeover(pool)[0].endswith(f" {home}/my.d/99-hadelect.config")
    assert recipe.required_changes(pool)[0].commands == (
        "COLLECTOR_HOST = 127.0.0.1:9619, 10.77.0.2:9619",
    )
    given = load(machine.conf).controllee.environment
    assert given == (("CONDOR_CONFIG", f"{home}/condor_config"),)


@pytest.mark.ci
def test_a_new_central_manager_needs_the_pools_configuration(machine: SetupMachine, home: Path):
    with (home / "condor_config").open("a") as file:
        file.write(f"SPOOL = {home}/never/made\n")
    assert "copy /etc/condor from" in machine.init("--scheduler", "htcondor").stdout
    recipe, pool = recipe_of(machine)
    assert "copy /etc/condor from" in str(recipe.required_changes(pool))


@pytest.mark.ci
def test_the_schedd_gets_a_spool_of_its_own(machine: SetupMachine, home: Path):
    options = (
        "--scheduler",
        "schedd",
        "--members",
        "127.0.0.1,10.77.0.2",
        *NO_ARBITER,
        *ADDRESS,
        "--state",
    )
    assert "SPOOL of HTCondor's other" in machine.init(*options, home, code=1).stderr
    machine.init(*options, home / "server_priv")
    given = dict(load(machine.conf).controllee.environment)
    assert given["_CONDOR_SPOOL"] == f"{home}/server_priv"
    assert given["_CONDOR_JOB_QUEUE_LOG"] == f"{home}/server_priv/job_queue.log"


@pytest.mark.ci
def test_a_second_schedd_needs_another_port_and_gets_another_name(
    machine: SetupMachine, home: Path
):
    options = ("--scheduler", "schedd", "--members", "127.0.0.1,10.77.0.2", *NO_ARBITER, "--state")
    machine.init(*options, home / "server_priv", *ADDRESS)
    second = (*options, home / "q", "--address", "10.77.0.101/24", "--dry-run")
    assert "`--pool-name NAME`" in machine.init(*second, code=1).stderr
    second += ("--pool-name", "q", "--set", f"HAD_STATE_DIR={home}/q.state")
    assert "SCHEDD_ARGS: port 9615 is not free" in machine.init(*second, code=1).stderr
    port = "SCHEDD_ARGS=-f -p 9616"
    printed = "\n".join(commands(machine.init_json(*second, "--set", port)))
    assert all(word in printed for word in ('"ha-q@"', ":9616>", "/ha-q.ad"))


@pytest.mark.parametrize(
    ("scheduler", "file"),
    [("htcondor", "condor_config"), ("slurm", "more.conf"), ("torque", "server_name")],
)
def test_a_configuration_that_cannot_be_read_is_refused(
    machine: SetupMachine, home: Path, scheduler, file
):
    (home / file).unlink()
    assert "cannot be read" in machine.init("--scheduler", scheduler, code=1).stderr


@pytest.mark.parametrize(
    "lines",
    [
        "",
        "StateSaveLocation=/var/spool/",
        "StateSaveLocation=/var/tmp",
        "StateSaveLocation=/var/lib",
        "StateSaveLocation=/var/spool/slurmd",
        "StateSaveLocation={home}/server_priv SlurmdSpoolDir={home}/server_priv",
        "StateSaveLocation={home}/server_priv SlurmdSpoolDir={home}/server_priv/d.%n",
        "StateSaveLocation={home}/server_priv SlurmdSpoolDir={home}/link/d",
    ],
)
def test_a_directory_of_other_programs_is_not_replicated(machine: SetupMachine, home: Path, lines):
    (home / "link").symlink_to("server_priv")
    (home / "more.conf").write_text(f"SlurmctldHost=127.0.0.1,10.77.0.2\n{lines.format(home=home)}")
    refusal = machine.init(
        "--scheduler", "slurm", *NO_ARBITER, *ADDRESS, "--state-is", "local", code=1
    ).stderr
    file = "more.conf" if lines else "slurm.conf"
    assert f"name that directory in StateSaveLocation of {home}/{file}" in refusal
    assert not machine.root.exists()


@pytest.mark.ci
def test_a_pool_that_replicates_slurmds_files_is_warned(machine: SetupMachine, home: Path):
    """An error would keep the pool's daemons from starting."""
    machine.init("--scheduler", "slurm", *ADDRESS, *WITNESS)
    with (home / "more.conf").open("a") as file:
        file.write(f"SlurmdSpoolDir={home}/server_priv/d\n")
    printed = machine.config_warnings()
    assert f"warning: STATE_FILE: {home}/server_priv also holds SlurmdSpoolDir" in printed
    config = load(machine.conf)
    (warning,) = crowded_state(config.controllee, config.replication.roots)
    assert warning in printed
