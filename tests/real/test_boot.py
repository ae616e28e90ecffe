"""What can go wrong at the next boot: a unit that is not enabled, and a disk that comes late."""

import re
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from hadelect.had.boot_check import INTERVAL_SECONDS
from tests.real import manual
from tests.real.machines import Site, journals_shown, on_all
from tests.support.waiting import wait_until

POOLS = {"": "hadelect", "@b": "hadelect --pool-name b"}
SLOW_DISK = """
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=sh -c 'until [ -e /run/go ]; do sleep 1; done'
"""
SITE_UNIT = """
[Unit]
Wants=hadelect-had.service
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=true
[Install]
WantedBy=multi-user.target
"""


@pytest.fixture(scope="module")
def site(root, package, tmp_path_factory):
    site = Site(tmp_path_factory.mktemp("boot"), root, ("cm1", "cm2", "login"))
    first, second, login = site.machines
    with site.running():
        manual.install(site.machines, package)
        for number, hadelect in enumerate(POOLS.values()):
            program, state = f"/usr/local/bin/queue{number}", f"/srv/queue{number}"
            on_all([first, second], f"cp /bin/sleep {program}; mkdir {state}")
            first.write(f"{state}/jobs", "1\n")
            options = f"--scheduler '{program} inf' --state {state} --members cm1,cm2"
            init = f"{hadelect} init {options} --witness login"
            manual.init(first, {"cm2": second, "login": login}, init)
            manual.activate(site.machines, "--here", hadelect)
            first.wait_for(f"{hadelect} check pool")
        yield site


def advice(machine, hadelect="hadelect"):
    """Return the advised command for each machine. `status` must exit with 0."""
    status = machine.sh(f"sleep 2; {hadelect} status")
    return dict(re.findall(r"warning: on (\w+):.*`(.*)` there \[unit_not_enabled]", status))


def wait_for_advice(machine, wanted, hadelect="hadelect"):
    wait_until(
        lambda: advice(machine, hadelect) == wanted, 60, lambda: str(advice(machine, hadelect))
    )


@pytest.mark.parametrize("instance", POOLS)
def test_the_advised_commands_end_the_warnings(site, instance):
    first, second, login = site.machines
    had, replication = f"hadelect-had{instance}", f"hadelect-replication{instance}"
    pids = first.sh("pgrep '^queue[01]$'")
    first.sh(f"systemctl disable {had} {replication}")
    second.sh(f"systemctl mask {replication}")
    login.sh(f"systemctl disable {had}; systemctl enable --runtime {had}")
    commands = {
        "cm1": f"systemctl enable {had} {replication}",
        "cm2": f"systemctl unmask {replication}; systemctl enable {replication}",
        "login": f"systemctl enable {had}",
    }
    for machine in site.machines:
        for name, hadelect in POOLS.items():
            wait_for_advice(machine, commands if name == instance else {}, hadelect)
    for machine in site.machines:
        machine.sh(commands[machine.name])
    wait_for_advice(second, {}, POOLS[instance])
    assert first.sh("pgrep '^queue[01]$'") == pids


def test_units_that_start_in_another_way_raise_no_alarm(site):
    first, second, login = site.machines
    second.write("/etc/systemd/system/site.service", SITE_UNIT)
    second.sh("systemctl enable --now site; systemctl disable hadelect-had")
    first.sh("systemctl disable hadelect-replication")
    wants = "[Unit]\nWants=hadelect-replication.service"
    first.sh(f"echo '{wants}' | systemctl edit --stdin hadelect-had")
    login.sh("systemctl disable --now hadelect-had; systemd-run hadelect had")
    manual.wait_for_status_ok(first)
    time.sleep(1.5 * INTERVAL_SECONDS)
    assert not advice(first)
    second.reboot()
    manual.wait_for_status_ok(first)
    second.sh("systemctl disable site")
    wait_for_advice(first, {"cm2": "systemctl enable hadelect-had"})


def test_a_disk_that_mounts_late_is_awaited_and_raises_no_alarm(root, package, tmp_path):
    site = Site(tmp_path, root, ("cm1", "cm2", "login"))
    first, second, login = site.machines
    with site.running(), journals_shown(site.machines):
        manual.install(site.machines, package)
        second.write("/etc/systemd/system/slow.service", SLOW_DISK)
        second.write(
            "/etc/fstab", "/var/disk /srv none bind,nofail,x-systemd.requires=slow.service"
        )
        second.sh("mkdir -p /var/disk; touch /run/go; systemctl daemon-reload; mount /srv")
        second.write("/srv/queue/jobs", "1\n")
        options = "--scheduler '/bin/sleep inf' --state /srv/queue --members cm1,cm2"
        manual.init(
            second, {"cm1": first, "login": login}, f"hadelect init {options} --witness login"
        )
        manual.activate([second, first, login], "--here")
        manual.wait_for_status_ok(first)
        with ThreadPoolExecutor() as thread:
            booted = thread.submit(second.reboot)
            first.wait_for("hadelect status | grep 'disk is still being mounted'")
            first.write("/srv/queue/jobs", "2\n")
            assert not second.sh("ls -A /srv; touch /run/go")
            booted.result()
        second.wait_for("grep 2 /var/disk/queue/jobs")
        manual.wait_for_status_ok(first)
