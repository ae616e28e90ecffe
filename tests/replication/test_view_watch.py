"""A daemon whose scheduler sees other files warns, hinders moves, and saves what was written."""

import math
import os
import subprocess
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import grpc.aio
import pytest

from hadelect.config.model import ControlleeSpec
from hadelect.core.frozen import replace
from hadelect.core.replication.events import Warned
from hadelect.pb import replication_pb2 as pb
from hadelect.pb.replication_pb2_grpc import StateStub
from hadelect.replication.daemon.view_watch import ViewTiming
from tests.replication.daemons import RunningDaemon, ScriptedHad, one_member_config, running
from tests.replication.shell_scheduler import Shell, scheduler
from tests.support import needs
from tests.support.mounting import bind_mounted
from tests.support.ordinary_user import NOBODY, public_directory, users_container
from tests.support.waiting import async_wait_until

QUICK = ViewTiming(look=0.02, confirm=0.01, warn=0.01, keep=0.0, mounts=0.02, retry=0.02)


def warned(one: RunningDaemon, topic: str) -> Warned | None:
    return next((it for it in one.state.warned if it.topic == topic and it.texts), None)


def saved_journals(one: RunningDaemon) -> list[str]:
    copies = [copy for copy in one.store.saved_copies() if copy.alarms]
    return [(copy.path / "0.live0/journal").read_text() for copy in copies]


@asynccontextmanager
async def leader_with_replaced_journal(
    home: Path, timing: ViewTiming
) -> AsyncIterator[tuple[RunningDaemon, ScriptedHad, Shell]]:
    """A leader whose scheduler has its journal open as descriptor 7, after `sed -i`."""
    async with running(one_member_config(home)) as one, ScriptedHad(one.daemon) as had:
        one.daemon.view.timing = timing
        with scheduler(one.daemon.config.state_dir, one.root) as shell:
            shell.run("exec 7>>journal; echo old >&7")
            await had.report_leading(7)
            await async_wait_until(lambda: one.store.held)
            subprocess.run(["sed", "-i", "s/x/y/", one.root / "journal"], check=True)
            yield one, had, shell


async def test_a_move_is_hindered_before_anybody_is_alarmed(tmp_path: Path) -> None:
    """If the scheduler opens the new file in time, it was a rotation, and nothing is saved."""
    async with leader_with_replaced_journal(tmp_path, replace(QUICK, warn=math.inf)) as (
        one,
        _,
        shell,
    ):
        await async_wait_until(lambda: warned(one, "detached_file"))
        found = warned(one, "detached_file")
        assert found is not None
        assert (found.hinders, found.shown) == (True, False)
        shell.run("echo line >&7; exec 7>>journal")
        await async_wait_until(lambda: not warned(one, "detached_file"))
        await one.daemon.view.look()
    assert not saved_journals(one)


async def test_writes_are_saved_when_the_scheduler_lets_go_late(tmp_path: Path) -> None:
    async with leader_with_replaced_journal(tmp_path, QUICK) as (one, _, shell):
        await async_wait_until(lambda: (found := warned(one, "detached_file")) and found.shown)
        shell.run("echo precious >&7; exec 7>>journal")
        await async_wait_until(lambda: warned(one, "saved_copy_alarm"))
        assert saved_journals(one) == ["old\nprecious\n"]


async def test_a_planned_stop_saves_what_is_written_while_it_stops(tmp_path: Path) -> None:
    """The file was replaced just before the stop, and the scheduler closes it before it ends."""
    async with leader_with_replaced_journal(tmp_path, replace(QUICK, look=999, warn=999)) as (
        one,
        had,
        shell,
    ):
        me = one.daemon.driver.rules.me
        await had.say(told=pb.Told(leader=me, term=7, leads=True, started=True, leaving=True))
        await had.say(compare=pb.Compare(id=5))
        await had.wait_for_message(lambda word: word.done.id == 5)
        shell.run("echo last >&7; exec 7>&-")
        await one.daemon.view.look()
        shell.end()
        await had.say(told=pb.Told(term=7))
        await had.wait_for_message(lambda word: "these writes is saved as" in word.said.because)
        assert saved_journals(one) == ["old\nlast\n"]
        assert not warned(one, "detached_file")


async def test_a_daemon_that_stops_first_saves_what_it_holds(tmp_path: Path) -> None:
    async with leader_with_replaced_journal(tmp_path, QUICK) as (one, _, shell):
        await async_wait_until(lambda: warned(one, "detached_file"))
        shell.run("echo precious >&7")
        await one.daemon.view.close()
        assert saved_journals(one) == ["old\nprecious\n"]


async def test_a_copy_that_cannot_be_made_is_tried_again(tmp_path: Path) -> None:
    async with leader_with_replaced_journal(tmp_path, QUICK) as (one, _, shell):
        await async_wait_until(lambda: warned(one, "detached_file"))
        shell.run("echo precious >&7")
        aside = one.daemon.config.state_dir / "replication/aside"
        away = aside.rename(aside.with_name("away"))
        shell.end()
        await async_wait_until(lambda: warned(one, "writes_unsaved"))
        away.rename(aside)
        await async_wait_until(lambda: not warned(one, "writes_unsaved"))
        assert saved_journals(one) == ["old\nprecious\n"]


async def test_a_bind_mount_hinders_a_standby_but_not_a_leader(tmp_path: Path) -> None:
    """Nothing is installed on a leader, so its mount goes on showing the live files."""
    (tmp_path / "jail").mkdir()
    found = one_member_config(tmp_path)
    with bind_mounted(tmp_path / "live0", tmp_path / "jail"):
        async with running(found) as one, ScriptedHad(one.daemon) as had:
            one.daemon.view.timing = QUICK
            await async_wait_until(
                lambda: (it := warned(one, "bind_mount")) and it.hinders and it.shown
            )
            await had.report_leading(7)
            await async_wait_until(lambda: not warned(one, "bind_mount"))


@needs.PTRACE.mark
async def test_the_files_of_a_users_job_hinder_nothing(tmp_path: Path) -> None:
    """The job runs below the scheduler, and has a file open that was replaced."""
    async with running(one_member_config(tmp_path)) as one, ScriptedHad(one.daemon) as had:
        one.daemon.view.timing = replace(QUICK, confirm=0.0)
        with scheduler(one.daemon.config.state_dir, one.root) as shell:
            as_user = f"setpriv --reuid={NOBODY.pw_uid} sh -c 'echo; exec sleep 600'"
            shell.run(f"read _ < <(exec {as_user} 7>>journal)")
            await had.report_leading(7)
            await async_wait_until(lambda: one.store.held)
            subprocess.run(["sed", "-i", "s/x/y/", one.root / "journal"], check=True)
            for _ in range(3):
                await one.daemon.view.look()
            assert not warned(one, "detached_file")


@pytest.mark.ci
@needs.PTRACE.mark
async def test_a_bind_mount_of_an_ordinary_user_hinders_nothing() -> None:
    """The mount matters only if that user owns the state, and so may run the scheduler."""
    with public_directory() as home:
        async with running(one_member_config(home)) as one, ScriptedHad(one.daemon):
            one.daemon.view.timing = replace(QUICK, mounts=0.0)
            with users_container(f"mount --bind {one.root} /mnt"):
                for _ in range(3):
                    await one.daemon.view._check_mounts()
                assert not warned(one, "bind_mount")
                os.chown(one.root, NOBODY.pw_uid, -1)
                await async_wait_until(lambda: warned(one, "bind_mount"))


@pytest.mark.full
async def test_no_version_overwrites_what_went_to_the_second_copy(tmp_path: Path) -> None:
    """The mount blocks new versions only after the scheduler has written to it."""
    (tmp_path / "jail").mkdir()
    async with running(one_member_config(tmp_path)) as one, ScriptedHad(one.daemon) as had:
        one.daemon.view.timing = QUICK
        with scheduler(one.daemon.config.state_dir, tmp_path) as shell:
            shell.unshare_mounts()
            shell.run("echo old >live0/journal")
            await had.report_leading(7)
            await async_wait_until(lambda: one.store.held)
            shell.run("mount --bind .live0.hadelect jail")
            await async_wait_until(lambda: warned(one, "detached_file"))
            before = one.store.held
            shell.run("echo 1 >live0/other")
            await async_wait_until(lambda: one.store.held != before)
            shell.run("echo precious >>jail/journal; echo 2 >live0/other")
            await async_wait_until(lambda: one.state.failures)
            assert "writes to the second copy" in one.state.failures[0].because
            shell.end()
            await async_wait_until(lambda: warned(one, "saved_copy_alarm"))
            assert saved_journals(one) == ["old\nprecious\n"]


@pytest.mark.full
@pytest.mark.parametrize("written", ["precious", ""])
async def test_no_restore_is_prepared_in_a_second_copy_that_the_scheduler_uses(
    tmp_path: Path, written: str
) -> None:
    (tmp_path / "jail").mkdir()
    async with running(one_member_config(tmp_path)) as one, ScriptedHad(one.daemon) as had:
        one.daemon.view.timing, settings = QUICK, one.daemon.config
        (copy := one.store.copies.path / "earlier/0.live0").mkdir(parents=True)
        (copy / "journal").write_text("earlier")
        with scheduler(settings.state_dir, tmp_path) as shell:
            shell.unshare_mounts()
            shell.run("echo old >live0/journal")
            await had.report_leading(7)
            await async_wait_until(lambda: one.store.held)
            shell.run("mount --bind .live0.hadelect jail")
            await async_wait_until(lambda: warned(one, "detached_file"))
            shell.run(f"printf '{written}' >>jail/journal")
            async with grpc.aio.insecure_channel(f"unix:{settings.replication_socket}") as channel:
                call = StateStub(channel).PrepareRestore()
                await call.write(pb.RestoreRequest(version="earlier"))
                await call.read()
                assert (tmp_path / ".live0.hadelect/journal").read_text() == f"old\n{written}"


async def test_settings_that_discard_the_state_hinder(tmp_path: Path) -> None:
    cold = ControlleeSpec("SLURMCTLD", ("/opt/slurmctld", "-Dc"))
    async with running(replace(one_member_config(tmp_path), controllee=cold)) as one:
        await async_wait_until(lambda: (it := warned(one, "state_elsewhere")) and it.hinders)
