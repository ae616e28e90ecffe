"""The schedd gives no cluster id twice, and the clusters that were lost are named."""

import ipaddress
import math
import os
import shlex
import shutil
import socket
import subprocess
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hadelect.config.model import CheckSpec, ControlleeSpec, ServiceAddress
from hadelect.core.frozen import replace
from hadelect.core.messages import JobIds
from hadelect.core.vocabulary import Outcome
from hadelect.had.service.saved_jobs import SavedJobs
from hadelect.schedulers.htcondor import job_log
from hadelect.schedulers.htcondor.service import journal_obstacles
from hadelect.schedulers.instance import PoolScheduler, SchedulerProcess
from hadelect.schedulers.service import Fate, LostJob, Severity, StartPlan
from tests.schedulers.condor_head_node import CondorHeadNode
from tests.schedulers.condor_job_log import START, submitted
from tests.schedulers.condor_tools import install_tool
from tests.support import needs
from tests.support.configs import replicating


@pytest.fixture
def head(tmp_path):
    head = CondorHeadNode(tmp_path, "schedd", ("condor_schedd", "-p", "9615"))
    head.queue = tmp_path / "job_queue.log"
    head.queue.write_text(START + submitted(1) + submitted(2))
    return head


def start(head, given, *, is_unplanned):
    plan = head.service.plan_start(given, is_unplanned=is_unplanned)
    if plan.repair:
        subprocess.run(plan.repair, check=True)
    return plan


@pytest.mark.parametrize(
    "end",
    [
        *("", submitted(3)[:-5], submitted(3)[:-1], "103 1.0 Job", "\0" * 9),
        submitted(3)[:-1] + "# a comment without its newline",
    ],
)
def test_ids_are_skipped_behind_the_last_whole_transaction_and_no_byte_is_lost(head, end):
    whole, head.config = head.queue.read_text(), replicating(head.config)
    head.queue.write_text(whole + end)
    assert start(head, 3, is_unplanned=True).void == (3, 30_002)
    assert head.queue.read_text() == f"{whole}103 0.0 NextClusterNum 30003\n{end}"


@pytest.mark.parametrize(
    ("begin", "commit", "is_valid"),
    [
        ("105 ", "106 # 2026-12-29T23:40:46.315491", True),
        ("105 ", "106 #x", True),
        ("105\t", "106\r", True),
        (" \t105 ", "  +0106x ", True),
        ("105\n", "106\n", True),
        *(("105 ", commit, False) for commit in ("106", "106 #", "106 x", "1060 ", "103 1 A 106 ")),
        *((begin, "103 1.0 A 1", False) for begin in ("105\t", " +0105 ", "105\n")),
    ],
)
def test_transactions_are_read_as_htcondor_reads_them(head, monkeypatch, begin, commit, is_valid):
    head.queue.write_text(f"{START}{begin}\n103 0.0 NextClusterNum 2\n{commit}\n")
    for chunk in (job_log.CHUNK, 3):
        monkeypatch.setattr(job_log, "CHUNK", chunk)
        with head.queue.open("rb") as file:
            end = job_log.committed_end(file.fileno())
        assert end == (head.queue.stat().st_size if is_valid else len(START))


def test_a_shared_spool_loses_nothing_unless_it_is_old_or_not_synced(head):
    assert start(head, 3, is_unplanned=True).void is None
    assert start(head, 50, is_unplanned=False).void == (3, 30_049)
    head.configure("CONDOR_FSYNC = False")
    assert start(head, 30_050, is_unplanned=True).void == (30_050, 60_049)


def test_the_settings_for_ids_are_respected(head):
    head.configure("SCHEDD_CLUSTER_MAXIMUM_VALUE = 1000", "SCHEDD_CLUSTER_INCREMENT_VALUE = 10")
    head.queue.write_text(START + submitted(900))
    assert start(head, 911, is_unplanned=True).next_id == 161


def test_the_schedd_asks_its_own_collector_first_and_keeps_its_trust_domain(head):
    own = "cm1.example.org:9619"
    head.configure(f"COLLECTOR_HOST = cm0 {own} cm2", "TRUST_DOMAIN = $(COLLECTOR_HOST)")
    assert dict(start(head, 3, is_unplanned=True).environment) == {
        "_CONDOR_COLLECTOR_HOST": f"{own}, cm0, cm2",
        "_CONDOR_TRUST_DOMAIN": f"cm0 {own} cm2",
    }


@pytest.mark.parametrize("collectors", ["cm1, cm0", "cm3, cm2", ""])
def test_the_collectors_stay_as_they_are_if_no_order_is_better(head, collectors):
    head.configure(f"COLLECTOR_HOST = {collectors}")
    assert not start(head, 3, is_unplanned=True).environment


# HTCondor 25 applies a template to the schedd's settings, unless its switch is false.
WITH_TEMPLATE = r"""
names='^JOB_TRANSFORM_NAMES ='
if [ "$_CONDOR_AUTO_USE_FEATURE_RETRY" ]; then
    cat "$CONDOR_CONFIG"
else
    grep -v "$names" "$CONDOR_CONFIG"
    printf '# from AUTO_USE_FEATURE_Retry\nJOB_TRANSFORM_Retry = SET A 1\n'
    echo "JOB_TRANSFORM_NAMES = $(sed -n "s/$names//p" "$CONDOR_CONFIG") Retry"
fi
"""


@pytest.mark.parametrize(
    ("old", "new", "differs"),
    [
        ("", "", False),
        ("JOB_TRANSFORM_NAMES = Site", "JOB_TRANSFORM_NAMES = Site", False),
        ("", "JOB_TRANSFORM_NAMES = Site", True),
        ("", "AUTO_USE_FEATURE_Retry = true", True),
    ],
)
def test_only_the_sites_own_transforms_must_be_equal_during_an_upgrade(head, old, new, differs):
    head.configure(old)
    leaders = head.service.facts(leads=True)
    head.configure(new)
    install_tool(head.home, "condor_config_val", WITH_TEMPLATE)
    difference = head.service.difference(head.service.facts(leads=False), leaders, "cm2")
    assert bool(difference) == differs
    assert ("`condor_config_val -subsystem SCHEDD -summary`" in difference) == differs


def test_a_leader_of_release_0_6_0_that_counts_htcondors_transform_is_no_difference(head):
    leaders = (("JOB_TRANSFORM_*", "0123abcd"),)
    assert not head.service.difference(head.service.facts(leads=False), leaders, "cm2")


def warnings_of(head, *, leads):
    found = head.service.obstacles(leads=leads, in_doubt=False)
    return [one.text for one in found if one.severity is Severity.WARNING and "format" in one.text]


@pytest.mark.parametrize(
    "content",
    [
        "another format\n103 0.0 NextClusterNum 5\n",
        START.replace("NextClusterNum", "AnotherName"),
        START + (submitted(1) + submitted(2)).replace("106 ", "108 another commit"),
    ],
    ids=["header", "counter", "commit"],
)
def test_an_unknown_format_is_reported_at_once_and_is_not_edited(head, content):
    assert not warnings_of(head, leads=True)
    head.queue.write_text(content.replace("107 1", "107 2"))
    before, head.config = head.queue.read_text(), replicating(head.config)
    assert warnings_of(head, leads=True)
    head.service.is_in_daemon = False
    assert warnings_of(head, leads=False), "`check config` must warn, too"
    assert start(head, 50, is_unplanned=False) == StartPlan(50)
    assert start(head, 50, is_unplanned=True).is_lossy
    assert head.queue.read_text() == before


def test_an_empty_queue_is_a_loss_unless_the_pool_is_new(head):
    head.queue.write_text("")
    assert not warnings_of(head, leads=True)
    assert start(head, 0, is_unplanned=False) == StartPlan(0)
    plan = start(head, 50, is_unplanned=True)
    assert plan.is_lossy
    assert "INITIAL_VALUE = 30050" in plan.warning


def test_a_queue_that_is_big_for_its_disk_is_only_a_warning(head):
    os.truncate(head.queue, shutil.disk_usage(head.home).free)
    found = head.service.obstacles(leads=True, in_doubt=True)
    assert [one.severity for one in found if "disk" in one.text] == [Severity.WARNING]


@pytest.mark.parametrize(
    ("lines", "seconds"),
    [
        ((), 3600),
        (("NOT_RESPONDING_TIMEOUT = 7200",), 7200),
        (("NOT_RESPONDING_TIMEOUT = 7200", "SCHEDD_NOT_RESPONDING_TIMEOUT = 600"), 600),
        (("NOT_RESPONDING_TIMEOUT = 2 * 3600",), math.inf),
    ],
)
def test_hadelect_waits_for_a_silent_schedd_as_long_as_condor_master_does(head, lines, seconds):
    head.configure(*lines)
    assert head.service.patience() == seconds


def test_the_counter_follows_appends_and_rotations(head):
    def after(text):
        with head.queue.open("a") as file:
            file.write(text)
        return head.service.counter().next_id

    assert [after(text) for text in ("", submitted(3)[:-5], "106 \n", "103 1.0 A 1\n")] == [
        3,
        3,
        4,
        4,
    ]
    head.queue.write_text(START.replace("107 1", "107 2") + submitted(8) + "103 1.0 A 1\n" * 99)
    assert after("") == 9


@given(content=st.text("ab\n", max_size=60), bounds=st.tuples(*[st.integers(0, 60)] * 2))
def test_a_text_is_found_across_chunks(tmp_path_factory, content, bounds):
    path, (start, end) = tmp_path_factory.getbasetemp() / "chunks", sorted(bounds)
    path.write_text(content)
    with pytest.MonkeyPatch.context() as patch, path.open("rb") as file:
        patch.setattr(job_log, "CHUNK", 5)
        assert job_log.rfind(file.fileno(), b"\nab", end, start) == content.rfind(
            "\nab", start, end
        )


def test_a_saved_copy_names_the_void_clusters_once(head):
    copy = head.config.saved_copies / "7.42-files"
    (copy / "0.spool").mkdir(parents=True)
    (copy / "why.json").touch()
    text = START + submitted(2) + submitted(3) + submitted(4)[:-5]
    (copy / "0.spool/job_queue.log").write_text(text)
    saved, loss = SavedJobs(head.service, copy.parent), JobIds(first_void=3, last_void=10_002)
    assert saved.new_in(loss) == [LostJob(3, "alice", "/home/a b", "")]
    assert saved.new_in(loss) == []


def statuses(*values):
    return "".join(f"103 2.{proc} JobStatus {value}\n" for proc, value in enumerate(values))


@pytest.mark.parametrize("earlier", ["", statuses(1, 1, 1, 1, 1, 1)], ids=["compacted", "appended"])
def test_a_saved_copy_names_the_lost_removals_holds_and_ends(head, earlier):
    """The removal of 2.3 was not lost, no user has held 2.4, and 2.5 was released again."""
    copy = head.config.saved_copies / "7.42-files"
    (copy / "0.spool").mkdir(parents=True)
    (copy / "why.json").touch()
    common = START + submitted(2) + earlier + statuses(2, 1, 2, 3, 2, 1)
    holds = "103 2.1 HoldReasonCode 1\n103 2.5 HoldReasonCode 1\n103 2.5 JobStatus 1\n"
    for log in (copy / "0.spool/job_queue.log", head.queue):
        log.write_text(f"{common}{statuses(3, 5, 4, 3, 5, 5)}{holds}102 2.0\n102 02.-1\n")
    saved, loss = SavedJobs(head.service, copy.parent), JobIds(first_void=3, last_void=99)
    assert saved.new_in(loss) == []
    head.queue.write_text(f"{common}{submitted(100)}{statuses(4)}102 2.0\n")
    assert [(job.name, job.user, job.fate, job.state) for job in saved.new_in(loss)] == [
        ("2.0", "alice", Fate.UNDONE, "Removed"),
        ("2.1", "alice", Fate.UNDONE, "Held"),
        ("2.2", "alice", Fate.MAY_RUN_TWICE, "Completed"),
    ]
    head.queue.write_text(common + submitted(200))
    assert saved.new_in(JobIds(first_void=101, last_void=199)) == []


def started(proc, at, status=2):
    return f"103 2.{proc} JobStatus {status}\n103 2.{proc} JobCurrentStartDate {at}\n"


@pytest.mark.parametrize(
    ("before", "after", "is_named"),
    [
        (statuses(1), "", True),
        (statuses(1), f"{started(0, 200)}{statuses(4)}102 2.0\n", True),
        ("", started(0, 200), True),
        (started(0, 50), "", True),
        (started(0, 100), statuses(1), False),
        (started(0, 100, status=6), "", False),
        ("", "", False),
        ("103 02.-1 JobUniverse 7\n", started(0, 200), False),
    ],
    ids=[
        *("idle again", "has run again", "compacted during its second run", "an earlier run"),
        *("evicted later", "the same run", "gone", "DAGMan"),
    ],
)
def test_a_saved_copy_names_a_lost_start(head, before, after, is_named):
    copy = head.config.saved_copies / "7.42-files"
    (copy / "0.spool").mkdir(parents=True)
    (copy / "0.spool/job_queue.log").write_text(START + submitted(2) + started(0, 100))
    head.queue.write_text(START + submitted(2) + before + submitted(100) + after)
    named = LostJob(2, "alice", "/home/a b", "", "2.0", Fate.MAY_RUN_TWICE, "Running")
    assert head.service.lost_in(copy, (3, 99)) == [named] * is_named


def test_users_must_repeat_what_they_did_after_the_last_write_to_this_copy(head):
    os.utime(head.queue, (1000, 1000))
    assert start(head, 9, is_unplanned=True).saved_at == 1000


def test_without_an_address_status_says_what_is_missing(head):
    answer = head.service.ask(leads=True)
    assert answer.outcome is Outcome.UNKNOWN
    assert "HAD_SERVICE_ADDRESS" in answer.because


@pytest.fixture
def serving(head):
    address = ServiceAddress(ipaddress.ip_interface("10.0.0.100/24"), "")
    head.config = replace(head.config, service_address=address)
    for tool in ("condor_q", "condor_ping"):
        install_tool(head.home, tool, "true")
    assert head.service.ask(leads=True).outcome is Outcome.DONE
    return head


@pytest.mark.ci
@pytest.mark.parametrize("tool", ["condor_q", "condor_ping"])
def test_the_probe_fails_if_the_schedd_is_silent(serving, tool):
    """The real tools time out by themselves, unless their time limits are multiplied."""
    install_tool(serving.home, tool, '[ "$_CONDOR_TOOL_TIMEOUT_MULTIPLIER" ] && exec sleep 600')
    serving.config = replace(serving.config, check=CheckSpec(timeout=1))
    assert serving.service.ask(leads=True).outcome is Outcome.FAILED


def test_a_schedd_that_no_collector_knows_is_a_fault_after_three_checks(serving):
    def texts_with(known):
        install_tool(serving.home, "condor_status", f"echo '{known}'")
        serving.service.tend()
        return [one.text[:18] for one in serving.service.obstacles(leads=True, in_doubt=False)]

    assert [texts_with("<10.0.0.3:9618>") for _ in range(3)] == [[], [], ["no collector knows"]]
    assert texts_with("<10.0.0.100:9615?addrs=10.0.0.100-9615>") == []


def test_without_any_collector_the_advice_is_condor_on(serving):
    install_tool(serving.home, "condor_status", "exit 1")
    for _ in range(3):
        serving.service.tend()
    serving.service.plan_start(0, is_unplanned=False)
    (found,) = serving.service.obstacles(leads=True, in_doubt=False)
    assert "`condor_on`" in found.text
    for leads in (False, True):
        assert not serving.service.obstacles(leads=leads, in_doubt=False)


@needs.OTHER_USERS.mark
@pytest.mark.parametrize(
    ("leads", "severity"), [(True, Severity.NOT_READY), (False, Severity.UNABLE)]
)
def test_a_journal_that_its_daemon_could_not_open_is_a_fault_that_advises_chown(
    head, leads, severity
):
    shutil.chown(head.home, "nobody")
    (found,) = journal_obstacles(head.queue, leads=leads)
    assert (found.severity, f"`chown nobody: {shlex.quote(str(head.queue))}`" in found.text) == (
        severity,
        True,
    )
    shutil.chown(head.queue, "nobody")
    assert not journal_obstacles(head.queue, leads=leads)


@pytest.mark.parametrize("ip", ["127.0.0.1", "127.0.0.2"])
def test_a_standby_needs_the_port_only_at_the_service_address(head, ip):
    address = ServiceAddress(ipaddress.ip_interface("127.0.0.1/8"), "")
    with socket.create_server((ip, 0)) as other:
        argv = (head.config.controllee.argv[0], "-p", str(other.getsockname()[1]))
        controllee = replace(head.config.controllee, argv=argv)
        head.config = replace(head.config, controllee=controllee, service_address=address)
        texts = [
            str(head.service.obstacles(leads=leads, in_doubt=False)) for leads in (False, True)
        ]
        head.service.is_in_daemon = False  # A command cannot know whether our schedd has the port.
        texts.append(str(head.service.obstacles(leads=False, in_doubt=False)))
    assert ["has the schedd's port" in text for text in texts] == [ip == "127.0.0.1", False, False]


@pytest.mark.parametrize("is_replicated", [False, True])
def test_the_queue_must_be_in_the_state(head, is_replicated):
    """A replicated state has a default, so STATE_FILE need not be set."""
    state = (head.home / "other",)
    if is_replicated:
        head.config = replicating(head.config, roots=state)
    else:
        head.config = replace(head.config, state_files=state)
    texts = [one.text for one in head.service.obstacles(leads=False, in_doubt=False)]
    assert any("would have another queue" in text for text in texts)


@pytest.mark.parametrize(("spool", "is_ours"), [("/var/spool/condor", False), ("/ha", True)])
def test_a_schedd_of_another_spool_is_not_ours(spool, is_ours):
    ours = PoolScheduler(ControlleeSpec("SCHEDD", ("/usr/sbin/condor_schedd",)), [Path("/ha")])
    process = SchedulerProcess(("condor_schedd",), {}, (), (Path(spool, "job_queue.log"),))
    assert ours.is_run_by(process) == is_ours
