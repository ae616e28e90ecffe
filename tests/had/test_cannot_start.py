"""A standby notices that something which a start needs has gone."""

import asyncio
import os
import shutil
import subprocess

import pytest

from hadelect.config.model import ActionSpec, ControlleeSpec, ExternalSpec
from hadelect.core.fault_names import FaultName
from hadelect.core.frozen import replace
from hadelect.had import readiness
from hadelect.reports.status.takeover import failures_survived
from hadelect.startup.start_needs import unmet_start_needs
from tests.had.members import config_of, free_addresses, pool_of, wait_for_stable_leader
from tests.reports.faults.pools import pool as pool_state
from tests.support import needs
from tests.support.waiting import async_wait_until


def test_each_missing_program_or_user_that_a_start_needs_is_named(tmp_path):
    (me,) = free_addresses(1)
    config, gone = config_of(me, (me,), tmp_path), (str(tmp_path / "gone"),)
    assert not list(unmet_start_needs(config))
    hooks = ("HAD_PRE_START", "HAD_POST_STOP", "HAD_FENCE_COMMAND")
    other = ExternalSpec(gone, gone, ("true",), (), "", 1, 1, 1)
    broken = replace(
        config,
        controllee=ControlleeSpec("X", gone, user="no such user", external=other),
        actions=tuple((name, ActionSpec(name, gone, 1)) for name in hooks),
    )
    named = [text.split()[0].rstrip(":") for text in unmet_start_needs(broken)]
    assert named == ["X", "HAD_PRE_START", "HAD_FENCE_COMMAND", "X_START", "X_USER"]


@pytest.mark.ci
async def test_a_standby_without_its_program_gives_no_redundancy(tmp_path, monkeypatch):
    monkeypatch.setattr(readiness, "START_SECONDS", 0.02)
    program = tmp_path / "scheduler"
    shutil.copy("/bin/true", program)
    spec = ControlleeSpec("NEGOTIATOR", (str(program),))
    async with pool_of(tmp_path, 3, lambda config: replace(config, controllee=spec)) as pool:
        await wait_for_stable_leader(pool)
        drivers = [one.member.driver for one in pool]

        def survives(failures):
            return all(failures_survived(it.rules, it.state, it.now) == failures for it in drivers)

        def reasons():
            return [it.state.fitness.unready.name for it in drivers if it.state.fitness.unready]

        await async_wait_until(lambda: survives(1))
        program.chmod(0o644)
        await async_wait_until(lambda: survives(0) and reasons() == [FaultName.CANNOT_START] * 2)
        program.chmod(0o755)
        await async_wait_until(lambda: survives(1))


@pytest.mark.parametrize(
    ("script", "words"),
    [
        (b"#! /bin/sh -e\nsleep 9\n", ""),
        (b"#!/no/such/shell\n", "needs the interpreter /no/such/shell, which does not exist"),
        (b"#!/bin/sh\r\nsleep 9\r\n", "has the line ends of Windows; convert it with dos2unix"),
    ],
)
def test_a_script_needs_its_interpreter(tmp_path, script, words):
    (me,) = free_addresses(1)
    program = tmp_path / "scheduler"
    program.write_bytes(script)
    program.chmod(0o755)
    config = replace(
        config_of(me, (me,), tmp_path), controllee=ControlleeSpec("X", (str(program),))
    )
    assert list(unmet_start_needs(config)) == [f"X: {program} {words}"] * bool(words)


@needs.OTHER_USERS.mark
def test_the_schedulers_user_must_be_allowed_to_run_it(tmp_path):
    (me,) = free_addresses(1)
    program = shutil.copy("/bin/true", tmp_path)
    tmp_path.chmod(0o700)

    def unmet(path):
        spec = ControlleeSpec("X", (path,), user="nobody")
        return list(unmet_start_needs(replace(config_of(me, (me,), tmp_path), controllee=spec)))

    assert unmet("/bin/true") == []
    assert unmet(program) == [f"X: the user nobody may not run {program}; see its permissions"]


@pytest.mark.full
@needs.IMMUTABLE_FILES.mark
async def test_an_idle_voter_notices_that_its_disk_takes_no_writes(tmp_path, monkeypatch):
    monkeypatch.setattr(readiness, "START_SECONDS", 0.02)
    async with pool_of(tmp_path, 3) as pool:
        await wait_for_stable_leader(pool)
        drivers = [one.member.driver for one in pool]
        voter = next(one.member for one in pool if not one.member.driver.state.leading)
        record = voter.config.state_dir / "election.record"

        def survives(failures):
            return all(failures_survived(it.rules, it.state, it.now) == failures for it in drivers)

        def knows():
            """On a busy machine, an election's write may fail before the disk check notices."""
            fitness = voter.driver.state.fitness
            return fitness.unready.name == FaultName.STATE_DIR_FAILS or fitness.store

        await async_wait_until(lambda: survives(1))
        subprocess.run(["chattr", "+i", record], check=True)
        try:
            await async_wait_until(lambda: knows() and survives(0))
        finally:
            subprocess.run(["chattr", "-i", record], check=True)
        await async_wait_until(lambda: survives(1))


async def test_a_hanging_state_directory_is_reported_until_it_answers(tmp_path, monkeypatch):
    """Opening a named pipe blocks, like opening a file on a file server that is down."""
    monkeypatch.setattr(readiness, "START_SECONDS", 0.02)
    monkeypatch.setattr(readiness, "DISK_SECONDS", 0.02)
    os.mkfifo(record := tmp_path / "record")
    told, (_, state) = [], pool_state()
    checking = asyncio.create_task(readiness.keep_checking_disk(record, lambda: state, told.append))
    await async_wait_until(lambda: "HAD_STATE_DIR does not answer" in told)
    reader = os.open(record, os.O_RDONLY | os.O_NONBLOCK)
    await async_wait_until(lambda: told[-1] == "")
    checking.cancel()
    os.close(reader)
