"""Passwords in the scheduler's environment and in any program's output reach only the log."""

import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.host import Host, environment
from tests.e2e.lab import Build, Lab, PoolSpec
from tests.support.ordinary_user import NOBODY, public_directory
from tests.support.processes import write_script
from tests.support.waiting import wait_until

# The user may be unable to read this checkout, so the modules are loaded while we are root.
AS_NOBODY = f"""
import os, sys
sys.set_lazy_imports_filter(lambda *_: False)
import encodings.idna, hadelect.cli.check, hadelect.cli.had, hadelect.cli.history
import hadelect.cli.leader, hadelect.cli.status
from hadelect.cli.main import main
os.setgroups([]); os.setgid({NOBODY.pw_gid}); os.setuid({NOBODY.pw_uid})
main()
"""
FAILS = 'echo "canary-$1-out"; echo "canary-$1 $PASSWORD" >&2; exit 1'
EXTERNAL = {"NEGOTIATOR": "", "NEGOTIATOR_ARGS": "", "NEGOTIATOR_STOP": "/bin/true"}


@pytest.fixture
def public() -> Iterator[Path]:
    with public_directory() as directory:
        yield directory


def set_up(lab: Lab, host: Host, home: Path, settings: dict[str, str]) -> None:
    """Give the host these settings, and put all its files where the user can look for them."""
    home.mkdir()
    host.config = home / "hadelect.conf"
    places = {"HAD_STATE_DIR": home / "state", "HAD_LOG": home / "log"}
    (home / "state").mkdir()
    host.configure(lab.settings(host) | places | settings)
    (home / "environment.conf").touch(0o600)
    (home / "environment.conf").write_text("NEGOTIATOR_ENVIRONMENT = PASSWORD=canary-password\n")
    host.config.write_text(f"{host.config.read_text()}\ninclude : environment.conf\n")


def log_of(host: Host) -> str:
    log = host.config.with_name("log")
    return log.read_text() if log.exists() else ""


def as_nobody(host: Host, *words: str) -> subprocess.CompletedProcess[str]:
    argv = [*host.inside(), sys.executable, "-c", AS_NOBODY, *words, "--config", str(host.config)]
    return subprocess.run(argv, capture_output=True, text=True, env=environment(), check=False)


def assert_nothing_is_public(lab: Lab, public: Path) -> None:
    for host in lab.hosts:
        paths = re.findall(r"/\S*", host.get("/unknown")[1])
        assert "/timeline.json" in paths
        for path in paths:
            assert "canary" not in host.get(path)[1], path
    for words in (("status",), ("status", "--format", "json"), ("explain",), ("history",)):
        answer = as_nobody(lab[0], *words)
        assert answer.stdout, answer.stderr
        assert "canary" not in answer.stdout + answer.stderr
        assert "environment.conf" not in answer.stderr
    rights = {"user": NOBODY.pw_uid, "group": NOBODY.pw_gid, "extra_groups": ()}
    search = ("grep", "-rasE", "canary|exit code 1", public)
    found = subprocess.run(search, capture_output=True, text=True, cwd="/", check=False, **rights)
    assert "/state/history:" in found.stdout
    assert "canary" not in found.stdout


@pytest.mark.ci
@pytest.mark.parametrize("program", ["scheduler", "start"])
def test_an_ordinary_user_finds_no_password(public: Path, build: Build, program: str) -> None:
    """`public` comes first, so that it is removed only when the daemons have ended."""
    (public / "private").mkdir(0o700)
    fails = write_script(public / "private/fails", FAILS)
    stopped = write_script(fails.with_name("stopped"), "echo canary-status; exit 3")
    broken = {
        "scheduler": {"NEGOTIATOR": str(fails), "NEGOTIATOR_ARGS": "scheduler"},
        "start": EXTERNAL
        | {
            "NEGOTIATOR_START": f"{fails} start",
            "NEGOTIATOR_STATUS": str(stopped),
            "NEGOTIATOR_KILL": "/bin/true",
        },
    }[program]
    others = {
        "NEGOTIATOR_READY": f"{fails} ready",
        "NEGOTIATOR_CHECK": f"{fails} probe",
        "NEGOTIATOR_CHECK_INTERVAL": "0.3",
        "NEGOTIATOR_START_GRACE": "600",
        "HAD_POST_START": f"{fails} hook",
    }
    lab = build(PoolSpec(more=(("HAD_USE_PRIMARY", "true"), ("HAD_RESTART_LIMIT", 2))))
    for host in lab.hosts:
        set_up(lab, host, public / str(host.number), broken if host is lab[0] else others)
    lab.start()

    def has_failed() -> bool:
        logs = "".join(map(log_of, lab.hosts))
        view = lab[1].status()
        is_told = view is not None and "exit code 1" in view["members"][0]["unfit_because"]
        return is_told and all(f"canary-{one}" in logs for one in ("ready", "probe", "hook"))

    wait_until(has_failed, lab.spec.settle_timeout, lambda: "".join(map(log_of, lab.hosts)))
    assert f"canary-{program}" in log_of(lab[0])
    assert_nothing_is_public(lab, public)
    wait_until(lambda: as_nobody(lab[0], "leader").returncode == 0, lab.spec.settle_timeout)
    check = as_nobody(lab[0], "check", "config")
    assert check.returncode == 3
    assert "environment.conf: cannot be read" in check.stdout
