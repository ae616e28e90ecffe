"""HAD's processes are protected from swapping and the OOM killer, but the scheduler is not."""

import mmap
import re
import sys
from pathlib import Path

import pytest

from tests.support import needs
from tests.support.processes import children, processes, run_captured, write_script
from tests.support.waiting import wait_until

pytestmark = pytest.mark.ci


def wait_for_processes(had):
    """Wait for the scheduler. Return the pids of supervisor, daemon, init and scheduler."""
    wait_until(lambda: had.has_logged("NEGOTIATOR runs"), otherwise=had.log.read_text)
    daemon, *others = children(had.process.pid)
    (init,) = [
        pid for pid, name in processes("comm") if pid in others and name == [b"hadelect-init\n"]
    ]
    # After a change of the host's mounts, a discarded process of the init may not have exited yet.
    (scheduler,) = [
        pid for pid, name in processes("comm") if pid in children(init) and name == [b"sleep\n"]
    ]
    return had.process.pid, daemon, init, scheduler


def mappings_of(pid):
    """Return each mapping's lines of /proc/PID/smaps, without the mappings of the kernel."""
    mappings = re.split(r"\n(?=\w+-)", Path(f"/proc/{pid}/smaps").read_text())
    return [one for one in mappings if not re.search(r"\[(v\w+|sigpage|uprobes)\]", one)]


def is_locked(mapping):
    return "lo" in mapping.partition("VmFlags:")[2].split()


@needs.MEMORY_LOCKS.mark
@needs.PTRACE.mark
def test_all_code_and_data_of_had_is_locked_and_nothing_of_the_scheduler(had):
    had.start()
    *guards, scheduler = wait_for_processes(had)
    for pid in guards:
        assert [one for one in mappings_of(pid) if not is_locked(one)] == []
        code = [one for one in mappings_of(pid) if re.match(r"\S+ r-xp .* /", one)]
        assert code
        for one in code:
            size, resident = re.findall(r"^(?:Size|Rss): +(\d+)", one, re.MULTILINE)
            assert resident == size, one
    assert not any(map(is_locked, mappings_of(scheduler)))


def test_a_limit_on_locked_memory_makes_no_allocation_fail():
    code = f"""if True:
        import contextlib, os, resource
        from hadelect.supervisor import memory
        with contextlib.suppress(OSError):
            os.setuid({needs.NOBODY})
        resource.setrlimit(resource.RLIMIT_MEMLOCK, ({mmap.PAGESIZE},) * 2)
        memory.lock_memory()
        bytes(1 << 26)
        print(memory.may_lock_memory(), *resource.getrlimit(resource.RLIMIT_MEMLOCK))
    """
    done = run_captured([sys.executable, "-P", "-c", code])
    assert done.stdout == f"False {mmap.PAGESIZE} {mmap.PAGESIZE}\n", done.stderr


@needs.OOM_SCORES.mark
def test_only_had_gets_a_lower_oom_score(had):
    """HAD starts with a high score, because only root with CAP_SYS_RESOURCE may go below 0."""
    # The scripts must wait, because a command may get its score only after its exec.
    waits = 'until grep -qx 950 /proc/$$/oom_score_adj; do :; done; touch "$0.done"'
    commands = {
        name: write_script(had.home / name, waits) for name in ("HAD_PRE_START", "NEGOTIATOR_READY")
    }
    had.settings |= commands
    with_score = ["/bin/sh", "-ec", 'echo 950 >/proc/self/oom_score_adj; exec "$@"', ""]
    had.run([*with_score, *had.module_command("hadelect.supervisor", "--")])
    supervisor, daemon, *others = (
        Path(f"/proc/{pid}/oom_score_adj") for pid in wait_for_processes(had)
    )
    assert [int(score.read_text()) for score in (supervisor, *others)] == [50, 50, 950]
    wait_until(lambda: int(daemon.read_text()) == 50)  # It may be starting a command.
    wait_until(lambda: all(path.with_suffix(".done").exists() for path in commands.values()))


@needs.OOM_SCORES.mark
def test_a_command_has_the_given_oom_score_before_it_can_fork():
    code = """if True:
        import contextlib, os, pathlib
        from hadelect.system import commands
        score = pathlib.Path("/proc/self/oom_score_adj")
        show = lambda: os.write(1, score.read_bytes())
        score.write_text("950")
        commands.protect_from_oom_killer()
        for program in ("/bin/true", "/no/such/program"):
            with contextlib.suppress(FileNotFoundError):
                commands.start_process([program], preexec_fn=show).wait()
            show()
    """
    done = run_captured([sys.executable, "-P", "-c", code])
    assert done.stdout.split() == ["950", "50"] * 2, done.stderr
