"""Finds out who answers at a member's port, without taking part in its pool.

A failed handshake does not tell a hadelect of another authority from a machine that is going down.
So this file knocks without a certificate, first with TLS and then without.
"""

import socket
import ssl
from enum import Enum, auto

import grpc
from grpc_health.v1.health_pb2 import HealthCheckRequest
from grpc_health.v1.health_pb2_grpc import HealthStub

from hadelect.runtime.net.transport import Endpoint

ELECTION = "hadelect.v1.Election"
HTTP2 = "h2"


class Found(Enum):
    """Who answers at the port."""

    NOBODY = auto()  # The port is closed or silent, or another program uses it.
    WITHOUT_TLS = auto()
    OUR_AUTHORITY = auto()
    OTHER_AUTHORITY = auto()  # Our authority did not sign its certificate, or that has expired.


def knock(endpoint: Endpoint, authority: bytes | None, seconds: float) -> Found:
    """Return who answers there. This blocks for up to three times `seconds`.

    `authority` is the content of HAD_TLS_CA, or None if this member uses no TLS.
    """
    try:
        if _speaks_grpc_with_tls(endpoint, None, seconds):
            is_ours = authority is not None and _speaks_grpc_with_tls(endpoint, authority, seconds)
            return Found.OUR_AUTHORITY if is_ours else Found.OTHER_AUTHORITY
    except OSError:
        return Found.NOBODY
    return Found.WITHOUT_TLS if _serves_election(endpoint, seconds) else Found.NOBODY


def _speaks_grpc_with_tls(endpoint: Endpoint, authority: bytes | None, seconds: float) -> bool:
    """Return whether a TLS server offers gRPC there. Raises OSError if nobody answers in time.

    With an `authority`, that must have signed the server's certificate. In TLS 1.3 the server has
    shown its certificate before it misses ours.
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
        except (ssl.SSLError, ConnectionError):
            return False


def _serves_election(endpoint: Endpoint, seconds: float) -> bool:
    """Return whether gRPC's health service there knows hadelect's election."""
    options = [("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1)]
    with grpc.insecure_channel(endpoint.target, options) as channel:
        try:
            HealthStub(channel).Check(HealthCheckRequest(service=ELECTION), timeout=seconds)
        except grpc.RpcError:
            return False
    return True
