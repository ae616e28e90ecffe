"""Whether the scheduler would be of use on this member. A script stands in for condor_status."""

import asyncio
import contextlib
import os
from pathlib import Path
from types import SimpleNamespace

import pytest

from hadelect.config.model import ActionSpec, Address
from hadelect.had import readiness
from hadelect.had.readiness import UNKNOWN, keep_asking, why_not

LEADER = "cm2:51450"


def member(*argv, ready=None):
    members = [Address(f"cm{number}:51450", f"cm{number}", 51450) for number in (1, 2, 3)]
    controllee = SimpleNamespace(argv=argv, environment=(), user="")
    return SimpleNamespace(me=members[0], members=members, ready=ready, controllee=controllee)


def member_with_command(line, timeout=60.0):
    return member(ready=ActionSpec("TOY_READY", ("/bin/sh", "-c", line), timeout))


@pytest.mark.parametrize(
    ("line", "because"),
    [
        ("exit 0", ""),
        ("echo loading; echo it waits for $HADELECT_NEW_LEADER; exit 1", f"it waits for {LEADER}"),
        ("exit 4", "TOY_READY ended with exit code 4"),
    ],
)
def test_the_exit_code_and_last_line_of_the_ready_command_give_the_reason(line, because):
    assert why_not(member_with_command(line), LEADER) == because


def test_a_ready_command_that_hangs_makes_the_member_not_ready():
    assert "did not end within 0.1 s" in why_not(
        member_with_command("exec sleep 60", timeout=0.1), LEADER
    )


@pytest.fixture
def condor(tmp_path: Path, monkeypatch):
    """Return a function that sets each collector's slots and users. Other collectors fail."""

    def ads(**known: tuple[int, int]) -> None:
        cases = "".join(
            f"  {host}-submitters) seq {users} ;;\n  {host}-*) seq {slots} ;;\n"
            for host, (slots, users) in known.items()
        )
        script = tmp_path / "condor_status"
        script.write_text(f'#!/bin/sh\ncase "$2$3" in\n{cases}  *) exit 1 ;;\nesac\n')
        script.chmod(0o755)

    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    return ads


NEGOTIATOR = member("/usr/sbin/condor_negotiator", "-f")


@pytest.mark.parametrize(
    ("known", "because"),
    [
        ({"cm1": (90, 1), "cm2": (100, 1)}, ""),
        (
            {"cm1": (3, 1), "cm2": (0, 0), "cm3": (100, 1)},
            (
                "the collector on cm1 knows 3 of 100 slots; to fill it now,"
                " run `condor_status -pool cm3 -af MyAddress | sort -u | xargs condor_reconfig`"
                " twice"
            ),
        ),
        (
            {"cm1": (99, 0), "cm2": (99, 1)},
            (
                "the collector on cm1 knows 0 of 1 users with idle jobs; to fill it now,"
                " run `condor_status -pool cm2 -submitters -af MyAddress | sort -u | xargs"
                " condor_reconfig` twice"
            ),
        ),
        ({"cm2": (100, 1)}, "the collector on cm1 does not answer"),
        ({"cm1": (3, 0)}, ""),
    ],
)
def test_a_negotiator_needs_a_collector_that_knows_the_pool(condor, known, because):
    condor(**known)
    assert why_not(NEGOTIATOR, LEADER) == because


def test_without_condor_status_nothing_is_asked(monkeypatch):
    monkeypatch.setenv("PATH", "/nonexistent")
    assert why_not(NEGOTIATOR, LEADER) == ""


async def first_reports(config, state, number):
    """Return the first `number` readiness reports and handover targets. A handover to cm2 fails."""
    answers: asyncio.Queue = asyncio.Queue()

    async def hand_over(to, _):
        answers.put_nowait(to)
        return to != "cm2:51450"

    asking = asyncio.create_task(
        keep_asking(lambda: config, lambda: state, answers.put_nowait, hand_over)
    )
    found = [await answers.get() for _ in range(number)]
    asking.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await asking
    return found


def test_a_member_is_not_ready_before_it_was_asked(monkeypatch):
    """Otherwise a primary would take the leadership back immediately after a boot."""
    standby = SimpleNamespace(leading=None, leader=LEADER)
    assert asyncio.run(first_reports(member_with_command("exit 0"), standby, 2)) == [UNKNOWN, ""]
    leader = SimpleNamespace(leading=object(), leader="cm1:51450")
    assert asyncio.run(first_reports(member_with_command("exit 1"), leader, 2)) == [UNKNOWN, ""]
    assert asyncio.run(first_reports(member(), standby, 1)) == [""]
    nobody_leads = SimpleNamespace(leading=None, leader=None)
    assert asyncio.run(first_reports(NEGOTIATOR, nobody_leads, 2)) == [UNKNOWN, UNKNOWN]


def test_a_command_that_cannot_be_run_is_named(monkeypatch):
    broken = member(ready=ActionSpec("TOY_READY", ("/nonexistent",), 1.0))
    monkeypatch.setattr(readiness, "UNREADY_SECONDS", 0.0)
    said = asyncio.run(first_reports(broken, SimpleNamespace(leading=None, leader=LEADER), 2))
    assert "could not run" in said[1]


EMPTY = "the collector on cm1 knows no free slots or no idle jobs, but another collector knows some"


@pytest.mark.parametrize(
    ("known", "expected"),
    [
        ({"cm1": (0, 1), "cm2": (9, 1), "cm3": (9, 1)}, [EMPTY, "cm2:51450", "cm3:51450"]),
        ({"cm3": (9, 1)}, ["", ""]),
        ({"cm1": (1, 1), "cm3": (9, 9)}, ["", ""]),
        ({"cm1": (0, 0), "cm3": (9, 0)}, ["", ""]),
    ],
    ids=["no slots", "a silent collector", "it can match", "nobody could"],
)
def test_a_negotiator_leaves_a_collector_that_sees_no_work(condor, monkeypatch, known, expected):
    condor(**known)
    monkeypatch.setattr(readiness, "LEADER_SECONDS", 0.0)
    leader = SimpleNamespace(leading=object(), leader="cm1:51450")
    assert asyncio.run(first_reports(NEGOTIATOR, leader, 1 + len(expected))) == [UNKNOWN, *expected]
