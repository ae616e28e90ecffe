"""HAD_SERVICE_ADDRESS, judged by the kernel of each host and by a client on the network."""

import signal
import socket
import subprocess
import threading
import time
from ipaddress import ip_address
from pathlib import Path

import pytest

from hadelect.cli.demo.journal import Run
from hadelect.config.service_address import parse
from hadelect.had.service_address import (
    ANNOUNCE_AFTER_MS,
    LOOK_SECONDS,
    AddressHolder,
    NoOwner,
    rivals_for,
)
from hadelect.net.address_place import place_of, protect_later_addresses
from hadelect.net.neighbours import ETH_P_ARP, REPLY
from hadelect.supervisor import netlink
from hadelect.system.clock import boottime_ms
from tests.e2e import lan
from tests.e2e.administrator import run_hadelect, wait_for_status_text
from tests.e2e.host import Host, Part, environment
from tests.e2e.lab import LEASE_REMAINING, START_TIMEOUT, Build, Lab, PoolSpec
from tests.e2e.share import Share
from tests.support.waiting import wait_until

V4, V6 = "10.77.0.100/24", "fd77::100/64"
WHY = ("--reason", "a trial")


def ip(host: Host, *words: str) -> str:
    return lan.run("ip", "-n", host.namespace, *words)


def shown(address: str) -> str:
    """Return the address with its slash but no prefix length, for a search in `ip address`."""
    return address.partition("/")[0] + "/"


def has_address(host: Host, address: str = V4) -> bool:
    return shown(address) in ip(host, "address", "show")


def owners(lab: Lab, address: str = V4) -> list[Host]:
    return [host for host in lab.hosts if has_address(host, address)]


def start_pool(build: Build, mode: str = "majority", address: str = V4, **more: object) -> Lab:
    settings = (("HAD_SERVICE_ADDRESS", address), *more.items())
    lab = build(PoolSpec(mode, servers=1, preset="", more=settings))
    lab.net.add_ipv6()
    if mode == "lock":
        Share(lab)
    lab.start()
    lab.wait_for_leader()
    return lab


def neighbour(client: Host, address: str) -> int:
    """Return the number of the host to which the client sends packets for this address."""
    entry = ip(client, "neighbour", "show", address.partition("/")[0]).split()
    return int(entry[entry.index("lladdr") + 1][-2:], 16) if "lladdr" in entry else 0


def send_one_packet(client: Host, address: str) -> None:
    """Put the address into the client's neighbour table. Only announcements update that entry."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with lan.socket_in(client.namespace, socket.SOCK_DGRAM, family) as link:
        link.sendto(b"", (address.partition("/")[0], 9))
    wait_until(
        lambda: neighbour(client, address), START_TIMEOUT, lambda: "nobody answers for the address"
    )


def wait_for_neighbour(client: Host, address: str, leader: Host) -> None:
    wait_until(lambda: neighbour(client, address) == leader.number, START_TIMEOUT, leader.tail)


@pytest.mark.parametrize("address", [V4, V6, f"{V4} dev eth0"])
def test_the_address_moves_with_the_scheduler(build: Build, tmp_path: Path, address: str) -> None:
    """The address is added before HAD_PRE_START, removed before HAD_POST_STOP, and announced."""
    plain, seen, hook = address.split(maxsplit=1)[0], tmp_path / "seen", tmp_path / "hook"
    hook.write_text(f"echo $HADELECT_HOOK $(ip address show | grep -cF {shown(plain)}) >> {seen}")
    hooks = dict.fromkeys(("HAD_PRE_START", "HAD_PRE_STOP", "HAD_POST_STOP"), f"/bin/sh {hook}")
    lab = start_pool(build, address=address, **hooks)
    first, (client,) = lab.switch_to_long_lease(), lab.servers
    assert owners(lab, plain) == [first]
    assert f"service address: {plain}" in run_hadelect(lab.peers(first)[0], "status")
    send_one_packet(client, plain)
    run_hadelect(first, "handover", *WHY)
    second = lab.wait_for_leader()
    assert owners(lab, plain) == [second]
    wait_for_neighbour(client, plain, second)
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
def test_the_address_is_never_on_two_hosts(
    build: Build, tmp_path: Path, mode: str, address: str, fault: str
) -> None:
    """The next leader's hook counts the hosts that have the address."""
    counted, hook = tmp_path / "counted", tmp_path / "hook"
    hook.touch()
    lab = start_pool(build, mode, address, HAD_PRE_START=f"/bin/sh {hook}")
    leader, before = lab.wait_for_leader(), lab.newest_run()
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
    lab.wait_for_run_after(before, lab.spec.settle_timeout)
    assert set(counted.read_text().split()) == {"1"}


@pytest.mark.parametrize("hold", ["pause", "disable"])
def test_the_address_stays_during_a_pause_or_disable(build: Build, hold: str) -> None:
    """The kernel reports no removal, although the leader is cut off for two leases."""
    lab = start_pool(build)
    leader = lab.switch_to_long_lease(lease=3)
    monitor = leader.service("ip", "monitor", "address")
    run_hadelect(leader, hold, *WHY)
    leader.kill(Part.CONTROLLEE)
    lab.net.cut(leader.number)
    renewals = leader.log.read_text().count(shown(V4)) + 10 * int(lab.lease)
    wait_until(
        lambda: leader.log.read_text().count(shown(V4)) > renewals, START_TIMEOUT, leader.tail
    )
    monitor.terminate()
    assert "Deleted" not in leader.log.read_text()
    assert owners(lab) == [leader]


def test_the_address_is_announced_when_a_split_has_healed(build: Build) -> None:
    lab = start_pool(build, "none")
    lab.switch_to_long_lease(lease=3)
    lab.make_leader(lab[0])
    leader, before, (client,) = lab[0], lab.newest_run(), lab.servers
    send_one_packet(client, V4)
    lab.net.cut(leader.number)
    wait_for_neighbour(
        client, V4, lab.host(lab.wait_for_run_after(before, lab.spec.settle_timeout).member)
    )
    lab.net.mend(leader.number)
    assert lab.wait_for_leader() is leader
    wait_for_neighbour(client, V4, leader)
    assert owners(lab) == [leader]


@pytest.mark.parametrize("address", [V4, V6])
def test_status_warns_if_another_machine_answers_for_the_address(
    build: Build, address: str
) -> None:
    lab = start_pool(build, address=address)
    leader, (other,) = lab.switch_to_long_lease(), lab.servers
    ip(other, "address", "add", address, "dev", "eth0", *["nodad"] * (address == V6))
    for host in (leader, lab.peers(leader)[0]):
        wait_for_status_text(host, "more than one machine answers", f"00:{other.number:02x}")
    ip(other, "address", "delete", address, "dev", "eth0")
    wait_until(lambda: not (leader.status() or {})["warnings"], START_TIMEOUT, leader.tail)


def test_the_machines_own_address_survives_a_restart_of_its_network(build: Build) -> None:
    """The service address returns first, and must not become the source address of packets."""
    lab = start_pool(build, address="10.77.0.100/25")
    leader = lab.switch_to_long_lease()
    ip(leader, "address", "flush", "dev", "eth0")
    wait_until(lambda: has_address(leader), START_TIMEOUT, leader.tail)
    ip(leader, "address", "add", f"{leader.address}/24", "dev", "eth0")
    assert f"src {leader.address} " in ip(leader, "route", "get", lab.servers[0].address)
    wait_until(lambda: not leader.cli("handover").returncode, START_TIMEOUT, leader.tail)
    assert has_address(leader, leader.address)
    assert not has_address(leader)


def test_a_primary_without_ipv6_is_not_ready_for_an_ipv6_address(build: Build) -> None:
    more = (("HAD_SERVICE_ADDRESS", f"{V6} dev eth0"), ("HAD_USE_PRIMARY", "true"))
    lab = build(PoolSpec("majority", preset="", more=more))
    lan.run(*lab[0].inside(), "sysctl", "net.ipv6.conf.eth0.disable_ipv6=1")
    lab.start()
    wait_for_status_text(lab[1], f"{lab[0].name} is not ready yet", "HAD_SERVICE_ADDRESS")
    wait_until(
        lambda: owners(lab, V6) == [lab.wait_for_leader()], START_TIMEOUT, lab.failure_report
    )


@pytest.mark.parametrize("lifetime", ["forever", "3600"], ids=["static", "by DHCP"])
def test_a_fixed_address_is_never_removed(build: Build, lifetime: str) -> None:
    """A member that has the service address as a fixed address is not ready."""
    lab = build(PoolSpec("majority", preset="", more=(("HAD_SERVICE_ADDRESS", V4),)))
    first, second, _ = lab.hosts
    ip(first, "address", "add", V4, "dev", "eth0", "valid_lft", lifetime, "preferred_lft", lifetime)
    assert "fixed address" in run_hadelect(first, "check", "config", code=1)
    lab.start()
    wait_for_status_text(second, f"{first.name} is not ready yet", "fixed address")
    first.end()
    assert has_address(first)


def start_pool_with_a_network_for_users(build: Build, mode: str = "majority") -> Lab:
    """The service address is on the device `users`, whose carrier follows the device `switch`."""
    lab = build(PoolSpec(mode, preset="", more=(("HAD_SERVICE_ADDRESS", "10.78.0.100/24"),)))
    for host in lab.hosts:
        ip(host, "link", "add", "users", "up", "type", "veth", "peer", "name", "switch")
        ip(host, "link", "set", "switch", "up")
        ip(host, "address", "add", f"10.78.0.{host.number}/24", "dev", "users")
    lab.start()
    return lab


def assert_scheduler_stays(lab: Lab, leader: Host, before: Run) -> None:
    assert lab.wait_for_one_scheduler(still=LOOK_SECONDS + 1) is leader
    assert lab.newest_run().pid == before.pid


@pytest.mark.all_variants
@pytest.mark.parametrize(("device", "seconds"), [("eth0", 8), ("users", 12)])
def test_a_link_that_flaps_within_the_lease_stops_no_scheduler(
    build: Build, device: str, seconds: int
) -> None:
    """The leader's link is mostly down, so that two of its checks in a row find it down."""
    lab = start_pool(build) if device == "eth0" else start_pool_with_a_network_for_users(build)
    leader, before = lab.switch_to_long_lease(lease=15), lab.newest_run()
    port = (lab.net.bridge, f"v{leader.number}")
    switch, port = port if device == "eth0" else (leader.namespace, "switch")
    for _ in range(4):
        lan.ip(switch, f"link set {port} down")
        time.sleep(seconds)
        lan.ip(switch, f"link set {port} up")
        wait_until(lambda: leader.metric(LEASE_REMAINING) > 14, START_TIMEOUT, leader.tail)
        time.sleep(1)
    assert_scheduler_stays(lab, leader, before)


def test_a_long_outage_of_the_users_switch_stops_no_scheduler(build: Build) -> None:
    """The leader's link is the first to go, and the last to return."""
    lab = start_pool_with_a_network_for_users(build)
    leader, before = lab.switch_to_long_lease(), lab.newest_run()
    ip(leader, "link", "set", "switch", "down")
    time.sleep(1)
    for peer in lab.peers(leader):
        ip(peer, "link", "set", "switch", "down")
    time.sleep(lab.lease + LOOK_SECONDS)
    for peer in lab.peers(leader):
        ip(peer, "link", "set", "switch", "up")
    # The standbys are ready now, but have not been so for long.
    wait_until(lambda: not all(map(is_unready, lab.peers(leader))), START_TIMEOUT, leader.tail)
    time.sleep(LOOK_SECONDS / 3)
    ip(leader, "link", "set", "switch", "up")
    assert_scheduler_stays(lab, leader, before)


def is_unready(host: Host) -> bool:
    rows = (host.status() or {})["members"]
    return next(bool(row["unready_because"]) for row in rows if row["member"] == host.name)


@pytest.mark.both_modes
def test_a_leader_that_loses_the_device_makes_way(build: Build, mode: str) -> None:
    lab = start_pool_with_a_network_for_users(build, mode)
    leader, before = lab.switch_to_long_lease(), lab.newest_run()
    ip(leader, "link", "set", "switch", "down")
    successor = lab.host(lab.wait_for_run_after(before, START_TIMEOUT).member)
    wait_for_status_text(successor, f"{leader.name} is not ready yet", "users is down")
    assert owners(lab, "10.78.0.100/24") == [successor]
    lab.assert_no_overlap()


# --- The address follows the device ---


def add_card(lab: Lab, host: Host, address: str, name: str = "eth1", last: int = 0x77) -> None:
    """Give the host one more card on the same switch. Its hardware address ends in `last`."""
    port, hardware = f"{name}-{host.number}", f"02:00:00:00:00:{last:02x}"
    lan.ip(
        lab.net.bridge,
        f"link add {port} type veth peer name {name} address {hardware} netns {host.namespace}",
        f"link set {port} master br0 up",
    )
    lan.ip(host.namespace, f"address add {address} dev {name}", f"link set {name} up")


def wait_for_neighbour_card(client: Host, address: str, last: int) -> None:
    """Wait until the client maps the address to the hardware address that ends in `last`."""
    wait_until(
        lambda: neighbour(client, address) == last, START_TIMEOUT, lambda: ip(client, "neighbour")
    )


def is_announcement(arp: bytes, address: str) -> bool:
    """Return whether this is an ARP reply from that address to itself."""
    return arp[7] == REPLY and arp[14:18] == arp[24:28] == parse(address).packed


def never_asks_again(client: Host) -> None:
    for family in ("ipv4", "ipv6"):
        lan.run(*client.inside(), "sysctl", f"net.{family}.neigh.eth0.delay_first_probe_time=600")


@pytest.mark.parametrize("address", [V4, V6])
def test_a_new_hardware_address_is_announced(build: Build, address: str) -> None:
    """A bond may change its hardware address together with its active port."""
    lab = start_pool(build, "none", address)
    leader, (client,) = lab.switch_to_long_lease(lease=3), lab.servers
    # Stop the peers, because their neighbour tables are fixed to the old hardware address.
    for peer in lab.peers(leader):
        peer.end()
    never_asks_again(client)
    send_one_packet(client, address)
    ip(leader, "link", "set", "eth0", "address", "02:00:00:00:00:77")
    wait_for_neighbour_card(client, address, 0x77)


def test_the_address_follows_a_device_that_is_created_again(build: Build) -> None:
    users = "10.78.0.100/24"
    lab = build(
        PoolSpec("none", hosts=1, servers=1, preset="", more=(("HAD_SERVICE_ADDRESS", users),))
    )
    (leader,), (client,) = lab.hosts, lab.servers
    add_card(lab, leader, "10.78.0.1/24")
    ip(client, "address", "add", "10.78.0.2/24", "dev", "eth0")
    # Otherwise eth0 answers for the address, too.
    lan.run(*leader.inside(), "sysctl", "net.ipv4.conf.all.arp_ignore=1")
    with lan.socket_in(client.namespace, socket.SOCK_DGRAM, socket.AF_PACKET) as link:
        link.bind(("eth0", ETH_P_ARP))
        link.settimeout(START_TIMEOUT)
        lab.start()
        for _ in ANNOUNCE_AFTER_MS:  # Wait until the first announcements are over.
            while not is_announcement(link.recv(100), users):
                pass
    never_asks_again(client)
    send_one_packet(client, users)
    ip(leader, "link", "delete", "eth1")
    add_card(lab, leader, "10.78.0.1/24", last=0x78)
    wait_for_neighbour_card(client, users, 0x78)


@pytest.mark.parametrize("second", ["10.78.0.1/24", "10.77.0.77/24"], ids=["other", "same subnet"])
def test_a_second_network_card_of_the_leader_is_not_another_machine(
    build: Build, second: str
) -> None:
    """`rivals_for` must still find another machine that has the service address."""
    lab = build(PoolSpec("none", hosts=2, servers=1))
    (leader, standby), (other,), address = lab.hosts, lab.servers, parse(V4)
    add_card(lab, leader, second)
    ip(
        leader,
        "address",
        "add",
        "10.77.0.100/32",
        "dev",
        "eth0",
        "valid_lft",
        "30",
        "preferred_lft",
        "30",
    )

    def rivals() -> list[tuple[str, ...]]:
        views = ((leader, None), (standby, frozenset({ip_address(leader.address)})))
        return [
            lan.within_namespace(
                host.namespace, lambda own=own: rivals_for(address, place_of(address), own)
            )
            for host, own in views
        ]

    assert rivals() == [(), ()]
    ip(other, "address", "add", V4, "dev", "eth0")
    assert all(f"02:00:00:00:00:{other.number:02x}" in cards for cards in rivals())


@pytest.mark.parametrize(
    ("first", "second"), [("10.78.0.1/24", "10.78.0.2/24"), ("fd78::1/64", "fd78::2/64")]
)
def test_the_route_stays_when_another_pools_address_in_the_subnet_is_removed(
    build: Build, first: str, second: str
) -> None:
    """The machine has no address of its own in that subnet."""
    host = build(PoolSpec("none", hosts=2)).hosts[0]
    addresses = [parse(f"{text} dev eth0") for text in (first, second)]

    def take_both_and_lose_the_first() -> None:
        for address in addresses:
            place = place_of(address)
            protect_later_addresses(address, place)
            netlink.add(address.packed, place.prefix, place.device.index, netlink.LONGEST_SECONDS)
        netlink.remove(addresses[0].packed)

    lan.within_namespace(host.namespace, take_both_and_lose_the_first)
    interface = addresses[1].interface
    assert has_address(host, second)
    assert str(interface.network) in ip(host, f"-{interface.version}", "route")


def test_the_address_moves_to_the_second_card_when_the_first_loses_its_link(build: Build) -> None:
    users = "10.78.0.100/24"
    lab = build(PoolSpec("none", hosts=1, preset="", more=(("HAD_SERVICE_ADDRESS", users),)))
    (leader,) = lab.hosts
    add_card(lab, leader, "10.78.0.1/24")
    add_card(lab, leader, "10.78.0.2/24", "eth2", 0x78)
    lab.start()

    def is_on(device: str) -> bool:
        return shown(users) in ip(leader, "address", "show", device)

    wait_until(lambda: is_on("eth1"), START_TIMEOUT, leader.tail)
    lan.ip(lab.net.bridge, "link set eth1-1 down")
    wait_until(lambda: is_on("eth2") and not is_on("eth1"), START_TIMEOUT, leader.tail)


def test_an_address_that_becomes_fixed_on_the_leader_is_only_a_warning(build: Build) -> None:
    """A site's SlurmctldPrimaryOnProg may add the address in this way. Nothing must move."""
    lab = start_pool(build)
    leader, before = lab.switch_to_long_lease(), lab.newest_run()
    ip(leader, "address", "add", V4, "dev", "eth0")
    wait_for_status_text(leader, "fixed address")
    # The next warning needs two more checks. An unfit leader would have handed over by then.
    ip(lab.servers[0], "address", "add", V4, "dev", "eth0")
    wait_for_status_text(leader, "more than one machine answers")
    assert (lab.wait_for_leader(), lab.newest_run().term) == (leader, before.term)
    leader.end()
    assert V4 in ip(leader, "address", "show")


def with_names(host: Host, names: str, *words: str) -> list[str]:
    """Return the command `hadelect WORDS`, for which /etc/hosts holds these names."""
    (hosts := host.home / "hosts").write_text(f"127.0.0.1 localhost\n{names}\n")
    own_hosts = f'mount --bind {hosts} /etc/hosts && exec "$@"'
    return ["unshare", "--mount", "sh", "-c", own_hosts, "sh", *host.command(*words)]


def check_config(host: Host, names: str) -> subprocess.CompletedProcess[str]:
    command = with_names(host, names, "check", "config")
    return subprocess.run(command, env=environment(), capture_output=True, text=True, check=False)


def test_the_address_of_another_member_is_not_taken(build: Build) -> None:
    """The address's owner is off. The other member starts and leads, as `check config` says."""
    more = (("HAD_LIST", "10.77.0.1:51450, cm2:51450"), ("HAD_SERVICE_ADDRESS", "10.77.0.2/24"))
    lab = build(PoolSpec("none", hosts=2, more=more))
    first, names = lab[0], "10.77.0.2 cm2"
    first.configure(lab.settings(first))
    assert "would start, but no other head node would take" in check_config(first, names).stdout
    first.had = first.service(*with_names(first, names, "had"))
    wait_until(first.controllees, START_TIMEOUT, first.tail)
    wait_for_status_text(first, "it is the address of cm2:51450")
    assert not has_address(first, "10.77.0.2/24")


def test_the_next_leader_takes_an_address_that_dynamic_dns_has_registered(build: Build) -> None:
    """Both head nodes have led, and their names have the service address as their first one."""
    more = (("HAD_LIST", "cm1:51450, cm2:51450"), ("HAD_SERVICE_ADDRESS", V4))
    lab = build(PoolSpec("none", hosts=2, preset="", more=more))
    first, second = lab.hosts
    names = "10.77.0.100 cm1 cm2\n10.77.0.1 cm1\n10.77.0.2 cm2"
    for host in lab.hosts:
        host.had = host.service(*with_names(host, names, "had"))
        wait_until(lambda: has_address(first), START_TIMEOUT, first.tail)
    wait_until(
        lambda: "cm1:51450 is connected" in second.log.read_text(), START_TIMEOUT, second.tail
    )
    assert "10.77.0.100:" not in lan.run(*first.inside(), "ss", "-Htn")
    first.power_off()
    wait_until(lambda: has_address(second), START_TIMEOUT, second.tail)
    # Both names now have an address of this machine.
    done = check_config(second, names)
    assert (done.returncode, "several addresses" in done.stdout) == (0, False), done.stdout


@pytest.mark.parametrize(
    ("addresses", "is_advised"),
    [
        (("10.77.0.8", "10.77.0.9"), True),
        (("fd77::8", "fd77::9"), True),
        (("10.77.0.8", "fd77::8"), False),
        (("10.77.0.8", "127.0.1.1"), False),
    ],
)
def test_check_config_advises_against_a_name_with_several_addresses_of_one_family(
    build: Build, addresses: tuple[str, ...], is_advised: bool
) -> None:
    """Login nodes often share a name. The exit code stays 0."""
    lab = build(PoolSpec("majority", hosts=2, more=(("HAD_WITNESS_LIST", "login:51450"),)))
    lab[0].configure(lab.settings(lab[0]))
    done = check_config(lab[0], "\n".join(f"{one} login" for one in addresses))
    assert done.returncode == 0, done.stdout
    assert ("advice: login has several addresses" in done.stdout) is is_advised


def test_a_blocked_address_thread_does_not_block_the_caller(build: Build) -> None:
    """When the thread goes on, it carries out only the newest request."""
    (host,), goes_on = build(PoolSpec("none", hosts=1)).hosts, threading.Event()
    holder = AddressHolder(
        parse(V4),
        owner=lambda: NoOwner.NOBODY if goes_on.wait(START_TIMEOUT) else NoOwner.NOT_KNOWN_YET,
    )
    holder.authority = (boottime_ms() + 600_000, 600_000)
    # The first call starts the holder's thread, which stays in the host's namespace.
    lan.within_namespace(host.namespace, lambda: holder.take(0.01))
    wait_until(lambda: "does not answer" in holder.trouble, START_TIMEOUT, lambda: holder.trouble)
    holder.release(0.01)
    holder.take(0.01)
    assert not has_address(host)
    goes_on.set()
    wait_until(
        lambda: has_address(host) and not holder.trouble, START_TIMEOUT, lambda: holder.trouble
    )
    holder.release(START_TIMEOUT)
    assert not has_address(host)
