"""The examples in deploy/ load without warnings, and their scripts work."""

import os
import subprocess
from pathlib import Path

import pytest

from hadelect.config import parser
from hadelect.config.load import load
from hadelect.config.schema import builtins
from hadelect.config.values import Settings
from hadelect.schedulers.htcondor.defaults import NEGOTIATOR_PROBE
from hadelect.schedulers.table import with_built_in_probe
from hadelect.schedulers.unit_files import settings_in

ROOT = Path(__file__).parents[2]
DEPLOY = ROOT / "deploy"


@pytest.mark.parametrize("file", ["hadelect.conf", "hadelect-replicated.conf"])
def test_the_torque_examples_load_and_match_their_server_name(tmp_path: Path, file: str) -> None:
    (tmp_path / "server_priv").mkdir()
    (tmp_path / "pbs_server").touch(0o755)
    installed = [
        "HAD_MEMBER=head1:51450",
        f"HAD_STATE_DIR={tmp_path}/had",
        f"PBS_HOME={tmp_path}",
        f"PBS_SERVER={tmp_path}/pbs_server",
        *(f"HAD_TLS_{name}=/etc/passwd" for name in ("CERT", "KEY", "CA")),
    ]
    config = load(DEPLOY / "pbs" / file, installed, {})
    # The test's lock file is on a local disk, so a warning about that file is expected.
    not_shared = [said for said in config.warnings if "HAD_LOCK_FILE" not in said]
    assert not not_shared
    clients = (DEPLOY / "pbs" / "server_name").read_text().strip().split(",")
    assert clients == [member.host for member in config.members]
    assert (config.scheduler, config.actions) == ("torque", ())


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (["job_state.new", "job_state.old"], "job_state.new"),
        (["job_state", "job_state.new", "job_state.old"], "job_state"),
        (["job_state.new"], None),  # The file of the very first save may be half written.
    ],
)
def test_finish_save_completes_an_interrupted_save_of_slurmctld(
    tmp_path: Path, before: list[str], after: str
) -> None:
    for name in before:
        (tmp_path / name).write_text(name)
    hook = [DEPLOY / "slurm/finish-save", tmp_path, "sh", "-c", "exit 5"]
    assert subprocess.run(hook, check=False).returncode == 5
    state = tmp_path / "job_state"
    assert (state.read_text() if state.exists() else None) == after


@pytest.mark.parametrize(
    ("name", "script", "code"),
    [
        ("condor_negotiator", "while :; do :; done", 0),
        ("condor_negotiator", "kill -STOP $$", 1),
        ("a_wrapper", "kill -STOP $$", 0),
    ],
)
def test_the_negotiators_probe_fails_only_for_a_frozen_negotiator(
    tmp_path: Path, name: str, script: str, code: int
) -> None:
    """A stand-in for `sleep` reads one line of input, and kills the probe after the last line."""
    (tmp_path / "sleep").write_text("#!/bin/sh\nread line || kill -9 $PPID\n")
    (tmp_path / "sleep").chmod(0o755)
    with subprocess.Popen([name, "-c", script], executable="/bin/sh") as negotiator:
        if "STOP" in script:
            os.waitpid(negotiator.pid, os.WUNTRACED)
        given = {"HADELECT_PID": str(negotiator.pid), "PATH": f"{tmp_path}:/usr/bin:/bin"}
        rounds = b"\n" * 10_000
        probe = subprocess.run(NEGOTIATOR_PROBE.argv, env=given, input=rounds, check=False)
        negotiator.kill()
    assert probe.returncode == code


def test_the_htcondor_example_loads_and_matches_the_files_for_htcondor(tmp_path: Path) -> None:
    (tmp_path / "condor_negotiator").symlink_to("/bin/sleep")
    installed = [
        "HAD_MEMBER=cm1.example.org:51450",
        f"HAD_STATE_DIR={tmp_path}/had",
        f"SBIN={tmp_path}",
        f"SPOOL={tmp_path}",
        *(f"HAD_TLS_{name}=/etc/passwd" for name in ("CERT", "KEY", "CA")),
    ]
    config = load(DEPLOY / "htcondor" / "hadelect.conf", installed, {})
    assert not config.warnings
    assert config.controllee.argv == (f"{tmp_path}/condor_negotiator", "-f")
    assert (config.scheduler, with_built_in_probe(config).actions) == ("htcondor", ())
    without = load(DEPLOY / "htcondor" / "hadelect.conf", [*installed, "HAD_SCHEDULER="], {})
    assert dict(with_built_in_probe(without).actions)["CHECK"] == NEGOTIATOR_PROBE

    def condors(file: str, name: str) -> list[str]:
        read = parser.read(DEPLOY / "htcondor" / file, (), {}, builtins("cm1"))
        return Settings(read).macros.expand(f"$({name})").split(", ")

    assert len(condors("50-central-managers.config", "COLLECTOR_HOST")) == len(config.members)
    assert condors("99-hadelect.config", "DAEMON_LIST") == ["MASTER", "COLLECTOR"]


@pytest.mark.parametrize("name", ["50-central-managers.config", "99-hadelect.config"])
def test_our_files_for_htcondor_leave_its_tokens_valid(name: str) -> None:
    """Tokens name TRUST_DOMAIN as their issuer, and a standard pool makes it from CONDOR_HOST."""
    lines = (DEPLOY / "htcondor" / name).read_text().upper().splitlines()
    assert not [line for line in lines if line.startswith(("CONDOR_HOST", "TRUST_DOMAIN"))]


@pytest.mark.parametrize("unit", ["hadelect-had.service", "hadelect-had@.service"])
def test_had_gets_a_cgroup_but_no_controller(unit: str) -> None:
    """With the cpu controller of cgroup v1, RHEL 8 refuses SCHED_RR to every service."""
    settings = settings_in([DEPLOY / "systemd" / unit])
    assert [one.value for one in settings if one.name == "Delegate"] == [""]
