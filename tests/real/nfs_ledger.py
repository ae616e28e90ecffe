"""A pool in mode lock on the guest's own NFS server, which is judged by its synced records.

Each head node is a network namespace with a host name, and so an NFS client of its own. It has one
link to the file server, and one to the other head node.
"""

import contextlib
import itertools
import time
from collections.abc import Iterator
from pathlib import Path

from tests.real import manual
from tests.real.guest import SLOW_SECONDS, Guest
from tests.real.machines import run

HEADS = ("1", "2")
RECEIPTS = "/run/receipts"
SERVER = """
mkdir -p /queue /etc/exports.d
modprobe loop; cp /shared/queue.img /root; mount -o loop /root/queue.img /queue; mkdir /queue/state
echo '/queue 10.2.0.0/24(rw,sync,no_root_squash,no_subtree_check,fsid=2)' > /etc/exports.d/q.exports
echo '{no_delegations}' > /etc/sysctl.d/nfs.conf; sysctl --load /etc/sysctl.d/nfs.conf
systemctl start nfs-server; exportfs -r
ip link add storage up address 02:00:00:02:00:fe type bridge; ip link add peers up type bridge
ip address add 10.2.0.254/24 dev storage
"""
HEAD_NODE = """
ip netns add head{n}; mkdir /head{n}
ip link add storage{n} up master storage type veth peer name eth0 netns head{n}
ip link add peers{n} up master peers type veth peer name eth1 netns head{n}
ip -n head{n} -batch - <<END
address add 10.2.0.{n}/24 dev eth0
address add 10.3.0.{n}/24 dev eth1
link set lo up
link set eth0 up
link set eth1 up
END
nsenter --net=/run/netns/head{n} unshare --uts sh -ec 'hostname head{n}
    mount -t nfs -o vers=4.2,sync 10.2.0.254:/queue /head{n}'
cat > /root/head{n}.conf <<END
HAD_LIST = 10.3.0.1:51450, 10.3.0.2:51450
HAD_ALLOW_INSECURE = true
HAD_STATE_DIR = /var/lib/head{n}
HAD_ARBITRATION = lock
HAD_LOCK_FILE = /head{n}/hadelect.lock
STATE_FILE = /head{n}/state
HAD_CONTROLLEE = SCHEDULER
SCHEDULER = /usr/bin/python3
SCHEDULER_ARGS = -S /root/ledger.py {n} /head{n}/state/records {receipts}
$(grep -E '^HAD_(LEASE|HEARTBEAT)' /etc/hadelect/hadelect.conf)
END
systemd-run --unit=head{n} -p KillMode=mixed {hadelect} had
"""


def hadelect_on(head: str) -> str:
    return f"nsenter --net=/run/netns/head{head} env HADELECT_CONFIG=/root/head{head}.conf hadelect"


class NfsLedger:
    def __init__(self, guest: Guest) -> None:
        self.guest, self.machines = guest, [guest]
        self._lost_before: set[str] = set()

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        self.guest.write("/root/ledger.py", Path(__file__).with_name("ledger.py").read_text())
        run("mkfs.ext4", "-q", self.guest.site.shared / "queue.img", "16M")
        setting = manual.documented("two-machines.md", "fs.leases-enable = 0")
        self.guest.sh(f"touch {RECEIPTS}" + SERVER.format(no_delegations=setting))
        for head in HEADS:
            self.guest.sh(HEAD_NODE.format(n=head, receipts=RECEIPTS, hadelect=hadelect_on(head)))
        yield
        self.guest.try_sh("systemctl stop head1 head2")

    def cut(self, head: str, *networks: str) -> None:
        self.guest.sh("; ".join(f"ip link set {one}{head} nomaster" for one in networks))

    def mend(self) -> None:
        links = itertools.product(("storage", "peers"), HEADS)
        self.guest.sh("; ".join(f"ip link set {one}{head} master {one}" for one, head in links))

    def freeze_server(self, seconds: float) -> None:
        self.guest.sh(f"fsfreeze --freeze /queue; sleep {seconds}; fsfreeze --unfreeze /queue")

    def kill_all_on(self, head: str) -> None:
        self.guest.sh(f"echo 1 > /sys/fs/cgroup/system.slice/head{head}.service/cgroup.kill")

    def wait_for_status(self, head: str, words: str) -> None:
        self.guest.wait_for(f"{hadelect_on(head)} status | tr -s ' \\n' ' ' | grep '{words}'", 180)

    def wait_until_healthy(self) -> tuple[str, str]:
        """Return the leader and the standby."""
        leader = self.wait_for_records()
        self.guest.wait_for(f"{hadelect_on(leader)} status", SLOW_SECONDS)
        return HEADS if self.wait_for_records() == HEADS[0] else HEADS[::-1]

    def wait_for_records(self) -> str:
        """Wait until more than a page of records has been stored, and return their head node."""
        wanted = f"$(($(wc -l < {RECEIPTS}) + 10))"
        self.guest.sh(f"n={wanted}; until [ $(wc -l < {RECEIPTS}) -ge $n ]; do sleep 2; done")
        return self.receipts()[-1][0]

    def receipts(self) -> list[list[str]]:
        return [line.split() for line in self.guest.sh(f"grep -v starts {RECEIPTS}").splitlines()]

    def starts(self) -> int:
        return int(self.guest.sh(f"grep -c starts {RECEIPTS}"))

    def assert_no_start_for(self, seconds: float, starts: int) -> None:
        time.sleep(seconds)
        assert self.starts() == starts

    def last_pause(self) -> float:
        """Return the seconds without a record before the newest run of the scheduler."""
        pairs = itertools.pairwise(self.receipts())
        return [float(new[3]) - float(old[3]) for old, new in pairs if old[:2] != new[:2]][-1]

    def newly_lost(self) -> set[str]:
        """Return the synced records that the server lacks. Each one is returned only once."""
        receipts = self.receipts()
        runs = [name for name, _ in itertools.groupby(tuple(one[:2]) for one in receipts)]
        assert len(runs) == len(set(runs)), "two schedulers have stored records in turn"
        stored = self.guest.sh("tr -d '\\0' < /queue/state/records | tr -s ' '").splitlines()
        lost = {" ".join(one[:3]) for one in receipts} - set(map(str.strip, stored))
        lost -= self._lost_before
        self._lost_before |= lost
        return lost
