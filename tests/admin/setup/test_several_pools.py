"""`hadelect init` and `certs` for a pool with a name, beside other pools."""

import re
import socket
from pathlib import Path

import pytest

from hadelect.admin.setup.layout import drop_ins
from hadelect.config import own_entry
from hadelect.config.load import load_pool
from hadelect.config.model import PoolView
from hadelect.schedulers.recipe import deploy
from tests.admin.setup.conftest import MEMBERS, NO_ARBITER, PROGRAM, WITNESS, SetupMachine

POOL = (*PROGRAM, *MEMBERS, *WITNESS)
B = ("--pool-name", "b")


@pytest.fixture(autouse=True)
def state_dirs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The check at the end of `init` leaves this machine's /var/lib alone."""
    monkeypatch.setenv("_HADELECT_HAD_STATE_DIR", str(tmp_path / "had"))


def conf(machine: SetupMachine, name: str) -> Path:
    return machine.etc / "pools" / name / "hadelect.conf"


def pool(machine: SetupMachine, name: str) -> PoolView:
    return load_pool(conf(machine, name))


def ports(view: PoolView) -> set[int]:
    entries = (*view.members, *view.witnesses, *view.replication)
    return {view.http_address[1], *(entry.port for entry in entries)}


@pytest.mark.ci
def test_a_second_pool_leaves_the_first_as_it_is(machine: SetupMachine, tmp_path: Path):
    machine.init(*POOL, "--state", tmp_path / "a")
    before = machine.files()
    assert not [path for path in before if "@" in path.name]
    printed = machine.init(*B, *POOL, "--state", tmp_path / "b").stdout
    assert before.items() <= machine.files().items()
    for path in machine.files().keys() - before.keys():
        assert path.is_relative_to(machine.etc / "pools/b") or "@." in path.name
    second = pool(machine, "b")
    assert (second.pool, len(ports(second))) == ("b", 3)
    assert ports(second).isdisjoint(ports(load_pool(machine.conf)))
    assert f"ports: {second.members[0].port} (TCP and UDP) for HAD" in printed
    assert second.tls.ca.read_bytes() != (machine.etc / "tls/ca.pem").read_bytes()


def test_every_step_names_the_pool(machine: SetupMachine, tmp_path: Path):
    steps = machine.init_json(*B, *POOL, "--state", tmp_path / "b")["steps"]
    commands = "\n".join(one for step in steps for one in step["commands"])
    assert "hadelect --pool-name b activate" in commands
    assert not re.findall(
        r"hadelect (?!--pool-name b )|hadelect-(?:had|replication)\b(?!@b)", commands
    )


def test_a_second_run_keeps_the_ports_that_the_pool_uses(machine: SetupMachine):
    machine.init(*B, *PROGRAM, "--members", "127.0.0.1:20001,10.77.0.2:20001", *WITNESS)
    assert pool(machine, "b").witnesses[0].port == 20001
    with socket.socket(type=socket.SOCK_DGRAM) as daemon:
        daemon.bind(("127.0.0.1", pool(machine, "b").http_address[1]))
        assert not machine.init_json(*B, *POOL)["changed"]


@pytest.mark.ci
def test_init_avoids_the_ports_of_other_pools_and_programs(machine: SetupMachine, tmp_path: Path):
    """On an empty machine, a name always gets the same ports."""
    empty = SetupMachine(tmp_path / "empty")
    empty.init(*B, *POOL)
    usual = pool(empty, "b")
    members = ",".join(entry.name for entry in usual.members)
    machine.init("--pool-name", "a", *PROGRAM, "--members", members, *NO_ARBITER)
    machine.init(*B, *POOL)
    assert ports(pool(machine, "b")).isdisjoint(ports(pool(machine, "a")))
    busy = SetupMachine(tmp_path / "busy")
    with socket.socket(type=socket.SOCK_DGRAM) as program:
        program.bind(("127.0.0.1", usual.members[0].port))
        busy.init(*B, *POOL)
    assert pool(busy, "b").members != usual.members


@pytest.mark.ci
@pytest.mark.parametrize(
    ("options", "said"),
    [
        (("--members", "127.0.0.1:51450,10.77.0.2:51450"), "HAD_LIST: port 51450"),
        (("--members", "127.0.0.1:41450,10.77.0.2:41450"), "41450 as its REPLICATION_LIST"),
        (("--set", "HAD_HTTP_ADDRESS=:9460"), "HAD_HTTP_ADDRESS: port 9460"),
        (("--set", "HAD_STATE_DIR=/var/lib/hadelect"), "/var/lib/hadelect as its HAD_STATE_DIR"),
        (("--state", "{home}/a/jobs"), "as its STATE_FILE"),
        (("--state", "{home}/a/jobs/below"), "as its STATE_FILE"),
        (("--state", "{home}/a"), "as its STATE_FILE"),
        (("--state", "{home}/link/jobs"), "as its STATE_FILE"),
        (("--lock-file", "{home}/lock"), "as its HAD_LOCK_FILE"),
        (("--address", "10.77.0.100/16"), "choose another with --address"),
    ],
)
def test_a_port_path_or_address_of_another_pool_is_refused(
    machine: SetupMachine, tmp_path: Path, options, said
):
    """The other pool does not run, and has some of its settings in config.d."""
    (tmp_path / "link").symlink_to(tmp_path / "a")
    machine.init(*POOL, "--state", tmp_path / "a/jobs", "--lock-file", tmp_path / "lock")
    (machine.etc / "config.d").mkdir()
    (machine.etc / "config.d/more.conf").write_text("HAD_SERVICE_ADDRESS = 10.77.0.100/24\n")
    before, options = machine.files(), [word.format(home=tmp_path) for word in options]
    refusal = machine.init(*B, *POOL, *options, "--force", code=1).stderr
    assert said in refusal
    assert "the pool without a name has" in refusal
    assert machine.files() == before


def test_the_pool_without_a_name_may_not_take_the_port_of_a_named_pool(machine: SetupMachine):
    machine.init(*B, *PROGRAM, "--members", "127.0.0.1:51450,10.77.0.2:51450", *NO_ARBITER)
    assert "the pool b has port 51450" in machine.init(*POOL, code=1).stderr


@pytest.mark.ci
def test_a_pool_of_which_this_machine_is_no_member_reserves_no_port(
    machine: SetupMachine, monkeypatch
):
    # A machine whose network card has no address yet might still turn out to be a member.
    monkeypatch.setattr(own_entry, "own_addresses", lambda: frozenset({"127.0.0.1", "10.77.0.1"}))
    machine.etc.mkdir(parents=True)
    machine.conf.write_text("HAD_LIST = 10.77.0.8:20001, 10.77.0.9:20001\n")
    machine.init(*B, *PROGRAM, "--members", "127.0.0.1:20001,10.77.0.2:20001", *NO_ARBITER)


def test_init_refuses_if_the_configuration_of_another_pool_cannot_be_read(machine: SetupMachine):
    machine.etc.mkdir(parents=True)
    machine.conf.symlink_to("gone")
    assert "it is not known what the pool without" in machine.init(*B, *POOL, code=1).stderr


@pytest.mark.ci
def test_two_pools_in_one_shared_directory_have_two_locks(machine: SetupMachine, tmp_path: Path):
    shared = (*PROGRAM, *MEMBERS, "--state-is", "shared", "--state")
    machine.init(*shared, tmp_path / "a.log")
    machine.init(*B, *shared, tmp_path / "b.log")
    assert pool(machine, "b").lock_file == tmp_path / "hadelect-b.lock"


# -- the file that is carried --------------------------------------------------------------------


@pytest.fixture
def carried(machine: SetupMachine) -> Path:
    """A carried file of the pool b, for the member 127.0.0.1."""
    machine.init(*B, *POOL)
    printed = machine.run("certs", "issue", "127.0.0.1", "--config", conf(machine, "b")).stdout
    assert "'hadelect --pool-name b init --from 127.0.0.1.json" in printed
    return machine.etc / "pools/b/carry/127.0.0.1.json"


@pytest.mark.ci
def test_a_carried_file_is_installed_under_the_name_of_its_pool(
    machine: SetupMachine, carried: Path, tmp_path: Path
):
    other = SetupMachine(tmp_path / "other")
    assert "--pool-name b activate" in other.init("--from", carried).stdout
    assert conf(other, "b").read_text() == conf(machine, "b").read_text()
    assert not other.conf.exists()
    other.run("certs", "install", carried, "--config", conf(other, "b"))


@pytest.mark.parametrize("name", ["a", ""])
def test_a_carried_file_is_not_installed_under_another_name(
    carried: Path, tmp_path: Path, name: str
):
    other = SetupMachine(tmp_path / "other")
    refusal = other.init("--pool-name", name, "--from", carried, code=1).stderr
    assert "is for the pool b" in refusal
    assert not other.root.exists()


@pytest.mark.ci
def test_a_later_machine_refuses_a_port_that_another_of_its_pools_uses(
    machine: SetupMachine, carried, tmp_path
):
    other, members = SetupMachine(tmp_path / "other"), pool(machine, "b").members
    other.init(*PROGRAM, *NO_ARBITER, "--members", ",".join(entry.name for entry in members))
    refusal = other.init("--from", carried, code=1).stderr
    assert "`hadelect --pool-name b init` on this pool's first machine" in refusal


# -- units ---------------------------------------------------------------------------------------


def settings(path: Path) -> list[str]:
    return re.findall(r"^[^#\n].*", path.read_text(), re.MULTILINE)


@pytest.mark.parametrize(
    "name", ["had.service", "replication.service", "monitor.service", "monitor.timer"]
)
def test_a_template_has_the_settings_of_its_plain_unit(name: str):
    plain = "\n".join(settings(deploy() / f"systemd/hadelect-{name}"))
    for old, new in (
        ("Description=hadelect", "Description=hadelect, pool %i"),
        ("[Service]", "[Service]\nEnvironment=HADELECT_POOL_NAME=%i"),
        ("StateDirectory=hadelect", "StateDirectory=hadelect-pools/%i"),
        ("hadelect-had.", "hadelect-had@%i."),
    ):
        plain = plain.replace(old, new)
    template = deploy() / f"systemd/hadelect-{name.replace('.', '@.')}"
    assert settings(template) == plain.splitlines()


@pytest.mark.usefixtures("named_pool")
@pytest.mark.parametrize("replicates", [True, False])
def test_the_drop_in_belongs_to_the_instance(replicates: bool):
    (file,) = drop_ins(Path("/units"), "slurm", replicates=replicates)
    assert file.path == Path("/units/hadelect-had@b.service.d/slurm.conf")
    wanted = "munge.service" + " hadelect-replication@b.service" * replicates
    assert f"\nWants={wanted}\nAfter={wanted}\n" in file.content.decode()
