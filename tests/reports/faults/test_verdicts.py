"""One verdict on each of some dozens of pools, compared with what release 0.4.0 said."""

import json
from pathlib import Path

import pytest

from hadelect.cli.check_pool import report_of
from hadelect.core.frozen import replace
from hadelect.core.membership.pool_config import settings_of
from hadelect.core.reported_fault import ReportedFault
from hadelect.core.vocabulary import PoolConfig
from hadelect.had.telemetry.metrics import Metrics, health_readings
from hadelect.reports.faults.fault import FaultSeverity
from hadelect.reports.faults.finder import faults_of
from hadelect.reports.faults.health import judge_pool
from hadelect.reports.status.reply import status_of
from hadelect.reports.status.status_json import reply_in, status_dict
from hadelect.schedulers.interface import ClusterFindings
from tests.reports.faults.pools import NOW, OFF, POOLS, A, B, C, copy, paths, pool, view_of

HERE = Path(__file__).parent
THEN = {
    one["pool"]: one for one in map(json.loads, (HERE / "0.4.0.jsonl").read_text().splitlines())
}
# The exit code of `status` and the verdict of `check pool`, where 0.4.0 was wrong.
CORRECTED = {
    "the standby has no copy": (1, "warning"),
    "the standby's copy is too old": (1, "warning"),
    "the standby's lag is unknown": (1, "warning"),
    "the copies conflict": (1, "critical"),
    "the standby replicates nothing": (1, "warning"),
    "the standby does not hear the witness": (1, "warning"),
    "the witness cannot write": (1, "warning"),
}
# The names of all faults, whether the standby takes over, and whether users are served.
NAMED = {
    "well, seen by the standby": ("", "yes", True),
    "a small lag": ("", "yes", True),
    "the standby is off": ("unreachable", "no", True),
    "the standby is off in mode none": ("unreachable possible_split_brain", "no", True),
    "the witness is off": ("unreachable", "no", True),
    "only a standby is left": ("too_few_members unreachable unreachable", "no", False),
    "the scheduler starts": ("scheduler_starting", "yes", False),
    "the scheduler cannot be killed": ("stop_failed", "yes", False),
    "paused": ("paused", "no", True),
    "paused and stopped": ("scheduler_stopped paused", "no", False),
    "disabled": ("disabled", "no", True),
    "drained": ("drained", "no", True),
    "drained and not ready": ("drained of_a_later_release", "no", True),
    "the standby is not ready": ("of_a_later_release", "last resort", True),
    "the standby cannot write": ("state_dir_fails", "no", True),
    "the standby is in its cooldown": ("scheduler_exits", "no", True),
    "a foreign scheduler on the standby": ("foreign_scheduler", "no", True),
    "a foreign scheduler on the witness": ("foreign_scheduler", "yes", True),
    "the replication daemons cannot talk": ("replication_cut", "yes", True),
    "the standby has no copy": ("copy_unusable", "no", True),
    "the copies conflict": ("copies_conflict", "yes", True),
    "the standby replicates nothing": ("replication_off", "no", True),
    "the standby does not hear the witness": ("too_few_votes", "no", True),
    "the witness cannot write": ("gives_no_vote", "no", True),
}
each_pool = pytest.mark.parametrize("name", POOLS)


def verdicts(view):
    return judge_pool(view).code, report_of(view, [], ClusterFindings()).status


@each_pool
def test_the_exit_codes_stay_apart_from_the_corrections(name):
    then = THEN[name]["status"], THEN[name]["check"]
    assert CORRECTED.get(name) != then
    assert verdicts(view_of(**POOLS[name])) == CORRECTED.get(name, then)


def test_the_json_keys_stay():
    keys = set().union(*(paths(status_dict(view_of(**how))) for how in POOLS.values()))
    assert set((HERE / "0.4.0-keys.txt").read_text().split()) <= keys


@pytest.mark.parametrize("name", NAMED)
def test_faults_have_names_and_effects(name):
    view = view_of(**POOLS[name])
    health = judge_pool(view)
    names = " ".join(fault.name for fault in health.all)
    assert (names, health.takeover(view.members[1])[0], health.serves_users) == NAMED[name]


def test_an_unfinished_change_of_the_members_is_a_fault_if_it_prevents_a_failover():
    """The new list lacks the witness, so the standby would need the leader's vote."""
    facts, state = pool(me=B)
    before = settings_of(facts.rules)
    config = PoolConfig(64, 2, replace(before, witnesses=()), before)
    state = replace(state, record=replace(state.record, config=config))
    rules = replace(facts.rules, lists=((A, B), (A, B, C)))
    health = judge_pool(status_of(replace(facts, rules=rules), {}, state, NOW))
    assert [(one.name, one.member) for one in health.degrading] == [("too_few_votes", B)]


def test_a_voter_that_the_leader_does_not_hear_is_a_fault():
    """A standby that has just woken from a freeze still believes that a dead witness is alive."""
    health = judge_pool(view_of(me=B, cm1={"hears": (B,)}))
    assert [(one.name, one.member) for one in health.degrading] == [("follows_another", C)]


@each_pool
def test_json_metrics_and_check_pool_show_the_same_faults(name):
    facts, state = pool(**POOLS[name])
    view, metrics = view_of(**POOLS[name]), Metrics()
    health, document = judge_pool(view), status_dict(view)
    scraped = metrics.text(facts.rules, state, NOW, health_readings(health)).decode()
    report = report_of(view, [], ClusterFindings())
    assert [one["name"] for one in document["all_faults"]] == [one.name for one in health.all]
    for fault in health.all:
        assert f'member="{fault.member}",name="{fault.name}"' in scraped
        assert (str(fault) in report.critical) is (fault.severity is FaultSeverity.CRITICAL)
        assert str(fault) in report.critical + report.warnings
    if health.code == 0:
        assert document["standbys"] == [{"member": B, "takes_over": "yes", "fault": None}]
        assert view.failures_left == 1


@each_pool
def test_a_user_without_the_key_gets_the_same_status_by_http(name):
    view = view_of(**POOLS[name])
    view.members[0].proved_at = 1_800_000_000
    document = json.loads(json.dumps(status_dict(view)))
    assert status_dict(reply_in(document)) == document


@pytest.mark.parametrize("document", [[], 7, {"members": [1]}, {"paused": {"x": 1}}, {"term": "x"}])
def test_json_that_is_no_status_is_refused(document):
    with pytest.raises(ValueError, match="something else"):
        reply_in(document)


@pytest.mark.parametrize(("lag_ms", "is_named"), [(2000, False), (41_000, True)])
def test_a_leader_that_must_stay_names_the_loss_and_the_consent(lag_ms, is_named):
    unable = {"faults": (ReportedFault("leader_cannot_serve", "its disk is full"),)}
    health = judge_pool(view_of(cm1=unable, cm2=copy(lag_ms=lag_ms)))
    texts = [fault.text for fault in health.degrading if fault.name == "move_would_lose"]
    assert ["the last 41 s" in text and "--force" in text for text in texts] == [True] * is_named


def test_a_primary_that_is_far_behind_causes_only_a_warning():
    view = view_of(cm2=copy(lag_ms=41_000))
    assert not judge_pool(view).all
    view.members[1].primary = True
    assert [(it.name, it.severity) for it in judge_pool(view).all] == [
        ("move_would_lose", FaultSeverity.WARNING)
    ]


@pytest.mark.parametrize(("gone", "remedy"), [(2, "add a witness"), (1, "remove the witness")])
def test_two_voters_are_a_fault_only_while_the_leader_needs_a_majority(gone, remedy):
    def faults(**how):
        view = view_of(me=A, **how)
        del view.members[gone]
        return {one.name: one.text for one in judge_pool(view).degrading}

    assert faults()["needs_both_members"].endswith(remedy)
    assert not faults(mode="none")
    assert list(faults(**POOLS["disabled"])) == ["disabled"]


@pytest.mark.parametrize(
    ("how", "name"),
    [
        ({"cm3": {"vote_embargoed": True}}, "member_starting"),
        ({"cm3": None}, "too_few_members"),
        ({"cm2": {"leader": None, "term": 0}}, "member_starting"),
        ({"cm2": {"leader": None, "term": 0, "hears": (C,)}}, "follows_another"),
        ({"cm2": {"leader": None}}, "follows_another"),
    ],
)
def test_a_pool_that_is_only_starting_does_not_look_broken(how, name):
    view = view_of(me=A, **how)
    assert judge_pool(view).takeover(view.members[1]) == ("no", name)


@pytest.mark.parametrize(("dead", "other"), [(A, B), (B, A)])
def test_a_dead_replication_daemon_gets_one_line(dead, other):
    down = ReportedFault("replication_down", "it does not answer")
    unfit = {"fit": False, "unfit": down} if dead == B else {}
    changes = {
        dead[:3]: copy(problem=down) | unfit,
        other[:3]: copy(unreachable=((dead, "refused"),)),
    }
    assert [fault.name for fault in faults_of(view_of(**changes))] == ["replication_down"]


def test_members_that_an_expiry_has_cut_off_are_not_taken_for_stopped_or_lost():
    view = view_of(me=B, cm1=OFF, cm3=OFF)
    view.notices.add(name="certificate_expired", text="the certificate has expired")
    first, *others = faults_of(view)
    assert first.facts["advice"].startswith("renew the expired certificates")
    assert f"{A} is unreachable" in [fault.text for fault in others]
