"""`init` and `activate` find a port that would keep a daemon from starting."""

import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from hadelect.admin.setup.config_report import checked
from hadelect.config.model import Address, Config
from hadelect.core.frozen import replace
from hadelect.net import ports
from hadelect.schedulers.htcondor.recipe import NegotiatorRecipe
from hadelect.startup.config_checks import MACHINE_CHECKS, PORT_CHECK, Subject
from hadelect.startup.port_check import ports_in_use
from tests.had.members import free_addresses, occupied_port
from tests.schedulers.condor_head_node import CondorHeadNode
from tests.support.configs import config_in, replicating


@pytest.fixture
def config(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Config:
    monkeypatch.setattr(ports, "TRY_SECONDS", 0.0)
    me, copy = free_addresses(2)
    return replicating(config_in(tmp_path, me, (me,)), me=copy)


def at(port: int) -> Address:
    return Address(f"127.0.0.1:{port}", "127.0.0.1", port)


def with_port(config: Config, variable: str, port: int) -> Config:
    spec, http = config.replication, ("127.0.0.1", port)
    return {
        "HAD_LIST": replace(config, me=at(port), members=(at(port),)),
        "HAD_HTTP_ADDRESS": replace(config, http_address=http),
        "REPLICATION_LIST": replace(config, replication=replace(spec, me=at(port))),
        "REPLICATION_HTTP_ADDRESS": replace(config, replication=replace(spec, http_address=http)),
    }[variable]


@contextmanager
def closed_connection(*, by_server: bool) -> Iterator[int]:
    """Yield the port of the side that has closed first, which is then in TIME_WAIT."""
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        socket.create_connection(server.getsockname()) as call,
        server.accept()[0] as answer,
    ):
        first, last = (answer, call) if by_server else (call, answer)
        port = first.getsockname()[1]
        first.close()
        last.recv(1)
    yield port


VARIABLES = ["HAD_LIST", "HAD_HTTP_ADDRESS", "REPLICATION_LIST", "REPLICATION_HTTP_ADDRESS"]


@pytest.mark.parametrize("variable", VARIABLES)
def test_a_listener_is_a_reason_unless_our_own_daemon_runs(config: Config, variable: str) -> None:
    assert ports_in_use(config) == []
    ours = config.control_socket if variable.startswith("HAD") else config.replication_socket
    with occupied_port(socket.SOCK_STREAM) as port:
        config = with_port(config, variable, port)
        with socket.socket(socket.AF_UNIX) as daemon:
            daemon.bind(str(ours))
            daemon.listen()
            assert ports_in_use(config) == []
        (line,) = ports_in_use(config)
    assert line.startswith(f"{variable}: TCP port {port} ")
    assert "ss -lnp" in line


def test_the_udp_port_is_tried_too(config: Config) -> None:
    me = config.me
    with socket.socket(type=socket.SOCK_DGRAM) as other:
        other.bind((me.host, me.port))
        (line,) = ports_in_use(config)
    assert f"UDP port {me.port} " in line


def test_a_default_http_port_is_only_worth_a_warning(config: Config) -> None:
    with occupied_port(socket.SOCK_STREAM) as port:
        config = replace(with_port(config, "HAD_HTTP_ADDRESS", port), http_is_asked=False)
        assert ports_in_use(config) == []
        (line,) = checked(Subject(config), MACHINE_CHECKS).warnings
    assert line.startswith(f"TCP port {port} is in use")
    assert not checked(Subject(config), MACHINE_CHECKS).warnings


def test_a_closed_outgoing_connection_has_its_own_remedy(config: Config) -> None:
    with closed_connection(by_server=False) as port:
        config = with_port(config, "HAD_LIST", port)
        (line,) = checked(Subject(config), [PORT_CHECK]).warnings
        assert not checked(Subject(config, is_here=False), [PORT_CHECK]).warnings
    assert "outgoing connection" in line
    assert f"ip_local_reserved_ports={port},$(sysctl -n " in line


def test_a_closed_connection_of_an_earlier_had_is_no_reason(config: Config) -> None:
    with closed_connection(by_server=True) as port:
        assert ports_in_use(with_port(config, "HAD_LIST", port)) == []


@pytest.mark.ci
def test_a_failover_daemon_that_the_cut_over_stops_is_no_reason(
    config: Config, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The stand-in has a name of its own, because a real condor_had may run on this machine."""
    rival = tmp_path / f"rival_{config.me.port}_with_a_long_name"
    rival.symlink_to("/bin/sh")
    monkeypatch.setattr(NegotiatorRecipe, "failover_daemons", (rival.name,))
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    head = CondorHeadNode(tmp_path)
    head.configure("SBIN = /usr/sbin")
    negotiator = replace(config, controllee=head.config.controllee)
    with occupied_port(socket.SOCK_STREAM) as port, closed_connection(by_server=False) as other:
        assert ports_in_use(with_port(negotiator, "HAD_LIST", port))
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        with subprocess.Popen([rival, "-c", "echo; read line"], **pipes) as running:
            running.stdout.readline()
            assert ports_in_use(with_port(negotiator, "HAD_LIST", port)) == []
            assert ports_in_use(with_port(negotiator, "HAD_LIST", other))
            assert ports_in_use(with_port(config, "HAD_LIST", port))
