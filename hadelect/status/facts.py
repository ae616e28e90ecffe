"""The inputs of a member's status, besides the core's state."""

from collections.abc import Mapping

from hadelect.core.frozen import frozen_struct
from hadelect.core.vocabulary import (
    Name,
    PoolSettings,
    Rules,
)
from hadelect.pb.control_pb2 import (
    Notice,
)

Digests = Mapping[Name, str]  # The hash of its configuration that each peer has sent.


@frozen_struct
class Facts:
    """The inputs of a member's status that are not in the core's state."""

    rules: Rules
    version: str
    config_digest: str
    file: PoolSettings  # The lists and the lease in this member's hadelect.conf.
    notices: tuple[Notice, ...] = ()
    # Each peer's own words on how its file differs from the agreed lists.
    other_files: tuple[tuple[Name, str], ...] = ()
