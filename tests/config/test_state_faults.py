"""Set-ups of STATE_FILE that cannot work: `check config` fails, but the daemons still load them."""

import os
import shutil
from pathlib import Path

import pytest
from click.testing import CliRunner

from hadelect.cli.check import check
from hadelect.config.load import load_replication
from hadelect.config.model import ControlleeSpec
from hadelect.config.state_faults import path_faults
from hadelect.schedulers.state_faults import scheduler_faults, state_outside_roots
from hadelect.schedulers.table import program_of
from tests.support import needs
from tests.support.mounting import bind_mounted


def state_place(spec):
    return program_of(spec).state_place()


def test_a_wildcard_in_state_file_fails_check_config_but_still_loads(
    valid_conf: Path, tmp_path: Path
) -> None:
    """A pool that has already run with this configuration must still be able to start."""
    sets = [
        "HAD_USE_REPLICATION = true",
        "REPLICATION_LIST = 127.0.0.1:6001, 127.0.0.1:6002, 127.0.0.1:6003",
        f"STATE_FILE = {tmp_path}/*.db",
        "HAD_ALLOW_UNFENCED = true",
    ]
    load_replication(valid_conf, sets, {})
    options = [word for one in sets for word in ("--set", one)]
    result = CliRunner().invoke(check, ["config", "--config", str(valid_conf), *options])
    assert result.exit_code == 2
    assert result.output.startswith("CRITICAL: 1 error; the daemons would start")
    assert f"error: STATE_FILE: {tmp_path}/*.db has a wildcard" in result.output


@pytest.mark.parametrize(
    ("name", "faults"), [("a?", 1), ("[ab]", 1), ("*/x", 1), ("[1]", 0), ("[1]/new", 0), ("new", 0)]
)
def test_a_wildcard_is_a_fault_unless_a_directory_has_that_very_name(
    tmp_path: Path, name: str, faults: int
) -> None:
    (tmp_path / "[1]").mkdir()
    assert len(list(path_faults([tmp_path / name]))) == faults


@pytest.mark.parametrize("name", ["state", "state/a b", "state/file", ".state.hadelect/x"])
def test_a_bind_mount_in_the_state_or_in_its_second_copy_is_a_fault(
    tmp_path: Path, name: str
) -> None:
    for directory in ("spool/state/a b", "spool/.state.hadelect/x", "spool/state2"):
        (tmp_path / directory).mkdir(parents=True)
    (tmp_path / "spool/state/file").touch()
    (tmp_path / "link").symlink_to("spool")
    point, roots = tmp_path / "spool" / name, [tmp_path / "link/state"]
    with bind_mounted(point, point):
        (fault,) = path_faults(roots)
        assert f"{point} is a mount point" in fault
    with bind_mounted(tmp_path / "spool/state2", tmp_path / "spool/state2"):
        assert not list(path_faults(roots))


def test_a_mount_that_another_one_hides_is_no_fault(tmp_path: Path) -> None:
    """The hidden mount is still in the mount table, but no path in the state leads to it."""
    for directory in ("spool/state/x", "disk/state/x"):
        (tmp_path / directory).mkdir(parents=True)
    below = tmp_path / "spool/state/x"
    with bind_mounted(below, below), bind_mounted(tmp_path / "disk", tmp_path / "spool"):
        assert not list(path_faults([tmp_path / "spool/state"]))


def slurmctld(home: Path, text: str) -> ControlleeSpec:
    (home / "slurm.conf").write_text(f"ClusterName=Demo\n{text}\n")
    return ControlleeSpec("SLURMCTLD", ("/opt/slurmctld", "-f", str(home / "slurm.conf")))


@pytest.mark.parametrize(
    ("text", "place"),
    [
        ("StateSaveLocation=/a", "/a"),
        ('statesavelocation = "/a b" # StateSaveLocation=/c', "/a b"),
        ("SlurmUser=slurm StateSaveLocation=\\\n/a", "/a"),
        ("StateSaveLocation=/a\nStateSaveLocation=/b", "/b"),
        ("StateSaveLocation=/a\nInclude demo.conf", "/included"),
        ("include %c.conf", "/included"),
        ("", "/var/spool"),
        ("StateSaveLocation=/a\nInclude missing.conf", None),
        ("Include slurm.conf", None),
        ("StateSaveLocation=relative", None),
        ("StateSaveLocation=/a\1", None),
    ],
)
def test_slurmctlds_state_is_found_only_if_slurm_conf_is_clear_and_readable(
    tmp_path: Path, text: str, place: str | None
) -> None:
    (tmp_path / "demo.conf").write_text("StateSaveLocation=/included\n")
    found = state_place(slurmctld(tmp_path, text))
    assert (found and str(found.path)) == place


def test_slurm_conf_is_named_by_the_option_f_or_else_by_the_environment(tmp_path: Path) -> None:
    """The file is unknown for a wrapper, and for a site's own build that names no file."""
    slurmctld(tmp_path, "StateSaveLocation=/a")
    conf = str(tmp_path / "slurm.conf")
    assert state_place(ControlleeSpec("X", ("/opt/slurmctld",), (("SLURM_CONF", conf),)))
    assert state_place(
        ControlleeSpec("X", ("/opt/slurmctld", f"-Df{conf}"), (("SLURM_CONF", "/"),))
    )
    assert not state_place(ControlleeSpec("X", ("/opt/slurmctld",), (("SLURM_CONF", ""),)))
    assert not state_place(ControlleeSpec("X", ("/opt/wrapper", "-f", conf)))


@pytest.mark.parametrize(
    ("place", "root", "faults"),
    [
        ("real/state", "real/state", 0),
        ("real/state/new", "real/state", 0),
        ("link/state", "real/state", 0),
        ("real/state", "link/state", 0),
        ("real/other", "real/state", 1),
        ("real", "real/state", 1),
        ("real/state/out", "real/state", 1),
    ],
)
def test_state_file_must_contain_the_schedulers_state(
    tmp_path: Path, place: str, root: str, faults: int
) -> None:
    """The check follows symbolic links, even a link that leads out of STATE_FILE."""
    (tmp_path / "real/state").mkdir(parents=True)
    (tmp_path / "link").symlink_to("real")
    (tmp_path / "real/state/out").symlink_to(tmp_path / "elsewhere")
    scheduler = slurmctld(tmp_path, f"StateSaveLocation={tmp_path / place}")
    assert len(list(state_outside_roots(scheduler, [tmp_path / root]))) == faults


def negotiator(home: Path, tool: str, *arguments: str) -> ControlleeSpec:
    """An installation of HTCondor whose condor_config_val runs these lines of shell."""
    (home / "bin").mkdir(exist_ok=True)
    (home / "bin/condor_config_val").write_text(f"#!/bin/sh\n{tool}\n")
    (home / "bin/condor_config_val").chmod(0o755)
    argv = (str(home / "sbin/condor_negotiator"), *arguments)
    return ControlleeSpec("NEGOTIATOR", argv, (("CONDOR_CONFIG", str(home / "config")),))


@pytest.mark.parametrize(
    ("tool", "place"),
    [
        ("echo /a/accounts", "/a/accounts"),
        ('[ "$3" = SPOOL ] && echo /spool', "/spool/Accountantnew.log"),
        ("echo /a; exit 1", None),
        ("echo Not defined", None),
    ],
)
def test_the_negotiators_state_is_found_by_condor_config_val(
    tmp_path: Path, tool: str, place: str | None
) -> None:
    """An old release of HTCondor knows only SPOOL."""
    found = state_place(negotiator(tmp_path, tool))
    assert (found and str(found.path)) == place


def test_condor_config_val_gets_the_negotiators_subsystem_local_name_and_file(
    tmp_path: Path,
) -> None:
    if not shutil.which("condor_config_val"):
        needs.excuse("an installed HTCondor")
    tool = f'exec {shutil.which("condor_config_val")} "$@"'
    (tmp_path / "config").write_text("SPOOL = /a\nNEGOTIATOR.SPOOL = /b\nN2.SPOOL = /c\n")
    (tmp_path / "other").write_text("SPOOL = /d\n")
    cases = {"/b": (), "/c": ("-local-name", "N2"), "/d": ("-c", os.fspath(tmp_path / "other"))}
    for spool, arguments in cases.items():
        found = state_place(negotiator(tmp_path, tool, "-f", *arguments))
        assert (found and found.path) == Path(spool, "Accountantnew.log")


@pytest.mark.parametrize(
    ("words", "faults"),
    [
        ("slurmctld -c", 1),
        ("slurmctld -Dvc -L log", 1),
        ("slurmctld -R -c", 1),
        ("slurmctld -c -R", 0),
        ("slurmctld -fc", 0),
        ("slurmctld -L -c", 0),
        ("slurmctld --systemd -i", 0),
        ("sh -c", 0),
    ],
)
def test_an_option_that_discards_the_state_is_a_fault(words: str, faults: int) -> None:
    """As in slurmctld, the last of -c, -r and -R wins."""
    scheduler = ControlleeSpec("X", tuple(f"/opt/{words}".split()))
    assert len(list(scheduler_faults(scheduler, [Path("/state")]))) == faults


def test_check_config_refuses_a_bind_mount_of_the_state(valid_conf: Path, tmp_path: Path) -> None:
    for directory in ("spool/state", "a jail"):
        (tmp_path / directory).mkdir(parents=True)
    sets = [
        "HAD_USE_REPLICATION = true",
        "REPLICATION_LIST = 127.0.0.1:6001, 127.0.0.1:6002, 127.0.0.1:6003",
        f"STATE_FILE = {tmp_path}/spool/state",
    ]
    options = [word for one in sets for word in ("--set", one)]
    with bind_mounted(tmp_path / "spool/state", tmp_path / "a jail"):
        result = CliRunner().invoke(check, ["config", "--config", str(valid_conf), *options])
    assert result.exit_code == 2
    assert f"{tmp_path}/a jail is a bind mount of" in result.output
