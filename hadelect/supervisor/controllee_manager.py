"""Starts, stops and kills the scheduler when the daemon asks for it.

These rules are this host's share in making sure that two schedulers never run at once:

1. There is at most one process tree of the scheduler. The daemon gives each start a term and a
   deadline, at which the scheduler is killed unless the daemon extends it. A start after the
   deadline, or a command for another term, is refused with the reason.
2. Each leadership has a secret, which proves to the other members that its scheduler is dead. The
   secret leaves this process only after the process tree is verified to be dead. The term is then
   called released, and no scheduler starts in it here again.
3. When the daemon is gone, the process tree is killed and verified to be dead. Only then is the
   death notice sent, which contains the secret.
4. A process tree that cannot be killed is reported to the daemon in a packet `stop_failed` or
   `leftover`, and never as dead. SIGKILL is repeated until the process tree is dead.
"""

import hashlib
import os
import time

from hadelect.supervisor import death_notice, netlink
from hadelect.supervisor.external import last_command, was_found, why_not_gone
from hadelect.supervisor.fence import KillLoop
from hadelect.supervisor.linux import GONE, boottime_ms
from hadelect.supervisor.packets import (
    Body,
    JunkError,
    Packet,
    entries,
    number,
    prose,
    texts,
    truth,
)
from hadelect.supervisor.previous_run import clean_up, find_leftover, lock_state_dir
from hadelect.supervisor.process_tree import EXTERNAL, NoFenceError, ShortageError, spawn_tree
from hadelect.supervisor.spec import ConfigurationError, Spec

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

    from hadelect.supervisor.child_process import ChildReaper
    from hadelect.supervisor.death_notice import NoticeSender
    from hadelect.supervisor.fence import Fence
    from hadelect.supervisor.linux import EventLoop
    from hadelect.supervisor.process_tree import FenceFactory, Tree

    SendToDaemon = Callable[[Body, tuple[int, ...]], None]

# The init kills the process tree at the deadline. If it has not, the supervisor does so this much
# later.
_GUARD_MS = 20
# The supervisor kills the process tree this long after the stop timeout, or after the init has
# reported `ended`.
_STOP_SLACK_MS = 500
# After a leadership has ended, the next init is forked only after this pause. A successor on the
# same machine then gets the CPU first.
_PAUSE_MS = 100
_RETRY_MS = 1000  # After this time, `leftover` is reported again and a fork is tried again.


class ControlleeManager:
    """Carries out the daemon's commands about the scheduler, and reports what happens to it."""

    def __init__(
        self,
        loop: EventLoop,
        notices: NoticeSender,
        children: ChildReaper,
        fence_factory: FenceFactory | None = None,
    ) -> None:
        """Run nothing until the daemon sends `configure`. Only tests pass a `fence_factory`."""
        self._loop = loop
        self._notices = notices
        self._children = children
        self._fence_factory = fence_factory
        self._terms = Terms()
        self.spec: Spec | None = None  # None until the first `configure`.
        self._lock = -1
        # Kills the processes that an earlier supervisor has left behind.
        self._leftover: KillLoop | None = None
        self._tree: Tree | None = None
        self._send: SendToDaemon | None = None  # None while there is no daemon.
        # The pid of the init that the daemon was last told about, or 0 on a witness. It is -1 while
        # the daemon still needs a `ready`.
        self._announced_init = -1
        self._retry_is_due = False
        self._logged_command = ""
        self._leftover_is_known = False  # True once the record of the previous run was read.
        # True once any daemon was sent `ready`, which shows that the configuration can work.
        self.was_ready = False

    @property
    def is_idle(self) -> bool:
        """Return whether no scheduler and no init is left, not even of an earlier supervisor."""
        return self._tree is None and self._leftover is None

    # --- The daemon ---

    def on_daemon_started(self, send: SendToDaemon) -> None:
        self._send = send
        self._announced_init = -1

    def on_daemon_gone(self) -> None:
        """Kill the process tree, and send the death notice once its death is verified."""
        self._send = None
        if self._tree is None:
            self._send_death_notice()
            return
        self._tree.is_orphan = True
        self._kill(self._tree)

    def handle(self, packet: Packet) -> None:
        """Carry out one command from the daemon, such as `start` or `stop`.

        Raises JunkError if the command is invalid, and ConfigurationError if the administrator must
        repair something.
        """
        body = packet.body
        match packet.do:
            case "configure":
                self._configure(Spec(body))
            case "adjust":
                self._adjust(body)
            case "peers":
                self._notices.set_peers(entries(body, "peers"))
            case "start":
                prelude = texts(body, "prelude") if "prelude" in body else []
                self._start(number(body, "term"), number(body, "deadline"), prelude)
            case "extend":
                self._extend(number(body, "term"), number(body, "deadline"))
            case "stop":
                self._end_leadership(
                    number(body, "term"), prose(body, "because"), kill=truth(body, "kill")
                )
            case "end":
                self._end_run(number(body, "term"))
            case "retitle":
                self._change_term(number(body, "term"), number(body, "to"))
            case _:
                raise JunkError(f"unknown command {packet.do!r}")

    def report(self, do: str, fds: tuple[int, ...] = (), **body: object) -> None:
        if self._send:
            self._send({"do": do, **body}, fds)

    def _refuse(self, what: str, term: int, because: str) -> None:
        self.report("refused", what=what, term=term, because=because)

    # --- Configuration, and the init that waits for the next start ---

    def _configure(self, spec: Spec) -> None:
        spec.check_user()
        if self.spec and spec.state_dir != self.spec.state_dir:
            raise ConfigurationError("HAD_STATE_DIR has changed: stop and start hadelect")
        if self._lock < 0:
            self._lock = lock_state_dir(spec.state_dir)
        if not self._leftover_is_known:
            if fence := find_leftover(spec, self._children):
                self._leftover = KillLoop(self._loop, fence, self._on_leftover_gone, lambda: None)
            # This is set last, because find_leftover() may raise and must then be called again.
            self._leftover_is_known = True
        self.spec = spec
        self._announced_init = -1
        if self._leftover:
            self._leftover.check()
        elif self._tree and not self._tree.term:
            self._kill(self._tree)  # This waiting init was prepared for the old configuration.
        self._get_ready()

    def _adjust(self, body: Body) -> None:
        """Apply reloaded settings here and in the init. Raises JunkError if they are invalid."""
        if self.spec is None:
            raise JunkError("the supervisor is not configured yet")
        self.spec.adjust(body)
        if self._tree:
            self._tree.send(**body)

    def _on_leftover_gone(self) -> None:
        spec, leftover, self._leftover = self.spec, self._leftover, None
        assert spec
        assert leftover
        clean_up(spec.state_dir, self._children)
        if was_found(leftover.fence):
            self.report(
                "warned",
                because=f"{spec.controllee} was already running when HAD started, so it was killed",
            )
        self._get_ready()

    def _get_ready(self) -> None:
        """Fork an init that waits for the next start, and announce it to the daemon.

        Try again later if an earlier process tree is still being killed, or if the fork fails.
        """
        spec = self.spec
        if spec is None or self._send is None:
            return
        if self._pending_kill():
            self._retry_later()
            return
        if self._tree is None and spec.runs_something and not self._spawn(spec):
            self._retry_later()
            return
        tree = self._tree
        if self._announced_init != (tree.pid if tree else 0):
            do = "ready" if self._announced_init < 0 else "init"
            self._announced_init, self.was_ready = tree.pid if tree else 0, True
            facts = tree.facts() if tree else {"fence": "none", "pid": 0, "cgroup": ""}
            fds = (tree.pidfd.fd,) if tree else ()
            self.report(do, fds, secret_hash=self._terms.secret_hash, **facts)

    def _pending_kill(self) -> KillLoop | None:
        return self._leftover or (self._tree.kill_loop if self._tree else None)

    def _spawn(self, spec: Spec) -> bool:
        try:
            tree = spawn_tree(spec, self._fence_factory)
        except NoFenceError as error:
            passes = self.was_ready or isinstance(error, ShortageError)
            self.report("leftover" if passes else "error", because=str(error))
            self._announced_init = -1  # The daemon gets `ready` when a start is possible again.
            return False
        tree.add_external_fence(spec, self._children)
        self._tree = tree
        self._children.expect(tree.pid)
        self._loop.watch(tree.channel.fileno(), lambda mask: self._on_init_readable(tree, mask))
        tree.pidfd.watch(self._loop, lambda: self._on_init_ended(tree))
        return True

    def _retry_later(self) -> None:
        if not self._retry_is_due:
            self._retry_is_due = True
            self._loop.after(_RETRY_MS, self._on_retry)

    def _on_retry(self) -> None:
        self._retry_is_due = False
        if self._announced_init < 0 and (pending := self._pending_kill()):
            because = (
                f"a scheduler that already runs here cannot be killed{why_not_gone(pending.fence)}"
            )
            self._log_last_command(pending.fence)
            self.report("leftover", because=because, has_survived=True)
        self._get_ready()

    def _log_last_command(self, fence: Fence) -> None:
        if (words := last_command(fence)) and words != self._logged_command:
            self._logged_command = words
            self.report("warned", because=words)

    # --- Commands about a term ---

    def _start(self, term: int, deadline: int, prelude: list[str]) -> None:
        if self._tree is None:
            self._get_ready()  # Fork the init now, instead of waiting for the end of _PAUSE_MS.
        tree = self._tree
        because = self._start_refusal(term, deadline)
        if because or tree is None:
            self._refuse("start", term, because)
            return
        self._terms.bind(term)
        if not tree.start(term, deadline, prelude):
            self._kill(tree)
        self._watch_deadline(tree)

    def _start_refusal(self, term: int, deadline: int) -> str:
        """Return why the scheduler cannot start in `term` now, or "" if it can."""
        tree = self._tree
        if tree and tree.kill_loop:
            return "the previous scheduler has not ended yet"
        if tree and tree.term:
            return f"the scheduler of term {tree.term} still runs here"
        if because := self._terms.refusal(term):
            return because
        if tree is None:
            return "the supervisor has no child process to start it"
        return "the lease has already run out" if deadline <= boottime_ms() else ""

    def _watch_deadline(self, tree: Tree) -> None:
        """Set a timer that kills the scheduler's process tree shortly after its deadline.

        Normally the init process kills the process tree at the deadline, but the init may be
        frozen.
        """

        def check() -> None:
            if tree.kill_loop:
                return
            if boottime_ms() < tree.deadline + _GUARD_MS:
                self._watch_deadline(tree)
                return
            tree.end_reason = (
                "the lease was not renewed in time, and the supervisor's child did not kill the"
                " scheduler, so the supervisor did"
            )
            self._kill(tree)

        self._loop.at(tree.deadline + _GUARD_MS, check)

    def _extend(self, term: int, deadline: int) -> None:
        """Move the deadline of `term`. The daemon gets the answer `extended`, or a refusal."""
        tree = self._tree
        if term != self._terms.term:
            self._refuse(
                "extend", term, f"the supervisor's current term is {self._terms.term or 'none'}"
            )
        # Normally the init acknowledges the deadline. If no scheduler runs, the supervisor does.
        elif tree is None or not tree.term:
            self.report("extended", term=term, deadline=deadline)
        # The supervisor or the init is killing the process tree.
        elif tree.kill_loop or tree.end_reason:
            self._refuse("extend", term, "it is being killed")
        else:
            is_sooner, tree.deadline = deadline < tree.deadline, deadline
            if is_sooner:  # A reload has shortened the lease, so our timer would fire too late.
                self._watch_deadline(tree)
            tree.send(do="extend", term=term, deadline=deadline)

    def _end_leadership(self, term: int, because: str, *, kill: bool) -> None:
        """Stop or kill the scheduler of `term`, and never let that term start here again.

        When the scheduler is dead, the daemon gets the secret.
        """
        tree = self._tree
        running = tree.term if tree else 0
        if term == self._terms.released and self._terms.revealed:
            self._report_released(term, because)
        elif term < self._terms.term or term <= self._terms.released or running not in (0, term):
            in_force = running or self._terms.term or "none"
            self._refuse("stop", term, f"the supervisor's current term is {in_force}")
        # The init has started no scheduler, but its process tree is being killed. For example,
        # somebody else has started the scheduler's unit. The secret is revealed only when that kill
        # is complete.
        elif tree and tree.kill_loop and not running:
            tree.term, tree.stop_reason = term, because or "stopped by command"
            if tree.kill_loop.is_stuck:
                self._on_stuck()  # Report the problem again, this time with the term.
        elif tree is None or not running:
            self._terms.release(term)
            self._report_released(term, because)
        else:
            tree.stop_reason = because or "stopped by command"
            self._end_tree(tree, kill=kill)

    def _end_run(self, term: int) -> None:
        """Stop the scheduler gracefully, without ending the leadership.

        The secret is not revealed, so the scheduler may start again in the same term.
        """
        if self._tree is None or self._tree.term != term:
            self._refuse("end", term, "it does not run here")
        else:
            self._end_tree(self._tree, kill=False)

    def _end_tree(self, tree: Tree, *, kill: bool) -> None:
        if kill or not tree.send(do="stop"):
            self._kill(tree)
        elif self.spec:
            slack = self.spec.stop_timeout_ms + _STOP_SLACK_MS
            self._loop.after(slack, lambda: self._kill(tree))

    def _change_term(self, term: int, to: int) -> None:
        if because := self._terms.change_term(term, to):
            self._refuse("retitle", term, because)
            return
        if self._tree and self._tree.term:
            self._tree.term = to
        self.report("retitled", term=term, to=to)

    # --- Events of the process tree ---

    def _on_init_readable(self, tree: Tree, mask: int) -> None:
        if not self._receive(tree) or mask & GONE:
            self._loop.unwatch(tree.channel.fileno())
            self._kill(tree)

    def _receive(self, tree: Tree) -> bool:
        heard, goes_on = tree.receive()
        for packet in heard:
            self._on_packet(tree, packet)
        return goes_on

    def _on_packet(self, tree: Tree, packet: Packet) -> None:
        body = packet.body
        if "killed_at" in body:
            tree.on_killed(number(body, "killed_at"))
        match packet.do:
            case "started" | "daemonised":
                # In a PID namespace the kernel has translated the pid that came with the packet.
                pid = packet.pid if tree.kind == "namespace" else number(body, "pid")
                tree.on_started()
                since = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
                fds = tuple(tree.outputs)
                self.report(packet.do, fds, term=tree.term, pid=pid, since=since)
                tree.close_outputs()
            case "extended":
                self.report("extended", term=body.get("term"), deadline=body.get("deadline"))
            case "ended":
                tree.on_ended(body)
                # With the subreaper fence, the init waits for our SIGKILL. Any other init should
                # exit by itself, but may fail to.
                slack = 0 if tree.kind == "subreaper" else _STOP_SLACK_MS
                self._loop.after(slack, lambda: self._kill(tree))
            case "warned":
                self.report("warned", because=prose(body, "because"))

    def _on_init_ended(self, tree: Tree) -> None:
        self._loop.unwatch(tree.pidfd.fd)
        self._receive(tree)
        self._kill(tree)

    def _kill(self, tree: Tree) -> None:
        """Begin to kill the process tree. If that has begun already, check now for its death."""
        if tree is not self._tree:
            return
        if tree.kill_loop is None:
            fence = tree.full_fence(self._children)
            tree.kill_loop = KillLoop(self._loop, fence, self._on_gone, self._on_stuck)
        tree.kill_loop.check()
        if tree.kind != EXTERNAL:
            tree.on_killed(boottime_ms())

    def _on_stuck(self) -> None:
        tree = self._tree
        if tree and not tree.term:
            # Somebody else has started this scheduler. Report `leftover` every second, and `ready`
            # when the scheduler is dead.
            self._announced_init = -1
            self._retry_later()
        elif tree and not tree.is_orphan:
            because = f"its processes (below pid {tree.pid}) are not dead 1 s after SIGKILL"
            because += why_not_gone(tree.fence)
            self._log_last_command(tree.fence)
            self.report("stop_failed", term=tree.term, because=because)

    def _on_gone(self) -> None:
        """Report that the process tree is verified to be dead, and prepare for the next start."""
        tree = self._tree
        assert tree is not None
        self._receive(tree)
        self._loop.unwatch(tree.channel.fileno())
        self._loop.unwatch(tree.pidfd.fd)
        self._tree = None
        because = tree.why_ended(self._children.status(tree.pid))
        if tree.kind == EXTERNAL:
            tree.on_killed(boottime_ms())
        kill = {"killed": because if tree.needs_kill else "", "killed_at": tree.killed_at}
        if tree.is_orphan:
            self._send_death_notice()
        elif tree.stop_reason:
            self._terms.release(tree.term)
            self._report_released(tree.term, tree.stop_reason, **kill)
        elif tree.term:
            body = {"term": tree.term, "because": because, "asked": False, **kill}
            self.report("stopped", (), **body, **tree.faults, is_clean=tree.is_clean)
        elif tree.end_reason:
            self.report("warned", because=f"{tree.end_reason}: it was killed")
        tree.close()
        if tree.stop_reason and not tree.is_orphan:
            self._loop.after(_PAUSE_MS, self._get_ready)
        else:  # No pause: the scheduler may be restarted here, or this init had not started one.
            self._get_ready()

    def _report_released(self, term: int, because: str, **kill: object) -> None:
        """Send the secret to the daemon. `kill` says why and when the scheduler was killed."""
        hashes = {"secret": self._terms.revealed, "next_secret_hash": self._terms.secret_hash}
        self.report("stopped", (), term=term, because=because, asked=True, **kill, **hashes)

    def _send_death_notice(self) -> None:
        """Remove the service address, and tell all peers that the dead daemon's leadership is over.

        No notice is sent if the daemon had not started a scheduler in its leadership.
        """
        term, spec = self._terms.term, self.spec
        if spec and spec.address:
            # The address is removed first, because the next leader takes it as soon as the notice
            # arrives.
            _remove_address(spec.address)
        if term and spec:
            secret = self._terms.release(term)
            self._notices.send(death_notice.released(spec.pool, spec.member, term, secret))


def _remove_address(ip: bytes) -> None:
    try:
        netlink.remove(ip)
    except OSError:
        return  # The kernel removes the address when its lifetime ends.


# --- Terms and secrets ---
#
# 1. Each leadership has one secret. Until the secret is revealed, the scheduler may be restarted
#    here in the same term. After that, no term up to this one ever starts here.
# 2. The secret belongs to a term from the first start of the scheduler in that term. A term never
#    outlives the daemon that was elected in it.


class Terms:
    """Records in which terms the scheduler may still start here, and stores the secret."""

    __slots__ = ("released", "revealed", "secret", "term")

    def __init__(self) -> None:
        # The term to which `secret` belongs, or 0 while no scheduler has started with this secret.
        self.term = 0
        self.released = 0  # No term up to and including this one ever starts here again.
        self.revealed = ""  # The secret of the term `released`, or "" if none was revealed.
        self.secret = os.urandom(32).hex()

    @property
    def secret_hash(self) -> str:
        """Return the SHA-256 of the secret's hexadecimal text.

        The leader sends the hash in every heartbeat, so that the other members can recognise the
        secret in a death notice.
        """
        return hashlib.sha256(self.secret.encode()).hexdigest()

    def refusal(self, term: int) -> str:
        """Return why the scheduler may not start in `term`, or "" if it may.

        The caller must have checked that no scheduler runs.
        """
        if term <= self.released:
            return f"term {term} is over: term {self.released} has already ended here"
        if term < self.term:
            return f"term {term} is over: term {self.term} was started here"
        return ""

    def bind(self, term: int) -> None:
        """Record that the scheduler starts in `term`, and tie the present secret to that term.

        If another term was recorded before, no scheduler may start in that term again.
        """
        if self.term and term != self.term:
            self.released = self.term
            self.revealed = ""
        self.term = term

    def change_term(self, term: int, to: int) -> str:
        """Let the leadership go on in the higher term `to`. Return an error message, or "".

        The scheduler keeps running, and the secret stays the same.
        """
        if not self.term or term != self.term:
            return f"term {term} is not the supervisor's current term ({self.term or 'none'})"
        if to <= term:
            return f"term {to} is not above {term}"
        self.term = to
        return ""

    def release(self, term: int) -> str:
        """Forbid any further start of the scheduler in `term`, and return the secret.

        The next leadership gets a new secret. The caller must have verified that the scheduler's
        process tree is dead.
        """
        secret = self.secret
        self.released = max(term, self.term, self.released)
        self.revealed = secret
        self.term = 0
        self.secret = os.urandom(32).hex()
        return secret
