"""`explain`: which members it asks, what it prints, how it exits."""

import pytest

from hadelect.pb.control_pb2 import ExplainReply, Fact, ReasonLine
from tests.cli.conftest import ANSWER_SECONDS, Terminal
from tests.cli.stand_in_members import StandInPool, healthy_status


def says(member: str, answered_by: str, silence: float = 0.2) -> ExplainReply:
    heard = Fact(name="silence_seconds", number=silence)
    first = ReasonLine(topic="follows", text=f"{member} does not lead", facts=[heard])
    second = ReasonLine(topic="drained", text="drained by an operator", holds_back=True)
    third = ReasonLine(
        topic="priority",
        text="priority 1",
        facts=[Fact(name="priority", count=1), Fact(name="odd", truth=True), Fact(name="new")],
    )
    return ExplainReply(
        member=member,
        answered_by=answered_by,
        role="PASSIVE",
        term=7,
        lines=[first, second, third],
    )


def test_the_local_member_explains_itself(pool: StandInPool, hadelect: Terminal) -> None:
    """A `!` marks a reason that prevents a failover."""
    me = pool.names[1]
    pool.start_local(healthy_status(pool.names, me)).explains = {"": says(me, me)}
    answer = hadelect("explain")
    assert (answer.code, answer.err) == (0, "")
    assert answer.out.splitlines() == [
        f"{me} does not lead",
        "  ! drained by an operator",
        "  - priority 1",
    ]


def test_json_keeps_every_fact(pool: StandInPool, hadelect: Terminal) -> None:
    me = pool.names[1]
    pool.start_local(healthy_status(pool.names, me)).explains = {"": says(me, me)}
    told = hadelect("explain", "--format", "json").json
    assert (told["member"], told["answered_by"], told["role"], told["term"]) == (
        me,
        me,
        "PASSIVE",
        7,
    )
    assert told["leader"] is None
    assert told["lines"][0] == {
        "topic": "follows",
        "text": f"{me} does not lead",
        "holds_back": False,
        "facts": {"silence_seconds": 0.2},
    }
    assert told["lines"][1]["holds_back"] is True
    assert told["lines"][2]["facts"] == {"priority": 1, "odd": True, "new": None}


def test_another_member_is_asked_itself(pool: StandInPool, hadelect: Terminal) -> None:
    me, other = pool.names[1], pool.names[2]
    pool.start_local(healthy_status(pool.names, me)).explains = {other: says(other, me)}
    pool.start_remote(2, healthy_status(pool.names, other)).explains = {other: says(other, other)}
    told = hadelect("explain", other, "--format", "json").json
    assert (told["member"], told["answered_by"]) == (other, other)


def test_the_local_member_explains_a_member_that_does_not_answer(
    pool: StandInPool, hadelect: Terminal
) -> None:
    me, other = pool.names[1], pool.names[2]
    pool.start_local(healthy_status(pool.names, me)).explains = {other: says(other, me)}
    told = hadelect("explain", other, "--format", "json").json
    assert (told["member"], told["answered_by"]) == (other, me)


def test_without_the_socket_the_local_member_is_asked_by_tcp(
    pool: StandInPool, hadelect: Terminal
) -> None:
    me = pool.names[0]
    pool.start_remote(0, healthy_status(pool.names, me)).explains = {me: says(me, me)}
    answer = hadelect("explain", "--set", f"HAD_LIST={me}")
    assert (answer.code, answer.out.splitlines()[0]) == (0, f"{me} does not lead")


def test_without_a_local_member_the_newest_report_of_the_others_is_used(
    pool: StandInPool, hadelect: Terminal
) -> None:
    one, two, silent = pool.names
    pool.start_remote(0, healthy_status(pool.names, one)).explains = {
        silent: says(silent, one, 9.0)
    }
    pool.start_remote(1, healthy_status(pool.names, two)).explains = {
        silent: says(silent, two, 0.5)
    }
    told = hadelect("explain", silent, "--format", "json").json
    assert told["answered_by"] == two


def test_explain_exits_3_if_nobody_answers_and_1_for_an_unknown_name(
    pool: StandInPool, hadelect: Terminal
) -> None:
    answer = hadelect("explain")
    assert answer.code == 3
    assert f"name one: `hadelect explain {pool.names[0]}`" in answer.err
    answer = hadelect("explain", pool.names[0])
    assert answer.code == 3
    assert "nothing runs there" in answer.err
    answer = hadelect("explain", "elsewhere:1")
    assert (answer.code, "is not in HAD_LIST" in answer.err) == (1, True)


@pytest.mark.ci
def test_a_frozen_member_delays_explain_only_until_the_time_limit(
    pool: StandInPool, impatient_hadelect: Terminal
) -> None:
    me, frozen = pool.names[1], pool.names[2]
    pool.start_local(healthy_status(pool.names, me)).explains = {frozen: says(frozen, me)}
    pool.start_frozen(2)
    answer = impatient_hadelect("explain", frozen)
    assert answer.code == 0
    assert answer.seconds < ANSWER_SECONDS
