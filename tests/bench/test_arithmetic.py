"""What the bench computes from what it measured."""

import pytest

from tests.bench.kept import percentile
from tests.bench.lives import Life, gap, overlap


def life(began: int, ended: int | None, pid: int = 1) -> Life:
    return Life(pid, "node", began, ended)


@pytest.mark.parametrize(
    "share, expected", [(0.5, 50), (0.99, 99), (0.991, 100), (1.0, 100), (0.0, 1)]
)
def test_percentile_is_a_measured_value(share: float, expected: int) -> None:
    assert percentile(list(range(100, 0, -1)), share) == expected


def test_p99_of_few_is_the_worst() -> None:
    assert percentile([1.0] * 29 + [7.0], 0.99) == 7.0


@pytest.mark.parametrize(
    "lives, expected",
    [
        ([life(0, 10)], 0),
        ([life(0, 10), life(10, 20)], 0),
        ([life(0, 10), life(7, 20)], 3),
        ([life(0, None), life(90, None)], 10),  # Both still run, so the overlap lasts until now.
        ([life(0, 10), life(0, 10), life(0, 10)], 10),  # Three at once count once.
        ([life(0, 50), life(10, 20), life(15, 30)], 20),
        ([life(0, 100), life(10, 20), life(40, 50)], 20),
    ],
)
def test_overlap_counts_each_instant_once(lives: list[Life], expected: int) -> None:
    assert overlap(lives, 100) == expected
    assert overlap(lives[::-1], 100) == expected


@pytest.mark.parametrize(
    "others, expected",
    [
        ([life(0, 10)], 20),
        ([life(0, 10), life(0, 25)], 5),
        ([life(0, 40)], 0),
        ([life(0, None)], 0),
    ],
)
def test_the_gap_lasts_from_the_last_end_to_the_next_start(
    others: list[Life], expected: int
) -> None:
    heir = life(30, None, pid=2)
    assert gap([*others, heir, life(60, None, pid=3)], heir) == expected
