"""A plain `condor_reconfig` reaches the daemon that hadelect runs. A shell stands in for it."""

import contextlib
import itertools
import os
import shutil
import signal
import subprocess

import pytest

from tests.schedulers.condor_head_node import CondorHeadNode

# The shell answers each line with the number of SIGHUPs that it has had.
COUNTS = "while read -r line || [ $n != $said ]; do said=$n; [ -z $line ] || echo $n; done"
HANDLER = "trap 'n=$((n + 1))' HUP"
TIMES = itertools.count(1)


@pytest.fixture(params=[("htcondor", "condor_negotiator"), ("schedd", "condor_schedd")], ids=min)
def head(tmp_path, request):
    scheduler, program = request.param
    head = CondorHeadNode(tmp_path, scheduler, (program,))
    head.program = shutil.copy("/bin/sh", tmp_path / program)
    head.configure(f"MASTER_ADDRESS_FILE = {tmp_path}/.master_address")
    return head


@pytest.fixture(autouse=True)
def sighup_is_not_ignored():
    """Under nohup, the shell would inherit an ignored SIGHUP, which it cannot trap."""
    before = signal.getsignal(signal.SIGHUP)
    if before is signal.SIG_IGN:
        signal.signal(signal.SIGHUP, lambda *_: None)
    yield
    signal.signal(signal.SIGHUP, before)


def reconfigure_master(head):
    (head.home / ".master_address").touch()
    os.utime(head.home / ".master_address", (next(TIMES),) * 2)


@contextlib.contextmanager
def daemon_of(head, program, handler=HANDLER):
    """Yield a function that lets the leader check its machine, and returns the SIGHUPs so far."""
    argv = ("sh", "-c", f"n=0 said=0; {handler}; echo; {COUNTS}")
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
    with subprocess.Popen(argv, executable=program, **pipes) as daemon:
        daemon.stdout.readline()
        head.service.pid = daemon.pid

        def signals():
            head.service.obstacles(leads=True, in_doubt=False)
            daemon.stdin.write(b"ask\n")
            return int(daemon.stdout.readline())

        yield signals


def test_each_reconfig_since_the_daemons_start_reaches_it_once(head):
    head.service.obstacles(leads=False, in_doubt=False)
    reconfigure_master(head)
    head.service.obstacles(leads=False, in_doubt=False)
    with daemon_of(head, head.program) as signals:
        assert signals() == 0
        reconfigure_master(head)
        assert [signals(), signals()] == [1, 1]


@pytest.mark.ci
def test_a_start_of_condor_master_reaches_the_daemon_but_its_stop_does_not(head):
    reconfigure_master(head)
    with daemon_of(head, head.program) as signals:
        assert signals() == 0
        (head.home / ".master_address").unlink()
        assert signals() == 0
        reconfigure_master(head)
        assert signals() == 1


@pytest.mark.ci
def test_a_reconfig_waits_until_the_configuration_can_be_read(head):
    with daemon_of(head, head.program) as signals:
        assert signals() == 0
        reconfigure_master(head)
        (head.home / "conf").rename(head.home / "away")
        assert signals() == 0
        (head.home / "away").rename(head.home / "conf")
        assert signals() == 1


@pytest.mark.ci
@pytest.mark.parametrize("kind", ["starting", "wrapper", "upgraded"])
def test_no_signal_goes_to_a_process_that_it_could_end(head, kind):
    program = "/bin/sh" if kind == "wrapper" else head.program
    with daemon_of(head, program, ":" if kind == "starting" else HANDLER) as signals:
        assert signals() == 0
        if kind == "upgraded":
            shutil.move(shutil.copy("/bin/sh", head.home / "new"), head.program)
        reconfigure_master(head)
        assert signals() == 0
