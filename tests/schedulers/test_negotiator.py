"""The negotiator's module, with stand-ins for HTCondor's tools."""

import os
import shutil
import signal
import socket
import subprocess
import time

import pytest

from hadelect.config.model import CheckSpec, ControlleeSpec
from hadelect.core.frozen import replace
from hadelect.core.vocabulary import Outcome
from hadelect.schedulers.htcondor import negotiator as negotiator_module
from hadelect.schedulers.htcondor import startds
from hadelect.schedulers.htcondor.accounting import ads_in
from hadelect.schedulers.htcondor.tools import Tools, collector_entry
from hadelect.schedulers.service import Severity
from hadelect.schedulers.table import default_environment, program_of, wrong_module
from tests.schedulers.condor_head_node import MEMBERS, CondorHeadNode
from tests.schedulers.condor_tools import install_tool
from tests.support import needs

REFUSED = "DC_AUTHENTICATE: required authentication of 10.0.0.3 failed: AUTHENTICATE:1003"
DENIED = "PERMISSION DENIED to x@y from host 10.0.0.3 for command 0 (UPDATE_STARTD_AD), access"


@pytest.fixture
def head(tmp_path):
    return CondorHeadNode(tmp_path)


@pytest.mark.ci
def test_the_leaders_probe_waits_for_a_late_negotiator_and_fails_for_a_frozen_one(head):
    with subprocess.Popen(["sleep", "600"]) as negotiator:
        try:
            head.service.pid = negotiator.pid
            late = f"[ -e {head.home}/asked ] && echo cm1; touch {head.home}/asked"
            install_tool(head.home, "condor_status", late)
            assert head.service.ask(leads=True).outcome is Outcome.DONE, "its first report is late"
            negotiator.send_signal(signal.SIGSTOP)
            os.waitid(os.P_PID, negotiator.pid, os.WSTOPPED)
            head.config = replace(head.config, check=CheckSpec(timeout=0))
            assert head.service.ask(leads=True).outcome is Outcome.FAILED
        finally:
            negotiator.kill()


@pytest.mark.parametrize(
    ("script", "because"),
    [
        ('[ "$2" = cm2:9619 ] && echo cm2', ""),
        ("true", "knows no negotiator"),
        ("exit 1", "the collector on cm1 does not answer; after `condor_off`, run `condor_on`"),
    ],
)
def test_a_standby_asks_every_collector_at_its_port(head, script, because):
    install_tool(head.home, "condor_status", script)
    answer = head.service.ask(leads=False)
    assert answer.outcome is (Outcome.UNKNOWN if because else Outcome.DONE)
    assert because in answer.because


@pytest.mark.parametrize(
    ("own", "age", "outcome"),
    [
        ("echo CM1.example.org", 700, Outcome.DONE),
        ("echo cm2.example.org", 700, Outcome.UNKNOWN),
        ("true", 700, Outcome.UNKNOWN),
        ("true", 5, Outcome.DONE),
        ("exit 1", 700, Outcome.DONE),
    ],
    ids=["listed", "only the dead negotiator", "not listed", "restarted", "switched off"],
)
def test_the_leader_believes_another_collector_only_if_its_own_is_new_or_silent(
    head, monkeypatch, own, age, outcome
):
    monkeypatch.setattr(negotiator_module, "REPORT_SECONDS", -1)
    started = head.home / ".collector_address"
    started.touch()
    os.utime(started, (time.time() - age,) * 2)
    head.configure(f"COLLECTOR_ADDRESS_FILE = {started}", "COLLECTOR_HOST = cm1:0")
    install_tool(head.home, "condor_status", f'if [ "$2" = cm1:0 ]; then {own}; else echo cm1; fi')
    head.service.pid = os.getpid()
    assert head.service.ask(leads=True).outcome is outcome
    found = head.service.obstacles(leads=True, in_doubt=False)
    silent = [("collector_silent", True)] * (own == "exit 1")
    assert [(one.name, one.shows_on_standby) for one in found] == silent


@pytest.mark.parametrize("name", ["DAEMON_LIST", "MASTER_HA_LIST"])
def test_a_negotiator_of_the_master_is_an_obstacle_until_the_advice_is_followed(head, name):
    local = head.home / "local"
    local.write_text(f"{name} = SCHEDD, Negotiator\n")
    head.configure(f"LOCAL_CONFIG_FILE = {local}")
    (obstacle,) = head.service.obstacles(leads=True, in_doubt=True)
    assert obstacle.severity is Severity.NOT_READY
    assert f"`{name} = SCHEDD` at the end of {local}," in obstacle.text
    local.write_text(f"{local.read_text()}{name} = SCHEDD\n")
    assert head.severities() == []


def test_a_silent_collector_moves_the_negotiator_only_if_it_does_not_run(head, monkeypatch):
    """After `condor_off`, condor_shared_port still listens at the collector's port."""
    name = f"collect{os.getpid()}"  # This machine may run a real collector.
    monkeypatch.setattr(negotiator_module, "COLLECTOR", name)
    install_tool(head.home, "condor_status", "exit 1")
    (head.home / name).symlink_to("/bin/sh")
    with socket.create_server(("127.0.0.1", 0)) as shared_port:
        head.configure(f"COLLECTOR_HOST = cm1:{shared_port.getsockname()[1]}?sock=c")
        with subprocess.Popen(["sh"], executable=head.home / name, stdin=subprocess.PIPE):
            assert head.severities() == [Severity.NOT_READY]
            (of_standby,) = head.service.obstacles(leads=False, in_doubt=False)
            assert of_standby.severity is Severity.UNABLE
        assert head.severities() == [Severity.UNABLE]


@needs.OTHER_USERS.mark
@pytest.mark.parametrize(("user", "expected"), [(0, Severity.UNABLE), (65534, Severity.NOT_READY)])
def test_a_frozen_collector_moves_the_negotiator_unless_an_ordinary_user_runs_it(
    head, user, expected
):
    install_tool(head.home, "condor_status", "exit 1")
    program = os.open(shutil.copy("/bin/sh", head.home / "condor_collector"), os.O_RDONLY)
    script = "printf condor_collector > /proc/$$/comm; kill -STOP $$"
    argv = (f"/proc/self/fd/{program}", "-c", script)
    with subprocess.Popen(argv, user=user, pass_fds=[program]) as collector:
        os.close(program)
        os.waitid(os.P_PID, collector.pid, os.WSTOPPED)
        found = head.severities()
        collector.kill()
    assert found == [expected]


@pytest.mark.parametrize(
    ("more", "is_refused"), [("", False), ("|AUTHENTICATE:1004:Failed to authenticate", True)]
)
def test_a_sender_that_has_stopped_waiting_was_not_refused(head, more, is_refused):
    head.set_collector_ads()
    head.log(REFUSED.replace("1003", f"1002:Failure performing handshake{more}"), times=2)
    assert bool(head.severities()) == is_refused


@pytest.mark.ci
@pytest.mark.parametrize("line", [REFUSED, DENIED])
def test_refused_machines_are_a_fault_until_the_collector_has_their_ads(head, line):
    head.set_collector_ads()
    head.log(line, age=3600)
    assert head.severities() == [], "a pool may have no execute nodes"
    head.log(line, times=1)
    assert head.severities() == [], "one refusal may be a user's mistake"
    head.log(line, times=1)
    head.set_collector_ads(master="<10.0.0.3:9618?sock=m> 5", slots="<10.0.0.3:9618> 5")
    assert head.severities() == [Severity.WARNING], "a user on that node can write these lines"
    head.set_collector_ads()
    assert head.severities() == [Severity.NOT_READY]
    head.set_collector_ads(slots="<10.0.0.4:9618> 5")
    assert head.severities() == [Severity.WARNING]
    head.set_collector_ads(master=f"<10.0.0.3:9618?sock=m> {2**32}")
    assert head.severities() == [Severity.NOT_READY] * (line == DENIED), "only its master reports"
    head.set_collector_ads(slots=f"<10.0.0.3:9618> {2**32}")
    assert head.severities() == []
    head.log(line)
    assert head.severities() == [], "its slots report, although its master does not yet"
    head.set_collector_ads()
    head.log(line)
    assert head.severities() == [Severity.NOT_READY]
    head.log("** condor_collector (CONDOR_COLLECTOR) STARTING UP", times=1)
    assert head.severities() == [], "the collector was restarted, perhaps with the right key"


@pytest.mark.parametrize(
    ("before", "age", "is_missed"),
    [(["<10.0.0.3:9618>"], 5, True), (["<10.0.0.3:9618>"], 700, False), (["<a:1>", ""], 5, False)],
    ids=["a new collector", "the nodes stay away", "the pool had scaled to zero"],
)
def test_a_new_collector_that_lacks_the_slots_of_the_old_one_is_a_fault(
    head, monkeypatch, before, age, is_missed
):
    def texts_with(slots):
        install_tool(head.home, "condor_status", f"echo '{slots}'; echo '-all'")
        return [one.text for one in head.service.obstacles(leads=True, in_doubt=False)]

    monkeypatch.setattr(startds, "AGAIN_SECONDS", 0)
    started, kept = head.home / ".collector_address", head.config.state_dir / "startds"
    kept.parent.mkdir(exist_ok=True)
    head.configure(f"COLLECTOR_ADDRESS_FILE = {started}")
    started.touch()
    os.utime(started, (1, 1))
    assert not any(map(texts_with, before))
    assert kept.read_text().split() == before[-1].split()
    os.utime(kept, (2, 2))
    os.utime(started, (time.time() - age,) * 2)
    assert [f"condor_reconfig < {kept}" in text for text in texts_with("")] == [True] * is_missed
    assert texts_with("<10.0.0.3:9618>") == texts_with("") == []


@pytest.mark.parametrize(("age", "is_missed"), [(5, True), (300, False)])
def test_a_reconfigured_collector_is_not_taken_for_a_new_one(head, age, is_missed):
    """A collector writes its address file at a start, and also when it is reconfigured.

    Here the stored list of nodes is 100 s old, and the nodes are off now.
    """
    address, kept = head.home / ".collector_address", head.config.state_dir / "startds"
    address.write_text("<10.0.0.1:9618>\n$CondorVersion: 23.9.6 $\n")
    head.configure(f"COLLECTOR_ADDRESS_FILE = {address}")
    kept.parent.mkdir(exist_ok=True)
    kept.write_text("<10.0.0.3:9618>\n")
    os.utime(kept, (time.time() - 100,) * 2)
    now = int(time.time())
    ads = f"<10.0.0.2:9618> {now - 50}\n<10.0.0.1:9618> {now - age}"
    install_tool(
        head.home, "condor_status", f"case \"$*\" in *' -collector '*) echo '{ads}' ;; esac"
    )
    assert bool(head.service.obstacles(leads=True, in_doubt=False)) == is_missed


@pytest.mark.parametrize(
    ("broker", "connected", "age", "is_ready"),
    [
        pytest.param("collector", 0, 5, False, id="the node has not noticed the reboot"),
        pytest.param("collector", 1, 5, True, id="it has connected again"),
        pytest.param("collector", 0, 700, True, id="an older collector may list dead nodes"),
        pytest.param("collector", "undefined", 5, True, id="the collector does not say"),
        pytest.param("child1", 0, 5, True, id="a child collector is the broker"),
    ],
)
def test_a_new_collector_needs_the_nodes_behind_ccb(head, broker, connected, age, is_ready):
    address, own = head.home / ".collector_address", "<10.0.0.101:9618?noUDP&sock=collector>"
    address.write_text(f"{own}\n")
    head.configure(f"COLLECTOR_ADDRESS_FILE = {address}")
    head.config.state_dir.mkdir(exist_ok=True)
    # The warning that the collector knew more nodes before must not hide the fault.
    (head.config.state_dir / "startds").write_text("<10.0.1.9:9618>\n" * 9)
    os.utime(head.config.state_dir / "startds", (0, 0))
    ids = f"10.0.0.102:9618#7%2010.0.0.101:9618%3fnoUDP%26sock%3d{broker}#1"
    # Two startds share one port, and so one connection to the broker.
    slots = "\n".join(f"<10.0.1.4:9618?CCBID={ids}&sock=startd{number}> 1" for number in (1, 2))
    answers = (
        f"*CCBEndpoints*) echo '{own} {connected}' ;;"
        f" *-collector*) echo '{own} {int(time.time()) - age}' ;; *) echo '{slots}' ;;"
    )
    install_tool(head.home, "condor_status", f'case "$*" in {answers} esac')
    for _ in range(2):
        found = head.service.obstacles(leads=False, in_doubt=False)
        texts = [one.text for one in found if one.severity is not Severity.WARNING]
        assert ["only 0 of 1 execute nodes" in text for text in texts] == [True] * (not is_ready)


def test_a_pipe_in_place_of_the_address_file_blocks_no_check(head):
    os.mkfifo(head.home / ".collector_address")
    head.configure(f"COLLECTOR_ADDRESS_FILE = {head.home}/.collector_address")
    assert head.severities() == []


def test_the_first_node_that_reports_does_not_erase_the_others(head, monkeypatch):
    def severities_with(count):
        slots = "\n".join(f"<10.0.1.{number}:9618>" for number in range(count))
        install_tool(head.home, "condor_status", f"echo '{slots}'")
        return [one.severity for one in head.service.obstacles(leads=True, in_doubt=False)]

    monkeypatch.setattr(startds, "AGAIN_SECONDS", 0)
    started, kept = head.home / ".collector_address", head.config.state_dir / "startds"
    kept.parent.mkdir(exist_ok=True)
    head.configure(f"COLLECTOR_ADDRESS_FILE = {started}")
    started.touch()
    assert severities_with(10) == []
    os.utime(kept, (2, 2))
    assert severities_with(1) == [Severity.WARNING]
    assert len(kept.read_text().split()) == 10
    assert severities_with(8) == []
    assert len(kept.read_text().split()) == 8


def test_a_new_collector_that_knows_too_few_slots_of_a_node_is_not_ready(head, monkeypatch):
    """A slot reports by itself when its job ends. The other slots may wait for five minutes."""

    def obstacles_with(*totals):
        slots = "\n".join(f"<10.0.0.3:9618> {total}" for total in totals)
        install_tool(head.home, "condor_status", f"echo '{slots}'")
        return head.service.obstacles(leads=True, in_doubt=False)

    monkeypatch.setattr(startds, "AGAIN_SECONDS", 0)
    started, kept = head.home / ".collector_address", head.config.state_dir / "startds"
    kept.parent.mkdir(exist_ok=True)
    head.configure(f"COLLECTOR_ADDRESS_FILE = {started}")
    started.touch()
    assert obstacles_with(*[6] * 6) == []
    os.utime(kept, (2, 2))
    (obstacle,) = obstacles_with(6)
    assert obstacle.severity is Severity.NOT_READY
    assert "only 1 of 6 slots" in obstacle.text
    assert f"condor_reconfig < {kept}" in obstacle.text
    assert obstacles_with(6, 2) == [], "four dynamic slots have ended since the older report"
    assert obstacles_with(6) == [], "only a collector that has just started is judged"


@needs.OTHER_USERS.mark
def test_the_tools_have_only_the_rights_of_the_scheduler():
    tools = Tools(["condor_negotiator"], os.environ, "nobody")
    assert tools.run("id", "-un").output == "nobody\n"


@pytest.mark.parametrize(
    ("line", "differs"),
    [
        ("GROUP_QUOTA_physics = 7", "GROUP_*"),
        ("NEGOTIATOR.PRIORITY_HALFLIFE = 7", "PRIORITY_HALFLIFE"),
        ("PREEMPTION_REQUIREMENTS @=end\n  true\n@end", "*PREEMPTION*"),
        ("NETWORK_INTERFACE = 10.0.0.2", ""),
    ],
)
def test_only_settings_for_the_fair_share_must_be_equal(head, line, differs):
    own = head.service.facts(leads=False)
    head.configure(line)
    difference = head.service.difference(own, head.service.facts(leads=True), "cm2")
    assert difference.partition(" differs")[0] == (differs and f"its {differs}")


@pytest.mark.parametrize("is_only", [True, False])
def test_the_priorities_reach_every_collector_that_answers(head, is_only):
    head.configure(f"COLLECTOR_ALLOW_ONLY_ONE_NEGOTIATOR = {is_only}")
    install_tool(head.home, "condor_userprio", 'printf \'\\nName = "ann"\\n\\nName = "bob"\\n\'')
    install_tool(head.home, "condor_advertise", f'[ "$2" != cm1:9619 ] && cat >> {head.home}/"$2"')
    head.service.tend()
    sent = (head.home / "cm2:9619").read_text()
    assert sent.count('MyType = "Accounting"\nNegotiatorName = "cm1"\n') == 2
    assert ('NegotiatorName =!= "cm1"' in sent) == is_only


def test_the_priorities_of_long_inactive_users_are_not_sent():
    times = {"waits": 0, "old": 5, "recent": 10**6 - 5}
    printed = "".join(f"Name = {name}\nLastUsageTime = {at}\n\n" for name, at in times.items())
    assert [ad.split()[2] for ad in ads_in(printed, '"cm1"', 10**6)] == ["waits", "recent"]


@pytest.mark.parametrize(
    ("host", "entries", "entry"),
    [
        ("cm1", ["cm2", "CM1.example.org:9619"], "CM1.example.org:9619"),
        ("cm2", ["cm1:9619?sock=c"], "cm2:9619?sock=c"),
        ("2001:db8::2", ["[2001:db8::1]:9619"], "[2001:db8::2]:9619"),
        ("cm2", [], "cm2"),
    ],
)
def test_a_new_collector_gets_the_port_of_the_first(host, entries, entry):
    assert collector_entry(host, entries) == entry


def test_had_scheduler_htcondor_sets_the_environment_and_requires_the_negotiator(head):
    assert not list(wrong_module(head.config))
    assert "_CONDOR_NEGOTIATOR_UPDATE_INTERVAL" in default_environment(head.config)
    without = replace(head.config, scheduler="")
    assert "_CONDOR_NEGOTIATOR_UPDATE_INTERVAL" not in default_environment(without)
    master = replace(head.config, controllee=ControlleeSpec("X", ("/usr/sbin/condor_master",)))
    assert "must start condor_negotiator itself" in next(wrong_module(master))


@pytest.mark.parametrize(("age", "moves"), [(5, True), (700, False)])
def test_a_lack_of_idle_jobs_moves_the_negotiator_only_from_a_new_collector(head, age, moves):
    """Two older collectors may differ only because a user's jobs have reached one of them first."""
    started = head.home / ".collector_address"
    started.touch()
    os.utime(started, (time.time() - age,) * 2)
    head.configure(f"COLLECTOR_ADDRESS_FILE = {started}")
    install_tool(head.home, "condor_status", '[ "$2$3" = cm1:9619-submitters ] || echo one')
    better, _ = program_of(head.config.controllee).warmer_members(head.config)
    assert better == [MEMBERS[1]] * moves


@pytest.mark.parametrize(
    ("known", "moves"), [("echo ann", False), ("echo bob", True), ("false", False)]
)
def test_a_new_collector_that_knows_the_waiting_user_keeps_the_negotiator(head, known, moves):
    """Jobs that are idle for a few seconds may show in one query, and not in the one before it."""
    started = head.home / ".collector_address"
    started.touch()
    head.configure(f"COLLECTOR_ADDRESS_FILE = {started}")
    answers = f"*cm1*IdleJobs*) ;; *cm1*-submitters*) {known} ;; *) echo ann ;;"
    install_tool(head.home, "condor_status", f'case "$*" in {answers} esac')
    better, _ = program_of(head.config.controllee).warmer_members(head.config)
    assert better == [MEMBERS[1]] * moves


@pytest.mark.parametrize(("schedd_start", "moves"), [(100, True), (200, False)])
def test_the_user_of_a_killed_schedd_does_not_move_the_negotiator(head, schedd_start, moves):
    started = head.home / ".collector_address"
    started.touch()
    head.configure(f"COLLECTOR_ADDRESS_FILE = {started}")
    answers = (
        f"*cm1*-submitters*) ;; *-schedd*) echo true true 0 0 0 {schedd_start} 1 a@ undefined ;;"
        " *DaemonStartTime*) echo true true 0 0 0 100 5 ann a@ ;; *) echo ann a@ ;;"
    )
    install_tool(head.home, "condor_status", f'case "$*" in {answers} esac')
    better, _ = program_of(head.config.controllee).warmer_members(head.config)
    assert better == [MEMBERS[1]] * moves


@pytest.mark.parametrize(
    ("age", "free_here", "known_here", "free_there", "moves"),
    [
        pytest.param(5, "true", "echo slot1", "echo slot2", True, id="only busy slots are known"),
        pytest.param(700, "true", "echo slot1", "echo slot2", False, id="the collector is old"),
        pytest.param(5, "echo slot1", "echo slot1", "echo slot2", False, id="it can match"),
        pytest.param(5, "true", "echo slot2", "echo slot2", False, id="a job has just ended"),
        pytest.param(5, "true", "echo slot1", "true", False, id="the pool is full"),
        pytest.param(5, "false", "echo slot1", "echo slot2", False, id="a query fails"),
    ],
)
def test_the_negotiator_leaves_a_new_collector_that_lacks_all_free_slots(  # noqa: PLR0913, PLR0917
    head, age, free_here, known_here, free_there, moves
):
    started = head.home / ".collector_address"
    started.touch()
    os.utime(started, (time.time() - age,) * 2)
    head.configure(f"COLLECTOR_ADDRESS_FILE = {started}")
    free = f"*cm1*Unclaimed*) {free_here} ;; *Unclaimed*) {free_there} ;;"
    rest = f"*-submitters*) echo ann ;; *cm1*) {known_here} ;; *) echo slot1 ;;"
    install_tool(head.home, "condor_status", f'case "$*" in {free} {rest} esac')
    better, _ = program_of(head.config.controllee).warmer_members(head.config)
    assert better == [MEMBERS[1]] * moves
