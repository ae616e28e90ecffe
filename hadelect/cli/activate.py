"""The commands `hadelect activate` and `deactivate`. admin/setup/this_machine.py does the work."""

import contextlib
import signal
import sys
from collections.abc import Callable
from dataclasses import asdict
from typing import Any

import click

from hadelect.admin.client.failure import Exit, Failure
from hadelect.admin.setup.this_machine import ActivationResult, ThisMachine
from hadelect.cli.admin import dry_run_option, wait_option
from hadelect.cli.init import print_steps
from hadelect.cli.options import Command, config_options, format_option
from hadelect.cli.output import has_terminal, print_json, print_line
from hadelect.schedulers.recipe import SetupError


def shared_options(command: Command) -> Command:
    for option in (
        config_options,
        format_option,
        dry_run_option,
        click.option(
            "--unit",
            metavar="NAME",
            default="",
            help="Name the scheduler's own systemd unit.  [default: the usual one]",
        ),
        click.option(
            "--lost",
            metavar="MEMBER",
            multiple=True,
            help="Go on without this member, which is switched off. You can repeat this option.",
        ),
    ):
        command = option(command)
    return command


@click.command()
@click.option(
    "--here", is_flag=True, help="Do not ask, and let the pool begin with this machine's state."
)
@click.option(
    "--standby",
    is_flag=True,
    help="Only prepare this machine. If a scheduler runs here, stop it.",
)
@wait_option(180.0)
@shared_options
def activate(here: bool, standby: bool, wait: float, form: str, **given: object) -> None:
    """Let hadelect run the scheduler. Run this on every member, after `hadelect init`.

    On a member where the scheduler does not run, the command blocks the scheduler's own service
    and starts hadelect. That member then waits for the cut-over.

    On the head node where the scheduler runs, the command makes the cut-over. It copies a
    replicated state while the scheduler still runs. Then it stops the scheduler, makes the
    scheduler's files the state of the pool, and lets hadelect start the scheduler. If this fails,
    the command starts the old scheduler again.

    The cut-over is refused until the other members are prepared, so a wrong order does no harm. You
    can repeat the command. It never edits the scheduler's configuration, but prints the lines that
    you must change. It does the same for units that depend on the scheduler's unit, and for that
    unit's drop-ins.

    The exit code is 0 if the command is done, and 1 if it was refused or has failed.
    """
    if here and standby:
        raise click.UsageError("give either --here or --standby, not both")
    _carry_out(
        lambda machine: machine.activate(_consents, here=here, standby=standby, wait=wait),
        form,
        given,
    )


@click.command()
@shared_options
def deactivate(form: str, **given: object) -> None:
    """Give the scheduler back to its own service. Run this on the leader first, and then on all
    other members.

    On the leader, the command first makes every member store that it must not lead. Then it stops
    hadelect, and starts the scheduler's own service on the same state. On the other members, the
    command only stops hadelect.

    The command never edits the scheduler's configuration, but prints the lines that you must
    change.

    The exit code is 0 if the command is done, and 1 if it was refused or has failed.
    """
    _carry_out(ThisMachine.deactivate, form, given)


def _carry_out(work: Callable[[ThisMachine], None], form: str, given: dict[str, Any]) -> None:
    """Call `work`, print the report, and exit. During `work`, SIGTERM acts like Ctrl-C."""
    # Ignore SIGHUP, because a broken ssh connection must not leave the cluster without a scheduler.
    hangup = signal.signal(signal.SIGHUP, signal.SIG_IGN)
    terminate = signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        machine = ThisMachine(say=_say, **given)
        with machine.alone():
            work(machine)
    except SetupError as error:
        raise Failure(str(error), Exit.REFUSED) from error
    finally:
        signal.signal(signal.SIGHUP, hangup)
        signal.signal(signal.SIGTERM, terminate)
    _print(machine.report, form)
    sys.exit(Exit.OK if machine.report.ok else Exit.REFUSED)


def _print(report: ActivationResult, form: str) -> None:
    if form == "json":
        print_json(asdict(report))
        return
    preface = "dry run, nothing was changed; afterwards: " * bool(report.dry_run and report.stage)
    for line in (preface + report.text).split("\n"):
        print_line(line)
    if report.steps:
        print_line("Next, in this order:")
    print_steps(report.steps)


def _say(text: str) -> None:
    with contextlib.suppress(OSError):  # The terminal may be gone.
        print_line(text, err=True)


def _consents(doubt: str) -> bool:
    if not has_terminal():
        return False
    _say(f"{doubt}.")
    return click.confirm("Begin on this machine?", err=True)
