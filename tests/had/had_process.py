"""`hadelect had` of a pool of one, as a process."""

import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from tests.support import needs
from tests.support.ports import free_ports
from tests.support.processes import command_line, configure, our_environment


class HadProcess:
    def __init__(self, home: Path) -> None:
        self.home = home
        (self.port,) = free_ports(1)
        self.settings = {
            "HAD_LIST": f"127.0.0.1:{self.port}",
            "HAD_ARGS": f"-p {self.port}",
            "NEGOTIATOR": "/bin/sleep",
            "HAD_ALLOW_UNFENCED": str(not needs.NAMESPACE_FENCE.is_met),
            "NEGOTIATOR_ARGS": "1000",
            "HAD_STATE_DIR": str(home / "state"),
            "HAD_HTTP_ADDRESS": "off",
            "HAD_HEARTBEAT_INTERVAL": "0.1",
            "HAD_LEASE_DURATION": "30",
        }
        self.config = home / "hadelect.conf"
        self.log = home / "stderr"
        self.process: subprocess.Popen[bytes] | None = None

    def command(self, *arguments: str) -> list[str]:
        """Write the configuration, and return the command line that an operator would type."""
        configure(self.config, self.settings)
        return command_line("had", "--config", self.config, *arguments)

    def module_command(self, *module: str) -> list[str]:
        """Write the configuration, and return the command that runs this module directly."""
        configure(self.config, self.settings)
        return [sys.executable, "-P", "-m", *module, "--config", str(self.config)]

    def start(self, **environment: str) -> None:
        self.run(self.module_command("hadelect.supervisor", "--"), **environment)

    def run(
        self, command: Sequence[str], pass_fds: Sequence[int] = (), **environment: str
    ) -> subprocess.Popen[bytes]:
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                command,
                env=our_environment(**environment),
                pass_fds=pass_fds,
                stderr=log,
                stdout=log,
            )
        return self.process

    def has_logged(self, words: str) -> bool:
        return words in self.log.read_text()

    def wait_for_exit(self, within: float = 60) -> int:
        assert self.process is not None
        return self.process.wait(within)
