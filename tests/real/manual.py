"""What an administrator does on every kind of pool, in the words of the manual."""

import shutil
from collections.abc import Sequence
from pathlib import Path

from tests.real.machines import Machine, on_all
from tests.real.packages import CHECKOUT

DEPLOY = "/usr/share/hadelect"


def typed(page: str, command: str) -> str:
    """The command, which must stand on this page of the manual."""
    text = " ".join((CHECKOUT / "docs/admin" / page).read_text().split())
    assert " ".join(command.split()) in text, f"{page} does not say: {command}"
    return command


def install(machines: Sequence[Machine], package: Path) -> list[str]:
    """Returns what apt printed on each machine."""
    shared = machines[0].site.shared
    for old in shared.glob("*.deb"):
        old.unlink()
    shutil.copy(package, shared)
    command = typed("install.md", "apt-get install ./hadelect_*.deb")
    return on_all(machines, f"cd /shared; {command}")


def create_certificates(members: dict[str, Machine]) -> None:
    """`members`: by their hosts as HAD_LIST writes them."""
    page = (CHECKOUT / "docs/admin/configure.md").read_text()
    section = page.partition("### Creating certificates")[2].partition("###")[0]
    options, authority, *each = [line for line in section.splitlines() if line.startswith("    ")]
    key = typed("configure.md", "install -D -m 600 key.pem /etc/hadelect/tls/key.pem")
    rest = typed("configure.md", "install -m 644 cert.pem ca.pem /etc/hadelect/tls/")
    begin = f"mkdir -p /shared/tls; cd /shared/tls\n{options}\n"
    next(iter(members.values())).sh(begin + authority)
    for host, machine in members.items():
        machine.sh(begin + "\n".join([*each, key, rest]).replace("cm1.example.org", host))


def all_ok(machine: Machine, seconds: float = 120) -> None:
    machine.wait_for("hadelect status", seconds)
