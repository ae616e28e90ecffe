"""What the checks of the negotiator and of the schedd have in common."""

import hashlib
import math
import os
import re
import shlex
from collections import defaultdict
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import ClassVar

from hadelect.config.model import Config
from hadelect.core.fault_names import FaultName
from hadelect.core.messages import Facts
from hadelect.core.replication.room import AMPLE_SAVES
from hadelect.schedulers.htcondor.defaults import NOT_RESPONDING_TIMEOUT
from hadelect.schedulers.htcondor.reconfig import ADDRESS_FILE, Reconfig
from hadelect.schedulers.htcondor.tools import Tools
from hadelect.schedulers.machine import disk_obstacles, locked_out_owner
from hadelect.schedulers.service import Obstacle, Service, Severity
from hadelect.system.disks import disk_of
from hadelect.system.paths import exists


class CondorService(Service):
    program: ClassVar[str]
    # The settings that must be equal on all head nodes. Each key is a name for messages, and stands
    # for all settings that match its pattern. A member ignores a key that it does not know. So if
    # a checksum is computed in a new way, its key must change, or an upgrade would be refused.
    compared: ClassVar[dict[str, str]]

    def __init__(self, config: Callable[[], Config]) -> None:
        super().__init__(config)
        self._reconfig = Reconfig()

    @property
    def _subsystem(self) -> str:
        return self.program.removeprefix("condor_").upper()

    @property
    def _argv(self) -> tuple[str, ...]:
        config = self._config()
        return config.witnessed_argv or config.controllee.argv or (self.program,)

    @property
    def _tools(self) -> Tools:
        spec, addresses = self._config().controllee, self._config().collector_addresses
        return Tools(self._argv, {**os.environ, **dict(spec.environment)}, spec.user, addresses)

    def _follow_master(self, settings: Mapping[str, str], *, leads: bool) -> None:
        """Pass a `condor_reconfig` on to the scheduler. `settings` must have just been read.

        `obstacles` calls this, because `tend` rests while users are not served, and the new
        configuration may be the repair. The leader's check before a restart has no `leads`.
        """
        if self.is_in_daemon and (leads or not self.pid):
            self._reconfig.follow(settings[ADDRESS_FILE], self.pid, self._argv[0])

    def patience(self) -> float:
        """Return how long condor_master would wait for a silent daemon.

        Return infinity if that setting is not a plain number. Each daemon has one thread, so a
        user's slow transaction or a slow server keeps a healthy daemon silent.
        """
        names = (f"{self._subsystem}_NOT_RESPONDING_TIMEOUT", "NOT_RESPONDING_TIMEOUT")
        text = next(filter(None, self._tools.settings(*names).values()), NOT_RESPONDING_TIMEOUT)
        return int(text) if str(text).isdecimal() else math.inf

    def facts(self, *, leads: bool) -> Facts:
        """Return a checksum for each group of `compared`, or () if the settings cannot be read.

        Settings that have their default are left out, because the defaults differ while HTCondor is
        being upgraded.
        """
        try:
            changed = sorted(self._tools.changed_settings())
        except OSError:
            return ()
        own_prefix = f"{self._subsystem}."
        lines = defaultdict[str, list[str]](list)
        for name, value in changed:
            for family, pattern in self.compared.items():
                if re.fullmatch(pattern, name.removeprefix(own_prefix)):
                    lines[family].append(f"{name} = {' '.join(value.split())}")
        return tuple([(family, _digest(lines[family])) for family in self.compared])

    def difference(self, own: Facts, leaders: Facts, leader: str) -> str:
        if leaders and not own:
            return "condor_config_val cannot read HTCondor's configuration; run it to see why"
        ours = dict(own)
        digests = ((name, digest) for name, digest in leaders if name in self.compared)
        differing = ", ".join(name for name, digest in digests if ours.get(name, digest) != digest)
        command = shlex.join(self._tools.summary_command)
        return differing and (
            f"its {differing} differs from that of {leader}; compare `{command}` on both, and give"
            " all head nodes the same values"
        )


def journal_obstacles(journal: Path, *, leads: bool) -> list[Obstacle]:
    """Return the faults of this journal and of its disk. Raises OSError.

    A daemon that cannot compact its journal goes on appending, so the size causes only a warning.
    """
    found = list(disk_obstacles(journal.parent, 0))
    size = journal.stat().st_size if exists(journal) else 0
    if not found and disk_of(journal.parent).free < AMPLE_SAVES * size:
        text = (
            f"the disk of {journal} has no room for {AMPLE_SAVES} more copies of that file;"
            " make room"
        )
        found.append(Obstacle(Severity.WARNING, text, FaultName.DISK_FILLING))
    if user := locked_out_owner(journal):
        text = (
            f"the next start would fail, because {journal} is not accessible to {user}; run `chown"
            f" {user}: {shlex.quote(str(journal))}` on the leader"
        )
        # The leader stays, because its scheduler has the file open already.
        severity = Severity.NOT_READY if leads else Severity.UNABLE
        found.append(Obstacle(severity, text, FaultName.STATE_NOT_WRITABLE))
    return found


def _digest(lines: list[str]) -> str:
    return hashlib.sha256("\n".join(lines).encode()).hexdigest()[:8] if lines else ""
