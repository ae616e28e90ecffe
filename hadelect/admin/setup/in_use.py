"""Finds out which certificate a running daemon uses, by connecting to that daemon.

The files on the daemon's machine do not tell this, because the daemon may not have read them yet.
Neither do the issued certificates, because a carried file may never have arrived.

In TLS 1.3, a server shows its certificate before it notices that the client has none, so this needs
no key. Nothing is verified, because the administrator must see an expired or foreign certificate,
too.
"""

import socket
import ssl
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor

from hadelect.admin.setup.certificates import Certificate, certificate_of
from hadelect.config.model import Address, ServiceAddress
from hadelect.config.service_address import resolve_members
from hadelect.net.knock import HTTP2

SECONDS = 3.0  # A machine that is off delays the command by this time.


def certificates_in_use(
    daemons: Iterable[Address], service_address: ServiceAddress | None
) -> dict[Address, Certificate | None]:
    """Ask all daemons at the same time. None stands for a daemon that shows no certificate."""
    asked = list(dict.fromkeys(daemons))
    addresses = resolve_members({daemon.host for daemon in asked}, service_address)

    def ask(daemon: Address) -> Certificate | None:
        shown = (_shown_at(ip, daemon.port) for ip in sorted(addresses.get(daemon.host, ())))
        return next(filter(None, shown), None)

    with ThreadPoolExecutor(len(asked) or 1) as threads:
        return dict(zip(asked, threads.map(ask, asked), strict=True))


def _shown_at(ip: str, port: int) -> Certificate | None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_alpn_protocols([HTTP2])
    try:
        with (
            socket.create_connection((ip, port), SECONDS) as plain,
            context.wrap_socket(plain) as secured,
        ):
            return certificate_of(secured.getpeercert(binary_form=True) or b"")
    except OSError:
        return None
