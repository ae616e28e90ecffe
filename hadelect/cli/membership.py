"""`hadelect member`: see and change the members of the pool while it runs.

Law 1: the whole new list is sent, with the number of the list that it changes. If somebody was
       quicker, the leader refuses.
Law 2: the pool goes by what it agreed on, not by files. So every change ends with the lines to
       write, and where.
"""

import asyncio
import functools
import json
import sys
from collections.abc import Callable, Iterator
from typing import Any, NoReturn

import click

from hadelect import __version__
from hadelect.cli.admin import ORDER_SECONDS, move, print_reply, send, with_exit_codes
from hadelect.cli.client import ask_all, send_here, warn_of_hold
from hadelect.cli.options import (
    Command,
    ConfigSource,
    config_options,
    format_option,
    reason_option,
)
from hadelect.cli.output import Exit, Failure, print_line
from hadelect.cli.targets import meant, pool_of, pool_to_change
from hadelect.config import values
from hadelect.config.errors import Refused, printable
from hadelect.config.model import Address, PoolView
from hadelect.core.frozen import replace as changed
from hadelect.pb.control_pb2 import (
    Agreement,
    ChangeMembersRequest,
    CommandReply,
    HandoverRequest,
    MemberStatus,
    PoolProposal,
    StatusReply,
    StatusRequest,
)

STATUS_SECONDS = 10.0


@click.group()
def member() -> None:
    """See and change the members of the pool; the scheduler goes on running."""


# --- See ---


@member.command("list")
@format_option
@config_options
def list_members(source: ConfigSource, form: str) -> None:
    """Show the members that the pool agreed on, and whose file says something else.

    Exit code: 0 all files say the same, 1 one differs or was not seen, 3 no member here to ask.
    """
    status, files = asyncio.run(_list(pool_of(source)))
    rows = [_row(each, status, files) for each in status.members]
    if form == "json":
        click.echo(json.dumps(_list_dict(status.agreed, rows), indent=2))
    else:
        _print_list(status.agreed, rows)
    sys.exit(Exit.OK if all(row["file"] == "the same" for row in rows) else Exit.DEGRADED)


async def _list(pool: PoolView) -> tuple[StatusReply, dict[str, PoolProposal]]:
    status = await _status(pool)
    await warn_of_hold(pool.control_socket)
    return status, await _files(pool, status.agreed.now)


async def _status(pool: PoolView) -> StatusReply:
    """The status by the member on this machine. Raises Failure."""
    status: StatusReply = await send_here(pool.control_socket, StatusRequest(), STATUS_SECONDS)
    if not status.HasField("agreed"):
        text = "the pool has had no leader yet: until then HAD_LIST in the files counts"
        if status.leader:
            old = [f"{m.member} runs {m.version}" for m in status.members if _is_other(m.version)]
            remedy = f"upgrade first: {', '.join(old)}" if old else "try again in a moment"
            text = f"the members have not agreed on a list yet; {remedy}"
        raise Failure(text, Exit.REFUSED)
    return status


def _is_other(version: str) -> bool:
    """Whether a member runs another release than this command."""
    return version not in {"", __version__}


async def _files(pool: PoolView, whose: PoolProposal) -> dict[str, PoolProposal]:
    """What the file of each member proposes, of those that answer. Raises Failure."""
    members, witnesses = (tuple(map(_address, names)) for names in (whose.members, whose.witnesses))
    replies = (await ask_all(changed(pool, members=members, witnesses=witnesses))).replies
    return {reply.answered_by: reply.agreed.file for reply in replies if reply.HasField("agreed")}


def _row(each: MemberStatus, status: StatusReply, files: dict[str, PoolProposal]) -> dict[str, Any]:
    proposed = files.get(each.member)
    return {
        "member": each.member,
        "priority": each.priority if each.HasField("priority") else None,
        "votes": each.reachable and not each.mute,
        "reachable": each.reachable,
        "file": _difference(proposed, status.agreed.now) if proposed else "not seen",
    }


def _difference(file: PoolProposal, now: PoolProposal) -> str:
    """What a file says otherwise, in a few words."""
    ours, theirs = _voters(file), _voters(now)
    lacks = [name for name in theirs if name not in ours]
    more = [name for name in ours if name not in theirs]
    said = [f"lacks {' '.join(lacks)}"] if lacks else []
    said += [f"also has {' '.join(more)}"] if more else []
    if not said and (file.members, file.witnesses) != (now.members, now.witnesses):
        said = [f"another order: {' '.join(ours)}"]
    if file.lease_seconds != now.lease_seconds:
        said.append(f"HAD_LEASE_DURATION = {file.lease_seconds:g}")
    return ", ".join(said) or "the same"


def _list_dict(agreed: Agreement, rows: list[dict[str, Any]]) -> dict[str, Any]:
    return {
        "number": agreed.number,
        "term": agreed.term,
        "changing": agreed.changing,
        "lease_seconds": agreed.now.lease_seconds,
        "members": rows,
    }


def _print_list(agreed: Agreement, rows: list[dict[str, Any]]) -> None:
    way = ", a change is under way" if agreed.changing else ""
    print_line(f"list {agreed.number}{way}; lease {agreed.now.lease_seconds:g} s")
    wide = max(len(row["member"]) for row in rows)
    print_line(f"{'MEMBER':<{wide}}  PRIORITY  VOTES        ITS FILE")
    for row in rows:
        priority = "witness" if row["priority"] is None else str(row["priority"])
        votes = "yes" if row["votes"] else "not yet" if row["reachable"] else "unreachable"
        print_line(f"{row['member']:<{wide}}  {priority:<8}  {votes:<11}  {row['file']}")


def _voters(proposal: PoolProposal) -> list[str]:
    return [*proposal.members, *proposal.witnesses]


# --- Change ---


def change(wanted: Callable[..., PoolProposal]) -> Command:
    """A command that changes the members. `wanted` makes the new lists from those agreed on."""

    @click.option("--dry-run", is_flag=True, help="Only say whether it would be done.")
    @reason_option()
    @format_option
    @config_options
    @functools.wraps(wanted)
    def run(
        *,
        source: ConfigSource,
        form: str,
        reason: str,
        dry_run: bool,
        force: bool = False,
        **given: object,
    ) -> NoReturn:
        pool = pool_to_change(source)
        status = asyncio.run(_status(pool))
        new, now = wanted(status.agreed, **given), status.agreed.now
        if new == now:
            text = "the pool has these members and this lease already"
            sys.exit(print_reply(CommandReply(ok=True, text=text), form))
        request = ChangeMembersRequest(
            members=new.members,
            witnesses=new.witnesses,
            lease_seconds=0 if new.lease_seconds == now.lease_seconds else new.lease_seconds,
            seen_term=status.agreed.term,
            seen_number=status.agreed.number,
            force=force,
            dry_run=dry_run,
            reason=reason,
        )
        reply = asyncio.run(_ask_for(pool, status, request))
        code = print_reply(reply, form)
        if reply.ok and form != "json":
            _print_consequences(pool, status, new, dry_run=dry_run)
        sys.exit(code)

    return with_exit_codes(run)


def _print_consequences(
    pool: PoolView, status: StatusReply, new: PoolProposal, *, dry_run: bool
) -> None:
    if status.arbitration == "majority":
        _print_survived(len(new.members), len(new.witnesses))
    if not dry_run:
        gone = [row.member for row in status.members if row.member not in _voters(new)]
        if gone:
            print_line(f"no member any more, stop `hadelect had` there: {' '.join(gone)}")
        _print_files(pool, new)


@member.command()
@click.argument("new", metavar="MEMBER")
@click.option("--before", metavar="MEMBER", default="", help="Its place.  [default: the last]")
@click.option("--witness", is_flag=True, help="It votes and never leads.")
@click.option("--force", is_flag=True, help="Although it does not answer.")
@change
def add(agreed: Agreement, new: str, before: str, witness: bool) -> PoolProposal:
    """Add MEMBER (HOST:PORT), where `hadelect had` runs already with the new HAD_LIST."""
    wanted = PoolProposal()
    wanted.CopyFrom(agreed.now)
    side = wanted.witnesses if witness else wanted.members
    place = len(side)
    if before:
        before = _known(before, agreed.now)
        if before not in side:
            kind = "witness" if witness else "member that may lead"
            raise Failure(f"--before: {before} is no {kind}", Exit.REFUSED)
        place = list(side).index(before)
    side.insert(place, _new_entry(new, agreed.now))
    return wanted


def _with_instead(now: PoolProposal, old: str, *new: str) -> PoolProposal:
    """The lists with `new` in the place of `old`."""
    members, witnesses = (
        [put for name in names for put in (new if name == old else (name,))]
        for names in (now.members, now.witnesses)
    )
    return PoolProposal(members=members, witnesses=witnesses, lease_seconds=now.lease_seconds)


@member.command()
@click.argument("old", metavar="MEMBER")
@change
def remove(agreed: Agreement, old: str) -> PoolProposal:
    """Remove MEMBER, dead or alive; a leader hands over first."""
    return _with_instead(agreed.now, _known(old, agreed.now))


@member.command()
@click.argument("old")
@click.argument("new")
@click.option("--force", is_flag=True, help="Although NEW does not answer.")
@change
def replace(agreed: Agreement, old: str, new: str) -> PoolProposal:
    """Put NEW (HOST:PORT) in the place of OLD, dead or alive, in one change.

    A new machine with the old name needs no command: start it.
    """
    now = agreed.now
    return _with_instead(now, _known(old, now), _new_entry(new, now))


@member.command()
@change
def apply(agreed: Agreement) -> PoolProposal:
    """Let the pool take HAD_LIST, HAD_WITNESS_LIST and HAD_LEASE_DURATION of this machine's file.

    For those who write files by Ansible or Puppet: files everywhere, `hadelect reload` everywhere,
    then this once.
    """
    return agreed.file


async def _ask_for(
    pool: PoolView, status: StatusReply, request: ChangeMembersRequest
) -> CommandReply:
    """A leader that is to leave the pool hands over first, if nothing else is in the way."""
    leader = status.leader
    if not leader or leader in request.members:
        return await send(pool, request)
    successor = _successor(status, request)
    if not successor:
        text = f"{leader} leads, and no member that stays can take its place now"
        return CommandReply(ok=False, text=text)
    with_leader = ChangeMembersRequest()
    with_leader.CopyFrom(request)
    with_leader.members.append(leader)
    with_leader.dry_run = True
    possible = await send(pool, with_leader)
    if not possible.ok:
        return possible
    handover = HandoverRequest(
        to=successor,
        reason=f"{leader} is removed: {request.reason or 'no reason given'}",
        wait_seconds=ORDER_SECONDS,
        dry_run=request.dry_run,
    )
    moved = await move(pool, handover)
    if not moved.ok:
        return moved
    if request.dry_run:
        text = f"{leader} would hand over to {successor} first, then be removed"
        return CommandReply(ok=True, text=text)
    return await send(pool, request)


def _successor(status: StatusReply, request: ChangeMembersRequest) -> str:
    """The first one that may lead now and stays; "" = there is none."""
    able = (
        row.member
        for row in status.members
        if row.reachable and row.fit and not row.drained and not row.witness
    )
    return next((name for name in able if name in request.members), "")


def _print_survived(members: int, witnesses: int) -> None:
    """What the change means for the next failures."""

    def survived(members: int, witnesses: int) -> int:
        return min((members + witnesses - 1) // 2, members - 1)

    now, more = survived(members, witnesses), ""
    if survived(members, witnesses + 1) > now:
        more = f"; with one more member or witness: {now + 1}"
    elif survived(members + 1, witnesses) > now:
        more = f"; with one more member: {now + 1}"
    print_line(f"failures that the pool survives: {now}{more}")


def _print_files(pool: PoolView, new: PoolProposal) -> None:
    """Which files are to be corrected, and how."""
    try:
        files = asyncio.run(_files(pool, new))
    except Failure:  # The change is made; this user may not ask the others.
        files = {}
    wrong = [name for name in _voters(new) if files.get(name) != new]
    theirs = [files[name] for name in wrong if name in files]
    lines = [f"HAD_LIST = {', '.join(new.members)}"]
    if pool.replication:
        lines.append(f"REPLICATION_LIST = {', '.join(_daemons(pool, new))}")
    if new.witnesses or any(file.witnesses for file in theirs):
        lines.append(f"HAD_WITNESS_LIST = {', '.join(new.witnesses)}".rstrip())
    if any(file.lease_seconds != new.lease_seconds for file in theirs):
        lines.append(f"HAD_LEASE_DURATION = {new.lease_seconds:g}")
    if wrong:
        print_line(f"write this on {' '.join(wrong)}, then type `hadelect reload` there:")
        for line in lines:
            print_line(f"  {line}")


def _daemons(pool: PoolView, new: PoolProposal) -> Iterator[str]:
    """Where the replication daemons listen, a new one on the port of the first one."""
    known = dict(zip(pool.members, pool.replication, strict=False))
    for member in map(_address, new.members):
        host, _, _ = member.name.rpartition(":")
        yield known[member].name if member in known else f"{host}:{pool.replication[0].port}"


def _new_entry(given: str, now: PoolProposal) -> str:
    """HOST:PORT; without a port, the one that all members have. Raises Failure."""
    ports = {_address(name).port for name in _voters(now)}
    if ":" not in given and len(ports) == 1:
        given = f"{given}:{ports.pop()}"
    entry = _address(given).name
    if entry in _voters(now):
        raise Failure(f"{entry} is a member already", Exit.REFUSED)
    return entry


def _address(name: str) -> Address:
    try:
        return values.address(name)
    except Refused as refused:
        text = f"{refused}; {refused.remedy}" if refused.remedy else str(refused)
        raise Failure(printable(text), Exit.REFUSED) from refused


def _known(given: str, now: PoolProposal) -> str:
    """The member that a user means: as it stands in the list, or its host. Raises Failure."""
    return meant(tuple(map(_address, _voters(now))), given, "no member")


# --- A majority is gone for good ---


@member.command()
@click.option("--lost", multiple=True, metavar="MEMBER", help="Gone for good; may be repeated.")
@reason_option(required=True)
@format_option
@config_options
@with_exit_codes
def force(source: ConfigSource, lost: tuple[str, ...], reason: str, form: str) -> NoReturn:
    """Go on without members that are gone for good, when no majority is left. The last resort.

    If one of them still runs, two pools run, each with a scheduler: switch them off first.
    """
    pool = pool_to_change(source)
    status = asyncio.run(_status(pool))
    now = status.agreed.now
    names = [_known(name, now) for name in lost or _ask_for_the_lost(status)]
    reply = asyncio.run(send(pool, ChangeMembersRequest(lost=names, reason=reason)))
    code = print_reply(reply, form)
    if reply.ok and form != "json":
        _print_files(pool, functools.reduce(_with_instead, names, now))
    sys.exit(code)


def _ask_for_the_lost(status: StatusReply) -> list[str]:
    """Raises Failure (130) if nobody types an answer."""
    silent = " ".join(row.member for row in status.members if not row.reachable)
    print_line(f"not heard: {silent or 'nobody is missing'}", err=True)
    words = "type the names of those that are gone for good, and switched off"
    try:
        typed: str = click.prompt(words, err=True)
    except click.Abort:
        print_line("", err=True)
        text = "nothing was done; without a terminal, name each of them with --lost MEMBER"
        raise Failure(text, Exit.INTERRUPTED) from None
    return typed.replace(",", " ").split()
