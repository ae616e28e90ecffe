"""Lists and changes the members of a running pool: `hadelect member`.

1. A change sends the whole new list, with the number of the list that it replaces. If somebody else
   has changed the list meanwhile, the leader refuses.
2. The pool uses the list that it has agreed on, not the lists in the files. So after each change,
   the Result says which lines to write into which members' files.
"""

import asyncio
import functools
from dataclasses import dataclass, field
from functools import partial

from hadelect.admin.client.calls import ask_each, ask_member, status_here, warn_of_hold
from hadelect.admin.client.failure import Exit, Failure, Say
from hadelect.admin.client.handover import RETRY_SECONDS, move_then
from hadelect.admin.client.orders import send
from hadelect.admin.client.targets import entry_named
from hadelect.config import values
from hadelect.config.errors import InvalidValue
from hadelect.config.model import Address, PoolView
from hadelect.core.releases import release_refusal
from hadelect.core.texts.pool_name import HAD_UNIT, HADELECT
from hadelect.core.texts.sentences import stranger
from hadelect.pb.control_pb2 import (
    ChangeMembersRequest,
    CommandReply,
    HandoverRequest,
    MemberStatus,
    PoolProposal,
    StatusReply,
    StatusRequest,
)
from hadelect.reports.status.merge import NoAnswer
from hadelect.system.text import printable
from hadelect.system.waiting import await_until

NEWCOMER_SECONDS = 3.0  # A new member has this long to answer one request.
START_SECONDS = 6.0  # A new member may still be starting, so it is asked again for this long.

type Replies = dict[str, StatusReply]  # Each key is the member that has answered.


@dataclass(frozen=True, slots=True)
class Result:
    """The pool after a change of its members, and what the administrator must still do.

    Its fields are keys of the JSON output, which docs/reference/api.md explains.
    """

    dry_run: bool
    changed: bool | None = False  # None means that the outcome is not known.
    members: list[str] | None = None
    witnesses: list[str] | None = None
    survives: int | None = None
    survives_now: int | None = None
    unreachable: list[str] = field(default_factory=list)
    stop_on: list[str] = field(default_factory=list)
    write_on: list[str] = field(default_factory=list)
    write: list[str] = field(default_factory=list)


async def member_statuses(pool: PoolView, warn: Say) -> tuple[StatusReply, Replies]:
    """Return one status that shows the pool's present members, and each member's own status.

    The first status comes from the HAD on this machine. If that HAD is not a member of the pool,
    the status comes from the member with the newest list of members.
    """
    status = await agreed_status(pool)
    await warn_of_hold(pool, warn)
    replies = await _ask_voters(pool, status.agreed.now)
    if _is_member(status):
        return status, replies
    # This machine is no member, so the members do not talk to it. It knows neither which of them
    # run, nor whether there is a newer list.
    warn(stranger(status.answered_by))
    members = filter(_is_member, replies.values())
    status = max(members, key=lambda one: (one.agreed.term, one.agreed.number), default=status)
    return status, await _ask_voters(pool, status.agreed.now)


def _is_member(reply: StatusReply) -> bool:
    return any(row.member == reply.answered_by for row in reply.members)


async def agreed_status(pool: PoolView) -> StatusReply:
    """Return the status from the member on this machine.

    Raises Failure if that member does not answer, or if the pool has not agreed on a list of
    members yet.
    """
    status = await status_here(pool)
    if not status.HasField("agreed"):
        text = (
            "the pool has had no leader yet,"
            " so the members still use HAD_LIST from their hadelect.conf"
        )
        if status.leader:
            text = "the members have not agreed on a list yet; try again in a moment"
        raise Failure(text, Exit.REFUSED)
    return status


async def _ask_voters(pool: PoolView, lists: PoolProposal) -> Replies:
    """Ask each head node and witness in `lists` for its status.

    A member is left out if it does not answer, or does not know yet which members the pool has
    agreed on. Raises Failure if this machine's certificate cannot be read.
    """
    answers = await ask_each(pool, map(_address, voters_of(lists)), StatusRequest())
    replies = (one for one in answers if isinstance(one, StatusReply))
    return {reply.answered_by: reply for reply in replies if reply.HasField("agreed")}


def voters_of(proposal: PoolProposal) -> list[str]:
    return [*proposal.members, *proposal.witnesses]


def new_entry(given: str, now: PoolProposal) -> str:
    """Return the entry HOST:PORT for a new member.

    The port may be left out if all present members have the same port. Raises Failure if `given` is
    invalid, or is a member already.
    """
    ports = {_address(name).port for name in voters_of(now)}
    if ":" not in given and len(ports) == 1:
        given = f"{given}:{ports.pop()}"
    entry = _address(given).name
    if entry in voters_of(now):
        raise Failure(f"{entry} is a member already", Exit.REFUSED)
    return entry


def _address(name: str) -> Address:
    try:
        return values.address(name)
    except InvalidValue as refused:
        text = f"{refused}; {refused.remedy}" if refused.remedy else str(refused)
        raise Failure(printable(text), Exit.REFUSED) from refused


def known_entry(given: str, now: PoolProposal) -> str:
    """Return the full name of a member in `now`. Raises Failure unless exactly one matches."""
    return entry_named(tuple(map(_address, voters_of(now))), given, "not a member")


def with_instead(now: PoolProposal, old: str, *new: str) -> PoolProposal:
    """Return a copy of `now` in which `new` replaces `old`. Without `new`, `old` is removed."""
    members, witnesses = (
        [put for name in names for put in (new if name == old else (name,))]
        for names in (now.members, now.witnesses)
    )
    return PoolProposal(members=members, witnesses=witnesses, lease_seconds=now.lease_seconds)


# --- Change ---


async def change_members(
    pool: PoolView, status: StatusReply, new: PoolProposal, request: ChangeMembersRequest, warn: Say
) -> tuple[CommandReply, Result]:
    """Check and send the change to `new`. Return the reply, and what is left to do.

    `status` describes the pool before the change. Raises Failure if a call fails.
    """
    names = [name for name in voters_of(new) if name not in voters_of(status.agreed.now)]
    newcomers = await _ask_newcomers(pool, names, warn, waits=not request.force)
    # A new member that this user cannot ask is assumed to run, unless the user has given --force.
    running = [name for name in names if isinstance(newcomers.get(name), StatusReply)]
    alive = _reachable(status) + (running if request.force else names)
    refusals = [
        _newcomer_refusal(name, hello, status, request) for name, hello in newcomers.items()
    ]
    if refusal := next(filter(None, refusals), "") or _no_majority(status, new, alive):
        refused = CommandReply(ok=False, text=refusal, leader=status.leader)
        return refused, Result(dry_run=request.dry_run)
    if status.leader and status.leader not in request.members:
        reply = await _hand_over_and_change(pool, status, request, alive, warn)
    else:
        reply = await _send_change(pool, request)
    result = await _result(pool, status, new, request, reply, alive)
    if result.write_on:
        _warn_of_one_voter(status, new, "hadelect.conf", warn)
    return reply, result


async def remove_lost(
    pool: PoolView, status: StatusReply, request: ChangeMembersRequest, warn: Say
) -> tuple[CommandReply, Result]:
    """Remove `request.lost` without a majority. Return the reply, and what is left to do."""
    reply = await _send_change(pool, request)
    new = functools.reduce(with_instead, request.lost, status.agreed.now)
    if not new.members:  # The command runs on a machine that had been removed.
        new.members.append(status.answered_by)
    if reply.ok and not request.dry_run:
        _warn_of_one_voter(status, new, "HAD_LIST", warn)
    alive = [status.answered_by, *_reachable(status)]
    return reply, await _result(pool, status, new, request, reply, alive)


def _warn_of_one_voter(status: StatusReply, new: PoolProposal, outdated: str, warn: Say) -> None:
    if status.arbitration == "majority" and len(voters_of(new)) == 1:
        warn(f"warning: correct {outdated} now, or HAD refuses to start after the next reboot")


def _no_majority(status: StatusReply, new: PoolProposal, alive: list[str]) -> str:
    """Return an error message if the members `alive` are no majority of `new`, and otherwise ""."""
    silent = [name for name in voters_of(new) if name not in alive]
    if (
        status.arbitration != "majority"
        or not status.leader
        or 2 * len(silent) < len(voters_of(new))
    ):
        return ""
    return f"the new list would have no majority: {' '.join(silent)} does not answer"


async def _ask_newcomers(
    pool: PoolView, names: list[str], warn: Say, *, waits: bool
) -> dict[str, StatusReply | NoAnswer]:
    """Ask the machines that are to be added to the pool for their status.

    With `waits`, a machine that does not answer is asked again for up to START_SECONDS, because its
    HAD may still be starting. If this user may not read this machine's certificate, warn and
    return an empty dict.
    """
    seconds = START_SECONDS if waits else 0

    async def ask(name: str) -> StatusReply | NoAnswer:
        once = partial(ask_member, pool, name, StatusRequest(), NEWCOMER_SECONDS)
        found: StatusReply | NoAnswer = await await_until(
            once, seconds, RETRY_SECONDS, lambda answer: not isinstance(answer, NoAnswer)
        )
        return found

    try:
        return dict(zip(names, await asyncio.gather(*map(ask, names)), strict=True))
    except Failure as failure:
        warn(f"these members could not be checked: {' '.join(names)}: {failure.message}")
        return {}


def _newcomer_refusal(
    name: str, answer: StatusReply | NoAnswer, ours: StatusReply, request: ChangeMembersRequest
) -> str:
    """Return why the machine `name` cannot be added to the pool, or "" if no reason is known."""
    if isinstance(answer, NoAnswer):
        if request.force:
            return ""
        return f"no answer from {name} ({answer.why}); has {HAD_UNIT} been started there?"
    own = next((row for row in answer.members if row.member == name), MemberStatus())
    if too_old := release_refusal(own.version):
        return f"{name} {too_old}"
    if answer.pool != ours.pool:
        return (
            f"{name} belongs to another pool: HAD_POOL is {answer.pool} there and {ours.pool} here"
        )
    known = {*voters_of(answer.agreed.now), *voters_of(answer.agreed.file)}
    if known and known.isdisjoint(voters_of(ours.agreed.now)):
        return f"{name} belongs to another pool: its HAD_LIST names no member of this one"
    is_witness = name in answer.agreed.file.witnesses if known else own.witness
    if is_witness and name in request.members:
        return (
            f"{name} was started as a witness: add it with --witness, or start it with its entry in"
            " HAD_LIST"
        )
    return ""


async def _send_change(pool: PoolView, request: ChangeMembersRequest) -> CommandReply:
    """Send a change of the members. Raises Failure with a hint on how to see the outcome."""
    try:
        return await send(pool, request)
    except Failure as failure:
        if request.dry_run or failure.exit_code == Exit.INTERRUPTED:
            raise
        text = f"{failure.message}\n`{HADELECT} member list` shows whether the list has changed"
        raise Failure(text, failure.exit_code) from failure


async def _hand_over_and_change(
    pool: PoolView, status: StatusReply, request: ChangeMembersRequest, alive: list[str], warn: Say
) -> CommandReply:
    """Hand over to a head node that stays, and then send the `request` that removes the leader.

    If no head node can take over, or if a dry run of the change is refused, the scheduler does not
    move.
    """
    leader = status.leader
    successor = _successor(status, request, alive)
    if not successor:
        text = f"{leader} leads, and no head node that stays can take its place now"
        return CommandReply(ok=False, text=text)
    with_leader = ChangeMembersRequest()
    with_leader.CopyFrom(request)
    with_leader.members.append(leader)
    if leader in with_leader.witnesses:
        with_leader.witnesses.remove(leader)
    with_leader.dry_run = True
    possible = await send(pool, with_leader)
    if not possible.ok:
        return possible
    handover = HandoverRequest(
        to=successor,
        reason=f"{leader} is removed: {request.reason or 'no reason given'}",
        dry_run=request.dry_run,
    )
    return await move_then(
        pool, handover, lambda: _send_change(pool, request), f"remove {leader}", warn
    )


def _successor(status: StatusReply, request: ChangeMembersRequest, alive: list[str]) -> str:
    """Return the first head node that stays and can take over, or "" if there is none.

    In mode majority, that head node must also reach a majority of the new members.
    """
    new = PoolProposal(members=request.members, witnesses=request.witnesses)
    for row in status.members:
        unheard = set(_reachable(status)) - {row.member, *row.hears} if row.hears else set()
        is_able = row.reachable and row.fit and not row.drained and row.member in new.members
        if is_able and not _no_majority(status, new, [n for n in alive if n not in unheard]):
            return row.member
    return ""


# --- What a change means, and what is left to do ---


async def _result(  # noqa: PLR0913, PLR0917 - The pool before, the change, and its answer.
    pool: PoolView,
    status: StatusReply,
    new: PoolProposal,
    request: ChangeMembersRequest,
    reply: CommandReply,
    alive: list[str],
) -> Result:
    dry_run = request.dry_run
    if not reply.ok:
        return Result(dry_run, changed=None if reply.late and not dry_run else False)
    members, witnesses = len(new.members), len(new.witnesses)
    dead = [name for name in voters_of(new) if name not in alive]
    dead_members = sum(name in dead for name in new.members)
    survives_now = min((members + witnesses - 1) // 2 - len(dead), members - 1 - dead_members)
    counts_votes = status.arbitration == "majority"
    write_on, write = ([], []) if dry_run else await _corrections(pool, new)
    gone = [row.member for row in status.members if row.member not in voters_of(new)]
    return Result(
        dry_run=dry_run,
        changed=not dry_run,
        members=list(new.members),
        witnesses=list(new.witnesses),
        survives=failures_survived(members, witnesses) if counts_votes else None,
        survives_now=max(0, survives_now) if counts_votes else None,
        unreachable=dead,
        stop_on=[] if dry_run or request.lost else gone,
        write_on=write_on,
        write=write,
    )


def _reachable(status: StatusReply) -> list[str]:
    return [row.member for row in status.members if row.reachable]


def failures_survived(members: int, witnesses: int) -> int:
    """Return how many failures such a pool survives in mode majority."""
    return min((members + witnesses - 1) // 2, members - 1)


async def _corrections(pool: PoolView, new: PoolProposal) -> tuple[list[str], list[str]]:
    """Return the members whose hadelect.conf differs from `new`, and the lines to write there.

    Each member is asked what its file says. A member that does not answer is always included.
    """
    try:
        replies = await _ask_voters(pool, new)
    except Failure:  # This user may not read the certificate, but the change is already made.
        replies = {}
    files = {name: reply.agreed.file for name, reply in replies.items()}
    wrong = [name for name in voters_of(new) if files.get(name) != new]
    theirs = [files[name] for name in wrong if name in files]
    lines = [f"HAD_LIST = {', '.join(new.members)}"]
    if pool.replication:
        lines += _replication_lines(pool, new, replies)
    if new.witnesses or any(file.witnesses for file in theirs):
        lines.append(f"HAD_WITNESS_LIST = {', '.join(new.witnesses)}".rstrip())
    if any(file.lease_seconds != new.lease_seconds for file in theirs):
        lines.append(f"HAD_LEASE_DURATION = {new.lease_seconds:g}")
    return wrong, lines if wrong else []


def _replication_lines(pool: PoolView, new: PoolProposal, replies: Replies) -> list[str]:
    """Return the line REPLICATION_LIST for `new`, and a comment line if a port is unknown."""
    listed = zip(pool.members, pool.replication, strict=False)
    known = {member.name: daemon.name for member, daemon in listed}
    known |= {name: reply.replication for name, reply in replies.items() if reply.replication}
    daemons = [known.get(name, f"{name.rpartition(':')[0]}:PORT") for name in new.members]
    lines = [f"REPLICATION_LIST = {', '.join(daemons)}"]
    if unknown := [name for name in new.members if name not in known]:
        lines.append(f"# PORT is not known: see REPLICATION_LIST on {' '.join(unknown)}")
    return lines
