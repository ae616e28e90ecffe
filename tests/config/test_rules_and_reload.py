"""What is made of a Config: the core's rules, the promise in words, a reload, the manual."""

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hadelect.config.model import failover_bound, survives
from hadelect.config.schema import Change
from hadelect.core.frozen import replace
from hadelect.core.vocabulary import Arbitration, Name
from hadelect.reload import differences, reloaded
from hadelect.state_dir.membership import millis, rules_of
from tests.config.conftest import Load


@pytest.mark.parametrize(
    ("seconds", "expected"),
    [(0.5, 500), (0.29, 290), (0.58, 580), (0.0009, 0), (1.0019, 1001), (3, 3000), (0, 0)],
)
def test_millis(seconds: float, expected: int) -> None:
    """Whole milliseconds, rounded down; binary fractions lose nothing."""
    assert millis(seconds) == expected


@given(st.integers(0, 10**9))
def test_whole_millis_come_back(number: int) -> None:
    """A length written in milliseconds is that length."""
    assert millis(number / 1000) == number


def test_rules(loaded: Load) -> None:
    """The file's members are the voters when nothing durable says otherwise."""
    rules = rules_of(loaded("HAD_ARBITRATION=majority", "HAD_PRESET=fast", "HAD_USE_PRIMARY=1"))
    assert rules.me == "127.0.0.1:5001"
    assert rules.identity.members == ("127.0.0.1:5001", "127.0.0.1:5002", "127.0.0.1:5003")
    assert rules.identity.arbitration is Arbitration.MAJORITY
    assert (rules.heartbeat_ms, rules.lease_ms, rules.margin_ms) == (200, 1000, 250)
    assert rules.primary == "127.0.0.1:5001"


def test_the_durable_list_rules(loaded: Load) -> None:
    """The voters' list in force is durable: the file only proposes."""
    in_force = (Name("127.0.0.1:5001"), Name("127.0.0.1:5009"))
    rules = rules_of(loaded("HAD_WITNESS_LIST=127.0.0.1:7"), in_force, (Name("w:1"),))
    assert rules.voters == (*in_force, "w:1")
    assert rules_of(loaded("HAD_WITNESS_LIST=127.0.0.1:7"), in_force, ()).voters == in_force


def test_survives(loaded: Load) -> None:
    """How many members may fail at once."""
    none, majority = loaded(), loaded("HAD_ARBITRATION=majority")
    assert (survives(none), survives(majority)) == (2, 1)
    two = loaded(
        "HAD_ARBITRATION=majority",
        "HAD_LIST=127.0.0.1:5001 127.0.0.1:5002",
        "HAD_WITNESS_LIST=127.0.0.1:5003",
    )
    assert survives(two) == 1
    assert failover_bound(none) == pytest.approx(3 + 0.03 + 0.5)


def test_reload(loaded: Load) -> None:
    """What may change live is taken, the rest is named and kept."""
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


def test_another_manager_for_the_controllee_needs_a_restart(loaded: Load) -> None:
    """Nothing of its program is taken by a reload if systemd is to start it, or did."""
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
def test_a_path_needs_no_stop_without_replication_and_lock(loaded: Load, name: str) -> None:
    (found,) = differences(loaded(), loaded(f"{name}=/srv/other"))
    assert (found.change, found.steps) == (Change.RESTART, None)


def test_another_controllee_is_one_difference(loaded: Load) -> None:
    """Not one for each variable that is named after it."""
    new = loaded("HAD_CONTROLLEE=SCHEDD", "SCHEDD=/bin/sleep")
    assert [item.name for item in differences(loaded(), new)] == ["HAD_CONTROLLEE"]


def test_tls_is_read_again_and_switched_with_all_stopped(loaded: Load, tmp_path: Path) -> None:
    """Other files are live; TLS instead of none, or none, is another kind of port:
    the first member that is restarted with it would hear nobody, and lead.
    """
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


def test_reload_of_the_same(loaded: Load) -> None:
    """A reload without a change changes nothing."""
    config = loaded()
    assert differences(config, loaded()) == ()
    assert reloaded(config, loaded()) == replace(config)


def test_another_probe_is_told_from_the_same_with_other_limits(loaded: Load) -> None:
    """By a digest of its command: the words may hold a secret."""
    same, other = "NEGOTIATOR_CHECK=/bin/true -a", "NEGOTIATOR_CHECK=/bin/true -b"
    digest = rules_of(loaded(same)).check_digest
    assert rules_of(loaded(same, "NEGOTIATOR_CHECK_FAILURES=9")).check_digest == digest
    assert rules_of(loaded(other)).check_digest != digest
    assert "-a" not in digest


def test_another_state_file_needs_a_restart(loaded: Load) -> None:
    """This holds for a state on a shared disk, too."""
    old, new = loaded("STATE_FILE=/shared/old"), loaded("STATE_FILE=/shared/new")
    assert reloaded(old, new).state_files == (Path("/shared/old"),)
