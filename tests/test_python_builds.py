"""hadelect runs on every build of Python. tests/support/rhel_python imitates the oddest one."""

import contextlib
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.certificates import certify
from tests.support.ports import free_ports
from tests.support.processes import ROOT, command_line, configure, our_environment, run_hadelect
from tests.support.waiting import PATIENCE_S, wait_until

RHEL = our_environment(PYTHONPATH=f"{ROOT / 'tests/support/rhel_python'}:{ROOT}")
FIPS = {**RHEL, "IMITATE_FIPS": "1"}


def errors_of(code: str, environment: dict[str, str]) -> str:
    command = [sys.executable, "-P", "-c", code]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    return done.stderr


@pytest.mark.parametrize(
    ("environment", "code", "error"),
    [
        (RHEL, "import sys; sys.modules['_hashlib'] = None; import hashlib", "ModuleNotFoundError"),
        (RHEL, "import _sha1", "ModuleNotFoundError"),
        (FIPS, "import hashlib; hashlib.blake2b(digest_size=8)", "TypeError"),
        (FIPS, "import hashlib; hashlib.new('md5')", "ValueError"),
    ],
    ids=["without-openssl", "built-in-hash", "short-blake2", "md5"],
)
def test_the_imitation_refuses_what_rhel_refuses(
    environment: dict[str, str], code: str, error: str
) -> None:
    assert error in errors_of(code, environment)


@pytest.mark.ci
def test_every_module_can_be_imported_in_fips_mode() -> None:
    """The imports include the libraries of `init` and `certs`, which no daemon loads."""
    paths = [path.relative_to(ROOT).with_suffix("") for path in ROOT.glob("hadelect/**/*.py")]
    names = [".".join(path.parts) for path in paths if path.name != "__init__"]
    assert errors_of(f"import {', '.join(names)}", FIPS) == ""


def test_no_source_changes_the_interpreter_or_uses_a_hash_that_fips_forbids() -> None:
    trick = re.compile(r"sys\.(modules|meta_path)|hashlib\.(?!sha256\b)\w|from hashlib ")
    found = [path.name for path in ROOT.glob("hadelect/**/*.py") if trick.search(path.read_text())]
    assert not found


@contextlib.contextmanager
def running(daemon: str, conf: Path, environment: dict[str, str]) -> Iterator[None]:
    with conf.with_name("log").open("a") as log:
        words = command_line(daemon, "--config", conf)
        process = subprocess.Popen(words, env=environment, stdout=log, stderr=log)
    try:
        yield
    finally:
        process.terminate()
        process.wait(PATIENCE_S)
    assert process.returncode == 0, conf.with_name("log").read_text()


@pytest.mark.ci
@pytest.mark.parametrize(
    "environment", [pytest.param(RHEL, marks=pytest.mark.full), FIPS], ids=["rhel", "fips"]
)
def test_a_member_runs_and_writes_digests_that_another_python_confirms(
    tmp_path_factory: pytest.TempPathFactory, environment: dict[str, str]
) -> None:
    """`hadelect replay` runs with the normal hashlib, and compares the digest of every decision."""
    home = tmp_path_factory.mktemp("rhel")  # The path of a socket must be short.
    conf, queue, (had, replication) = home / "hadelect.conf", home / "queue", free_ports(2)
    tls = certify(home, "IP:127.0.0.1")
    queue.mkdir()
    (queue / "jobs").write_text("one job")
    settings = {
        "HAD_LIST": f"127.0.0.1:{had}",
        "REPLICATION_LIST": f"127.0.0.1:{replication}",
        "HAD_USE_REPLICATION": "true",
        "STATE_FILE": queue,
        "HAD_STATE_DIR": home / "state",
        "HAD_HTTP_ADDRESS": "off",
        "HAD_ADVERTISE": "",
        "HAD_ALLOW_UNFENCED": "true",
        "HAD_TLS_CERT": tls.cert,
        "HAD_TLS_KEY": tls.key,
        "HAD_TLS_CA": tls.ca,
        "HAD_CONTROLLEE": "QUEUE",
        "QUEUE": "/bin/sh",
        "QUEUE_ARGS": f"\"-c 'touch {home}/started; exec sleep 1000'\"",
    }
    configure(conf, settings)
    with running("replication", conf, environment), running("had", conf, environment):
        wait_until((home / "started").exists, otherwise=(home / "log").read_text)
    assert "Traceback" not in (home / "log").read_text()
    replayed = run_hadelect("replay", "--strict", "--config", conf)
    assert replayed.returncode == 0, replayed.stdout + replayed.stderr
    assert "LEADER" in replayed.stdout
