"""Which symbolic links in the state get a warning."""

import contextlib
import os

import pytest

from hadelect.config.state_links import link_warning
from tests.support import needs


@pytest.fixture
def roots(tmp_path):
    for name in ("state/a/b", "usage/c", "big"):
        (tmp_path / name).mkdir(parents=True)
    (tmp_path / "file").touch()
    return [tmp_path / "state", tmp_path / "usage", tmp_path / "absent"]


@pytest.mark.parametrize("target", ["b", "..", "../../usage/c", "../../file", "nowhere", "link"])
def test_a_link_gets_no_warning_unless_it_leads_to_a_directory_outside_the_state(roots, target):
    (roots[0] / "a/link").symlink_to(target)
    assert not link_warning(roots)


def test_only_the_first_links_are_named(roots, tmp_path):
    for number in range(9):
        (roots[0] / f"a/\n{number}").symlink_to("../../big")
    warning = link_warning(roots)
    assert warning.count(f" -> {tmp_path}/big") == 3
    assert warning.isprintable()


def test_a_link_that_vanishes_hides_no_other_link(roots, monkeypatch):
    for name in ("gone", "link"):
        (roots[1] / "c" / name).symlink_to("../../big")
    with os.scandir(roots[1] / "c") as entries:
        listed = sorted(entries, key=lambda entry: entry.name)
    (roots[1] / "c/gone").unlink()
    with monkeypatch.context() as patch:
        patch.setattr(os, "scandir", lambda _: contextlib.nullcontext(listed))
        assert "c/link" in link_warning(roots[1:2])


@needs.OTHER_USERS.mark
def test_a_users_link_is_ignored(roots):
    (roots[0] / "link").symlink_to("../big")
    os.lchown(roots[0] / "link", 4711, 4711)
    assert not link_warning(roots)
    os.chown(roots[0], 4711, 4711)
    assert link_warning(roots)
