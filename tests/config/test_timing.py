"""Unsafe values of heartbeat, lease and margin are corrected with a warning, or are refused."""

import pytest

from hadelect.config.errors import ConfigError
from hadelect.state_dir.membership import rules_of
from tests.config.external_scheduler import COMMANDS, KILL, MAJORITY

LONG = (MAJORITY, "HAD_LEASE_DURATION=60")


@pytest.mark.parametrize(
    ("sets", "timing"),
    [
        ((), (0.5, 3, 0.5)),
        (("HAD_LEASE_MARGIN=0.1",), (0.5, 3, 0.1)),
        (("HAD_LEASE_DURATION=60",), (0.5, 60, 10)),
        ((MAJORITY, "HAD_LEASE_MARGIN=0.1"), (0.5, 3, 0.5)),
        ((MAJORITY, "HAD_PRESET=fast", "HAD_LEASE_MARGIN=0.01"), (0.2, 1, 1 / 6)),
        ((MAJORITY, "HAD_LEASE_MARGIN=1"), (0.5, 3, 1)),
        ((MAJORITY, "HAD_LEASE_DURATION=15"), (0.5, 15, 2.5)),
        (LONG, (0.5, 15, 2.5)),
        ((*LONG, "HAD_HEARTBEAT_INTERVAL=15"), (3.75, 15, 2.5)),
        ((*LONG, "HAD_LEASE_MARGIN=0.1"), (0.5, 15, 2.5)),
        ((*LONG, "HAD_LEASE_MARGIN=7"), (0.5, 15, 7)),
        ((*LONG, "HAD_LEASE_MARGIN=29"), (0.5, 15, 5)),
        ((*LONG, "HAD_LEASE_MARGIN=29", "HAD_HEARTBEAT_INTERVAL=15"), (3.75, 15, 5)),
    ],
)
def test_mode_majority_shortens_a_long_lease_and_raises_a_small_margin(loaded, sets, timing):
    """The lease is at most 15 s, and the margin is at least a sixth of the lease."""
    config = loaded(*sets)
    assert (config.heartbeat, config.lease, config.margin) == pytest.approx(timing)
    rules = rules_of(config)
    assert rules.lease_ms >= 4 * rules.heartbeat_ms
    assert rules.lease_ms >= rules.margin_ms + 2 * rules.heartbeat_ms


@pytest.mark.parametrize(("kill", "margin"), [(2, 2.5), (5, 6.25), (7, 7.25)])
def test_there_is_time_to_kill_in_a_shortened_lease(loaded, kill, margin):
    """The margin must be longer than KILL_TIMEOUT, but at most half of the lease."""
    config = loaded(*COMMANDS, KILL, *LONG, f"NEGOTIATOR_KILL_TIMEOUT={kill}")
    assert config.margin == margin
    assert config.controllee.external.kill_timeout == kill


def test_a_kill_timeout_that_does_not_fit_into_the_longest_lease_is_refused(loaded):
    """The scheduler might still run when the lease ends."""
    with pytest.raises(
        ConfigError, match=r"KILL_TIMEOUT = 8: must be below .* \(7.5\); use a quick"
    ):
        loaded(*COMMANDS, KILL, *LONG, "NEGOTIATOR_KILL_TIMEOUT=8")


def test_a_margin_above_half_of_the_written_lease_is_refused_and_not_corrected(loaded):
    with pytest.raises(ConfigError, match="must be less than half of the lease"):
        loaded(*LONG, "HAD_LEASE_MARGIN=31")
