"""The pages have no unsafe commands, and no dead names of files. `make html` checks their links."""

import re

from tests.support.processes import ROOT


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
