"""Debian machines with systemd as PID 1, each with a disk that loses unsynced writes.

They are on one bridge in a network namespace of its own, with no route out. Needs root.
"""

import contextlib
import fcntl
import io
import os
import re
import secrets
import signal
import struct
import subprocess
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.support.waiting import wait_until

DOMAIN = "example.org"
SUBNET, BEHIND_ROUTER = "10.0.0", "10.0.1"
ROUTER = f"{SUBNET}.254"
HOURS = "14400000"  # In milliseconds.
# Like many routers, a device with these settings changes an ARP entry only after an announcement.
LONG_MEMORY = f"name arp_cache base_reachable {HOURS} delay_probe {HOURS} gc_stale {HOURS}"
BOOT_SECONDS = 120
JOURNAL = """
journalctl --no-pager --no-hostname -n 80
tail -v -n 30 /var/log/{slurm/slurmctld.log,condor/{Negotiator,Shadow}Log} 2>/dev/null || true
hadelect status
"""
RESERVED_PORTS = "ip_local_reserved_ports=41450,51450"  # As install.md advises.
FS_IOC_SHUTDOWN, WITHOUT_FLUSH = 0x8004587D, 2
ENVIRONMENT = (
    "HOME=/root",
    "USER=root",
    "LANG=C.UTF-8",
    "COLUMNS=200",
)
ACCOUNT = "import ctypes, sys; sys.exit(ctypes.CDLL(None).acct(sys.argv[1].encode()))"

# This script runs in its own mount namespace, so its mounts end with the machine. /var is not on
# the overlay, which cannot rename the directories of its lower layer.
BOOT = """
mount -o loop disk.img disk
mount -t overlay overlay -o "lowerdir=$ROOT,upperdir=disk/upper,workdir=disk/work" root
mount --bind disk/var root/var
mount -t cgroup2 cgroup2 /sys/fs/cgroup
mount -t tmpfs tmpfs /run
SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 exec systemd-nspawn --quiet --boot --directory=root \
    --machine="$NAME" --register=no --keep-unit --capability=CAP_NET_ADMIN \
    --network-namespace-path=/proc/self/ns/net --resolv-conf=off --timezone=off --link-journal=no \
    --console=read-only --bind="$SHARED:/shared"
"""


def run(*words: object) -> str:
    done = subprocess.run(list(map(str, words)), capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{words}: {done.stdout}{done.stderr}"
    return done.stdout


class Machine:
    def __init__(self, site: Site, name: str, number: int) -> None:
        self.site, self.name, self.number = site, name, number
        self.subnet = BEHIND_ROUTER if name in site.routed else SUBNET
        self.full_name, self.address = f"{name}.{DOMAIN}", f"{self.subnet}.{number}"
        self.card = f"02:00:00:00:00:{number:02x}"
        self.home, self.cgroup = site.home / name, site.cgroup / name
        self.exits = site.shared / f".exits-{name}"  # The kernel's process accounting: acct(5).
        self.search_path = "/usr/local/bin:/usr/sbin:/usr/bin"  # The PATH of root's shell.
        self.init = 0  # The pid of its systemd; 0 while it is off.
        self.booted_at = 0.0  # When its last boot began.
        self._namespace = f"{site.prefix}-{name}"
        self._nspawn: subprocess.Popen[bytes] | None = None

    def __str__(self) -> str:
        return self.name

    def files_in_etc(self) -> dict[str, str]:
        hosts = [f"{one.address} {one.full_name} {one}" for one in self.site.machines]
        gateway = f"\n  gateway {self.subnet}.254" * bool(self.site.routed)
        return {
            "hostname": self.name,
            "machine-id": secrets.token_hex(16),
            "resolv.conf": "",
            "hosts": "\n".join(["127.0.0.1 localhost", f"{SUBNET}.100 slurm-head", *hosts]),
            "network/interfaces": "auto lo eth0\niface lo inet loopback\n"
            f"iface eth0 inet static\n  address {self.address}/24{gateway}",
        }

    def make_disk(self) -> None:
        content = self.home / "content"
        for name in ("disk", "root", "content/work", "content/upper/etc/network"):
            (self.home / name).mkdir(parents=True)
        run("cp", "-a", self.site.root / "var", content)
        for name, text in self.files_in_etc().items():
            (content / "upper/etc" / name).write_text(text + "\n")
        run(
            "mkfs.ext4",
            "-q",
            "-i",
            8192,
            "-d",
            content,
            self.home / "disk.img",
            f"{self.site.gigabytes}G",
        )
        run("rm", "-rf", content)

    # -- power and cable -------------------------------------------------------------------------

    def boot(self) -> None:
        """Boot in a new network namespace, so that no socket from the last boot answers."""
        self.booted_at = time.time()
        run("ip", "netns", "add", self._namespace)
        self.set_network(RESERVED_PORTS)
        card = ("name", "eth0", "address", self.card)
        self.site.link("add", self.name, "type", "veth", "peer", *card, "netns", self._namespace)
        self.mend()
        self.cgroup.mkdir()
        enter = f"nsenter --net=/run/netns/{self._namespace} unshare --mount"
        script = f'echo $$ > {self.cgroup}/cgroup.procs && exec {enter} sh -ec "$0"'
        site = self.site
        names = {"NAME": self.name, "ROOT": str(site.root), "SHARED": str(site.shared)}
        with (self.home / "console").open("a") as console:
            self._nspawn = subprocess.Popen(
                [*site.wrapper, "sh", "-c", script, BOOT],
                cwd=self.home,
                env={"PATH": os.environ["PATH"], **names},
                stdin=subprocess.DEVNULL,
                stdout=console,
                stderr=console,
                start_new_session=True,
            )
        self.init = wait_until(self._find_init, BOOT_SECONDS, (self.home / "console").read_text)
        self.exits.touch()
        self.sh(f"python3 -Sc '{ACCOUNT}' /shared/{self.exits.name}")
        self.wait_for("systemctl is-system-running | grep -E 'running|degraded'")

    def set_network(self, setting: str) -> None:
        """Change a sysctl of the machine's own network namespace, until its next boot."""
        run("ip", "netns", "exec", self._namespace, "sysctl", f"net.ipv4.{setting}")

    def _find_init(self) -> int | None:
        """Return systemd's pid. Its children share its scope briefly, and may have lower pids."""
        with contextlib.suppress(OSError):
            for pid in (self.cgroup / "payload/init.scope/cgroup.procs").read_text().split():
                if re.search(
                    r"^NSpid:.*\t1$", Path(f"/proc/{pid}/status").read_text(), re.MULTILINE
                ):
                    return int(pid)
        return None

    def reboot(self) -> None:
        self.sh("systemctl reboot", code=None)
        self._wait_for_exit_and_clean_up()
        self.boot()

    def shut_down(self) -> None:
        self.sh("systemctl poweroff", code=None)
        self._wait_for_exit_and_clean_up()

    def cut(self) -> None:
        self.site.link("set", self.name, "nomaster")

    def mend(self) -> None:
        self.site.link("set", self.name, "master", "br0", "up")

    def freeze(self) -> None:
        """Begin a power cut. The cable is cut first, so that no peer sees a socket close."""
        self.cut()
        (self.cgroup / "payload/cgroup.freeze").write_text("1")

    def power_off(self) -> None:
        self.freeze()
        init, var = self.init, self.path("/var")
        self.init = 0
        device = run("losetup", "-nO", "NAME", "-j", self.home / "disk.img").strip()
        fd = os.open(var, os.O_RDONLY)
        try:
            assert os.fstat(fd).st_dev == Path(device).stat().st_rdev, "this is not its own disk"
            fcntl.ioctl(fd, FS_IOC_SHUTDOWN, struct.pack("I", WITHOUT_FLUSH))
        finally:
            os.close(fd)
            os.kill(init, signal.SIGKILL)
        self._wait_for_exit_and_clean_up()

    def remove(self) -> None:
        if self.init:
            self.power_off()
        elif self._nspawn is not None:  # The boot has failed before systemd started.
            self._nspawn.terminate()
            self._wait_for_exit_and_clean_up()
        (self.home / "disk.img").unlink(missing_ok=True)

    def _wait_for_exit_and_clean_up(self) -> None:
        assert self._nspawn is not None
        self._nspawn.wait(300)
        self.init, self._nspawn = 0, None
        self.site.link("delete", self.name)
        run("ip", "netns", "delete", self._namespace)
        run("find", self.cgroup, "-depth", "-type", "d", "-exec", "rmdir", "{}", "+")
        image = self.home / "disk.img"
        wait_until(lambda: not run("losetup", "-j", image), 60, lambda: f"{image} is still in use")

    # -- inside ----------------------------------------------------------------------------------

    def path(self, inside: str) -> Path:
        return Path(f"/proc/{self.init}/root{inside}")

    def command(self, script: str) -> list[str]:
        assert self.init, f"{self} is off"
        enter = ("nsenter", "-t", str(self.init), "-m", "-u", "-i", "-n", "-p", "-C", "-r", "-w")
        return [
            *self.site.wrapper,
            *enter,
            "env",
            "-i",
            *ENVIRONMENT,
            f"PATH={self.search_path}",
            "bash",
            "-ec",
            script,
        ]

    def try_sh(self, script: str, given: str = "") -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            self.command(script),
            input=given,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=self.site.command_seconds,
            check=False,
        )

    def sh(self, script: str, code: int | None = 0) -> str:
        """Run the script as root, and return its output. Assert `code`, unless it is None."""
        done = self.try_sh(script)
        assert code in {None, done.returncode}, f"{self}# {script}\n{done.stdout}"
        return done.stdout

    def write(self, name: str, text: str) -> None:
        assert self.try_sh(f'mkdir -p "$(dirname {name})"; cat > {name}', text).returncode == 0

    def wait_for(self, script: str, seconds: float = BOOT_SECONDS) -> None:
        def succeeds() -> bool:
            return self.try_sh(f"{{ {script}; }} || {{ sleep 0.5; false; }}").returncode == 0

        wait_until(succeeds, seconds, lambda: f"{self}# {script}\n{self.try_sh(script).stdout}")

    def open_files_limit(self, program: str) -> int:
        """Return the soft limit of open files of the program's oldest process."""
        limits = self.sh(f"grep 'open files' /proc/$(pgrep -ox {program[:15]})/limits")
        return int(limits.split()[3])

    def pids_of(self, program: str) -> list[int]:
        """Return the host's pids of the services' processes that have this name."""
        pids = _pids_below(f"{self.cgroup}/payload/system.slice") if self.init else ()
        name = f"{program[:15]}\n".encode()
        return [pid for pid in pids if _content_of(f"/proc/{pid}/comm") == name]


def _pids_below(cgroup: str) -> list[int]:
    """The judges ask many times a second, so a cgroup without children is not listed."""
    found = list(map(int, _content_of(f"{cgroup}/cgroup.procs").split()))
    with contextlib.suppress(OSError):
        if os.stat(cgroup).st_nlink > 2:  # noqa: PTH116 - pathlib is too slow here
            with os.scandir(cgroup) as entries:
                children = [entry.path for entry in entries if entry.is_dir()]
            found += [pid for child in children for pid in _pids_below(child)]
    return found


def command_of(pid: int) -> bytes:
    return _content_of(f"/proc/{pid}/cmdline")


def _content_of(file: str) -> bytes:
    with contextlib.suppress(OSError), io.FileIO(file) as opened:
        return opened.readall()
    return b""


class Site:
    """Some machines, and a directory /shared that all of them mount."""

    def __init__(
        self,
        home: Path,
        root: Path,
        names: Sequence[str],
        gigabytes: int = 2,
        routed: Sequence[str] = (),
    ) -> None:
        self.routed = routed  # These machines are in another subnet. The bridge is their router.
        self.gigabytes = gigabytes  # The size of each machine's disk.
        self.command_seconds = 300  # The time limit of each command.
        self.wrapper: Sequence[str] = ()  # All processes of the machines run below this command.
        self.home, self.root, self.shared = home, root, home / "shared"
        self.prefix = f"hadelect-{os.getpid()}-{secrets.token_hex(2)}"
        self.cgroup = Path(run("findmnt", "-nt", "cgroup2", "-o", "TARGET").split()[0], self.prefix)
        self.machines = [Machine(self, name, number) for number, name in enumerate(names, 1)]

    def link(self, *words: str) -> None:
        run("ip", "-n", self.prefix, "link", *words)

    def _start_router(self) -> None:
        for subnet in (SUBNET, BEHIND_ROUTER):
            run("ip", "-n", self.prefix, "address", "add", f"{subnet}.254/24", "dev", "br0")
        run("ip", "-n", self.prefix, "ntable", "change", "dev", "br0", *LONG_MEMORY.split())
        settings = ("ip_forward=1", "conf.all.send_redirects=0", "conf.br0.send_redirects=0")
        run("ip", "netns", "exec", self.prefix, "sysctl", *(f"net.ipv4.{one}" for one in settings))

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        self.shared.mkdir()
        with contextlib.ExitStack() as made:
            self.cgroup.mkdir()
            made.callback(self.cgroup.rmdir)
            run("ip", "netns", "add", self.prefix)
            made.callback(run, "ip", "netns", "delete", self.prefix)
            self.link("add", "br0", "up", "address", "02:00:00:00:00:fe", "type", "bridge")
            if self.routed:
                self._start_router()
            for machine in self.machines:
                made.callback(machine.remove)
                machine.make_disk()
                machine.boot()
            yield


def on_all(machines: Sequence[Machine], script: str) -> list[str]:
    """Run the script on all machines at the same time, and return their outputs."""
    with ThreadPoolExecutor(len(machines)) as threads:
        return list(threads.map(lambda machine: machine.sh(script), machines))


def drop_silently(machines: Sequence[Machine]) -> None:
    """Make packets to a dead machine vanish, as behind a router. ARP would report it within 3 s."""
    script = "/etc/network/if-up.d/neighbours"
    for machine in machines:
        lines = [
            f"ip neighbour replace {one.address} lladdr {one.card} dev eth0 nud permanent"
            for one in machines
            if one is not machine and one.subnet == machine.subnet
        ]
        lines.append(f"ip ntable change dev eth0 {LONG_MEMORY}")
        machine.write(script, "\n".join(["#!/bin/sh", '[ "$IFACE" = eth0 ] || exit 0', *lines, ""]))
        machine.sh(f"chmod +x {script}; IFACE=eth0 {script}; sync -f /etc")


def power_cut(machines: Sequence[Machine]) -> None:
    for machine in machines:
        machine.freeze()
    for machine in machines:
        machine.power_off()


@contextlib.contextmanager
def journals_shown(machines: Sequence[Machine]) -> Iterator[None]:
    """If the block fails, its error shows the end of each machine's journal."""
    try:
        yield
    except Exception as error:
        for machine in [one for one in machines if one.init]:
            error.add_note(f"--- {machine} ---\n{machine.try_sh(JOURNAL).stdout}")
        raise
