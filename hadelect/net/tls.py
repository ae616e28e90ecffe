"""Loads this member's TLS certificate, and checks that other members will accept it.

It also gives the certificate to gRPC, and warns before the certificate expires.
"""

import asyncio
import os
import secrets
import shlex
import ssl
import stat
import time
from collections.abc import Callable
from collections.abc import Set as AbstractSet
from concurrent.futures import ThreadPoolExecutor
from ipaddress import ip_address
from pathlib import Path
from typing import Any

import grpc
import grpc.aio

from hadelect.config.model import TlsSpec
from hadelect.config.values import is_literal
from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.reported_fault import ReportedFault
from hadelect.core.texts.pool_name import HADELECT
from hadelect.net.expiry import Expiry, expiry_of
from hadelect.supervisor.linux import memory_file

# --- The files of the certificate, and warnings for operators ---


class TlsError(Exception):
    """A certificate or key cannot be used. The text names the remedy."""


@frozen_struct
class KeyPair:
    """A member's certificate, its private key and the authority's certificate, as PEM."""

    cert: bytes
    key: bytes
    ca: bytes
    warnings: tuple[str, ...] = ()

    @property
    def expiry(self) -> Expiry:
        return expiry_of(self.cert, self.ca)


def read(tls: TlsSpec) -> KeyPair:
    """Read the files of the key pair.

    Raises TlsError if a file cannot be read. Do not call this on the event loop, because the disk
    may hang.
    """
    try:
        cert, key, ca = (path.read_bytes() for path in (tls.cert, tls.key, tls.ca))
        warning = _world_readable_warning(tls.key)
    except OSError as error:
        raise TlsError(
            f"HAD_TLS_*: {error.filename}: {error.strerror}; name files that this user may read"
        ) from None
    return KeyPair(cert, key, ca, warnings=(warning,) if warning else ())


def _world_readable_warning(key: Path) -> str:
    """Return a warning if every user of this machine can read the key file, or else ""."""
    mode = key.stat().st_mode
    if not (stat.S_ISREG(mode) and mode & stat.S_IROTH):
        return ""
    return (
        f"HAD_TLS_KEY: every user of this machine can read {key} and pretend to be this member;"
        f" run chmod o= {shlex.quote(str(key))}"
    )


# --- gRPC connections with this certificate ---

SWAP_SECONDS = 0.02  # The first new connection after a renewal waits this long.


class Credentials:
    """This member's certificate, in the form that gRPC servers and clients need.

    TLS is mutual: both sides show a certificate of the same authority. After `renew`, new
    connections use the new certificate, and open streams go on with the old one.
    """

    def __init__(self, pair: KeyPair) -> None:
        self.renew(pair)

    def for_port(self) -> grpc.ServerCredentials:
        """Return the gRPC credentials for one listening port. They follow each renewal."""
        in_use = self._pair

        def renewed() -> grpc.ServerCertificateConfiguration | None:
            """Return gRPC's configuration for a renewed certificate, or None if it is unchanged.

            gRPC calls this before each handshake, and lets no other handshake begin meanwhile.
            """
            nonlocal in_use
            # When gRPC gets a new configuration, it frees the old one, even if another thread is
            # about to begin a handshake with the old one. That handshake then fails, or the process
            # aborts (grpcio 1.86). So gRPC gets a new configuration only after a renewal, and only
            # after a pause in which those threads can begin.
            if self._pair == in_use:
                return None
            time.sleep(SWAP_SECONDS)
            in_use = self._pair
            return _configuration(in_use)

        return grpc.dynamic_ssl_server_credentials(
            _configuration(in_use),
            renewed,  # type: ignore[arg-type]  # The stubs lack None, which means "no change".
            require_client_authentication=True,
        )

    @property
    def client(self) -> grpc.ChannelCredentials:
        return grpc.ssl_channel_credentials(self._pair.ca, self._pair.key, self._pair.cert)

    @property
    def authority(self) -> bytes:
        return self._pair.ca

    def renew(self, pair: KeyPair) -> None:
        self._pair = pair
        self.expiry = pair.expiry
        self.warnings = pair.warnings


def _configuration(pair: KeyPair) -> grpc.ServerCertificateConfiguration:
    return grpc.ssl_server_certificate_configuration([(pair.key, pair.cert)], pair.ca)


def credentials(tls: TlsSpec | None, host: str, *, alone: bool = False) -> Credentials | None:
    """Read and check the key pair, or return None if TLS is off. Raises TlsError."""
    if tls is None:
        return None

    return Credentials(read_and_try(tls, host, alone=alone))


# --- Warnings before the certificate expires ---

LOOK_SECONDS = 60.0


def expiry_in_use(tls: Credentials | None) -> Expiry:
    return tls.expiry if tls else Expiry()


def expiry_fault(tls: Credentials | None) -> ReportedFault:
    return expiry_in_use(tls).fault(time.time())


def has_expired(tls: Credentials | None) -> bool:
    return expiry_in_use(tls).at <= time.time()


async def watch_expiry(
    tls: Credentials | None, warn: Callable[[str], None], pause_seconds: float = LOOK_SECONDS
) -> None:
    """Call `warn` whenever there is a new warning that the certificate expires, until cancelled.

    Return at once if TLS is off. The function checks every `pause_seconds` instead of sleeping
    until the date, because somebody may set the wall clock forward.
    """
    message = ""
    while tls is not None:
        text = expiry_fault(tls).text
        if text and text != message:
            warn(text)
        message = text
        await asyncio.sleep(pause_seconds)


def admits(names: AbstractSet[str], host: str) -> bool:
    """Return whether a certificate with these names is valid for `host`, a name or IP address."""
    if is_literal(host):
        address = ip_address(host)
        return any(is_literal(name) and ip_address(name) == address for name in names)
    host = host.lower()
    _, _, domain = host.partition(".")
    return host in names or (bool(domain) and f"*.{domain}" in names)


def expecting(host: str) -> list[tuple[str, Any]]:
    """Return the gRPC channel options that require the server's certificate to name `host`.

    An IP address is put into its shortest form, because gRPC compares the names as text.
    """
    name = str(ip_address(host)) if is_literal(host) else host
    return [("grpc.ssl_target_name_override", name)]


# --- The test of a certificate: at the start, at a reload, and in `hadelect check config` ---
#
# 1. The certificate must work with gRPC, because members talk through gRPC, and gRPC supports fewer
#    kinds of keys than OpenSSL. The test is a real handshake through a Unix socket, with this
#    certificate on both sides.
# 2. OpenSSL is asked first, because it says precisely what is wrong. gRPC only closes the
#    connection.
# 3. A certificate is refused only for its own faults. If the machine is too busy for the test, or
#    has no free file descriptors, the result is a warning.

NOT_YET, ENDED = 9, 10  # X509_V_ERR_CERT_NOT_YET_VALID, X509_V_ERR_CERT_HAS_EXPIRED
# The test usually takes 10 ms. This limit is below the time after which a reload reports a hang.
PATIENCE_SECONDS = 5.0
KEYS = (
    "for members and authority use ECDSA keys on curve P-256 or P-384, or RSA keys (not Ed25519,"
    " P-521 or RSA-PSS)"
)


def read_and_try(tls: TlsSpec, host: str, *, alone: bool = False) -> KeyPair:
    """Read the key pair, and check it with `try_pair`. Raises TlsError."""
    return try_pair(read(tls), host, alone=alone)


def try_pair(pair: KeyPair, host: str, *, alone: bool = False) -> KeyPair:
    """Check `pair`, and return it with any warnings filled in.

    Raises TlsError if OpenSSL or gRPC refuses the certificate for the name `host`. But for a member
    without peers (`alone`), a failure of gRPC's test call is only a warning. gRPC must still be
    able to open a port with the certificate.
    """
    _openssl_accepts(pair, host)
    doubt = _grpc_accepts(pair, host, alone=alone)
    warnings = (*pair.warnings, doubt) if doubt else pair.warnings
    return replace(pair, warnings=warnings)


# --- gRPC: does the certificate work? -------------------------------------------------------------


@frozen_struct
class _Failure:
    """Why a gRPC test call from this process to itself has failed."""

    why: str
    # False if gRPC cannot even listen. Then not even a pool of one member can run.
    has_port: bool = True


def _grpc_accepts(pair: KeyPair, host: str, *, alone: bool) -> str:
    """Return "" if a gRPC test call works, or a warning if the test could not run.

    Raises TlsError if gRPC refuses the certificate. See `try_pair` for the effect of `alone`.
    """
    try:
        failure = _call_fails(Credentials(pair), host)
        # The call fails without TLS too, so the certificate is not at fault.
        if failure and _call_fails(None, host):
            raise TimeoutError(failure.why)
    except TimeoutError as error:
        return (
            "HAD_TLS_CERT: it could not be tried with gRPC, through which members talk"
            f" ({error}): is this machine very busy? {HADELECT} check config tries it again"
        )
    if not failure:
        return ""
    refusal = (
        "HAD_TLS_CERT: members could not talk with it: gRPC refuses it, though OpenSSL accepts it"
        f" ({failure.why}); {KEYS}"
    )
    if alone and failure.has_port:
        return f"{refusal}; this member runs, because it is the only one"
    raise TlsError(refusal)


def _call_fails(tls: Credentials | None, host: str) -> _Failure | None:
    """Start a gRPC server in this process and call it, with TLS unless `tls` is None.

    Return why the call failed, or None if it worked. Raises TimeoutError if the machine is too busy
    for the test.
    """
    address = f"unix-abstract:hadelect-{os.getpid()}-{secrets.token_hex(8)}"
    with ThreadPoolExecutor(1) as unused:  # No method is served: "unimplemented" is success.
        server = grpc.server(unused)
        try:
            if tls is None:
                server.add_insecure_port(address)
            else:
                server.add_secure_port(address, tls.for_port())
        except RuntimeError:
            return _Failure("it cannot open a port with this key", has_port=False)
        try:
            server.start()
            why = _call(address, tls, host)
            return _Failure(why) if why else None
        except RuntimeError as error:  # There are too many threads.
            raise TimeoutError(str(error)) from None
        finally:
            server.stop(None).wait(PATIENCE_SECONDS)


def _call(address: str, tls: Credentials | None, host: str) -> str:
    """Make a gRPC test call to `address`. Return why it failed, or "" if the server was reached.

    Raises TimeoutError if there is no answer in time.
    """
    options = [*expecting(host), ("grpc.enable_http_proxy", 0)]
    with (
        grpc.insecure_channel(address, options)
        if tls is None
        else grpc.secure_channel(address, tls.client, options)
    ) as channel:
        call: Callable[..., object] = channel.unary_unary("/hadelect/Try")
        try:
            call(b"", timeout=PATIENCE_SECONDS)
        except grpc.RpcError as ended:
            code, details = ended.code(), ended.details() or ""
            if code is grpc.StatusCode.DEADLINE_EXCEEDED:
                raise TimeoutError(f"no answer within {PATIENCE_SECONDS:g} s") from None
            if code is not grpc.StatusCode.UNIMPLEMENTED:
                return details.removesuffix(": OK").rpartition(": ")[2].lower() or code.name
    return ""


# --- OpenSSL: what is wrong? ----------------------------------------------------------------------


def _openssl_accepts(pair: KeyPair, host: str) -> None:
    """Test the certificate with an OpenSSL handshake, and check that it is valid for `host`.

    Raises TlsError if a check fails.
    """
    try:
        server, client = (
            _context(pair, ssl.PROTOCOL_TLS_SERVER),
            _context(pair, ssl.PROTOCOL_TLS_CLIENT),
        )
        shown = _shake_hands(server, client)
    except (ssl.SSLError, OSError, ValueError) as error:
        raise TlsError(
            f"HAD_TLS_CERT: members would not accept it ({_error_text(error)});"
            " install a certificate that is valid now, its key, and the authority that signed it"
        ) from error
    names = frozenset(str(entry[1]).lower() for entry in shown.get("subjectAltName", ()))
    if not admits(names, host):
        raise TlsError(
            f"HAD_TLS_CERT: it is for {', '.join(sorted(names)) or 'nobody'}, members expect"
            f" {host}; install one with that subjectAltName"
        )


def _context(pair: KeyPair, protocol: int) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    context.check_hostname = False  # `admits` checks the name, as between members.
    context.verify_mode = ssl.CERT_REQUIRED
    try:
        context.load_verify_locations(cadata=_ascii(pair.ca))
    except (ssl.SSLError, ValueError) as error:
        raise TlsError(
            f"HAD_TLS_CA: it holds no certificate ({_error_text(error)}); install the certificate"
            " of the authority that signed the members' certificates"
        ) from None
    with os.fdopen(memory_file("hadelect-tls"), "wb") as both:  # OpenSSL accepts only paths.
        both.write(pair.cert + b"\n" + pair.key)
        both.flush()
        try:
            context.load_cert_chain(f"/proc/self/fd/{both.fileno()}", password=lambda: b"")
        except ssl.SSLError as error:
            raise TlsError(
                f"HAD_TLS_CERT, HAD_TLS_KEY: they cannot be used together ({_error_text(error)});"
                " install a certificate and the key that it was requested with, unencrypted"
            ) from None
    return context


def _ascii(pem: bytes) -> str:
    """Drop the bytes that are not ASCII, which can occur in comments between the certificates."""
    return pem.decode("ascii", "ignore")


def _shake_hands(server: ssl.SSLContext, client: ssl.SSLContext) -> dict[str, Any]:
    """Run a TLS handshake in memory, and return the server's certificate as the client sees it.

    Raises ssl.SSLError if the handshake fails.
    """
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = [
        client.wrap_bio(to_client, to_server),
        server.wrap_bio(to_server, to_client, server_side=True),
    ]
    for _ in range(3):  # TLS 1.3: the server gets the client's certificate in the third flight.
        for end in ends:
            try:
                end.do_handshake()
            except ssl.SSLWantReadError:
                continue
    return ends[0].getpeercert() or {}


def _error_text(error: Exception) -> str:
    if isinstance(error, ssl.SSLCertVerificationError):
        if error.verify_code in {NOT_YET, ENDED}:
            clock = time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime())
            return f"{error.verify_message}; this machine's clock says {clock}"
        return error.verify_message
    if isinstance(error, ssl.SSLError) and error.reason == "NO_SHARED_CIPHER":
        return f"no cipher for this kind of key: {KEYS}"
    if isinstance(error, ssl.SSLError) and error.reason:
        return error.reason.lower().replace("_", " ")
    return str(error)
