"""A program that tries the fences as HAD's start does, but starts no scheduler and writes no file.

Its arguments are the values of HAD_FENCE_TREE and HAD_ALLOW_UNFENCED. It prints the error with
which the start would be refused, or nothing. On stderr, it says why it got only a cgroup. If its
exit code is not 0, the trial has no result.
"""

import contextlib
import os
import signal
import sys

from hadelect.supervisor.linux import adopt_orphans
from hadelect.supervisor.process_tree import NoFenceError, ShortageError, spawn_tree
from hadelect.supervisor.spec import Spec


def _spec_without_scheduler(fence: str, may_be_unfenced: bool) -> Spec:
    return Spec(
        {
            **dict.fromkeys(("state_dir", "state_lock", "pool", "member", "controllee"), ""),
            "argv": [],
            "environment": [],
            "stop_signal": int(signal.SIGTERM),
            "stop_timeout_ms": 0,
            "start_grace_ms": 0,
            "fence": fence,
            "may_be_unfenced": may_be_unfenced,
        }
    )


def main(fence: str, allow_unfenced: str) -> int:
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)  # An inherited SIG_IGN would make waitpid fail.
    adopt_orphans()
    try:
        tree = spawn_tree(_spec_without_scheduler(fence, allow_unfenced == "True"), None)
    except ShortageError:
        return os.EX_TEMPFAIL
    except NoFenceError as error:
        sys.stdout.write(str(error))
        return 0
    sys.stderr.write(tree.why_weak if tree.kind == "cgroup" else "")
    while not tree.fence.is_gone():
        tree.fence.kill()
    with contextlib.suppress(ChildProcessError):
        while True:
            os.wait()
    tree.close()
    return 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
