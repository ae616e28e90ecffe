"""When a collector's address may be covered. tests/e2e/test_collector_cover.py has the kernel."""

from functools import reduce

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hadelect.had.collector_cover import SILENT_ROUNDS, WRONG_ROUNDS, Evidence, judged
from hadelect.net.collector_answers import Answers

WELL = Answers(cards=("cm2",), heads_cards=("cm2",))
DEAD = Answers()
LACKING = Answers(heads_cards=("cm2",))
USED = Answers(mistake="in use", cards=("printer",), heads_cards=("cm2",))
LINK_DOWN = Answers(obstacle="eth0 is down")


def after(*rounds, is_covered=False):
    def add(evidence, answers):
        return judged(evidence, answers, "lacking", is_covered=is_covered)

    return reduce(add, rounds, Evidence())


@given(st.lists(st.sampled_from([WELL, DEAD, LACKING, USED, LINK_DOWN])))
def test_only_an_unbroken_silence_of_the_address_and_its_head_node_allows_a_cover(rounds):
    if after(*rounds).allows_cover:
        assert rounds[-SILENT_ROUNDS:] == [DEAD] * SILENT_ROUNDS


@pytest.mark.parametrize("last", [WELL, USED, LACKING])
def test_one_lost_answer_before_a_power_cut_prevents_no_cover(last):
    assert after(WELL, last, *[DEAD] * SILENT_ROUNDS).allows_cover


@pytest.mark.parametrize(("wrong", "doubt"), [(USED, "in use"), (LACKING, "lacking")])
def test_a_wrong_address_is_not_covered_until_it_has_been_right(wrong, doubt):
    rounds = [*[wrong] * WRONG_ROUNDS, LINK_DOWN, *[DEAD] * 100]
    assert (after(*rounds).allows_cover, after(*rounds).doubt) == (False, doubt)
    assert after(*rounds, WELL, *[DEAD] * SILENT_ROUNDS).allows_cover


def test_a_cover_lasts_through_a_slow_boot_and_ends_at_the_first_answer():
    boot = [*[DEAD] * SILENT_ROUNDS, *[LACKING] * 100]
    assert after(*boot, is_covered=True).allows_cover
    assert not after(*boot, WELL, is_covered=True).allows_cover
