"""Stores whether this member is active, waits for the cut-over, or is deactivated.

This is called the member's stage. `hadelect activate` and `hadelect deactivate` change it.
`activate` first puts every head node into the stage WAITING, in which it may not lead. The head
node that has the scheduler's state goes on to CUTTING_OVER, in which it may lead. When its
scheduler serves users, all members become ACTIVE. If the scheduler does not serve, that head node
goes back to WAITING.

1. The stage is in the file `activation.json` in HAD_STATE_DIR. A member without that file is
   active, so a pool that is started with `systemctl` needs neither command.
2. The daemon reads the file before it takes part in an election.
3. The core learns of a stage that forbids leading before the file is written. It learns of a stage
   that allows leading only after the file is written.
"""

import contextlib
import json
from enum import Enum
from pathlib import Path

from hadelect.core.events import ActivationChanged
from hadelect.core.frozen import frozen_struct
from hadelect.core.texts.pool_name import HADELECT
from hadelect.pb import control_pb2 as pb
from hadelect.supervisor.linux import boot_id
from hadelect.system.files import sync_directory, write_whole
from hadelect.system.text import printable

FILE = "activation.json"
ADOPT_AT_START = "replication.adopt"
FORMAT = 1
LONGEST_NAME = 300
LATEST = 253_402_300_799  # The end of the year 9999, in seconds since 1970.


class Stage(Enum):
    ACTIVE = "active"
    # The member votes, but does not lead before the cut-over has succeeded.
    WAITING = "waiting"
    # During the cut-over, only this member leads. It may still go back to WAITING.
    CUTTING_OVER = "cutting_over"
    DEACTIVATED = "deactivated"  # The member neither leads nor votes.


@frozen_struct
class Activation:
    stage: Stage = Stage.ACTIVE
    # In the stage DEACTIVATED, the only member that may start the scheduler's own unit.
    home: str = ""
    # In the stage WAITING, when the scheduler's files on this member last changed, in seconds since
    # 1970. It is 0 if there are no files.
    state_changed: int = 0

    def event(self) -> ActivationChanged:
        """Return the event that tells the core whether this member may lead, and if not, why."""
        if self.stage is Stage.WAITING:
            return ActivationChanged(
                f"it waits for the cut-over: run `{HADELECT} activate` where the scheduler runs,"
                " or ran last. If the pool has a leader already, run that command on this member"
            )
        if self.stage is Stage.DEACTIVATED:
            return ActivationChanged(
                f"it is deactivated, and only {self.home} may run the scheduler. Run `{HADELECT}"
                " deactivate` on each machine to finish that,"
                f" or `{HADELECT} activate` on each to return",
                is_deactivated=True,
            )
        return ActivationChanged("")

    def to_wire(self) -> pb.Activation:
        stage = f"STAGE_{self.stage.name}"
        return pb.Activation(stage=stage, home=self.home, state_changed=self.state_changed)


def from_wire(sent: pb.Activation) -> Activation:
    """Decode a member's stage. An unknown stage is read as WAITING, which forbids leading.

    A member of an earlier release sends no stage, and is taken to be active.
    """
    stages = {pb.Activation.Stage.Value(f"STAGE_{stage.name}"): stage for stage in Stage}
    return _checked(stages.get(sent.stage, Stage.WAITING), sent.home, sent.state_changed)


def _checked(stage: Stage, home: str, state_changed: int) -> Activation:
    return Activation(stage, printable(home[:LONGEST_NAME]), max(0, min(state_changed, LATEST)))


def read(state_dir: Path) -> Activation:
    """Read the stored stage. A missing file means ACTIVE, and a damaged file means WAITING."""
    try:
        stored = json.loads((state_dir / FILE).read_bytes())
        if stored["format"] == FORMAT:
            return _checked(
                Stage(stored["stage"]), stored["home"] + "", stored["state_changed"] | 0
            )
    except FileNotFoundError:
        return Activation()
    except OSError, ValueError, LookupError, TypeError, RecursionError:
        pass
    return Activation(Stage.WAITING)


def write(state_dir: Path, activation: Activation) -> None:
    """Store the stage durably. Raises OSError."""
    path = state_dir / FILE
    if activation.stage is Stage.ACTIVE:
        path.unlink(missing_ok=True)
        sync_directory(state_dir)
    else:
        stored = {"format": FORMAT, "stage": activation.stage.value, "home": activation.home}
        text = json.dumps(stored | {"state_changed": activation.state_changed})
        write_whole(path, text, new=path.with_suffix(".new"))


# --- The order to take this machine's files as the state ---
#
# The order is a file, which the replication daemon reads before it does anything else. An order
# through the daemon's socket could come too late: the daemon may by then have replaced the files by
# a copy from an earlier attempt.


def order_adoption(state_dir: Path) -> None:
    """Order the replication daemon to take this machine's files as the state, at its next start.

    The order is ignored after a reboot, and in any stage but WAITING. Raises OSError.
    """
    (state_dir / ADOPT_AT_START).write_text(boot_id())


def cancel_adoption(state_dir: Path) -> None:
    with contextlib.suppress(OSError):
        (state_dir / ADOPT_AT_START).unlink()


def is_adoption_ordered(state_dir: Path) -> bool:
    try:
        is_ours = (state_dir / ADOPT_AT_START).read_text(errors="replace") == boot_id()
    except OSError:
        return False
    return is_ours and read(state_dir).stage is Stage.WAITING
