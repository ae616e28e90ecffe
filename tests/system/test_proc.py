"""The files of a process, whatever name its user has given it."""

import os
import subprocess
import sys

import pytest

from hadelect.supervisor.processes import start_time
from hadelect.system import proc


@pytest.mark.parametrize("name", [b"a) T 1 (b", b"\xff\n", b"\rUid:\t4711", b"\nUid:\t4711"])
def test_no_name_disturbs_the_readers(name):
    """Python writes the name, because bash would write each of its lines separately."""
    script = (
        b"import os, sys; os.write(os.open('/proc/self/comm', os.O_WRONLY),"
        b" os.fsencode(sys.argv[1])); print(flush=True); sys.stdin.read()"
    )
    argv = [os.fsencode(sys.executable), b"-Sc", script, name, b""]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as child:
        child.stdout.readline()
        stat = proc.stat(child.pid)
        assert (stat.name, stat.parent) == (name.decode(errors="replace"), os.getpid())
        assert stat.state in "RS"
        assert proc.status(child.pid, "Uid")[0] == str(os.getuid())
        assert proc.words(child.pid, "cmdline") == tuple(map(os.fsdecode, argv))
        assert start_time(child.pid) == int(stat.fields[19])


def test_reading_a_process_that_is_gone_raises_an_error(tmp_path):
    with pytest.raises(FileNotFoundError):
        proc.stat(tmp_path)
    (tmp_path / "stat").touch()
    with pytest.raises(ProcessLookupError):
        proc.stat(tmp_path)
