"""Parses a walk-through, and compares its output with the real output, or replaces it.

In a `console` block, a line such as `root@cm1:~# hadelect status` is a command, which a backslash
continues. The lines below it are its output, in which a line `…` stands for any number of lines.
The prompt `$` stands for a shell on the reader's own machine (see tests/docs/shell.py).
The test cannot read the page's prose, so HTML comments give it further instructions:

    <!-- test: power off cm1 -->
    <!-- test: power on cm1 -->
    <!-- test: exit 1 -->              The last command of the next block has this exit code.
    <!-- test: repeat until TEXT -->   The next block is typed until it succeeds and shows TEXT.
"""

import difflib
import re
from dataclasses import dataclass, field

from hadelect.admin.client.replication import STARTING
from hadelect.admin.setup.ticker import STILL_WORKING

CUT = "…"
PROMPT = re.compile(r"(?:(\w+)@(\w+):(\S+)[#$]|\$) (.+)")
# A number, a time or a size, with its unit. `cm1`, `Timeout=30` and 10.0.0.100 are not among them.
NUMBER = re.compile(
    r"(?<![\w=.])(?!10\.0\.0\.)\d[\w.:+~/-]*(?<![.:])(?: (?:ms|s|min|[kKM]i?B|B)\b)?"
)


@dataclass
class Command:
    user: str
    machine: str
    directory: str
    text: str
    line: int  # The number of its last line on the page. The output begins on the next line.
    shown: list[str] = field(default_factory=list)
    code: int = 0


@dataclass
class Block:
    commands: list[Command] = field(default_factory=list)
    until: str | None = None

    @property
    def is_local(self) -> bool:
        return not self.commands[0].machine


@dataclass
class Power:
    machine: str
    is_on: bool


def steps_of(page: str) -> list[Block | Power]:
    """Return what the reader does, in order. Raise ValueError for a line that is not understood."""
    steps: list[Block | Power] = []
    block, code, is_inside = Block(), 0, False
    for number, line in enumerate(page.splitlines(), 1):
        if line == "```console":
            is_inside = True
        elif is_inside and line == "```":
            block.commands[-1].code = code
            steps.append(block)
            block, code, is_inside = Block(), 0, False
        elif is_inside and (typed := PROMPT.fullmatch(line)):
            block.commands.append(Command(*typed.groups(""), number))
        elif is_inside and block.commands and block.commands[-1].text.endswith("\\"):
            begun = block.commands[-1]
            begun.text, begun.line = begun.text[:-1] + line.strip(), number
        elif is_inside and block.commands:
            block.commands[-1].shown.append(line)
        elif found := re.fullmatch(r"<!-- test: power (on|off) (\w+) -->", line):
            steps.append(Power(found[2], found[1] == "on"))
        elif found := re.fullmatch(r"<!-- test: exit (\d+) -->", line):
            code = int(found[1])
        elif found := re.fullmatch(r"<!-- test: repeat until (.+) -->", line):
            block.until = found[1]
        elif is_inside or "<!-- test" in line or "```console" in line or PROMPT.match(line.strip()):
            raise ValueError(f"line {number} is not understood: {line}")
    return steps


def on_screen(printed: str) -> list[str]:
    """Return the lines that a terminal shows in the end, without colours and signs of life."""
    plain = re.sub(r"\x1b(\[[\d;?]*[A-Za-z]|[78])", "", printed).rstrip()
    lines = [line.rstrip().split("\r")[-1] for line in plain.split("\n")] if plain else []
    return [line for line in lines if not line.startswith((STILL_WORKING, f"hadelect: {STARTING}"))]


def masked(text: str) -> str:
    """Return the text without what differs from run to run: numbers, and the widths they cause."""
    numbered = NUMBER.sub("#", " ".join(text.split()))
    numbered = re.sub(r", # behind| \(-#\)", "", numbered)  # A lag below a second is not shown.
    return " ".join(re.sub(r"([─━-])\1+", r"\1", numbered).split())


def agrees(shown: list[str], real: list[str]) -> bool:
    """Return whether the page shows this output. A line may break at another word."""
    parts = re.split(f"^{CUT}$", "\n".join(shown), flags=re.MULTILINE)
    pattern = ".*".join(re.escape(masked(part)) for part in parts)
    return re.fullmatch(pattern, masked("\n".join(real))) is not None


def with_cuts(shown: list[str], real: list[str]) -> list[str]:
    """Return the real output with the page's `…` lines, which also hide changes next to them."""
    matcher = difflib.SequenceMatcher(None, [*map(masked, shown)], [*map(masked, real)], False)
    lines = []
    for _, old, old_end, new, new_end in matcher.get_opcodes():
        lines += [CUT] if CUT in shown[old:old_end] else real[new:new_end]
    return lines


def recorded(page: str, outputs: list[tuple[Command, list[str]]]) -> str:
    """Return the page with these outputs below their commands."""
    lines = page.splitlines()
    for command, real in sorted(outputs, key=lambda output: -output[0].line):
        lines[command.line : command.line + len(command.shown)] = with_cuts(command.shown, real)
    return "\n".join([*lines, ""])
