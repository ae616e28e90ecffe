"""The lab's stand-in scheduler, which appends a line to a journal every 5 ms.

    scheduler.py JOURNAL MANNER

MANNER names one of the behaviours in MANNERS. A line is `ns term pid member`, as
hadelect.cli.demo.journal reads it, with the time of CLOCK_MONOTONIC. Real pids repeat in every PID
namespace, so the field `pid` holds the time at which this scheduler began.
"""

import mmap
import os
import pwd
import resource
import signal
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path

PERIOD = 0.005
# Each job makes a version on every head node. These versions cause most of a story's cost.
JOB_PERIOD = 0.3
BOMBER, BOMBS = 51450, 60  # An unused uid, and its limit of processes.
SLOW_STOP = 0.7  # Longer than the margin of the fast preset, shorter than its lease.
HUGE = 1 << 30  # Bytes.

_kept: list[bytes] = []


def write_for_ever(journal: int) -> None:
    term = os.environ.get("HADELECT_TERM", "0")
    member = os.environ.get("HADELECT_MEMBER", "-")
    tail = f" {term} {time.monotonic_ns()} {member}\n".encode()
    while True:
        os.write(journal, b"%d" % time.monotonic_ns() + tail)
        time.sleep(PERIOD)


def plain() -> None:
    """Ends at once when asked."""
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))


def changes_uid() -> None:
    """Becomes the user nobody, which makes the kernel clear the parent-death signal."""
    nobody = pwd.getpwnam("nobody")
    os.setgroups([])
    os.setgid(nobody.pw_gid)
    os.setuid(nobody.pw_uid)


def double_forks() -> None:
    """Works in a grandchild, which survives if only the first process is killed."""
    if os.fork():
        os.wait()
        os._exit(0)
    if os.fork():
        signal.pause()


def daemonises() -> None:
    """Works in a new session, as after daemon(3). The first process exits with 0."""
    if os.fork():
        os._exit(0)
    os.setsid()
    if os.fork():
        os._exit(0)


def stubborn() -> None:
    """Ignores SIGTERM."""
    signal.signal(signal.SIGTERM, signal.SIG_IGN)


def slow() -> None:
    """Works on for SLOW_STOP seconds after SIGTERM."""
    signal.signal(signal.SIGALRM, lambda *_: os._exit(0))
    signal.signal(signal.SIGTERM, lambda *_: signal.setitimer(signal.ITIMER_REAL, SLOW_STOP))


def fork_bomb() -> None:
    """Forks without end, up to the limit BOMBS. The first process writes the journal."""
    os.setgroups([])
    os.setgid(BOMBER)
    os.setuid(BOMBER)
    resource.setrlimit(resource.RLIMIT_NPROC, (BOMBS, BOMBS))
    if os.fork():
        return
    while True:
        try:
            os.fork()
        except BlockingIOError:
            time.sleep(0.02)


def huge() -> None:
    """Fills HUGE bytes of memory in a background thread, and never frees them."""
    pieces = (b"\1" * (1 << 20) for _ in range(HUGE >> 20))
    threading.Thread(target=_kept.extend, args=(pieces,), daemon=True).start()


def writes_to_a_disk() -> None:
    """Forks a child that writes to $DISK all the time, and cannot be killed if that disk hangs."""
    if os.fork():
        return
    disk = os.open(os.environ["DISK"], os.O_WRONLY | os.O_CREAT, 0o666)
    while True:
        os.pwrite(disk, b"x", 0)
        time.sleep(PERIOD)


def keeps_jobs() -> None:
    """Adds a job to the files in $STATE every JOB_PERIOD, and then records the job in $LEDGER.

    A line of the ledger is `ns word number term member`, with a word such as `began` or `job`.
    """
    ledger = os.open(os.environ["LEDGER"], os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o666)
    tail = f"{os.environ['HADELECT_TERM']} {os.environ['HADELECT_MEMBER']}\n"

    def tell(word: str, number: int) -> None:
        os.write(ledger, f"{time.monotonic_ns()} {word} {number} {tail}".encode())

    ended = threading.Event()
    clerk = threading.Thread(target=take_jobs, args=(tell, ended), daemon=True)

    def stop(*_: object) -> None:
        ended.set()
        clerk.join()
        os._exit(0)

    signal.signal(signal.SIGTERM, stop)
    clerk.start()


def take_jobs(tell: Callable[[str, int], None], ended: threading.Event) -> None:
    """Append each job to the file `jobs`, and replace `last`. Add a final job at SIGTERM."""
    state = Path(os.environ["STATE"])
    state.mkdir(exist_ok=True)
    jobs, last = state / "jobs", state / "last"
    done = [int(line) for line in jobs.read_text().split()] if jobs.exists() else []
    number = len(done)
    whole = done == list(range(1, number + 1))
    whole = whole and (int(last.read_text()) if last.exists() else 0) in {number, number - 1}
    tell("began" if whole or not number else "torn", number)
    with jobs.open("a") as book:
        is_last = False
        while not is_last:
            is_last = ended.wait(JOB_PERIOD)
            number += 1
            book.write(f"{number}\n")
            book.flush()
            os.fsync(book.fileno())
            fresh = state / "last.new"
            fresh.write_text(f"{number}\n")
            fresh.replace(last)
            tell("job", number)


def maps_a_file() -> None:
    """Writes to $STATE/counter through a shared mapping, which causes no inotify events.

    The value is CLOCK_MONOTONIC in ns, so a copy shows how old it is.
    """
    plain()
    state = Path(os.environ["STATE"])
    state.mkdir(exist_ok=True)
    fd = os.open(state / "counter", os.O_RDWR | os.O_CREAT, 0o666)
    os.ftruncate(fd, mmap.PAGESIZE)
    mapped = memoryview(mmap.mmap(fd, mmap.PAGESIZE)).cast("Q")

    def count() -> None:
        while True:
            mapped[0] = time.monotonic_ns()
            time.sleep(PERIOD)

    threading.Thread(target=count, daemon=True).start()


def fails() -> None:
    """Ends with an error as soon as it is started."""
    sys.exit(1)


MANNERS: dict[str, Callable[[], None]] = {
    manner.__name__: manner
    for manner in (
        *(plain, changes_uid, double_forks, daemonises, stubborn, slow, fork_bomb, huge),
        *(writes_to_a_disk, keeps_jobs, maps_a_file, fails),
    )
}


def main() -> None:
    _, path, manner = sys.argv
    journal = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o666)
    MANNERS[manner]()
    write_for_ever(journal)


if __name__ == "__main__":
    main()
