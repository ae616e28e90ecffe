"""The pool as one member sees it, in a reply, in JSON and as a page."""

import pytest

from hadelect.core.frozen import replace
from hadelect.core.member import boot
from hadelect.core.replication.events import UNKNOWN_MS
from hadelect.core.replication.versions import Replica, Version
from hadelect.core.state import Check, State
from hadelect.core.vocabulary import ActionKind, Hold, Millis, Name, Role
from hadelect.had.telemetry.metrics import Metrics
from hadelect.pb.control_pb2 import ReplicaStatus
from hadelect.reports.faults.copies import copy_faults
from hadelect.reports.faults.fault import FaultSeverity
from hadelect.reports.faults.health import HealthCode, judge_pool
from hadelect.reports.faults.notices import hold_warning
from hadelect.reports.status.explanation import explain_reply
from hadelect.reports.status.pages import line_of, page
from hadelect.reports.status.reply import status_of
from hadelect.reports.status.status_json import status_dict
from tests.core.leader_with_hooks import DONE, FAILED, finish_next_probe, probed_leader
from tests.core.member import with_peer
from tests.reports.faults import pools
from tests.reports.status.standby_state import (
    FACTS,
    LEADS,
    NOW,
    OWN,
    RULES,
    THEIRS,
    A,
    B,
    C,
    follower,
    replicating,
)
from tests.support.faults import some_fault


def test_the_json_has_the_keys_and_values_that_scripts_expect() -> None:
    told = status_dict(status_of(FACTS, {A: "0ther"}, follower(), NOW))
    assert (told["pool"], told["leader"], told["term"]) == ("pool", A, 64)
    assert (told["arbitration"], told["paused"], told["answered_by"]) == ("majority", None, B)
    assert told["faults"] == list(judge_pool(status_of(FACTS, {}, follower(), NOW)).faults) != []
    leader, own, witness = told["members"]
    assert leader == {
        "member": A,
        "priority": 1,
        "primary": True,
        "role": "LEADER",
        "reachable": True,
        "fit": True,
        "unfit_because": "",
        "drained": False,
        "drained_because": "",
        "unready_because": "",
        "faults": [],
        "unfit_name": "",
        "unready_name": "",
        "fault_names": [],
        "lacks_votes_of": [],
        "too_few_voters": False,
        "mute": False,
        "term": 64,
        "leader": A,
        "last_heard_seconds": 0.2,
        "hears": [B],
        "version": "0.2.0",
        "config_digest": "0ther",
        "witness": False,
        "proved_at": None,
        "controllee": {
            "name": "NEGOTIATOR",
            "state": "running",
            "pid": 4711,
            "since": "2026-01-01T00:00:00Z",
            "restarts": 2,
            "check": None,
        },
        "replica": None,
    }
    assert (own["role"], own["reachable"], own["controllee"]["state"]) == (
        "PASSIVE",
        True,
        "stopped",
    )
    assert (witness["witness"], witness["priority"], witness["role"]) == (True, None, "UNREACHABLE")
    assert (witness["reachable"], witness["last_heard_seconds"]) == (False, None)


def test_a_silent_members_last_role_fitness_and_scheduler_are_not_shown() -> None:
    (silent, *_) = status_dict(status_of(FACTS, {}, follower(), Millis(NOW + 9000)))["members"]
    assert (silent["role"], silent["term"]) == ("UNREACHABLE", 64)
    assert (silent["fit"], silent["hears"], silent["leader"]) == (False, [], None)
    assert {silent["controllee"][key] for key in ("state", "pid", "since")} == {None}


@pytest.mark.parametrize(
    ("check", "told"),
    [
        (Check(), "none"),
        (Check(due=NOW), "unknown"),
        (Check(id=7), "unknown"),
        (Check(due=NOW, passed=True), "passing"),
        (Check(due=NOW, passed=True, because="cannot run it"), "unknown"),
        (Check(due=NOW, failures=2, because="exit code 1"), "failing"),
    ],
)
def test_the_member_that_answers_shows_the_state_of_its_probe(check: Check, told: str) -> None:
    facts = replace(FACTS, rules=replace(RULES, actions=(ActionKind.CHECK,)))
    state = replace(follower(), check=check)
    own = status_dict(status_of(facts, {}, state, NOW))["members"][1]["controllee"]["check"]
    assert own == {"state": told, "failures": check.failures, "because": check.because}
    own = status_dict(status_of(FACTS, {}, state, NOW))["members"][1]["controllee"]["check"]
    assert own["state"] == "none"


def test_another_configuration_another_version_and_a_refusal_are_warnings() -> None:
    state = follower()
    state = with_peer(state, replace(state.peer(C), refused_because="HAD_POOL is 'x' here"))
    warnings = status_of(FACTS, {A: "0ther"}, state, NOW).warnings
    assert list(warnings) == [
        "a warning of the configuration",
        (
            "cm2:1 (c0ffee) has another configuration than cm1:1 (0ther):"
            " compare what `hadelect check config --format json` says on them"
        ),
        "cm1:1 runs version 0.2.0, this member 0.1.0",
        "refuses cm3:1: HAD_POOL is 'x' here",
    ]


@pytest.mark.parametrize(("ages", "warned"), [((), False), ((9,), False), ((9, 40), True)])
def test_a_scheduler_that_ends_again_and_again_gets_a_warning(
    ages: tuple[int, ...], warned: bool
) -> None:
    """The scheduler is restarted at once, so its state alone would not show the exits."""
    exits = tuple(Millis(NOW - 1000 * age) for age in ages)
    state = replace(follower(), role=Role.LEADER, leader=B, exits=exits)
    words = f"NEGOTIATOR ended 2 times within 300 s: `hadelect history --member {B}` says why"
    assert (words in status_of(FACTS, {}, state, NOW).warnings) is warned


def test_a_peer_not_heard_for_a_lease_is_unreachable() -> None:
    later = Millis(NOW + 3000)
    reply = status_of(FACTS, {}, follower(), later)
    assert reply.members[0].role == "UNREACHABLE"
    assert reply.leader == ""
    assert "cm1:1  UNREACHABLE, last heard 3.2 s ago" in page(reply)
    assert "cm3:1  UNREACHABLE, never heard" in page(reply)
    assert line_of(reply).startswith("leader (none), term 64; cm1:1 UNREACHABLE, cm2:1 PASSIVE")


def test_two_leaders_are_both_named_in_a_warning() -> None:
    state = follower()
    also = replace(LEADS, leader=C)
    state = with_peer(state, replace(state.peer(C), heard_at=NOW, peer_state=also))
    warnings = status_of(FACTS, {}, state, NOW).warnings
    assert "split brain: 2 members say that they lead: cm1:1, cm3:1" in warnings


def test_a_pool_without_a_fit_member_gets_a_warning_unless_a_peer_is_refused() -> None:
    state = boot(RULES, None, False, NOW).state
    warnings = status_of(FACTS, {}, state, NOW).warnings
    assert "no leader: no member that is reachable is fit and undrained" in warnings
    state = with_peer(state, replace(state.peer(A), refused_because="HAD_POOL is 'x' here"))
    assert not any("no leader" in text for text in status_of(FACTS, {}, state, NOW).warnings)


def test_each_row_shows_the_copy_that_its_member_reports() -> None:
    state = replicating(OWN, THEIRS)
    told = status_dict(status_of(FACTS, {}, state, NOW))["members"]
    assert told[1]["replica"] == {
        "version": "64.5",
        "lag_seconds": 100.0,
        "digest": "ab",
        "known": "64.6",
        "ready": True,
        "problem": "",
        "unreachable": [],
        "warnings": [],
        "problem_name": "",
        "warning_names": [],
        "unreachable_because": [],
        "needs_consent": False,
        "fetched_percent": None,
    }
    later = status_dict(status_of(FACTS, {}, state, Millis(NOW + 500)))["members"]
    assert later[1]["replica"]["lag_seconds"] == 100.5
    assert told[0]["replica"]["known"] is None
    assert told[2]["replica"] is None
    lines = page(status_of(FACTS, {}, state, NOW))
    assert "stopped, copy 64.5, 100.0 s behind" in lines
    assert "no copy yet" in page(status_of(FACTS, {}, replicating(Replica(), None), NOW))


def test_the_lag_is_not_blamed_while_no_scheduler_runs() -> None:
    """After a clean stop, even a short lag needs consent."""
    view = status_of(FACTS, {}, replicating(OWN, THEIRS), NOW)
    view.members[0].controllee.state = "stopped"
    view.members[1].replica.needs_consent = True
    (text,) = [one.text for one in copy_faults(view) if one.name == "copy_unusable"]
    assert text.startswith(f"{B} may lack the newest state")


@pytest.mark.parametrize(
    ("version", "is_cut", "blamed"), [("", False, A), ("1.1", False, B), ("", True, B)]
)
def test_a_leader_without_a_newer_version_is_blamed_for_the_lag(version, is_cut, blamed) -> None:
    view = status_of(FACTS, {}, replicating(OWN, THEIRS), NOW)
    leader, standby = view.members[:2]
    standby.replica.version = version or leader.replica.version
    standby.replica.digest, standby.replica.needs_consent = leader.replica.digest, True
    standby.replica.unreachable[:] = [A] * is_cut
    standby.role, standby.fit, standby.mute = "PASSIVE", True, False
    health = judge_pool(view)
    (fault,) = [one for one in health.all if one.name in ("copy_unusable", "leader_version_old")]
    assert fault.member == blamed
    assert health.takeover(standby) == ("no", fault.name)


@pytest.mark.parametrize(
    ("percent", "work"),
    [(40, "copying the newest state (40% done)"), (None, "preparing the state (7 files so far)")],
)
def test_status_says_that_users_wait_for_a_copy(percent, work) -> None:
    view = status_of(FACTS, {}, replicating(OWN, THEIRS), NOW)
    leader = view.members[0]
    leader.controllee.state = "starting"
    leader.replica.CopyFrom(ReplicaStatus(fetched_percent=percent, prepared_files=7))
    (fault,) = [one for one in judge_pool(view).all if one.name == "scheduler_starting"]
    assert fault.text.endswith(f"not served, because {A} is still {work}")


def test_old_or_conflicting_copies_and_a_leader_that_sends_nothing_are_warnings() -> None:
    facts = replace(FACTS, rules=replace(RULES, max_lag_ms=Millis(99_000)))
    assert list(status_of(facts, {}, replicating(OWN, THEIRS), NOW).warnings)[-2:] == [
        (
            f"{B}'s copy is 100 s behind, which is too much for REPLICATION_MAX_LAG, so it could"
            " not take over; if no transfer is under way, see"
            " `journalctl -u hadelect-replication` there"
        ),
        f"{A} and {B} hold different states 64.5: `hadelect state list` on both",
    ]
    alone = replace(
        replicating(replace(THEIRS, problem=some_fault("no answer")), None), role=Role.LEADER
    )
    told = status_of(facts, {}, alone, NOW).warnings
    assert f"the changes of the leader {B} reach no standby: no answer" in told
    for own in (OWN, None):  # A standby and a witness must both report the fault.
        follows = replicating(OWN, replace(THEIRS, problem=some_fault("no answer")))
        view = status_of(facts, {}, replace(follows, replica=own), NOW)
        said = f"the changes of the leader {A} reach no standby: no answer"
        assert said in view.warnings
        assert said in judge_pool(view).faults


def test_replication_daemons_that_cannot_talk_are_one_fault_for_each_pair() -> None:
    """Either daemon may report the fault. A member that is unreachable anyway does not get it."""
    lost = {name: replace(OWN, unreachable=((name, "no answer"),)) for name in (A, B, C)}
    for own, theirs in ((lost[A], THEIRS), (OWN, lost[B]), (lost[A], lost[B])):
        view = status_of(FACTS, {}, replicating(own, theirs), NOW)
        told = [warning for warning in view.warnings if "cannot talk" in warning]
        assert told == [f"the replication daemons of {A} and {B} cannot talk: no answer"]
        assert judge_pool(view).faults.count(told[0]) == 1
    view = status_of(FACTS, {}, replicating(lost[C], lost[C]), NOW)
    assert not [warning for warning in view.warnings if "cannot talk" in warning]
    assert not [fault for fault in judge_pool(view).faults if "cannot talk" in fault]


def test_the_banner_of_a_new_pool_advises_activate() -> None:
    """`systemctl start` would skip the checks for a second scheduler."""
    view = status_of(FACTS, {}, boot(RULES, None, False, NOW).state, NOW)
    assert status_dict(view)["page"]["banner"][0]["command"] == "hadelect activate"
    view.agreed.number = 1
    assert status_dict(view)["page"]["banner"][0]["command"] == "systemctl start hadelect-had"


def test_a_warning_that_explains_a_fault_is_in_the_banner_and_not_below_it() -> None:
    own = replace(OWN, unreachable=((A, "cut"),))
    view = status_of(
        FACTS, {}, replicating(own, replace(THEIRS, problem=some_fault("no answer"))), NOW
    )
    told = status_dict(view)["page"]
    last = told["banner"][-3:-1]
    assert [(line["kind"], line["member"]) for line in last] == [
        ("of_a_later_release", A),
        ("replication_cut", A),
    ]
    for line in last:
        assert line["text"] not in told["below"]["warnings"]
        assert line["text"] in told["below_stale"]["warnings"]
    assert "no answer" in told["below"]["quoted"]


def test_a_drain_hides_no_other_fault() -> None:
    """`undrain` does not make a head node ready, and does not give it its vote."""
    view = status_of(FACTS, {}, follower(), NOW)
    own = view.members[1]
    own.drained, own.fit, own.mute, own.unready_because = True, True, True, "no address"
    assert judge_pool(view).faults[:3] == (
        f"{B} is drained; `hadelect undrain {B}` ends this",
        f"{B} is not ready yet: no address",
        f"{B} has just started: it may not vote yet",
    )


def test_a_member_whose_configuration_differs_from_all_others_names_itself_once() -> None:
    state = follower()
    state = with_peer(state, replace(state.peer(C), heard_at=NOW))
    warnings = status_of(FACTS, {A: "0ther", C: "0ther"}, state, NOW).warnings
    (said,) = (text for text in warnings if "another configuration" in text)
    assert said.startswith(f"{B} (c0ffee) has another configuration than {A}, {C} (0ther)")


def test_probes_that_fail_within_the_start_grace_are_a_warning_until_one_passes() -> None:
    member = probed_leader(start_grace_ms=Millis(5000))

    def warned() -> bool:
        view = status_of(replace(FACTS, rules=member.rules), {}, member.state, member.now)
        return any("has passed yet" in text for text in view.warnings)

    assert not warned()
    finish_next_probe(member, FAILED)
    assert warned()
    finish_next_probe(member, DONE)
    assert not warned()


def test_the_text_page_gives_advice_below_the_warnings() -> None:
    lines = page(status_of(FACTS, {}, follower(), Millis(NOW + 9000))).splitlines()
    advice = next(line for line in lines if line.startswith("what to do: start the members"))
    assert lines.index(advice) > lines.index(f"warning: {FACTS.notices[0].text} [config_warning]")


def test_a_machine_that_is_no_member_does_not_judge_the_pool() -> None:
    """Such a machine hears no member, even if the pool has a leader."""
    facts = replace(FACTS, rules=replace(RULES, me=Name("cm4:1")))
    text = page(status_of(facts, {}, boot(facts.rules, None, False, NOW).state, NOW))
    assert "no leader" not in text.lower()


def test_an_unfenced_member_does_not_promise_a_single_scheduler() -> None:
    assert "never two" in status_of(FACTS, {}, follower(), NOW).promise
    promise = status_of(replace(FACTS, may_escape=True), {}, follower(), NOW).promise
    assert promise.startswith("never two schedulers, unless a process escapes")
    last = explain_reply(RULES, follower(), B, NOW, may_escape=True).lines[-1]
    assert last.text == f"promise: {promise}"


def test_explain_ends_with_the_same_promise_as_status() -> None:
    last = explain_reply(RULES, follower(), B, NOW).lines[-1]
    assert last.text == f"promise: {status_of(FACTS, {}, follower(), NOW).promise}"


def test_a_timed_pause_whose_holder_is_silent_names_both_ways_out() -> None:
    """The operator can wait a fifth longer than the pause, or declare the holder lost."""
    hold = Hold(A, is_pause=True, because="upgrade (alice)", since=0, until=3000)
    facts = replace(FACTS, rules=replace(RULES, hold=hold))
    (said,) = hold_warning(status_of(facts, {}, follower(), Millis(NOW + 9000)))
    assert "it ends by itself, not before 1970-01-01T01:00:00Z" in said
    assert f"`hadelect resume --lost {A}`" in said


PAUSE = Hold(A, is_pause=True, because="upgrade (alice)", since=0, until=0)
PAUSED = replace(FACTS, rules=replace(RULES, hold=PAUSE))


def test_the_advice_for_a_silent_holder_of_a_pause_begins_with_the_safe_step() -> None:
    said = status_of(PAUSED, {}, follower(), Millis(NOW + 9000)).warnings[-1]
    steps = [f"{A} does not answer", "start hadelect there", "switch it off", "--lost"]
    assert sorted(steps, key=said.index) == steps


def test_a_holder_of_a_pause_that_answers_is_not_called_lost() -> None:
    """The member may have just started, for example."""
    (said,) = hold_warning(status_of(PAUSED, {}, replace(follower(), leader=None), NOW))
    assert said.endswith(f"`hadelect explain {A}` says why")


def test_the_page_names_a_pause_only_in_the_promise_and_in_the_warning() -> None:
    reply = status_of(PAUSED, {}, follower(), NOW)
    assert page(reply, [f"- promise: {reply.promise}"]).count("keeps the scheduler") == 2


def test_a_crash_loop_on_the_last_fit_member_gets_the_advice_to_retry() -> None:
    reply = status_of(FACTS, {}, follower(), NOW)
    reply.members[0].controllee.state = "stopped"
    reply.members[1].fit = False
    fault = judge_pool(reply).faults[0]
    assert "keeps trying to start it" in fault
    assert f"`hadelect retry {A}`" in fault


def test_a_warning_about_a_copy_degrades_the_pool_while_its_member_lives() -> None:
    ours = Replica(warnings=(some_fault("ours: mend it"),))
    theirs = Replica(warnings=(some_fault("theirs: mend it"),))
    state = replicating(ours, theirs)
    reply = status_of(FACTS, {}, state, NOW)
    assert judge_pool(reply).faults[-2:] == (f"{A}: theirs: mend it", f"{B}: ours: mend it")
    assert f"degraded: {A}: theirs: mend it" in page(reply)
    assert status_dict(reply)["members"][0]["replica"]["warnings"] == ["theirs: mend it"]
    unwarned = status_of(FACTS, {}, replicating(Replica(), Replica()), NOW)
    assert [row.fit for row in reply.members] == [row.fit for row in unwarned.members]
    assert "theirs" not in page(status_of(FACTS, {}, state, Millis(NOW + 3000)))


def test_the_wait_of_the_primary_is_a_note() -> None:
    state = follower()
    waits = replace(LEADS, role=Role.PASSIVE, leader=C, primary_wait_ms=30_000)
    state = with_peer(state, replace(state.peer(A), peer_state=waits, heard_at=NOW))
    (note,) = status_of(FACTS, {}, replace(state, leader=C), NOW).notes
    assert note.endswith("HAD_PREEMPT_DELAY (30.0 s left)")


def lags(state: State, after_ms: int) -> list[float]:
    rows = status_of(FACTS, {}, state, Millis(NOW + after_ms)).members
    return [row.replica.lag_seconds for row in rows[1:]]


def test_equal_copies_show_no_lag_while_their_reports_are_fresh() -> None:
    """The lag grows when a peer or our own replication daemon is silent."""
    equal = replace(LEADS, role=Role.PASSIVE, replica=THEIRS, longest_lease_ms=Millis(3000))
    state = replicating(THEIRS, THEIRS)
    state = with_peer(
        state, replace(state.peer(C), heard_at=NOW, copy_reported_at=NOW, peer_state=equal)
    )
    assert lags(state, 1000) == [0, 0]
    assert lags(state, 2000) == [0, 2]
    assert lags(replace(state, replica=replace(THEIRS, problem=some_fault("no answer"))), 1000) == [
        1,
        0,
    ]


@pytest.mark.parametrize(
    ("version", "said"), [(None, "has no copy of the state"), (OWN.version, "lag unknown")]
)
def test_an_unknown_lag_is_shown_as_a_number_only_in_json(
    version: Version | None, said: str
) -> None:
    """UNKNOWN_MS would read as a lag of a year."""
    state = replicating(Replica(version, lag_ms=UNKNOWN_MS), THEIRS)
    reply = status_of(FACTS, {}, state, NOW)
    text = page(reply, [line.text for line in explain_reply(RULES, state, B, NOW).lines])
    assert said in text
    assert "behind" not in text
    assert status_dict(reply)["members"][1]["replica"]["lag_seconds"] == UNKNOWN_MS / 1000


CURRENT = Replica(OWN.version, ready=True)
EARLIER = Replica(Version(64, 4, "aa"), ready=True)


@pytest.mark.parametrize("me", [A, B, C])
@pytest.mark.parametrize(
    ("copy", "said"),
    [
        (CURRENT, ""),
        (replace(CURRENT, ready=False, lag_ms=Millis(290_000)), ""),
        (replace(EARLIER, lag_ms=Millis(299_000), needs_consent=False), "299 s behind"),
        (replace(EARLIER, lag_ms=Millis(RULES.max_lag_ms + 1000)), "301 s behind"),
        (replace(CURRENT, lag_ms=UNKNOWN_MS), "is unknown"),
        (Replica(lag_ms=UNKNOWN_MS, needs_consent=False), ""),
        (replace(EARLIER, lag_ms=Millis(298_000), needs_consent=True), "298 s behind"),
        (replace(CURRENT, lag_ms=Millis(298_000), needs_consent=True), "the leader cm1:1 records"),
        (Replica(lag_ms=UNKNOWN_MS), "has no copy"),
    ],
)
def test_a_standby_that_would_not_start_degrades_the_pool(
    me: Name, copy: Replica, said: str
) -> None:
    """Every member reports the fault, in the status, on the page and in the metrics."""
    facts, state = pools.pool(me, cm2={"replica": copy})
    view = status_of(facts, {}, state, NOW)
    health, shown = judge_pool(view), status_dict(view)["page"]
    assert health.code == (HealthCode.DEGRADED if said else HealthCode.OK)
    assert [said in text for text in health.faults] == [True] * bool(said)
    assert [line["text"] for line in shown["banner"]] == list(map(str, health.degrading))
    assert health.of(FaultSeverity.WARNING) == shown["below"]["warnings"] == []
    assert view.failures_left == (0 if said else 1)
    metrics = Metrics().text(facts.rules, state, NOW).decode()
    assert f"hadelect_redundancy {view.failures_left}.0" in metrics
