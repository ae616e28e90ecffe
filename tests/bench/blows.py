"""The faults and planned moves of the failover bench, and the result of one trial."""

import math
from dataclasses import asdict, dataclass
from enum import Enum
from typing import Any


class Blow(Enum):
    """A fault or a planned move on the leader. The value is its name in the tables."""

    DAEMON = "daemon killed"
    SUPERVISOR = "supervisor killed"
    INIT = "init killed"
    DAEMON_AND_SUPERVISOR = "daemon + supervisor killed"
    NODE = "whole node killed"
    CUT = "link cut"
    TERM = "SIGTERM"
    HANDOVER = "handover"
    DAEMON_FROZEN = "daemon frozen"
    SUPERVISOR_FROZEN = "supervisor frozen"
    INIT_FROZEN = "init frozen"


FROZEN = frozenset({Blow.DAEMON_FROZEN, Blow.SUPERVISOR_FROZEN, Blow.INIT_FROZEN})
REVERSIBLE = FROZEN | {Blow.CUT}
PLANNED = frozenset({Blow.TERM, Blow.HANDOVER})


@dataclass(frozen=True, slots=True)
class Trial:
    """The result of one blow. The times are in ms, and infinite if no node took over."""

    system: str
    blow: Blow
    failover: float  # From the blow to the new exec.
    gap: float  # From the end of the old scheduler to the new exec; 0 when the old one lived on.
    overlap: float  # The longer of the overlaps that the kernel and the journal show.
    outlived: bool  # The overlap lasted until the bench ended it.


def to_json(trial: Trial) -> dict[str, Any]:
    values = asdict(trial) | {"blow": trial.blow.name}
    return {name: None if value == math.inf else value for name, value in values.items()}
