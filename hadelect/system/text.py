"""Makes text from users, programs and other machines safe to print, and forms plurals."""

# Python treats these characters as unprintable, but people write them: the joiners in Persian and
# Indian words and in emoji, and spaces of all widths.
_JOINERS = "\u200c\u200d"
_BLANKS = "\u00a0\u1680\u202f\u205f\u3000" + "".join(map(chr, range(0x2000, 0x200B)))
_KEPT = frozenset(_JOINERS + _BLANKS)


def printable(text: str) -> str:
    """Return the text as one line that is safe for every terminal and log.

    Characters that move the cursor, begin a line or change the direction of writing become escapes,
    so that nobody can forge a line. A tab becomes a space. Ordinary text stays as it is.
    """
    return text if text.isprintable() else "".join(map(_shown, text))


def _shown(char: str) -> str:
    if char.isprintable() or char in _KEPT:
        return char
    return " " if char == "\t" else repr(char)[1:-1]


def counted(number: int, what: str) -> str:
    """Return a number with its noun, such as "1 restart" or "2 restarts"."""
    return f"{number} {what}{'' if number == 1 else 's'}"
