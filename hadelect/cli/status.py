"""Shows what the members say about the pool: `hadelect status` and `hadelect explain`.

All commands that print tables also use `console` and `Text` from here.
"""

import asyncio
import json
import sys
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

import click
import rich.text
from rich.console import Console, ConsoleOptions, Group, RenderableType, RenderResult
from rich.live import Live
from rich.style import Style
from rich.styled import Styled

from hadelect.admin.client.calls import (
    ask,
    ask_each,
    ask_here,
    ask_member,
    entry_of,
    subscribe,
    warn_of_hold,
)
from hadelect.admin.client.config_source import ConfigSource
from hadelect.admin.client.failure import Exit, Failure
from hadelect.admin.client.targets import own_entry_of, pool_to_ask
from hadelect.cli.options import config_options, format_option
from hadelect.cli.output import age, print_json, warn
from hadelect.cli.tables import Table
from hadelect.config.model import PoolView
from hadelect.core.replication import lag_limits
from hadelect.core.texts.pool_name import HADELECT
from hadelect.core.texts.sentences import Topic, survives
from hadelect.pb.control_pb2 import ExplainReply, ExplainRequest, MemberStatus, StatusReply
from hadelect.reports.faults.fault import FaultSeverity
from hadelect.reports.faults.finder import scheduler_state, scheduler_words
from hadelect.reports.faults.health import Health, HealthCode, TakesOver, judge_pool, standbys
from hadelect.reports.faults.rows import RUNNING, UNREACHABLE, leaders
from hadelect.reports.status.explanation import explain_dict
from hadelect.reports.status.merge import Answers, NoAnswer, merge_answers
from hadelect.reports.status.status_json import status_dict
from hadelect.system.clock import boottime, seconds_of, stamp_of
from hadelect.system.text import counted, printable

STALE_SECONDS = 3.0
REFRESHES = 2  # `--watch` redraws the screen this often in a second.
# While there is a leader, these reasons keep every standby from leading. They are no faults.
_OF_EVERY_STANDBY = {t.value for t in (Topic.LEADER_LIVES, Topic.PROMISED, Topic.PEER_HEARS_LEADER)}
# If the member would lead and has no blocker, the text of `explain` leaves out these topics. The
# JSON output always has them.
_ROUTINE = {t.value for t in (Topic.PROMISED, Topic.MAJORITY, Topic.PRIORITY)}


@click.command()
@click.option(
    "--watch", is_flag=True, help="Keep running, and show every change until you press Ctrl-C."
)
@format_option
@config_options
def status(source: ConfigSource, watch: bool, form: str) -> None:
    """Show the leader, the mode, all members, and what is wrong with the pool.

    The command asks the member on this machine. If that member does not answer or knows no leader,
    the command asks all members. The answer comes within 2 s, or within 6 s if all members are
    slow or silent. Each fault has a name in brackets, which `hadelect help NAME` explains. The
    table has these columns:

    \b
    MEMBER      The member's entry in HAD_LIST or HAD_WITNESS_LIST.
    PRIO        Its priority. The first head node has the highest number.
    ROLE        LEADER, PASSIVE (a standby or a witness), ELECTION (it asks
                for votes), PRE (it is starting) or UNREACHABLE.
    TERM        The term of the leader that this member knows. Terms skip
                numbers: 64, 65 and 128 may be three elections in a row.
    SCHEDULER   Whether the scheduler runs there, and its pid.
    COPY        The version of its copy of the state. A lag is in brackets.
    TAKES OVER  Whether it would start the scheduler if the leader failed
                now: yes, last resort (if no other head node can) or no.
    HEARD       The time since its last message.

    The exit code is 0 if all is well, 1 if the pool is degraded, 2 if there is no leader or more
    than one, and 3 if no member has answered. With exit code 0, users are served, and each standby
    would take over without your consent.
    """  # noqa: D301 - click needs the character \b itself.
    pool = pool_to_ask(source, warn)
    if watch:
        watch_pool(pool, form)
        return
    answers = asyncio.run(ask(pool))
    view = merge_answers(answers)
    health = judge_pool(view)
    if form == "json":
        print_json(status_dict(view))
    else:
        console().print(pool_table(view, health, local=answers.local))
    sys.exit(health.code)


# --- hadelect status --watch ---
#
# The screen always says how old the table is. The table is marked as stale if it is older than
# STALE_SECONDS, or if no member answers.


def watch_pool(pool: PoolView, form: str) -> None:
    """Show the status of the pool until the user presses Ctrl-C.

    A terminal is redrawn. In a pipe, and with JSON, each new status is printed below the last one.
    """
    screen = console()
    if screen.is_terminal and form != "json":
        watching = _redraw(pool, screen)
    else:
        watching = _print_changes(pool, screen, as_json=form == "json")
    with suppress(KeyboardInterrupt):
        asyncio.run(watching)


async def _print_changes(pool: PoolView, screen: Console, *, as_json: bool) -> None:
    """Print the pool's status after each change. Run for ever.

    A change only in the column HEARD, the time since each member's last message, is ignored.
    """
    shown = StatusReply()
    async for answers in subscribe(pool):
        view = merge_answers(answers)
        news = StatusReply()
        news.CopyFrom(view)
        for row in news.members:
            row.ClearField("last_heard_seconds")
        if news == shown:
            continue
        shown = news
        if as_json:
            click.echo(json.dumps(status_dict(view)))
        else:
            screen.print(pool_table(view, judge_pool(view), local=answers.local), "")


async def _redraw(pool: PoolView, screen: Console) -> None:
    newest: Answers | None = None  # The last answers that contained a reply.
    silent_since: float | None = None

    def draw() -> RenderableType:
        return watch_screen(newest, silent_since, boottime())

    with Live(get_renderable=draw, console=screen, refresh_per_second=REFRESHES) as live:
        async for answers in subscribe(pool):
            if answers.replies:
                newest, silent_since = answers, None
            else:
                silent_since = silent_since or answers.at
            live.refresh()


def watch_screen(newest: Answers | None, silent_since: float | None, now: float) -> RenderableType:
    """Return the screen of `status --watch`. `silent_since` is None while a member answers."""
    if newest is None:
        text = "asking …" if silent_since is None else "nobody has answered yet"
        return Text(text, style="bold red" if silent_since is not None else "dim")
    view = merge_answers(newest)
    table = pool_table(view, judge_pool(view), local=newest.local)
    old = now - newest.at
    if old > STALE_SECONDS or silent_since is not None:
        banner = Text(
            f"STALE: no member answers; this status is {age(old)} old", style="bold white on red"
        )
        return Group(banner, Styled(table, "dim"), Text("Ctrl-C quits", style="dim"))
    source = f"reported by {view.answered_by}" + ("" if newest.local else " and other members")
    foot = Text(f"{age(max(old, 0))} old, {source}; Ctrl-C quits", style="dim")
    return Group(table, foot)


# --- hadelect explain ---
#
# `explain cm2` prefers the answer of cm2 itself. If cm2 does not answer, another member says what
# it knows about cm2.


@click.command()
@click.argument("member", default="")
@format_option
@config_options
def explain(source: ConfigSource, member: str, form: str) -> None:
    """Explain why MEMBER is or is not the leader, and what would have to happen for a failover.

    Without MEMBER, the command explains the member on this machine. If MEMBER does not answer,
    another member says what it knows about MEMBER. A ! marks each obstacle.

    The exit code is 0, or 3 if no member has answered.
    """
    reply = asyncio.run(_explain(pool_to_ask(source, warn), member))
    if form == "json":
        print_json(explain_dict(reply))
    else:
        console().print(_explanation(reply))


async def _explain(pool: PoolView, member: str) -> ExplainReply:
    # Both questions are asked at once, so that a member that hangs costs only one time limit.
    reasons = _ask_for_reasons(pool, member)
    reply, _ = await asyncio.gather(reasons, warn_of_hold(pool, warn))
    return reply


async def _ask_for_reasons(pool: PoolView, member: str) -> ExplainReply:
    """Ask `member` why it is or is not the leader. "" means the member on this machine.

    If the member does not answer, return what another member knows about it. Raises Failure if no
    member answers.
    """
    member = await entry_of(pool, member)
    local: ExplainReply | NoAnswer = await ask_here(pool, ExplainRequest(member=member))
    if isinstance(local, ExplainReply) and local.member == local.answered_by:
        return local
    # The member may still answer by TCP, which needs no permission to use its Unix socket.
    member = member or own_entry_of(pool)
    if not member:
        why = local.why if isinstance(local, NoAnswer) else "it described another member"
        raise Failure(
            f"the member on this machine did not answer ({why}); name one: `{HADELECT} explain"
            f" {pool.members[0].name if pool.members else 'MEMBER'}`",
            Exit.NO_ANSWER,
        )
    request = ExplainRequest(member=member)
    own: ExplainReply | NoAnswer = await ask_member(pool, member, request)
    if isinstance(own, ExplainReply):
        return own
    if isinstance(local, ExplainReply):
        return local
    others = [entry for entry in pool.voters if entry.name != member]
    answers = await ask_each(pool, others, request)
    replies = [reply for reply in answers if isinstance(reply, ExplainReply)]
    if not replies:
        raise Failure(f"{member} did not answer ({own.why}), nor did any other", Exit.NO_ANSWER)
    return min(replies, key=_seconds_since_heard)


def _seconds_since_heard(reply: ExplainReply) -> float:
    """Return how long ago the sender of `reply` heard the member that it explains, or infinity."""
    facts = {fact.name: fact.number for fact in reply.lines[0].facts} if reply.lines else {}
    return facts.get("silence_seconds", float("inf"))


def _explanation(reply: ExplainReply) -> RenderableType:
    colour = {"LEADER": "bold green", UNREACHABLE: "red"}.get(reply.role, "bold")
    usual = _OF_EVERY_STANDBY if reply.leader else set()
    blockers = [line for line in reply.lines if line.holds_back and line.topic not in usual]
    hidden = {Topic.WOULD_LEAD_THEN.value}  # That line only repeats the blockers.
    if not blockers and any(line.topic == Topic.WOULD_LEAD.value for line in reply.lines):
        hidden |= _ROUTINE
    lines: list[RenderableType] = [Text(line.text, style=colour) for line in reply.lines[:1]]
    for line in reply.lines[1:]:
        if line.topic not in hidden:
            mark, style = ("!", "yellow") if line in blockers else ("-", "")
            lines.append(Text(f"  {mark} {line.text}", style=style))
    return Group(*lines)


# --- The table of `status`, the console, and safe text ---
#
# To save room, a note below the table says what all rows share: the release of hadelect, and on a
# narrow terminal the domain of the names.

# These columns may be left out, because the order of the rows and the other lines say the same.
_DISPENSABLE = ("PRIO", "TERM")
PIPE_WIDTH = 100_000  # Lines in a pipe are not wrapped, so that grep finds them whole.

_COLOURS = {
    HealthCode.OK: "green",
    HealthCode.DEGRADED: "yellow",
    HealthCode.NO_LEADER: "bold red",
    HealthCode.NO_ANSWER: "bold red",
}
_ROLE_COLOURS = {
    "LEADER": "bold green",
    "PASSIVE": "",
    "ELECTION": "yellow",
    "PRE": "yellow",
    "UNREACHABLE": "red",
}


class Text(rich.text.Text):
    """A styled string whose control characters are escaped, because members may send anything."""

    def __init__(self, text: str = "", style: str | Style = "", **more: Any) -> None:
        super().__init__(printable(text), style, **more)


class Output(Console):
    """A console that leaves the handling of a broken pipe to the command."""

    def on_broken_pipe(self) -> None:
        """Raise an error, because rich would exit with 1, which scripts read as "degraded"."""
        raise BrokenPipeError


def console() -> Console:
    """Return a console for stdout. In a pipe, it prints no colours and wraps no lines."""
    real = Output(highlight=False, soft_wrap=False)
    if real.is_terminal:
        return real
    return Output(highlight=False, width=PIPE_WIDTH, no_color=True)


def pool_table(view: StatusReply, health: Health, *, local: bool = True) -> RenderableType:
    """Return all that `hadelect status` prints.

    With `local`, the member that has answered shows "self" in the column HEARD.
    """
    colour = _COLOURS[health.code]
    parts: list[RenderableType] = [Text(line, style=colour) for line in _headlines(view, health)]
    if view.arbitration:
        parts.append(_mode(view))
    parts += [Text(), Members(view, health, view.answered_by if local else "")]
    if proved := _last_drills(view):
        parts.append(Text(proved))
    if view.service_address:
        parts.append(Text(f"service address: {view.service_address}, on the leader"))
    problems = [Text(line, style=colour) for line in health.fault_lines()]
    problems += [
        Text(f"warning: {one}", style="yellow") for one in health.of(FaultSeverity.WARNING)
    ]
    problems += [Text(f"note: {one}") for one in health.of(FaultSeverity.NOTE)]
    if health.code is not HealthCode.OK:
        example = health.all[0].name
        problems.append(Text(f"For more on a fault, type its name: `{HADELECT} help {example}`"))
    return Group(*parts, Text(), *problems) if problems else Group(*parts)


def _mode(view: StatusReply) -> Text:
    text = f"the pool is in mode {view.arbitration}"
    if view.arbitration == "none" and sum(not row.witness for row in view.members) > 1:
        return Text(f"{text}, so a split network can give two schedulers (split brain)", "yellow")
    return Text(text)


def _last_drills(view: StatusReply) -> str:
    """Say when each head node last passed a drill. Return "" if none has passed one."""
    if not any(row.proved_at for row in view.members):
        return ""
    days: dict[str, list[str]] = {}
    for row in view.members:
        if not row.witness:
            day = stamp_of(row.proved_at).partition("T")[0] if row.proved_at else "not yet"
            days.setdefault(day, []).append(row.member)
    named = (f"{' '.join(names)} {day}" for day, names in days.items())
    when = ", ".join(named if len(days) > 1 else days)
    return when and f"passed `{HADELECT} drill`: {when}"


def _headlines(view: StatusReply, health: Health) -> list[str]:
    """Return the lines above the table, which say who leads or what is wrong."""
    found = leaders(view)
    if health.headline:
        return [f"pool {view.pool}: {health.headline}"]
    leader, scheduler = found[0], found[0].controllee
    facts = [scheduler_words(leader)]
    if scheduler.state == RUNNING and (since := seconds_of(scheduler.since)):
        facts[0] += f" since {stamp_of(int(since))}"
    if view.HasField("failures_left"):
        facts.append(f"the pool {survives(view.failures_left)}")
    return [f"pool {view.pool}: {leader.member} leads in term {leader.term}", "; ".join(facts)]


@dataclass(frozen=True, slots=True)
class Members:
    """The table of `status`, with one row for each member.

    If the terminal is too narrow, the table first leaves out the common ending of the names, and
    then the least important columns.
    """

    view: StatusReply
    health: Health
    me: str  # This member is shown as "self". If `me` is empty, no member is.

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        ending = _common_ending([row.member for row in self.view.members])
        whole = _members(self.view, self.health, self.me, "", ())
        hidden = "" if whole.fits(options.max_width) else ending
        table = _members(self.view, self.health, self.me, hidden, ())
        if not table.fits(options.max_width):
            table = _members(self.view, self.health, self.me, hidden, _DISPENSABLE)
        yield table
        if release := _common_release(self.view):
            yield Text(release)
        if hidden:
            yield Text(f"all names end in {hidden}")


def _common_ending(names: list[str]) -> str:
    """Return the ending that all these names share, such as ".example.org:51450", or ""."""
    starts = {name.partition(".")[0] for name in names}
    endings = {"".join(name.partition(".")[1:]) for name in names}
    if len(endings) != 1 or len(starts) != len(names) or any(start.isdigit() for start in starts):
        return ""
    return endings.pop()


def _members(
    view: StatusReply, health: Health, me: str, hidden: str, without: Sequence[str]
) -> Table:
    """Leave out the columns in `without`, and cut `hidden` from the end of each member's name."""
    versions = {row.version for row in view.members if row.version}
    rows = [_cells(row, view, health, me, hidden) for row in view.members]
    for row in rows:
        for column in without:
            del row[column]
        if not any(each.HasField("replica") for each in view.members):
            del row["COPY"]
        if len(versions) < 2:
            del row["VERSION"]
    return Table(rows)


def _common_release(view: StatusReply) -> str:
    """Return a sentence that names the release which all members run, or "" if they differ.

    The sentence leaves out the unreachable members, because they may have been upgraded since.
    """
    versions = {row.version for row in view.members if row.version}
    reached = sum(row.reachable for row in view.members)
    if len(versions) != 1 or not reached:
        return ""
    who = (
        "the only reachable member runs" if reached == 1 else f"the {reached} reachable members run"
    )
    return f"{'all members run' if reached == len(view.members) else who} hadelect {versions.pop()}"


def _cells(
    row: MemberStatus, view: StatusReply, health: Health, me: str, hidden: str
) -> dict[str, str | Text]:
    bold = "bold" if row.member == view.leader else ""
    no_priority = "witness" if row.witness else "-"
    return {
        "MEMBER": Text(row.member.removesuffix(hidden), bold),
        "PRIO": str(row.priority) if row.HasField("priority") else no_priority,
        "ROLE": Text(
            row.role + (" (no vote)" if row.mute else ""), _ROLE_COLOURS.get(row.role, "")
        ),
        "TERM": str(row.term or "-"),
        "SCHEDULER": _controllee(row),
        "COPY": _copy(row),
        "TAKES OVER": _takes_over(row, health) if row in standbys(view) else "-",
        "HEARD": _heard(row, me) if view.answered_by else "-",
        "VERSION": row.version or "-",
    }


def _controllee(row: MemberStatus) -> Text:
    if row.witness or not row.HasField("controllee") or not row.reachable:
        return Text("-")
    state = scheduler_state(row) or "-"
    if state == "stopped" and row.role != "LEADER":  # That is normal on a standby.
        return Text("-")
    colour = {"running": "green", "stop_failed": "bold red"}.get(state, "")
    text = f"{state} {row.controllee.pid}" if row.controllee.pid else state
    if row.controllee.restarts:
        text += f" ({counted(row.controllee.restarts, 'restart')})"
    if row.controllee.check.failures:
        text += f" ({counted(row.controllee.check.failures, 'failed probe')})"
        colour = "red"
    return Text(text, style=colour)


def _copy(row: MemberStatus) -> Text:
    """Return the cell COPY: the version of this member's copy of the state, and its lag."""
    if not row.HasField("replica"):
        return Text("-")
    text, lag = row.replica.version or "none", row.replica.lag_seconds
    if not row.reachable:
        return Text(f"was {text}")
    if row.replica.version and lag >= 1:
        text += " (lag unknown)" if lag_limits.is_unknown(lag * 1000) else f" (-{age(lag)})"
    if row.replica.HasField("fetched_percent"):
        # The percentage is of the whole state, so it stays 0 while a standby catches up.
        percent = row.replica.fetched_percent
        text += f", copying {percent}%" if percent else ", copying"
    return Text(text, style="red" if row.replica.problem else "")


def _takes_over(row: MemberStatus, health: Health) -> Text:
    if health.code is HealthCode.NO_ANSWER:
        return Text("-")
    answer, name = health.takeover(row)
    style = {TakesOver.NO: "red", TakesOver.LAST_RESORT: "yellow"}.get(answer, "")
    return Text(f"{answer}{name and f': {name}'}", style=style)


def _heard(row: MemberStatus, me: str) -> str:
    if row.member == me:
        return "self"
    if not row.HasField("last_heard_seconds"):
        return "-" if row.version else "never"  # A member whose version is known has been heard.
    return age(row.last_heard_seconds)
