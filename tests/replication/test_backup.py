"""`hadelect state backup`, and `state restore` of its file, with the real policy."""

import asyncio
import gzip
import io
import json
import os
import shutil
import subprocess
import sys
import tarfile
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import grpc.aio
import pytest
from click.testing import CliRunner

from hadelect.admin.client.backup_file import is_backup
from hadelect.cli.main import cli
from hadelect.config.model import Config
from hadelect.core.frozen import replace
from hadelect.core.replication import policy
from hadelect.pb import replication_pb2 as pb
from hadelect.pb.replication_pb2_grpc import StateStub
from hadelect.replication.files.manifest import EntryChange, EntryKind
from hadelect.replication.store.named_copy import PIECE, Item
from hadelect.replication.store.restore_check import UNSAVED
from tests.replication.daemons import (
    RunningDaemon,
    ScriptedHad,
    config,
    free_addresses,
    one_member_config,
    running,
)
from tests.replication.sample_backups import ITEMS, backup_of, write_unusual_files
from tests.replication.state_commands import assert_command_succeeds, run_state_command
from tests.support import needs
from tests.support.waiting import async_wait_until

OLDER = b"an older backup"


def with_spec(settings: Config, **changes: Any) -> Config:
    assert settings.replication is not None
    return replace(settings, replication=replace(settings.replication, **changes))


def with_two_roots(home: Path, names: tuple[str, str] = ("slurmctld", "journal")) -> Config:
    settings = with_spec(one_member_config(home), roots=tuple(home / name for name in names))
    (home / names[0]).mkdir()
    return settings


@pytest.fixture
def file(tmp_path: Path) -> Path:
    """An older backup, alone in its directory."""
    (tmp_path / "backups").mkdir()
    (tmp_path / "backups/state.tar").write_bytes(OLDER)
    return tmp_path / "backups/state.tar"


@pytest.fixture
async def one(tmp_path: Path) -> AsyncIterator[RunningDaemon]:
    async with running(with_two_roots(tmp_path / "one"), policy) as daemon:
        (daemon.root / "job").write_bytes(b"present")
        await assert_command_succeeds(daemon, "adopt")
        yield daemon


def file_properties(top: Path) -> dict[Path, object]:
    def one(path: Path) -> object:
        found = path.lstat()
        owner = found.st_mode, found.st_uid, found.st_gid
        if path.is_symlink():
            return owner, path.readlink()
        return owner if path.is_dir() else (owner, int(found.st_mtime), path.read_bytes())

    return {path.relative_to(top): one(path) for path in (top, *top.rglob("*"))}


async def assert_backup_refused(daemon: RunningDaemon, file: Path, code: int = 1) -> str:
    answer = await run_state_command(daemon, "backup", str(file))
    assert (answer.exit_code, answer.stdout) == (code, ""), answer.output
    assert [path.read_bytes() for path in file.parent.iterdir()] == [OLDER]
    return answer.stderr


@pytest.mark.ci
async def test_a_backup_is_restored_on_a_new_pool(tmp_path: Path, file: Path) -> None:
    """The new pool has other paths. The files that the restore replaces are saved."""
    old, new = tmp_path / "old", tmp_path / "new"
    async with running(with_two_roots(old), policy) as first:
        write_unusual_files(first.root)
        (old / "journal").write_bytes(b"one line")
        if needs.OTHER_USERS.is_met:
            os.chown(first.root / "hash.1/job.1", 3_000_000, 4242)
        await assert_command_succeeds(first, "adopt")
        answer = await run_state_command(first, "backup", str(file))
        assert (answer.exit_code, answer.output) == (0, "")
        assert (list(file.parent.iterdir()), file.stat().st_mode) == ([file], 0o100600)
    async with running(replace(with_two_roots(new, ("a", "b")), pool="new"), policy) as second:
        (second.root / "job").write_bytes(b"replaced")
        answer = await run_state_command(second, "restore", str(file), "--reason", "a test")
        assert answer.exit_code == 0, answer.output
        assert "not of new" in answer.stderr
        assert "--next-job-id" in answer.stdout
        assert file_properties(new / "a") == file_properties(old / "slurmctld")
        assert file_properties(new / "b") == file_properties(old / "journal")
        (saved,) = second.store.saved_copies()
        assert (saved.path / "0.a/job").read_bytes() == b"replaced"


@pytest.mark.ci
async def test_a_restore_without_a_leader_warns_of_short_room(one, file, monkeypatch) -> None:
    await run_state_command(one, "backup", str(file))
    monkeypatch.setattr(one.store.restore_check, "run", lambda *_, **__: UNSAVED)
    answer = await run_state_command(
        one, "restore", str(file), "--accept-unsaved", "--reason", "a test"
    )
    assert (answer.exit_code, UNSAVED in answer.stderr) == (0, True)


TOP, JOB = ITEMS[:2]
assert isinstance(JOB, EntryChange)
LINK = EntryChange(0, b"link", EntryKind.SYMLINK, target=b"../../../..")


def backup_with(*items: Item) -> bytes:
    return backup_of([TOP, *items, b"abc"])


def test_a_path_or_a_tar_means_a_file_even_if_it_is_missing() -> None:
    copies = ["", "64.42", "64.42/", "none", "/var/lib/hadelect/replication/aside/64.42/"]
    files = ["state.tar", "./64.42", "/backup/monday", "/dev/fd/63"]
    assert list(filter(is_backup, copies + files)) == files


@pytest.mark.parametrize("name", ["monday.bak", "backup-1", "1.1.2027"])
async def test_a_backup_is_restored_by_the_name_that_it_was_given(one, file, monkeypatch, name):
    monkeypatch.chdir(file.parent)
    await run_state_command(one, "backup", name)
    (one.root / "job").write_bytes(b"later")
    await assert_command_succeeds(one, "restore", name)
    assert one.content() == {"job": b"present"}


async def test_a_file_does_not_hide_the_version_of_its_name(one, file, monkeypatch):
    monkeypatch.chdir(file.parent)
    name = str(one.store.held.version)
    Path(name).write_bytes(backup_of(ITEMS))
    answer = await run_state_command(one, "restore", name, "--reason", "a test")
    assert (answer.exit_code, f"./{name}" in answer.stderr) == (0, True), answer.output
    assert one.content() == {"job": b"present"}


@pytest.mark.ci
async def test_a_bad_file_changes_nothing(one: RunningDaemon, file: Path) -> None:
    whole, other = backup_of(ITEMS), io.BytesIO()
    with tarfile.open(fileobj=other, mode="w") as tar:
        tar.add(one.root, "0.slurmctld")
    bad = [
        (b"", "not a backup of hadelect"),
        (other.getvalue(), "not a backup of hadelect"),
        (gzip.compress(whole) + bytes(PIECE), "uncompressed"),
        (whole[:-1], "cut off"),
        (whole.replace(b"abc\0", b"abd\0"), "damaged"),
        (backup_of(ITEMS, format=2), "newer hadelect"),
        (backup_of(ITEMS, scheduler="SCHEDD"), "backup of SCHEDD, but this pool runs X"),
        (backup_of(ITEMS, state_file=("/x/journal", "/x/slurmctld")), "in the same order"),
        (backup_of(ITEMS, state_file=("/a", "/b", "/c")), "as many paths"),
        (backup_of(ITEMS, users={"root": 7}), "user root has uid 0 on this member and 7"),
        (backup_with(replace(JOB, path=b"../../../../out")), "not a valid name"),
        (backup_with(LINK, replace(JOB, path=b"link/out")), "lists a file without its directory"),
    ]
    before = file_properties(one.root), one.store.held
    for content, words in bad:
        file.write_bytes(content)
        answer = await run_state_command(one, "restore", str(file), "--reason", "a test")
        assert (answer.exit_code, words in answer.stderr) == (1, True), answer.output
    assert (
        await run_state_command(one, "restore", "absent.tar", "--reason", "a test")
    ).exit_code == 66
    assert (file_properties(one.root), one.store.held) == before
    assert not one.store.saved_copies()
    assert not list(one.store.copies.path.with_name("incoming").iterdir())
    assert not list(one.root.parents[1].rglob("out"))


async def test_a_restore_with_next_job_id_needs_a_leader(one: RunningDaemon, file: Path) -> None:
    file.write_bytes(backup_of(ITEMS))
    answer = await run_state_command(
        one, "restore", str(file), "--next-job-id", "99", "--reason", "a test"
    )
    assert (answer.exit_code, "needs a leader" in answer.stderr) == (1, True)
    assert (one.content(), one.store.saved_copies()) == ({"job": b"present"}, [])


async def test_a_place_that_is_no_plain_file_is_refused(one: RunningDaemon, file: Path) -> None:
    link = file.parent.with_name("link")
    link.symlink_to(file)
    inside, absent = one.root / "state.tar", file.parent / "absent"
    for place in (file.parent, link, inside, absent / "state.tar", f"{absent}/", "-"):
        assert (await run_state_command(one, "backup", str(place))).exit_code == 74
    assert (file.read_bytes(), one.content()) == (OLDER, {"job": b"present"})


async def test_a_warning_is_printed_and_the_backup_is_written(
    one: RunningDaemon, file: Path
) -> None:
    (one.store.copies.path / "unknown").mkdir()
    await one.daemon.state_view.refreshed()
    answer = await run_state_command(one, "backup", str(file), "--format", "json")
    assert (answer.exit_code, "warning: saved copy unknown" in answer.stderr) == (0, True)
    assert json.loads(answer.stdout)["version"] == str(one.daemon.driver.replica.version)
    assert tarfile.is_tarfile(file)


@pytest.mark.parametrize(
    ("setting", "code", "words"),
    [
        ("HAD_USE_REPLICATION=false", 1, "does not replicate"),
        ("HAD_WITNESS_LIST=127.0.0.1:1", 1, "is a witness"),
        ("HAD_USE_REPLICATION=true", 3, "no replication daemon"),
    ],
)
def test_a_machine_without_a_copy_says_why(file: Path, setting: str, code: int, words: str) -> None:
    sets = ["HAD_LIST=192.0.2.1:1", "REPLICATION_LIST=192.0.2.1:2", f"HAD_STATE_DIR={file.parent}"]
    options = ["--config=/dev/null", *(f"--set={text}" for text in (*sets, setting))]
    for command in (["backup", str(file)], ["restore", str(file), "--reason=x"]):
        answer = CliRunner().invoke(cli, ["state", *command, *options])
        assert (answer.exit_code, words in answer.stderr) == (code, True), answer.output
    assert file.read_bytes() == OLDER


@pytest.mark.parametrize("has_nameless_files", [True, False])
async def test_a_pool_without_a_state_gives_no_backup(
    tmp_path: Path, file: Path, monkeypatch: pytest.MonkeyPatch, has_nameless_files: bool
) -> None:
    """On a file system without O_TMPFILE, such as NFS, the temporary file must be removed."""
    if not has_nameless_files:
        monkeypatch.setattr(os, "O_TMPFILE", os.O_DIRECTORY)  # As a kernel that lacks the flag.
    async with running(one_member_config(tmp_path), policy) as daemon:
        assert "no copy of the state" in await assert_backup_refused(daemon, file)
        (daemon.root / "job").write_bytes(b"job")
        await assert_command_succeeds(daemon, "adopt")
        assert (await run_state_command(daemon, "backup", str(file))).exit_code == 0
    assert (list(file.parent.iterdir()), tarfile.is_tarfile(file)) == ([file], True)


@pytest.mark.full
async def test_a_full_disk_leaves_the_older_backup(one: RunningDaemon, file: Path) -> None:
    """A limit on the size of files stands for the full disk."""
    settings = one.daemon.config
    sets = [f"--set=HAD_LIST={settings.me.name}", f"--set=HAD_STATE_DIR={settings.state_dir}"]
    command = [sys.executable, "-Bm", "hadelect.cli.main", "state", "backup", str(file), *sets]
    answer = await asyncio.to_thread(
        subprocess.run,
        ["prlimit", "--fsize=1024", *command, "--config=/dev/null"],
        capture_output=True,
        check=False,
    )
    assert (answer.returncode, b"no backup was written" in answer.stderr) == (74, True), answer
    assert [path.read_bytes() for path in file.parent.iterdir()] == [OLDER]


@pytest.mark.full
async def test_a_deleted_state_gives_no_backup(one: RunningDaemon, file: Path) -> None:
    async with ScriptedHad(one.daemon) as had:
        await had.report_leading(99)
        await async_wait_until(lambda: one.store.held and one.store.held.version.term == 99)
        shutil.rmtree(one.root)
        await async_wait_until(lambda: one.daemon.driver.replica.problem)
        assert "the state is missing" in await assert_backup_refused(one, file)


@pytest.mark.full
async def test_a_backup_is_refused_as_stale_if_the_leader_takes_no_versions(
    tmp_path: Path, file: Path
) -> None:
    """The leader's own lag is always 0, so the backup must check the version's age instead."""
    settings = with_spec(
        one_member_config(tmp_path), max_lag=0.5, snapshot_command=("/bin/sleep", "50")
    )
    async with running(settings, policy) as leader, ScriptedHad(leader.daemon) as had:
        (leader.root / "job").write_bytes(b"first")
        await assert_command_succeeds(leader, "adopt")
        await had.report_leading(99)
        await async_wait_until(lambda: leader.daemon.local.update.leads)
        (leader.root / "next").write_bytes(b"second")
        await async_wait_until(lambda: leader.daemon.driver.age_ms > 1000)
        assert leader.daemon.driver.replica.lag_ms == 0
        assert "is stale" in await assert_backup_refused(leader, file)


@pytest.mark.full
async def test_a_backup_is_refused_as_stale_if_the_standby_has_lost_the_leader(
    tmp_path: Path, file: Path
) -> None:
    """Without a leader the standby's lag stops growing, but a cut-off leader may still write."""
    members, daemons = free_addresses(2), free_addresses(2)
    first, second = (config(members, place, daemons, tmp_path) for place in range(2))
    async with (
        running(with_spec(second, max_lag=5.0), policy) as standby,
        ScriptedHad(standby.daemon) as its,
    ):
        async with running(first, policy) as leader, ScriptedHad(leader.daemon) as had:
            (leader.root / "job").write_bytes(b"job")
            await had.report_leading(64)
            await its.say(told=pb.Told(leader=members[0].name, term=64))
            await async_wait_until(lambda: standby.daemon.driver.replica.version)

            async def backup_succeeds() -> bool:
                done = await run_state_command(standby, "backup", str(tmp_path / "fresh.tar"))
                return done.exit_code == 0

            await async_wait_until(backup_succeeds, 60)
        await its.say(told=pb.Told(term=64))
        await async_wait_until(lambda: standby.daemon.driver.age_ms > 5000, 60)
        refusal = await assert_backup_refused(standby, file)
        assert "is stale" in refusal
        assert members[0].name in refusal


@pytest.mark.full
async def test_a_slow_backup_has_one_version_while_the_state_goes_on(tmp_path: Path) -> None:
    """New versions are taken meanwhile, and overwrite every file in place."""
    names = [f"job{number}" for number in range(24)]
    async with (
        running(with_spec(one_member_config(tmp_path), keep=1), policy) as leader,
        ScriptedHad(leader.daemon) as had,
    ):

        async def write_all() -> None:
            for name in names:
                with (leader.root / name).open("r+b") as job:
                    job.write(os.urandom(PIECE))
            (leader.root / os.urandom(8).hex()).touch()
            wanted = len(leader.content()) + 1
            await async_wait_until(
                lambda: leader.daemon.state_view.reply().versions[0].entries == wanted
            )

        for name in names:
            (leader.root / name).write_bytes(os.urandom(PIECE))
        first = leader.content()
        await assert_command_succeeds(leader, "adopt")
        await had.report_leading(99)
        socket, options = leader.daemon.config.replication_socket, [("grpc.http2.bdp_probe", 0)]
        async with grpc.aio.insecure_channel(f"unix:{socket}", options) as channel:
            call: Any = StateStub(channel).Backup(pb.BackupRequest())
            replies = [await call.read()]
            for _ in range(3):
                await write_all()
            assert leader.store.read_only.pins, "the backup has ended too early"
            while not replies[-1].HasField("result"):
                replies.append(await call.read())
            assert replies[-1].result.ok, replies[-1]

            call = StateStub(channel).Backup(pb.BackupRequest())
            await call.read()
            call.cancel()
            await async_wait_until(lambda: not leader.store.read_only.pins)
    with tarfile.open(fileobj=io.BytesIO(b"".join(reply.content for reply in replies))) as tar:
        files: Any = {name: tar.extractfile(f"0.live0/{name}") for name in names}
        assert [name for name in names if files[name].read() != first[name]] == []


async def test_a_cancelled_upload_of_a_backup_leaves_nothing_behind(
    one: RunningDaemon, file: Path
) -> None:
    async with grpc.aio.insecure_channel(f"unix:{one.daemon.config.replication_socket}") as channel:
        call = StateStub(channel).LoadBackup()
        await call.read()
        await call.write(pb.LoadBackupRequest(content=backup_of(ITEMS)[:-2000]))
        await call.read()
        call.cancel()
    file.write_bytes(backup_of(ITEMS))
    await assert_command_succeeds(one, "restore", str(file))
    assert not [copy for copy in one.store.saved_copies() if copy.name.startswith("backup")]


async def test_a_backup_of_a_stopped_pool_names_a_link_out_of_the_state(one, file):
    (one.root / "jobs").symlink_to(file.parent)
    answer = await run_state_command(one, "backup", str(file))
    assert (answer.exit_code, "jobs -> " in answer.stderr) == (0, True), answer.output
