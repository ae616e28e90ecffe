"""The lab: the hosts of one pool on their own network, and the journal of their schedulers.

A story waits for conditions, and sleeps only if a length of time is part of its scenario. The
timeouts are generous, because the machine may be busy. The check for overlaps is exact.
"""

import signal
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from hadelect.cli.demo.journal import Run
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
from tests.support.waiting import wait_until

SCHEDULER = Path(__file__).with_name("scheduler.py")
LEASE_REMAINING = "hadelect_lease_remaining_seconds"
FAILURE_REPORT = pytest.StashKey[Callable[[], str]]()  # Printed if the test fails.
LABS = pytest.StashKey[list["Lab"]]()  # The labs that the test has built.
# The seconds that a busy machine may need to start ten processes at once.
START_TIMEOUT = 3 * PATIENCE
# A lease that outlasts the stalls of a busy machine. The leader's daemon may stall for most of a
# lease, and its supervisor or init for a quarter.
LONG_LEASE = 10.0


@dataclass(frozen=True, slots=True)
class PoolSpec:
    mode: str = "majority"
    hosts: int = 3
    witnesses: int = 0  # How many of the last hosts are witnesses.
    servers: int = 0  # Further hosts, which are not members.
    preset: str = "fast"  # An empty string selects the default timing.
    manner: str = "plain"
    weather: Weather | None = None  # Packet loss and jitter.
    more: tuple[tuple[str, object], ...] = ()  # Further configuration.

    @property
    def lease(self) -> float:
        return {"fast": 1.0, "fastest": 0.28}.get(self.preset, 3.0)

    @property
    def settle_timeout(self) -> float:
        """The seconds to wait for a leader: a lease, two election rounds, and slow starts."""
        return self.lease * 1.01 + 2 * 0.5 + START_TIMEOUT

    @property
    def takeover_timeout(self) -> float:
        """The seconds to wait for the next scheduler after a fault."""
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
        """Return a new disk that fails on demand, and is removed with the lab."""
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
        """Return the configuration of one host, as an administrator would write it."""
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
        """Wait until the hosts follow one of them whose scheduler runs, and return that leader.

        The default is all hosts that are up. They must also reach each other, and none may be mute
        or unfit. So each head node could take over afterwards.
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
        """Reload the pool with a long lease, wait until that is in force, and return the leader.

        Use this if the scheduler must not move. With a short lease, a stall of a busy machine can
        cause a failover.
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
            # In mode none, two schedulers may have started at once. The stopped one may then remain
            # the journal's newest run for two seconds.
            is_newest = among or self.newest_run().member == leader.name
            return leader if is_newest and leader.metric(LEASE_REMAINING) > lease / 2 else None

        return wait_until(patient, self.spec.settle_timeout, lambda: "no leader has a long lease")

    @property
    def lease(self) -> float:
        """The lease that is in force now."""
        return float(self._long.get("HAD_LEASE_DURATION", self.spec.lease))

    def make_leader(self, host: Host) -> None:
        """Hand over to this host unless it leads. Any host may win the first election."""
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
        """Return the scheduler that began last; it runs, or was the last to run."""
        return self.journal.newest()

    def wait_for_run_after(self, before: Run, within: float | None = None) -> Run:
        """Wait until a scheduler has started after `before`, on any host, and return its run."""

        def begun() -> Run | None:
            newest = self.journal.newest()
            return newest if newest.pid > before.pid else None

        longer = self.lease - self.spec.lease
        limit = self.spec.takeover_timeout + longer if within is None else within
        return wait_until(begun, limit, lambda: f"no scheduler began within {limit:.1f} s")

    def wait_for_one_scheduler(self, *among: Host, still: float | None = None) -> Host:
        """Wait for a leader, assert that only its scheduler runs for a while, and return it.

        The check lasts for `still` seconds, or for the preset's lease. The fast preset's lease can
        run out on a busy machine, so the check is then repeated once with a long lease.
        """
        leader = self.wait_for_leader(*among)
        if not self._stays_alone(self.spec.lease if still is None else still):
            assert self.spec.preset == "fast", "the scheduler has moved or restarted"
            assert not self._long, "the scheduler has moved or restarted"
            leader = self.switch_to_long_lease(*among)
            assert self._stays_alone(self.lease), "the scheduler has moved or restarted"
        return leader

    def _stays_alone(self, seconds: float) -> bool:
        """Return whether the present scheduler is the only one for `seconds`."""
        before, since = self.wait_for_single_run(), time.monotonic_ns()
        time.sleep(seconds)
        self.wait_for_single_run()
        return {run.pid for run in self.journal.recent() if run.last > since} == {before.pid}

    def wait_for_single_run(self) -> Run:
        """Wait until exactly one scheduler writes to the journal. This asks no member."""
        asked = time.monotonic_ns()

        def only() -> Run | None:
            writing = self.journal.running()
            return writing[0] if len(writing) == 1 and writing[0].last > asked else None

        return wait_until(
            only, self.spec.settle_timeout, lambda: f"not one scheduler: {self.journal.running()}"
        )

    def assert_gaps_below(self, seconds: float) -> None:
        assert_gaps_below(self.journal, seconds)

    def assert_no_overlap(self) -> None:
        assert_no_overlap(self.journal)
        assert_terms_rise(self.journal, self.spec.mode)

    def has_forbidden_overlap(self) -> bool:
        is_excused = self.spec.mode == "none" or self.expects_two
        return not is_excused and bool(self.journal.verdict().overlaps)

    def failure_report(self) -> str:
        logs = (f"--- {host} ---\n{host.tail()}" for host in self.hosts)
        return "\n".join([timeline(self.journal.verdict()), *logs])


type Build = Callable[[PoolSpec], Lab]  # The type of the fixture `build`.


def _brief(view: dict[str, Any] | None) -> str:
    if view is None:
        return "  (no answer)"
    members = ", ".join(
        f"{m['member']}={m['role']}{'' if m['fit'] else ' unfit'}"
        f"{'' if m['reachable'] else ' unreachable'}{' mute' if m['mute'] else ''}"
        for m in view["members"]
    )
    return f"  {view['answered_by']}: leader {view['leader'] or '-'}; {members}"
