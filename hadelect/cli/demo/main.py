"""The options of `hadelect demo`, its output and its exit code."""

import shutil
import signal
import sys
from contextlib import suppress
from functools import partial
from pathlib import Path

import click
from click.core import ParameterSource

from hadelect.admin.client.failure import Exit, Failure
from hadelect.admin.client.targets import loaded
from hadelect.cli.demo.journal import judge
from hadelect.cli.demo.pool import DemoPool
from hadelect.cli.demo.result import Result
from hadelect.cli.demo.story import Story
from hadelect.cli.options import Setting, format_option
from hadelect.cli.output import line_spans, print_json, print_line, warn
from hadelect.config.errors import ConfigError
from hadelect.config.load import load, load_pool, load_timing
from hadelect.config.model import Config

STORY_SETTINGS = ("HAD_PRESET=default", "HAD_USE_PRIMARY=true")
WIDTH = 80


@click.command()
@click.option(
    "--members",
    type=click.IntRange(2, 9),
    default=3,
    show_default=True,
    help="Start this many members.",
)
@click.option(
    "--kill-every",
    type=click.FloatRange(min=0.5),
    metavar="SECONDS",
    default=3.0,
    show_default=True,
    help="Wait this long between two faults, or longer if a member is not back yet.",
)
@click.option(
    "--for",
    "length",
    type=click.FloatRange(min=1),
    metavar="SECONDS",
    default=30.0,
    show_default=True,
    help="Cause a series of faults for this long.",
)
@click.option(
    "--arbitration",
    type=click.Choice(["majority", "none", "lock"]),
    default="majority",
    show_default=True,
    help="Use this mode, which decides who may lead.",
)
@click.option(
    "--set",
    "settings",
    multiple=True,
    type=Setting(),
    help="Set one more variable for all members.",
)
@click.option(
    "--config",
    type=click.Path(path_type=Path),
    metavar="FILE",
    help="Take only the timing from this configuration file.",
)
@format_option
def demo(  # noqa: PLR0913, PLR0917 - One parameter per option.
    members: int,
    kill_every: float,
    length: float,
    arbitration: str,
    settings: tuple[str, ...],
    config: Path | None,
    form: str,
) -> None:
    """Show an election and failovers on this machine, with a toy scheduler.

    The demo starts a pool on the loopback address, and needs no root. It shows the election, the
    answers of `hadelect leader` and of the metrics, a killed leader, the return of the primary, and
    a frozen leader. It uses the default lease and HAD_USE_PRIMARY.

    With --for, --kill-every or --format json, the demo measures a series of faults instead, with
    HAD_PRESET = fast and without HAD_USE_PRIMARY. It uses these faults in turn: SIGKILL to the
    leader's daemon, SIGKILL to its supervisor, SIGSTOP to its daemon, and SIGTERM.

    The exit code is 0 if a failover followed every fault and two schedulers never ran at once.
    Otherwise it is 1.
    """
    if arbitration == "majority" and members == 2:
        raise click.UsageError(
            "a majority of 2 is 2, so nobody could take over; use --members 3 or --arbitration lock"
        )
    sources = set(map(click.get_current_context().get_parameter_source, ("length", "kill_every")))
    is_story = form != "json" and sources == {ParameterSource.DEFAULT}
    timing = loaded(load_timing, config) if config else ()
    settings = (STORY_SETTINGS if is_story else ()) + timing + settings
    # Signals are only noted: an exception during a member's start or stop would leave it running.
    signals: list[int] = []
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT):
        signal.signal(number, lambda received, _: signals.append(received))
    say = partial(_say, err=form == "json")
    with DemoPool(members, arbitration, settings) as pool:
        story = Story(pool, _checked(pool), say, lambda: bool(signals), kill_every)
        with suppress(KeyboardInterrupt):
            if is_story:
                story.tell()
            else:
                story.repeat(length)
        pool.end()
        result = Result(tuple(story.failovers), judge(pool.journal.read_text()))
        if form == "json":
            print_json(result.as_dict())
        elif result.failovers or not result.good:
            for line in ("", *result.lines()):
                say(line)
        if not result.good:
            pool.keep = True
            warn(f"the demo has failed; its logs are in {pool.directory}")
            sys.exit(Exit.REFUSED)
    sys.exit(Exit.INTERRUPTED if signals else Exit.OK)


def _checked(pool: DemoPool) -> Config:
    """Return the first member's configuration. An error that only a member finds has code 1."""
    path = pool.members[0].config
    loaded(load_pool, path)
    try:
        return load(path)
    except ConfigError as error:
        raise Failure("\n".join(error.lines), Exit.REFUSED) from error


def _say(text: str, *, err: bool) -> None:
    """Print a paragraph. It is wrapped in a pipe, too, because scripts read the JSON instead."""
    first = len(text) - len(text.lstrip())
    width = min(WIDTH, shutil.get_terminal_size().columns) if sys.stdout.isatty() else WIDTH
    for indent, begin, end in list(line_spans(text, width, first, first)) or [(0, 0, 0)]:
        print_line(" " * indent + text[begin:end], err=err)
