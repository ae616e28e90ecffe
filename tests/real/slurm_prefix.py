"""Slurm as large sites have it: below /opt/slurm/RELEASE, behind a link.

The programs are Debian's. The directory of Slurm's libraries is replaced inside them, as if they
were built for that prefix. So each release loads its own plugins. Its unit is the one that Slurm's
source generates, and names the release's own directory.
"""

import re
from collections.abc import Sequence
from pathlib import Path

from tests.real.machines import Machine, on_all, run

CURRENT = "/opt/slurm/current"
LIBRARIES = "usr/lib/*/slurm-wlm"
COMMANDS = ("sacct", "sacctmgr", "salloc", "sbatch", "scancel", "scontrol", "sdiag", "sinfo")
COMMANDS += ("squeue", "srun", "sshare", "sstat")
UNIT = "lib/systemd/system/slurmctld.service"


def install(heads: Sequence[Machine]) -> None:
    """Replace Slurm's packages. The first unit is a file in /etc, and the others are links."""
    prefix = add_release(heads, heads[0].site.root)
    on_all(heads, "dpkg --force-unsafe-io --remove $(dpkg-query -Wf '${Package} ' 'slurm*')")
    on_all(heads, f"rm /etc/init.d/slurm*; {switch_to(prefix)}")
    on_all(heads, "install -d -o slurm -g slurm /var/lib/slurm /var/log/slurm")
    heads[0].sh(f"cp {CURRENT}/{UNIT} /etc/systemd/system")
    on_all(heads[1:], f"systemctl link {CURRENT}/{UNIT}")
    on_all(heads, "systemctl daemon-reload")
    for head in heads:
        head.search_path = f"{CURRENT}/bin:{CURRENT}/sbin:{head.search_path}"


def switch_to(prefix: str) -> str:
    return f"ln -sfn {prefix} {CURRENT}; sync"


def add_release(heads: Sequence[Machine], root: Path) -> str:
    """Install the Slurm of this root file system beside the others, and return its prefix."""
    version = run("dpkg-query", f"--admindir={root}/var/lib/dpkg", "-Wf", "${Version}", "slurmctld")
    release = re.findall(r"^[\d.]+", version)[0]
    prefix, built = f"/opt/slurm/{release}", heads[0].site.shared / release
    (libraries,) = root.glob(LIBRARIES)
    old = f"/{libraries.relative_to(root)}"
    new = f"{prefix}/lib/slurm".ljust(len(old), "/")
    files = {f"bin/{name}": root / "usr/bin" / name for name in COMMANDS}
    files |= {f"lib/slurm/{path.name}": path for path in libraries.glob("*.so")}
    files["sbin/slurmctld"] = root / "usr/sbin/slurmctld-wlm"
    for directory in ("bin", "sbin", "lib/slurm", "lib/systemd/system"):
        (built / directory).mkdir(parents=True)
    for name, path in files.items():
        (built / name).write_bytes(path.read_bytes().replace(old.encode(), new.encode()))
        (built / name).chmod(0o755)
    unit = (root / "usr" / UNIT).read_text()
    (built / UNIT).write_text(unit.replace("/usr/sbin/", f"{prefix}/sbin/"))
    on_all(heads, f"mkdir -p /opt/slurm; cp -a /shared/{release} {prefix}")
    return prefix
