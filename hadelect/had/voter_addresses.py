"""Looks up the IP addresses of the pool's members, without ever blocking the event loop.

HAD uses them to check that it never takes a member's own address.
"""

import asyncio
import contextlib
from collections.abc import Callable, Mapping, Sequence

from hadelect.config import values
from hadelect.config.own_entry import RESOLVE_SECONDS
from hadelect.config.service_address import Ip, ips_of
from hadelect.net.transport import AGAIN_SECONDS, Lookup, Resolver, Unresolvable, lookup
from hadelect.system.clock import boottime_ms


class VoterAddresses:
    """Keeps the last known addresses of a host name while the name server does not answer."""

    def __init__(
        self,
        voters: Callable[[], Sequence[str]],
        replication_hosts: Mapping[str, str],
        look: Lookup = lookup,
    ) -> None:
        """`replication_hosts` maps a member to its host in REPLICATION_LIST.

        The addresses of that host count as addresses of the member.
        """
        self._voters = voters
        self._replication_hosts = replication_hosts
        self._resolver = Resolver(look)
        # The last known addresses of each host name.
        self._found: dict[str, frozenset[Ip]] = {}
        # When a host name that has resolved is looked up again.
        self._due_at: dict[str, int] = {}
        # The addresses of each voter, which any thread may read. None until the first look-up has
        # ended, which takes RESOLVE_SECONDS at most. A pool of one does not wait for that look-up,
        # because its member leads at once.
        self.known: Mapping[str, frozenset[Ip]] | None = None
        if len(voters()) == 1 or not self._names():
            self._publish()

    async def refresh(self) -> None:
        """Look up each host name that is new, that has not resolved yet, or whose answer is old."""
        due = [name for name in self._names() if self._due_at.get(name, 0) <= boottime_ms()]
        await asyncio.gather(*map(self._ask, due))
        self._publish()

    def _publish(self) -> None:
        self.known = {
            voter: frozenset(ip for host in self._hosts_of(voter) for ip in self._ips_of(host))
            for voter in self._voters()
        }

    def _ips_of(self, host: str) -> frozenset[Ip]:
        return ips_of([host]) if values.is_literal(host) else self._found.get(host, frozenset())

    async def _ask(self, name: str) -> None:
        with contextlib.suppress(Unresolvable):
            self._found[name] = ips_of(await self._resolver.resolve(name, RESOLVE_SECONDS))
            self._due_at[name] = boottime_ms() + int(1000 * AGAIN_SECONDS)

    def _hosts_of(self, voter: str) -> set[str]:
        host = values.address(voter).host
        return {host, self._replication_hosts.get(voter, host)}

    def _names(self) -> set[str]:
        hosts = (host for voter in self._voters() for host in self._hosts_of(voter))
        return {host for host in hosts if not values.is_literal(host)}
