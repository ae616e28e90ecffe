"""`hadelect certs` without running members. tests/e2e/test_setup.py has a running pool."""

import json
import os
import shutil
import stat
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from hadelect.admin.setup.carried_file import CarriedFile, Purpose, read_carried_file
from hadelect.admin.setup.certificates import (
    Authority,
    Identity,
    certificates_in,
    is_of_client,
    names_of,
)
from hadelect.admin.setup.pool import settings_in, with_value
from hadelect.config.load import load
from hadelect.net.tls import read_and_try
from hadelect.schedulers.recipe import Pool
from tests.admin.setup.conftest import (
    MEMBERS,
    NO_ARBITER,
    PROGRAM,
    WITNESS,
    SetupMachine,
    authority_of,
    days_from_now,
    expired_identity,
)
from tests.support import needs


@pytest.fixture
def first(machine: SetupMachine) -> SetupMachine:
    """The pool's first machine, which has the authority's key."""
    machine.init(*PROGRAM, *MEMBERS, *WITNESS, "--state", "/tmp/jobs")
    return machine


def days_left(machine: SetupMachine, code: int = 0) -> dict[str, int]:
    rows = json.loads(machine.certs("list", "--format", "json", code=code).stdout)
    return {row["names"][0]: row["days_left"] for row in rows if row["kind"] == "issued"}


@pytest.mark.ci
def test_renew_renews_members_witnesses_and_clients(first: SetupMachine):
    first.certs("issue", "monitor.example.org", "--client")
    (first.etc / "tls/key.pem").chmod(0o640)
    first.certs("renew", "--days", 10)
    hosts = ("10.77.0.2", "10.77.0.3", "127.0.0.1", "monitor.example.org")
    assert days_left(first, code=1) == dict.fromkeys(hosts, 9)
    assert stat.S_IMODE((first.etc / "tls/key.pem").stat().st_mode) == 0o640
    assert not read_and_try(load(first.conf).tls, "127.0.0.1").warnings


@pytest.mark.ci
@pytest.mark.parametrize(("options", "sizes"), [((), (3, 1)), (("--witness",), (2, 2))])
def test_a_new_members_file_has_that_member_in_its_lists(first: SetupMachine, options, sizes):
    first.certs("issue", "fd77::4", *options)
    settings = settings_in(read_carried_file(first.etc / "carry/fd77__4.json").conf, first.conf)
    pool = Pool.of(settings)
    assert (len(pool.members), len(pool.witnesses)) == sizes
    assert len(settings.members("REPLICATION_LIST")) == sizes[0]
    conf = read_carried_file(first.etc / "carry/fd77__4.json").conf
    assert len(conf.splitlines()) == len(first.conf.read_text().splitlines())


@pytest.mark.parametrize(
    ("text", "edited"),
    [
        ("had_list=a, \\\n b\nX = 1", "HAD_LIST = new\nX = 1"),
        ("HAD_LIST = a\nX = 1\nHAD_LIST = a, b\n", "HAD_LIST = new\nX = 1\n"),
        ("# HAD_LIST = a\n", "# HAD_LIST = a\n\nHAD_LIST = new\n"),
        ("HAD_LIST = a\nHAD_LIST += b\n", "HAD_LIST = a\nHAD_LIST += b\n\nHAD_LIST = new\n"),
    ],
)
def test_a_list_is_replaced_in_place_unless_a_later_line_would_change_it(
    tmp_path: Path, text: str, edited: str
):
    assert with_value(text, tmp_path / "hadelect.conf", "HAD_LIST", "new") == edited


@pytest.mark.ci
def test_a_client_certificate_for_a_members_name_is_refused(first: SetupMachine):
    assert "is a member" in first.certs("issue", "10.77.0.2", "--client", code=1).stderr


@pytest.mark.ci
def test_install_refuses_what_would_cut_this_member_off(first: SetupMachine, tmp_path: Path):
    other = SetupMachine(tmp_path / "other")
    other.init(*PROGRAM, *MEMBERS, *NO_ARBITER)
    other.certs("issue", "127.0.0.1")
    before = first.files()
    foreign, wrong = other.etc / "carry/127.0.0.1.json", first.etc / "carry/10.77.0.2.json"
    assert "another authority" in first.certs("install", foreign, code=1).stderr
    assert "is for 10.77.0.2" in first.certs("install", wrong, code=1).stderr
    assert first.files() == before


@pytest.mark.full
@needs.program("openssl").mark
def test_renew_uses_a_hand_made_authority_and_no_certificate_outlives_it(
    first: SetupMachine, tmp_path: Path
):
    key, ca = tmp_path / "ca.key", first.etc / "tls/ca.pem"
    made = (
        f"openssl req -x509 -newkey rsa:2048 -nodes -days 100 -subj /CN=x -keyout {key} -out {ca}"
    )
    subprocess.run(made.split(), check=True, capture_output=True)
    assert "--ca-key" in first.certs("renew", code=1).stderr
    first.certs("renew", "--ca-key", key)
    assert set(days_left(first).values()) == {99}
    assert not read_and_try(load(first.conf).tls, "127.0.0.1").warnings


def join(machine: SetupMachine, *names: str) -> Path:
    """Put these files of tls/ into one, and let the configuration name that file instead."""
    both = machine.etc / "tls/both.pem"
    both.touch(0o600)
    both.write_bytes(b"".join((machine.etc / "tls" / name).read_bytes() for name in names))
    for name in names:
        machine.conf.write_text(machine.conf.read_text().replace(f"tls/{name}", "tls/both.pem"))
    return both


@pytest.mark.ci
def test_certificate_and_key_may_be_in_one_file(first: SetupMachine):
    both = join(first, "cert.pem", "key.pem")
    before = both.read_bytes()
    first.certs("renew")
    assert both.read_bytes() != before
    assert stat.S_IMODE(both.stat().st_mode) == 0o600
    assert not read_and_try(load(first.conf).tls, "127.0.0.1").warnings


@pytest.mark.ci
def test_renew_leaves_a_file_alone_that_also_holds_the_authority(first: SetupMachine):
    join(first, "cert.pem", "key.pem", "ca.pem")
    before = first.files()
    assert "a file of its own" in first.certs("renew", code=1).stderr
    assert first.files() == before


@pytest.mark.ci
def test_the_authoritys_key_in_the_file_of_its_certificate_is_kept_and_not_carried(
    first: SetupMachine,
):
    both = join(first, "ca.pem", "ca-key.pem")
    before = both.read_bytes()
    first.certs("renew", "--ca-key", both)
    assert both.read_bytes() == before
    assert b"PRIVATE" not in read_carried_file(first.etc / "carry/10.77.0.2.json").identity.ca


def test_renew_never_replaces_the_authoritys_key(first: SetupMachine):
    key = first.etc / "tls/key.pem"
    key.write_bytes((first.etc / "tls/ca-key.pem").read_bytes())
    before = first.files()
    assert "copy it" in first.certs("renew", "--ca-key", key, code=1).stderr
    assert first.files() == before


@pytest.mark.full
@pytest.mark.parametrize("whom", [("127.0.0.1",), ("10.77.0.9", "--client")])
def test_init_with_root_does_not_change_the_real_files_that_its_configuration_names(
    first: SetupMachine, tmp_path, whom
):
    first.conf.write_text(first.conf.read_text().replace("$(CONFIG_ROOT)", str(first.etc)))
    first.certs("issue", *whom)
    before, trial = first.files(), SetupMachine(tmp_path / "trial")
    trial.init("--from", first.etc / f"carry/{whom[0]}.json", "--force")
    assert first.files() == before
    assert (trial.root / first.etc.relative_to("/") / "tls/key.pem").exists()


@pytest.mark.ci
def test_init_with_root_follows_no_link_out_of_that_root(first: SetupMachine, tmp_path: Path):
    before, trial = first.files(), SetupMachine(tmp_path / "trial")
    trial.etc.parent.mkdir(parents=True)
    trial.etc.symlink_to(first.etc)
    assert "outside --root" in trial.init(*PROGRAM, *MEMBERS, *NO_ARBITER, "--force", code=1).stderr
    assert first.files() == before


# -- renew forgets nobody ------------------------------------------------------------------------


@pytest.mark.ci
@pytest.mark.parametrize("host", ["10.77.0.4", "fd77:0::4"])
def test_renew_includes_a_machine_that_issue_has_prepared(first: SetupMachine, host: str):
    """The command mentions the machine, because it could also be a former member."""
    first.certs("issue", host, "--days", 10)
    shutil.rmtree(first.etc / "carry")
    assert "is not listed as a member" in first.certs("renew").stdout
    assert min(days_left(first).values()) > 1000
    carried_files = [read_carried_file(path) for path in first.etc.glob("carry/*")]
    assert len(carried_files) == 3
    assert not any(is_of_client(certificates_in(one.identity.cert)[0]) for one in carried_files)


@pytest.mark.ci
def test_renew_changes_only_the_identity_in_a_new_members_unused_file(first: SetupMachine):
    first.certs("issue", "10.77.0.4", "--witness")
    before = read_carried_file(first.etc / "carry/10.77.0.4.json")
    first.certs("renew")
    after = read_carried_file(first.etc / "carry/10.77.0.4.json")
    assert after.identity != before.identity
    assert replace(after, identity=before.identity) == before


@pytest.mark.ci
def test_a_member_that_is_taken_out_of_the_file_keeps_all_its_names(first: SetupMachine):
    text = first.conf.read_text()
    first.conf.write_text(text.replace("10.77.0.2:41450", "10.88.0.2:41450"))
    first.certs("issue", "10.77.0.2")
    first.conf.write_text(text.replace("10.77.0.2", "10.77.0.5"))
    first.certs("renew")
    cert = certificates_in(read_carried_file(first.etc / "carry/10.77.0.2.json").identity.cert)[0]
    assert names_of(cert) == ["10.77.0.2", "10.88.0.2"]


@pytest.mark.ci
@pytest.mark.parametrize("name", ["issued/10.77.0.2.pem", "ca.pem", "ca-key.pem"])
@pytest.mark.parametrize("size", [100, 2**32])
def test_a_damaged_or_huge_file_is_named(first: SetupMachine, name: str, size: int):
    key = (first.etc / "tls/key.pem").read_bytes()
    os.truncate(first.etc / "tls" / name, size)
    assert str(first.etc / "tls" / name) in first.certs("renew", code=1).stderr
    assert (first.etc / "tls/key.pem").read_bytes() == key


# -- install keeps what works --------------------------------------------------------------------


def install(machine: SetupMachine, identity: Identity, code: int = 0) -> str:
    """Run `certs install`. Assert that a refusal names the file and changes nothing."""
    file = machine.root.with_name("carried.json")
    host = names_of(certificates_in(identity.cert)[0])[0]
    file.write_bytes(CarriedFile(host, Purpose.MEMBER, "", identity).packed())
    before, result = machine.files(), machine.certs("install", file, code=code)
    if code:
        assert machine.files() == before
        assert str(file) in result.stderr
    else:
        assert read_and_try(load(machine.conf).tls, "127.0.0.1").cert == identity.cert
    return result.output


def test_a_certificate_that_is_not_valid_now_is_not_installed(first: SetupMachine):
    with days_from_now(10):
        early = authority_of(first).issue(["127.0.0.1"])
    assert "clock says" in install(first, early, code=1)
    assert "clock says" in install(first, expired_identity(first), code=1)


def test_a_member_gets_no_clients_certificate(first: SetupMachine):
    of_client = authority_of(first).issue(["127.0.0.1"], is_client=True)
    assert "for a client" in install(first, of_client, code=1)


@pytest.mark.ci
def test_a_certificate_must_name_the_replication_daemon(first: SetupMachine):
    first.conf.write_text(first.conf.read_text().replace("127.0.0.1:41450", "127.0.0.2:41450"))
    assert "127.0.0.2" in install(first, authority_of(first).issue(["127.0.0.1"]), code=1)
    install(first, authority_of(first).issue(["127.0.0.1", "127.0.0.2"]))


def test_one_certificate_for_all_members_does_not_hide_a_wrong_file(first: SetupMachine):
    install(first, authority_of(first).issue(["10.77.0.2", "127.0.0.1"]))
    assert "is for 10.77.0.2" in install(first, authority_of(first).issue(["10.77.0.2"]), code=1)


@pytest.mark.parametrize("damage", [Path.unlink, lambda path: path.write_text("")])
def test_install_mends_a_lost_certificate(first: SetupMachine, damage):
    damage(first.etc / "tls/cert.pem")
    install(first, authority_of(first).issue(["10.77.0.2"]), code=1)
    install(first, authority_of(first).issue(["127.0.0.1"]))


@pytest.mark.ci
def test_install_accepts_a_newer_authority_but_not_an_older_one(first: SetupMachine):
    stale, old = authority_of(first).issue(["127.0.0.1"]), authority_of(first).trusted
    with days_from_now(0.5):
        new = Authority.new("next")
    install(first, replace(new, trusted=old + new.trusted).issue(["127.0.0.1"]))
    assert "newest authority" in install(first, stale, code=1)
    install(first, new.issue(["127.0.0.1"]))


@pytest.mark.ci
def test_install_needs_no_right_to_write_beside_the_configuration(first: SetupMachine, monkeypatch):
    access, changed = os.access, first.etc.stat().st_mtime_ns
    monkeypatch.setattr(os, "access", lambda path, mode: path != first.etc and access(path, mode))
    install(first, authority_of(first).issue(["127.0.0.1"]))
    assert first.etc.stat().st_mtime_ns == changed
