"""The decisions of a replication daemon: the real policy, unless a test breaks it on purpose."""

from collections.abc import Callable
from typing import Any

from hadelect.core.frozen import frozen_struct
from hadelect.core.replication import policy
from hadelect.core.replication.effects import Decided
from hadelect.core.replication.events import Event, Found
from hadelect.core.replication.state import ReplicationRules
from hadelect.core.vocabulary import Millis


@frozen_struct
class Policy:
    boot: Callable[[ReplicationRules, Found, Millis], Decided] = policy.boot
    step: Callable[[ReplicationRules, Any, Event, Millis], Decided] = policy.step
    wake_at: Callable[[ReplicationRules, Any], Millis] = policy.wake_at


REAL_POLICY = Policy()
