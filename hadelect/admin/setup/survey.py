"""Asks the members for the facts from which `activate` and `deactivate` decide what to do."""

import asyncio
from collections.abc import Sequence
from dataclasses import replace

from hadelect.admin.client.calls import ask_each, ask_here
from hadelect.admin.client.failure import Exit, Failure
from hadelect.admin.client.targets import check_socket, entry_named
from hadelect.admin.setup.cutover import Survey, Voter
from hadelect.admin.setup.own_scheduler import OwnScheduler
from hadelect.config.model import RECORD_FILE, Address, Config, PoolView
from hadelect.config.values import address
from hadelect.core.vocabulary import Arbitration
from hadelect.pb.control_pb2 import MemberStatus, StatusReply, StatusRequest
from hadelect.reports.faults.rows import LEADER, RUNNING
from hadelect.reports.status.merge import NoAnswer
from hadelect.state_dir import activation
from hadelect.state_dir.activation import Stage
from hadelect.system.paths import exists

ANSWER_SECONDS = 5.0


def take_survey(pool: PoolView, config: Config, own: OwnScheduler, lost: Sequence[str]) -> Survey:
    """Ask all members whether they are activated, run a scheduler and have a state.

    `lost` names the members that the user declares to be off. Raises Failure if such a name is
    unknown, or if HAD runs here but cannot be asked.
    """
    here, entries, answers = asyncio.run(_ask_all(pool, config.me))
    stored = activation.read(config.state_dir)
    me = replace(
        _voter(config.me, here, is_witness=config.witness),
        home=stored.home,
        runs_own_scheduler=bool(own.pid()),
        state_changed=0 if config.witness else own.state_changed(),
    )
    others = tuple(
        _voter(entry, answer, is_witness=entries[entry])
        for entry, answer in zip(entries, answers, strict=True)
    )
    has_run = stored.stage is not Stage.ACTIVE or exists(config.state_dir / RECORD_FILE)
    return Survey(
        me,
        others,
        stored.stage if has_run else None,
        replicates=own.pool.replicates,
        needs_majority=config.arbitration == Arbitration.MAJORITY.value,
        lost=frozenset(entry_named((config.me, *entries), name) for name in lost),
    )


async def _ask_all(
    pool: PoolView, me: Address
) -> tuple[StatusReply | NoAnswer, dict[Address, bool], list[StatusReply | NoAnswer]]:
    """Ask all members for their status, and return three values:

    1. The answer of `me`, the member on this machine.
    2. A map from the entry of each other member to whether it is a witness. The entries come from
       the answer of `me`, or from hadelect.conf if HAD does not run here.
    3. The answers of these other members, in the same order.

    Raises Failure if HAD runs here but cannot be asked.
    """
    here = await ask_here(pool, StatusRequest(), ANSWER_SECONDS)
    problem = check_socket(pool.control_socket)
    if problem and problem.exit_code is not Exit.NO_ANSWER:
        raise Failure(f"{problem.text}; {problem.remedy}", Exit.REFUSED)
    if isinstance(here, NoAnswer) and not problem:
        raise Failure(f"hadelect runs here, but cannot be asked: {here.why}", Exit.REFUSED)
    entries = {entry: entry in pool.witnesses for entry in pool.voters}
    if isinstance(here, StatusReply):
        entries = {address(row.member): row.witness for row in here.members}
    entries = {entry: is_witness for entry, is_witness in entries.items() if entry.name != me.name}
    return here, entries, await ask_each(pool, entries, StatusRequest(), ANSWER_SECONDS)


def _voter(entry: Address, answer: StatusReply | NoAnswer, *, is_witness: bool) -> Voter:
    if isinstance(answer, NoAnswer):
        return Voter(entry.name, is_witness, why_silent=answer.why)
    if answer.answered_by != entry.name:
        return Voter(entry.name, is_witness, why_silent=f"{answer.answered_by} answers there")
    says = activation.from_wire(answer.activation)
    row = next((row for row in answer.members if row.member == entry.name), MemberStatus())
    return Voter(
        entry.name,
        is_witness,
        says.stage,
        home=says.home,
        runs_own_scheduler=answer.activation.has_foreign_scheduler,
        state_changed=says.state_changed,
        leads=row.role == LEADER,
        runs_our_scheduler=row.controllee.state == RUNNING,
        version=tuple(int(part) for part in row.replica.version.split(".") if part.isdecimal()),
        copy_problem=row.replica.problem,
        has_last_writes=row.HasField("replica") and row.replica.lag_seconds == 0,
        is_copy_ready=row.replica.ready,
        is_held=answer.HasField("paused"),
    )
