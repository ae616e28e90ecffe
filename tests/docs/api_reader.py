"""Types the examples of docs/reference/api.md. Only addresses and paths differ."""

import os
import re
import shutil
import signal
import subprocess
import sys
from pathlib import Path

from tests.support import needs
from tests.support.ports import free_ports
from tests.support.processes import ROOT, our_environment
from tests.support.waiting import PATIENCE_S, wait_until

PAGE = (ROOT / "docs/reference/api.md").read_text()
PORTS = ("7451", "7452", "7453", "7461", "7462", "7463")


class Reader:
    """Runs each example in a new shell, so that several examples can run at once."""

    def __init__(self, home, inside=()):
        self.inside = inside  # The command that enters a network namespace.
        self.home = home
        self.started = []
        self.path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        self.config = home / "3.conf"
        self.places = dict(zip(PORTS, map(str, free_ports(len(PORTS))), strict=True))
        shutil.copytree(ROOT / "proto", home / "proto")

    def find_grpcurl(self):
        needs.program("jq").require()
        self.path += f":{needs.require_grpcurl().parent}"

    def here(self, text):
        return re.sub("|".join(self.places), lambda found: self.places[found[0]], text)

    def blocks(self, heading):
        section = PAGE.partition(f"# {heading}\n")[2].partition("\n#")[0]
        return re.findall(r"(?s)```\w+\n(.*?)```", self.here(section))

    def start(self, command):
        """Return the process, and the file with its output."""
        output = self.home / f"output{len(self.started)}"
        more = {"PATH": self.path, "HOME": str(self.home), "HADELECT_CONFIG": str(self.config)}
        with output.open("w") as file:
            process = subprocess.Popen(
                [*self.inside, "/bin/sh", "-ec", command],
                cwd=self.home,
                env=our_environment(**more),
                stdin=subprocess.DEVNULL,
                stdout=file,
                stderr=file,
                start_new_session=True,
            )
        self.started.append(process)
        return process, output

    def type(self, command, code=0):
        process, output = self.start(command)
        assert process.wait(PATIENCE_S) == code, output.read_text()
        return output.read_text()

    def follow(self, transcript):
        commands, answers = split(transcript)
        assert self.type(commands) == answers

    def start_member(self, number):
        config = self.home / f"{number}.conf"
        text = (ROOT / "deploy/trial.conf").read_text()
        config.write_text(self.here(re.sub(r"(?<=\d)\$\(N\)", str(number), text)))
        return self.start(f"exec hadelect had --config {config.name} --set N={number}")[0]

    def start_trial_pool(self):
        """Return the process of the first member, once that member leads."""
        first, *_ = [self.start_member(number) for number in (1, 2, 3)]
        ask = "hadelect status >status 2>&1 && hadelect leader --wait 30 || true"
        status = self.home / "status"
        wait_until(
            lambda: self.type(ask) == self.here("127.0.0.1:7451\n"), otherwise=status.read_text
        )
        return first

    def close(self):
        for process in reversed(self.started):
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGTERM)
        for process in self.started:
            process.wait(PATIENCE_S)


def split(transcript):
    """Return the commands and the answers."""
    return "".join(re.findall(r"(?m)^\$ (.*\n)", transcript)), re.sub(
        r"(?m)^\$ .*\n", "", transcript
    )


def wait_for_text(output, text):
    wait_until(lambda: text in output.read_text(), otherwise=output.read_text)
