"""The command `hadelect drill`. admin/client/drill.py directs the drill."""

import asyncio
import sys
from dataclasses import asdict
from typing import NoReturn

import click

from hadelect.admin.client.config_source import ConfigSource
from hadelect.admin.client.drill import (
    FAILED,
    PASSED,
    CannotBegin,
    Drill,
    DrillResult,
    Trial,
    turns_of,
    wait_until_healthy,
)
from hadelect.admin.client.failure import Exit, Failure
from hadelect.admin.client.orders import with_reminders
from hadelect.admin.client.targets import pool_to_change
from hadelect.cli.admin import is_wait_given
from hadelect.cli.options import config_options, format_option
from hadelect.cli.output import PluginStatus, has_terminal, print_json, print_line
from hadelect.cli.status import Text, console
from hadelect.cli.tables import Table
from hadelect.pb.control_pb2 import StatusReply


@click.command()
@click.option("--yes", is_flag=True, help="Do not ask before the drill begins.")
@click.option(
    "--stay",
    type=click.FloatRange(min=0, max=3600),
    default=5.0,
    show_default=True,
    metavar="SECONDS",
    help="The scheduler must run for this many seconds on each head node.",
)
@click.option(
    "--wait",
    type=click.FloatRange(min=1, max=3600),
    default=300.0,
    show_default=True,
    metavar="SECONDS",
    help="Wait up to this many seconds for each move, each start and each first probe.",
)
@format_option
@config_options
def drill(source: ConfigSource, yes: bool, stay: float, wait: float, form: str) -> NoReturn:
    """Test that each head node can run the scheduler.

    The drill stops and starts the real scheduler. If all head nodes have the same mistake, for
    example in slurm.conf, the scheduler stays down, as after any restart.

    The drill begins only if `hadelect status` exits with 0. It first saves a copy of the state.
    Then it moves the scheduler to each head node in turn, and at last back to the present leader. A
    head node passes if the scheduler keeps running there and the probe succeeds. With
    HAD_SCHEDULER, the scheduler must also answer another member, which tests the firewall. After
    the first failure, or if you press Ctrl-C, the drill moves the scheduler back at once. Each move
    is a planned move, and is never forced. Unless you give --wait, a leader may take as long to
    hand over as its work on the state makes progress.

    The exit code is 0 if all head nodes have passed, 1 if they have passed with a warning, 2 if a
    head node has failed, and 3 if the drill could not begin or finish.
    """
    try:
        if not yes and not has_terminal():
            raise CannotBegin("without a terminal, add --yes")
        pool = pool_to_change(source)
        view = asyncio.run(with_reminders(wait_until_healthy(pool, _progress), _progress))
        if not yes:
            _confirm(view)
        trials = Drill(pool, view, stay, wait, _progress, limits_moves=is_wait_given())
        report = asyncio.run(with_reminders(trials.run(), _progress))
    except (CannotBegin, Failure) as error:
        if isinstance(error, Failure) and error.exit_code == Exit.INTERRUPTED:
            raise
        report = DrillResult("unknown", f"nothing was moved: {error}")
    _print(report, form)
    sys.exit(PluginStatus[report.status.upper()])


def _confirm(view: StatusReply) -> None:
    """Say what the drill will do, and raise CannotBegin unless the user agrees."""
    name, turns = view.members[0].controllee.name or "the scheduler", turns_of(view)
    print_line(f"{name} stops and starts {len(turns)} times: on {', then '.join(turns)}.", err=True)
    print_line(
        "A mistake in its configuration that all head nodes share would leave it down.", err=True
    )
    if not any(row.proved_at for row in view.members):
        print_line(
            "If this is the first move, it breaks the sessions that `activate` has named.", err=True
        )
    if not click.confirm("Begin?", err=True):
        raise CannotBegin("you said no")


def _progress(text: str) -> None:
    print_line(f"drill: {text}", err=True)


def _print(report: DrillResult, form: str) -> None:
    if form == "json":
        print_json(asdict(report))
        return
    print_line(f"{report.status.upper()}: {report.summary}")
    if report.members:
        console().print(Table([_row(trial) for trial in report.members]))
    for trial in report.members:
        if trial.because:
            print_line(f"{trial.member}: {trial.because}")
    for warning in report.warnings:
        print_line(f"warning: {warning}")


def _row(trial: Trial) -> dict[str, str | Text]:
    seconds = trial.seconds_without_scheduler
    return {
        "MEMBER": trial.member,
        "NO SCHEDULER": "-" if seconds is None else f"{seconds:.1f} s",
        "VERDICT": Text(trial.verdict, {PASSED: "green", FAILED: "red"}.get(trial.verdict, "")),
        "REMEDY": trial.remedy or "-",
    }
