"""The manual and the README show the kept results of `make measurements`."""

from collections import defaultdict

import pytest

from hadelect.config.schema import LONG_LEASE
from scripts.pages.measurements import PAGES, TABLE, TABLES, filled, spread
from tests.bench import kept
from tests.real.condor_had_pool import GOAL
from tests.support.processes import ROOT


def tables_of(page):
    return {found[1]: found[0] for found in TABLE.finditer((ROOT / page).read_text())}


def test_the_page_has_each_table_as_it_was_measured():
    tables = tables_of(PAGES[0]) | tables_of(PAGES[1])
    assert tables.keys() == TABLES.keys()
    for table in tables.values():
        assert table == filled(table, kept.read()), "run `make docs`"


def test_the_readme_repeats_only_the_headline_rows():
    assert tables_of("README.md") == {"power_cuts": tables_of(PAGES[0])["power_cuts"]}


@pytest.mark.parametrize("part", ["schedd", "slurmctld", "torque"])
def test_every_kept_power_cut_has_met_the_goal_as_the_page_says(part):
    assert max(kept.read()[part].figures["power cut: wait"]) <= LONG_LEASE + 2


@pytest.mark.parametrize("fault", ["power cut", "standby's power cut"])
def test_jobs_have_started_within_the_goal_after_every_kept_power_cut_of_a_manager(fault):
    assert max(kept.read()["negotiator"].figures[f"{fault}: wait"]) <= GOAL


def test_an_outlier_goes_into_the_range():
    assert spread([3.14, 44, 3.5, 3.2, 3.3], " s", 1) == "3.3 s (3.1 to 44.0)"
    assert spread([0] * 5) == "0"


def test_too_few_trials_make_no_figure():
    with pytest.raises(ValueError, match="needs 5 trials"):
        spread([1, 2, 3, 4])


def test_one_kept_trial_with_two_schedulers_marks_its_cell(tmp_path):
    part = kept.Part("keepalived")
    for overlap in (0, 0, 0.5, 0, 0):
        part.add("a peer: link cut", 300)
        part.add("a peer: link cut: overlap", overlap)
    part.keep(tmp_path)
    page = filled("<!-- table: keepalived -->\n\n| old |\n\nText.\n", kept.read(tmp_path))
    assert page.endswith("| --- | --- |\n| a peer | 300 ms, **two** |\n\nText.\n")


def test_each_length_of_the_queue_has_its_column():
    parts = {}
    for jobs, name in kept.SCALE_PARTS.items():
        parts[name] = kept.Part(name, figures=defaultdict(lambda jobs=jobs: [jobs / 4000]))
    page = filled("<!-- table: scale -->\n\n| old |\n", parts)
    assert "| what | 10,000 jobs | 100,000 jobs |" in page
    assert "| users wait: the cut-over | 2.5 s | 25 s |" in page
