"""`lost`, `status` and `monitor` name each saved copy with writes that the pool lacks."""

import json

import pytest

from tests.e2e.administrator import run_hadelect, wait_for_status_text
from tests.e2e.host import Host
from tests.e2e.replicas import Replicas, Replicated
from tests.support.waiting import wait_until


def named_by_lost(host: Host) -> list[dict[str, object]]:
    return json.loads(run_hadelect(host, "lost", "--format", "json"))["saved_copies"]


def cut_off_until_another_leads(pool: Replicas, host: Host) -> None:
    before = pool.lab.newest_run()
    host.net.cut(host.number)
    pool.lab.wait_for_run_after(before)
    pool.wait_for_more_jobs(50)
    host.net.mend(host.number)
    pool.lab.wait_for_one_scheduler()
    wait_until(pool.saved, pool.lab.spec.settle_timeout, host.tail)
    pool.wait_for_current_copies()


def test_the_writes_of_a_cut_off_leader_are_told_until_their_copy_is_deleted(
    replicated: Replicated,
) -> None:
    pool = replicated("majority")
    old = pool.start_and_wait()
    pool.wait_for_current_copies()
    assert not named_by_lost(old)
    cut_off_until_another_leads(pool, old)
    (copy,) = pool.saved(old)
    directory = str(copy.path)
    pool.stop(old)
    pool.start(old)
    pool.wait_for_current_copies()
    for host in pool.lab.hosts:
        wait_for_status_text(host, directory)
        assert directory in run_hadelect(host, "lost")
    assert "note: " in run_hadelect(old, "status")
    assert directory in run_hadelect(old, "monitor", "--since", "1h", code=1)
    assert not pool.alarms()
    run_hadelect(old, "state", "forget", copy.name)
    run_hadelect(old, "handover", "--reason", "a planned move loses nothing")
    pool.wait_for_current_copies()
    assert not named_by_lost(old)
    assert "writes_left_behind" not in run_hadelect(old, "status")


@pytest.mark.parametrize("number", [0, 1], ids=["the old leader wins", "the new leader wins"])
def test_the_losing_side_of_a_short_split_has_an_alarm(replicated: Replicated, number: int) -> None:
    pool = replicated("none")
    old = pool.start_and_wait(leader=pool.lab.hosts[number])
    pool.wait_for_current_copies()
    cut_off_until_another_leads(pool, old)
    assert pool.alarms() == pool.saved()
    wait_for_status_text(old, "two schedulers ran at once, and")
    assert {copy["has_alarm"] for copy in named_by_lost(old)} == {True}
