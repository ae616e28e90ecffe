"""An operator types random commands while machines, links, files and mounts fail.

`HADELECT_BAD_DAY=SECONDS` sets the test's duration. `HADELECT_SEED=N` picks other random events.
"""

import contextlib
import random
import re
import shlex
import subprocess
import time
from collections import Counter
from collections.abc import Callable

import pytest

from tests.e2e.administrator import one_line
from tests.e2e.host import Host
from tests.e2e.judge import assert_no_overlap
from tests.e2e.lab import Lab, PoolSpec
from tests.e2e.random_faults import LENGTH, SEED, Day, cut, kill_part, one_fault, power_off
from tests.e2e.share import Share
from tests.support.waiting import wait_until

WHY = ["--reason", "he is tired"]
WAYS_OUT = re.compile("`hadelect ((?:resume|enable|undrain|retry)(?: [^-][^`]*)?)`")


class Operator:
    def __init__(self, day: Day, share: Share) -> None:
        self.day, self.lab, self.dice, self.share = day, day.lab, day.dice, share
        self.codes = Counter[int]()

    def types(self, host: Host, words: list[str]) -> subprocess.CompletedProcess[str]:
        done = host.cli(*words, within=150)
        self.day.note(f"{host}$ hadelect {shlex.join(words)}: {done.returncode} {done.stderr}")
        assert "internal error" not in done.stderr
        return done

    def idea(self, host: Host) -> list[str]:
        view = host.status() or {"paused": None, "members": [], "leader": None}
        if view["paused"] and self.dice.random() < 0.9:
            return ["resume"]
        rows = view["members"]
        lost = [word for row in rows if not row["reachable"] for word in ("--lost", row["member"])]
        one = self.dice.choice([one.name for one in self.lab.hosts if one.name != view["leader"]])
        if gone := {one.name for one in self.lab.hosts} - {row["member"] for row in rows}:
            return ["member", "add", min(gone)]
        return self.dice.choice(
            [
                ["pause", *lost, *WHY],
                ["disable", "--on", one, *lost, *WHY],
                ["handover", "--to", one],
                ["member", "remove", self.dice.choice(self.lab.hosts).name],
            ]
        )

    def command(self) -> None:
        leader = self.lab.host(self.lab.newest_run().member)
        host = leader if self.dice.random() < 0.6 else self.dice.choice(self.lab.hosts)
        self.codes[self.types(host, self.idea(host)).returncode] += 1

    def command_with_one_off(self, _: Day, host: Host) -> None:
        power_off(self.day, host)
        time.sleep(2 * self.lab.lease)
        other = self.dice.choice(self.lab.peers(host))
        self.codes[self.types(other, self.idea(other)).returncode] += 1

    def wrong_mode(self, day: Day, host: Host) -> None:
        """Restart the host in another mode, unless the pool is so small that it might adopt it."""
        if len((host.status() or {}).get("members", ())) < 3:
            return
        right = host.config.read_text()
        mode = self.dice.choice(
            [m for m in ("none", "majority", "lock") if m != self.lab.spec.mode]
        )
        day.note(f"{host} is restarted in mode {mode}")
        try:
            host.end()
            host.config.write_text(f"{right}HAD_ARBITRATION = {mode}\n")
            host.start()
            cut(day, host)
        finally:
            host.power_off()
            host.config.write_text(right)

    def bad_mount(self, day: Day, host: Host) -> None:
        day.note(f"{host} has a bad mount")
        with self.share.read_only(host):
            if self.dice.random() < 0.5:
                self.share.unmount(host)
            time.sleep(day.some_leases(3))
            self.command()

    def follows_status(self) -> bool:
        """Return whether a scheduler runs. If none runs, first follow the advice of `status`."""
        host = self.dice.choice(self.lab.hosts)
        if not self.lab.journal.running():
            for command in WAYS_OUT.findall(one_line(host.cli("status").stdout)):
                self.types(host, command.split())
        return bool(self.lab.journal.running())


@pytest.mark.timeout(LENGTH + 600)
@pytest.mark.parametrize("mode", ["majority", "lock"])
@pytest.mark.release
def test_random_commands_cause_no_overlap_and_status_always_names_a_way_out(
    build: Callable[[PoolSpec], Lab], mode: str
) -> None:
    lab = build(PoolSpec(mode, more=(("HAD_RESTART_LIMIT", 1000),)))
    day = Day(lab, random.Random(SEED))
    operator = Operator(day, Share(lab))
    faults = (
        kill_part,
        power_off,
        cut,
        operator.command_with_one_off,
        operator.wrong_mode,
        operator.bad_mount,
    )
    lab.start()
    lab.wait_for_leader()
    end = time.monotonic() + LENGTH
    with contextlib.ExitStack() as at_the_end:
        at_the_end.callback(
            lambda: print("\n".join(day.told), f"\nexit codes: {dict(operator.codes)}")
        )
        while time.monotonic() < end:
            operator.command()
            operator.command()
            one_fault(day, faults)
            wait_until(
                operator.follows_status, lab.spec.settle_timeout + 2 * 15, lab.failure_report
            )
    assert_no_overlap(lab.journal)
    assert operator.codes[0]
