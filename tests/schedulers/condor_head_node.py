"""hadelect's modules for HTCondor on one head node, where scripts replace HTCondor's tools."""

import time

from hadelect.config.model import Address, ControlleeSpec
from hadelect.core.frozen import replace
from hadelect.schedulers.table import service_of
from tests.schedulers.condor_tools import CONFIG_VAL, install_tool
from tests.support.configs import config_in

MEMBERS = (Address("cm1:1", "cm1", 1), Address("cm2:1", "cm2", 1))


class CondorHeadNode:
    def __init__(self, home, scheduler="htcondor", program=("condor_negotiator",)):
        self.home = home
        install_tool(home, "condor_config_val", CONFIG_VAL)
        install_tool(home, "condor_status", "echo '\"cm1\"'")
        self.configure()
        environment = (("CONDOR_CONFIG", f"{home}/conf"),)
        spec = ControlleeSpec("X", (f"{home}/{program[0]}", *program[1:]), environment)
        config = config_in(home, MEMBERS[0], MEMBERS)
        self.config = replace(config, controllee=spec, scheduler=scheduler)
        self.service = service_of(lambda: self.config)
        self.service.is_in_daemon = True

    def configure(self, *lines):
        usual = (
            f"SPOOL = {self.home}",
            f"COLLECTOR_LOG = {self.home}/log",
            "COLLECTOR_HOST = cm1:9619",
        )
        (self.home / "conf").write_text("\n".join((*usual, *lines, "")))

    def log(self, line, times=2, age=0):
        stamp = time.strftime("%m/%d/%y %H:%M:%S", time.localtime(time.time() - age))
        with (self.home / "log").open("a") as file:
            file.write(f"{stamp} {line}\n" * times)

    def set_collector_ads(self, master="", slots=""):
        cases = f"*-master*) echo '{master}' ;; *SlotID*|*-limit*) echo '{slots}' ;; *) echo cm1 ;;"
        install_tool(self.home, "condor_status", f'case "$*" in {cases} esac')

    def severities(self):
        return [one.severity for one in self.service.obstacles(leads=True, in_doubt=True)]
