"""Every effect of the policy has one method that carries it out."""

import typing

import pytest

from hadelect.core.replication import effects
from hadelect.core.replication.effects import carry_out
from hadelect.core.replication.events import Advert
from hadelect.core.replication.records import Provenance
from hadelect.core.replication.versions import Lineage, Replica, Version
from hadelect.core.vocabulary import Millis, Name, Term

LINEAGE = Lineage(Version(Term(1), 1, "aa"))
EFFECTS: tuple[tuple[effects.Effect, str], ...] = (
    (effects.Scan(1), "begin"),
    (effects.OpenTerm(1, LINEAGE, Term(2)), "begin"),
    (effects.Snapshot(1, None, Term(1), full=True), "begin"),
    (effects.Fetch(1, Name("cm2"), LINEAGE), "begin"),
    (effects.Install(1, LINEAGE), "begin"),
    (effects.Restore(1, LINEAGE.version, LINEAGE, Term(2)), "begin"),
    (effects.Cancel(1), "cancel"),
    (effects.CompareInBackground(is_written=True), "compare"),
    (effects.Announce(Name("cm2"), Advert()), "announce"),
    (effects.ReportToHad(Replica()), "report"),
    (effects.ActionDone(1, ok=True), "action_done"),
    (effects.Waive(), "waive"),
    (effects.Answer(1, ok=True, text=""), "answer"),
    (effects.Persist(Provenance()), "persist"),
    (effects.Note(None, Millis(0)), "note"),
    (effects.Emit(effects.Matter.ROLE, "leads"), "emit"),
)


class Recorder:
    """An effect handler that records its calls."""

    def __init__(self) -> None:
        self.called: list[tuple[str, object]] = []

    def __getattr__(self, name: str) -> typing.Any:
        return lambda effect: self.called.append((name, effect))


@pytest.mark.parametrize("effect, method", EFFECTS, ids=lambda value: str(value)[:20])
def test_each_effect_reaches_exactly_its_method(effect: effects.Effect, method: str) -> None:
    hands = Recorder()
    carry_out([effect], typing.cast("typing.Any", hands))
    assert hands.called == [(method, effect)]


def test_the_table_has_every_kind_of_effect() -> None:
    assert {type(effect) for effect, _ in EFFECTS} == set(typing.get_args(effects.Effect))
