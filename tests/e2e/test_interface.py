"""The public interface of a running pool includes that of the last release."""

from collections.abc import Callable

import pytest

from tests.e2e.lab import Lab, PoolSpec
from tests.e2e.releases import ROOT
from tests.interface.listing import OBSERVED, breaches, parsed
from tests.interface.observed import POOL, observed


@pytest.mark.timeout(900)
def test_the_interface_of_the_last_release_has_only_grown(build: Callable[[PoolSpec], Lab]) -> None:
    found = list(breaches(parsed(OBSERVED.read_text()), observed(build(POOL), ROOT)))
    assert not found, "\n".join(found)
