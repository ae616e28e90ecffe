"""hadelect's module for Slurm on one head node, where scripts replace Slurm's tools."""

from pathlib import Path

from hadelect.config.model import Address, CheckSpec, ControlleeSpec
from hadelect.core.frozen import replace
from hadelect.net.wire import put_facts, take_facts
from hadelect.schedulers.table import service_of
from tests.support.configs import config_in

ME = Address("cm1:1", "cm1", 1)
CONF = "ClusterName=c\nSlurmctldHost=localhost\nStateSaveLocation=/\nInclude nodes.conf\n"
NODES = "NodeName=n1 CPUs=4\nPartitionName=all Nodes=n1\n"


class SlurmHeadNode:
    def __init__(self, home: Path):
        home.mkdir()
        self.home = home
        for name, script in {
            "slurmctld": "",
            "munge": "",
            "squeue": "echo slurm-wlm 24.11.5",
        }.items():
            self.install_tool(name, script)
        self.write("slurm.conf", CONF)
        self.write("nodes.conf", NODES)
        spec = ControlleeSpec(
            "SLURMCTLD", (str(home / "slurmctld"), "-f", str(home / "slurm.conf"))
        )
        config = config_in(home, ME, (ME,))
        self.config = replace(
            config, controllee=spec, scheduler="slurm", check=CheckSpec(timeout=40)
        )
        self.service = service_of(lambda: self.config)

    def write(self, name, text):
        """Replace the file by a new inode, because two writes may get the same time stamp."""
        (self.home / "new").write_text(text)
        (self.home / "new").rename(self.home / name)

    def install_tool(self, name, script):
        self.write(name, f"#!/bin/sh\n{script}\n")
        (self.home / name).chmod(0o755)

    def differs_from(self, leader):
        facts = take_facts(put_facts(leader.service.facts(leads=True)))
        return self.service.difference(self.service.facts(leads=False), facts, "cm2")
