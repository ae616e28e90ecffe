"""The one file that an administrator carries to another machine: its configuration and its key."""

import json
from dataclasses import dataclass, field
from enum import Enum
from pathlib import Path

from hadelect.config.parser import read_file
from hadelect.core.pool_name import HADELECT, chosen, is_valid
from hadelect.schedulers.recipe import SetupError
from hadelect.setup.certificates import Identity

FORMAT = 2  # This format has the pool's name. An earlier release would install it as its only pool.
FORMAT_WITHOUT_NAME = 1


class Purpose(Enum):
    FOUNDER = "founder"  # A member or witness of a new pool.
    MEMBER = "member"  # One of a pool that runs.
    NEWCOMER = "newcomer"  # One that `hadelect member add` has yet to add.
    CLIENT = "client"  # It only asks.


@dataclass(frozen=True, slots=True)
class Parcel:
    host: str
    purpose: Purpose
    conf: str  # The text of hadelect.conf.
    identity: Identity
    pool_name: str = field(default_factory=chosen)

    def packed(self) -> bytes:
        identity = self.identity
        pems = {"cert": identity.cert, "key": identity.key, "ca": identity.ca}
        body = {"format": FORMAT_WITHOUT_NAME, "host": self.host, "purpose": self.purpose.value}
        if self.pool_name:
            body |= {"format": FORMAT, "pool_name": self.pool_name}
        body |= {"conf": self.conf} | {name: pem.decode("latin-1") for name, pem in pems.items()}
        return json.dumps(body, indent=1).encode() + b"\n"


def read_parcel(path: Path) -> Parcel:
    """Raises SetupError."""
    try:
        body = json.loads(read_file(path))
        if body["format"] > FORMAT:
            raise SetupError(f"{path} is of a newer release; install that one here, too")
        identity = Identity(*(body[name].encode("latin-1") for name in ("cert", "key", "ca")))
        name = body["pool_name"] + "" if body["format"] == FORMAT else ""
        host, purpose = body["host"] + "", Purpose(body["purpose"])
        parcel = (
            Parcel(host, purpose, body["conf"] + "", identity, name) if is_valid(name) else None
        )
    except OSError as error:
        raise SetupError(f"{path} cannot be read ({error.strerror})") from error
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError):
        parcel = None
    if parcel is None or not parcel.identity.is_whole_for(parcel.host):
        raise SetupError(
            f"{path} is damaged, or no file of `{HADELECT} init` or `{HADELECT} certs`; copy it"
            " again"
        )
    return parcel
