"""Each `state` command succeeds, or changes nothing and says what to do, however full a disk is."""

import os
import re
from collections.abc import Callable

import grpc
import pytest

from hadelect.pb.replication_pb2 import StateRequest
from hadelect.pb.replication_pb2_grpc import StateStub
from tests.e2e.administrator import one_line, run_hadelect, wait_for_status_ok, wait_for_warning
from tests.e2e.lab import START_TIMEOUT
from tests.e2e.replicas import Replicas, scripts_in
from tests.support.waiting import wait_until

MIB = 1 << 20
DISK_MIB, LARGE_FILES, SCRIPTS = 128, 12, 200
WHY = ("--reason", "trial")


class TightPool:
    """A pool with a backup, in which one head node has all its files on a small disk."""

    def __init__(self, pool: Replicas, role: str) -> None:
        self.pool, self.disk = pool, pool.lab.disk(DISK_MIB)
        self.leader, standby, self.third = pool.lab.hosts
        self.host = host = self.leader if role == "leader" else standby
        pool.put_state_on(host, self.disk.path)
        home = {"HAD_STATE_DIR": self.disk.path / "had"}
        host.configure({**pool.lab.settings(host), **pool.settings(host), **home})
        pool.start_and_wait(leader=self.leader)
        for number in range(LARGE_FILES):
            (pool.state(self.leader) / f"large{number}").write_bytes(os.urandom(MIB))
        pool.submit(self.leader, SCRIPTS)
        self.backup = str(host.home / "backup.tar")
        run_hadelect(host, "state", "backup", self.backup)
        self.restore = ("restore", self.backup, *WHY)

    def stored(self) -> tuple[list[str], list[str]]:
        """Return the names of the versions, newest first, and of the saved copies."""
        with grpc.insecure_channel(f"unix:{self.disk.path}/had/replication.sock") as channel:
            listed = StateStub(channel).List(StateRequest(), timeout=START_TIMEOUT)
        versions = [f"{one.version.term}.{one.version.sequence}" for one in listed.versions]
        return versions, [copy.name for copy in listed.asides]

    def attempt(
        self, free: int, *words: str, advice: str = "make room", remote: bool = False
    ) -> str:
        """Leave `free` MiB free, and run `hadelect state WORDS`. Return its refusal, or ""."""
        self.disk.leave_free(free * MIB)
        pool, (versions, copies) = self.pool, self.stored()
        before = pool.lab.controllees(), scripts_in(pool.state(self.leader))
        done = (self.third if remote else self.host).cli("state", *words, within=90)
        said = one_line(done.stdout + done.stderr)
        print(f"{free} MiB free: {' '.join(words)}: {done.returncode}: {said[:600]}")
        if free:  # The scheduler cannot write to a full disk.
            last = pool.ledger.last_job()
            wait_until(lambda: pool.ledger.last_job() != last, START_TIMEOUT, lambda: said)
        if not done.returncode:
            return ""
        assert re.search(advice, said)
        assert (pool.lab.controllees(), scripts_in(pool.state(self.leader))) == before
        assert not self.leader.status()["paused"]
        later_versions, later_copies = self.stored()
        assert later_copies == copies
        # New versions displace recent ones, but only a full disk may delete the oldest version.
        assert versions[-1] in later_versions or not free
        return said

    def try_all(self, free: int, version: str) -> None:
        pool, beside = self.pool, self.disk.path / "backup.tar"
        assert not self.attempt(free, "list")
        self.attempt(free, "show", self.stored()[0][-1], advice="stored versions")
        assert not self.attempt(free, "backup", str(self.host.home / "second.tar"))
        assert bool(self.attempt(free, "backup", str(beside))) != beside.exists()
        beside.unlink(missing_ok=True)
        assert self.attempt(free, "adopt", *WHY, advice="stop the HADs")
        assert not self.attempt(free, "accept", "--accept-directory", *WHY)
        assert self.attempt(free, *self.restore, advice="make room|add --yes")
        self.attempt(free, "restore", version, *WHY, "--yes", advice="make room|stored versions")
        for remote in (False, True):
            if free:
                pool.submit(self.leader, SCRIPTS + 1)
            if not self.attempt(free, *self.restore, "--yes", remote=remote):
                pool.wait_for_scripts(SCRIPTS)
        for name in self.stored()[1][-1:]:
            self.attempt(free, "restore", name, *WHY, "--yes", "--from", self.host.name)
        for name in self.stored()[1][1:]:
            assert not self.attempt(free, "forget", name)


@pytest.mark.timeout(1800)
@pytest.mark.parametrize("levels", [(40, 20, 0), (64, 52, 46, 34, 28, 10)], ids=["some", "others"])
def test_each_command_on_a_leader_succeeds_or_changes_nothing(
    keyed: Callable[..., Replicas], levels: tuple[int, ...]
) -> None:
    tight = TightPool(keyed("majority"), "leader")
    tight.disk.leave_free(DISK_MIB // 2 * MIB)
    said = one_line(run_hadelect(tight.host, "state", *tight.restore, "--yes"))
    # The restored version stays stored while newer versions come and go.
    (version,) = re.findall(r"restored, as ([\d.]+)", said)
    for free in levels:
        tight.disk.leave_free(free * MIB)
        # On a full disk, the daemon deletes its saved copies. Wait for that, so that `attempt` does
        # not blame a command for the deletion.
        if not free:
            wait_until(lambda: not tight.stored()[1], START_TIMEOUT, tight.host.tail)
        tight.try_all(free, version)
    tight.pool.lab.assert_no_overlap()


@pytest.mark.all_variants
@pytest.mark.parametrize("way", ["make room", "--accept-unsaved"])
def test_the_advice_of_a_refused_restore_works(keyed: Callable[..., Replicas], way: str) -> None:
    tight, free = TightPool(keyed("majority"), "leader"), 40
    tight.pool.submit(tight.leader, SCRIPTS + 1)
    said = tight.attempt(free, *tight.restore, "--yes", advice=way)
    (lacking,) = re.findall(r"(\d+) MiB more", said)
    if way == "make room":  # Add 1 MiB, because the scheduler goes on writing meanwhile.
        assert not tight.attempt(free + int(lacking) + 1, *tight.restore, "--yes")
        assert [scripts_in(copy.files) for copy in tight.pool.saved(tight.host)] == [SCRIPTS + 1]
    else:
        assert not tight.attempt(free, *tight.restore, "--yes", way)
    tight.pool.wait_for_scripts(SCRIPTS)


def test_a_standby_without_room_keeps_its_state_and_says_so(keyed: Callable[..., Replicas]) -> None:
    tight = TightPool(pool := keyed("majority"), "standby")
    assert not tight.attempt(40, *tight.restore, "--yes")
    pool.submit(tight.leader, SCRIPTS + 1)
    assert tight.attempt(28, *tight.restore, "--yes")
    assert tight.attempt(28, "backup", str(tight.disk.path / "backup.tar"))
    assert not tight.attempt(12, *tight.restore, "--yes", remote=True)
    wait_for_warning(tight.leader, tight.host.name, "make room")
    assert scripts_in(pool.state(tight.host)) == SCRIPTS + 1
    tight.disk.repair()
    pool.wait_for_scripts(SCRIPTS)
    wait_for_status_ok(pool.lab.hosts)
