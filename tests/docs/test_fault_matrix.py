"""The fault matrix: the rows, their tests, their traces and the page agree."""

import json
import subprocess
import sys
from collections import Counter
from typing import NamedTuple

import pytest

from scripts.pages.fault_rows import SECTIONS
from tests.support.processes import ROOT

ROWS = [row for _, rows in SECTIONS for row in rows]
# This runs in a process of its own, because pytest cannot collect within pytest.
COLLECT = """
import json
from scripts.pages.faults import collected, page
found = collected()
rows = {key: sorted(proof.modes) for key, proof in found.proofs.items()}
proving = sorted(name for proof in found.proofs.values() for name in proof.tests)
print(json.dumps([rows, sorted(found.unmarked), proving, page(found.proofs)]))
"""
# These stories need no row, although other stories of their files have one.
NO_FAULT = {
    "test_disks.py::test_hads_event_loop_makes_no_file_access_or_name_lookup_that_could_block",
    "test_start_errors.py::test_one_start_reports_each_mistake_on_a_line_of_its_own",
    "test_junk.py::test_a_bad_http_request_gets_an_error_or_a_closed_connection",
    "test_incompatible_members.py::test_reset_membership_takes_the_new_list",
    "test_operator_commands.py::test_commands_and_http_name_the_same_leader_on_every_member",
    "test_operator_commands.py::test_status_exits_2_without_a_leader_and_3_if_no_member_answers",
    "test_reload.py::test_restart_applies_a_reloaded_environment_on_the_same_leader_in_the_same_term",
}


class Collected(NamedTuple):
    modes_by_key: dict[str, list[str]]
    unmarked_stories: list[str]
    marked_stories: list[str]
    page: str


@pytest.fixture(scope="module")
def collected() -> Collected:
    done = subprocess.run(
        [sys.executable, "-c", COLLECT], cwd=ROOT, capture_output=True, text=True, check=True
    )
    return Collected(*json.loads(done.stdout))


@pytest.mark.ci
def test_every_row_has_its_test_and_every_test_its_row(collected: Collected) -> None:
    keys = Counter(row.key for row in ROWS)
    assert max(keys.values()) == 1, "two rows have the same key"
    assert set(collected.modes_by_key) == set(keys)
    files = {name.split("::")[0] for name in collected.marked_stories}
    unmarked = {name for name in collected.unmarked_stories if name.split("::")[0] in files}
    assert unmarked == NO_FAULT, "mark the story with @proves(key), or list it in NO_FAULT"


def test_every_marked_story_has_a_mode(collected: Collected) -> None:
    named = {mode for modes in collected.modes_by_key.values() for mode in modes}
    assert named == {"none", "majority"}


def test_every_trace_exists() -> None:
    for row in ROWS:
        assert not row.trace or (ROOT / f"tests/traces/{row.trace}.trace").is_file(), row


def test_the_page_is_current(collected: Collected) -> None:
    assert (ROOT / "docs/developer/faults.md").read_text() == collected.page, "run `make docs`"
