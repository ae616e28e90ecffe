"""Checks the running pool for a monitoring system: `hadelect check pool`.

1. All members are asked at once, and each reports about itself. Their answers come within two
   seconds. If HTCondor's tools are installed, HTCondor's machines are asked at the same time, for
   at most --within seconds.
2. The first line and the exit code are those of a monitoring plug-in: 0 is ok, 1 is a warning, 2 is
   critical, and 3 is unknown, which means that the configuration has an error.
"""

import asyncio
from collections.abc import Iterator
from dataclasses import asdict, dataclass

import click

from hadelect.admin.client.calls import ask_all, ask_each
from hadelect.admin.client.config_source import ConfigSource
from hadelect.admin.client.failure import Failure
from hadelect.admin.client.targets import pool_of
from hadelect.cli.options import config_options, format_option
from hadelect.cli.output import age, end_as_plugin
from hadelect.config.model import PoolView
from hadelect.core.fault_names import FaultName
from hadelect.core.queries.copies import lag_in_words
from hadelect.pb.control_pb2 import MemberStatus, Notice, StatusReply, StatusRequest
from hadelect.reports.faults.fault import FaultSeverity
from hadelect.reports.faults.health import judge_pool
from hadelect.reports.faults.notices import put_notices, warnings
from hadelect.reports.status.merge import NoAnswer, merge_answers
from hadelect.schedulers.interface import ClusterFindings
from hadelect.schedulers.table import check_machines

NOTABLE_LAG = 1.0  # A lag of this many seconds or more is shown.


@dataclass(frozen=True, slots=True)
class PoolReport:
    """The result of `check pool`. Its fields are the keys of the JSON output."""

    status: str
    summary: str
    critical: tuple[str, ...]
    warnings: tuple[str, ...]
    state: tuple[str, ...]  # A line about each head node's copy.
    htcondor: tuple[str, ...] = ()  # Sentences that say what was checked on HTCondor's machines.

    def lines(self) -> list[str]:
        found = [f"critical: {text}" for text in self.critical]
        found += [f"warning: {text}" for text in self.warnings]
        found += [f"state: {text}" for text in self.state]
        found += [f"asked: {text}" for text in self.htcondor]
        return found


@click.command("pool")
@format_option
@click.option(
    "--within",
    type=click.FloatRange(min=0.1),
    default=5.0,
    metavar="SECONDS",
    help="Wait up to this many seconds for HTCondor's machines.  [default: 5]",
)
@config_options
def pool_command(source: ConfigSource, form: str, within: float) -> None:
    """Check the running pool: all members, their differences, and all copies of the state.

    The command asks all members and all replication daemons. If HTCondor is installed here, the
    command also checks that each HTCondor machine is configured for all head nodes. It does not
    test the UDP ports.

    The exit code is 0 if all is well, 1 if there are warnings, 2 if a fault is critical, and 3 if
    the configuration has an error. It is critical if no member answers, if there is no leader or
    more than one, if the scheduler is stopped (even in a pause), or if two copies of the same
    version differ. It is also critical if HTCondor's DAEMON_LIST starts a negotiator or a
    condor_had.
    """
    try:
        report = asyncio.run(_check(pool_of(source), within))
    except Failure as failure:  # A monitoring system reads the first line of stdout.
        first, *others = failure.message.splitlines()
        report = PoolReport("unknown", first, (), tuple(others), ())
    end_as_plugin(asdict(report), report.lines(), form)


async def _check(pool: PoolView, within: float) -> PoolReport:
    answers, missing, htcondor = await asyncio.gather(
        ask_all(pool), missing_daemons(pool), check_machines(pool, within)
    )
    found = warnings(FaultName.NO_DIRECT_LINK, missing)
    found += warnings(FaultName.CONFIG_WARNING, other_hosts(pool))
    return report_of(merge_answers(answers), found if answers.replies else [], htcondor)


def report_of(view: StatusReply, found: list[Notice], htcondor: ClusterFindings) -> PoolReport:
    """Add this command's own findings (`found` and `htcondor`) to `view`, and judge the pool."""
    found = [*view.notices, *found]
    found += warnings(FaultName.HTCONDOR_MISCONFIGURED, htcondor.critical)
    put_notices(view, [*found, *warnings(FaultName.HTCONDOR_WARNING, htcondor.warnings)])
    health = judge_pool(view)
    critical = [str(fault) for fault in health.all if fault.severity is FaultSeverity.CRITICAL]
    milder = [
        str(one) for one in health.all if FaultSeverity.NOTE < one.severity < FaultSeverity.CRITICAL
    ]
    heads = [row for row in view.members if row.reachable and not row.witness]
    return PoolReport(
        status="critical" if critical else "warning" if milder else "ok",
        summary=health.line,
        critical=tuple(critical),
        warnings=tuple(dict.fromkeys([*health.advice, *milder])),
        state=tuple(copy_text(row) for row in heads if row.HasField("replica")),
        htcondor=htcondor.asked,
    )


def other_hosts(pool: PoolView) -> Iterator[str]:
    daemons = [entry.host for entry in pool.replication]
    if daemons and daemons != [entry.host for entry in pool.members]:
        yield "REPLICATION_LIST does not list the hosts of HAD_LIST in the same order"


def copy_text(row: MemberStatus) -> str:
    """Describe one head node's copy of the state, such as "cm2:51450 holds 7.42, 12 s behind"."""
    behind = row.replica.lag_seconds if row.replica.version else 0
    late = f", {lag_in_words(behind, age(behind))}" if behind >= NOTABLE_LAG else ""
    problem = f"; {row.replica.problem}" if row.replica.problem else ""
    return f"{row.member} holds {row.replica.version or 'none'}{late}{problem}"


async def missing_daemons(pool: PoolView) -> list[str]:
    """Return a warning for each replication daemon that does not answer this machine.

    Each daemon is sent a status request, which only HAD understands. So a refusal is the expected
    answer, and proves that the daemon runs.
    """
    return [
        f"the replication daemon {one.member} does not answer here: {one.why}"
        for one in await ask_each(pool, pool.replication, StatusRequest())
        if isinstance(one, NoAnswer) and one.silent
    ]
