"""A machine of a site that has a kernel of its own, in QEMU without KVM.

QEMU runs in the site's network namespace, which has no route out. The guest has a second network
card for commands and for the judge, so that `cut` hides nothing from them.
"""

import contextlib
import os
import shlex
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

from tests.real.machines import ENVIRONMENT, SUBNET, Machine, Site, run
from tests.support.waiting import wait_until

JUDGE = f"{SUBNET}.254"
SECOND_CARD, SECOND_ADDRESS = "watch", "10.0.1.1"
SLOW_SECONDS = 600
# Without norandmaps, the emulator would translate the libraries anew for each process.
KERNEL_OPTIONS = (
    "root=/dev/vda rw console=ttyS0 quiet net.ifnames=0 mitigations=off norandmaps"
    f" systemd.ssh_auto=no systemd.default_timeout_start_sec={SLOW_SECONDS}"
)
INTERFACE = f"""
auto eth1
iface eth1 inet static
  address {SECOND_ADDRESS}/24
  up ip route add {JUDGE} dev eth1
"""
# The host installs the package, for which the emulator would need minutes.
PREPARE = """
cd "$1"
mount -o loop disk.img disk
cp -r etc disk
install -D -m 600 key.pub disk/root/.ssh/authorized_keys
cp "$2" disk/root/hadelect.deb
mkdir disk/shared
fallocate --length 512M disk/swap
mount -t proc proc disk/proc
chroot disk sh -ec 'chmod 600 /swap; mkswap /swap; dpkg --force-unsafe-io -i /root/hadelect.deb'
umount disk/proc disk
"""


class Guest(Machine):
    """Takes the place of the site's first machine. `image` is from scripts/debian-guest."""

    def __init__(self, site: Site, image: Path, package: Path) -> None:
        super().__init__(site, site.machines[0].name, 1)
        site.machines[0] = self
        self._image, self._package = image, package
        self._enter = ("nsenter", f"--net=/run/netns/{site.prefix}")
        self._processes: dict[str, subprocess.Popen[bytes]] = {}

    def make_disk(self) -> None:
        (self.home / "disk").mkdir(parents=True)
        files = self.files_in_etc()
        files["network/interfaces"] += INTERFACE
        files["ssh/sshd_config.d/guest.conf"] = "UsePAM no"
        for name, text in files.items():
            (self.home / "etc" / name).parent.mkdir(parents=True, exist_ok=True)
            (self.home / "etc" / name).write_text(text + "\n")
        run("ssh-keygen", "-qt", "ed25519", "-N", "", "-f", self.home / "key")
        run("cp", "--sparse=always", self._image / "disk.img", self.home)
        run("unshare", "--mount", "--net", "sh", "-ec", PREPARE, "-", self.home, self._package)

    def boot(self) -> None:
        cards = []
        for index, tap in enumerate((self.name, SECOND_CARD)):
            run(*self._enter, "ip", "tuntap", "add", tap, "mode", "tap")
            cards += ["-netdev", f"tap,id={tap},ifname={tap},script=no,downscript=no"]
            cards += ["-device", f"virtio-net,netdev={tap},romfile=,mac=02:00:00:00:0{index}:01"]
        self.site.link("set", "br0", "address", "02:00:00:00:00:fe")
        self.site.link("set", SECOND_CARD, "up")
        self.mend()
        for address, card in ((JUDGE, "br0"), ("10.0.1.254", SECOND_CARD)):
            run(*self._enter, "ip", "address", "add", f"{address}/24", "dev", card)
        disk = self.home / "nbd"
        self._start("qemu-nbd", "--format=raw", "--cache=unsafe", f"--socket={disk}", "disk.img")
        wait_until(disk.exists, 60, self._console)
        self.init = self._start(
            "qemu-system-x86_64",
            *("-nodefaults", "-display", "none", "-monitor", "stdio", "-serial", "file:console"),
            *("-accel", "tcg", "-cpu", "Nehalem,+rdrand", "-m", "1024", *cards),
            *("-kernel", f"{self._image}/vmlinuz", "-initrd", f"{self._image}/initrd.img"),
            *("-append", KERNEL_OPTIONS, "-drive", f"if=virtio,format=raw,file=nbd:unix:{disk}"),
            *("-virtfs", f"local,path={self.site.shared},mount_tag=shared,security_model=none"),
        )
        self.wait_until_up()

    def _start(self, *command: str) -> int:
        """Start the command with a high priority, which the emulator needs to renew a lease."""
        with (self.home / "output").open("a") as output:
            process = self._processes[command[0]] = subprocess.Popen(
                [*self._enter, "nice", "-n", "-10", *command],
                cwd=self.home,
                stdin=subprocess.PIPE,
                stdout=output,
                stderr=output,
                bufsize=0,
                start_new_session=True,
            )
        with contextlib.suppress(FileNotFoundError):  # With autogroups, `nice` is not enough.
            Path(f"/proc/{process.pid}/autogroup").write_text("-10")
        return process.pid

    def _console(self) -> str:
        files = [self.home / name for name in ("output", "console")]
        return "".join(file.read_text(errors="replace") for file in files if file.exists())

    def wait_until_up(self) -> None:
        def answers() -> bool:
            assert all(one.poll() is None for one in self._processes.values()), self._console()
            return self.try_sh("true").returncode == 0

        wait_until(answers, SLOW_SECONDS, self._console)
        self.sh("swapon /swap; modprobe 9pnet_virtio; mount -t 9p shared /shared")

    def _order(self, command: str) -> None:
        monitor = self._processes["qemu-system-x86_64"].stdin
        assert monitor is not None
        monitor.write(f"{command}\n".encode())

    def reset(self) -> None:
        self._order("system_reset")

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        """Pause the virtual machine, which also stops its clocks."""
        self._order("stop")
        try:
            yield
        finally:
            self._order("cont")

    @contextlib.contextmanager
    def disk_stalled(self) -> Iterator[None]:
        """Block all reads and writes on the guest's disk, including its swap file."""
        server = self._processes["qemu-nbd"].pid
        os.kill(server, signal.SIGSTOP)
        try:
            yield
        finally:
            os.kill(server, signal.SIGCONT)

    def remove(self) -> None:
        self.init = 0
        for process in reversed(self._processes.values()):
            process.kill()
            process.communicate()
        (self.home / "disk.img").unlink(missing_ok=True)

    def command(self, script: str) -> list[str]:
        return [
            *(*self._enter, "ssh", "-F", "/dev/null", "-qi", str(self.home / "key")),
            *("-oBatchMode=yes", "-oStrictHostKeyChecking=no", "-oUserKnownHostsFile=/dev/null"),
            *("-oConnectTimeout=60", "-oKexAlgorithms=curve25519-sha256", f"root@{SECOND_ADDRESS}"),
            shlex.join(("env", "-i", *ENVIRONMENT, "bash", "-ec", script)),
        ]
