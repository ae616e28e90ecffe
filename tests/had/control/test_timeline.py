"""The timeline of the last day shows who has led, according to the members' histories."""

import json
import time
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from hadelect.core.effects import Emit
from hadelect.core.frozen import replace
from hadelect.core.texts.log_events import Kind, logged
from hadelect.core.vocabulary import Role
from hadelect.had.control.timeline import (
    LONGEST_TEXT,
    MOST,
    ReadHistory,
    silent_peers,
    timeline_dict,
)
from hadelect.pb.control_pb2 import HandoverRequest
from hadelect.pb.control_pb2_grpc import ControlStub
from hadelect.reports.history.history_file import entry_for
from hadelect.system.clock import stamp, stamp_at
from tests.had.members import http_get, pool_of, unix_channel, wait_for_stable_leader
from tests.simulator.trace import Script, blocks
from tests.simulator.world.daemon import Daemon
from tests.simulator.world.world import World
from tests.support.certificates import certify
from tests.support.waiting import async_wait_until

TRACES = Path(__file__).parents[2] / "traces"
BEGIN = datetime(2026, 1, 1, tzinfo=UTC).timestamp()
type Histories = dict[str, list[str]]


def entry(at: float, member: str, effect: Emit) -> str:
    return json.dumps(entry_for(effect, stamp_at(BEGIN + at), member))


@pytest.fixture
def run_trace(monkeypatch: pytest.MonkeyPatch) -> Any:
    """Return a function that simulates a trace, and returns the histories and the world."""
    written: Histories = {}
    emit = Daemon.emit

    def emitted(daemon: Daemon, effect: Emit) -> None:
        emit(daemon, effect)
        written.setdefault(daemon.name, []).append(
            entry(daemon.world.now / 1000, daemon.name, effect)
        )

    def live(name: str) -> tuple[Histories, World]:
        written.clear()
        script = Script()
        for _, command in blocks((TRACES / f"{name}.trace").read_text()):
            if command:
                script.obey(command)
        return dict(written), script.world

    monkeypatch.setattr(Daemon, "emit", emitted)
    return live


def powered_off(world: World) -> list[str]:
    return [name for name in world.names if not world.machines[name].up]


def leads_now(world: World) -> str | None:
    running = [name for name in world.names if (t := world.machines[name].tree) and t.running]
    return running[-1] if running else None


def leader_periods(
    histories: Histories, leader: str | None, now: float, off=(), silent=()
) -> list[tuple[Any, ...]]:
    """Return (member, since, until, doubt) in seconds. `doubt` is "?" if the end is estimated."""
    known = {
        name: ReadHistory(tuple(texts), trouble="off" * (name in off))
        for name, texts in histories.items()
    }
    found = timeline_dict(known, leader, BEGIN + now, silent)["leaders"]

    def seconds(text: str | None) -> float | None:
        return text and round(datetime.fromisoformat(text).timestamp() - BEGIN, 1)

    return [
        (one["member"], seconds(one["since"]), seconds(one["until"]), "?"[one["until_is_exact"] :])
        for one in found
    ]


@pytest.mark.parametrize(
    ("story", "periods"),
    [
        (
            "story_handover",
            [("cm1", 1.1, 5.0, ""), ("cm3", 5.0, 8.0, ""), ("cm2", 8.0, None, "")],
        ),
        # cm1 loses power at 5.0. The other members got its last message at 4.6.
        (
            "table02_passive_to_election_on_silence",
            [("cm1", 1.1, 4.6, ""), ("cm2", 7.6, None, "")],
        ),
        ("case03_leader_daemon_crashes", [("cm1", 1.0, 5.0, ""), ("cm2", 5.0, None, "")]),
        # cm1 freezes at 5.0, and records only at 11.0 that it no longer leads.
        ("case21_leader_daemon_frozen", [("cm1", 1.1, 4.6, ""), ("cm2", 7.6, None, "")]),
        # The scheduler of cm1 is killed at 7.1, half a second before its lease ends.
        ("case19_partition_majority", [("cm1", 1.1, 7.1, ""), ("cm2", 7.6, None, "")]),
        # Two leaders, until the network is whole again at 11.0.
        ("case19_partition_none", [("cm1", 1.1, None, ""), ("cm2", 7.6, 11.0, "")]),
        # All members lose power at 5.0, so no history has the time of the failure.
        ("story_all_restarted", [("cm1", 1.1, 7.2, "?"), ("cm1", 10.4, None, "")]),
    ],
)
def test_the_timeline_shows_from_when_to_when_each_member_led(
    run_trace: Any, story: str, periods: list[tuple[Any, ...]]
) -> None:
    """A leader that fails cannot record its own end in time."""
    histories, world = run_trace(story)
    assert (
        leader_periods(histories, leads_now(world), world.now / 1000, powered_off(world)) == periods
    )


def test_a_leader_without_a_history_is_shown_from_the_histories_of_its_peers(
    run_trace: Any,
) -> None:
    histories, world = run_trace("table02_passive_to_election_on_silence")
    del histories["cm1"]
    assert leader_periods(histories, "cm2", world.now / 1000) == [
        ("cm1", 1.1, 4.6, ""),
        ("cm2", 7.6, None, ""),
    ]
    nobody = leader_periods({"cm2": histories["cm2"][:-2]}, None, 9.0)
    assert nobody == [("cm1", 1.1, 4.6, "")]


def test_the_end_of_a_dead_leader_without_a_successor_is_estimated() -> None:
    """Both head nodes lose power. The estimate is the time when the witness last heard cm1."""
    script = Script()
    for command in ("pool 2 majority witness", "run 5s", "power-off cm1", "power-off cm2"):
        script.obey(command)
    script.obey("run 60s")
    witness = script.world.machines[script.world.names[-1]].daemon
    silent = silent_peers(witness.rules, witness.state, witness.now(), BEGIN + 65)
    follows = Emit(Role.PASSIVE, 64, logged(Kind.FOLLOWS, leader="cm1", term=64))
    # The witness has no recent line if cm1 has led for days.
    for lines, since in (([entry(1.1, "cm3", follows)], 1.1), ([], None)):
        ((member, begin, end, doubt),) = leader_periods({"cm3": lines}, None, 65.0, silent=silent)
        assert (member, begin, doubt) == ("cm1", since, "?")
        assert 4.5 <= end <= 5


@pytest.mark.parametrize("story", ["state_handover", "state_fetched_first"])
def test_the_steps_of_a_move_are_no_changes_of_their_own(run_trace: Any, story: str) -> None:
    histories, world = run_trace(story)
    known = {name: ReadHistory(tuple(lines)) for name, lines in histories.items()}
    found = timeline_dict(known, leads_now(world), BEGIN + world.now / 1000)
    assert len(found["leaders"]) > 1
    assert found["changes"] == []


def test_without_history_lines_the_present_leader_has_led_all_day() -> None:
    assert leader_periods({}, "cm1", 0.0) == [("cm1", None, None, "")]
    assert leader_periods({}, None, 0.0) == []


@pytest.mark.full
def test_the_timeline_shows_the_present_leader_and_no_overlap_in_mode_majority(
    run_trace: Any,
) -> None:
    for trace in sorted((*TRACES.glob("case1*.trace"), *TRACES.glob("story_*.trace"))):
        histories, world = run_trace(trace.stem)
        leader, now = leads_now(world), world.now / 1000
        found = leader_periods(histories, leader, now, powered_off(world))
        open_ones = [member for member, _, until, _ in found if until is None]
        assert open_ones == ([leader] if leader else []), trace.name
        if "none" not in trace.read_text().split("----")[0]:
            ends = [until or now for _, _, until, _ in found]
            begins = [since or 0.0 for _, since, _, _ in found]
            assert all(b >= e for b, e in zip(begins[1:], ends, strict=False)), trace.name


@pytest.mark.full
def test_changes_name_their_operator_and_are_limited_in_number_and_length() -> None:
    stamped = stamp(datetime.fromtimestamp(BEGIN, UTC))
    line = {"time": stamped, "member": "x", "term": 1, "cause": None, "operator": None}
    orders = [
        {**line, "role": "PASSIVE", "was": None, "because": "drained (ann)", "operator": "ann"},
        {**line, "role": "LEADER", "was": None, "because": "x" * 9999},
        {**line, "role": "LEADER", "was": None, "because": "NEGOTIATOR runs, pid 7"},
        {**line, "role": "PASSIVE", "was": None, "because": "a warning of a standby"},
    ]
    texts = ["junk", *(json.dumps(order) for order in orders * MOST)]
    found = timeline_dict({"cm1": ReadHistory(tuple(texts))}, None, BEGIN + 1)["changes"]
    assert len(found) == MOST
    assert [len(one["because"]) for one in found[-2:]] == [len("drained"), LONGEST_TEXT]
    assert found[-2]["operator"] == "ann"


@pytest.mark.full
async def test_a_standby_shows_the_reason_of_a_move_from_the_history_of_the_old_leader(
    tmp_path: Path,
) -> None:
    """The pool uses TLS, because the standby must fetch that history from its peer."""
    tls = certify(tmp_path, "IP:127.0.0.1")
    async with pool_of(tmp_path, 3, lambda config: replace(config, tls=tls)) as pool:
        leader = await wait_for_stable_leader(pool)
        standby, to = (running for running in pool if running is not leader)
        long_day = entry(time.time() - BEGIN, "x", Emit(Role.PASSIVE, 0, logged(Kind.DISK_WORKS)))
        with (leader.config.state_dir / "history").open("a") as history:
            history.write(f"{long_day}\n" * 600)  # More than a message between members may hold.
        async with unix_channel(leader) as channel:
            request = HandoverRequest(to=to.name, reason="<b>kernel</b>", operator="ann")
            assert (await ControlStub(channel).Handover(request)).ok
        await wait_for_stable_leader(pool)

        async def last() -> dict[str, Any]:
            standby.member._pool_history._read_at = float("-inf")
            return json.loads((await http_get(standby, "/timeline.json"))[1])

        async def shows_the_handover() -> bool:
            leaders = (await last())["leaders"]
            return len(leaders) >= 2 and bool(leaders[-1]["operator"])

        await async_wait_until(shows_the_handover)
        found = await last()
        before, now = found["leaders"][-2:]
        assert (before["member"], now["member"], now["until"]) == (leader.name, to.name, None)
        assert (now["cause"], now["because"], now["operator"]) == (
            "handover",
            "<b>kernel</b>",
            "ann",
        )
        assert found["missing"] == []
        await leader.vanish()
        missing = (await last())["missing"]
        assert [one["member"] for one in missing] == [leader.name]
