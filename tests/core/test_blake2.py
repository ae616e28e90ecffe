"""The digest of the flight record has the same value with and without hashlib's BLAKE2."""

import hashlib

import pytest

from hadelect.core.blake2 import short_digest, without_hashlib


@pytest.mark.parametrize("length", [0, 1, 127, 128, 129, 255, 256, 257, 5000])
def test_our_digest_is_that_of_hashlib(length: int) -> None:
    """The lengths lie around the ends of a block."""
    message = hashlib.shake_128(b"any bytes").digest(length)
    expected = hashlib.blake2b(message, digest_size=8).hexdigest()
    assert without_hashlib(message) == short_digest(message) == expected


def test_a_python_without_blake2_gives_the_same_digest(monkeypatch: pytest.MonkeyPatch) -> None:
    expected = short_digest(b"effects")
    monkeypatch.delattr(hashlib, "blake2b")
    assert short_digest(b"effects") == expected
