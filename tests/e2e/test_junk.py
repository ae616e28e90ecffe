"""Invalid input on any port is refused and counted, and the scheduler stays where it is."""

import contextlib
import json
import random
import socket
from typing import Any

from tests.e2e import lan
from tests.e2e.host import HTTP_PORT, Host, socket_to
from tests.e2e.lab import PATIENCE, Build, Lab, PoolSpec
from tests.support.waiting import wait_until

DICE = random.Random(51450)
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"


def junk() -> list[bytes]:
    """Return random bytes, other protocols, a wrong length and an empty message."""
    return [
        DICE.randbytes(1),
        DICE.randbytes(1200),
        b"GET / HTTP/1.1\r\nHost: x\r\n\r\n",
        PREFACE + b"\xff\xff\xff\x00" + DICE.randbytes(64),
        PREFACE + DICE.randbytes(4000),
        b"",
        b"\x00" * 900,
        b'{"v":1}',
        b"[" * 1000,
    ]


def notices(lab: Lab, host: Host) -> list[bytes]:
    """Return datagrams that look like those of a member, but are not."""
    leader = lab.newest_run()
    true: dict[str, Any] = {
        "v": 1,
        "kind": "released",
        "pool": str((host.status() or {})["pool"]),
        "from": leader.member,
        "term": leader.term,
        "leader": leader.member,
        "secret": "00" * 32,
    }
    lies: list[dict[str, Any]] = [
        true,
        {**true, "pool": "another"},
        {**true, "from": "10.77.0.99:1"},
        {**true, "term": -1},
        {**true, "term": 2**80},
        {**true, "secret": "zz"},
        {**true, "secret": None},
        {**true, "kind": "surprise"},
        {**true, "v": 99},
        {"v": 1, "kind": "probe"},
    ]
    return [json.dumps(lie).encode() for lie in lies]


def pour_stream(host: Host, target: Host, port: int, data: bytes) -> None:
    with contextlib.suppress(OSError), socket_to(host, target.address, port) as link:
        link.sendall(data)
        link.settimeout(0.1)
        link.recv(4096)


def refusals(host: Host) -> float:
    return host.metric("hadelect_messages_total", result="refused")


def wait_for_more_refusals(host: Host, before: float) -> None:
    wait_until(lambda: refusals(host) > before, PATIENCE, lambda: f"{host} counted nothing")


def test_junk_on_every_port_is_counted_and_does_not_move_the_scheduler(
    build: Build, mode: str
) -> None:
    lab = build(PoolSpec(mode))
    lab.start()
    leader = lab.switch_to_long_lease()
    before = lab.newest_run()
    counted = {host.name: refusals(host) for host in lab.hosts}
    sender = lab[0]
    for target in lab.hosts:
        with lan.socket_in(sender.namespace, socket.SOCK_DGRAM) as datagrams:
            for data in (*junk(), *notices(lab, target)):
                datagrams.sendto(data, (target.address, target.port))
        for data in junk():
            pour_stream(sender, target, target.port, data)
            pour_stream(sender, target, HTTP_PORT, data)
            pour_unix(target, data)
    for host in lab.hosts:
        wait_for_more_refusals(host, counted[host.name])
    assert lab.wait_for_one_scheduler() is leader
    assert lab.newest_run().pid == before.pid
    assert not any("Traceback" in host.log.read_text() for host in lab.hosts), lab.failure_report()


def pour_unix(host: Host, data: bytes) -> None:
    with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX) as link:
        link.settimeout(0.1)
        link.connect(str(host.home / "state" / "control.sock"))
        link.sendall(data)
        link.recv(4096)


def test_a_bad_http_request_gets_an_error_or_a_closed_connection(build: Build) -> None:
    lab = build(PoolSpec("none", hosts=1))
    lab.start()
    host = lab.wait_for_leader()
    assert host.get("/nothing/here")[0] == 404
    for request in (
        b"POST /leader HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\n\r\nhello",
        b"GET /" + b"a" * 100_000 + b" HTTP/1.1\r\n\r\n",
        b"GET / HTTP/1.1\r\n" + b"X: y\r\n" * 10_000 + b"\r\n",
    ):
        with socket_to(host, "127.0.0.1", HTTP_PORT) as link, contextlib.suppress(OSError):
            link.sendall(request)
            answer = link.recv(64)
            assert not answer or answer.split()[1][:1] in (b"4", b"5"), answer
    assert host.get("/leader")[0] == 200


def test_two_hundred_idle_connections_do_not_move_the_scheduler(build: Build, mode: str) -> None:
    lab = build(PoolSpec(mode))
    lab.start()
    leader = lab.switch_to_long_lease()
    before = lab.newest_run()
    with contextlib.ExitStack() as crowd:
        for port in (leader.port, HTTP_PORT):
            for _ in range(100):
                crowd.enter_context(socket_to(lab.peers(leader)[0], leader.address, port))
        assert lab.wait_for_one_scheduler() is leader
    assert lab.newest_run().pid == before.pid
    lab.assert_no_overlap()
