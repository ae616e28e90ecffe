"""Turns the core's reasons into the reply and the JSON of `explain`.

Any thread may call these functions. A later release may add topics, facts and JSON keys, but must
not remove or rename any.
"""

from collections.abc import Iterable
from typing import Any

from hadelect.core.queries.leases import leader_lives
from hadelect.core.state import State
from hadelect.core.texts.explain import explain, explain_peer
from hadelect.core.texts.sentences import Fact as Value
from hadelect.core.texts.sentences import Reason, explained, promise_in_words
from hadelect.core.vocabulary import Millis, Name, Role, Rules
from hadelect.pb.control_pb2 import ExplainReply, Fact, ReasonLine
from hadelect.reports.faults.rows import UNREACHABLE
from hadelect.reports.status.takeover import failures_survived


def explain_reply(
    rules: Rules, state: State, name: Name, now: Millis, *, may_escape: bool = False
) -> ExplainReply:
    """Answer `hadelect explain` for `name`, which is this member or one of its peers."""
    live = state.role is Role.LEADER or leader_lives(state, now)
    reply = ExplainReply(member=name, answered_by=rules.me)
    if name == rules.me:
        reply.role, reply.term = state.role.value, state.term
        reply.leader = state.leader or "" if live else ""
        reply.lines.extend(lines_of(explain(rules, state, now)))
        if rules.me in rules.voters:
            left = failures_survived(rules, state, now)
            reply.lines.append(_redundancy(rules, left, may_escape=may_escape))
        return reply
    peer_state = state.peer(name).peer_state
    reply.role = UNREACHABLE
    if peer_state is not None:
        reply.term, reply.leader = peer_state.term, peer_state.leader or ""
    reply.lines.extend(lines_of(explain_peer(rules, state, name, now)))
    return reply


def _redundancy(rules: Rules, left: int, *, may_escape: bool) -> ReasonLine:
    """Return the last line of `explain`. `left` is how many more failures the pool survives."""
    text = f"promise: {promise_in_words(rules, left, may_escape=may_escape)}"
    return ReasonLine(topic="redundancy", text=text, facts=[_fact("count", left)])


def lines_of(reasons: Iterable[Reason]) -> list[ReasonLine]:
    return [
        ReasonLine(
            topic=one.topic.value,
            text=explained(one),
            holds_back=one.holds_back,
            facts=[_fact(name, value) for name, value in one.facts],
        )
        for one in reasons
    ]


def _fact(name: str, value: Value) -> Fact:
    match value:
        case bool():
            return Fact(name=name, truth=value)
        case int():
            return Fact(name=name, count=value)
        case float():
            return Fact(name=name, number=value)
        case str():
            return Fact(name=name, text=value)


def explain_dict(reply: ExplainReply) -> dict[str, Any]:
    """Return the JSON of `hadelect explain`. An unknown value is None, never a missing key."""
    return {
        "member": reply.member,
        "answered_by": reply.answered_by,
        "role": reply.role,
        "term": reply.term,
        "leader": reply.leader or None,
        "lines": [
            {
                "topic": line.topic,
                "text": line.text,
                "holds_back": line.holds_back,
                "facts": {fact.name: _value(fact) for fact in line.facts},
            }
            for line in reply.lines
        ],
    }


def _value(fact: Fact) -> Value | None:
    kind = fact.WhichOneof("value")
    if kind is None:
        return None
    value: Value = getattr(fact, kind)
    return round(value, 3) if isinstance(value, float) else value
