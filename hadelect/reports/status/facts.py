"""The inputs of a member's status, besides the core's state."""

from collections.abc import Mapping

from hadelect.core.frozen import frozen_struct
from hadelect.core.vocabulary import Name, PoolSettings, Rules
from hadelect.pb.control_pb2 import Notice

type Digests = Mapping[Name, str]  # For each peer, the configuration hash that the peer has sent.


@frozen_struct
class Facts:
    rules: Rules
    version: str
    config_digest: str
    file: PoolSettings  # The lists and the lease in this member's hadelect.conf.
    notices: tuple[Notice, ...] = ()
    # For each peer, its text on how its hadelect.conf differs from the agreed lists and lease.
    other_files: tuple[tuple[Name, str], ...] = ()
    may_escape: bool = False
