"""A recipe tells `hadelect init` what a scheduler's own configuration says, which lines belong into
hadelect.conf, and what the administrator must change. It gives `activate` and `deactivate` their
commands. The scheduler's files are only read.

The lines are those of the examples in deploy/; a test compares them.
"""

import os
import re
import shlex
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
UNITS = Path("/etc/systemd/system")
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
    unit = ""  # The scheduler's own systemd unit, which must be off while hadelect runs it.
    may_have_our_ports = False  # Its own failover may still listen there for a while.
    state_option = "--state"  # This is where the administrator names another place for the state.

    def __init__(
        self, program: str, spec: ControlleeSpec | None = None, arguments: str = ""
    ) -> None:
        """`spec` is the scheduler as hadelect.conf has it. It is None before that file exists."""
        self.program = program
        self.environ = environ_of(spec)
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

    # --- What the administrator does ---

    def state_move(self, pool: Pool) -> list[str]:
        """Return the lines that say how its state gets a directory of its own."""
        return []

    def preparations(self, pool: Pool) -> list[Step]:
        """Return what `init` asks for before `activate`, while the scheduler still runs."""
        return self.hindrances(pool)

    def hindrances(self, pool: Pool) -> list[Step]:
        """Return what must change in its files on this head node. Until then `activate` refuses."""
        return []

    def clients(self, pool: Pool) -> list[Step]:
        """Return what must change on the other machines of the cluster after the cut-over."""
        return []

    def hindrances_without_pool(self, pool: Pool) -> list[Step]:
        """Return what must change in its files here before it runs on this machine alone."""
        return []

    def clients_without_pool(self, pool: Pool) -> list[Step]:
        """Return what must change on the other machines when it runs on this machine alone."""
        return []

    # --- Shell commands for `activate` and `deactivate`. Each may be repeated. ---

    def stop(self, pool: Pool) -> list[str]:
        """Return what ends the scheduler that its own service runs, so that it saves its state."""
        return self._systemctl("stop")

    def takeover(self, pool: Pool) -> list[str]:
        """Return what keeps it from starting by itself, and prepares this machine for hadelect."""
        return self._systemctl("disable --now", "mask")

    def handback(self, pool: Pool) -> list[str]:
        """Return what has its own service run it again."""
        return self._systemctl("unmask", "enable --now")

    def _systemctl(self, *verbs: str) -> list[str]:
        """A unit whose own file is in /etc/systemd/system cannot be masked."""
        if not self.unit:
            return []
        file = UNITS / (self.unit if "." in self.unit else f"{self.unit}.service")
        is_local = file.is_file() and not file.is_symlink()
        wanted = (verb for verb in verbs if not (is_local and verb == "mask"))
        return [f"systemctl {verb} {shlex.quote(self.unit)}" for verb in wanted]


def environ_of(spec: ControlleeSpec | None) -> dict[str, str]:
    """Return the environment in which the scheduler and its tools find their configuration."""
    if spec is None or not spec.argv:
        return dict(os.environ)
    home = Path(spec.argv[0]).parent
    path = f"{home}:{home.parent / 'bin'}:{os.environ.get('PATH', '')}:{SYSTEM_PATH}"
    return {**os.environ, "PATH": path, **dict(spec.environment)}


def guard_lines(guard: str) -> str:
    return guard and f"HAD_PRE_START = {guard}\nHAD_POST_STOP = /bin/true\n"


def installed(name: str, spec: ControlleeSpec | None = None) -> str:
    found = shutil.which(name, path=f"{environ_of(spec).get('PATH', '')}:{SYSTEM_PATH}")
    if found is None:
        raise SetupError(f"{name} is not installed here; install it, or add its directory to PATH")
    return str(Path(found).parent.resolve() / name)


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
