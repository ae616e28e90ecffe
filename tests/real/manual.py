"""What an administrator does on every kind of pool, in the words of the manual."""

import re
import shutil
import textwrap
from collections.abc import Sequence
from pathlib import Path

from tests.real.machines import Machine, on_all
from tests.real.packages import CHECKOUT

DEPLOY = "/usr/share/hadelect"
PYTHON = "/usr/local/bin/python3.15"  # A link, which scripts/root-python has made.


def documented(page: str, command: str) -> str:
    """Assert that this page of the manual has the command, and return the command."""
    text = " ".join((CHECKOUT / "docs/admin" / page).read_text().split())
    assert " ".join(command.split()) in text, f"{page} does not say: {command}"
    return command


def files(page: str) -> dict[str, str]:
    """Return the files that this page shows. Each block begins with its path as a comment."""
    text = (CHECKOUT / "docs/admin" / page).read_text()
    blocks = re.finditer(r"^    # (/\S+)\n(?:    .*\n)+", text, re.MULTILINE)
    return {block[1]: textwrap.dedent(block[0]) for block in blocks}


def link_python() -> str:
    return documented("install.md", "ln -sf /opt/python3.15/bin/python3.15 /usr/local/bin/")


def restart() -> str:
    """Return the commands that restart both daemons of a member, as the manual gives them."""
    commands = (
        "systemctl stop hadelect-had",
        "systemctl try-restart hadelect-replication",
        "systemctl start hadelect-had",
    )
    return documented("upgrade.md", "\n".join(commands))


def free_unit(unit: str = "slurmctld") -> str:
    """Return the commands that let the scheduler's own unit start, as the manual gives them."""
    commands = (
        "rm -f /etc/systemd/system/slurmctld.service.d/hadelect-block.conf",
        "systemctl daemon-reload",
    )
    return documented("cut-over.md", "\n".join(commands)).replace("slurmctld", unit)


def type_advice(machine: Machine, fault: str) -> None:
    """Wait until `status` reports this fault of the machine, and type the command that it names."""
    line = f"hadelect status | grep 'on {machine}.*\\[{fault}]'"
    machine.wait_for(line)
    print(machine.sh(re.findall("`(.*?)`", machine.sh(line))[0]))


def install(machines: Sequence[Machine], package: Path) -> list[str]:
    """Install the package, and return what apt printed on each machine."""
    shared = machines[0].site.shared
    for old in shared.glob("*.deb"):
        old.unlink()
    shutil.copy(package, shared)
    command = documented("install.md", "apt-get install ./hadelect_*.deb")
    return on_all(machines, f"cd /shared; {command}")


def init(first: Machine, others: dict[str, Machine], command: str) -> dict[Machine, list[str]]:
    """Run `init` on all machines, and return the commands that each prints as next steps.

    The keys of `others` are the host names that `command` uses.
    """
    printed = {first: first.sh(command)}
    force = " --force" * ("--force" in command)
    named = re.search(r"--pool-name[ =](\S+)", command)
    home = f"/etc/hadelect/pools/{named[1]}" if named else "/etc/hadelect"
    for host, machine in others.items():
        first.sh(f"mv {home}/carry/{host}.json /shared/")
        printed[machine] = machine.sh(f"hadelect init --from /shared/{host}.json{force}")
    for text in printed.values():
        print(text)
        # /shared is on the host's local disk, so `init` rightly warns about a lock there.
        has_only_lock = re.findall(r"^warning: (\S+)", text, re.MULTILINE) == ["HAD_LOCK_FILE"]
        assert "check config: OK" in text or (has_only_lock and "--state-is shared" in command)
    return {
        machine: re.findall("^ {7}(.*)", text, re.MULTILINE) for machine, text in printed.items()
    }


def activate(machines: Sequence[Machine], options: str = "", hadelect: str = "hadelect") -> None:
    """Activate all machines. The first has the state, so it comes last, and gets `options`."""
    for machine in reversed(machines):
        print(machine.sh(f"{hadelect} activate {options * (machine is machines[0])}"))


def command_starting_with(printed: list[str], beginning: str) -> str:
    (found,) = [command for command in printed if command.startswith(beginning)]
    return found


def wait_for_status_ok(machine: Machine, seconds: float = 120) -> None:
    machine.wait_for("hadelect status", seconds)


def printed_commands(text):
    print(text)
    return re.findall("^ {7}(.*)", text, re.MULTILINE)
