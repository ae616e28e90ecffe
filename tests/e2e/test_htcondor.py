"""A running HTCondor pool moves to hadelect and back, by the steps of docs/admin/htcondor.md.

The files of deploy/htcondor run unchanged. HTCondor's daemons and tools are stand-ins.
"""

import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.host import ROOT, Host, environment
from tests.e2e.judge import Journal, assert_no_overlap, timeline
from tests.e2e.lab import FAILURE_REPORT, PATIENCE, SCHEDULER
from tests.e2e.lan import Lan
from tests.support.certificates import certify
from tests.support.waiting import wait_until

DEPLOY = ROOT / "deploy" / "htcondor"
MASTER = Path(__file__).with_name("condor_master.py")
NAMES = ("cm1.example.org", "cm2.example.org", "cm3.example.org")
# The HA section of HTCondor's manual, as far as condor_master reads it.
OLD = "DAEMON_LIST = MASTER, COLLECTOR, NEGOTIATOR, HAD, REPLICATION\n"
LAB = """\
SBIN = {home}/sbin
SPOOL = {home}/spool
HAD_STATE_DIR = {home}/state
HAD_TLS_CERT = {tls.cert}
HAD_TLS_KEY = {tls.key}
HAD_TLS_CA = {tls.ca}
"""
NEGOTIATOR = """\
#!/bin/sh
# Each cycle leaves something in the accounting; hadelect's negotiator belongs to no family.
[ "$1" = -f ] || exit 8
[ -z "$HADELECT_TERM" ] || [ "$_CONDOR_SEC_USE_FAMILY_SESSION$CONDOR_INHERIT" = False ] || exit 9
echo "used by ${{HADELECT_MEMBER:-HTCondor}}" >>{home}/spool/Accountantnew.log
exec {python} -I -S -E {scheduler} {journal} plain
"""
ADVERTISE = """\
#!/bin/sh
case $1 in
UPDATE_HAD_AD) cat >{home}/ad.new; mv {home}/ad.new {home}/ad ;;
INVALIDATE_HAD_ADS) if grep -q '^Name = '; then rm {home}/ad; fi ;;
esac
"""


class CentralManager(Host):
    def __init__(self, net: Lan, number: int, home: Path, name: str, journal: Path) -> None:
        super().__init__(net, number, home)
        self.name = f"{name}:{self.port}"
        self.accounting = home / "spool" / "Accountantnew.log"
        for directory in ("sbin", "spool", "config.d", "condor/config.d"):
            (home / directory).mkdir(parents=True)
        pairs = (f"{net.address(n)} {other}\n" for n, other in zip(net.numbers, NAMES, strict=True))
        (home / "hosts").write_text("127.0.0.1 localhost\n" + "".join(pairs))
        words = {"home": home, "python": sys.executable, "scheduler": SCHEDULER, "journal": journal}
        for tool, script in (("condor_negotiator", NEGOTIATOR), ("condor_advertise", ADVERTISE)):
            (home / "sbin" / tool).write_text(script.format(**words))
            (home / "sbin" / tool).chmod(0o755)
        (home / "condor" / "sbin").symlink_to(home / "sbin")
        (home / "condor" / "config.d" / "30-ha.config").write_text(OLD)
        shutil.copy(DEPLOY / "hadelect.conf", self.config)
        tls = certify(home.parent, f"DNS:{name}")
        (home / "config.d" / "lab.conf").write_text(LAB.format(home=home, tls=tls))

    def inside(self) -> list[str]:
        own_hosts = f'mount --bind {self.home}/hosts /etc/hosts && exec "$@"'
        return [*super().inside(), "unshare", "--mount", "sh", "-c", own_hosts, "sh"]

    def boot(self, *, leads: bool) -> None:
        """Start HTCondor without hadelect. `leads` says whether its condor_had is the leader."""
        self.accounting.write_text(f"{'new' if leads else 'old'} priorities\n")
        self.leads(leads)
        self.service(sys.executable, str(MASTER), str(self.home / "condor"))
        wait_until(
            (self.home / "condor/master.pid").exists, PATIENCE, lambda: f"no master on {self}"
        )

    def leads(self, whether: bool) -> None:
        mark = self.home / "condor" / "leads"
        mark.touch() if whether else mark.unlink(missing_ok=True)

    def reconfig(self) -> None:
        pid = (self.home / "condor" / "master.pid").read_text()
        subprocess.run(["kill", "-HUP", pid], check=True, env=environment())

    def is_active(self) -> bool | None:
        """Return HadIsActive of this host's ad, or None if there is no ad."""
        ad = self.home / "ad"
        return "HadIsActive = true\n" in ad.read_text() if ad.exists() else None


@pytest.fixture
def managers(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[list[CentralManager]]:
    net, journal = Lan(3), Journal(tmp_path / "journal")
    made = [
        CentralManager(net, number, tmp_path / f"cm{number}", name, journal.path)
        for number, name in zip(net.numbers, NAMES, strict=True)
    ]

    def story() -> str:
        logs = (f"--- {one} ---\n{one.tail()}" for one in made)
        return "\n".join([timeline(journal.verdict()), *logs])

    request.node.stash[FAILURE_REPORT] = story
    yield made
    net.close()
    for one in made:
        one.reap()


def wait_for_leader(managers: list[CentralManager]) -> CentralManager:
    """Wait until the running members agree on a leader whose negotiator runs, and return it."""
    chosen = [one for one in managers if one.up]

    def agreed() -> CentralManager | None:
        named = {(one.status() or {}).get("leader") for one in chosen}
        found = [one for one in chosen if {one.name} == named and one.controllees()]
        return found[0] if found else None

    return wait_until(agreed, 20 + PATIENCE, lambda: "no leader with a negotiator")


def test_a_pool_moves_to_hadelect_and_back_without_overlap_or_lost_priorities(
    managers: list[CentralManager], tmp_path: Path
) -> None:
    journal = Journal(tmp_path / "journal")
    one, old_leader, three = managers
    for manager in managers:
        manager.boot(leads=manager is old_leader)
    wait_until(journal.running, PATIENCE, lambda: "HTCondor's negotiator does not run")

    for manager in (one, three, old_leader):
        shutil.copy(DEPLOY / "99-hadelect.config", manager.home / "condor" / "config.d")
        manager.reconfig()
    wait_until(lambda: not old_leader.controllees(), PATIENCE, lambda: "the old negotiator runs on")
    for manager in (one, three):
        shutil.copy(old_leader.accounting, manager.accounting)
    for manager in managers:
        manager.start_replication()
        manager.start()
    leader = wait_for_leader(managers)
    assert leader.accounting.read_text().startswith("new priorities\nused by HTCondor\nused by cm")
    wait_until(
        lambda: [manager.is_active() for manager in managers] == [m is leader for m in managers],
        PATIENCE,
        lambda: "the collectors do not know who leads",
    )

    assert leader.end() == 0
    last = wait_for_leader(managers)
    for manager in (last, *(other for other in managers if other.up and other is not last)):
        assert manager.end() == 0
    assert [manager.is_active() for manager in managers] == [None, None, None]
    for manager in (last, *(other for other in managers if other is not last)):
        manager.leads(manager is last)
        (manager.home / "condor" / "config.d" / "99-hadelect.config").unlink()
        manager.reconfig()
    wait_until(last.controllees, PATIENCE, lambda: "HTCondor runs no negotiator")
    assert last.accounting.read_text().startswith(leader.accounting.read_text())
    assert_no_overlap(journal)
