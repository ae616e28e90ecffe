"""The configuration in deploy/ is in order: nothing in them that hadelect would warn of."""

import subprocess
import time
from pathlib import Path

import pytest

from hadelect.config import parser
from hadelect.config.load import load
from hadelect.config.schema import builtins
from hadelect.config.values import Settings

ROOT = Path(__file__).parents[2]
DEPLOY = ROOT / "deploy"


def test_slurm(tmp_path: Path) -> None:
    """deploy/slurm/hadelect.conf, on a head node where everything is installed."""
    installed = [
        "HAD_MEMBER=cm1:51450",
        f"LIBEXEC={DEPLOY}/slurm",
        "SLURMCTLD=/bin/sleep",
        "SLURMCTLD_CHECK=/bin/true",
        f"STATE_FILE={tmp_path}/slurmctld",
        *(f"HAD_TLS_{name}=/etc/passwd" for name in ("CERT", "KEY", "CA")),
    ]
    config = load(DEPLOY / "slurm" / "hadelect.conf", installed, {})
    assert not config.warnings
    probe = dict(config.errands)["CHECK"]
    slurm = (DEPLOY / "slurm" / "slurm.conf").read_text()
    assert probe.timeout > int(slurm.split("\nMessageTimeout=")[1].split()[0])


@pytest.mark.parametrize("file", ["hadelect.conf", "hadelect-replicated.conf"])
def test_pbs(tmp_path: Path, file: str) -> None:
    """Both examples for pbs_server, on a head node where everything is installed."""
    (tmp_path / "server_priv").mkdir()
    (tmp_path / "pbs_server").symlink_to("/bin/sleep")
    installed = [
        "HAD_MEMBER=head1:51450",
        f"PBS_HOME={tmp_path}",
        f"PBS_SERVER={tmp_path}/pbs_server",
        "PBS_SERVER_CHECK=/bin/true",
        *(f"HAD_TLS_{name}=/etc/passwd" for name in ("CERT", "KEY", "CA")),
    ]
    config = load(DEPLOY / "pbs" / file, installed, {})
    not_shared = [said for said in config.warnings if "HAD_LOCK_FILE" not in said]  # As it is here.
    assert not not_shared
    clients = (DEPLOY / "pbs" / "server_name").read_text().strip().split(",")
    assert clients == [member.host for member in config.members]


def test_htcondor(tmp_path: Path) -> None:
    """deploy/htcondor/hadelect.conf, on a central manager where everything is installed."""
    (tmp_path / "condor_negotiator").symlink_to("/bin/sleep")
    installed = [
        "HAD_MEMBER=cm1.example.org:51450",
        f"SBIN={tmp_path}",
        f"SPOOL={tmp_path}",
        *(f"HAD_TLS_{name}=/etc/passwd" for name in ("CERT", "KEY", "CA")),
    ]
    config = load(DEPLOY / "htcondor" / "hadelect.conf", installed, {})
    assert not config.warnings
    assert config.controllee.argv == (f"{tmp_path}/condor_negotiator", "-f")

    def condors(file: str, name: str) -> list[str]:
        read = parser.read(DEPLOY / "htcondor" / file, (), {}, builtins("cm1"))
        return Settings(read).macros.expand(f"$({name})").split(", ")

    hosts = [member.host for member in config.members]
    assert condors("50-central-managers.config", "COLLECTOR_HOST") == hosts
    assert condors("99-hadelect.config", "DAEMON_LIST") == ["MASTER", "COLLECTOR"]


def scripts() -> dict[str, str]:
    """Those of docs/admin/external.md by their names."""
    found, name = {}, ""
    for line in (ROOT / "docs/admin/external.md").read_text().splitlines():
        if line.startswith("    # negotiator-"):
            name = line.split()[1].rstrip(":")
            found[name] = ""
        elif not line.startswith("    "):
            name = ""
        elif name:
            found[name] += line + "\n"
    return found


def test_a_negotiator_as_its_master_names_it() -> None:
    """condor_master gives its daemons no path as their name: the recipe's scripts find them."""

    def run(name: str) -> int:
        return subprocess.run(["sh", "-c", scripts()[name]], check=False).returncode

    assert run("negotiator-status") == 3
    with subprocess.Popen(["condor_negotiator", "60"], executable="/bin/sleep") as negotiator:
        words = Path(f"/proc/{negotiator.pid}/cmdline")
        while not words.read_bytes().startswith(b"condor_negotiator"):
            time.sleep(0.01)  # It is in the middle of its exec.
        assert run("negotiator-status") == 0
        assert run("negotiator-kill") == 0
        assert negotiator.wait(60) == -9
    assert run("negotiator-status") == 3
