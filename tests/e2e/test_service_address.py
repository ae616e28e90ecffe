"""HAD_SERVICE_ADDRESS, judged by the kernel of each host and by a client on the network."""

import signal
import socket
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.e2e import lan
from tests.e2e.administrator import says, typed
from tests.e2e.host import ROOT, Host, Part
from tests.e2e.lab import STARTS, Lab, Pool, until
from tests.e2e.share import Share

Build = Callable[[Pool], Lab]
V4, V6 = "10.77.0.100/24", "fd77::100/64"
WHY = ("--reason", "a trial")


def ip(host: Host, *words: str) -> str:
    return lan.run("ip", "-n", host.namespace, *words)


def shown(address: str) -> str:
    """How it begins in `ip address`."""
    return address.partition("/")[0] + "/"


def has(host: Host, address: str = V4) -> bool:
    return shown(address) in ip(host, "address", "show")


def owners(lab: Lab, address: str = V4) -> list[Host]:
    return [host for host in lab.hosts if has(host, address)]


def started(build: Build, mode: str = "majority", address: str = V4, **more: object) -> Lab:
    settings = (("HAD_SERVICE_ADDRESS", address), *more.items())
    lab = build(Pool(mode, servers=1, preset="", more=settings))
    lab.net.add_ipv6()
    if mode == "lock":
        Share(lab)
    lab.start()
    lab.settled()
    return lab


def neighbour(client: Host, address: str) -> int:
    """The number of the host to which the client sends packets for this address."""
    entry = ip(client, "neighbour", "show", address.partition("/")[0]).split()
    return int(entry[entry.index("lladdr") + 1][-2:], 16) if "lladdr" in entry else 0


def send_one_packet(client: Host, address: str) -> None:
    """From then on the client changes its table only if somebody tells it."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with lan.socket_in(client.namespace, socket.SOCK_DGRAM, family) as link:
        link.sendto(b"", (address.partition("/")[0], 9))
    until(lambda: neighbour(client, address), STARTS, lambda: "nobody answers for the address")


def learns_of(client: Host, address: str, leader: Host) -> None:
    until(lambda: neighbour(client, address) == leader.number, STARTS, leader.tail)


@pytest.mark.parametrize("address", [V4, V6, f"{V4} dev eth0"])
def test_it_moves_with_the_scheduler(build: Build, tmp_path: Path, address: str) -> None:
    """It is there at HAD_PRE_START and gone at HAD_POST_STOP, and the neighbours learn of it."""
    plain, seen, hook = address.split(maxsplit=1)[0], tmp_path / "seen", tmp_path / "hook"
    hook.write_text(f"echo $HADELECT_HOOK $(ip address show | grep -cF {shown(plain)}) >> {seen}")
    hooks = dict.fromkeys(("HAD_PRE_START", "HAD_PRE_STOP", "HAD_POST_STOP"), f"/bin/sh {hook}")
    lab = started(build, address=address, **hooks)
    first, (client,) = lab.calm(), lab.servers
    assert owners(lab, plain) == [first]
    assert f"service address: {plain}" in typed(lab.peers(first)[0], "status")
    send_one_packet(client, plain)
    typed(first, "handover", *WHY)
    second = lab.settled()
    assert owners(lab, plain) == [second]
    learns_of(client, plain, second)
    expected = {"HAD_PRE_START 1", "HAD_PRE_STOP 1", "HAD_POST_STOP 0"}
    assert set(seen.read_text().splitlines()) == expected


@pytest.mark.parametrize(
    ("mode", "address", "fault"),
    [
        ("majority", V4, "frozen"),
        ("majority", V6, "frozen"),
        ("majority", V4, "killed"),
        pytest.param("majority", V4, "daemon killed", id="daemon killed"),
        ("majority", V4, "cut"),
        ("lock", V4, "frozen"),
    ],
)
def test_it_is_gone_before_the_next_one_starts(
    build: Build, tmp_path: Path, mode: str, address: str, fault: str
) -> None:
    """The next leader's hook counts the hosts that have it."""
    counted, hook = tmp_path / "counted", tmp_path / "hook"
    hook.touch()
    lab = started(build, mode, address, HAD_PRE_START=f"/bin/sh {hook}")
    leader, before = lab.settled(), lab.ran()
    looks = "; ".join(f"ip -n {host.namespace} address show" for host in lab.hosts)
    hook.write_text(f"({looks}) | grep -cF {shown(address)} >> {counted}")
    everything = (Part.SUPERVISOR, Part.DAEMON, Part.INIT, Part.CONTROLLEE)
    faults = {
        "frozen": lambda: leader.signal(signal.SIGSTOP, *everything),
        "killed": leader.power_off,
        "daemon killed": lambda: leader.kill(Part.DAEMON),
        "cut": lambda: lab.net.cut(leader.number),
    }
    faults[fault]()
    lab.moved(before, lab.pool.bound)
    assert set(counted.read_text().split()) == {"1"}


@pytest.mark.parametrize("hold", ["pause", "disable"])
def test_it_stays_while_the_pool_is_held(build: Build, hold: str) -> None:
    """The kernel reports no removal, although the leader is cut off for two leases."""
    lab = started(build)
    leader = lab.calm(lease=3)
    monitor = leader.service("ip", "monitor", "address")
    typed(leader, hold, *WHY)
    leader.kill(Part.CONTROLLEE)
    lab.net.cut(leader.number)
    renewals = leader.log.read_text().count(shown(V4)) + 10 * int(lab.lease)
    until(lambda: leader.log.read_text().count(shown(V4)) > renewals, STARTS, leader.tail)
    monitor.terminate()
    assert "Deleted" not in leader.log.read_text()
    assert owners(lab) == [leader]


def test_it_is_announced_when_a_split_has_healed(build: Build) -> None:
    lab = started(build, "none")
    lab.calm(lease=3)
    lab.led_by(lab[0])
    leader, before, (client,) = lab[0], lab.ran(), lab.servers
    send_one_packet(client, V4)
    lab.net.cut(leader.number)
    learns_of(client, V4, lab.host(lab.moved(before, lab.pool.bound).member))
    lab.net.mend(leader.number)
    assert lab.settled() is leader
    learns_of(client, V4, leader)
    assert owners(lab) == [leader]


@pytest.mark.parametrize("address", [V4, V6])
def test_another_machine_answers_for_it(build: Build, address: str) -> None:
    lab = started(build, address=address)
    leader, (other,) = lab.calm(), lab.servers
    ip(other, "address", "add", address, "dev", "eth0", *["nodad"] * (address == V6))
    for host in (leader, lab.peers(leader)[0]):
        says(host, "more than one machine answers", f"00:{other.number:02x}")
    ip(other, "address", "delete", address, "dev", "eth0")
    until(lambda: not (leader.status() or {})["warnings"], STARTS, leader.tail)


def test_the_machines_own_address_survives_a_restart_of_its_network(build: Build) -> None:
    """Ours comes back first. With a wrong prefix it is still the source of nothing."""
    lab = started(build, address="10.77.0.100/25")
    leader = lab.calm()
    ip(leader, "address", "flush", "dev", "eth0")
    until(lambda: has(leader), STARTS, leader.tail)
    ip(leader, "address", "add", f"{leader.address}/24", "dev", "eth0")
    assert f"src {leader.address} " in ip(leader, "route", "get", lab.servers[0].address)
    until(lambda: not leader.cli("handover").returncode, STARTS, leader.tail)
    assert has(leader, leader.address)
    assert not has(leader)


def test_a_member_without_ipv6_makes_way(build: Build) -> None:
    more = (("HAD_SERVICE_ADDRESS", f"{V6} dev eth0"), ("HAD_USE_PRIMARY", "true"))
    lab = build(Pool("majority", preset="", more=more))
    lan.run(*lab[0].inside(), "sysctl", "net.ipv6.conf.eth0.disable_ipv6=1")
    lab.start()
    says(lab[1], f"{lab[0].name} is not ready yet", "HAD_SERVICE_ADDRESS")
    until(lambda: owners(lab, V6) == [lab.settled()], STARTS, lab.story)


@pytest.mark.parametrize("lifetime", ["forever", "3600"], ids=["static", "by DHCP"])
def test_a_fixed_address_is_never_removed(build: Build, lifetime: str) -> None:
    """That member is not ready, so another one leads."""
    lab = build(Pool("majority", preset="", more=(("HAD_SERVICE_ADDRESS", V4),)))
    first, second, _ = lab.hosts
    ip(first, "address", "add", V4, "dev", "eth0", "valid_lft", lifetime, "preferred_lft", lifetime)
    assert "fixed address" in typed(first, "check", "config", code=1)
    lab.start()
    says(second, f"{first.name} is not ready yet", "fixed address")
    first.end()
    assert has(first)


def test_a_leader_that_loses_the_device_makes_way(build: Build) -> None:
    lab = build(Pool("majority", preset="", more=(("HAD_SERVICE_ADDRESS", "10.78.0.100/24"),)))
    for host in lab.hosts:
        ip(host, "link", "add", "users", "up", "type", "veth", "peer", "name", "switch")
        ip(host, "link", "set", "switch", "up")
        ip(host, "address", "add", f"10.78.0.{host.number}/24", "dev", "users")
    lab.start()
    leader, before = lab.calm(), lab.ran()
    ip(leader, "link", "set", "switch", "down")
    successor = lab.host(lab.moved(before, STARTS).member)
    says(successor, f"{leader.name} is not ready yet", "users is down")
    assert owners(lab, "10.78.0.100/24") == [successor]
    lab.never_two()


def test_the_hook_script_goes_on_working(build: Build) -> None:
    hook = f"{ROOT}/deploy/slurm/service-address {V4} eth0"
    names = ("HAD_PRE_START", "HAD_POST_START", "HAD_PRE_STOP", "HAD_POST_STOP")
    lab = build(Pool("majority", servers=1, more=tuple(dict.fromkeys(names, hook).items())))
    lab.start()
    first, (client,) = lab.calm(), lab.servers
    send_one_packet(client, V4)
    typed(first, "handover", *WHY)
    assert owners(lab) == [lab.settled()] != [first]
    learns_of(client, V4, lab.settled())
