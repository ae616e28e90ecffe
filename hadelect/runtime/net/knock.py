"""Finds out who answers at a member's port, without taking part in its pool.

A failed handshake does not tell a hadelect of another authority from a machine that is going down.
So this file knocks without a certificate, first with TLS and then without. Behind TLS it cannot ask
anything, so it takes every server that offers HTTP/2 there for a hadelect.
"""

import socket
import ssl
from enum import Enum, auto

import grpc
from grpc_health.v1.health_pb2 import HealthCheckRequest
from grpc_health.v1.health_pb2_grpc import HealthStub

from hadelect.core.frozen import frozen_struct
from hadelect.pb.control_pb2 import StatusRequest
from hadelect.pb.control_pb2_grpc import ControlStub
from hadelect.runtime.net.tls import KeyPair, expecting
from hadelect.runtime.net.transport import Endpoint

ELECTION = "hadelect.v1.Election"
HTTP2 = "h2"
OPTIONS = (("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1))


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
            if authority is None:
                return Found.OTHER_AUTHORITY
            is_there = _speaks_grpc_with_tls(endpoint, authority, seconds)
            return Found.OUR_AUTHORITY if is_there else Found.NOBODY  # It may be going down.
    except ssl.SSLCertVerificationError:
        return Found.OTHER_AUTHORITY
    except OSError:
        return Found.NOBODY
    return Found.WITHOUT_TLS if _serves_election(endpoint, seconds) else Found.NOBODY


def _speaks_grpc_with_tls(endpoint: Endpoint, authority: bytes | None, seconds: float) -> bool:
    """Return whether a TLS server offers gRPC there. Raises OSError if nobody answers in time.

    Raises SSLCertVerificationError if `authority` has not signed the server's certificate. In
    TLS 1.3 the server has shown its certificate before it misses ours.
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
        except (ssl.SSLError, ConnectionError):
            return False


def _serves_election(endpoint: Endpoint, seconds: float) -> bool:
    """Return whether gRPC's health service there knows hadelect's election."""
    with grpc.insecure_channel(endpoint.target, OPTIONS) as channel:
        try:
            HealthStub(channel).Check(HealthCheckRequest(service=ELECTION), timeout=seconds)
        except grpc.RpcError:
            return False
    return True


# --- With which settings does that member run? Its files may have changed since its start. ---


@frozen_struct
class InForce:
    """What a running member says about itself."""

    member: str
    pool: str
    arbitration: str
    controllee: str
    replicates: bool


def ask_at(target: str, seconds: float) -> InForce | None:
    """Ask without TLS, at a port or at `unix:PATH`. Return None if there is no answer."""
    with grpc.insecure_channel(target, OPTIONS) as channel:
        return _ask(channel, seconds)


def ask_with_tls(endpoint: Endpoint, host: str, pair: KeyPair, seconds: float) -> InForce | None:
    """Return None if there is no answer, or if one side does not accept the other's certificate."""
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
