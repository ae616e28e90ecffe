"""`check config` and the start agree about the fence, with all rights and in a container."""

import json
import sys
import uuid
from pathlib import Path

import pytest

from hadelect.config.load import load
from hadelect.startup.fence_check import why_no_fence
from hadelect.supervisor import fence, previous_run
from tests.supervisor.harness import SupervisorProcess
from tests.support import needs
from tests.support.ports import free_ports
from tests.support.processes import command_line, configure, run_captured

pytestmark = pytest.mark.ci

# Root without CAP_SYS_ADMIN, and without a cgroup.
FEW_RIGHTS = [
    *("unshare", "--mount", "sh", "-ec", 'mount -t tmpfs -o ro none /sys/fs/cgroup; exec "$@"', ""),
    *("setpriv", "--inh-caps=-sys_admin", "--bounding-set=-sys_admin"),
]
AS_PID_1 = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc", *FEW_RIGHTS]
TRIAL = [sys.executable, "-P", "-m", "hadelect.supervisor.trial"]
# One process judges several files, because each start of Python is slow.
JUDGE = """
import pathlib, sys
from hadelect.config.load import load
from hadelect.startup.fence_check import why_no_fence
print(*(path.stem for path in map(pathlib.Path, sys.argv[1:]) if why_no_fence(load(path))))
"""


def write_config(home: Path, name: str, **more: object) -> Path:
    me, path = f"127.0.0.1:{free_ports(1)[0]}", home / f"{name}.conf"
    settings = {
        "HAD_MEMBER": me,
        "HAD_LIST": me,
        "HAD_ARBITRATION": "majority",
        "HAD_STATE_DIR": home / "var",
        "HAD_HTTP_ADDRESS": "off",
        "NEGOTIATOR": "/bin/cat",
    }
    configure(path, settings | more)
    return path


def refused_with_few_rights(*files: Path) -> list[str]:
    done = run_captured([*FEW_RIGHTS, sys.executable, "-P", "-c", JUDGE, *map(str, files)])
    assert done.returncode == 0, done.stderr
    return done.stdout.split()


@needs.NAMESPACES.mark
def test_both_refuse_pid_1_of_a_container(tmp_path: Path) -> None:
    config = ("--config", write_config(tmp_path, "usual"))
    check = run_captured([*AS_PID_1, *command_line("check", "config", "--format", "json", *config)])
    report = json.loads(check.stdout)
    assert (check.returncode, [one["refuses"] for one in report["effects"]]) == (2, ["had_start"])
    assert not (tmp_path / "var").exists()
    (error,) = report["errors"]
    assert "give hadelect CAP_SYS_ADMIN" in error
    start = run_captured([*AS_PID_1, *command_line("had", *config)])
    assert start.returncode == 78
    assert error in start.stderr


@needs.NAMESPACES.mark
def test_only_members_that_need_a_safe_fence_are_refused_without_one(tmp_path: Path) -> None:
    manager = {f"NEGOTIATOR_{word}": "/bin/true" for word in ("START", "STOP", "STATUS", "KILL")}
    others = "127.0.0.1:1 127.0.0.1:2"
    assert refused_with_few_rights(
        write_config(tmp_path, "usual"),
        write_config(tmp_path, "named", HAD_FENCE_TREE="namespace", HAD_ALLOW_UNFENCED=True),
        write_config(tmp_path, "allowed", HAD_ALLOW_UNFENCED=True),
        write_config(tmp_path, "none", HAD_ARBITRATION="none"),
        write_config(tmp_path, "witness", HAD_LIST=others, HAD_WITNESS_LIST="$(HAD_MEMBER)"),
        write_config(tmp_path, "managed", NEGOTIATOR="", **manager),
    ) == ["usual", "named", "none"]


@needs.NAMESPACES.mark
def test_a_running_had_proves_its_own_fence(tmp_path: Path) -> None:
    files = (
        write_config(tmp_path, "usual"),
        write_config(tmp_path, "other", HAD_FENCE_TREE="cgroup", HAD_ALLOW_UNFENCED=True),
    )
    with SupervisorProcess(tmp_path / "var") as had:
        had.configure_and_wait(fence="namespace")
        assert refused_with_few_rights(*files) == ["other"]
    assert previous_run.living_init(str(tmp_path / "var")) == (0, "")


def test_the_weak_fence_of_a_running_had_counts_although_we_could_get_a_better_one(
    tmp_path: Path,
) -> None:
    """The unit may forbid namespaces, so the next start would fail."""
    with SupervisorProcess(tmp_path / "var") as had:
        had.configure_and_wait(fence="subreaper", allow_unfenced=True)
        assert "only the fence subreaper" in why_no_fence(load(write_config(tmp_path, "usual")))
        assert not why_no_fence(load(write_config(tmp_path, "yes", HAD_ALLOW_UNFENCED=True)))


@needs.NAMESPACES.mark
@pytest.mark.parametrize("kind", ["namespace", "cgroup"])
def test_the_remedy_for_a_named_fence_is_not_to_allow_a_weaker_one(kind: str) -> None:
    assert run_captured([*FEW_RIGHTS, *TRIAL, kind, "True"]).stdout.endswith(
        " remove HAD_FENCE_TREE"
    )


@needs.NAMESPACE_FENCE.mark
def test_the_trial_finds_a_namespace() -> None:
    done = run_captured([*TRIAL, "namespace", "False"])
    assert (done.returncode, done.stdout, done.stderr) == (0, "", "")


@needs.CGROUP.mark
def test_the_trial_removes_its_cgroup() -> None:
    ours = fence.try_make_cgroup(f"hadelect-test-{uuid.uuid4().hex}")
    inside = ["sh", "-ec", 'echo $$ > "$0/cgroup.procs"; exec "$@"', ours]
    done = run_captured([*inside, *TRIAL, "cgroup", "True"])
    Path(ours).rmdir()  # This fails if a process or a cgroup is left inside.
    assert (done.returncode, done.stdout, done.stderr) == (0, "", "HAD_FENCE_TREE = cgroup")


@needs.CGROUP.mark
def test_auto_takes_a_cgroup_only_with_consent(tmp_path: Path) -> None:
    config = ("--config", write_config(tmp_path, "usual"))
    check = [*FEW_RIGHTS[-3:], *command_line("check", "config", "--format", "json", *config)]
    (error,) = json.loads(run_captured(check).stdout)["errors"]
    assert "`HAD_ALLOW_UNFENCED = true`" in error
    done = run_captured([*check, "--set", "HAD_ALLOW_UNFENCED=true"])
    report = json.loads(done.stdout)
    assert done.returncode == 0
    assert any("weaker fence `cgroup` (namespace: " in line for line in report["advice"])
    assert report["promise"].startswith("never two schedulers, unless")
