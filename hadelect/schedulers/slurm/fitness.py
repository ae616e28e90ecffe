"""Finds what would keep slurmctld from serving here, even with the leader's slurm.conf."""

import contextlib
import glob
import os
import re
import shlex
from collections.abc import Iterator
from pathlib import Path

from hadelect.schedulers.machine import account_of, closed_directory
from hadelect.schedulers.slurm.conf import HOST_SETTINGS, SlurmConf
from hadelect.schedulers.slurm.controllers import controllers_in, is_primary_here, own_name

PROGRAMS = ("prologslurmctld", "epilogslurmctld", "resumeprogram", "suspendprogram")
# Each row has a setting, a pattern and a file name. If the setting matches the pattern, slurmctld
# reads that file from the directory of slurm.conf.
BESIDE = (
    ("jobsubmitplugins", "lua", "job_submit.lua"),
    ("topologyplugin", "tree|block", "topology.conf"),
    ("grestypes", ".", "gres.conf"),
    ("burstbuffertype", "lua", "burst_buffer.lua"),
)


def usable_files(conf: SlurmConf) -> Iterator[tuple[str, Path]]:
    """Yield the other files that slurm.conf makes slurmctld use, if they exist on this machine.

    Examples are gres.conf, a JWT key and PrologSlurmctld. Each result is a name that is the same on
    all head nodes, and the file's path here.
    """
    values = conf.values
    for setting, wanted, name in BESIDE:
        if re.search(wanted, values.get(setting, "")) and os.path.exists(conf.path.with_name(name)):  # noqa: PTH110 - It never raises.
            yield name, conf.path.with_name(name)
    keys = re.findall(r"\b(?:jwt_key|jwks)=([^,]+)", values.get("authaltparameters", ""))
    programs = [text for setting, text in conf.settings if setting in PROGRAMS]
    for patterns, right in ((keys, os.F_OK), (programs, os.X_OK)):
        found = (name for one in patterns if one.startswith("/") for name in glob.glob(one))  # noqa: PTH207 - The pattern is absolute.
        yield from ((name, Path(name)) for name in sorted(found) if os.access(name, right))


def missing_mail_program(conf: SlurmConf) -> Iterator[str]:
    program = conf.values.get("mailprog", "")
    if program.startswith("/") and not os.path.exists(program):  # noqa: PTH110 - It never raises.
        yield f"slurmctld cannot send mails here, because MailProg {program} is missing; install it"


def not_primary_here(conf: SlurmConf) -> Iterator[str]:
    controllers, short = controllers_in(conf), own_name()
    if controllers and not is_primary_here(controllers):
        yield (
            f"slurmctld would not be the primary controller on {short}; write one SlurmctldHost"
            f" line into {conf.file_of(*HOST_SETTINGS)}, and name this host in it"
        )


def unwritable_state(conf: SlurmConf, state: Path) -> Iterator[str]:
    """Yield a message if permissions keep SlurmUser from writing into the directory `state`.

    `squeue` does not reveal this, because slurmctld still answers when it can neither save nor
    accept a job.
    """
    user = conf.values.get("slurmuser", "root")
    directories = [state, *_job_directories(state)]
    if closed := closed_directory(user, directories):
        quoted = shlex.quote(str(state))
        remedy = (
            f"run `chown -R {user}: {quoted}; chmod -R u+rwX {quoted}` on the leader"
            if closed in directories
            else f"run `chmod o+x {shlex.quote(str(closed))}`"
        )
        yield (
            "slurmctld cannot save its state,"
            f" because {closed} is not accessible to {user}; {remedy}"
        )


def locked_out_user(conf: SlurmConf, state: Path) -> int | None:
    """Return the uid of SlurmUser if that user cannot use a directory of the jobs."""
    user, buckets = conf.values.get("slurmuser", "root"), _job_directories(state)
    account = account_of(user)
    return account.pw_uid if account and closed_directory(user, buckets) in buckets else None


def _job_directories(state: Path) -> list[Path]:
    """Return the directories hash.0 to hash.9 of the state, and the first job's directory in each.

    These are a sample for checking that SlurmUser can use the directories of all jobs.
    """
    found = [state / f"hash.{digit}" for digit in range(10)]
    for bucket in found[:]:
        with contextlib.suppress(OSError, StopIteration), os.scandir(bucket) as entries:
            # The first job is enough to reveal an interrupted change of the owner, because
            # repair.py changes that directory last.
            if (first := next(entries)).is_dir(follow_symlinks=False):
                found.append(bucket / first.name)
    return found
