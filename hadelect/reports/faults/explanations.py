"""Reads explanations.md, which says what each fault means and what to type.

`hadelect help NAME` prints these texts, and `make docs` copies them to docs/reference/messages.md.
So links are relative to that page. Each paragraph and each item of a list is one line.
"""

import re
from functools import cache
from importlib.resources import files


@cache
def source() -> str:
    return (files(__package__) / "explanations.md").read_text(encoding="utf-8")


@cache
def groups() -> dict[str, dict[str, str]]:
    """Return the explanations by the title of their group, and then by the fault's name."""
    return {title: _sections("##", body) for title, body in _sections("#", source()).items()}


def explanations() -> dict[str, str]:
    return {name: text for group in groups().values() for name, text in group.items()}


def _sections(marks: str, text: str) -> dict[str, str]:
    _, *parts = re.split(rf"^{marks} (.*)\n", text, flags=re.MULTILINE)
    return {title: body.strip() for title, body in zip(parts[::2], parts[1::2], strict=True)}
