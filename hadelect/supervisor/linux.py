"""Wrappers for the Linux features that hadelect needs: system calls that a build of Python may
lack, an event loop, and sd_notify.

Errors are raised as OSError. All instants are whole milliseconds of
CLOCK_BOOTTIME. That clock goes on while the machine is suspended, so a deadline also passes during
a suspend.
"""

import ctypes
import encodings.ascii  # noqa: F401 - Otherwise a kill could be the first to load it from disk.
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

_MS_NOSUID_NODEV_NOEXEC = 2 | 4 | 8
_MS_REC_SLAVE = 0x4000 | 0x80000
# These errors mean that the machine is short of processes, memory or descriptors. A later attempt
# may succeed.
SHORTAGE_ERRNOS = (errno.EAGAIN, errno.ENOMEM, errno.EMFILE, errno.ENFILE)
_PR_SET_PDEATHSIG = 1
_PR_SET_NAME = 15
_PR_SET_TIMERSLACK = 29
_PR_SET_CHILD_SUBREAPER = 36
_MFD_CLOEXEC_SEALING = 1 | 2
# MCL_CURRENT | MCL_FUTURE | MCL_ONFAULT
_MCL_ALL_WHEN_USED = 0xE000 if os.uname().machine.startswith(("ppc", "sparc")) else 7
_F_ADD_SEALS, _F_GET_SEALS = 1033, 1034
_SEAL_SHRINK, _SEAL_GROW = 2, 4
# These numbers are the same on all architectures except Alpha and MIPS. glibc has wrappers for
# these calls only from version 2.36 on.
_SYSTEM_CALLS = {"pidfd_send_signal": 424, "pidfd_open": 434, "clone3": 435, "close_range": 436}

_libc = ctypes.CDLL(None, use_errno=True)


class _CloneArguments(ctypes.Structure):
    """The C `struct clone_args` of Linux 5.5."""

    _fields_ = tuple(
        (name, ctypes.c_uint64)
        for name in (
            *("flags", "pidfd", "child_tid", "parent_tid", "exit_signal"),
            *("stack", "stack_size", "tls", "set_tid", "set_tid_size"),
        )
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
    """Call sendto(2) with `address` as the raw bytes of a `struct sockaddr`."""
    _call("sendto", fd, data, ctypes.c_size_t(len(data)), 0, address, len(address))


def close_from(low: int) -> None:
    """Close the descriptor `low` and all higher ones. This needs Linux 5.9."""
    _system_call("close_range", low, -1, 0)


# --- Files in memory ---
#
# These calls, and those for pidfds, go through the C library, because conda's Python lacks them.


def memory_file(name: str, size: int | None = None) -> int:
    """Create an anonymous file in memory (a memfd), and return its descriptor.

    If `size` is given, the file is sealed at that size. It is then safe to map, and a writer cannot
    fill the machine's memory.
    """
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


# --- Properties of this process ---


def isolate_mounts() -> None:
    """Enter a new mount namespace with a /proc of its own.

    File systems that the host mounts later below a shared mount still appear in this namespace.
    """
    os.unshare(os.CLONE_NEWNS)
    _call("mount", b"none", b"/", None, ctypes.c_ulong(_MS_REC_SLAVE), None)
    flags = ctypes.c_ulong(_MS_NOSUID_NODEV_NOEXEC)
    _call("mount", b"proc", b"/proc", b"proc", flags, None)


def enter_user_namespace() -> None:
    """Enter a new user namespace, in which this process has the same uid and gid as before.

    This allows a process that is not root to create a PID namespace.
    """
    uid, gid = os.geteuid(), os.getegid()
    os.unshare(os.CLONE_NEWUSER)
    write("/proc/self/setgroups", "deny")
    write("/proc/self/uid_map", f"{uid} {uid} 1")
    write("/proc/self/gid_map", f"{gid} {gid} 1")


def die_with_parent() -> None:
    """Ask the kernel to kill this process when its parent ends.

    A change of the user clears this setting, and a forked child does not inherit it.
    """
    _call("prctl", _PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)


def name_process(name: str) -> None:
    """Set the name that ps shows for this process. The name has at most 15 characters."""
    _call("prctl", _PR_SET_NAME, name.encode(), 0, 0, 0)


def set_timer_slack(most_ms: int) -> None:
    """Let the kernel delay this thread's timers, so that it can serve several timers at once.

    Threads that this thread starts later inherit the setting. The value 0 restores the default.
    Events other than timers are not delayed.
    """
    _call("prctl", _PR_SET_TIMERSLACK, most_ms * 1_000_000, 0, 0, 0)


def raise_priority() -> None:
    """Give this thread the real-time policy SCHED_RR, or else the lowest nice value.

    Forked processes inherit neither. Do nothing if the administrator has set another policy or a
    nice value, because our children would then not inherit that setting.
    """
    if os.sched_getscheduler(0) != os.SCHED_OTHER or os.getpriority(os.PRIO_PROCESS, 0):
        return
    try:
        os.sched_setscheduler(0, os.SCHED_RR | os.SCHED_RESET_ON_FORK, os.sched_param(1))
    except OSError:  # RHEL 8 refuses even root, if the unit is in a cgroup of the cpu controller.
        _lower_nice_value()


def _lower_nice_value() -> None:
    try:
        os.sched_setscheduler(0, os.SCHED_OTHER | os.SCHED_RESET_ON_FORK, os.sched_param(0))
        os.setpriority(os.PRIO_PROCESS, 0, -20)
    except OSError:
        return  # We are not root, or are in a container. A busy machine may then delay a kill.


def lock_pages(address: int, length: int) -> None:
    _call("mlock", ctypes.c_void_p(address), ctypes.c_size_t(length))


def lock_pages_when_used() -> None:
    _call("mlockall", _MCL_ALL_WHEN_USED)


def adopt_orphans() -> None:
    """Make this process a subreaper, so that it adopts every descendant whose parent has exited."""
    _call("prctl", _PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


def write(path: str, text: str) -> None:
    fd = os.open(path, os.O_WRONLY | os.O_CLOEXEC)
    try:
        os.write(fd, text.encode())
    finally:
        os.close(fd)


# --- Other processes ---


def fork_with_pid(pid: int) -> int:
    """Fork a child that has this pid both in our PID namespace and in the namespace above it.

    This needs Linux 5.5, and CAP_SYS_ADMIN over both namespaces. Raises FileExistsError if the pid
    is in use.

    Unlike os.fork, this runs no fork handlers of Python or of the C library, so no lock is reset,
    and the library remembers the parent's thread id. The caller must have only one thread. The
    child must start no thread, and must end in an exec or in os._exit.
    """
    pids = (ctypes.c_int * 2)(pid, pid)
    arguments = _CloneArguments(
        exit_signal=signal.SIGCHLD, set_tid=ctypes.addressof(pids), set_tid_size=len(pids)
    )
    return _system_call("clone3", ctypes.addressof(arguments), ctypes.sizeof(arguments))


def boot_id() -> str:
    with open("/proc/sys/kernel/random/boot_id", encoding="ascii") as file:
        return file.read().strip()


def pidfd_open(pid: int) -> int:
    return _system_call("pidfd_open", pid, 0)


def pidfd_send_signal(pidfd: int, number: int) -> None:
    _system_call("pidfd_send_signal", pidfd, number, 0, 0)


def describe_exit(status: int) -> str:
    """Describe a wait status, for example as "exit code 1" or "signal 9 (Killed)"."""
    code = os.waitstatus_to_exitcode(status)
    if code >= 0:
        return f"exit code {code}"
    dumped = " (core dumped)" if os.WCOREDUMP(status) else ""
    return f"signal {-code} ({signal.strsignal(-code) or 'unknown'}){dumped}"


# --- The event loop: descriptors, timers and signals ---
#
# 1. Timers use a timerfd on CLOCK_BOOTTIME, so a timer that expires during a suspend fires right
#    after it.
# 2. After `unwatch`, the handler of a descriptor is never called, even if an event was waiting.

READABLE = select.EPOLLIN
CHANGED = select.EPOLLPRI  # For a mount table, which is always readable.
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
        self._unpolled: set[int] = set()  # The descriptors that `watch_children` was given.
        self._timers: list[Timer] = []
        self._serial = 0
        self._alarm = os.timerfd_create(time.CLOCK_BOOTTIME, flags=os.TFD_NONBLOCK)
        self._alarm_at = 0
        self._signals: dict[int, Callable[[], None]] = {}
        self._signal_pipe, wakes = os.pipe2(os.O_CLOEXEC | os.O_NONBLOCK)
        self._wakes = wakes
        signal.set_wakeup_fd(wakes, warn_on_full_buffer=False)
        self.watch(self._alarm, self._on_alarm)
        self.watch(self._signal_pipe, self._on_signals)

    def watch(self, fd: int, act: Callable[[int], None], events: int = READABLE) -> None:
        """Call `act` with the event mask whenever `fd` has `events` or its other end is closed."""
        self._handlers[fd] = act
        self._epoll.register(fd, events | select.EPOLLRDHUP)

    def watch_children(self, fd: int, act: Callable[[int], None]) -> None:
        """Call `act` whenever a child may have ended, for an `fd` that cannot be polled."""
        self._handlers[fd] = act
        self._unpolled.add(fd)
        signal.signal(signal.SIGCHLD, _do_nothing)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, (signal.SIGCHLD,))  # A mask is inherited.
        signal.raise_signal(signal.SIGCHLD)  # The child may have ended already.

    def unwatch(self, fd: int) -> None:
        """Stop watching the descriptor. Call this before the descriptor is closed."""
        if self._handlers.pop(fd, None) and fd not in self._unpolled:
            self._epoll.unregister(fd)
        self._unpolled.discard(fd)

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
        """Wait for events on descriptors, timers or signals, and call their handlers."""
        events = [(fd, mask, self._handlers.get(fd)) for fd, mask in self._epoll.poll()]
        for fd, mask, act in events:
            # An earlier handler may have closed this descriptor, and its number may have been
            # reused.
            if act and self._handlers.get(fd) is act:
                act(mask)

    def _arm(self) -> None:
        while self._timers and self._timers[0].act is None:
            heapq.heappop(self._timers)
        # An alarm that is set for an earlier instant is left alone. `_on_alarm` then sets it again.
        if self._timers and not 0 < self._alarm_at <= self._timers[0].due:
            self._alarm_at = self._timers[0].due
            at_ns = max(self._alarm_at, 1) * 1_000_000  # 0 would switch the alarm off.
            os.timerfd_settime_ns(self._alarm, flags=os.TFD_TIMER_ABSTIME, initial=at_ns)

    def _on_alarm(self, _: int) -> None:
        try:
            os.read(self._alarm, 8)
        except BlockingIOError:
            return  # Another handler has set the alarm again in this turn of the loop.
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
        # Any signal will do, because a full pipe may have dropped SIGCHLD.
        for fd in sorted(self._unpolled):
            if fd in self._unpolled:
                self._handlers[fd](READABLE)


def _do_nothing(_number: int, _frame: object) -> None:
    """Python writes a signal to the wake-up descriptor only if the signal has a handler.

    The event loop reads that descriptor, and calls the real handler between two events.
    """


# --- Telling systemd our state (sd_notify(3)), in datagrams of NAME=value lines ---
#
# The daemon sends READY and WATCHDOG from its own event loop, so that systemd notices a daemon that
# hangs. While there is no daemon, the supervisor sends WATCHDOG, because it will start the next
# daemon.


# Longer than the longest pause between two runs of the daemon (_BACKOFF_MAX_MS in supervisor.py).
PATIENCE_US = 30_000_000


class Notifier:
    """Tells systemd the state of this service. It does nothing if NOTIFY_SOCKET is not set."""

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
        """Tell systemd that a reload has begun.

        The caller must call `ready` afterwards, because systemd waits for both messages with
        Type=notify-reload.
        """
        now = time.clock_gettime_ns(time.CLOCK_MONOTONIC) // 1000
        self._say(f"RELOADING=1\nMONOTONIC_USEC={now}")

    def status(self, text: str) -> None:
        self._say(f"STATUS={text}")

    def watchdog(self) -> None:
        """Call this every `watchdog_seconds`, which is half of the time that systemd allows."""
        self._say("WATCHDOG=1")

    def still_busy(self) -> None:
        """Ask systemd for more time than TimeoutStartSec= or TimeoutStopSec= allow.

        systemd kills the service unless this call is repeated within PATIENCE_US.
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
            return  # systemd is gone, or its queue is full. The next message may get through.
