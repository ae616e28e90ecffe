"""Records when each stage of a failover begins.

tests/bench/anatomy.py puts this directory on PYTHONPATH, so each member's Python loads this file.
When the function of a stage is called, the line `ns stage` is appended to the file `stamps` beside
the member's configuration. The time is from CLOCK_MONOTONIC.
"""

import importlib
import os
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

# Each row has a module, a class (or ""), a function and a stage. The supervisor's rows also apply
# to the init, which is a fork of the supervisor.
SUPERVISOR = (
    ("supervisor.supervisor", "Supervisor", "_on_daemon_gone", "end of the daemon seen"),
    ("supervisor.fence", "NamespaceFence", "kill", "kill"),
    ("supervisor.controllee_manager", "ControlleeManager", "_on_gone", "tree verified"),
    ("supervisor.death_notice", "NoticeSender", "_send", "notice"),
    ("supervisor.controllee_manager", "ControlleeManager", "_start", "supervisor starts"),
    ("supervisor.controllee_manager", "ControlleeManager", "_end_leadership", "supervisor stops"),
    ("supervisor.init", "Init", "_start", "init starts"),
    ("supervisor.init", "Init", "_stop", "init stops"),
)
DAEMON = (
    ("had.network.datagrams", "Datagrams", "datagram_received", "datagram"),
    ("state_dir.record_file", "RecordFile", "persist", "persist"),
    ("state_dir.record_file", "RecordFile", "_write", "write"),
    ("had.driver", "Driver", "_written_elsewhere", "written"),
    ("had.driver", "Driver", "_written", "durable"),
    ("had.supervision.client", "SupervisorClient", "start", "start"),
)


def stamped(act: Callable[..., Any], stage: str, path: Path) -> Callable[..., Any]:
    tail = f" {stage}\n".encode()

    def stamping(*given: Any, **named: Any) -> Any:
        now = time.monotonic_ns()
        fd = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o666)
        os.write(fd, b"%d" % now + tail)
        os.close(fd)
        return act(*given, **named)

    return stamping


def install(stages: tuple[tuple[str, str, str, str], ...], path: Path) -> None:
    for module, owner, name, stage in stages:
        place = getattr(importlib.import_module(f"hadelect.{module}"), owner)
        if name in vars(place):
            setattr(place, name, stamped(getattr(place, name), stage, path))


def main(command: list[str]) -> None:
    stages = {"hadelect.supervisor": SUPERVISOR, "hadelect.daemon": DAEMON}
    found = next((stages[word] for word in command if word in stages), None)
    if found is not None and "--config" in command:
        config = Path(command[command.index("--config") + 1])
        install(found, config.with_name("stamps"))


main(sys.orig_argv)
