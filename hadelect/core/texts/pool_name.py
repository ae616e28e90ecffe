"""The name of the pool that this process serves, and the command and unit names that include it.

One machine may be in several pools. The default pool has the empty name "". In the pool `test`,
HADELECT prints as `hadelect --pool-name test`.

1. A process serves one pool. Its `main` calls `choose` before it does anything else.
2. A message that advises a command uses these names, as in f"see `{HADELECT} status`". So the user
   can paste the advice. A finished message is never rewritten, because it may quote a user.
3. Such a message is built inside a function, because the pool is not known yet when a module is
   imported.
4. In the core, only messages depend on the pool's name. No decision does.

tests/conventions/test_advised_commands.py checks the second and the third rule.
"""

import re

VARIABLE = "HADELECT_POOL_NAME"
OPTION = "--pool-name"
ALLOWED = "up to 32 small letters, digits, - and _, beginning with a letter or a digit"

_chosen = ""


def is_valid(name: str) -> bool:
    """Return whether `name` is allowed as the name of a pool. The empty name is allowed.

    A name becomes part of paths, systemd units and shell commands, and must never need quoting
    there.
    """
    return re.fullmatch(r"([a-z0-9][a-z0-9_-]{0,31})?", name) is not None


def choose(name: str) -> None:
    """Set the name of the pool that this process serves. Raise ValueError for a bad name."""
    global _chosen  # noqa: PLW0603 - It is the same for the whole process.
    if not is_valid(name):
        raise ValueError(f"{name!r} is not a valid name for a pool; write {ALLOWED}")
    _chosen = name


def chosen() -> str:
    """Return the name of the pool that this process serves, or "" for the pool without a name."""
    return _chosen


def in_words(name: str) -> str:
    return f"the pool {name}" if name else "the pool without a name"


class Word:
    """The name of a command, unit or file that depends on the pool, as in `hadelect-had@test`."""

    def __init__(self, plain: str, separator: str) -> None:
        self.plain = plain
        self._separator = separator

    def __str__(self) -> str:
        return f"{self.plain}{self._separator}{_chosen}" if _chosen else self.plain


HADELECT = Word("hadelect", f" {OPTION} ")
HAD_UNIT = Word("hadelect-had", "@")
REPLICATION_UNIT = Word("hadelect-replication", "@")
# Appended to a name, such as a file name, that must differ between the pools of one machine.
SUFFIX = Word("", "-")
