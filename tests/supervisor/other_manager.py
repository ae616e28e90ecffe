"""A stand-in for systemd: a daemon that runs one service, and a command like systemctl.

    other_manager.py serve DIRECTORY CGROUP SERVICE…   the daemon; CGROUP: a directory, or "-"
    other_manager.py start|stop|status|kill DIRECTORY  the command: exits as systemctl would

The service is a child of the daemon. Each command appends its name and term to DIRECTORY/asked.
A line in DIRECTORY/manners makes one command misbehave:

    status 3     always exits with 3
    status flap  exits with 3 every second time
    stop hang    hangs
    stop deaf    exits with 0, and does nothing
    start late   exits with 0, and acts after LATE_S
"""

import contextlib
import json
import os
import signal
import socket
import subprocess
import sys
import threading
import time
from pathlib import Path

SHIM = 'echo $$ > "$0/cgroup.procs"; exec "$@"'
LATE_S = 0.5


class Service:
    def __init__(self, cgroup: str, argv: list[str]) -> None:
        self._cgroup = Path(cgroup) if cgroup != "-" else None
        self._argv = argv
        self._process: subprocess.Popen[bytes] | None = None
        self._lock = threading.Lock()

    def obey(self, word: str, environment: dict[str, str]) -> int:
        match word:
            case "start":
                with self._lock:
                    return self._start(environment)
            case "stop":
                with self._lock:
                    return self._end(signal.SIGTERM)
            case "kill":  # Without the lock, because a stop may hang.
                return self._end(signal.SIGKILL)
            case "status":
                return 0 if self._runs() else 3
        return 2

    def _runs(self) -> bool:
        return self._process is not None and self._process.poll() is None

    def _start(self, environment: dict[str, str]) -> int:
        if self._runs():
            return 0
        argv = self._argv
        if self._cgroup:
            self._cgroup.mkdir(exist_ok=True)
            argv = ["/bin/sh", "-c", SHIM, str(self._cgroup), *argv]
        self._process = subprocess.Popen(
            argv, env={**os.environ, **environment}, start_new_session=True
        )
        threading.Thread(target=self._tidy, args=[self._process], daemon=True).start()
        return 0

    def _end(self, number: signal.Signals) -> int:
        if self._process and self._runs():
            self._process.send_signal(number)
            self._process.wait()
        return 0

    def _tidy(self, process: subprocess.Popen[bytes]) -> None:
        """Remove the cgroup when the service has ended, as systemd does."""
        process.wait()
        if self._cgroup:
            with contextlib.suppress(OSError):
                self._cgroup.rmdir()


def serve(directory: Path, cgroup: str, argv: list[str]) -> None:
    service = Service(cgroup, argv)
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    listener.bind(str(directory / "socket.new"))
    listener.listen(64)
    (directory / "socket.new").rename(directory / "socket")

    def answer(link: socket.socket) -> None:
        with link:
            asked = json.loads(link.recv(65536))
            time.sleep(asked["after"])
            code = service.obey(asked["word"], asked["environment"])
            with contextlib.suppress(OSError):
                link.send(str(code).encode())

    while True:
        link, _ = listener.accept()
        threading.Thread(target=answer, args=[link], daemon=True).start()


def ask(directory: Path, word: str, after: float = 0.0) -> int:
    ours = {name: value for name, value in os.environ.items() if name.startswith("HADELECT_")}
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as link:
        link.connect(str(directory / "socket"))
        link.send(json.dumps({"word": word, "after": after, "environment": ours}).encode())
        return 0 if after else int(link.recv(16))


def misbehave(directory: Path, word: str) -> int | None:
    """Follow this command's line in `manners`. Return the exit code, or None to act normally."""
    try:
        lines = (directory / "manners").read_text().splitlines()
    except FileNotFoundError:
        return None
    manner = dict(line.split() for line in lines).get(word, "")
    match manner:
        case "":
            return None
        case "hang":
            time.sleep(3600)
        case "late":
            return ask(directory, word, LATE_S)
        case "flap":
            return 3 if (directory / "asked").read_text().count(f"{word} ") % 2 else None
        case "deaf":
            return 0
    return int(manner)


def main() -> int:
    word, directory = sys.argv[1], Path(sys.argv[2])
    if word == "serve":
        serve(directory, sys.argv[3], sys.argv[4:])
    with (directory / "asked").open("a") as asked:
        asked.write(f"{word} {os.environ.get('HADELECT_TERM', '-')}\n")
    code = misbehave(directory, word)
    return ask(directory, word) if code is None else code


if __name__ == "__main__":
    sys.exit(main())
