"""The file server of mode lock, and a daemon's client for it.

The server may hang, be unreachable for one machine, lose answers and show outdated names. It may
carry out a request after the requesting process has died. Its only guarantee is that a rename has
one winner.
"""

from collections.abc import Callable
from enum import Enum
from typing import TYPE_CHECKING, Any

from hadelect.core.election.lock import (
    MARKS,
    Answers,
    FindClaim,
    Lock,
    LockState,
    Read,
    Remember,
    Rename,
    Request,
    Touch,
    Write,
    queued,
)
from hadelect.core.events import PeerRefused, Received
from hadelect.core.messages import Message
from hadelect.core.vocabulary import LOCK, ConfigId, Millis, Name, PoolConfig

if TYPE_CHECKING:
    from tests.simulator.world.daemon import Daemon
    from tests.simulator.world.machine import SimulatedMachine
    from tests.simulator.world.world import World

OLD_MS = 60_000  # The greatest age of an outdated name.


class Mount(Enum):
    """What a machine has at the place of the lock."""

    RIGHT = "right"
    MISSING = "missing"
    READ_ONLY = "read-only"
    OWN_LOCK = "own-lock"  # Somebody has created a lock in the empty mount point.
    COPY = "copy"  # A copy of the pool's lock from the time of the mount.


class FileServer:
    def __init__(self, world: World, lock: str = "shared") -> None:
        self._world = world
        self.claim = LockState(1, lock=lock)
        self._mounts: dict[Name, Mount] = {}
        self._own_locks: dict[Name, FileServer] = {}
        self._before: list[tuple[int, LockState]] = []  # Former names, with their end times.
        self._configs: dict[ConfigId, PoolConfig] = {}
        self._known: dict[Name, int] = {}  # A machine never sees an older name than it saw before.
        self._back_at: dict[Name, int] = {}  # When the server answers each machine again.

    def hangs_for(self, names: tuple[Name, ...], until: int) -> None:
        """Stop answering these machines until the time `until`."""
        for name in names:
            self._back_at[name] = max(until, self._back_at.get(name, 0))
        self._world.referees.causes.note("the file server hangs", until - self._world.now)

    def heal(self) -> None:
        self._back_at.clear()
        self._mounts.clear()

    def is_usable(self, name: Name) -> bool:
        return (
            self._mounts.get(name, Mount.RIGHT) is Mount.RIGHT and not self._world.faults.files_late
        )

    def config(self) -> PoolConfig | None:
        return self._configs.get(self.claim.config)

    def mount(self, name: Name, how: Mount) -> None:
        self._world.say(name, f"has this mount: {how.value}")
        self._mounts[name] = how
        if how is Mount.OWN_LOCK:
            self._own_locks[name] = FileServer(self._world, f"of {name}")
        elif how is Mount.COPY:
            copy = self._own_locks[name] = FileServer(self._world)
            copy.claim, copy._configs = self.claim, dict(self._configs)

    def restore(self, age: int) -> bool:
        """Give the lock the name that it had `age` renames ago."""
        if not self._before:
            return False
        self.claim = self._before[-min(age, len(self._before))][1]
        self._before, self._known = [], {}
        self._world.say("", f"an older copy of the lock comes back: term {self.claim.term}")
        self._world.referees.lock_restored()
        return True

    def ask(
        self, machine: SimulatedMachine, request: Request, answered: Callable[[Any], None]
    ) -> None:
        """Send a request, and call `answered` with its result later."""
        world = self._world
        world.at(world.now + self._trip(), self._serve, machine, machine.boot, request, answered)

    def _trip(self) -> int:
        low, high = self._world.faults.files_ms
        return self._world.dice.randint(low, high)

    def _serve(
        self,
        machine: SimulatedMachine,
        boot: int,
        request: Request,
        answered: Callable[[Any], None],
    ) -> None:
        world = self._world
        if not machine.up or machine.boot != boot:
            return  # The machine was switched off after it sent the request.
        if self._back_at.get(machine.name, 0) > world.now:
            again = world.now + world.dice.randint(1, 100)
            world.at(again, self._serve, machine, boot, request, answered)
            return
        answer = self._at_the_mount(machine, request)
        if world.faults.files_fail and world.dice.random() < world.faults.files_fail:
            is_rename = isinstance(request, Rename)
            answer = False if is_rename and world.dice.random() < 0.5 else OSError("timed out")
        world.at(world.now + self._trip(), answered, answer)

    def _at_the_mount(self, machine: SimulatedMachine, request: Request) -> Any:
        """Answer as `LockFiles` would with this machine's mount."""
        name, disk = machine.name, machine.disk
        mount = self._mounts.get(name, Mount.RIGHT)
        if isinstance(request, Remember):
            disk.lock = request.lock
            return None
        if mount is Mount.MISSING:
            return OSError("it is not there")
        if mount is Mount.READ_ONLY and isinstance(request, (Rename, Touch, Write)):
            return OSError("it takes no writes")
        server = self._own_locks[name] if mount in (Mount.OWN_LOCK, Mount.COPY) else self
        if isinstance(request, FindClaim):
            disk.lock = disk.lock or server.claim.lock
            if disk.lock != server.claim.lock:
                return OSError("it is not the pool's lock")
        return server.carry_out(name, request)

    def carry_out(self, name: Name, request: Request) -> Any:
        world = self._world
        match request:
            case FindClaim():
                since = world.now - world.dice.randint(0, OLD_MS if world.faults.files_late else 0)
                shown = [old for until, old in self._before if until > since] + [self.claim]
                seen = next(old for old in shown if old.number >= self._known.get(name, 0))
                self._known[name] = seen.number
                return seen
            case Rename(old, new):
                if old != self.claim:
                    return False
                self._before = [*self._before[-200:], (world.now, old)]
                self.claim, self._known[name] = new, new.number
                world.referees.lock_renamed(new)
                return True
            case Read(id):
                return self._configs[id]
            case Write(config):
                self._configs[config.id] = config
        return None


class LockClient:
    """Passes one daemon's messages to its `Lock`, one at a time."""

    def __init__(self, daemon: Daemon) -> None:
        self._daemon = daemon
        found, same_boot = daemon.machine.disk.found()
        mark = daemon.world.dice.randrange(MARKS) if daemon.own.uses_lock else 0
        self._lock = Lock(
            daemon.name, mark, found if same_boot else None, replicates=daemon.own.replicates
        )
        self._waiting: tuple[Message, ...] = ()
        self._busy = False

    def send(self, message: Message) -> None:
        self._waiting = queued(self._waiting, message)
        if not self._busy:
            self._next()

    def _next(self) -> None:
        self._busy = bool(self._waiting)
        if self._busy:
            message, *others = self._waiting
            self._waiting = tuple(others)
            self._go_on(self._lock.answer(message), None)

    def _go_on(self, answers: Answers, answer: tuple[Any, Millis] | None) -> None:
        """Continue with the last request's result and its time, or with None at the beginning."""
        daemon = self._daemon
        if answer:
            works = not isinstance(answer[0], OSError) and daemon.world.files.is_usable(daemon.name)
            daemon.world.referees.limits.lock_answered(daemon, works=works)
        if answer and isinstance(answer[0], OSError):
            daemon.feed(PeerRefused(LOCK, f"the lock cannot be used: {answer[0]}"))
            return self._next()
        try:
            request = answers.send(answer) if answer else next(answers)
        except StopIteration as end:
            for message in end.value:
                daemon.run(daemon.feed, Received(LOCK, message))
            return self._next()

        def answered(said: Any) -> None:
            daemon.run(lambda: self._go_on(answers, (said, daemon.now())))

        return daemon.world.files.ask(daemon.machine, request, answered)
