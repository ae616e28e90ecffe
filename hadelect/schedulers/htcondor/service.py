"""Compares HTCondor's settings between the head nodes, for the negotiator and for the schedd."""

import hashlib
import os
import re
from collections import defaultdict
from typing import ClassVar

from hadelect.core.messages import Facts
from hadelect.schedulers.htcondor.tools import Tools
from hadelect.schedulers.service import Service


class CondorService(Service):
    """A CondorService has what HAD's checks of the negotiator and of the schedd have in common.

    It runs HTCondor's tools, and compares HTCondor's settings between the head nodes.
    """

    program: ClassVar[str]
    # `compared` has the settings that must be equal on all head nodes. Each key is a name for
    # messages, and stands for all settings that match its pattern.
    compared: ClassVar[dict[str, str]]

    @property
    def _argv(self) -> tuple[str, ...]:
        config = self._config()
        return config.witnessed_argv or config.controllee.argv or (self.program,)

    @property
    def _tools(self) -> Tools:
        spec = self._config().controllee
        return Tools(self._argv, {**os.environ, **dict(spec.environment)}, spec.user)

    def facts(self, *, leads: bool) -> Facts:
        """Return checksums of the HTCondor settings that must be equal on all head nodes.

        Each pair has the name of a group of settings, such as `GROUP_*`, and its checksum. Return
        () if the configuration cannot be read. Settings that have their default are left out,
        because the defaults differ while HTCondor is being upgraded. `leads` is not used.
        """
        try:
            changed = sorted(self._tools.changed_settings())
        except OSError:
            return ()
        own_prefix = f"{self.program.removeprefix('condor_').upper()}."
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
        differing = ", ".join(name for name, digest in leaders if ours.get(name, digest) != digest)
        return differing and (
            f"its {differing} differs from that of {leader}; compare `condor_config_val -summary`"
            " on both, and give all head nodes the same values"
        )


def _digest(lines: list[str]) -> str:
    return hashlib.sha256("\n".join(lines).encode()).hexdigest()[:8] if lines else ""
