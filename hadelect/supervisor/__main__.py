"""The supervisor's entry point. `hadelect had ARGS` execs this module with `-- ARGS`."""

import gc
import sys

from hadelect.supervisor.linux import name_process
from hadelect.supervisor.supervisor import main

if __name__ == "__main__":
    name_process("hadelect-superv")
    # The init process is a fork of this one. Memory that the garbage collector never touches stays
    # shared between the two.
    gc.freeze()
    sys.exit(main(sys.argv[2:] if sys.argv[1:2] == ["--"] else sys.argv[1:]))
