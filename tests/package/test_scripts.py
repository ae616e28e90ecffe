"""The package's scripts, with their paths moved below a test's directory.

tests/real/test_package.py runs the real package, with dpkg and systemd.
"""

import os
import re
import shutil
import subprocess
import sys
import xml.etree.ElementTree as ET
from pathlib import Path

import pytest

from hadelect.admin.setup.pool import HAD_PORT, HTTP_PORT, REPLICATION_PORT
from hadelect.state_dir import activation
from hadelect.state_dir.activation import Activation, Stage
from hadelect.system.manual import PACKAGED
from tests.support.processes import ROOT, run_captured

SCRIPTS = ROOT / "scripts/package"
MOVED = re.compile(r"/(usr/lib|usr/local|var/lib|etc|run|proc)/")
# These entries of the manual's table contain saved copies, or are a part of a backup.
NO_RECORDS = {
    *("replication/", "replication/aside/*/why.json", "replication/deferred/*/base.json"),
    "hadelect-backup.json",
}


def run_script(root: Path, script: str, action: str, python: str = "/bin/true") -> str:
    """Return what the script prints. It sees no systemd and no process."""
    text = MOVED.sub(rf"{root}\g<0>", (SCRIPTS / script).read_text()).replace("@VERSION@", "0.4.0")
    text = text.replace(". ./find-python", f"python={python}")
    done = run_captured(["sh", "-c", text, script, action])
    assert done.returncode == (python != "/bin/true"), done.stderr
    return done.stdout


def write(root: Path, name: str, text: str = "") -> None:
    (root / name).parent.mkdir(parents=True, exist_ok=True)
    (root / name).write_text(text)


def install(root: Path, content: str) -> str:
    shutil.rmtree(root / "usr/lib/hadelect/packaged", ignore_errors=True)
    write(root, "usr/lib/hadelect/packaged/code", content)
    return run_script(root, "postinst", "configure")


def test_the_same_version_with_other_files_replaces_the_build(tmp_path: Path) -> None:
    """Only the previous build is kept, however often the package is installed."""
    for content in ("first", "second", "third", "fourth"):
        install(tmp_path, content)
        assert (tmp_path / "usr/lib/hadelect/current/code").read_text() == content
    kept = tmp_path.glob("usr/lib/hadelect/builds/*/code")
    assert {path.read_text() for path in kept} == {"third", "fourth"}


def preinst(root: Path) -> subprocess.CompletedProcess[str]:
    text = MOVED.sub(rf"{root}\g<0>", (SCRIPTS / "preinst").read_text())
    return run_captured(["sh", "-c", text.replace(". ./find-python", ""), "preinst", "upgrade"])


@pytest.mark.parametrize(
    "file", ["hadelect.conf", "config.d/50-site", "pools/queue/hadelect.conf", "pools/q/config.d/a"]
)
@pytest.mark.parametrize(
    "text",
    [
        "PBS_SERVER = /usr/share/hadelect/pbs/pbs-server",
        "\ufeffpbs_server=/usr/share/hadelect/pbs/pbs-server\r",
        "LIBEXEC = /usr/share/hadelect/slurm\nHAD_PRE_START = $(LIBEXEC)/service-address eth0",
        "include : /usr/share/hadelect/slurm/hadelect-with-scripts.conf",
    ],
)
def test_a_file_that_names_a_deleted_script_is_refused(
    tmp_path: Path, file: str, text: str
) -> None:
    write(tmp_path, f"etc/hadelect/{file}", f"{text}\n")
    done = preinst(tmp_path)
    assert done.returncode == 1
    assert f"{file}:{text.count('\n') + 1}:" in done.stderr


@pytest.mark.parametrize(
    "text",
    [
        "# PBS_SERVER = /usr/share/hadelect/pbs/pbs-server",
        "LIBEXEC = /usr/share/hadelect/slurm\nHAD_PRE_START = /usr/local/sbin/service-address",
        "LIBEXEC = /usr/share/hadelect/slurm\nHAD_PRE_START = $(LIBEXEC)/finish-save /shared",
        "LIBEXEC = /usr/local/sbin\nHAD_PRE_START = $(LIBEXEC)/service-address",
    ],
)
def test_a_comment_and_the_sites_own_copy_of_a_script_are_accepted(
    tmp_path: Path, text: str
) -> None:
    write(tmp_path, "etc/hadelect/hadelect.conf", f"{text}\n")
    done = preinst(tmp_path)
    assert (done.returncode, done.stderr) == (0, "")


def test_a_build_whose_check_fails_is_not_used(tmp_path: Path) -> None:
    install(tmp_path, "first")
    run_script(tmp_path, "postinst", "configure", python="/bin/false")
    (kept,) = tmp_path.glob("usr/lib/hadelect/builds/*")
    assert (tmp_path / "usr/lib/hadelect/current/bin/python").resolve().name == "true"
    assert (tmp_path / "usr/lib/hadelect/current").resolve() == kept


@pytest.mark.parametrize(
    ("command", "is_from_git"),
    [
        ("/usr/bin/hadelect had", False),
        ("/usr/bin/nice /bin/hadelect had", False),
        ("/usr/local/bin/hadelect had", True),
        ("/opt/clone/.venv/bin/hadelect had", True),
    ],
)
def test_only_a_unit_of_another_installation_is_to_be_deleted(
    tmp_path: Path, command: str, is_from_git: bool
) -> None:
    """An edited copy of the package's own unit may stay."""
    write(tmp_path, "etc/systemd/system/hadelect-had@.service", f"ExecStart={command}\n")
    assert ("    rm " in install(tmp_path, "")) == is_from_git


@pytest.mark.parametrize("state", ["var/lib/hadelect", "var/lib/hadelect-pools/queue"])
def test_purging_keeps_and_names_whatever_may_be_a_copy(tmp_path: Path, state: str) -> None:
    copies = {
        *("replication/aside/7.42/jobs", "replication.old/aside/3.1/jobs", "lost-jobs/4403.sh"),
        *("drill.tar", "drill.tar.old", "my backup.tgz", "history.tar"),
        "replication/deferred/7.43-files/jobs",
    }
    in_store = "replication/packs/1", "replication/drafts/7.42/jobs"
    for name in (*copies, "election.record", "flight/00000001.jsonl.gz", *in_store):
        write(tmp_path / state, name)
    printed = run_script(tmp_path, "postrm", "purge")
    left = (path for path in (tmp_path / state).rglob("*") if path.is_file())
    assert {str(path.relative_to(tmp_path / state)) for path in left} == copies
    for name in ("replication/aside", "drill.tar", "my backup.tgz"):
        assert f"    {tmp_path / state / name}\n" in printed


def test_purging_deletes_every_record_that_the_manual_lists(tmp_path: Path) -> None:
    """A new record needs its name in postrm, or a later installation would find it."""
    page = (ROOT / "docs/reference/compatibility.md").read_text()
    names = set(re.findall(r"^\| `([a-z][^`]*)`", page, re.MULTILINE)) - NO_RECORDS
    assert "election.record" in names
    for name in names:
        write(tmp_path / "var/lib/hadelect", name)
    for name in ("aside", "deferred"):
        (tmp_path / "var/lib/hadelect/replication" / name).mkdir()
    run_script(tmp_path, "postrm", "purge")
    assert list((tmp_path / "var/lib").rglob("*")) == []


def test_purging_prints_the_commands_that_remove_the_rest(tmp_path: Path) -> None:
    """If a state is gone, its second copy must stay, because no other copy may exist."""
    state = tmp_path / "it's"
    write(tmp_path, "etc/hadelect/hadelect.conf", f"STATE_FILE = {state}/jobs, {state}/gone\n")
    write(tmp_path, "etc/hadelect/pools/q/hadelect.conf", f"STATE_FILE = {state}/q\n")
    stay = {"it's/jobs", "it's/q", "it's/.gone.hadelect", "etc/systemd/system/site.service"}
    ours = ("etc/systemd/system/hadelect-had.service.d/a.conf", "etc/sysctl.d/hadelect.conf")
    for name in (*stay, *ours, "it's/.jobs.hadelect/1", "it's/.q.hadelect"):
        write(tmp_path, name)
    commands = re.findall("^    (.*)", run_script(tmp_path, "postrm", "purge"), re.MULTILINE)
    subprocess.run(["sh", "-ec", "\n".join(commands)], check=True)
    left = (path for path in tmp_path.rglob("*") if path.is_file())
    assert {str(path.relative_to(tmp_path)) for path in left} == stay


@pytest.mark.parametrize(
    ("action", "stage", "is_warned"),
    [
        ("remove", Stage.ACTIVE, True),
        ("remove", Stage.DEACTIVATED, False),
        ("remove", None, False),
        ("upgrade", Stage.ACTIVE, False),
    ],
)
def test_only_the_removal_from_an_active_member_warns(
    tmp_path: Path, action: str, stage: Stage | None, is_warned: bool
) -> None:
    write(tmp_path, "etc/hadelect/hadelect.conf")
    if stage is not None:
        write(tmp_path, "var/lib/hadelect/election.record")
        activation.write(tmp_path / "var/lib/hadelect", Activation(stage))
    printed = run_script(tmp_path, "prerm", action)
    assert "own service stays off" in printed if is_warned else not printed


def test_the_removal_prints_the_way_back_for_each_pool_and_scheduler(tmp_path: Path) -> None:
    """The drop-in of a scheduler under another manager must stay."""
    units, condor = tmp_path / "etc/systemd/system", "etc/condor/config.d/99-hadelect.config"
    for name in ("hadelect/election.record", "hadelect-pools/q/election.record"):
        write(tmp_path / "var/lib", name)
    for name in ("var/lib/hadelect-pools/q/replication/lock", "etc/hadelect/pools/q/a", condor):
        write(tmp_path, name)
    write(units, "queue.service.d/hadelect-block.conf", "[Unit]\nAssertPathExists=/nowhere\n")
    write(units, "managed.service.d/hadelect.conf", "[Service]\nRestart=no\n")
    (units / "slurmctld.service").symlink_to("/dev/null")
    printed = run_script(tmp_path, "prerm", "remove").replace(str(tmp_path), "")
    assert re.findall("^    ([^#\n]*[^#\n ])", printed, re.MULTILINE) == [
        "systemctl enable --now hadelect-had hadelect-had@q hadelect-replication@q",
        "hadelect deactivate",
        "hadelect --pool-name q deactivate",
        (
            "rm '/etc/systemd/system/queue.service.d/hadelect-block.conf'; systemctl daemon-reload;"
            " systemctl enable --now 'queue.service'"
        ),
        "systemctl unmask slurmctld; systemctl enable --now slurmctld",
        f"rm /{condor}; condor_reconfig",
    ]


@pytest.mark.full
def test_the_package_has_whatever_its_pages_link_to(tmp_path: Path) -> None:
    """Only developers follow a link into the tests, and they have the source tree."""
    (tmp_path / "usr/share/hadelect/systemd").mkdir(parents=True)
    environment = os.environ | {"PYTHONPATH": str(ROOT)}
    command = [SCRIPTS / "stage", tmp_path, sys.executable]
    subprocess.run(command, cwd=ROOT, env=environment, check=True)
    top = tmp_path / PACKAGED.parent.relative_to("/")
    assert (top / PACKAGED.name / "reference/commands.md").exists()
    linked = {
        (page.parent / target).resolve()
        for page in top.rglob("*.md")
        for target in re.findall(r"\]\(([^)#:\s]+)[#)]", page.read_text())
    }
    assert {
        path for path in linked if not path.exists() and top / "tests" not in path.parents
    } == set()


def test_the_firewalld_services_have_the_default_ports() -> None:
    def ports(service: str) -> set[tuple[str, int]]:
        found = ET.parse(ROOT / f"deploy/firewalld/{service}.xml").findall("port")
        return {(port.attrib["protocol"], int(port.attrib["port"])) for port in found}

    assert ports("hadelect") == {("tcp", HAD_PORT), ("udp", HAD_PORT), ("tcp", REPLICATION_PORT)}
    assert ports("hadelect-http") == {("tcp", HTTP_PORT)}
