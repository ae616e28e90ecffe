"""What the rest of hadelect asks about a scheduler. Each scheduler answers in a module of its own.

| question | who answers |
|---|---|
| How is it set up? | its `Recipe` (recipe.py) |
| What does its own configuration say? | its `Program` |
| Are users served, and could this member serve them? | its `Service` (service.py) |
| How is it stopped, what must be repaired, and what was lost? | its `Service` |

A `Program` is chosen by the name of the scheduler's program, and only reads. Its methods may read
files and run tools, so the daemon calls them in a thread. In any doubt the answer is "unknown".
A `Service` also acts, and is used only if HAD_SCHEDULER names its module.
"""

import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Protocol

from hadelect.config.model import ActionSpec, Address, CheckSpec, Config, ControlleeSpec, PoolView
from hadelect.core.vocabulary import Rules
from hadelect.schedulers.recipe import Recipe
from hadelect.schedulers.service import Service


@dataclass(frozen=True, slots=True)
class StatePlace:
    path: Path
    source: str  # This tells people which setting names the path.
    # These directories belong to one machine, and must not lie in the state. Each has its name.
    neighbours: Mapping[Path, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Findings:
    """What `hadelect check pool` has found on the other machines of the cluster."""

    critical: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    asked: tuple[str, ...] = ()  # These sentences say what was asked.


class Program:
    """A program as hadelect.conf starts it. This class answers for programs that we do not know."""

    wrapper = ""  # This script of ours runs the program that its arguments name.
    no_configuration = ""  # In the place of a file's name, this word means that none is read.

    def __init__(self, spec: ControlleeSpec) -> None:
        self.spec = spec
        self.started = Path(spec.argv[0]).name if spec.argv else ""
        is_wrapped = self.started == self.wrapper and len(spec.argv) > 1
        self.argv = spec.argv[1:] if is_wrapped else spec.argv

    @staticmethod
    def is_called(name: str) -> bool:
        """Return whether this class knows the program of that name."""
        return False

    @staticmethod
    def foreground_option(name: str) -> str:
        """Return the option without which the program of that name goes to the background."""
        return ""

    @property
    def environ(self) -> dict[str, str]:
        return {**os.environ, **dict(self.spec.environment)}

    def advice(self) -> Iterable[str]:
        """Return what is allowed, but could be better."""
        return ()

    def conflicts(self, config: Config) -> Iterable[str]:
        """Return what in its own configuration breaks this pool. Each text has its remedy."""
        return ()

    @staticmethod
    def advice_on_manager(start: str) -> str:
        """Return what harm the manager does that this <X>_START tells, or "" if none is known."""
        return ""

    # --- What does it get if the administrator has set nothing else? ---

    @staticmethod
    def default_environment(spec: ControlleeSpec) -> dict[str, str]:
        """Every module is asked, because a script or another manager may start its program."""
        return {}

    def built_in_probe(self) -> tuple[ActionSpec, CheckSpec] | None:
        return None

    # --- Where is its state? ---

    @property
    def asks_a_tool(self) -> bool:
        """Whether `state_place` starts a process, and so should be called rarely."""
        return False

    def state_place(self) -> StatePlace | None:
        """Return where its configuration puts the state, or None if that is unknown."""
        return None

    def ports(self) -> list[int]:
        """Return the ports that its arguments name. No other pool of the machine may have them."""
        return []

    def discarding_option(self) -> str:
        """Return the option that makes it start without its state, or "" if it has none."""
        return ""

    # --- Which processes are this pool's scheduler? See instance.py. ---

    is_known_by_state = False  # Several of its kind share a configuration, but never a state.

    @property
    def remedy_if_foreign(self) -> str:
        """Return what ends such a program for good, if hadelect has not started it."""
        return "stop it, and disable its own service"

    def own_users(self) -> list[str]:
        """Return the names or numbers of the users that it becomes by itself."""
        return []

    def named_configuration(self, argv: Sequence[str], environ: Mapping[str, str]) -> str:
        """Return the file or directory that an option or a variable names, or "" if none does."""
        return ""

    def usual_configurations(self) -> list[Path]:
        return []

    def configurations(self) -> list[Path]:
        """Return our configuration. If we name none, return all places where it usually is."""
        named = self.named_configuration(self.argv, self.environ)
        return [Path(named)] if named else self.usual_configurations()

    def states_in(self, configuration: Path) -> list[Path]:
        """Return where that configuration puts the state, as far as no tool must be asked."""
        return []

    # --- Must a neighbour fill up first, as the collector of a negotiator does? ---

    @property
    def needs_warm_up(self) -> bool:
        return False

    def warm_up_lacks(self, me: Address, members: Sequence[Address]) -> str:
        """Return why it would be of no use on this standby yet, or "" if it would be."""
        return ""

    def warmer_members(self, me: Address, members: Sequence[Address]) -> tuple[list[Address], str]:
        """Return the members where it would work, if it does not on this leader, and the reason."""
        return [], ""

    @staticmethod
    async def check_machines(pool: PoolView, seconds: float) -> Findings:
        """Check the machines of the cluster. Find nothing if the pool runs another program."""
        return Findings()

    @staticmethod
    async def rival_at(ip: str, port: int, seconds: float) -> str:
        """Return a warning if the scheduler's own failover answers at this member's port, or ""."""
        return ""


class Advertiser(Protocol):
    """Shows this member in the scheduler's own tools."""

    def send(self, config: Config, rules: Rules, *, leads: bool) -> None:
        """This may block. Raises OSError or ValueError, with the warning for the log."""

    def interrupt(self) -> None:
        """End a `send` that is under way, and send nothing more. This never blocks."""

    def withdraw(self, config: Config) -> None:
        """This may block. Raises as `send` does."""


@dataclass(frozen=True, slots=True)
class Module:
    """One line of the table in table.py."""

    name: str  # This is what the administrator writes after `--scheduler`.
    started: str  # This is the name of the program that its recipe starts.
    program: type[Program]
    recipe: Callable[[ControlleeSpec | None], Recipe]
    service: Callable[[Callable[[], Config]], Service] | None = None  # HAD_SCHEDULER needs this.
    advertiser: Callable[[], Advertiser] | None = None
    # The scheduler only appends to the files of these names, and keeps them open.
    # It may replace them by a rename.
    append_only: tuple[str, ...] = ()


def is_path(text: str) -> bool:
    return text.startswith("/") and text.isprintable()
