"""The init process, which is the parent of the scheduler. It kills the scheduler at a deadline,
unless the daemon extends that deadline in time.

1. One init serves one run of the scheduler. When the scheduler's process tree ends, for whatever
   reason, the init exits, too. In a PID namespace, the end of the init proves that the whole
   process tree is dead.
2. The init sends SIGKILL to all processes below it when the deadline passes, when the supervisor is
   gone, or when a graceful stop takes too long. It never gives up root's credentials, and it never
   waits for another process before it kills.
3. The scheduler may daemonise: its first process exits with 0 within <X>_START_GRACE, and leaves
   other processes, which are then the scheduler. After any other exit of the first process, the
   whole process tree is killed.
4. If one daemonised process is left, it is the scheduler's main process. It may again exit with 0
   and leave a successor. If it crashes, its children are killed. If several daemonised processes
   are left, the scheduler is running until the last one has exited.
5. The order to start may include a command to run first, called the prelude. It runs below the
   init, under the same deadline. The scheduler starts when the prelude has ended, even if the
   prelude has failed.
"""

import errno
import os
import signal
import time

from hadelect.supervisor import child_process, packets, state_lock
from hadelect.supervisor.fence import CgroupFence, enter_cgroup, kill_below, retry_gap_ms
from hadelect.supervisor.linux import (
    CHANGED,
    GONE,
    EventLoop,
    adopt_orphans,
    boottime_ms,
    describe_exit,
    die_with_parent,
    name_process,
    raise_priority,
)
from hadelect.supervisor.memory import lock_memory
from hadelect.supervisor.mounts import Mounts
from hadelect.supervisor.pids import Pids
from hadelect.supervisor.processes import children_of, descendants

TYPE_CHECKING = False
if TYPE_CHECKING:
    import socket
    from collections.abc import Callable
    from typing import NoReturn

    from hadelect.supervisor.linux import Timer
    from hadelect.supervisor.spec import Spec

_WAIT_FOR_KILL_S = 1.0  # The supervisor normally kills the init much sooner than this.
_PRELUDE_LIMIT_MS = 10_000
# An exec that takes longer than this is assumed to hang, for example on a dead file server.
_EXEC_LIMIT_MS = 10_000
_OUTDATED_MOUNTS = (
    "the scheduler does not see the latest mounts of this machine; run hadelect as root with"
    " CAP_SYS_CHROOT, or run `mount --make-rshared /` before HAD starts"
)


class Init:
    """Starts the scheduler once, and kills all its processes when the deadline passes.

    The supervisor constructs the object and forks. The new process then calls `run`.
    """

    def __init__(
        self, spec: Spec, kind: str, channel: socket.socket, pipes: tuple[int, int], lock: int
    ) -> None:
        self._spec = spec
        self._kind = kind  # The kind of the fence, such as "namespace".
        self._channel = channel  # The socket to the supervisor.
        self._pipes = pipes
        self._lock = lock  # The init has state.lock open until it exits (see state_lock.py).
        self._pids = Pids() if kind == "namespace" else None
        self._program = PreforkedProgram(spec, *pipes, self._pids.fork if self._pids else os.fork)
        self._mounts: Mounts | None = None  # Set while the init waits in a mount namespace.
        self._cgroup = ""
        self._term = 0
        # The scheduler's first process, or the daemonised process that it left. 0 before the start.
        self._main_pid = 0
        self._prelude: list[str] = []
        self._prelude_pid = 0
        self._started_at = 0
        self._daemonised = False
        self._asked: set[int] = set()  # The pids that `_pass_on_stop_signal` has signalled.
        # True while all other processes of the scheduler descend from the main one.
        self._main_is_root = True
        # True if the main process was the last one to exit, and its exit code was 0.
        self._is_clean = False
        # True if the scheduler has ended by itself or by its stop signal, and so was not killed.
        self._is_orderly = False
        self._exec_pipe = -1  # Open until the exec has succeeded or failed.
        self._stopping = False
        self._deadline: Timer | None = None
        self._loop: EventLoop

    def run(self) -> NoReturn:
        """Run the init's event loop. Call this in the forked process.

        Any exception makes the init exit, which also ends the scheduler.
        """
        try:
            name_process("hadelect-init")
            lock_memory()
            raise_priority()
            os.setsid()  # A terminal's ^C and ^Z reach only the supervisor.
            # Close the inherited lock of HAD_STATE_DIR and the daemon's socket, because the init
            # may outlive their owners.
            lock = () if self._lock == state_lock.NONE else (self._lock,)
            child_process.close_other_fds(self._channel.fileno(), *self._pipes, *lock)
            for number in child_process.SIGNALS_TO_IGNORE:
                signal.signal(number, signal.SIG_IGN)
            self._loop = EventLoop()
            self._loop.on_signal(signal.SIGCHLD, self._on_child)
            self._loop.watch(self._channel.fileno(), self._on_supervisor)
            while True:
                self._loop.run_once()
        finally:
            os._exit(1)

    # --- Commands of the supervisor ---

    def _on_supervisor(self, mask: int) -> None:
        if mask & GONE:
            self._end("the supervisor is gone")
        packet = packets.receive(self._channel)
        if packet is None:
            self._end("the supervisor is gone")
        match packet.do:
            case "prepare":
                self._prepare(packets.text(packet.body, "cgroup"))
            case "start":
                self._start(packet.body)
            case "extend":
                self._extend(packet.body)
            case "stop":
                self._stop()
            case "adjust":
                self._adjust(packet.body)

    def _prepare(self, cgroup: str) -> None:
        """Make sure that all descendants stay below the init, and fork the scheduler's process.

        `cgroup` is the path of the cgroup into which the supervisor has moved the init, or "".
        """
        self._cgroup = cgroup
        try:
            if self._pids:
                die_with_parent()
                self._mounts = Mounts()
                self._loop.watch(self._mounts.table, self._on_mounts, CHANGED)
                self._pids.move_counter()
            else:
                adopt_orphans()
            self._program.prepare()
        except OSError as error:
            body = {"do": "unable", "because": str(error), "errno": error.errno or 0}
            packets.send(self._channel, body)
            os._exit(1)
        packets.send(self._channel, {"do": "prepared"})

    def _on_mounts(self, _: int) -> None:
        assert self._mounts
        self._follow_mounts(self._mounts)

    def _follow_mounts(self, mounts: Mounts) -> bool:
        """Give the waiting process the host's present mounts. Return whether it has them."""
        if mounts.is_outdated():
            if not mounts.copy_again():
                return False
            self._program.renew()
            packets.send(self._channel, {"do": "remounted"})
        return True

    def _settle_mounts(self, mounts: Mounts) -> None:
        """Follow the host's mounts a last time, because the start may overtake their event."""
        if not self._follow_mounts(mounts):
            packets.send(self._channel, {"do": "warned", "because": _OUTDATED_MOUNTS})
        self._loop.unwatch(mounts.table)
        mounts.close()

    def _adjust(self, body: packets.Body) -> None:
        """Apply reloaded settings. A new command line or environment is ignored after the start."""
        self._spec.adjust(body)
        if "argv" in body and not self._term:
            self._program.renew()

    def _start(self, body: packets.Body) -> None:
        if self._term:
            return  # An init starts the scheduler only once.
        self._term, deadline = packets.number(body, "term"), packets.number(body, "deadline")
        self._prelude = packets.texts(body, "prelude") if "prelude" in body else []
        self._started_at = boottime_ms()
        if deadline <= self._started_at:
            self._end("the lease ran out before the scheduler was started")
        # The deadline is set before anything starts, so that every process is killed in time.
        self._set_deadline(deadline)
        packets.send(self._channel, {**body, "do": "extended"})
        if self._mounts:
            self._settle_mounts(self._mounts)
        self._wait_for_state()

    def _wait_for_state(self) -> None:
        lock = (self._spec.state_lock, self._lock)
        state_lock.LockWaiter(self._loop, lock, self._run_prelude, self._end).check()

    def _run_prelude(self) -> None:
        argv = self._prelude
        try:
            if argv:
                self._prelude_pid = child_process.start_by_fork(argv, {}, *self._pipes)
        except OSError as error:
            os.write(self._pipes[1], f"cannot run {argv[0]}: {error.strerror}\n".encode())
        if self._prelude_pid:
            self._loop.after(_PRELUDE_LIMIT_MS, self._end_prelude)
        else:
            self._launch()

    def _end_prelude(self) -> None:
        if self._prelude_pid:
            _signal(self._prelude_pid, signal.SIGKILL)

    def _launch(self) -> None:
        """Exec the scheduler, and watch whether the exec succeeds.

        The caller must have locked state.lock.
        """
        assert self._deadline
        self._main_pid, self._exec_pipe = self._program.start(self._term, self._deadline.due)
        self._loop.watch(self._exec_pipe, self._on_exec)
        self._loop.after(_EXEC_LIMIT_MS, self._on_no_exec)

    def _extend(self, body: packets.Body) -> None:
        self._set_deadline(packets.number(body, "deadline"))
        packets.send(self._channel, {**body, "do": "extended"})

    def _set_deadline(self, at_ms: int) -> None:
        if self._deadline:
            self._deadline.cancel()
        self._deadline = self._loop.at(at_ms, self._on_deadline)

    def _on_deadline(self) -> None:
        self._end("the lease was not renewed in time, so the supervisor killed the scheduler")

    def _stop(self) -> None:
        """Send the stop signal now, and SIGKILL after the stop timeout."""
        if not self._main_pid:
            self._end("stopped before it was started")
        if self._stopping:
            return
        self._stopping = True
        self._send_stop_signal()
        timeout = self._spec.stop_timeout_ms
        self._loop.after(timeout, lambda: self._end(f"SIGKILL: it did not stop in {timeout} ms"))

    def _send_stop_signal(self) -> None:
        self._ask_to_stop(self._tree_pids() if self._daemonised else [self._main_pid])

    def _ask_to_stop(self, pids: list[int]) -> None:
        for number in (self._spec.stop_signal, signal.SIGCONT):  # SIGCONT wakes a frozen process.
            for pid in pids:
                _signal(pid, number)

    def _pass_on_stop_signal(self) -> None:
        """Stop the children of a script that has died of the stop signal.

        The grandchildren do not get the signal.
        """
        orphans = set(children_of(os.getpid())[os.getpid()]) - self._asked
        self._asked |= orphans
        self._ask_to_stop(sorted(orphans))

    # --- Events of the process tree ---

    def _on_exec(self, _: int) -> None:
        data = os.read(self._exec_pipe, 16)
        self._loop.unwatch(self._exec_pipe)
        os.close(self._exec_pipe)
        self._exec_pipe = -1
        if data:
            self._end(explain_exec_error(self._spec, data), exec_failed=True)
        # Repeat the stop signal, because the process has ignored it before its exec.
        if self._stopping:
            self._send_stop_signal()
        self._report_main("started")

    def _on_no_exec(self) -> None:
        if self._exec_pipe >= 0:
            late = f"was not executed within {_EXEC_LIMIT_MS // 1000} s; does its disk answer?"
            self._end(f"{self._spec.argv[0]} {late}", exec_failed=True)

    def _report_main(self, do: str) -> None:
        body: packets.Body = {"do": do, "term": self._term, "pid": self._main_pid}
        if self._kind == "namespace":
            packets.send_about(self._channel, body, self._main_pid)
        else:
            packets.send(self._channel, body)

    def _on_child(self) -> None:
        """Reap all children that have exited. If the scheduler has ended, the init exits, too."""
        while True:
            try:
                pid, status = os.waitpid(-1, os.WNOHANG)
            except ChildProcessError:
                pid, status = 0, 0
                if self._main_pid:
                    self._is_orderly = True
                    self._end("its last process ended")
            if pid == 0:
                return
            if pid == self._prelude_pid:
                self._prelude_pid = 0
                self._launch()
            elif pid == self._main_pid:
                self._on_main_ended(status)

    def _on_main_ended(self, status: int) -> None:
        if self._exec_pipe >= 0:
            self._on_exec(0)
        words = f"its first process ended with {describe_exit(status)}"
        seconds = (boottime_ms() - self._started_at) / 1000
        others = self._tree_pids()
        in_grace = seconds * 1000 <= self._spec.start_grace_ms
        killed = f"remaining processes killed with SIGKILL: {len(others)}"
        if not others:
            self._is_clean = status == 0 and self._main_is_root
            self._is_orderly = os.WIFEXITED(status) or os.WTERMSIG(status) == self._spec.stop_signal
            self._end(f"{words} after {seconds:.1f} s")
        if self._stopping and not self._daemonised:
            if os.WIFSIGNALED(status) and os.WTERMSIG(status) == self._spec.stop_signal:
                self._pass_on_stop_signal()
            elif self._asked.isdisjoint(others):
                self._is_orderly = status == 0
                self._end(f"{words}; {killed}")
        # Do not report `daemonised`, which would tell the daemon that the scheduler runs again.
        if self._stopping:
            self._follow(next((pid for pid in others if pid in self._asked), others[0]))
            return
        crashed = status != 0 and self._main_is_root
        if crashed or not (self._daemonised or in_grace):
            self._is_orderly = status == 0
            self._end(f"{words} after {seconds:.1f} s; {killed}")
        self._daemonised = True
        self._follow(others[0])
        self._report_main("daemonised")

    def _follow(self, pid: int) -> None:
        self._main_pid = pid
        self._main_is_root = len(children_of(os.getpid())[os.getpid()]) == 1

    def _tree_pids(self) -> list[int]:
        """Return all living processes below the init. The init's own children come first."""
        if self._kind != "namespace":
            return descendants(os.getpid())
        children = children_of(1)
        ours = sorted(children[1])
        return ours + sorted(pid for p, pids in children.items() if p > 1 for pid in pids)

    # --- The end of the process tree ---

    def _end(
        self, because: str, *, exec_failed: bool = False, lacks_state: bool = False
    ) -> NoReturn:
        """Kill all processes below the init, send the reason `because` to the supervisor, and exit.

        `exec_failed` means that the scheduler's program could not be executed. `lacks_state` means
        that the scheduler was not started because files of its state are gone.
        """
        faults = {"exec_failed": exec_failed, "lacks_state": lacks_state}
        body: packets.Body = {
            "do": "ended",
            "because": because,
            "is_clean": self._is_clean,
            "is_orderly": self._is_orderly,
            **faults,
        }
        if self._kind == "namespace":
            # This hits all processes at once, so none can escape by a fork.
            _signal(-1, signal.SIGKILL)
            body["killed_at"] = boottime_ms()
            # Report before waiting, because the init answers no `extend` while the processes die.
            # After the report, the supervisor answers the daemon in the init's place.
            packets.send(self._channel, body)
            _wait_for_all()
            os._exit(0)
        if self._kind == "cgroup":
            # Report first, because the kill may hit the init, too.
            packets.send(self._channel, body)
            _kill_cgroup(self._cgroup)
        _kill_descendants()
        body["killed_at"] = boottime_ms()
        if packets.send(self._channel, body):
            # Wait for the supervisor's SIGKILL. While the init lives, the supervisor can tell that
            # the orphans which it adopts do not belong to the scheduler.
            time.sleep(_WAIT_FOR_KILL_S)
        os._exit(0)


def _wait_for_all() -> None:
    try:
        while True:
            os.waitpid(-1, 0)
    except ChildProcessError:
        return


def _leave_cgroup(path: str) -> None:
    try:
        enter_cgroup(os.path.dirname(path), os.getpid())
    except OSError:
        return  # The init stays in the cgroup, and is killed with it.


def _kill_cgroup(path: str) -> None:
    """Kill all processes in the cgroup, and wait until the cgroup is empty.

    The init first tries to leave the cgroup. If that works, the init outlives the other processes,
    so its exit proves that they are dead.
    """
    fence, since = CgroupFence(path), boottime_ms()
    _leave_cgroup(path)
    try:
        fence.kill()
        while not fence.is_gone():
            time.sleep(retry_gap_ms(since) / 1000)
    except OSError:
        return  # _kill_descendants() kills them one by one.


def _kill_descendants() -> None:
    """Kill and reap all descendants of this process.

    SIGKILL is repeated until none is left, because a process may fork in the meantime.
    """
    since = boottime_ms()
    while True:
        kill_below()
        try:
            while os.waitpid(-1, os.WNOHANG)[0]:
                since = boottime_ms()  # Some processes have ended, so check again soon.
        except ChildProcessError:
            return
        time.sleep(retry_gap_ms(since) / 1000)


def _signal(pid: int, number: int) -> None:
    try:
        os.kill(pid, number)
    except ProcessLookupError:
        return


# --- Fork and exec of the scheduler ---
#
# 1. The scheduler gets a session of its own, its user, /dev/null as stdin, two pipes for its
#    output, and the default handling of signals. Only SIGPIPE stays ignored, as under systemd. It
#    gets none of our descriptors. A pipe that closes at the exec tells the init whether the exec
#    has succeeded.
# 2. The scheduler's process is forked in advance. A start then needs only one message through a
#    pipe, and the exec. Until then, the process runs as root, ignores signals, and dies with the
#    init. If somebody kills the waiting process, the start forks another one.
# 3. The process does not exec if the deadline in the message has passed.
# 4. The process may come from `fork_with_pid`, and must obey the rules of that function.

REMEDIES = {
    errno.ENOENT: "set {name} to the full path of an existing program",
    errno.EACCES: "make it executable for its user, or correct {name} and {name}_USER",
    errno.ENOEXEC: "this machine cannot execute it; a script needs a #! line",
    errno.EPERM: "{name}_USER needs hadelect to run as root",
}


class PreforkedProgram:
    """A process that is forked in advance to make a failover faster, and later execs the scheduler.

    Call `prepare` to fork the process, and `start` once to let it exec.
    """

    __slots__ = (
        *("_err", "_error_pipe", "_fork_process", "_ignored_signals"),
        *("_out", "_pid", "_spec", "_start_pipe"),
    )

    def __init__(self, spec: Spec, out: int, err: int, fork: Callable[[], int] = os.fork) -> None:
        self._spec = spec
        self._fork_process = fork
        # The write ends of the output pipes. `start` closes them.
        self._out = out
        self._err = err
        self._ignored_signals: list[int] = []
        self._pid = 0
        self._start_pipe = self._error_pipe = -1

    def prepare(self) -> None:
        ignored = child_process.ignored_signals()
        self._ignored_signals = [number for number in ignored if number != signal.SIGPIPE]
        self._fork()

    def renew(self) -> None:
        """Replace the waiting process, after a change of its program, user or mounts."""
        self._discard_process()
        if self._spec.user and os.geteuid() == 0:
            for fd in (self._out, self._err):  # The user must own the pipes to open /dev/stdout.
                os.fchown(fd, self._spec.user.uid, self._spec.user.gid)
        self._fork()

    def start(self, term: int, deadline: int) -> tuple[int, int]:
        """Let the waiting process exec the scheduler. Return its pid and the read end of a pipe.

        If the exec succeeds, the pipe closes without data. Otherwise the pipe contains the errno.
        """
        message = f"{term} {deadline}".encode()
        try:
            os.write(self._start_pipe, message)
        except BrokenPipeError:  # The waiting process was killed.
            self._discard_process()
            self._fork()
            os.write(self._start_pipe, message)
        for fd in (self._start_pipe, self._out, self._err):
            os.close(fd)
        return self._pid, self._error_pipe

    def _discard_process(self) -> None:
        """Close the pipes to the waiting process, which makes that process exit."""
        os.close(self._start_pipe)
        os.close(self._error_pipe)

    def _fork(self) -> None:
        self._error_pipe, error_end = os.pipe2(os.O_CLOEXEC)
        start_end, self._start_pipe = os.pipe2(os.O_CLOEXEC)
        self._pid = self._fork_process()
        if self._pid == 0:
            self._run_child(start_end, error_end)
        os.close(start_end)
        os.close(error_end)

    def _run_child(self, start_end: int, error_end: int) -> NoReturn:
        spec = self._spec
        try:
            name_process("hadelect-warm")
            child_process.detach(self._out, self._err, start_end, error_end)
            # Build the environment once in advance. The first time is slow, because it makes the
            # kernel copy the pages that are shared with the init.
            spec.environment_of(0)
            term, deadline = wait_for_start(start_end)
            environment = spec.environment_of(term)
            child_process.reset_signals(self._ignored_signals)
            if spec.user:
                child_process.change_user(spec.user)
            if boottime_ms() < deadline:
                os.execvpe(spec.argv[0], spec.argv, environment)  # noqa: S606
        except OSError as error:
            child_process.report_exec_error(error_end, error)
        finally:
            os._exit(child_process.NOT_RUN)


def wait_for_start(start_end: int) -> tuple[int, int]:
    """Block until the init orders the start of the scheduler, and return the term and the deadline.

    If the init closes the pipe instead, this process exits.
    """
    message = os.read(start_end, 64).split()
    if len(message) != 2:
        os._exit(0)
    return int(message[0]), int(message[1])


def explain_exec_error(spec: Spec, data: bytes) -> str:
    """Return the reason and the remedy for a failed exec. `data` is the errno as decimal text."""
    number = int(data or b"0")
    remedy = REMEDIES.get(number, "correct {name}").format(name=spec.controllee)
    return f"cannot run {spec.argv[0]}: {os.strerror(number)}; {remedy}"
