"""Defines what `hadelect init`, `activate` and `deactivate` ask of a scheduler's module.

A `Recipe` tells these commands what the scheduler's own configuration says, which lines belong into
hadelect.conf, what the administrator must change, and which shell commands to run.

1. No daemon uses a Recipe. Every method runs in the main thread of a command, on the machine where
   the administrator has typed that command. A method may block, and has no time limit.
2. A method only reads, because it is also called with `--dry-run`. It returns changes as shell
   commands or as steps for the administrator.
3. To refuse, a method raises SetupError. The command then prints the text, and exits with 1.
4. The lines for hadelect.conf match the examples in deploy/. tests/admin/setup/test_schedulers.py
   compares them.
"""

import contextlib
import os
import re
import shlex
import shutil
import sys
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from hadelect.config import own_entry
from hadelect.config.collector_addresses import collector_addresses_of
from hadelect.config.daemon_advice import SYSTEMD_RUNS
from hadelect.config.errors import InvalidValue
from hadelect.config.load import controllee_of
from hadelect.config.model import Address, CollectorAddress, ControlleeSpec, ServiceAddress
from hadelect.config.service_address import service_address_of
from hadelect.config.values import Settings
from hadelect.system.paths import exists, is_dir, is_file

SYSTEM_PATH = "/usr/sbin:/usr/local/sbin:/usr/bin:/usr/local/bin"
PACKAGED = Path("/usr/share/hadelect")
BOOT_UNITS = Path("/etc/systemd/system/multi-user.target.wants")

# Every user can read a command line. So a command line gets only those of the scheduler's variables
# that tell its tools where their files and their server are.
FINDS_FILES = re.compile(r"(LD_LIBRARY_)?PATH|\w+_(CONF|CONFIG|HOME|DEFAULT|SERVER)")


class SetupError(Exception):
    """A refusal or failure of a set-up command. Its text gives cause and remedy."""


@dataclass(frozen=True, slots=True)
class Instruction:
    """One numbered instruction that a command prints for the administrator."""

    text: str
    # Shell commands, or lines for a configuration file, which are printed below the text. hadelect
    # never runs them.
    commands: tuple[str, ...] = ()


class CheckCommand(str):
    """A shell command that changes nothing. Only its output is shown, and only if it fails."""

    __slots__ = ()


@dataclass(frozen=True, slots=True)
class Pool:
    """The settings of hadelect.conf that the set-up commands need."""

    members: tuple[Address, ...]  # Only the head nodes, in the order of HAD_LIST.
    witnesses: tuple[Address, ...]
    address: ServiceAddress | None
    state: tuple[Path, ...]  # The paths of STATE_FILE. There may be none.
    replicates: bool
    controllee: ControlleeSpec
    collectors: tuple[CollectorAddress, ...] = ()

    @property
    def voters(self) -> tuple[Address, ...]:
        return self.members + self.witnesses

    @property
    def own_collector(self) -> CollectorAddress | None:
        """Return the address of the collector on this machine, if it has one."""
        with contextlib.suppress(InvalidValue):
            me = self.collectors and own_entry.find(self.voters, None, own_entry.this_host())
            return next((one for one in self.collectors if one.head == me), None)
        return None

    @classmethod
    def of(cls, settings: Settings) -> Self:
        replicates = settings.boolean("HAD_USE_REPLICATION")
        state = settings.paths("STATE_FILE") if replicates or settings.is_set("STATE_FILE") else ()
        lists = (settings.members("HAD_LIST"), settings.members("HAD_WITNESS_LIST"))
        controllee = controllee_of(settings, leads=True)
        address, collectors = service_address_of(settings), collector_addresses_of(settings)
        return cls(*lists, address, state, replicates, controllee, collectors)


class Recipe:
    """Tells `hadelect init`, `activate` and `deactivate` how to set up one scheduler.

    The base class is the recipe for a program that no module knows. A subclass needs a constructor
    that takes only `spec`, and its own `lines`. The other methods are optional.
    """

    # `init` writes this name as HAD_POOL, unless the pool has a name from --pool-name.
    pool = "hadelect"
    # The name of the scheduler's directory in deploy/, or "". On each head node, `init` installs
    # the systemd drop-ins from deploy/EXAMPLE/hadelect-had.service.d/.
    example = ""
    needs_address = False  # If True, `init` insists on --address.
    has_collectors = False  # If True, `init` accepts --collector-addresses.
    # The scheduler's own systemd unit, which must be off while hadelect runs the scheduler. The
    # option --unit replaces this name.
    unit = ""
    # A unit that has run the scheduler so far, but must stay on for other daemons, as
    # condor.service does. It is ignored if `unit` is set.
    staying_unit = ""
    changes_user = False  # The scheduler starts as root, and changes to its own user by itself.
    # The variables and environment files of the scheduler's unit that the module reads itself. The
    # set-up does not report them as settings that the scheduler would lose.
    read_by_init: tuple[str, ...] = ()
    # Settings of the unit that the scheduler's source generates, which it can do without.
    needless_settings: tuple[str, ...] = ()
    # A command for logrotate, if the scheduler's pid file is wrong under hadelect.
    reopen_log = ""
    unit_options: tuple[str, ...] = ()  # The scheduler needs these options only under its own unit.
    # The scheduler's own programs for a failover. They may listen at hadelect's ports until the
    # cut-over has stopped them, so `activate` waits for these ports.
    failover_daemons: tuple[str, ...] = ()
    # Where the administrator names the state's directory. `init` puts this text into a refusal.
    state_option = "--state"

    def __init__(
        self, program: str, spec: ControlleeSpec | None = None, arguments: str = ""
    ) -> None:
        """Remember the scheduler's program. A subclass also reads the scheduler's configuration.

        `program` is a full path. `spec` is the scheduler as hadelect.conf has it, or None if that
        file does not exist yet. A subclass raises SetupError if the scheduler is not installed, or
        if its configuration cannot be read.

        On the first machine, `init` makes a Recipe without `spec`, to write hadelect.conf. After
        that, `init`, `activate` and `deactivate` make one with `spec` on each head node. On a
        witness, they use only `unit` and `preparations_everywhere`, and ignore a SetupError.
        """
        self.program = program
        # The environment for the scheduler's own commands. If `user` is "", the shell commands for
        # `activate` and `deactivate` run with it, too.
        self.environ = environ_of(spec)
        # Set by <X>_USER. The scheduler's own commands run as this user, because the user may own
        # these programs, and must not gain root's rights through them.
        self.user = spec.user if spec else ""
        own = ("PATH", *dict(spec.environment if spec else ()))
        self._own_variables = set(filter(FINDS_FILES.fullmatch, own))
        self._arguments = arguments
        # The default of --members: HOST or HOST:PORT for each head node, if the scheduler's
        # configuration names several.
        self.members: list[str] = []
        self.state: tuple[Path, ...] = ()  # The default of --state.
        # Paths that belong to one machine, each with a description for messages. `init` refuses to
        # replicate a state that contains one of them.
        self.neighbours: Mapping[Path, str] = {}
        # Why the scheduler's configuration suggests a state on shared storage, or "". With such a
        # reason, `init` asks for --state-is even if the state is on a local disk.
        self.shared_because = ""

    @property
    def may_be_new(self) -> bool:
        """Return whether it is usual that the scheduler has never run before the set-up."""
        return not self.example

    @property
    def may_have_our_ports(self) -> bool:
        return bool(self.failover_daemons)

    @property
    def former_unit(self) -> str:
        """Return the unit whose settings the scheduler loses under hadelect, or ""."""
        return self.unit or self.staying_unit

    def lines(self) -> str:
        """Return the lines of hadelect.conf that start the scheduler.

        `init` calls this once, on the first machine, and all members get the same text. The lines
        must set HAD_CONTROLLEE and the program's path. They should set HAD_SCHEDULER if the module
        has a `Service`. `init` itself adds the members, TLS, the service address and STATE_FILE.
        """
        return f"""\
# It must stay in the foreground. A probe: SCHEDULER_CHECK = COMMAND.
HAD_CONTROLLEE = SCHEDULER
SCHEDULER      = {self.program}
SCHEDULER_ARGS = {self._arguments}
"""

    # --- What the administrator does ---

    def state_move(self, pool: Pool) -> list[str]:
        """Return instructions for moving the state into a directory of its own, as lines of text.

        `init` calls this on a head node whose state contains files of other programs, and adds the
        lines to its refusal.
        """
        return []

    def preparations(self, pool: Pool) -> list[Instruction]:
        """Return the steps that the administrator must do before `hadelect activate`.

        `init` calls this on each head node, and prints the steps. The old scheduler still runs
        while the administrator does them. The steps should include those of `required_changes`,
        without which `activate` refuses.
        """
        return self.required_changes(pool)

    def preparations_everywhere(self, pool: Pool) -> list[Instruction]:
        """Return those `preparations` that every machine needs. `init` prints them on a witness."""
        return []

    def required_changes(self, pool: Pool) -> list[Instruction]:
        """Return what must change in the scheduler's files here before hadelect can run it.

        `activate` calls this on each head node that is not active yet. If there is any step,
        `activate` prints the steps, and refuses.
        """
        return []

    def clients(self, pool: Pool) -> list[Instruction]:
        """Return what must change on the cluster's other machines after the cut-over.

        `init` prints these steps on each head node. `activate` prints them again on the head node
        where the cut-over has succeeded. Nothing checks that they were done.
        """
        return []

    def sessions(self, pool: Pool) -> list[str]:
        """Describe each user's session that cannot follow the scheduler to a new address.

        Only a scheduler that runs on this machine is asked, with or without hadelect. Raises
        SetupError if it does not answer.
        """
        return []

    def required_changes_without_pool(self, pool: Pool) -> list[Instruction]:
        """Return what must change in the scheduler's files before it runs here without hadelect.

        `deactivate` calls this on the head node that gets the scheduler back. If there is any step,
        `deactivate` prints the steps, and refuses. `activate` prints them after a failed cut-over.
        """
        return []

    def clients_without_pool(self, pool: Pool) -> list[Instruction]:
        """Return what must change on the other machines when the scheduler runs without hadelect.

        `deactivate` prints these steps at its end, on the head node that has got the scheduler
        back.
        """
        return []

    # --- Shell commands for `activate` and `deactivate` ---
    #
    # Each command runs in `/bin/sh -ec` without a time limit, and must be safe to run twice. If a
    # command fails, the later ones do not run. The default commands act on `unit` with `systemctl`.
    # The set-up itself blocks `unit` before `takeover`, and frees it before `handback`.

    def stop(self, pool: Pool) -> list[str]:
        """Return the shell commands that stop the scheduler so that it saves its state.

        `activate` runs them on a machine where the scheduler runs without hadelect, and then waits
        up to 180 s for the scheduler to exit. If the list is empty, `activate` refuses there.
        """
        return self._systemctl("stop")

    def takeover(self, pool: Pool) -> list[str]:
        """Return the shell commands that prepare this machine for hadelect.

        If anything else than `unit` can start the scheduler, the commands must prevent that.
        `activate` runs them on each head node before it starts hadelect there, and after `stop` if
        the scheduler was running.
        """
        return []

    def handback(self, pool: Pool) -> list[str]:
        """Return the shell commands that make the scheduler's own service run the scheduler again.

        `deactivate` runs them on the head node that gets the scheduler back, and `activate` runs
        them after a failed cut-over. Both then wait up to 150 s for the scheduler's process. If the
        list is empty, the administrator must start the scheduler.
        """
        return self._systemctl("enable --now")

    def _as_user(self, command: str) -> str:
        """Return the shell command that runs one of the scheduler's own commands as <X>_USER."""
        if not self.user:
            return command
        own = (
            f"{name}={text}" for name, text in self.environ.items() if name in self._own_variables
        )
        return f"{shlex.join(('runuser', '-u', self.user, '--', 'env', *own))} {command}"

    def _systemctl(self, verb: str) -> list[str]:
        return [f"systemctl {verb} {shlex.quote(self.unit)}"] if self.unit else []


def environ_of(spec: ControlleeSpec | None) -> dict[str, str]:
    """Return the environment in which the scheduler and its tools find their configuration."""
    if spec is None or not spec.argv:
        return dict(os.environ)
    home = Path(spec.argv[0]).parent
    path = f"{home}:{home.parent / 'bin'}:{os.environ.get('PATH', '')}:{SYSTEM_PATH}"
    return {**os.environ, "PATH": path, **dict(spec.environment)}


def quoted_list(words: Iterable[str], separator: str) -> str:
    """Join these words into one value for hadelect.conf, with quotes if any word needs them."""
    words = list(words)
    if all(re.fullmatch(r"[\w/.:=+-]+", word) for word in words):
        return separator.join(words)
    quoted = " ".join("'" + word.replace("'", "''") + "'" for word in words)
    return '"' + quoted.replace('"', '""').replace("$", "$(DOLLAR)") + '"'


def installed(name: str, spec: ControlleeSpec | None = None) -> str:
    """Return the full path of the program `name`. Raises SetupError if it is not installed.

    Links stay in the path, because a site may upgrade by switching one, such as /opt/slurm/current.
    """
    found = shutil.which(name, path=f"{environ_of(spec).get('PATH', '')}:{SYSTEM_PATH}")
    if found is None:
        raise SetupError(f"{name} is not installed here; install it, or add its directory to PATH")
    return str(Path(found).absolute())


def host_in(entry: str) -> str:
    """Return the host in an entry such as `cm1:9618?sock=collector`."""
    return re.sub(r"(:\d+)?(\?.*)?$", "", entry)


def commands_to_add(address: CollectorAddress) -> tuple[str, ...]:
    """Return the shell commands that give this machine the address, also at each boot."""
    unit = shlex.quote(str(deploy() / "htcondor/collector-address@.service"))
    return (
        f"cp {unit} /etc/systemd/system/",
        f"systemctl enable --now collector-address@{address.ip}",
        "sync -f /etc",
    )


def is_added_at_boot(address: CollectorAddress) -> bool:
    """Return False if the unit of `commands_to_add` is not enabled on a machine with systemd."""
    link = BOOT_UNITS / f"collector-address@{address.ip}.service"
    return is_file(link) or not is_dir(SYSTEMD_RUNS)


def deploy() -> Path:
    """Return the directory that has hadelect's examples and scripts. Raises SetupError."""
    places = (Path(__file__).parents[2] / "deploy", Path(sys.prefix, "share/hadelect"), PACKAGED)
    for place in places:
        if exists(place / "slurm/slurmctld-answers"):
            return place
    raise SetupError(f"the examples are not in {PACKAGED}; install hadelect again")
