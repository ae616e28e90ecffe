"""`hadelect had ARGS` execs `python -m hadelect.supervisor -- ARGS` (see supervisor.py)."""

import gc
import sys

from hadelect.supervisor.linux import name_process
from hadelect.supervisor.supervisor import main

if __name__ == "__main__":
    name_process("hadelect-superv")
    gc.freeze()  # The init is a fork: memory that the collector never touches stays shared.
    sys.exit(main(sys.argv[2:] if sys.argv[1:2] == ["--"] else sys.argv[1:]))
