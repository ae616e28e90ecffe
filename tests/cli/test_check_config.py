"""`hadelect check config` has the first line and the exit code of a monitoring plug-in."""

import json
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from hadelect.cli.check import check
from tests.support.certificates import certify
from tests.support.processes import write_script

VALID_CONF = """HAD_LIST = 127.0.0.1:5001, 127.0.0.1:5002, 127.0.0.1:5003
HAD_ARGS = -p 5001
HAD_ARBITRATION = none
NEGOTIATOR = /bin/sleep
HAD_STATE_DIR = /tmp/hadelect-check
HAD_ALLOW_UNFENCED = true
"""


@pytest.fixture
def valid_conf(tmp_path: Path) -> Path:
    path = tmp_path / "hadelect.conf"
    path.write_text(VALID_CONF)
    return path


def run(*arguments: str) -> tuple[int, str]:
    result = CliRunner().invoke(check, ["config", *arguments])
    return result.exit_code, result.output


@pytest.mark.parametrize(
    ("sets", "code", "first"),
    [
        (
            [],
            0,
            "OK: 127.0.0.1:5001 of pool hadelect, mode none, 3 members; survives 2 failures",
        ),
        (
            ["--set", "HAD_ARBITRATION=majority", "--set", "HAD_WITNESS_LIST=127.0.0.1:5004"],
            0,
            "OK: 127.0.0.1:5001 of pool hadelect, mode majority, 4 members, including 1 witness;",
        ),
        (["--set", "HAD_LEASE_DURATON=3"], 1, "WARNING: 1 warning; 127.0.0.1:5001 of pool"),
        (["--set", "FOO"], 2, "CRITICAL: 1 error; HAD would not"),
        (
            ["--set", "NEGOTIATOR=/no", "--set", "HAD_POOL=$(X"],
            2,
            "CRITICAL: 2 errors; HAD would not",
        ),
    ],
)
def test_the_first_line_and_the_exit_code_give_the_worst_finding(
    valid_conf: Path, sets: list[str], code: int, first: str
) -> None:
    got, output = run("--config", str(valid_conf), *sets)
    assert got == code
    assert output.splitlines()[0].startswith(first)


@pytest.mark.parametrize(
    ("name", "days", "code", "said"),
    [
        ("IP:127.0.0.1", 30, 0, ("OK: 127.0.0.1:5001", "promise: ")),
        ("IP:127.0.0.1", 3, 1, ("WARNING: 1 warning", "warning: the certificate (")),
        ("IP:127.0.0.1", -3, 2, ("CRITICAL: 1 error", "error: HAD_TLS_CERT: members would")),
        ("DNS:cm9", 30, 2, ("CRITICAL: 1 error", "error: HAD_TLS_CERT: it is for cm9")),
    ],
)
def test_a_bad_certificate_is_critical_and_one_that_expires_soon_is_a_warning(
    valid_conf: Path, name: str, days: int, code: int, said: tuple[str, str]
) -> None:
    tls = certify(valid_conf.parent, name, days, first=-90)
    with valid_conf.open("a") as file:
        file.write(f"HAD_TLS_CERT = {tls.cert}\nHAD_TLS_KEY = {tls.key}\nHAD_TLS_CA = {tls.ca}\n")
    got, output = run("--config", str(valid_conf))
    first, *others = output.splitlines()
    assert (got, first[: len(said[0])]) == (code, said[0])
    assert any(line.startswith(said[1]) for line in others)


@pytest.mark.parametrize(
    "there", ["127.0.0.1:5001, 127.0.0.1:5002", "192.0.2.1:5001", "cm1.invalid:5001"]
)
def test_a_machine_without_a_clear_entry_checks_the_file_with_a_warning(
    valid_conf: Path, there: str
) -> None:
    sets = ("--set", f"HAD_LIST={there}", "--set", "HAD_ARGS=", "--set", "HAD_ALLOW_INSECURE=true")
    code, output = run("--config", str(valid_conf), *sets)
    assert code == 1
    first, second = output.splitlines()[:2]
    assert first.startswith(f"WARNING: 1 warning; {there.partition(',')[0]} of pool hadelect")
    assert "HAD would not start on this machine" in second
    code, output = run("--config", str(valid_conf), *sets, "--set", "NEGOTIATOR=/none")
    assert (code, output.count("error: ")) == (2, 2)


@pytest.mark.parametrize("name", ["SCHEDULER", "SLURMCTLD"])
@pytest.mark.parametrize("has_htcondor", [False, True])
def test_a_program_without_had_controllee_is_not_ignored_in_silence(valid_conf, name, has_htcondor):
    valid_conf.write_text(
        valid_conf.read_text().replace("NEGOTIATOR", name) + f"\nSBIN = {valid_conf.parent}\n"
    )
    if has_htcondor:
        write_script(valid_conf.with_name("condor_negotiator"), "")
    code, output = run("--config", str(valid_conf))
    assert code == (1 if has_htcondor else 2)
    assert f"add HAD_CONTROLLEE = {name}" in output
    assert run("--config", str(valid_conf), "--set", f"HAD_CONTROLLEE={name}")[0] == 0


@pytest.mark.parametrize(("seconds", "is_advised"), [(5, True), (6, False)])
def test_a_lag_limit_below_two_leases_gets_advice(valid_conf: Path, seconds, is_advised) -> None:
    lists = ("HAD_LIST=127.0.0.1:5001", "REPLICATION_LIST=127.0.0.1:4145")
    sets = (
        *lists,
        "HAD_ALLOW_INSECURE=1",
        "HAD_USE_REPLICATION=1",
        f"REPLICATION_MAX_LAG={seconds}",
    )
    _, output = run(
        "--config", str(valid_conf), *(word for text in sets for word in ("--set", text))
    )
    assert ("raise REPLICATION_MAX_LAG to 6" in output) == is_advised


def test_the_ports_of_replication_are_named_too(valid_conf: Path) -> None:
    """A firewall that opens only the members' ports would stop replication."""
    lists = (
        "HAD_LIST=127.0.0.1:5001 198.51.100.2:5002",
        "REPLICATION_LIST=127.0.0.1:4145 198.51.100.2:4145",
    )
    sets = (*lists, "HAD_ALLOW_INSECURE=true", "HAD_USE_REPLICATION=true")
    _, output = run(
        "--config", str(valid_conf), *(word for text in sets for word in ("--set", text))
    )
    assert "must let TCP and UDP pass to port 5001, 5002, TCP to 4145" in output


def test_a_peer_whose_name_does_not_resolve_gets_a_warning(valid_conf: Path) -> None:
    """A member with a mistyped host name would be unreachable for ever."""
    sets = ("--set", "HAD_LIST=127.0.0.1:5001 localhost:5002 cm33.invalid:5003")
    witness = ("--set", "HAD_WITNESS_LIST=cm34.invalid:5004")
    insecure = ("--set", "HAD_ALLOW_INSECURE=true")
    code, output = run("--config", str(valid_conf), *sets, *witness, *insecure)
    assert code == 1
    assert output.count("does not resolve here") == 2
    assert "warning: HAD_WITNESS_LIST: cm34.invalid does not resolve here" in output
    assert "warning: HAD_LIST: cm33.invalid does not resolve here; correct it" in output


def test_one_member_under_two_names_is_an_error(valid_conf: Path) -> None:
    """The member would vote twice."""
    sets = ("--set", "HAD_LIST=127.0.0.1:5001 localhost:5001")
    code, output = run("--config", str(valid_conf), *sets, "--member", "127.0.0.1:5001")
    assert code == 2
    assert "127.0.0.1:5001 and localhost:5001 are the same member" in output


def test_the_risk_of_an_unfenced_scheduler_stands_beside_the_promise(valid_conf: Path) -> None:
    majority = ("--config", str(valid_conf), "--set", "HAD_ARBITRATION=majority")
    code, output = run(*majority)
    assert code == 0
    assert "advice: HAD_ALLOW_UNFENCED is set" in output
    assert "promise: never two schedulers, unless" in output
    assert "advice: HAD_ALLOW_UNFENCED" not in run(*majority, "--set", "HAD_ALLOW_UNFENCED=no")[1]


def test_a_wrong_port_in_had_args_is_an_error_on_a_members_machine(valid_conf: Path) -> None:
    assert run("--config", str(valid_conf), "--set", "HAD_ARGS=-p 6000")[0] == 2


def test_an_unreadable_file_is_unknown_and_not_critical(tmp_path: Path) -> None:
    code, output = run("--config", str(tmp_path / "none"))
    assert code == 3
    assert output.startswith("UNKNOWN: 1 error")


def test_json_has_the_promise_the_bound_the_advice_and_the_variables(valid_conf: Path) -> None:
    code, output = run("--config", str(valid_conf), "--format", "json", "-p", "5002")
    report = json.loads(output)
    assert (code, report["status"], report["member"]) == (0, "ok", "127.0.0.1:5002")
    assert report["survives_failures"] == 2
    assert report["failover_bound_seconds"] == 3.53
    assert "each side may run a scheduler" in report["promise"]
    assert "majority" in report["advice"][0]
    assert report["variables"]["HAD_LEASE_DURATION"] == "3"
    assert "HAD_LOG" not in report["variables"]


def test_json_has_the_errors(valid_conf: Path) -> None:
    code, output = run(
        "--config", str(valid_conf), "--format", "json", "--set", "HAD_ARBITRATION=x"
    )
    report = json.loads(output)
    assert (code, report["status"], report["promise"]) == (2, "critical", None)
    assert "must be none or majority" in report["errors"][0]


def test_slurmctld_is_advised_to_run_in_the_background(valid_conf: Path, tmp_path: Path) -> None:
    program = tmp_path / "slurmctld"
    program.symlink_to("/bin/sleep")
    sets = ("--config", str(valid_conf), "--set", f"NEGOTIATOR={program}")
    assert "remove -D from NEGOTIATOR_ARGS" in run(*sets, "--set", "NEGOTIATOR_ARGS=-D -s")[1]
    code, output = run(*sets)
    assert (code, "-D" in output) == (0, False)


@pytest.mark.parametrize(
    ("sets", "said"),
    [
        (["HAD_LIST=127.0.0.1:5001"], "a single head node survives no failure"),
        (
            ["HAD_ARBITRATION=majority", "HAD_WITNESS_LIST=127.0.0.1:5004"],
            "4 members survive no more failures than 3",
        ),
        (["HAD_LIST=127.0.0.1:5001 198.51.100.2:5002", "HAD_ALLOW_INSECURE=1"], "TCP and UDP"),
    ],
)
def test_advice_is_printed_and_does_not_change_the_exit_code(
    valid_conf: Path, sets: list[str], said: str
) -> None:
    code, output = run(
        "--config", str(valid_conf), *(word for text in sets for word in ("--set", text))
    )
    assert code == 0
    assert said in output


@pytest.mark.parametrize(
    ("start", "harm"),
    [
        ("condor_on -daemon negotiator", "runs a second negotiator"),
        ("condor_on -subsystem NEGOTIATOR", "runs a second negotiator"),
        ("pbs_server start", "refuses jobs"),
        ("systemctl start pbs_server.service", "refuses jobs"),
        ("systemctl start slurmctld.service", ""),
    ],
)
def test_a_start_command_that_does_harm_gets_only_advice(
    valid_conf: Path, tmp_path: Path, start: str, harm: str
) -> None:
    (tmp_path / start.split(maxsplit=1)[0]).symlink_to("/bin/true")
    others = "".join(f"NEGOTIATOR_{name} = /bin/true\n" for name in ("STOP", "STATUS", "KILL"))
    lines = f"NEGOTIATOR =\nNEGOTIATOR_START = {tmp_path}/{start}\n{others}"
    valid_conf.write_text(valid_conf.read_text() + lines)
    code, output = run("--config", str(valid_conf), "--format", "json")
    found = [text for text in json.loads(output)["advice"] if "external.md" in text]
    assert code == 0
    assert [harm in text for text in found] == [True] * bool(harm)


def test_a_loop_of_links_among_the_files_is_named(valid_conf: Path) -> None:
    loop = valid_conf.with_name("config.d") / "loop.conf"
    loop.parent.mkdir()
    loop.symlink_to(loop)
    code, output = run("--config", str(valid_conf))
    assert (code, "Too many levels of symbolic links" in output) == (3, True), output


def test_a_path_that_cannot_be_examined_is_unknown(valid_conf: Path) -> None:
    """The overlong name stands in for a disk with I/O errors."""
    code, output = run("--config", str(valid_conf), "--set", f"HAD_PRE_START=/{'x' * 300}")
    assert (code, "File name too long" in output) == (3, True), output


@pytest.mark.full
@pytest.mark.parametrize(("words", "code"), [(("check", "config"), 2), (("had",), 78)])
def test_a_kernel_without_pidfds_is_refused_with_the_needed_version(
    words: tuple[str, ...], code: int
) -> None:
    """No kernel has a system call with the number 9999."""
    program = (
        "from hadelect.supervisor import linux; linux._SYSTEM_CALLS['pidfd_send_signal'] = 9999\n"
        "from hadelect.cli.main import main; main()"
    )
    done = subprocess.run(
        [sys.executable, "-c", program, *words], capture_output=True, text=True, check=False
    )
    assert done.returncode == code
    assert "pidfd_send_signal: Function not implemented; hadelect needs Linux 5.3" in " ".join(
        (done.stdout + done.stderr).split()
    )
