"""The core's rules that follow from a configuration, and what a reload changes."""

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hadelect.config.model import failover_bound, survives
from hadelect.config.schema import Change
from hadelect.core.frozen import replace
from hadelect.core.vocabulary import Arbitration, Name
from hadelect.startup.reload import differences, reloaded
from hadelect.state_dir.membership import millis, rules_of
from tests.config.conftest import Load


@pytest.mark.parametrize(
    ("seconds", "expected"),
    [(0.5, 500), (0.29, 290), (0.58, 580), (0.0009, 0), (1.0019, 1001), (3, 3000), (0, 0)],
)
def test_seconds_are_rounded_down_to_milliseconds_without_float_errors(
    seconds: float, expected: int
) -> None:
    assert millis(seconds) == expected


@given(st.integers(0, 10**9))
def test_whole_milliseconds_survive_the_conversion_to_seconds(number: int) -> None:
    assert millis(number / 1000) == number


def test_the_rules_have_the_members_mode_and_timing_of_the_file(loaded: Load) -> None:
    rules = rules_of(loaded("HAD_ARBITRATION=majority", "HAD_PRESET=fast", "HAD_USE_PRIMARY=1"))
    assert rules.me == "127.0.0.1:5001"
    assert rules.identity.members == ("127.0.0.1:5001", "127.0.0.1:5002", "127.0.0.1:5003")
    assert rules.identity.arbitration is Arbitration.MAJORITY
    assert (rules.heartbeat_ms, rules.lease_ms, rules.margin_ms) == (200, 1000, 250)
    assert rules.primary == "127.0.0.1:5001"


def test_the_stored_list_of_members_wins_over_the_file(loaded: Load) -> None:
    in_force = (Name("127.0.0.1:5001"), Name("127.0.0.1:5009"))
    rules = rules_of(loaded("HAD_WITNESS_LIST=127.0.0.1:7"), in_force, (Name("w:1"),))
    assert rules.voters == (*in_force, "w:1")
    assert rules_of(loaded("HAD_WITNESS_LIST=127.0.0.1:7"), in_force, ()).voters == in_force


def test_the_survivable_failures_and_the_failover_bound_follow_from_the_file(loaded: Load) -> None:
    none, majority = loaded(), loaded("HAD_ARBITRATION=majority")
    assert (survives(none), survives(majority)) == (2, 1)
    two = loaded(
        "HAD_ARBITRATION=majority",
        "HAD_LIST=127.0.0.1:5001 127.0.0.1:5002",
        "HAD_WITNESS_LIST=127.0.0.1:5003",
    )
    assert survives(two) == 1
    assert failover_bound(none) == pytest.approx(3 + 0.03 + 0.5)


def test_a_reload_applies_live_changes_and_names_the_others(loaded: Load) -> None:
    old = loaded()
    new = loaded(
        "HAD_LEASE_DURATION=4", "HAD_POOL=x", "HAD_LIST=127.0.0.1:5001",
        "NEGOTIATOR_STOP_TIMEOUT=3", "NEGOTIATOR_ARGS=-x",
    )  # fmt: skip
    found = {item.name: item for item in differences(old, new)}
    assert {name: item.change for name, item in found.items()} == {
        "HAD_LEASE_DURATION": Change.LIVE,
        "HAD_POOL": Change.NEVER,
        "HAD_LIST": Change.MEMBERSHIP,
        "NEGOTIATOR_ARGS": Change.NEXT_START,
        "NEGOTIATOR_STOP_TIMEOUT": Change.LIVE,
    }
    assert str(found["HAD_LEASE_DURATION"]) == "HAD_LEASE_DURATION: 3 -> 4, applied"
    assert "needs a restart of the scheduler" in str(found["NEGOTIATOR_ARGS"])
    assert "refused: it must be equal on all members" in str(found["HAD_POOL"])
    assert "hadelect member apply" in str(found["HAD_LIST"])
    merged = reloaded(old, new)
    assert (merged.lease, merged.controllee.stop_timeout) == (4, 3)
    assert (merged.pool, merged.members) == (old.pool, old.members)
    assert merged.controllee.argv == new.controllee.argv
    left = [item.name for item in differences(merged, new)]
    assert left == ["HAD_LIST", "HAD_POOL"]


def test_another_manager_for_the_scheduler_needs_a_restart(loaded: Load) -> None:
    old, new = loaded(), loaded("NEGOTIATOR=", "NEGOTIATOR_START=/bin/true",
        "NEGOTIATOR_STOP=/bin/true", "NEGOTIATOR_STATUS=/bin/true", "NEGOTIATOR_ARGS=")  # fmt: skip
    for before, after in ((old, new), (new, old)):
        changes = {item.change for item in differences(before, after)}
        assert changes == {Change.RESTART}
        assert reloaded(before, after).controllee == before.controllee


def test_the_probe_keeps_its_limits_until_another_module_is_in_use(loaded: Load) -> None:
    """Otherwise the old module's probe would restart a busy scheduler after three failures."""
    old, new = loaded("HAD_SCHEDULER=htcondor"), loaded("NEGOTIATOR_CHECK_INTERVAL=7")
    assert {item.change for item in differences(old, new)} == {Change.RESTART}
    assert reloaded(old, new).check == old.check


@pytest.mark.parametrize("name", ["STATE_FILE", "HAD_LOCK_FILE"])
def test_a_new_path_needs_only_a_restart_without_replication_and_lock(
    loaded: Load, name: str
) -> None:
    (found,) = differences(loaded(), loaded(f"{name}=/srv/other"))
    assert (found.change, found.steps) == (Change.RESTART, None)


def test_another_scheduler_is_one_difference_and_not_one_for_each_variable(loaded: Load) -> None:
    new = loaded("HAD_CONTROLLEE=QUEUE", "QUEUE=/bin/sleep")
    assert [item.name for item in differences(loaded(), new)] == ["HAD_CONTROLLEE"]


def test_a_reload_takes_new_certificates_but_does_not_switch_tls_on_or_off(
    loaded: Load, tmp_path: Path
) -> None:
    """The first member that switched would hear no other member, and might lead."""
    files = {}
    for name in ("CERT", "KEY", "CA"):
        for which in ("old", "new"):
            files[name, which] = tmp_path / f"{name}.{which}"
            files[name, which].write_text("x")

    def tls(which: str) -> list[str]:
        return [f"HAD_TLS_{name}={files[name, which]}" for name in ("CERT", "KEY", "CA")]

    none, old, new = loaded(), loaded(*tls("old")), loaded(*tls("new"))
    assert {item.change for item in differences(old, new)} == {Change.LIVE}
    assert reloaded(old, new).tls == new.tls
    assert {item.change for item in differences(none, new)} == {Change.NEVER}
    assert reloaded(none, new).tls is None
    assert reloaded(old, none).tls == old.tls


def test_a_reload_of_the_same_file_changes_nothing(loaded: Load) -> None:
    config = loaded()
    assert differences(config, loaded()) == ()
    assert reloaded(config, loaded()) == replace(config)


def test_the_digest_of_a_probe_depends_on_its_command_and_not_on_its_limits(loaded: Load) -> None:
    """The rules have only a digest, because the command may contain a secret."""
    same, other = "NEGOTIATOR_CHECK=/bin/true -a", "NEGOTIATOR_CHECK=/bin/true -b"
    digest = rules_of(loaded(same)).check_digest
    assert rules_of(loaded(same, "NEGOTIATOR_CHECK_FAILURES=9")).check_digest == digest
    assert rules_of(loaded(other)).check_digest != digest
    assert "-a" not in digest


def test_another_state_file_needs_a_restart(loaded: Load) -> None:
    """This holds for a state on a shared disk, too."""
    old, new = loaded("STATE_FILE=/shared/old"), loaded("STATE_FILE=/shared/new")
    assert reloaded(old, new).state_files == (Path("/shared/old"),)
