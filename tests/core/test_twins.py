"""Twins, which are two machines under one name, have only one vote."""

import pytest

from hadelect.core.effects import Record
from hadelect.core.events import ForeignControllee, PeerRefused
from hadelect.core.frozen import replace
from hadelect.core.membership import twins
from hadelect.core.membership.pool_config import rules_in_force, settings_with
from hadelect.core.messages import Hello, Report
from hadelect.core.reported_fault import texts_of
from hadelect.core.self_report import peer_state_of
from hadelect.core.vocabulary import Arbitration, Hold, Millis
from tests.core.member import (
    HEARTBEAT,
    MANY_LEASES,
    A,
    B,
    C,
    Member,
    ack,
    log_text,
    peer_state,
    rules_of,
)
from tests.core.pool_changes import accept_offers, config_of, leader_with_config

RULES = replace(rules_of(), machine="a")
TWO = "two HADs run under one name"


def hello(machine, life=""):
    return Hello(RULES.identity, "1", life or machine, machine=machine)


def leader_that_knows_machines(rules=RULES):
    peers = rules.peers
    leader = leader_with_config(rules, *peers)
    for name, machine in zip(peers, "bc", strict=False):
        leader.hear(name, replace(hello(machine), identity=rules.identity))
    return leader


def twin_connects(member, machine, name=C, life=""):
    return member.feed(PeerRefused(name, TWO, hello(machine, life), is_twin=True))


def both_run(leader, machine="d", name=C, life=""):
    """Let the twin connect, the first machine answer, and the twin connect again."""
    twin_connects(leader, machine, name, life)
    leader.do_what_is_due()
    ack(leader, name)
    return twin_connects(leader, machine, name, life)


def voting_machines(member):
    return dict(rules_in_force(member.rules, member.state).machines)


def report_of(member):
    return peer_state_of(rules_in_force(member.rules, member.state), member.state, member.now)


def leader_with_chosen_twin():
    leader = leader_that_knows_machines()
    both_run(leader)
    accept_offers(leader, B, C)
    return leader


def test_the_vote_goes_to_the_machine_that_the_leader_reaches():
    leader = leader_that_knows_machines()
    assert "only the vote of machine c counts" in log_text(both_run(leader))
    accept_offers(leader, B, C)
    assert voting_machines(leader) == {C: "c"}
    rules = rules_in_force(leader.rules, leader.state)
    assert not twins.objection(rules, C, hello("c"))
    assert "accepts only the vote of the other machine" in twins.objection(rules, C, hello("d"))


def test_the_pool_is_degraded_only_while_the_twin_calls():
    leader = leader_with_chosen_twin()
    assert texts_of(report_of(leader).faults) == [TWO]
    for _ in range(MANY_LEASES // HEARTBEAT):
        leader.wait(HEARTBEAT)
        ack(leader, B)
        ack(leader, C)
    assert (report_of(leader).faults, voting_machines(leader)) == ((), {C: "c"})


def test_a_machine_that_reboots_is_no_twin():
    """The machine connects again before its old stream has ended."""
    leader = leader_that_knows_machines()
    assert not log_text(twin_connects(leader, "c", life="second life"))
    assert (report_of(leader).faults, report_of(leader).twins) == ((), ())


def test_two_machines_with_one_id_are_reported_and_cannot_be_told_apart():
    leader = leader_that_knows_machines()
    both_run(leader, "c", life="another")
    assert (texts_of(report_of(leader).faults), leader.state.leading.change) == ([TWO], None)


@pytest.mark.parametrize(("name", "machine"), [(C, "c"), (A, "a")])
def test_another_members_report_of_a_twin_is_enough_to_choose_a_machine(name, machine):
    leader = leader_that_knows_machines()
    ack(leader, B, twins=(name,))
    accept_offers(leader, B, C)
    assert voting_machines(leader) == {name: machine}


def only_the_twin_calls(leader, **b_says):
    for _ in range(16):
        leader.wait(HEARTBEAT)
        ack(leader, B, **b_says)
        twin_connects(leader, "d")
        if leader.state.leading.change:
            return


def test_the_twin_gets_the_vote_when_nobody_reaches_the_first_machine():
    """During the switch neither machine may vote, so the other voters must agree on their own."""
    leader = leader_with_chosen_twin()
    only_the_twin_calls(leader, hears=(A,))
    offered = leader.state.leading.offer.config
    assert twins.counted_machines(RULES, offered) == ((C, twins.NEITHER),)
    accept_offers(leader, B)
    assert voting_machines(leader) == {C: "d"}


def test_the_first_machine_stays_while_any_member_hears_it():
    leader = leader_with_chosen_twin()
    only_the_twin_calls(leader, hears=(A, C))
    assert leader.state.leading.change is None


def test_a_silent_machine_keeps_the_vote_while_no_twin_connects():
    leader = leader_with_chosen_twin()
    for _ in range(MANY_LEASES // HEARTBEAT):
        leader.wait(HEARTBEAT)
        ack(leader, B, hears=(A,))
        assert leader.state.leading.change is None


def test_the_messages_of_the_machine_without_the_vote_are_ignored():
    """The twin connected before the leader learned which machine has the vote."""
    leader = leader_with_chosen_twin()
    leader.hear(C, hello("d"))
    leader.hear(C, Report(peer_state(drained=True)))
    assert not leader.state.peer(C).peer_state.drained


@pytest.mark.parametrize(
    ("rules", "name"),
    [(rules_of(arbitration=Arbitration.NONE), C), (rules_of(members=(A, B)), B)],
    ids=["mode none", "two voters"],
)
def test_nothing_is_stored_where_a_twin_cannot_make_a_second_majority(rules, name):
    leader = leader_that_knows_machines(rules)
    both_run(leader, name=name)
    assert (texts_of(report_of(leader).faults), leader.state.leading.change) == ([TWO], None)


def test_the_choice_ends_with_the_membership():
    config = leader_with_chosen_twin().state.record.config
    assert settings_with(config, (C, B, A), (), Millis(3000)).machines == ((C, "c"),)
    assert settings_with(config, (A, C), (), Millis(3000)).machines == ()


def test_the_holder_of_a_pause_is_never_refused():
    config = config_of(A, B, C)
    now = replace(config.now, machines=((A, "x"),), hold=Hold(A, True, "maintenance", 0, 0))
    assert voting_machines(Member(RULES, Record(config=replace(config, now=now)))) == {}


def test_a_witness_reports_a_scheduler_that_it_finds():
    witness = Member(rules_of(C, members=(A, B), witnesses=(C,)))
    witness.feed(ForeignControllee("slurmctld runs as pid 7"))
    assert texts_of(report_of(witness).faults) == [f"on {C}: slurmctld runs as pid 7"]
