"""Puts the scheduler's environment into a file that only root may read.

Until it is installed, a configuration is one text, in which two comments enclose the private lines.
So a carried file needs no further part, and every release understands it. On the disk, the main
file has an `include` in place of those lines, so that no daemon can start without the private file.
"""

import re
from collections.abc import Sequence
from pathlib import Path

from hadelect.admin.setup.files import SECRET, File
from hadelect.admin.setup.pool import settings_in
from hadelect.config.parser import read_file, references_in
from hadelect.config.places import ENVIRONMENT_FILE

BEGIN, END = f"# Begin of {ENVIRONMENT_FILE}\n", f"# End of {ENVIRONMENT_FILE}\n"
INCLUDE = f"include : {ENVIRONMENT_FILE}\n"
HEADER = (
    "# Only root may read this file. Put only the scheduler's environment here, because the\n"
    "# commands of other users skip this file.\n"
)
_ENCLOSED = re.compile(rf"^{re.escape(BEGIN)}(.*?)^{re.escape(END)}", re.MULTILINE | re.DOTALL)
_INCLUDED = re.compile(
    rf"^[ \t]*include[ \t]*:[ \t]*{re.escape(ENVIRONMENT_FILE)}[ \t\r]*$\n?",
    re.MULTILINE | re.IGNORECASE,
)


def with_settings(text: str, lines: Sequence[str], path: Path) -> str:
    """Return `text` with these lines `NAME = value` at its end, of which some are private.

    A line is private if it sets an environment, or a name that only private lines use.
    """
    names = {line: line.partition("=")[0].strip().lower() for line in lines}
    settings = settings_in("\n".join((text, *lines)), path)
    known = {name.lower() for name, _ in settings.variables}
    private = {name for name in names.values() if name.endswith("_environment")}
    for _ in lines:  # Each round follows one more level of references.
        hidden = [line for line in lines if names[line] in private]
        shown = [text, *(line for line in lines if names[line] not in private)]
        private |= references_in(hidden) - references_in(shown) - known
    public = "".join(f"{line}\n" for line in lines if names[line] not in private)
    secret = "".join(f"{line}\n" for line in lines if names[line] in private)
    return text + public + (secret and BEGIN + HEADER + secret + END)


def files_for(text: str, path: Path) -> list[File]:
    """Return hadelect.conf, which `path` names, and the private file if `text` needs one."""
    files = [File(path, _encoded(_ENCLOSED.sub(INCLUDE, text, count=1)))]
    if found := _ENCLOSED.search(text):
        files.append(File(path.with_name(ENVIRONMENT_FILE), _encoded(found[1]), SECRET))
    return files


def whole_text(path: Path) -> str:
    """Undo `files_for`. Raises OSError or ValueError."""

    def enclosed(_: re.Match[str]) -> str:
        lines = read_file(path.with_name(ENVIRONMENT_FILE)).removesuffix("\n")
        return f"{BEGIN}{lines}\n{END}"

    return _INCLUDED.sub(enclosed, read_file(path), count=1)


def without_environment(text: str) -> str:
    return _ENCLOSED.sub("", text)


def _encoded(text: str) -> bytes:
    return text.encode("utf-8", "surrogateescape")
