"""`hadelect init`: what it chooses, writes and refuses."""

import json
import os
import re
import socket
import stat
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from hadelect.admin.setup import conf, installation, layout
from hadelect.admin.setup.carried_file import read_carried_file
from hadelect.admin.setup.files import Change
from hadelect.admin.setup.layout import drop_ins
from hadelect.config.load import load
from hadelect.schedulers.unit_files import UnitFiles
from hadelect.supervisor import netlink
from tests.admin.setup.conftest import (
    MEMBERS,
    NO_ARBITER,
    PROGRAM,
    WITNESS,
    SetupMachine,
    commands,
    expired_identity,
)


@pytest.mark.full
@pytest.mark.parametrize(
    ("options", "mode", "replicates"),
    [
        ((*WITNESS, "--state", "/tmp/jobs"), "majority", True),
        ((*WITNESS, "--state", "/tmp/jobs", "--state-is", "shared"), "majority", False),
        (("--state", "/tmp/jobs", "--state-is", "shared"), "lock", False),
        (("--state", "/tmp/jobs", "--lock-file", "/tmp/lock"), "lock", True),
        (("--state", "/tmp/jobs", *NO_ARBITER), "none", True),
        ((*WITNESS, "--set", "had.had_arbitration = None"), "none", False),
    ],
)
def test_init_chooses_the_safest_possible_mode(machine: SetupMachine, options, mode, replicates):
    printed = machine.init(*PROGRAM, *MEMBERS, *options).stdout
    config = load(machine.conf)
    assert (config.arbitration, config.replication is not None) == (mode, replicates)
    assert printed.startswith(f"mode {mode}: ")
    assert "hadelect activate" in printed


@pytest.mark.parametrize(("kind", "said"), [("nfs4", "is shared"), ("xfs", "is replicated")])
def test_the_type_of_the_file_system_decides_whether_the_state_is_shared(
    machine: SetupMachine, monkeypatch, kind, said
):
    monkeypatch.setattr(conf, "file_system_of", lambda _: kind)
    assert (
        said
        in machine.init(*PROGRAM, *MEMBERS, *NO_ARBITER, "--state", "/tmp/jobs", "--dry-run").stdout
    )


def test_an_unknown_file_system_needs_the_option_state_is(machine: SetupMachine, monkeypatch):
    monkeypatch.setattr(conf, "file_system_of", lambda _: "virtiofs")
    assert "--state-is" in machine.init(*PROGRAM, *MEMBERS, "--state", "/tmp/jobs", code=1).stderr


def test_a_state_on_a_network_file_system_is_not_replicated(machine: SetupMachine, monkeypatch):
    monkeypatch.setattr(installation, "file_system_of", lambda _: "nfs4")
    refusal = machine.init(*PROGRAM, *MEMBERS, *NO_ARBITER, "--state", "/tmp/jobs", code=1).stderr
    assert "must not be replicated" in refusal


def test_keys_are_private_and_the_authoritys_key_is_in_no_carried_file(machine: SetupMachine):
    machine.init(*PROGRAM, *MEMBERS, *WITNESS)
    carried_files = sorted(machine.etc.glob("carry/*"))
    assert [path.name for path in carried_files] == ["10.77.0.2.json", "10.77.0.3.json"]
    keys = [path for path, (content, _) in machine.files().items() if b"PRIVATE KEY" in content]
    assert sorted(keys) == [machine.etc / "tls/ca-key.pem", machine.etc / "tls/key.pem"]
    assert {stat.S_IMODE(path.stat().st_mode) for path in (*keys, *carried_files)} == {0o600}
    authority = (machine.etc / "tls/ca-key.pem").read_text().splitlines()[2]
    assert not any(authority in repr(read_carried_file(path)) for path in carried_files)


def test_a_dry_run_writes_nothing_and_names_the_same_files(machine: SetupMachine):
    dry = machine.init_json(*PROGRAM, *MEMBERS, *NO_ARBITER, "--dry-run")
    assert not machine.root.exists()
    assert dry["files"] == machine.init_json(*PROGRAM, *MEMBERS, *NO_ARBITER)["files"]
    assert set(dry["files"]) == set(map(str, machine.files()))


@pytest.mark.ci
def test_a_second_run_changes_nothing_even_if_a_carried_file_is_gone(machine: SetupMachine):
    assert machine.init_json(*PROGRAM, *MEMBERS, *WITNESS)["changed"]
    (machine.etc / "carry/10.77.0.2.json").unlink()
    before = machine.files()
    assert not machine.init_json(*PROGRAM, *MEMBERS, *WITNESS)["changed"]
    assert machine.files() == before


@pytest.mark.parametrize("state", [(), ("--state", "/tmp/jobs")])
def test_two_head_nodes_alone_are_refused_and_told_three_ways(machine: SetupMachine, state):
    refusal = machine.init(*PROGRAM, *MEMBERS, *state, code=1).stderr
    assert not machine.root.exists()
    assert re.search("--witness.*--lock-file.*--set HAD_ARBITRATION=none", refusal)


@pytest.mark.ci
def test_a_second_run_accepts_the_mode_none_of_the_existing_file(machine: SetupMachine):
    machine.init(*PROGRAM, *MEMBERS, *NO_ARBITER)
    assert not machine.init_json(*PROGRAM, *MEMBERS)["changed"]


@pytest.mark.ci
def test_only_force_replaces_the_configuration_and_it_keeps_the_authority(machine: SetupMachine):
    machine.init(*PROGRAM, *MEMBERS, *NO_ARBITER)
    before, authority = machine.files(), machine.etc / "tls/ca.pem"
    assert "--force" in machine.init(*PROGRAM, *MEMBERS, *WITNESS, code=1).stderr
    assert machine.files() == before
    machine.init(*PROGRAM, *MEMBERS, *WITNESS, "--force")
    assert machine.files()[authority] == before[authority]
    assert read_carried_file(machine.etc / "carry/10.77.0.2.json").conf == machine.conf.read_text()


def test_the_refusal_suggests_pool_name_before_force(machine: SetupMachine):
    machine.init(*PROGRAM, *MEMBERS, *NO_ARBITER)
    said = machine.init(*PROGRAM, *MEMBERS, *WITNESS, code=1).stderr
    assert said.index("--pool-name NAME") < said.index("--force")


def test_the_summary_counts_a_witness_as_a_member(machine: SetupMachine, tmp_path: Path):
    state = ("--state", tmp_path / "state", "--state-is", "local")
    printed = machine.init(*PROGRAM, *MEMBERS, *WITNESS, *state).stdout
    assert "members: 127.0.0.1, 10.77.0.2, 10.77.0.3 (witness);" in printed
    assert "3 members, including 1 witness; survives 1 failure" in printed
    assert "is on each head node's own disk" in printed


def test_the_authority_is_not_replaced_if_its_key_is_missing(machine: SetupMachine):
    """The key may be in a safe, or on the pool's first machine."""
    machine.init(*PROGRAM, *MEMBERS, *NO_ARBITER)
    (machine.etc / "tls/ca-key.pem").unlink()
    before = machine.files()
    assert not machine.init_json(*PROGRAM, *MEMBERS, *NO_ARBITER)["changed"]
    assert "bring that key" in machine.init(*PROGRAM, *MEMBERS, *WITNESS, "--force", code=1).stderr
    assert machine.files() == before


def test_on_a_terminal_init_asks_for_the_missing_options(machine: SetupMachine):
    machine.init(typed="lsf\n/bin/sleep 9876\n127.0.0.1, 10.77.0.2\n10.77.0.3\n\n")
    assert load(machine.conf).arbitration == "majority"


def test_without_a_terminal_init_names_the_missing_option(machine: SetupMachine):
    # The exit code 2 is click's, which main() turns into 64.
    assert "--members is needed" in machine.init(*PROGRAM, code=2).stderr


@pytest.mark.parametrize(
    ("options", "said"),
    [
        (("--scheduler", "lsf"), "htcondor, schedd, slurm, torque"),
        (("--scheduler", "/no/such"), "not a program"),
        (("--members", "127.0.0.1"), "two head nodes"),
        (("--members", "10.77.0.1,10.77.0.2"), "is not 10.77.0.1 or 10.77.0.2"),
        (("--members", "127.0.0.1,../x"), "is not HOST:PORT"),
        (("--witness", "10.77.0.2"), "named twice"),
        (("--address", "10.77.0.100"), "10.0.0.100/24"),
        (("--address", "10.77.0.0/24"), "not an address that a machine can use"),
        (("--address", "10.77.0.2/24"), "is the address of 10.77.0.2"),
        ((*WITNESS, "--address", "10.77.0.3/24"), "is the address of 10.77.0.3"),
        (("--state", "jobs"), "full path"),
        (("--set", "HAD_LEASE_DURATION=soon"), "must be seconds"),
        (("--set", "had_list = cm1:1"), "init chooses this"),
        (("--set", "had_arbitration = majority"), "only none can be set"),
        (("--lock-file", "/tmp/lock"), "without --lock-file"),
        (("--set", "A=1\nHAD_ARBITRATION=none"), "cannot be printed"),
    ],
)
def test_a_mistake_writes_nothing(machine: SetupMachine, options, said):
    assert said in machine.init(*PROGRAM, *MEMBERS, *NO_ARBITER, *options, code=1).stderr
    assert not machine.root.exists()


@pytest.mark.parametrize(
    ("content", "state_is", "last"),
    [("", "local", " --here"), ("jobs", "local", ""), ("jobs", "shared", " --here")],
)
def test_the_last_activate_has_the_consent_that_it_needs(
    machine, tmp_path, content, state_is, last
):
    (tmp_path / "state").write_text(content)
    state = ("--state", tmp_path / "state", "--state-is", state_is)
    printed = commands(machine.init_json(*PROGRAM, *MEMBERS, *NO_ARBITER, *state, "--dry-run"))
    assert printed[-3:-1] == ["hadelect activate", f"hadelect activate{last}"]


@pytest.mark.parametrize(
    ("content", "state_is", "last"),
    [("", "local", "10.77.0.2"), ("jobs", "shared", "10.77.0.2"), ("jobs", "local", "127.0.0.1")],
)
def test_a_head_node_without_the_running_program_still_mentions_its_unit(
    machine, tmp_path, content, state_is, last
):
    """Shared files do not show where the program ran, because every head node sees them."""
    (tmp_path / "state").write_text(content)
    options = ("--members", "10.77.0.2,127.0.0.1", *NO_ARBITER, "--state", tmp_path / "state")
    report = machine.init_json(*PROGRAM, *options, "--state-is", state_is, "--dry-run")
    (text,) = (step["text"] for step in report["steps"] if step["text"].startswith("Then on"))
    assert text.startswith(f"Then on {last}.")
    assert "add `--unit NAME`" in text


def test_the_unit_of_a_sites_program_is_found(tmp_path: Path):
    units = tmp_path / "etc/systemd/system"
    units.mkdir(parents=True)
    for name, command in (("queue", "-/bin/queued -f"), ("other", "/bin/echo /bin/queued")):
        (units / f"{name}.service").write_text(f"[Service]\nExecStart={command}\n")
    assert UnitFiles(tmp_path).services_that_start("/bin/queued") == ["queue.service"]


def test_after_an_error_of_the_check_no_step_starts_anything(machine: SetupMachine, tmp_path: Path):
    """`init` prints the steps for the start only when it is run again after the correction."""
    hook = tmp_path / "hook"
    options = (*PROGRAM, *MEMBERS, *NO_ARBITER, "--set", f"HAD_POST_STOP={hook}")
    report = json.loads(machine.init(*options, "--format", "json", code=2).stdout)
    assert str(hook) in report["check"]["errors"][0]
    assert report["steps"]
    assert not commands(report)
    assert "ca-key.pem" in machine.init(*options, code=2).stdout
    hook.symlink_to("/bin/true")
    assert any("10.77.0.2.json" in command for command in commands(machine.init_json(*options)))


@pytest.mark.ci
def test_only_the_machine_with_the_authoritys_key_is_told_to_back_it_up(machine, carried, tmp_path):
    assert f"Back up {machine.etc}/tls/ca-key.pem" in machine.init(*PROGRAM, *MEMBERS).stdout
    assert "Back up" not in SetupMachine(tmp_path / "other").init("--from", carried).stdout


def test_every_user_may_read_the_configuration(machine: SetupMachine):
    before = os.umask(0o077)
    try:
        machine.init(*PROGRAM, *MEMBERS, *NO_ARBITER)
    finally:
        assert os.umask(before) == 0o077
    modes = [stat.S_IMODE(path.stat().st_mode) for path in (machine.etc, machine.conf)]
    assert modes == [0o755, 0o644]


@pytest.mark.parametrize(("mode", "top"), [("1", "/home/ann"), ("0", "/home/ann"), ("1", "/opt")])
def test_enforcing_selinux_gets_a_warning_for_an_installation_in_a_home_directory(
    machine: SetupMachine, monkeypatch, tmp_path, mode, top
):
    warns = mode == "1" and top != "/opt"
    (tmp_path / "enforce").write_text(mode)
    monkeypatch.setattr(layout, "SELINUX_MODE", tmp_path / "enforce")
    monkeypatch.setattr("sys.executable", f"{top}/venv/bin/python")
    assert len(machine.init_json(*PROGRAM, *MEMBERS, *NO_ARBITER, "--dry-run")["warnings"]) == warns


# -- the service address -------------------------------------------------------------------------


@pytest.fixture
def names(monkeypatch: pytest.MonkeyPatch) -> dict[str, str]:
    """The name server's table."""
    table = {"cm2": "10.77.0.2", "login": "10.77.0.3"}

    def look_up(name: str, *_: object, **__: object) -> list:
        found = table.get(name, name).split()
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (ip, 0)) for ip in found]

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    return table


@pytest.mark.parametrize("owner", ["cm2", "login"])
def test_the_address_behind_a_members_name_is_refused(machine: SetupMachine, names, owner: str):
    options = ("--members", "127.0.0.1,cm2", "--witness", "login", "--force")
    refusal = machine.init(*PROGRAM, *options, "--address", f"{names[owner]}/24", code=1).stderr
    assert f"is the address of {owner}" in refusal
    assert not machine.root.exists()


@pytest.mark.parametrize("is_fixed", [False, True])
def test_one_of_several_addresses_of_a_name_is_refused_only_where_it_is_fixed(
    machine: SetupMachine, names, monkeypatch: pytest.MonkeyPatch, is_fixed: bool
):
    """Dynamic DNS has added the service address to the name cm2."""
    names |= {"localhost": "10.77.0.1 10.77.0.100", "cm2": "10.77.0.2 10.77.0.100"}
    here = SimpleNamespace(ip=socket.inet_aton("10.77.0.100"), is_fixed=is_fixed)
    monkeypatch.setattr(installation, "netlink", SimpleNamespace(addresses=lambda: [here]))
    options = ("--members", "localhost,cm2", *NO_ARBITER, "--address", "10.77.0.100/24")
    printed = machine.init(*PROGRAM, *options, code=int(is_fixed)).output
    assert ("is the address of localhost" in printed) is is_fixed


def test_a_later_machine_looks_the_names_up_itself(machine: SetupMachine, names, tmp_path: Path):
    machine.init(*PROGRAM, "--members", "127.0.0.1,cm2", *NO_ARBITER, "--address", "10.77.0.100/24")
    machine.certs("issue", "127.0.0.1")
    names["cm2"], other = "10.77.0.100", SetupMachine(tmp_path / "other")
    refusal = other.init("--from", machine.etc / "carry/127.0.0.1.json", code=1).stderr
    assert "is the address of cm2" in refusal


@pytest.mark.parametrize(
    ("has", "code"),
    [
        ({"10.77.0.1": True}, 1),
        ({"10.77.0.1": False}, 0),
        ({"10.77.0.1": True, "10.77.0.9": True}, 0),
    ],
)
def test_the_only_fixed_address_of_this_machine_is_refused_as_the_service_address(
    machine, monkeypatch, has, code
):
    """An address that hadelect or a script has added beside the machine's own is no mistake."""
    found = [SimpleNamespace(ip=socket.inet_aton(ip), is_fixed=has[ip]) for ip in has]
    monkeypatch.setattr(netlink, "addresses", lambda: found)
    machine.init(
        *PROGRAM, *MEMBERS, *NO_ARBITER, "--address", "10.77.0.1/24", "--dry-run", code=code
    )


# -- the file that is carried --------------------------------------------------------------------


@pytest.fixture
def carried(machine: SetupMachine, tmp_path: Path) -> Path:
    """A carried file for the member 127.0.0.1."""
    machine.init(*PROGRAM, *MEMBERS, *NO_ARBITER)
    machine.certs("issue", "127.0.0.1")
    return (machine.etc / "carry/127.0.0.1.json").rename(tmp_path / "parcel")


@pytest.mark.full
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_a_carried_file_that_windows_has_saved_is_accepted(
    machine: SetupMachine, carried: Path, tmp_path, encoding
):
    carried.write_bytes(carried.read_text().replace("\n", "\r\n").encode(encoding))
    other = SetupMachine(tmp_path / "other")
    assert other.init_json("--from", carried)["changed"]
    assert other.conf.read_bytes() == machine.conf.read_bytes()
    assert not other.init_json("--from", carried)["changed"]


def test_a_carried_file_in_utf_16_is_refused_with_the_cause(machine: SetupMachine, carried: Path):
    carried.write_bytes(carried.read_text().encode("utf-16"))
    assert "probably UTF-16" in machine.init("--from", carried, "--force", code=1).stderr


def test_a_damaged_carried_file_changes_nothing(machine: SetupMachine, carried: Path):
    """test_carried_file.py has the kinds of damage."""
    carried.write_text(carried.read_text()[:-200])
    before = machine.files()
    assert f"{carried} is damaged" in machine.init("--from", carried, "--force", code=1).stderr
    assert f"{carried} is damaged" in machine.certs("install", carried, code=1).stderr
    assert machine.files() == before


def test_the_carried_file_of_another_machine_is_refused(machine: SetupMachine):
    machine.init(*PROGRAM, *MEMBERS, *NO_ARBITER)
    wrong = machine.etc / "carry/10.77.0.2.json"
    assert (
        "is not 10.77.0.2; use the file" in machine.init("--from", wrong, "--force", code=1).stderr
    )


def test_a_clients_carried_file_does_not_replace_a_members_key(machine: SetupMachine):
    machine.init(*PROGRAM, *MEMBERS, *NO_ARBITER)
    machine.certs("issue", "10.77.0.9", "--client")
    before, wrong = machine.files(), machine.etc / "carry/10.77.0.9.json"
    assert "for a client" in machine.init("--from", wrong, "--force", code=1).stderr
    assert machine.files() == before


def test_an_expired_carried_file_does_not_replace_a_members_key(
    machine: SetupMachine, carried: Path
):
    carried.write_bytes(
        replace(read_carried_file(carried), identity=expired_identity(machine)).packed()
    )
    before = machine.files()
    assert "clock says" in machine.init("--from", carried, "--force", code=1).stderr
    assert machine.files() == before


def test_a_drop_in_with_the_comments_of_another_release_needs_no_force(tmp_path):
    (new,) = drop_ins(tmp_path, "slurm", replicates=True)
    new.path.parent.mkdir()
    for old, change in (
        (new.content.replace(b"# ", b"# Other words. "), Change.UNCHANGED),
        (new.content.replace(b"TasksMax", b"#TasksMax"), Change.REPLACED),
    ):
        new.path.write_bytes(old)
        assert drop_ins(tmp_path, "slurm", replicates=True)[0].change is change
