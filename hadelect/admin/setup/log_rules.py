"""Finds the rules of logrotate that reach the scheduler through its own unit or its pid file.

Under hadelect, such a rule fails in silence, and the scheduler goes on writing to a deleted file.
"""

import re
from collections.abc import Iterator
from pathlib import Path

from hadelect.admin.setup.dependents import Advice
from hadelect.schedulers.recipe import Instruction, Recipe
from hadelect.schedulers.unit_files import text_of
from hadelect.system.paths import is_dir, matching

PLACES = ("etc/logrotate.conf", "etc/logrotate.d")
INCLUDE = re.compile(r"^[ \t]*include[ \t=]+/(\S+)", re.MULTILINE)
# logrotate skips the files of a directory that have these endings.
IGNORED = re.compile(r"(~|,v|\.(bak|disabled|new|old|orig|swp|rpm\w+|(dpkg|ucf)-\w+|cfsaved))$")
SCRIPT = re.compile(
    r"^\s*(?:(?:pre|post)rotate|preremove|(?:first|last)action)\b(.*?)^\s*endscript",
    re.MULTILINE | re.DOTALL,
)
HARMLESS = re.compile(r"(?:^|\s)#.*|\b(?:pkill|killall|pgrep|pidof)\b[^\n;&|]*")
MANAGER = re.compile(r"\b(systemctl|service|invoke-rc\.d)\s|/init\.d/")


def of_scheduler(recipe: Recipe, root: Path) -> Iterator[Advice]:
    for file in _files(root) if recipe.unit else ():
        if not any(_would_fail(script, recipe) for script in SCRIPT.findall(text_of(file))):
            continue
        text = (
            f"Under hadelect, logrotate cannot make the scheduler reopen its log with the command"
            f" in {file}, so the log would be lost. On every head node, remove the scheduler from"
            f" that command, and add this line to the {'script' if recipe.reopen_log else 'rule'}:"
        )
        yield Advice(Instruction(text, (recipe.reopen_log or "copytruncate",)), is_required=False)


def _would_fail(script: str, recipe: Recipe) -> bool:
    """The unit's name may be in another line than the command, as in a loop."""
    name, script = re.escape(recipe.unit.removesuffix(".service")), HARMLESS.sub("", script)
    has_unit = re.search(rf"([\s\"'=]|/init\.d/){name}(\.service)?(?![\w.@-])", script)
    has_pid_file = recipe.reopen_log and re.search(rf"\b{name}\.pid\b", script)
    return bool(has_pid_file or (has_unit and MANAGER.search(script)))


def _files(root: Path) -> list[Path]:
    found, places = list[Path](), [root / name for name in PLACES]
    while places:
        place = places.pop(0)
        if is_dir(place):
            places += sorted(one for one in matching(place, "*") if _is_read(one))
        elif place not in found:
            found.append(place)
            places += [root / name for name in INCLUDE.findall(text_of(place))]
    return found


def _is_read(file: Path) -> bool:
    return not (IGNORED.search(file.name) or is_dir(file))
