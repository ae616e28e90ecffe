"""Give a host a wall clock that a story can set."""

from pathlib import Path

from tests.e2e.host import Host
from tests.e2e.lab import Lab
from tests.support import needs

# Debian's faketime: it answers in place of the kernel when a process asks for the time of day.
LIBRARIES = sorted(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))


def with_clock(lab: Lab, host: Host, clock: Path) -> None:
    needs.Need("libfaketime (Debian: faketime)", lambda: LIBRARIES).require()
    host.configure({**lab.settings(host), "NEGOTIATOR_ENVIRONMENT": "LD_PRELOAD="})
    host.environment = {
        "LD_PRELOAD": str(LIBRARIES[0]),
        "FAKETIME_TIMESTAMP_FILE": str(clock),
        "FAKETIME_NO_CACHE": "1",
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
        "FAKETIME_DISABLE_SHM": "1",
        # If this option were on, timed waits for Python's lock would end at once, and threads would
        # spin.
        "FAKETIME_FORCE_MONOTONIC_FIX": "0",
    }


def set_clock(clock: Path, ahead: int) -> None:
    # libfaketime reads the file all the time, so replace it atomically.
    fresh = clock.with_suffix(".new")
    fresh.write_text(f"{ahead:+d}\n")
    fresh.replace(clock)
