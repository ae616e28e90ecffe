"""The package of `make rpm` is installed with Debian's rpm, in a copy of this machine."""

from pathlib import Path

from tests.real.machines import run
from tests.real.packages import CHECKOUT

# The copy has no network, and cannot reach this machine's systemd.
IN_A_COPY = """
cd "$1"; mkdir copy; mount -t tmpfs tmpfs copy; mkdir copy/upper copy/work copy/root
mount -t overlay overlay -o lowerdir=/,upperdir=copy/upper,workdir=copy/work copy/root
mount -t proc proc copy/root/proc; mount -t tmpfs tmpfs copy/root/run
mount --rbind /dev copy/root/dev
cp hadelect-*.rpm copy/root/run/
ip link set lo up
chroot copy/root env -i PATH=/usr/sbin:/usr/bin HOME=/root sh -exc "$2"
"""
LIFE = """
rpm --install --nodeps /run/hadelect-*.rpm
rpm --verify --nodeps hadelect
hadelect init --scheduler '/bin/sleep 9876' --members 127.0.0.1,10.77.0.2 --witness 10.77.0.3
hadelect demo --for 5
mkdir -p /var/lib/hadelect; touch /var/lib/hadelect/election.record  # As on an active member.
rm -r /usr/lib/hadelect/current/lib/python*/site-packages/click
rpm --upgrade --nodeps --force /run/hadelect-*.rpm
hadelect certs
hadelect --pool-name b init --scheduler '/bin/sleep 9877' --members 127.0.0.1,10.77.0.2 |
    grep 'pool-name b activate'
test -e /usr/lib/systemd/system/hadelect-had@.service
test -e /usr/share/man/man1/hadelect.1.gz -a -e /usr/lib/systemd/system/hadelect-had.service
test -e /usr/lib/firewalld/services/hadelect.xml -a -e /usr/share/zsh/site-functions/_hadelect
(cd /usr/share/hadelect/proto/hadelect/v1 && ls control.proto election.proto replication.proto)
rpm --query --configfiles hadelect | grep needrestart
echo THE REMOVAL
rpm --erase hadelect
test ! -e /usr/lib/hadelect -a ! -e /usr/bin/hadelect -a -e /etc/hadelect/hadelect.conf
"""


def test_the_rpm_can_be_installed_used_and_removed(tmp_path: Path) -> None:
    series = Path("/usr/bin/python3").resolve().name.removeprefix("python")
    run(CHECKOUT / "scripts/package/rpm", tmp_path, series)
    apart = ("unshare", "--mount", "--net", "--pid", "--fork")
    printed = run(*apart, "sh", "-ec", IN_A_COPY, "-", tmp_path, LIFE)
    assert "check config: OK" in printed
    assert "two never ran at once" in printed
    parts = printed.split("THE REMOVAL\n")
    assert ["own service stays off" in part for part in (parts[0], parts[-1])] == [False, True]
