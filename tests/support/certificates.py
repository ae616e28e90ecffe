"""Real certificates, made by openssl."""

import subprocess
from datetime import UTC, datetime, timedelta
from pathlib import Path

from hadelect.config.model import TlsSpec
from tests.support import needs

AUTHORITY = """
[ca]
default_ca = ours
[ours]
certificate = ca.pem
private_key = ca.key
database = index
new_certs_dir = .
rand_serial = yes
unique_subject = no
default_md = sha256
policy = any
[any]
commonName = supplied
"""


P_256 = "ec -pkeyopt ec_paramgen_curve:prime256v1"  # A kind of key, as `openssl req` takes it.


def certify(home: Path, name: str, days: int = 2, first: int = 0, key: str = P_256) -> TlsSpec:
    """Issue a certificate for `name`, such as IP:127.0.0.1. Each `home` has its own authority.

    The certificate is valid from `first` days after now until `days` days after now.
    """
    if not (home / "ca.pem").exists():
        authority(home, "ca")
    stem = name.replace(":", "_")
    # Only OpenSSL 3 adds the second extension by itself.
    (home / f"{stem}.ext").write_text(f"subjectAltName={name}\nauthorityKeyIdentifier=keyid")
    openssl(home, f"req -newkey {key} -nodes -subj /CN=member -keyout {stem}.key -out {stem}.csr")
    (home / "ca.conf").write_text(AUTHORITY)
    (home / "index").touch()
    begins, ends = (
        (datetime.now(UTC) + timedelta(days=day)).strftime("%Y%m%d%H%M%SZ")
        for day in (min(first, days - 1), days)
    )
    openssl(
        home,
        f"ca -batch -config ca.conf -startdate {begins} -enddate {ends} -in {stem}.csr"
        f" -extfile {stem}.ext -notext -out {stem}.pem",
    )
    return TlsSpec(home / f"{stem}.pem", home / f"{stem}.key", home / "ca.pem")


def authority(home: Path, stem: str, days: int = 99) -> Path:
    """Make the certificate of an authority, and return its path."""
    signed = f"-x509 -days {days} -subj /CN=test-{stem} -keyout {stem}.key -out {stem}.pem"
    openssl(home, f"req -newkey {P_256} -nodes {signed}")
    return home / f"{stem}.pem"


def openssl(home: Path, words: str) -> None:
    needs.program("openssl").require()
    subprocess.run(["openssl", *words.split()], cwd=home, check=True, capture_output=True)
