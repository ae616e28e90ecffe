"""A stand-in for condor_master and its condor_had: `condor_master.py HOME`.

The master runs the daemons in DAEMON_LIST, and reads that list again at SIGHUP. Its HAD answers at
HAD_PORT. Its NEGOTIATOR starts only if the file HOME/leads exists.
"""

import os
import queue
import re
import signal
import socket
import struct
import subprocess
import sys
import threading
from pathlib import Path

HAD_PORT = 51450


def daemon_list(home: Path) -> set[str]:
    """Return the last definition in config.d, in the order of the files."""
    text = "\n".join(path.read_text() for path in sorted((home / "config.d").iterdir()))
    return set(re.findall(r"^DAEMON_LIST\s*=\s*(.*)$", text, re.MULTILINE)[-1].split(", "))


def serve(listener: socket.socket) -> None:
    """Answer DC_QUERY_INSTANCE, and nothing else."""
    while True:
        try:
            link, _ = listener.accept()
        except OSError:
            return
        with link:
            if link.recv(13) == struct.pack(">BIq", 1, 8, 60045):
                link.sendall(struct.pack(">BI", 1, 16) + b"0123456789abcdef")


def main() -> None:
    home = Path(sys.argv[1])
    signals: queue.SimpleQueue[int] = queue.SimpleQueue()
    for number in (signal.SIGHUP, signal.SIGTERM):
        signal.signal(number, lambda number, _: signals.put(number))
    had: socket.socket | None = None
    negotiator: subprocess.Popen[bytes] | None = None
    while True:
        wanted = daemon_list(home)
        if "HAD" in wanted and had is None:
            had = socket.create_server(("", HAD_PORT))
            threading.Thread(target=serve, args=(had,), daemon=True).start()
        elif "HAD" not in wanted and had is not None:
            had.shutdown(socket.SHUT_RDWR)
            had.close()
            had = None
        if "NEGOTIATOR" in wanted and negotiator is None and (home / "leads").exists():
            family = {**os.environ, "CONDOR_INHERIT": f"{os.getpid()} <127.0.0.1:9618>"}
            program = home / "sbin" / "condor_negotiator"
            negotiator = subprocess.Popen([program, "-f"], env=family)
        elif "NEGOTIATOR" not in wanted and negotiator is not None:
            negotiator.terminate()
            negotiator.wait()
            negotiator = None
        (home / "master.pid").write_text(str(os.getpid()))
        if signals.get() == signal.SIGTERM:
            return


if __name__ == "__main__":
    main()
