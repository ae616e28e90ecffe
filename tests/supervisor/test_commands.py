"""What the supervisor obeys, and what it refuses with a reason."""

from types import SimpleNamespace

import pytest

from hadelect.supervisor import packets
from hadelect.supervisor.linux import boottime_ms
from hadelect.supervisor.packets import Packet
from hadelect.supervisor.supervisor import drop_cancelled_starts, read_batch
from tests.supervisor.harness import FAR_MS, SupervisorProcess
from tests.support.waiting import wait_until


@pytest.mark.ci
def test_a_start_just_before_the_death_of_the_daemon_leaves_no_scheduler(
    had: SupervisorProcess,
) -> None:
    had.configure_and_wait()
    for term in (1, 65, 129):
        had.order("start-and-die", term=term, for_ms=30_000)
        had.wait_for("born")
        had.configure()
        had.wait_for("SupervisorReady")
        assert not had.scheduler_pids()
        # If the supervisor has read the start in time, it has also sent a death notice.
        assert all(told.term <= term for told in had.notices())


@pytest.mark.full
def test_after_a_death_notice_only_a_later_term_can_start(had: SupervisorProcess) -> None:
    had.configure_and_start(term=65)
    had.kill(had.daemon)
    had.wait_for_notice()
    had.configure_and_wait()
    for term in (1, 64, 65):
        had.order("start", term=term, for_ms=30_000)
        refused = had.wait_for("ControlleeChanged", state="stopped", term=term)
        assert "has already ended" in refused["because"]
        assert not had.scheduler_pids()
    had.order("start", term=66, for_ms=30_000)
    had.wait_for_scheduler(66)


@pytest.mark.ci
def test_a_start_after_its_deadline_is_refused(had: SupervisorProcess) -> None:
    had.configure_and_wait()
    had.order("raw", packet='{"do":"start","term":1,"deadline":1}')  # This bypasses the client.
    had.wait_for("output", stream="supervisor", line="start refused: the lease has already run out")
    assert not had.scheduler_pids()


def test_a_start_that_was_taken_back_is_not_obeyed() -> None:
    """Both orders may wait in the socket while the supervisor is frozen."""
    waited = [
        Packet({"do": "start", "term": 1}, [], 0),
        Packet({"do": "start", "term": 65}, [], 0),
        Packet({"do": "stop", "term": 1, "kill": True}, [], 0),
    ]
    assert [packet.body["term"] for packet in drop_cancelled_starts(waited)] == [65, 1]


def test_the_unread_orders_of_a_dead_daemon_are_dropped() -> None:
    ours, theirs = packets.pair()
    packets.send(theirs, {"do": "start", "term": 1, "deadline": boottime_ms() + 30_000})
    theirs.close()
    daemon = SimpleNamespace(sock=ours)
    assert read_batch(daemon) is None  # type: ignore[arg-type]
    ours.close()


@pytest.mark.ci
def test_orders_for_another_term_are_refused_while_the_scheduler_runs(
    had: SupervisorProcess,
) -> None:
    had.configure_and_start(term=5)
    before = had.scheduler_pids()
    for order in (
        {"do": "start", "for_ms": 30_000},
        {"do": "extend", "for_ms": 1},
        {"do": "stop", "kill": True},
        {"do": "retitle", "to": 9},
    ):
        had.order(**order, term=6)  # type: ignore[arg-type]
        refused = had.wait_for("output", stream="supervisor")
        assert refused["line"].startswith(f"{order['do']} refused: ")
    had.order("ping")
    had.wait_for("pong")
    assert had.scheduler_pids() == before


@pytest.mark.ci
def test_a_running_scheduler_can_change_to_a_higher_term_which_ends_the_old_term(
    had: SupervisorProcess,
) -> None:
    had.configure_and_start(term=5)
    had.order("retitle", term=5, to=9)
    had.order("end", term=9)
    assert had.wait_for("ControlleeChanged", state="stopped")["term"] == 9
    had.order("start", term=5, for_ms=30_000)
    assert "over" in had.wait_for("ControlleeChanged")["because"]
    had.order("start", term=9, for_ms=30_000)
    had.wait_for_scheduler(9)


@pytest.mark.ci
def test_extend_moves_the_deadline(had: SupervisorProcess) -> None:
    had.configure_and_wait()
    had.order("start", term=1, for_ms=5_000)
    had.extend_and_wait(1, for_ms=FAR_MS)
    extended = boottime_ms()
    had.wait_for_scheduler(1)
    wait_until(lambda: boottime_ms() > extended + 5_500)
    assert had.scheduler_pids()
    had.order("extend", term=1, for_ms=300)
    assert "the lease " in had.wait_for("ControlleeChanged", state="stopped")["because"]


@pytest.mark.ci
def test_a_scheduler_that_exits_by_itself_can_start_again_in_the_same_term(
    had: SupervisorProcess,
) -> None:
    had.configure_and_wait("exits")
    for _ in range(3):
        had.order("start", term=1, for_ms=30_000)
        had.wait_for("ControlleeChanged", state="running")
        ended = had.wait_for("ControlleeChanged", state="stopped")
        assert "exit code 5" in ended["because"]
        assert (ended["asked"], ended["exec_failed"]) == (False, False)
    had.order("stop", term=1, kill=False)
    stopped = had.wait_for("ControlleeChanged", state="stopped")
    assert stopped["asked"]
    assert stopped["secret"]


@pytest.mark.ci
def test_a_repeated_stop_reveals_the_same_secret(had: SupervisorProcess) -> None:
    had.configure_and_start()
    had.order("stop", term=1, kill=True)
    first = had.wait_for("ControlleeChanged", state="stopped")
    had.order("stop", term=1, kill=True)
    second = had.wait_for("ControlleeChanged", state="stopped")
    assert (first["secret"], first["next_secret_hash"]) == (
        second["secret"],
        second["next_secret_hash"],
    )


@pytest.mark.ci
def test_a_stop_before_the_start_reveals_the_secret_and_ends_the_term(
    had: SupervisorProcess,
) -> None:
    had.configure_and_wait()
    had.order("stop", term=7, kill=False)
    stopped = had.wait_for("ControlleeChanged", state="stopped")
    assert stopped["secret"]
    had.order("start", term=7, for_ms=30_000)
    assert "has already ended" in had.wait_for("ControlleeChanged")["because"]


JUNK = (
    "x",
    "[]",
    "{}",
    '{"do":7}',
    '{"do":"dance"}',
    '{"do":"start"}',
    '{"do":"start","term":-1,"deadline":1}',
    '{"do":"start","term":"1","deadline":1}',
    '{"do":"start","term":true,"deadline":1}',
    '{"do":"stop","term":1,"kill":1,"because":""}',
    '{"do":"peers","peers":[["127.0.0.1",70000]]}',
    '{"do":"configure"}',
    "[" * 60_000,
    "\xff\xfe",
)


@pytest.mark.ci
def test_junk_is_refused_and_does_not_disturb_the_scheduler(had: SupervisorProcess) -> None:
    had.configure_and_start()
    before = had.scheduler_pids()
    for packet in JUNK:
        had.order("raw", packet=packet)
        refused = had.wait_for("output", stream="supervisor")
        assert "refused: " in refused["line"], packet
    had.order("extend", term=1, for_ms=30_000)
    had.order("ping")
    had.wait_for("pong")
    assert had.scheduler_pids() == before


@pytest.mark.ci
def test_a_late_answer_about_an_old_term_does_not_hide_the_new_scheduler(
    had: SupervisorProcess,
) -> None:
    had.configure_and_start(term=1)
    had.order("stop", term=1, kill=True)
    had.wait_for("ControlleeChanged", state="stopped")
    had.order("stop", term=1, kill=True)
    had.order("start", term=2, for_ms=30_000)
    had.wait_for("ControlleeChanged", state="stopped", term=1)
    had.wait_for("ControlleeChanged", state="running", term=2)
