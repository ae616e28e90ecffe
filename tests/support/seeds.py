"""Shares many seeds out among `make test`, `make test-all` and `make test-release`."""

from collections.abc import Sequence

import pytest

MANY = 20
RELEASE = (pytest.mark.full, pytest.mark.release)


def few_first(seeds: Sequence[int], few: int) -> list:
    """Return parameters, of which `make test` runs the first `few`.

    `make test-all` runs the others. Of a range of MANY seeds or more, it runs only a tenth.
    """
    usual = len(seeds) // 10 if isinstance(seeds, range) and len(seeds) >= MANY else len(seeds)
    return [
        pytest.param(
            seed, marks=() if turn < few else pytest.mark.full if turn < usual else RELEASE
        )
        for turn, seed in enumerate(seeds)
    ]
