"""The members' settings change one by one, so that some members refuse each other."""

import random

import pytest

from tests.simulator.trace import Script
from tests.support.seeds import few_first

SEEDS = 120
SETTINGS = {"arbitration": ("none", "majority"), "controllee": ("NEGOTIATOR", "SCHEDD")}


def find_overlap(seed: int) -> str:
    """Change settings at random, and return the log's end if two schedulers ran, or else ""."""
    dice = random.Random(seed)
    size = dice.randint(2, 5)
    script = Script()

    def obey(*lines: str) -> None:
        for line in lines:
            script.obey(line)

    obey(f"pool {size} {dice.choice(SETTINGS['arbitration'])}", f"run {dice.randint(3000, 8000)}ms")
    script.world.referees.majority = False  # So overlaps are counted in every mode.
    for _ in range(dice.randint(5, 25)):
        name = f"cm{dice.randint(1, size)}"
        what = dice.choice(list(SETTINGS))
        configure = f"configure {name} {what}={dice.choice(SETTINGS[what])}"
        pause = f"run {dice.choice((300, 1500, 20_000))}ms"
        match dice.choice(("restart", "restart", "crash", "power")):
            case "restart":
                obey(f"stop {name}", "run 1s", configure, f"start {name}")
            case "crash":
                obey(f"kill {name} daemon")
            case "power":
                obey(f"power-off {name}", configure, pause, f"power-on {name}")
        obey(f"run {dice.randint(0, dice.choice((500, 5000, 30_000)))}ms")
        if script.world.counters["overlaps while parted"]:
            return "\n".join(script.world.log[-60:])
    return ""


@pytest.mark.ci
@pytest.mark.parametrize("seed", few_first(range(SEEDS), 8))
def test_two_schedulers_never_run_while_the_members_settings_differ(seed: int) -> None:
    """No link is cut and no process is frozen, so nothing excuses an overlap."""
    told = find_overlap(seed)
    assert not told, told
