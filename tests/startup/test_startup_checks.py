"""A refused start reports all its problems together, each on one line with its remedy."""

import os
import socket
from pathlib import Path

import pytest

from hadelect.config.errors import ConfigError
from hadelect.config.model import Address, LogSpec, TlsSpec
from hadelect.core.frozen import replace
from hadelect.had.member import Member, MemberDeps
from hadelect.net import ports
from hadelect.net.ports import ANY, ListenAddress, PortError, place_of
from hadelect.startup.arguments import Arguments, UsageError, parse
from hadelect.startup.startup_checks import prepare
from hadelect.state_dir import record_file
from hadelect.state_dir.membership import member_key, reset
from hadelect.state_dir.record_file import LastWrite
from hadelect.supervisor import double_slot_file
from hadelect.supervisor.linux import Notifier
from tests.had.members import config_of, free_addresses, occupied_port
from tests.startup.prepared_members import close_prepared, record_leadership


def test_all_problems_are_reported_together(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ports, "TRY_SECONDS", 0.0)
    with occupied_port(socket.SOCK_DGRAM) as port:
        me = Address(f"127.0.0.1:{port}", "127.0.0.1", port)
        gone = tmp_path / "gone"
        config = replace(
            config_of(me, (me,), tmp_path),
            state_dir=Path("/proc/hadelect"),
            tls=TlsSpec(gone, gone, gone),
            log=LogSpec(path=Path("/proc/no/log")),
        )
        with pytest.raises(ConfigError) as refused:
            prepare(config)
    lines = refused.value.problems
    assert len(lines) == 4
    for line, words in zip(
        sorted(lines), ("in use", "HAD_LOG", "/proc/hadelect", "HAD_TLS"), strict=True
    ):
        assert words in line


def test_a_damaged_half_of_the_record_is_a_warning(tmp_path: Path) -> None:
    (me,) = free_addresses(1)
    config = config_of(me, (me,), tmp_path)
    close_prepared(prepare(config))
    with (config.state_dir / record_file.FILE).open("r+b") as file:
        file.seek(double_slot_file.SLOT_BYTES)
        file.write(b"torn")
    prepared = prepare(config)
    close_prepared(prepared)
    assert "was damaged" in prepared.config.warnings[-1]


@pytest.mark.parametrize("kind", [socket.SOCK_STREAM, socket.SOCK_DGRAM])
def test_a_port_in_use_is_refused_with_the_command_that_finds_its_owner(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: socket.SocketKind
) -> None:
    monkeypatch.setattr(ports, "TRY_SECONDS", 0.0)
    with occupied_port(kind) as port:
        me = Address(f"127.0.0.1:{port}", "127.0.0.1", port)
        with pytest.raises(ConfigError, match=rf"port {port} .*in use.*ss -lnp") as refused:
            prepare(config_of(me, (me,), tmp_path))
    assert not refused.value.passing


def test_a_port_that_an_outgoing_connection_uses_is_a_temporary_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ports, "TRY_SECONDS", 0.0)
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        socket.create_connection(server.getsockname()) as call,
    ):
        port = call.getsockname()[1]
        me = Address(f"127.0.0.1:{port}", "127.0.0.1", port)
        with pytest.raises(ConfigError, match=rf"port {port} .*in use") as refused:
            prepare(config_of(me, (me,), tmp_path))
    assert refused.value.passing


async def test_an_occupied_http_port_and_control_socket_are_reported_together(
    tmp_path: Path,
) -> None:
    (me,) = free_addresses(1)
    sock = tmp_path / "c.sock"
    with occupied_port(socket.SOCK_STREAM) as port, socket.socket(socket.AF_UNIX) as other:
        other.bind(str(sock))
        other.listen()
        config = replace(
            config_of(me, (me,), tmp_path), http_address=("127.0.0.1", port), control_socket=sock
        )
        prepared = prepare(config)
        member = Member(prepared, MemberDeps(lambda: None, Notifier({})))
        with pytest.raises(PortError) as refused:
            await member.start()
        close_prepared(prepared)
    assert "HAD_CONTROL_SOCKET" in str(refused.value)
    assert f"HAD_HTTP_ADDRESS: 127.0.0.1:{port}: address already in use" in str(refused.value)


async def test_a_socket_left_behind_is_replaced_and_closed_to_others(tmp_path: Path) -> None:
    (me,) = free_addresses(1)
    config = config_of(me, (me,), tmp_path)
    with socket.socket(socket.AF_UNIX) as dead:
        dead.bind(str(config.control_socket))
    prepared = prepare(config)
    member = Member(prepared, MemberDeps(lambda: None, Notifier({})))
    await member.start()
    assert os.stat(config.control_socket).st_mode & 0o777 == 0o660  # noqa: PTH116 - a socket
    await member._server.stop(0)
    member.datagrams.close()
    if member._http is not None:
        member._http.close()
    close_prepared(prepared)


def test_the_stored_list_overrides_had_list_until_a_reset(tmp_path: Path) -> None:
    old = free_addresses(3)
    close_prepared(record_leadership(prepare(config_of(old[0], old, tmp_path))))
    proposal = (old[0], *free_addresses(1))
    config = config_of(old[0], proposal, tmp_path)
    kept = prepare(config)
    assert kept.rules.identity.members == tuple(a.name for a in old)
    assert {a.name for a in kept.membership.addresses} == {a.name for a in old[1:]}
    close_prepared(kept)
    old_list, new_list, _ = reset(config)
    assert old_list.members == tuple(a.name for a in old)
    taken_over = prepare(config)
    assert new_list == taken_over.membership.voters
    assert taken_over.rules.identity.members == tuple(a.name for a in proposal)
    close_prepared(taken_over)


def test_a_member_that_is_not_in_its_stored_list_is_refused_with_the_remedy(tmp_path: Path) -> None:
    first, second = free_addresses(2)
    close_prepared(record_leadership(prepare(config_of(first, (first,), tmp_path))))
    config = replace(config_of(second, (second,), tmp_path), state_dir=tmp_path / str(first.port))
    with pytest.raises(ConfigError, match="name as in that list.* stop this one, type"):
        prepare(config)


def test_a_member_listens_on_all_addresses_unless_its_entry_is_a_local_address() -> None:
    assert place_of(Address("127.0.0.1:1", "127.0.0.1", 1)) == ListenAddress("127.0.0.1", 1)
    assert place_of(Address("cm1:1", "cm1", 1)) == ListenAddress(ANY, 1)
    assert place_of(Address("192.0.2.7:1", "192.0.2.7", 1)) == ListenAddress(ANY, 1)
    assert place_of(Address("localhost:1", "localhost", 1)).ip in ("127.0.0.1", "::1")


def test_the_daemon_accepts_the_arguments_of_hadelect_had() -> None:
    line = "-p 51450 --config /x --set A=1 --set B=2 --member a:1"
    assert parse(line.split()) == Arguments(51450, Path("/x"), ("A=1", "B=2"), "a:1")
    assert parse([]) == Arguments()


@pytest.mark.parametrize("line", ["-p x", "-p 0", "-p 70000", "--what", "stray", "--config"])
def test_other_arguments_are_refused(line: str) -> None:
    with pytest.raises(UsageError):
        parse(line.split())


def test_a_record_from_before_the_pool_grew_is_refused_until_a_reset(tmp_path: Path) -> None:
    """The record knows a pool of one, so the member would lead beside the other members."""
    entries = free_addresses(3)
    (one, *_) = entries
    alone = config_of(one, (one,), tmp_path)
    close_prepared(record_leadership(prepare(alone)))
    LastWrite.path_for(alone.state_dir, member_key(alone)).unlink()  # As a reboot does.
    grown = config_of(one, entries, tmp_path)
    with pytest.raises(
        ConfigError, match="remembers .* as the only member, but hadelect.conf lists"
    ):
        prepare(grown)
    reset(grown)
    close_prepared(prepare(grown))
