"""Commands and units in messages include the name of the pool."""

import pytest

from hadelect.core.texts import pool_name
from hadelect.core.texts.pool_name import HAD_UNIT, HADELECT


@pytest.fixture(autouse=True)
def _no_name_afterwards():
    yield
    pool_name.choose("")


@pytest.mark.parametrize(
    ("name", "words"),
    [
        ("", "hadelect, hadelect-had, the pool without a name"),
        ("q", "hadelect --pool-name q, hadelect-had@q, the pool q"),
    ],
)
def test_the_command_and_the_unit_name_the_chosen_pool(name, words):
    pool_name.choose(name)
    assert f"{HADELECT}, {HAD_UNIT}, {pool_name.in_words(pool_name.chosen())}" == words


@pytest.mark.parametrize("name", ["Q", "-q", "a b", "../q", "q" * 33])
def test_a_name_that_would_need_quoting_is_refused(name):
    with pytest.raises(ValueError, match="is not a valid name for a pool"):
        pool_name.choose(name)
    assert pool_name.chosen() == ""
