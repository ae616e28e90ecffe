"""`check config` names the risk of swap only where HAD's memory is not locked."""

import os

import pytest

from hadelect.config.load import load
from hadelect.startup.memory_check import swap_advice
from hadelect.supervisor import previous_run
from tests.support import needs
from tests.support.processes import command_line, configure, run_captured

POOL = {"HAD_LIST": "127.0.0.1:1", "HAD_MEMBER": "127.0.0.1:1", "NEGOTIATOR": "/bin/cat"}


@pytest.fixture
def conf(tmp_path):
    configure(tmp_path / "conf", POOL | {"HAD_STATE_DIR": tmp_path})
    return tmp_path / "conf"


@pytest.mark.parametrize(("swap", "locked", "lines"), [(0, 0, 0), (9, 9, 0), (9, 0, 1)])
def test_a_running_had_is_judged_by_what_it_has_locked(conf, tmp_path, swap, locked, lines):
    previous_run.record(str(tmp_path), "namespace", os.getpid(), "", None)
    (tmp_path / "meminfo").write_text(f"MemTotal: 5 kB\nSwapTotal: {swap} kB\n")
    (init := tmp_path / str(os.getpid())).mkdir()
    (init / "status").write_text(f"VmSize:\t 5 kB\nVmLck:\t {locked} kB\n")
    assert len(list(swap_advice(load(conf), proc=tmp_path))) == lines


@pytest.mark.ci
@needs.NAMESPACES.mark
@needs.MEMORY_LOCKS.mark
def test_without_the_right_to_lock_there_is_advice_and_the_same_exit_code(conf, tmp_path):
    (meminfo := tmp_path / "meminfo").write_text("SwapTotal: 9 kB\n")
    mount = 'mount --bind "$0" /proc/meminfo; ulimit -l 64; exec "$@"'
    with_swap = ["unshare", "--mount", "sh", "-ec", mount, str(meminfo)]
    check = command_line("check", "config", "--config", conf)
    may = run_captured([*with_swap, *check])
    may_not = run_captured(
        [*with_swap, "setpriv", "--inh-caps=-ipc_lock", "--bounding-set=-ipc_lock", *check]
    )
    assert "has swap" not in may.stdout
    assert "advice: this machine has swap" in may_not.stdout
    assert may.returncode == may_not.returncode
