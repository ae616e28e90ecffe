"""Forks an init process, and gives the supervisor a handle on it and on all processes below it.

1. A process tree is dead only when its fence (fence.py) has verified this. A report of the init is
   not enough.
2. The supervisor has the init's mount namespace open. Otherwise the kernel would tear the namespace
   down while the init exits. That takes milliseconds, in which the init is not dead yet and no
   other head node may take over.
"""

import os
import select
import socket
from contextlib import suppress

from hadelect.supervisor import fence, packets, previous_run, state_lock
from hadelect.supervisor.external import ExternalFence, ExternalInit
from hadelect.supervisor.init import Init
from hadelect.supervisor.linux import (
    SHORTAGE_ERRNOS,
    describe_exit,
    enter_user_namespace,
)
from hadelect.supervisor.pidfds import open_pidfd

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import NoReturn

    from hadelect.supervisor.child_process import ChildReaper, Reaper
    from hadelect.supervisor.fence import Fence, KillLoop
    from hadelect.supervisor.pidfds import Pidfd
    from hadelect.supervisor.spec import Spec

    FenceFactory = Callable[[str, Pidfd, str], Fence]


class Tree:
    """The supervisor's handle on one init process and the scheduler's processes below it."""

    __slots__ = (
        *("cgroup", "channel", "deadline", "end_reason", "faults", "fence", "is_orphan"),
        *("kill_loop", "kind", "mounts", "outputs", "pid", "pidfd", "state_lock"),
        *("is_clean", "killed_at", "needs_kill", "stop_reason", "term", "why_weak"),
    )

    def __init__(self, kind: str, pid: int, channel: socket.socket, outputs: list[int]) -> None:
        self.kind = kind  # One of fence.KINDS, or EXTERNAL.
        self.why_weak = ""  # Why the fence is not a PID namespace, or "" if it is or is EXTERNAL.
        self.pid = pid  # The init's pid in the supervisor's namespace.
        self.pidfd = open_pidfd(pid)
        self.channel = channel
        self.outputs = outputs  # The read ends of the scheduler's stdout and stderr.
        self.cgroup = ""
        # The supervisor and the init share this open file, so the lock survives the death of
        # either.
        self.state_lock = state_lock.NONE
        self.mounts = -1  # A descriptor of the init's own mount namespace, or -1 if it has none.
        self.fence: Fence = fence.NamespaceFence(self.pidfd)
        self.term = 0  # 0 until the init is told to start the scheduler.
        self.deadline = 0
        self.stop_reason = ""  # Why the daemon has ended the leadership, or "" until then.
        self.is_orphan = False  # True once the daemon has died.
        self.kill_loop: KillLoop | None = None  # Set once the killing has begun.
        # Why the process tree has ended, in the words of the init or of ControlleeManager.
        self.end_reason = ""
        self.faults = packets.NO_FAULTS  # The flags that say why the start has failed.
        self.is_clean = False  # True if the scheduler's main process has exited last, with code 0.
        # Set at the scheduler's start. Cleared when the init reports that the scheduler has ended
        # without a kill.
        self.needs_kill = False
        # The earliest instant by which SIGKILL is known to have been sent, or 0. For a scheduler of
        # another manager, it is when the death was verified, because <X>_KILL may fail.
        self.killed_at = 0

    def on_killed(self, at: int) -> None:
        self.killed_at = min(self.killed_at or at, at)

    def facts(self) -> packets.Body:
        """Return what the daemon needs, besides the pidfd, to kill this process tree by itself."""
        return {"fence": self.kind, "pid": self.pid, "cgroup": self.cgroup, "why": self.why_weak}

    def full_fence(self, children: ChildReaper) -> Fence:
        """Return the fence of this process tree.

        Every fence but a namespace also kills the orphans that the supervisor has adopted. It
        spares the supervisor's other children, which `children` tracks.
        """
        if isinstance(self.fence, fence.SubreaperFence):
            children.exclude_foreign_orphans(self.pidfd)
            self.fence.spared = children.expected
        return self.fence

    # --- A scheduler that another manager runs ---

    def add_external_fence(self, spec: Spec, reaper: Reaper) -> None:
        """If another manager runs the scheduler, make the fence kill that scheduler, too."""
        if spec.external:
            self.fence = ExternalFence(spec.external, self.fence, reaper)

    def start(self, term: int, deadline: int, prelude: list[str]) -> bool:
        """Tell the init to start the scheduler. Return whether that message was sent.

        `prelude` is a command line that the init runs before the scheduler, or is empty.
        """
        self.term, self.deadline = term, deadline
        if isinstance(self.fence, ExternalFence):
            self.fence.term = term
        return self.send(do="start", term=term, deadline=deadline, prelude=prelude)

    def on_started(self) -> None:
        self.needs_kill = True
        if isinstance(self.fence, ExternalFence):
            self.fence.was_running = True

    def on_ended(self, body: packets.Body) -> None:
        self.end_reason = packets.prose(body, "because")
        self.faults = {fault: packets.truth(body, fault) for fault in self.faults}
        self.is_clean = body.get("is_clean") is True
        if body.get("is_orderly") is True:
            self.needs_kill = False
        if isinstance(self.fence, ExternalFence):
            self.fence.asks_status_first = body.get("stopped") is True

    # --- Packets to and from the init ---

    def send(self, **body: object) -> bool:
        return packets.send(self.channel, body)

    def receive(self) -> tuple[list[packets.Packet], bool]:
        """Return the init's waiting packets, and whether the connection is still usable."""
        heard: list[packets.Packet] = []
        while True:
            try:
                packet = packets.receive(self.channel)
            except BlockingIOError:
                return heard, True
            except packets.JunkError:
                return heard, False
            if packet is None:
                return heard, False
            if packet.do == "started" and isinstance(self.fence, fence.NamespaceFence):
                self.fence.first = self._pidfd_inside(packet.pid)
            elif packet.do == "remounted":
                with suppress(OSError):  # The init has ended, or we have no free descriptor.
                    self.hold_mounts()
            heard.append(packet)

    def hold_mounts(self) -> None:
        """Open the init's present mount namespace, and release its earlier one."""
        if self.mounts >= 0:
            os.close(self.mounts)
            self.mounts = -1
        self.mounts = os.open(f"/proc/{self.pid}/ns/mnt", os.O_RDONLY)

    def _pidfd_inside(self, pid: int) -> Pidfd | None:
        """Return a pidfd of `pid`, or None if no such process is in the init's PID namespace.

        The check is needed because an unrelated process may have got the same pid by now.
        """
        try:
            pidfd = open_pidfd(pid)
        except OSError:
            return None
        if _namespace(pid) == _namespace(self.pid) != "":
            return pidfd
        pidfd.close()
        return None

    def why_ended(self, status: int | None) -> str:
        """Return why the process tree has ended. `status` is the init's wait status, if known."""
        ended = (
            f"the supervisor's child process was ended by {describe_exit(status)}"
            if status
            else "the supervisor's child process ended"
        )
        return self.end_reason or ended

    def close_outputs(self) -> None:
        for fd in self.outputs:
            os.close(fd)
        self.outputs = []

    def close(self) -> None:
        """Close all descriptors, and remove the cgroup. The processes must be dead."""
        self.close_outputs()
        self.channel.close()
        if isinstance(self.fence, fence.NamespaceFence) and self.fence.first:
            self.fence.first.close()
        for fd in (self.pidfd.fd, self.state_lock, self.mounts):
            if fd >= 0:
                os.close(fd)
        if self.cgroup:
            fence.remove_cgroup(self.cgroup)


def _namespace(pid: int) -> str:
    """Return the id of the PID namespace, or "" if the process has ended or is hidden from us."""
    try:
        return os.readlink(f"/proc/{pid}/ns/pid")
    except OSError:
        return ""


# --- Starting an init with the best fence that is possible here ---
#
# 1. The init is forked in advance. For a PID namespace, a middle process creates the namespace,
#    forks the init, and exits. So the supervisor's own namespaces never change, and the supervisor
#    adopts the init as its child.
# 2. The init is recorded on disk (previous_run.py) before it may start anything.
# 3. A weaker fence is used only on a machine that supports no better one. If the machine is merely
#    short of processes, memory or descriptors, or is too busy, no init is started. The supervisor
#    then tries again later.

EXTERNAL = "external"  # The kind of the fence if another manager runs the scheduler.
_PREPARE_LIMIT_S = 2.0


class NoFenceError(Exception):
    """The scheduler cannot be started, because no fence can be set up to kill it later."""


class UnrecordedError(NoFenceError):
    """The scheduler may not start, because tree.json or state.lock cannot be written.

    Trying another kind of fence would not help.
    """


class ShortageError(NoFenceError):
    """The machine is short of processes, memory, descriptors or CPU time at the moment.

    A later attempt may succeed, but trying another kind of fence would not help.
    """


def _error_of(number: int, because: str) -> NoFenceError:
    return ShortageError(because) if number in SHORTAGE_ERRNOS else NoFenceError(because)


def spawn_tree(spec: Spec, fence_factory: FenceFactory | None) -> Tree:
    """Fork an init that waits for the order to start the scheduler.

    The init gets the best fence that works here and that the configuration allows. Raises
    NoFenceError if there is none. Only tests pass a `fence_factory`.
    """
    if spec.external:
        return _spawn_one(spec, EXTERNAL, fence_factory)
    kinds = fence.KINDS if spec.fence == "auto" else (spec.fence,)
    reasons = []
    for kind in kinds:
        if kind != fence.SAFE_KIND and not spec.may_be_unfenced:
            reasons.append(f"{kind}: it may miss processes of the scheduler")
            continue
        try:
            tree = _spawn_one(spec, kind, fence_factory)
        except UnrecordedError, ShortageError:
            raise
        except NoFenceError as error:
            reasons.append(f"{kind}: {error}")
        else:
            if kind != fence.SAFE_KIND:
                tree.why_weak = "; ".join(reasons) or f"HAD_FENCE_TREE = {kind}"
            return tree
    raise NoFenceError(
        f"HAD_FENCE_TREE = {spec.fence}: no way to kill all processes of the scheduler"
        f" ({'; '.join(reasons)}); " + _remedy(spec)
    )


def _remedy(spec: Spec) -> str:
    if spec.fence not in ("auto", fence.SAFE_KIND):
        return "remove HAD_FENCE_TREE" + (
            "" if spec.may_be_unfenced else f", or {fence.ACCEPT_WEAK}"
        )
    if os.geteuid() != 0:
        rights = "run hadelect as root with CAP_SYS_ADMIN"
    else:
        rights = (
            "give hadelect CAP_SYS_ADMIN (Docker: --cap-add SYS_ADMIN) and let it call unshare and"
            " mount"
        )
    if spec.fence == fence.SAFE_KIND:  # HAD_ALLOW_UNFENCED would not help.
        return f"{rights}, or remove HAD_FENCE_TREE"
    return f"{rights}, or {fence.ACCEPT_WEAK}"


def _spawn_one(spec: Spec, kind: str, fence_factory: FenceFactory | None) -> Tree:
    lock = _open_lock(spec)
    try:
        tree = _fork(spec, kind, lock)
    except (OSError, NoFenceError) as error:
        state_lock.close(lock)
        if isinstance(error, NoFenceError):
            raise
        raise _error_of(error.errno or 0, f"no process can be started here: {error}") from None
    tree.state_lock = lock
    try:
        if kind == EXTERNAL:
            tree.cgroup = fence.try_make_cgroup(f"hadelect-{tree.pid}-{os.urandom(4).hex()}")
            tree.fence = fence.make_fence(kind, tree.pidfd, tree.cgroup)
        elif kind == "cgroup":
            tree.cgroup = fence.cgroup_path(f"hadelect-{tree.pid}-{os.urandom(4).hex()}")
            tree.fence = fence.CgroupTreeFence(tree.pidfd, tree.cgroup, os.getpid())
        elif kind == "subreaper":
            tree.fence = fence.SubreaperFence(tree.pidfd, os.getpid())
        if fence_factory:
            tree.fence = fence_factory(kind, tree.pidfd, tree.cgroup)
        if spec.runs_something:  # The init of trial.py has nothing to start.
            _record(spec, kind, tree)
        if tree.cgroup:
            if kind != EXTERNAL:
                fence.make_cgroup(tree.cgroup)
            fence.enter_cgroup(tree.cgroup, tree.pid)
        tree.send(do="prepare", cgroup=tree.cgroup)
        _await_prepared(tree)
        if kind == "namespace":
            tree.hold_mounts()
    except (OSError, NoFenceError) as error:
        tree.pidfd.kill()
        os.waitpid(tree.pid, 0)
        tree.close()
        if isinstance(error, NoFenceError):
            raise
        raise _error_of(error.errno or 0, str(error)) from None
    return tree


def _open_lock(spec: Spec) -> int:
    try:
        return state_lock.open_lock(spec.state_lock)
    except OSError as error:
        raise UnrecordedError(
            f"{spec.state_lock} cannot be opened ({error.strerror}), and without this lock the"
            " state could be replaced while the scheduler runs; make HAD_STATE_DIR writable"
        ) from None


def _record(spec: Spec, kind: str, tree: Tree) -> None:
    try:
        previous_run.record(spec.state_dir, kind, tree.pid, tree.cgroup, spec.external)
    except OSError as error:
        raise UnrecordedError(
            f"HAD_STATE_DIR {spec.state_dir}: {previous_run.FILE} cannot be written"
            f" ({error.strerror}), and the scheduler may not start without this file; make room,"
            " or replace the disk"
        ) from None


def _await_prepared(tree: Tree) -> None:
    poll = select.poll()
    poll.register(tree.channel.fileno(), select.POLLIN)
    if not poll.poll(_PREPARE_LIMIT_S * 1000):
        raise ShortageError(
            f"the supervisor's child process was not prepared within {_PREPARE_LIMIT_S:g} s"
        )
    packet = packets.receive(tree.channel)
    if packet is None:
        raise NoFenceError("the supervisor's child process ended")
    if packet.do != "prepared":
        because = packets.prose(packet.body, "because")
        raise _error_of(packets.number(packet.body, "errno"), because)


# --- The fork ---


def _fork(spec: Spec, kind: str, lock: int) -> Tree:
    ours, theirs = packets.pair()
    ours.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)
    out, out_end, err, err_end = _pipes()
    if spec.user and os.geteuid() == 0:
        # The scheduler's user must own the pipes to open /dev/stdout.
        for fd in (out_end, err_end):
            os.fchown(fd, spec.user.uid, spec.user.gid)
    ends = (out_end, err_end)
    init = (
        ExternalInit(spec, theirs, ends, lock)
        if spec.external
        else Init(spec, kind, theirs, ends, lock)
    )
    try:
        pid = _fork_namespace(init) if kind == "namespace" else _fork_plain(init)
        return Tree(kind, pid, ours, [out, err])
    except OSError, NoFenceError:
        for fd in (out, err):
            os.close(fd)
        ours.close()
        raise
    finally:
        theirs.close()
        os.close(out_end)
        os.close(err_end)


def _pipes() -> tuple[int, int, int, int]:
    first = os.pipe2(os.O_CLOEXEC)
    try:
        return (*first, *os.pipe2(os.O_CLOEXEC))
    except OSError:
        for fd in first:
            os.close(fd)
        raise


def _fork_plain(init: Init) -> int:
    pid = os.fork()
    if pid == 0:
        init.run()
    return pid


def _fork_namespace(init: Init) -> int:
    """Fork `init` as PID 1 of a new PID namespace, and return its pid as the supervisor sees it.

    Raises NoFenceError if the namespace cannot be created, and OSError if the first fork fails.
    """
    # A short-lived middle process creates the namespace. It reports the init's pid, or an errno and
    # the reason, through this pipe.
    read_end, write_end = os.pipe2(os.O_CLOEXEC)
    try:
        middle = os.fork()
    except OSError:
        os.close(read_end)
        os.close(write_end)
        raise
    if middle == 0:
        _run_middle_process(init, write_end)
    os.close(write_end)
    os.waitpid(middle, 0)
    data = os.read(read_end, 256).decode()
    os.close(read_end)
    number, _, because = data.partition(" ")
    if because or not number:
        raise _error_of(int(number or 0), because or "the fork into a PID namespace failed")
    return int(number)


def _run_middle_process(init: Init, write_end: int) -> NoReturn:
    try:
        if os.geteuid() != 0:
            enter_user_namespace()
        os.unshare(os.CLONE_NEWPID)
        pid = os.fork()
        if pid == 0:
            init.run()
        os.write(write_end, str(pid).encode())
    except OSError as error:
        os.write(write_end, f"{error.errno or 0} {error}".encode())
    finally:
        os._exit(0)
