"""Faults in what `status`, `history --moves` and `monitor` say. Release 0.6.0 had all of them."""

from tests.mutations.mutant import Mutant, test

REFEREE = "simulator/tests/test_reports.py"

REPORTS = (
    Mutant(
        "a run in an old history lasts until its member is lost in a later term",
        "reports/history/leaders.py",
        "return _as_others_saw(span, now, ordered, in_any_term=is_read)",
        "return replace(_as_others_saw(span, now, ordered, in_any_term=True), exact=True)",
        "a primary that fails twice is reported as a split brain",
        test(f"{REFEREE}::test_a_primary_that_fails_twice_is_no_split_brain"),
    ),
    Mutant(
        "a candidacy that was put off dates the last heartbeat too late",
        "reports/history/milestones.py",
        'fields.get("heard_ms", fields.get("silence_ms"))',
        'fields.get("silence_ms")',
        "a long time without a scheduler is reported as one lease",
        test(f"{REFEREE}::test_the_gap_includes_the_time_in_which_the_successor_could_not_stand"),
    ),
)
