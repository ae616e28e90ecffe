"""Finds all machines that need a certificate, for `hadelect certs`.

No single source knows them all. hadelect.conf may be older than the list that the members have
agreed on, and a machine that `certs issue` has prepared may be in neither of the two.
"""

import asyncio
import contextlib
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

from hadelect.admin.client.calls import ask_each, ask_here
from hadelect.admin.client.failure import Failure
from hadelect.admin.setup.certificates import (
    Certificate,
    certificates_at,
    is_of_client,
    names_of,
    plain_name,
)
from hadelect.admin.setup.in_use import SECONDS, certificates_in_use
from hadelect.admin.setup.layout import Layout
from hadelect.admin.setup.pool import entry_of
from hadelect.config import values
from hadelect.config.errors import InvalidValue
from hadelect.config.model import Address, PoolView
from hadelect.core.texts.pool_name import HADELECT
from hadelect.pb.control_pb2 import StatusReply, StatusRequest
from hadelect.schedulers.recipe import SetupError


@dataclass(slots=True)
class Machine:
    """A host that needs a certificate: a member, a future member, or a client."""

    host: str
    is_in_file: bool = False  # The local hadelect.conf names this host.
    # This host's entries in hadelect.conf and in the list that the pool has agreed on.
    voters: list[Address] = field(default_factory=list)
    replication: list[Address] = field(default_factory=list)
    issued: Certificate | None = None  # The last certificate that was issued here for the host.

    @property
    def is_client(self) -> bool:
        return not self.voters and self.issued is not None and is_of_client(self.issued)

    @property
    def names(self) -> list[str]:
        """The host names for the next certificate, including that of the replication daemon."""
        earlier = names_of(self.issued) if self.issued and not self.is_in_file else []
        return [self.host, *(daemon.host for daemon in self.replication), *earlier]


class Census:
    """The machines of one pool, and the certificates that their daemons present."""

    def __init__(self, pool: PoolView, layout: Layout) -> None:
        """Find the machines, and connect to their daemons.

        This takes some seconds if a member is off. Raises SetupError if a stored certificate cannot
        be read.
        """
        self._pool = pool
        self._machines: dict[str, Machine] = {}
        self._shown: dict[Address, Certificate | None] = {}
        self._replies: list[StatusReply] = []
        self._read_file()
        self._read_records(layout)
        self._read_reply(asyncio.run(ask_here(pool, StatusRequest(), SECONDS)))
        while new := [one for one in self._daemons() if one not in self._shown]:
            self._shown |= certificates_in_use(new, pool.service_address)
            with contextlib.suppress(Failure):  # This user may not be allowed to read the key.
                for reply in asyncio.run(self._statuses(new)):
                    self._read_reply(reply)

    @property
    def machines(self) -> list[Machine]:
        return list(self._machines.values())

    @property
    def has_answers(self) -> bool:
        return bool(self._replies)

    def find(self, host: str) -> Machine | None:
        return self._machines.get(plain_name(host))

    def in_use(self, machine: Machine) -> dict[Address, Certificate | None]:
        """Map each daemon of `machine` to its certificate, or to None if it does not answer."""
        return {one: self._shown[one] for one in (*self._hads_of(machine), *machine.replication)}

    def _machine(self, host: str) -> Machine:
        return self._machines.setdefault(plain_name(host), Machine(host))

    def _read_file(self) -> None:
        for entry in self._pool.voters:
            machine = self._machine(entry.host)
            machine.is_in_file = True
            machine.voters.append(entry)
        for entry, daemon in zip(self._pool.members, self._pool.replication, strict=False):
            self._machine(entry.host).replication.append(daemon)

    def _read_records(self, layout: Layout) -> None:
        for path in layout.records():
            try:
                cert = certificates_at(path)[0]
            except SetupError as error:
                remedy = f"delete it, and run `{HADELECT} certs issue` for that machine"
                raise SetupError(f"{error}; {remedy}") from error
            self._machine(names_of(cert)[0]).issued = cert

    def _read_reply(self, reply: object) -> None:
        if not isinstance(reply, StatusReply):
            return
        self._replies.append(reply)
        agreed = reply.agreed.now
        for entry in _entries([*agreed.members, *agreed.witnesses, reply.answered_by]):
            _add(self._machine(entry.host).voters, entry)
        for entry in _entries([reply.answered_by]):
            for daemon in _entries([reply.replication]):
                _add(self._machine(entry.host).replication, daemon)

    def _hads_of(self, machine: Machine) -> list[Address]:
        """Return the addresses of the machine's HADs. A client has none.

        A future member has no entry yet, so we assume the port of the first head node.
        """
        if machine.voters or machine.is_client or not self._pool.members:
            return machine.voters
        return [entry_of(machine.host, self._pool.members[0].port)]

    def _daemons(self) -> Iterator[Address]:
        for machine in self.machines:
            yield from (*self._hads_of(machine), *machine.replication)

    async def _statuses(self, daemons: list[Address]) -> list[object]:
        """Return the status or a NoAnswer of each HAD in `daemons` that has shown a certificate.

        Raises Failure if this machine's own certificate or key cannot be read.
        """
        hads = {one for machine in self.machines for one in self._hads_of(machine)}
        asked = [one for one in daemons if one in hads and self._shown[one]]
        return await ask_each(self._pool, asked, StatusRequest(), SECONDS)


def _add(entries: list[Address], entry: Address) -> None:
    if not any(
        plain_name(one.host) == plain_name(entry.host) and one.port == entry.port for one in entries
    ):
        entries.append(entry)


def _entries(names: Iterable[str]) -> Iterator[Address]:
    for name in names:
        with contextlib.suppress(InvalidValue):  # A name is "" if the reply lacks that field.
            yield values.address(name)
