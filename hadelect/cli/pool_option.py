"""The option --pool-name, which chooses one of the pools of this machine for a command.

1. The pool's name is taken from the first of these: the option, the directory of the file that
   --config names, $HADELECT_POOL_NAME, and the directory of $HADELECT_CONFIG.
2. The name is put into the environment, where the daemons and the hooks find it.
3. Other modules are imported lazily, so that `hadelect had` starts quickly.
"""

import os
from pathlib import Path

import click

from hadelect.admin.client.failure import Exit, Failure
lazy from hadelect.config.places import name_in, pool_names
lazy from hadelect.core.texts import pool_name
lazy from hadelect.core.texts.pool_name import in_words

OPTION, VARIABLE, CONFIG = "--pool-name", "HADELECT_POOL_NAME", "HADELECT_CONFIG"
TYPED = "hadelect.pool_name"  # click's `meta` stores the typed name under this key.


def pool_option() -> click.Option:
    return click.Option(
        [OPTION],
        metavar="NAME",
        expose_value=False,
        callback=_on_option,
        shell_complete=_complete,
        help=f"Choose one of several pools on this machine.  [default: ${VARIABLE}, else the pool"
        " without a name]",
    )


def add_pool_option(command: click.Command) -> None:
    """Add --pool-name to this command, and to all its sub-commands."""
    if not any(OPTION in parameter.opts for parameter in command.params):
        command.params.append(pool_option())
    for below in command.commands.values() if isinstance(command, click.Group) else ():
        add_pool_option(below)


def after_pool_option(args: list[str]) -> int:
    """Return how many of the first words in `args` belong to --pool-name: 0, 1 or 2."""
    return 2 if args[:1] == [OPTION] else int(bool(args) and args[0].startswith(f"{OPTION}="))


def follow_config(config: str | None) -> None:
    """If `config` is the standard path of some pool's hadelect.conf, select that pool.

    If `config` is None and the user has named no pool, the path in $HADELECT_CONFIG is used. Raises
    UsageError if --pool-name names another pool than the path does.
    """
    context = click.get_current_context()
    path = config or (os.environ.get(CONFIG) if _named(context) is None else None)
    if not path:
        return
    if (name := name_in(Path(path))) is not None:
        if context.meta.get(TYPED, name) != name:
            raise click.UsageError(f"{OPTION} and --config name two pools; name one", context)
        _select(context, name)


def follow_file(path: str, name: str) -> None:
    """Select the pool `name`, for which `init` or `certs` has written the carried file `path`.

    Raises Failure if the user has named another pool.
    """
    context = click.get_current_context()
    if (named := _named(context)) is not None and named != name:
        raise Failure(
            f"{path} is for {in_words(name)}, not for {in_words(named)}; bring the right file, or"
            f" leave out {OPTION} and ${VARIABLE}\nnothing was written",
            Exit.REFUSED,
        )
    _switch_to(context, name)


def _named(context: click.Context) -> str | None:
    """Return the pool that --pool-name or $HADELECT_POOL_NAME names, or None if neither does."""
    named: str | None = context.meta.get(TYPED, os.environ.get(VARIABLE) or None)
    return named


def _on_option(context: click.Context, _: click.Parameter, name: str | None) -> None:
    if context.resilient_parsing:  # A shell asks for completions.
        return
    if name is not None:
        if context.meta.setdefault(TYPED, name) != name:
            raise click.UsageError(f"{OPTION} names two pools; name one", context)
        try:
            _switch_to(context, name)
        except ValueError as error:
            raise click.BadParameter(str(error)) from error
    elif context.parent is None and os.environ.get(VARIABLE):
        try:
            _select(context, os.environ[VARIABLE])
        except ValueError as error:  # After Exit.CONFIG, systemd does not restart a daemon.
            raise Failure(f"${VARIABLE}: {error}", Exit.CONFIG) from error


def _switch_to(context: click.Context, name: str) -> None:
    """Make the command use the pool `name`. Raises ValueError for an invalid name.

    If $HADELECT_POOL_NAME stood for another pool, $HADELECT_CONFIG is unset, because it points to
    the configuration of that other pool.
    """
    is_another = name != os.environ.get(VARIABLE, "")
    _select(context, name)
    if is_another:
        _set(context, CONFIG, None)


def _select(context: click.Context, name: str) -> None:
    """Use the pool `name` until the command has ended. Raises ValueError for an invalid name."""
    before = pool_name.chosen()
    pool_name.choose(name)
    context.find_root().call_on_close(lambda: pool_name.choose(before))
    _set(context, VARIABLE, name or None)


def _set(context: click.Context, variable: str, value: str | None) -> None:
    """Set an environment variable until the command has ended. None removes the variable."""

    def put(text: str | None) -> None:
        os.environ.pop(variable, None)
        os.environ.update({} if text is None else {variable: text})

    before = os.environ.get(variable)
    context.find_root().call_on_close(lambda: put(before))
    put(value)


def _complete(_context: click.Context, _parameter: click.Parameter, begun: str) -> list[str]:
    return [name for name in pool_names() if name.startswith(begun)]
