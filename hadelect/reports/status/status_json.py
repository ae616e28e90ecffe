"""The status as JSON, and back. Users' scripts rely on the keys, so keys are only ever added."""

from typing import Any

lazy from google.protobuf.json_format import ParseDict, ParseError

from hadelect.pb.control_pb2 import (
    Agreement,
    CheckStatus,
    ControlleeStatus,
    Hold,
    MemberStatus,
    Notice,
    PoolProposal,
    StatusReply,
    TaggedWarning,
)
from hadelect.reports.faults.fault import Fault
from hadelect.reports.faults.health import Health, judge_pool, standbys
from hadelect.reports.status.pages import page_dict
from hadelect.system.clock import seconds_of, stamp_of


def status_dict(reply: StatusReply) -> dict[str, Any]:
    """Return the status as the JSON of `hadelect status` and /status.json.

    An unknown value is None, never a missing key.
    """
    health = judge_pool(reply)
    return {
        "pool": reply.pool,
        "leader": reply.leader or None,
        "term": reply.term,
        "arbitration": reply.arbitration or None,
        "promise": reply.promise or None,
        "failures_left": reply.failures_left if reply.HasField("failures_left") else None,
        "paused": _paused_dict(reply.paused) if reply.HasField("paused") else None,
        "service_address": reply.service_address or None,
        "answered_by": reply.answered_by or None,
        "members": [_member_dict(row) for row in reply.members],
        "faults": list(health.faults),
        "all_faults": [_fault_dict(fault) for fault in (*health.all, *health.implied)],
        "standbys": _takeover_dict(reply, health),
        "warnings": list(reply.warnings),
        "notes": list(reply.notes),
        "tagged": [_tagged_dict(one) for one in reply.tagged],
        "agreed": _agreed_dict(reply.agreed) if reply.HasField("agreed") else None,
        "notices": [_notice_dict(one) for one in reply.notices],
        "page": page_dict(reply, health),
    }


def _tagged_dict(one: TaggedWarning) -> dict[str, Any]:
    kind = TaggedWarning.Kind.Name(one.kind) if one.kind in TaggedWarning.Kind.values() else None
    return {"kind": kind, "text": one.text, "member": one.member, "because": one.because}


def _paused_dict(known: Hold) -> dict[str, Any]:
    return {
        "holder": known.holder,
        "kind": "paused" if known.untouched else "disabled",
        "because": known.because,
        "since": stamp_of(known.since),
        "until": stamp_of(known.until) if known.until else None,
    }


def _agreed_dict(agreed: Agreement) -> dict[str, Any]:
    return {
        "term": agreed.term,
        "number": agreed.number,
        "changing": agreed.changing,
        "now": _proposal_dict(agreed.now),
        "file": _proposal_dict(agreed.file),
    }


def _proposal_dict(proposal: PoolProposal) -> dict[str, Any]:
    return {
        "members": list(proposal.members),
        "witnesses": list(proposal.witnesses),
        "lease_seconds": proposal.lease_seconds,
    }


def _member_dict(row: MemberStatus) -> dict[str, Any]:
    heard = row.last_heard_seconds if row.HasField("last_heard_seconds") else None
    return {
        "member": row.member,
        "priority": row.priority if row.HasField("priority") else None,
        "primary": row.primary,
        "role": row.role,
        "reachable": row.reachable,
        "fit": row.fit,
        "unfit_because": row.unfit_because,
        "drained": row.drained,
        "drained_because": row.drained_because,
        "unready_because": row.unready_because,
        "faults": list(row.faults),
        "unfit_name": row.unfit_name,
        "unready_name": row.unready_name,
        "fault_names": list(row.fault_names),
        "lacks_votes_of": list(row.lacks_votes_of),
        "too_few_voters": row.too_few_voters,
        "mute": row.mute,
        "term": row.term,
        "leader": row.leader or None,
        "last_heard_seconds": None if heard is None else round(heard, 3),
        "hears": list(row.hears),
        "version": row.version or None,
        "config_digest": row.config_digest or None,
        "witness": row.witness,
        "proved_at": stamp_of(row.proved_at) if row.proved_at else None,
        "controllee": _controllee_dict(row.controllee),
        "replica": replica_dict(row),
    }


def _controllee_dict(controllee: ControlleeStatus) -> dict[str, Any]:
    return {
        "name": controllee.name or None,
        "state": controllee.state or None,
        "pid": controllee.pid or None,
        "since": controllee.since or None,
        "restarts": controllee.restarts,
        "check": _check_dict(controllee.check) if controllee.HasField("check") else None,
    }


def _check_dict(check: CheckStatus) -> dict[str, Any]:
    return {"state": check.state, "failures": check.failures, "because": check.because}


def replica_dict(row: MemberStatus) -> dict[str, Any] | None:
    if not row.HasField("replica"):
        return None
    copy = row.replica
    return {
        "version": copy.version or None,
        "lag_seconds": round(copy.lag_seconds, 3),
        "digest": copy.digest or None,
        "known": copy.known or None,
        "ready": copy.ready,
        "problem": copy.problem,
        "unreachable": list(copy.unreachable),
        "warnings": list(copy.warnings),
        "problem_name": copy.problem_name,
        "warning_names": list(copy.warning_names),
        "unreachable_because": list(copy.unreachable_because),
        "needs_consent": copy.needs_consent if copy.HasField("needs_consent") else None,
        "fetched_percent": copy.fetched_percent if copy.HasField("fetched_percent") else None,
    }


def _fault_dict(fault: Fault) -> dict[str, Any]:
    return {
        "name": fault.name,
        "member": fault.member or None,
        "severity": fault.severity.name.lower(),
        "effect": fault.effect.value,
        "facts": {key: value for key, value in fault.facts.items() if value},
        "text": fault.text,
    }


def _takeover_dict(reply: StatusReply, health: Health) -> list[dict[str, Any]]:
    answers = {row.member: health.takeover(row) for row in standbys(reply)}
    return [
        {"member": member, "takes_over": answer.value, "fault": name or None}
        for member, (answer, name) in answers.items()
    ]


def _notice_dict(one: Notice) -> dict[str, Any]:
    return {field.name: getattr(one, field.name) for field in one.DESCRIPTOR.fields}


def reply_in(document: Any) -> StatusReply:
    """Undo `status_dict`. Raises ValueError for any other JSON."""

    def seconds(stamp: str | None) -> int:
        return int(seconds_of(stamp or "") or 0)

    try:
        # Apart from these values, the document has the form of protobuf's own JSON.
        plain = dict(document)
        rows = document.get("members", ())
        plain["members"] = [{**row, "proved_at": seconds(row.get("proved_at"))} for row in rows]
        if hold := document.get("paused"):
            times = {key: seconds(hold[key]) for key in ("since", "until")}
            plain["paused"] = {**hold, **times, "untouched": hold["kind"] == "paused"}
        return ParseDict(plain, StatusReply(), ignore_unknown_fields=True)
    except (ParseError, AttributeError, KeyError, TypeError) as error:
        raise ValueError("something else answers there") from error
