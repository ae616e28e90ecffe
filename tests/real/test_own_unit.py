"""Each kind of unit is blocked by `activate`, and comes back as it was. The pool has one member."""

import re
import shutil

import pytest

from tests.real import manual, packages
from tests.real.machines import Site

LOCAL, PACKAGED, OPT = "/etc/systemd/system", "/usr/lib/systemd/system", "/opt/app/current/lib"
PROGRAM = "/opt/app/current/bin/app 9999"
CONF = """
HAD_LIST = cm1:51450
HAD_ALLOW_INSECURE = true
HAD_CONTROLLEE = APP
APP = /opt/app/current/bin/app
APP_ARGS = 9999
"""
SERVICE = f"[Service]\nExecStart={PROGRAM}\n"
UNIT = f"{SERVICE}[Install]\nWantedBy=multi-user.target\n"
AT_BOOT = f"{LOCAL}/multi-user.target.wants"
# The unit's name, its file, the file's text, and how the administrator installs it.
KINDS = {
    "in a package": ("app", f"{PACKAGED}/app.service", UNIT, "systemctl enable app"),
    "in etc": ("app", f"{LOCAL}/app.service", UNIT, "systemctl enable app"),
    "enabled by its path": (
        "app",
        f"{OPT}/app.service",
        UNIT,
        f"systemctl enable {OPT}/app.service",
    ),
    "linked, and started by hand": (
        "app",
        f"{OPT}/app.service",
        UNIT,
        f"systemctl link {OPT}/app.service",
    ),
    "linked under another name": (
        "app",
        f"{OPT}/site.service",
        UNIT,
        f"ln -s {OPT}/site.service {LOCAL}/app.service; ln -s ../app.service {AT_BOOT}/",
    ),
    "without a section Install": (
        "app",
        f"{LOCAL}/app.service",
        SERVICE,
        f"ln -s ../app.service {AT_BOOT}/",
    ),
    "named by its alias": (
        "alias",
        f"{PACKAGED}/app.service",
        f"{UNIT}Alias=alias.service\n",
        "systemctl enable app",
    ),
    "an instance": ("app@a", f"{LOCAL}/app@.service", UNIT, "systemctl enable app@a"),
}
UNIT_FILES = f"find {LOCAL} {PACKAGED} {OPT} -path '*/app[.@]*' -o -name alias.service"
LISTING = f"{UNIT_FILES} | sort | xargs -I @@ find @@ -maxdepth 0 ! -type d -printf '%p %Y\\n'"
RUNS = "pgrep -cx app || true"


@pytest.fixture(scope="module")
def site(root, package, tmp_path_factory):
    site = Site(tmp_path_factory.mktemp("units"), root, ["cm1"])
    with site.running():
        site.machines[0].sh("""
            mkdir -p /opt/app/1/{bin,lib}; ln -s 1 /opt/app/current
            cp /bin/sleep /opt/app/1/bin/app""")
        manual.install(site.machines, package)
        yield site


@pytest.fixture
def head(site):
    (head,) = site.machines
    yield head
    head.sh(f"""
        rm -f {LOCAL}/*/hadelect-block.conf; systemctl daemon-reload
        systemctl stop 'app*'; systemctl disable --now hadelect-had
        rm -rf /etc/hadelect/* /var/lib/hadelect/* $({UNIT_FILES}); systemctl daemon-reload""")


def set_up(head, kind):
    """Start the program by its unit, and configure hadelect. Return the unit's name."""
    name, file, text, command = KINDS[kind]
    head.write(file, text)
    head.sh(f"{command}; systemctl daemon-reload; systemctl start {name}")
    head.write("/etc/hadelect/hadelect.conf", CONF)
    return name


def assert_is_blocked(head, name):
    assert "Assertion failed" in head.sh(f"systemctl start {name}", code=1)
    for verb in ("stop", "restart"):
        assert "refused" in head.sh(f"! systemctl {verb} {name}")
    assert "hadelect restart" in head.sh(f"systemctl status {name}", code=3)
    head.sh(f"systemd-run --wait -p Wants={name}.service -p After={name}.service true")
    assert head.sh(RUNS) == "1\n"


def assert_unit_runs_it(head, name):
    head.wait_for(f"systemctl is-active {name}")
    assert head.sh(f"systemctl show -P MainPID {name}") == head.sh("pgrep -x app")


@pytest.mark.parametrize("kind", KINDS)
def test_the_unit_is_blocked_and_comes_back(site, head, kind):
    name = set_up(head, kind)
    before = head.sh(LISTING)
    head.write("/etc/hadelect/config.d/veto.conf", "HAD_PRE_START = /bin/false\n")
    printed = head.sh(f"hadelect activate --unit {name} --wait 5", code=1)
    assert re.search(
        "wait until the scheduler serves.*old scheduler runs again", printed, re.DOTALL
    )
    assert_unit_runs_it(head, name)
    assert head.sh(LISTING) == before

    print(head.sh(f"rm /etc/hadelect/config.d/veto.conf; hadelect activate --unit {name}"))
    assert_is_blocked(head, name)
    head.reboot()
    manual.wait_for_status_ok(head)
    assert_is_blocked(head, name)

    print(head.sh("hadelect deactivate"))
    assert_unit_runs_it(head, name)
    assert {*before.splitlines()} <= {*head.sh(LISTING).splitlines()}
    head.reboot()
    assert_unit_runs_it(head, name)


def test_a_unit_between_two_restarts_is_stopped_when_it_is_blocked_again(site, head):
    name, drop_ins = set_up(head, "in etc"), f"{LOCAL}/app.service.d"
    head.sh(f"hadelect activate --unit {name}; rm {drop_ins}/hadelect-block.conf")
    head.write(
        f"{drop_ins}/fails.conf", "[Service]\nExecStartPre=false\nRestart=always\nRestartSec=1h\n"
    )
    head.sh(f"systemctl daemon-reload; systemctl start --no-block {name}")
    head.wait_for(f"systemctl show -P SubState {name} | grep auto-restart")
    head.sh(f"hadelect activate --unit {name}")
    assert head.sh(f"systemctl is-active {name}", code=3).strip() in {"inactive", "failed"}
    head.sh(f"rm {drop_ins}/fails.conf; hadelect deactivate")


def test_a_unit_whose_script_ends_with_exec_is_not_overlooked(site, head):
    script = "/opt/app/start"
    head.write(script, f"#!/bin/sh\nexec {PROGRAM}\n")
    head.write(f"{LOCAL}/app.service", UNIT.replace(PROGRAM, script))
    head.write("/etc/hadelect/hadelect.conf", f"{CONF}APP = {script}\nAPP_ARGS =\n")
    head.sh(f"chmod +x {script}; systemctl enable --now app")
    assert "Name its unit" in head.sh("hadelect activate --here", code=1)
    assert_unit_runs_it(head, "app")
    head.sh("hadelect activate --unit app")
    assert_is_blocked(head, "app")
    head.sh("hadelect deactivate")
    assert_unit_runs_it(head, "app")


def test_the_package_of_a_blocked_unit_can_be_upgraded_and_removed(site, head, stable_root):
    """Slurm's unit gets the drop-in that `activate` has written for our program's unit."""
    shutil.copytree(packages.downloaded(stable_root, "slurmctld"), site.shared / "slurm")
    head.sh(f"""
        hadelect activate --unit {set_up(head, "in etc")}
        cd {LOCAL}; mkdir -p slurmctld.service.d
        sed s/app.service/slurmctld.service/ app.service.d/*block.conf \\
            > slurmctld.service.d/hadelect-block.conf
        systemctl daemon-reload""")
    pid = head.sh("pgrep -x app")
    assert "refused" in head.sh("! systemctl stop slurmctld")
    head.sh("dpkg --install /shared/slurm/slurmctld_*.deb; ! pgrep slurmctld")
    head.sh("dpkg --force-depends --remove slurmctld")
    assert head.sh("pgrep -x app") == pid
