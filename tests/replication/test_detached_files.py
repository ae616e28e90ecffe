"""Which files of a scheduler are detached from STATE_FILE, and what is saved of them."""

import contextlib
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from hadelect.config.bind_mounts import bind_mounts, other_namespaces
from hadelect.core.replication.effects import Concern, Save
from hadelect.replication.files.file_tree import Root
from hadelect.replication.files.meter import Meter
from hadelect.replication.store.detached_copy import as_written
from hadelect.replication.store.saved_copies import SavedCopies
from hadelect.replication.watching.detached_files import FILE, Detached, DetachedFiles
from hadelect.replication.watching.scheduler_processes import current_run, processes_of
from hadelect.supervisor import previous_run
from tests.replication.shell_scheduler import Shell, scheduler
from tests.support.mounting import bind_mounted

COPY_BACK = "mv state state.old; cp -a state.old state"
BEFORE = {"journal": "old\n", "jobs/1": "one\n"}


class WatchedScheduler:
    """A scheduler that starts in `spool`, and the search for files detached from `spool/state`."""

    def __init__(self, home: Path, shell: Shell) -> None:
        self.home, self.shell = home, shell
        self.root = home / "spool/state"
        self.held: list[Detached] = []
        self.restart_daemon()

    def restart_daemon(self) -> None:
        run = current_run(self.home)
        assert run is not None
        self.search = DetachedFiles(self.home, run, [self.root])

    def admin(self, commands: str) -> None:
        subprocess.run(["bash", "-ec", commands], cwd=self.root.parent, check=True)

    def detached(self) -> set[str]:
        self.held = self.search.find(processes_of(self.search.run, ""))
        return {os.path.relpath(file.path, self.root.parent) for file in self.held}

    def saved(self) -> dict[str, str] | None:
        """End the scheduler, and return the files of the saved copy."""
        self.shell.end()
        with (
            contextlib.closing(Root(self.root)) as root,
            contextlib.closing(SavedCopies(self.home / "aside", [root], Meter())) as copies,
            as_written([self.root], self.held, "copy") as source,
        ):
            if source is None:
                return None
            top = copies.save(source, Save("test", Concern.ALARM)).path / "0.state"
        return {str(it.relative_to(top)): it.read_text() for it in top.rglob("*") if it.is_file()}


@pytest.fixture
def head(tmp_path: Path) -> Iterator[WatchedScheduler]:
    for top in ("state", ".state.hadelect"):
        (tmp_path / "spool" / top / "jobs").mkdir(parents=True)
        for name, text in BEFORE.items():
            (tmp_path / "spool" / top / name).write_text(text)
        for path in (tmp_path / "spool" / top).rglob("*"):
            os.utime(path, (1e9, 1e9))
    (tmp_path / "jail").mkdir()
    with scheduler(tmp_path, tmp_path / "spool") as shell:
        yield WatchedScheduler(tmp_path, shell)


@pytest.mark.parametrize(
    "accident",
    [
        COPY_BACK,
        f"{COPY_BACK}; rm -r state.old",
        "sed -i s/x/y/ state/journal",
        "mv state/journal ../elsewhere; cp -a ../elsewhere state/journal",
        "mv ../spool ../spool.old; cp -a ../spool.old ../spool",
    ],
)
@pytest.mark.parametrize("is_restarted", [False, True])
def test_an_open_file_that_is_replaced_is_found_and_saved(
    head: WatchedScheduler, accident: str, is_restarted: bool
) -> None:
    """The saved copy also has the live files, and the writes after the last search."""
    head.shell.run("exec 7>>state/journal")
    assert not head.detached()
    head.admin(accident)
    if is_restarted:
        head.restart_daemon()
    assert head.detached() == {"state/journal"}
    head.shell.run(f"echo last >&7; echo two >{head.root}/jobs/2")
    assert head.saved() == {**BEFORE, "journal": "old\nlast\n", "jobs/2": "two\n"}


@pytest.mark.parametrize("accident", [COPY_BACK, "sed -i s/x/y/ state/journal"])
def test_a_file_that_is_opened_and_replaced_between_two_searches_is_found(
    head: WatchedScheduler, accident: str
) -> None:
    assert not head.detached()
    head.shell.run("exec 7>>state/journal")
    head.admin(accident)
    assert head.detached() == {"state/journal"}


def test_a_working_directory_that_is_replaced_is_found_and_saved(head: WatchedScheduler) -> None:
    head.shell.run("cd state")
    assert not head.detached()
    head.admin(COPY_BACK)
    assert head.detached() == {"state"}
    head.shell.run(f"mkdir done; mv jobs/1 done; echo new >>journal; echo x >{head.root}/jobs/2")
    assert head.saved() == {"journal": "old\nnew\n", "done/1": "one\n", "jobs/2": "x\n"}


@pytest.mark.parametrize("handle", ["exec 7>>state/journal", "cd state"])
def test_nothing_is_saved_if_nothing_was_written_there(head: WatchedScheduler, handle: str) -> None:
    head.shell.run(handle)
    assert not head.detached()
    head.admin(f"{COPY_BACK}; echo edited >state/journal")
    assert head.detached()
    assert head.saved() is None


@pytest.mark.parametrize(
    ("first", "then"),
    [
        ("exec 7>state/t", "rm state/t; echo x >&7"),
        ("exec 7>>state/log", "mv state/log state/log.1; : >state/log"),
        ("exec 7>>state/log", "mv state/log state/log.1; : >state/log; rm state/log.1"),
        ("exec 7>>state/log", "mv state/log archive; exec 8>>state/log"),
        ("exec 7>>state/journal 8>state/tmp", "mv state/tmp state/journal"),
        ("exec 7>state/a.new", "ln state/a.new state/a; rm state/a.new"),
        ("exec 7<state/journal", "sed -i s/x/y/ state/journal"),
        ("exec 7>>journal", "sed -i s/x/y/ journal"),
        ("exec 7>>state.log", "sed -i s/x/y/ state.log"),
        ("exec 7>>state/journal", "mv state away; mv away state"),
        ("cd state/jobs", "rm -r ../jobs"),
    ],
)
def test_what_schedulers_and_logrotate_do_is_no_fault(
    head: WatchedScheduler, first: str, then: str
) -> None:
    head.shell.run(first)
    assert not head.detached()
    head.shell.run(then)
    assert not head.detached()


def test_files_of_other_processes_are_ignored(head: WatchedScheduler) -> None:
    """An administrator's shell may well stay in the old directory."""
    with (head.root / "journal").open("a"):
        assert not head.detached()
        head.admin(COPY_BACK)
        assert not head.detached()


@pytest.mark.parametrize("text", ["", "[]", "{}", '{"format": 2}'])
def test_unreadable_records_and_vanished_processes_are_ignored(
    head: WatchedScheduler, text: str
) -> None:
    (head.home / FILE).write_text(text)
    head.restart_daemon()
    assert head.search.find([2**30]) == []
    (head.home / previous_run.FILE).write_text(text)
    assert current_run(head.home) is None


def test_the_processes_of_a_unit_include_its_child_cgroups(
    tmp_path: Path, head: WatchedScheduler
) -> None:
    (tmp_path / "unit/below").mkdir(parents=True)
    (tmp_path / "unit/cgroup.procs").write_text("5\n6\n")
    (tmp_path / "unit/below/cgroup.procs").write_text("7\n")
    assert processes_of(head.search.run, str(tmp_path / "unit")) == [5, 6, 7]


# --- Mounts ---


def test_a_mount_of_the_second_copy_in_the_schedulers_namespace_is_found(
    head: WatchedScheduler,
) -> None:
    """The scheduler keeps no file open there."""
    head.shell.unshare_mounts()
    head.shell.run("mount --bind .state.hadelect ../jail")
    assert head.detached() == {"state"}
    head.shell.run("echo two >../jail/jobs/2")
    assert head.saved() == {**BEFORE, "jobs/2": "two\n"}


@pytest.mark.parametrize(("source", "state"), [("state", "../jail"), (".", "../jail/state")])
def test_a_replaced_file_that_was_opened_through_a_mount_is_found(
    head: WatchedScheduler, source: str, state: str
) -> None:
    head.shell.unshare_mounts()
    head.shell.run(f"mount --bind {source} ../jail; exec 7>>{state}/journal")
    assert not head.detached()
    head.admin("sed -i s/x/y/ state/journal")
    assert head.detached() == {"state/journal"}


def test_a_mounted_directory_that_is_replaced_is_found(head: WatchedScheduler) -> None:
    head.shell.unshare_mounts()
    head.shell.run("mount --bind state ../jail")
    assert not head.detached()
    head.admin(COPY_BACK)
    assert head.detached() == {"state"}


def test_a_mount_over_the_state_is_found_once_it_has_files(head: WatchedScheduler) -> None:
    """An empty mount is no fault, because a sandbox hides the state in that way."""
    head.shell.unshare_mounts()
    head.shell.run("mount -t tmpfs x state")
    assert not head.detached()
    head.shell.run("echo new >state/journal")
    assert head.detached() == {"state"}
    saved = head.saved()
    assert saved is not None
    assert saved["journal"] == "new\n"


@pytest.mark.parametrize(("source", "detached"), [("state", set()), (".state.hadelect", {"state"})])
def test_detached_files_are_found_in_a_chroot(
    head: WatchedScheduler, source: str, detached: set[str]
) -> None:
    head.shell.unshare_mounts()
    head.shell.run(
        f"mkdir ../jail/data; mount --bind {source} ../jail/data; for d in usr bin lib lib64; do"
        " [ ! -e /$d ] || { mkdir ../jail/$d; mount --bind /$d ../jail/$d; }; done"
    )
    head.shell.run("exec chroot ../jail /bin/bash\nexec 7>>/data/journal")
    assert {path.partition("/")[0] for path in head.detached()} == detached
    head.admin("sed -i s/x/y/ state/journal")
    assert "state/journal" in head.detached()


@pytest.mark.parametrize(
    ("mount", "shows_second_copy"),
    [
        ("--bind state ../jail", [False]),
        ("--bind state state", [False]),
        ("--bind state/jobs ../jail", [False]),
        ("--bind .state.hadelect ../jail", [True]),
        ("--bind -o ro state ../jail", []),
        ("--bind . ../jail", []),
    ],
)
def test_writable_bind_mounts_of_the_state_in_a_container_are_faults(
    head: WatchedScheduler, mount: str, shows_second_copy: list[bool]
) -> None:
    head.shell.unshare_mounts()
    head.shell.run(f"mount {mount}")
    assert not bind_mounts([head.root])
    found = bind_mounts([head.root], other_namespaces())
    assert [one.shows_second_copy for one in found] == shows_second_copy
    assert all("in the mount namespace of process" in one.fault for one in found)


def test_the_search_does_not_keep_a_mount_busy(head: WatchedScheduler) -> None:
    """`status` advises the operator to unmount the bind mount."""
    jail = head.home / "jail"
    with bind_mounted(head.root.with_name(".state.hadelect"), jail):
        assert head.detached() == {"state"}
        head.admin(f"umount {jail}; mount --bind . {jail}")
        assert not head.detached()
