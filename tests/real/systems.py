"""What `make test-anywhere` builds its systems from. The root file systems are kept beside ROOT."""

import os
import subprocess
import sys
import tomllib
from pathlib import Path

from tests.real import packages
from tests.real.machines import run
from tests.support.processes import ROOT

# Debian 11 stands for RHEL 8: it has systemd 247 and Slurm 20.11.
OLD_DEBIAN = "bullseye"
FOR_THE_README = ("git", "make")
FOR_A_STORY = (
    *("systemd-sysv", "dbus", "ifupdown", "iproute2", "procps", "python3"),
    *("munge", "slurmctld", "slurmd", "slurm-client"),
)


def _stable_root():
    root = Path(os.environ["HADELECT_ROOT"]).absolute()
    root.parent.mkdir(parents=True, exist_ok=True)
    return root


def debian(suite):
    path = _stable_root().with_name(f"minimal-{suite}-3.15")
    if not (path / ".made").exists():
        names = ",".join(FOR_THE_README + FOR_A_STORY * (suite == OLD_DEBIAN))
        mirror = os.environ.get("DEBIAN_MIRROR", "").split()
        run("rm", "-rf", "--one-file-system", path)
        run("debootstrap", "--variant=minbase", f"--include={names}", suite, path, *mirror)
        run("find", path / "var/cache/apt", path / "var/lib/apt/lists", "-type", "f", "-delete")
        run(ROOT / "scripts/root-python", path)
        (path / ".made").touch()
    return path


def package():
    return packages.built(_stable_root())


def export_last_commit(home):
    """Write the last commit to `home`/source, and the wheels that it needs to `home`/wheels."""
    archive = subprocess.check_output(["git", "-C", ROOT, "archive", "--prefix=source/", "HEAD"])
    subprocess.run(["tar", "-x", "-C", home], input=archive, check=True)
    settings = tomllib.loads((home / "source/pyproject.toml").read_text())
    run(
        *(sys.executable, "-m", "pip", "download", "-qq", "--only-binary=:all:"),
        *("--dest", home / "wheels", "--python-version=3.15"),
        # These wheels also run on the glibc of RHEL 8.
        *(f"--platform=manylinux{age}_{os.uname().machine}" for age in ("2014", "_2_28")),
        *settings["project"]["dependencies"],
        *settings["project"]["optional-dependencies"]["test"],
        *settings["build-system"]["requires"],
        "editables",  # hatchling asks for it during the build.
    )
