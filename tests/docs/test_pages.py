"""The hand-written pages have no dead links, no dead names of files, and no unsafe commands."""

import os
import re
from pathlib import Path

import pytest

from tests.support.processes import ROOT

LINK = re.compile(r"\]\(([^)#\s]*)(?:#([^)\s]*))?\)")


def anchors(page: Path) -> set[str]:
    """Return the anchors that GitHub and GitLab make from the page's headings."""
    headings = re.findall(r"^#+ (.*)$", page.read_text(), re.MULTILINE)
    words = (re.sub(r"[^\w\- ]", "", heading.strip().lower()) for heading in headings)
    return {re.sub(r"\s", "-", heading) for heading in words}


@pytest.mark.ci
def test_every_link_leads_to_a_file_and_a_heading_that_exist() -> None:
    dead = []
    for page in (*ROOT.glob("*.md"), *(ROOT / "docs").rglob("*.md"), *ROOT.glob("tests/**/*.md")):
        for target, anchor in LINK.findall(page.read_text()):
            if "://" in target:
                continue
            to = Path(os.path.normpath(page.parent / target)) if target else page
            if not to.exists() or (anchor and anchor not in anchors(to)):
                dead.append(f"{page.name}: {target}#{anchor}")
    assert dead == []


def test_the_index_lists_every_page() -> None:
    index = ROOT / "docs/index.md"
    listed = {index.parent / target for target, _ in LINK.findall(index.read_text())}
    assert set(index.parent.rglob("*.md")) - listed == {index}


def test_no_text_stops_the_replication_daemon_before_had() -> None:
    """A leader needs replication for its last copy, and systemctl stops units in typed order."""
    units = r"(-replication\S* hadelect-had|REPLICATION_UNIT} {HAD_UNIT)"
    unsafe = re.compile(rf"systemctl.* (\S*restart|stop|disable) .*{units}")
    patterns = ("*.md", "docs/**/*.md", "deploy/**/*", "scripts/**/*", "hadelect/**/*.py")
    files = [path for pattern in patterns for path in ROOT.glob(pattern) if path.is_file()]
    assert [path for path in files if unsafe.search(path.read_text(errors="replace"))] == []


def test_the_architecture_names_files_and_functions_that_exist() -> None:
    """The section with an invented scheduler is left out."""
    page = (ROOT / "docs/developer/architecture.md").read_text().split("\n## Adding a")[0]
    files = set(re.findall(r"`(\w+/[\w/.]*)`", page))
    places = {name: ROOT / "hadelect" / name for name in files if not (ROOT / name).exists()}
    assert [name for name, path in places.items() if not path.exists()] == []
    named = re.findall(r"`(\w+)` (?:in|of) `([\w/]+\.py)`", page)
    missing = [word for word, name in named if word not in places[name].read_text()]
    assert (missing, len(named) > 10) == ([], True)
