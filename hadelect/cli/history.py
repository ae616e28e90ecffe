"""Shows the changes that one member or all members have recorded: `hadelect history`."""

import asyncio
import json
import sys
from collections.abc import Callable

import click

from hadelect.admin.client.calls import entry_of, require_no_other_pool, warn_of_hold
from hadelect.admin.client.config_source import ConfigSource
from hadelect.admin.client.failure import Exit
from hadelect.admin.client.histories import (
    Entry,
    HistorySource,
    LocalHistory,
    RemoteHistory,
    merged_entries,
    read_moves,
)
from hadelect.admin.client.targets import pool_to_ask
from hadelect.cli.moves import move_line
from hadelect.cli.options import Time, config_options, format_option, since_option
from hadelect.cli.output import print_wrapped, warn
from hadelect.core.texts.sentences import position

CLOCKS_NOTE = "note: the entries are sorted by each member's own clock, and these clocks may differ"


@click.command()
@since_option
@click.option("--until", type=Time(), default="", help="Show only what happened before this time.")
@click.option(
    "--member",
    metavar="MEMBER",
    default="",
    help="Show the history of this member.  [default: the member on this machine]",
)
@click.option(
    "--pool", "whole", is_flag=True, help="Show the histories of all members, merged by time."
)
@click.option(
    "--moves",
    is_flag=True,
    help="Read the histories of all members, and show one entry for each new leader.",
)
@click.option(
    "--follow", is_flag=True, help="Keep running, and show new entries until you press Ctrl-C."
)
@format_option
@config_options
def history(  # noqa: PLR0913, PLR0917 - One parameter per option.
    source: ConfigSource,
    since: str,
    until: str,
    member: str,
    whole: bool,
    moves: bool,
    follow: bool,
    form: str,
) -> None:
    """Show what has changed, when, and why.

    By default, the command shows the history of the member on this machine, even if HAD does not
    run. Times are in UTC, by the clock of the member that wrote the entry. Only --moves corrects
    the times if the members' clocks differ.

    With --moves, the time without a scheduler runs from the exit of the old scheduler to the start
    of the new one. If the histories do not show that time exactly, the line gives its bounds. If
    a leader only restarts its scheduler, as it may after a short network outage, that is no move.
    Use --pool to see such restarts.

    The exit code is 0, or 3 if no history could be read.
    """
    if whole and member:
        raise click.UsageError("--pool shows all members; leave out --member")
    if moves and (member or follow):
        raise click.UsageError(
            "--moves shows all members, and does not keep running; leave out --member and --follow"
        )
    pool = pool_to_ask(source, warn)

    async def read() -> None:
        if not (member or whole or moves):
            await require_no_other_pool(pool)
        await warn_of_hold(pool, warn)
        names = [await entry_of(pool, member)] if member else []
        if whole or moves:
            names = [entry.name for entry in pool.voters]
        sources: list[HistorySource] = [RemoteHistory(pool, name) for name in names]
        sources = sources or [LocalHistory(pool)]
        if moves:
            for move in await read_moves(pool, sources, since, warn):
                if not until or move["time"] < until:
                    _print(move, move_line, form)
            return
        if whole:
            warn(CLOCKS_NOTE)
        async for entry in merged_entries(sources, since, warn, follow=follow):
            if not until or entry["time"] < until:
                _print(entry, line_of, form)

    try:
        asyncio.run(read())
    except KeyboardInterrupt:
        sys.exit(Exit.OK)


def _print(entry: Entry, in_words: Callable[[Entry], str], form: str) -> None:
    if form == "json":
        click.echo(json.dumps(entry))
    else:
        print_wrapped(in_words(entry))


def line_of(entry: Entry) -> str:
    """Format one entry. Unlike the log, the line names the cause and the operator."""
    where = position(entry["role"], entry.get("was"), entry["term"])
    cause, operator = entry.get("cause"), entry.get("operator")
    more = [f"cause {cause}"] if cause else []
    more += [f"by {operator}"] if operator else []
    notes = f" [{', '.join(more)}]" if more else ""
    return f"{entry['time']}  {entry['member']}  {where}: {entry['because']}{notes}"
