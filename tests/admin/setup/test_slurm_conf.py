"""What `init`, `activate`, `deactivate` and `check config` make of a slurm.conf.

This machine is the member 127.0.0.1, and its host name is cm1. No name server is asked.
"""

import os
import re
import socket
import subprocess
from ipaddress import ip_address
from pathlib import Path

import pytest

from hadelect.admin.setup.pool import settings_in
from hadelect.config import own_entry
from hadelect.config.load import load
from hadelect.schedulers.recipe import Instruction, Pool
from hadelect.schedulers.slurm import conf as slurm_conf
from hadelect.schedulers.slurm import conflicts, installation, state_directory
from hadelect.schedulers.slurm.conf import SlurmConf
from hadelect.schedulers.table import advice_on, program_of, recipe_for
from tests.admin.setup.conftest import SetupMachine

NAMES = {
    "cm1": "127.0.0.1",
    "cm1-ib": "127.0.0.1",
    "cm1.example.org": "127.0.0.1",
    "cm2": "10.77.0.2",
    "cm2-ib": "10.77.0.2",
    "cm2.example.org": "10.77.0.2",
    "slurm-head": "10.0.0.100",
}
MOVING = "SlurmctldHost=cm1,cm2(10.0.0.100)"
TIMEOUTS = "MessageTimeout=30\nUnkillableStepTimeout=150"
READY = f"{MOVING}\n{TIMEOUTS}"


class SlurmInstallation:
    """A Slurm under a prefix of its own."""

    def __init__(self, prefix: Path, machine: SetupMachine) -> None:
        self.prefix, self.machine = prefix, machine
        self.conf, self.state = prefix / "etc/slurm.conf", prefix / "state"
        for name in ("etc/conf.d", "sbin", "bin", "state"):
            (prefix / name).mkdir(parents=True)
        for name in ("sbin/slurmctld", "bin/squeue"):
            (prefix / name).touch(0o755)
        self.write(READY)

    def write(self, text: str) -> None:
        self.conf.write_text(f"ClusterName=Demo\nStateSaveLocation={self.state}\n{text}\n")

    def init(self, members: str = "cm1,cm2", state_is: str = "local", code: int = 0) -> str:
        options = ("--scheduler", "slurm", "--address", "10.0.0.100/24", "--witness", "10.77.0.3")
        options += ("--members", members, "--state-is", state_is, "--force")
        return self.machine.init(*options, code=code).output

    def ask(self, question: str) -> list[Instruction]:
        """Call the method `question` of the recipe that `activate` and `deactivate` would use."""
        pool = Pool.of(settings_in(self.machine.conf.read_text(), self.machine.conf))
        return getattr(recipe_for(pool.controllee), question)(pool)

    def warnings(self) -> list[str]:
        config = load(self.machine.conf)
        return list(program_of(config.controllee).conflicts(config))

    def follow_advice(self, steps: list[Instruction]) -> None:
        """Remove the lines that the steps name by their numbers, and add those that they print."""
        gone = {int(number) for step in steps for number in re.findall(r"line (\d+)\)", step.text)}
        lines = enumerate(self.conf.read_text().splitlines(), start=1)
        kept = [line for number, line in lines if number not in gone]
        self.conf.write_text("\n".join([*kept, *pasted(steps), ""]))


def pasted(steps: list[Instruction]) -> list[str]:
    return [line for step in steps for line in step.commands if re.fullmatch(r"\w+=\S+", line)]


@pytest.fixture
def slurm(
    tmp_path: Path, machine: SetupMachine, monkeypatch: pytest.MonkeyPatch
) -> SlurmInstallation:
    def resolve(host: str, port: object, *_: object, **__: object) -> list[tuple]:
        if host.lower() not in NAMES and not host[0].isdigit():
            raise socket.gaierror
        found = NAMES.get(host.lower(), host).split()
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (ip, port)) for ip in found]

    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    monkeypatch.setattr(socket, "gethostname", lambda: "cm1")
    monkeypatch.setattr(own_entry, "own_addresses", lambda: frozenset({"127.0.0.1"}))
    monkeypatch.setattr(slurm_conf, "PACKAGED_CONFS", (tmp_path / "stale.conf",))
    monkeypatch.setattr(installation, "UNIT_FILES", (tmp_path / "default",))
    monkeypatch.setattr(installation, "ROOT", tmp_path)
    monkeypatch.setattr(conflicts, "SACKD_SOCKET", str(tmp_path / "sack.socket"))
    monkeypatch.setattr(conflicts, "CLEANED", ())
    monkeypatch.delenv("SLURM_CONF", raising=False)
    monkeypatch.setenv("PATH", f"{tmp_path}/slurm/sbin:{os.environ['PATH']}")
    (tmp_path / "stale.conf").write_text("ClusterName=stale\n")
    return SlurmInstallation(tmp_path / "slurm", machine)


# --- Reading ---


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("MAILPROG = /a\r\n", "/a"),
        ('MailProg="/a b" # MailProg=/c\n', "/a b"),
        ("MailProg=/a\\#b\n", "/a#b"),
        ("MailProg=/a\\\\#b\n", "/a\\"),
        ("MailProg=/a\\\\\nSlurmUser=root\n", "/a\\"),
        ("MailProg=/a\\ # Continued.\nb\n", "/ab"),
        ("MailProg=/a\n# A comment\rMailProg=/b\n", "/a"),
        ("MailProg=/a\0b\n", "/a"),
        ("Include conf.d/%c.conf", "/beside slurm.conf"),
        ("Include conf.d/old.conf", "/beside the including file"),
        ("Include conf.d/b.conf\nInclude conf.d/b.conf\n", "/beside slurm.conf"),
    ],
)
def test_values_are_read_as_slurm_reads_them(slurm: SlurmInstallation, text: str, value: str):
    (slurm.prefix / "etc/conf.d/conf.d").mkdir()
    for name, content in {
        "demo.conf": "include conf.d/b.conf",
        "old.conf": "Include c.conf",
        "b.conf": 'MailProg="/beside slurm.conf"',
        "c.conf": 'MailProg="/beside the including file"',
        "conf.d/b.conf": "MailProg=/wrong",
    }.items():
        (slurm.prefix / "etc/conf.d" / name).write_text(content)
    slurm.write(text)
    conf = SlurmConf(slurm.conf)
    assert (conf.values["mailprog"], conf.mistake) == (value, "")


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        (b"", "has no ClusterName"),
        (b"\xef\xbb\xbfClusterName=c\n", "byte order mark"),
        ("ClusterName=c\nSlurmctldHost=cm1\n".encode("utf-16"), "UTF-16"),
        ("ClusterName=c\nSlurmctldHost=cm1\n".encode("utf-16-le"), "UTF-16"),
        (b"# Old Mac\rClusterName=c\r", "CR alone"),
        (b"ClusterName=c\nMailProg=\n", "line 2 is not"),
        (b"ClusterName=c\n Include other.conf\n", "line 2 is not"),
        (b"ClusterName=c\nSlurmctldHost={{ head }}\n", "line 2 is not"),
        (b"ClusterName=c\n\nInclude slurm.conf\n", "line 3) includes itself"),
        (b"ClusterName=c\nInclude gone.conf\n", "line 2) cannot be read: No such file"),
        (b"ClusterName=c\nInclude conf.d\n", "is not a regular file"),
        (b"ClusterName=c\nInclude conf.d/*.conf\n", "no * in Include"),
        (b"Include %c.conf\nClusterName=c\n", "put ClusterName before"),
    ],
)
def test_a_damaged_file_is_refused_with_its_name(
    slurm: SlurmInstallation, content: bytes, cause: str
):
    slurm.conf.write_bytes(content)
    refusal = slurm.init(code=1)
    assert cause in refusal
    assert str(slurm.conf) in refusal
    assert not slurm.machine.root.exists()


def test_a_huge_file_a_pipe_and_includes_that_multiply_are_refused(
    slurm: SlurmInstallation, monkeypatch
):
    os.truncate(slurm.conf, 1 << 32)
    assert f"{slurm.conf} is too large" in slurm.init(code=1)
    os.mkfifo(slurm.conf.with_name("pipe"))
    slurm.write("Include pipe")
    assert "is not a regular file" in slurm.init(code=1)
    monkeypatch.setattr(slurm_conf, "MAX_INCLUDES", 200)
    for depth in range(30):
        slurm.conf.with_name(str(depth)).write_text(f"Include {depth + 1}\n" * 9)
    slurm.conf.with_name("30").touch()
    slurm.write("Include 0")
    assert "Include lines at most" in slurm.init(code=1)


@pytest.mark.ci
@pytest.mark.parametrize("piece", ["a", " ", "a ", "\\\\", "\\\n", 'a="', "a=b ", "\\ "])
def test_a_long_line_is_read_quickly(slurm: SlurmInstallation, piece: str):
    """A parser with quadratic run time would exceed the test's timeout."""
    slurm.write(f"x{piece * 200_000}x")
    assert SlurmConf(slurm.conf).values["clustername"] == "Demo"


# --- The installation ---


@pytest.mark.ci
def test_the_slurm_conf_of_the_installations_prefix_wins_over_a_stale_file(
    slurm: SlurmInstallation,
):
    slurm.init()
    given = dict(load(slurm.machine.conf).controllee.environment)
    assert given["SLURM_CONF"] == str(slurm.conf)
    assert given["PATH"].startswith(f"{slurm.prefix}/bin:")


def write_unit(root: Path, command: str) -> None:
    (root / "etc/systemd/system").mkdir(parents=True)
    (root / "etc/systemd/system/slurmctld.service").write_text(f"[Service]\nExecStart={command}\n")


@pytest.mark.ci
@pytest.mark.parametrize("named_by", ["PATH", "the unit", "a link to the program", "nothing"])
@pytest.mark.parametrize("is_built_in", [False, True])
def test_no_path_is_pinned_to_the_release_behind_a_link(
    slurm: SlurmInstallation, tmp_path: Path, monkeypatch, named_by, is_built_in
):
    current = tmp_path / "current"
    current.symlink_to(slurm.prefix)
    if is_built_in:
        (slurm.prefix / "lib/slurm").mkdir(parents=True)
        (slurm.prefix / "lib/slurm/libslurmfull.so").write_text(f"\0{slurm.conf}\0")
    if named_by == "the unit":
        write_unit(tmp_path, f"{current}/sbin/slurmctld -D -s")
    elif named_by == "nothing":
        write_unit(tmp_path, f"{slurm.prefix}/sbin/slurmctld --systemd")
    elif named_by == "PATH":
        write_unit(tmp_path, f"{slurm.prefix}/sbin/slurmctld --systemd")
        monkeypatch.setenv("PATH", f"{current}/sbin", prepend=":")
    else:
        (tmp_path / "local/bin").mkdir(parents=True)
        for name in ("sbin/slurmctld", "bin/squeue"):
            (tmp_path / "local/bin" / Path(name).name).symlink_to(current / name)
        monkeypatch.setenv("PATH", f"{tmp_path}/local/bin", prepend=":")
    assert "ExecStart" not in slurm.init()
    spec = load(slurm.machine.conf).controllee
    assert dict(spec.environment)["SLURM_CONF"] == f"{current}/etc/slurm.conf"
    assert f"{slurm.prefix}/" not in str((spec.argv, spec.environment))


@pytest.mark.ci
def test_init_finds_the_slurm_conf_that_a_hand_written_unit_names(slurm, tmp_path: Path):
    other = slurm.conf.rename(tmp_path / "other.conf")
    write_unit(tmp_path, f"{slurm.prefix}/sbin/slurmctld -D -s -f {other}")
    slurm.init()
    assert load(slurm.machine.conf).controllee.argv[1:] == ("-f", str(other))


@pytest.mark.ci
def test_the_path_of_slurm_conf_is_read_from_slurms_library(slurm: SlurmInstallation):
    elsewhere = slurm.prefix / "it's $(here); 100%/slurm.conf"
    for directory in (elsewhere.parent, slurm.prefix / "lib64/slurm"):
        directory.mkdir(parents=True)
    elsewhere.write_text(slurm.conf.read_text())
    strings = f"\0/run/slurm/conf/slurm.conf\0%s/slurm.conf\0{elsewhere}\0"
    (slurm.prefix / "lib64/slurm/libslurmfull.so").write_text(strings)
    slurm.init()
    assert dict(load(slurm.machine.conf).controllee.environment)["SLURM_CONF"] == str(elsewhere)


@pytest.mark.ci
def test_init_copies_the_units_safe_options_and_only_names_its_other_variables(
    slurm: SlurmInstallation, tmp_path: Path
):
    other = slurm.conf.rename(tmp_path / "other.conf")
    (tmp_path / "default").write_text(
        f"#SLURMCTLD_OPTIONS=-R\nSLURMCTLD_OPTIONS=\"-Dvc --systemd -L '/a b' \\\n-i\"\n"
        f"SLURM_CONF={other} \nTOKEN='hunter2'\n"
    )
    printed = slurm.init()
    spec = load(slurm.machine.conf).controllee
    assert spec.argv[1:] == ("-v", "-L", "/a b")
    assert dict(spec.environment)["SLURM_CONF"] == str(other)
    assert all(words in printed for words in ("leaves out -c", "leaves out -i", "needs TOKEN,"))
    assert "hunter2" not in printed + slurm.machine.conf.read_text()


@pytest.mark.ci
def test_a_second_cluster_does_not_get_the_options_of_the_first(slurm, tmp_path, monkeypatch):
    (tmp_path / "default").write_text(f"SLURMCTLD_OPTIONS=-f {tmp_path}/stale.conf\n")
    monkeypatch.setenv("SLURM_CONF", str(slurm.conf))
    slurm.init()
    assert load(slurm.machine.conf).controllee.argv[1:] == ()
    assert not slurm.ask("required_changes")


# --- init and activate ---


@pytest.mark.ci
@pytest.mark.parametrize(
    "case",
    [
        ("cm1.example.org", "cm1.example.org,cm2.example.org", "SlurmctldHost=cm1", "cm1,cm2"),
        ("CM1", "CM1,CM2", "SlurmctldHost=CM1", "CM1,CM2"),
        ("CM1", "cm1,cm2", "ControlMachine=CM1\nBackupController=CM2", "CM1,CM2"),
        ("cm1", "127.0.0.1,10.77.0.2", "SlurmctldHost=localhost", "cm1,HOSTNAME_OF_10.77.0.2"),
        ("cm1", "cm1-ib,cm2-ib", "SlurmctldHost=cm1", "cm1,HOSTNAME_OF_cm2-ib"),
        ("cm1", "cm1-ib,cm2-ib", "SlurmctldHost=cm1\nSlurmctldHost=two(10.77.0.2)", "cm1,two"),
        ("cm1", "cm1-ib,cm2-ib", "SlurmctldHost=HOSTNAME_OF_cm1-ib,two(10.0.0.100)", "cm1,two"),
        ("cm1", "cm1,cm2", "SlurmctldHost=CM1,two(10.0.0.100)", "cm1,two"),
        ("cm1", "cm1,cm2", f"{MOVING}\nSlurmctldHost=cm2", "cm1,cm2"),
    ],
)
def test_the_advised_slurmctld_host_line_has_host_names(
    slurm: SlurmInstallation, monkeypatch, case: tuple[str, ...]
):
    host, members, present, names = case
    monkeypatch.setattr(socket, "gethostname", lambda: host)
    slurm.write(present)
    printed, steps = slurm.init(members), slurm.ask("required_changes")
    lines = [f"SlurmctldHost={names}(10.0.0.100)", *TIMEOUTS.split()]
    assert pasted(steps) == lines == pasted(slurm.ask("clients"))
    assert lines[0] in printed
    assert "not known as a head node" not in printed
    slurm.follow_advice(steps)
    assert (slurm.ask("required_changes"), slurm.warnings()) == ([], [])
    assert pasted(slurm.ask("clients")) == lines


@pytest.mark.ci
@pytest.mark.parametrize(
    "text",
    [
        MOVING,
        "SlurmctldHost=other,cm1,third(slurm-head)",
        "SlurmctldHost=localhost(10.0.0.100)",
        "ControlMachine=cm1,cm2\nControlAddr=10.0.0.100",
        f"{MOVING}\nBackupController=ignored",
        f"{MOVING}\nSlurmctldAddr=slurm-head",
        f"{MOVING}\nCommunicationParameters=NoInAddrAny",
    ],
)
def test_a_slurm_conf_that_works_is_not_refused(slurm: SlurmInstallation, text: str):
    slurm.write(text)
    assert "MessageTimeout=30" in slurm.init()
    assert (slurm.ask("required_changes"), slurm.warnings()) == ([], [])


@pytest.mark.ci
@pytest.mark.parametrize(
    ("line", "instead"),
    [
        ("SlurmctldAddr=10.77.0.2", []),
        ("CommunicationParameters=noctldinaddrany", []),
        (
            "CommunicationParameters=NoCtldInAddrAny,EnableIPv6",
            ["CommunicationParameters=EnableIPv6"],
        ),
        ("CommunicationParameters=EnableIPv6,DisableIPv4", ["CommunicationParameters=EnableIPv6"]),
        ("SlurmctldPrimaryOnProg=add-address", []),
    ],
)
def test_a_conflicting_line_is_named_with_its_place(
    slurm: SlurmInstallation, line: str, instead: list[str]
):
    slurm.conf.with_name("add-address").write_text("ip address add 10.0.0.100/24 dev eth0\n")
    slurm.write(f"{READY}\n{line}")
    named = f"`{line}` ({slurm.conf}, line 6)"
    assert named in slurm.init()
    assert named in slurm.machine.config_warnings()
    steps = slurm.ask("required_changes")
    assert pasted(steps) == instead
    slurm.follow_advice(steps)
    assert (slurm.ask("required_changes"), slurm.warnings()) == ([], [])


@pytest.mark.ci
@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("UnkillableStepTimeout=120", "UnkillableStepTimeout=150"),
        ("MessageTimeout=60", "UnkillableStepTimeout=300"),
        ("SlurmctldPrimaryOffProg=/bin/true", "runs at every move"),
        ("SlurmctldParameters=idle_on_node_suspend,enable_configless", "--conf-server"),
        ("AccountingStorageType=accounting_storage/slurmdbd", "whichever head node leads"),
        (
            "AccountingStorageType=accounting_storage/slurmdbd\nAccountingStorageHost=cm1",
            "is a controller's machine",
        ),
        ("AuthType=auth/slurm", "run sackd"),
        ("JobCompType=jobcomp/filetxt", "JobCompLoc"),
    ],
)
def test_advice_refuses_nothing_and_is_no_warning(slurm: SlurmInstallation, line: str, words: str):
    slurm.conf.with_name("slurm.key").touch()
    slurm.write(f"{READY}\n{line}")
    assert words in slurm.init()
    (advice,) = advice_on(load(slurm.machine.conf))
    assert words in advice
    assert (slurm.ask("required_changes"), slurm.warnings()) == ([], [])


@pytest.mark.ci
@pytest.mark.parametrize(
    ("line", "words"),
    [("SlurmUser=nosuchuser", "Make the user"), ("AuthType=auth/slurm", "slurm.key")],
)
def test_a_missing_slurm_user_or_key_must_be_added_before_activate(
    slurm: SlurmInstallation, line: str, words: str
):
    slurm.write(f"{READY}\n{line}")
    slurm.init()
    (step,) = slurm.ask("required_changes")
    assert words in step.text


@pytest.mark.ci
def test_each_line_goes_into_the_file_that_sets_it(slurm: SlurmInstallation):
    hosts, times = slurm.conf.with_name("hosts.conf"), slurm.conf.with_name("times.conf")
    hosts.write_text("SlurmctldHost=cm1\n")
    times.write_text("MessageTimeout=10\n")
    slurm.write("Include hosts.conf\nInclude times.conf")
    slurm.init()
    steps = slurm.ask("required_changes")
    files = {re.findall(r"into (\S+)[.,]", step.text)[0]: step.commands for step in steps}
    assert files == {
        str(hosts): (MOVING,),
        str(times): ("MessageTimeout=30",),
        str(slurm.conf): ("UnkillableStepTimeout=150",),
    }
    assert f"MessageTimeout=30 into {times}" in next(advice_on(load(slurm.machine.conf)))
    assert f"{hosts} and {times} and slurm.conf on" in slurm.ask("clients")[0].text
    hosts.write_text(f"{MOVING}\n")
    assert slurm.ask("required_changes_without_pool")[0].text.startswith(f"In {hosts}, ")


@pytest.mark.parametrize("question", ["clients", "clients_without_pool"])
def test_configless_machines_skip_the_step_about_slurm_conf(
    slurm: SlurmInstallation, question: str
):
    slurm.write(f"{READY}\nSlurmctldParameters=enable_configless")
    slurm.init()
    fetch, edit, *_ = slurm.ask(question)
    assert "--conf-server" in fetch.text
    assert edit.text.startswith("Skip this step on configless machines.")


def test_an_ipv6_address_must_be_enabled(slurm: SlurmInstallation):
    slurm.write("CommunicationParameters=block_null_hash")
    steps = list(conflicts.required_edits(SlurmConf(slurm.conf), ip_address("fd00::100")))
    assert pasted(steps) == ["CommunicationParameters=block_null_hash,EnableIPv6"]


@pytest.mark.ci
def test_check_config_names_a_backup_line_and_a_damaged_file(slurm: SlurmInstallation):
    slurm.init()
    for text, words in (("SlurmctldHost=cm2", MOVING), ("oops", "line 6"), ("Include x", "line 6")):
        slurm.write(f"{READY}\n{text}")
        (warning,) = slurm.warnings()
        assert words in warning


@pytest.mark.ci
@pytest.mark.parametrize("state_is", ["local", "shared"])
def test_a_controller_that_is_no_member_is_stopped(slurm: SlurmInstallation, state_is: str):
    slurm.write("SlurmctldHost=old(10.77.0.9)\nSlurmctldHost=spare\nSlurmctldHost=cm2")
    printed = slurm.init(state_is=state_is)
    stopped = re.findall(r"ssh (\S+) 'systemctl disable --now slurmctld'", printed)
    assert stopped == ["10.77.0.9", "spare"]
    assert re.findall(r"rsync -a (\S+):", printed) == ["10.77.0.9"] * (state_is == "local")


# --- The state directory ---


@pytest.mark.ci
@pytest.mark.parametrize("other", ["slurmd/", "cred_state", "SlurmdLogFile"])
def test_the_printed_steps_move_the_state(
    slurm: SlurmInstallation, tmp_path: Path, monkeypatch, other: str
):
    monkeypatch.setattr(state_directory, "NEW_PLACE", str(tmp_path / "new"))
    (tmp_path / "new").mkdir()
    (slurm.state / "hash.3/job.3").mkdir(parents=True)
    own = {"job_state", "job_state.old", "assoc_usage", "clustername", "last_tres", "jwt_hs256.key"}
    for name in (*own, "hash.3/job.3/script"):
        (slurm.state / name).touch()
    text = f"{READY}\nSlurmUser={os.getuid()}"
    slurm.write(text)
    slurm.init()
    if other == "SlurmdLogFile":
        slurm.write(f"{text}\nSlurmdLogFile={slurm.state}/d.log")
    else:
        (Path.mkdir if other.endswith("/") else Path.touch)(slurm.state / other)
    refusal = slurm.init(code=1)
    assert f"also holds {other.rstrip('/')}" in refusal
    for command in re.findall(r" {4}((?:install|find) .*)", refusal):
        subprocess.run(["sh", "-ec", command], check=True)
    assert {path.name for path in (tmp_path / "new2").iterdir()} == {*own, "hash.3"}
    assert (tmp_path / "new2/hash.3/job.3/script").exists()
    with slurm.conf.open("a") as file:
        file.write(re.findall(r"StateSaveLocation=.*", refusal)[0])
    slurm.init()


# --- deactivate ---


@pytest.mark.ci
@pytest.mark.parametrize(
    ("text", "state_is", "is_hindered"),
    [
        (MOVING, "local", True),
        ("SlurmctldHost=cm1(slurm-head)", "local", True),
        ("SlurmctldHost=cm1,cm2", "local", True),
        ("SlurmctldHost=cm1,cm2(cm2)", "local", True),
        ("SlurmctldHost=cm2", "local", True),
        ("SlurmctldHost=cm2\nSlurmctldHost=cm1", "shared", True),
        ("SlurmctldHost=cm1\nSlurmctldHost=cm2", "local", True),
        ("SlurmctldHost=cm1\nSlurmctldHost=cm2(10.0.0.100)", "shared", True),
        ("SlurmctldHost=cm1\nSlurmctldAddr=10.0.0.100", "local", True),
        ("ControlMachine=cm1,cm2\nControlAddr=10.0.0.100", "local", True),
        ("SlurmctldHost=cm1\nSlurmctldHost=cm2", "shared", False),
        ("SlurmctldHost=cm1(cm1-ib)", "local", False),
        ("ControlMachine=cm1", "local", False),
    ],
)
def test_deactivate_requires_a_slurm_conf_that_works_without_the_pool(
    slurm: SlurmInstallation, text: str, state_is: str, is_hindered: bool
):
    slurm.init(state_is=state_is)
    slurm.write(text)
    steps = slurm.ask("required_changes_without_pool")
    assert bool(steps) == is_hindered
    slurm.follow_advice(steps)
    assert not slurm.ask("required_changes_without_pool")
    lines = pasted(slurm.ask("clients_without_pool"))
    assert re.fullmatch(r"SlurmctldHost=cm1(\(cm1-ib\))?", lines[0])


@pytest.mark.ci
def test_deactivate_accepts_a_name_to_which_dynamic_dns_has_added_the_service_address(
    slurm: SlurmInstallation, monkeypatch: pytest.MonkeyPatch
):
    slurm.init()
    monkeypatch.setitem(NAMES, "cm1", "10.77.0.1 10.0.0.100")
    monkeypatch.setitem(NAMES, "cm2", "10.77.0.2 10.0.0.100")
    slurm.write("SlurmctldHost=cm1")
    assert not slurm.ask("required_changes_without_pool")


def test_a_file_that_vanishes_from_the_state_hides_no_foreign_file(
    slurm: SlurmInstallation, monkeypatch: pytest.MonkeyPatch
):
    (slurm.state / "mail").mkdir()
    conf, listed = SlurmConf(slurm.conf), [slurm.state / "job_state.new", slurm.state / "mail"]
    monkeypatch.setattr(Path, "iterdir", lambda _: listed)
    assert listed[1] in state_directory.files_of_others(conf)


@pytest.mark.ci
def test_deactivate_advises_the_address_of_this_member(slurm: SlurmInstallation):
    slurm.init("cm1-ib,cm2-ib")
    assert pasted(slurm.ask("required_changes_without_pool")) == ["SlurmctldHost=cm1(cm1-ib)"]


@pytest.mark.ci
def test_deactivate_checks_the_slurm_conf_of_slurms_own_unit(slurm: SlurmInstallation):
    """Without a service address, hadelect's slurmctld has a file that names only this machine."""
    slurm.init()
    slurm.write("SlurmctldHost=cm1")
    own = slurm.conf.rename(slurm.conf.with_name("slurmctld.conf"))
    slurm.write("SlurmctldHost=cm2\nSlurmctldHost=cm1")
    with slurm.machine.conf.open("a") as file:
        file.write(f"HAD_SERVICE_ADDRESS =\nSLURMCTLD_ARGS = -f {own}\n")
    assert not slurm.ask("required_changes")
    (step,) = slurm.ask("required_changes_without_pool")
    assert f"({slurm.conf}, line 3)" in step.text


@pytest.mark.ci
@pytest.mark.parametrize("line", ["SlurmctldHost=cm2(10.0.0.100)", "SlurmctldHost=old"])
def test_the_steps_also_fit_a_head_node_that_joins_a_running_pool(
    slurm: SlurmInstallation, line: str
):
    slurm.init()
    slurm.write(line)
    texts = [step.text for step in slurm.ask("preparations") + slurm.ask("clients")]
    assert any(text.startswith("On every head node, put this") for text in texts)
    assert all("Skip this step if" in text for text in texts if "cut-over" in text)
