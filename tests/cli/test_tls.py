"""Commands for a pool with mutual TLS, with real certificates."""

from pathlib import Path

import grpc
import pytest
from click.testing import CliRunner

from hadelect.cli.check import check
from hadelect.cli.client import reason_of
from hadelect.config.model import TlsSpec
from tests.certificates import P_256, certify
from tests.cli.conftest import ANSWER_SECONDS, Terminal
from tests.cli.stand_in_members import StandInPool, healthy
from tests.processes import configure


@pytest.fixture
def certificates(tmp_path: Path) -> TlsSpec:
    """For 127.0.0.1."""
    (tmp_path / "tls").mkdir()
    return certify(tmp_path / "tls", "IP:127.0.0.1")


def secure(pool: StandInPool, tls: TlsSpec) -> None:
    """The pool's configuration names the certificates."""
    with pool.config.open("a") as config:
        config.write(f"HAD_TLS_CERT = {tls.cert}\nHAD_TLS_KEY = {tls.key}\nHAD_TLS_CA = {tls.ca}\n")


def serve(pool: StandInPool, tls: TlsSpec) -> None:
    ca, key, cert = (path.read_bytes() for path in (tls.ca, tls.key, tls.cert))
    credentials = grpc.ssl_server_credentials([(key, cert)], ca, require_client_auth=True)
    pool.start_remote(0, healthy(pool.names, pool.names[0]), credentials)


def test_a_pool_with_tls(pool: StandInPool, hadelect: Terminal, certificates: TlsSpec) -> None:
    """With the certificates of the configuration, members answer."""
    serve(pool, certificates)
    secure(pool, certificates)
    answer = hadelect("leader")
    assert (answer.code, answer.out) == (0, f"{pool.names[0]}\n")


def test_without_certificates(pool: StandInPool, hadelect: Terminal, certificates: TlsSpec) -> None:
    """Without TLS, a member with TLS does not answer: this is reported soon, with the reason."""
    serve(pool, certificates)
    answer = hadelect("status")
    assert (answer.code, answer.seconds < ANSWER_SECONDS) == (3, True)
    assert "only one side uses TLS" in answer.out


def test_with_certificates_at_a_pool_without(
    pool: StandInPool, hadelect: Terminal, certificates: TlsSpec
) -> None:
    """With TLS, a member without TLS does not answer: the message names the failed handshake."""
    pool.start_remote(0, healthy(pool.names, pool.names[0]))
    secure(pool, certificates)
    answer = hadelect("status")
    assert answer.code == 3
    assert "TLS handshake failed" in answer.out


def test_a_key_that_cannot_be_read(
    pool: StandInPool, hadelect: Terminal, certificates: TlsSpec
) -> None:
    """A missing file is a configuration error that names it."""
    secure(pool, certificates)
    certificates.key.unlink()
    answer = hadelect("status")
    assert answer.code == 78
    assert str(certificates.key) in answer.err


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
def test_check_config(  # noqa: PLR0913, PLR0917 - A table.
    tmp_path: Path, members: str, key: str, mode: int, code: int, words: str
) -> None:
    """A certificate that members would refuse is an error; for a single member, or if all users can
    read the key, it is a warning.
    """
    tls = certify(tmp_path, "IP:127.0.0.1", 30, key=key)
    tls.key.chmod(mode)
    settings = {
        "HAD_LIST": members,
        "HAD_ARGS": "-p 5001",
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
