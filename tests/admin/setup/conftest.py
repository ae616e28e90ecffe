"""A machine whose /etc is a directory of the test, and which is the member 127.0.0.1."""

import asyncio
import json
import socket
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from hadelect.admin.setup import certificates, log_rules
from hadelect.admin.setup.certificates import Authority, Identity
from hadelect.cli.main import cli
from hadelect.config.model import Config, ControlleeSpec, TlsSpec
from hadelect.core.frozen import replace
from tests.cli.keyboard import Keyboard
from tests.had.members import RunningMember, config_of, free_addresses

MEMBERS = ("--members", "127.0.0.1,10.77.0.2")
WITNESS = ("--witness", "10.77.0.3")
NO_ARBITER = ("--set", "HAD_ARBITRATION=none")  # Two head nodes need this, or a witness.
PROGRAM = ("--scheduler", "/bin/sleep 9876")


class SetupMachine:
    """Runs hadelect's commands below `root`. Each method asserts the exit code `code`."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.etc = root / "etc/hadelect"
        self.conf = self.etc / "hadelect.conf"

    def run(self, *words: object, code: int = 0, typed: str = "") -> Result:
        stdin = Keyboard(typed.encode()) if typed else None
        result = CliRunner().invoke(cli, list(map(str, words)), stdin, catch_exceptions=False)
        assert result.exit_code == code, result.output
        return result

    def init(self, *words: object, code: int = 0, typed: str = "") -> Result:
        return self.run("init", "--root", self.root, *words, code=code, typed=typed)

    def init_json(self, *words: object) -> dict:
        return json.loads(self.init(*words, "--format", "json").stdout)

    def config_warnings(self) -> str:
        """Return the output of a `check config` that warns. This machine need not have a fence."""
        unfenced = ("--set", "HAD_ALLOW_UNFENCED=true")
        return self.run("check", "config", "--config", self.conf, *unfenced, code=1).stdout

    def certs(self, *words: object, code: int = 0) -> Result:
        return self.run("certs", *words, "--config", self.conf, code=code)

    def files(self) -> dict[Path, tuple[bytes, int]]:
        found = (path for path in self.root.rglob("*") if path.is_file())
        return {path: (path.read_bytes(), path.stat().st_ino) for path in found}


def authority_of(machine: SetupMachine) -> Authority:
    return Authority.of(
        *((machine.etc / "tls" / name).read_bytes() for name in ("ca.pem", "ca-key.pem"))
    )


@contextmanager
def days_from_now(days: float) -> Iterator[None]:
    """Shift the dates of the certificates that are made in this block."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(certificates, "_now", lambda: datetime.now(UTC) + timedelta(days=days))
        yield


def expired_identity(machine: SetupMachine) -> Identity:
    with days_from_now(-10):
        return authority_of(machine).issue(["127.0.0.1"], 5)


@pytest.fixture(autouse=True)
def _no_log_rules_of_this_machine(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log_rules, "PLACES", ())


@pytest.fixture(autouse=True)
def reachable(monkeypatch: pytest.MonkeyPatch) -> set[tuple[str, int]]:
    """The only addresses that a test may connect to, since `init` and `certs` call all members."""
    allowed, connect = set(), socket.create_connection

    def only_allowed(address: tuple[str, int], *more: object) -> socket.socket:
        if address not in allowed:
            raise ConnectionRefusedError
        return connect(address, *more)

    monkeypatch.setattr(socket, "create_connection", only_allowed)
    return allowed


@pytest.fixture
def machine(tmp_path: Path, tmp_path_factory, monkeypatch: pytest.MonkeyPatch) -> SetupMachine:
    monkeypatch.setenv("_HADELECT_HAD_STATE_DIR", str(tmp_path_factory.mktemp("had")))
    return SetupMachine(tmp_path / "root")


class MachineWithMember:
    """A machine for `init`, and a real member on it that has no peer to dial."""

    def __init__(self, machine: SetupMachine, home: Path) -> None:
        self.machine = machine
        (self.me,) = free_addresses(1)
        tls = TlsSpec(*(machine.etc / f"tls/{name}.pem" for name in ("cert", "key", "ca")))
        self.config = replace(
            config_of(self.me, (self.me,), home),
            pool="hadelect",
            arbitration="none",
            controllee=ControlleeSpec("SCHEDULER", ("/bin/true",)),
            tls=tls,
        )
        self.options = (
            *(*PROGRAM, "--members", f"{self.me.name},10.77.0.2"),
            *("--set", f"HAD_STATE_DIR={self.config.state_dir}"),
            *("--set", f"HAD_CONTROL_SOCKET={self.config.control_socket}"),
            *("--set", "HAD_POOL=hadelect"),
        )
        self.running: RunningMember | None = None

    async def start(self, config: Config | None = None, **changes: object) -> None:
        self.running = RunningMember(replace(config or self.config, **changes))
        await self.running.start()

    async def init(self, *more: object, code: int = 0) -> str:
        mode = () if {"--witness", "--lock-file"}.intersection(more) else NO_ARBITER
        words = more if "--from" in more else (*self.options, *mode, *more)
        return (await asyncio.to_thread(self.machine.init, *words, code=code)).output


@pytest.fixture
async def head(
    machine: SetupMachine, tmp_path_factory, reachable
) -> AsyncIterator[MachineWithMember]:
    head = MachineWithMember(machine, tmp_path_factory.mktemp("m"))
    reachable.add((head.me.host, head.me.port))
    yield head
    if head.running:
        await head.running.vanish()


def commands(report: dict) -> list[str]:
    return [command for step in report["steps"] for command in step["commands"]]
