"""Types the commands with the prompt `$` into one bash, which keeps its variables and jobs."""

import contextlib
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

from tests.real.walkthrough import Block, Command, agrees, steps_of
from tests.support.processes import children, is_alive, our_environment, signal_each
from tests.support.waiting import wait_until

END = "The command has ended with"


def local_blocks(page: str) -> list[Block]:
    return [step for step in steps_of(page) if isinstance(step, Block) and step.is_local]


def descendants(pid: int) -> Iterator[int]:
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        for child in children(pid):
            yield child
            yield from descendants(child)


class Shell:
    def __init__(self, bash: subprocess.Popen[str]) -> None:
        self.pid, self._bash = bash.pid, bash

    def type(self, text: str) -> tuple[int, list[str]]:
        """Return the exit code and the lines of the standard output."""
        print(f"{text}\necho {END} $?", file=self._bash.stdin, flush=True)
        lines = []
        while not (line := self._bash.stdout.readline()).startswith(END):
            assert line, f"the shell has ended during `{text}`"
            lines.append(line.rstrip("\n"))
        print(f"$ {text}", *lines, sep="\n")
        return int(line.removeprefix(END)), lines

    def follow(self, command: Command) -> None:
        """Type the command. If the page shows an output, retry until that output appears."""
        if command.shown:
            wait_until(
                lambda: _is_shown(command, *self.type(command.text)), otherwise=command.__str__
            )
        # `sleep` is skipped, because the next command with an output is repeated anyway.
        elif not command.text.startswith("sleep "):
            assert self.type(command.text) == (0, []), command.text


def _is_shown(command: Command, code: int, lines: list[str]) -> bool:
    """The whole output of `status` has times and pids, so its numbers are not compared."""
    if not any(line.startswith("MEMBER") for line in command.shown):
        return (code, lines) == (0, command.shown)
    # The README says that the warnings depend on the reader's machine.
    lines = [line for line in lines if not line.startswith("warning: ")]
    return code == 0 and agrees(command.shown, lines)


@contextlib.contextmanager
def bash_in(directory: Path, **environment: str) -> Iterator[Shell]:
    """All processes that the shell has started are killed at the end."""
    with subprocess.Popen(
        ["bash", "--norc"],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        cwd=directory,
        env=our_environment(**environment),
    ) as bash:
        try:
            yield Shell(bash)
        finally:
            left = [bash.pid, *descendants(bash.pid)]
            signal_each(left, signal.SIGKILL)
            wait_until(lambda: not any(map(is_alive, left)))
