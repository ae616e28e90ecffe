"""The routing rule for slurmdbd, judged by the address that a listening socket sees."""

import os
import socket
from functools import partial
from ipaddress import ip_address

import pytest

from hadelect.schedulers.slurm.source_address import Slurmdbd, SourceAddress
from hadelect.supervisor import netlink
from tests.e2e import lan

PORT = 6819


class Site:
    """A leader with the service address, and a slurmdbd behind the router or beside it."""

    def __init__(self, net: lan.Lan, version: int, *, is_routed: bool) -> None:
        net.add_ipv6()
        address_of = net.ipv6 if version == 6 else net.address
        self.leader, self.db, self.own = net.namespace(1), net.namespace(2), address_of(1)
        self.service, self.target = address_of(100), address_of(2)
        self.family = socket.AF_INET6 if version == 6 else socket.AF_INET
        self.packed, prefix = ip_address(self.service).packed, 64 if version == 6 else 24
        self.on_leader(lambda: netlink.add(self.packed, prefix, socket.if_nametoindex("eth0"), 30))
        if is_routed:
            self.target = self.target.replace("77", "78")
            lan.ip(self.db, f"address add {self.target} dev lo")
            lan.ip(self.leader, f"route add {self.target} via {address_of(2)}")
        self.source = SourceAddress(ip_address(self.service))

    def on_leader(self, work) -> None:
        lan.within_namespace(self.leader, work)

    def source_seen(self, port: int = PORT) -> str:
        with (
            lan.socket_in(self.db, socket.SOCK_STREAM, self.family) as slurmdbd,
            lan.socket_in(self.leader, socket.SOCK_STREAM, self.family) as slurmctld,
        ):
            slurmdbd.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            slurmdbd.bind((self.target, port))
            slurmdbd.listen()
            slurmctld.connect((self.target, port))
            connection, (source, *_) = slurmdbd.accept()
            connection.close()
        return source


@pytest.fixture
def net():
    net = lan.Lan(2)
    yield net
    net.close()


@pytest.mark.all_variants
@pytest.mark.parametrize("is_routed", [False, True])
@pytest.mark.parametrize("version", [4, 6])
def test_only_slurmdbds_port_is_reached_from_the_service_address(net, version, is_routed):
    site = Site(net, version, is_routed=is_routed)
    site.on_leader(lambda: site.source.keep(Slurmdbd((site.target,), PORT, os.getuid())))
    assert (site.source_seen(), site.source_seen(PORT + 1)) == (site.service, site.own)
    site.on_leader(site.source.remove)
    assert site.source_seen() == site.own


def test_the_rule_follows_a_change_of_slurmdbds_port(net):
    site = Site(net, 4, is_routed=False)
    for port in (PORT, PORT + 1):
        site.on_leader(partial(site.source.keep, Slurmdbd((site.target,), port, os.getuid())))
    assert (site.source_seen(), site.source_seen(PORT + 1)) == (site.own, site.service)


@pytest.mark.all_variants
@pytest.mark.parametrize("version", [4, 6])
def test_the_rule_ends_with_the_service_address(net, version):
    """The supervisor removes the address when its HAD has died."""
    site = Site(net, version, is_routed=False)
    site.on_leader(lambda: site.source.keep(Slurmdbd((site.target,), PORT, os.getuid())))
    rules = lan.run("ip", "-n", site.leader, f"-{version}", "rule").splitlines(keepends=True)
    for _ in range(2):
        site.on_leader(lambda: netlink.remove(site.packed))
    assert site.source_seen() == site.own
    others = "".join(rule for rule in rules if f"dport {PORT}" not in rule)
    assert lan.run("ip", "-n", site.leader, f"-{version}", "rule") == others
