"""Faults in what `status`, `history --moves` and `monitor` say. Their referee finds each one."""

from tests.mutations.mutant import Mutant, test

STORY = "simulator/tests/test_reports.py::test_the_reports_of_a_story_are_true"

REPORTS = (
    Mutant(
        "a scheduler surely ran until the first proof of its end",
        "reports/history/runs.py",
        "is_dated = self.has_run and self.last is not None and not self.is_late",
        "is_dated = self.has_run",
        "every power cut is reported as a split brain",
        test(f"{STORY}[failover]"),
    ),
    Mutant(
        "the line about a kill does not correct the time of an end",
        "reports/history/runs.py",
        "self.last, self.may_until, self.heard_until = line, line.ended_at, line.ended_at",
        "self.last, self.may_until, self.heard_until = line, line.at, line.at",
        "a frozen leader is reported as a split brain",
        test(f"{STORY}[frozen_leader]"),
    ),
    Mutant(
        "a leader's silence proves the end of its scheduler",
        "reports/history/runs.py",
        "if line.kind is Mark.LOST and line.cause in PROVEN:\n        led.runs[-1].let_go(",
        "if line.kind is Mark.LOST:\n        led.runs[-1].let_go(",
        "a gap is called exact although the old scheduler went on",
        test(f"{STORY}[split_until_a_reset]"),
    ),
    Mutant(
        "a candidacy that was put off dates the last heartbeat too late",
        "reports/history/milestones.py",
        'fields.get("heard_ms", fields.get("silence_ms"))',
        'fields.get("silence_ms")',
        "a long time without a scheduler is reported as one lease",
        test(f"{STORY}[late_candidate]"),
    ),
    Mutant(
        "two leaders that have met are no split",
        "reports/history/runs.py",
        "led.meetings.append(line)",
        "pass",
        "a short split brain is not reported",
        test(f"{STORY}[meeting]"),
    ),
    Mutant(
        "a leader's line that its scheduler still runs is ignored",
        "reports/history/runs.py",
        "run.alive(line.at)\n            run.missed[line.other] = line.at",
        "pass",
        "a split brain that a reset has ended is not reported",
        test(f"{STORY}[split_until_a_reset]"),
    ),
    Mutant(
        "a scheduler whose end nobody has noticed ran until its member's next start",
        "reports/history/runs.py",
        "heard, led.is_end_known = -inf, bool(",
        "heard, led.is_end_known = led.limit, bool(",
        "a power cut of the whole pool is not reported",
        test(f"{STORY}[blackout]"),
    ),
)
