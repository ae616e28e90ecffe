"""Defines what the rest of hadelect asks about a scheduler.

Each scheduler answers with a `Module`, which table.py lists. A `Module` names up to four classes:

- A `Program` (this file) says what the scheduler's own configuration means for the pool. A
  `Program` only reads. In any doubt, it answers "unknown".
- A `Recipe` (recipe.py) tells `hadelect init`, `activate` and `deactivate` how to set the scheduler
  up.
- A `Service` (service.py) checks that users are served, stops the scheduler, and repairs the state.
  HAD uses a `Service` only if HAD_SCHEDULER names its module.
- An `Advertiser` (this file) shows the head nodes in the scheduler's own tools.

HAD sends its heartbeats from one thread, the event loop. A method that runs on the event loop must
return at once: it must not read a file, resolve a name or start a process. A method that runs in a
separate thread, or in a command such as `hadelect check config`, may block. hadelect never
interrupts such a method, so the method must give each tool a time limit, as `run_tool` in
machine.py does.
"""

import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Protocol

from hadelect.config.model import ActionSpec, Address, CheckSpec, Config, ControlleeSpec, PoolView
from hadelect.core.vocabulary import Rules
from hadelect.schedulers.habits import NO_HABITS, Habits
from hadelect.schedulers.recipe import Recipe
from hadelect.schedulers.service import Service


@dataclass(frozen=True, slots=True)
class StatePlace:
    """The path at which the scheduler's own configuration puts the state."""

    path: Path
    source: str  # The setting that names the path, such as StateSaveLocation, for messages.
    # Paths that belong to one machine, each with a description for messages. They must not lie in
    # the state, because replication would replace them.
    neighbours: Mapping[Path, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class ClusterFindings:
    """The sentences that `hadelect check pool` prints about the cluster's machines."""

    critical: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    asked: tuple[str, ...] = ()  # What was checked. These sentences do not change the result.


class Program:
    """Answers questions about the scheduler's program, such as where its state is.

    hadelect chooses the subclass by the program's file name, also without HAD_SCHEDULER. The base
    class answers for an unknown program, so every method is optional. hadelect makes a new Program
    for almost every question, so a Program cannot remember anything. A method must not raise an
    error unless its docstring allows that.
    """

    # If `named_configuration` returns this word, the process reads no configuration file.
    no_configuration = ""

    def __init__(self, spec: ControlleeSpec) -> None:
        """Must not block, because it may run on the event loop."""
        self.spec = spec
        self.argv = spec.argv
        self.started = Path(spec.argv[0]).name if spec.argv else ""

    @staticmethod
    def is_called(name: str) -> bool:
        """Return whether this class is responsible for a program with this file name.

        Daemons and commands call this on every member, also on the event loop, so it must not
        block. The first module in table.py that returns True is used.
        """
        return False

    @staticmethod
    def foreground_option(name: str) -> str:
        """Return the option that keeps the program with this file name in the foreground, or "".

        `hadelect check config` asks every module, so return "" at once for another module's
        program. The command warns if <X>_ARGS lacks the option.
        """
        return ""

    @property
    def environ(self) -> dict[str, str]:
        return {**os.environ, **dict(self.spec.environment)}

    def advice(self) -> Iterable[str]:
        """Return advice about the scheduler's settings that work, but could be better.

        `hadelect check config` prints each sentence as advice, which does not change its exit code.
        This method may read files.
        """
        return ()

    def conflicts(self, config: Config) -> Iterable[str]:
        """Return a sentence for each of the scheduler's own settings that breaks this pool.

        Each sentence must include the remedy. `hadelect check config` calls this on the member that
        it checks, and prints each sentence as a warning. No daemon calls this method, and it may
        read files.
        """
        return ()

    @staticmethod
    def advice_on_manager(start: str) -> str:
        """Return a warning if the <X>_START command `start` is known to do harm, or "".

        With <X>_START, another manager, such as systemd, starts the scheduler. `hadelect check
        config` then asks every module, and prints the first answer as advice. This method must only
        look at the text.
        """
        return ""

    # --- What the scheduler gets if the administrator has set nothing else ---

    @staticmethod
    def default_environment(spec: ControlleeSpec) -> dict[str, str]:
        """Return the environment variables that the scheduler gets unless they are set otherwise.

        Return {} if this class is not responsible for the command `spec`. HAD asks every `Program`
        class, because a script may hide the program's name, and uses the first answer that is not
        empty.

        HAD calls this on every member when it starts, and at a reload that changes the scheduler's
        command. This may run on the event loop, and must not block.
        """
        return {}

    def built_in_probe(self) -> tuple[ActionSpec, CheckSpec] | None:
        """Return a probe command and its schedule, or None if the program has no such probe.

        HAD calls this on every member when it starts and at each reload, also on the event loop, so
        it must not block. The leader runs the command in place of <X>_CHECK, but only if neither
        <X>_CHECK nor HAD_SCHEDULER is set.
        """
        return None

    # --- Where the scheduler's state is ---

    @property
    def asks_a_tool(self) -> bool:
        """Return whether `state_place` starts a process.

        The replication daemon reads this once, on its event loop, so it must not block. If the
        answer is True, that daemon calls `state_place` every 60 s instead of every 9 s.
        """
        return False

    def state_place(self) -> StatePlace | None:
        """Return where the scheduler's own configuration puts the state, or None if unknown.

        The replication daemon of each head node calls this regularly in a separate thread (see
        `asks_a_tool`). `hadelect check config` calls it if the pool replicates. The method may
        block. If STATE_FILE does not contain the path, `check config` reports an error, and this
        head node takes no part in a planned move.
        """
        return None

    def ports(self) -> list[int]:
        """Return the ports at which the scheduler listens according to its arguments.

        `hadelect init` calls this for each pool in which this machine is a head node, and refuses
        to give two pools the same port. This method should only look at `argv`.
        """
        return []

    def discarding_option(self) -> str:
        """Return the option in `argv` that makes the scheduler discard its state, or "".

        The replication daemon and `hadelect check config` call this together with `state_place`, in
        the same thread, so it may block. If there is such an option, `check config` reports an
        error, and this head node takes no part in a planned move.
        """
        return ""

    # --- Which processes are this pool's scheduler (see instance.py) ---
    #
    # Every 5 s, the HAD of every member searches in a separate thread for a scheduler that hadelect
    # did not start. HAD reports such a process, and a head node that has one is unfit. `init`,
    # `activate` and `deactivate` search in their main thread. The search calls the methods from
    # `own_users` to `states_in` when it finds a process of the scheduler's program. These methods
    # may read files, but should start no tool.

    # Set `is_known_by_state` if several such programs may share a configuration, but never a state.
    # A process is then this pool's scheduler only if it has a file of the state open.
    is_known_by_state = False

    @property
    def remedy_if_foreign(self) -> str:
        """Return the advice on how to stop, for good, a scheduler that hadelect did not start.

        HAD adds the text to its report about such a process. This runs on the event loop, and must
        not block.
        """
        return "stop it, and disable its own service"

    def own_users(self) -> list[str]:
        """Return the names or uids of the users to which the scheduler switches by itself.

        The search for a second scheduler ignores a process unless it belongs to one of these users,
        to root, to HAD's own user or to <X>_USER.
        """
        return []

    def named_configuration(self, argv: Sequence[str], environ: Mapping[str, str]) -> str:
        """Return the configuration file or directory that a process of this program selects.

        Return "" if its arguments and variables select none. Such a process is taken for this
        pool's scheduler.
        """
        return ""

    def instance_name(self, argv: Sequence[str]) -> str:
        """Return the name by which several instances of this program share a configuration, or "".

        A process with another name is this pool's scheduler only if it has the state open.
        """
        return ""

    def usual_configurations(self) -> list[Path]:
        """Return where the scheduler looks for a configuration that no option or variable names."""
        return []

    def configurations(self) -> list[Path]:
        """Return the files or directories that may be the configuration of this pool's scheduler.

        A subclass need not override this method.
        """
        named = self.named_configuration(self.argv, self.environ)
        return [Path(named)] if named else self.usual_configurations()

    def states_in(self, configuration: Path) -> list[Path]:
        """Return the paths at which the scheduler stores its state if it reads `configuration`.

        Return [] if that cannot be told without starting a tool. The result serves to recognise a
        process that has another configuration file, but this pool's state.
        """
        return []

    # --- A daemon that must collect data first, as the collector beside a negotiator must ---

    @property
    def needs_warm_up(self) -> bool:
        """Return whether the scheduler is useless until a daemon beside it has collected data.

        HAD reads this again and again on each head node, on the event loop, so it must not block.
        If the answer is True and <X>_READY is not set, HAD calls `warm_up_lacks` on standbys and
        `warmer_members` on the leader.
        """
        return False

    def warm_up_lacks(self, config: Config, members: Sequence[Address]) -> str | None:
        """Return which data the daemon beside the scheduler still lacks on this standby, or "".

        An example is a collector that knows too few slots. Such a text, or an OSError, makes this
        standby not ready. None means that no other head node in `members` has answered.

        HAD calls this on each standby in a separate thread, every 30 s, or every 5 s while data is
        missing. Before a planned move, it calls this with only the leader in `members`, and refuses
        the move if data is missing. The method may block.
        """
        return ""

    def warmer_members(self, config: Config) -> tuple[list[Address], str]:
        """Return the head nodes that have data which this leader lacks, and the reason for a move.

        For example, HTCondor's negotiator matches no job while the collector beside it is empty,
        but another head node's collector may be full. Return ([], "") if the scheduler works here.

        HAD calls this on the leader in a separate thread, every 3 s. The method may block, and an
        OSError is taken for an empty list. If two calls in a row return head nodes, the leader
        tries to hand over to each of them in turn.
        """
        return [], ""

    # --- Other machines ---

    @staticmethod
    async def check_machines(pool: PoolView, seconds: float) -> ClusterFindings:
        """Return what is wrong in the scheduler's configuration on the cluster's machines.

        An example is an HTCondor machine whose COLLECTOR_HOST lacks a head node. The check must end
        within `seconds`. Return an empty `ClusterFindings()` if the pool runs another kind of
        scheduler. Every `Program` class is asked, and the first answer that is not empty is
        printed.

        `hadelect check pool` awaits this on the machine where the command is typed, so the method
        must not block that event loop.
        """
        return ClusterFindings()

    @staticmethod
    async def rival_at(ip: str, port: int, seconds: float) -> str:
        """Return a warning if the scheduler's own failover daemon answers at this port, or "".

        Another member's HAD should listen there, but condor_had, for example, may still have the
        port. The log and `hadelect status` show the warning.

        The HAD of any member asks every `Program` class if the program at that port breaks off the
        handshake. The method runs on the event loop, must not block it, and must return within
        `seconds`.
        """
        return ""


class Advertiser(Protocol):
    """Shows a head node in the scheduler's own tools, such as `condor_status`.

    The HAD of each head node makes one Advertiser for every module that has one, whichever
    scheduler the pool runs. So an Advertiser must do nothing if its scheduler's tools are missing.
    """

    def send(self, config: Config, rules: Rules, *, leads: bool) -> None:
        """Tell the scheduler's tools that this head node exists, and whether it leads.

        HAD calls this in a separate thread when it starts, when it gains or loses the leadership,
        and at least every HAD_UPDATE_INTERVAL. The method may block, which delays only the next
        call. It may raise OSError or ValueError, whose text HAD logs as a warning.
        """

    def interrupt(self) -> None:
        """Abort a `send` that is under way, and make every later `send` do nothing.

        HAD calls this on the event loop at a clean stop, just before `withdraw`. It must not block.
        """

    def withdraw(self, config: Config) -> None:
        """Remove this head node from the scheduler's tools.

        HAD calls this in a separate thread at a clean stop, and waits at most 2 s. The method may
        raise OSError or ValueError, whose text HAD logs as a warning.
        """


@dataclass(frozen=True, slots=True)
class Module:
    """The classes that support one kind of scheduler, such as Slurm."""

    # The value of `init --scheduler` and of HAD_SCHEDULER. It must be in lower case.
    name: str
    # The file name of the program that the recipe writes into hadelect.conf. With HAD_SCHEDULER,
    # HAD refuses to start on a head node whose hadelect.conf names another program.
    started: str
    program: type[Program]
    # The argument is the scheduler as hadelect.conf has it, or None until `init` writes that file.
    recipe: Callable[[ControlleeSpec | None], Recipe]
    # Without a `service`, HAD refuses a HAD_SCHEDULER that names this module.
    service: Callable[[Callable[[], Config]], Service] | None = None
    advertiser: Callable[[], Advertiser] | None = None
    habits: Habits = NO_HABITS  # Used only if HAD_SCHEDULER names this module.
    unit: str = ""  # The recipe's `unit`. HAD warns if that unit can be started.


def is_path(text: str) -> bool:
    return text.startswith("/") and text.isprintable()
