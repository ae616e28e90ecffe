"""`hadelect state` against a daemon that runs."""

import json
import os
import re
import shutil
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from hadelect.cli.main import cli
from hadelect.cli.replication import size
from hadelect.core.frozen import replace
from hadelect.core.replication import policy
from hadelect.core.replication.versions import continued
from hadelect.core.reported_fault import texts_of
from hadelect.core.vocabulary import Term
from hadelect.replication.daemon.daemon import options_of
from hadelect.replication.store.version_store import Store
from tests.replication.daemons import (
    RunningDaemon,
    ScriptedHad,
    config,
    free_addresses,
    one_member_config,
    pool,
    running,
)
from tests.replication.state_commands import assert_command_succeeds, run_state_command
from tests.support.waiting import async_wait_until

MIB = 1 << 20


async def test_list_shows_versions_and_who_has_which(tmp_path: Path) -> None:
    async with pool(tmp_path) as (leader, standby), ScriptedHad(leader.daemon) as had:
        (leader.root / "job").write_bytes(b"x" * 2048)
        await had.report_leading(7)
        await async_wait_until(lambda: standby.content() == leader.content() != {})
        for one in (leader, standby):  # The file is there a moment before the daemon says so.
            await async_wait_until(
                lambda one=one: one.daemon.state_view.reply().replica.HasField("version")
            )
        table = await run_state_command(standby, "list")
        assert table.exit_code == 0
        assert "holds version 7.1" in table.stdout
        assert "2.0 KiB" in table.stdout
        assert "holds version 7.1" in (await run_state_command(standby)).stdout
        assert "is hadelect-had running?" in table.stdout
        said: Any = json.loads((await run_state_command(leader, "list", "--format", "json")).stdout)
        assert said["versions"][0]["version"]["term"] == 7
        assert said["peers"][0]["reachable"] is True
        assert said["leads"] is True
        assert said["term"] == 7


@pytest.mark.full
async def test_list_tells_how_far_a_transfer_is(tmp_path: Path) -> None:
    async with (
        pool(tmp_path, rate_limit=MIB) as (leader, standby),
        ScriptedHad(leader.daemon) as had,
    ):
        (leader.root / "job").write_bytes(os.urandom(16 * MIB))
        await had.report_leading(7)

        async def text_shows_size() -> bool:
            return "of 16.0 MiB after " in (await run_state_command(standby)).stdout

        async def progress_with_bytes() -> Any:
            said = json.loads((await run_state_command(standby, "list", "--format", "json")).stdout)
            return said["progress"] if "progress" in said and said["progress"]["bytes"] else None

        await async_wait_until(text_shows_size, 60)
        progress = await async_wait_until(progress_with_bytes, 60)
        assert progress["version"]["term"] == 7
        assert progress["from"] == leader.daemon.driver.rules.me
        assert 0 < progress["bytes"] < progress["of_bytes"] == 16 * MIB


async def test_show_lists_the_entries_of_a_version_and_refuses_an_unknown_one(
    tmp_path: Path,
) -> None:
    async with pool(tmp_path) as (leader, _), ScriptedHad(leader.daemon) as had:
        (leader.root / "job").write_bytes(b"x")
        await had.report_leading(7)
        await async_wait_until(lambda: leader.store.held)
        shown = await run_state_command(leader, "show", "7.1", "--format", "json")
        found = {(entry["path"], entry["kind"]) for entry in json.loads(shown.stdout)}
        assert found == {("", "directory"), ("job", "file")}
        refused = await run_state_command(leader, "show", "9.9")
        assert refused.exit_code == 1
        assert "9.9 is not stored here; stored versions: 7.1" in refused.stderr


async def test_a_refusal_by_the_policy_exits_with_1_and_its_message(tmp_path: Path) -> None:
    async with pool(tmp_path) as (one, _):
        answer = await run_state_command(
            one, "accept", "--accept-loss", "--reason", "the disk burnt"
        )
        assert (answer.exit_code, answer.stderr) == (1, "hadelect: refused: not by this policy\n")


@pytest.mark.parametrize("order", [("restore", "7.1"), ("adopt",), ("accept", "--accept-loss")])
async def test_restore_adopt_and_accept_refuse_an_empty_reason(
    tmp_path: Path, order: list[str]
) -> None:
    async with pool(tmp_path) as (one, _):
        answer = await run_state_command(one, *order, "--reason", " ")
        assert answer.exit_code == 1
        assert "a reason with --reason" in answer.stderr


async def test_accept_without_a_consent_option_is_a_usage_error(tmp_path: Path) -> None:
    async with pool(tmp_path) as (one, _):
        answer = await run_state_command(one, "accept", "--reason", "x")
        assert answer.exit_code == 2  # This is click's code, which main() turns into 64.
        assert "give exactly one of --accept-loss, " in answer.output


def test_without_a_daemon_list_exits_with_3_and_the_remedy(tmp_path: Path) -> None:
    sets = ("--set", "HAD_LIST=localhost:1", "--set", f"HAD_STATE_DIR={tmp_path}")
    answer = CliRunner().invoke(cli, ["state", "list", "--config", "/dev/null", *sets])
    assert answer.exit_code == 3
    assert "`hadelect replication`" in answer.stderr


@pytest.mark.parametrize(
    ("number", "words"),
    [(0, "0 B"), (1023, "1023 B"), (1024, "1.0 KiB"), (3 << 30, "3.0 GiB"), (5 << 40, "5.0 TiB")],
)
def test_sizes_are_shown_in_binary_units(number: int, words: str) -> None:
    assert size(number) == words


# --- With the real policy, in a pool of one whose HAD does not run ---


async def state_list(one: RunningDaemon) -> Any:
    return json.loads((await run_state_command(one, "list", "--format", "json")).stdout)


@pytest.mark.ci
async def test_a_restore_is_undone_by_the_command_that_it_names(tmp_path: Path) -> None:
    async with running(one_member_config(tmp_path), policy) as one:
        refused = await run_state_command(one, "adopt", "--reason", "a test")
        assert (refused.exit_code, "nothing to adopt" in refused.stderr) == (1, True)
        (one.root / "job").write_bytes(b"first")
        await assert_command_succeeds(one, "adopt")
        one.replace_file("job", b"second")  # An edit on the last leader becomes a version.
        await async_wait_until(lambda: one.daemon.state_view.asides)
        name = (await state_list(one))["asides"][0]["name"]
        for content in (b"first", b"second"):
            answer = await assert_command_succeeds(one, "restore", name)
            assert one.content() == {"job": content}
            (name,) = re.findall(r"`hadelect state restore (\S+) --reason WHY` brings", answer)
        saved = (await state_list(one))["asides"]
        assert [copy["concern"] for copy in saved] == ["kept", "kept"]
        await assert_command_succeeds(one, "restore", saved[0]["path"])
        assert one.content() == {"job": b"first"}
        assert "alarm" not in answer
        assert not (await state_list(one))["replica"]["warnings"]
        (one.store.copies.path / "other").mkdir()
        assert "another saved copy keeps its alarm" in await assert_command_succeeds(
            one, "restore", saved[0]["name"]
        )
        (warning,) = (await state_list(one))["replica"]["warnings"]
        assert "from before the last restore. If the state is right now, `hadelect" in warning
        refused = await run_state_command(one, "restore", "nonsense", "--reason", "a test")
        assert (refused.exit_code, saved[0]["name"] in refused.stderr) == (1, True)
        with one.scheduler_lock():
            assert (await run_state_command(one, "adopt", "--reason", "a test")).exit_code == 1
        assert "even if there is no room" in await assert_command_succeeds(
            one, "accept", "--accept-unsaved"
        )


async def test_warnings_name_the_commands_that_end_them(tmp_path: Path) -> None:
    """One warning is about another directory, and one is about a saved copy with an alarm."""
    (tmp_path / "disk").mkdir()
    settings = one_member_config(tmp_path)
    root = tmp_path / "disk/spool"
    settings = replace(settings, replication=replace(settings.replication, roots=(root,)))
    root.mkdir()
    (root / "job").write_bytes(b"job")
    with closing(Store.open(*options_of(settings))) as store:
        store.adopt(lambda digest: continued(None, Term(1), digest, store.number))
    root.parent.rename(tmp_path / "first")
    shutil.copytree(tmp_path / "first/spool", root)
    (settings.state_dir / "replication/aside/unknown").mkdir()
    async with running(settings, policy) as one:
        await async_wait_until(lambda: len(one.daemon.driver.replica.warnings) == 2)
        directory, copy = (await state_list(one))["replica"]["warnings"]
        assert "`hadelect state accept --accept-directory --reason WHY`" in directory
        assert "`hadelect state restore unknown --reason WHY`" in copy
        assert "`hadelect state forget unknown`" in copy
        await assert_command_succeeds(one, "accept", "--accept-directory")
        await assert_command_succeeds(one, "forget", "unknown")
        await async_wait_until(lambda: not one.daemon.driver.replica.warnings)


@pytest.mark.full
async def test_a_restore_warns_that_an_unreachable_member_may_have_a_newer_state(
    tmp_path: Path,
) -> None:
    settings = config(free_addresses(2), 1, free_addresses(2), tmp_path)
    (tmp_path / "live1/job").write_bytes(b"job")
    with closing(Store.open(*options_of(settings))) as store:
        store.adopt(lambda digest: continued(None, Term(64), digest, store.number))
    (settings.state_dir / "replication/aside/unknown").mkdir()
    async with running(settings, policy) as one:
        await async_wait_until(
            lambda: "Restore nothing" in "".join(texts_of(one.daemon.driver.replica.warnings))
        )
        answer = await assert_command_succeeds(one, "restore", "64.1")
        assert "may have a newer state than 64.1. The pool goes on without that" in answer
