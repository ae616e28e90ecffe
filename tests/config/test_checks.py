"""Settings that cannot work are errors with a remedy. Doubtful settings are warnings."""

from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from hadelect.config.errors import ConfigError
from hadelect.config.load import load
from hadelect.config.schema import VARIABLES
from hadelect.schedulers.table import background_warnings
from tests.config.conftest import Load

REMOTE = "HAD_LIST=127.0.0.1:5001 cm2:5001"

SLURM = ("HAD_CONTROLLEE=SLURMCTLD", "SLURMCTLD=/bin/sleep")


@pytest.mark.parametrize(
    ("sets", "said"),
    [
        (["HAD_LIST="], "HAD_LIST: required"),
        (["HAD_LIST=, ,"], "HAD_LIST = , ,: required"),
        (["HAD_UNFIT_COOLDOWN=$(NONE)"], "must be seconds from 0 to 604800 (NONE is not defined)"),
        (["HAD_LIST=127.0.0.1:5001 127.0.0.1:5001"], "127.0.0.1:5001 is listed 2 times"),
        (["HAD_WITNESS_LIST=127.0.0.1:5001"], "HAD_WITNESS_LIST = 127.0.0.1:5001: 127.0.0.1:5001"),
        (
            ["HAD_LIST=<127.0.0.1:9618?sock=had>"],
            "write HAD_LIST = 127.0.0.1:51450 and HAD_ARGS = -p 51450",
        ),
        (
            ["HAD_LIST=a:$(SHARED_PORT_PORT), [::1]:9618"],
            "write HAD_LIST = a:51450, [::1]:51450 and HAD_ARGS = -p 51450",
        ),
        (
            ["HAD_LIST=a:7 b:7", "SHARED_PORT_PORT=7", "HAD_USE_SHARED_PORT=True", *SLURM],
            "write HAD_LIST = a:51450, b:51450",
        ),
        (
            ["HAD_USE_REPLICATION=true", "REPLICATION_LIST=a:9618,b:9618,c:9618"],
            "b:41450, c:41450 and REPLICATION_ARGS = -p 41450",
        ),
        (
            ["HAD_LIST=[::1]:5001 [0::1]:5001"],
            "[::1]:5001 and [0::1]:5001 are the same member; remove [0::1]:5001",
        ),
        (["HAD_ARGS=-sock had"], "a shared port is not understood"),
        (["HAD_ARGS=-sock had", "HAD_LIST=[::1]:7 127.0.0.1:7"], "own: HAD_ARGS = -p 7"),
        (["HAD_ARGS=-p 6000"], "no entry with port 6000"),
        (["HAD_ARGS="], "could both be this member"),
        (
            ["HAD_LIST=127.0.0.1:5001, 127.0.0.1:5002 # ours"],
            "put the comment on a line of its own",
        ),
        (['HAD_LIST="127.0.0.1:5001, 127.0.0.1:5002"'], "remove the quotes"),
        (["HAD_LIST=127.0.0.1:5001; 127.0.0.1:5002"], "separate entries by commas"),
        (["HAD_LIST=127.0.0.1:5001 | 127.0.0.1:5002"], "separate entries by commas"),
        (['HAD_ARBITRATION="majority"'], "must be none or majority or lock; remove the quotes"),
        (["HAD_ARBITRATION=majority # safe"], "put the comment on a line of its own"),
        (['NEGOTIATOR="/bin/sleep"'], "must be an absolute path; remove the quotes"),
        (['NEGOTIATOR_ENVIRONMENT="A=1" # s'], "double quote is missing; put the comment"),
        (
            ["HAD_STATE_DIR=/var/lib/x # here"],
            "must be a path without a comment; put the comment on a line",
        ),
        (["HAD_MEMBER=cm9:1"], "cm9:1 is not among the members (127.0.0.1:5001"),
        (["HAD_HEARTBEAT_INTERVAL=1"], "must be at least 4 x HAD_HEARTBEAT_INTERVAL (1) = 4"),
        (
            ["HAD_LEASE_DURATION=1", "HAD_HEARTBEAT_INTERVAL=0.5"],
            "lower HAD_HEARTBEAT_INTERVAL to 0.25 or less",
        ),
        (["HAD_LEASE_MARGIN=1.5"], "must be less than half of the lease (3)"),
        (["HAD_LEASE_MARGIN=0"], "must be seconds from 0.001"),
        (["HAD_LEASE_DURATION=0.52", "HAD_HEARTBEAT_INTERVAL=0.14"], "and the margin (0.25)"),
        (["HAD_HEARTBEAT_INTERVAL=0"], "must be seconds from 0.01 to 600"),
        (["HAD_HEARTBEAT_INTERVAL=-1"], "must be seconds from 0.01 to 600"),
        (["HAD_RESTART_LIMIT=1.5"], "must be a whole number from 0 to 1000"),
        (["HAD_ARBITRATION=quorum"], "must be none or majority or lock"),
        (["HAD_PRESET=slow"], "must be default or fast"),
        (["HAD_CONTROLLEE=a b"], "must be letters, digits and _"),
        (["HAD_CONTROLLEE=HAD"], "not HAD or REPLICATION"),
        (['HAD_CONTROLLEE="SLURMCTLD"'], "not HAD or REPLICATION; remove the quotes"),
        ([REMOTE], "members on other hosts need TLS; let `hadelect init` set it up"),
        ([REMOTE, "HOSTALLOW_ADMINISTRATOR=cm2"], "add the line `HAD_ALLOW_INSECURE = true`"),
        ([REMOTE, "ALLOW_DAEMON=cm2"], "add the line `HAD_ALLOW_INSECURE = true`"),
        ([REMOTE, "HOSTALLOW_DAEMON=*", "HAD_ALLOW_INSECURE=false"], "need TLS"),
        (["HAD_TLS_CERT=/etc/passwd"], "needs HAD_TLS_KEY, HAD_TLS_CA too"),
        (["HAD_TLS_CERT=/none"], "must be a file that can be read"),
        (["NEGOTIATOR=/none"], "does not exist; install it on this machine, or correct NEGOTIATOR"),
        (["NEGOTIATOR="], "name another scheduler, such as HAD_CONTROLLEE = SLURMCTLD"),
        (["NEGOTIATOR=/etc"], "this program does not exist"),
        (["NEGOTIATOR=/etc/passwd"], "this program is not executable; chmod +x /etc/passwd"),
        (["NEGOTIATOR=sleep"], "NEGOTIATOR = sleep: must be an absolute path"),
        (["HAD_CONTROLLEE=X"], "X: required: the path of the scheduler's program"),
        (["NEGOTIATOR_USER=nobody-at-all"], "no such user on this host"),
        (['NEGOTIATOR_ARGS="'], "a quote is not closed"),
        (["HAD_FENCE_TREE=subreaper"], "the line `HAD_ALLOW_UNFENCED = true`"),
        (["HAD_FENCE_TREE=cgroup"], "the line `HAD_ALLOW_UNFENCED = true`"),
        (["MAX_HAD_LOG=-1"], "must be bytes, such as 640000 or 10 MB"),
        (["MAX_HAD_LOG=" + "9" * 310], "must be bytes, such as 640000 or 10 MB"),
        (["HAD_LOG=/tmp"], "HAD_LOG = /tmp: must be a file, but is a directory"),
        (["HAD_STATE_DIR=here"], "HAD_STATE_DIR = here: must be an absolute path"),
        (["HAD_CONTROL_SOCKET=/" + "a" * 200], "must be at most 107 bytes"),
        (["HAD_LIST=" + " ".join(f"127.0.0.1:{5001 + i}" for i in range(65))], "at most 64"),
        (["HAD_LOG=$RANDOM_CHOICE(/a,/b)"], "$RANDOM_CHOICE() is not understood"),
        (["HAD_POOL=$(HAD_POOL2)", "HAD_POOL2=$(HAD_POOL)"], "refers to itself"),
        (["HAD_POOL=a\x00b"], "must not contain control characters"),
        (["HAD_LIST=$(CM1):5001"], "(CM1 is not defined)"),
        (["HAD_POOL=Physik\u00a0Pool"], "must be 1 to 255 characters that can be printed"),
        (["HAD_POOL=" + 256 * "x"], "must be 1 to 255 characters that can be printed"),
        (["nonsense"], "--set: nonsense: no value; write --set NAME=VALUE"),
        (["a b=c"], "a name may have only letters, digits"),
    ],
)
def test_an_invalid_setting_is_refused_in_one_line_with_a_remedy(
    loaded: Load, sets: list[str], said: str
) -> None:
    with pytest.raises(ConfigError) as error:
        loaded(*sets)
    assert said in "\n".join(error.value.problems)
    assert all("\n" not in problem and "; " in problem for problem in error.value.problems)


@pytest.mark.parametrize(
    ("sets", "said"),
    [
        (["HAD_LEASE_DURATON=3"], "no such variable; did you mean HAD_LEASE_DURATION?"),
        (["had_use_primery=1"], "did you mean HAD_USE_PRIMARY?"),
        (["REPLICATION_LISTE=1"], "did you mean REPLICATION_LIST?"),
        (["SCHEDULER_USER=nobody"], "did you mean NEGOTIATOR_USER?"),
        ([*SLURM, "NEGOTIATOR_READY=/bin/true"], "did you mean SLURMCTLD_READY?"),
        (["HAD_LEASE=9"], "did you mean HAD_LEASE_DURATION?"),
        (["HAD_ZZZZZZZZZZZZZZ=1"], "no such variable; remove it"),
        (["HAD_HEARTBEET=1"], "did you mean HAD_HEARTBEAT_INTERVAL?"),
        (["HAD_RESTARTS=1"], "did you mean HAD_RESTART_LIMIT?"),
        (["HAD_PORT=5001"], "did you mean HAD_ARGS = -p PORT?"),
        (["HAD_ARBITRATION=majority", "HAD_LIST=127.0.0.1:5001 127.0.0.1:5002"], "survives no"),
        (
            [
                "HAD_ARBITRATION=majority",
                "HAD_LIST=127.0.0.1:5001",
                "HAD_WITNESS_LIST=127.0.0.1:5002",
            ],
            "survives no",
        ),
        (
            ["HAD_ARBITRATION=majority", "HAD_PRESET=fast", "HAD_LEASE_DURATION=0.8"],
            "less than 1 s",
        ),
        (
            ["HAD_ARBITRATION=majority", "HAD_LEASE_DURATION=60"],
            "15 is used (heartbeat 0.5, margin 2.5)",
        ),
        (["HAD_ARBITRATION=majority", "HAD_LEASE_MARGIN=0.1"], "0.5 is used, a sixth of the lease"),
        (["HAD_WITNESS_LIST=127.0.0.1:5004"], "does not prevent a split brain"),
        (["HAD_LEASE_MARGIN=0.05"], "0.25 or more is advised"),
        (["HAD_PRE_START=/bin/true"], "no hook undoes its changes"),
        (["NEGOTIATOR_CHECK=/bin/true", "NEGOTIATOR_CHECK_TIMEOUT=11"], "delays the next one"),
        (["NEGOTIATOR_CHECK_INTERVAL=11"], "has no effect without NEGOTIATOR_CHECK"),
        (["HAD_FENCE_COMMAND=/bin/true", "HAD_ARBITRATION=majority"], "not used in mode majority"),
        (["HAD_USE_REPLICATION=true", "REPLICATION_LIST=a:1,b:1,c:1"], "the hosts of HAD_LIST"),
        (["HAD_USE_SHARED_PORT=True"], "HAD_USE_SHARED_PORT has no effect"),
        (["NEGOTIATOR_ARGS=-f\u00a060"], "has a special space character"),
        (["NEGOTIATOR_ARGS=\u2013f"], "a dash that is not a minus"),
        (["NEGOTIATOR_ARGS=60 # s"], "put the comment on a line of its own"),
        (["NEGOTIATOR_ENVIRONMENT=A=1 # s"], "# and what follows are part of the value"),
        (["HAD_POOL=physics  # ours"], "# and what follows are part of the value"),
        ([*SLURM, "SLURMCTLD_STOP_TIMOUT=60"], "did you mean SLURMCTLD_STOP_TIMEOUT?"),
    ],
)
def test_a_doubtful_setting_gets_one_warning(loaded: Load, sets: list[str], said: str) -> None:
    assert "\n".join(loaded(*sets).warnings).count(said) == 1


@pytest.mark.parametrize(
    "sets",
    [
        ["HAD_PORT=5001", "HAD_ARGS=-p $(HAD_PORT)"],
        ["HAD_FIPS_MODE=1", "HAD_SOCKET_NAME=had", "HAD=/usr/sbin/condor_had"],
        ["NEGOTIATOR_INTERVAL=60", "SCHEDD_NAME=x", "DAEMON_LIST=MASTER HAD"],
        ["HAD_USE_SHARED_PORT=false"],
        ["HAD_POOL=physics#2", "NEGOTIATOR_ARGS=-c 'date # now'"],
        ["NEGOTIATOR_ENVIRONMENT=\"A=1 B='x # y'\""],
        [*SLURM, "SLURMCTLD_HOME=/x", "SLURMCTLD_PIDFILE=/x"],
        [*SLURM, "HAD_LIST=127.0.0.1:9618", "HAD_ARGS=-p 9618"],
        ["COLLECTOR_PORT=9620", "HAD_LIST=127.0.0.1:9618", "HAD_ARGS=-p 9618"],
        ["HAD.HAD_DEBUG=D_FULLDEBUG"],
        [REMOTE, "HAD_ALLOW_INSECURE=true"],
        ["HAD_ARBITRATION=majority"],
        ["HAD_ARBITRATION=majority", "HAD_LIST=127.0.0.1:5001"],
        ["HAD_LIST=127.0.0.1:5001 localhost:5002 [::1]:5003"],
    ],
)
def test_valid_settings_and_those_of_other_programs_get_no_warning(
    loaded: Load, sets: list[str]
) -> None:
    assert loaded(*sets).warnings == ()


def test_the_shared_port_is_refused_even_if_had_has_run_on_it(loaded: Load, tmp_path: Path) -> None:
    (tmp_path / "election.record").touch()
    with pytest.raises(ConfigError, match="names a shared port"):
        loaded(f"HAD_STATE_DIR={tmp_path}", "HAD_LIST=127.0.0.1:9618", "HAD_ARGS=-p 9618")


@pytest.mark.parametrize(
    "name", ["NEGOTIATOR", "NEGOTIATOR_CHECK", "HAD_POST_STOP", "NEGOTIATOR_USER"]
)
def test_a_missing_program_or_user_is_a_temporary_error_once_the_member_has_run(
    loaded: Load, tmp_path: Path, name: str
) -> None:
    """After a boot, a mount or the directory service may come late."""

    def is_passing(*more: str) -> bool:
        with pytest.raises(ConfigError) as error:
            loaded(f"HAD_STATE_DIR={tmp_path}", f"{name}=/not/mounted", *more)
        return error.value.passing

    assert not is_passing()
    (tmp_path / "election.record").touch()
    assert is_passing()
    assert not is_passing("HAD_RESTART_LIMIT=x")


def test_the_shared_port_is_one_error_for_all_entries_and_no_warning(loaded: Load) -> None:
    with pytest.raises(ConfigError) as error:
        loaded("HAD_LIST=a:9618 b:9618 c:9618", "HAD_USE_SHARED_PORT=TRUE", "HAD_ARGS=-sock had")
    assert len(error.value.problems) == 1
    assert not error.value.warnings


@pytest.mark.parametrize(
    ("text", "named"),
    [
        ("DAEMON_LIST = MASTER, COLLECTOR, HAD, Negotiator", "HAD and NEGOTIATOR"),
        ("use ROLE : CentralManager", "NEGOTIATOR"),
        ("DAEMON_LIST = MASTER, COLLECTOR", ""),
        ("MASTER_HA_LIST = NEGOTIATOR", "NEGOTIATOR"),
    ],
)
def test_a_scheduler_that_condor_master_also_starts_gets_a_warning(
    valid_conf: Path, text: str, named: str
) -> None:
    """condor_master reads the included file, too, and starts what its DAEMON_LIST names."""
    (valid_conf.parent / "ha").write_text(text)
    valid_conf.write_text(f"{valid_conf.read_text()}include : ha\n")
    variable = "MASTER_HA_LIST" if "HA_LIST" in text else "DAEMON_LIST"
    expected = [
        f"{valid_conf.parent}/ha:1: {variable}: condor_master starts {named} beside hadelect"
    ]
    warnings = load(valid_conf, [], {}).warnings
    assert [warning.partition(";")[0] for warning in warnings] == (expected if named else [])


def test_daemon_list_may_name_a_scheduler_that_is_started_by_commands(valid_conf: Path) -> None:
    """NEGOTIATOR_START may ask condor_master to start the negotiator."""
    (valid_conf.parent / "ha").write_text("DAEMON_LIST = MASTER, NEGOTIATOR")
    valid_conf.write_text(f"{valid_conf.read_text()}include : ha\nNEGOTIATOR =\n")
    sets = [f"NEGOTIATOR_{name}=/bin/true" for name in ("START", "STOP", "STATUS", "KILL")]
    assert load(valid_conf, sets, {}).warnings == ()


@pytest.mark.parametrize("program", ["condor_negotiator", "slurmdbd", "pbs_server"])
def test_a_program_that_daemonises_gets_advice_to_stay_in_the_foreground(
    loaded: Load, tmp_path_factory: pytest.TempPathFactory, program: str
) -> None:
    path = tmp_path_factory.mktemp("bin") / program
    path.write_text("#!/bin/sh\n")
    path.chmod(0o755)
    option = "-f" if program.startswith("condor_") else "-D"
    (warning,) = background_warnings(loaded(f"NEGOTIATOR={path}"))
    assert f"add {option} to NEGOTIATOR_ARGS" in warning
    assert not [*background_warnings(loaded(f"NEGOTIATOR={path}", f"NEGOTIATOR_ARGS={option} -x"))]


NAMES = [row.name.replace("<X>", "NEGOTIATOR") for row in VARIABLES]
VALUES = st.text(max_size=20) | st.sampled_from(
    [
        *("", "0", "-1", "1", "3", "0.001", "1e9", "x", "true", "/x", "x:1", "[::1]:1", "a b"),
        *('"', "'", "$(HAD_LIST)", "$(X", "$F(x)", "-p 5002", "\0", "\udcff", "é", "1 # c"),
    ]
)


@pytest.mark.full
@settings(suppress_health_check=[HealthCheck.function_scoped_fixture], max_examples=200)
@given(st.lists(st.tuples(st.sampled_from(NAMES), VALUES), max_size=5))
def test_any_value_gives_a_valid_configuration_or_a_config_error(
    loaded: Load, pairs: list[tuple[str, str]]
) -> None:
    resolvable = [pair for pair in pairs if pair[0] not in {"HAD_LIST", "HAD_WITNESS_LIST"}]
    try:
        config = loaded(*(f"{name}={value}" for name, value in resolvable))
    except ConfigError:
        return
    assert config.lease >= 4 * config.heartbeat
    assert 0 < config.margin < config.lease / 2


@pytest.mark.parametrize(
    ("lease", "heartbeat", "margin"),
    [(3, 0.5, 0.5), (1.2, 0.2, 0.25), (0.6, 0.1, 0.25), (0.48, 0.08, 0.08), (0.12, 0.02, 0.02)],
)
def test_a_short_lease_shortens_the_default_heartbeat_and_margin(
    loaded: Load, lease, heartbeat, margin
) -> None:
    config = loaded(f"HAD_LEASE_DURATION={lease}")
    assert (config.heartbeat, config.margin) == pytest.approx((heartbeat, margin))


@pytest.mark.parametrize(
    "lines",
    [
        "CM1 = 127.0.0.1:5001 # ours\nHAD_LIST = $(CM1), 127.0.0.1:5002",
        "CM1 = 127.0.0.1:5001 # ours\nHEADS = $(CM1)\nHAD_LIST = $(HEADS)",
        "CM1 = 3 # seconds\nHAD_LIST = 127.0.0.1:5001\nHAD_LEASE_DURATION = $(CM1)",
    ],
)
def test_a_comment_is_reported_at_the_line_that_has_it(tmp_path, lines):
    file = tmp_path / "hadelect.conf"
    file.write_text(f"{lines}\nHAD_MEMBER = 127.0.0.1:5001\nNEGOTIATOR = /bin/sleep\n")
    with pytest.raises(ConfigError) as refused:
        load(file, [], {})
    assert refused.value.problems[0].startswith(f"{file}:1: ")
    assert "(by CM1)" in refused.value.problems[0]


@pytest.mark.parametrize(
    ("value", "said"),
    [
        ("/bin/sleep 1000", "/bin/sleep …: has arguments; move them to NEGOTIATOR_ARGS"),
        ("/bin/sleep # a trial", "/bin/sleep …: has a comment"),
        ("/usr/bin copy/sleep", "/usr/bin …: this program does not exist"),
    ],
)
def test_an_existing_path_is_not_called_missing(loaded: Load, value: str, said: str) -> None:
    with pytest.raises(ConfigError) as error:
        loaded(f"NEGOTIATOR={value}")
    (problem,) = error.value.problems
    assert said in problem
