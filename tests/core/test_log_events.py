"""Events have a kind and fields. Their sentences are made from those."""

import ast
import string
from pathlib import Path

import msgspec

import hadelect.core
from hadelect.core.effects import Emit
from hadelect.core.events import Reloaded
from hadelect.core.texts.log_events import Kind, LogEvent, logged
from hadelect.core.texts.sentences import without_operator
from tests.core.member import Member, of_type, rules_of

PACKAGE = Path(hadelect.core.__file__).parent.parent
CORE = set(PACKAGE.glob("core/**/*.py")) - set(PACKAGE.glob("core/replication/*.py"))
WRITERS = [*CORE, *PACKAGE.glob("had/*/*.py")]
SOURCES = [ast.parse(path.read_text()) for path in WRITERS]


def test_an_event_gives_its_sentence_and_its_fields() -> None:
    event = logged(Kind.LEADER_SILENT, leader="cm1", silence_ms=3049)
    assert str(event) == "no heartbeat from cm1 for 3.0 s"
    assert event.as_dict() == {"kind": "leader_silent", "leader": "cm1", "silence_ms": 3049}


def test_an_operators_text_is_no_template() -> None:
    assert str(logged(Kind.DRAINED, because="{0} {x.y}")) == "drained by an operator: {0} {x.y}"


def test_the_operators_name_is_removed_from_the_end_of_a_reason() -> None:
    assert without_operator("disk (swap) (ann)", "ann") == "disk (swap)"
    assert without_operator("disk ()", "") == "disk ()"


def test_an_event_comes_back_from_a_flight_record() -> None:
    event = logged(Kind.LEADER_SILENT, leader="cm1", silence_ms=3049)
    assert msgspec.convert(msgspec.to_builtins(event), LogEvent) == event


def test_a_reload_without_a_change_is_a_kind_of_its_own() -> None:
    member = Member(rules_of())
    (emit,) = of_type(member.feed(Reloaded(member.rules, "any words", unchanged=True)), Emit)
    assert emit.event.kind is Kind.RELOADED_UNCHANGED


def kinds_in(node: ast.AST) -> list[Kind]:
    names = (one for one in ast.walk(node) if isinstance(one, ast.Attribute))
    return [Kind[one.attr] for one in names if ast.unparse(one.value) == "Kind"]


def test_the_source_logs_every_kind_of_event() -> None:
    written = {kind for source in SOURCES for kind in kinds_in(source)}
    assert written == set(Kind)


def test_every_call_has_the_fields_of_its_sentence() -> None:
    """A missing field would crash the daemon."""
    calls = [node for source in SOURCES for node in ast.walk(source) if isinstance(node, ast.Call)]
    checked = 0
    for call in calls:
        given = {one.arg for one in call.keywords}
        if ast.unparse(call.func) in {"logged", "state.log", "state.warn"} and None not in given:
            for kind in kinds_in(call.args[0]):
                needed = {name for _, name, _, _ in string.Formatter().parse(kind.value) if name}
                assert needed - {"hadelect"} <= given, kind  # The event adds the pool's command.
                checked += 1
    assert checked > len(Kind) / 2
