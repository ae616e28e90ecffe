"""Replication copies only the new end of an append-only file, but also finds other changes."""

from collections.abc import Callable
from contextlib import closing

import pytest

from hadelect.replication.files.manifest import BLOCK
from tests.e2e.host import Host
from tests.e2e.journals import JOURNAL, WITH_MODULE
from tests.e2e.replicas import Replicas
from tests.replication.journal_writer import Writer
from tests.support.waiting import wait_until

MIDDLE = 20 * BLOCK
WARNING = f"{JOURNAL} was changed in place"


def start_pool(pool: Replicas) -> Host:
    for host in pool.lab.hosts:
        host.start_replication(*WITH_MODULE)
    pool.lab.start()
    pool.lab.switch_to_long_lease(lease=5)
    return pool.wait_for_current_copies()


def wait_for_equal_copies(pool: Replicas, writer: Writer) -> None:
    def differing() -> list[str]:
        copies = {host.name: pool.state(host) / JOURNAL for host in pool.lab.hosts}
        wanted = writer.path.read_bytes()
        return [name for name, it in copies.items() if not it.exists() or it.read_bytes() != wanted]

    wait_until(
        lambda: not differing(),
        pool.lab.spec.settle_timeout,
        lambda: f"it differs on {differing()}",
    )


def append_lines(pool: Replicas, writer: Writer) -> None:
    for length in (2 * MIDDLE, 100, 100):
        writer.append(length)
        wait_for_equal_copies(pool, writer)


@pytest.mark.parametrize("found_by", ["comparison", "handover"])
def test_a_change_in_the_middle_of_an_append_only_file_is_copied_with_a_warning(
    replicated: Callable[..., Replicas], found_by: str
) -> None:
    pool = replicated("majority", REPLICATION_INTERVAL=3 if found_by == "comparison" else 300)
    leader = start_pool(pool)
    with closing(Writer(pool.state(leader) / JOURNAL)) as writer:
        append_lines(pool, writer)
        with pool.frozen(leader):  # The daemon must see the change and the new line together.
            writer.overwrite(MIDDLE)
            writer.append()
        if found_by == "handover":
            answer = leader.cli("handover", "--reason", "maintenance")
            assert answer.returncode == 0, answer.stderr
            assert pool.wait_for_current_copies() is not leader
        wait_for_equal_copies(pool, writer)
    wait_until(lambda: WARNING in leader.log.read_text(), pool.lab.spec.settle_timeout, leader.tail)
    assert not pool.saved()
    pool.lab.assert_no_overlap()
