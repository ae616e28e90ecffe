"""The checks of `hadelect check config`, such as whether the certificate and the log can be used.

Each check says what its failure prevents, for example the start of HAD or a planned move. `hadelect
had` runs only the checks that prevent its start. Mistakes in the text of the files are found
earlier, when the files are loaded (config/checks.py).

1. A check changes nothing, and takes no lock and no port, because it may run beside a running
   member. Only `init` and `activate` try the ports, and only those of daemons that do not run.
2. An upgrade must not keep a member from starting. So a new check prevents only the action that
   would do harm, such as a planned move. The running daemon then repeats that check, and refuses
   the action while the check fails.
"""

import errno
import os
import socket
import time
from collections.abc import Callable, Iterable, Iterator
from enum import Enum
from functools import cached_property
from pathlib import Path

from hadelect.config import checks, service_address, state_faults
from hadelect.config.bind_mounts import bind_mounts
from hadelect.config.hook_warnings import missing_guard
from hadelect.config.model import CollectorAddress, Config, LogSpec, ReplicationSpec
from hadelect.config.own_entry import same_member
from hadelect.config.schema import MOVING_THE_LOCK
from hadelect.config.shared_place import place_warnings
from hadelect.config.state_links import link_warning
from hadelect.config.values import is_literal
from hadelect.config.volatile import volatile_warnings
from hadelect.core.frozen import frozen_struct
from hadelect.net import collector_answers, tls
from hadelect.net.address_place import trouble_with
from hadelect.net.collector_answers import Answers
from hadelect.reports.history.history_file import FILE as HISTORY_FILE
from hadelect.schedulers.machine import find_tool
from hadelect.schedulers.state_faults import crowded_state, scheduler_faults
from hadelect.schedulers.table import background_warnings, program_of, service_of, wrong_module
from hadelect.startup.fence_check import why_no_fence
from hadelect.startup.own_disk import trial_state_warnings, unshared_state
from hadelect.startup.port_check import default_http_port_in_use, ports_in_use
from hadelect.startup.start_needs import unmet_start_needs
from hadelect.startup.watch_check import too_few_watches
from hadelect.state_dir import lock_place
from hadelect.state_dir.ledger import Ledger
from hadelect.state_dir.membership import Membership, in_force, proposed
from hadelect.state_dir.record_file import RecordFile, StateDirError, preview
from hadelect.system.manual import manual
from hadelect.system.paths import is_dir, is_file
from hadelect.system.text import printable


class Refusal(Enum):
    """What a failed check prevents. The most serious value comes first."""

    HAD_START = "HAD would not start"
    REPLICATION_START = "HAD would start, but the replication daemon would not"
    SECOND_VOTE = "the daemons would start, but would not count one machine as two members"
    SERVICE_ADDRESS = "the daemons would start, but no other head node would take that address"
    REPLICATION = "the daemons would start, but replication would fail"
    PLANNED_MOVE = "the daemons would start, but this member would take no part in a planned move"


class CheckError(Exception):
    """A check of the configuration has found a problem. The message is one line with the remedy."""


class Subject:
    """The argument of every check: the configuration, and what earlier checks have read from disk.

    Later checks and the starting daemon need not read the key pairs and the list of members again.
    """

    def __init__(
        self, config: Config, store: RecordFile | None = None, *, is_here: bool = True
    ) -> None:
        """Prepare `config` for the checks.

        `store` is the open file with this member's record. If it is None, the checks read that file
        without locking it. Set `is_here` to False if `config` is for a member on another machine.
        Some checks of this machine, such as that of the record, are then skipped.
        """
        self.config = config
        self.is_here = is_here
        self._store = store
        self.file: Path | None = None  # The configuration's file, if the user has named one.
        # The certificate and key of each host name, if these have passed their check.
        self.key_pairs: dict[str, tls.KeyPair] = {}
        # None while the list of members in force is unknown.
        self.membership: Membership | None = None

    @cached_property
    def addresses(self) -> dict[str, frozenset[str]]:
        """Return the IP addresses of each configured host name that resolves in time."""
        daemons = self.config.replication.daemons if self.config.replication else ()
        hosts = {entry.host for entry in (*self.config.voters, *daemons)}
        names = (host for host in hosts if not is_literal(host))
        return service_address.resolve_members(names, self.config.service_address)

    @cached_property
    def collectors(self) -> dict[CollectorAddress, Answers]:
        """Return who answers for each collector's address. Only a head node asks."""
        config = self.config
        if not config.collector_addresses or config.witness or not self.is_here:
            return {}
        hosts = {entry.name: entry.host for entry in config.voters}
        machines = {
            name: service_address.ips_of(
                [host] if is_literal(host) else self.addresses.get(host, ())
            )
            for name, host in hosts.items()
        }
        return collector_answers.ask(config.collector_addresses, machines, config.me.name)

    def read_membership(self) -> None:
        """Read the pool's head nodes and witnesses from this member's disk into `self.membership`.

        Raises StateDirError if the file is damaged, or if this member must not start with the
        stored list, for example because the list seems to come from an old backup.
        """
        config = self.config
        store = self._store or preview(config.state_dir, proposed(config))
        self.membership = in_force(config, store)


# Returns the problems that it has found. It may also raise CheckError, StateDirError or TlsError.
type Find = Callable[[Subject], Iterable[str]]


@frozen_struct
class ConfigCheck:
    find: Find
    refusal: Refusal | None = None  # None if the findings are only warnings.


@frozen_struct
class CheckFinding:
    error: Exception  # From its `__cause__`, `is_passing` tells whether the problem is temporary.
    refusal: Refusal | None  # None for a warning.


def findings(subject: Subject, among: Iterable[ConfigCheck]) -> list[CheckFinding]:
    """Run the checks in `among`, and return the problems that they find. Raises OSError.

    If two checks find the same problem, only the first one reports it. The checks read files and
    resolve names, so do not call this on the event loop.
    """
    found: dict[str, CheckFinding] = {}
    for check in among:
        try:
            errors: list[Exception] = [CheckError(text) for text in check.find(subject)]
        except (CheckError, StateDirError, tls.TlsError) as error:
            errors = [error]
        for one in errors:
            found.setdefault(str(one), CheckFinding(one, check.refusal))
    return list(found.values())


# --- What a daemon needs to start ---


def record(subject: Subject) -> Iterable[str]:
    """Check that this member can start with the record and the list of members on its disk.

    A problem is raised as StateDirError, so the result is always empty. After a success,
    `subject.membership` has the list of members.
    """
    if subject.is_here:
        subject.read_membership()
    return ()


def certificate(subject: Subject) -> Iterable[str]:
    """Raise TlsError if HAD cannot use its TLS certificate and key. The result is always empty."""
    config, known = subject.config, subject.membership
    alone = not known.addresses if known else len(config.voters) == 1
    return _try_certificate(subject, config.me.host, alone=alone)


def log_file(subject: Subject) -> Iterable[str]:
    return _try_log(subject.config.log)


def history_file(subject: Subject) -> Iterable[str]:
    path = subject.config.state_dir / HISTORY_FILE
    if error := _append_error(path):
        raise CheckError(unusable_history(path, error)) from error
    return ()


def http_address(subject: Subject) -> Iterable[str]:
    config = subject.config
    if config.http_is_asked and config.http_address in {
        ("", config.me.port),
        (config.me.host, config.me.port),
    }:
        return [f"HAD_HTTP_ADDRESS: {config.me.port} is this member's own port; name another one"]
    return _foreign_address(subject, "HAD_HTTP_ADDRESS", config.http_address)


def control_socket(subject: Subject) -> Iterator[str]:
    """Yield a problem if the socket HAD_CONTROL_SOCKET could not be created.

    The socket's directory must exist, because the daemon creates no directory except HAD_STATE_DIR.
    """
    path, made = subject.config.control_socket, subject.config.state_dir
    if subject.is_here and is_dir(path):
        yield f"HAD_CONTROL_SOCKET: {path} is a directory; name a socket in it"
    elif subject.is_here and not (is_dir(path.parent) or made.is_relative_to(path.parent)):
        yield f"HAD_CONTROL_SOCKET: {path.parent} does not exist; make it, or name another path"


def fence(subject: Subject) -> Iterable[str]:
    return filter(None, [why_no_fence(subject.config)]) if subject.is_here else ()


def replication_certificate(subject: Subject, spec: ReplicationSpec) -> Iterable[str]:
    if spec.me.host == subject.config.me.host:
        return ()
    return _try_certificate(subject, spec.me.host, alone=len(subject.config.members) == 1)


def replication_log(subject: Subject, spec: ReplicationSpec) -> Iterable[str]:
    return _try_log(spec.log)


def replication_key(subject: Subject, spec: ReplicationSpec) -> Iterator[str]:
    if spec.key_file is not None and not os.access(spec.key_file, os.R_OK):
        yield (
            f"REPLICATION_KEY_FILE: {spec.key_file} cannot be read by uid {os.geteuid()}; make it"
            " readable for this user alone"
        )


def replication_http_address(subject: Subject, spec: ReplicationSpec) -> Iterable[str]:
    return _foreign_address(subject, "REPLICATION_HTTP_ADDRESS", spec.http_address)


def _try_certificate(subject: Subject, host: str, *, alone: bool) -> Iterable[str]:
    if subject.config.tls is not None:
        subject.key_pairs[host] = tls.read_and_try(subject.config.tls, host, alone=alone)
    return ()


def _try_log(log: LogSpec) -> Iterable[str]:
    if log.path is not None and (error := _append_error(log.path)):
        raise CheckError(unusable_log(log, error)) from error
    return ()


def unusable_log(log: LogSpec, error: OSError) -> str:
    return f"{log.variable}: {log.path}: {error.strerror}; name a file that this user may write"


def unusable_history(path: Path, error: OSError) -> str:
    return f"HAD_STATE_DIR: {path}: {error.strerror}; make it a file that this user may write"


def _append_error(path: Path) -> OSError | None:
    """Return the error from opening an existing file for appending, or None if there is no error.

    A pipe or a device is not opened, because its reader would notice that.
    """
    try:
        if is_file(path) or is_dir(path):
            os.close(os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CLOEXEC))
    except OSError as error:
        return error
    return None


def _foreign_address(subject: Subject, name: str, at: tuple[str, int] | None) -> Iterator[str]:
    """Yield a problem if `at`, the value of the variable `name`, is another machine's address."""
    if at is None or not is_literal(at[0]) or not subject.is_here:
        return
    host, port = at
    try:
        with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as trial:
            trial.bind((host, 0))
    except OSError as error:
        if error.errno == errno.EADDRNOTAVAIL:
            yield f"{name}: {host}:{port} is not on this machine; name another address, or off"


# --- Names and addresses ---


def one_member_twice(subject: Subject) -> Iterator[str]:
    """Yield a problem if two entries in the lists of members lead to the same machine and port.

    A running daemon notices this in the handshake, and refuses that connection.
    """
    found = {name.lower(): ips for name, ips in subject.addresses.items()}
    if pair := same_member(subject.config.voters, found):
        yield f"HAD_LIST: {'; '.join(checks.double(*pair))}"


def unknown_names(subject: Subject) -> Iterator[str]:
    """Yield a warning for each other member whose host name does not resolve on this machine.

    A starting member treats such a peer as down. But the cause is more often a typing error, and
    the wrong name would then stay in the list of members in force.
    """
    config = subject.config
    names = {entry.host for entry in config.voters if not is_literal(entry.host)}
    members = {entry.host for entry in config.members}
    for name in sorted(names - subject.addresses.keys() - {config.me.host}):
        yield (
            f"{'HAD_LIST' if name in members else 'HAD_WITNESS_LIST'}: {name} does not resolve"
            " here; correct it, or add it to DNS or /etc/hosts"
        )


def address_of_a_member(subject: Subject) -> Iterator[str]:
    config = subject.config
    if (address := config.service_address) is None:
        return
    daemons = config.replication.daemons if config.replication else ()
    literals = {entry.host: (entry.host,) for entry in daemons if is_literal(entry.host)}
    hosts = {**subject.addresses, **literals}
    machines = {host: service_address.ips_of(hosts[host]) for host in sorted(hosts)}
    if owner := service_address.owned_by(address, machines):
        ip = address.interface.ip
        whose = "in REPLICATION_LIST" if owner in literals else f"the address of {owner}"
        yield f"HAD_SERVICE_ADDRESS: {ip} is {whose}; choose a free one"


def address_trouble(subject: Subject) -> Iterator[str]:
    """Yield a warning if this head node cannot take the service address at present.

    This is only a warning, because the network may come up late at a boot.
    """
    address = None if subject.config.witness else subject.config.service_address
    if address is not None and (trouble := trouble_with(address)):
        yield trouble


def wrong_collector_addresses(subject: Subject) -> Iterable[str]:
    return filter(None, (answers.mistake for answers in subject.collectors.values()))


def collector_address_trouble(subject: Subject) -> Iterator[str]:
    yield from filter(None, (answers.obstacle for answers in subject.collectors.values()))
    if subject.collectors and not find_tool("nft"):
        yield collector_answers.NO_NFT


def missing_collector_address(subject: Subject) -> Iterable[str]:
    found = subject.collectors
    return collector_answers.advice_if_missing(found, subject.config.me.name) if found else ()


def volatile_state_dir(subject: Subject) -> Iterable[str]:
    return volatile_warnings(subject.config, subject.file) if subject.is_here else ()


def moved_lock(subject: Subject) -> Iterator[str]:
    config = subject.config
    is_asked = subject.is_here and config.arbitration == "lock"
    former = lock_place.read(config.state_dir) if is_asked else None
    if former not in (None, config.lock_file):
        yield (
            f"HAD_LOCK_FILE was {former}, and a restart alone does not move the lock; set it back,"
            f" or follow {manual(*MOVING_THE_LOCK)}"
        )


def certificate_warnings(subject: Subject) -> Iterator[str]:
    for pair in subject.key_pairs.values():
        yield from pair.warnings
        if ends := pair.expiry.fault(time.time()).text:
            yield ends


def obstacles_to_serving(subject: Subject) -> Iterable[str]:
    """Return warnings about whatever would keep the scheduler from serving users on this machine.

    A running HAD finds the same problems, and reports its member as not ready.
    """
    config = subject.config
    is_usable = subject.is_here and not any(wrong_module(config))
    service = service_of(lambda: config) if is_usable else None
    if service is None:
        return []
    service.is_misread = Ledger(config.state_dir, warn=lambda _: None).newest.is_misread
    return [one.text for one in service.obstacles(leads=False, in_doubt=False)]


def problems_of_start(subject: Subject) -> Iterable[str]:
    """Return warnings about programs that exist, but would fail at the scheduler's start."""
    is_asked = subject.is_here and not subject.config.witness
    return map(printable, unmet_start_needs(subject.config)) if is_asked else ()


def conflicts_of_scheduler(subject: Subject) -> Iterable[str]:
    """Return warnings about settings in the scheduler's own configuration that break this pool.

    These are only warnings, because the pool may have run with them so far. No daemon checks them.
    """
    config = subject.config
    return program_of(config.controllee).conflicts(config) if subject.is_here else ()


# --- STATE_FILE ---


def state_paths(subject: Subject, spec: ReplicationSpec) -> Iterable[str]:
    """Return the problems of the paths in STATE_FILE, such as wildcards or mounts inside them."""
    return state_faults.path_faults(spec.roots)


def state_of_scheduler(subject: Subject, spec: ReplicationSpec) -> Iterator[str]:
    """Yield the reasons why the scheduler might start on other files than the replicated state."""
    yield from (mount.fault for mount in bind_mounts(spec.roots))
    yield from scheduler_faults(subject.config.controllee, spec.roots)


def state_of_one_machine(subject: Subject) -> Iterable[str]:
    return filter(None, [unshared_state(subject.config)]) if subject.is_here else ()


def state_of_others(subject: Subject, spec: ReplicationSpec) -> Iterable[str]:
    """Return a warning for each path in STATE_FILE that also has files of other programs."""
    return crowded_state(subject.config.controllee, spec.roots)


def links_out_of_state(subject: Subject, spec: ReplicationSpec) -> Iterable[str]:
    return filter(None, [link_warning(spec.roots)])


# --- The list ---


def _if_replicated(find: Callable[[Subject, ReplicationSpec], Iterable[str]]) -> Find:
    return lambda subject: find(subject, spec) if (spec := subject.config.replication) else ()


def _of_config(find: Callable[[Config], Iterable[str]]) -> Find:
    return lambda subject: find(subject.config)


def _if_here(find: Callable[[Config], Iterable[str]]) -> Find:
    return lambda subject: find(subject.config) if subject.is_here else ()


CHECKS = (
    ConfigCheck(record, Refusal.HAD_START),
    ConfigCheck(certificate, Refusal.HAD_START),  # It needs the membership that `record` has read.
    ConfigCheck(_of_config(wrong_module), Refusal.HAD_START),
    ConfigCheck(log_file, Refusal.HAD_START),
    ConfigCheck(history_file, Refusal.HAD_START),
    ConfigCheck(http_address, Refusal.HAD_START),
    ConfigCheck(control_socket, Refusal.HAD_START),
    ConfigCheck(fence, Refusal.HAD_START),
    # A standby repeats this check in had/readiness.py, because a disk may be unmounted.
    ConfigCheck(state_of_one_machine, Refusal.HAD_START),
    ConfigCheck(_if_replicated(replication_certificate), Refusal.REPLICATION_START),
    ConfigCheck(_if_replicated(replication_log), Refusal.REPLICATION_START),
    ConfigCheck(_if_replicated(replication_key), Refusal.REPLICATION_START),
    ConfigCheck(_if_replicated(replication_http_address), Refusal.REPLICATION_START),
    ConfigCheck(one_member_twice, Refusal.SECOND_VOTE),
    # A running HAD repeats this check in had/service_address.py.
    ConfigCheck(address_of_a_member, Refusal.SERVICE_ADDRESS),
    # A running HAD repeats this check in had/collector_cover.py.
    ConfigCheck(wrong_collector_addresses, Refusal.SERVICE_ADDRESS),
    # A running replication daemon repeats this check in SetupWatch.
    ConfigCheck(_if_replicated(state_paths), Refusal.REPLICATION),
    ConfigCheck(_if_replicated(state_of_scheduler), Refusal.PLANNED_MOVE),
    ConfigCheck(_if_here(trial_state_warnings)),
    ConfigCheck(certificate_warnings),
    ConfigCheck(unknown_names),
    ConfigCheck(_of_config(background_warnings)),
    ConfigCheck(_of_config(place_warnings)),
    ConfigCheck(moved_lock),
    ConfigCheck(volatile_state_dir),
    ConfigCheck(address_trouble),
    ConfigCheck(collector_address_trouble),
    ConfigCheck(missing_collector_address),
    ConfigCheck(problems_of_start),
    ConfigCheck(obstacles_to_serving),
    ConfigCheck(conflicts_of_scheduler),
    ConfigCheck(_of_config(missing_guard)),
    ConfigCheck(_if_replicated(state_of_others)),
    ConfigCheck(_if_replicated(links_out_of_state)),
)
# At a real start, the supervisor tries the fences.
HAD_START_CHECKS = tuple(
    check for check in CHECKS if check.refusal is Refusal.HAD_START and check.find is not fence
)
# `init` and `activate` leave out the checks for problems that the set-up has yet to remove. For
# example, the scheduler's own unit may still be enabled at that time. They try no fence, because
# they may have fewer rights than the service will have, as in the build of an image.
_NOT_AT_INIT = (obstacles_to_serving, conflicts_of_scheduler, missing_collector_address, fence)
INIT_CHECKS = tuple(check for check in CHECKS if check.find not in _NOT_AT_INIT)
# The daemons find these problems by themselves, but only after the scheduler has been stopped. A
# port may be free again before `activate`, so only that command takes it for an error.
PORT_CHECK = ConfigCheck(_if_here(ports_in_use))
WATCH_CHECK = ConfigCheck(_if_here(too_few_watches))
MACHINE_CHECKS = (WATCH_CHECK, ConfigCheck(_if_here(default_http_port_in_use)))
