"""A frozen struct behaves like a frozen dataclass."""

import pickle
from functools import cached_property

import pytest

from hadelect.core.effects import Record
from hadelect.core.events import Tick
from hadelect.core.frozen import as_stored, asdict, frozen_struct, names_of, replace
from hadelect.core.member import step
from hadelect.core.state import State
from tests.core.member import LISTEN_MS, Member, rules_of


@frozen_struct
class Point:
    x: int
    y: int = 0

    def __str__(self) -> str:
        return f"{self.x}/{self.y}"


@frozen_struct
class Line:
    ends: tuple[Point, ...]

    @cached_property
    def length(self) -> int:
        return self.ends[-1].x - self.ends[0].x


@frozen_struct
class Place:
    x: int
    y: int = 0


def test_a_value_is_compared_hashed_printed_and_pickled_by_its_type_and_fields() -> None:
    assert Point(1) == Point(x=1, y=0)
    assert hash(Point(1)) == hash(Point(1, 0))
    assert Point(1) != Point(1, 1)
    assert Point(1) != Place(1)  # type: ignore[comparison-overlap]
    assert repr(Point(1)) == "Point(x=1, y=0)"
    assert str(Point(1)) == "1/0"
    assert pickle.loads(pickle.dumps(Point(1))) == Point(1)


def test_a_value_does_not_change() -> None:
    point = Point(1)
    with pytest.raises(AttributeError):
        point.x = 2  # type: ignore[misc]
    with pytest.raises(TypeError):
        Point()  # type: ignore[call-arg]
    assert replace(point, y=5) == Point(1, 5)
    assert point == Point(1)


def test_a_changed_copy_does_not_inherit_a_cached_property() -> None:
    line = Line((Point(1), Point(4)))
    assert line.length == 3
    assert replace(line, ends=(Point(1), Point(9))).length == 8


def test_the_fields_of_a_frozen_struct_can_be_listed() -> None:
    assert names_of(Point) == ("x", "y")
    assert asdict(Line((Point(1),))) == {"ends": (Point(1),)}


def test_a_step_leaves_the_old_state_unchanged_and_returns_a_frozen_one() -> None:
    member = Member(rules_of())
    before, copy, now = member.state, replace(member.state), member.now + LISTEN_MS
    after = step(member.rules, before, Tick(now), now).state
    assert before == copy != after
    assert type(before) is type(after) is State
    with pytest.raises(AttributeError):
        after.term = 7


def test_a_renamed_field_keeps_its_name_on_disk() -> None:
    assert as_stored(Record(started_without_record=True))["forgetful"] is True
