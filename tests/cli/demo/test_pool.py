"""The pool of the demo: configurations that hadelect accepts, and free ports."""

import socket
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from hadelect.cli.demo import toy_scheduler
from hadelect.cli.demo.pool import DemoPool, free_ports
from hadelect.config.load import load
from tests.cli.history_lines import history_line


@pytest.fixture
def demo_pool(monkeypatch: pytest.MonkeyPatch) -> Iterator[DemoPool]:
    """A pool in a directory whose name has a blank and a quote."""
    with tempfile.TemporaryDirectory(prefix="it's mine ") as home:
        monkeypatch.setattr("tempfile.tempdir", home)
        yield from staged()


def staged() -> Iterator[DemoPool]:
    with DemoPool(3, "majority", ("HAD_LEASE_DURATION=2",)) as made:
        yield made


def test_every_member_has_a_configuration_that_loads(demo_pool: DemoPool) -> None:
    for number, member in enumerate(demo_pool.members):
        config = load(member.config, environ={})
        assert config.me.name == member.name
        assert config.members[number] == config.me
        assert (config.arbitration, config.lease) == ("majority", 2.0)
        assert config.http_address[0] == "127.0.0.1"
        assert config.controllee.argv[1:] == (
            "-I",
            "-S",
            toy_scheduler.__file__,
            str(demo_pool.journal),
        )
        assert config.state_dir == member.directory
        assert config.allow_unfenced is not demo_pool.fenced
    assert len({member.directory for member in demo_pool.members}) == 3


def test_another_directory_is_used_if_tmpdir_is_too_long_for_a_socket(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    long = tmp_path / ("x" * 80)
    long.mkdir()
    monkeypatch.setattr("tempfile.tempdir", str(long))
    with DemoPool(2, "none", ()) as made:
        assert load(made.members[1].config, environ={}).me.name == made.members[1].name


def test_the_directory_is_removed_at_the_end() -> None:
    with DemoPool(2, "none", ()) as demo_pool:
        directory = demo_pool.directory
        assert directory.is_dir()
    assert not directory.exists()


def test_the_cause_of_a_term_is_read_from_the_valid_lines_of_the_history(
    demo_pool: DemoPool,
) -> None:
    (member, *_) = demo_pool.members
    assert member.cause(65) == ""
    told = [
        history_line("10:00:00", term=65, role="ELECTION", cause="silence"),
        history_line("10:00:01", term=65, role="LEADER", cause="notice"),
        history_line("10:00:02", term=129, role="LEADER", cause="resign"),
    ]
    (member.directory / "history").write_text("".join(["{torn\n", *told, '{"ter']))
    assert (member.cause(65), member.cause(129), member.cause(66)) == ("notice", "resign", "")


def test_free_ports_are_distinct_and_free_for_tcp_and_udp() -> None:
    ports = free_ports(5)
    assert len(set(ports)) == 5
    for port in ports:
        for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
            with socket.socket(type=kind) as probe:
                probe.bind(("127.0.0.1", port))
