"""The header of job_state is compared with slurmctld's next job id. A mismatch gives a warning."""

import pytest

from hadelect.schedulers.service import Severity
from hadelect.schedulers.slurm.repair import HEADER, MAGIC
from tests.schedulers.slurm_head_node import CONF, SlurmHeadNode

LONG_AGO, JUST_NOW = 1, 2**32
IN_A_FEDERATION = 3 << 26


@pytest.fixture
def head(tmp_path):
    head = SlurmHeadNode(tmp_path / "head")
    head.write("slurm.conf", CONF.replace("=/", f"={head.home}"))
    return head


def compare_counters(head, saved, saved_at, told):
    """Return whether slurmctld's id `told` confirms the id `saved`, or None if that is unknown."""
    (head.home / "job_state").write_bytes(HEADER.pack(MAGIC, 99 << 8, saved_at, saved))
    head.install_tool("scontrol", f"echo 'NEXT_JOB_ID             = {told}'")
    return head.service.confirms_counter()


def warnings(head):
    found = head.service.obstacles(leads=False, in_doubt=False)
    return [one.severity for one in found if "format" in one.text]


@pytest.mark.parametrize(
    ("looks", "verdicts"),
    [
        ([(5, LONG_AGO, 5), (5, LONG_AGO, 90), (90, JUST_NOW, 95)], [None, None, True]),
        ([(5, JUST_NOW, 900), (5, JUST_NOW, 900)], [None, None]),
        ([(5, JUST_NOW, 6), (5, JUST_NOW, 5)], [None, None]),
        ([(5, LONG_AGO, IN_A_FEDERATION + 5), (9, JUST_NOW, IN_A_FEDERATION + 9)], [None, True]),
        ([(5, LONG_AGO, 50), (5, JUST_NOW, 90)], [None, False]),
        ([(500, LONG_AGO, 50)], [False]),
    ],
    ids=[
        "a late save",
        "old jobs have the next ids",
        "an old job goes",
        "a federation",
        "it stands still",
        "ahead",
    ],
)
def test_the_comparison_of_the_counters_allows_for_the_time_between_two_saves(
    head, looks, verdicts
):
    assert [compare_counters(head, *one) for one in looks] == verdicts


def test_a_contradicted_header_is_not_edited_and_causes_a_warning(head):
    compare_counters(head, 5, LONG_AGO, 5)
    assert not warnings(head)
    head.service.is_misread = True
    plan = head.service.plan_start(0, is_unplanned=True)
    assert (plan.repair, plan.is_lossy, warnings(head)) == ((), True, [Severity.WARNING])


def test_an_unknown_format_causes_a_warning_before_any_crash(head):
    assert not warnings(head), "a new cluster has no job_state"
    head.write("job_state", "a format of the future")
    assert warnings(head) == [Severity.WARNING]


def test_a_cluster_without_a_first_job_has_a_known_format(head):
    assert compare_counters(head, 0, LONG_AGO, 1) is None
    assert not warnings(head)
    assert head.service.plan_start(0, is_unplanned=True).void == (1, 10_000)
