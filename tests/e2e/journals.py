"""An append-only file in the replicated state of a lab.

Only a scheduler module declares such files, and HAD refuses HAD_SCHEDULER for the lab's scheduler.
So only the replication daemons get HAD_SCHEDULER, on their command line.
"""

from hadelect.schedulers.table import MODULES

MODULE = next(module for module in MODULES if module.habits.append_only)
JOURNAL = MODULE.habits.append_only[0]


def with_module(name: str) -> tuple[str, ...]:
    """Return a wrapper for Host.start_replication."""
    return "sh", "-c", f'exec "$@" --set HAD_SCHEDULER={name}', "sh"


WITH_MODULE = with_module(MODULE.name)
