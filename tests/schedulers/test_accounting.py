"""The faults for records that wait in slurmctld, and for a slurmdbd that is down or hangs."""

import contextlib
import mmap
import os

import pytest

from hadelect.core.vocabulary import Outcome
from hadelect.schedulers.machine import ToolResult
from hadelect.schedulers.slurm import service
from hadelect.schedulers.slurm.accounting import HANGS, UNREGISTERED, Accounting
from tests.schedulers.slurm_head_node import CONF, SlurmHeadNode

DOWN, LOCKED = 1, None


class StandInSlurmdbd:
    """Stands in for `sdiag` and `sacctmgr`."""

    def __init__(self, slurmdbd):
        self.size, self.slurmdbd, self.trials = 0, slurmdbd, 0

    def __call__(self, tool, *_, given=""):
        if tool == "sdiag":
            return ToolResult(0, f"Agent queue size:     7\nDBD Agent queue size: {self.size}\n")
        if not given:
            return ToolResult(self.slurmdbd or 0)
        assert given == "n\n"
        self.trials += 1
        return ToolResult(self.slurmdbd)

    def names_after(self, *sizes):
        """Take one sample every 5 s."""
        accounting = Accounting(self)
        for turn, self.size in enumerate(sizes):
            found = accounting.obstacles(5.0 * turn)
        return [one.name for one in found]


@pytest.mark.parametrize(
    ("sizes", "slurmdbd", "names"),
    [
        ((1, 1, 2, 2), LOCKED, []),
        ((1, 1, 2, 2, 3), DOWN, ["accounting_waits"]),
        ((1, 1, 2, 2, 3), LOCKED, ["accounting_waits", "accounting_hangs"]),
        ((1, 1, 2, 2, 3, 0), LOCKED, []),
        ((5, 9, 2, 8, 3, 4, 1), LOCKED, []),
        ((9000, 8000, 7000, 6000, 5000), LOCKED, ["accounting_waits"]),
    ],
    ids=["short", "down", "locked", "over", "busy", "catching up"],
)
def test_only_records_that_wait_for_a_long_time_are_a_fault(sizes, slurmdbd, names):
    assert StandInSlurmdbd(slurmdbd).names_after(*sizes) == names


def test_a_locked_database_gets_one_trial_in_five_minutes_and_a_healthy_one_none():
    locked, healthy = StandInSlurmdbd(LOCKED), StandInSlurmdbd(0)
    locked.names_after(*[3] * 60)
    healthy.names_after(*[0, 3] * 30)
    assert (locked.trials, healthy.trials) == (1, 0)


def test_a_hang_ends_when_slurmdbd_is_stopped():
    slurm = StandInSlurmdbd(LOCKED)
    accounting = Accounting(slurm)
    assert [accounting.has_hung(0), accounting.has_hung(5)] == [True, True]
    slurm.slurmdbd = DOWN
    assert not accounting.has_hung(10)


@pytest.fixture
def head(tmp_path):
    head = SlurmHeadNode(tmp_path / "head")
    head.write("slurm.conf", f"{CONF}AccountingStorageType=accounting_storage/slurmdbd\n")
    head.install_tool("squeue", "echo 'Socket timed out' >&2; exit 1")
    return head


@pytest.mark.full
def test_a_hang_forbids_a_move_and_explains_a_silent_start(head):
    head.install_tool("sacctmgr", f"exec sleep {10 * service.TOOL_SECONDS}")
    assert head.service.harm_of_move() == HANGS
    answer = head.service.ask(leads=True)
    assert (answer.outcome, answer.because) == (Outcome.UNKNOWN, HANGS)


def test_a_slurmdbd_that_is_down_forbids_no_move_and_excuses_no_failed_probe(head):
    head.install_tool("sacctmgr", "echo 'Connection refused' >&2; exit 1")
    assert head.service.harm_of_move() == ""
    assert head.service.ask(leads=True).outcome is Outcome.FAILED


@pytest.mark.parametrize("nft", ["/usr/sbin/nft", None])
def test_a_standby_without_nft_is_warned_of(head, monkeypatch, nft):
    monkeypatch.setattr(service, "find_tool", lambda name, *_: nft if name == "nft" else None)
    names = [one.name for one in head.service.obstacles(leads=False, in_doubt=False)]
    assert ("accounting_may_block" in names) == (nft is None)


@contextlib.contextmanager
def loaded(head, *plugins):
    """Map files with these names into this process, which stands in for slurmctld."""
    head.service.pid = os.getpid()
    with contextlib.ExitStack() as held:
        for name in plugins:
            head.write(name, "code")
            file = held.enter_context((head.home / name).open("rb"))
            held.enter_context(mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ))
        yield


@pytest.mark.parametrize(
    ("plugins", "sacctmgr", "is_named"),
    [
        (["accounting_storage_slurmdbd.so"], "", True),
        (["accounting_storage_slurmdbd.so"], "exit 1", False),
        (["accounting_storage_slurmdbd.so", "priority_basic.so"], "", False),
        ([], "", False),
    ],
    ids=["waits", "slurmdbd is down", "registered", "another program"],
)
def test_only_a_slurmctld_that_waits_for_its_registration_gets_the_advice_for_that(
    head, plugins, sacctmgr, is_named
):
    head.install_tool("sacctmgr", sacctmgr)
    with loaded(head, *plugins):
        answer, harm = head.service.ask(leads=True), head.service.harm_of_move()
    assert answer.outcome is (Outcome.UNKNOWN if is_named else Outcome.FAILED)
    assert harm == UNREGISTERED.format(hosts="localhost") * is_named
