"""The lease that `init` writes, and the advice for a configuration that lacks it."""

import pytest

from hadelect.admin.setup.carried_file import read_carried_file
from hadelect.admin.setup.conf import LEASE, WHY_THE_LEASE
from hadelect.admin.setup.config_report import report_of
from hadelect.config import values
from hadelect.config.defaults import LastRun
from hadelect.config.load import load
from hadelect.config.schema import LONG_LEASE
from hadelect.schedulers.recipe import deploy
from tests.admin.setup.conftest import MEMBERS, NO_ARBITER, PROGRAM, WITNESS, SetupMachine

pytestmark = pytest.mark.ci
POOL = (*PROGRAM, *MEMBERS, *WITNESS)
STATE = ("--state", "/tmp/jobs", "--state-is", "local")
LINES = f"{WHY_THE_LEASE}\n{LEASE} = {LONG_LEASE}\n"


def with_lines(machine: SetupMachine, lines: str) -> None:
    """Set up a pool, and replace the lines about its lease. Release 0.5.0 wrote none."""
    machine.init(*POOL, *STATE)
    before, after = machine.conf.read_text().split(LINES)
    machine.conf.write_text(before + lines + after)


def test_only_a_program_with_a_state_gets_the_long_lease(machine: SetupMachine):
    machine.init(*POOL)
    assert load(machine.conf).lease == 3
    machine.init(*POOL, *STATE, "--force")
    assert load(machine.conf).lease == LONG_LEASE
    assert LINES in read_carried_file(machine.etc / "carry/10.77.0.3.json").conf
    assert not machine.init_json(*POOL, *STATE)["changed"]


@pytest.mark.parametrize(
    ("setting", "lease", "heartbeat"),
    [
        ("HAD_LEASE_DURATION=3", 3, 0.5),
        ("had.had_lease_duration=5", 5, 0.5),
        ("HAD_PRESET=fast", 1, 0.2),
        ("HAD_LEASE_MARGIN=1", 3, 0.5),
        ("REPLICATION_MAX_LAG=10", 3, 0.5),
        ("HAD_HEARTBEAT_INTERVAL=0.25", LONG_LEASE, 0.25),
    ],
)
def test_the_administrators_timing_wins(machine: SetupMachine, setting, lease, heartbeat):
    machine.init(*POOL, *STATE, "--set", setting)
    config = load(machine.conf)
    assert (config.lease, config.heartbeat) == (lease, heartbeat)
    assert (LINES in machine.conf.read_text()) == (lease == LONG_LEASE)


def test_a_preset_in_config_d_wins(machine: SetupMachine):
    (machine.etc / "config.d").mkdir(parents=True)
    (machine.etc / "config.d/site.conf").write_text("HAD_PRESET = fast\n")
    machine.init(*POOL, *STATE)
    assert LEASE not in machine.conf.read_text()


def test_a_second_run_changes_nothing_in_a_pool_of_an_older_release(machine: SetupMachine):
    with_lines(machine, "")
    assert not machine.init_json(*POOL, *STATE)["changed"]


@pytest.mark.parametrize(("lines", "lease"), [(f"{LEASE} = 3\n", 3), (f"{LEASE} = 14\n", 14)])
def test_other_options_keep_the_lease(machine: SetupMachine, lines, lease):
    with_lines(machine, lines)
    machine.init(*PROGRAM, *MEMBERS, *NO_ARBITER, *STATE, "--force")
    assert load(machine.conf).lease == lease


def test_a_file_in_utf_16_is_named_and_not_replaced(machine: SetupMachine):
    with_lines(machine, "")
    machine.conf.write_text(machine.conf.read_text(), "utf-16")
    before = machine.files()
    assert "probably UTF-16" in machine.init(*POOL, *STATE, "--force", code=1).stderr
    assert machine.files() == before


def test_the_lease_is_kept_if_windows_has_saved_the_file(machine: SetupMachine):
    with_lines(machine, "")
    text = f"had_lease_duration=5\n{machine.conf.read_text()}"
    machine.conf.write_text(text, "utf-8-sig", newline="\r\n")
    machine.init(*POOL, *STATE, "--force")
    assert load(machine.conf).lease == 5


@pytest.mark.parametrize("setting", ["REPLICATION_MAX_LAG=20", "HAD_LEASE_MARGIN=3"])
def test_a_related_setting_does_not_shorten_an_existing_lease(machine: SetupMachine, setting):
    machine.init(*POOL, *STATE)
    machine.init(*POOL, *STATE, "--force", "--set", setting)
    assert load(machine.conf).lease == LONG_LEASE


def test_a_new_member_gets_the_lease_of_the_existing_pool(machine: SetupMachine):
    with_lines(machine, "")
    machine.certs("issue", "10.77.0.4")
    assert LEASE not in read_carried_file(machine.etc / "carry/10.77.0.4.json").conf


def test_force_replaces_a_file_that_is_no_configuration(machine: SetupMachine):
    machine.etc.mkdir(parents=True)
    machine.conf.write_bytes(b"\xff\0\nif\ninclude : missing\nHAD_LIST = $(\n")
    machine.init(*POOL, *STATE, "--force")
    assert load(machine.conf).lease == LONG_LEASE


@pytest.mark.parametrize(
    ("settings", "member", "is_advised"),
    [
        ((), None, True),
        ((), "10.77.0.3:51450", False),
        (("HAD_LEASE_DURATION=3",), None, False),
        (("HAD_PRESET=default",), None, False),
        (("REPLICATION_MAX_LAG=10",), None, False),
        (("HAD_CONTROLLEE=NEGOTIATOR", "NEGOTIATOR=/bin/sleep", "SCHEDULER_ARGS="), None, False),
    ],
)
def test_a_pool_that_has_run_with_the_short_lease_only_gets_advice(
    machine: SetupMachine, monkeypatch, settings, member, is_advised
):
    with_lines(machine, "")
    monkeypatch.setattr(values, "last_run", lambda _: LastRun("majority", (3000,)))
    report = report_of(load(machine.conf, settings, member=member))
    assert (f"{LEASE} = {LONG_LEASE}" in " ".join(report.advice)) == is_advised
    assert (report.status, report.warnings) == ("ok", ())


def test_the_examples_with_a_queue_have_the_long_lease():
    examples = [*deploy().glob("slurm/hadelect*.conf"), *deploy().glob("pbs/hadelect*.conf")]
    assert {LINES in example.read_text() for example in examples} == {True}
