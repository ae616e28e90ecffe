"""A recipe tells `hadelect init` what a scheduler's own configuration says, which lines belong into
hadelect.conf, and what the administrator must change. The scheduler's files are only read.

The lines are those of the examples in deploy/; a test compares them.
"""

import os
import re
import shutil
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from hadelect.config import values
from hadelect.config.load import controllee_of
from hadelect.config.model import Address, ControlleeSpec, ServiceAddress
from hadelect.config.service_address import service_address_of
from hadelect.config.values import Settings

SYSTEM_PATH = "/usr/sbin:/usr/local/sbin:/usr/bin:/usr/local/bin"
PACKAGED = Path("/usr/share/hadelect")


class SetupError(Exception):
    """Nothing was changed. The text has the cause and the remedy."""


@dataclass(frozen=True, slots=True)
class Step:
    """What the administrator does next."""

    text: str
    commands: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Pool:
    members: tuple[Address, ...]
    witnesses: tuple[Address, ...]
    address: ServiceAddress | None
    state: tuple[Path, ...]
    replicates: bool
    controllee: ControlleeSpec

    @property
    def voters(self) -> tuple[Address, ...]:
        return self.members + self.witnesses

    @classmethod
    def of(cls, settings: Settings) -> Self:
        replicates = settings.boolean("HAD_USE_REPLICATION")
        state = settings.paths("STATE_FILE") if replicates or settings.is_set("STATE_FILE") else ()
        lists = (settings.members("HAD_LIST"), settings.members("HAD_WITNESS_LIST"))
        controllee = controllee_of(settings, leads=True)
        return cls(*lists, service_address_of(settings), state, replicates, controllee)


class Recipe:
    """This class is the recipe for any program. The subclasses know more."""

    pool = "hadelect"  # HAD_POOL.
    example = ""  # Its directory in deploy/.
    needs_address = False
    is_new = False  # Its scheduler has usually never run, so there may be no state to adopt.
    state_option = "--state"  # This is where the administrator names another place for the state.

    def __init__(self, program: str, arguments: str = "") -> None:
        self.program = program
        self._arguments = arguments
        self.members: list[str] = []  # HOST or HOST:PORT, if its configuration names several.
        self.state: tuple[Path, ...] = ()
        self.neighbours: Mapping[Path, str] = {}  # This is the same as in StatePlace.
        self.shared_because = ""  # Why its configuration suggests that the state is shared.

    def lines(self, guard: str) -> str:
        """`guard`: a command that must succeed before each start, or ""."""
        return f"""\
# It must stay in the foreground. A probe: SCHEDULER_CHECK = COMMAND.
HAD_CONTROLLEE = SCHEDULER
SCHEDULER      = {self.program}
SCHEDULER_ARGS = {self._arguments}
{guard_lines(guard)}"""

    def preparations(self, pool: Pool) -> list[Step]:
        """Changes of its own files, before it is stopped."""
        return []

    def stops(self, pool: Pool) -> list[Step]:
        return [Step(f"On every member, stop {self.program} and disable its own service.")]


def guard_lines(guard: str) -> str:
    return guard and f"HAD_PRE_START = {guard}\nHAD_POST_STOP = /bin/true\n"


def installed(name: str) -> str:
    found = shutil.which(name, path=f"{os.environ.get('PATH', '')}:{SYSTEM_PATH}")
    if found is None:
        raise SetupError(f"{name} is not installed here; install it, or add its directory to PATH")
    return str(Path(found).parent.resolve() / name)


def unit_is_off(unit: str) -> tuple[str]:
    return (f"systemctl disable --now {unit}; systemctl mask {unit}",)


def host_in(entry: str) -> str:
    return re.sub(r"(:\d+)?(\?.*)?$", "", entry)


def short_name(host: str) -> str:
    return host if values.is_literal(host) else host.lower().partition(".")[0]


def deploy() -> Path:
    """The examples and scripts: in a clone, in an environment, or the package's."""
    places = (Path(__file__).parents[2] / "deploy", Path(sys.prefix, "share/hadelect"), PACKAGED)
    for place in places:
        if (place / "slurm/slurmctld-answers").exists():
            return place
    raise SetupError(f"the examples are not in {PACKAGED}; install hadelect again")
