"""Gives a Slurm site ssh between its machines, and replaces a machine by a new one."""

import shutil
from collections.abc import Sequence

from tests.real.machines import Machine, on_all
from tests.real.slurm import ONE_CONTROLLER, STATE, SlurmCluster

KEY = "test -e /shared/id_ed25519 || ssh-keygen -q -N '' -f /shared/id_ed25519"
SSH = """
mkdir -p -m 700 /root/.ssh; cd /root/.ssh; cp /shared/id_ed25519* .
cp id_ed25519.pub authorized_keys
printf '%s\\n' 'StrictHostKeyChecking no' 'UserKnownHostsFile /dev/null' 'LogLevel error' > config
systemctl enable --now ssh
"""


def allow_ssh(machines: Sequence[Machine]) -> None:
    machines[0].sh(KEY)
    on_all(machines, SSH)


def reinstall(cluster: SlurmCluster, machine: Machine) -> None:
    """Give the machine a new disk, with the slurm.conf from before hadelect. Slurm stays off."""
    machine.remove()
    shutil.rmtree(machine.home)
    machine.make_disk()
    machine.boot()
    for name in ("/etc/slurm/pool.conf", "/etc/slurm/cgroup.conf"):
        machine.write(name, cluster.login.sh(f"cat {name}"))
    machine.write("/etc/slurm/slurm.conf", ONE_CONTROLLER)
    machine.sh(f"install -d -o slurm -g slurm -m 700 {STATE}; systemctl enable --now munge")
    allow_ssh([machine])
