"""Runs HTCondor's own tools, such as condor_status and condor_config_val. All methods block."""

import os
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path

from hadelect.config import own_entry, values
from hadelect.config.model import CollectorAddress
from hadelect.config.own_entry import short_name
from hadelect.schedulers.htcondor.machines import host_of
from hadelect.schedulers.machine import ToolResult, find_tool, run_tool
from hadelect.supervisor.spec import NOT_FOR_CONTROLLEES
from hadelect.system.paths import is_file

TOOL_SECONDS = 10.0
DEFAULT = "<Default>"


@dataclass(frozen=True, slots=True)
class CondorDefinition:
    """The line of HTCondor's configuration that gives a setting its value."""

    name: str  # With the prefix that the line has, as in SCHEDD.QUERY_TIMEOUT.
    value: str
    source: str = ""  # A file, a command or the environment. Empty if nothing sets the value.

    @property
    def where(self) -> str:
        """Return where a new line must stand to replace this one."""
        if is_file(Path(self.source)):
            return f"at the end of {self.source}"
        return f"in place of the value from {self.source}" if self.source else "in config.d"

    def without(self, *entries: str) -> str:
        """Return a line that sets this list to its present value without `entries`."""
        kept = (one for one in values.entries(self.value) if one.upper() not in entries)
        return f"{self.name} = {', '.join(kept)}".rstrip()

    def among(self, *entries: str) -> list[str]:
        """Return those of `entries` that this list has."""
        return [one for one in values.entries(self.value.upper()) if one in entries]


class Tools:
    """Runs HTCondor's tools with the configuration that the scheduler reads."""

    def __init__(
        self,
        argv: Sequence[str],
        environ: Mapping[str, str],
        user: str = "",
        addresses: Sequence[CollectorAddress] = (),
    ) -> None:
        """Prepare to run tools for the daemon with this command line, environment and user.

        The program in `argv` may be a bare name. The tools run as `user`, because that user may own
        the tools and the configuration, and must not gain root's rights through them.
        """
        self._program, self._user, self._addresses = argv[0], user, addresses
        self._environ = {k: v for k, v in environ.items() if k not in NOT_FOR_CONTROLLEES}
        self._reader = ["-subsystem", Path(argv[0]).name.removeprefix("condor_").upper()]
        for option, value in pairwise(argv):
            if option.startswith("-loc"):
                self._reader += ["-local-name", value]
            elif option in {"-c", "-config"}:
                self._environ["CONDOR_CONFIG"] = value

    def path_of(self, tool: str) -> str:
        """Return the path of a tool, or its bare name if it is not installed."""
        return find_tool(tool, self._program if os.sep in self._program else "") or tool

    def run(
        self, *words: str, seconds: float = TOOL_SECONDS, given: str = "", **settings: str
    ) -> ToolResult:
        """Run the tool `words[0]` with the other words as arguments.

        `given` is the tool's standard input. `settings` override HTCondor's configuration.
        """
        argv = (self.path_of(words[0]), *words[1:])
        more = {f"_CONDOR_{name}": value for name, value in settings.items()}
        return run_tool(argv, seconds, {**self._environ, **more}, given, self._user)

    def settings(self, *names: str) -> dict[str, str]:
        """Return the value of each setting as the daemon reads it, with "" for an undefined one.

        Raises OSError with the message of condor_config_val.
        """
        ran = self.run("condor_config_val", *self._reader, *names)
        undefined = re.findall(r"^Not defined: (\w+)$", ran.errors, re.MULTILINE)
        defined, lines = [name for name in names if name not in undefined], ran.output.splitlines()
        if len(lines) != len(defined) or (ran.code != 0 and not undefined):
            raise OSError(f"condor_config_val: {ran.complaint or 'its answer is not understood'}")
        return dict.fromkeys(names, "") | dict(zip(defined, map(str.strip, lines), strict=True))

    def definition(self, name: str, daemon: str = "") -> CondorDefinition:
        """Return the line that sets `name` for the scheduler, or for `daemon`. Raises OSError."""
        reader = ("-subsystem", daemon) if daemon else self._reader
        ran = self.run("condor_config_val", *reader, "-verbose", name)
        is_undefined = ran.complaint.endswith(f": {name}")
        if ran.code != 0 and not is_undefined:
            raise OSError(f"condor_config_val: {ran.complaint}")
        line = re.match(r"([\w.]+) = ?(.*)", ran.output)
        at = re.search(r"^ # at: (.*?)(?:, line \d+.*)?$", ran.output, re.MULTILINE)
        source = at[1] if at and at[1] != DEFAULT else ""
        return (
            CondorDefinition(line[1], line[2].strip(), source)
            if line
            else CondorDefinition(name, "", source)
        )

    def first_file(self) -> str:
        """Return the file with which HTCondor's configuration begins, or "" if it is not known."""
        found = re.search(
            r"^\t(/.*)", self.run("condor_config_val", "-config").output, re.MULTILINE
        )
        return found[1] if found else ""

    @property
    def summary_command(self) -> tuple[str, ...]:
        """The command that prints the daemon's settings that differ from HTCondor's defaults."""
        return ("condor_config_val", *self._reader, "-summary")

    def changed_settings(self) -> list[tuple[str, str]]:
        """Return the settings that the site has changed, unexpanded. Raises OSError.

        A release may apply templates by itself, as HTCondor 25 does for a job transform. They are
        switched off for a second reading. Skipping their sections would not do, because such a
        section also has the site's entries of each list that the template extends.
        """
        summary = self._summary()
        changed = _settings_in(summary)
        switches = re.findall(r"^# from (AUTO_USE_\w+)$", summary, re.MULTILINE)
        built_in = set(map(str.upper, switches)).difference(name for name, _ in changed)
        return _settings_in(self._summary(built_in)) if built_in else changed

    def _summary(self, switched_off: Iterable[str] = ()) -> str:
        settings = dict.fromkeys(switched_off, "false")
        ran = self.run(*self.summary_command, seconds=TOOL_SECONDS, given="", **settings)
        if ran.code != 0:
            raise OSError(f"condor_config_val: {ran.complaint}")
        return ran.output

    def collectors_of(self, hosts: Sequence[str]) -> dict[str, str]:
        """Return, for each host, its collector's address for the option `-pool`."""
        try:
            listed = self.settings("COLLECTOR_HOST")["COLLECTOR_HOST"]
        except OSError:
            listed = ""
        return self.collectors_in(listed, hosts)

    def collectors_in(self, listed: str, hosts: Sequence[str]) -> dict[str, str]:
        """Like `collectors_of`, if `listed` is the value of COLLECTOR_HOST."""
        entries = values.entries(listed)
        own = {one.head.host: entry for one, entry in entries_of(self._addresses, entries).items()}
        return {host: own.get(host) or collector_entry(host, entries) for host in hosts}


def _settings_in(summary: str) -> list[tuple[str, str]]:
    pattern = r"^([\w.]+) (?:= ?(.*)$|@=(\w+)\n((?s:.*?))^@\3$)"
    found = re.findall(pattern, summary, re.MULTILINE)
    return [(name.upper(), line or lines) for name, line, _, lines in found]


def entries_of(
    addresses: Sequence[CollectorAddress], entries: Sequence[str]
) -> dict[CollectorAddress, str]:
    """Return those `entries` of COLLECTOR_HOST that resolve to one of the collectors' addresses."""
    found = own_entry.resolve_within_limit(set(map(host_of, entries)) if addresses else ())
    return {
        address: entry
        for entry in reversed(entries)
        for address in addresses
        if str(address.ip) in found.get(host_of(entry), ())
    }


def collector_entry(host: str, entries: Sequence[str]) -> str:
    """Return the entry for `host` among the `entries` of COLLECTOR_HOST.

    If there is none, return a new entry for `host`, with the port of the first entry.
    """
    for entry in entries:
        if short_name(host_of(entry)) == short_name(host):
            return entry
    first = entries[0].strip("<>") if entries else ""
    port = first.partition(host_of(first))[2].removeprefix("]") if first else ""
    return f"[{host}]{port}" if port and ":" in host else host + port
