"""The name that tells this process's pool from the other pools on its machine, and the words that
depend on that name. "" is the pool without a name.

1. A process serves one pool. Its `main` calls `choose` before it does anything else.
2. A text that advises a command is written with the words below, as in f"see `{HADELECT} status`".
   So the advice can be pasted, and no finished text is ever rewritten: it may quote a user.
3. Such a text is made in a function, because the name is not known yet at an import.
4. In the core, only words depend on the name. No decision does.

tests/test_advice.py finds a text that breaks the second or the third rule.
"""

import re

VARIABLE = "HADELECT_POOL_NAME"
OPTION = "--pool-name"
ALLOWED = "up to 32 small letters, digits, - and _, beginning with a letter or a digit"

_chosen = ""


def is_valid(name: str) -> bool:
    """A name becomes part of paths, units and shell commands, and never needs quoting there."""
    return re.fullmatch(r"([a-z0-9][a-z0-9_-]{0,31})?", name) is not None


def choose(name: str) -> None:
    """Raises ValueError."""
    global _chosen  # noqa: PLW0603 - It is the same for the whole process.
    if not is_valid(name):
        raise ValueError(f"{name!r} is no name of a pool; write {ALLOWED}")
    _chosen = name


def chosen() -> str:
    return _chosen


def in_words(name: str) -> str:
    return f"the pool {name}" if name else "the pool without a name"


class Word:
    """A word of a text, which is `plain` for the pool without a name."""

    def __init__(self, plain: str, separator: str) -> None:
        self.plain = plain
        self._separator = separator

    def __str__(self) -> str:
        return f"{self.plain}{self._separator}{_chosen}" if _chosen else self.plain


HADELECT = Word("hadelect", f" {OPTION} ")
HAD_UNIT = Word("hadelect-had", "@")
REPLICATION_UNIT = Word("hadelect-replication", "@")
SUFFIX = Word("", "-")  # This ends a name that each pool of a machine needs for itself.
