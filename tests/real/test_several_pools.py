"""Two pools of a plain program share three machines. One has no name, the other is called queue."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import pytest

from tests.real import manual
from tests.real.machines import Machine, Site, on_all
from tests.real.packages import CHECKOUT

PROGRAM = "/usr/local/sbin/queued"
# The program notes each start in its state, with the pool that its `hadelect` commands would use.
SCRIPT = """#!/bin/sh
echo "${HADELECT_POOL_NAME:-none} on $(hostname)" >> "$1/starts"
while :; do sleep 1; done
"""
DAEMONS = "pgrep -f 'hadelect[.](supervisor|replication)|queue[d] '"
REMOVE_PLAIN = """
systemctl disable --now hadelect-monitor.timer hadelect-had hadelect-replication
rm -f /etc/hadelect/hadelect.conf
rm -rf /etc/hadelect/config.d /etc/hadelect/tls /etc/hadelect/carry
rm -rf /var/lib/hadelect
rm -rf /etc/systemd/system/hadelect-had.service.d
"""


@dataclass(frozen=True)
class ProgramPool:
    hadelect: str
    instance: str  # The suffix of the names of the pool's units.
    state: str
    address: str

    @property
    def init(self) -> str:
        return (
            f"{self.hadelect} init --scheduler '{PROGRAM} {self.state}' --members cm1,cm2"
            f" --witness login --state {self.state} --address {self.address}/24"
        )

    def wait_for_status_ok(self, site: Site) -> None:
        for machine in site.machines:
            machine.wait_for(f"{self.hadelect} status")

    def program(self, site: Site) -> tuple[Machine, str]:
        """Return the one machine on which its program runs, and the pid there."""
        pids = on_all(site.machines, f"pgrep -of 'queue[d] {self.state}$' || true")
        (found,) = [(one, pid) for one, pid in zip(site.machines, pids, strict=True) if pid]
        assert self.address in found[0].sh("ip address")
        return found


PLAIN = ProgramPool("hadelect", "", "/var/lib/plain", "10.0.0.100")
QUEUE = ProgramPool("hadelect --pool-name queue", "@queue", "/var/lib/queue", "10.0.0.101")
POOLS = (PLAIN, QUEUE)


def set_up(site: Site, pool: ProgramPool) -> None:
    """Set the pool up by the steps that `init` prints."""
    first, second, login = site.machines
    first.sh(f"mkdir -p {pool.state}; echo it ran here before > {pool.state}/jobs")
    steps = manual.init(first, {"cm2": second, "login": login}, pool.init)
    activate, drill = steps[first][-2:]
    assert steps[login] == [activate] == [f"{pool.hadelect} activate"]
    manual.activate(site.machines, hadelect=pool.hadelect)
    pool.wait_for_status_ok(site)
    first.sh(f"{drill} --yes")
    pool.wait_for_status_ok(site)


@pytest.fixture(scope="module")
def site(root: Path, package: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    site = Site(tmp_path_factory.mktemp("pools"), root, ("cm1", "cm2", "login"))
    with site.running():
        manual.install(site.machines, package)
        for machine in site.machines:
            machine.write(PROGRAM, SCRIPT)
            machine.sh(f"chmod +x {PROGRAM}")
        set_up(site, PLAIN)
        yield site


def test_a_second_pool_is_added_while_the_first_runs(site: Site) -> None:
    first, before = site.machines[0], PLAIN.program(site)
    refusal = first.sh(QUEUE.init.replace(QUEUE.address, PLAIN.address), code=1)
    assert "the pool without a name has 10.0.0.100 as its HAD_SERVICE_ADDRESS" in refusal
    set_up(site, QUEUE)
    assert PLAIN.program(site) == before
    for pool, name in ((PLAIN, "none"), (QUEUE, "queue")):
        starts = pool.program(site)[0].sh(f"sort -u {pool.state}/starts")
        assert starts.splitlines() == [f"{name} on cm1", f"{name} on cm2"]
        first.sh(f"{pool.hadelect} check pool; {pool.hadelect} check config; {pool.hadelect} certs")


@pytest.mark.parametrize(("moved", "other"), [POOLS, POOLS[::-1]], ids=["plain", "queue"])
def test_a_handover_of_one_leaves_the_other_alone(
    site: Site, moved: ProgramPool, other: ProgramPool
) -> None:
    (leader, _), before = moved.program(site), other.program(site)
    site.machines[2].sh(f"{moved.hadelect} handover")
    moved.wait_for_status_ok(site)
    assert moved.program(site)[0] is not leader
    assert other.program(site) == before
    other.wait_for_status_ok(site)


def test_pasted_advice_acts_on_the_right_pool(site: Site) -> None:
    login = site.machines[2]
    (standby,) = [one for one in site.machines[:2] if one is not QUEUE.program(site)[0]]
    reason = "hadelect status and systemctl stop hadelect-had are my words"
    login.sh(f"hadelect drain {standby} --reason '{reason}' --pool-name queue")
    login.wait_for(f"{QUEUE.hadelect} status | grep -q undrain")
    said = login.sh(f"{QUEUE.hadelect} status", code=1)
    assert reason in said
    login.sh("hadelect status")
    login.sh(re.findall(r"`(hadelect [^`]*undrain[^`]*)`", said)[0])
    QUEUE.wait_for_status_ok(site)

    standby.sh("systemctl stop hadelect-had@queue")
    login.wait_for(f"{QUEUE.hadelect} status | grep -q systemctl")
    said = login.sh(f"{QUEUE.hadelect} status", code=1)
    assert "inactive (dead)" in standby.sh(re.findall("`(systemctl [^`]*)`", said)[0], code=3)
    login.sh("hadelect status")
    standby.sh("systemctl start hadelect-had@queue")
    QUEUE.wait_for_status_ok(site)


def test_a_hook_and_a_reload_find_their_own_pool(site: Site) -> None:
    leader, _ = QUEUE.program(site)
    hook = "/usr/local/sbin/hook"
    leader.write(hook, "#!/bin/sh\nhadelect status > /run/seen\n")
    leader.write("/etc/hadelect/pools/queue/config.d/hook.conf", f"HAD_POST_START = {hook}\n")
    leader.sh(f"chmod +x {hook}; systemctl reload hadelect-had@queue; {QUEUE.hadelect} restart")
    leader.wait_for("grep 'pool queue' /run/seen")
    assert "HAD_POST_START" in leader.sh(
        manual.documented("several-pools.md", "journalctl -u hadelect-had@queue")
    )
    assert "HAD_POST_START" not in leader.sh("journalctl -u hadelect-had")
    QUEUE.wait_for_status_ok(site)


def test_the_monitor_tells_of_its_own_pool(site: Site) -> None:
    login, (leader, _) = site.machines[2], QUEUE.program(site)
    for home, name in (("/etc/hadelect", "plain"), ("/etc/hadelect/pools/queue", "queue")):
        login.write(f"{home}/config.d/mail.conf", f"HAD_MONITOR_COMMAND = /bin/tee /run/{name}\n")
    login.sh("systemctl enable --now hadelect-monitor@queue.timer")
    kill = f"kill -9 $(pgrep -of 'queue[d] {QUEUE.state}$')"
    leader.wait_for(f"{kill}; {QUEUE.hadelect} status | grep ' retry '")
    login.wait_for("systemctl start hadelect-monitor@queue; test -s /run/queue")
    login.sh("systemctl start hadelect-monitor; test ! -e /run/plain")
    (advice,) = re.findall("^  (hadelect .*)", login.sh("cat /run/queue"), re.MULTILINE)
    assert "SIGKILL" in login.sh(advice)
    login.sh(re.findall("`([^`]* retry [^`]*)`", login.sh(f"{QUEUE.hadelect} status", code=1))[0])
    QUEUE.wait_for_status_ok(site)


def test_both_pools_start_after_a_reboot(site: Site) -> None:
    leader, _ = QUEUE.program(site)
    leader.reboot()
    for pool in POOLS:
        pool.wait_for_status_ok(site)
        leader.sh(f"systemctl is-active hadelect-had{pool.instance}")
        leader.sh(f"systemctl is-active hadelect-replication{pool.instance}")
        leader.sh(f"{pool.hadelect} handover --to {leader}")
        assert pool.program(site)[0] is leader


def test_the_pool_without_a_name_is_removed_and_the_other_stays(site: Site) -> None:
    *heads, login = site.machines
    (leader, _), before = PLAIN.program(site), QUEUE.program(site)
    for machine in (leader, *set(heads) - {leader}, login):
        machine.sh(manual.documented("operate.md", "systemctl stop hadelect-had"))
    on_all(site.machines, manual.documented("uninstall.md", REMOVE_PLAIN))
    on_all(heads, "rm -r /var/lib/.plain.hadelect")
    on_all(heads, f"grep before {PLAIN.state}/jobs; ! pgrep -f 'queue[d] {PLAIN.state}'")
    login.reboot()
    login.sh("systemctl is-active hadelect-had", code=3)
    QUEUE.wait_for_status_ok(site)
    assert QUEUE.program(site) == before


def test_a_pool_starts_without_activate(site: Site) -> None:
    """The right files are on the second head node, and the first one has old files."""
    first, second, login = site.machines
    documented = partial(manual.documented, "special-set-ups.md")
    second.sh(f"echo the newest job >> {PLAIN.state}/jobs")
    manual.init(first, {"cm2": second, "login": login}, PLAIN.init)
    on_all([first, second], documented("systemctl enable --now hadelect-replication"))
    second.sh(documented("hadelect state adopt --reason 'first start'"))
    on_all(site.machines, documented("systemctl enable --now hadelect-had"))
    PLAIN.wait_for_status_ok(site)
    PLAIN.program(site)[0].sh(f"grep newest {PLAIN.state}/jobs")


def test_an_upgrade_advises_a_restart_of_each_running_pool(site: Site, later_package: Path) -> None:
    _, second, login = site.machines
    login.sh("systemctl stop hadelect-had")
    printed = manual.install([second, login], later_package)
    steps = [re.findall("^    (systemctl .*)", text, re.MULTILINE) for text in printed]
    of_queue = [f"{line}@queue" for line in manual.restart().splitlines()]
    assert steps == [[*manual.restart().splitlines(), *of_queue], of_queue]
    login.sh("systemctl start hadelect-had")
    for machine, commands in zip((second, login), steps, strict=True):
        for pool in POOLS:
            pool.wait_for_status_ok(site)
        machine.sh("\n".join(commands))
        builds = machine.sh(f"{DAEMONS} -a | grep -o '/usr/lib/hadelect/builds/[^/]*' | sort -u")
        assert builds == machine.sh("readlink /usr/lib/hadelect/current")
    for pool in POOLS:
        pool.wait_for_status_ok(site)


def test_removing_the_package_stops_both_pools(site: Site) -> None:
    first, second, _ = site.machines
    for pool in POOLS:
        if pool.program(site)[0] is not first:
            first.sh(f"{pool.hadelect} handover --to {first}")
        pool.wait_for_status_ok(site)
    saved = "/var/lib/hadelect-pools/queue/replication/aside/7.42"
    first.sh(f"rm -rf /var/lib/hadelect*/{{.,queue}}/replication/aside/*; mkdir -p {saved}")
    first.sh(f"touch {saved}/jobs; systemctl enable --now hadelect-monitor@queue.timer")
    first.sh("apt-get remove -y hadelect")
    first.sh(DAEMONS, code=1)
    assert not first.sh("find /etc/systemd/system -type l -name 'hadelect*'")
    for pool in POOLS:
        second.wait_for(f"tail -1 {pool.state}/starts | grep cm2")
        assert pool.program(site)[0] is second
    first.sh(manual.documented("uninstall.md", "apt-get purge hadelect") + " -y")
    assert first.sh("find /var/lib/hadelect* ! -type d").split() == [f"{saved}/jobs"]


def test_one_pool_is_removed_and_the_other_stays(site: Site) -> None:
    _, second, login = site.machines
    before = PLAIN.program(site)
    units = "hadelect-monitor@queue.timer hadelect-had@queue hadelect-replication@queue"
    on_all([second, login], manual.documented("uninstall.md", f"systemctl disable --now {units}"))
    delete = "rm -rf /etc/hadelect/pools/queue /var/lib/hadelect-pools/queue"
    on_all([second, login], manual.documented("uninstall.md", delete))
    second.sh(f"pgrep -f 'queue[d] {QUEUE.state}'", code=1)
    assert PLAIN.program(site) == before


def test_the_printed_steps_move_a_named_pool_from_git_to_the_package(
    site: Site, later_package: Path
) -> None:
    """A unit template that was copied to /etc by hand overrides the package's template."""
    login = site.machines[2]
    template = "/etc/systemd/system/hadelect-had@.service"
    login.sh("cp -aH /usr/lib/hadelect/current /opt/clone")
    command = '#!/bin/sh\nexec /opt/clone/bin/python -P -m hadelect.cli.main "$@"\n'
    login.write("/usr/local/bin/hadelect", command)
    login.write(template, (CHECKOUT / "deploy/systemd/hadelect-had@.service").read_text())
    options = "--scheduler '/bin/sleep 9876' --members login,cm2 --set HAD_ARBITRATION=none"
    login.sh(f"hadelect --pool-name own init {options}")
    login.sh("chmod +x /usr/local/bin/hadelect")
    login.sh("systemctl enable --now hadelect-had@own; apt-get remove -y hadelect")
    login.sh("systemctl is-active hadelect-had@own")
    (printed,) = manual.install([login], later_package)
    login.sh("\n".join(re.findall("^    (rm .*|systemctl .*)", printed, re.MULTILINE)))
    link = "/etc/systemd/system/multi-user.target.wants/hadelect-had@own.service"
    assert login.sh(f"readlink {link}").strip() == "/usr/lib/systemd/system/hadelect-had@.service"
    login.sh("systemctl is-active hadelect-had@own")
