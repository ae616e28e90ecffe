"""When a collector's address may be covered. tests/e2e/test_collector_cover.py has the kernel."""

from functools import reduce
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hadelect.config.collector_addresses import paired, parse
from hadelect.config.model import Address
from hadelect.had.collector_cover import SILENT_ROUNDS, WRONG_ROUNDS, Evidence, judged
from hadelect.net.collector_answers import Answers, advice_if_missing
from hadelect.schedulers import recipe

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


@pytest.mark.parametrize(
    ("has_it", "is_enabled", "mistake", "advice"),
    [
        (False, False, "", "cm1 lacks its collector's address;"),
        (True, False, "", "cm1 will lose its collector's address at the next boot;"),
        (True, True, "", ""),
        (False, False, "this machine has the address of cm2", ""),
    ],
)
def test_the_unit_is_advised_unless_it_works_or_the_list_is_wrong(
    boot_units, has_it, is_enabled, mistake, advice
):
    heads = [Address(f"{host}:1", host, 1) for host in ("cm1", "cm2")]
    own, other = paired(parse("cm1=10.0.0.1 cm2=10.0.0.2"), heads)
    if is_enabled:
        (boot_units / "collector-address@10.0.0.1.service").touch()
    found = {own: Answers(SimpleNamespace(is_fixed=has_it)), other: Answers(mistake=mistake)}
    assert "".join(advice_if_missing(found, "cm1:1")).partition(" run ")[0] == advice


@pytest.fixture
def boot_units(tmp_path, monkeypatch):
    monkeypatch.setattr(recipe, "SYSTEMD_RUNS", tmp_path)
    monkeypatch.setattr(recipe, "BOOT_UNITS", tmp_path)
    return tmp_path
