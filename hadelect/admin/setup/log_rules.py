"""Finds the rules of logrotate that reach the scheduler through its own unit or its pid file.

Under hadelect, such a rule fails in silence, and the scheduler goes on writing to a deleted file.
"""

import re
from collections.abc import Iterator
from pathlib import Path

from hadelect.admin.setup.dependents import Advice
from hadelect.schedulers.recipe import Instruction, Recipe
from hadelect.schedulers.unit_files import text_of

RULES = ("etc/logrotate.conf", "etc/logrotate.d/*")


def of_scheduler(recipe: Recipe, root: Path) -> Iterator[Advice]:
    name = re.escape(recipe.unit.removesuffix(".service"))
    through_unit = rf"\b(systemctl|service|invoke-rc\.d)\b.*\s{name}(\.service)?(?![\w.@-])"
    through_pid = rf"|\b{name}\.pid\b" if recipe.reopen_log else ""
    rule = re.compile(rf"^[^#\n]*({through_unit}{through_pid})", re.MULTILINE)
    files = (file for pattern in RULES for file in sorted(root.glob(pattern)))
    for file in (one for one in files if recipe.unit and rule.search(text_of(one))):
        text = (
            f"Under hadelect, logrotate cannot make the scheduler reopen its log with the command"
            f" in {file}, so the log would be lost. On every head node, remove the scheduler from"
            f" that command, and add this line to the {'script' if recipe.reopen_log else 'rule'}:"
        )
        yield Advice(Instruction(text, (recipe.reopen_log or "copytruncate",)), is_required=False)
