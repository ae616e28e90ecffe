"""Prints only the name of the leader: `hadelect leader`.

Scripts call it often, so it must be quick. It first asks the member on this machine by HTTP. gRPC
and asyncio are imported only if that gives no leader.
"""

import json
import sys
lazy import asyncio

import click

from hadelect.admin.client.config_source import ConfigSource
from hadelect.admin.client.failure import Exit
from hadelect.admin.client.targets import on_this_machine, pool_to_ask, status_json
from hadelect.cli.options import config_options, format_option
from hadelect.cli.output import print_line, warn
from hadelect.config.model import PoolView
from hadelect.core.texts.pool_name import HADELECT
lazy from hadelect.admin.client import calls
lazy from hadelect.reports.faults import health, rows
lazy from hadelect.reports.status.merge import merge_answers
lazy from hadelect.system.waiting import wait_until

HTTP_SECONDS = 0.3
RETRY_SECONDS = 0.2


@click.command()
@click.option(
    "--wait",
    type=click.FloatRange(min=0),
    metavar="SECONDS",
    default=0.0,
    help="Wait up to this many seconds for a leader.",
)
@format_option
@config_options
def leader(source: ConfigSource, wait: float, form: str) -> None:
    """Print only the leader's entry of HAD_LIST, for scripts.

    The exit code is 0 if there is one leader, 1 if there is none or more than one, and 3 if no
    member has answered. The reason is printed on stderr.

    The command can report several leaders only if it reaches them. If the member on this machine
    knows a leader, no other member is asked. So in a split brain, the command may exit with 0 on
    each side of the broken network.
    """
    pool = pool_to_ask(source, warn)
    name, code, why = leader_by_http(pool), Exit.OK, ""
    if not name:
        name, code, why = ask_for_leader(pool, wait)
    if form == "json":
        click.echo(json.dumps({"leader": name or None}))
    elif name:
        print_line(name)
    if why:
        click.echo(f"hadelect: {why}", err=True)
    sys.exit(code)


def leader_by_http(pool: PoolView) -> str:
    """Ask the local member by HTTP who leads. Return "" if it is silent or knows no leader."""
    if pool.http_address is None:
        return ""
    try:
        document = status_json(on_this_machine(pool.http_address), HTTP_SECONDS)
        names = [member["member"] for member in document["members"]]
        ours = {entry.name for entry in pool.voters}
        is_ours = document["answered_by"] in ours and document["leader"] in names
        return str(document["leader"]) if is_ours else ""
    except OSError, ValueError, KeyError, TypeError:  # Something else may answer there.
        return ""


def ask_for_leader(pool: PoolView, wait: float) -> tuple[str, Exit, str]:
    """Ask the members by gRPC who leads, and repeat that for up to `wait` seconds.

    Return the leader's name, the exit code, and an error message. The name is "" unless there is
    exactly one leader.
    """
    answers = wait_until(
        lambda: asyncio.run(calls.ask(pool)),
        wait,
        RETRY_SECONDS,
        lambda answers: len(rows.leaders(merge_answers(answers))) == 1,
    )
    view = merge_answers(answers)
    if len(found := rows.leaders(view)) == 1:
        return found[0].member, Exit.OK, ""
    line = health.judge_pool(view).line
    if not answers.replies:
        return "", Exit.NO_ANSWER, line
    return "", Exit.NONE, f"{line}; `{HADELECT} status` says what to do"
