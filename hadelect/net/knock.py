"""Finds out what answers at a member's port, without joining that member's pool.

A failed TLS handshake looks the same for a hadelect with another certificate authority and for a
machine that is going down. To tell them apart, `knock` connects without a client certificate, first
with TLS and then without TLS. A TLS server answers no request from such a client, so `knock`
assumes that every TLS server that offers HTTP/2 at the port is a hadelect.
"""

import socket
import ssl
from enum import Enum, auto

import grpc
from grpc_health.v1.health_pb2 import HealthCheckRequest
from grpc_health.v1.health_pb2_grpc import HealthStub

from hadelect.core.frozen import frozen_struct
from hadelect.net.tls import ENDED, NOT_YET, KeyPair, expecting
from hadelect.net.transport import Endpoint
from hadelect.pb.control_pb2 import StatusRequest
from hadelect.pb.control_pb2_grpc import ControlStub

ELECTION = "hadelect.v1.Election"
HTTP2 = "h2"
OPTIONS = (("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1))


class PortAnswer(Enum):
    NOBODY = auto()  # The port is closed or silent, or another program uses it.
    WITHOUT_TLS = auto()
    OUR_AUTHORITY = auto()
    # The server uses TLS, but this member does not, or cannot verify the server's certificate. For
    # example, another authority has signed that certificate.
    OTHER_AUTHORITY = auto()
    # Our authority has signed the server's certificate, but this machine's clock is outside the
    # dates of one of the two.
    EXPIRED = auto()
    NOT_YET_VALID = auto()


def knock(endpoint: Endpoint, authority: bytes | None, seconds: float) -> PortAnswer:
    """Find out what answers at a member's port.

    `authority` is the content of HAD_TLS_CA, or None if this member uses no TLS. The call blocks
    for up to three attempts of `seconds` each.
    """
    try:
        if _speaks_grpc_with_tls(endpoint, None, seconds):
            if authority is None:
                return PortAnswer.OTHER_AUTHORITY
            is_there = _speaks_grpc_with_tls(endpoint, authority, seconds)
            # The server answered the first attempt. If it does not answer again, it may be going
            # down.
            return PortAnswer.OUR_AUTHORITY if is_there else PortAnswer.NOBODY
    except ssl.SSLCertVerificationError as error:
        by_date = {ENDED: PortAnswer.EXPIRED, NOT_YET: PortAnswer.NOT_YET_VALID}
        return by_date.get(error.verify_code, PortAnswer.OTHER_AUTHORITY)
    except OSError:
        return PortAnswer.NOBODY
    return PortAnswer.WITHOUT_TLS if _serves_election(endpoint, seconds) else PortAnswer.NOBODY


def _speaks_grpc_with_tls(endpoint: Endpoint, authority: bytes | None, seconds: float) -> bool:
    """Return whether the server at `endpoint` completes a TLS handshake and offers HTTP/2.

    Raises OSError if nobody answers in time. Raises SSLCertVerificationError if `authority` has not
    signed the server's certificate. If `authority` is None, the certificate is not checked.

    No client certificate is needed: in TLS 1.3, the server shows its own certificate before it
    notices that the client has none.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.set_alpn_protocols([HTTP2])
    if authority is None:
        context.verify_mode = ssl.CERT_NONE
    else:
        context.load_verify_locations(cadata=authority.decode("ascii", "ignore"))
    with socket.create_connection((endpoint.ip, endpoint.port), seconds) as plain:
        try:
            with context.wrap_socket(plain) as secured:
                return secured.selected_alpn_protocol() == HTTP2
        except ssl.SSLCertVerificationError:
            raise
        except ssl.SSLError, ConnectionError:
            return False


def _serves_election(endpoint: Endpoint, seconds: float) -> bool:
    """Return whether a gRPC server without TLS at `endpoint` offers hadelect's Election service."""
    with grpc.insecure_channel(endpoint.target, OPTIONS) as channel:
        try:
            HealthStub(channel).Check(HealthCheckRequest(service=ELECTION), timeout=seconds)
        except grpc.RpcError:
            return False
    return True


# --- Ask a running member for its settings. Its files may have changed since its start. ---


@frozen_struct
class InForce:
    """The settings that a running member reports."""

    member: str
    pool: str
    arbitration: str
    controllee: str
    replicates: bool


def ask_at(target: str, seconds: float) -> InForce | None:
    """Ask a member for its settings, without TLS.

    `target` is the gRPC address of a TCP port, or `unix:PATH`. Return None if the member does not
    answer within `seconds`.
    """
    with grpc.insecure_channel(target, OPTIONS) as channel:
        return _ask(channel, seconds)


def ask_with_tls(endpoint: Endpoint, host: str, pair: KeyPair, seconds: float) -> InForce | None:
    """Ask a member for its settings, with TLS.

    The member's certificate must be valid for `host`. Return None if the member does not answer
    within `seconds`, or if one side rejects the other side's certificate.
    """
    credentials = grpc.ssl_channel_credentials(pair.ca, pair.key, pair.cert)
    with grpc.secure_channel(endpoint.target, credentials, [*OPTIONS, *expecting(host)]) as channel:
        return _ask(channel, seconds)


def _ask(channel: grpc.Channel, seconds: float) -> InForce | None:
    try:
        view = ControlStub(channel).Status(StatusRequest(), timeout=seconds)
    except grpc.RpcError:
        return None
    name = next((row.controllee.name for row in view.members if row.controllee.name), "")
    return InForce(view.answered_by, view.pool, view.arbitration, name, bool(view.replication))
