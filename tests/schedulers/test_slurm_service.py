"""The Slurm module, with a slurm.conf and with stand-ins for Slurm's tools."""

import os
import pwd
import socket
import subprocess
import tempfile
import time
from pathlib import Path

import pytest

from hadelect.config.model import ControlleeSpec
from hadelect.core.fault_names import FaultName
from hadelect.core.frozen import replace
from hadelect.core.vocabulary import Outcome
from hadelect.schedulers import machine
from hadelect.schedulers.service import Counter, Severity
from hadelect.schedulers.slurm import service as slurm_service
from hadelect.schedulers.slurm.repair import HEADER, MAGIC
from hadelect.schedulers.slurm.service import can_read
from hadelect.schedulers.table import advice_on, wrong_module
from tests.replication.slurm_writer import SlurmWriter, directory_of
from tests.schedulers.slurm_head_node import CONF, NODES, SlurmHeadNode
from tests.support import needs


@pytest.fixture
def head(tmp_path):
    return SlurmHeadNode(tmp_path / "head")


@pytest.fixture
def leader(tmp_path):
    return SlurmHeadNode(tmp_path / "leader")


@pytest.mark.parametrize(
    ("complaint", "outcome"),
    [
        (
            "slurm_load_jobs error: Unable to contact slurm controller (connect failure)",
            Outcome.FAILED,
        ),
        ("slurm_load_jobs error: Socket timed out on send/recv operation", Outcome.FAILED),
        ("slurm_load_jobs error: Protocol authentication error", Outcome.UNKNOWN),
        ("squeue: fatal: squeue: fatal: No", Outcome.UNKNOWN),
    ],
)
def test_the_probe_fails_only_if_slurmctld_does_not_answer(head, complaint, outcome):
    assert head.service.ask(leads=True).outcome is Outcome.DONE
    head.install_tool("squeue", f"echo '{complaint}' >&2; exit 1")
    answer = head.service.ask(leads=True)
    assert (answer.outcome, answer.because) == (outcome, f"`squeue`: {complaint}")


def test_the_probe_asks_for_one_job_that_does_not_exist(head):
    """tests/real/test_slurm_query.py shows that this is cheap, and reveals a deadlock."""
    answer = "slurm_load_jobs error: Invalid job id specified"
    script = f"case $* in *--jobs=67108863*) echo '{answer}' >&2; esac; exit 1"
    head.install_tool("squeue", script)
    assert head.service.ask(leads=True).outcome is Outcome.DONE


@pytest.mark.parametrize("cause", ["munge", "port"])
def test_silence_with_another_cause_is_unknown(head, cause):
    head.service.ask(leads=True)
    head.install_tool("squeue", "echo 'connect failure' >&2; exit 1")
    if cause == "munge":
        head.install_tool("munge", "exit 6")
    else:
        head.write("slurm.conf", f"{CONF}SlurmctldPort=7000\n")
    answer = head.service.ask(leads=True)
    assert answer.outcome is Outcome.UNKNOWN
    assert cause in answer.because


def test_the_tools_are_taken_from_the_path_of_slurmctld(head, leader):
    leader.install_tool("squeue", "echo 'the other one' >&2; exit 1")
    spec = replace(head.config.controllee, environment=(("PATH", str(leader.home)),))
    head.config = replace(head.config, controllee=spec)
    assert "the other one" in head.service.ask(leads=True).because


def test_only_our_own_cluster_is_asked(head, monkeypatch):
    monkeypatch.setenv("SLURM_CLUSTERS", "other")
    head.install_tool("squeue", 'test "$1$SLURM_CLUSTERS" = --local')
    assert head.service.ask(leads=True).outcome is Outcome.DONE


@needs.OTHER_USERS.mark
@pytest.mark.parametrize("tool", ["squeue", "munge"])
def test_the_tools_run_as_the_user_of_slurmctld(tool):
    with tempfile.TemporaryDirectory(dir="/tmp") as name:
        Path(name).chmod(0o755)
        head = SlurmHeadNode(Path(name, "head"))
        head.config = replace(
            head.config, controllee=replace(head.config.controllee, user="nobody")
        )
        head.install_tool("squeue", "echo 'connect failure' >&2; exit 1")
        head.install_tool(tool, 'echo "as $(id -un)" >&2; exit 1')
        assert "as nobody" in head.service.ask(leads=True).because


def test_comments_and_lines_that_name_the_host_may_differ(head, leader):
    head.write(
        "slurm.conf",
        "# Ours.\r\n" + CONF.replace("=localhost", " = cm2").replace("ClusterName", "clustername"),
    )
    assert not head.differs_from(leader)


def test_the_file_that_differs_is_named(head, leader):
    assert not head.differs_from(leader)
    leader.write("nodes.conf", f"{NODES}PartitionName=gpu Nodes=n1\n")
    assert head.differs_from(leader).startswith("its nodes.conf differs from that of cm2")
    (head.home / "nodes.conf").unlink()
    assert "cannot be read" in head.differs_from(leader)


def test_a_leader_that_cannot_read_its_files_keeps_the_last_comparison(head, leader):
    assert not head.differs_from(leader)
    (leader.home / "nodes.conf").unlink()
    assert not head.differs_from(leader)


def test_the_leader_reports_the_release_that_runs_until_slurmctld_restarts(head, leader):
    leader.service.pid = 7
    assert not head.differs_from(leader)
    leader.install_tool("slurmctld", "")
    leader.install_tool("squeue", "echo slurm 25.05.1")
    assert not head.differs_from(leader)
    leader.service.pid = 8
    assert "24.11 cannot read the state that Slurm 25.05 writes" in head.differs_from(leader)
    (head.home / "slurmctld").unlink()
    assert "slurmctld is missing" in head.differs_from(leader)


@pytest.mark.parametrize(
    ("reader", "oldest", "too_old"),
    [
        ("23.02", "21.08", "20.11"),
        ("24.05", "23.02", "22.05"),
        ("24.11", "23.02", "22.05"),
        ("25.05", "23.11", "23.02"),
    ],
)
def test_a_release_reads_the_state_of_recent_releases_but_not_of_a_newer_one(
    reader, oldest, too_old
):
    assert (can_read(reader, oldest), can_read(reader, too_old), can_read(oldest, reader)) == (
        True,
        False,
        False,
    )


def test_munge_is_tried_only_in_doubt(head):
    head.install_tool("munge", "echo 'Failed to access the socket' >&2; exit 6")
    assert not [
        one for one in head.service.obstacles(leads=False, in_doubt=False) if "munge" in one.text
    ]
    (found,) = [
        one for one in head.service.obstacles(leads=False, in_doubt=True) if "munge" in one.text
    ]
    assert found.severity is Severity.UNABLE
    head.write("slurm.conf", f"{CONF}AuthType=auth/slurm\n")
    assert not [
        one for one in head.service.obstacles(leads=False, in_doubt=True) if "munge" in one.text
    ]


def test_a_slow_munge_is_a_fault_only_after_a_failed_query(head, monkeypatch):
    def is_blamed():
        return "munge" in str(head.service.obstacles(leads=True, in_doubt=True))

    monkeypatch.setattr(slurm_service, "TOOL_SECONDS", 0.01)
    head.install_tool("munge", "exec tail -f /dev/null")
    assert not is_blamed()
    head.install_tool("squeue", "exit 1")
    head.service.ask(leads=True)
    assert is_blamed()


def leave_free(monkeypatch, size):
    disk = os.statvfs_result((1, 1, 1 << 40, size, size, 0, 0, 0, 0, 255))
    monkeypatch.setattr(os, "statvfs", lambda _: disk)


@pytest.mark.parametrize(
    ("free", "save", "found"),
    [
        (300, 1, []),
        (200, 1, [Severity.WARNING]),
        (18, 1, [Severity.WARNING]),
        (16, 1, [Severity.CANNOT_SAVE]),
        (15_000, 1000, []),
        (300, 100, [Severity.WARNING]),
        (120, 100, [Severity.CANNOT_SAVE]),
    ],
)
def test_a_disk_is_full_only_if_the_next_saves_may_not_fit(monkeypatch, free, save, found):
    leave_free(monkeypatch, free * machine.MB)
    assert [it.severity for it in machine.disk_obstacles(Path("/a"), save * machine.MB)] == found


@pytest.mark.parametrize(("seconds", "stays"), [(10, False), (11, True)])
def test_a_full_disk_moves_no_slurmctld_that_would_lose_more_than_in_a_crash(
    head, monkeypatch, seconds, stays
):
    state = head.home / "state"
    head.write("slurm.conf", CONF.replace("Location=/", f"Location={state}"))
    slurm = SlurmWriter(state)
    for second in range(seconds):
        at = time.time() + second
        os.utime(directory_of(state, slurm.submit()) / "script", (at, at))
    monkeypatch.setattr(head.service, "counter", lambda: Counter(1, time.time()))
    assert not head.service.harm_of_move()
    leave_free(monkeypatch, 0)
    found = head.service.obstacles(leads=True, in_doubt=False)
    severities = [one.severity for one in found if one.name is FaultName.DISK_FULL]
    assert severities == [Severity.NOT_READY if stays else Severity.CANNOT_SAVE]
    assert ("the jobs from 1 on" in head.service.harm_of_move()) is stays


def test_the_disk_is_judged_alike_in_the_middle_of_a_save(head, monkeypatch):
    """A broken link stands for a file that vanishes after the directory was listed."""
    (state := head.home / "state").mkdir(exist_ok=True)
    head.write("slurm.conf", CONF.replace("Location=/", f"Location={state}"))
    with (state / "job_state.old").open("w") as saved:
        saved.truncate(100 * machine.MB)
    (state / "node_state").symlink_to("vanished")
    leave_free(monkeypatch, 120 * machine.MB)
    found = head.service.obstacles(leads=True, in_doubt=False)
    assert FaultName.DISK_FULL in [one.name for one in found]


def test_had_scheduler_is_advised_and_must_fit_the_program(head):
    head.write("slurm.conf", f"{CONF}MessageTimeout=30\nUnkillableStepTimeout=150\n")
    config = head.config
    assert not [*wrong_module(config), *advice_on(config)]
    assert "HAD_SCHEDULER = slurm" in next(advice_on(replace(config, scheduler="")))
    assert "sge is not known; write" in next(wrong_module(replace(config, scheduler="sge")))
    wrapped = replace(config, controllee=ControlleeSpec("SLURMCTLD", ("/usr/local/bin/start",)))
    assert "must start slurmctld itself" in next(wrong_module(wrapped))


@pytest.mark.parametrize(
    ("files", "free_files", "flags", "found"),
    [
        (0, 0, 0, ""),
        (5, -1, 0, ""),
        (5000, 9, 0, "is full"),
        (5000, 4000, os.ST_RDONLY, "read-only"),
    ],
    ids=["btrfs", "CephFS", "no inodes", "remounted after an error"],
)
def test_a_file_system_is_a_fault_if_it_is_read_only_or_out_of_inodes(
    monkeypatch, files, free_files, flags, found
):
    blocks = (4096, 4096, 10**7, 10**7, 10**7)
    disk = os.statvfs_result((*blocks, files, free_files, free_files, flags, 255))
    monkeypatch.setattr(os, "statvfs", lambda _: disk)
    texts = [one.text for one in machine.disk_obstacles(Path("/state"), 0)]
    assert [found in text for text in texts] == [True] * bool(found)


@pytest.mark.parametrize(
    ("lines", "is_primary"),
    [
        ("SlurmctldHost=cm1,cm2(10.0.0.100)", True),
        ("SlurmctldHost=cm2.example.org", True),
        ("SlurmctldHost=cm2(10.0.0.2)\nSlurmctldHost=cm1", True),
        ("SlurmctldHost=cm1(10.0.0.100)\nSlurmctldHost=cm2(10.0.0.100)", False),
        ("SlurmctldHost=cm1,cm2\nSlurmctldHost=cm2", False),
        ("ControlMachine=cm1\nBackupController=cm2", False),
        ("SlurmctldHost=cm1,cm3(10.0.0.100)", False),
    ],
)
def test_slurmctld_must_be_the_primary_here(head, monkeypatch, lines, is_primary):
    """A leader hands over for this fault only if its slurmctld serves nobody."""
    monkeypatch.setattr(socket, "gethostname", lambda: "cm2.example.org")
    head.write("slurm.conf", CONF.replace("SlurmctldHost=localhost", lines))
    found = [
        one.severity
        for leads, in_doubt in [(False, False), (True, False), (True, True)]
        for one in head.service.obstacles(leads=leads, in_doubt=in_doubt)
        if "primary" in one.text
    ]
    assert found == ([] if is_primary else [Severity.UNABLE, Severity.NOT_READY, Severity.UNABLE])


def test_a_slurmctld_that_has_served_is_not_moved_for_a_line_that_it_has_not_read(head):
    def severities():
        found = head.service.obstacles(leads=True, in_doubt=True)
        return [one.severity for one in found if "primary" in one.text]

    head.service.ask(leads=True)
    head.write("slurm.conf", CONF.replace("=localhost", "=mistyped"))
    assert severities() == [Severity.NOT_READY]
    head.service.plan_start(0, is_unplanned=False)
    assert severities() == [Severity.UNABLE]


def test_each_program_must_be_there_and_executable(head):
    for name in ("a", "b"):
        (head.home / name).mkdir()
        head.install_tool(f"{name}/run", "")
    lines = f"PrologSlurmctld={head.home}/a/run\nEpilogSlurmctld={head.home}/b/*\n"
    head.write("slurm.conf", CONF + lines)
    leaders = head.service.facts(leads=True)
    (head.home / "b/run").chmod(0o644)
    own = head.service.facts(leads=False)
    assert f"needs {head.home}/b/run; copy" in head.service.difference(own, leaders, "cm2")


def test_a_missing_mail_program_is_only_a_warning(head):
    def severities():
        found = head.service.obstacles(leads=False, in_doubt=False)
        return [one.severity for one in found if "MailProg" in one.text]

    head.write("slurm.conf", f"{CONF}MailProg={head.home}/mail\n")
    assert severities() == [Severity.WARNING]
    head.install_tool("mail", "")
    assert not severities()


def test_a_file_that_the_leader_uses_must_be_on_the_standby(head, leader):
    for one in (head, leader):
        one.write("slurm.conf", f"{CONF}JobSubmitPlugins=lua\nGresTypes=gpu\n")
    leader.write("topology.conf", "Slurm does not read this one.")
    assert not head.differs_from(leader)
    leader.write("job_submit.lua", "")
    assert f"needs {leader.home}/job_submit.lua; copy" in head.differs_from(leader)
    for one in (head, leader):
        one.write("job_submit.lua", "")
        one.write("gres.conf", "")
    assert not head.differs_from(leader)


@pytest.mark.ci
@needs.OTHER_USERS.mark
def test_the_first_directory_that_the_schedulers_user_cannot_use_is_found():
    nobody = pwd.getpwnam("nobody")
    with tempfile.TemporaryDirectory(dir="/tmp") as name:
        home = Path(name)
        places = [home / "state", home / "state/hash.0", home / "state/missing"]
        places[1].mkdir(parents=True)
        assert machine.closed_directory("nobody", places) == home
        home.chmod(0o711)
        assert machine.closed_directory("nobody", places) == places[0]
        os.chown(places[0], nobody.pw_uid, 0)
        assert machine.closed_directory("nobody", places) == places[1]
        os.chown(places[1], 0, nobody.pw_gid)
        places[1].chmod(0o770)
        assert machine.closed_directory("nobody", places) is None
        for mode in (0o660, 0o330):
            places[1].chmod(mode)
            assert machine.closed_directory("nobody", places) == places[1]


@pytest.mark.ci
@needs.OTHER_USERS.mark
def test_the_owners_and_modes_of_job_directories_are_repaired_before_a_start(head):
    """A slurmctld that cannot read the scripts would fail every waiting job."""
    uid = pwd.getpwnam("nobody").pw_uid
    with tempfile.TemporaryDirectory(dir="/tmp") as name:
        os.chown(name, uid, 0)
        job, outside = Path(name, "hash.7/job.7"), Path(name, "outside")
        job.mkdir(parents=True)
        outside.touch()
        (job / "script").symlink_to(outside)
        head.write("slurm.conf", CONF.replace("=/", f"={name}\nSlurmUser=nobody"))
        subprocess.run(head.service.plan_start(0, is_unplanned=False).repair, check=True)
        assert [path.stat().st_uid for path in (job.parent, job, outside)] == [uid, uid, 0]
        assert not head.service.plan_start(0, is_unplanned=False).repair
        job.chmod(0)  # An interrupted repair may have corrected hash.7, but not job.7.
        subprocess.run(head.service.plan_start(0, is_unplanned=False).repair, check=True)
        assert job.stat().st_mode & 0o777 == 0o700


@pytest.mark.parametrize(
    ("line", "seconds"),
    [
        ("", 120),
        ("MessageTimeout=100", 200),
        ("SlurmctldTimeout=600", 600),
        ("SlurmctldParameters=enable_configless,CONMGR_QUIESCE_TIMEOUT=900", 900),
    ],
)
def test_hadelect_waits_as_long_as_slurm(head, line, seconds):
    head.write("slurm.conf", f"{CONF}{line}\n")
    assert head.service.patience() == seconds


def test_only_a_newer_release_converts_the_state(head, leader):
    def converts(one, other):
        return one.service.conversion(
            one.service.facts(leads=False), other.service.facts(leads=True)
        )

    head.install_tool("slurmctld", "")  # The packages are installed one after the other.
    assert not converts(head, leader)
    head.install_tool("squeue", "echo slurm 26.05.5")
    assert converts(head, leader) == "Slurm 26.05 writes a state that Slurm 24.11 cannot read"
    assert not converts(leader, head)


def unreadable(head, *, leads=False):
    found = head.service.obstacles(leads=leads, in_doubt=False)
    return [one.severity for one in found if one.name is FaultName.SCHEDULER_OLDER]


@pytest.mark.parametrize(
    ("release", "protocol", "is_readable"),
    [
        ("24.11", 42, True),
        ("24.11", 43, False),
        ("24.11", 39, True),
        ("24.11", 38, False),
        ("23.02", 36, False),
        ("26.05", 45, True),
        ("26.05", 46, False),
        ("31.11", 56, True),
        ("31.11", 57, False),
        ("31.08", 99, True),  # The protocol of a release in an unusual month is unknown.
    ],
)
def test_a_standby_is_unable_if_its_slurm_cannot_read_the_protocol_of_the_state(
    head, release, protocol, is_readable
):
    head.write("slurm.conf", CONF.replace("=/\n", f"={head.home}\n"))
    head.install_tool("squeue", f"echo slurm {release}.1")
    (head.home / "job_state").write_bytes(HEADER.pack(MAGIC, protocol << 8, 0, 7))
    assert unreadable(head) == ([] if is_readable else [Severity.UNABLE])


@pytest.mark.parametrize(
    ("release", "protocols", "last", "converts"),
    [
        ("26.05", (42, 42), "", True),
        ("26.05", (45, 42), "24.11", False),  # The conversion has begun.
        ("24.11", (42, 42), "23.11", False),
        ("24.11", (45, 45), "", False),
        ("26.05", (), "24.11", False),
        ("31.08", (42, 42), "24.11", True),
        ("31.08", (42, 42), "", False),
        ("", (42, 42), "24.11", False),
    ],
)
def test_the_state_itself_shows_whether_a_start_converts_it(
    head, release, protocols, last, converts
):
    head.write("slurm.conf", CONF.replace("=/\n", f"={head.home}\n"))
    for name, protocol in zip(("node_state", "job_state"), protocols, strict=False):
        (head.home / name).write_bytes(HEADER.pack(MAGIC, protocol << 8, 0, 7))
    found = head.service.conversion_at_start((("release", release),), (("release", last),))
    assert (bool(found.because), found.needs_copy, found.state) == (converts, True, (head.home,))


def test_a_leader_reports_a_too_old_slurm_only_until_slurmctld_has_answered(head):
    head.write("slurm.conf", CONF.replace("=/\n", f"={head.home}\n"))
    for content in (b"", b"\0", bytes(20), b"other"):
        (head.home / "last_config_lite").write_bytes(content)
        assert not unreadable(head, leads=True)
    (head.home / "last_config_lite").write_bytes(bytes((45, 0, 0, 0)))
    assert unreadable(head, leads=True) == [Severity.NOT_READY]
    head.service.ask(leads=True)
    assert not unreadable(head, leads=True)


@pytest.mark.parametrize(
    ("script", "is_missing", "named"),
    [
        ("printf 'squeue: Typo\\nsqueue: fatal: No' >&2; exit 1", False, "Typo"),
        ("exec sleep 600", True, "nodes.conf"),
        ("exec sleep 600", False, None),
        ("echo 'squeue: no such user' >&2; exit 1", False, None),
    ],
)
def test_a_mistake_in_slurm_conf_is_named_only_if_it_is_certain(
    head, monkeypatch, script, is_missing, named
):
    monkeypatch.setattr(slurm_service, "PARSE_SECONDS", 0.1 if "sleep" in script else 60)
    head.install_tool("squeue", script)
    if is_missing:
        (head.home / "nodes.conf").unlink()
    mistake = head.service._mistake_in_conf()
    assert named in mistake if named else not mistake
