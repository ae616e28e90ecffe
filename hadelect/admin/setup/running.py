"""Finds the members that run already, and whether they can work with the files that `init` writes.

The running daemons are asked, because an earlier `init` may have replaced their files. A member
that does not answer is left out, and never keeps `init` from writing.
"""

import os
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from hadelect.admin.setup.certificates import Identity
from hadelect.admin.setup.files import existing_text
from hadelect.admin.setup.pool import settings_with_config_d
from hadelect.config import own_entry, values
from hadelect.config.checks import LONGEST_SOCKET_PATH
from hadelect.config.errors import InvalidValue
from hadelect.config.model import Address
from hadelect.config.service_address import resolve_members
from hadelect.config.shared_place import unmounted
from hadelect.config.values import Settings
from hadelect.net.knock import InForce, PortAnswer, ask_at, ask_with_tls, knock
from hadelect.net.tls import KeyPair
from hadelect.net.transport import Endpoint
from hadelect.schedulers.recipe import Pool
from hadelect.system.sockets import connect_error
from hadelect.system.text import printable

KNOCK_SECONDS = 1.5  # A machine that is off delays `init` by this time.
ANSWER_SECONDS = 5.0


@dataclass(frozen=True, slots=True)
class RunningHad:
    """A running HAD that `init` has found on one member."""

    name: str
    found: (
        PortAnswer  # Who answers at the member's port. NOBODY if only the control socket answers.
    )
    conflict: str  # Why this HAD cannot run beside a member with the new files, or "".
    replicates: bool | None = None  # None if this HAD has not told us, or is on a witness.


@dataclass(frozen=True, slots=True)
class Running:
    """The HADs that `init` has found on the members of a pool."""

    daemons: tuple[RunningHad, ...] = ()
    here: RunningHad | None = None  # The HAD on this machine, if one runs. It is in `daemons`, too.
    has_run_here: bool = False

    @property
    def conflicting(self) -> list[RunningHad]:
        return [daemon for daemon in self.daemons if daemon.conflict]


def find_running_daemons(conf: str, path: Path, me: Address, identity: Identity) -> Running:
    """Ask all members at once, with the certificate in `identity`. Raises SetupError.

    `conf` is the text of the hadelect.conf that `init` will write to `path`.
    """
    new = settings_with_config_d(conf, path)
    old = settings_with_config_d(existing_text(path), path)
    sockets = [str(one.path("HAD_CONTROL_SOCKET")) for one in (old, new) if one.is_set("HAD_LIST")]
    control = next(filter(_listens, sockets), "")
    pool = Pool.of(new)
    lock = _new_lock(old, new) if control and me in pool.members else None
    voters, finder = pool.voters, DaemonFinder(new, identity, lock)
    addresses = resolve_members({entry.host for entry in voters}, pool.address)
    places = [(entry, sorted(addresses.get(entry.host, ()))) for entry in voters]
    with ThreadPoolExecutor(len(places)) as threads:
        visited = threads.map(lambda place: finder.at_port(*place), places)
        daemons = {daemon.name: daemon for daemon in visited if daemon}
    if control and me.name not in daemons:
        daemons[me.name] = finder.at_socket(me, control)
    return Running(tuple(daemons.values()), daemons.get(me.name), old.has_run() or new.has_run())


def _new_lock(old: Settings, new: Settings) -> Path | None:
    """Return the new HAD_LOCK_FILE, if this machine's running HAD surely does not use it.

    That is so if the lock does not exist yet, or if `old`, the installed hadelect.conf, names
    another lock. Return None otherwise, and also if `new` has no lock or its disk is not mounted.
    """
    lock = new.path("HAD_LOCK_FILE")
    if lock is None or unmounted(lock):
        return None
    # No HAD says which lock it uses, so this must be inferred.
    exists = os.path.isdir(f"{lock}.d")  # noqa: PTH112 - it never raises
    return None if exists and old.path("HAD_LOCK_FILE") in {None, lock} else lock


def _listens(path: str) -> bool:
    return connect_error(path[:LONGEST_SOCKET_PATH]) is None


class DaemonFinder:
    """Asks running HADs for their settings, and compares them with the new hadelect.conf."""

    def __init__(self, settings: Settings, identity: Identity, new_lock: Path | None) -> None:
        """If `new_lock` is given, every HAD in mode lock conflicts with the new files."""
        # The values are copied out of `settings`, because several threads will share this object.
        has_tls = bool(settings.text("HAD_TLS_CA"))
        self._pair = KeyPair(identity.cert, identity.key, identity.ca) if has_tls else None
        self._witnesses = settings.members("HAD_WITNESS_LIST")
        self._pool, self._controllee = settings.text("HAD_POOL"), settings.controllee
        self._mode = settings.word("HAD_ARBITRATION")
        self._new_lock = new_lock

    def at_port(self, entry: Address, addresses: Sequence[str]) -> RunningHad | None:
        """Return the HAD that answers at the entry's port on one of these IP addresses, or None."""
        for endpoint in (Endpoint(ip, entry.port) for ip in addresses):
            found = knock(endpoint, self._pair.ca if self._pair else None, KNOCK_SECONDS)
            if found is PortAnswer.WITHOUT_TLS and not self._pair:
                return self._daemon_from_answer(
                    entry, found, ask_at(endpoint.target, ANSWER_SECONDS)
                )
            if found is PortAnswer.OUR_AUTHORITY and self._pair:
                says = ask_with_tls(endpoint, entry.host, self._pair, ANSWER_SECONDS)
                return self._daemon_from_answer(entry, found, says)
            if found is not PortAnswer.NOBODY:
                return RunningHad(entry.name, found, self._other_tls(found))
        return None

    def at_socket(self, me: Address, path: str) -> RunningHad:
        """Find this machine's HAD through its control socket at `path`.

        This is for a HAD that does not answer at `me`, its entry in the new hadelect.conf. Such a
        HAD hangs, or still listens at its old entry.
        """
        if says := ask_at(f"unix:{path}", ANSWER_SECONDS):
            with suppress(InvalidValue):
                entry = values.address(says.member)
                addresses = own_entry.resolve_within_limit([entry.host]).get(entry.host, ())
                if daemon := self.at_port(entry, sorted(addresses)):
                    return daemon
        return RunningHad(me.name, PortAnswer.NOBODY, "does not say with which settings it runs")

    def _other_tls(self, found: PortAnswer) -> str:
        if found is PortAnswer.WITHOUT_TLS:
            return "runs without TLS"
        if found is PortAnswer.EXPIRED:
            return "runs with a certificate that has expired"
        if found is PortAnswer.NOT_YET_VALID:
            return "runs with a certificate that is not valid yet"
        return "runs with a certificate of another authority" if self._pair else "runs with TLS"

    def _daemon_from_answer(
        self, entry: Address, found: PortAnswer, says: InForce | None
    ) -> RunningHad:
        if says is None:
            return RunningHad(entry.name, found, "does not answer a member that has the new files")
        is_witness = entry in self._witnesses
        conflict = next(self._differences(says), "")
        return RunningHad(
            entry.name, found, printable(conflict), None if is_witness else says.replicates
        )

    def _differences(self, says: InForce) -> Iterator[str]:
        """Yield a phrase for each setting in which a running HAD differs from the new files.

        Only the settings that must change on all members at the same time are compared.
        """
        for name, old, new in (
            ("HAD_POOL", says.pool, self._pool),
            ("HAD_ARBITRATION", says.arbitration, self._mode),
            ("HAD_CONTROLLEE", says.controllee, self._controllee),
        ):
            if old != new:
                yield f"runs with {name} = {old}, not {new}"
        if self._mode == "lock" and self._new_lock:
            yield f"does not use the lock {self._new_lock}"
