"""`ledger.py NAME STATE RECEIPTS`: a scheduler that appends two records a second to STATE.

RECEIPTS is on a local disk. It gets a line at the start, and each record after its fsync.
"""

import itertools
import os
import sys
import time

RECORD_BYTES = 1024  # The next leader would rewrite a smaller record with the rest of its page.

if __name__ == "__main__":
    name, *paths = sys.argv[1:]
    run, flags = f"{name} {time.monotonic():.2f}", os.O_WRONLY | os.O_APPEND | os.O_CREAT
    receipts = os.open(paths[1], flags)
    os.write(receipts, f"{run} starts\n".encode())
    state = os.open(paths[0], flags)
    for number in itertools.count():
        record = f"{run} {number}"
        os.write(state, f"{record:{RECORD_BYTES - 1}}\n".encode())
        os.fsync(state)
        os.write(receipts, f"{record} {time.monotonic():.2f}\n".encode())
        time.sleep(0.5)
