"""Does arithmetic on job ids that begin again at the first id after the highest one."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class IdRange:
    """The `size` job ids from `first` on."""

    first: int
    size: int
    margin: int  # How many ids a start skips if the state may lack the last jobs.

    def steps(self, start: int, end: int) -> int:
        """Return how many ids the scheduler gives on its way from `start` to `end`."""
        return (end - start) % self.size

    def later(self, one: int, other: int) -> int:
        """Return the one of two job ids that the scheduler gives later.

        That is `other` if it is less than half of the range ahead of `one`. If `other` is outside
        the range, it is from before a change of the range, so `one` is returned.
        """
        is_ahead = 0 <= other - self.first <= self.size and self.steps(one, other) < self.size // 2
        return other if is_ahead else one

    def plus(self, start: int, steps: int) -> int:
        """Return the id that comes `steps` ids after `start`. `steps` may be negative."""
        return self.first + (start - self.first + steps) % self.size
