"""A journal in the state of a lab.

The lab's scheduler belongs to no module, and HAD refuses HAD_SCHEDULER for it. So only the
replication daemons get that line, on their command line.
"""

from hadelect.schedulers.table import MODULES

MODULE = next(module for module in MODULES if module.append_only)
JOURNAL = MODULE.append_only[0]
# This is a wrapper for Host.start_replication.
WITH_MODULE = ("sh", "-c", f'exec "$@" --set HAD_SCHEDULER={MODULE.name}', "sh")
