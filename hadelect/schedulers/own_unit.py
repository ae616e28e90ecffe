"""Keeps the scheduler's own systemd unit from starting, and brings that unit back.

A drop-in with an assertion that fails **blocks** the unit. Unlike a mask, it works wherever the
unit's file lies, and can say why the start was refused. The unit is also disabled, so that a boot
does not start it even if a tool such as Puppet has deleted the drop-in.

`systemctl stop` is refused, too. Its success would suggest that the scheduler has stopped.
"""

import glob
import os
import shlex
from pathlib import Path

from hadelect.core.texts.pool_name import HAD_UNIT, HADELECT
from hadelect.schedulers.unit_files import RELOAD, UnitFiles, full_name, settings_in, values_of
from hadelect.system.paths import is_file, is_symlink

DROP_IN = "hadelect-block.conf"  # scripts/package/prerm knows this name, too.
ASSERTION = "AssertPathExists"
REFUSAL = "RefuseManualStop"
BLOCKED_FOR = "X-BlockedFor"  # Tells the pools apart. systemd ignores a name that begins with X-.


class OwnUnit:
    """Reads the unit's files, and returns shell commands. It changes nothing itself."""

    def __init__(self, unit: str, files: UnitFiles | None = None) -> None:
        self._files = files or UnitFiles()
        self.name = self._files.own_name(full_name(unit))
        self.drop_in = self._files.local / f"{self.name}.d" / DROP_IN

    @property
    def short_name(self) -> str:
        return self.name.removesuffix(".service")

    @property
    def exists(self) -> bool:
        return bool(self._files.files_of(self.name))

    @property
    def is_masked(self) -> bool:
        """Releases up to 0.6.0 have masked the unit. A mask in /run ends with the next boot."""
        return os.path.realpath(self._files.local / self.name) == os.devnull

    @property
    def is_blocked(self) -> bool:
        settings = self._files.settings_of(self.name)
        return self._assertion in values_of(settings, ASSERTION)

    @property
    def refuses_stop(self) -> bool:
        return bool(values_of(settings_in([self.drop_in]), REFUSAL))

    @property
    def can_start(self) -> bool:
        return self.exists and not (self.is_masked or self.is_blocked)

    @property
    def is_wanted(self) -> bool:
        """Return whether a link makes another unit, such as multi-user.target, start it."""
        return any(link.parent != self._files.local for link in self._links())

    @property
    def is_enabled(self) -> bool:
        """Return whether the unit has a link that its section [Install] asks for.

        A unit that systemd has generated from an init script has a link in a runlevel instead.
        """
        return any(map(is_symlink, self._files.install_links(self.name))) or self._has_runlevel

    @property
    def _has_runlevel(self) -> bool:
        files = self._files.files_of(self.name)[:1]
        link = f"S[0-9][0-9]{glob.escape(self.short_name)}"
        is_generated = any(file.parent.name == "generator.late" for file in files)
        return is_generated and any(self._files.root.glob(f"etc/rc[2-5].d/{link}"))

    @property
    def advice(self) -> str:
        return f"run `{HADELECT} activate --unit {shlex.quote(self.short_name)}` there"

    @property
    def _assertion(self) -> str:
        """The drop-in asserts its own absence, so deleting it frees the unit without a reload."""
        return f"!{self.drop_in}".replace("%", "%%")

    def block(self) -> list[str]:
        """Return the commands after which the unit cannot start, but can still be stopped."""
        # systemd shows the description in the journal's line about a refused start.
        why = f"Blocked, because hadelect runs this scheduler. Use: {HADELECT} restart"
        lines = ["[Unit]", f"Description={why}", f"{ASSERTION}={self._assertion}"]
        lines.append(f"{BLOCKED_FOR}={HAD_UNIT}")
        write = f"printf '%s\\n' {shlex.join(lines)} > {shlex.quote(str(self.drop_in))}"
        return [shlex.join(("mkdir", "-p", str(self.drop_in.parent))), write, RELOAD]

    def block_and_stop(self) -> list[str]:
        """Return the commands that block the unit, stop it, and make it refuse further stops.

        The stop ends a start that has passed the assertion already. It also ends a series of
        restarts, at which systemd 254 and later check no assertion.
        """
        refuse = f"echo {REFUSAL}=yes >> {shlex.quote(str(self.drop_in))}"
        return [*self.block(), *[self.systemctl("stop")] * self.exists, refuse, RELOAD]

    def unblock(self) -> list[str]:
        commands = []
        if is_file(self.drop_in):
            commands += [shlex.join(("rm", "-f", str(self.drop_in))), RELOAD]
        return [*commands, *[self.systemctl("unmask")] * self.is_masked]

    def disable(self) -> list[str]:
        """Return the command that disables the unit, or [] if the unit is not enabled.

        `systemctl disable` deletes every link to the unit, even the one by which systemd finds a
        file below /opt. So the command makes those links again that `systemctl enable` would not.
        """
        if self.is_masked or not self.is_enabled:
            return []
        installed = self._files.install_links(self.name)
        kept = [link for link in self._links() if link not in installed]
        links = [
            f"mkdir -p {shlex.quote(str(link.parent))}; " * (link.parent != self._files.local)
            + shlex.join(("ln", "-sfn", str(link.readlink()), str(link)))
            for link in kept
        ]
        return ["; ".join([self.systemctl("disable"), *links, *[RELOAD] * bool(links)])]

    def systemctl(self, verb: str) -> str:
        return f"systemctl {verb} {shlex.quote(self.short_name)}"

    def _links(self) -> list[Path]:
        return self._files.local_links_to(self.name)


def blocked_units(files: UnitFiles) -> list[OwnUnit]:
    """Return the units that `activate` has blocked for this pool."""
    return [
        OwnUnit(file.parent.stem, files)
        for file in sorted(files.local.glob(f"*.d/{DROP_IN}"))
        if str(HAD_UNIT) in values_of(settings_in([file]), BLOCKED_FOR)
    ]
