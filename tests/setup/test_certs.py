"""`hadelect certs` on the files; tests/e2e/test_setup.py has it under a running pool."""

import json
import stat
import subprocess
from pathlib import Path

import pytest

from hadelect.config.load import load
from hadelect.runtime.net.tls import read_and_try
from hadelect.schedulers.recipe import Pool
from hadelect.setup.parcel import read_parcel
from hadelect.setup.pool import settings_in
from tests.setup.conftest import MEMBERS, PROGRAM, WITNESS, Machine


@pytest.fixture
def first(machine: Machine) -> Machine:
    machine.init(*PROGRAM, *MEMBERS, *WITNESS, "--state", "/tmp/jobs")
    return machine


def days_left(machine: Machine, code: int = 0) -> dict[str, int]:
    rows = json.loads(machine.certs("list", "--format", "json", code=code).stdout)
    return {row["names"][0]: row["days_left"] for row in rows if row["kind"] == "issued"}


def test_renew_renews_members_witnesses_and_clients(first: Machine):
    first.certs("issue", "monitor.example.org", "--client")
    (first.etc / "tls/key.pem").chmod(0o640)
    first.certs("renew", "--days", 10)
    hosts = ("10.77.0.2", "10.77.0.3", "127.0.0.1", "monitor.example.org")
    assert days_left(first, code=1) == dict.fromkeys(hosts, 9)
    assert stat.S_IMODE((first.etc / "tls/key.pem").stat().st_mode) == 0o640
    assert not read_and_try(load(first.conf).tls, "127.0.0.1").warnings


@pytest.mark.parametrize(("options", "sizes"), [((), (3, 1)), (("--witness",), (2, 2))])
def test_a_newcomers_file_names_it(first: Machine, options, sizes):
    first.certs("issue", "fd77::4", *options)
    settings = settings_in(read_parcel(first.etc / "carry/fd77__4.json").conf, first.conf)
    pool = Pool.of(settings)
    assert (len(pool.members), len(pool.witnesses)) == sizes
    assert len(settings.members("REPLICATION_LIST")) == sizes[0]


def test_a_client_gets_no_members_name(first: Machine):
    assert "is a member" in first.certs("issue", "10.77.0.2", "--client", code=1).stderr


def test_install_refuses_what_would_cut_this_member_off(first: Machine, tmp_path: Path):
    other = Machine(tmp_path / "other")
    other.init(*PROGRAM, *MEMBERS)
    other.certs("issue", "127.0.0.1")
    before = first.files()
    foreign, wrong = other.etc / "carry/127.0.0.1.json", first.etc / "carry/10.77.0.2.json"
    assert "another authority" in first.certs("install", foreign, code=1).stderr
    assert "is for 10.77.0.2" in first.certs("install", wrong, code=1).stderr
    assert first.files() == before


@pytest.mark.full
def test_an_authority_that_was_made_by_hand(first: Machine, tmp_path: Path):
    """Nothing outlives it."""
    key, ca = tmp_path / "ca.key", first.etc / "tls/ca.pem"
    made = (
        f"openssl req -x509 -newkey rsa:2048 -nodes -days 100 -subj /CN=x -keyout {key} -out {ca}"
    )
    subprocess.run(made.split(), check=True, capture_output=True)
    assert "--ca-key" in first.certs("renew", code=1).stderr
    first.certs("renew", "--ca-key", key)
    assert set(days_left(first).values()) == {99}
    assert not read_and_try(load(first.conf).tls, "127.0.0.1").warnings


def join(machine: Machine, *names: str) -> Path:
    """Put these files of tls/ into one, and let the configuration name that file instead."""
    both = machine.etc / "tls/both.pem"
    both.touch(0o600)
    both.write_bytes(b"".join((machine.etc / "tls" / name).read_bytes() for name in names))
    for name in names:
        machine.conf.write_text(machine.conf.read_text().replace(f"tls/{name}", "tls/both.pem"))
    return both


def test_certificate_and_key_may_be_in_one_file(first: Machine):
    both = join(first, "cert.pem", "key.pem")
    before = both.read_bytes()
    first.certs("renew")
    assert both.read_bytes() != before
    assert stat.S_IMODE(both.stat().st_mode) == 0o600
    assert not read_and_try(load(first.conf).tls, "127.0.0.1").warnings


def test_renew_leaves_a_file_alone_that_also_holds_the_authority(first: Machine):
    join(first, "cert.pem", "key.pem", "ca.pem")
    before = first.files()
    assert "a file of its own" in first.certs("renew", code=1).stderr
    assert first.files() == before


def test_the_authoritys_key_beside_its_certificate_stays_here(first: Machine):
    """It is neither lost nor carried to other machines."""
    both = join(first, "ca.pem", "ca-key.pem")
    before = both.read_bytes()
    first.certs("renew", "--ca-key", both)
    assert both.read_bytes() == before
    assert b"PRIVATE" not in read_parcel(first.etc / "carry/10.77.0.2.json").identity.ca


def test_renew_never_replaces_the_authoritys_key(first: Machine):
    key = first.etc / "tls/key.pem"
    key.write_bytes((first.etc / "tls/ca-key.pem").read_bytes())
    before = first.files()
    assert "copy it" in first.certs("renew", "--ca-key", key, code=1).stderr
    assert first.files() == before


@pytest.mark.full
@pytest.mark.parametrize("whom", [("127.0.0.1",), ("10.77.0.9", "--client")])
def test_a_trial_leaves_the_files_that_its_configuration_names(first: Machine, tmp_path, whom):
    first.conf.write_text(first.conf.read_text().replace("$(CONFIG_ROOT)", str(first.etc)))
    first.certs("issue", *whom)
    before, trial = first.files(), Machine(tmp_path / "trial")
    trial.init("--from", first.etc / f"carry/{whom[0]}.json", "--force")
    assert first.files() == before
    assert (trial.root / first.etc.relative_to("/") / "tls/key.pem").exists()


def test_a_trial_follows_no_link_out_of_its_root(first: Machine, tmp_path: Path):
    before, trial = first.files(), Machine(tmp_path / "trial")
    trial.etc.parent.mkdir(parents=True)
    trial.etc.symlink_to(first.etc)
    assert "outside --root" in trial.init(*PROGRAM, *MEMBERS, "--force", code=1).stderr
    assert first.files() == before
