"""The manual's steps that give each of HTCondor's collectors an address of its own."""

import re
from collections.abc import Mapping, Sequence

from tests.real import manual
from tests.real.machines import DOMAIN, SUBNET, Machine, on_all

CONFIG = "/etc/condor/config.d"
LINE = re.compile(r"[A-Z_.]+ = |if version|endif")
OF_ONE_MACHINE = (
    "NETWORK_INTERFACE",
    "COLLECTOR_HOST_FOR_NEGOTIATOR",
    "HAD_LIST",
    "REPLICATION_LIST",
)


def address_of(manager: Machine) -> str:
    return f"{SUBNET}.{100 + manager.number}"


def name_of(manager: Machine) -> str:
    return f"collector{manager.number}.{DOMAIN}"


def option(managers: Sequence[Machine]) -> str:
    return "--collector-addresses " + ",".join(f"{one}={address_of(one)}" for one in managers)


def give_names(machines: Sequence[Machine], managers: Sequence[Machine]) -> None:
    lines = "".join(f"{address_of(one)} {name_of(one)}\n" for one in managers)
    on_all(machines, f"printf '{lines}' >> /etc/hosts; sync -f /etc")


def add_addresses(printed: Mapping[Machine, list[str]]) -> None:
    for machine, commands in printed.items():
        machine.sh("\n".join(one for one in commands if "collector-address" in one))


def write_lines(machines: Sequence[Machine], printed: Mapping[Machine, list[str]]) -> None:
    """A machine that is no member gets the lines that `init` has printed for every machine."""
    common = [one for one in next(iter(printed.values())) if not one.startswith(OF_ONE_MACHINE)]
    for machine in machines:
        lines = filter(LINE.match, printed.get(machine, common))
        machine.write(f"{CONFIG}/55-collectors.config", "\n".join([*lines, ""]))
    on_all(machines, "sync -f /etc")


def restart_htcondor(manager: Machine) -> None:
    manager.sh(manual.documented("htcondor.md", "systemctl try-restart condor"))
    manager.wait_for(f"condor_status -pool {name_of(manager)} -collector")


def lines_without_addresses() -> str:
    """Return the manual's settings for a dead collector, apart from COLLECTOR_HOST."""
    page = (manual.CHECKOUT / "docs/admin/htcondor.md").read_text()
    (lines,) = re.findall(r"(?s)    SCHEDD.QUERY_TIMEOUT = 5\n    SCHEDD_INTERVAL.*?endif\n", page)
    return re.sub("(?m)^ +", "", lines)
