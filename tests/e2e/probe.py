"""A health probe for the lab's scheduler, and its result in a member's status."""

from typing import Any

from tests.e2e.host import Host

# The probe passes if this member's scheduler has written to the journal within three seconds.
PROBE = """
import os, sys, time
with open(sys.argv[1], "rb") as journal:
    journal.seek(max(0, os.fstat(journal.fileno()).st_size - 65536))
    mine = [line.split() for line in journal.read().decode().splitlines()[1:]]
newest = max(int(l[0]) for l in mine if l[-1] == os.environ["HADELECT_MEMBER"])
sys.exit(time.monotonic_ns() - newest > 3 * 10**9)
"""


def probe_status(host: Host) -> dict[str, Any]:
    view = host.status()
    assert view is not None
    (own,) = (row for row in view["members"] if row["member"] == host.name)
    check: dict[str, Any] = own["controllee"]["check"]
    return check
