"""Announces each failure in the members' histories once: `hadelect monitor`.

The first line and the exit code are those of a monitoring plug-in: 0 is ok, 1 is a warning, 2 is
critical, and 3 is unknown. An announcement that cannot be sent also gives 3.
"""

from dataclasses import asdict
from datetime import datetime

import click

from hadelect.admin.client.config_source import ConfigSource
from hadelect.admin.client.failure import Failure
from hadelect.admin.client.targets import loaded, pool_of
from hadelect.admin.monitor.run import MonitorResult, announce_new_failures, look_back, send_test
from hadelect.cli.options import TIME_HELP, Time, config_options, format_option
from hadelect.cli.output import end_as_plugin, warn
from hadelect.config.load import load_monitor


@click.command()
@click.option(
    "--since",
    type=Time(),
    default="",
    help="Only print the failures from this time on, and send or store nothing. Write"
    f" {TIME_HELP}.",
)
@click.option("--test", is_flag=True, help="Send a test message, and do nothing else.")
@format_option
@config_options
def monitor(source: ConfigSource, since: str, test: bool, form: str) -> None:
    """Find failures of the pool, and report each failure once.

    Run this command regularly, with the systemd timer hadelect-monitor.timer or from cron.

    The command reads what all members have written to their histories since its last run. It sends
    a mail to HAD_MONITOR_MAIL_TO, or passes the text to HAD_MONITOR_COMMAND.

    The exit code is 0 if nothing has failed since the last run, 1 for a warning, and 2 for a
    critical failure. It is 3 if the configuration has an error, or the message could not be sent.
    """
    try:
        pool, spec = pool_of(source), loaded(load_monitor, source.path, source.settings)
        if test:
            report = send_test(pool, spec)
        elif since:
            report = look_back(pool, spec, datetime.fromisoformat(since).timestamp())
        else:
            report = announce_new_failures(pool, spec)
    except Failure as failure:
        first, *others = failure.message.splitlines()
        report = MonitorResult("unknown", first, "", problems=(first, *others))
    for problem in report.problems:  # Cron mails stderr, even if stdout goes to /dev/null.
        warn(problem)
    shown = asdict(report)
    end_as_plugin(shown, shown.pop("lines"), form)
