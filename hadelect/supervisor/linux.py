"""What hadelect needs of Linux: system calls that Python 3.11 lacks, processes as /proc shows
them, an event loop, and sd_notify.

Errors are raised as OSError with the name of the call. All instants are whole milliseconds of
CLOCK_BOOTTIME: it goes on while the machine is suspended, and so must a deadline.
"""

from __future__ import annotations

import ctypes
import errno
import fcntl
import heapq
import os
import select
import signal
import socket
import time

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

CLONE_NEWNS = 0x00020000
CLONE_NEWUSER = 0x10000000
CLONE_NEWPID = 0x20000000
_MS_NOSUID_NODEV_NOEXEC = 2 | 4 | 8
_MS_REC_SLAVE = 0x4000 | 0x80000
# The machine is short of processes, memory or descriptors. That may pass.
SHORTAGE_ERRNOS = (errno.EAGAIN, errno.ENOMEM, errno.EMFILE, errno.ENFILE)
_PR_SET_PDEATHSIG = 1
_PR_SET_NAME = 15
_PR_SET_TIMERSLACK = 29
_PR_SET_CHILD_SUBREAPER = 36
_TFD_TIMER_ABSTIME = 1
_TFD_FLAGS = os.O_CLOEXEC | os.O_NONBLOCK
_MFD_CLOEXEC_SEALING = 1 | 2
_F_ADD_SEALS, _F_GET_SEALS = 1033, 1034
_SEAL_SHRINK, _SEAL_GROW = 2, 4
# The same on all architectures but Alpha and MIPS. glibc has these functions only from 2.36 on.
_SYSTEM_CALLS = {"pidfd_send_signal": 424, "pidfd_open": 434}

_libc = ctypes.CDLL(None, use_errno=True)


class _TimerSpec(ctypes.Structure):
    """struct itimerspec: interval, then the instant, each (seconds, nanoseconds)."""

    _fields_ = (
        ("interval_s", ctypes.c_long),
        ("interval_ns", ctypes.c_long),
        ("value_s", ctypes.c_long),
        ("value_ns", ctypes.c_long),
    )


def _call(name: str, *arguments: object) -> int:
    return _checked(name, getattr(_libc, name)(*arguments))


def _system_call(name: str, *arguments: int) -> int:
    return _checked(name, _libc.syscall(*map(ctypes.c_long, (_SYSTEM_CALLS[name], *arguments))))


def _checked(name: str, result: int) -> int:
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, f"{name}: {os.strerror(number)}")
    return result


def send_to(fd: int, data: bytes, address: bytes) -> None:
    """sendto(2), with a struct sockaddr as it is."""
    _call("sendto", fd, data, ctypes.c_size_t(len(data)), 0, address, len(address))


def lacks() -> str:
    """What hadelect needs and this machine does not have, with the remedy; "" = nothing."""
    try:
        os.close(memory_file("hadelect-trial"))
        pidfd = pidfd_open(os.getpid())
        try:
            kill(pidfd, 0)
        finally:
            os.close(pidfd)
    except AttributeError:
        return "the C library has no memfd_create; hadelect needs glibc 2.27 or later"
    except OSError as error:
        if error.errno not in SHORTAGE_ERRNOS:
            return (
                f"Linux {os.uname().release} refuses {error.strerror};"
                " hadelect needs Linux 5.3 or later, and no seccomp filter against this call"
            )
    return ""


# --- Files in memory. conda's Python has neither these calls nor those for pidfds ---


def memory_file(name: str, size: int | None = None) -> int:
    """With a size, it keeps that: so a mapping of it is safe, and it cannot fill the memory."""
    fd = _call("memfd_create", name.encode(), _MFD_CLOEXEC_SEALING)
    if size is not None:
        os.ftruncate(fd, size)
        fcntl.fcntl(fd, _F_ADD_SEALS, _SEAL_SHRINK | _SEAL_GROW)
    return fd


def cannot_shrink(fd: int) -> bool:
    return bool(fcntl.fcntl(fd, _F_GET_SEALS) & _SEAL_SHRINK)


# --- Clock ---


def boottime_ms() -> int:
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME) // 1_000_000


def alarm_fd() -> int:
    """A descriptor that becomes readable at the instant given to set_alarm()."""
    return _call("timerfd_create", time.CLOCK_BOOTTIME, _TFD_FLAGS)


def set_alarm(fd: int, at_ms: int) -> None:
    """If the instant has passed, the alarm fires at once."""
    at_ms = max(at_ms, 1)  # 0 would switch the alarm off.
    spec = _TimerSpec(0, 0, at_ms // 1000, at_ms % 1000 * 1_000_000)
    _call("timerfd_settime", fd, _TFD_TIMER_ABSTIME, ctypes.byref(spec), None)


# --- Properties of this process ---


def unshare(flags: int) -> None:
    _call("unshare", flags)


def isolate_mounts() -> None:
    """Enter a new mount namespace with a /proc of its own. It still gets new mounts of the host."""
    unshare(CLONE_NEWNS)
    _call("mount", b"none", b"/", None, ctypes.c_ulong(_MS_REC_SLAVE), None)
    flags = ctypes.c_ulong(_MS_NOSUID_NODEV_NOEXEC)
    _call("mount", b"proc", b"/proc", b"proc", flags, None)


def enter_user_namespace() -> None:
    """For a process that is not root. Its uid and gid stay the same in the new namespace."""
    uid, gid = os.geteuid(), os.getegid()
    unshare(CLONE_NEWUSER)
    write("/proc/self/setgroups", "deny")
    write("/proc/self/uid_map", f"{uid} {uid} 1")
    write("/proc/self/gid_map", f"{gid} {gid} 1")


def die_with_parent() -> None:
    """Let the kernel kill us when the parent ends. A change of user or a fork resets this."""
    _call("prctl", _PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)


def name_process(name: str) -> None:
    """Set the name in ps and /proc/PID/comm, at most 15 characters."""
    _call("prctl", _PR_SET_NAME, name.encode(), 0, 0, 0)


def set_timer_slack(most_ms: int) -> None:
    """Let the kernel delay timers of this thread, and of threads that it starts later, so that it
    can serve several at once. 0 restores the default. Other events are not delayed.
    """
    _call("prctl", _PR_SET_TIMERSLACK, most_ms * 1_000_000, 0, 0, 0)


def raise_priority() -> None:
    """Run before ordinary processes (SCHED_RR), if we may. Forked processes do not inherit it. If
    the administrator gave us a policy or a nice value we keep it, because our children would lose
    it.
    """
    if os.sched_getscheduler(0) != os.SCHED_OTHER or os.getpriority(os.PRIO_PROCESS, 0):
        return
    try:
        os.sched_setscheduler(0, os.SCHED_RR | os.SCHED_RESET_ON_FORK, os.sched_param(1))
    except OSError:
        return  # Not root, or in a container. Then a busy machine may delay a kill.


def adopt_orphans() -> None:
    """Become a subreaper: descendants whose parent has ended become our children."""
    _call("prctl", _PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


def write(path: str, text: str) -> None:
    fd = os.open(path, os.O_WRONLY | os.O_CLOEXEC)
    try:
        os.write(fd, text.encode())
    finally:
        os.close(fd)


# --- Other processes ---


def boot_id() -> str:
    with open("/proc/sys/kernel/random/boot_id", encoding="ascii") as file:
        return file.read().strip()


def _stat(pid: int) -> list[str]:
    """/proc/PID/stat from its third field (the state) on. Empty if there is no such process, or if
    we may not see it (hidepid).
    """
    try:
        with open(f"/proc/{pid}/stat", encoding="utf-8", errors="replace") as file:
            return file.read().rpartition(")")[2].split()
    except (FileNotFoundError, ProcessLookupError, PermissionError):
        return []


def _is_alive(fields: list[str]) -> bool:
    """A zombie has ended, unless only the first of several threads has."""
    return bool(fields) and (fields[0] not in "ZX" or int(fields[17]) > 1)


def start_time(pid: int) -> int:
    """When the process started, in clock ticks since boot; 0 if it has ended, even as a zombie."""
    fields = _stat(pid)
    return int(fields[19]) if _is_alive(fields) else 0


def children_of(root: int) -> dict[int, list[int]]:
    """Each parent's living children, as far as /proc shows them. Those of `root` are complete.

    With hidepid, /proc does not show us a process that runs a setuid program or is just in an exec,
    unless we are root. The kernel's list of the parent's children has it.
    """
    children: dict[int, list[int]] = {root: []}
    for name in os.listdir("/proc"):
        if name.isdecimal() and _is_alive(fields := _stat(int(name))):
            children.setdefault(int(fields[1]), []).append(int(name))
    seen = set(children[root])
    children[root] += [
        pid for pid in _listed_children(root) if pid not in seen and _is_running(pid)
    ]
    return children


def _listed_children(pid: int) -> list[int]:
    """With zombies. Empty if the process has ended or the kernel has no such list (since 4.2)."""
    try:
        with open(f"/proc/{pid}/task/{pid}/children", "rb") as file:
            return [int(child) for child in file.read().split()]
    except (FileNotFoundError, ProcessLookupError, PermissionError):
        return []


def pidfd_open(pid: int) -> int:
    return _system_call("pidfd_open", pid, 0)


def pidfd_of(pid: int) -> int | None:
    """None if no process has this pid. If a thread has the number, the kernel answers EINVAL, or
    ENOENT (seen with Linux 6.18).
    """
    try:
        return pidfd_open(pid)
    except OSError as error:
        if error.errno in (errno.ESRCH, errno.EINVAL, errno.ENOENT):
            return None
        raise


def _is_running(pid: int) -> bool:
    pidfd = pidfd_of(pid)
    if pidfd is None:
        return False
    try:
        return not has_ended(pidfd)
    finally:
        os.close(pidfd)


def descendants(root: int) -> list[int]:
    """All living processes below `root`, ancestors first."""
    children = children_of(root)
    found: list[int] = []
    waiting = list(children.get(root, ()))
    while waiting:
        pid = waiting.pop(0)
        found.append(pid)
        waiting += children.get(pid, ())
    return found


def has_ended(pidfd: int) -> bool:
    """Whether the process has ended with all its threads. PID 1 of a PID namespace ends only after
    all other processes in it.
    """
    poll = select.poll()
    poll.register(pidfd, select.POLLIN)
    return bool(poll.poll(0))


def kill(pidfd: int, number: int = signal.SIGKILL) -> None:
    """Send a signal. Does nothing if the process has ended."""
    try:
        _system_call("pidfd_send_signal", pidfd, number, 0, 0)
    except ProcessLookupError:
        return


def describe_exit(status: int) -> str:
    """A wait status as a text for people."""
    code = os.waitstatus_to_exitcode(status)
    if code >= 0:
        return f"exit code {code}"
    dumped = " (core dumped)" if os.WCOREDUMP(status) else ""
    return f"signal {-code} ({signal.strsignal(-code) or 'unknown'}){dumped}"


# --- The event loop: descriptors, timers and signals ---
#
# 1. Timers are instants on CLOCK_BOOTTIME, kept by a timerfd: they fire after a suspend, too.
# 2. The handler of a descriptor that is no longer watched is never called, even if an event waits.

READABLE = select.EPOLLIN
GONE = select.EPOLLHUP | select.EPOLLRDHUP | select.EPOLLERR


class Timer:
    __slots__ = ("act", "due", "serial")

    def __init__(self, due: int, serial: int, act: Callable[[], None]) -> None:
        self.due = due
        self.serial = serial
        self.act: Callable[[], None] | None = act

    def __lt__(self, other: Timer) -> bool:
        return (self.due, self.serial) < (other.due, other.serial)

    def cancel(self) -> None:
        self.act = None


class EventLoop:
    def __init__(self) -> None:
        self._epoll = select.epoll()
        self._handlers: dict[int, Callable[[int], None]] = {}
        self._timers: list[Timer] = []
        self._serial = 0
        self._alarm = alarm_fd()
        self._alarm_at = 0
        self._signals: dict[int, Callable[[], None]] = {}
        self._signal_pipe, wakes = os.pipe2(os.O_CLOEXEC | os.O_NONBLOCK)
        self._wakes = wakes
        signal.set_wakeup_fd(wakes, warn_on_full_buffer=False)
        self.watch(self._alarm, self._on_alarm)
        self.watch(self._signal_pipe, self._on_signals)

    def watch(self, fd: int, act: Callable[[int], None]) -> None:
        """Call `act` with the event mask whenever `fd` is readable or its other end is closed."""
        self._handlers[fd] = act
        self._epoll.register(fd, READABLE | select.EPOLLRDHUP)

    def unwatch(self, fd: int) -> None:
        """Must be called before the descriptor is closed."""
        if self._handlers.pop(fd, None):
            self._epoll.unregister(fd)

    def at(self, due_ms: int, act: Callable[[], None]) -> Timer:
        self._serial += 1
        timer = Timer(due_ms, self._serial, act)
        heapq.heappush(self._timers, timer)
        self._arm()
        return timer

    def after(self, length_ms: int, act: Callable[[], None]) -> Timer:
        return self.at(boottime_ms() + length_ms, act)

    def on_signal(self, number: int, act: Callable[[], None]) -> None:
        self._signals[number] = act
        signal.signal(number, _do_nothing)

    def run_once(self) -> None:
        """Wait for events and handle them."""
        events = [(fd, mask, self._handlers.get(fd)) for fd, mask in self._epoll.poll()]
        for fd, mask, act in events:
            # Its number may be in use for another one by now.
            if act and self._handlers.get(fd) is act:
                act(mask)

    def _arm(self) -> None:
        while self._timers and self._timers[0].act is None:
            heapq.heappop(self._timers)
        # If the alarm fires early, nothing is due, and it is set again.
        if self._timers and not 0 < self._alarm_at <= self._timers[0].due:
            self._alarm_at = self._timers[0].due
            set_alarm(self._alarm, self._alarm_at)

    def _on_alarm(self, _: int) -> None:
        try:
            os.read(self._alarm, 8)
        except BlockingIOError:
            return  # It was set again in this very turn.
        self._alarm_at = 0
        now = boottime_ms()
        while self._timers and self._timers[0].due <= now:
            timer = heapq.heappop(self._timers)
            if timer.act:
                timer.act()
        self._arm()

    def _on_signals(self, _: int) -> None:
        for number in set(os.read(self._signal_pipe, 4096)):
            if act := self._signals.get(number):
                act()


def _do_nothing(_number: int, _frame: object) -> None:
    """The loop is woken by the wake-up descriptor, and calls the handler between two events."""


# --- Tells systemd our state (sd_notify(3)): a datagram of NAME=value lines ---
#
# READY and WATCHDOG come from the event loop of the daemon itself: then a daemon that hangs is
# noticed. While there is no daemon, WATCHDOG comes from the supervisor, which starts the next one.


PATIENCE_US = 30_000_000  # Longer than the longest pause between two runs of the daemon (10 s).


class Notifier:
    """Does nothing without NOTIFY_SOCKET."""

    def __init__(self, environ: Mapping[str, str]) -> None:
        address = environ.get("NOTIFY_SOCKET", "")
        self._address = "\0" + address[1:] if address.startswith("@") else address
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) if address else None
        if self._socket:
            self._socket.setblocking(False)
        micros = environ.get("WATCHDOG_USEC", "")
        asked = micros.isdigit() and int(micros) > 0 and self._socket is not None
        self.watchdog_seconds: float | None = int(micros) / 2_000_000 if asked else None

    def ready(self, status: str) -> None:
        self._say(f"READY=1\nSTATUS={status}")

    def reloading(self) -> None:
        """`ready` must follow: with Type=notify-reload systemd waits for both."""
        now = time.clock_gettime_ns(time.CLOCK_MONOTONIC) // 1000
        self._say(f"RELOADING=1\nMONOTONIC_USEC={now}")

    def status(self, text: str) -> None:
        self._say(f"STATUS={text}")

    def watchdog(self) -> None:
        """Must be called every `watchdog_seconds`, which is half of what systemd allows."""
        self._say("WATCHDOG=1")

    def still_busy(self) -> None:
        """Start or stop take longer than TimeoutStartSec= or TimeoutStopSec= allow. Without another
        such message within PATIENCE_US systemd ends us.
        """
        self._say(f"EXTEND_TIMEOUT_USEC={PATIENCE_US}")

    def stopping(self) -> None:
        self._say("STOPPING=1")

    def close(self) -> None:
        if self._socket:
            self._socket.close()

    def _say(self, lines: str) -> None:
        if self._socket is None:
            return
        try:
            self._socket.sendto(lines.encode(), self._address)
        except OSError:
            return  # systemd is gone or its queue is full. The next message will reach it.
