"""Says what to do about users' sessions that cannot follow the scheduler to a new address."""

import contextlib
import shlex
import socket
from dataclasses import dataclass
from typing import Self

from hadelect.config.model import ServiceAddress
from hadelect.schedulers.recipe import Instruction, Pool, Recipe, SetupError
from hadelect.supervisor import netlink

MOST_NAMED = 20


@dataclass(frozen=True, slots=True)
class Sessions:
    names: list[str] | None  # None if the scheduler has not answered.
    problem: str = ""

    @classmethod
    def of(cls, recipe: Recipe, pool: Pool) -> Self:
        try:
            return cls(recipe.sessions(pool))
        except (SetupError, OSError) as error:
            return cls(None, str(error))

    def __str__(self) -> str:
        if self.names is None:
            return f"they are not known ({self.problem})"
        more = len(self.names) - MOST_NAMED
        return ", ".join(self.names[:MOST_NAMED]) + f", and {more} more" * (more > 0)

    def at_first_move(self) -> list[Instruction]:
        text = (
            f"users' sessions survive the cut-over, but break at the first move: {self}. Leave the"
            " scheduler on this machine until they have ended"
        )
        return [] if self.names == [] else [Instruction(text)]

    def at_way_back(self, *, has_rescue: bool) -> list[Instruction]:
        text = f"users' sessions keep the address with which they began, and may break: {self}."
        text += " Let them end first" + ", or do the first of the next steps at once" * has_rescue
        return [] if self.names == [] else [Instruction(text)]

    def keep_address(self, address: ServiceAddress | None) -> list[Instruction]:
        """Return a step that adds the service address by hand, and one that removes it again.

        Call this while hadelect still has the address here, because that shows the device.
        """
        if self.names == [] or address is None or not (device := _device_of(address)):
            return []
        where = f"{address.interface} dev {shlex.quote(device)}"
        add = "At once, give this machine the service address, which the sessions still use:"
        remove = f"When these sessions have ended, remove the service address: {self}."
        return [
            Instruction(add, (f"ip address add {where}",)),
            Instruction(remove, (f"ip address del {where}",)),
        ]


def _device_of(address: ServiceAddress) -> str:
    with contextlib.suppress(OSError):
        for one in netlink.addresses():
            if one.ip == address.packed:
                return socket.if_indextoname(one.device)
    return ""
