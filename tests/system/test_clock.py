"""The clocks that decide: a suspended machine must see that time has passed."""

import subprocess
import sys
import time

from tests import needs

LATER = 10**6  # Seconds.
ASK = """
from hadelect.system import clock
from hadelect.supervisor import linux
print(clock.boottime_ms(), linux.boottime_ms())
"""


@needs.TIME_NAMESPACES.mark
def test_time_goes_on_while_a_machine_sleeps() -> None:
    """CLOCK_BOOTTIME alone is ahead, as after a suspend: daemon and supervisor both see it."""
    ahead = ("unshare", "--time", "--fork", f"--boottime={LATER}", sys.executable, "-c", ASK)
    before = time.clock_gettime(time.CLOCK_BOOTTIME)
    said = subprocess.run(ahead, capture_output=True, text=True, check=True).stdout
    after = time.clock_gettime(time.CLOCK_BOOTTIME)
    for answer in said.split():
        assert int(before * 1000) <= int(answer) - LATER * 1000 <= after * 1000
