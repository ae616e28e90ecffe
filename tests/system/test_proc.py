"""The files of a process, whatever name its user has given it."""

import os
import subprocess

import pytest

from hadelect.supervisor.processes import start_time
from hadelect.system import proc


@pytest.mark.parametrize("name", [b"a) T 1 (b", b"\xff\n", b"\rUid:\t4711", b"\nUid:\t4711"])
def test_no_name_disturbs_the_readers(name):
    script = 'printf %s "$0" >/proc/$$/comm; echo; read _'
    argv = [b"/bin/sh", b"-c", script.encode(), name, b""]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as shell:
        shell.stdout.readline()
        stat = proc.stat(shell.pid)
        assert (stat.name, stat.parent) == (name.decode(errors="replace"), os.getpid())
        assert stat.state in "RS"
        assert proc.status(shell.pid, "Uid")[0] == str(os.getuid())
        assert proc.words(shell.pid, "cmdline") == tuple(map(os.fsdecode, argv))
        assert start_time(shell.pid) == int(stat.fields[19])


def test_reading_a_process_that_is_gone_raises_an_error(tmp_path):
    with pytest.raises(FileNotFoundError):
        proc.stat(tmp_path)
    (tmp_path / "stat").touch()
    with pytest.raises(ProcessLookupError):
        proc.stat(tmp_path)
