"""Decides which texts the web page shows where, and makes the status as plain text.

Each fault appears once on the web page: in the banner if it degrades the pool, or else among the
warnings. That is decided here, so that the page's script does not have to interpret any text.
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from enum import StrEnum, auto
from typing import Any

from hadelect.config.daemon_advice import has_units, start_command
from hadelect.core.fault_names import FaultName
from hadelect.core.frozen import frozen_struct
from hadelect.core.queries.copies import lag_in_words
from hadelect.core.texts.pool_name import HAD_UNIT, HADELECT
from hadelect.pb.control_pb2 import MemberStatus, ReplicaStatus, StatusReply
from hadelect.reports.faults.fault import Fault, FaultSeverity
from hadelect.reports.faults.finder import scheduler_state
from hadelect.reports.faults.health import Health, judge_pool
from hadelect.reports.faults.notices import HOLDS
from hadelect.reports.faults.rows import LEADER, RUNNING, UNREACHABLE, is_held_back

ONLY_STATES = (FaultName.SCHEDULER_STOPPED, FaultName.SCHEDULER_STARTING)


class Situation(StrEnum):
    """The pool's overall condition, which selects the headline of the web page."""

    TWO_LEADERS = auto()
    NO_LEADER = auto()
    LEADER_OUT_OF_REACH = auto()
    NO_SCHEDULER = auto()
    PAUSED = auto()
    RUNNING = auto()


@frozen_struct
class BannerLine:
    """One line below the headline of the web page, which states a problem or gives advice."""

    text: str
    fault: Fault | None = None  # The page shows when this fault began.
    # A command for the operator to type. It is apart from `text`, in which the page shortens the
    # members' names.
    command: str = ""


def page_dict(reply: StatusReply, health: Health) -> dict[str, Any]:
    """Return the part of the status JSON that tells the web page which texts to show where.

    `situation` selects the headline, and `banner` has the lines right below it. `below` has the
    other faults. `below_stale` also has the degrading faults, and the page shows it instead of
    `below` when the member stops answering.
    """
    situation = _situation(reply)
    rest = [fault for fault in health.others if not fault.degrades]
    return {
        "situation": situation.value,
        "banner": list(_banner_dicts(_banner(reply, situation, health))),
        "below": _listed(rest, health),
        "below_stale": _listed(health.others, health),
    }


def _listed(faults: Iterable[Fault], health: Health) -> dict[str, list[str]]:
    """Return the texts of `faults`, and under "quoted" the causes that faults already state.

    The page does not repeat such a cause in a member's row.
    """
    causes = [fault.fact("because") for fault in health.others]
    return {"warnings": [str(fault) for fault in faults], "quoted": list(filter(None, causes))}


def _situation(reply: StatusReply) -> Situation:
    leader = next((row for row in reply.members if row.member == reply.leader), None)
    if sum(row.role == LEADER for row in reply.members) > 1:
        return Situation.TWO_LEADERS
    if not reply.leader:
        return Situation.NO_LEADER
    if leader is None or not leader.reachable:
        return Situation.LEADER_OUT_OF_REACH
    if leader.controllee.state != RUNNING:
        return Situation.NO_SCHEDULER
    return Situation.PAUSED if reply.HasField("paused") else Situation.RUNNING


def _banner(reply: StatusReply, situation: Situation, health: Health) -> Iterator[BannerLine]:
    """Yield what to do, and the degrading faults that the headline does not state."""
    if situation is Situation.NO_LEADER and not all(row.reachable for row in reply.members):
        needs_activate = has_units() and not reply.HasField("agreed")
        start = f"{HADELECT} activate" if needs_activate else start_command(HAD_UNIT)
        yield BannerLine("Switch on each unreachable machine, and run this there:", command=start)
    if situation is Situation.PAUSED:
        end = f"{HADELECT} {'resume' if reply.paused.untouched else 'enable'}"
        yield BannerLine("To end this, on any member:", command=end)
    for fault in health.degrading:
        is_bare = fault.name in ONLY_STATES and not fault.fact("advice")
        if not (is_bare or (fault.name in HOLDS and situation is Situation.PAUSED)):
            yield BannerLine(str(fault), fault)


def _banner_dicts(banner: Iterable[BannerLine]) -> Iterator[dict[str, str | None]]:
    """Yield a JSON object for each line of the banner.

    By the key "id", the page recognises a fault in the next status, even if its text has changed.
    """
    seen = Counter[str]()
    for line in banner:
        about: dict[str, str | None] = {"kind": None, "member": None, "id": None}
        if fault := line.fault:
            key = f"{fault.name}/{fault.member}/{fault.fact('subject')}"
            seen[key] += 1
            about = {"kind": fault.name, "member": fault.member or None, "id": f"{key}/{seen[key]}"}
        yield {**about, "text": line.text, "command": line.command or None}


# --- The status as text, for people ---


def page(reply: StatusReply, explanation: Iterable[str] = ()) -> str:
    """Return the status as plain text, for `curl`.

    `explanation` has the lines of `explain` for the answering member.
    """
    lines = [
        f"pool {reply.pool}: leader {reply.leader or '(none)'}, term {reply.term}",
        line_of(reply),
        "",
    ]
    width = max(len(row.member) for row in reply.members)
    lines += [f"{row.member:<{width}}  {_row_words(reply, row)}" for row in reply.members]
    lines += ["", *explanation, ""]
    health = judge_pool(reply)
    is_member = any(row.member == reply.answered_by for row in reply.members)
    lines += [f"warning: {fault}" for fault in health.of(FaultSeverity.WARNING)]
    if health.faults and is_member:  # Add the advice that `hadelect status` gives.
        lines += ["", f"as {reply.answered_by} sees it; before you act, see `{HADELECT} status`:"]
        lines += [health.line, *health.fault_lines()]
    return "\n".join(lines).rstrip() + "\n"


def _row_words(reply: StatusReply, row: MemberStatus) -> str:
    words = [row.role]
    if row.controllee.state:
        words.append(f"{row.controllee.name} {scheduler_state(row)}")
    words += [f"pid {row.controllee.pid}"] if row.controllee.pid else []
    words += [replica_words(row.replica)] if row.HasField("replica") else []
    why = f": {row.drained_because}" if row.drained_because else ""
    words += [f"drained{why}"] if row.drained else []
    words += ["no vote yet"] if row.mute else []
    words += [row.unfit_because] if row.unfit_because and not is_held_back(reply, row) else []
    if row.role == UNREACHABLE:
        heard = row.HasField("last_heard_seconds")
        words = [
            UNREACHABLE,
            f"last heard {row.last_heard_seconds:.1f} s ago" if heard else "never heard",
        ]
    return ", ".join(words)


def line_of(reply: StatusReply) -> str:
    """Return the leader, the term and the role of each member as one line, for the log."""
    rows = ", ".join(f"{row.member} {row.role}" for row in reply.members)
    return f"leader {reply.leader or '(none)'}, term {reply.term}; {rows}"


def replica_words(copy: ReplicaStatus) -> str:
    """Describe a copy of the state in words, such as "copy 7.42, 3.1 s behind"."""
    if not copy.version:
        return "no copy yet"
    behind = f", {lag_in_words(copy.lag_seconds)}" if copy.lag_seconds >= 1 else ""
    return f"copy {copy.version}{behind}"
