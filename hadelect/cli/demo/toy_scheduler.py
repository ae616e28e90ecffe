"""A toy scheduler, which appends a line to a shared journal every PAUSE_SECONDS:

    CLOCK_MONOTONIC_ns term pid member

It imports only a few modules of the standard library, and so starts in milliseconds. The journal
then shows the length of a failover, and not that of Python's imports. Each line is one write with
O_APPEND, so two schedulers could not mix their lines.

These settings run it as the scheduler:

    NEGOTIATOR = /usr/bin/python3
    NEGOTIATOR_ARGS = -I -S toy_scheduler.py JOURNAL
"""

import os
import signal
import sys
import time

PAUSE_SECONDS = 0.01


def run(journal: str) -> None:
    """Append lines for ever. Lines that are missed during a delay are not written later."""
    out = os.open(journal, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o666)
    term = os.environ.get("HADELECT_TERM", "0")
    member = os.environ.get("HADELECT_MEMBER", "-")
    tail = f" {term} {os.getpid()} {member}\n".encode()
    while True:
        os.write(out, b"%d" % time.monotonic_ns() + tail)
        time.sleep(PAUSE_SECONDS)


def main() -> None:
    if len(sys.argv) != 2:
        sys.exit("usage: toy_scheduler.py JOURNAL")
    # A handler is needed, because PID 1 of a PID namespace would ignore SIGTERM without one.
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
    run(sys.argv[1])


if __name__ == "__main__":
    main()
