"""Warnings about a copy of the state travel in every heartbeat, so they are bounded."""

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from hadelect.core.replication.versions import Replica
from hadelect.net.wire import MAX_BYTES, MAX_WARNINGS, REPLICA
from hadelect.pb import replication_pb2 as pb
from tests.support.faults import some_fault


def test_warnings_arrive_unchanged() -> None:
    replica = Replica(warnings=(some_fault("a mount: unmount it"), some_fault("größer")))
    assert REPLICA.take(REPLICA.put(replica)) == replica


@pytest.mark.full
@given(st.lists(st.text(st.characters(codec=None), max_size=20), max_size=20), st.integers(1, 999))
@example(["\U0001f600", "\udcff", "\n"] * 9, 999)
def test_any_warnings_fit_into_a_heartbeat(texts: list[str], times: int) -> None:
    sent = REPLICA.put(Replica(warnings=tuple(some_fault(text * times) for text in texts)))
    assert pb.Replica(warnings=sent.warnings).ByteSize() < MAX_BYTES / 10
    assert REPLICA.put(REPLICA.take(sent)) == sent


def test_too_many_or_too_long_warnings_are_shortened_instead_of_refused() -> None:
    taken = REPLICA.take(pb.Replica(warnings=[f"cause {'x' * 3000} remedy"] * 20)).warnings
    assert len(taken) == MAX_WARNINGS
    assert taken[0].text.startswith("cause ")
    assert taken[0].text.endswith(" remedy")
    assert taken[-1].text.startswith("13 more warnings")
