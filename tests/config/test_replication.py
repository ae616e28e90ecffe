"""The variables of replication."""

from collections.abc import Callable
from pathlib import Path

import pytest

from hadelect.config import own_entry
from hadelect.config.errors import ConfigError
from hadelect.config.load import load, load_replication
from hadelect.config.model import Config
from hadelect.config.schema import Change
from hadelect.startup.reload import differences, reloaded
from hadelect.state_dir.membership import rules_of

USE = (
    "HAD_USE_REPLICATION = true",
    "REPLICATION_LIST = 127.0.0.1:6001, 127.0.0.1:6002, 127.0.0.1:6003",
    "STATE_FILE = /srv/sched/state, /srv/sched/log",
)
type Loaded = Callable[..., Config]


def refused(loaded: Loaded, *sets: str) -> str:
    with pytest.raises(ConfigError) as error:
        loaded(*sets)
    return "\n".join(error.value.problems)


def test_without_had_use_replication_its_variables_are_not_checked(loaded: Loaded) -> None:
    config = loaded("REPLICATION_LIST = elsewhere:1")
    assert config.replication is None
    assert not [line for line in config.warnings if "REPLICATION" in line]


def test_the_settings_of_replication_are_read(loaded: Loaded, tmp_path: Path) -> None:
    """A member's entry has the same position in REPLICATION_LIST as in HAD_LIST."""
    config = loaded(*USE, "REPLICATION_LOG = /tmp/r.log", "REPLICATION_COMPRESSION = zstd")
    found = config.replication
    assert found is not None
    assert found.me.name == "127.0.0.1:6001"
    assert found.roots == (Path("/srv/sched/state"), Path("/srv/sched/log"))
    assert (found.max_lag, found.keep, found.compression) == (300.0, 10, "zstd")
    assert found.log.path == Path("/tmp/r.log")
    assert config.replication_socket == tmp_path / "state/replication.sock"


@pytest.mark.parametrize(
    ("ports", "change"), [((6001, 6004, 6003), Change.LIVE), ((6004, 6002, 6003), Change.RESTART)]
)
def test_only_its_own_address_needs_a_restart(
    loaded: Loaded, ports: tuple[int, ...], change: Change
) -> None:
    """Each peer announces the address of its replication daemon in its Hello."""
    daemons = ", ".join(f"127.0.0.1:{port}" for port in ports)
    new = loaded(*USE, f"REPLICATION_LIST = {daemons}")
    (found,) = differences(loaded(*USE), new)
    assert (found.name, found.change) == ("REPLICATION_LIST", change)


def test_the_daemon_finds_itself_by_its_own_port(valid_conf: Path) -> None:
    """The position of that port in REPLICATION_LIST gives the member in HAD_LIST."""
    assert load_replication(valid_conf, USE, {}, port=6003).me.name == "127.0.0.1:5003"
    with_args = (*USE, "REPLICATION_ARGS = -p 6002")
    assert load_replication(valid_conf, with_args, {}).me.name == "127.0.0.1:5002"
    named = load_replication(valid_conf, USE, {}, member="127.0.0.1:5002")
    assert named.replication is not None
    assert named.replication.me.name == "127.0.0.1:6002"


@pytest.mark.parametrize(
    ("port", "sets", "words"),
    [
        (6009, USE, "no entry with port 6009"),
        (6001, ("REPLICATION_LIST = 127.0.0.1:6001",), "HAD_USE_REPLICATION = false .*nothing is"),
        (6001, (*USE, "HAD_MEMBER = 127.0.0.1:5002"), "another port than -p 6001"),
        (6001, (*USE, "REPLICATION_ARGS = -q"), "REPLICATION_ARGS"),
    ],
)
def test_a_daemon_that_cannot_find_its_entry_is_refused_with_the_reason(
    valid_conf: Path, port: int, sets: tuple[str, ...], words: str
) -> None:
    if words == "REPLICATION_ARGS":
        with pytest.raises(ConfigError, match="-q"):
            load_replication(valid_conf, sets, {})
        return
    with pytest.raises(ConfigError, match=words):
        load_replication(valid_conf, sets, {}, port=port)


def test_an_unresolved_name_is_a_temporary_error_unless_there_is_another_mistake(
    valid_conf: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(own_entry, "resolve_within_limit", lambda _: {})
    sets = (*USE, "REPLICATION_LIST = r1:6001, r2:6001, r3:6001", "REPLICATION_ARGS = -p 6001")
    with pytest.raises(ConfigError, match="r1.* cannot be resolved") as error:
        load_replication(valid_conf, sets, {})
    assert error.value.passing
    with pytest.raises(ConfigError, match="REPLICATION_INTERVAL = x") as error:
        load_replication(valid_conf, (*sets, "REPLICATION_INTERVAL = x"), {})
    assert (len(error.value.problems), error.value.passing) == (2, False)


@pytest.mark.parametrize(
    ("setting", "words"),
    [
        ("REPLICATION_LIST = 127.0.0.1:6001", "one entry for each of the 3"),
        (
            "REPLICATION_LIST = 127.0.0.1:5001, 127.0.0.1:6002, 127.0.0.1:6003",
            "127.0.0.1:5001 is listed already",
        ),
        ("STATE_FILE = relative", "absolute path"),
        ("STATE_FILE = /proc", "/proc is a mount point"),
        ("STATE_FILE = /", "/ is a mount point"),
        ("STATE_FILE = /srv/a, /srv/a/b", "overlap"),
        ("STATE_FILE = /srv/a/../b", "must not contain"),
        ("STATE_FILE = $(HAD_STATE_DIR)/x", "HAD_STATE_DIR"),
        ("STATE_FILE = $(SLURM_STATE)/jobs", "SLURM_STATE is not defined"),
        ("STATE_FILE = $(NOTHING:)", "required"),
        ("HAD_LOG = /srv/sched/state/had.log", "HAD_LOG (/srv/sched/state/had.log) lies in /srv"),
        ("REPLICATION_LOG = /srv/sched/log/r", "REPLICATION_LOG (/srv/sched/log/r) lies in /srv"),
        ("REPLICATION_LOG = /proc/x/r", "cannot be written"),
        ("REPLICATION_SNAPSHOT_COMMAND = scontrol x", "full path"),
        ("REPLICATION_HTTP_ADDRESS = :9460", "port 9460 is already used by HAD_HTTP_ADDRESS"),
        ("REPLICATION_KEY_FILE = /nowhere/key", "cannot be read"),
        ("REPLICATION_MAX_LAG = soon", "must be seconds"),
    ],
)
def test_an_invalid_setting_is_refused_with_the_reason(
    loaded: Loaded, setting: str, words: str
) -> None:
    assert words in refused(loaded, *USE, setting)


def test_a_symbolic_link_is_refused_as_state_file(loaded: Loaded, tmp_path: Path) -> None:
    """An exchange of the state would replace the link, and not its target."""
    (tmp_path / "link").symlink_to(tmp_path)
    assert "is a symbolic link" in refused(loaded, *USE, f"STATE_FILE = {tmp_path}/link")


def test_a_missing_parent_of_the_state_is_only_a_warning(loaded: Loaded, tmp_path: Path) -> None:
    """HAD starts without the directory of the state; the replication daemon would not."""
    warned = "\n".join(loaded(*USE, f"STATE_FILE = {tmp_path}/later/state").warnings)
    assert f"{tmp_path}/later is not there: the replication daemon will not start" in warned
    fine = loaded(*USE, f"STATE_FILE = {tmp_path}/jobs").warnings
    assert not [line for line in fine if "STATE_FILE" in line]


def test_a_key_file_must_be_private_and_long_enough(loaded: Loaded, tmp_path: Path) -> None:
    key = tmp_path / "key"
    key.write_bytes(b"x" * 32)
    key.chmod(0o644)
    assert "other users than its owner" in refused(loaded, *USE, f"REPLICATION_KEY_FILE = {key}")
    key.chmod(0o600)
    assert loaded(*USE, f"REPLICATION_KEY_FILE = {key}").replication is not None
    key.write_bytes(b"short")
    assert "at least 16 bytes" in refused(loaded, *USE, f"REPLICATION_KEY_FILE = {key}")


def test_replication_over_a_network_without_key_and_tls_gets_a_warning(valid_conf: Path) -> None:
    """Anybody who reaches the port could pretend to be a member."""
    outside = (
        "HAD_LIST = 10.1.1.1:5001, 10.1.1.2:5001",
        "HAD_ARBITRATION = none",
        "HAD_USE_REPLICATION = true",
        "REPLICATION_LIST = 10.1.1.1:6001, 10.1.1.2:6001",
        "HAD_ALLOW_INSECURE = true",
    )
    warned = "\n".join(load(valid_conf, outside, {}, member="10.1.1.1:5001").warnings)
    assert "REPLICATION_KEY_FILE" in warned


def test_a_reload_changes_the_limits_but_not_what_is_replicated(loaded: Loaded) -> None:
    old = loaded(*USE)
    new = loaded(*USE, "STATE_FILE = /srv/other", "REPLICATION_RATE_LIMIT = 1 MB")
    merged = reloaded(old, new).replication
    assert merged is not None
    assert old.replication is not None
    assert merged.roots == old.replication.roots
    assert merged.rate_limit == 2**20
    assert reloaded(old, loaded()).replication == old.replication


def test_a_witness_knows_how_old_a_copy_may_be(loaded: Loaded) -> None:
    """A witness has no copy, but its `status` judges the copies of the other members."""
    witness = ("HAD_WITNESS_LIST = 127.0.0.1:5004", "HAD_ARGS = -p 5004")
    config = loaded(*USE, *witness, "HAD_ARBITRATION = majority", "REPLICATION_MAX_LAG = 70")
    assert rules_of(config).max_lag_ms == 70_000


@pytest.mark.parametrize("replicates", [False, True])
def test_a_witness_knows_whether_the_state_is_shared(loaded: Loaded, replicates: bool) -> None:
    """Its `status` warns of a late write only if the state is shared."""
    witness = ("HAD_WITNESS_LIST = 127.0.0.1:5004", "HAD_ARGS = -p 5004")
    state = USE if replicates else ("STATE_FILE = /srv/sched/state",)
    config = loaded(*state, *witness, "HAD_ARBITRATION = majority")
    assert rules_of(config).shares_state is not replicates
