"""A program that says why this release's HAD would not work in the pools of this machine.

The package runs it before it lets the units start a new build. Its exit code is 0 if all would.
"""

import asyncio
import sys
from collections.abc import Iterator

from hadelect.admin.client.calls import ask
from hadelect.admin.client.config_source import ConfigSource
from hadelect.admin.client.failure import Failure
from hadelect.admin.client.targets import pool_of
from hadelect.admin.setup.config_report import report_for
from hadelect.config.defaults import last_run
from hadelect.config.load import load_in_spite_of_errors
from hadelect.config.model import RECORD_FILE
from hadelect.config.places import conf_of, pool_names
from hadelect.core.releases import release_refusal
from hadelect.core.texts import pool_name
from hadelect.startup.config_checks import CHECKS, ConfigCheck, Refusal, Subject
from hadelect.state_dir import activation
from hadelect.state_dir.activation import Stage
from hadelect.system.paths import exists


def changed_mode(subject: Subject) -> Iterator[str]:
    """A member that restarts in another mode takes no part until all others have done so."""
    written, before = subject.config.arbitration, last_run(subject.config.state_dir).mode
    if before not in ("", written):
        yield (
            f"HAD_ARBITRATION = {written}: the pool runs in mode {before}, and an upgrade cannot"
            f" change that; write `HAD_ARBITRATION = {before}`, and change the mode afterwards"
        )


START_CHECKS = (
    *(check for check in CHECKS if check.refusal is Refusal.HAD_START),
    ConfigCheck(changed_mode, Refusal.HAD_START),
)


def old_members(source: ConfigSource) -> list[str]:
    """Return a sentence for each reachable member that this release's HAD would refuse."""
    try:
        replies = asyncio.run(ask(pool_of(source))).replies
    except Failure:
        return []  # The check of the configuration names the cause.
    versions = {row.member: row.version for one in replies for row in one.members if row.reachable}
    return [f"{name} {why}" for name, one in versions.items() if (why := release_refusal(one))]


def objections() -> Iterator[str]:
    for name in ("", *pool_names()):
        pool_name.choose(name)
        if exists(conf_of(name)) and _is_member():
            errors = report_for(ConfigSource(), checks=START_CHECKS).errors
            errors = (*old_members(ConfigSource()), *errors)
            yield from (f"pool {name}: {text}" if name else text for text in errors)


def _is_member() -> bool:
    """A file that no HAD uses must not hold an upgrade up."""
    state_dir = load_in_spite_of_errors(None, ()).state_dir
    has_run = exists(state_dir / RECORD_FILE)
    return has_run and activation.read(state_dir).stage is not Stage.DEACTIVATED


if __name__ == "__main__":
    sys.exit("\n".join(f"error: {text}" for text in objections()) or None)
