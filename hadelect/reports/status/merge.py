"""Merges the answers of several members into one status of the pool.

No row is changed to agree with another: if two members say that they lead, the view has two
leaders.
"""

from collections.abc import Iterator
from dataclasses import dataclass

from hadelect.config.daemon_advice import start_command
from hadelect.config.model import PoolView
from hadelect.core.fault_names import FaultName
from hadelect.core.reported_fault import NO_FAULT, ReportedFault
from hadelect.core.texts.pool_name import HAD_UNIT
from hadelect.core.texts.sentences import stranger
from hadelect.pb.control_pb2 import MemberStatus, Notice, StatusReply
from hadelect.reports.faults.notices import put_notices
from hadelect.reports.faults.rows import LEADER, UNREACHABLE


@dataclass(frozen=True, slots=True)
class NoAnswer:
    member: str
    why: str
    silent: bool = True  # False if a server has answered, but refused the call.
    has_expired: bool = False  # The member has shown an expired certificate.


@dataclass(frozen=True, slots=True)
class Answers:
    """The statuses that the members have sent at one time, and the members that sent none."""

    pool: PoolView
    replies: tuple[StatusReply, ...]
    missing: tuple[NoAnswer, ...]
    local: bool  # The only answer is from the member on this machine, and covers the whole pool.
    at: float  # When the answers were complete, by `boottime()`.
    refusals: tuple[str, ...] = ()  # Why HAD on this machine last refused to start.
    certificate: ReportedFault = NO_FAULT  # The expiry of this machine's certificate.


def merge_answers(answers: Answers) -> StatusReply:
    """Merge the answers of several members into one status of the pool.

    Each member's row comes from that member itself, or from the others if it did not answer. With
    `answers.local`, the only answer is returned unchanged. Without any answer, all rows are
    UNREACHABLE.
    """
    if answers.local:
        return answers.replies[0]
    by_name = {reply.answered_by: reply for reply in answers.replies}
    rows = [
        _own_row(by_name[name]) if name in by_name else _row_by_others(name, answers)
        for name in _names(answers)
    ]
    return _compose(answers, rows)


def _names(answers: Answers) -> list[str]:
    """Return the names of all members, in the order in which `hadelect status` lists them."""
    listed = [entry.name for entry in answers.pool.voters]
    agreed = [reply.agreed for reply in answers.replies if reply.HasField("agreed")]
    if agreed:
        newest = max(agreed, key=lambda one: (one.term, one.number)).now
        listed = [*newest.members, *newest.witnesses]
    others = (row.member for reply in answers.replies for row in reply.members)
    return list(dict.fromkeys([*listed, *others]))


def _own_row(reply: StatusReply) -> MemberStatus:
    for row in reply.members:
        if row.member == reply.answered_by:
            return row
    return MemberStatus(member=reply.answered_by, role=UNREACHABLE)  # The reply lacks its own row.


def _row_by_others(name: str, answers: Answers) -> MemberStatus:
    """Return the row of a member that did not answer us, from the member that heard it last."""
    rows = [row for reply in answers.replies for row in reply.members if row.member == name]
    rows.sort(key=lambda row: (not row.reachable, _silence(row)))
    newest = rows[0] if rows else _unknown(name, answers)
    if newest.reachable and newest.HasField("last_heard_seconds"):
        return newest
    row = MemberStatus()
    row.CopyFrom(newest)
    row.role, row.reachable = UNREACHABLE, False
    return row


def _silence(row: MemberStatus) -> float:
    return row.last_heard_seconds if row.HasField("last_heard_seconds") else float("inf")


def _unknown(name: str, answers: Answers) -> MemberStatus:
    """Return the row of a member that no answer mentions, with only what hadelect.conf says."""
    members = [entry.name for entry in answers.pool.members]
    if name not in members:
        return MemberStatus(member=name, witness=True)
    return MemberStatus(member=name, priority=len(members) - 1 - members.index(name))


def _compose(answers: Answers, rows: list[MemberStatus]) -> StatusReply:
    newest = max((row for row in rows if row.role == LEADER), key=lambda r: r.term, default=None)
    # The leader knows most. Without a leader, use the answer of the first member in the list.
    order = [newest.member] if newest else []
    order += [row.member for row in rows]
    replies = sorted(
        answers.replies, key=lambda reply: [*order, reply.answered_by].index(reply.answered_by)
    )
    view = StatusReply(pool=answers.pool.pool, members=rows)
    if replies:
        chosen = replies[0]
        view.pool, view.answered_by = chosen.pool, chosen.answered_by
        view.arbitration, view.promise = chosen.arbitration, chosen.promise
        view.service_address = chosen.service_address
        if chosen.HasField("failures_left"):
            view.failures_left = chosen.failures_left
    view.shares_state = any(reply.shares_state for reply in replies)
    if held := next((reply.paused for reply in replies if reply.HasField("paused")), None):
        view.paused.CopyFrom(held)
    view.leader = newest.member if newest else ""
    view.term = newest.term if newest else max((row.term for row in rows), default=0)
    put_notices(view, _notices(answers, replies, rows))
    return view


def _expiries(answers: Answers) -> Iterator[Notice]:
    """Yield the expiries that this command has found, and that no member reports."""
    own, told = answers.certificate, [one for reply in answers.replies for one in reply.notices]
    if own and all(one.because != own.text for one in told):
        yield Notice(name=own.name, text=f"on this machine: {own.text}")
    names = [one.member for one in answers.missing if one.has_expired]
    if names and all(one.name != FaultName.CERTIFICATE_EXPIRED for one in told):
        text = f"on {', '.join(names)}: the certificate, or that of its authority, has expired"
        yield Notice(name=FaultName.CERTIFICATE_EXPIRED, text=text, member=min(names))


def _notices(
    answers: Answers, order: list[StatusReply], rows: list[MemberStatus]
) -> Iterator[Notice]:
    listed = {row.member for row in rows}
    yield from _expiries(answers)
    yield from _notices_of_this_machine(answers)
    for name in (reply.answered_by for reply in order if reply.answered_by not in listed):
        yield Notice(name=FaultName.NOT_A_MEMBER, text=stranger(name), member=name)
    order = [reply for reply in order if reply.answered_by in listed]
    told: dict[str, Notice] = {}
    sources: dict[str, list[str]] = {}
    for reply in order:
        for one in reply.notices:
            if not one.is_note or reply is order[0]:
                told.setdefault(one.text, one)
                sources.setdefault(one.text, []).append(reply.answered_by)
    is_led = any(row.role == LEADER for row in rows)
    for text, one in told.items():
        # If there is a leader, a member that says that nobody may lead is only cut off.
        if is_led and one.name == FaultName.NOBODY_MAY_LEAD:
            continue
        # A warning may say "here", so name its source, unless all members give the same warning.
        is_common = one.is_note or len(sources[text]) == len(order)
        shown = Notice()
        shown.CopyFrom(one)
        shown.text = text if is_common else f"{text} (reported by {', '.join(sources[text])})"
        yield shown
    reached = {row.member for row in rows if row.reachable}
    for silent in answers.missing:
        name, text = silent.member, f"{silent.member} did not answer here ({silent.why})"
        if name in reached:
            text += "; other members reach it, so their information about it is shown"
        yield Notice(name=FaultName.NO_DIRECT_LINK, text=text, member=name, because=silent.why)


def _notices_of_this_machine(answers: Answers) -> Iterator[Notice]:
    refusals = dict.fromkeys(answers.refusals)
    texts = [f"HAD on this machine has refused to start: {text}" for text in refusals]
    if texts and answers.replies:  # Otherwise the advice of NOBODY_ANSWERS says this.
        texts[-1] += f"; then run `{start_command(HAD_UNIT)}`"
    return (Notice(name=FaultName.HAD_REFUSED_START, text=text) for text in texts)
