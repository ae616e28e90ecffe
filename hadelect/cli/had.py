"""Starts the supervisor (`hadelect had`) and the replication daemon (`hadelect replication`).

Each command replaces its own process by exec, which frees the memory of click and its imports. So
the supervisor, which guarantees that no second scheduler runs, loads only the standard library.
"""

import os
import shlex
import signal
import sys
from dataclasses import replace
from typing import NoReturn

import click

from hadelect.admin.client.config_source import ConfigSource
from hadelect.admin.client.failure import Exit, Failure
from hadelect.cli.options import Command, config_options
from hadelect.cli.output import print_line
from hadelect.supervisor.interpreter import RUN_MODULE
from hadelect.supervisor.pidfds import lacks
lazy from hadelect.config.daemon_advice import has_units
lazy from hadelect.config.errors import ConfigError
lazy from hadelect.config.load import load
lazy from hadelect.core.texts.pool_name import HAD_UNIT, HADELECT
lazy from hadelect.startup.startup_checks import is_passing
lazy from hadelect.state_dir import membership
lazy from hadelect.state_dir.record_file import StateDirError


def daemon_options(command: Command) -> Command:
    """Add the options of a command that starts a daemon.

    As in condor_had, -f and -t are accepted, but they have no effect.
    """
    for option in (
        click.option("-t", "_terminal", is_flag=True, hidden=True),  # HAD_LOG chooses the log.
        click.option("-f", "_foreground", is_flag=True, hidden=True),  # Daemons never fork.
        click.option(
            "--member",
            metavar="ENTRY",
            help="Name this member as HAD_LIST or HAD_WITNESS_LIST does.",
        ),
        click.option(
            "-p",
            "--port",
            type=click.IntRange(1, 65535),
            help="Name this daemon's port. The daemon then takes the entry that has this port and"
            " an address of this machine.",
        ),
    ):
        command = option(command)
    return config_options(command)


@click.command()
@click.option(
    "--reset-membership",
    is_flag=True,
    help="Make this member use the list of members in its hadelect.conf, instead of the list"
    " that the pool has agreed on, and exit. Stop this member first. Use this option only"
    " if the other members in this file are all stopped, or all use this file's list already."
    " To change the members of a pool, use `hadelect member`.",
)
@daemon_options
def had(
    source: ConfigSource, port: int | None, member: str | None, reset_membership: bool, **_: object
) -> None:
    """Run this member's HAD in the foreground. HAD elects the leader, and starts the scheduler
    there.

    After SIGTERM, a leader stops the scheduler and hands over, and HAD exits with 0. A second
    SIGTERM or Ctrl-C does not shorten that stop. After SIGHUP, HAD reads its configuration again.
    The options -f and -t of condor_had are accepted, and have no effect.

    With --reset-membership, HAD is not started, unless systemd runs the command.

    The exit code is 78 if the configuration has errors. It is 75 if the next start may succeed, for
    example because a host name does not resolve at the moment. hadelect's systemd units start the
    daemon again after 75, but not after 78.
    """
    if because := lacks():
        raise Failure(because, Exit.CONFIG)
    source = replace(source, member=member)
    arguments = _arguments(port, source)
    if reset_membership:
        reset(source, port)
        if not os.environ.get("NOTIFY_SOCKET"):
            print_next_steps(arguments)
            return
    # As PID 1 of a container, this process would lose signals for which it has no handler yet. So
    # they are blocked until the supervisor unblocks them.
    signal.pthread_sigmask(signal.SIG_BLOCK, (signal.SIGTERM, signal.SIGINT, signal.SIGQUIT))
    exec_module("hadelect.supervisor", "--", *arguments)


@click.command()
@daemon_options
def replication(source: ConfigSource, port: int | None, member: str | None, **_: object) -> None:
    """Run this head node's replication daemon in the foreground. It copies the state from the
    leader to the standbys.

    After SIGTERM, the daemon exits. After SIGHUP, it reads its configuration again. Neither signal
    moves the scheduler.

    The exit code is 78 if the configuration has errors. It is 75 if the next start may succeed.
    """
    exec_module("hadelect.replication", *_arguments(port, replace(source, member=member)))


def _arguments(port: int | None, source: ConfigSource) -> tuple[str, ...]:
    return (*(("-p", str(port)) if port is not None else ()), *source.arguments)


def exec_module(module: str, *arguments: str) -> NoReturn:
    """Replace this process by `python -m MODULE ARGUMENTS`. Raises Failure if exec fails."""
    argv = [*RUN_MODULE, module, *arguments]
    if sys.stdout:  # stdout may be closed.
        sys.stdout.flush()
    # A reload must not end a process that is only starting: SIGHUP stays ignored after the exec.
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    try:
        os.execv(sys.executable, argv)  # noqa: S606
    except OSError as error:
        raise Failure(
            f"cannot start {sys.executable}: {error.strerror}; reinstall hadelect", Exit.INTERNAL
        ) from error


# --- hadelect had --reset-membership ---
#
# This process resets the list once, while no HAD uses HAD_STATE_DIR. The option is not passed on to
# the daemon, so a restart of the daemon after a crash does not reset the list again.


def reset(source: ConfigSource, port: int | None) -> None:
    """Make this member use the list of members in its hadelect.conf. Raises Failure."""
    try:
        config = load(source.path, source.settings, port=port, member=source.member)
        before, now, warnings = membership.reset(config)
    except ConfigError as error:
        code = Exit.TEMPORARY if error.passing else Exit.CONFIG
        raise Failure("\n".join(error.lines), code) from error
    except StateDirError as error:
        raise Failure(str(error), Exit.TEMPORARY if is_passing(error) else Exit.CONFIG) from error
    for warning in warnings:
        print_line(f"warning: {warning}")
    old, new = (" ".join((*one.members, *one.witnesses)) for one in (before, now))
    if before == now:
        print_line(f"{config.me.name}: the list of members in use is {new} already")
    else:
        text = f"the list of members in use is now {new}; it was {old}"
        print_line(f"{config.me.name}: {text}")


def print_next_steps(arguments: tuple[str, ...]) -> None:
    """Print what to do after --reset-membership. `arguments` are the options for HAD's start."""
    start = f"{HADELECT} {shlex.join(('had', *arguments))}"
    if has_units():
        start = f"systemctl start {HAD_UNIT}"
    print_line(
        f"next, run `{HADELECT} had --reset-membership` on every other member that is stopped."
        f" When all members have this list, run this on each: {start}"
    )
