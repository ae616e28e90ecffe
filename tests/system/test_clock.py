"""The clocks that decide: a suspended machine must see that time has passed."""

import subprocess
import sys
import time

from tests.support import needs

LATER = 10**6  # Seconds.
ASK = """
from hadelect.system import clock
from hadelect.supervisor import linux
print(clock.boottime_ms(), linux.boottime_ms())
"""


@needs.TIME_NAMESPACES.mark
def test_the_clocks_of_daemon_and_supervisor_include_the_time_of_a_suspend() -> None:
    """A time namespace moves only CLOCK_BOOTTIME ahead, as a suspend does."""
    ahead = ("unshare", "--time", "--fork", f"--boottime={LATER}", sys.executable, "-c", ASK)
    before = time.clock_gettime(time.CLOCK_BOOTTIME)
    said = subprocess.run(ahead, capture_output=True, text=True, check=True).stdout
    after = time.clock_gettime(time.CLOCK_BOOTTIME)
    for answer in said.split():
        assert int(before * 1000) <= int(answer) - LATER * 1000 <= after * 1000
