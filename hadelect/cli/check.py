"""The group `check`, and `hadelect check config`, which needs no running daemon.

The first line and the exit code are those of a monitoring plug-in: 0 is ok, 1 is a warning, 2 is
critical, and 3 is unknown, which means that a file cannot be read.
"""

from dataclasses import asdict, replace
from functools import partial

import click

from hadelect.admin.client.config_source import ConfigSource
from hadelect.admin.setup.config_report import report_for
from hadelect.cli.options import LazyGroup, config_options, format_option
from hadelect.cli.output import end_as_plugin

COMMANDS = {
    "config": ("hadelect.cli.check", "config_command", "Check this member's configuration."),
    "pool": ("hadelect.cli.check_pool", "pool_command", "Check the running pool."),
}


@click.group(cls=LazyGroup, table=COMMANDS)
def check() -> None:
    """Check the configuration or the running pool.

    The first line and the exit code are those of a monitoring plug-in, as for Nagios or Icinga.
    """


@click.command("config")
@click.option(
    "-p",
    "--port",
    type=click.IntRange(1, 65535),
    help="Check as the member that has this port on this machine.",
)
@click.option(
    "--member",
    metavar="ENTRY",
    help="Check as the member that has this entry in HAD_LIST or HAD_WITNESS_LIST.",
)
@format_option
@partial(config_options, any_setting=True)
def config_command(source: ConfigSource, port: int | None, member: str | None, form: str) -> None:
    """Check the configuration of this member. The daemons need not run.

    The command lists every error, and says whether it keeps a daemon from starting, or only makes
    the daemon refuse one harmful action. It also says how many failures the pool survives, and how
    long a failover takes.

    The exit code is 0 if all is well, 1 if there are warnings, 2 if there are errors, and 3 if a
    file cannot be read.
    """
    report = report_for(replace(source, member=member), port)
    end_as_plugin(asdict(report), report.lines(), form)
