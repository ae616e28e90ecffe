"""HAD_COLLECTOR_ADDRESSES, judged by each host's kernel and by a client on the network."""

import signal
import socket

import pytest

from tests.e2e import lan
from tests.e2e.administrator import run_hadelect, wait_for_status_text
from tests.e2e.host import PATIENCE, Host, Part
from tests.e2e.lab import Build, Lab, PoolSpec
from tests.support.waiting import wait_until

PORT = 9618
LISTED = ", ".join(f"10.77.0.{number}=10.77.0.10{number}" for number in (1, 2, 3))


def address_of(host: Host) -> str:
    return f"10.77.0.10{host.number}"


def ip(host: Host, words: str) -> str:
    return lan.run("ip", "-n", host.namespace, *words.split())


def has(host: Host, address: str) -> bool:
    return f" {address}/" in ip(host, "address show")


def start_pool(build: Build) -> tuple[Lab, Host, Host]:
    """Return the lab, its leader and a standby. The client forgets no ARP entry by itself."""
    lab = build(PoolSpec(servers=1, preset="", more=(("HAD_COLLECTOR_ADDRESSES", LISTED),)))
    ip(lab.servers[0], "ntable change name arp_cache dev eth0 base_reachable 14400000")
    for host in lab.hosts:
        ip(host, f"address add {address_of(host)}/32 dev eth0")
    lab.start()
    leader = lab.switch_to_long_lease()
    return lab, leader, lab.peers(leader)[0]


def listening(host: Host) -> socket.socket:
    link = lan.socket_in(host.namespace, socket.SOCK_STREAM)
    link.bind(("", PORT))
    link.listen(1000)
    return link


def outcome(client: Host, address: str) -> str:
    with lan.socket_in(client.namespace, socket.SOCK_STREAM) as link:
        link.settimeout(1)
        try:
            link.connect((address, PORT))
        except ConnectionRefusedError:
            return "refused"
        except OSError:
            return "silent"
    return "accepted"


def says_covered(host: Host) -> bool:
    return "[collector_covered]" in host.cli("status").stdout


def wait_for(wanted: str, client: Host, owner: Host, leader: Host) -> None:
    wait_until(lambda: outcome(client, address_of(owner)) == wanted, PATIENCE, leader.tail)


def test_the_leader_refuses_for_a_dead_head_node_until_that_is_back_without_had(build: Build):
    lab, leader, standby = start_pool(build)
    (client,), address = lab.servers, address_of(standby)
    with (
        listening(leader),
        listening(standby),
        lan.socket_in(client.namespace, socket.SOCK_STREAM) as old,
    ):
        old.settimeout(PATIENCE)
        old.connect((address, PORT))
        lab.net.cut(standby.number)
        standby.power_off()
        old.sendall(b"an update")
        with pytest.raises(ConnectionResetError):
            old.recv(1)
        assert [outcome(host, address) for host in (client, leader)] == ["refused", "refused"]
        assert outcome(client, address_of(leader)) == "accepted"
        living = [host for host in lab.hosts if host is not standby]
        for host in living:
            wait_for_status_text(host, f"the leader covers {address}")
            assert says_covered(host)
        assert leader.metric("hadelect_collector_covered", address=address) == 1
        assert [host for host in lab.hosts if has(host, address)] in (
            [leader, standby],
            [standby, leader],
        )
        lab.net.mend(standby.number)
        wait_for("accepted", client, standby, leader)
        assert not has(leader, address)
    for host in living:
        wait_until(lambda host=host: not says_covered(host), PATIENCE, host.tail)


def test_a_cover_is_repaired_after_a_firewalls_reload_and_ends_when_had_hangs(build: Build):
    lab, leader, standby = start_pool(build)
    (client,) = lab.servers
    with listening(leader):
        lab.net.cut(standby.number)
        wait_for("refused", client, standby, leader)
        lan.run("ip", "netns", "exec", leader.namespace, "nft", "flush ruleset")
        wait_for("refused", client, standby, leader)
    leader.signal(signal.SIGSTOP, Part.SUPERVISOR, Part.DAEMON)
    wait_until(lambda: not has(leader, address_of(standby)), PATIENCE, leader.tail)


def test_an_owner_corrects_the_neighbours_after_the_covering_leader_has_died(build: Build):
    lab, leader, standby = start_pool(build)
    (client,) = lab.servers
    with listening(standby):
        lab.net.cut(standby.number)
        wait_for("refused", client, standby, leader)
        lab.net.cut(leader.number)
        lab.net.mend(standby.number)
        wait_for("accepted", client, standby, standby)


@pytest.mark.parametrize(
    ("is_used", "warning"), [(True, "is in use on a machine"), (False, "has answered without")]
)
def test_a_wrong_address_is_reported_and_never_taken(build: Build, is_used: bool, warning: str):
    """The third head node fails last, so its cover proves that the leader has had the time."""
    lab, leader, standby = start_pool(build)
    (stranger,), third = lab.servers, lab.peers(leader)[1]
    if is_used:
        ip(stranger, f"address add {address_of(standby)}/32 dev eth0")
    ip(standby, f"address del {address_of(standby)}/32 dev eth0")
    wait_until(lambda: warning in str(leader.status()), PATIENCE, leader.tail)
    advice = run_hadelect(standby, "check", "config", code=2 if is_used else 1)
    assert ("collector-address@" in advice) != is_used
    for host in (stranger, standby, third):
        lab.net.cut(host.number)
    wait_until(lambda: has(leader, address_of(third)), PATIENCE, leader.tail)
    assert not has(leader, address_of(standby))


def test_no_request_looks_like_a_rivals_claim_to_a_head_nodes_own_address(build: Build):
    """A network manager gives its address up if it sees a request with the sender 0.0.0.0."""
    _, leader, standby = start_pool(build)
    own, senders = socket.inet_aton(f"10.77.0.{standby.number}"), []
    with lan.socket_in(standby.namespace, socket.SOCK_DGRAM, socket.AF_PACKET) as link:
        link.bind(("eth0", socket.ETHERTYPE_ARP))
        link.settimeout(PATIENCE)
        while len(senders) < 10:
            packet = link.recv(100)
            if packet[7] == 1 and packet[24:28] == own and packet[14:18] != own:
                senders.append(socket.inet_ntoa(packet[14:18]))
    assert f"10.77.0.{leader.number}" in senders
    assert "0.0.0.0" not in senders


def test_a_standby_with_a_broken_link_takes_no_address(build: Build):
    lab, leader, standby = start_pool(build)
    lab.net.cut(standby.number)
    wait_until(lambda: has(leader, address_of(standby)), PATIENCE, leader.tail)
    wait_until(
        lambda: standby.metric("hadelect_peer_last_heard_seconds", peer=leader.name) > 5, PATIENCE
    )
    assert not any(has(standby, address_of(host)) for host in lab.peers(standby))


def test_a_leader_that_cannot_refuse_takes_no_address_and_says_so(
    build: Build, tmp_path, monkeypatch
):
    (tmp_path / "nft").write_text("#!/bin/sh\necho 'Error: no such module' >&2; exit 1\n")
    (tmp_path / "nft").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    lab, leader, standby = start_pool(build)
    lab.net.cut(standby.number)
    wait_for_status_text(leader, "no such module")
    assert not has(leader, address_of(standby))
    assert leader.controllees()
