"""Splits one file of Slurm's configuration into lines, by the rules of Slurm's parse_config.c.

The time that this takes is linear in the size of the file, whatever the file contains.
"""

import codecs
import os
import re
from collections.abc import Iterator

SETTING = re.compile(r'\b(\w++)\s*+=\s*+(?:"([^"]*+)"|(\S*+))')
INCLUDE = re.compile(r"include\s++(\S++)\s*+", re.IGNORECASE | re.ASCII)
WELL_FORMED = re.compile(r'(?:\s*+[\w.]++\s*+[-*+/]?=\s*+(?:"[^"]*+"(?!\S)|\S++))*+\s*+', re.ASCII)
BEFORE_COMMENT = re.compile(r"(?:[^\\#]++|\\.?)*+")
BLANKS = " \t\r\f\v"


def wrong_encoding(content: bytes) -> str:
    """Return why Slurm cannot read this file's encoding or line ends, or "" if both are fine."""
    if content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) or b"\0\n\0" in content:
        return "it is UTF-16; save it as UTF-8 without a byte order mark"
    if content.startswith(codecs.BOM_UTF8):
        return "it begins with a byte order mark; save it without one"
    if b"\r" in content.strip() and b"\n" not in content.strip():
        return "its lines end with CR alone; save it with Unix line ends"
    return ""


def lines_of(content: bytes) -> Iterator[tuple[int, str]]:
    """Yield the number and the text of each line that has more than a comment.

    A backslash escapes the next character, or continues the line. A zero byte ends the line.
    """
    parts: list[str] = []
    for number, line in enumerate([*os.fsdecode(content).split("\n"), ""], start=1):
        code = BEFORE_COMMENT.match(line.partition("\0")[0])
        text = code[0].rstrip(BLANKS) if code else ""
        if (len(text) - len(text.rstrip("\\"))) % 2:
            parts.append(text[:-1])
            continue
        if whole := re.sub(r"\\(.)", r"\1", "".join([*parts, text])):
            yield number - len(parts), whole
        parts = []


def settings_of(line: str) -> list[tuple[str, str]]:
    """Return the name and the value of each setting on this line. A name keeps its spelling."""
    return [(name, quoted or word) for name, quoted, word in SETTING.findall(line)]
