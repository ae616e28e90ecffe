"""One view of the pool, made of several members' answers."""

from pathlib import Path

from google.protobuf.json_format import ParseDict

from hadelect.config.model import Address, PoolView
from hadelect.core.texts.sentences import stranger
from hadelect.pb.control_pb2 import (
    Agreement,
    MemberStatus,
    Notice,
    PoolProposal,
    StatusReply,
)
from hadelect.reports.faults.rows import leaders
from hadelect.reports.status.merge import Answers, NoAnswer, merge_answers
from hadelect.reports.status.pool_warnings import NOBODY_FIT
from hadelect.reports.status.status_json import status_dict
from tests.cli.stand_in_members import leader_row, row, view

A, B, C = "a:1", "b:2", "c:3"
DOWN: dict[str, object] = {"role": "UNREACHABLE", "reachable": False}


def answers(*replies: StatusReply, silent: tuple[str, ...] = (), witness: bool = False) -> Answers:
    entries = [Address(name, name[0], int(name[2])) for name in (A, B, C)]
    cut = 2 if witness else 3
    pool = PoolView(
        pool="p",
        members=tuple(entries[:cut]),
        witnesses=tuple(entries[cut:]),
        control_socket=Path("/run/x"),
        state_dir=Path("/run"),
        tls=None,
    )
    silences = tuple(NoAnswer(name, "no answer in time") for name in silent)
    return Answers(pool, replies, silences, local=False, at=0.0)


def by_name(reply: StatusReply) -> dict[str, MemberStatus]:
    return {each.member: each for each in reply.members}


def test_a_members_own_row_wins_over_what_others_report() -> None:
    a = view(A, [leader_row(A, 2), row(B, 1, role="ELECTION"), row(C, 0)])
    b = view(B, [leader_row(A, 2), row(B, 1, drained=True), row(C, 0)])
    told = by_name(merge_answers(answers(a, b, silent=(C,))))
    assert (told[B].role, told[B].drained) == ("PASSIVE", True)


def test_a_member_that_only_others_reach_gets_their_newest_row_and_a_warning() -> None:
    a = view(A, [leader_row(A, 2), row(B, 1), row(C, 0, last_heard_seconds=0.9, fit=False)])
    b = view(B, [leader_row(A, 2), row(B, 1), row(C, 0, last_heard_seconds=0.2)])
    reply = merge_answers(answers(a, b, silent=(C,)))
    assert (by_name(reply)[C].reachable, by_name(reply)[C].fit) == (True, True)
    (warning,) = reply.warnings
    assert warning.startswith(
        f"{C} did not answer here (no answer in time); other members reach it"
    )


def test_a_member_that_nobody_reaches_is_unreachable_with_its_last_known_values() -> None:
    a = view(A, [leader_row(A, 2), row(B, 1), row(C, 0, last_heard_seconds=99.0, **DOWN)])
    reply = merge_answers(answers(a, silent=(B, C)))
    c = by_name(reply)[C]
    assert (c.role, c.reachable, c.last_heard_seconds, c.version) == (
        *("UNREACHABLE", False),
        *(99.0, "0.9.0"),
    )


def test_rows_have_the_order_of_the_configuration_and_not_of_the_answers() -> None:
    c = view(C, [row(C, None), row(B, 0), row(A, 1)])
    reply = merge_answers(answers(c, silent=(A, B), witness=True))
    assert [each.member for each in reply.members] == [A, B, C]


def test_without_any_answer_the_rows_come_from_the_configuration() -> None:
    reply = merge_answers(answers(silent=(A, B, C), witness=True))
    assert [(m.member, m.priority, m.witness) for m in reply.members] == [
        *((A, 1, False), (B, 0, False), (C, 0, True)),
    ]
    assert not reply.members[2].HasField("priority")
    assert (reply.leader, reply.answered_by) == ("", "")


def test_two_leaders_are_both_shown_and_the_higher_term_gives_the_leader() -> None:
    a = view(A, [leader_row(A, 2, term=1), row(B, 1, **DOWN), row(C, 0)])
    b = view(B, [row(A, 2, **DOWN), leader_row(B, 1, term=65), row(C, 0, **DOWN)])
    reply = merge_answers(answers(a, b, silent=(C,)))
    assert [each.member for each in leaders(reply)] == [A, B]
    assert (reply.leader, reply.term, reply.answered_by) == (B, 65, B)


def test_an_unreachable_member_is_not_shown_as_leader() -> None:
    b = view(B, [row(A, 2, role="LEADER", reachable=False), row(B, 1), row(C, 0)])
    reply = merge_answers(answers(b, silent=(A, C)))
    assert leaders(reply) == []


def test_a_warning_is_shown_once_and_names_its_members_unless_all_report_it() -> None:
    a = view(A, [leader_row(A, 2), row(B, 1), row(C, 0)], warnings=["lease differs"])
    b = view(B, [leader_row(A, 2), row(B, 1), row(C, 0)], warnings=["lease differs", "no TLS"])
    assert list(merge_answers(answers(a, b)).warnings) == [
        "lease differs",
        "no TLS (reported by b:2)",
    ]
    c = view(C, [leader_row(A, 2), row(B, 1), row(C, 0)], warnings=["no TLS"])
    told = list(merge_answers(answers(a, b, c)).warnings)
    assert told == ["lease differs (reported by a:1, b:2)", "no TLS (reported by b:2, c:3)"]


def test_a_member_whose_reply_lacks_its_own_row_is_shown_as_unreachable() -> None:
    a = view(A, [row(B, 1)])
    assert by_name(merge_answers(answers(a, silent=(B, C))))[A].role == "UNREACHABLE"


def test_a_member_that_the_local_file_does_not_list_is_shown_last() -> None:
    a = view(A, [leader_row(A, 2), row(B, 1), row(C, 0), row("d:4", 0)])
    assert [m.member for m in merge_answers(answers(a, silent=(B, C))).members] == [A, B, C, "d:4"]


def test_a_machine_outside_the_agreed_list_gets_one_warning_and_no_row() -> None:
    agreed = Agreement(term=7, number=3, now=PoolProposal(members=[A, B]))
    a = view(A, [leader_row(A, 1), row(B, 0)], agreed=agreed)
    b = view(B, [leader_row(A, 1), row(B, 0)], agreed=agreed)
    c = view(C, [row(A, 1, **DOWN), row(B, 0, **DOWN)], agreed=agreed, warnings=["no leader"])
    reply = merge_answers(answers(a, b, c))
    assert [m.member for m in reply.members] == [A, B]
    assert list(reply.warnings) == [stranger(C)]


NOBODY = Notice(name="nobody_may_lead", text=NOBODY_FIT)


def test_a_members_warning_of_no_leader_is_dropped_if_there_is_a_leader() -> None:
    a = view(A, [leader_row(A, 2), row(B, 1), row(C, 0, **DOWN)])
    c = view(C, [row(A, 2, **DOWN), row(B, 1, **DOWN), row(C, 0)], notices=[NOBODY])
    assert not merge_answers(answers(a, c)).warnings
    assert merge_answers(answers(c)).warnings == [NOBODY_FIT]


def test_a_warning_is_known_by_its_name_also_over_http() -> None:
    a = view(A, [leader_row(A, 2), row(B, 1), row(C, 0, **DOWN)])
    c = view(C, [row(C, 0)], notices=[Notice(name=NOBODY.name, text="other words")])
    over_http = ParseDict(status_dict(c), StatusReply(), ignore_unknown_fields=True)
    assert not merge_answers(answers(a, over_http)).warnings
