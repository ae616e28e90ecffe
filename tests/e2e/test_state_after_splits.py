"""In mode none, a second leader never costs the pool its jobs without a saved copy."""

import shutil

from tests.e2e.replicas import Replicated, scripts_in
from tests.support.waiting import wait_until


def test_a_split_that_heals_during_the_pre_start_hook_loses_no_job(replicated: Replicated) -> None:
    """The member with the higher priority is cut off, and stays the leader after the split."""
    pool = replicated("none")
    first, second, _ = pool.lab.hosts
    began, may_end, hook = (first.home / name for name in ("began", "may_end", "hook"))
    hook.write_text(f"#!/bin/sh\ntouch {began}\nuntil [ -e {may_end} ]; do sleep 0.05; done\n")
    hook.chmod(0o755)
    may_end.touch()
    first.configure({**pool.lab.settings(first), **pool.settings(first), "HAD_PRE_START": hook})
    pool.start_and_wait(leader=second)
    before = pool.lab.newest_run()
    may_end.unlink()
    began.unlink(missing_ok=True)
    first.net.cut(first.number)
    wait_until(began.exists, pool.lab.spec.settle_timeout, first.tail)
    pool.wait_for_more_jobs(50)
    first.net.mend(first.number)
    wait_until(lambda: not pool.lab.controllees(), pool.lab.spec.settle_timeout, second.tail)
    may_end.touch()
    pool.lab.wait_for_run_after(before, pool.lab.spec.settle_timeout)
    pool.assert_lost_nothing()


def test_a_reinstalled_leader_that_uses_its_term_again_replaces_no_unsaved_state(
    replicated: Replicated,
) -> None:
    pool = replicated("none")
    first = pool.start_and_wait(scripts=10)
    others, before = pool.lab.peers(first), pool.lab.newest_run()
    pool.power_cut()
    shutil.rmtree(first.home / "state")
    shutil.rmtree(pool.state(first))
    pool.start_without_the_others(first)
    again = pool.lab.wait_for_run_after(before, pool.lab.spec.settle_timeout + 20)
    assert again.term == before.term
    pool.wait_for_more_jobs(100)
    pool.start_all(*others)
    pool.wait_for_current_copies()
    assert 10 in [scripts_in(copy.files) for copy in pool.alarms()], pool.saved()
