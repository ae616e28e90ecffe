"""The codec of the flight record writes every field, and refuses what does not fit the type."""

from enum import Enum
from typing import Any, NewType

import pytest

from hadelect.core.frozen import frozen_struct
from hadelect.core.record import NotPlain, decode, encode

Number = NewType("Number", int)


class Colour(Enum):
    RED = "red"


@frozen_struct
class Leaf:
    number: Number = Number(0)
    colour: Colour = Colour.RED
    name: str | None = None


@frozen_struct
class Other:
    yes: bool


@frozen_struct
class Tree:
    leaves: tuple[Leaf, ...]
    pair: tuple[str, int]
    one: Leaf | Other
    maybe: Leaf | None = None


TREE = Tree((Leaf(Number(1)), Leaf(name="x")), ("a", 2), Other(yes=True), Leaf())
PLAIN: dict[str, Any] = {
    "leaves": [
        {"number": 1, "colour": "red", "name": None},
        {"number": 0, "colour": "red", "name": "x"},
    ],
    "pair": ["a", 2],
    "one": {"is": "Other", "yes": True},
    "maybe": {"is": "Leaf", "number": 0, "colour": "red", "name": None},
}


def test_every_field_is_written_and_read() -> None:
    """Defaults are written too, so that a new default does not change an old record."""
    assert encode(Tree, TREE) == PLAIN
    assert decode(Tree, PLAIN) == TREE
    bare = Tree((), ("", 0), Leaf())
    assert decode(Tree, encode(Tree, bare)) == bare


@pytest.mark.parametrize(
    ("changes", "says"),
    [
        ({"leaves": None}, ".leaves is None, not a list of 1"),
        ({"leaves": [{"number": True, "colour": "red", "name": None}]}, ".number is True, not int"),
        ({"leaves": [{"number": 1, "colour": "blue", "name": None}]}, "'blue', not Colour"),
        ({"leaves": [{"number": 1, "colour": 7, "name": None}]}, "is 7, not Colour"),
        ({"leaves": [{"number": 1, "colour": "red"}]}, "missing or unknown here: name"),
        ({"leaves": [3]}, ".leaves[0] is 3, not Leaf"),
        ({"pair": ["a"]}, ".pair is ['a'], not a list of 2"),
        ({"one": {"is": "Tree"}}, ".one is 'Tree', none of Leaf, Other"),
        ({"one": 5}, ".one is None, none of Leaf, Other"),
        ({"more": 1}, "missing or unknown here: more"),
    ],
)
def test_a_wrong_value_is_named_with_its_place(changes: dict[str, Any], says: str) -> None:
    with pytest.raises(NotPlain) as refused:
        decode(Tree, {**PLAIN, **changes})
    assert says in str(refused.value)


def test_a_wrong_value_at_the_top_is_named_too() -> None:
    with pytest.raises(NotPlain, match="it is 5, not str"):
        decode(str, 5)


@pytest.mark.parametrize("kind", [float, dict[str, int], int | bool, Leaf | int])
def test_a_type_without_a_codec_raises_a_type_error(kind: Any) -> None:
    with pytest.raises(TypeError, match="no codec for"):
        encode(kind, None)
