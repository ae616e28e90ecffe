"""`make test-anywhere`: the README's two commands, on the last commit, in containers of Podman.

Each container has Podman's default rights, only loopback, and a minimal Debian with the packages
that the README names and with the manual's Python. pip installs from wheels that were
downloaded before.
"""

import re
import subprocess
import tempfile
import uuid
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.real import packages, systems
from tests.real.machines import run
from tests.support.needs import NOBODY
from tests.support.surroundings import LONGEST_PREFIX

# With the method "signal", the fixture still removes the container after a timeout.
pytestmark = pytest.mark.timeout(3600, method="signal")

LONGEST_USER = "u" * (LONGEST_PREFIX - len("/tmp"))  # This user gets the longest paths.
README = "make demo; make test"
# The slower tests start more processes, so they depend more on the rights.
SLOWER = """make test PYTEST="-m 'ci and not (full or release)'" """
ODD_SHELL = (
    "umask 077; export FORCE_COLOR=1 PY_COLORS=0 COLUMNS=50 http_proxy=http://127.0.0.1:9"
    " USER=firstname.lastname@example.org TMPDIR=/tmp/scratch/firstname.lastname/job-12345678;"
    " mkdir -p $TMPDIR"
)
WITHOUT_PYTHON = "PATH=/usr/bin:/bin make demo 2>&1 | grep 'uv.*PYTHON='"
NEW_HISTORY = "git init -q; git add -A; git -c user.name=A -c user.email=a@example.org commit -qm A"


@dataclass(frozen=True)
class Surroundings:
    debian: str
    user: int = 0
    directory: str = "/srv/hadelect"
    has_git: bool = False  # True adds a git history of one commit to the source archive.
    sh_is_bash: bool = False  # As on RHEL.
    options: tuple[str, ...] = ()  # Further options for `podman run`.
    commands: str = README


RUNS = {
    "root-archive-blank-odd-shell": Surroundings(
        "trixie", directory="/srv/my work", commands=f"({ODD_SHELL}; {README}); {SLOWER}"
    ),
    # An ordinary user can have a PID namespace only if Podman hides no part of /proc.
    "user-git": Surroundings(
        "bookworm",
        user=NOBODY,
        has_git=True,
        options=("--security-opt=unmask=ALL", f"--env=USER={LONGEST_USER}"),
        commands=f"{README}; {SLOWER}",
    ),
    "old-debian-old-kernel": Surroundings(
        systems.OLD_DEBIAN,
        user=NOBODY,
        sh_is_bash=True,
        options=("--security-opt=unmask=ALL",),
        commands=f"{WITHOUT_PYTHON}; python3.15 -I tests/support/old_kernel.py sh -ec '{README}'",
    ),
}


@pytest.fixture
def home():
    with tempfile.TemporaryDirectory() as name:
        yield Path(name)


@pytest.fixture
def container():
    name = f"hadelect-test-{uuid.uuid4().hex}"
    yield name
    run("podman", "rm", "--force", "--ignore", name)


def run_in(container, debian, options, commands):
    """Return what the commands print. The container writes only to an overlay."""
    words = (
        *("podman", "run", "--rm", f"--name={container}", "--network=none", "--runtime=runc"),
        # Podman's default limits may exceed the limits of this process.
        *("--ulimit=nofile=1024:4096", "--ulimit=nproc=4096", *options),
        *("--rootfs", f"{systems.debian(debian)}:O", "sh", "-ec", commands),
    )
    done = subprocess.run(
        words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False
    )
    print(done.stdout)
    assert done.returncode == 0
    return done.stdout


@pytest.mark.parametrize("given", RUNS.values(), ids=RUNS)
def test_make_demo_and_make_test_pass(given, home, container):
    source, wheels = home / "source", home / "wheels"
    systems.export_last_commit(home)
    if given.has_git:
        subprocess.run(["sh", "-ec", NEW_HISTORY], cwd=source, check=True)
    run("chown", "-R", f"{given.user}:{given.user}", source, wheels)
    options = [
        *(f"--user={given.user}:{given.user}", f"--workdir={given.directory}", *given.options),
        *(f"--volume={source}:{given.directory}", f"--volume={wheels}:/wheels:ro"),
        *("--env=PIP_NO_INDEX=1", "--env=PIP_FIND_LINKS=/wheels", "--env=CI=true"),
    ]
    if given.sh_is_bash:
        options += [f"--volume={systems.debian(given.debian)}/bin/bash:/bin/dash:ro"]

    printed = run_in(container, given.debian, options, given.commands)

    assert "-- Python 3.15." in printed
    assert re.match(r"=+ \d+ passed", printed.splitlines()[-1])


def test_the_package_runs_on_debian_12(container):
    """The stories install the same file on Debian 11 and 13."""
    needed = packages.downloaded(systems.debian("bookworm"), "procps")
    options = [f"--volume={systems.package()}:/hadelect.deb:ro", f"--volume={needed}:/needed:ro"]
    commands = "dpkg --install /needed/*.deb /hadelect.deb; hadelect demo --for 5"
    assert "two never ran at once" in run_in(container, "bookworm", options, commands)
