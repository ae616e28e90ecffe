"""Which directories HAD opens before a start. tests/real/test_kernel.py shows the effect on NFS."""

import os
import threading
from functools import partial
from pathlib import Path

import pytest

from hadelect.config.model import ActionSpec
from hadelect.core.frozen import replace
from hadelect.had import shared_state
from hadelect.had.shared_state import MOST_DIRECTORIES, refresh
from tests.had.members import DEADLINE, pool_of
from tests.support.waiting import async_wait_until


@pytest.fixture
def opened(monkeypatch: pytest.MonkeyPatch) -> list[Path]:
    paths, real_open = [], os.open

    def noting(path, *more, **named):
        fd = real_open(path, *more, **named)
        paths.append(path)
        return fd

    monkeypatch.setattr(os, "open", noting)
    return paths


def test_the_directories_above_a_file_are_opened_from_the_top(tmp_path, opened) -> None:
    os.mkfifo(tmp_path / "state")
    refresh([tmp_path / "state"])
    assert opened == [*reversed(tmp_path.parents), tmp_path]


def test_a_link_is_followed_only_on_the_way_to_the_state(tmp_path, opened) -> None:
    state = tmp_path / "server/state"
    (state / "deep/down").mkdir(parents=True)
    (state / "out").symlink_to(tmp_path)
    (tmp_path / "link").symlink_to(state)
    (tmp_path / "loop").symlink_to("loop")
    refresh([tmp_path / "missing/state", tmp_path / "loop", tmp_path / "link"])
    assert opened[-4:] == [state.parent, state, state / "deep", state / "deep/down"]


def test_many_jobs_crowd_out_neither_an_upper_level_nor_another_path(tmp_path, opened) -> None:
    jobs = {tmp_path / f"state/jobs/{number}" for number in range(MOST_DIRECTORIES + 1)}
    others = {tmp_path / name for name in ("state/a", "state/z", "second/deep/down")}
    for directory in jobs | others:
        directory.mkdir(parents=True)
    refresh([tmp_path / "state", tmp_path / "second"])
    assert others < set(opened)
    assert len(jobs & set(opened)) < MOST_DIRECTORIES


def test_the_search_ends_after_many_files(tmp_path, opened, monkeypatch) -> None:
    monkeypatch.setattr(shared_state, "MOST_NAMES", 2)
    (tmp_path / "deep/down").mkdir(parents=True)
    (tmp_path / "job").touch()
    refresh([tmp_path])
    assert opened[-1] == tmp_path / "deep"


@pytest.mark.ci
async def test_the_start_waits_for_the_file_server_but_had_does_not(tmp_path, monkeypatch) -> None:
    state, real_open = tmp_path / "shared", os.open
    asked, answers = threading.Event(), threading.Event()

    def slow(path, *more, **named):
        if path == state:
            assert threading.current_thread() is not threading.main_thread()
            asked.set()
            answers.wait(DEADLINE)
        return real_open(path, *more, **named)

    monkeypatch.setattr(os, "open", slow)
    async with pool_of(tmp_path, 1, partial(replace, state_files=(state,))) as (only,):
        await async_wait_until(asked.is_set)
        assert not only.supervisor.running
        answers.set()
        await async_wait_until(lambda: only.supervisor.running)


@pytest.mark.ci
async def test_a_hook_does_not_replace_the_check_of_the_mount(tmp_path) -> None:
    hooks = (("HAD_PRE_START", ActionSpec("HAD_PRE_START", ("/bin/true",), 10)),)
    configured = partial(replace, state_mounts=(tmp_path,), actions=hooks)
    async with pool_of(tmp_path, 1, configured) as (only,):
        await async_wait_until(lambda: f"{tmp_path} is not mounted" in str(only.member.status()))
        assert not only.supervisor.running
