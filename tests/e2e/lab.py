"""The lab: hosts on a network, one pool configuration, one journal, and conditions to wait for.

1. A story waits for conditions with a deadline; it sleeps only where a time is the story.
2. Deadlines are generous (machines are noisy), "never two" is absolute.
"""

import signal
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from hadelect.demo.journal import Run
from tests.e2e.disks import Disk
from tests.e2e.host import HTTP_PORT, PATIENCE, Host, Part
from tests.e2e.judge import (
    Journal,
    assert_gaps_below,
    assert_no_overlap,
    assert_terms_rise,
    timeline,
)
from tests.e2e.lan import Lan
from tests.e2e.weather import LossyLan, Weather
from tests.waiting import wait_until

SCHEDULER = Path(__file__).with_name("scheduler.py")
LEASE_REMAINING = "hadelect_lease_remaining_seconds"
FAILURE_REPORT = pytest.StashKey[Callable[[], str]]()  # What is told of a test that failed.
LABS = pytest.StashKey[list["Lab"]]()  # Where it happened.
# What a busy machine may add to the start of ten processes at once, before a wait is given up.
START_TIMEOUT = 3 * PATIENCE
# A lease that ends by no pause of a process on a busy machine: a leader may sleep for most of it,
# its supervisor or init for a quarter.
LONG_LEASE = 10.0


@dataclass(frozen=True, slots=True)
class PoolSpec:
    """How a pool is set up."""

    mode: str = "majority"
    hosts: int = 3
    witnesses: int = 0  # The last so many hosts.
    servers: int = 0  # Further hosts, which are no members.
    preset: str = "fast"  # Empty: default timing.
    manner: str = "plain"
    weather: Weather | None = None  # None: fine.
    more: tuple[tuple[str, object], ...] = ()  # Further configuration.

    @property
    def lease(self) -> float:
        return {"fast": 1.0, "fastest": 0.28}.get(self.preset, 3.0)

    @property
    def settle_timeout(self) -> float:
        """Who waits for one scheduler gives up after this: silence, two rounds, and patience."""
        return self.lease * 1.01 + 2 * 0.5 + START_TIMEOUT

    @property
    def takeover_timeout(self) -> float:
        """From a fault to the next scheduler, where a lease decides; less patience than `bound`."""
        return self.lease * 1.01 + 2 * 0.5 + PATIENCE / 2


class Lab:
    def __init__(self, home: Path, spec: PoolSpec) -> None:
        self.spec = spec
        self.expects_two = False  # The story has disabled every way to kill the scheduler.
        home.mkdir(parents=True)
        self.journal = Journal(home / "journal")
        size = spec.hosts + spec.servers
        self.net = LossyLan(size, spec.weather) if spec.weather else Lan(size)
        self._disks: list[Disk] = []
        self._long: dict[str, float] = {}
        everybody = [Host(self.net, n, home / f"host{n}") for n in self.net.numbers]
        self.hosts, self.servers = everybody[: spec.hosts], everybody[spec.hosts :]
        for host in self.hosts:
            host.configure(self.settings(host))

    def __getitem__(self, index: int) -> Host:
        return self.hosts[index]

    def disk(self, megabytes: int = 0) -> Disk:
        """A disk that fails on demand; a host gets it as part of its configuration."""
        self._disks.append(Disk(megabytes=megabytes))
        return self._disks[-1]

    def close(self) -> None:
        for disk in self._disks:
            disk.repair()
        self.net.close()
        for host in self.hosts + self.servers:
            host.reap()
        for disk in self._disks:
            disk.close()

    def settings(self, host: Host) -> dict[str, object]:
        """The configuration of one host, as an administrator would write it."""
        leaders = len(self.hosts) - self.spec.witnesses
        preset = {"HAD_PRESET": self.spec.preset} if self.spec.preset else {}
        return {
            "HAD_LIST": ", ".join(h.name for h in self.hosts[:leaders]),
            "HAD_WITNESS_LIST": ", ".join(h.name for h in self.hosts[leaders:]),
            "HAD_ARBITRATION": self.spec.mode,
            **preset,
            "HAD_STATE_DIR": host.home / "state",
            "HAD_HTTP_ADDRESS": f":{HTTP_PORT}",
            "HAD_ALLOW_INSECURE": "true",
            "NEGOTIATOR": sys.executable,
            "NEGOTIATOR_ARGS": f"-I -S -E '{SCHEDULER}' {self.journal.path} {self.spec.manner}",
            **dict(self.spec.more),
            **self._long,
        }

    # --- the pool ------------------------------------------------------------------------------

    def start(self, *hosts: Host) -> None:
        for host in hosts or self.hosts:
            host.start()

    def host(self, name: str) -> Host:
        return next(host for host in self.hosts if host.name == name)

    def peers(self, host: Host) -> list[Host]:
        return [other for other in self.hosts if other is not host]

    def controllees(self) -> list[int]:
        return [pid for host in self.hosts for pid in host.controllees()]

    def wait_for_leader(self, *among: Host, within: float | None = None) -> Host:
        """Wait until these hosts (default: all that are up) hear each other and follow one of them
        whose scheduler runs: the answer. None is mute any more: each is as good as another now.
        """
        chosen = among or tuple(host for host in self.hosts if host.up)
        views: list[dict[str, Any] | None] = []

        def agree() -> Host | None:
            views[:] = [host.status() for host in chosen]
            return self._agreed_leader(chosen, views)

        return wait_until(
            agree,
            self.spec.settle_timeout if within is None else within,
            self._describe_views(views),
        )

    def switch_to_long_lease(self, *among: Host, lease: float = LONG_LEASE) -> Host:
        """Settled; and all have taken a long lease, live. For stories in which nobody may move: by
        itself a busy machine moves nobody any more.
        """
        self.wait_for_leader(*among)
        self._long = {"HAD_LEASE_DURATION": lease}
        for host in self.hosts:
            with host.config.open("a") as settings:
                settings.write(f"HAD_LEASE_DURATION = {lease}\n")
            if host.up:
                host.signal(signal.SIGHUP, Part.SUPERVISOR)

        def patient() -> Host | None:
            leader = self.wait_for_leader(*among)
            # Mode none: the loser of a double start began last, until its lines are 2 s old.
            is_newest = among or self.newest_run().member == leader.name
            return leader if is_newest and leader.metric(LEASE_REMAINING) > lease / 2 else None

        return wait_until(patient, self.spec.settle_timeout, lambda: "no leader has a long lease")

    @property
    def lease(self) -> float:
        """In force now."""
        return float(self._long.get("HAD_LEASE_DURATION", self.spec.lease))

    def make_leader(self, host: Host) -> None:
        """Settled, and this host leads. On a busy machine any of them may have been the first."""
        leader = self.wait_for_leader()
        if leader is not host:
            answer = leader.cli("handover", "--to", host.name, "--reason", "the story begins there")
            assert answer.returncode == 0, answer.stderr
            assert self.wait_for_leader() is host

    def _agreed_leader(
        self, chosen: Sequence[Host], views: Sequence[dict[str, Any] | None]
    ) -> Host | None:
        names = {host.name for host in chosen}
        leaders = {view["leader"] if view else None for view in views}
        if len(leaders) != 1 or (name := leaders.pop()) not in names:
            return None
        for view in views:
            assert view is not None
            told_of = {m["member"]: m for m in view["members"]}
            if not all(told_of[n]["reachable"] and not told_of[n]["mute"] for n in names):
                return None
            if not all(m["fit"] for n, m in told_of.items() if n in names and not m["witness"]):
                return None
        assert name is not None
        leader = self.host(name)
        view = views[chosen.index(leader)]
        assert view is not None
        state = next(m["controllee"]["state"] for m in view["members"] if m["member"] == name)
        writes = [r.member for r in self.journal.running() if r.member in names] == [name]
        return leader if state == "running" and writes else None

    def _describe_views(self, views: list[dict[str, Any] | None]) -> Callable[[], str]:
        return lambda: "the pool did not settle:\n" + "\n".join(map(_brief, views))

    # --- the journal ---------------------------------------------------------------------------

    def newest_run(self) -> Run:
        """The scheduler that began last; it runs, or was the last to run."""
        return self.journal.newest()

    def wait_for_run_after(self, before: Run, within: float | None = None) -> Run:
        """Wait for a scheduler that began after `before`, since a fault just now; the newest."""

        def begun() -> Run | None:
            newest = self.journal.newest()
            return newest if newest.pid > before.pid else None

        longer = self.lease - self.spec.lease
        limit = self.spec.takeover_timeout + longer if within is None else within
        return wait_until(begun, limit, lambda: f"no scheduler began within {limit:.1f} s")

    def wait_for_one_scheduler(self, *among: Host, still: float | None = None) -> Host:
        """Exactly one scheduler in the end: settled, then one lease without a change. One of the
        fast preset may end by itself on a busy machine: then it is a whole long one.
        """
        leader = self.wait_for_leader(*among)
        if not self._stays_alone(self.spec.lease if still is None else still):
            assert self.spec.preset == "fast", "moved again"
            assert not self._long, "moved again"
            leader = self.switch_to_long_lease(*among)
            assert self._stays_alone(self.lease), "moved again"
        return leader

    def _stays_alone(self, seconds: float) -> bool:
        """Whether the scheduler that runs now is the only one for so long."""
        before, since = self.wait_for_single_run(), time.monotonic_ns()
        time.sleep(seconds)
        self.wait_for_single_run()
        return {run.pid for run in self.journal.recent() if run.last > since} == {before.pid}

    def wait_for_single_run(self) -> Run:
        """Wait until one scheduler writes on and no other; one that died counts for a moment."""
        asked = time.monotonic_ns()

        def only() -> Run | None:
            writing = self.journal.running()
            return writing[0] if len(writing) == 1 and writing[0].last > asked else None

        return wait_until(
            only, self.spec.settle_timeout, lambda: f"not one scheduler: {self.journal.running()}"
        )

    def assert_gaps_below(self, seconds: float) -> None:
        """Between any two schedulers of the journal passed less than this."""
        assert_gaps_below(self.journal, seconds)

    def assert_no_overlap(self) -> None:
        assert_no_overlap(self.journal)
        assert_terms_rise(self.journal, self.spec.mode)

    def has_forbidden_overlap(self) -> bool:
        """Two at once, where no partition excuses it."""
        is_excused = self.spec.mode == "none" or self.expects_two
        return not is_excused and bool(self.journal.verdict().overlaps)

    def failure_report(self) -> str:
        logs = (f"--- {host} ---\n{host.tail()}" for host in self.hosts)
        return "\n".join([timeline(self.journal.verdict()), *logs])


Build = Callable[[PoolSpec], Lab]  # The type of the fixture `build`.


def _brief(view: dict[str, Any] | None) -> str:
    if view is None:
        return "  (no answer)"
    members = ", ".join(
        f"{m['member']}={m['role']}{'' if m['fit'] else ' unfit'}"
        f"{'' if m['reachable'] else ' unreachable'}{' mute' if m['mute'] else ''}"
        for m in view["members"]
    )
    return f"  {view['answered_by']}: leader {view['leader'] or '-'}; {members}"
