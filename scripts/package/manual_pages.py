"""`python manual_pages.py DIRECTORY`: writes hadelect(1) and hadelect.conf(5) from the code."""

import inspect
import sys
from collections.abc import Iterator
from pathlib import Path

import click

from hadelect import __version__
from hadelect.cli.main import cli
from hadelect.config.schema import VARIABLES, Variable
from hadelect.system.manual import PACKAGED

MANUAL = f"The manual is in {PACKAGED}. Examples are in /usr/share/hadelect."
LANGUAGE = """/etc/hadelect/hadelect.conf is written in HTCondor's configuration language: a line is
NAME = value, $(NAME) is the value of another variable, and # begins a comment. `hadelect check
config` reports every mistake. <X> stands for the value of HAD_CONTROLLEE. A pool with a name has
its file in /etc/hadelect/pools/NAME."""


def escaped(line: str) -> str:
    """One line of roff that is shown as it is."""
    line = line.replace("\\", r"\e").replace("-", r"\-")
    return r"\&" + "".join(it if it.isascii() else rf"\[u{ord(it):04X}]" for it in line)


def text(words: str) -> str:
    return escaped(" ".join(words.split()))


def paragraphs(words: str | None) -> Iterator[str]:
    """Click keeps the lines of a paragraph that begins with a backspace."""
    for paragraph in inspect.cleandoc(words or "").split("\n\n"):
        yield ".PP"
        if paragraph.startswith("\b"):
            yield from (".nf", *map(escaped, paragraph.splitlines()[1:]), ".fi")
        else:
            yield text(paragraph)


def item(name: str, words: str) -> str:
    return f".TP\n.B {text(name)}\n{text(words)}"


def head(name: str, section: int, summary: str) -> str:
    title = f'.TH {name.upper()} {section} "" "hadelect {__version__}"'
    return f"{title}\n.nh\n.ad l\n.SH NAME\n{name} \\- {summary}"


def commands(group: click.Group, outer: click.Context) -> Iterator[str]:
    for name in group.list_commands(outer):
        command = group.get_command(outer, name)
        assert command is not None
        context = click.Context(command, outer, name)
        usage = " ".join([context.command_path, *command.collect_usage_pieces(context)])
        yield f".SS {text(usage)}"
        yield from paragraphs(command.help)
        records = [parameter.get_help_record(context) for parameter in command.params]
        yield from (item(*record) for record in records if record)
        if isinstance(command, click.Group):
            yield from commands(command, context)


def command_page() -> Iterator[str]:
    yield head("hadelect", 1, "keep exactly one scheduler running on a few head nodes")
    yield ".SH SYNOPSIS\n.B hadelect\n[\\-\\-pool\\-name NAME] COMMAND [OPTIONS]\n.SH DESCRIPTION"
    yield from paragraphs(cli.help)
    yield ".SH COMMANDS"
    yield from commands(cli, click.Context(cli, info_name="hadelect"))
    yield f".SH SEE ALSO\n.BR hadelect.conf (5)\n.PP\n{text(MANUAL)}"


def facts(variable: Variable) -> str:
    default = f" Default: {variable.default}." if variable.default else ""
    equal = " The same on all members." if variable.equal else ""
    return f"Allowed: {variable.allowed}.{default} Change: {variable.change.value}.{equal}"


def configuration_page() -> Iterator[str]:
    yield head("hadelect.conf", 5, "the configuration of hadelect")
    yield f".SH DESCRIPTION\n{text(LANGUAGE)}\n.SH VARIABLES"
    for variable in VARIABLES:
        yield f"{item(variable.name, variable.help)}\n.br\n{text(facts(variable))}"
    yield f".SH SEE ALSO\n.BR hadelect (1)\n.PP\n{text(MANUAL)}"


def main(directory: Path) -> None:
    pages = {"man1/hadelect.1": command_page(), "man5/hadelect.conf.5": configuration_page()}
    for name, lines in pages.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text("\n".join(lines) + "\n")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
