"""`hadelect init`: what it chooses, writes and refuses."""

import errno
import json
import os
import stat
from pathlib import Path

import pytest

from hadelect.config.load import load
from hadelect.setup import conf, installation
from hadelect.setup.parcel import read_parcel
from tests.setup.conftest import MEMBERS, PROGRAM, WITNESS, Machine


@pytest.mark.full
@pytest.mark.parametrize(
    ("options", "mode", "replicates"),
    [
        ((*WITNESS, "--state", "/tmp/jobs"), "majority", True),
        ((*WITNESS, "--state", "/tmp/jobs", "--state-is", "shared"), "majority", False),
        (("--state", "/tmp/jobs", "--state-is", "shared"), "lock", False),
        (("--state", "/tmp/jobs", "--lock-file", "/tmp/lock"), "lock", True),
        (("--state", "/tmp/jobs"), "none", True),
        ((), "none", False),
    ],
)
def test_the_safest_mode(machine: Machine, options, mode, replicates):
    printed = machine.init(*PROGRAM, *MEMBERS, *options).stdout
    config = load(machine.conf)
    assert (config.arbitration, config.replication is not None) == (mode, replicates)
    assert printed.startswith(f"mode {mode}: ")
    assert "hadelect activate" in printed


@pytest.mark.parametrize(("kind", "said"), [("nfs4", "is shared"), ("xfs", "is replicated")])
def test_the_file_system_says_whether_it_is_shared(machine: Machine, monkeypatch, kind, said):
    monkeypatch.setattr(conf, "file_system_of", lambda _: kind)
    assert said in machine.init(*PROGRAM, *MEMBERS, "--state", "/tmp/jobs", "--dry-run").stdout


def test_of_an_unknown_file_system_nothing_is_presumed(machine: Machine, monkeypatch):
    monkeypatch.setattr(conf, "file_system_of", lambda _: "virtiofs")
    assert "--state-is" in machine.init(*PROGRAM, *MEMBERS, "--state", "/tmp/jobs", code=1).stderr


def test_what_this_machine_mounts_is_not_replicated(machine: Machine, monkeypatch):
    monkeypatch.setattr(installation, "file_system_of", lambda _: "nfs4")
    refusal = machine.init(*PROGRAM, *MEMBERS, "--state", "/tmp/jobs", code=1).stderr
    assert "must not be replicated" in refusal


def test_keys_are_secret_and_the_authoritys_stays_here(machine: Machine):
    machine.init(*PROGRAM, *MEMBERS, *WITNESS)
    parcels = sorted(machine.etc.glob("carry/*"))
    assert [path.name for path in parcels] == ["10.77.0.2.json", "10.77.0.3.json"]
    secrets = [path for path, (content, _) in machine.files().items() if b"PRIVATE KEY" in content]
    assert sorted(secrets) == [
        *parcels,
        machine.etc / "tls/ca-key.pem",
        machine.etc / "tls/key.pem",
    ]
    assert {stat.S_IMODE(path.stat().st_mode) for path in secrets} == {0o600}
    authority = (machine.etc / "tls/ca-key.pem").read_text().splitlines()[2]
    assert not any(authority in path.read_text() for path in parcels)


def test_a_dry_run_writes_nothing_and_names_the_same_files(machine: Machine):
    dry = machine.report(*PROGRAM, *MEMBERS, "--dry-run")
    assert not machine.root.exists()
    assert dry["files"] == machine.report(*PROGRAM, *MEMBERS)["files"]
    assert set(dry["files"]) == set(map(str, machine.files()))


def test_a_second_run_changes_nothing(machine: Machine):
    """Also when a file has been carried away."""
    assert machine.report(*PROGRAM, *MEMBERS, *WITNESS)["changed"]
    (machine.etc / "carry/10.77.0.2.json").unlink()
    before = machine.files()
    assert not machine.report(*PROGRAM, *MEMBERS, *WITNESS)["changed"]
    assert machine.files() == before


def test_only_force_replaces(machine: Machine):
    """The authority stays, and the others get the new configuration."""
    machine.init(*PROGRAM, *MEMBERS)
    before, authority = machine.files(), machine.etc / "tls/ca.pem"
    assert "--force" in machine.init(*PROGRAM, *MEMBERS, *WITNESS, code=1).stderr
    assert machine.files() == before
    machine.init(*PROGRAM, *MEMBERS, *WITNESS, "--force")
    assert machine.files()[authority] == before[authority]
    assert read_parcel(machine.etc / "carry/10.77.0.2.json").conf == machine.conf.read_text()


def test_the_authority_is_never_replaced(machine: Machine):
    """Its key was put into a safe, or this is not the first machine."""
    machine.init(*PROGRAM, *MEMBERS)
    (machine.etc / "tls/ca-key.pem").unlink()
    before = machine.files()
    assert not machine.report(*PROGRAM, *MEMBERS)["changed"]
    assert "bring that key" in machine.init(*PROGRAM, *MEMBERS, *WITNESS, "--force", code=1).stderr
    assert machine.files() == before


@pytest.mark.parametrize("is_first", [True, False])
@pytest.mark.parametrize("failing", ["fsync", "replace"])
def test_an_error_leaves_nothing_half_written(machine: Machine, monkeypatch, failing, is_first):
    if not is_first:
        machine.init(*PROGRAM, *MEMBERS)
    before, calls = machine.files(), []
    real = getattr(os, failing)

    def full_at_the_third(*arguments):
        calls.append(arguments)
        if len(calls) == 3:
            raise OSError(errno.ENOSPC, "No space left on device")
        return real(*arguments)

    monkeypatch.setattr(f"os.{failing}", full_at_the_third)
    assert "No space" in machine.init(*PROGRAM, *MEMBERS, *WITNESS, "--force", code=1).stderr
    assert machine.files() == before
    assert machine.root.exists() != is_first


def test_on_a_terminal_it_asks(machine: Machine):
    machine.init(typed="lsf\n/bin/sleep 9876\n127.0.0.1, 10.77.0.2\n10.77.0.3\n\n")
    assert load(machine.conf).arbitration == "majority"


def test_without_a_terminal_it_names_the_option(machine: Machine):
    assert "--members is needed" in machine.init(*PROGRAM, code=2).stderr  # 64 through main().


@pytest.mark.parametrize(
    ("options", "said"),
    [
        (("--scheduler", "lsf"), "htcondor, schedd, slurm, torque"),
        (("--scheduler", "/no/such"), "no program"),
        (("--members", "127.0.0.1"), "two head nodes"),
        (("--members", "10.77.0.1,10.77.0.2"), "is not 10.77.0.1 or 10.77.0.2"),
        (("--members", "127.0.0.1,../x"), "is not HOST:PORT"),
        (("--witness", "10.77.0.2"), "named twice"),
        (("--address", "10.77.0.100"), "10.0.0.100/24"),
        (("--address", "10.77.0.0/24"), "no address of a machine"),
        (("--state", "jobs"), "full path"),
        (("--set", "HAD_LEASE_DURATION=soon"), "must be seconds"),
        (("--set", "had_arbitration = none"), "init chooses this"),
        (("--set", "A=1\nHAD_ARBITRATION=none"), "cannot be printed"),
    ],
)
def test_a_mistake_writes_nothing(machine: Machine, options, said):
    assert said in machine.init(*PROGRAM, *MEMBERS, *options, code=1).stderr
    assert not machine.root.exists()


def test_an_error_of_the_check_is_in_the_exit_code(machine: Machine):
    printed = machine.init(*PROGRAM, *MEMBERS, "--address", "10.77.0.2/24", code=2).stdout
    assert "is the address of 10.77.0.2:51450" in printed


# -- the file that is carried --------------------------------------------------------------------


@pytest.fixture
def parcel(machine: Machine, tmp_path: Path) -> Path:
    """For this machine."""
    machine.init(*PROGRAM, *MEMBERS)
    machine.certs("issue", "127.0.0.1")
    return (machine.etc / "carry/127.0.0.1.json").rename(tmp_path / "parcel")


@pytest.mark.full
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_it_may_have_passed_through_windows(machine: Machine, parcel: Path, tmp_path, encoding):
    parcel.write_bytes(parcel.read_text().replace("\n", "\r\n").encode(encoding))
    other = Machine(tmp_path / "other")
    assert other.report("--from", parcel)["changed"]
    assert other.conf.read_bytes() == machine.conf.read_bytes()
    assert not other.report("--from", parcel)["changed"]


@pytest.mark.full
@pytest.mark.parametrize(
    ("change", "said"),
    [
        (lambda text: text[:-200], "damaged"),
        (lambda _: "[]", "damaged"),
        (lambda text: json.dumps(json.loads(text) | {"host": "10.77.0.2"}), "damaged"),
        (lambda text: json.dumps(json.loads(text) | {"conf": None}), "damaged"),
        (lambda text: json.dumps(json.loads(text) | {"format": 3}), "newer release"),
        (lambda text: json.dumps(json.loads(text) | {"format": 2}), "damaged"),
        (lambda text: json.dumps(json.loads(text) | {"format": 2, "pool_name": "../x"}), "damaged"),
    ],
)
def test_a_damaged_one_is_refused(machine: Machine, parcel: Path, change, said):
    parcel.write_text(change(parcel.read_text()))
    assert said in machine.init("--from", parcel, "--force", code=1).stderr


def test_that_of_another_machine_is_refused(machine: Machine):
    machine.init(*PROGRAM, *MEMBERS)
    wrong = machine.etc / "carry/10.77.0.2.json"
    assert "is not 10.77.0.2" in machine.init("--from", wrong, "--force", code=1).stderr
