"""Variants of the traces that use an exemption. The referees must not excuse a variant."""

from pathlib import Path

import pytest

from hadelect.core.frozen import replace
from hadelect.core.replication import lag, saving, work
from hadelect.core.replication.effects import Concern
from tests.simulator.days.replica_chaos import accept
from tests.simulator.days.verdict_day import VerdictDay
from tests.simulator.referees.election_referee import BrokenPromise
from tests.simulator.tests.sample_replicas import CM2, judge_start
from tests.simulator.trace import Script, blocks
from tests.simulator.world.terminal import status_on

pytestmark = pytest.mark.ci

TRACES = Path(__file__).parents[2] / "traces"
STALLED = "state_planned_stop_on_a_stalled_disk"
RESTORED = "state_planned_stop_and_a_restored_record"
NO_START = "status was OK, but no scheduler starts"


def play(trace: str, instead: dict[str, str] | None = None) -> Script:
    """Run a trace in which some commands are replaced by others, which `;` separates."""
    script, instead = Script(), instead or {}
    commands = [command for _, command in blocks((TRACES / f"{trace}.trace").read_text())]
    assert set(instead) <= set(commands)
    for command in commands:
        for line in filter(None, instead.get(command, command).split(";")):
            script.obey(line)
    return script


def test_a_planned_stop_that_reached_the_disk_needs_its_alarm(monkeypatch) -> None:
    monkeypatch.setattr(work, "after_planned_end", lambda save, **_: save)
    with pytest.raises(BrokenPromise, match="raise no alarm"):
        play(STALLED, {"disk-stalls cm1 2s": "disk-stalls cm1 500ms"})


def test_a_standby_with_the_only_copy_of_the_last_writes_must_raise_the_alarm(monkeypatch) -> None:
    monkeypatch.setattr(saving, "HARMLESS", tuple(saving.CAUSES))
    with pytest.raises(BrokenPromise, match="raise no alarm"):
        play("state_last_writes_survive_only_on_a_standby")


def test_an_accepted_empty_start_needs_a_saved_copy_but_no_alarm() -> None:
    script = Script()
    for line in ("pool 2 none copies", "run 12s", "stop cm2", "stop cm1", "run 30s"):
        script.obey(line)
    for line in ("state cm1 disk-full", "state cm1 emptied", "start cm1", "run 5s"):
        script.obey(line)
    accept(script.world.replicas.sides["cm1"])
    for line in ("run 5s", "state cm1 disk-works", "run 15s"):
        script.obey(line)
    assert "(kept)" in script.obey("state cm1 show")[0]


def test_the_note_of_the_replication_daemon_is_enough_for_the_alarm() -> None:
    script = play(
        RESTORED,
        {"state cm1 disk-full": "state cm2 disk-full", "run 7s": "state cm2 disk-works; run 7s"},
    )
    assert "(alarm)" in script.obey("state cm1 show")[0]
    assert not script.obey("excused")


def test_the_lag_must_count_a_leader_that_a_frozen_had_hears_afterwards(monkeypatch) -> None:
    trace = "lag_after_reports_that_waited_in_a_frozen_had"
    later_cut = {
        "cut cm1": "state cm1 disk-full",
        "pause cm2 daemon supervisor": "resume cm1; run 3s; pause cm2 daemon supervisor",
        "resume cm1": "cut cm1; state cm1 disk-works; run 12s",
    }
    assert not play(trace, later_cut).obey("excused")
    monkeypatch.setattr(lag, "lag_ms", lambda *_: 0)
    with pytest.raises(BrokenPromise, match="it said lag 0 ms"):
        play(trace, later_cut)


def test_writes_into_a_deleted_state_are_excused_only_with_an_alarm(monkeypatch) -> None:
    how = saving.how_to_save_live

    def quietly(*arguments):
        save = how(*arguments)
        return save and replace(save, concern=Concern.KEPT)

    monkeypatch.setattr(saving, "how_to_save_live", quietly)
    with pytest.raises(BrokenPromise, match="cm1 starts again on"):
        play("state_written_into_a_deleted_state")


def test_a_standby_that_fetches_its_version_again_does_not_own_the_state() -> None:
    script = play(
        "state_edited_after_it_was_fetched_again",
        {
            "state cm1 swapped": "state cm2 swapped",
            "state cm1 gutted": "state cm2 gutted",
            "start cm1 cm2": "",
        },
    )
    pool = script.world.replicas
    with pytest.raises(BrokenPromise, match="which was flushed"):
        judge_start(pool, CM2, pool.stores[CM2].live)


@pytest.mark.parametrize(
    "commands",
    [
        "cut-link cm2 w1; run 4100ms",
        "one-way w1 cm2 breaks; run 4100ms",
        "one-way cm2 w1 breaks; run 8200ms",
        "cut-link cm2 w1; pause cm2 daemon; run 2s; resume cm2; run 4100ms",
        "pause cm2 daemon; run 100ms; resume cm2; run 1s; cut-link cm2 w1",
    ],
    ids=["both directions", "other direction", "old cut", "old freeze", "nobody knows better"],
)
def test_any_other_outdated_verdict_stops_the_day(commands: str) -> None:
    script = Script()
    script.obey("pool 2 majority witness copies")
    script.obey("run 7s")
    outdated = status_on(script.machine(CM2).daemon)
    for line in commands.split(";"):
        script.obey(line)
    with pytest.raises(BrokenPromise, match=NO_START):
        VerdictDay(script.world, script.world.dice).make_trial(outdated)
