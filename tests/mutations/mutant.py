"""A mutant is one deliberate fault in a copy of the project.

The copy consists of links to this checkout, apart from the one file with the fault. Every process
that is started in the copy runs the faulty code.
"""

import os
import shutil
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).parent.parent.parent


@dataclass(frozen=True, slots=True)
class Catcher:
    """The cheapest check that must fail because of a mutant."""

    kind: str  # One of the cases in catch.py.
    names: tuple[str, ...]  # Names of traces, seeds, a depth, or node ids of pytest.

    def __str__(self) -> str:
        return f"{self.kind} {' '.join(self.names)}"


@dataclass(frozen=True, slots=True)
class Mutant:
    """One fault: `instead` replaces `text`, which must occur exactly once in `file`."""

    name: str
    file: str
    text: str
    instead: str
    danger: str  # The harm that the fault would do.
    caught_by: Catcher


def trace(*names: str) -> Catcher:
    """One of these traces must differ from its record."""
    return Catcher("story", names)


def aimed_days(first: int, count: int) -> Catcher:
    """One of these aimed days must break a promise."""
    return Catcher("aimed", tuple(str(seed) for seed in range(first, first + count)))


def verdict_days(first: int, count: int) -> Catcher:
    """On one of these simulated days, a failover must show that `status` was wrong."""
    return Catcher("verdict", tuple(str(seed) for seed in range(first, first + count)))


def explored(depth: int) -> Catcher:
    """A search through every order of `depth` events must find a broken invariant."""
    return Catcher("explored", (str(depth),))


def test(*names: str) -> Catcher:
    """One of these tests must fail. A name is `path::test`, with a path below tests/."""
    return Catcher("test", tuple(f"tests/{name}" for name in names))


class StaleMutantError(Exception):
    """The mutant's text does not occur exactly once in the source."""


def mutated(mutant: Mutant) -> str:
    """Return the source of the mutant's file, with the fault."""
    source = (ROOT / "hadelect" / mutant.file).read_text()
    found = source.count(mutant.text)
    if found != 1:
        raise StaleMutantError(
            f"{mutant.name}: the text stands {found} times in hadelect/{mutant.file}; if the code"
            f" has changed, change the text in tests/mutations, and look whether its guard is still"
            f" there:\n{mutant.text}"
        )
    return source.replace(mutant.text, mutant.instead)


def plant(mutant: Mutant, place: Path) -> None:
    """Make a copy of the project with this fault in `place`."""
    source = mutated(mutant)
    shutil.copy(ROOT / "pyproject.toml", place)
    shutil.copytree(ROOT / "tests", place / "tests", ignore=_no_cache, copy_function=os.symlink)
    package = place / "hadelect"
    target = Path(mutant.file)
    for depth in range(len(target.parts)):  # Only the folders above the faulty file are real.
        folder = Path(*target.parts[:depth])
        (package / folder).mkdir()
        for entry in (ROOT / "hadelect" / folder).iterdir():
            if entry.name != target.parts[depth]:
                (package / folder / entry.name).symlink_to(entry)
    (package / target).write_text(source)


def _no_cache(_: str, names: list[str]) -> list[str]:
    return [name for name in names if name == "__pycache__"]
