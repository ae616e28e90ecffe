"""Stands in for hadelect.daemon: obeys JSON lines on stdin, prints each event as a JSON line.

Like the real daemon, it is a separate process that uses SupervisorClient.
"""

import asyncio
import ctypes
import json
import math
import os
import signal
import sys
import threading
import time
from enum import Enum
from functools import partial
from pathlib import Path
from typing import Any

from hadelect.config.model import ActionSpec, Address, Config, ControlleeSpec, ExternalSpec
from hadelect.core.effects import Cancel, ChangeTerm, EndLeadership, EndRun, Extend, Run, Start
from hadelect.core.events import Event
from hadelect.core.frozen import asdict, replace
from hadelect.core.vocabulary import ActionKind, Cause, Millis, Name, Term
from hadelect.had.supervision.client import SupervisorClient
from hadelect.startup.supervisor_settings import next_program
from hadelect.supervisor.death_watch import LifeMutex
from hadelect.supervisor.linux import boottime_ms
from tests.support.configs import config_in, replicating
from tests.support.waiting import async_wait_until

SYS_EXIT = {"x86_64": 60, "aarch64": 93}


def config_of(given: dict[str, Any]) -> Config:
    me = Address(given["member"], "127.0.0.1", 1)
    spec = dict(given["controllee"])
    spec["argv"] = tuple(spec["argv"])
    if external := spec.get("external"):
        words: dict[str, Any] = {
            name: tuple(value) if isinstance(value, list) else value
            for name, value in external.items()
        }
        spec["external"] = ExternalSpec(**words)
    spec["environment"] = tuple(tuple(pair) for pair in spec.get("environment", ()))
    config = replace(
        config_in(Path(given["state_dir"]), me, () if given.get("witness") else (me,)),
        witnesses=(me,) if given.get("witness") else (),
        arbitration=given.get("arbitration", "majority"),
        # The client waits a quarter of the lease for acknowledgements.
        lease=given.get("lease", 120),
        margin=given.get("margin", 0.3),
        controllee=ControlleeSpec(name="NEGOTIATOR", **spec),
        actions=tuple(
            (key, ActionSpec(key, tuple(argv), limit))
            for key, (argv, limit) in given.get("actions", {}).items()
        ),
        fence_tree=given.get("fence", "auto"),
        allow_unfenced=given.get("allow_unfenced", False),
    )
    return replicating(config) if given.get("replicates") else config


class StandIn:
    def __init__(self) -> None:
        self.fd = int(os.environ["HADELECT_SUPERVISOR_FD"])
        self.life: LifeMutex | None = LifeMutex(self.fd)
        self.client = SupervisorClient(
            self.fd, self.on_event, self.on_output, self.on_lost, self.on_error
        )
        self.ordered_at = 0
        self.task: asyncio.Task[None] | None = None

    def say(self, **line: object) -> None:
        os.write(1, (json.dumps(line) + "\n").encode())

    def on_event(self, event: Event) -> None:
        fields = {
            name: value.value if isinstance(value, Enum) else value
            for name, value in asdict(event).items()
        }
        known = {"fence": self.client.fence_kind, "init": self.client.init_pid}
        known["is_clean"] = self.client.has_exited_cleanly
        known["killed_at"] = self.client.killed_at
        took_ms = (time.perf_counter_ns() - self.ordered_at) / 1e6  # Since the last order.
        at = boottime_ms()
        self.say(event=type(event).__name__, at=at, took_ms=took_ms, **known, **fields)

    def on_output(self, stream: str, line: str) -> None:
        self.say(event="output", stream=stream, line=line)

    def on_lost(self) -> None:
        self.say(event="lost", at=boottime_ms())
        os._exit(3)

    def on_error(self, text: str) -> None:
        self.say(event="error", text=text)
        os._exit(78)

    def obey(self, order: dict[str, Any]) -> None:
        self.ordered_at = time.perf_counter_ns()
        term = Term(order.get("term", 0))
        deadline = Millis(boottime_ms() + order.get("for_ms", 0))
        match order["do"]:
            case "configure":
                self.client.configure(config_of(order))
            case "adjust":
                config = config_of(order)
                self.client.adjust(config, next_program(config) if order.get("program") else None)
            case "peers":
                self.client.set_peers([tuple(peer) for peer in order["peers"]])
            case "start":
                self.client.prelude = tuple(order.get("prelude", ()))
                self.client.environment = tuple(order.get("defaults", {}).items())
                self.client.start(Start(term, deadline))
            case "extend":
                self.client.extend(Extend(term, deadline))
            case "keep":  # Extend at 10 Hz.
                self.task = asyncio.create_task(self.keep(term, order["for_ms"]))
            case "stop":
                self.client.stop(
                    EndLeadership(term, kill=order["kill"], because="the test says so")
                )
            case "end":
                self.client.end(EndRun(term, "the test says so"))
            case "run":
                action, cause = (
                    ActionKind(order["action"]),
                    Cause(order.get("cause", "cold_start")),
                )
                names = (Name(name) for name in order.get("change", ()))
                self.client.actions.run(Run(order["id"], action, term, cause, *names))
            case "cancel":
                self.client.actions.cancel(Cancel(order["id"]))
            case "retitle":
                self.client.change_term(ChangeTerm(term, Term(order["to"])))
            case "raw":  # Send any text as one packet.
                os.write(self.fd, order["packet"].encode("latin-1"))
            case "start-and-die":  # The order may still be unread when the daemon dies.
                self.client.start(Start(term, deadline))
                os.kill(os.getpid(), signal.SIGKILL)
            case "half-die":  # Look like a process whose memory the kernel is still freeing.
                threading.Thread(target=signal.pause).start()
                ctypes.CDLL(None).syscall(SYS_EXIT[os.uname().machine], 0)  # End only this thread.
            case "ping":
                self.say(event="pong")
            case "settle":
                self.task = asyncio.create_task(self.settle())
            case "patience":
                self.wait_no_longer(order["ms"])
            case "exit":
                if order.get("unmarked"):  # Unmap the mutex that would signal our death.
                    self.life = None
                sys.stdout.flush()
                os._exit(order["code"])

    async def keep(self, term: Term, for_ms: int) -> None:
        while True:
            self.client.extend(Extend(term, Millis(boottime_ms() + for_ms)))
            await asyncio.sleep(0.1)

    def wait_no_longer(self, ms: int) -> None:
        """Set how long the client waits for the acknowledgement of an order."""
        self.client._acks.patience_ms = ms
        self.client._arm()

    async def settle(self) -> None:
        """Report when the supervisor and the init have acknowledged all orders."""
        await async_wait_until(lambda: not self.client._acks._unacknowledged, math.inf)
        self.say(event="settled")


async def main() -> None:
    stand_in = StandIn()
    reader = asyncio.StreamReader()
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGQUIT, signal.SIGHUP):
        loop.add_signal_handler(number, partial(stand_in.say, event=number.name))
    signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGHUP})
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), sys.stdin)
    stand_in.say(event="born", pid=os.getpid(), notify=os.environ.get("NOTIFY_SOCKET", ""))
    while line := await reader.readline():
        stand_in.obey(json.loads(line))


if __name__ == "__main__":
    asyncio.run(main())
