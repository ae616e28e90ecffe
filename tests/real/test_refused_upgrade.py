"""A Slurm pool of the last release has a file that now needs a line, and is upgraded by the advice.

The judge submits jobs all the while.
"""

import re
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.releases import LAST_RELEASE
from tests.real import manual, packages
from tests.real.judge import assert_jobs_survive
from tests.real.machines import Site, on_all
from tests.real.manual import wait_for_status_ok
from tests.real.slurm import INIT, NAMES, ONE_CONTROLLER, SlurmCluster, edit_slurm_conf

CONF = "/etc/hadelect/hadelect.conf"
UNIT = "/etc/systemd/system/hadelect-had.service.d"
# For each line that is needed now, what the administrator has done to the files of `init`.
EDITS = {
    "HAD_ARBITRATION = none": f"sed -Ei '/^HAD_(ARBITRATION|LEASE_DURATION)/d' {CONF}",
    "HAD_ALLOW_UNFENCED = true": f"""
        mkdir -p {UNIT}; printf '[Service]\\nRestrictNamespaces=yes\\n' > {UNIT}/site.conf
        systemctl daemon-reload
    """,
    "HAD_ALLOW_INSECURE = true": f"""
        sed -i /^HAD_TLS_/d {CONF}; install -m 600 /shared/key /etc/hadelect/key
        echo 'ALLOW_DAEMON = cm1, cm2, login' >> {CONF}
        echo 'REPLICATION_KEY_FILE = /etc/hadelect/key' >> {CONF}
    """,
}
AGREED = "hadelect member list | grep -i lease; hadelect status | grep -o 'mode [a-z]*' | head -1"


@pytest.fixture(params=EDITS, ids=lambda line: line.split()[0])
def line(request: pytest.FixtureRequest) -> str:
    return request.param


@pytest.fixture
def cluster(line: str, root: Path, stable_root: Path, tmp_path: Path) -> Iterator[SlurmCluster]:
    site = Site(tmp_path, root, NAMES)
    cluster = SlurmCluster(site)
    (first, second), login = cluster.heads, cluster.login
    with site.running():
        cluster.start(ONE_CONTROLLER, 1)
        cluster.fill()
        manual.install(site.machines, packages.released(stable_root))
        printed = manual.init(first, {"cm2": second, "login": login}, INIT)
        first.sh("openssl rand -hex 32 > /shared/key")
        on_all(site.machines, EDITS[line])
        edit_slurm_conf(site.machines, printed[first])
        manual.activate(site.machines)
        login.sh("systemctl restart slurmd")
        wait_for_status_ok(first)
        yield cluster


def test_the_advised_line_lets_the_upgrade_go_on_and_changes_neither_mode_nor_lease(
    cluster: SlurmCluster, package: Path, line: str
) -> None:
    controllers, login = cluster.controllers, cluster.login
    shutil.copy(package, login.site.shared)
    before = login.sh(AGREED)
    with assert_jobs_survive(cluster, f"upgrade with {line}"):
        for machine in (*controllers.standbys(), login, controllers.leader()):
            done = machine.try_sh(f"apt-get install /shared/{package.name}")
            if machine is login and "UNFENCED" in line:  # A witness needs no fence.
                assert done.returncode == 0, done.stdout
            else:
                assert re.findall(r"`(HAD_\w+ = \w+)`", done.stdout) == [line], done.stdout
                assert LAST_RELEASE[:7] in machine.sh("hadelect --version")
                (finish,) = re.findall("`(dpkg .*?)`", done.stdout)
                if "ARBITRATION" in line:
                    machine.sh(f"echo 'HAD_ARBITRATION = majority' >> {CONF}")
                    assert f"`{line}`" in machine.sh(finish, code=1)
                machine.sh(f"echo '{line}' >> {CONF}; {finish}")
            machine.sh(manual.restart())
            for member in cluster.machines:
                wait_for_status_ok(member)
    assert LAST_RELEASE[:7] not in login.sh("hadelect status --format json")
    assert login.sh(AGREED) == before
    cluster.assert_filled_jobs_wait()
