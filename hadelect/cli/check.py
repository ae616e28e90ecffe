"""`hadelect check`, and `check config`: judge a configuration before anything is started.

The first line and the exit code follow the convention of monitoring plug-ins:
0 ok, 1 warning, 2 critical, 3 unknown (a file cannot be read).
"""

import os
import re
import shutil
import time
from dataclasses import asdict, dataclass, replace
from functools import partial
from pathlib import Path

import click

from hadelect.cli.options import ConfigSource, LazyGroup, config_options, format_option
from hadelect.cli.output import counted, end_as_plugin
from hadelect.config import checks, commands
from hadelect.config.errors import ConfigError, in_full, printable
from hadelect.config.load import load, load_pool
from hadelect.config.model import Address, Config, failover_bound, survives
from hadelect.config.own_entry import is_loopback, resolve_within_limit, same_member
from hadelect.config.shared_place import (
    guard_command,
    mount_point_of,
    mounts_to_guard,
    place_advice,
    place_warnings,
)
from hadelect.config.state_faults import crowded_state, state_faults
from hadelect.config.values import is_literal
from hadelect.core.frozen import replace as changed
from hadelect.core.text import promise_in_words
from hadelect.runtime.address_place import trouble_with
from hadelect.runtime.membership import rules_of
from hadelect.runtime.net import tls
from hadelect.supervisor.linux import lacks

SYSTEM_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"  # Of a service.
MOUNT_PROGRAMS = ("mount", "mountpoint", "findmnt")


@dataclass(frozen=True, slots=True)
class ConfigReport:
    """What `--format json` shows; numbers are null where nothing could be loaded."""

    status: str
    summary: str
    errors: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    advice: tuple[str, ...] = ()
    member: str | None = None
    promise: str | None = None
    survives_failures: int | None = None
    failover_bound_seconds: float | None = None
    digest: str | None = None
    variables: dict[str, str] | None = None  # In force; to compare two members.

    def findings(self) -> list[str]:
        errors = [f"error: {text}" for text in self.errors]
        return errors + [f"warning: {text}" for text in self.warnings]

    def lines(self) -> list[str]:
        found = self.findings()
        if self.promise is not None:
            found += [
                f"promise: {self.promise}",
                f"survives: {_failures(self.survives_failures or 0)} at once",
                f"failover: {self.failover_bound_seconds:g} s at most after a leader's last word",
                "failover: tens of milliseconds after a crash",
                f"digest: {self.digest} (should be the same on all members)",
            ]
        found += [f"advice: {text}" for text in self.advice]
        return found


COMMANDS = {
    "config": ("hadelect.cli.check", "config_command", "One configuration, before any start."),
    "pool": ("hadelect.cli.check_pool", "pool_command", "The running pool, what differs in it."),
}


@click.group(cls=LazyGroup, table=COMMANDS)
def check() -> None:
    """Judge a configuration or the running pool, with the exit codes of a monitoring plug-in."""


@click.command("config")
@click.option("-p", "--port", type=click.IntRange(1, 65535), help="Port of this member.")
@click.option("--member", metavar="ENTRY", help="The entry of HAD_LIST that this member is.")
@format_option
@partial(config_options, any_setting=True)
def config_command(source: ConfigSource, port: int | None, member: str | None, form: str) -> None:
    """Check the configuration of this member: every error, which promise holds, and for how long.

    Exits with 0 if all is well, 1 after warnings, 2 after errors, 3 if a file cannot be read.
    """
    report = report_for(replace(source, member=member), port)
    end_as_plugin(asdict(report), report.lines(), form)


def report_for(source: ConfigSource, port: int | None = None) -> ConfigReport:
    try:
        if because := lacks():
            raise ConfigError([because])
        config = load_for_check(source, port)
        found = (certificate_warnings, peer_names, missing_arping, place_warnings, address_trouble)
        warnings = [warning for look in found for warning in look(config)]
        warnings += missing_guard(config)
        if config.replication is not None:
            warnings += crowded_state(config.controllee, config.replication.roots)
        report = report_of(changed(config, warnings=(*config.warnings, *warnings)))
        return with_state_faults(report, state_faults(config))
    except ConfigError as error:
        return report_of_error(error)
    except OSError as error:  # Not a file of the configuration, but a place that it names.
        return report_of_error(ConfigError([f"{error}; check that disk"], unreadable=True))


def load_for_check(source: ConfigSource, port: int | None) -> Config:
    """Load the configuration. Raises ConfigError.

    A file may be checked on any machine: if the only mistake is that no entry belongs to this
    machine, it is judged for the first member.
    """
    try:
        return load(source.path, source.settings, port=port, member=source.member)
    except ConfigError as error:
        if not error.whose or port is not None:
            raise
        first = load_pool(source.path, source.settings).members[0].name
        config = load(source.path, source.settings, member=first)
        warning = f"{error}; here hadelect had would not start, judged as {first}"
        return changed(config, warnings=(warning, *config.warnings))


def certificate_warnings(config: Config) -> tuple[str, ...]:
    """For example, that it expires soon. Raises ConfigError if members would refuse it."""
    if config.tls is None:
        return ()
    daemons = (config.replication.me,) if config.replication else ()
    hosts = dict.fromkeys(entry.host for entry in (config.me, *daemons))
    alone = len(config.voters) == 1
    try:
        pairs = [tls.read_and_try(config.tls, host, alone=alone) for host in hosts]
    except tls.TlsError as error:
        raise ConfigError([str(error)], config.warnings) from None
    ends = tls.expiry_warning(pairs[0].expires_at, time.time())
    found = dict.fromkeys(text for pair in pairs for text in (*pair.warnings, ends))
    return tuple(filter(None, found))


def peer_names(config: Config) -> tuple[str, ...]:
    """Warn of names that do not resolve. Raises ConfigError if two names are one member.

    For a member that starts, such a peer is only down. Here it is more often a typing error, which
    would stay in the list in force.
    """
    names = {entry.host for entry in config.voters if not is_literal(entry.host)}
    found = resolve_within_limit(names)
    if pair := same_member(config.voters, {name.lower(): found[name] for name in found}):
        raise ConfigError([f"HAD_LIST: {'; '.join(checks.double(*pair))}"], config.warnings)
    service = str(config.service_address.interface.ip) if config.service_address else ""
    if owner := next((name for name in found if service in found[name]), ""):
        text = f"HAD_SERVICE_ADDRESS: {service} is the address of {owner}; choose a free one"
        raise ConfigError([text], config.warnings)
    unknown = names - found.keys() - {config.me.host}
    members = {entry.host for entry in config.members}
    return tuple(
        f"{'HAD_LIST' if name in members else 'HAD_WITNESS_LIST'}: {name} does not resolve here;"
        " correct it, or add it to DNS or /etc/hosts"
        for name in sorted(unknown)
    )


def address_trouble(config: Config) -> tuple[str, ...]:
    """Only a warning: at a boot the network may be late."""
    address = None if config.witness else config.service_address
    trouble = trouble_with(address) if address else ""
    return (trouble,) if trouble else ()


def missing_arping(config: Config) -> tuple[str, ...]:
    """Warn if a hook moves a service address with arping, as docs/admin/hooks.md does, and arping
    is not installed. The hook would fail, or hide it, at the first failover.
    """
    if shutil.which("arping", path=f"{SYSTEM_PATH}:{os.environ.get('PATH', '')}"):
        return ()
    runs = ((spec.name, word) for _, spec in config.errands for word in spec.argv)
    return tuple(
        f"{name}: {word} uses arping, which is not installed here; without it the network looks for"
        " a moved address on the old leader: install it (Debian: iputils-arping)"
        for name, word in runs
        if word.startswith("/") and _script_runs("arping", Path(word))
    )


def missing_guard(config: Config) -> tuple[str, ...]:
    """Warn if the scheduler would start on an empty directory while its share is not mounted."""
    if config.replication is not None or config.witness:
        return ()
    lock_file = config.lock_file if config.arbitration == "lock" else None
    own_disk = mount_point_of(config.state_dir)
    points = [one for one in mounts_to_guard(config.state_files, lock_file) if one != own_disk]
    hook = dict(config.errands).get("HAD_PRE_START")
    return tuple(
        f"STATE_FILE: while {point} is not mounted, {config.controllee.name} would start without"
        f" its state; let HAD_PRE_START run `{guard_command(points)}`"
        for point in points
        if hook is None or not _looks_after_mount(hook.argv, point)
    )


def _looks_after_mount(argv: tuple[str, ...], point: Path) -> bool:
    """Return whether this command seems to check or mount `point`.

    A script may get the place from a variable, so any script that deals with mounts is trusted.
    """
    words = re.split(r"""[\s;&|'"]+""", " ".join(argv))
    if any(Path(word).name in MOUNT_PROGRAMS for word in words):
        paths = (Path(word).resolve() for word in words if word.startswith("/"))
        return point in paths
    scripts = [Path(word) for word in words if word.startswith("/")]
    return any(_script_runs(name, script) for script in scripts for name in MOUNT_PROGRAMS)


def _script_runs(program: str, script: Path) -> bool:
    """Whether `script` is one, and has that word outside comments."""
    try:
        lines = script.read_text(errors="replace").splitlines() if script.is_file() else []
    except OSError:
        return False
    is_script = bool(lines) and lines[0].startswith("#!")
    return is_script and any(program in line.partition("#")[0] for line in lines)


def report_of(config: Config) -> ConfigReport:
    bound = round(failover_bound(config), 2)
    summary = (
        f"{config.me.name}{', a witness' if config.witness else ''} of pool {config.pool}, "
        f"mode {config.arbitration}, {counted(len(config.members), 'member')}; survives "
        f"{_failures(survives(config))}; a silent leader is replaced within {bound:g} s"
    )
    if config.warnings:
        summary = f"{counted(len(config.warnings), 'warning')}; {summary}"
    return ConfigReport(
        status="warning" if config.warnings else "ok",
        summary=summary,
        warnings=tuple(map(in_full, config.warnings)),
        advice=advice(config),
        member=config.me.name,
        promise=promise_in_words(rules_of(config)),
        survives_failures=survives(config),
        failover_bound_seconds=bound,
        digest=config.digest,
        variables={name: text for name, text in config.values if text},
    )


def with_state_faults(report: ConfigReport, faults: tuple[str, ...]) -> ConfigReport:
    """These are errors, although the daemons start: earlier releases ran with them."""
    if not faults:
        return report
    summary = (
        f"{counted(len(faults), 'error')}; the daemons would start, but replication would fail"
    )
    return replace(report, status="critical", summary=summary, errors=tuple(map(printable, faults)))


def report_of_error(error: ConfigError) -> ConfigReport:
    count = counted(len(error.problems), "error")
    return ConfigReport(
        status="unknown" if error.unreadable else "critical",
        summary=f"{count}; hadelect had would not start",
        errors=tuple(map(in_full, error.problems)),
        warnings=tuple(map(in_full, error.warnings)),
    )


def advice(config: Config) -> tuple[str, ...]:
    """What is allowed but could be better; it does not change the exit code."""
    found = list(place_advice(config))
    voters = len(config.voters)
    if config.arbitration == "none" and voters == 2:
        found.append(
            f"while the network is split, two {config.controllee.name}s may run; a witness, or a"
            " lock on a file system that both members share, rules that out:"
            " docs/admin/install.md"
        )
    if config.arbitration == "none" and voters >= 3:
        found.append(
            f"HAD_ARBITRATION = majority would rule out two {config.controllee.name}s even while "
            "the network is split"
        )
    if config.arbitration == "majority" and voters % 2 == 0 and voters > 2:
        found.append(
            f"{voters} voters survive no more failures than {voters - 1}; a witness more would help"
        )
    if len(config.members) == 1:
        found.append("a single member survives no failure; add members to HAD_LIST")
    program, *arguments = config.controllee.argv or ("",)
    if Path(program).name == "slurmctld" and "-D" in arguments:
        found.append(
            f"remove -D from {config.controllee.name}_ARGS: with it, slurmctld 23.11 and later ends"
            " when `scontrol reconfigure` finds a mistake; without it, the old one goes on"
        )
    if config.controllee.external is not None:
        found.append(commands.sure_way(config.controllee.name, config.controllee.external))
    if not all(is_loopback(entry.host) for entry in config.voters):
        ports = f"TCP and UDP pass to port {_ports(config.voters)}"
        if config.replication is not None:
            ports += f", TCP to {_ports(config.replication.daemons)}"
        found.append(f"firewalls between the members must let {ports}")
    return tuple(found)


def _ports(entries: tuple[Address, ...]) -> str:
    return ", ".join(str(port) for port in sorted({entry.port for entry in entries}))


def _failures(count: int) -> str:
    return "no failure" if count == 0 else counted(count, "failure")
