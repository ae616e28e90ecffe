"""Hypothesis strategies that damage valid bytes, for the tests of parsers."""

from hypothesis import HealthCheck, settings
from hypothesis import strategies as st

FUZZ_SETTINGS = settings(max_examples=150, suppress_health_check=list(HealthCheck))
# Inputs that often break parsers: deep nesting, invalid Unicode, delimiters and huge numbers.
TRICKY_BYTES = st.sampled_from(
    [
        b"[" * 900,
        b"{" * 900,
        b"\xff",
        b"\xed\xa0\x80",
        b"\\ud800",
        b"\0",
        b"\n",
        b"\r\n",
        b'"',
        b"}",
        b"[]",
        b"{}",
        b"null",
        b"true",
        b"1e999",
        b"-1",
        b"9" * 30,
        b"9" * 5000,
        b"NaN",
        b"\xef\xbb\xbf",
    ]
)


@st.composite
def damaged(draw: st.DrawFn, valid: st.SearchStrategy[bytes]) -> bytes:
    """Replace one to four short parts of a valid input."""
    data = draw(valid)
    for _ in range(draw(st.integers(1, 4))):
        start = draw(st.integers(0, len(data)))
        end = draw(st.integers(start, min(len(data), start + 12)))
        middle = draw(st.one_of(st.binary(max_size=8), TRICKY_BYTES, st.just(data[start:end] * 2)))
        data = data[:start] + middle + data[end:]
    return data


def any_bytes(*valid: bytes) -> st.SearchStrategy[bytes]:
    return st.one_of(st.binary(max_size=200), damaged(st.sampled_from(valid)), TRICKY_BYTES)
