"""Carries out `hadelect activate` and `hadelect deactivate` on a running member."""

import asyncio
from pathlib import Path

from hadelect.core.state import State
from hadelect.had.driver import Driver
from hadelect.pb import control_pb2 as pb
from hadelect.state_dir.activation import FILE, Activation, Stage, from_wire, write
from hadelect.system.threads import in_a_daemon_thread


class Activator:
    def __init__(self, driver: Driver, state_dir: Path, found: Activation) -> None:
        self._driver, self._state_dir = driver, state_dir
        self.current = found
        self._turn = asyncio.Lock()

    def tell_core(self) -> None:
        """Tell the core the stored stage. Call this once, at the daemon's start."""
        if self.current.stage is not Stage.ACTIVE:
            self._driver.hear(self.current.event())

    def to_wire(self, state: State) -> pb.Activation:
        sent = self.current.to_wire()
        sent.has_foreign_scheduler = bool(state.fitness.foreign)
        return sent

    async def change(self, request: pb.SetActivationRequest) -> pb.CommandReply:
        async with self._turn:
            refusal = await self._change(from_wire(request.activation))
        return pb.CommandReply(ok=not refusal, text=refusal)

    async def _change(self, wanted: Activation) -> str:
        """Change the stage in the core and on disk. Return why that has failed, or ""."""
        me, before = self._driver.rules.me, self.current
        if wanted.home and before.home not in {"", wanted.home}:
            return (
                f"{me} was deactivated, so that {before.home} runs the scheduler without hadelect"
            )
        if wanted.event().because:
            self._put_in_force(wanted)
            if self._driver.state.leading and wanted.home != me:
                self._put_in_force(before)
                return f"{me} leads"
        try:
            await in_a_daemon_thread("activation", lambda: write(self._state_dir, wanted))
        except OSError as error:
            self._put_in_force(before)
            return f"{self._state_dir / FILE} cannot be written on {me}: {error.strerror}"
        self._put_in_force(wanted)
        return ""

    def _put_in_force(self, activation: Activation) -> None:
        self.current = activation
        self._driver.hear(activation.event())
