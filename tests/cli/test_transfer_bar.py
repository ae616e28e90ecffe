"""The progress bar of a transfer: only on a terminal."""

import os
import pty
import subprocess
import sys

import pytest

from tests.support.processes import run_captured

# A transfer that is half done, shown by a process of its own.
HALF = """\
from hadelect.cli.replication import TransferBar
from hadelect.pb import replication_pb2 as pb
half = pb.Progress(version=pb.Version(term=65, sequence=7), bytes=512 << 20, of_bytes=1 << 30)
setattr(half, "from", "cm2:41450")
with TransferBar(quiet={quiet}) as bar:
    bar.show(pb.StateReply(progress=half))
"""


def shown(*, quiet: bool) -> str:
    """The output on a terminal."""
    ours, theirs = pty.openpty()
    environment = {**os.environ, "TERM": "xterm", "COLUMNS": "120"}
    process = subprocess.Popen(
        [sys.executable, "-c", HALF.format(quiet=quiet)],
        stdin=theirs,
        stdout=theirs,
        stderr=theirs,
        env=environment,
    )
    os.close(theirs)
    text = b""
    while True:
        try:
            text += (part := os.read(ours, 4096))
        except OSError:  # The other end is closed.
            break
        if not part:
            break
    os.close(ours)
    assert process.wait(60) == 0, text
    return text.decode()


@pytest.mark.full
def test_a_terminal_shows_how_far_a_transfer_is() -> None:
    text = shown(quiet=False)
    assert "65.7 from cm2:41450" in text
    assert "512.0/1024.0 MiB" in text or "0.5/1.0 GiB" in text


@pytest.mark.full
def test_a_quiet_bar_shows_nothing_on_a_terminal() -> None:
    """The bar is quiet if the output is JSON."""
    assert "cm2" not in shown(quiet=True)


@pytest.mark.full
@pytest.mark.parametrize("quiet", [False, True])
def test_a_pipe_gets_no_bar(*, quiet: bool) -> None:
    done = run_captured([sys.executable, "-c", HALF.format(quiet=quiet)])
    assert (done.returncode, done.stdout, done.stderr) == (0, "", "")
