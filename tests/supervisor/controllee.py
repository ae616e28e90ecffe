"""Schedulers for the tests: `python controllee.py KIND`. Most print `up` when they are set up.

The tests start hundreds of them, so a module that only one kind needs is imported there.
"""

import os
import signal
import sys
import time
from collections.abc import Callable


def child(act: Callable[[], None]) -> int:
    pid = os.fork()
    if pid == 0:
        act()
        os._exit(0)
    return pid


def run() -> None:
    while True:
        time.sleep(60)


def up_and_run() -> None:
    print("up", os.getpid(), flush=True)
    run()


def forks() -> None:
    """Start two children, each with its own session and its own child."""

    def below() -> None:
        os.setsid()
        child(run)
        run()

    child(below)
    child(below)
    up_and_run()


def daemonises() -> None:
    """Fork twice into a new session, and exit with 0, as slurmctld does without -D."""

    def first() -> None:
        os.setsid()
        child(up_and_run)

    os.waitpid(child(first), 0)


def daemonises_when_told() -> None:
    """Stay in the foreground until SIGUSR1 arrives."""
    signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGUSR1})
    print("up", os.getpid(), flush=True)
    signal.sigwait({signal.SIGUSR1})
    daemonises()


def sets_uid() -> None:
    """Drop root as a daemon does. This clears the parent-death signal."""
    child(lambda: (os.setgid(65534), os.setuid(65534), run()))  # type: ignore[func-returns-value, arg-type]
    os.setgid(65534)
    os.setuid(65534)
    up_and_run()


def stops_itself() -> None:
    def frozen() -> None:
        os.kill(os.getpid(), signal.SIGSTOP)
        run()

    child(frozen)
    print("up", os.getpid(), flush=True)
    frozen()


def ignores_sigterm() -> None:
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    up_and_run()


def dies_at_sigterm() -> None:
    signal.signal(signal.SIGTERM, lambda *_: os.kill(os.getpid(), signal.SIGKILL))
    up_and_run()


def leaves_a_helper() -> None:
    child(run)
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
    up_and_run()


def wraps() -> None:
    """Act as a wrapper script whose scheduler prints which signal has ended its helper."""

    def scheduler() -> None:
        helper = child(run)

        def stop(*_: object) -> None:
            os.kill(helper, signal.SIGUSR1)
            # print() would fail if the signal has interrupted the printing of "up".
            os.write(1, b"helper %d\n" % os.WTERMSIG(os.waitpid(helper, 0)[1]))
            os._exit(0)

        signal.signal(signal.SIGTERM, stop)
        up_and_run()

    child(scheduler)
    run()


def goes_on_without_its_first_thread() -> None:
    """End only the main thread, as pthread_exit(3) does. /proc then shows a zombie."""
    import ctypes  # noqa: PLC0415
    import threading  # noqa: PLC0415

    threading.Thread(target=up_and_run).start()
    number = {"x86_64": 60, "aarch64": 93}[os.uname().machine]
    ctypes.CDLL(None).syscall(number, 0)


def crashes_and_leaves() -> None:
    child(run)
    print("up", flush=True)
    sys.exit(7)


def daemonises_and_obeys() -> None:
    """Leave two workers in the background, which both exit at SIGTERM."""

    def first() -> None:
        os.setsid()
        child(run)
        child(up_and_run)

    os.waitpid(child(first), 0)


def daemonises_with_a_helper() -> None:
    """Become a daemon whose child would outlive it."""
    child(lambda: (child(run), up_and_run()))


def replaces_itself() -> None:
    """Let a child take over at SIGUSR1, as slurmctld 23.11 without -D does at a reconfigure.

    Each of these processes has a helper that ends after it.
    """
    signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGUSR1})

    def serve() -> None:
        theirs, ours = os.pipe()

        def help_out() -> None:
            os.close(ours)
            os.read(theirs, 1)

        def take_over() -> None:
            os.close(ours)
            serve()

        child(help_out)
        print("up", os.getpid(), flush=True)
        signal.sigwait({signal.SIGUSR1})
        child(take_over)

    child(serve)


def tells() -> None:
    """Print the environment, the user, the descriptors, the session and the signal settings."""
    from pathlib import Path  # noqa: PLC0415

    for name in sorted(os.environ):
        print("env", name, os.environ[name], flush=True)
    print("user", os.getuid(), os.getgid(), *os.getgroups(), flush=True)
    names = [path.name for path in Path("/proc/self/fd").iterdir()]
    # Leave out the descriptor that was used to list the directory.
    fds = [name for name in names if Path(f"/proc/self/fd/{name}").exists()]
    print("fds", *sorted(fds), flush=True)
    print("pid", os.getpid(), "session", os.getsid(0), "parent", os.getppid(), flush=True)
    blocked = signal.pthread_sigmask(signal.SIG_BLOCK, ())
    ignored = [n for n in signal.valid_signals() if signal.getsignal(n) is signal.SIG_IGN]
    # Python itself ignores SIGPIPE and SIGXFSZ.
    print("signals", len(blocked), len(ignored), flush=True)
    with Path("/dev/stdout").open("w") as again:
        again.write("reopened\n")
    print("done", flush=True)
    run()


def speaks() -> None:
    print("one\ntwo", flush=True)
    print("three", file=sys.stderr, flush=True)
    sys.stdout.buffer.write(b"\xff" + b"x" * 10_000 + b"\nend without newline")
    sys.stdout.flush()


def floods() -> None:
    print("up", flush=True)
    while True:
        print("y" * 200)


KINDS: dict[str, Callable[[], None]] = {
    "runs": up_and_run,
    "forks": forks,
    "wraps": wraps,
    "daemonises": daemonises,
    "daemonises-when-told": daemonises_when_told,
    "sets-uid": sets_uid,
    "stops-itself": stops_itself,
    "ignores-sigterm": ignores_sigterm,
    "dies-at-sigterm": dies_at_sigterm,
    "leaves-a-helper": leaves_a_helper,
    "goes-on-without-its-first-thread": goes_on_without_its_first_thread,
    "crashes-and-leaves": crashes_and_leaves,
    "daemonises-with-a-helper": daemonises_with_a_helper,
    "daemonises-and-obeys": daemonises_and_obeys,
    "replaces-itself": replaces_itself,
    "tells": tells,
    "speaks": speaks,
    "floods": floods,
    "exits": lambda: sys.exit(5),
}

if __name__ == "__main__":
    KINDS[sys.argv[1]]()
