"""A machine's CLOCK_BOOTTIME, which starts at any value and runs a little too fast or too slow.

Promises allow the rates of two clocks to differ by 1 %. So each rate is within MAX_DRIFT_PPM of
true time. A reading is rounded down to whole milliseconds.
"""

from hadelect.core.vocabulary import Millis

MILLION = 1_000_000
MAX_DRIFT_PPM = 4_900  # (1 + 0.0049) / (1 - 0.0049) < 1.01.


class BootClock:
    """`true_now` in the arguments is the world's virtual time."""

    def __init__(self, true_now: int, reading: int, drift_ppm: int = 0) -> None:
        self._since = true_now
        self._reading = reading
        self._rate = MILLION + drift_ppm

    def read(self, true_now: int) -> Millis:
        return Millis(self._reading + (true_now - self._since) * self._rate // MILLION)

    def when(self, reading: int) -> int:
        """The first true instant at which this clock shows at least `reading`."""
        return self._since - (self._reading - reading) * MILLION // self._rate

    def drift(self, true_now: int, drift_ppm: int) -> None:
        """From now on run at another rate; the reading does not jump."""
        self._reading = self.read(true_now)
        self._since = true_now
        self._rate = MILLION + drift_ppm
