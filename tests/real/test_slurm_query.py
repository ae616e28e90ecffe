"""The query of the health check is cheap for a real slurmctld, and still reveals a deadlock."""

import shlex
from collections.abc import Iterator
from pathlib import Path

import pytest

from hadelect.core.vocabulary import Outcome
from tests.real.machines import Machine, Site, run
from tests.real.slurm import NO_CGROUPS, ONE_CONTROLLER, POOL_CONF, STATE
from tests.schedulers.slurm_head_node import SlurmHeadNode

JOBS = 500
TRAFFIC = "cat /sys/class/net/lo/statistics/rx_bytes"
# The argument is a struct of five ints, in which the second one, 2, asks to write the jobs. Without
# debug symbols, gdb cannot pass a struct. On amd64 it lies on the stack, after six registers.
LOCK_JOBS = "call (void) lock_slurmctld(0L, 0L, 0L, 0L, 0L, 0L, 2L << 32, 0L, 0L)"
# With orig_rax set, the kernel would step back, in order to repeat the interrupted system call.
SLEEP = "set $pc = (long) &pause, $orig_rax = -1"


@pytest.fixture
def machine(root: Path, tmp_path: Path) -> Iterator[Machine]:
    site = Site(tmp_path, root, ["cm1"])
    with site.running():
        (machine,) = site.machines
        machine.write("/etc/slurm/pool.conf", POOL_CONF.replace("login", "cm1"))
        machine.write("/etc/slurm/cgroup.conf", NO_CGROUPS)
        machine.write("/etc/slurm/slurm.conf", ONE_CONTROLLER)
        machine.sh(f"install -d -o slurm -g slurm -m 700 {STATE}; systemctl start munge slurmctld")
        machine.wait_for("timeout 5 squeue")
        yield machine


@pytest.fixture
def head(machine: Machine, tmp_path: Path) -> SlurmHeadNode:
    """Hadelect's module for Slurm, whose `squeue` runs as root on `machine`."""
    head = SlurmHeadNode(tmp_path / "head")
    there = shlex.join(machine.command('squeue "$@"'))
    head.install_tool("squeue", f'exec {there} - "$@"')
    return head


def bytes_of_query(machine: Machine, head: SlurmHeadNode) -> int:
    def once() -> int:
        before = int(machine.sh(TRAFFIC))
        assert head.service.ask(leads=True).outcome is Outcome.DONE
        return int(machine.sh(TRAFFIC)) - before

    return min(once() for _ in range(3))


def test_the_query_moves_no_more_bytes_for_a_long_queue(machine, head):
    empty = bytes_of_query(machine, head)
    for user in ("root", "slurm"):
        submit = "sbatch --quiet --hold -o /dev/null --wrap true"
        machine.sh(f"cd /tmp; seq {JOBS} | runuser -u {user} -- xargs -I@ {submit}")
    assert 0 < bytes_of_query(machine, head) < 2 * empty


def test_the_query_fails_if_the_list_of_jobs_is_locked(machine, head):
    """A debugger makes one thread take the lock, and then sleep for ever."""
    assert head.service.ask(leads=True).outcome is Outcome.DONE
    (pid,) = machine.pids_of("slurmctld")
    run("gdb", "--batch", "--pid", pid, "-ex", LOCK_JOBS, "-ex", SLEEP)
    answer = head.service.ask(leads=True)
    assert answer.outcome is Outcome.FAILED
    assert "timed out" in answer.because
    assert "is UP" in machine.sh("scontrol ping")
