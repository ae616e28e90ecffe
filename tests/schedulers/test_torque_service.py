"""The TORQUE module, with a stand-in for TORQUE's daemons and commands."""

import ipaddress
import shutil
import signal
import subprocess
from pathlib import Path
from types import SimpleNamespace

import pytest

from hadelect.config.model import CheckSpec, ServiceAddress
from hadelect.core.frozen import replace
from hadelect.core.vocabulary import Outcome
from hadelect.schedulers.service import Severity
from hadelect.schedulers.torque import fitness, nodes, service
from tests.schedulers.torque_head_node import TorqueHeadNode, head_in
from tests.support import needs
from tests.support.ordinary_user import public_directory, set_uid_program, users_process
from tests.support.waiting import wait_until


@pytest.fixture
def head(tmp_path, monkeypatch):
    with head_in(tmp_path / "head", monkeypatch) as head:
        yield head


@pytest.mark.ci
def test_a_healthy_head_node_has_no_obstacle(head):
    assert head.obstacles() == head.obstacles(leads=False) == []
    assert head.service.ask(leads=False).outcome is Outcome.DONE
    assert not head.differs_from()


@pytest.mark.ci
@pytest.mark.parametrize("leads", [True, False])
def test_a_server_that_refuses_the_connection_has_failed(head, leads):
    head.kill("pbs_server")
    answer = head.service.ask(leads=leads)
    assert answer.outcome is Outcome.FAILED
    assert "Connection refused" in answer.because


@pytest.mark.ci
def test_the_first_probe_waits_until_the_server_listens(head, monkeypatch):
    head.kill("pbs_server")
    head.service.plan_start(100, is_unplanned=False)
    (head.home / "recovering").touch()
    head.start("pbs_server")
    waits = SimpleNamespace(sleep=lambda _: (head.home / "recovering").unlink(missing_ok=True))
    monkeypatch.setattr("tenacity.nap.time", waits)
    monkeypatch.setattr(service, "LISTEN_SECONDS", 600)
    assert head.service.ask(leads=True).outcome is Outcome.DONE


@pytest.mark.ci
def test_a_terminating_server_serves_nobody_although_qstat_succeeds(head):
    head.daemons["pbs_server"].terminate()
    assert (head.run("qsub").returncode, head.run("qstat", "-B").returncode) == (214, 0)
    answer = head.service.ask(leads=False)
    assert (answer.outcome, answer.is_ending) == (Outcome.FAILED, True)


def test_a_server_that_was_told_to_wait_for_its_jobs_is_not_stopped(head):
    (head.home / "settings").write_text("    server_state = Terminating_Delay\n")
    answer = head.service.ask(leads=True)
    assert (answer.outcome, answer.is_ending) == (Outcome.UNKNOWN, False)


@pytest.mark.ci
def test_a_server_whose_jobs_are_locked_has_failed(head):
    head.config = replace(head.config, check=CheckSpec(timeout=2))
    (head.home / "deadlock").touch()
    assert head.service.ask(leads=True).outcome is Outcome.FAILED


@pytest.mark.ci
def test_a_server_without_a_free_thread_is_left_to_the_administrator(head):
    busy = "cannot connect to server localhost (errno=15134) Pbs Server is currently too busy."
    (head.home / "bin/qstat").write_text(f"#!/bin/sh\necho 'qstat: {busy}' >&2; exit 1\n")
    answer = head.service.ask(leads=True)
    assert (answer.outcome, "`hadelect restart`" in answer.because) == (Outcome.UNKNOWN, True)


def test_pbs_server_is_not_blamed_for_trqauthd(head):
    head.kill("trqauthd")
    answer, (obstacle,) = head.service.ask(leads=True), head.obstacles()
    assert (answer.outcome, answer.because) == (Outcome.UNKNOWN, obstacle.text)
    assert obstacle.severity is Severity.UNABLE
    assert "systemctl restart trqauthd" in obstacle.text
    assert head.service.shut_down(), "another attempt would only delay the stop"


def test_a_leader_whose_jobs_are_started_elsewhere_needs_no_trqauthd(head):
    head.kill("trqauthd", "pbs_sched")
    assert [one.severity for one in head.obstacles()] == [Severity.NOT_READY]
    assert [one.severity for one in head.obstacles(leads=False)] == [Severity.UNABLE]


@pytest.mark.ci
def test_a_standby_looks_for_the_server_as_its_users_do(head):
    """The standby's trqauthd has read an old server_name."""
    head.kill("trqauthd")
    (head.home / "server_name").write_text("old\n")
    head.start("trqauthd")
    (head.home / "server_name").write_text("localhost\n")
    assert head.service.ask(leads=True).outcome is Outcome.DONE
    assert head.service.ask(leads=False).outcome is Outcome.FAILED


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGSTOP])
def test_a_dead_or_frozen_pbs_sched_makes_the_head_node_unable(head, number):
    assert not head.obstacles()
    head.daemons["pbs_sched"].send_signal(number)
    (obstacle,) = wait_until(head.obstacles, 30, lambda: "no obstacle names pbs_sched")
    assert (obstacle.severity, obstacle.text[:22]) == (Severity.UNABLE, "pbs_sched does not run")


@needs.PTRACE.mark
@pytest.mark.parametrize("name", ["trqauthd", "pbs_sched", "maui", "moab"])
def test_a_users_program_is_no_daemon_of_torque(name):
    """Otherwise the end of that program would be taken for a fault of the head node."""
    with public_directory() as home:
        with users_process(shutil.copy("/bin/sh", home / name), "-c", "echo; read _") as pid:
            assert fitness.running_daemons([str(pid)]) == {}
        with users_process(*set_uid_program(home / name)) as pid:
            assert fitness.running_daemons([str(pid)]) == {}


@pytest.mark.parametrize(
    ("cgroup", "found"),
    [("/system.slice/maui.service", {"maui": "7"}), ("/user.slice/system.slice/maui.service", {})],
)
def test_maui_may_have_its_own_user_in_its_unit(tmp_path, monkeypatch, cgroup, found):
    monkeypatch.setattr(fitness, "PROCESSES", tmp_path)
    (tmp_path / "7").mkdir()
    files = {"stat": "7 (maui) S", "status": "Name:\tmaui\nUid:\t4711", "cgroup": f"0::{cgroup}"}
    for name, text in files.items():
        (tmp_path / "7" / name).write_text(f"{text}\n")
    assert fitness.running_daemons() == found


@pytest.mark.ci
def test_maui_or_moab_must_run_only_if_its_unit_is_enabled_or_the_leader_runs_it(head):
    """Jobs may also be started from another host."""
    head.kill("pbs_sched")
    assert not head.obstacles()
    assert "maui does not run" in head.differs_from(**{service.STARTER: "maui"})
    (head.home / "etc/systemd/system/multi-user.target.wants/moab.service").touch()
    assert "moab does not run" in head.obstacles()[0].text


@pytest.mark.ci
@pytest.mark.parametrize(
    ("listed", "is_silent"),
    [
        ("n1  down\nn2  down,job-exclusive\nn3  offline\n", True),
        ("n1  down\nn2  job-exclusive\n", False),
        ("n1  down,offline\n", False),
        ("", False),
    ],
)
def test_the_leader_is_not_ready_if_all_nodes_stay_down(head, monkeypatch, listed, is_silent):
    monkeypatch.setattr(nodes, "AGAIN_SECONDS", -1)
    (head.home / "nodes").write_text(listed)
    assert head.service.ask(leads=True).outcome is Outcome.DONE
    assert not head.obstacles(), "the nodes report some time after a start"
    monkeypatch.setattr(nodes, "SILENT_SECONDS", -1)
    assert [one.severity for one in head.obstacles()] == [Severity.NOT_READY] * is_silent
    assert not head.obstacles(leads=False)


@pytest.mark.ci
@pytest.mark.parametrize(("refusing", "is_unable"), [("n1 n3", True), ("n1", False), ("", False)])
def test_a_standby_is_unable_if_all_running_nodes_refuse_it(head, monkeypatch, refusing, is_unable):
    monkeypatch.setattr(nodes, "AGAIN_SECONDS", -1)
    monkeypatch.setattr(nodes, "NODE_SECONDS", 30)
    (head.home / "nodes").write_text("n1  free\nn2  down\nn3  job-exclusive\n")
    (head.home / "refusing").write_text(refusing)
    head.service.ask(leads=False)
    assert [one.severity for one in head.obstacles(leads=False)] == [Severity.UNABLE] * is_unable


@pytest.mark.ci
@pytest.mark.parametrize(
    ("managers", "is_refused"), [("", True), ("root@LOCALHOST", False), ("root@*", False)]
)
def test_root_at_the_service_address_must_be_a_manager(head, monkeypatch, managers, is_refused):
    monkeypatch.setattr(fitness, "name_of", lambda _: "localhost")
    address = ServiceAddress(ipaddress.ip_interface("127.0.0.1/8"), "")
    head.config = replace(head.config, service_address=address)
    (head.home / "managers").write_text(managers)
    head.service.ask(leads=True)
    remedy = "qmgr -c 'set server managers += root@localhost'"
    assert [remedy in one.text for one in head.obstacles()] == [True] * is_refused


@pytest.mark.ci
def test_server_name_must_lead_to_this_member(head, monkeypatch):
    monkeypatch.setattr(fitness, "own_addresses", frozenset)
    (head.home / "server_name").write_text("192.0.2.1,192.0.2.2:15001\n")
    assert [one.severity for one in head.obstacles(leads=False)] == [Severity.UNABLE]
    assert [one.severity for one in head.obstacles()] == [Severity.NOT_READY]


@pytest.mark.ci
@pytest.mark.parametrize(
    ("facts", "text"),
    [
        ({"release": "6.1.9"}, ""),
        ({"release": "5.1.3"}, ""),
        ({"release": "master"}, ""),
        ({"release": "7.0.1"}, "its TORQUE 6.1.3 may not read"),
        ({"server_name": "head2,head1"}, "server_name differs"),
    ],
)
def test_a_standby_needs_the_leaders_server_name_and_no_older_series(head, facts, text):
    difference = head.differs_from(**facts)
    assert text in difference
    assert bool(text) == bool(difference)


@pytest.mark.parametrize(
    ("own", "converts"), [("7.0.1", True), ("6.1.9", False), ("5.1.3", False), ("none", False)]
)
def test_a_newer_series_converts_the_state(own, converts):
    torque = service.TorqueService(lambda: None)
    assert bool(torque.conversion((("release", own),), (("release", "6.1.3"),))) is converts
    assert not torque.conversion((("release", own),), ())


@pytest.mark.ci
def test_an_unknown_format_is_named_before_any_crash(head):
    (head.state / "serverdb").write_bytes(b"\0\0\0\5binary")
    for leads in (True, False):
        (obstacle,) = head.obstacles(leads=leads)
        assert (obstacle.severity, "is unknown" in obstacle.text) == (Severity.WARNING, True)


def test_a_standby_without_torque_reports_the_missing_program(head):
    (head.home / "bin/pbs_server").unlink()
    assert "is missing" in head.differs_from(release="6.1.3")


@pytest.mark.parametrize(
    ("servers", "options", "server"),
    [
        ("a,b", (), "localhost"),
        ("10.0.0.1", (), "localhost"),
        ("a:15011,b:15011", (), "localhost:15011"),
        ("a", ("-p", "15021"), "localhost:15021"),
    ],
)
def test_qterm_stops_only_this_members_server(head, servers, options, server):
    (head.home / "server_name").write_text(servers)
    (head.home / "bin/qterm").write_text(f'#!/bin/sh\necho "$*" > {head.home}/asked\n')
    spec = replace(head.config.controllee, argv=(*head.config.controllee.argv, *options))
    head.config = replace(head.config, controllee=spec)
    assert head.service.shut_down()
    assert (head.home / "asked").read_text() == f"-t quick {server}\n"


@needs.OTHER_USERS.mark
def test_the_commands_have_only_the_rights_of_the_scheduler():
    with public_directory() as home:
        head = TorqueHeadNode(home)
        shutil.chown(head.home, "nobody")
        (head.home / "bin/qterm").write_text(f"#!/bin/sh\nid -un > {head.home}/asked\n")
        spec = replace(head.config.controllee, user="nobody")
        head.config = replace(head.config, controllee=spec)
        assert head.service.shut_down()
        assert (head.home / "asked").read_text() == "nobody\n"


@pytest.mark.ci
@needs.NAMESPACES.mark
def test_the_module_stops_a_server_that_refuses_a_qterm_from_a_pid_namespace(head):
    """A wrapper runs in such a namespace, so it cannot stop pbs_server."""
    inside = ["unshare", "--pid", "--fork"]
    qterm = [*inside, head.home / "bin/qterm"]
    assert b"15008" in subprocess.run(qterm, capture_output=True, check=False).stderr
    assert head.service.shut_down()
    assert head.daemons["pbs_server"].wait() == 0


@pytest.mark.ci
def test_a_saved_copy_names_the_jobs_with_void_ids(head, tmp_path):
    assert [head.run("qsub").returncode for _ in range(2)] == [0, 0]
    shutil.copytree(head.state, tmp_path / "copy/0.server_priv")
    head.config = replace(head.config, state_dir=tmp_path)
    (job,) = head.service.lost_in(tmp_path / "copy", (101, 10_101))
    assert (job.id, job.user, job.directory) == (101, "alice", "/home/alice/a & b")
    assert Path(job.script).read_text() == "true\n"


@pytest.mark.ci
def test_a_scheduling_cycle_is_only_advised_and_never_started(head):
    """Our command would undo a `scheduling = false` that is typed at the same moment."""
    waiting = {"scheduling": True, "state_count": "Transit:0 Queued:2", "scheduler_iteration": 600}
    head.probe_with_settings(**waiting)
    head.service.tend()
    assert not (head.home / "ordered").read_text()
    (obstacle,) = head.obstacles()
    assert (obstacle.severity, "scheduling = true" in obstacle.text) == (Severity.WARNING, True)
    for change in ({"scheduling": False}, {"state_count": "Queued:0"}, {"scheduler_iteration": 30}):
        head.probe_with_settings(**waiting | change)
        assert not head.obstacles()


@pytest.mark.ci
def test_a_request_may_wait_as_long_as_pbs_server_waits_for_others(head):
    head.probe_with_settings(tcp_timeout=300)
    assert head.service.patience() == 600
    head.probe_with_settings(tcp_timeout=200, tcp_incoming_timeout=100)
    assert head.service.patience() == 200
