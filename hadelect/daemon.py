"""`python -m hadelect.daemon ARGS` starts had/main.py.

A running supervisor of the previous release starts its next daemon by this name.
"""

import gc
import sys

from hadelect.supervisor.memory import lock_memory
from hadelect.system.commands import protect_from_oom_killer

if __name__ == "__main__":
    # Imported modules stay in memory anyway. Searching them for garbage would take a tenth of the
    # start-up time.
    gc.disable()
    protect_from_oom_killer()
    lock_memory()

    from hadelect.had.main import main

    main(sys.argv[1:])
