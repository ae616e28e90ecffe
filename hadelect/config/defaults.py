"""The mode and the lease of a file that leaves them out. `hadelect init` writes the same values."""

import json
from pathlib import Path

from hadelect.config.model import RECORD_FILE, Config
from hadelect.config.schema import DEFAULT_LEASE, LONG_LEASE
from hadelect.core.frozen import frozen_struct
from hadelect.core.vocabulary import Arbitration
from hadelect.supervisor import double_slot_file

# The names of these schedulers' programs, and their usual values of HAD_CONTROLLEE.
WITH_QUEUE = frozenset(("slurmctld", "pbs_server", "condor_schedd", "schedd"))
ONLY_TWO = "two head nodes alone each run a scheduler while the network is split"


@frozen_struct
class Scheduler:
    name: str  # Set by HAD_CONTROLLEE.
    program: str  # Empty if another manager starts the scheduler.

    @classmethod
    def of(cls, config: Config) -> Scheduler:
        argv = config.controllee.argv or config.witnessed_argv
        return cls(config.controllee.name, argv[0] if argv else "")

    @property
    def has_queue(self) -> bool:
        return not WITH_QUEUE.isdisjoint((self.name.lower(), self.program.rpartition("/")[2]))

    @property
    def is_negotiator(self) -> bool:
        return self.name.upper() == "NEGOTIATOR" and not self.has_queue

    @property
    def stores_no_jobs(self) -> bool:
        """Only HTCondor's own negotiator is known to store no jobs, whatever a file calls so."""
        return self.is_negotiator and self.program.rpartition("/")[2] in ("", "condor_negotiator")

    def needs_long_lease(self, *, has_state: bool) -> bool:
        """Return whether a kill can lose something that the scheduler's users have done."""
        return self.has_queue or (has_state and not self.is_negotiator)


def usual_mode(scheduler: Scheduler, heads: int, witnesses: int, *, has_lock: bool) -> str:
    """Return the safest mode for these machines, or "" if the administrator must decide."""
    if has_lock:
        return "lock"
    if heads + witnesses >= 3:
        return "majority"
    return "none" if heads < 2 or scheduler.stores_no_jobs else ""


@frozen_struct
class LastRun:
    """What a member's record says about the settings with which it has run."""

    mode: str = ""
    # The pool's agreed lease, and that of the member's file. Empty before the first leader.
    leases_ms: tuple[int, ...] = ()

    @property
    def long_lease(self) -> int:
        """Return the default for a scheduler that needs a long lease, unless its pool runs without.

        Otherwise the member's next start would propose a lease that nobody has asked for.
        """
        defaults = {1000 * DEFAULT_LEASE: DEFAULT_LEASE, 1000 * LONG_LEASE: LONG_LEASE}
        return next((defaults[ms] for ms in self.leases_ms if ms in defaults), LONG_LEASE)


def last_run(state_dir: Path) -> LastRun:
    """Read the few keys that matter here. HAD's start reports a record that cannot be read."""
    try:
        with (state_dir / RECORD_FILE).open("rb") as file:
            slot = double_slot_file.read(file.fileno()).newest
        body = json.loads(slot.content if slot else b"")
        record, agreed = body["record"] or {}, body.get("agreed") or {}
        leases = (int(agreed.get("lease_ms", 0)), int(record.get("file_lease_ms", 0)))
        mode = str(record.get("mode"))  # During a change of the mode, this is no Arbitration.
        return LastRun(mode if mode in Arbitration else "", leases if agreed else ())
    except OSError, ValueError, LookupError, TypeError, AttributeError:
        return LastRun()
