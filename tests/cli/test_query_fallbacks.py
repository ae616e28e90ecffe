"""`status` and `leader` answer as long as a member runs: without a certificate, and with a broken
configuration.
"""

import json
import sys
import threading
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from hadelect.pb.control_pb2 import ExplainReply, Hold, Notice, StatusReply
from hadelect.reports.faults.notices import put_notices
from hadelect.reports.status.status_json import status_dict
from tests.cli.conftest import Terminal
from tests.cli.stand_in_members import StandInPool, healthy_status
from tests.support.ports import free_ports
from tests.support.processes import run_captured

type Serve = Callable[[int, bytes], None]
BROKEN = "HAD_LEASE_DURATION = soon\nHAD_LIST = cm1:0\nif defined X\n"


@pytest.fixture
def serve() -> Iterator[Serve]:
    """Yield a function that serves a /status.json on a port."""
    servers = []

    def go(port: int, page: bytes) -> None:
        class Page(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                self.send_response(200 if self.path == "/status.json" else 404)
                self.end_headers()
                self.wfile.write(page)

            def log_message(self, *_: object) -> None:
                """Print nothing."""

        server = HTTPServer(("127.0.0.1", port), Page)
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        servers.append(server)

    yield go
    for server in servers:
        server.shutdown()
        server.server_close()


def page(says: StatusReply) -> bytes:
    return json.dumps(status_dict(says)).encode()


def without_certificate(pool: StandInPool, port: int) -> None:
    """Imitate a user who may read the configuration, but may use neither the key nor the socket."""
    with pool.config.open("a") as config:
        config.write(f"HAD_HTTP_ADDRESS = :{port}\n")
        config.writelines(f"HAD_TLS_{part} = /nowhere\n" for part in ("CERT", "KEY", "CA"))


def test_without_a_certificate_the_local_member_is_asked_by_http(
    pool: StandInPool, hadelect: Terminal, serve: Serve
) -> None:
    (port,) = free_ports(1)
    without_certificate(pool, port)
    says = healthy_status(pool.names, pool.names[1], leader=2)
    serve(port, page(says))
    answer = hadelect("leader")
    assert (answer.code, answer.out, answer.err) == (0, f"{pool.names[2]}\n", "")
    answer = hadelect("status", "--format", "json")
    assert (answer.code, answer.json) == (0, status_dict(says))


@pytest.mark.parametrize("junk", [b"<html>", b'{"members": 7}', b"[]", b""])
def test_if_http_gives_no_status_the_missing_certificate_is_reported(
    pool: StandInPool, hadelect: Terminal, serve: Serve, junk: bytes
) -> None:
    (port,) = free_ports(1)
    without_certificate(pool, port)
    serve(port, junk)
    answer = hadelect("status")
    assert answer.code == 78
    assert "cannot read /nowhere" in answer.err


def test_the_http_status_of_another_pool_is_not_used(
    pool: StandInPool, hadelect: Terminal, serve: Serve
) -> None:
    (port,) = free_ports(1)
    without_certificate(pool, port)
    serve(port, page(healthy_status(["cm1:1", "cm2:1", "cm3:1"], "cm1:1")))
    assert hadelect("leader").code == 78


@pytest.mark.parametrize("command", ["leader", "status"])
def test_with_a_broken_configuration_the_local_member_is_asked_with_a_warning(
    pool: StandInPool, hadelect: Terminal, command: str
) -> None:
    pool.start_local(healthy_status(pool.names, pool.names[0]))
    pool.config.write_text(pool.config.read_text() + BROKEN)
    answer = hadelect(command)
    assert answer.code == 0
    assert pool.names[0] in answer.out
    (line,) = answer.err.splitlines()
    assert f"{pool.config}:" in line
    assert (
        "more: `hadelect check config`); this command asks the running member on this machine"
        " instead" in line
    )


def test_a_broken_configuration_is_an_error_if_no_member_runs(
    pool: StandInPool, hadelect: Terminal
) -> None:
    pool.config.write_text(pool.config.read_text() + BROKEN + "HAD_HTTP_ADDRESS = off\n")
    answer = hadelect("status")
    assert answer.code == 78
    assert "if without endif" in answer.err


def test_a_missing_configuration_is_an_error(tmp_path: Path, hadelect: Terminal) -> None:
    """After a mistyped path, the user must not get the answer of another pool."""
    answer = hadelect("leader", "--config", str(tmp_path / "none"))
    assert answer.code == 78
    assert "cannot be read" in answer.err


ASKS = """
import sys
from hadelect.cli.leader import leader
try:
    leader(["--config", sys.argv[1]])
finally:
    print(sorted({"grpc", "asyncio"} & set(sys.modules)))
"""


@pytest.mark.full
def test_leader_loads_neither_grpc_nor_asyncio_if_http_names_the_leader(
    pool: StandInPool, serve: Serve
) -> None:
    """Scripts call this command often."""
    (port,) = free_ports(1)
    with pool.config.open("a") as config:
        config.write(f"HAD_HTTP_ADDRESS = 127.0.0.1:{port}\n")
    serve(port, page(healthy_status(pool.names, pool.names[0])))
    told = run_captured([sys.executable, "-P", "-c", ASKS, str(pool.config)])
    assert told.stdout.splitlines() == [pool.names[0], "[]"]


def answers_everything(pool: StandInPool, says: StatusReply) -> None:
    member = pool.start_local(says)
    member.explains[""] = ExplainReply(member=says.answered_by, answered_by=says.answered_by)
    member.history_file = pool.config.with_name("past")
    member.history_file.touch()


@pytest.mark.parametrize("command", ["explain", "history"])
def test_explain_and_history_work_with_a_broken_configuration(
    pool: StandInPool, hadelect: Terminal, command: str
) -> None:
    """`status` advises these commands, so they work whenever it does."""
    answers_everything(pool, healthy_status(pool.names, pool.names[0]))
    pool.config.write_text(pool.config.read_text() + BROKEN)
    answer = hadelect(command)
    assert answer.code == 0, answer.err
    assert "this command asks the running member on this machine instead" in answer.err


@pytest.mark.parametrize("command", ["explain", "history", "member list", "state list", "leader"])
def test_each_query_except_leader_mentions_a_pause_on_stderr(
    pool: StandInPool, hadelect: Terminal, command: str
) -> None:
    """Scripts call `leader`, so it stays quiet."""
    one = pool.names[0]
    says, line = (
        healthy_status(pool.names, one),
        f"paused: {one} keeps the scheduler: upgrade (alice)",
    )
    says.paused.CopyFrom(Hold(holder=one, untouched=True, because="upgrade (alice)"))
    says.agreed.now.members.extend(pool.names)
    put_notices(says, [Notice(name="log_fails", text="other"), Notice(name="paused", text=line)])
    answers_everything(pool, says)
    assert hadelect(command).err.count(f"hadelect: {line}\n") == (command != "leader")


def test_undrain_of_an_unfit_member_succeeds_and_says_why_it_is_unfit(
    pool: StandInPool, hadelect: Terminal
) -> None:
    says, two = healthy_status(pool.names, pool.names[0]), pool.names[1]
    says.members[1].fit, says.members[1].unfit_because = False, "ended 3 times"
    pool.start_local(says)
    answer = hadelect("undrain", two)
    assert (answer.code, answer.err) == (0, f"hadelect: {two} is not fit: ended 3 times\n")
