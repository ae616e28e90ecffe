"""Starts a pool on the loopback interface, makes each leader fail, and measures every failover.

The demo only starts members, sends them signals, and reads. The members elect their leader by
themselves. The result is computed from the journal that the toy schedulers write.
"""

import asyncio
import json
import signal
import sys
import time
from dataclasses import dataclass, field
from itertools import cycle
from pathlib import Path

import click
from rich.console import Console
from rich.live import Live

from hadelect.cli.client import ask_all, merge_answers
from hadelect.cli.options import ConfigSource, Setting, format_option
from hadelect.cli.output import Exit, Failure
from hadelect.cli.status import Text, console, pool_table
from hadelect.cli.targets import loaded, pool_of
from hadelect.config.load import load_timing
from hadelect.config.model import PoolView
from hadelect.demo.journal import (
    Blow,
    Failover,
    Gap,
    Run,
    Summary,
    describe_cause,
    gap_after,
    judge,
    recent,
)
from hadelect.demo.pool import DemoPool
from hadelect.faults.health import HealthCode, judge_pool
from hadelect.faults.notices import put_notices

START_SECONDS = 20.0  # The demo fails if no scheduler has started within this time.
TAKE_OVER_SECONDS = 10.0  # After a fault, the demo waits at most this long for a new scheduler.
RECOVERY_SECONDS = 20.0  # The demo waits at most this long for all members to come back.
POLL_SECONDS = 0.02
REFRESH_SECONDS = 0.5  # How often the table on a terminal is redrawn.
ANSWER_SECONDS = 0.3  # Short, so that a frozen member does not delay the table.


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
    help="Run the demo for this long.",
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
    help="Take only the timing from this configuration file.  [default: HAD_PRESET = fast]",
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
    """Show and measure failovers on this machine, with a toy scheduler.

    The command starts some members on the loopback address, and makes the leader fail again and
    again. It uses these faults in turn: SIGKILL to the leader's daemon, SIGKILL to its supervisor,
    SIGSTOP to its daemon, and SIGTERM. The times come from a journal that the schedulers write.

    The exit code is 0 if a failover followed every fault and two schedulers never ran at once.
    Otherwise it is 1.
    """
    if arbitration == "majority" and members == 2:
        raise click.UsageError(
            "a majority of 2 is 2, so nobody could take over; say --members 3 or --arbitration lock"
        )
    # These signals end the demo in the same way as Ctrl-C.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    signal.signal(signal.SIGHUP, signal.default_int_handler)
    timing = loaded(load_timing, config) if config else ()
    with DemoPool(members, arbitration, timing + settings) as pool:
        demonstration = Demonstration(pool, kill_every, length, as_json=form == "json")
        try:
            asyncio.run(demonstration.run())
            code = Exit.OK
        except KeyboardInterrupt:
            code = Exit.INTERRUPTED
        finally:
            # A second Ctrl-C must not interrupt the stop of the members.
            signal.signal(signal.SIGINT, signal.SIG_IGN)
            pool.end()
        sys.exit(_print_summary(pool, demonstration, code))


@dataclass
class Demonstration:
    """One run of `hadelect demo`, which appends the result of each fault to `done`."""

    pool: DemoPool
    kill_every: float
    length: float
    as_json: bool = False
    done: list[Failover] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.config: PoolView = pool_of(ConfigSource(str(self.pool.members[0].config)))
        self.console = Console(stderr=True) if self.as_json else console()
        self.began = time.monotonic()

    def log(self, text: str, style: str = "") -> None:
        seconds = time.monotonic() - self.began
        self.console.print(Text(f"{seconds:6.2f} s  {text}", style=style))

    async def run(self) -> None:
        """Make each leader fail in turn, for `self.length` seconds from the first election.

        At least one leader is made to fail. Raises Failure if the members cannot start.
        """
        with Live(console=self.console, auto_refresh=False, transient=True) as table:
            drawing = asyncio.create_task(self._draw(table))
            try:
                await self._demonstrate()
            finally:
                drawing.cancel()

    async def _draw(self, table: Live) -> None:
        """Keep redrawing the table of members below the log lines, if the output is a terminal."""
        while self.console.is_terminal:
            view = merge_answers(await ask_all(self.config, ANSWER_SECONDS))
            put_notices(view, ())  # The log lines already say what the demo does to the members.
            table.update(pool_table(view, judge_pool(view)), refresh=True)
            await asyncio.sleep(REFRESH_SECONDS)

    async def _demonstrate(self) -> None:
        self._introduce()
        self.pool.start()
        first = await self._first_leader()
        self.log(f"{first.member} leads: its scheduler writes to the journal", "green")
        until = time.monotonic() + self.length
        for blow in cycle(Blow):
            next_blow = time.monotonic() + self.kill_every
            await self._wait_for_all()
            await asyncio.sleep(max(0.0, next_blow - time.monotonic()))
            if self.done and time.monotonic() > until:
                return
            await self._hit(blow)

    def _introduce(self) -> None:
        names = ", ".join(member.name for member in self.pool.members)
        self.log(f"starting {len(self.pool.members)} members: {names}")
        self.log(f"ask them: hadelect status --config {self.pool.members[0].config}")
        if not self.pool.fenced:
            self.log(
                "the schedulers get no PID namespace and no cgroup here, so the demo sets "
                "HAD_ALLOW_UNFENCED; run a real pool as root with CAP_SYS_ADMIN",
                "yellow",
            )

    def _newest(self) -> Run | None:
        """Return the scheduler that wrote the journal's last line, or None if there is no line."""
        return max(recent(self.pool.journal).runs, key=lambda run: run.last, default=None)

    async def _first_leader(self) -> Run:
        deadline = time.monotonic() + START_SECONDS
        while (run := self._newest()) is None:
            self.pool.require_all_up()
            if time.monotonic() > deadline:
                self.pool.keep = True
                raise Failure(
                    f"nobody leads after {START_SECONDS:g} s; see {self.pool.directory}",
                    Exit.REFUSED,
                )
            await asyncio.sleep(POLL_SECONDS)
        return run

    async def _wait_for_all(self) -> None:
        """Wait until the pool is healthy. After RECOVERY_SECONDS, log a warning and return."""
        deadline = time.monotonic() + RECOVERY_SECONDS
        while (
            health := judge_pool(merge_answers(await ask_all(self.config)))
        ).code != HealthCode.OK:
            if time.monotonic() > deadline:
                faults = "; ".join(health.faults) or health.line
                self.log(f"not all members are back: {faults}", "yellow")
                return
            await asyncio.sleep(5 * POLL_SECONDS)

    async def _hit(self, blow: Blow) -> None:
        """Make the leader fail, measure the failover, and bring the old leader back."""
        old = self._newest()
        assert old is not None
        member = self.pool.member(old.member)
        member.hit(blow)
        self.log(f"{blow} of {member.name}, leader of term {old.term}", "red")
        gap = await self._wait_for_takeover(old)
        cause = await self._cause(gap.after) if gap else ""
        failover = Failover(blow, member.name, gap, describe_cause(cause))
        self.done.append(failover)
        self.log(f"  {failover.text}", "green" if failover.happened else "bold red")
        await member.recover(blow)

    async def _wait_for_takeover(self, old: Run) -> Gap | None:
        deadline = time.monotonic() + TAKE_OVER_SECONDS
        while time.monotonic() < deadline:
            if gap := gap_after(recent(self.pool.journal), old):
                return gap
            await asyncio.sleep(POLL_SECONDS)
        return None

    async def _cause(self, run: Run) -> str:
        """Return why the member of `run` became the leader, or "" if its history does not say.

        This waits a little, because the entry is written a moment after the election.
        """
        for _ in range(50):
            if cause := self.pool.member(run.member).cause(run.term):
                return cause
            await asyncio.sleep(POLL_SECONDS)
        return ""


def _print_summary(pool: DemoPool, shown: Demonstration, code: Exit) -> Exit:
    """Print the result, and return the exit code. `code` is the exit code so far.

    Call this after the last scheduler has ended. If the demo has failed, the logs stay on disk.
    """
    summary = Summary(tuple(shown.done), judge(pool.journal.read_text()))
    if shown.as_json:
        click.echo(json.dumps(summary.as_dict(), indent=2))
    elif shown.done:
        for line in ("", *summary.lines()):
            shown.console.print(Text(line, style="" if summary.good else "red"))
    if summary.good or (code == Exit.INTERRUPTED and not shown.done):
        return code
    pool.keep = True
    click.echo(f"hadelect: logs and journal are kept: {pool.directory}", err=True)
    return Exit.REFUSED
