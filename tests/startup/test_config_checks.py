"""`check config` and the daemons agree: they refuse a start for the same reasons, and no others."""

import json
from collections.abc import Callable
from dataclasses import asdict
from pathlib import Path

import pytest

from hadelect.admin.client.config_source import ConfigSource
from hadelect.admin.setup.config_report import ConfigReport, report_for
from hadelect.config.errors import ConfigError
from hadelect.config.load import load, load_replication
from hadelect.replication.daemon import daemon
from hadelect.startup.config_checks import Refusal
from hadelect.startup.startup_checks import prepare
from hadelect.state_dir import record_file
from tests.startup.prepared_members import close_prepared, record_leadership
from tests.support.certificates import certify
from tests.support.mounting import bind_mounted
from tests.support.ports import free_ports
from tests.support.processes import command_line, configure, run_captured


class MemberSetup:
    """The first of two members that replicate. Each method makes one mistake."""

    def __init__(self, home: Path) -> None:
        self.home, self.state_dir, self.path = home, home / "own", home / "hadelect.conf"
        self.ports = free_ports(4)
        first, second, copy, other_copy = (f"127.0.0.1:{port}" for port in self.ports)
        self.me, self.copy = first, copy
        self.settings: dict[str, object] = {
            "HAD_LIST": f"{first} {second}",
            "HAD_MEMBER": first,
            "HAD_ARBITRATION": "none",
            "HAD_ALLOW_UNFENCED": "true",
            "NEGOTIATOR": "/bin/sleep",
            "HAD_STATE_DIR": self.state_dir,
            "HAD_HTTP_ADDRESS": "off",
            "HAD_ALLOW_INSECURE": "true",
            "HAD_USE_REPLICATION": "true",
            "REPLICATION_LIST": f"{copy} {other_copy}",
            "REPLICATION_HTTP_ADDRESS": "off",
            "STATE_FILE": home / "state",
        }
        for directory in (self.state_dir, home / "state"):
            directory.mkdir()

    def written(self) -> Path:
        configure(self.path, self.settings)
        return self.path

    def report(self) -> ConfigReport:
        return report_for(ConfigSource(self.written(), ()))

    def refusals(self) -> tuple[tuple[str, ...], tuple[str, ...]]:
        """Return why HAD, and why the replication daemon, refuses to start."""
        path = self.written()

        def start_replication() -> None:
            daemon.prepare(load_replication(path)).log.close()

        return problems(lambda: close_prepared(prepare(load(path)))), problems(start_replication)

    def damaged_record(self) -> None:
        (self.state_dir / record_file.FILE).write_bytes(b"junk")

    def not_in_the_list_in_force(self) -> None:
        close_prepared(record_leadership(prepare(load(self.written()))))
        renamed = f"localhost:{self.ports[0]}"
        listed = str(self.settings["HAD_LIST"]).replace(self.me, renamed)
        self.settings |= {"HAD_LIST": listed, "HAD_MEMBER": renamed}

    def history_is_a_directory(self) -> None:
        (self.state_dir / "history").mkdir()

    def foreign_http_address(self) -> None:
        self.settings["HAD_HTTP_ADDRESS"] = "192.0.2.77:9460"

    def http_on_its_own_port(self) -> None:
        self.settings["HAD_HTTP_ADDRESS"] = f":{self.ports[0]}"

    def socket_without_directory(self) -> None:
        self.settings["HAD_CONTROL_SOCKET"] = self.home / "nowhere/control.sock"

    def certificate_lacks_the_replication_host(self) -> None:
        tls = certify(self.home, "IP:127.0.0.1", 30)
        self.settings |= {"HAD_TLS_CERT": tls.cert, "HAD_TLS_KEY": tls.key, "HAD_TLS_CA": tls.ca}
        self.settings["REPLICATION_LIST"] = f"127.0.0.2:{self.ports[2]} 127.0.0.1:{self.ports[3]}"

    def one_member_twice(self) -> None:
        self.settings["HAD_LIST"] = f"{self.me} localhost:{self.ports[0]}"

    def address_of_a_member(self) -> None:
        self.settings["REPLICATION_LIST"] = f"{self.copy} 192.0.2.2:41450"
        self.settings["HAD_SERVICE_ADDRESS"] = "192.0.2.2/24"

    def wildcard(self) -> None:
        self.settings["STATE_FILE"] = self.home / "*.db"


def problems(start: Callable[[], None]) -> tuple[str, ...]:
    try:
        start()
    except ConfigError as error:
        return error.problems
    return ()


@pytest.fixture
def machine(tmp_path: Path) -> MemberSetup:
    return MemberSetup(tmp_path)


@pytest.mark.parametrize(
    ("mistake", "refusal"),
    [
        (MemberSetup.damaged_record, Refusal.HAD_START),
        (MemberSetup.not_in_the_list_in_force, Refusal.HAD_START),
        (MemberSetup.history_is_a_directory, Refusal.HAD_START),
        (MemberSetup.foreign_http_address, Refusal.HAD_START),
        (MemberSetup.http_on_its_own_port, Refusal.HAD_START),
        (MemberSetup.socket_without_directory, Refusal.HAD_START),
        (MemberSetup.certificate_lacks_the_replication_host, Refusal.REPLICATION_START),
        (MemberSetup.one_member_twice, Refusal.SECOND_VOTE),
        (MemberSetup.address_of_a_member, Refusal.SERVICE_ADDRESS),
        (MemberSetup.wildcard, Refusal.REPLICATION),
    ],
)
def test_the_daemons_do_what_check_config_says(
    machine: MemberSetup, mistake: Callable[[MemberSetup], None], refusal: Refusal
) -> None:
    """A daemon that refuses to start gives the same reason, once."""
    mistake(machine)
    report = machine.report()
    assert (report.status, report.summary) == ("critical", f"1 error; {refusal.value}")
    assert machine.refusals() == (
        report.errors if refusal is Refusal.HAD_START else (),
        report.errors if refusal is Refusal.REPLICATION_START else (),
    )


def test_a_bind_mount_of_the_state_refuses_no_start(machine: MemberSetup) -> None:
    (chroot := machine.home / "chroot").mkdir()
    with bind_mounted(machine.home / "state", chroot):
        assert machine.report().summary.endswith(Refusal.PLANNED_MOVE.value)
        assert machine.refusals() == ((), ())


@pytest.mark.full
def test_the_replication_daemon_refuses_a_foreign_http_address(machine: MemberSetup) -> None:
    machine.settings["REPLICATION_HTTP_ADDRESS"] = "192.0.2.77:9461"
    assert machine.report().summary.endswith(Refusal.REPLICATION_START.value)
    done = run_captured(command_line("replication", "--config", machine.path))
    assert (done.returncode, "REPLICATION_HTTP_ADDRESS" in done.stderr) == (78, True)


def test_errors_with_different_effects_each_name_their_own(machine: MemberSetup) -> None:
    """No error hides another one, and the summary has the gravest effect."""
    machine.wildcard()
    machine.damaged_record()
    report = machine.report()
    assert report.summary == f"2 errors; {Refusal.HAD_START.value}"
    effects = [f"  effect: {one.value}" for one in (Refusal.HAD_START, Refusal.REPLICATION)]
    assert report.lines()[1:4:2] == effects
    shown = json.loads(json.dumps(asdict(report)))
    assert [effect["refuses"] for effect in shown["effects"]] == ["had_start", "replication"]


def test_a_check_beside_a_running_member_finds_nothing_and_changes_nothing(
    machine: MemberSetup,
) -> None:
    """The running member already uses the port, and has locked election.record."""
    running = prepare(load(machine.written()))
    before = {path: path.read_bytes() for path in machine.state_dir.iterdir()}
    errors = machine.report().errors
    after = {path: path.read_bytes() for path in machine.state_dir.iterdir()}
    close_prepared(running)
    assert (errors, after) == ((), before)


def test_the_http_address_of_another_machines_file_is_no_error(machine: MemberSetup) -> None:
    """The configuration is for another machine, so this machine need not have its HTTP address."""
    machine.foreign_http_address()
    machine.settings |= {"HAD_LIST": "192.0.2.77:51450 192.0.2.78:51450", "HAD_MEMBER": ""}
    assert machine.report().status == "warning"
