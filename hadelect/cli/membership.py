"""The commands of `hadelect member`. admin/client/membership.py checks and makes the changes."""

import asyncio
import contextlib
import functools
import sys
from collections.abc import Callable, Mapping
from dataclasses import asdict
from typing import Any, NoReturn

import click

from hadelect.admin.client.config_source import ConfigSource
from hadelect.admin.client.failure import Exit, Failure
from hadelect.admin.client.membership import (
    Result,
    agreed_status,
    change_members,
    failures_survived,
    known_entry,
    member_statuses,
    new_entry,
    remove_lost,
    voters_of,
    with_instead,
)
from hadelect.admin.client.targets import loaded, pool_of, pool_to_change
from hadelect.cli.admin import dry_run_option, print_reply, with_exit_codes
from hadelect.cli.options import Command, config_options, format_option, reason_option
from hadelect.cli.output import has_terminal, print_json, print_line, warn
from hadelect.cli.status import console
from hadelect.cli.tables import Table
from hadelect.config.daemon_advice import has_units
from hadelect.config.load import load_lease
from hadelect.config.model import PoolView
from hadelect.core.fault_names import FaultName
from hadelect.core.texts.pool_name import HAD_UNIT, HADELECT, REPLICATION_UNIT
from hadelect.pb.control_pb2 import (
    Agreement,
    ChangeMembersRequest,
    CommandReply,
    MemberStatus,
    PoolProposal,
    StatusReply,
)
from hadelect.reports.faults.finder import needs_both
from hadelect.reports.status.agreement import file_difference


@click.group()
def member() -> None:
    """List or change the members of the pool. The scheduler goes on running.

    With HAD_USE_PRIMARY, a new first head node gets the scheduler by a planned move.
    """


# --- See ---


@member.command("list", short_help="List the members, and compare their files.")
@format_option
@config_options
def list_members(source: ConfigSource, form: str) -> None:
    """Show the list of members that the pool has agreed on, and say whose hadelect.conf differs
    from that list.

    The exit code is 0 if all files agree, 1 if a file differs or its member does not answer, and 3
    if no member answers on this machine.
    """
    status, replies = asyncio.run(member_statuses(pool_of(source), warn))
    differences = {
        name: file_difference(reply.agreed.file, status.agreed.now)
        for name, reply in replies.items()
    }
    rows = [_row(each, differences) for each in status.members]
    if form == "json":
        print_json(_list_dict(status.agreed, rows))
    else:
        _print_list(status.agreed, rows)
    all_agree = all(differences.get(each.member) == "" for each in status.members)
    sys.exit(Exit.OK if all_agree else Exit.DEGRADED)


def _row(each: MemberStatus, differences: Mapping[str, str]) -> dict[str, Any]:
    """Return one row of `member list`.

    `differences` says for each member that has answered how its hadelect.conf differs from the
    pool's list. "" means no difference.
    """
    return {
        "member": each.member,
        "priority": each.priority if each.HasField("priority") else None,
        "votes": each.reachable and not each.mute,
        "reachable": each.reachable,
        "file": differences.get(each.member, "not seen") or "the same",
    }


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
    console().print(Table([_cells(row) for row in rows]))


def _cells(row: dict[str, Any]) -> dict[str, str]:
    return {
        "MEMBER": row["member"],
        "PRIORITY": "witness" if row["priority"] is None else str(row["priority"]),
        "VOTES": "yes" if row["votes"] else "not yet" if row["reachable"] else "unreachable",
        "ITS FILE": row["file"],
    }


# --- Change ---


def change(wanted: Callable[..., PoolProposal], *, takes_file: bool = False) -> Command:
    """Turn `wanted` into a command, such as `member add`, that changes the members of the pool.

    `wanted` returns the new head nodes, witnesses and lease. With `takes_file`, these values come
    from hadelect.conf, and the command is refused if they were edited without a `hadelect reload`.
    """

    @dry_run_option
    @reason_option()
    @format_option
    @config_options
    @functools.wraps(wanted)
    def run(  # noqa: PLR0913 - These are the options.
        *,
        source: ConfigSource,
        form: str,
        reason: str,
        dry_run: bool,
        force: bool = False,
        yes: bool = True,  # Only a command that has the option --yes asks.
        **given: object,
    ) -> NoReturn:
        pool = pool_to_change(source)
        status = asyncio.run(agreed_status(pool))
        if takes_file:
            _require_reloaded(source, pool, status.agreed.file)
        new, now = wanted(status.agreed, **given), status.agreed.now
        if new == now:
            text = "the pool has these members and this lease already"
            reply = CommandReply(ok=True, text=text, leader=status.leader)
            _end(reply, Result(dry_run), form)
        _warn_of_two_voters(status, new, asks=not (yes or dry_run or form == "json"))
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
        reply, result = asyncio.run(change_members(pool, status, new, request, warn))
        _end(reply, result, form)

    return with_exit_codes(run)


def _warn_of_two_voters(status: StatusReply, new: PoolProposal, *, asks: bool) -> None:
    """Warn if the pool shrinks to two voters. Raises Failure if a user at a terminal declines."""
    voters = voters_of(new)
    if status.arbitration != "majority" or not len(voters_of(status.agreed.now)) > len(voters) == 2:
        return
    harm = needs_both(voters, has_witness=bool(new.witnesses))
    see = f"see `{HADELECT} help {FaultName.NEEDS_BOTH_MEMBERS}`"
    warn(f"warning: after this change, {harm}; {see}")
    if asks and has_terminal():
        with contextlib.suppress(click.Abort):
            if click.confirm("Go on?", err=True):
                return
        raise Failure("nothing was done", Exit.REFUSED)


def _require_reloaded(source: ConfigSource, pool: PoolView, read: PoolProposal) -> None:
    """Raise Failure if the members or the lease in hadelect.conf differ from what HAD has read."""
    lease = loaded(load_lease, source.path, source.settings)
    lists = [[entry.name for entry in side] for side in (pool.members, pool.witnesses)]
    same_lease = abs(lease - read.lease_seconds) < 0.001  # HAD's lease is in whole milliseconds.
    if lists != [list(read.members), list(read.witnesses)] or not same_lease:
        text = (
            "nothing was done: the file has changed since the member on this machine read it;"
            f" type `{HADELECT} reload` first"
        )
        raise Failure(text, Exit.REFUSED)


@member.command(short_help="Add a member on which HAD already runs.")
@click.argument("new", metavar="MEMBER")
@click.option(
    "--before",
    metavar="MEMBER",
    default="",
    help="Put the new member before this one in the list.  [default: at the end]",
)
@click.option(
    "--witness", is_flag=True, help="Add a witness, which votes but never runs the scheduler."
)
@click.option("--force", is_flag=True, help="Add the member even if it does not answer.")
@change
def add(agreed: Agreement, new: str, before: str, witness: bool) -> PoolProposal:
    """Add MEMBER to the pool. Write MEMBER as HOST:PORT.

    Start HAD on the new member first, with a hadelect.conf that lists the new member.
    """
    wanted = PoolProposal()
    wanted.CopyFrom(agreed.now)
    side = wanted.witnesses if witness else wanted.members
    place = len(side)
    if before:
        before = known_entry(before, agreed.now)
        if before not in side:
            kind = "witness" if witness else "head node"
            raise Failure(f"--before: {before} is not a {kind}", Exit.REFUSED)
        place = list(side).index(before)
    side.insert(place, new_entry(new, agreed.now))
    return wanted


@member.command(short_help="Remove a member, whether it runs or not.")
@click.argument("old", metavar="MEMBER")
@click.option("--yes", is_flag=True, help="Do not ask, even if only two members remain.")
@change
def remove(agreed: Agreement, old: str) -> PoolProposal:
    """Remove MEMBER from the pool, whether it runs or not.

    If MEMBER is the leader, it hands over first.

    In mode majority, two members survive no failure. If only two would remain, the command warns
    first. At a terminal, it also asks whether to go on.
    """
    return with_instead(agreed.now, known_entry(old, agreed.now))


@member.command(short_help="Replace one member with another.")
@click.argument("old")
@click.argument("new")
@click.option("--force", is_flag=True, help="Replace OLD even if NEW does not answer.")
@change
def replace(agreed: Agreement, old: str, new: str) -> PoolProposal:
    """Replace the member OLD with NEW, in one change. Write NEW as HOST:PORT.

    OLD need not run. If a new machine has the name of the old one, you do not need this command:
    just start HAD there.
    """
    now = agreed.now
    return with_instead(now, known_entry(old, now), new_entry(new, now))


@member.command(short_help="Make the pool use the members and the lease of this file.")
@functools.partial(change, takes_file=True)
def apply(agreed: Agreement) -> PoolProposal:
    """Make the pool use HAD_LIST, HAD_WITNESS_LIST and HAD_LEASE_DURATION from this machine's
    hadelect.conf.

    Use this command if a tool such as Ansible or Puppet writes your files. First write the file on
    all members. Then run `hadelect reload` on all members. Then run this command once. The command
    is refused if the file has changed since the last reload. If HAD runs with --set options, give
    this command the same options.
    """
    return agreed.file


def _end(reply: CommandReply, result: Result, form: str) -> NoReturn:
    """Print the reply and the steps that are left for the administrator, and exit."""
    code = print_reply(reply, form, **asdict(result))
    if form == "json":
        sys.exit(code)
    if result.survives is not None:
        print_line(f"failures that the pool survives: {_survives_in_words(result)}")
    if result.stop_on:
        disable = f"run `systemctl disable --now {HAD_UNIT} {REPLICATION_UNIT}`"
        stop = disable if has_units() else "stop hadelect's daemons for good"
        print_line(f"{stop} on each machine that has left the pool: {' '.join(result.stop_on)}")
    if result.write_on:
        print_line(
            f"write this on {' '.join(result.write_on)}, then type `{HADELECT} reload` there:"
        )
    for line in result.write:
        print_line(f"  {line}")
    sys.exit(code)


def _survives_in_words(result: Result) -> str:
    members, witnesses = len(result.members or ()), len(result.witnesses or ())
    most = failures_survived(members, witnesses)
    if result.survives_now != most:
        silent = " ".join(result.unreachable)
        return f"{result.survives_now} now (no answer from {silent}); when all run: {most}"
    if failures_survived(members, witnesses + 1) > most:
        return f"{most}; with one more head node or witness: {most + 1}"
    if failures_survived(members + 1, witnesses) > most:
        return f"{most}; with one more head node: {most + 1}"
    return str(most)


# --- A majority is gone for ever ---


@member.command(short_help="Go on without members that are gone for ever.")
@click.option(
    "--lost",
    multiple=True,
    metavar="MEMBER",
    help="Name a member that is gone for ever. You can repeat this option.",
)
@dry_run_option
@reason_option(required=True)
@format_option
@config_options
@with_exit_codes
def force(
    source: ConfigSource, lost: tuple[str, ...], dry_run: bool, reason: str, form: str
) -> NoReturn:
    """Go on without members that are gone for ever. Use this only as the last resort, when no
    majority is left.

    Switch these members off first. If one of them still runs, there will be two pools, each with a
    scheduler.
    """
    pool = pool_to_change(source)
    status = asyncio.run(agreed_status(pool))
    names = [known_entry(name, status.agreed.now) for name in lost or _ask_for_the_lost(status)]
    request = ChangeMembersRequest(lost=names, dry_run=dry_run, reason=reason)
    reply, result = asyncio.run(remove_lost(pool, status, request, warn))
    _end(reply, result, form)


def _ask_for_the_lost(status: StatusReply) -> list[str]:
    """Ask which members are gone for ever. Raises Failure without a terminal, or after Ctrl-C."""
    silent = " ".join(row.member for row in status.members if not row.reachable)
    print_line(f"members that do not answer: {silent or 'none'}", err=True)
    if not has_terminal():
        text = "nothing was done; without a terminal, name each lost member with --lost MEMBER"
        raise Failure(text, Exit.REFUSED)
    words = "type the names of the members that are gone for ever, and switched off"
    try:
        typed: str = click.prompt(words, err=True)
    except click.Abort:
        print_line("", err=True)
        raise Failure("nothing was done", Exit.INTERRUPTED) from None
    return typed.replace(",", " ").split()
