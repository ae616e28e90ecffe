"""Debian's etcd stands for a program whose packaged unit names its user and its files."""

import json
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real import manual, packages
from tests.real.machines import Machine, Site, on_all

INIT = "hadelect init --scheduler /usr/bin/etcd --members cm1,cm2 --witness login --state /srv/etcd"
DECIDED = "# Only if the program finds its files without Environment=ETCD_NAME: "
# /etc/default/etcd overrides the data directory that the unit names.
INSTALL = """
DEBIAN_FRONTEND=noninteractive apt-get install -qq /shared/etcd/*.deb
systemctl stop etcd
install -d -o etcd -g etcd -m 700 /srv/etcd
echo ETCD_DATA_DIR=/srv/etcd >> /etc/default/etcd
"""


@pytest.fixture(scope="module")
def site(root: Path, package: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    site = Site(tmp_path_factory.mktemp("etcd"), root, ("cm1", "cm2", "login"))
    with site.running():
        debs = packages.downloaded(root, "etcd-server", "etcd-client")
        shutil.copytree(debs, site.shared / "etcd")
        on_all(site.machines[:2], INSTALL)
        manual.install(site.machines, package)
        yield site


def activate_as_advised(head: Machine) -> None:
    head.sh("hadelect activate", code=1)
    refusal = json.loads(head.sh("hadelect activate --unit etcd --format json 2>/dev/null", code=1))
    for step in refusal["steps"]:
        head.sh("\n".join(line.removeprefix(DECIDED) for line in step["commands"]))
    print(head.sh("hadelect activate --unit etcd"))


def test_the_program_keeps_its_user_and_its_database(site: Site) -> None:
    first, second, login = site.machines
    first.sh("systemctl start etcd; etcdctl put key1 before")
    manual.init(first, {"cm2": second, "login": login}, INIT)
    login.sh("hadelect activate")
    activate_as_advised(second)
    activate_as_advised(first)
    first.wait_for("etcdctl put key2 after")
    manual.wait_for_status_ok(first)
    first.sh("hadelect handover")
    second.wait_for("etcdctl endpoint health")
    assert second.sh("etcdctl get --prefix key --print-value-only").split() == ["before", "after"]
    assert second.sh("ps -o user= -C etcd").split() == ["etcd"]
