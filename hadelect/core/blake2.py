"""Computes BLAKE2b with a digest of 8 bytes, the same on every build of Python.

The flight record stores these digests, so their values must never change. In FIPS mode, RHEL's
hashlib has only the BLAKE2b of 64 bytes, and a shorter digest is not a part of the longer one. On
such a system we compute the digest ourselves, by RFC 7693. The digest only tells two decisions
apart, and protects nothing.
"""

import hashlib
import struct
from math import isqrt

_DIGEST_BYTES = 8
_BLOCK_BYTES = 128
_WORD = (1 << 64) - 1
# The first 64 bits after the point of the square roots of the first eight primes (section 2.6).
_IV = tuple(isqrt(prime << 128) & _WORD for prime in (2, 3, 5, 7, 11, 13, 17, 19))
# Each round takes the 16 words of a block in this order, one hex digit each (section 2.7).
_SIGMA = (
    "0123456789abcdef",
    "ea489fd61c02b753",
    "b8c052fdae367194",
    "7931dcbe265a40f8",
    "905724afe1bc683d",
    "2c6a0b834d75fe19",
    "c51fed4a0763928b",
    "db7ec13950f4862a",
    "6fe9b308c2d714a5",
    "a2847615fb9e3cd0",
)
# Each round mixes the four columns and then the four diagonals of a square of 16 words.
_COLUMNS = ((0, 4, 8, 12), (1, 5, 9, 13), (2, 6, 10, 14), (3, 7, 11, 15))
_DIAGONALS = ((0, 5, 10, 15), (1, 6, 11, 12), (2, 7, 8, 13), (3, 4, 9, 14))
# Each mixing of the 12 rounds uses four words of the square, and two words of the block.
_MIXINGS = tuple(
    (*line, int(order[2 * at], 16), int(order[2 * at + 1], 16))
    for order in (*_SIGMA, *_SIGMA[:2])
    for at, line in enumerate(_COLUMNS + _DIAGONALS)
)


def short_digest(message: bytes) -> str:
    try:
        return hashlib.blake2b(message, digest_size=_DIGEST_BYTES).hexdigest()
    except AttributeError, TypeError, ValueError:
        # hashlib's BLAKE2b is missing, or is OpenSSL's with a fixed size, or is forbidden.
        return without_hashlib(message)


def without_hashlib(message: bytes) -> str:
    """Compute the digest in pure Python, which is some hundred times slower than hashlib."""
    state = [_IV[0] ^ 0x01010000 ^ _DIGEST_BYTES, *_IV[1:]]
    for begin in range(0, len(message) or 1, _BLOCK_BYTES):
        end = min(begin + _BLOCK_BYTES, len(message))
        block = message[begin:end].ljust(_BLOCK_BYTES, b"\0")
        state = _compress(state, block, end, is_last=end == len(message))
    return state[0].to_bytes(_DIGEST_BYTES, "little").hex()


def _compress(state: list[int], block: bytes, bytes_so_far: int, *, is_last: bool) -> list[int]:
    """Compute the function F of RFC 7693, section 3.2, with the function G written into it."""
    words = struct.unpack("<16Q", block)
    square = [*state, *_IV]
    square[12] ^= bytes_so_far
    square[14] ^= _WORD if is_last else 0
    for i, j, k, m, first, second in _MIXINGS:
        a, b, c, d = square[i], square[j], square[k], square[m]
        for word, turn_d, turn_b in ((words[first], 32, 24), (words[second], 16, 63)):
            a = (a + b + word) & _WORD
            d ^= a
            d = (d >> turn_d | d << (64 - turn_d)) & _WORD
            c = (c + d) & _WORD
            b ^= c
            b = (b >> turn_b | b << (64 - turn_b)) & _WORD
        square[i], square[j], square[k], square[m] = a, b, c, d
    return [state[at] ^ square[at] ^ square[at + 8] for at in range(8)]
