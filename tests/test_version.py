"""The version of a build names its commit."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from packaging.version import Version

from hadelect.build import ARCHIVED
from hadelect.config.model import Config
from hadelect.had import member
from tests.had.members import pool_of, wait_for_stable_leader
from tests.support import needs
from tests.support.waiting import async_wait_until

ROOT = Path(__file__).parent.parent
RELEASE = "0.9.0"
FIRST, SECOND = "2026-12-20T12:53:00Z", "2026-12-21T07:05:00Z"


class Clone:
    """A repository with our own files for the version, and nothing else."""

    def __init__(self, home: Path) -> None:
        needs.program("git").require()
        self.home = home
        (home / "hadelect").mkdir(parents=True)
        (home / "scripts").mkdir()
        ours = [".gitattributes", ".gitignore", "scripts/built-from"]
        for path in (*map(ROOT.joinpath, ours), *(ROOT / "hadelect").glob("*.py")):
            if path.exists():
                shutil.copy(path, home / path.relative_to(ROOT))
        if ARCHIVED[0].isdecimal():  # `git archive` has filled in the placeholder, so undo that.
            build = home / "hadelect/build.py"
            build.write_text(build.read_text().replace(ARCHIVED, "$Format:%ct %H %D$"))
        self.git("init", "--quiet", "--initial-branch=main")
        self.git("add", "--all")
        self.first = self.commit(FIRST)

    def git(self, *words: str, date: str = FIRST) -> str:
        names = {f"GIT_{who}_{what}": "x" for who in ("AUTHOR", "COMMITTER") for what in NAMED}
        alone = {"GIT_CONFIG_GLOBAL": os.devnull, "GIT_CONFIG_NOSYSTEM": "1"}
        environment = {"PATH": os.environ["PATH"], **alone, **names, "GIT_COMMITTER_DATE": date}
        return subprocess.run(
            ["git", *words],
            cwd=self.home,
            env=environment,
            check=True,
            capture_output=True,
            text=True,
        ).stdout.strip()

    def commit(self, date: str) -> str:
        """Make a commit, and return its short hash."""
        self.git("commit", "--quiet", "--allow-empty", "--message=x", date=date)
        return self.git("rev-parse", "HEAD")[:7]

    def install(self) -> None:
        """The part of `make install` that the version needs."""
        subprocess.run([self.home / "scripts" / "built-from"], check=True)


NAMED = ("NAME", "EMAIL")


def version_in(home: Path) -> str:
    """Return the version of the code in `home`, in a process that has no git on its PATH."""
    code = "import hadelect; print(hadelect.__version__)"
    return subprocess.run(
        [sys.executable, "-c", code],
        cwd=home,
        env={"PATH": ""},
        check=True,
        capture_output=True,
        text=True,
    ).stdout.strip()


@pytest.fixture
def clone(tmp_path: Path) -> Clone:
    return Clone(tmp_path / "clone")


def test_a_later_commit_has_a_higher_version_below_the_release(clone: Clone) -> None:
    clone.install()
    first = version_in(clone.home)
    second = clone.commit(SECOND)
    clone.install()
    assert [first, version_in(clone.home)] == [
        f"{RELEASE}.dev202612201253+g{clone.first}",
        f"{RELEASE}.dev202612210705+g{second}",
    ]
    assert Version(first) < Version(version_in(clone.home)) < Version(RELEASE)


def test_the_version_shows_a_pull_without_make_install(clone: Clone) -> None:
    assert version_in(clone.home) == f"{RELEASE}.dev0+g{clone.first}"
    clone.install()
    second = clone.commit(SECOND)
    pulled = version_in(clone.home)
    assert pulled == f"{RELEASE}.dev202612201253+g{second}.pulled"
    assert str(Version(pulled)) == pulled


def test_the_commit_is_found_in_packed_refs_a_detached_head_and_a_worktree(clone: Clone) -> None:
    expected = f"{RELEASE}.dev202612201253+g{clone.first}"
    clone.install()
    clone.git("worktree", "add", "--quiet", "-b", "other", "../other")
    clone.git("pack-refs", "--all")
    assert version_in(clone.home) == expected
    clone.git("checkout", "--quiet", "--detach")
    assert version_in(clone.home) == expected
    other = clone.home.parent / "other"
    assert version_in(other) == f"{RELEASE}.dev0+g{clone.first}"
    subprocess.run([other / "scripts" / "built-from"], check=True)
    assert version_in(other) == expected


def test_an_archive_and_an_installed_copy_know_their_commit_without_git(clone: Clone) -> None:
    clone.git("archive", "--output=../archive.zip", "HEAD")
    archive = clone.home.parent / "archive"
    shutil.unpack_archive(archive.with_suffix(".zip"), archive)
    assert version_in(archive) == f"{RELEASE}.dev202612201253+g{clone.first}"
    clone.install()
    shutil.rmtree(clone.home / ".git")
    assert version_in(clone.home) == version_in(archive)
    clone.install()
    assert version_in(clone.home) == version_in(archive)
    (clone.home / "hadelect" / "built_from").unlink()
    assert version_in(clone.home) == RELEASE


@pytest.mark.ci
async def test_members_of_different_builds_elect_together(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Members are upgraded one at a time, so another version causes only a warning."""
    builds = iter(["0.8.0", "0.9.0.dev202701101253+gdd96e79", "0.9.0.dev1+g0123456.pulled"])

    def of_the_next_build(config: Config) -> Config:
        monkeypatch.setattr(member, "__version__", next(builds))
        return config

    async with pool_of(tmp_path, 3, of_the_next_build) as pool:
        leader = await wait_for_stable_leader(pool)
        await async_wait_until(lambda: all(row.reachable for row in leader.member.status().members))
        status = leader.member.status()
        assert len({row.version for row in status.members}) == 3
        assert sum(" runs version 0." in text for text in status.warnings) == 2


def test_a_tagged_commit_has_the_plain_number_of_the_release(clone: Clone) -> None:
    clone.git("tag", f"v{RELEASE}")
    clone.install()
    assert version_in(clone.home) == RELEASE
