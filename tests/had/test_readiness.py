"""Whether the scheduler would be of use on this member. A script stands in for condor_status."""

import asyncio
import contextlib
import os
from pathlib import Path
from types import SimpleNamespace

import pytest

from hadelect.config.model import ActionSpec, Address
from hadelect.core.fault_names import FaultName
from hadelect.core.reported_fault import ReportedFault
from hadelect.core.state import LONG_AGO, PeerView
from hadelect.had import readiness
from hadelect.had.healed_splits import HealedSplits
from hadelect.had.readiness import UNKNOWN, keep_asking, why_cold, why_not
from hadelect.schedulers.htcondor import collectors
from tests.schedulers.condor_tools import install_tool

LEADER = "cm2:51450"


def member(*argv, ready=None):
    members = [Address(f"cm{number}:51450", f"cm{number}", 51450) for number in (1, 2, 3)]
    controllee = SimpleNamespace(argv=argv, environment=(), user="")
    return SimpleNamespace(
        me=members[0], members=members, ready=ready, controllee=controllee, collector_addresses=()
    )


def member_with_command(line, timeout=60.0):
    return member(ready=ActionSpec("TOY_READY", ("/bin/sh", "-c", line), timeout))


@pytest.mark.parametrize(
    ("line", "because", "output"),
    [
        ("echo fine", "", ""),
        (
            "echo loading; echo it waits for $HADELECT_NEW_LEADER; exit 1",
            "TOY_READY ended with exit code 1; its output is in HAD's log",
            f"it waits for {LEADER}",
        ),
        ("exit 4", "TOY_READY ended with exit code 4", ""),
    ],
)
def test_the_ready_commands_exit_code_is_the_reason_and_its_output_is_logged(line, because, output):
    logged = []
    assert why_not(member_with_command(line), LEADER, logged.append) == because
    assert logged == [output]


def test_a_ready_command_that_hangs_makes_the_member_not_ready():
    assert "did not end within 0.1 s" in why_not(
        member_with_command("exec sleep 60", timeout=0.1), LEADER
    )


def listing(count, update="100 5", can_match="true", offer="50:4 60 7", is_awake="true"):
    """Return the lines that condor_status prints for so many ads."""
    return [
        f"{can_match} {is_awake} {offer} {update} name{number} undefined" for number in range(count)
    ]


@pytest.fixture
def condor(tmp_path: Path, monkeypatch):
    """Return a function that sets the slots, users and schedds of collectors. The others fail."""

    def ads(**known) -> None:
        for host, kinds in known.items():
            for kind, lines in zip(("slots", "users", "schedds"), kinds, strict=False):
                listed = listing(lines) if isinstance(lines, int) else lines
                (tmp_path / f"{host}-{kind}").write_text("".join(f"{line}\n" for line in listed))

    kind = "case $3 in -submitters) kind=users ;; -schedd) kind=schedds ;; *) kind=slots ;; esac"
    install_tool(tmp_path, "condor_status", f'{kind}; cat {tmp_path}/"$2-$kind"')
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setattr(collectors, "ARRIVAL_SECONDS", 0)
    return ads


NEGOTIATOR = member("/usr/sbin/condor_negotiator", "-f")
OUTDATED = listing(1, "100 4", offer="50:4 55 6")
ASLEEP = listing(1, "100 undefined", is_awake="false")
BUSY = listing(100, can_match="false")


@pytest.mark.parametrize(
    ("known", "because"),
    [
        ({"cm1": (90, 1), "cm2": (100, 1)}, ""),
        (
            {"cm1": (3, 1), "cm2": (0, 0), "cm3": (100, 1)},
            (
                "the collector on cm1 knows 3 of 100 slots; to fill it now,"
                " run `condor_status -pool cm3 -constraint 'Offline =!= true' -af MyAddress |"
                " sort -u | xargs condor_reconfig` twice"
            ),
        ),
        (
            {"cm1": (99, 0), "cm2": (99, 1)},
            (
                "the collector on cm1 is up to date for 0 of 1 users with idle jobs; to fill it"
                " now, run `condor_status -pool cm2 -submitters -af MyAddress | sort -u | xargs"
                " condor_reconfig` twice"
            ),
        ),
        ({"cm2": (100, 1)}, "the collector on cm1 does not answer"),
        ({"cm1": (3, 0)}, None),
    ],
)
def test_a_negotiator_needs_a_collector_that_knows_the_pool(condor, known, because):
    condor(**known)
    assert why_not(NEGOTIATOR, LEADER) == because


@pytest.mark.parametrize(
    ("own", "other", "lacks"),
    [
        pytest.param((OUTDATED, 0), (1, 0), "0 of 1 free slots", id="a missed update"),
        pytest.param((listing(1, "99 9"), 0), (1, 0), "0 of 1 free slots", id="a new startd"),
        pytest.param(
            (1, listing(1, "100 4", "false")), (1, 1), "0 of 1 users with idle jobs", id="a user"
        ),
        pytest.param(
            (listing(1, "100 4"), listing(1, "100 4")), (1, 1), "", id="a tree of collectors"
        ),
        pytest.param(
            (listing(1, "100 4", offer="40:4 60 7"), 0), (1, 0), "0 of 1 free slots", id="a state"
        ),
        pytest.param(
            (listing(1, "100 4", offer="50:4 55 7"), 0), (1, 0), "", id="the time is set late"
        ),
        pytest.param(
            (listing(1, "100 4", offer="50:4 60 6"), 0), (1, 0), "", id="another slot was claimed"
        ),
        pytest.param((0, 0), (ASLEEP, 0), "", id="only the other one knows a sleeping node"),
        pytest.param((ASLEEP, 0), (1, 0), "", id="only this one knows that the node sleeps"),
        pytest.param(
            ([*BUSY[1:], *listing(1, "100 4", "false")], 0),
            ([*BUSY[1:], *listing(1)], 0),
            "0 of 1 free slots",
            id="the only free slot",
        ),
        pytest.param(([*BUSY[1:], *OUTDATED], 0), (BUSY, 0), "", id="a slot that is taken"),
        pytest.param(([*listing(9)[1:], *OUTDATED], 0), (9, 0), "", id="one of many"),
        pytest.param((1, BUSY[:1]), (OUTDATED, OUTDATED), "", id="the other one is outdated"),
        pytest.param(
            (listing(1, "undefined undefined"), 0), (listing(1, "0 0"), 0), "", id="no number"
        ),
    ],
)
def test_a_negotiator_needs_the_latest_ads_of_what_it_would_match(condor, own, other, lacks):
    condor(cm1=own, cm2=other)
    because = why_not(NEGOTIATOR, LEADER).partition(";")[0]
    assert because == (lacks and f"the collector on cm1 is up to date for {lacks}")


@pytest.mark.parametrize(
    ("users", "schedd", "is_ready"),
    [
        pytest.param(["100 5 ann a@"], "200 1 a@", True, id="an earlier run"),
        pytest.param(["200 5 ann a@"], "200 1 a@", False, id="this run"),
        pytest.param(["100 5 ann b@"], "200 1 a@", False, id="another schedd"),
        pytest.param(["undefined 5 ann a@"], "200 1 a@", False, id="an unknown run"),
        pytest.param(["200 1 ann a@", "100 5 ann a@"], "200 1 a@", False, id="both runs"),
    ],
)
def test_a_collector_need_not_know_the_users_of_a_killed_schedd(condor, users, schedd, is_ready):
    condor(
        cm1=(1, 0),
        cm2=(1, [f"true true 0 0 0 {ad}" for ad in users], [f"true true 0 0 0 {schedd} undefined"]),
    )
    lacks = "" if is_ready else "the collector on cm1 is up to date for 0 of 1 users with idle jobs"
    assert why_not(NEGOTIATOR, LEADER).partition(";")[0] == lacks


def test_an_update_that_is_on_its_way_is_no_fault(condor, monkeypatch):
    condor(cm1=(OUTDATED, 0), cm2=(1, 0))
    later = {"cm1": (1, 0), "cm2": (listing(1, "100 6"), 0)}
    monkeypatch.setattr(collectors, "time", SimpleNamespace(sleep=lambda _: condor(**later)))
    assert why_not(NEGOTIATOR, LEADER) == ""


@pytest.mark.parametrize("last", ["it is empty", UNKNOWN, ""])
@pytest.mark.parametrize("name", [FaultName.READY_CHECK_FAILS, FaultName.COLLECTOR_INCOMPLETE])
def test_the_last_result_decides_a_planned_move_if_the_check_is_too_slow(condor, name, last):
    condor(cm1=(OUTDATED, 0), cm2=(1, 0))
    fitness = SimpleNamespace(unready=ReportedFault(name, last))
    state = SimpleNamespace(fitness=fitness, peers=(), now=0)
    assert asyncio.run(why_cold(NEGOTIATOR, state, HealedSplits(lambda: state), LEADER, 0)) == last


def hearing(state, *times, life="a"):
    """Return the HealedSplits of a member that has heard the leader at these seconds."""
    healed = HealedSplits(lambda: state)
    for number, second in enumerate(times):
        state.now = 1000 * second
        state.peers = (PeerView(LEADER, heard_at=state.now, life=life if number else "a"),)
        healed.look()
    return healed


@pytest.mark.parametrize(
    ("times", "ends"),
    [
        pytest.param((0, 40), 85, id="a little longer than the split"),
        pytest.param((0, 1000), 1135, id="at most as long as TCP pauses"),
        pytest.param((0, 80, 96), 170, id="a second split shortens nothing"),
        pytest.param((0, 16, 96), 186, id="a longer second split"),
    ],
)
def test_a_healed_split_counts_until_old_data_can_no_longer_arrive(times, ends):
    healed = hearing(state := SimpleNamespace(), *times)
    state.now = 1000 * ends - 1
    assert f"it was cut off from {LEADER}" in healed.why_too_soon(LEADER)
    assert healed.why_too_soon("cm3:51450") == ""
    state.now += 1
    assert healed.why_too_soon(LEADER) == ""


@pytest.mark.parametrize(
    ("times", "life"),
    [((0, 9), "a"), ((0, 40), "b"), ((LONG_AGO // 1000, 40), "a")],
    ids=["a short silence", "a reboot of the leader", "the first contact"],
)
def test_other_silences_delay_no_planned_move(times, life):
    assert hearing(SimpleNamespace(), *times, life=life).why_too_soon(LEADER) == ""


def test_a_planned_move_is_refused_just_after_a_split_although_the_ads_are_current(condor):
    condor(cm1=(1, 0), cm2=(1, 0))
    healed = hearing(state := SimpleNamespace(), 0, 40)
    assert "itself 45 s after" in asyncio.run(why_cold(NEGOTIATOR, state, healed, LEADER, 60))


def test_without_condor_status_nothing_is_asked(monkeypatch):
    monkeypatch.setenv("PATH", "/nonexistent")
    assert why_not(NEGOTIATOR, LEADER) == ""


class Election:
    """The part of the driver that the checks read."""

    def __init__(self, state, primary=None):
        self.state, self.rules = (
            state,
            SimpleNamespace(me="cm1:51450", primary=primary, lease_ms=3000),
        )
        state.peers, state.now = (), 0
        self.healed = HealedSplits(lambda: self.state)
        self.reports = asyncio.Queue()
        self._changed = asyncio.Condition()

    async def until(self, condition):
        async with self._changed:
            await self._changed.wait_for(lambda: condition(self.state))

    async def follow(self, leader, *peers):
        async with self._changed:
            self.state = SimpleNamespace(leading=None, leader=leader, peers=peers, now=0)
            self._changed.notify_all()

    @contextlib.asynccontextmanager
    async def asking(self, config):
        """Collect the readiness reports and the handover targets. A handover to cm2 fails."""

        async def hand_over(to, _):
            self.reports.put_nowait(to)
            return to != "cm2:51450"

        async with asyncio.TaskGroup() as tasks:
            asks = keep_asking(
                lambda: config, self, self.healed, self.reports.put_nowait, hand_over
            )
            asking = tasks.create_task(asks)
            yield
            asking.cancel()

    async def next_reports(self, number):
        return [await self.reports.get() for _ in range(number)]


async def first_reports(config, state, number):
    election = Election(state)
    async with election.asking(config):
        return await election.next_reports(number)


@pytest.mark.parametrize("primary", ["cm1:51450", None])
async def test_only_the_primary_withdraws_its_result_when_it_loses_its_leader(condor, primary):
    condor(cm1=(1, 0), cm2=(1, 0))
    election = Election(SimpleNamespace(leading=None, leader=LEADER), primary)
    async with election.asking(NEGOTIATOR):
        assert await election.next_reports(2) == [UNKNOWN, ""]
        condor(cm1=(OUTDATED, 0))
        await election.follow("cm3:51450")
        if primary:
            assert await election.next_reports(1) == [UNKNOWN]
        assert "up to date for 0 of 1" in await election.reports.get()


async def test_a_primary_that_only_hears_of_the_leader_compares_when_it_reaches_it(condor):
    condor(cm1=(OUTDATED, 0), cm3=(OUTDATED, 0))
    election = Election(SimpleNamespace(leading=None, leader=LEADER), "cm1:51450")
    async with election.asking(NEGOTIATOR):
        assert await election.next_reports(2) == [UNKNOWN, ""]
        await election.follow(LEADER, PeerView(LEADER))
        assert await election.next_reports(1) == [UNKNOWN]
        condor(cm2=(1, 0))
        await election.follow(LEADER, PeerView(LEADER, heard_at=0))
        assert "up to date for 0 of 1" in (await election.next_reports(2))[1]


async def test_the_primary_is_not_ready_just_after_a_split_although_the_ads_are_current(condor):
    condor(cm1=(1, 0), cm2=(1, 0))
    election = Election(SimpleNamespace(leading=None, leader=None), "cm1:51450")
    await election.follow(None, PeerView(LEADER, heard_at=-40_000))
    election.healed.look()
    await election.follow(LEADER, PeerView(LEADER, heard_at=0))
    async with election.asking(NEGOTIATOR):
        assert "it was cut off" in (await election.next_reports(2))[1]


@pytest.mark.parametrize(
    ("silences", "result"), [(1, "outdated"), (readiness.UNANSWERED_TRIES, "")]
)
def test_a_comparison_without_an_answer_is_repeated(monkeypatch, silences, result):
    answers = iter([None] * silences)
    monkeypatch.setattr(readiness, "UNREADY_SECONDS", 0.0)
    monkeypatch.setattr(collectors, "lacks_ads", lambda *_: next(answers, "outdated"))
    standby = SimpleNamespace(leading=None, leader=LEADER)
    assert asyncio.run(first_reports(NEGOTIATOR, standby, 2)) == [UNKNOWN, result]


def test_a_member_is_not_ready_before_it_was_asked(monkeypatch):
    """Otherwise a primary would take the leadership back immediately after a boot."""
    standby = SimpleNamespace(leading=None, leader=LEADER)
    assert asyncio.run(first_reports(member_with_command("exit 0"), standby, 2)) == [UNKNOWN, ""]
    leader = SimpleNamespace(leading=object(), leader="cm1:51450")
    assert asyncio.run(first_reports(member_with_command("exit 1"), leader, 2)) == [UNKNOWN, ""]
    assert asyncio.run(first_reports(member(), standby, 1)) == [""]
    nobody_leads = SimpleNamespace(leading=None, leader=None)
    assert asyncio.run(first_reports(NEGOTIATOR, nobody_leads, 1)) == [UNKNOWN]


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
