"""docs/reference/commands.md, from the `--help` of the commands."""

import inspect
import textwrap
from collections.abc import Iterator

import click

from hadelect.cli.admin import ORDER_EXIT_CODES
from hadelect.cli.main import TASKS, cli

HEAD = """\
# Commands

This page has the text of `hadelect COMMAND --help` for every command.
[JSON output](api.md#json-output) explains the keys of `--format json`.
[Security](../admin/security.md#who-may-use-the-commands) says who may use each command.

<!-- `make docs` generates this page from the help texts, and from scripts/pages/commands.py. -->

{contents}

## What all commands share

{shared}

You can write `--pool-name` before or after the command.

Where a command takes MEMBER, write the member's entry in HAD_LIST or HAD_WITNESS_LIST, such as
`cm2:51450`. The host name `cm2` is enough if only one entry has that host.

If a member runs on this machine, `status`, `leader`, `explain` and `history` work even with a
broken hadelect.conf.

Commands print their answer to stdout, and problems to stderr. Control characters appear as escapes
such as `\\x1b`. Besides its own exit codes, any command may exit with one of these:

| exit code | meaning |
|---|---|
| 64 | The command line has a mistake. |
| 70 | hadelect has a bug. Set `HADELECT_TRACEBACK=1` in the environment to see where. |
| 74 | The answer could not be written, for example because stdout goes to a full disk. |
| 78 | The configuration has a mistake. `check`, `drill` and `monitor` have their own codes. |
| 130 | You pressed Ctrl-C. |
| 141 | The program that read stdout has exited. |

## Orders

An **order** is a command that changes a running pool. It has one of these results:

| exit code | result |
|---|---|
| 0 | The order is done. |
| 1 | The answer says `refused`. The scheduler was not touched. |
| 1 | The order has begun, but has not finished in time. The pool may still finish it. |
| 3 | No daemon answers on this machine. |

If you press Ctrl-C, the pool may still carry out the order.

The history records who gave each order. It takes the name from `$SUDO_USER`, or else uses the
login name."""

SHARED = ("--config", "--set", "--format", "--pool-name")
type Option = tuple[str, str]  # How the option is typed, and its help.


def page() -> str:
    top = click.Context(cli, info_name="hadelect")
    commands = {_name(command): command for command in below(top)}
    shared = [one for one in _options(commands["status"]) if one[0].split()[0] in SHARED]
    contents = "\n".join(
        f"- {task}: {', '.join(f'[`{name}`](#{name})' for name in names)}"
        for task, names in TASKS.items()
    )
    items = "\n".join(_shared_item(option, commands) for option in shared)
    parts = [HEAD.format(contents=contents, shared=items)]
    for task, names in TASKS.items():
        parts.append(f"## {task}")
        for name, command in commands.items():
            parts += _section(command, shared) if name.split()[0] in names else ()
    return "\n\n".join(parts) + "\n"


def below(context: click.Context) -> Iterator[click.Context]:
    """Yield all commands of a group. Each is followed by its own sub-commands."""
    group = context.command
    for name in group.list_commands(context) if isinstance(group, click.Group) else ():
        command = click.Context(group.get_command(context, name), context, name)
        yield command
        yield from below(command)


def _name(context: click.Context) -> str:
    return context.command_path.removeprefix("hadelect ")


def _options(context: click.Context) -> list[Option]:
    options = (one for one in context.command.params if isinstance(one, click.Option))
    return [record for one in options if (record := one.get_help_record(context))]


def _item(option: Option) -> str:
    return f"- `{option[0]}`: {' '.join(option[1].split())}"


def _shared_item(option: Option, commands: dict[str, click.Context]) -> str:
    exceptions = ", ".join(
        f"`{name}`"
        for name, one in commands.items()
        if option not in _options(one) and not isinstance(one.command, click.Group)
    )
    return _item(option) + (f"\n  This does not apply to {exceptions}." if exceptions else "")


def _section(context: click.Context, shared: list[Option]) -> Iterator[str]:
    name, command = _name(context), context.command
    yield f"{'#' * (2 + len(name.split()))} {name}"
    if not isinstance(command, click.Group):
        yield f"    {' '.join([context.command_path, *command.collect_usage_pieces(context)])}"
    yield from map(_paragraph, inspect.cleandoc(command.help).split("\n\n"))
    if own := [option for option in _options(context) if option not in shared]:
        yield "\n".join(map(_item, own))


def _paragraph(text: str) -> str:
    if text.startswith("\b\n"):  # click keeps the lines of such a paragraph.
        return textwrap.indent(text.removeprefix("\b\n"), "    ")
    text = " ".join(text.split())
    return "This command is an [order](#orders)." if text == ORDER_EXIT_CODES else text
