"""A scheduler whose state is a log, to which it adds 1,000 numbered lines a second.

    log_scheduler.py JOURNAL LOG RECEIPTS

The numbers go on after the last one in LOG. A torn last line is cut off first, as HTCondor drops an
incomplete transaction.

RECEIPTS is never replicated, and gets `ns number` for each line that is in LOG. So a number that
appears there twice was lost with a copy of LOG. JOURNAL is the same as in scheduler.py.

At SIGTERM it writes one last line, as slurmctld saves its jobs. RECEIPTS.saves notes that.
The save lasts as long as RECEIPTS.slow exists.
"""

import os
import signal
import sys
import time

RATE = 1_000  # Lines a second.
EVERY = 5  # The journal gets one line for this many lines of the log.


def last_number(log: int) -> int:
    """Cut off a torn last line, and return the number of the last complete line."""
    size = os.fstat(log).st_size
    tail = os.pread(log, 4096, max(0, size - 4096))
    whole = tail[: tail.rfind(b"\n") + 1]
    os.ftruncate(log, size - len(tail) + len(whole))
    return int(whole.split()[-1]) if whole else 0


def main() -> None:
    _, *paths = sys.argv
    journal, log, receipts = (
        os.open(p, os.O_RDWR | os.O_APPEND | os.O_CREAT, 0o666) for p in paths
    )
    began = time.monotonic_ns()
    tail = f" {os.environ['HADELECT_TERM']} {began} {os.environ['HADELECT_MEMBER']}\n".encode()
    first = number = last_number(log)
    signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})
    stops = False
    while not stops:
        stops = signal.SIGTERM in signal.sigpending()
        due = max(first + (time.monotonic_ns() - began) * RATE // 10**9, number + stops)
        while number < due:
            number += 1
            os.write(log, b"103 %d.0 JobStatus %d\n" % (number // 10, number))
            os.write(receipts, b"%d %d\n" % (time.monotonic_ns(), number))
            if number % EVERY == 0:
                os.write(journal, b"%d" % time.monotonic_ns() + tail)
        time.sleep(1 / RATE)
    while os.access(f"{paths[-1]}.slow", os.F_OK):
        time.sleep(1 / RATE)
    saves = os.open(f"{paths[-1]}.saves", os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o666)
    os.write(saves, b"%d\n" % number)


if __name__ == "__main__":
    main()
