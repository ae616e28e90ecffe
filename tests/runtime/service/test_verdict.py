"""Who is at fault if a member gets no answer from the scheduler."""

import pytest

from hadelect.core.messages import Report, ServiceReport
from hadelect.core.vocabulary import Term
from hadelect.runtime.service.verdict import Sight, verdict_on
from hadelect.schedulers.service import Obstacle, Severity
from tests.core.member import A, B, C, Member, ack, leader_of, rules_of, say_alive, standing

WELL, UNSERVED = ServiceReport(), ServiceReport("authentication error", Term(64))
NO_ANSWER = Sight("authentication error")


def severity(member, sight):
    gravest = verdict_on(member.rules, member.state, sight).gravest
    return gravest and gravest.severity


def follower(me, leaders, others):
    member = Member(rules_of(me, members=(A, B), witnesses=(C,)))
    member.hear(A, say_alive(A, 64, service=leaders))
    member.hear(C if me == B else B, Report(standing(service=others)))
    return member


@pytest.mark.parametrize(
    ("leaders", "witnesses", "found"),
    [(WELL, WELL, Severity.UNABLE), (UNSERVED, WELL, None), (WELL, UNSERVED, None)],
    ids=["it is alone", "the leader gets none either", "the witness agrees"],
)
def test_a_standby_without_an_answer(leaders, witnesses, found):
    standby = follower(B, leaders, witnesses)
    assert severity(standby, NO_ANSWER) is found
    assert "users are not served" in verdict_on(standby.rules, standby.state, NO_ANSWER).faults[0]


def test_a_witness_alone_degrades_nothing_but_names_its_own_unit():
    witness = follower(C, WELL, WELL)
    assert not verdict_on(witness.rules, witness.state, NO_ANSWER).faults
    sight = Sight(obstacles=(Obstacle(Severity.NOT_READY, "its unit is enabled"),))
    assert verdict_on(witness.rules, witness.state, sight).faults == (
        f"on {C}: its unit is enabled",
    )


@pytest.mark.parametrize(
    ("sight", "third", "found"),
    [
        (Sight(), UNSERVED, Severity.UNABLE),
        (Sight(), WELL, None),
        (Sight(), ServiceReport("of the last leader", Term(1)), None),
        (NO_ANSWER, UNSERVED, None),
        (Sight("x", (Obstacle(Severity.UNABLE, "no munge"),)), WELL, Severity.UNABLE),
    ],
    ids=[
        "two agree",
        "one alone",
        "an old finding",
        "the scheduler is slow",
        "its own check fails",
    ],
)
def test_when_a_leader_makes_way(sight, third, found):
    leader = leader_of(rules_of(), B, C)
    ack(leader, B, service=UNSERVED)
    ack(leader, C, service=third)
    assert severity(leader, sight) is found


def test_a_head_without_the_line_is_named():
    leader = leader_of(rules_of(), B, C)
    ack(leader, B, service=WELL)
    (warning,) = verdict_on(leader.rules, leader.state, Sight()).warnings
    assert warning.startswith(f"{C} runs without HAD_SCHEDULER")
