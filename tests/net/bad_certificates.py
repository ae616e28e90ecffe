"""Certificates and keys that a member must refuse, each with a part of the expected message."""

import os
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from hadelect.config.model import TlsSpec
from hadelect.core.frozen import replace
from tests.support.certificates import certify


def encrypted(tls: TlsSpec) -> TlsSpec:
    key = tls.key.with_name("encrypted.key")
    words = f"pkcs8 -topk8 -in {tls.key} -passout pass:secret -out {key}"
    subprocess.run(["openssl", *words.split()], check=True, capture_output=True)
    return replace(tls, key=key)


CURVE = "ec -pkeyopt ec_paramgen_curve:"  # A kind of key, as `openssl req` takes it.
BAD_CERTIFICATES: list[tuple[Callable[[TlsSpec, Path], TlsSpec], str]] = [
    (lambda _, home: certify(home, "IP:127.0.0.1", days=-1), "has expired; this machine's clock"),
    (lambda _, home: certify(home, "IP:127.0.0.1", days=9, first=1), "is not yet valid"),
    (lambda _, home: certify(home, "DNS:cm9.example"), "it is for cm9.example, members expect 127"),
    (lambda tls, home: replace(certify(home, "DNS:cm9.example"), cert=tls.cert), "mismatch"),
    (lambda _, home: certify(home, "IP:127.0.0.1", key=f"{CURVE}P-224"), "use ECDSA keys on"),
    (lambda tls, _: encrypted(tls), "unencrypted"),
    (lambda tls, home: replace(tls, key=home / "missing"), "No such file"),
    (lambda tls, _: replace(tls, cert=Path(os.devnull)), "HAD_TLS_CERT"),
    (lambda tls, _: replace(tls, ca=Path(os.devnull)), "HAD_TLS_CA: it holds no certificate"),
    (lambda tls, _: replace(tls, ca=tls.cert), "unable to get"),
]
each_bad_certificate = pytest.mark.parametrize(("spoil", "words"), BAD_CERTIFICATES)
