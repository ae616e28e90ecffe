"""Makes a pool's certificate authority, and issues and inspects certificates.

New keys are ECDSA on P-256.
"""

import ipaddress
import re
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Self

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from hadelect.admin.setup.files import content_of
from hadelect.config.values import is_literal
from hadelect.core.texts.pool_name import HADELECT
from hadelect.net.expiry import OWN_AUTHORITY
from hadelect.net.tls import KeyPair, TlsError, admits, try_pair
from hadelect.schedulers.recipe import SetupError
from hadelect.system.manual import manual

DAYS = 5 * 365
AUTHORITY_DAYS = 30 * 365
# A new certificate is backdated by this time, because the machines' clocks may differ.
CLOCKS_DIFFER = timedelta(days=1)
LONGEST_COMMON_NAME = 64
PEM = serialization.Encoding.PEM
PRIVATE_KEY = re.compile(rb"-----BEGIN ([A-Z ]*PRIVATE KEY)-----.*?-----END \1-----\s*", re.DOTALL)

type Certificate = x509.Certificate
Key = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey


@dataclass(frozen=True, slots=True)
class Identity:
    """One machine's certificate, private key and trusted authorities, each as PEM."""

    cert: bytes
    key: bytes
    ca: bytes

    def is_whole_for(self, host: str) -> bool:
        """Return whether the certificate is for `host`, matches the key, and is signed by `ca`."""
        try:
            cert, key = certificates_in(self.cert)[0], _key_in(self.key)
            return (
                is_signed_by(cert, certificates_in(self.ca))
                and cert.public_key() == key.public_key()
                and plain_name(host) in names_of(cert)
            )
        except SetupError, ValueError, UnsupportedAlgorithm:
            return False

    def require_usable(self, hosts: Sequence[str]) -> None:
        """Raise SetupError unless a member with these names could start with this identity now.

        `hosts` is empty for a client, whose name nobody checks.
        """
        cert = certificates_in(self.cert)[0]
        begins, ends = cert.not_valid_before_utc, cert.not_valid_after_utc
        if not begins <= _now() <= ends:
            raise SetupError(
                f"the new certificate is valid from {begins:%Y-%m-%d} to {ends:%Y-%m-%d}, and this"
                f" machine's clock says {_now():%Y-%m-%d}; correct the clock, or get a new file"
                f" from `{HADELECT} certs issue`"
            )
        if hosts and is_of_client(cert):
            raise SetupError(
                f"the new certificate is for a client, and this machine is the member {hosts[0]};"
                " bring the right file"
            )
        for host in dict.fromkeys(hosts):
            try:
                try_pair(KeyPair(self.cert, self.key, self.ca), host)
            except TlsError as error:
                raise SetupError(f"the new certificate would not work here: {error}") from error


@dataclass(frozen=True, slots=True)
class Authority:
    """The certificate and the private key with which a pool signs certificates."""

    cert: x509.Certificate
    key: Key
    trusted: bytes  # The content for HAD_TLS_CA: this certificate, and perhaps other authorities.

    @classmethod
    def new(cls, pool: str) -> Self:
        key, name = ec.generate_private_key(ec.SECP256R1()), _name(f"{OWN_AUTHORITY} {pool}")
        usage = x509.KeyUsage(False, False, False, False, False, True, True, False, False)
        cert = (
            _builder(name, name, key, _now() + timedelta(days=AUTHORITY_DAYS))
            .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
            .add_extension(usage, critical=True)
            .sign(key, hashes.SHA256())
        )
        return cls(cert, key, cert.public_bytes(PEM))

    @classmethod
    def of(cls, trusted: bytes, key_pem: bytes) -> Self:
        """Return the authority among the certificates in `trusted` that has this private key.

        Raises SetupError if there is none.
        """
        key = _key_in(key_pem)
        for cert in certificates_in(trusted):
            if cert.public_key() == key.public_key():
                # Other machines get `trusted`, so it must not contain a private key.
                return cls(cert, key, PRIVATE_KEY.sub(b"", trusted))
        raise SetupError(
            "the key belongs to no authority in HAD_TLS_CA; it may be left from an earlier pool."
            " Run this where the first init ran,"
            f" or give `{HADELECT} certs` the right key: --ca-key"
        )

    @property
    def key_pem(self) -> bytes:
        return _pem_of(self.key)

    def issue(self, hosts: Sequence[str], days: int = DAYS, *, is_client: bool = False) -> Identity:
        """Return a new key, and a certificate for these hosts that is valid for `days`.

        The certificate expires with the authority at the latest. Raises SetupError if the authority
        has expired.
        """
        end = min(_now() + timedelta(days=days), self.cert.not_valid_after_utc)
        if end <= _now():
            steps = manual("admin/security.md", "Replacing the authority")
            raise SetupError(f"the authority's certificate has expired; follow {steps}")
        key = ec.generate_private_key(ec.SECP256R1())
        names = [_alternative_name(host) for host in dict.fromkeys(map(plain_name, hosts))]
        uses = [ExtendedKeyUsageOID.CLIENT_AUTH]
        uses += [] if is_client else [ExtendedKeyUsageOID.SERVER_AUTH]
        signer = x509.AuthorityKeyIdentifier.from_issuer_public_key(self.key.public_key())
        cert = (
            _builder(_name(hosts[0]), self.cert.subject, key, end)
            .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
            .add_extension(x509.SubjectAlternativeName(names), critical=False)
            .add_extension(x509.ExtendedKeyUsage(uses), critical=False)
            .add_extension(signer, critical=False)
            .sign(self.key, hashes.SHA256())
        )
        return Identity(cert.public_bytes(PEM), _pem_of(key), self.trusted)


def certificates_in(pem: bytes) -> list[x509.Certificate]:
    """Raise SetupError if the text has no certificate."""
    try:
        return x509.load_pem_x509_certificates(pem)
    except ValueError, x509.InvalidVersion:
        raise SetupError(
            f"a file holds no certificate in PEM; `{HADELECT} check config` says which"
        ) from None


def certificates_at(path: Path) -> list[x509.Certificate]:
    """Raise SetupError if the file is missing or has no certificate."""
    content = content_of(path)
    if content is None:
        raise SetupError(f"{path} does not exist; `{HADELECT} check config` says more")
    try:
        return certificates_in(content)
    except SetupError:
        raise SetupError(f"{path} is damaged: it holds no certificate in PEM") from None


def certificate_if_any(path: Path) -> x509.Certificate | None:
    """Return None for a missing or damaged file, so that such a file can be replaced."""
    try:
        return certificates_at(path)[0]
    except SetupError:
        return None


def certificate_of(der: bytes) -> x509.Certificate | None:
    """Return the certificate that a server has shown, or None if it cannot be understood."""
    try:
        cert = x509.load_der_x509_certificate(der)
        names_of(cert)
    except ValueError, x509.InvalidVersion, x509.DuplicateExtension:
        return None
    return cert


def keys_in(pem: bytes) -> bytes:
    """Return only the private keys in this PEM text."""
    return b"".join(found[0] for found in PRIVATE_KEY.finditer(pem))


def names_of(cert: x509.Certificate) -> list[str]:
    """Return the certificate's hosts, or its subject if it lists no hosts."""
    for extension in cert.extensions:
        if isinstance(extension.value, x509.SubjectAlternativeName):
            return [plain_name(str(name.value)) for name in extension.value]
    return [cert.subject.rfc4514_string()]


def is_of_client(cert: x509.Certificate) -> bool:
    """Return whether the certificate is only for a client, so that no daemon can listen with it."""
    uses = [one.value for one in cert.extensions if isinstance(one.value, x509.ExtendedKeyUsage)]
    return any(ExtendedKeyUsageOID.SERVER_AUTH not in one for one in uses)


def is_for(cert: x509.Certificate, host: str) -> bool:
    return admits(set(names_of(cert)), host)


def is_signed_by(cert: x509.Certificate, authorities: Sequence[x509.Certificate]) -> bool:
    return any(_has_signed(one, cert) for one in authorities)


def _has_signed(authority: x509.Certificate, cert: x509.Certificate) -> bool:
    try:
        cert.verify_directly_issued_by(authority)
    except ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm:
        return False
    return True


def _key_in(pem: bytes) -> Key:
    try:
        key = serialization.load_pem_private_key(pem, None)
    except ValueError, TypeError, UnsupportedAlgorithm:
        key = None
    if not isinstance(key, Key):
        raise SetupError("the key must be ECDSA or RSA, in PEM, and not encrypted")
    return key


def _pem_of(key: Key) -> bytes:
    return key.private_bytes(PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())


def _builder(
    name: x509.Name, issuer: x509.Name, key: Key, end: datetime
) -> x509.CertificateBuilder:
    public, serial = key.public_key(), x509.random_serial_number()
    builder = x509.CertificateBuilder(issuer, name, public, serial, _now() - CLOCKS_DIFFER, end)
    return builder.add_extension(x509.SubjectKeyIdentifier.from_public_key(public), critical=False)


def _name(text: str) -> x509.Name:
    short = text.encode("ascii", "replace").decode()[:LONGEST_COMMON_NAME]
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, short)])


def _alternative_name(host: str) -> x509.GeneralName:
    return x509.IPAddress(ipaddress.ip_address(host)) if is_literal(host) else x509.DNSName(host)


def plain_name(host: str) -> str:
    """Return the host as a certificate spells it: a lower-case name or a normalised IP address."""
    return str(ipaddress.ip_address(host.partition("%")[0])) if is_literal(host) else host.lower()


def _now() -> datetime:
    return datetime.now(UTC)
