"""Finds what would keep slurmctld from serving on this machine, although slurm.conf is the same."""

import re
import socket
from collections.abc import Iterator
from pathlib import Path

from hadelect.schedulers.machine import account_of, closed_directory
from hadelect.schedulers.slurm.conf import SlurmConf

PROGRAMS = ("prologslurmctld", "epilogslurmctld", "resumeprogram", "suspendprogram")
# If the setting matches the pattern, slurmctld reads that file in the directory of slurm.conf.
BESIDE = (
    ("jobsubmitplugins", "lua", "job_submit.lua"),
    ("topologyplugin", "tree|block", "topology.conf"),
    ("grestypes", ".", "gres.conf"),
    ("burstbuffertype", "lua", "burst_buffer.lua"),
)
CONTROLLERS = ("controlmachine", "slurmctldhost")


def named_files(conf: SlurmConf) -> list[Path]:
    """Return the further files that slurmctld uses with these settings."""
    values = conf.values
    key = re.findall(r"\b(?:jwt_key|jwks)=([^,]+)", values.get("authaltparameters", ""))
    texts = [*(text for name, text in conf.settings if name in PROGRAMS), *key]
    beside = (file for name, wanted, file in BESIDE if re.search(wanted, values.get(name, "")))
    return [
        *(Path(text) for text in texts if text.startswith("/")),
        *map(conf.path.with_name, beside),
    ]


def wrong_role(conf: SlurmConf) -> Iterator[str]:
    """Slurmctld is the primary controller only on a host that the first such line names."""
    lines = [text.partition("(")[0] for name, text in conf.settings if name in CONTROLLERS]
    host = socket.gethostname()
    short = host.partition(".")[0]
    ours = {host, short, "localhost"}
    own_line = next((line for line in lines if line in ours), lines[0] if lines else short)
    if lines and (own_line != lines[0] or not ours.intersection(own_line.split(","))):
        yield (
            f"slurmctld would not be the primary controller on {short}; write one SlurmctldHost"
            f" line into {conf.path}, and name this host in it"
        )


def unwritable_state(conf: SlurmConf, state: Path) -> Iterator[str]:
    """Slurmctld still answers `squeue` if it can neither save nor accept a job."""
    user = conf.values.get("slurmuser", "root")
    directories = [state, *_buckets(state)]
    if closed := closed_directory(user, directories):
        remedy = (
            f"run `chown -R {user}: {state}; chmod -R u+rwX {state}` on the leader"
            if closed in directories
            else f"run `chmod o+x {closed}`"
        )
        yield f"slurmctld cannot save its state, because {closed} is closed to {user}; {remedy}"


def locked_out_user(conf: SlurmConf, state: Path) -> int | None:
    """Return the uid of SlurmUser if a directory that holds jobs is closed to that user."""
    user, buckets = conf.values.get("slurmuser", "root"), _buckets(state)
    account = account_of(user)
    return account.pw_uid if account and closed_directory(user, buckets) in buckets else None


def _buckets(state: Path) -> list[Path]:
    return [state / f"hash.{digit}" for digit in range(10)]
