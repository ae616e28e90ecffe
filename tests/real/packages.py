"""The packages of this checkout, and those of Debian and conda-forge that the stories need."""

import fcntl
import hashlib
import os
import shutil
import ssl
import sys
import tempfile
from pathlib import Path

from tests.e2e.releases import LAST_RELEASE, unpacked
from tests.real.machines import run

CHECKOUT = Path(__file__).parents[2]
DIRECTORIES = ("hadelect", "proto", "deploy", "scripts", "docs")
SHIPPED = (*DIRECTORIES, "*.md", "LICENSE", "Makefile", "pyproject.toml")

# Runs a command in a copy of the root file system, with the host's network and without services.
IN_A_COPY = """
cd "$1"
mount -t overlay overlay -o "lowerdir=$2,upperdir=upper,workdir=work" root
mount -t proc proc root/proc
cp /etc/hosts /etc/resolv.conf root/etc/
echo "hosts: files dns" > root/etc/nsswitch.conf
shift 2
chroot root env -i PATH=/usr/sbin:/usr/bin HOME=/root "$@"
"""
DOWNLOAD = """
apt-get update -qq
apt-get install -y -qq --no-install-recommends --reinstall --download-only "$@"
mkdir /downloaded; mv /var/cache/apt/archives/*.deb /downloaded
"""


def built(root: Path, *, later: bool = False, kind: str = "deb") -> Path:
    """Return the package of this checkout, which is cached beside `root` until a file changes.

    With `later`, the package has the version of a commit one minute later. `kind` may be "rpm".
    """
    listed = run("git", "-C", CHECKOUT, "ls-files", "-coz", "--exclude-standard", *SHIPPED)
    names = [name for name in listed.split("\0") if (CHECKOUT / name).is_file()]
    at, commit = run("git", "-C", CHECKOUT, "log", "-1", "--format=%ct %H").split()
    noted = f"{int(at) + 60 * later} {commit}\n"
    digest = hashlib.sha256(b"".join((CHECKOUT / name).read_bytes() for name in names))
    kept = root.parent / (f"later-{kind}" if later else kind)
    stamp, wanted = kept / "made-of", f"{digest.hexdigest()} {noted}"
    with (root.parent / "packages.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not stamp.exists() or stamp.read_text() != wanted:
            shutil.rmtree(kept, ignore_errors=True)
            with tempfile.TemporaryDirectory(dir=root.parent) as source:
                _copy_source(names, Path(source))
                Path(source, "hadelect/built_from").write_text(noted)
                run("make", "-C", source, kind, f"PYTHON={sys.executable}")
                shutil.move(Path(source, "dist"), kept)
            stamp.write_text(wanted)
    (package,) = kept.glob(f"*.{kind}")
    return package


def released(root: Path, kind: str = "deb", commit: str = LAST_RELEASE) -> Path:
    """Return the package of an earlier release, which is built once and kept beside `root`.

    That release's package is tied to one system's own Python, so it is built for that of `root`.
    """
    kept = root.parent / f"{kind}-{commit}"
    with (root.parent / "packages.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not kept.exists():
            with tempfile.TemporaryDirectory(dir=root.parent) as name:
                home = Path(name)
                (home / "upper").mkdir()
                source = unpacked(commit, home / "upper/source", *SHIPPED[1:])
                noted = run("git", "-C", CHECKOUT, "log", "-1", "--format=%ct %H", commit)
                (source / "hadelect/built_from").write_text(noted)
                if kind == "rpm":
                    run("make", "-C", source, "rpm", f"PYTHON={sys.executable}", "RPM_PYTHON=3.13")
                else:
                    _run_in_a_copy(root, home, *_pip_settings(home), "make", "-C", "/source", "deb")
                shutil.move(source / "dist", kept)
    (package,) = kept.glob(f"*.{kind}")
    return package


def downloaded(root: Path, *names: str, sources_of: Path | None = None) -> Path:
    """Return a directory with these Debian packages, and with all that `root` lacks for them.

    `sources_of` is another root file system, whose settings of apt choose the packages.
    """
    stamps = b"".join((one / ".made").read_bytes() for one in (root, sources_of) if one)
    made = hashlib.sha256(stamps).hexdigest()[:8]
    kept = root.parent / "-".join(("debian", made, *names))
    with (root.parent / "packages.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not kept.exists():
            with tempfile.TemporaryDirectory(dir=root.parent) as home:
                if sources_of:
                    shutil.copytree(sources_of / "etc/apt", Path(home, "upper/etc/apt"))
                _run_in_a_copy(root, Path(home), "sh", "-ec", DOWNLOAD, "-", *names)
                shutil.move(Path(home, "upper/downloaded"), kept)
    return kept


def from_conda_forge(root: Path, *names: str) -> Path:
    """Return an environment with these packages, which is kept beside `root`."""
    tool = shutil.which("micromamba") or shutil.which("conda")
    assert tool, f"{', '.join(names)} can be installed only with micromamba or conda on the PATH"
    kept = root.parent / "-".join(("conda", *names)).replace("=", "-")
    with (root.parent / "packages.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (kept / ".made").exists():
            shutil.rmtree(kept, ignore_errors=True)
            run(
                tool, "create", "-y", "--override-channels", "-c", "conda-forge", "-p", kept, *names
            )
            (kept / ".made").touch()
    return kept


def _run_in_a_copy(root: Path, home: Path, *command: str) -> None:
    """Run the command on an overlay of `root`. The files that it writes stay in `home`/upper."""
    for name in ("upper", "work", "root"):
        (home / name).mkdir(exist_ok=True)
    run("unshare", "--mount", "--pid", "--fork", "sh", "-ec", IN_A_COPY, "-", home, root, *command)


def _copy_source(names: list[str], source: Path) -> None:
    for name in names:
        (source / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(CHECKOUT / name, source / name)


def _pip_settings(home: Path) -> list[str]:
    """Return the variables with which pip in the copy at `home` reaches this machine's index."""
    pip = [f"{name}={os.environ[name]}" for name in ("PIP_INDEX_URL",) if name in os.environ]
    if authorities := os.environ.get("PIP_CERT") or ssl.get_default_verify_paths().cafile:
        shutil.copy(authorities, home / "upper/authorities.pem")
        pip.append("PIP_CERT=/authorities.pem")
    return pip
