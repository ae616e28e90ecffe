"""From files, environment and command line to one Config."""

import re
from pathlib import Path

import pytest

from hadelect.config import places, schema
from hadelect.config.errors import ConfigError
from hadelect.config.load import load, load_monitor, load_pool
from hadelect.config.model import Address, TlsSpec
from tests.config.conftest import Load

SAMPLE = Path(__file__).parent / "condor_config.local.ha_central_manager"
CM1, CM2 = Address("cm1.wisc.edu:51450", "cm1.wisc.edu", 51450), "cm2.wisc.edu:51450"


def written_to(directory: Path) -> list[str]:
    """Return settings that replace the sample's directories, to which only root may write."""
    return [f"HAD_STATE_DIR={directory}", f"LOG={directory}"]


def test_the_sample_of_htcondors_manual_loads_with_one_more_line(tmp_path: Path) -> None:
    path = tmp_path / "hadelect.conf"
    path.write_text(f"{SAMPLE.read_text()}SBIN = {tmp_path}\n")
    (tmp_path / "condor_negotiator").symlink_to("/bin/sleep")
    with pytest.raises(ConfigError) as error:
        load(path, written_to(tmp_path), {}, member=CM1.name)
    command, line = re.findall("`(.*?)`", "".join(error.value.problems))
    assert command == "hadelect init"
    path.write_text(f"{path.read_text()}{line}\n")
    config = load(path, written_to(tmp_path), {}, member=CM1.name)
    assert config.me == CM1
    assert [entry.name for entry in config.members] == [CM1.name, CM2]
    assert config.use_primary
    assert config.connection_timeout == 2
    assert config.log.debug
    assert config.log.max_bytes == 640_000
    assert config.arbitration == "none"
    assert dict(config.values)["REPLICATION_LIST"] == "cm1.wisc.edu:41450, cm2.wisc.edu:41450"
    assert not any("no such variable" in line for line in config.warnings)
    assert config.replication is not None
    assert [str(root) for root in config.replication.roots] == [
        "/var/lib/condor/spool/Accountantnew.log"
    ]


def test_without_htcondor_the_sample_also_lacks_the_negotiator(tmp_path: Path) -> None:
    with pytest.raises(ConfigError) as error:
        load(
            SAMPLE,
            [*written_to(tmp_path), "SBIN=/none", "HAD_ALLOW_INSECURE=true"],
            {},
            member=CM1.name,
        )
    (problem,) = error.value.problems
    assert problem == (
        f"{SAMPLE}: NEGOTIATOR = /none/condor_negotiator (by default): this program does not exist;"
        " set NEGOTIATOR, or name another scheduler, such as HAD_CONTROLLEE = SLURMCTLD"
    )


def test_lines_behind_an_include_win_against_htcondors_files(valid_conf: Path) -> None:
    theirs = valid_conf.parent / "condor"
    (theirs / "config.d").mkdir(parents=True)
    (theirs / "condor_config").write_text(f"LOCAL_CONFIG_DIR = {theirs}/config.d\n")
    (theirs / "config.d/10").write_text("HAD_RESTART_LIMIT = 5\nHAD_POOL = $(HAD_POOL)x\n")
    more = f"HAD_POOL = p\ninclude : {theirs}/condor_config\nHAD_RESTART_LIMIT = 7\n"
    valid_conf.write_text(valid_conf.read_text() + more)
    config = load(valid_conf, [], {})
    assert (config.restart_limit, config.pool) == (7, "px")


def test_a_file_that_includes_htcondors_files_loads_but_needs_tls_or_consent(
    tmp_path: Path,
) -> None:
    """Release 0.2.0 advised such a file of three lines."""
    (tmp_path / "config.d").mkdir()
    (tmp_path / "condor_config").write_text(
        f"LOCAL_DIR = /var\nSPOOL = /var/spool/condor\nLOCAL_CONFIG_DIR = {tmp_path}/config.d\n"
    )
    section = "".join(
        line for line in SAMPLE.read_text().splitlines(keepends=True) if "HOSTALLOW" not in line
    )
    (tmp_path / "config.d" / "30-ha.config").write_text(section)
    path = tmp_path / "hadelect.conf"
    path.write_text("include : condor_config\nNEGOTIATOR_ARGS = -f\nHAD_ALLOW_INSECURE = true\n")
    (tmp_path / "condor_negotiator").symlink_to("/bin/sleep")
    config = load(path, [*written_to(tmp_path), f"SBIN={tmp_path}"], {}, member=CM1.name)
    assert [entry.name for entry in config.members] == [CM1.name, CM2]
    assert config.controllee.argv == (f"{tmp_path}/condor_negotiator", "-f")
    assert config.allow_insecure
    assert config.replication is not None
    assert str(config.replication.roots[0]) == "/var/spool/condor/Accountantnew.log"
    with pytest.raises(ConfigError, match="members on other hosts need TLS"):
        load(path, ["NEGOTIATOR=/bin/sleep", "HAD_ALLOW_INSECURE="], {}, member=CM1.name)


def test_the_default_spool_is_that_of_the_installed_package(
    valid_conf: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Debian and the RPM use different directories. With the wrong one, nothing is replicated."""
    spool = valid_conf.parent / "spool"
    monkeypatch.setattr(schema, "SPOOLS", (str(spool), "/rpm"))
    assert dict(load(valid_conf, [], {}).values)["STATE_FILE"] == "/rpm/Accountantnew.log"
    spool.mkdir()
    assert dict(load(valid_conf, [], {}).values)["STATE_FILE"] == f"{spool}/Accountantnew.log"


def test_unset_variables_have_their_documented_defaults(valid_conf: Path) -> None:
    config = load(valid_conf, [], {})
    assert (config.heartbeat, config.lease, config.margin) == (0.5, 3.0, 0.5)
    assert (config.use_primary, config.pool) == (False, "hadelect")
    assert config.connection_timeout == 5
    assert config.http_address == ("", 9460)
    assert config.control_socket == config.state_dir / "control.sock"
    assert (config.restart_limit, config.restart_window, config.unfit_cooldown) == (3, 300, 360)
    assert (config.fence_tree, config.allow_unfenced, config.allow_insecure) == (
        "auto",
        False,
        False,
    )
    assert config.controllee.argv == ("/bin/sleep", "1000")
    assert (config.controllee.stop_signal, config.controllee.stop_timeout) == (15, 10)
    assert (config.log.path, config.log.max_bytes, config.log.debug) == (None, 10 * 2**20, False)
    assert config.tls is None
    assert config.warnings == ()


def test_set_wins_over_the_environment_over_config_d_over_the_file(tmp_path: Path) -> None:
    (tmp_path / "config.d").mkdir()
    base = f"HAD_STATE_DIR = {tmp_path}\nHAD_LIST = 127.0.0.1:1\nNEGOTIATOR = /bin/sleep\n"
    (tmp_path / "a.conf").write_text(base + "HAD_POOL = file\n")
    names = {"path": tmp_path / "a.conf"}
    assert load(names["path"], [], {}).pool == "file"
    (tmp_path / "config.d" / "20.conf").write_text("HAD_POOL = twenty")
    (tmp_path / "config.d" / "10.conf").write_text("HAD_POOL = ten")
    (tmp_path / "config.d" / "30.conf~").write_text("HAD_POOL = backup")
    # Emacs makes such a link while it edits a file.
    (tmp_path / "config.d" / ".#30.conf").symlink_to("somebody@host.7:1")
    assert load(names["path"], [], {}).pool == "twenty"
    environ = {"_HADELECT_had_pool": "environment", "_CONDOR_HAD_POOL": "other"}
    assert load(names["path"], [], environ).pool == "environment"
    assert load(names["path"], ["HAD_POOL=set", "had_pool = again"], environ).pool == "again"


def test_hadelect_config_in_the_environment_names_the_file(valid_conf: Path) -> None:
    assert load(None, [], {"HADELECT_CONFIG": str(valid_conf)}).pool == "hadelect"


def test_set_options_alone_are_a_configuration(tmp_path: Path) -> None:
    sets = ["HAD_LIST=127.0.0.1:1", "NEGOTIATOR=/bin/sleep", f"HAD_STATE_DIR={tmp_path}"]
    assert load(None, sets, {}).me.name == "127.0.0.1:1"


def test_an_unreadable_file_is_one_error_that_is_marked_as_unreadable(tmp_path: Path) -> None:
    for path in (tmp_path / "none.conf", tmp_path):
        with pytest.raises(ConfigError) as error:
            load(path, [], {})
        assert error.value.unreadable
        assert len(error.value.problems) == 1
        assert str(path) in error.value.problems[0]


def test_an_unreadable_config_d_is_an_error(valid_conf: Path) -> None:
    beside = valid_conf.parent / "config.d"
    beside.symlink_to(beside)
    with pytest.raises(ConfigError, match="config.d: cannot be read"):
        load(valid_conf, [], {})


def test_names_that_do_not_resolve_hide_no_mistake(valid_conf: Path) -> None:
    """A name that does not resolve is a temporary error, but the missing program is not."""
    valid_conf.write_text(valid_conf.read_text().replace("127.0.0.1", "cm.invalid"))
    with pytest.raises(ConfigError) as passing:
        load(valid_conf, ["HAD_ALLOW_INSECURE=true"], {})
    assert passing.value.passing
    with pytest.raises(ConfigError) as lasting:
        load(valid_conf, ["HAD_ALLOW_INSECURE=true", "NEGOTIATOR=/none"], {})
    assert len(lasting.value.problems) == 2
    assert not lasting.value.passing


def test_one_mistake_is_one_error(loaded: Load) -> None:
    """The default that replaces an invalid value must not cause a second error."""
    with pytest.raises(ConfigError) as error:
        loaded("HAD_LEASE_DURATION=abc", "HAD_HEARTBEAT_INTERVAL=2")
    assert len(error.value.problems) == 1
    with pytest.raises(ConfigError) as error:
        loaded('HAD_CONTROLLEE="X"', "X=/bin/sleep", "NEGOTIATOR=/none")
    assert len(error.value.problems) == 1
    with pytest.raises(ConfigError) as error:
        loaded("HAD_STATE_DIR=/var/lib/x # here")
    assert len(error.value.problems) == 1


def test_bytes_that_are_not_utf8_are_escaped(valid_conf: Path) -> None:
    valid_conf.write_bytes(valid_conf.read_bytes() + b"# caf\xe9\nHAD_POOL = caf\xe9\n")
    assert load(valid_conf, [], {}).pool == "caf\\xe9"


def test_a_value_that_is_not_utf8_gets_a_warning_only_if_hadelect_uses_it(valid_conf: Path) -> None:
    valid_conf.write_bytes(
        valid_conf.read_bytes() + b"CONDOR_ADMIN = caf\xe9\nHAD_POOL = caf\xe9\n"
    )
    (warning,) = load(valid_conf, [], {}).warnings
    assert f"{valid_conf}:7: HAD_POOL = caf\\xe9: the file is not UTF-8" in warning


def test_a_file_that_windows_has_saved_is_read(valid_conf: Path) -> None:
    text = f"{valid_conf.read_text()}HAD_POOL = café\n".replace("\n", "\r\n")
    valid_conf.write_bytes(text.encode("utf-8-sig") + "# Müller\r\n".encode("latin-1"))
    config = load(valid_conf, [], {})
    assert (config.pool, list(config.warnings)) == ("café", [])


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "utf-16-be", "utf-32"])
@pytest.mark.parametrize("is_included", [False, True])
def test_a_file_in_utf_16_is_refused_with_the_cause(valid_conf: Path, encoding, is_included):
    file = valid_conf.with_name("more") if is_included else valid_conf
    text = valid_conf.read_text()
    valid_conf.write_text(f"{text}include : {file}\n")
    file.write_text(text, encoding)
    with pytest.raises(ConfigError, match="probably UTF-16"):
        load(valid_conf, [], {})


def test_an_endless_file_a_log_and_endless_includes_are_refused(valid_conf: Path) -> None:
    with pytest.raises(
        ConfigError, match="longer than 16 MB, which is too long for a configuration file"
    ):
        load(Path("/dev/zero"), [], {})
    valid_conf.write_text("Dec 20 cm1 kernel: up\nok\n" * 10_000)
    with pytest.raises(
        ConfigError, match="more than 50 lines are not understood; is this a"
    ) as log:
        load(valid_conf, [], {})
    assert len(log.value.problems) < 60
    valid_conf.write_text(f"include : {valid_conf}\n" * 3)
    with pytest.raises(ConfigError, match="more than 1000 files are read") as circle:
        load(valid_conf, [], {})
    assert len(circle.value.problems) == 1


def test_files_in_config_d_that_only_htcondor_would_read_get_a_warning(valid_conf: Path) -> None:
    """Only the files whose names end in .conf are read."""
    (valid_conf.parent / "config.d").mkdir()
    for name in ("30_ha.config", "00-security", "A.CONF", "old.conf.bak", "x.rpmsave", ".y", "z~"):
        (valid_conf.parent / "config.d" / name).write_text("HAD_USE_PRIMARY = true\n")
    (valid_conf.parent / "config.d" / "README").write_text("Files for HAD.\n")
    config = load(valid_conf, [], {})
    assert not config.use_primary
    assert [warning.split(":")[0] for warning in config.warnings] == [
        f"{valid_conf.parent}/config.d/{name}" for name in ("00-security", "30_ha.config", "A.CONF")
    ]


def test_all_errors_are_reported_at_once_with_their_lines(valid_conf: Path) -> None:
    valid_conf.write_text(
        valid_conf.read_text().replace("/bin/sleep", "/bin/none")
        + "HAD_LEASE_DURATION = soon\nHAD_USE_PRIMARY = perhaps\nuse ROLES : X\n"
        + "HAD_ARBITRATION = paxos\nHAD_FENCE_TREE = axe\nHAD_HTTP_ADDRESS = 80\n"
    )
    with pytest.raises(ConfigError) as error:
        load(valid_conf, [], {})
    lines = [problem.split(":")[1] for problem in error.value.problems]
    assert sorted(lines) == ["10", "11", "3", "6", "7", "8", "9"]
    assert all(problem.startswith(f"{valid_conf}:") for problem in error.value.problems)
    assert all("; " in problem for problem in error.value.problems)


def test_the_option_member_wins_over_had_member_which_wins_over_had_args(valid_conf: Path) -> None:
    assert load(valid_conf, [], {}, port=5002).me.port == 5002
    assert load(valid_conf, [], {}, member="127.0.0.1:5003").me.port == 5003
    sets = ["HAD_MEMBER=<127.0.0.1:5002>"]
    assert load(valid_conf, sets, {}).me.port == 5002
    assert load(valid_conf, sets, {}, member="127.0.0.1:5003").me.port == 5003
    with pytest.raises(ConfigError, match="has another port than -p 5001"):
        load(valid_conf, sets, {}, port=5001)


def test_a_missing_default_file_is_named_unless_config_d_has_settings(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(places, "DEFAULT_PATH", tmp_path / "hadelect.conf")
    with pytest.raises(ConfigError, match="hadelect.conf: does not exist; `hadelect init"):
        load(None, [], {})
    (tmp_path / "config.d").mkdir()
    (tmp_path / "config.d" / "had.conf").write_text("HAD_LIST = 127.0.0.1:7\n")
    assert load(None, ["NEGOTIATOR=/bin/sleep", f"HAD_STATE_DIR={tmp_path}"], {}).me.port == 7


def test_a_setting_without_any_file_leads_to_the_ways_of_naming_one(monkeypatch, tmp_path):
    monkeypatch.setattr(places, "DEFAULT_PATH", tmp_path / "hadelect.conf")
    with pytest.raises(ConfigError, match="HAD_LIST.*required.*--config FILE.*HADELECT_CONFIG"):
        load(None, ["N=1"], {})


def test_a_witness_needs_no_scheduler(valid_conf: Path) -> None:
    sets = ["HAD_WITNESS_LIST=127.0.0.1:5004", "HAD_ARBITRATION=majority", "NEGOTIATOR=/none"]
    config = load(valid_conf, sets, {}, port=5004)
    assert config.witness
    assert config.controllee.argv == ()
    assert len(config.voters) == 4


def test_with_the_three_tls_files_members_may_be_on_other_hosts(
    loaded: Load, tmp_path: Path
) -> None:
    for name in ("cert", "key", "ca"):
        (tmp_path / name).touch()
    sets = [f"HAD_TLS_{name.upper()}={tmp_path / name}" for name in ("cert", "key", "ca")]
    config = loaded(*sets, "HAD_LIST=127.0.0.1:5001 cm2:5001")
    assert config.tls == TlsSpec(tmp_path / "cert", tmp_path / "key", tmp_path / "ca")


def test_a_preset_changes_only_the_defaults(loaded: Load) -> None:
    fast = loaded("HAD_PRESET=fast")
    assert (fast.heartbeat, fast.lease, fast.margin) == (0.2, 1.0, 0.25)
    assert loaded("HAD_PRESET=Fast", "HAD_LEASE_DURATION=2").lease == 2


def test_collector_name_does_not_name_the_pool(loaded: Load) -> None:
    """In many pools, COLLECTOR_NAME contains the name of the machine."""
    assert loaded("COLLECTOR_NAME=Condor at $(FULL_HOSTNAME)").pool == "hadelect"
    assert loaded("HAD_POOL=Physics").pool == "Physics"


def test_the_schedulers_variables_begin_with_the_name_in_had_controllee(
    loaded: Load, tmp_path: Path
) -> None:
    config = loaded(
        "HAD_CONTROLLEE=slurmctld",
        "SLURMCTLD=/bin/sleep",
        "SLURMCTLD_ARGS=\"-D -f '/etc/a b'\"",
        "SLURMCTLD_ENVIRONMENT=A=1;B=2",
        "SLURMCTLD_STOP_SIGNAL=INT",
        "SLURMCTLD_STOP_TIMEOUT=60",
        "SLURMCTLD_START_GRACE=5",
    )
    spec = config.controllee
    assert (spec.name, spec.argv) == ("slurmctld", ("/bin/sleep", "-D", "-f", "/etc/a b"))
    assert (spec.environment, spec.stop_signal) == ((("A", "1"), ("B", "2")), 2)
    assert (spec.stop_timeout, spec.start_grace) == (60, 5)


def test_the_digest_covers_shared_settings_but_not_spellings_or_local_settings(
    loaded: Load,
) -> None:
    digest = loaded().digest
    assert loaded("HAD_ARGS=-p 5002", "NEGOTIATOR=/bin/true").digest == digest
    assert loaded("HAD_USE_PRIMARY=no", "HAD_LEASE_DURATION=3.0").digest == digest
    assert loaded("HAD_LIST=<127.0.0.1:5001> 127.0.0.1:5002,127.0.0.1:5003").digest == digest
    for change in ("HAD_USE_PRIMARY=yes", "HAD_LEASE_DURATION=4", "HAD_POOL=x"):
        assert loaded(change).digest != digest


def test_a_client_needs_neither_to_be_a_member_nor_to_have_the_scheduler(tmp_path: Path) -> None:
    path = tmp_path / "hadelect.conf"
    path.write_text("HAD_LIST = 192.0.2.1:1, [2001:db8::1]:2\nHAD_WITNESS_LIST = w:3\n")
    view = load_pool(path, [], {})
    assert [entry.port for entry in view.members + view.witnesses] == [1, 2, 3]
    assert str(view.control_socket) == "/var/lib/hadelect/control.sock"
    with pytest.raises(ConfigError, match="HAD_LIST: required"):
        load_pool(path, ["HAD_LIST="], {})


def test_values_has_both_set_and_default_variables(loaded: Load) -> None:
    values = dict(loaded("HAD_HOOK_TIMEOUT=7", "NEGOTIATOR_CHECK_INTERVAL=3").values)
    assert values["HAD_HOOK_TIMEOUT"] == "7"
    assert values["NEGOTIATOR_CHECK_INTERVAL"] == "3"
    assert values["HAD_CONNECTION_TIMEOUT"] == "5"


def test_state_directory_must_be_writable(loaded: Load, tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    for path in (tmp_path / "file", tmp_path / "file" / "state"):
        with pytest.raises(ConfigError, match="is not a directory"):
            loaded(f"HAD_STATE_DIR={path}")
    with pytest.raises(ConfigError, match=r"/proc cannot be written by uid.*check that disk"):
        loaded("HAD_STATE_DIR=/proc/hadelect")


def test_the_monitors_bound_includes_the_time_limits_of_hooks_and_units() -> None:
    sets = ["HAD_LIST=127.0.0.1:1", "HAD_PRESET=fast"]
    assert load_monitor(None, sets).bound == 1.52
    assert load_monitor(None, [*sets, "HAD_PRE_START=/bin/true"]).bound == 11.52
    assert load_monitor(None, [*sets, "NEGOTIATOR_UNIT=negotiator.service"]).bound == 31.52


def test_an_empty_advertise_turns_advertising_off(loaded: Load) -> None:
    """`hadelect demo` needs this exception. Any other empty variable gets its default."""
    config = loaded("HAD_ADVERTISE=", "HAD_LEASE_DURATION=")
    assert (config.advertise, config.lease) == (None, 3)
    assert loaded().advertise.name == "condor_advertise"
    assert loaded("HAD_ADVERTISE=", "HAD_ADVERTISE=/bin/true").advertise == Path("/bin/true")
