"""Why a stream ended, in words an administrator knows."""

import grpc
import grpc.aio
import pytest

from hadelect.net.transport import reason

NOBODY = "failed to connect to all addresses; last error: "
STRANGER = (
    "Tls handshake failed (TSI_PROTOCOL_FAILURE): SSL_ERROR_SSL: error:1000007d:SSL routines:"
    "OPENSSL_internal:CERTIFICATE_VERIFY_FAILED: unable to get local issuer certificate"
)


@pytest.mark.parametrize(
    ("details", "said"),
    [
        (
            f"{NOBODY}UNKNOWN: ipv4:10.0.0.1:51450: connect: Connection refused",
            "connection refused",
        ),
        (
            f"{NOBODY}UNKNOWN: ipv4:10.0.0.1:51450: {STRANGER}: OK",
            "TLS handshake failed (unable to",
        ),
        (
            f"{NOBODY}UNAVAILABLE: ipv4:10.0.0.1:51450: Socket closed",
            "the other side closed the connection: it is not hadelect, or",
        ),
        ("Socket closed", "socket closed"),
        ("Stream removed (Socket closed)", "the connection broke"),
    ],
)
def test_an_error_of_grpc_is_shortened_to_its_cause(details: str, said: str) -> None:
    """The texts are those of gRPC 1.7x."""
    nothing = grpc.aio.Metadata()
    error = grpc.aio.AioRpcError(grpc.StatusCode.UNAVAILABLE, nothing, nothing, details)
    assert reason(error).startswith(said)
