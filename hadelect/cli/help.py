"""Explains a fault or a variable: `hadelect help`."""

import difflib
import re
import shutil
import textwrap

import click

from hadelect.config.schema import VARIABLES, Variable
from hadelect.core.texts.pool_name import HAD_UNIT, HADELECT, REPLICATION_UNIT
from hadelect.reports.faults.explanations import explanations, groups
from hadelect.system.manual import manual
from hadelect.system.text import printable

WIDEST = 100
SCHEDULER_NAME = re.compile("^(SCHEDULER|NEGOTIATOR|SCHEDD|SLURMCTLD|PBS_SERVER)")
LINK = re.compile(r"\[([^]]*)\]\(([^)#]*)#?([^)]*)\)")


@click.command("help")
@click.argument("name", default="")
@click.pass_context
def help_(context: click.Context, name: str) -> None:
    """Explain the fault NAME, and say what to type.

    `hadelect status` shows the name of each fault in brackets. Without NAME, the command lists all
    names. NAME may also be a command, or a variable such as HAD_USE_PRIMARY. The command needs
    neither a configuration nor a running member.
    """
    wanted, root = name.strip("[] ").lower().replace("-", "_"), context.find_root()
    assert isinstance(root.command, click.Group)
    width = min(WIDEST, shutil.get_terminal_size().columns)
    if not name:
        click.echo(
            f"`{HADELECT} --help` lists the commands. `{HADELECT} help NAME` explains these:"
        )
        for title, group in groups().items():
            click.echo(f"\n{title}:\n{_wrapped(' '.join(group), width, '  ', '  ')}")
    elif wanted in explanations():
        click.echo(f"{wanted}\n\n{for_terminal(explanations()[wanted], width)}")
    elif wanted in root.command.list_commands(root) and (
        command := root.command.get_command(root, wanted)
    ):
        click.echo(command.get_help(click.Context(command, root, wanted)))
    elif variable := _variable(wanted.upper()):
        default = variable.default or "empty"
        text = f"{variable.help}\n\nValues: {variable.allowed}\nDefault: {default}"
        click.echo(f"{variable.name}\n\n{for_terminal(text, width)}")
    else:
        names = {one.lower(): one for one in (*explanations(), *(row.name for row in VARIABLES))}
        near = [names[one] for one in difflib.get_close_matches(wanted, names, n=1)]
        hint = f"did you mean {near[0]}?" if near else f"`{HADELECT} help` lists the names"
        raise click.UsageError(f"no fault or variable has the name {printable(name)}; {hint}")


def _variable(name: str) -> Variable | None:
    general = SCHEDULER_NAME.sub("<X>", name)
    return next((row for row in VARIABLES if row.name in {name, general}), None)


def for_terminal(markdown: str, width: int) -> str:
    """Return an explanation as plain text, with the commands and the units of the chosen pool."""
    text = LINK.sub(_reference, markdown.replace("**", ""))
    text = re.sub(r"(`|^ +)hadelect ", rf"\1{HADELECT} ", text, flags=re.MULTILINE)
    for unit in (HAD_UNIT, REPLICATION_UNIT):
        text = text.replace(unit.plain, str(unit))
    return "\n".join(_paragraph(line, width) for line in text.splitlines())


def _reference(link: re.Match[str]) -> str:
    words, page, anchor = link.groups()
    if page:
        return f"{words} ({manual(f'reference/{page}')})"
    command = f"`{HADELECT.plain} help {anchor}`"
    return command if words == anchor else f"{words} ({command})"


def _paragraph(line: str, width: int) -> str:
    if line.startswith(" "):  # A command stays on one line.
        return line
    mark = re.match(r"(\d\. |- )?", line)
    return _wrapped(line, width, "", " " * (mark.end() if mark else 0))


def _wrapped(text: str, width: int, first: str, later: str) -> str:
    wrapper = textwrap.TextWrapper(
        width, first, later, break_on_hyphens=False, break_long_words=False
    )
    return wrapper.fill(text)
