"""The result of the demo, from given journals."""

from hadelect.cli.demo.journal import gap_after, judge
from hadelect.cli.demo.pool import Blow
from hadelect.cli.demo.result import MS, Failover, Result, duration


def journal(*runs: tuple[str, int, int, int]) -> str:
    """Return a line for every 10 ms of each run (member, term, first ms, last ms)."""
    return "".join(
        f"{at * MS} {term} 2 {member}\n"
        for member, term, first, last in runs
        for at in range(first, last + 1, 10)
    )


MOVED = journal(("a", 1, 0, 100), ("b", 65, 127, 300))


def test_the_gap_after_a_run_is_known_once_the_next_scheduler_runs() -> None:
    (old, *_) = judge(MOVED).runs
    assert gap_after(judge(journal(("a", 1, 0, 100))), old) is None
    gap = gap_after(judge(MOVED), old)
    assert gap is not None
    assert (gap.after.member, gap.length) == ("b", 27 * MS)


def test_a_stall_of_a_scheduler_is_no_takeover() -> None:
    verdict = judge(journal(("a", 1, 0, 100), ("a", 1, 500, 600)))
    assert gap_after(verdict, verdict.runs[0]) is None


def result_of(text: str, faults: int = 1) -> Result:
    verdict = judge(text)
    failovers = (
        Failover(Blow.KILL_DAEMON, run.member, gap_after(verdict, run), "notice")
        for run in verdict.runs[:faults]
    )
    return Result(tuple(failovers), verdict)


def test_a_failover_without_an_overlap_passes() -> None:
    result = result_of(MOVED)
    assert result.good
    assert result.lines() == [
        "Another member took over after 1 of 1 fault.",
        "The schedulers' own time stamps show that two never ran at once.",
    ]


def test_the_json_has_the_released_keys_and_values() -> None:
    failover = {
        "blow": "SIGKILL to the daemon",
        "struck": "a",
        "leader": "b",
        "gap_ms": 27,
        "released": "by proof (death notice)",
    }
    assert result_of(MOVED).as_dict() == {"failovers": [failover], "overlaps": 0, "overlap_ms": 0}


def test_an_overlap_fails() -> None:
    result = result_of(MOVED + journal(("c", 66, 250, 400)))
    assert not result.good
    assert result.lines()[-1].endswith("TWO RAN AT ONCE for 47 ms.")


def test_a_fault_without_a_failover_fails() -> None:
    result = result_of(journal(("a", 1, 0, 100)))
    assert not result.good
    assert "after 0 of 1 fault" in result.lines()[0]


def test_a_restart_on_the_same_member_is_no_failover() -> None:
    assert not result_of(journal(("a", 1, 0, 100), ("a", 67, 200, 300))).good


def test_a_series_gets_its_median_and_its_longest_gap() -> None:
    result = result_of(MOVED + journal(("a", 128, 337, 400), ("b", 129, 1597, 1600)), faults=3)
    assert result.lines()[1].endswith("was 40 ms, and the longest was 1.2 s.")


def test_a_short_time_is_not_rounded_to_zero() -> None:
    assert duration(400_000) == "0.4 ms"
