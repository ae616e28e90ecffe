"""Members with mutual TLS, with real certificates."""

import asyncio
import time
from collections.abc import Callable
from pathlib import Path
from unittest.mock import Mock

import grpc
import grpc.aio
import pytest

from hadelect.admin.setup.certificates import Authority
from hadelect.config.errors import ConfigError
from hadelect.config.model import Config, LogSpec, TlsSpec
from hadelect.config.schema import UsedBy
from hadelect.core.frozen import replace
from hadelect.core.replication import policy
from hadelect.net import transport
from hadelect.net.expiry import DAY, EXPIRED_HERE, EXPIRED_THERE, NEVER, Expiry, Validity, expiry_of
from hadelect.net.tls import admits, credentials, read, watch_expiry
from hadelect.net.transport import Endpoint, reason
from hadelect.pb.control_pb2 import HandoverRequest, StatusRequest
from hadelect.pb.control_pb2_grpc import ControlStub
from hadelect.replication.daemon import daemon
from hadelect.reports.faults.health import judge_pool
from hadelect.startup import reload
from hadelect.startup.startup_checks import prepare
from tests.had.members import (
    RunningMember,
    config_of,
    free_addresses,
    pool_of,
    unix_channel,
    wait_for_stable_leader,
)
from tests.net.bad_certificates import CURVE, each_bad_certificate
from tests.replication import daemons
from tests.support.certificates import authority, certify
from tests.support.configs import replicating
from tests.support.waiting import async_wait_until


@pytest.mark.full
async def test_members_with_certificates_elect_and_hand_over(tmp_path: Path) -> None:
    tls = certify(tmp_path, "IP:127.0.0.1")
    async with pool_of(tmp_path, 3, lambda config: replace(config, tls=tls)) as pool:
        leader = await wait_for_stable_leader(pool)
        asked = next(r for r in pool if r is not leader)
        async with unix_channel(asked) as channel:
            reply = await ControlStub(channel).Handover(HandoverRequest())
        assert reply.ok, reply.text


@pytest.mark.ci
async def test_a_caller_without_a_certificate_gets_no_status(tmp_path: Path) -> None:
    tls = certify(tmp_path, "IP:127.0.0.1")
    async with pool_of(tmp_path, 1, lambda config: replace(config, tls=tls)) as pool:
        await wait_for_stable_leader(pool)
        ca = grpc.ssl_channel_credentials(tls.ca.read_bytes())
        for channel in (
            grpc.aio.insecure_channel(pool[0].name),
            grpc.aio.secure_channel(pool[0].name, ca),
        ):
            async with channel:
                with pytest.raises(grpc.aio.AioRpcError):
                    await ControlStub(channel).Status(StatusRequest(), timeout=3)


@pytest.mark.ci
async def test_a_certificate_for_another_host_is_refused(tmp_path: Path) -> None:
    """The peer's mode differs, too, but the refusal must name the certificate."""
    members = free_addresses(2)
    right, wrong = certify(tmp_path, "IP:127.0.0.1"), certify(tmp_path, "DNS:cm9.example")

    def config(number: int, tls: TlsSpec) -> Config:
        return replace(config_of(members[number], members, tmp_path), tls=tls)

    other = replace(config(1, right), arbitration="none")
    senior, junior = RunningMember(config(0, right)), RunningMember(other)
    assert junior.prepared.tls is not None
    junior.prepared.tls.renew(read(wrong))  # A start would refuse this certificate.
    await senior.start()
    await junior.start()
    log = senior.config.log.path
    assert log is not None
    await async_wait_until(lambda: "its certificate is for cm9.example" in log.read_text())
    assert not senior.member.peers.link(senior.member.rules.peers[0]).session
    await junior.vanish()
    await senior.vanish()


@pytest.mark.ci
async def test_members_with_different_authorities_report_a_failed_tls_handshake(
    tmp_path: Path,
) -> None:
    """The failed handshake must replace the refused connection that was reported before."""
    members = free_addresses(2)
    running = []
    for number, member in enumerate(members):
        (home := tmp_path / f"authority{number}").mkdir()
        config = config_of(member, members, tmp_path)
        running.append(RunningMember(replace(config, tls=certify(home, "IP:127.0.0.1"))))
    first, second = running
    log = first.config.log.path
    assert log is not None
    await first.start()
    await async_wait_until(lambda: "is not connected: connection refused" in log.read_text())
    await second.start()
    await async_wait_until(lambda: "is not connected: TLS handshake failed" in log.read_text())
    handshake = "is not connected: TLS handshake"
    await async_wait_until(lambda: handshake in " ".join(first.member.status().warnings))
    await first.vanish()
    await second.vanish()


async def test_the_error_texts_of_the_installed_grpcio_are_recognised(tmp_path: Path) -> None:
    """Only gRPC's text tells a failed handshake from a dead host."""
    (tmp_path / "other").mkdir()
    homes = (tmp_path, tmp_path / "other")
    ours, theirs = (credentials(certify(x, "IP:127.0.0.1"), "127.0.0.1") for x in homes)
    assert ours is not None
    server = grpc.aio.server()
    port = server.add_secure_port("127.0.0.1:0", ours.for_port())
    await server.start()
    dialled = Endpoint("127.0.0.1", port)
    try:
        for tls, words in (
            (theirs, "TLS handshake failed (un"),
            (None, "the other side closed the connection: it is not hadelect"),
        ):
            async with transport.dial(dialled, "127.0.0.1", [], tls) as channel:
                with pytest.raises(grpc.aio.AioRpcError) as refused:
                    await ControlStub(channel).Status(StatusRequest(), timeout=5)
                assert reason(refused.value).startswith(words)
    finally:
        await server.stop(0)


async def test_each_port_takes_a_renewed_certificate_once(tmp_path, monkeypatch):
    """GRPC may abort when it gets a new configuration while other handshakes begin."""
    tls = credentials(certify(tmp_path, "IP:127.0.0.1"), "127.0.0.1")
    server = grpc.aio.server()
    ports = [server.add_secure_port("127.0.0.1:0", tls.for_port()) for _ in range(2)]
    await server.start()
    configurations = Mock(wraps=grpc.ssl_server_certificate_configuration)
    monkeypatch.setattr(grpc, "ssl_server_certificate_configuration", configurations)
    (tmp_path / "other").mkdir()
    of_another_authority = certify(tmp_path / "other", "IP:127.0.0.1")

    async def connect_three_times():
        for port in ports * 3:
            async with transport.dial(Endpoint("127.0.0.1", port), "127.0.0.1", [], tls) as channel:
                with pytest.raises(grpc.aio.AioRpcError, match="UNIMPLEMENTED"):
                    await ControlStub(channel).Status(StatusRequest(), timeout=5)

    try:
        await connect_three_times()
        assert configurations.call_count == 0
        for _ in ("renewed", "reloaded with the same files"):
            tls.renew(read(of_another_authority))
            await connect_three_times()
            assert configurations.call_count == len(ports)
    finally:
        await server.stop(0)


@pytest.mark.full
@each_bad_certificate
async def test_a_certificate_that_peers_would_refuse_stops_the_start(
    tmp_path: Path, spoil: Callable[[TlsSpec, Path], TlsSpec], words: str
) -> None:
    tls = spoil(certify(tmp_path, "IP:127.0.0.1"), tmp_path)
    me = free_addresses(1)
    for name, start_of in (("had", prepare), ("replication", prepare_replication)):
        taken = replace(config_of(me[0], me, tmp_path), tls=tls, log=LogSpec(path=tmp_path))
        with pytest.raises(ConfigError) as refused:
            start_of(taken)
        first, *others = refused.value.problems
        assert words in first, name
        assert "install" in first or "name files" in first
        assert others


@pytest.mark.parametrize("validity", [{"days": -1}, {"days": 9, "first": 1}])
def test_a_start_with_a_clock_that_may_be_wrong_is_tried_again(tmp_path: Path, validity) -> None:
    me, tls = free_addresses(1), certify(tmp_path, "IP:127.0.0.1", **validity)
    with pytest.raises(ConfigError) as refused:
        prepare(replace(config_of(me[0], me, tmp_path), tls=tls))
    assert refused.value.passing


def prepare_replication(config: Config) -> daemon.PreparedConfig:
    return daemon.prepare(replicating(config))


# --- Keys that only gRPC refuses ---

only_grpc_refuses = pytest.mark.parametrize("key", ["ed25519", f"{CURVE}P-521", "rsa-pss"])


def first_member_config(home: Path, tls: TlsSpec, count: int = 2) -> Config:
    members = free_addresses(count)
    return replace(config_of(members[0], members, home), tls=tls)


@pytest.mark.full
@only_grpc_refuses
async def test_a_key_that_grpc_cannot_use_stops_the_start(tmp_path: Path, key: str) -> None:
    """OpenSSL accepts such a key, but the members could not connect."""
    config = first_member_config(tmp_path, certify(tmp_path, "IP:127.0.0.1", key=key))
    for start_of in (prepare, prepare_replication):
        with pytest.raises(ConfigError) as refused:
            start_of(replace(config, log=LogSpec(path=tmp_path)))
        problem, _ = refused.value.problems  # The second problem is the path of the log.
        assert "gRPC" in problem
        assert "P-256 or P-384, or RSA keys" in problem


@pytest.mark.full
@only_grpc_refuses
def test_a_key_that_grpc_cannot_use_is_refused_by_a_reload(tmp_path: Path, key: str) -> None:
    old = first_member_config(tmp_path, certify(tmp_path, "IP:127.0.0.1"))
    new = replace(old, tls=certify(tmp_path, "IP:127.0.0.1", key=key))
    with pytest.raises(ConfigError, match="gRPC"):
        reload.read_all(lambda: new, old, UsedBy.HAD, alone=False)


@pytest.mark.full
@pytest.mark.parametrize("key", [f"{CURVE}P-384", "rsa:2048"])
def test_the_kinds_of_key_that_the_refusal_recommends_work(tmp_path: Path, key: str) -> None:
    tls = credentials(certify(tmp_path, "IP:127.0.0.1", key=key), "127.0.0.1")
    assert tls is not None
    assert not tls.warnings


@pytest.mark.ci
async def test_a_pool_of_one_only_warns_about_a_key_that_grpc_cannot_use(tmp_path: Path) -> None:
    """The member has no peer to connect to, and its scheduler must run."""
    tls = certify(tmp_path, "IP:127.0.0.1", key="ed25519")
    async with pool_of(tmp_path, 1, lambda config: replace(config, tls=tls)) as (running,):
        await wait_for_stable_leader([running])
        (said,) = [text for text in running.member.status().warnings if "gRPC" in text]
        assert "because it is the only one" in said
        assert not running.member.rules.others
        found = reload.read_all(lambda: running.config, running.config, UsedBy.HAD, alone=True)
        found.log.close()
        assert said in found.merged.warnings


def test_the_trial_handshake_ignores_http_proxy(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("http_proxy", "http://127.0.0.1:1")
    tls = credentials(certify(tmp_path, "IP:127.0.0.1"), "127.0.0.1")
    assert tls is not None
    assert not tls.warnings


def test_a_trial_handshake_that_times_out_is_only_a_warning(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Even the quickest answer is too late.
    monkeypatch.setattr("hadelect.net.tls.PATIENCE_SECONDS", -1)
    tls = credentials(certify(tmp_path, "IP:127.0.0.1"), "127.0.0.1")
    assert tls is not None
    (said,) = tls.warnings
    assert "hadelect check config tries it again" in said


# --- A key that everybody can read ---


@pytest.mark.full
@pytest.mark.parametrize(("mode", "is_open"), [(0o600, False), (0o640, False), (0o644, True)])
def test_a_key_that_everybody_can_read_is_a_warning_at_start_and_reload(
    tmp_path: Path, mode: int, is_open: bool
) -> None:
    tls = certify(tmp_path, "IP:127.0.0.1")
    tls.key.chmod(mode)
    config = first_member_config(tmp_path, tls)
    member, daemon = prepare(config), prepare_replication(config)
    member.udp.close()
    member.store.close(1.0)
    found = reload.read_all(lambda: config, config, UsedBy.HAD, alone=False)
    for opened in (member.log, member.history, daemon.log, found.log):
        opened.close()
    for judged in (member.config, daemon.config, found.merged):
        said = [text for text in judged.warnings if f"chmod o= {tls.key}" in text]
        assert len(said) == is_open


@pytest.mark.ci
async def test_a_reload_says_in_the_log_that_everybody_can_read_the_key(tmp_path: Path) -> None:
    """After SIGHUP, there is no command that could print the warning."""
    tls = certify(tmp_path, "IP:127.0.0.1")
    async with pool_of(tmp_path, 1, lambda config: replace(config, tls=tls)) as (running,):
        tls.key.chmod(0o644)
        running.member.reload("SIGHUP")
        log = running.config.log.path
        assert log is not None
        await async_wait_until(lambda: "chmod o=" in log.read_text())


# --- Expiry ---


def ending_at(ends: float) -> Expiry:
    return Expiry((Validity(b"", b"", 0, ends),))


@pytest.mark.parametrize("days", [1 / 24, 1, 7, 30, 90])
def test_a_short_lived_certificate_gives_a_warning_only_if_its_renewal_is_late(days: float) -> None:
    expiry = ending_at(days * DAY)
    names = [expiry.fault(share * days * DAY).name for share in (0, 0.7, 0.9, 1)]
    assert names == ["", "", "certificate_expires", "certificate_expired"]


def test_a_certificate_of_our_own_authority_gets_two_days_of_warning() -> None:
    made = Authority.new("pool").issue(["desk"], days=3, is_client=True)
    expiry = expiry_of(made.cert, made.ca)
    assert expiry.at - expiry.warns_at == 2 * DAY


def test_a_certificate_that_ends_with_its_authority_needs_a_new_authority() -> None:
    made = Authority.new("pool").issue(["cm1"], days=36_500)
    expiry = expiry_of(made.cert, made.ca)
    assert "replace the authority" in expiry.fault(expiry.at - DAY).text


def test_a_certificate_that_is_cut_off_raises_no_error() -> None:
    made = Authority.new("pool").issue(["cm1"])
    found = {expiry_of(made.cert[:at] + b"-----END", b"").at for at in range(len(made.cert))}
    assert found == {NEVER, expiry_of(made.cert, b"").at}


@pytest.mark.full
async def test_each_member_reports_the_expiry_of_another_and_names_it_as_the_cause(
    tmp_path: Path,
) -> None:
    def faults() -> list[str]:
        return [fault.name for fault in judge_pool(other.member.status()).all]

    tls = certify(tmp_path, "IP:127.0.0.1", 2, first=-90)
    async with pool_of(tmp_path, 2, lambda config: replace(config, tls=tls)) as (one, other):
        await async_wait_until(
            lambda: (
                ", ".join(sorted((one.name, other.name))) + ": the cert"
                in str(other.member.status().warnings)
            )
        )
        assert faults().count("certificate_expires") == 1
        one.prepared.tls.renew(read(certify(tmp_path, "IP:127.0.0.1", -1)))
        await async_wait_until(lambda: "certificate_expired" in faults())
        degrading = {fault.name for fault in judge_pool(other.member.status()).degrading}
        assert degrading & {"certificate_expires", "certificate_expired"} == {"certificate_expired"}
        outward, inward = one.member.peers.link(other.name), other.member.peers.link(one.name)
        if outward.session:
            outward.session.end("the connection was reset")
        await async_wait_until(lambda: outward.because == EXPIRED_HERE)
        await async_wait_until(lambda: inward.because == EXPIRED_THERE)


@pytest.mark.ci
async def test_a_replication_daemon_that_has_missed_a_renewal_says_so(tmp_path, monkeypatch):
    monkeypatch.setattr("hadelect.net.tls.LOOK_SECONDS", 0.01)
    tls = certify(tmp_path, "IP:127.0.0.1", 2, first=-90)
    config = replace(daemons.one_member_config(tmp_path), tls=tls)
    async with daemons.running(config, policy) as one:
        certify(tmp_path, "IP:127.0.0.1", 90)
        await async_wait_until(lambda: "old certificate" in str(one.daemon.driver._state.warned))


@pytest.mark.parametrize(
    ("left", "words"),
    [
        (14 * DAY, ""),
        (14 * DAY - 1, "expires in 13 days (2026-"),
        (DAY - 1, "expires in less than a day"),
        (0, "has expired"),
        (-DAY, "has expired"),
        (NEVER, ""),
    ],
)
def test_the_warning_begins_two_weeks_before_the_certificate_expires(
    left: float, words: str
) -> None:
    text = ending_at(1_782_000_000 + left).fault(1_782_000_000).text
    assert words in text
    assert bool(text) == bool(words)
    assert not text or "says how to renew it" in text


@pytest.mark.ci
def test_the_expiry_is_that_of_the_earliest_certificate_or_of_its_own_authority(
    tmp_path: Path,
) -> None:
    """An expired authority may stay in the file beside a valid one."""
    tls = certify(tmp_path, "IP:127.0.0.1", 40)  # The authority is valid for 99 days.
    old, new = (authority(tmp_path, f"for-{days}-days", days) for days in (9, 10_000))

    def days_left(cert: list[Path], ca: list[Path]) -> int:
        files = []
        for parts in (cert, ca):
            files.append(tmp_path / f"{len(files)}.pem")
            files[-1].write_bytes(b"".join(part.read_bytes() for part in parts))
        found = credentials(TlsSpec(files[0], tls.key, files[1]), "127.0.0.1")
        assert found is not None
        return round((found.expiry.at - time.time()) / DAY)

    assert days_left([tls.cert], [tls.ca]) == 40
    assert days_left([tls.cert], [tls.ca, old]) == 40
    assert days_left([tls.cert, old], [tls.ca, new]) == 9
    # After 2049 a certificate writes years in full.
    long = certify(tmp_path, "IP:127.0.0.1", 9_000)
    assert days_left([long.cert], [old, tls.ca]) == 99
    assert days_left([long.cert], [tls.ca, new]) == 99
    assert round((expiry_of(long.cert.read_bytes(), b"").at - time.time()) / DAY) == 9_000


async def test_a_near_expiry_is_logged_and_stays_in_the_status_until_the_renewal(
    tmp_path: Path,
) -> None:
    tls = certify(tmp_path, "IP:127.0.0.1", first=-90)
    async with pool_of(tmp_path, 1, lambda config: replace(config, tls=tls)) as (running,):
        log = running.config.log.path
        assert log is not None
        await async_wait_until(lambda: "expires in 1 day (" in log.read_text())
        (said,) = [text for text in running.member.status().warnings if "HAD_TLS_CERT" in text]
        assert "expires in 1 day (" in said
        assert running.prepared.tls is not None
        running.prepared.tls.renew(read(certify(tmp_path, "IP:127.0.0.1", 30)))
        assert not [text for text in running.member.status().warnings if "HAD_TLS_CERT" in text]


async def test_the_expiry_is_logged_once_for_each_remaining_day(tmp_path: Path) -> None:
    tls = credentials(certify(tmp_path, "IP:127.0.0.1", 5), "127.0.0.1")
    assert tls is not None
    said: list[str] = []
    watching = asyncio.create_task(watch_expiry(tls, said.append, pause_seconds=0))
    for days in (4, 3):
        tls.expiry = ending_at(time.time() + days * DAY + 3600)
        for _ in range(9):
            await asyncio.sleep(0)  # The task checks the expiry in every turn of the loop.
    watching.cancel()
    assert ["in 4 days" in said[0], "in 3 days" in said[1], len(said)] == [True, True, 2]


def test_a_name_admits_a_host_in_any_case_and_a_wildcard_covers_one_label() -> None:
    assert admits({"cm1.example"}, "CM1.example")
    assert admits({"*.example"}, "cm1.example")
    assert not admits({"*.example"}, "a.cm1.example")
    assert not admits({"cm2.example"}, "cm1.example")
    assert not admits(set(), "cm1.example")


def test_a_certificate_for_an_ipv6_address_fits_every_notation(tmp_path: Path) -> None:
    """OpenSSL writes the address in full, gRPC shortens it, and HAD_LIST may do either."""
    for host in ("::1", "0:0::1"):
        tls = credentials(certify(tmp_path, "IP:::1"), host)
        assert tls is not None
        assert not tls.warnings
    assert admits({"::1"}, "0::1")
    assert not admits({"0:0:0:0:0:0:0:2", "localhost"}, "::1")
