"""A standby notices that something which a start needs has gone."""

import shutil

from hadelect.config.commands import start_obstacles
from hadelect.config.model import ActionSpec, ControlleeSpec, ExternalSpec
from hadelect.core.fault_names import FaultName
from hadelect.core.frozen import replace
from hadelect.runtime import readiness
from hadelect.runtime.takeover import failures_survived
from tests.runtime.members import addresses, config_of, led, pool_of, until


def test_what_a_start_needs(tmp_path):
    (me,) = addresses(1)
    config, gone = config_of(me, (me,), tmp_path), (str(tmp_path / "gone"),)
    assert not list(start_obstacles(config))
    hooks = ("HAD_PRE_START", "HAD_POST_STOP", "HAD_FENCE_COMMAND")
    other = ExternalSpec(gone, gone, ("true",), (), "", 1, 1, 1)
    broken = replace(
        config,
        controllee=ControlleeSpec("X", gone, user="no such user", external=other),
        actions=tuple((name, ActionSpec(name, gone, 1)) for name in hooks),
    )
    named = [text.split()[0].rstrip(":") for text in start_obstacles(broken)]
    assert named == ["X", "HAD_PRE_START", "HAD_FENCE_COMMAND", "X_START", "X_USER"]


async def test_a_standby_without_its_program_does_not_count(tmp_path, monkeypatch):
    monkeypatch.setattr(readiness, "START_SECONDS", 0.02)
    program = tmp_path / "scheduler"
    shutil.copy("/bin/true", program)
    spec = ControlleeSpec("NEGOTIATOR", (str(program),))
    async with pool_of(tmp_path, 3, lambda config: replace(config, controllee=spec)) as pool:
        await led(pool)
        drivers = [one.member.driver for one in pool]

        def survives(failures):
            return all(failures_survived(it.rules, it.state, it.now) == failures for it in drivers)

        def reasons():
            return [it.state.fitness.unready_name for it in drivers if it.state.fitness.unready]

        await until(lambda: survives(1))
        program.chmod(0o644)
        await until(lambda: survives(0) and reasons() == [FaultName.CANNOT_START] * 2)
        program.chmod(0o755)
        await until(lambda: survives(1))
