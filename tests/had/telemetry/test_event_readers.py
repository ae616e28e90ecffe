"""What HAD reports to its history, to systemd and to its metrics."""

import errno
import json
import socket
from pathlib import Path
from typing import Any

import pytest
from prometheus_client.parser import text_string_to_metric_families

from hadelect.config.model import LogSpec
from hadelect.core.effects import Emit
from hadelect.core.member import boot
from hadelect.core.texts.log_events import Kind, logged
from hadelect.core.vocabulary import Arbitration, Cause, Identity, Millis, Name, Role, Rules, Term
from hadelect.had.telemetry.event_log import EventLog, EventReaders
from hadelect.had.telemetry.metrics import Metrics
from hadelect.log import Log
from hadelect.reports.history.history_file import History
from hadelect.supervisor.linux import Notifier
from tests.had.telemetry.log_threads import finish_writing

A, B, C = Name("cm1:1"), Name("cm2:1"), Name("cm3:1")
RULES = Rules(A, Identity("pool", (A, B, C), (), Arbitration.MAJORITY, "NEGOTIATOR"))


def test_history_is_one_json_line_per_change(tmp_path: Path) -> None:
    for term in (64, 65):
        history = History(tmp_path / "history", 4_000_000)
        history.append({"term": term, "cause": "silence"})
        assert history.dropped == 0
        finish_writing(history)
    lines = [json.loads(line) for line in (tmp_path / "history").read_text().splitlines()]
    assert [line["term"] for line in lines] == [64, 65]


def test_a_history_with_a_torn_last_line_opens_on_a_full_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "history"
    path.write_bytes(b'{"half')
    opened = Path.open

    def full(self: Path, mode: str = "r", *more: Any, **named: Any) -> Any:
        if mode == "ab":
            raise OSError(errno.ENOSPC, "No space left on device")
        return opened(self, mode, *more, **named)

    with monkeypatch.context() as patch:
        patch.setattr(Path, "open", full)
        history = History(path, 0)
    history.append({"a": 1})
    finish_writing(history)
    assert path.read_bytes() == b'{"half{"a":1}\n'


def test_systemd_gets_ready_status_watchdog_and_stopping(tmp_path: Path) -> None:
    path = str(tmp_path / "notify")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as listener:
        listener.bind(path)
        notifier = Notifier({"NOTIFY_SOCKET": path, "WATCHDOG_USEC": "10000000"})
        notifier.ready("PASSIVE")
        notifier.status("LEADER")
        notifier.watchdog()
        notifier.stopping()
        heard = [listener.recv(1000).decode() for _ in range(4)]
    assert heard == ["READY=1\nSTATUS=PASSIVE", "STATUS=LEADER", "WATCHDOG=1", "STOPPING=1"]
    assert notifier.watchdog_seconds == 5.0
    notifier.watchdog()  # This must raise no error, although the listener is closed.
    notifier.close()


def test_a_line_break_in_a_reason_is_escaped_for_systemd(tmp_path: Path) -> None:
    """Otherwise systemd would take a line such as MAINPID=1 as a command."""
    path = str(tmp_path / "notify")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as listener:
        listener.bind(path)
        log, history = Log(LogSpec(path=tmp_path / "log"), A), History(tmp_path / "history", 0)
        readers = EventReaders(log, history, Metrics(), Notifier({"NOTIFY_SOCKET": path}))
        led = Emit(
            Role.LEADER,
            Term(64),
            logged(Kind.RESIGNED, because="votes\nMAINPID=1"),
            was=Role.ELECTION,
        )
        EventLog(RULES, readers, lambda: None).emit(led, "")
        heard = listener.recv(1000).decode()
        readers.systemd.close()
    finish_writing(log)
    finish_writing(history)
    assert heard == r"STATUS=LEADER (was ELECTION), term 64: votes\nMAINPID=1"


def test_without_notify_socket_there_is_no_watchdog() -> None:
    notifier = Notifier({"WATCHDOG_USEC": "10000000"})
    notifier.ready("PASSIVE")
    assert notifier.watchdog_seconds is None


def values(metrics: Metrics) -> dict[str, float]:
    state = boot(RULES, None, same_boot=False, now=Millis(1000)).state
    text = metrics.text(RULES, state, Millis(1000)).decode()
    return {
        sample.name + "".join(f",{k}={v}" for k, v in sorted(sample.labels.items())): sample.value
        for family in text_string_to_metric_families(text)
        for sample in family.samples
    }


def test_events_and_messages_are_counted_in_the_metrics() -> None:
    metrics = Metrics()
    metrics.count_event(
        Emit(Role.ELECTION, Term(0), logged(Kind.RESIGNED, because=""), Cause.SILENCE, Role.PASSIVE)
    )
    metrics.count_event(
        Emit(
            Role.LEADER, Term(0), logged(Kind.RESIGNED, because=""), Cause.SPLIT_BRAIN, Role.LEADER
        )
    )
    metrics.count_event(Emit(Role.LEADER, Term(0), logged(Kind.RESIGNED, because="")))
    metrics.message("Alive", "in")
    metrics.lag(0.02)
    seen = values(metrics)
    assert seen["hadelect_is_leader"] == 0
    assert seen["hadelect_role,role=PRE"] == 1
    assert seen[f"hadelect_peer_up,peer={B}"] == 0
    assert seen["hadelect_elections_total,cause=silence"] == 1
    assert seen["hadelect_role_transitions_total,cause=silence,from=PASSIVE,to=ELECTION"] == 1
    assert seen["hadelect_split_brain_total"] == 1
    assert seen["hadelect_messages_total,direction=in,kind=Alive,result=ok"] == 1
    assert seen["hadelect_loop_lag_seconds_count"] == 1
    assert {"hadelect_members_fit", "hadelect_redundancy", "hadelect_controllee_up"} <= set(seen)
