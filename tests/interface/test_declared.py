"""Today's code declares all that the last release has declared."""

import ast

import pytest

from tests.e2e.releases import LAST_RELEASE
from tests.interface.declared import declared
from tests.interface.explain_facts import lines_in
from tests.interface.listing import DECLARED, OBSERVED, Listing, breaches, parsed

# What we have removed on purpose since the last release, in the words of the failing test, such as
# "option hadelect status --old: gone". CHANGELOG.md must tell users what to do about each line.
REMOVED = (
    "fault unnamed: gone",
    "option hadelect certs issue --old-format: gone",
    "option hadelect certs renew --old-format: gone",
)
# What the last release had lost by mistake, so that its listing lacks it.
RESTORED = "topic would_lead | fact member"


def surprises(old: Listing, new: Listing, removed: tuple[str, ...]) -> list[str]:
    """Return the breaches that are not in `removed`, and the lines of `removed` that are stale."""
    found = list(breaches(old, new))
    stale = [f"REMOVED has a stale line: {line}" for line in removed if line not in found]
    return [line for line in found if line not in removed] + stale


def test_the_interface_of_the_last_release_has_only_grown() -> None:
    assert surprises(parsed(DECLARED.read_text()), declared(), REMOVED) == []


def test_what_the_last_release_had_lost_is_back() -> None:
    assert list(breaches(parsed(RESTORED), declared())) == []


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


@pytest.mark.parametrize(
    ("new", "removed", "expected"),
    [
        ("a | x | y", ("b: gone",), []),
        ("a | x\nb", ("a: no longer `y`",), []),
        ("a | x", ("b: gone",), ["a: no longer `y`"]),
        ("b", ("a: no longer `y`",), ["a: gone", "REMOVED has a stale line: a: no longer `y`"]),
        ("a | x | y\nb", ("b: gone",), ["REMOVED has a stale line: b: gone"]),
    ],
)
def test_a_listed_removal_excuses_only_itself(new: str, removed: tuple, expected: list) -> None:
    assert surprises(parsed("a | x | y\nb"), parsed(new), removed) == expected


@pytest.mark.parametrize(
    "body",
    [
        "return reason(Topic.A, x=1, y=2)",
        "named = {'y': 2}; return blocking_reason(Topic.A, x=1, **named)",
        "named: dict = {'x': 1, 'y': 2}; return reason(Topic.A, **named)",
        "return reason(Topic.A, x=1, **more())",
        "make = reason if now else blocking_reason; return make(Topic.A, x=1, y=2)",
        "topic = Topic.A; return reason(topic, x=1, y=2)",
    ],
)
def test_the_facts_of_a_line_are_found_in_each_form_of_call(body: str) -> None:
    source = f"def more(): return {{'y': 2}}\ndef line(now): {body}"
    assert list(lines_in(ast.parse(source))) == [("A", {"x", "y"})]
