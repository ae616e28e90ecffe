"""A journal in the state of a lab.

The lab's scheduler belongs to no module, and HAD refuses HAD_SCHEDULER for it. So only the
replication daemons get that line, on their command line.
"""

from hadelect.schedulers.table import MODULES

MODULE = next(module for module in MODULES if module.habits.append_only)
JOURNAL = MODULE.habits.append_only[0]


def with_module(name: str) -> tuple[str, ...]:
    """Return a wrapper for Host.start_replication."""
    return "sh", "-c", f'exec "$@" --set HAD_SCHEDULER={name}', "sh"


WITH_MODULE = with_module(MODULE.name)
