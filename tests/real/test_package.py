"""The Debian package on one machine: what lintian, apt, needrestart and firewalld make of it."""

import re
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.releases import LAST_RELEASE, REFUSED_RELEASE
from tests.real import manual, packages
from tests.real.machines import Machine, Site, run

# An error of lintian that names a file of a bundled library, and not one of hadelect itself.
OF_A_LIBRARY = re.compile(r"\[usr/lib/hadelect/packaged/lib/[^/]+/site-packages/(?!hadelect)")
UNITS = "hadelect-had hadelect-replication"
DAEMONS = "pgrep -f 'hadelect[.](supervisor|replication)'"
SCHEDULER = "pgrep -fx '/bin/sleep 9876'"
STATE_DIR = "/var/lib/hadelect"
STAYS_OFF = "The scheduler's own service stays off."
EARLIER_RUNS = f"{SCHEDULER} && hadelect status | grep -F {LAST_RELEASE[:7]}"
GONE = [
    f"/usr/share/hadelect/{name}"
    for name in ("slurm/service-address", "slurm/hadelect-with-scripts.conf", "pbs/pbs-server")
]
PREFIX = "/opt/python3.15"
LIBRARY = f"{PREFIX}/lib/python3.15"
# The command that spoils the machine's Python, the one that mends it, and the refusal's reason.
UNFIT_PYTHONS = {
    "missing": (f"mv {PREFIX} /opt/away", f"mv /opt/away {PREFIX}", "does not exist"),
    "older": (f"ln -sf /usr/bin/python3 {manual.PYTHON}", manual.link_python(), "but 3.13"),
    "a script": (
        f"""rm {manual.PYTHON}; echo '#!/bin/sh\nexec {PREFIX}/bin/python3.15 "$@"' |
            install /dev/stdin {manual.PYTHON}""",
        manual.link_python(),
        "Make it a link",
    ),
    "without zstd": (
        f"mv {LIBRARY}/lib-dynload/_zstd.* /root",
        f"mv /root/_zstd.* {LIBRARY}/lib-dynload",
        "module compression.zstd",
    ),
    "only for root": (f"chmod 700 {PREFIX}", f"chmod 755 {PREFIX}", "cannot run it"),
    "in a user's directory": ("chown daemon /opt", "chown root /opt", "can change /opt,"),
    "a group's module": (
        f"chgrp users {LIBRARY}/shlex.py; chmod g+w {LIBRARY}/shlex.py",
        f"chgrp root {LIBRARY}/shlex.py",
        f"can change {LIBRARY}/shlex.py",
    ),
    "everybody's library": (
        f"chmod o+w {PREFIX}/lib/libssl.so.3",
        f"chmod o-w {PREFIX}/lib/libssl.so.3",
        f"can change {PREFIX}/lib/libssl.so.3",
    ),
}
CONF = """
HAD_LIST = cm1:51450
REPLICATION_LIST = cm1:41450
HAD_ALLOW_INSECURE = true
HAD_USE_REPLICATION = true
REPLICATION_KEY_FILE = /etc/hadelect/replication.key
STATE_FILE = /var/lib/queue
HAD_ADVERTISE =
HAD_CONTROLLEE = QUEUE
QUEUE = /bin/sleep
QUEUE_ARGS = 9876
"""


@pytest.fixture(scope="module")
def site(root: Path, package: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    site = Site(tmp_path_factory.mktemp("package"), root, ("cm1",))
    with site.running():
        (machine,) = site.machines
        manual.install([machine], package)
        machine.write("/etc/hadelect/hadelect.conf", CONF)
        machine.sh("umask 077; openssl rand -hex 32 > /etc/hadelect/replication.key")
        machine.sh("mkdir /var/lib/queue; echo one job > /var/lib/queue/jobs")
        start(machine)
        yield site


def start(machine: Machine) -> None:
    machine.sh(f"systemctl enable --now {UNITS}")
    machine.wait_for(SCHEDULER)


def install_from_debian(site: Site, name: str) -> None:
    shutil.copytree(packages.downloaded(site.root, name), site.shared / name)
    site.machines[0].sh(f"DEBIAN_FRONTEND=noninteractive apt-get install -y /shared/{name}/*.deb")


def test_the_package_has_the_protos(site: Site) -> None:
    found = site.machines[0].sh("ls /usr/share/hadelect/proto/hadelect/v1")
    assert found.split() == ["control.proto", "election.proto", "replication.proto"]


def test_lintian_finds_errors_only_in_bundled_libraries(package: Path) -> None:
    options = ("--allow-root", "--fail-on", "none", "--tag-display-limit", "0")
    errors = re.findall("^E: .*", run("lintian", *options, package), re.MULTILINE)
    assert errors, "the libraries are not stripped, so lintian cannot have looked"
    assert [error for error in errors if not OF_A_LIBRARY.search(error)] == []


def test_the_last_release_can_be_installed_again(site: Site, stable_root: Path) -> None:
    (machine,) = site.machines
    shutil.copy(packages.released(stable_root), site.shared / "earlier.deb")
    machine.sh("apt-get install -y --allow-downgrades /shared/earlier.deb")
    machine.sh(manual.restart())
    machine.wait_for(EARLIER_RUNS)


@pytest.mark.parametrize(("spoil", "mend", "reason"), UNFIT_PYTHONS.values(), ids=UNFIT_PYTHONS)
def test_an_upgrade_refuses_an_unfit_python_and_changes_nothing(
    site: Site, package: Path, spoil: str, mend: str, reason: str
) -> None:
    (machine,) = site.machines
    look = f"{DAEMONS}; {SCHEDULER}; dpkg --status hadelect; dpkg --verify hadelect"
    before = machine.sh(look)
    shutil.copy(package, site.shared)
    printed = machine.sh(f"{spoil}; apt-get install /shared/{package.name}", code=100)
    machine.sh(mend)
    assert reason in printed
    assert machine.sh(look) == before


def test_after_a_refusal_the_last_release_boots_and_apt_works(site: Site, package: Path) -> None:
    (machine,) = site.machines
    printed = machine.sh(f"rm {manual.PYTHON}; apt-get install /shared/{package.name}", code=100)
    machine.reboot()
    machine.wait_for(EARLIER_RUNS)
    assert not machine.sh("apt-get -qq check; dpkg --audit")
    download, link = re.findall("^    (\\w.*?)\r?$", printed, re.MULTILINE)
    manual.documented("install.md", download)
    machine.sh(link)


def test_a_file_that_needs_a_line_keeps_the_last_release_also_after_a_reboot(
    site: Site, package: Path
) -> None:
    (machine,) = site.machines
    machine.write("/etc/hadelect/config.d/fence.conf", "HAD_FENCE_TREE = subreaper\n")
    printed = machine.sh(f"apt-get install /shared/{package.name}", code=100)
    assert "`HAD_ALLOW_UNFENCED = true`" in printed
    assert "do not remove /usr/bin/python3.13" in printed
    machine.reboot()
    machine.wait_for(EARLIER_RUNS)
    machine.sh("rm /etc/hadelect/config.d/fence.conf")
    machine.sh("apt-get install -y --allow-downgrades /shared/earlier.deb")
    machine.sh(manual.restart())
    machine.wait_for(EARLIER_RUNS)


def test_a_file_that_names_a_deleted_script_is_refused_before_the_script_is_gone(
    site: Site, package: Path
) -> None:
    (machine,) = site.machines
    script, conf = GONE[0], "/etc/hadelect/config.d/address.conf"
    machine.write(conf, f"HAD_PRE_START = {script} 10.0.0.100/24 eth0\n")
    printed = machine.sh(f"apt-get install /shared/{package.name}", code=100)
    assert f"{conf}:1:HAD_PRE_START" in printed
    assert not machine.sh(f"test -x {script} && rm {conf} && dpkg --audit")


def test_a_member_with_an_older_release_holds_the_upgrade_up(
    site: Site, package: Path, stable_root: Path
) -> None:
    (machine,) = site.machines
    shutil.copy(packages.released(stable_root, commit=REFUSED_RELEASE), site.shared / "refused.deb")
    machine.sh("apt-get install -y --allow-downgrades /shared/refused.deb")
    machine.sh(manual.restart())
    machine.wait_for(f"{SCHEDULER} && hadelect status | grep -F {REFUSED_RELEASE[:7]}")
    before = machine.sh(f"{DAEMONS}; {SCHEDULER}; hadelect --version")
    assert "upgrade it to 0.8.0 first" in machine.sh(
        f"apt-get install /shared/{package.name}", code=100
    )
    assert machine.sh(f"{DAEMONS}; {SCHEDULER}; hadelect --version") == before
    machine.sh("apt-get install -y --allow-downgrades /shared/earlier.deb")
    machine.sh(manual.restart())
    machine.wait_for(EARLIER_RUNS)


def test_an_upgrade_restarts_nothing_and_keeps_the_shipped_files(site: Site, package: Path) -> None:
    (machine,) = site.machines
    shipped = "dpkg --listfiles hadelect | grep -v -e ^/usr/lib/hadelect/ -e ^/usr/share/doc/"
    before, files = machine.sh(f"{DAEMONS}; {SCHEDULER}"), machine.sh(shipped).splitlines()
    (printed,) = manual.install([machine], package)
    assert machine.sh(f"{DAEMONS}; {SCHEDULER}") == before
    assert "do not remove /usr/bin/python3.13" in printed
    assert set(files) - set(machine.sh(shipped).splitlines()) == set(GONE)
    assert not machine.sh("dpkg --verify hadelect")
    machine.sh("\n".join(re.findall("^    (systemctl .*)", printed, re.MULTILINE)))
    version = machine.sh("hadelect --version").split()[1]
    machine.wait_for(f"{SCHEDULER} && hadelect status | grep -F {version}")
    assert machine.sh("cat /var/lib/queue/jobs") == "one job\n"


def test_another_patch_release_of_python_needs_no_new_package(site: Site) -> None:
    """It has another directory, and the first one is gone when the daemons start again."""
    (machine,) = site.machines
    other = packages.from_conda_forge(site.root, "python=3.15.0")
    run("cp", "-a", other, site.shared / "other")
    machine.sh(f"ln -sf /shared/other/bin/python3.15 {manual.PYTHON}; mv {PREFIX} /opt/away")
    machine.sh(manual.restart())
    machine.wait_for(SCHEDULER)
    programs = machine.sh(f"for pid in $({DAEMONS}); do readlink /proc/$pid/exe; done")
    assert set(programs.split()) == {"/shared/other/bin/python3.15"}
    machine.sh(f"mv /opt/away {PREFIX}; {manual.link_python()}; {manual.restart()}")
    machine.wait_for(SCHEDULER)


@pytest.mark.parametrize(
    "damage",
    [
        "cd lib/python3*/site-packages/click; rm -r __pycache__; echo 'exit(70)' > __init__.py",
        # The Python that the installation had chosen is gone, and the machine has another one.
        "ln -sf /usr/bin/python3.15 bin/python",
    ],
    ids=["a-damaged-file", "another-python"],
)
def test_installing_again_repairs_and_restarts_nothing(site: Site, damage: str) -> None:
    (machine,) = site.machines
    before = machine.sh(f"{DAEMONS}; {SCHEDULER}")
    machine.sh(f"cd /usr/lib/hadelect/current; {damage}")
    machine.sh("hadelect --version", code=70)
    again = manual.documented("upgrade.md", "apt-get install --reinstall ./hadelect_*.deb")
    printed = machine.sh(f"cd /shared; {again}")
    assert STAYS_OFF not in printed
    assert not machine.sh("hadelect --version > /dev/null; dpkg --verify hadelect")
    assert machine.sh(f"{DAEMONS}; {SCHEDULER}") == before
    steps = re.findall("^    (systemctl .*)", printed, re.MULTILINE)
    assert steps == manual.restart().splitlines()
    machine.sh("\n".join(steps))
    machine.wait_for(SCHEDULER)
    builds = machine.sh(f"{DAEMONS} -a | grep -o '/usr/lib/hadelect/builds/[^/]*' | sort -u")
    assert builds == machine.sh("readlink /usr/lib/hadelect/current")


def test_needrestart_lists_the_units_and_restarts_none(site: Site) -> None:
    """A library is replaced. Without our file in its conf.d, needrestart restarts the units."""
    (machine,) = site.machines
    install_from_debian(site, "needrestart")
    before = machine.sh(DAEMONS).split()
    machine.sh("z=$(realpath /usr/lib/*/libm.so.6); cp $z $z.new; mv $z.new $z")
    printed = machine.sh("needrestart -l -r a")
    assert all(f"{unit}.service" in printed for unit in UNITS.split())
    assert machine.sh(DAEMONS).split() == before
    ours = "/etc/needrestart/conf.d/hadelect.conf"
    machine.sh(f"mv {ours} /root/; needrestart -l -r a; mv /root/hadelect.conf {ours}")
    machine.wait_for(SCHEDULER)
    assert not set(machine.sh(DAEMONS).split()) & set(before)


def test_firewalld_opens_the_ports(site: Site) -> None:
    (machine,) = site.machines
    install_from_debian(site, "firewalld")
    machine.sh("systemctl start firewalld")
    machine.sh("firewall-cmd --permanent --add-service=hadelect --add-service=hadelect-http")
    machine.sh("firewall-cmd --reload")
    opened = set(re.findall(r"(tcp|udp) dport (\d+) .*accept", machine.sh("nft list ruleset")))
    assert opened >= {("tcp", "51450"), ("udp", "51450"), ("tcp", "41450"), ("tcp", "9460")}
    machine.sh("systemctl disable --now firewalld")


def test_the_package_stays_while_a_member_may_not_be_stopped(site: Site) -> None:
    (machine,) = site.machines
    before = machine.sh(DAEMONS)
    machine.write("/usr/sbin/policy-rc.d", "#!/bin/sh\nexit 101\n")
    machine.sh("chmod +x /usr/sbin/policy-rc.d")
    printed = machine.sh("apt-get remove -y hadelect", code=100)
    machine.sh("rm /usr/sbin/policy-rc.d")
    assert all(pid in printed for pid in before.split())
    assert machine.sh(DAEMONS) == before
    machine.sh("hadelect --version; systemctl is-enabled hadelect-had")


def test_a_had_under_another_name_keeps_the_package_and_its_replication_daemon(site: Site) -> None:
    (machine,) = site.machines
    machine.sh("systemctl stop hadelect-had")
    machine.sh("systemd-run --unit=site --property=KillMode=mixed hadelect had")
    machine.wait_for(SCHEDULER)
    before = machine.sh(DAEMONS)
    assert "the package stays" in machine.sh("apt-get remove -y hadelect", code=100)
    assert machine.sh(DAEMONS) == before
    machine.sh("systemctl stop site")
    start(machine)


def test_removing_an_active_member_prints_both_ways_back(site: Site, package: Path) -> None:
    (machine,) = site.machines
    unit = "/etc/systemd/system/queue.service"
    service = "[Service]\nExecStart=/bin/sleep 9876\n[Install]\nWantedBy=multi-user.target\n"
    machine.write(unit, service)
    machine.sh("hadelect activate --unit queue")
    printed = machine.sh("apt-get remove -y hadelect")
    assert STAYS_OFF in printed
    start_again, deactivate, by_hand = re.findall("^    (\\w.*?)\r?$", printed, re.MULTILINE)
    machine.sh(f"systemctl start queue || {SCHEDULER}", code=1)
    machine.sh(by_hand)
    machine.wait_for(SCHEDULER)
    machine.sh(f"systemctl disable --now queue; rm -r {unit} {unit}.d")
    manual.install([machine], package)
    machine.sh(start_again)
    machine.wait_for(SCHEDULER)
    machine.sh(deactivate)
    assert STAYS_OFF not in machine.sh("apt-get remove -y hadelect")
    manual.install([machine], package)
    machine.sh(f"rm {STATE_DIR}/activation.json")
    start(machine)


def test_removing_stops_a_member_whose_units_were_edited(site: Site) -> None:
    """HAD's unit starts a script of the site, and the other unit only has another setting."""
    (machine,) = site.machines
    machine.write("/usr/local/sbin/site-had", "#!/bin/sh\nexec hadelect had\n")
    machine.sh("chmod +x /usr/local/sbin/site-had")
    edits = {
        "hadelect-had": "s|^ExecStart=.*|ExecStart=/usr/local/sbin/site-had|",
        "hadelect-replication": "s|^Nice=.*|Nice=7|",
    }
    for unit, edit in edits.items():
        edited = f"sed '{edit}' /usr/lib/systemd/system/{unit}.service"
        machine.sh(f"{edited} | systemctl edit --full --stdin {unit}")
    machine.sh(manual.restart())
    machine.wait_for(SCHEDULER)
    machine.sh("systemctl enable --now hadelect-monitor.timer")
    machine.sh("apt-get remove -y hadelect")
    machine.sh(f"{DAEMONS} || {SCHEDULER}", code=1)
    assert not machine.sh("find /etc/systemd/system -type l -name 'hadelect*'")
    machine.sh("test ! -e /usr/lib/hadelect")
    journal = machine.sh("journalctl -o cat _PID=1 | grep '^Stopp.* hadelect-.*service' | tail -4")
    had, replication = UNITS.split()
    assert re.findall(r"hadelect-\w+", journal) == [had, had, replication, replication]


def test_an_edited_unit_is_not_taken_for_an_installation_from_git(
    site: Site, package: Path
) -> None:
    (printed,) = manual.install(site.machines, package)
    assert "    rm " not in printed
    start(site.machines[0])


def test_purging_keeps_every_copy_and_none_of_the_records(site: Site) -> None:
    (machine,) = site.machines
    copies = ["drill.tar", "drill.tar.old", "lost-jobs/4403.sh", "replication/aside/7.42/jobs"]
    for name in copies:
        machine.write(f"{STATE_DIR}/{name}", "one job")
    machine.sh("hadelect monitor", code=None)
    printed = machine.sh(manual.documented("uninstall.md", "apt-get purge hadelect") + " -y")
    assert sorted(machine.sh(f"find {STATE_DIR} ! -type d -printf '%P\\n'").split()) == copies
    assert f"{STATE_DIR}/drill.tar" in printed
    machine.sh(f"{DAEMONS} || {SCHEDULER}", code=1)
    machine.sh("test -s /var/lib/queue/jobs -a ! -e /etc/needrestart/conf.d/hadelect.conf")
    machine.sh("systemctl start firewalld")
    machine.sh("\n".join(re.findall("^    ((?:rm|sed) .*)", printed, re.MULTILINE)))
    machine.sh("firewall-cmd --check-config; systemctl stop firewalld")
    assert not machine.sh("find /etc /var/lib/.queue* -name '*hadelect*' 2>/dev/null", code=None)


def test_removing_stops_a_pool_with_a_name_and_leaves_one_from_git(
    site: Site, package: Path
) -> None:
    (machine,) = site.machines
    manual.install([machine], package)
    machine.sh("cp -aH /usr/lib/hadelect/current /opt/clone")
    command = "/opt/clone/bin/python -P -m hadelect.cli.main"
    unit = machine.sh(
        f"sed 's|/usr/bin/hadelect|{command}|' /usr/lib/systemd/system/*-had@.service"
    )
    machine.write("/etc/systemd/system/hadelect-had@git.service", unit)
    for name, port in (("queue", 51451), ("git", 51452)):
        conf = f"HAD_LIST = cm1:{port}\nHAD_ALLOW_INSECURE = true\nHAD_ADVERTISE =\n"
        scheduler = f"HAD_CONTROLLEE = QUEUE\nQUEUE = /bin/sleep\nQUEUE_ARGS = {port}\n"
        machine.write(f"/etc/hadelect/pools/{name}/hadelect.conf", conf + scheduler)
        machine.sh(f"systemctl enable --now hadelect-had@{name}")
    machine.sh("systemctl enable --now hadelect-monitor@queue.timer; apt-get remove -y hadelect")
    assert machine.sh(f"{DAEMONS} -a | cut -d' ' -f2 | sort -u") == "/opt/clone/bin/python\n"
    enabled = machine.sh("find /etc/systemd/system -type l -name 'hadelect*' -printf %f")
    assert enabled == "hadelect-had@git.service"
