"""Commands for a pool with mutual TLS, with real certificates."""

from pathlib import Path

import grpc
import pytest
from click.testing import CliRunner

from hadelect.admin.client.calls import reason_of
from hadelect.cli.check import check
from hadelect.config.model import TlsSpec
from tests.cli.conftest import ANSWER_SECONDS, Terminal
from tests.cli.stand_in_members import StandInPool, healthy_status
from tests.support.certificates import P_256, certify
from tests.support.processes import configure


@pytest.fixture
def certificates(tmp_path: Path) -> TlsSpec:
    (tmp_path / "tls").mkdir()
    return certify(tmp_path / "tls", "IP:127.0.0.1")


def secure(pool: StandInPool, tls: TlsSpec) -> None:
    with pool.config.open("a") as config:
        config.write(f"HAD_TLS_CERT = {tls.cert}\nHAD_TLS_KEY = {tls.key}\nHAD_TLS_CA = {tls.ca}\n")


def serve(pool: StandInPool, tls: TlsSpec) -> None:
    ca, key, cert = (path.read_bytes() for path in (tls.ca, tls.key, tls.cert))
    credentials = grpc.ssl_server_credentials([(key, cert)], ca, require_client_auth=True)
    pool.start_remote(0, healthy_status(pool.names, pool.names[0]), credentials)


def test_a_member_with_tls_answers_a_command_with_certificates(
    pool: StandInPool, hadelect: Terminal, certificates: TlsSpec
) -> None:
    serve(pool, certificates)
    secure(pool, certificates)
    answer = hadelect("leader")
    assert (answer.code, answer.out) == (0, f"{pool.names[0]}\n")


def test_a_command_without_certificates_says_that_only_one_side_uses_tls(
    pool: StandInPool, hadelect: Terminal, certificates: TlsSpec
) -> None:
    serve(pool, certificates)
    answer = hadelect("status")
    assert (answer.code, answer.seconds < ANSWER_SECONDS) == (3, True)
    assert "only one side uses TLS" in answer.out


def test_a_member_without_tls_is_reported_as_a_failed_handshake(
    pool: StandInPool, hadelect: Terminal, certificates: TlsSpec
) -> None:
    pool.start_remote(0, healthy_status(pool.names, pool.names[0]))
    secure(pool, certificates)
    answer = hadelect("status")
    assert answer.code == 3
    assert "TLS handshake failed" in answer.out


def test_a_missing_key_is_a_configuration_error_that_names_the_file(
    pool: StandInPool, hadelect: Terminal, certificates: TlsSpec
) -> None:
    secure(pool, certificates)
    certificates.key.unlink()
    answer = hadelect("status")
    assert answer.code == 78
    assert str(certificates.key) in answer.err


@pytest.mark.ci
@pytest.mark.parametrize("command", ["status", "check pool", "leader", "monitor --since 1d"])
@pytest.mark.parametrize(("ours", "theirs"), [(-1, 30), (30, -1), (-1, -1)])
def test_a_command_names_an_expired_certificate_as_the_cause(
    pool: StandInPool, hadelect: Terminal, command: str, ours: int, theirs: int
) -> None:
    serve(pool, certify(pool.config.parent, "IP:127.0.0.1", theirs))
    secure(pool, certify(pool.config.parent, "DNS:desk", ours))
    answer = hadelect(command)
    said = " ".join((answer.out + answer.err).split())
    assert answer.code
    assert "has expired" in said
    assert not [wrong for wrong in ("fit on both", "one side", "start HAD") if wrong in said]


def test_a_machine_outside_the_pool_warns_of_its_own_certificate(
    pool: StandInPool, hadelect: Terminal, certificates: TlsSpec
) -> None:
    serve(pool, certificates)
    secure(pool, certify(certificates.ca.parent, "DNS:desk", 3, first=-90))
    assert "on this machine: the certificate (HAD_TLS_CERT) expires" in hadelect("check pool").out


# --- check config ---

LIST = "127.0.0.1:5001, 127.0.0.1:5002"


@pytest.mark.parametrize(
    ("members", "key", "mode", "code", "words"),
    [
        (LIST, P_256, 0o600, 0, "OK: "),
        (LIST, P_256, 0o604, 1, "warning: HAD_TLS_KEY: every user"),
        (LIST, "ed25519", 0o600, 2, "error: HAD_TLS_CERT: members could not"),
        (LIST[:14], "ed25519", 0o600, 1, "warning: HAD_TLS_CERT: members could not"),
    ],
)
def test_check_config_reports_an_unusable_certificate_and_a_key_that_all_may_read(  # noqa: PLR0913, PLR0917 - A table.
    tmp_path: Path, members: str, key: str, mode: int, code: int, words: str
) -> None:
    """An unusable certificate is only a warning in a pool of one member."""
    tls = certify(tmp_path, "IP:127.0.0.1", 30, key=key)
    tls.key.chmod(mode)
    settings = {
        "HAD_LIST": members,
        "HAD_ARGS": "-p 5001",
        "HAD_ARBITRATION": "none",
        "HAD_ALLOW_UNFENCED": "true",
        "NEGOTIATOR": "/bin/sleep",
        "HAD_STATE_DIR": tmp_path,
        "HAD_TLS_CERT": tls.cert,
        "HAD_TLS_KEY": tls.key,
        "HAD_TLS_CA": tls.ca,
    }
    file = tmp_path / "hadelect.conf"
    configure(file, settings)
    answer = CliRunner().invoke(check, ["config", "--config", str(file)])
    assert answer.exit_code == code, answer.output
    assert any(line.startswith(words) for line in answer.output.splitlines())


@pytest.mark.parametrize("cause", ["tcp handshaker shutdown", "connect() timed out"])
def test_a_firewall_is_not_taken_for_a_wrong_certificate(cause):
    details, none = f"failed to connect to all addresses; last error: {cause}", grpc.aio.Metadata()
    error = grpc.aio.AioRpcError(grpc.StatusCode.UNAVAILABLE, none, none, details)
    assert "firewall" in reason_of(error)
