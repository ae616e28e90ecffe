"""Checks a command line of the manual without running it."""

import click

from hadelect.cli.main import cli


def unknown_in(words: list[str]) -> list[str]:
    """Return the commands and options among these words that hadelect does not have."""
    command = cli
    words = words[2:] if words[0] == "--pool-name" else words
    while isinstance(command, click.Group) and words and not words[0].startswith("-"):
        context = click.Context(command)
        if words[0] not in command.list_commands(context):
            return words[:1]
        command, words = command.get_command(context, words[0]), words[1:]
    options = {name for one in command.params for name in one.opts}
    return [word for word in words if word.startswith("-") and word not in options]
