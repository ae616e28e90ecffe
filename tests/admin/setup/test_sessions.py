"""Which sessions are found in the answers of `squeue` and `sacct`, and how these are asked."""

import socket
from pathlib import Path

import pytest

from hadelect.schedulers.recipe import SetupError
from hadelect.schedulers.slurm.conf import SlurmConf
from hadelect.schedulers.slurm.controllers import Controller
from hadelect.schedulers.slurm.sessions import sessions_at

SQUEUE = """
[ "$1$SQUEUE_USERS" = --local ] && grep -qx SlurmctldHost=cm1 $SLURM_CONF || exit 1
! grep -q 10.0.0.100 $SLURM_CONF && echo '1|4|bob|login|' && echo '0|5|alice|login|'
"""
SACCT = """
[ $1 = --local ] && printf '%s\\n' '4|bob|sbatch --wait-all-nodes=1 a' '5|alice|srun --wait 5 a' \
    '6_1|bob|/usr/bin/sbatch -W a' '6_[2-9]|bob|/usr/bin/sbatch -W a' '7|eve|sbatch --wait a'
"""


def sessions(home: Path, squeue: str, *, listens: bool = True) -> list[str]:
    for name, script in (("squeue", squeue), ("sacct", SACCT)):
        (home / name).write_text(f"#!/bin/sh\n{script}")
        (home / name).chmod(0o755)
    with socket.socket() as port:
        port.bind(("127.0.0.1", 0))
        if listens:
            port.listen()
        (home / "slurm.conf").write_text(
            "ClusterName=a\nSlurmctldHost=cm1,cm2(10.0.0.100)\nAccountingStorageType=slurmdbd\n"
            f"SlurmctldPort={port.getsockname()[1]}\n"
        )
        here, conf = Controller(("cm1",), "cm1"), SlurmConf(home / "slurm.conf")
        environ = {"PATH": "/usr/bin:/bin", "SQUEUE_USERS": "root"}
        return sessions_at(here, conf, str(home / "slurmctld"), environ, "")


def test_this_machine_is_asked_although_slurm_conf_names_the_service_address(tmp_path: Path):
    assert sessions(tmp_path, SQUEUE) == [
        "job 5 (srun or salloc of alice on login)",
        "job 6 (sbatch --wait of bob)",
        "job 7 (sbatch --wait of eve)",
    ]


def test_no_answer_is_not_taken_for_no_sessions(tmp_path: Path):
    with pytest.raises(SetupError, match="timed out"):
        sessions(tmp_path, "echo timed out >&2; exit 1")
    assert sessions(tmp_path, "exit 1", listens=False) == []
