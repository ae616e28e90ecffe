"""Members of one pool in one process, with real sockets, for the tests of HAD's daemon.

Their supervisor is a stand-in that runs nothing: it answers at once, with real secrets. The real
one is a process of its own and has tests of its own.
"""

import asyncio
import hashlib
import http.client
import secrets
import socket
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from contextlib import asynccontextmanager, closing, contextmanager
from pathlib import Path

import grpc
import grpc.aio

from hadelect.config.model import Address, Config
from hadelect.core.effects import Cancel, ChangeTerm, EndLeadership, EndRun, Extend, Run, Start
from hadelect.core.events import ActionFinished, ControlleeChanged, Event, Reloaded, SupervisorReady
from hadelect.core.frozen import replace
from hadelect.core.vocabulary import ControlleeState, Millis, Outcome, Role, Term
from hadelect.had.member import Member, MemberDeps
from hadelect.net.transport import Lookup, lookup
from hadelect.startup.startup_checks import prepare
from hadelect.supervisor.linux import Notifier
from hadelect.supervisor.packets import Body
from hadelect.system.clock import boottime_ms
from tests.support.configs import config_in
from tests.support.ports import free_ports
from tests.support.waiting import async_wait_until

DEADLINE = 30.0
# A stall of this process stops all members. This lease is longer than any such stall.
LONG_LEASE = 60.0


def free_addresses(count: int, host: str = "127.0.0.1") -> tuple[Address, ...]:
    return tuple(Address(f"{host}:{port}", host, port) for port in free_ports(count))


def config_of(me: Address, members: tuple[Address, ...], home: Path) -> Config:
    """Return a configuration with fast timing and a state directory of its own."""
    state = home / str(me.port)
    state.mkdir(parents=True, exist_ok=True)
    return config_in(state, me, members)


class StandInSupervisor:
    """Records the daemon's orders and reports success at once, without starting a process."""

    def __init__(self, hear: Callable[[Event], None]) -> None:
        self._hear = hear
        self._secret = secrets.token_hex(32)
        self.peers: list[tuple[str, int]] = []
        self.extends = self._lives = 0
        self.running: Term | None = None
        self.adjusted: Config | None = None
        self.program: Body | None = None  # What the next start would run, if a reload changed it.

    @property
    def secret_hash(self) -> str:
        """The hash of the secret's hexadecimal text, which is what the core checks."""
        return hashlib.sha256(self._secret.encode()).hexdigest()

    def ready(self) -> None:
        self._hear(SupervisorReady(self.secret_hash))

    fence_kind = "namespace"
    why_weak_fence = ""
    has_exited_cleanly = False
    killed_at = 0

    def set_peers(self, addresses: Iterable[tuple[str, int]]) -> None:
        self.peers = list(addresses)

    def adjust(self, config: Config, program: Body | None) -> None:
        self.adjusted, self.program = config, program

    def start(self, effect: Start) -> None:
        self.running = effect.term
        running = ControlleeState.RUNNING
        pid = 4711 + self._lives
        self._hear(ControlleeChanged(effect.term, running, pid=pid, since="2026-01-01T00:00:00Z"))

    def extend(self, effect: Extend) -> None:
        self.extends += 1

    def stop(self, effect: EndLeadership) -> None:
        revealed, self._secret = self._secret, secrets.token_hex(32)
        self.running = None
        self._hear(
            ControlleeChanged(
                effect.term,
                ControlleeState.STOPPED,
                because=effect.because,
                asked=True,
                secret=revealed,
                next_secret_hash=self.secret_hash,
            )
        )

    def end(self, effect: EndRun) -> None:
        self._lives += 1
        self._hear(ControlleeChanged(effect.term, ControlleeState.STOPPED, because=effect.because))

    @property
    def actions(self) -> StandInSupervisor:
        return self

    def run(self, effect: Run) -> None:
        self._hear(ActionFinished(effect.id, Outcome.DONE))

    def cancel(self, effect: Cancel) -> None:
        """Do nothing, because every action ends at once."""

    def change_term(self, effect: ChangeTerm) -> None:
        self.running = effect.to


class RunningMember:
    def __init__(self, config: Config, look: Lookup = lookup) -> None:
        self.config = config
        self.prepared = prepare(config)
        self.file: Callable[[], Config] = lambda: self.config  # What a reload reads.
        around = MemberDeps(self._crashed, Notifier({}), look=look, read=self._read)
        self.member = Member(self.prepared, around)
        self.supervisor = StandInSupervisor(self.member.hear)
        self.crashes = 0
        self._task: asyncio.Task[int] | None = None

    def _read(self) -> Config:
        return self.file()

    def _crashed(self) -> None:
        self.crashes += 1

    @property
    def name(self) -> str:
        return self.config.me.name

    @property
    def role(self) -> Role:
        return self.member.driver.state.role

    async def start(self) -> None:
        await self.member.start()
        self.member.boot(self.supervisor)
        self._task = asyncio.create_task(self.member.run())
        self.supervisor.ready()

    def propose_long_lease(self) -> None:
        self.config = replace(self.config, lease=LONG_LEASE)
        in_force = self.member.in_force
        in_force.config = replace(in_force.config, lease=LONG_LEASE)
        driver, lease_ms = self.member.driver, Millis(int(LONG_LEASE * 1000))
        facts = in_force.facts
        in_force.facts = replace(facts, file=replace(facts.file, lease_ms=lease_ms))
        driver.hear(Reloaded(replace(driver.own, lease_ms=lease_ms), "a long lease"))

    async def end(self) -> int:
        """Stop the member cleanly, and return its exit code."""
        assert self._task is not None
        self.member.driver.shut_down("clean stop")
        code = await asyncio.wait_for(self._task, DEADLINE)
        await self.member.stop()
        return code

    async def vanish(self) -> None:
        """Stop the member without telling its peers, as a crash would."""
        if self._task is not None and not self._task.done():
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)
            # Otherwise the core would go on ticking, and begin probes while the loop closes.
            self.member.driver.ended.cancel()
            if self.member.driver._timer:
                self.member.driver._timer.cancel()
            stopping = asyncio.create_task(self.member.stop())
            done, _ = await asyncio.wait({stopping}, timeout=DEADLINE)
            left = [str(task.get_coro()) for task in self.member._tasks if not task.done()]
            assert done, f"{self.name} does not end; what goes on: {left or stopping.get_stack()}"
            await stopping

    def gauge(self, name: str) -> float:
        lines = self.member._http_view().metrics().decode().splitlines()
        return next(float(one.split()[1]) for one in lines if one.startswith(f"hadelect_{name} "))

    def message_count(self, result: str) -> float:
        samples = next(iter(self.member.metrics.messages.collect())).samples
        return sum(
            sample.value
            for sample in samples
            if sample.name.endswith("_total") and sample.labels["result"] == result
        )


@asynccontextmanager
async def pool_of(
    home: Path, count: int = 3, change: Callable[[Config], Config] = lambda config: config
) -> AsyncIterator[list[RunningMember]]:
    members = free_addresses(count)
    pool = [RunningMember(change(config_of(me, members, home))) for me in members]
    try:
        for running in pool:
            await running.start()
        yield pool
        assert not any(running.crashes for running in pool)
    finally:
        for running in pool:
            await running.vanish()


def leader_of(pool: list[RunningMember]) -> RunningMember | None:
    """Return the only leader if all members follow it, and otherwise None."""
    leaders = [running for running in pool if running.role is Role.LEADER]
    if len(leaders) != 1:
        return None
    agreed = all(r.member.driver.state.leader == leaders[0].name for r in pool)
    return leaders[0] if agreed else None


async def wait_for_leader(pool: list[RunningMember]) -> RunningMember:
    """Wait until all members follow one leader. A stall of this process may still move it."""
    await async_wait_until(lambda: leader_of(pool))
    leader = leader_of(pool)
    assert leader is not None
    return leader


async def wait_for_stable_leader(pool: list[RunningMember]) -> RunningMember:
    """Wait for a leader and switch to LONG_LEASE, so that a stall does not move the leader."""
    await wait_for_leader(pool)
    # A reload proposes no lease before the pool has agreed on its first one.
    await async_wait_until(lambda: all(one.member.driver.state.record.config for one in pool))
    for running in pool:
        running.propose_long_lease()
    await async_wait_until(lambda: has_long_lease(leader_of(pool)))
    return await wait_for_leader(pool)


def has_long_lease(leader: RunningMember | None) -> bool:
    leading = leader and leader.member.driver.state.leading
    return bool(leading and leading.authority_until - boottime_ms() > LONG_LEASE * 500)


def with_slow_timing(config: Config) -> Config:
    return replace(config, heartbeat=0.5, lease=3.0, margin=0.5)


@contextmanager
def occupied_port(kind: socket.SocketKind, ip: str = "127.0.0.1") -> Iterator[int]:
    with closing(socket.socket(type=kind)) as sock:
        sock.bind((ip, 0))
        if kind is socket.SOCK_STREAM:
            sock.listen()
        yield int(sock.getsockname()[1])


def unix_channel(running: RunningMember) -> grpc.aio.Channel:
    options = (("grpc.default_authority", "localhost"), ("grpc.use_local_subchannel_pool", 1))
    return grpc.aio.insecure_channel(f"unix:{running.config.control_socket}", options=options)


def tcp_channel(running: RunningMember) -> grpc.aio.Channel:
    options = (("grpc.use_local_subchannel_pool", 1),)
    return grpc.aio.insecure_channel(running.name, options=options)


async def http_get(running: RunningMember, path: str) -> tuple[int, str]:
    def ask() -> tuple[int, str]:
        link = http.client.HTTPConnection("127.0.0.1", running.member.http_port, timeout=30)
        link.request("GET", path)
        answer = link.getresponse()
        text = answer.read().decode()
        link.close()
        return answer.status, text

    return await asyncio.to_thread(ask)
