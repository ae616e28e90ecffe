"""Says when a machine's certificates expire, and from when on hadelect warns of that.

The dates are read from the files, because the module `ssl` shows a certificate only after it has
verified that certificate, which fails for an expired one. Nothing is verified here.
"""

import base64
import contextlib
import re
from collections.abc import Iterator
from datetime import UTC, datetime

from hadelect.config.model import TlsSpec
from hadelect.core.fault_names import FaultName
from hadelect.core.frozen import frozen_struct
from hadelect.core.reported_fault import NO_FAULT, ReportedFault
from hadelect.core.texts.pool_name import HADELECT
from hadelect.system.text import counted

NEVER = float("inf")
DAY = 86_400
WARNED = 14 * DAY  # The longest warning before an expiry.
# Programs usually renew a short-lived certificate when a third of its lifetime is left. An earlier
# warning would be a false alarm.
WARNED_SHARE = 1 / 4
# The shortest warning for a certificate of hadelect's own authority, which a person must renew.
WARNED_BY_HAND = 2 * DAY
OWN_AUTHORITY = "hadelect pool"  # The beginning of that authority's name.

# Why a connection has failed.
EXPIRED_THERE = "its certificate, or that of its authority, has expired"
EXPIRED_HERE = "the certificate of this machine, or that of its authority, has expired"
GRPC_SAYS_EXPIRED = "certificate has expired"


@frozen_struct
class Validity:
    """One certificate's names as DER, and its times in seconds since 1970."""

    subject: bytes
    issuer: bytes
    begins: float
    ends: float

    @property
    def warns_at(self) -> float:
        least = WARNED_BY_HAND if OWN_AUTHORITY.encode() in self.issuer else 0
        return self.ends - min(WARNED, max(least, WARNED_SHARE * (self.ends - self.begins)))


@frozen_struct
class Expiry:
    """The certificates that must all be valid for a machine to connect."""

    own: tuple[Validity, ...] = ()  # From HAD_TLS_CERT, with the intermediate certificates.
    authorities: tuple[Validity, ...] = ()

    @property
    def at(self) -> float:
        return min((one.ends for one in (*self.own, *self.authorities)), default=NEVER)

    @property
    def warns_at(self) -> float:
        return min((one.warns_at for one in (*self.own, *self.authorities)), default=NEVER)

    def fault(self, now: float) -> ReportedFault:
        """Return the fault of a certificate that has expired or expires soon, or NO_FAULT."""
        # If both end at once, the authority is named, because a renewal would not help.
        due = [one for one in (*self.authorities, *self.own) if now > one.warns_at]
        if not due:
            return NO_FAULT
        first = min(due, key=lambda one: one.ends)
        name, ends = FaultName.CERTIFICATE_EXPIRED, "has expired"
        if now < first.ends:
            days = int((first.ends - now) // DAY)
            name = FaultName.CERTIFICATE_EXPIRES
            ends = f"expires in {counted(days, 'day') if days else 'less than a day'}"
        what, remedy = "the certificate (HAD_TLS_CERT)", "renew it"
        if first in self.authorities:
            what, remedy = "the authority's certificate (HAD_TLS_CA)", "replace the authority"
        day = datetime.fromtimestamp(first.ends, UTC)
        return ReportedFault(
            name,
            f"{what} {ends} ({day:%Y-%m-%d %H:%M} UTC), and new connections need it;"
            f" `{HADELECT} help {name}` says how to {remedy}",
        )


def expiry_of(cert: bytes, ca: bytes) -> Expiry:
    """Return the expiry for these contents of HAD_TLS_CERT and HAD_TLS_CA.

    While a pool changes its authority, HAD_TLS_CA has two. Only the one that has signed matters.
    """
    chain = list(own := tuple(_certificates_in(cert)))
    # Of several authorities with one name, the one that expires last stays in the dictionary.
    trusted = {one.subject: one for one in sorted(_certificates_in(ca), key=lambda one: one.ends)}
    while signers := [trusted.pop(one.issuer) for one in chain if one.issuer in trusted]:
        chain += signers
    # No signer is found if its name is encoded in two ways.
    latest = sorted(trusted.values(), key=lambda one: one.ends)[-1:]
    return Expiry(own, tuple(chain[len(own) :] or latest))


def expiry_in_files(tls: TlsSpec | None) -> Expiry:
    """Return the expiry of the files on disk. Files that cannot be read never expire."""
    try:
        return expiry_of(tls.cert.read_bytes(), tls.ca.read_bytes()) if tls else Expiry()
    except OSError:
        return Expiry()


# --- The first fields of an X.509 certificate (RFC 5280, section 4.1) ---

_PEM = re.compile(rb"-----BEGIN [A-Z0-9 ]*CERTIFICATE-----([^-]*)-----END")
_VERSION, _UTC_TIME, _LONG_LENGTH = 0xA0, 0x17, 0x80


def _certificates_in(pem: bytes) -> Iterator[Validity]:
    for text in _PEM.findall(pem):
        with contextlib.suppress(ValueError):  # The handshake reports a damaged certificate.
            yield _validity(base64.b64decode(text))


def _validity(der: bytes) -> Validity:
    (_, certificate), *_ = _elements(der)
    (_, signed), *_ = _elements(certificate)
    fields = [content for tag, content in _elements(signed) if tag != _VERSION]
    _serial, _algorithm, issuer, times, subject = fields[:5]
    begins, ends = (_seconds(*time) for time in _elements(times))
    return Validity(subject, issuer, begins, ends)


def _elements(der: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the tag and the content of each element in a row of DER elements."""
    while der:
        tag, length = der[:2]
        start = 2
        if length >= _LONG_LENGTH:
            start += length - _LONG_LENGTH
            length = int.from_bytes(der[2:start])
        yield tag, der[start : start + length]
        der = der[start + length :]


def _seconds(tag: int, digits: bytes) -> float:
    text = digits.decode()
    if tag == _UTC_TIME:  # Its year has two digits.
        text = ("20" if text < "50" else "19") + text
    return datetime.fromisoformat(f"{text[:8]}T{text[8:]}").timestamp()
