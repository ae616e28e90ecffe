"""An NFS server on one host of the lab, and the hosts that mount what it exports.

The server and the clients run in user space on their hosts. So a cut link separates them, and a
power cut of a host also kills its client.
"""

import ctypes.util
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

from tests.e2e.host import Host
from tests.support import needs
from tests.support.waiting import wait_until

CLIENT = Path(__file__).with_name("nfs_mount.py")
CONFIG = """
NFS_CORE_PARAM {{ Protocols = 4; Enable_NLM = false; Enable_RQUOTA = false; Enable_UDP = false; }}
NFSV4 {{ Graceless = true; RecoveryRoot = "{home}/recovery"; Only_Numeric_Owners = true; }}
EXPORT {{
    Export_Id = 1; Path = "{home}/export"; Pseudo = /export; Access_Type = RW; Squash = None;
    SecType = sys; Protocols = 4; Transports = TCP; FSAL {{ Name = VFS; }}
}}
"""
INSTALLED = needs.Need(
    "NFS in user space (Debian: nfs-ganesha-vfs, libnfs13, libfuse2, fuse3)",
    lambda: (
        shutil.which("ganesha.nfsd")
        and ctypes.util.find_library("nfs")
        and Path("/dev/fuse").exists()
    ),
)


class Nfs:
    def __init__(self, server: Host) -> None:
        self._server = server
        self._home = server.home
        self._mounts: list[Path] = []
        self._process: subprocess.Popen[bytes] | None = None
        (self._home / "export").mkdir()
        (self._home / "ganesha.conf").write_text(CONFIG.format(home=self._home))
        self.start()

    def start(self) -> None:
        """Start the server with its old files, but without any record of its earlier clients."""
        shutil.rmtree(self._home / "recovery", ignore_errors=True)
        (self._home / "recovery").mkdir()
        files = {"-f": "ganesha.conf", "-L": "ganesha.log", "-p": "pid"}
        options = [word for key, name in files.items() for word in (key, str(self._home / name))]
        self._process = self._server.service("ganesha.nfsd", "-F", *options)

    def crash(self) -> None:
        assert self._process is not None
        self._process.kill()
        self._process.wait()

    def stop(self) -> None:
        """Freeze the server until `go_on`."""
        assert self._process is not None
        self._process.send_signal(signal.SIGSTOP)

    def go_on(self) -> None:
        assert self._process is not None
        self._process.send_signal(signal.SIGCONT)

    def mount(self, host: Host) -> Path:
        """Mount the export on this host, and return the mount point."""
        place = host.home / "shared"
        if place in self._mounts:
            self._unmount(place)
        place.mkdir(exist_ok=True)
        self._mounts.append(place)
        command = sys.executable, "-P", str(CLIENT), self._server.address, "/export", str(place)
        host.service(*command)
        wait_until(lambda: os.path.ismount(place), 30, host.log.read_text)
        return place

    def _unmount(self, place: Path) -> None:
        subprocess.run(["umount", "--lazy", place], check=False, capture_output=True)
        self._mounts.remove(place)

    def close(self) -> None:
        for place in list(self._mounts):
            self._unmount(place)
