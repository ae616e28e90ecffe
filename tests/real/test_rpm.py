"""The RPM's life in a pool with systemd, on Debian machines that imitate RHEL 8.

As on RHEL 8, /bin/sh is bash, and /usr/bin/python3.15 runs on glibc 2.28 and on the libraries of
GCC 8. All of these but bash come from conda-forge. rpm and systemd are Debian's, and no dnf runs.
"""

import re
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.releases import LAST_RELEASE
from tests.real import manual, packages
from tests.real.machines import Machine, Site, on_all, run

DAEMONS = "pgrep -f 'hadelect[.](supervisor|daemon|replication)'"
SCHEDULER = "pgrep -fx '/bin/sleep 9876'"
INIT = (
    "hadelect init --scheduler '/bin/sleep 9876' --members cm1,cm2 --witness login --state /srv/q"
)
ALONE = """
HAD_LIST = login:51450
HAD_ALLOW_INSECURE = true
HAD_ADVERTISE =
HAD_CONTROLLEE = QUEUE
QUEUE = /bin/sleep
QUEUE_ARGS = 9876
"""
STAYS_OFF = "The scheduler's own service stays off."
LIBRARIES = "/shared/rhel8"
OF_THE_SYSTEM = re.compile(r"/\S*/(?:ld|lib(?:c|m|dl|rt|pthread|gcc_s|stdc\+\+))[-.]\S*")
# A package without files, which tells rpm what the imitated system has.
SYSTEM_SPEC = f"""
Name: rhel
Version: 8
Release: 1
Summary: A stand-in
License: none
Provides: python3.13 /bin/sh coreutils findutils grep procps-ng sed tar util-linux rtld(GNU_HASH)
Provides: %(ls {LIBRARIES}/*.so.* | /usr/lib/rpm/elfdeps --provides | xargs)
%description
%files
"""
IMITATE = """
DEBIAN_FRONTEND=noninteractive apt-get install -qq /shared/rpm/*.deb
ln -sf bash /bin/sh
rm -r /usr/local/bin/python3.15 /opt/python3.15
ln -s /shared/python/bin/python3.15 /usr/bin/
rpmbuild --quiet -bb /shared/rhel.spec
rpm --install /root/rpmbuild/RPMS/*/rhel-*.rpm
"""


@pytest.fixture(scope="module")
def rpm(stable_root: Path) -> Path:
    return packages.built(stable_root, kind="rpm")


@pytest.fixture(scope="module")
def site(root: Path, rpm: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    site = Site(tmp_path_factory.mktemp("rpm"), root, ("cm1", "cm2", "login"))
    with site.running():
        shutil.copy(rpm, site.shared / "first.rpm")
        shutil.copytree(packages.downloaded(root, "rpm"), site.shared / "rpm")
        (site.shared / "rhel.spec").write_text(SYSTEM_SPEC)
        share_python(site)
        on_all(site.machines, IMITATE)
        yield site


def share_python(site: Site) -> None:
    """Put a Python into /shared that loads RHEL 8's libraries, whoever starts it."""
    python = packages.from_conda_forge(site.root, "python=3.15", "patchelf")
    old = packages.from_conda_forge(
        site.root, "sysroot_linux-64=2.28", "libstdcxx-ng=8.5", "libgcc-ng=8.5"
    )
    libraries = site.shared / Path(LIBRARIES).name
    libraries.mkdir()
    of_gcc = (old / "lib/libstdc++.so.6", old / "lib/libgcc_s.so.1")
    run("cp", *old.glob("*/sysroot/lib64/*.so.*"), *of_gcc, libraries)
    run("cp", "-a", python, site.shared / "python")
    run(
        *(python / "bin/patchelf", "--set-interpreter", f"{LIBRARIES}/ld-linux-x86-64.so.2"),
        *("--force-rpath", "--set-rpath", f"{LIBRARIES}:/shared/python/lib"),
        site.shared / "python/bin/python3.15",
    )


def run_rpm(machine: Machine, options: str, scriptlet: str, code: int = 0) -> str:
    """Run rpm with only systemctl and the tools that the package declares for this scriptlet."""
    listed = machine.sh("rpm --query --requires --verbose --package /shared/first.rpm")
    declared = " ".join(re.findall(rf"^{scriptlet}: ([a-z-]+)$", listed, re.MULTILINE))
    tools = f"$(dpkg --listfiles {declared} | grep ^/usr/bin/) /usr/bin/systemctl"
    machine.sh(f"rm -rf /declared; mkdir /declared; ln -s {tools} /declared")
    printed = machine.sh(f"rpm --define '_install_script_path /declared' {options}", code)
    assert "not found" not in printed
    assert ("scriptlet failed" in printed) == bool(code), printed
    return printed


def test_the_format_is_one_that_rpm_4_14_reads(rpm: Path) -> None:
    required = run("rpm", "--query", "--requires", "--package", rpm)
    features = re.findall(r"^rpmlib\(\w+\) <= (\d+)\.(\d+)", required, re.MULTILINE)
    assert max((int(major), int(minor)) for major, minor in features) <= (4, 14)
    # In FIPS mode, rpm needs SHA-256, which has the number 8.
    tags = "%{PAYLOADCOMPRESSOR} %{FILEDIGESTALGO} %{PAYLOADDIGESTALGO} %{RELEASE}"
    assert run("rpm", "--query", "--queryformat", tags, "--package", rpm) == "gzip 8 8 1"


def test_the_last_release_stays_in_use_until_python_and_the_file_fit(
    site: Site, stable_root: Path
) -> None:
    login = site.machines[2]
    shutil.copy(packages.released(stable_root, "rpm"), site.shared / "earlier.rpm")
    login.sh("mv /usr/bin/python3.15 /root; rpm --install /shared/earlier.rpm")
    login.write("/etc/hadelect/hadelect.conf", ALONE)
    login.sh("systemctl enable --now hadelect-had")
    assert "needs Python 3.15" in run_rpm(login, "--upgrade /shared/first.rpm", "pre", code=1)
    login.reboot()
    login.wait_for(f"{SCHEDULER} && hadelect status | grep -F {LAST_RELEASE[:7]}")
    login.sh("rpm --verify hadelect; mv /root/python3.15 /usr/bin")
    login.write("/etc/hadelect/config.d/fence.conf", "HAD_FENCE_TREE = subreaper\n")
    assert "`HAD_ALLOW_UNFENCED = true`" in login.sh("rpm --upgrade /shared/first.rpm", code=None)
    login.reboot()
    login.wait_for(f"{SCHEDULER} && hadelect status | grep -F {LAST_RELEASE[:7]}")
    login.sh(f"rm /etc/hadelect/config.d/fence.conf; {manual.restart()}")
    login.wait_for(SCHEDULER)
    printed = run_rpm(login, "--reinstall /shared/first.rpm", "posttrans")
    assert "do not remove /usr/bin/python3.13" in printed
    login.sh(manual.restart())
    login.wait_for(f"{SCHEDULER} && hadelect status | grep -F $(hadelect --version | cut -c10-)")
    login.sh("rpm --erase hadelect; rm -r /etc/hadelect /var/lib/hadelect")


def test_rhel_8_meets_the_requirements_and_the_installation_starts_nothing(site: Site) -> None:
    for machine in site.machines:
        run_rpm(machine, "--install /shared/first.rpm", "posttrans")
        machine.sh(DAEMONS, code=1)
    site.machines[0].sh("""
        rpm --verify hadelect
        rpm --query --configfiles hadelect | grep needrestart
        cd /usr/lib; ls systemd/system/hadelect-had@.service firewalld/services/hadelect.xml
        cd /usr/share; ls man/man1/hadelect.1.gz zsh/site-functions/_hadelect
        ls hadelect/proto/hadelect/v1/{control,election,replication}.proto
    """)


def test_the_package_requires_exactly_the_libraries_that_its_files_link_to(site: Site) -> None:
    machine = site.machines[0]
    elf_files = r"LC_ALL=C grep -rlP '^\x7fELF' /usr/lib/hadelect/packaged"
    linked = set(machine.sh(f"{elf_files} | /usr/lib/rpm/elfdeps --requires").split())
    required = machine.sh("rpm --query --requires hadelect | grep -e '[.]so' -e ^rtld")
    assert set(required.split()) == linked


def test_the_demo_runs_on_the_glibc_of_rhel_8(site: Site) -> None:
    machine = site.machines[0]
    ask = "import os; print(os.confstr('CS_GNU_LIBC_VERSION'))"
    assert machine.sh(f'/usr/lib/hadelect/current/bin/python -c "{ask}"') == "glibc 2.28\n"
    assert "two never ran at once" in machine.sh("hadelect demo --for 5")


def test_a_pool_is_set_up_and_its_daemons_load_the_libraries_of_rhel_8(site: Site) -> None:
    first, second, login = site.machines
    on_all([first, second], "mkdir /srv/q")
    first.write("/srv/q/jobs", "one job")
    manual.init(first, {"cm2": second, "login": login}, INIT)
    manual.activate(site.machines)
    first.wait_for(SCHEDULER)
    manual.wait_for_status_ok(first)
    first.sh("systemctl reload hadelect-had hadelect-replication")
    for pid in first.sh(DAEMONS).split():
        loaded = set(OF_THE_SYSTEM.findall(first.sh(f"cat /proc/{pid}/maps")))
        assert {str(Path(name).parent) for name in loaded} == {LIBRARIES}, loaded


def test_an_upgrade_restarts_nothing_and_its_advice_starts_the_new_build(
    site: Site, stable_root: Path
) -> None:
    shutil.copy(packages.built(stable_root, later=True, kind="rpm"), site.shared / "later.rpm")
    first, second, _ = site.machines
    scheduler, version = first.sh(SCHEDULER), first.sh("hadelect --version")
    for machine in reversed(site.machines):
        daemons = machine.sh(DAEMONS)
        printed = run_rpm(machine, "--upgrade /shared/later.rpm", "posttrans")
        assert (machine.sh(DAEMONS), first.sh(SCHEDULER)) == (daemons, scheduler)
        assert machine.sh("hadelect --version") != version
        machine.sh("rpm --verify hadelect; systemctl is-enabled hadelect-had")
        steps = re.findall("^    (.*)", printed, re.MULTILINE)
        assert steps == manual.restart().splitlines()
        machine.sh("\n".join(steps))
        manual.wait_for_status_ok(machine)
        builds = machine.sh(f"{DAEMONS} -a | grep -o '/usr/lib/hadelect/builds/[^/]*' | sort -u")
        assert builds == machine.sh("readlink /usr/lib/hadelect/current")
    second.wait_for(SCHEDULER)
    assert second.sh("cat /srv/q/jobs") == "one job"


def test_installing_again_repairs_a_damaged_build(site: Site) -> None:
    login = site.machines[2]
    login.sh("rm -r /usr/lib/hadelect/current/lib/python*/site-packages/click")
    assert STAYS_OFF not in run_rpm(login, "--reinstall /shared/later.rpm", "posttrans")
    login.sh("hadelect certs; systemctl is-active hadelect-had")


def test_removing_the_package_from_the_leader_hands_over_with_the_last_state(site: Site) -> None:
    first, second, _ = site.machines
    second.sh("printf ', and another' >> /srv/q/jobs")
    assert STAYS_OFF in run_rpm(second, "--erase hadelect", "preun")
    second.sh(f"{DAEMONS} || {SCHEDULER}", code=1)
    second.sh("test ! -e /usr/lib/hadelect -a ! -e /usr/bin/hadelect -a -e /etc/hadelect/tls")
    assert not second.sh("find /etc/systemd/system -type l -name 'hadelect*'")
    first.wait_for(SCHEDULER)
    assert first.sh("cat /srv/q/jobs") == "one job, and another"


def test_the_package_stays_while_a_had_under_another_name_runs(site: Site) -> None:
    login = site.machines[2]
    login.sh("systemctl stop hadelect-had; systemd-run --unit=site hadelect had")
    login.wait_for("pgrep -f 'hadelect[.]daemon'")
    assert "the package stays" in run_rpm(login, "--erase hadelect", "preun", code=1)
    login.sh("rpm --verify hadelect; hadelect --version")
