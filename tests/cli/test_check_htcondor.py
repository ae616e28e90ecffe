"""What `hadelect check pool` finds in HTCondor's configuration, through stand-ins for its tools."""

from pathlib import Path

import pytest

from hadelect.schedulers.htcondor.machines import (
    Machine,
    admits,
    host_of,
    judge_machines,
    parse_machines,
)
from hadelect.schedulers.interface import ClusterFindings
from tests.cli.conftest import Terminal
from tests.cli.stand_in_members import StandInPool, healthy_status

# Like the real tool, CONFIG_VAL names an undefined variable on stderr, and exits with 1.
STATUS = """\
#!/bin/sh
[ "$1" = -pool ] || exit 0  # The collector that it chooses by itself has just started.
[ "$*" = "-pool 127.0.0.1 -master -af Name MyAddress" ] || exit 2
cat "${0%/*}/machines"
"""
CONFIG_VAL = """\
#!/bin/sh
[ "$1 $2 $3 $5" = "-pool 127.0.0.1 -name -master" ] || exit 2
machine=$4; code=0; shift 5
if ! [ -e "${0%/*}/$machine" ]; then
    echo "Can't find address for master '$machine' in local pool" >&2
    exit 1
fi
for name; do
    if ! sed -n "s/^$name = //p" "${0%/*}/$machine" | grep .; then
        echo "Not defined: $name" >&2
        code=1
    fi
done
exit $code
"""
CM = {
    "DAEMON_LIST": "MASTER, COLLECTOR",
    "COLLECTOR_HOST": "cm1.example.org,cm2:9618?sock=collector",
}
SUBMIT = {**CM, "DAEMON_LIST": "MASTER SCHEDD"}
KNOWN = {
    "cm1": frozenset({"10.0.0.1"}),
    "cm1.example.org": frozenset({"10.0.0.1"}),
    "cm2": frozenset({"10.0.0.2"}),
}


def found(**machines: dict[str, str] | None) -> ClusterFindings:
    """Return the findings for these machines, in a pool whose head nodes are cm1 and cm2."""
    made = [
        Machine(f"{name}.example.org", f"10.0.0.{name[-1]}", values)
        for name, values in machines.items()
    ]
    return judge_machines(["cm1", "cm2"], made, KNOWN, {})


def test_a_correct_pool_has_no_findings_even_with_a_dead_execute_node() -> None:
    told = found(cm1=CM, cm2=CM, submit3=SUBMIT, exec4=None)
    assert told == ClusterFindings(asked=("HTCondor: 3 of 4 machines answered condor_config_val",))


@pytest.mark.parametrize("daemon", ["NEGOTIATOR", "HAD", "REPLICATION"])
def test_what_hadelect_runs_must_not_be_in_daemon_list(daemon: str) -> None:
    """With HTCondor's own HAD, these daemons had to be in DAEMON_LIST."""
    old = {**CM, "DAEMON_LIST": f"MASTER, COLLECTOR, {daemon.lower()}"}
    (text,) = found(cm1=old, cm2=CM).critical
    assert text.startswith(f"DAEMON_LIST on cm1.example.org contains {daemon}: ")


@pytest.mark.parametrize(
    ("machines", "said"),
    [
        ({"cm1": CM}, "no condor_master of cm2 is in any collector"),
        ({"cm1": CM, "cm2": None}, "cm2 does not answer condor_config_val"),
        ({"cm1": CM, "cm2": SUBMIT}, "DAEMON_LIST on cm2 lacks COLLECTOR"),
        (
            {"cm1": CM, "cm2": CM, **{f"e{n}": {"COLLECTOR_HOST": "cm1"} for n in range(3, 8)}},
            "COLLECTOR_HOST on e3.example.org, e4.example.org, e5.example.org and 2 more lacks cm2",
        ),
        (
            {"cm1": CM, "cm2": CM, "s3": {**SUBMIT, "HOSTALLOW_NEGOTIATOR": "cm1"}},
            "ALLOW_NEGOTIATOR on s3.example.org lacks cm2",
        ),
    ],
)
def test_each_finding_is_one_warning_that_names_its_machines(
    machines: dict[str, dict[str, str] | None], said: str
) -> None:
    told = found(**machines)
    assert told.critical == ()
    (text,) = told.warnings
    assert text.startswith(said)


@pytest.mark.parametrize(
    ("pattern", "fits"),
    [
        ("*", True),
        ("*.example.org", True),
        ("CM1.example.org:9618", True),
        ("cm2.example.org", False),
        ("10.0.0.*", False),
        ("condor@pool", True),
        ("condor@pool/cm1.example.org", True),
        ("condor@pool/cm2.example.org", False),
        ("10.0.0.0/8", False),
    ],
)
def test_an_allow_entry_admits_the_host_names_that_match_it(pattern: str, fits: bool) -> None:
    assert admits(pattern, "cm1.example.org") is fits


def test_addresses_are_parsed_and_matched_with_masks_and_wildcards() -> None:
    assert admits("10.0.0.0/255.0.0.0", "10.1.2.3")
    assert admits("10.1.*", "10.1.2.3")
    assert not admits("10.0.0.0/8", "11.1.2.3")
    assert host_of("<[2001:db8::1]:9618>") == "2001:db8::1"
    assert host_of("<10.0.0.1:9618?addrs=10.0.0.1-9618>") == "10.0.0.1"
    listed = "cm1 <10.0.0.1:9618?addrs=x>\ncm2 <[2001:db8::1]:9618>\nbad undefined\n"
    assert parse_machines(listed) == [Machine("cm1", "10.0.0.1"), Machine("cm2", "2001:db8::1")]


@pytest.fixture
def condor(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A directory with the tools, the list of machines, and a file per machine that answers."""
    home = tmp_path / "condor"
    home.mkdir()
    for name, script in (("condor_status", STATUS), ("condor_config_val", CONFIG_VAL)):
        (home / name).write_text(script)
        (home / name).chmod(0o755)
    (home / "machines").write_text("cm1 <127.0.0.1:9618?addrs=x>\nn1 <192.0.2.1:9618>\n")
    (home / "cm1").write_text("DAEMON_LIST = MASTER COLLECTOR\nCOLLECTOR_HOST = 127.0.0.1\n")
    monkeypatch.setenv("PATH", f"{home}:/usr/bin:/bin")
    return home


def test_check_pool_includes_htcondors_findings_in_its_output_and_exit_code(
    pool: StandInPool, hadelect: Terminal, condor: Path
) -> None:
    for place, name in enumerate(pool.names):
        pool.start_remote(place, healthy_status(pool.names, name))
    answer = hadelect("check pool", "--within", "60")
    assert answer.code == 0, answer.out
    assert "asked: HTCondor: 1 of 2 machines answered condor_config_val" in answer.out
    (condor / "n1").write_text("ALLOW_NEGOTIATOR = x\nCOLLECTOR_HOST = cm0.invalid\n")
    assert "warning: COLLECTOR_HOST on n1 lacks 127.0.0.1" in hadelect("check pool").out
    (condor / "cm1").write_text("DAEMON_LIST = MASTER COLLECTOR HAD\nCOLLECTOR_HOST = 127.0.0.1\n")
    answer = hadelect("check pool", "--within", "60", "--format", "json")
    assert (answer.code, answer.json["status"]) == (2, "critical")
    assert "contains HAD" in answer.json["critical"][0]
    (condor / "condor_status").write_text("#!/bin/sh\necho 'Failed to connect' >&2; exit 1\n")
    answer = hadelect("check pool", "--within", "60")
    assert (answer.code, "warning: condor_status: Failed to connect" in answer.out) == (1, True)


def test_machines_are_asked_through_a_collector_that_has_answered(
    pool: StandInPool, hadelect: Terminal, condor: Path
) -> None:
    """Without -pool, HTCondor picks a random collector each time, and that collector may hang."""
    for place, name in enumerate(pool.names):
        pool.start_remote(place, healthy_status(pool.names, name))
    slow_without_pool = f'#!/bin/sh\n[ "$1" = -pool ] || sleep 0.3\ncat {condor}/machines\n'
    (condor / "condor_status").write_text(slow_without_pool)
    assert "1 of 2 machines answered" in hadelect("check pool", "--within", "60").out


def test_a_central_manager_that_hangs_is_a_warning_after_the_time_limit(
    pool: StandInPool, hadelect: Terminal, condor: Path
) -> None:
    for place, name in enumerate(pool.names):
        pool.start_remote(place, healthy_status(pool.names, name))
    (condor / "condor_config_val").write_text("#!/bin/sh\nexec sleep 1000\n")
    answer = hadelect("check pool", "--within", "0.5")
    assert answer.code == 1
    assert "warning: 127.0.0.1 does not answer condor_config_val" in answer.out


def test_htcondor_is_not_checked_for_another_scheduler_even_if_it_is_installed(
    pool: StandInPool, hadelect: Terminal, condor: Path
) -> None:
    assert condor.exists()
    answer = hadelect(
        "check pool", "--set", "HAD_CONTROLLEE=SLURMCTLD", "--set", "SLURMCTLD=/bin/sh"
    )
    assert "HTCondor" not in answer.out


ADDRESSES = {"cm1": "10.0.0.101", "cm2": "10.0.0.102"}
COVERED = {"DAEMON_LIST": "MASTER, COLLECTOR", "COLLECTOR_HOST": "collector1, collector2:9618"}


@pytest.mark.parametrize(
    ("ip", "changes", "warning"),
    [
        ("10.0.0.102", {}, ""),
        ("10.0.0.2", {}, "NETWORK_INTERFACE = 10.0.0.102 there"),
        ("10.0.0.102", {"COLLECTOR_HOST": "collector1, cm2"}, "lacks the name of 10.0.0.102"),
        ("10.0.0.102", {"COLLECTOR_HOST_FOR_NEGOTIATOR": "cm2"}, "is not the name of 10.0.0.102"),
    ],
)
def test_a_collector_with_an_address_must_be_used_by_that_address(ip, changes, warning) -> None:
    known = KNOWN | {f"collector{n}": frozenset({f"10.0.0.10{n}"}) for n in (1, 2)}
    first, second = ({**COVERED, "COLLECTOR_HOST_FOR_NEGOTIATOR": f"collector{n}"} for n in (1, 2))
    machines = [
        Machine("cm1.example.org", "10.0.0.101", first),
        Machine("cm2.example.org", ip, second | changes),
    ]
    warnings = judge_machines(["cm1", "cm2"], machines, known, ADDRESSES).warnings
    assert [warning in text for text in warnings] == [True] * bool(warning)
