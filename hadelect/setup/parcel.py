"""The one file that an administrator carries to another machine: its configuration and its key."""

import json
from dataclasses import dataclass
from enum import Enum
from pathlib import Path

from hadelect.config.parser import read_file
from hadelect.schedulers.recipe import SetupError
from hadelect.setup.certificates import Identity

FORMAT = 1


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

    def packed(self) -> bytes:
        identity = self.identity
        pems = {"cert": identity.cert, "key": identity.key, "ca": identity.ca}
        body = {"format": FORMAT, "host": self.host, "purpose": self.purpose.value}
        body |= {"conf": self.conf} | {name: pem.decode("latin-1") for name, pem in pems.items()}
        return json.dumps(body, indent=1).encode() + b"\n"


def read_parcel(path: Path) -> Parcel:
    """Raises SetupError."""
    try:
        body = json.loads(read_file(path))
        if body["format"] > FORMAT:
            raise SetupError(f"{path} is of a newer release; install that one here, too")
        identity = Identity(*(body[name].encode("latin-1") for name in ("cert", "key", "ca")))
        parcel = Parcel(body["host"] + "", Purpose(body["purpose"]), body["conf"] + "", identity)
    except OSError as error:
        raise SetupError(f"{path} cannot be read ({error.strerror})") from error
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError):
        parcel = None
    if parcel is None or not parcel.identity.is_whole_for(parcel.host):
        raise SetupError(
            f"{path} is damaged, or no file of `hadelect init` or `hadelect certs`; copy it again"
        )
    return parcel
