"""Counts with job ids that begin again after the highest one."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class IdRange:
    first: int
    size: int
    margin: int  # A start that may lack the last jobs skips so many ids.

    def steps(self, start: int, end: int) -> int:
        return (end - start) % self.size

    def later(self, one: int, other: int) -> int:
        """An id that is not in the range is from before a change of the range."""
        is_ahead = 0 <= other - self.first <= self.size and self.steps(one, other) < self.size // 2
        return other if is_ahead else one

    def plus(self, start: int, steps: int) -> int:
        return self.first + (start - self.first + steps) % self.size
