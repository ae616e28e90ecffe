"""Today's code declares all that the last release has declared."""

import pytest

from tests.e2e.releases import LAST_RELEASE
from tests.interface.declared import declared
from tests.interface.listing import DECLARED, OBSERVED, breaches, parsed


def test_the_interface_of_the_last_release_has_only_grown() -> None:
    assert list(breaches(parsed(DECLARED.read_text()), declared())) == []


@pytest.mark.parametrize("file", [DECLARED, OBSERVED], ids=lambda file: file.name)
def test_the_listing_is_that_of_the_last_release(file) -> None:
    assert f"({LAST_RELEASE})" in file.read_text().splitlines()[0]


@pytest.mark.parametrize(
    ("old", "new", "breach"),
    [
        ("a\nb", "a", "b: gone"),
        ("a | choice x | choice y", "a | choice x", "a: no longer `choice y`"),
        ("a | takes no value", "a | takes 1 text", "a: no longer `takes no value`"),
        ("a", "a | requires --b", "a: now `requires --b`"),
        ("a", "a | at most 9", "a: now `at most 9`"),
        ("a | at most 10", "a | at most 9", "a: now `at most 9`"),
        ("a | at least 1 | at most 9", "a | at least 2 | at most 9", "a: now `at least 2`"),
    ],
)
def test_a_loss_is_a_breach(old: str, new: str, breach: str) -> None:
    assert list(breaches(parsed(old), parsed(new))) == [breach]


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("a", "a\nb | requires --c | at most 9"),
        ("a | choice x", "a | choice x | choice y"),
        ("a | requires --b | at most 9", "a"),
        ("a | at least 1 | at most 9", "a | at least 0.5 | at most 10"),
    ],
)
def test_an_addition_is_no_breach(old: str, new: str) -> None:
    assert list(breaches(parsed(old), parsed(new))) == []
