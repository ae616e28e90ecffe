"""The options, the types of arguments and the command groups that commands share.

Nothing here reads the configuration. `hadelect had` only passes its options on to the supervisor,
so it need not wait for the import of the parser.
"""

import difflib
import functools
import importlib
import re
import sys
from collections.abc import Callable, Iterable, Mapping
from datetime import UTC, datetime, timedelta
from typing import Any

import click

from hadelect.admin.client.config_source import ConfigSource
from hadelect.admin.client.failure import Exit, Failure
from hadelect.cli.output import close_stdout, print_failure, print_json
from hadelect.cli.pool_option import add_pool_option, after_pool_option, follow_config
lazy from hadelect.config import daemon_advice
lazy from hadelect.core.texts.sentences import LONGEST_REASON, shortened
lazy from hadelect.system.clock import stamp

type Command = Callable[..., Any]


# --- Options ---


def config_options(command: Command, *, any_setting: bool = False) -> Command:
    """Add --config and --set to a command, which receives both in its argument `source`.

    With `any_setting`, a --set without "=" is no usage error. The configuration's parser reports it
    instead.
    """

    @click.option(
        "--config",
        metavar="FILE",
        help="Read the configuration from this file.  [default: $HADELECT_CONFIG, else"
        " /etc/hadelect/hadelect.conf, or the file of --pool-name]",
    )
    @click.option(
        "--set",
        "settings",
        multiple=True,
        type=str if any_setting else Setting(),
        metavar=Setting.name,
        help="Set one variable for this command. It overrides the file and the environment. You"
        " can repeat this option.",
    )
    @functools.wraps(command)
    def run(*, config: str | None, settings: tuple[str, ...], **given: object) -> Any:
        follow_config(config)
        source = ConfigSource(config, settings)
        _fit_advice_to(source)
        return command(source=source, **given)

    return run


def _fit_advice_to(source: ConfigSource) -> None:
    """Make the advice fit the way in which this pool runs, until the command has ended."""
    undo = functools.partial(daemon_advice.assume, has_units=daemon_advice.has_units())
    click.get_current_context().find_root().call_on_close(undo)
    daemon_advice.detect(source.path)


def format_option(command: Command) -> Command:
    """Add --format to a command, which receives "table" or "json" in its argument `form`.

    With "json", a Failure of the command is also printed on stdout as JSON.
    """

    @click.option(
        "--format",
        "form",
        type=click.Choice(["table", "json"]),
        default="table",
        show_default=True,
        help="Print text for people, or JSON for programs.",
    )
    @functools.wraps(command)
    def run(*, form: str, **given: object) -> Any:
        try:
            return command(form=form, **given)
        except Failure as failure:
            if form == "json":
                try:
                    print_json({"ok": False, "text": failure.message})
                except OSError:
                    close_stdout()
            raise

    return run


def reason_option(*, required: bool = False) -> Callable[[Command], Command]:
    given = {"required": True} if required else {"default": ""}
    return click.option(
        "--reason",
        type=Reason(),
        help="Say why you do this. The history stores your reason.",
        **given,
    )


# --- Types of arguments ---


class Setting(click.ParamType[str]):
    """An argument of the form NAME=VALUE.

    It stays one string, because only the configuration's parser understands the value.
    """

    name = "NAME=VALUE"

    def convert(self, value: str, param: click.Parameter | None, ctx: click.Context | None) -> str:
        name, equals, _ = value.partition("=")
        if not equals or not name.strip():
            self.fail(f"{value!r} is not NAME=VALUE, e.g. HAD_PRESET=fast", param, ctx)
        return value


class Reason(click.ParamType[str]):
    """The text of --reason. A long text is shortened, and bytes that are not UTF-8 are escaped."""

    name = "TEXT"

    def convert(self, value: str, param: click.Parameter | None, ctx: click.Context | None) -> str:
        text = value.encode("utf-8", "surrogateescape").decode("utf-8", "backslashreplace")
        return shortened(text, LONGEST_REASON)


class Time(click.ParamType[str]):
    """An argument such as `10m` or `17:05`, which becomes a time stamp of the history.

    Such time stamps can be compared as text. An empty argument stays empty, and means no limit.
    """

    name = "TIME"

    def convert(self, value: str, param: click.Parameter | None, ctx: click.Context | None) -> str:
        if not value:
            return value
        found = parse_time(value, datetime.now(UTC))
        if found is None:
            self.fail(f"{value!r} is not a time; write {TIME_HELP}", param, ctx)
        return stamp(found)


TIME_HELP = "10m (ago), 2026-01-31, 2026-01-31T17:05 or 17:05, in UTC"
UNITS = {"s": 1, "m": 60, "h": 3600, "d": 86_400, "w": 604_800}
since_option = click.option(
    "--since",
    type=Time(),
    default="",
    help=f"Show only what happened from this time on. Write {TIME_HELP}.",
)


def parse_length(text: str) -> float | None:
    """Return the seconds in a text such as `90s`, `1.5h` or `1h30m`, or None for any other text."""
    part = r"(\d+(?:\.\d+)?)([smhdw])"
    if not re.fullmatch(f"(?:{part})+", text):
        return None
    return sum(float(number) * UNITS[unit] for number, unit in re.findall(part, text))


def parse_time(text: str, now: datetime) -> datetime | None:
    """Return the time that a user means (see TIME_HELP), or None if the text is not understood."""
    text = text.strip().removesuffix("Z")
    if (ago := parse_length(text)) is not None:
        return now - timedelta(seconds=min(ago, 10**9))
    text = re.sub(r"(?<![\d.])(\d)(?!\d)", r"0\1", text)  # People write 7:05.
    if re.match(r"\d\d:", text):
        text = f"{now:%Y-%m-%d}T{text}"
    try:
        found = datetime.fromisoformat(text)
        return found.astimezone(UTC) if found.tzinfo else found.replace(tzinfo=UTC)
    except ValueError, OverflowError:
        return None


# --- Groups of commands ---


class ListByDefault(click.Group):
    """A group of commands that runs `list` if the user names no command."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        rest = args[after_pool_option(args) :]
        is_named = bool(rest) and not rest[0].startswith("-")
        if not is_named and not set(rest[:1]) & set(ctx.help_option_names):
            args = ["list", *args]
        return super().parse_args(ctx, args)


# For the name of each command: its module, its name in that module, and its line in `--help`.
type CommandTable = Mapping[str, tuple[str, str, str]]


class LazyGroup(click.Group):
    """A group of commands that imports a command's module only when the command is used.

    `sections` maps the titles in `--help` to the commands below them. `others_words` maps names
    from other products to our commands, such as "switchover" to "handover", for "did you mean …?".
    """

    def __init__(
        self,
        *args: Any,
        table: CommandTable,
        sections: Mapping[str, Iterable[str]] | None = None,
        others_words: Mapping[str, str] | None = None,
        **kwargs: Any,
    ) -> None:
        super().__init__(*args, **kwargs)
        self._others_words = others_words or {}
        self._table = table
        self._sections = sections or {"Commands": table}

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(self._table)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name not in self._table:
            if ctx.resilient_parsing:  # A shell asks for completions.
                return None
            near = difflib.get_close_matches(cmd_name, self._table, 1)
            meant = self._others_words.get(cmd_name) or (near[0] if near else "")
            hint = f"; did you mean {meant}?" if meant else ""
            raise click.UsageError(f"No such command '{cmd_name}'{hint}", ctx)
        module, attribute, _ = self._table[cmd_name]
        command: click.Command = getattr(importlib.import_module(module), attribute)
        add_pool_option(command)
        return command

    def main(self, *args: Any, **kwargs: Any) -> Any:
        """Parse and run the command line. After a Failure, print its message and exit."""
        try:
            return super().main(*args, **kwargs)
        except Failure as failure:
            print_failure(failure)
            sys.exit(int(failure.exit_code))

    def invoke(self, ctx: click.Context) -> Any:
        """Run the command, and exit quietly if the reader of stdout has gone."""
        try:
            return super().invoke(ctx)
        except BrokenPipeError:
            close_stdout()
            raise click.exceptions.Exit(Exit.BROKEN_PIPE) from None

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        width = max(map(len, self._table))
        for title, names in self._sections.items():
            with formatter.section(title):
                formatter.write_dl([(name.ljust(width), self._table[name][2]) for name in names])
