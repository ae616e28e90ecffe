"""Reads and checks the commands that an administrator configures, such as probes and hooks.

A command that cannot be run is reported when hadelect starts, and not only at the first failover.
"""

import os
import pwd
import shlex
import shutil
import subprocess
from pathlib import Path

from hadelect.config.daemon_advice import SYSTEMD_RUNS
from hadelect.config.model import MODULE_PROBE_SECONDS, ActionSpec, CheckSpec, Config, ExternalSpec
from hadelect.config.values import LONGEST_LEASE, Settings, timing_in_force
from hadelect.system.commands import run_command
from hadelect.system.mounts import mounts
from hadelect.system.paths import is_dir, is_file

LEADER_HOOKS = ("HAD_PRE_START", "HAD_POST_START", "HAD_PRE_STOP", "HAD_POST_STOP")
FENCE = "HAD_FENCE_COMMAND"
ON_LEADER_CHANGE = "HAD_ON_LEADER_CHANGE"
PROBE_SUFFIXES = ("_INTERVAL", "_TIMEOUT", "_FAILURES")
READY_SECONDS = 30.0  # A <X>_READY that takes longer has failed.


def scheduler_argv(settings: Settings) -> tuple[str, ...]:
    """Return the scheduler's program and its arguments, or () if another manager runs it."""
    name = settings.controllee
    program = "" if is_external(settings) else settings.text(name)
    return (program, *settings.arguments(f"{name}_ARGS")) if program else ()


def actions_of(settings: Settings, *, leads: bool) -> tuple[tuple[str, ActionSpec], ...]:
    """Return the configured hooks, probe and fence command, each with its key.

    The key is the variable's name, or "CHECK" for the probe. `leads` is False on a witness.
    """
    probe = f"{settings.controllee}_CHECK"
    hooks = settings.seconds("HAD_HOOK_TIMEOUT")
    names = [(ON_LEADER_CHANGE, ON_LEADER_CHANGE, hooks)]
    if leads:
        names = [(name, name, hooks) for name in (*LEADER_HOOKS, ON_LEADER_CHANGE)]
        names.append(("CHECK", probe, settings.seconds(f"{probe}_TIMEOUT")))
        if settings.word("HAD_ARBITRATION") == "none":
            names.append((FENCE, FENCE, hooks))
    argvs = ((key, name, settings.arguments(name), limit) for key, name, limit in names)
    return tuple((key, ActionSpec(name, argv, limit)) for key, name, argv, limit in argvs if argv)


def check_of(settings: Settings) -> CheckSpec:
    probe = f"{settings.controllee}_CHECK"
    interval, timeout, failures = (probe + suffix for suffix in PROBE_SUFFIXES)
    if settings.text(probe) or not settings.text("HAD_SCHEDULER"):
        return CheckSpec(settings.seconds(interval), settings.count(failures))

    def seconds(name: str) -> float:
        return settings.seconds(name) if settings.is_set(name) else MODULE_PROBE_SECONDS

    return CheckSpec(
        seconds(interval),
        settings.count(failures),
        seconds(timeout),
        is_built_in=not settings.is_set(failures),
        is_timeout_chosen=settings.is_set(timeout),
    )


def ready_of(settings: Settings) -> ActionSpec | None:
    name = f"{settings.controllee}_READY"
    argv = settings.arguments(name)
    return ActionSpec(name, argv, READY_SECONDS) if argv else None


def check_commands(settings: Settings, config: Config) -> None:
    for spec in (*dict(config.actions).values(), *([config.ready] if config.ready else ())):
        check_runnable(settings, spec)
    _check_probe(settings, config)
    if settings.is_set(FENCE) and config.arbitration != "none":
        settings.warn(
            FENCE,
            f"is not used in mode {config.arbitration},"
            " where the old leader kills its scheduler before its lease ends",
            "remove it, or run the command in HAD_PRE_START,"
            " whose failure prevents the scheduler's start",
        )
    hooks = dict(config.actions)
    if "HAD_PRE_START" in hooks and "HAD_POST_STOP" not in hooks:
        settings.warn(
            "HAD_PRE_START",
            "no hook undoes its changes when this member stops leading",
            "set HAD_POST_STOP; write /bin/true if there is nothing to undo",
        )


def check_runnable(settings: Settings, spec: ActionSpec) -> None:
    program = spec.argv[0]
    if not program.startswith("/"):
        found = shutil.which(program)
        allowed = "the program must be given with its full path"
        settings.error(spec.name, allowed, f"write {found}" if found else "begin it with /")
    elif not is_file(Path(program)):
        settings.absence_error(
            spec.name, f"{program} does not exist", "correct the path, or install it"
        )
    elif why := why_not_runnable(program):
        settings.error(spec.name, f"{program} {why}", f"chmod +x {shlex.quote(str(program))}")


def why_not_runnable(program: str) -> str:
    """Return why the program cannot run, such as "does not exist", or "". Raises OSError."""
    if not is_file(Path(program)):
        return "does not exist"
    return "" if os.access(program, os.X_OK) else "is not executable"


def uid_of(user: str) -> int | None:
    try:
        return pwd.getpwnam(user).pw_uid
    except KeyError, ValueError:
        return None


def _check_probe(settings: Settings, config: Config) -> None:
    probe = dict(config.actions).get("CHECK")
    name = f"{settings.controllee}_CHECK"
    if probe is None:
        for suffix in () if config.scheduler else PROBE_SUFFIXES:
            if settings.is_set(name + suffix) and not config.witness and not settings.text(name):
                settings.warn(name + suffix, f"has no effect without {name}", f"set {name}")
        return
    if probe.timeout > config.check.interval:
        settings.warn(
            f"{name}_TIMEOUT",
            f"is longer than {name}_INTERVAL ({config.check.interval:g}): a probe that hangs"
            " delays the next one",
            f"lower it to {config.check.interval:g} or less",
        )


# --- A scheduler that another manager runs, such as systemd ---
#
# Some checks ask systemd about the unit. If systemd does not answer, these checks are skipped, and
# the configuration is not refused.

# The required commands, with their defaults for a systemd unit.
EXTERNAL_COMMANDS = {
    "_START": ("systemctl", "start"),
    "_STOP": ("systemctl", "stop"),
    "_STATUS": ("systemctl", "is-active", "--quiet"),
}
ANSWER_SECONDS = 2.0  # The time limit for systemctl.


def is_external(settings: Settings) -> bool:
    """Return whether another manager, such as systemd, runs the scheduler."""
    names = (*EXTERNAL_COMMANDS, "_KILL", "_UNIT")
    return any(settings.text(settings.controllee + suffix) for suffix in names)


def command(settings: Settings, suffix: str) -> tuple[str, ...]:
    """Return a command such as <X>_START, or else the systemctl command for <X>_UNIT."""
    name = settings.controllee
    given, unit = settings.arguments(name + suffix), settings.text(f"{name}_UNIT")
    if given or not unit or unit.startswith("/"):
        return given
    return (*EXTERNAL_COMMANDS[suffix], unit)


def external_of(settings: Settings) -> ExternalSpec | None:
    """Return how to control the other manager, or None if hadelect runs the scheduler itself."""
    name = settings.controllee
    if not is_external(settings):
        return None
    unit = settings.text(f"{name}_UNIT")
    return ExternalSpec(
        start=command(settings, "_START"),
        stop=command(settings, "_STOP"),
        status=command(settings, "_STATUS"),
        kill=settings.arguments(f"{name}_KILL"),
        cgroup=cgroup_of(unit) if unit else "",
        kill_timeout=settings.seconds(f"{name}_KILL_TIMEOUT")
        or timing_in_force(settings).margin * 0.75,
        status_timeout=settings.seconds(f"{name}_STATUS_TIMEOUT"),
        status_interval=settings.seconds(f"{name}_STATUS_INTERVAL"),
    )


def check_external(settings: Settings, config: Config) -> None:
    name = settings.controllee
    if settings.is_set(name) and settings.text(name):
        settings.error(
            name,
            f"a path and {name}_START cannot both be given",
            f"remove {name}, or the commands of the other manager",
        )
    missing = [name + suffix for suffix in EXTERNAL_COMMANDS if not command(settings, suffix)]
    if missing:
        settings.error(
            missing[0],
            "required for a scheduler that another manager runs",
            f"set {', '.join(missing)}; or {name}_UNIT alone, if it is a systemd unit",
        )
    for suffix in EXTERNAL_COMMANDS:
        _check_program(settings, name + suffix, command(settings, suffix))
    _check_program(settings, f"{name}_KILL", settings.arguments(f"{name}_KILL"))
    if config.controllee.user:
        settings.error(
            f"{name}_USER",
            "the other manager chooses the scheduler's user",
            "remove the line; hadelect's commands run as hadelect's user",
        )
    _check_can_be_killed(settings, config)
    _check_unit(settings, config)


def _check_program(settings: Settings, name: str, words: tuple[str, ...]) -> None:
    program = words[0] if words else ""
    if words and shutil.which(program) is None:
        if "=" in program:  # Do not quote the word: it may be PASSWORD=x, written as for a shell.
            program = "its first word"
        settings.absence_error(
            name,
            f"{program} is not a program that can be run",
            "write the path of an existing one",
        )


def _check_can_be_killed(settings: Settings, config: Config) -> None:
    """Check that hadelect can kill the other manager's scheduler before the lease ends."""
    name, external = settings.controllee, config.controllee.external
    assert external is not None
    if not (external.kill or external.cgroup):
        say = settings.warn if config.arbitration == "none" else settings.error
        say(
            f"{name}_START",
            f"a leader that loses its lease cannot reliably kill the scheduler without {name}_UNIT"
            f" or {name}_KILL",
            f"set {name}_UNIT to the scheduler's systemd unit, or {name}_KILL to a command that"
            " always kills the scheduler",
        )
    elif external.kill_timeout >= config.margin:
        longest = config.arbitration == "majority" and config.lease >= LONGEST_LEASE
        wider = "" if longest else "raise HAD_LEASE_DURATION and HAD_LEASE_MARGIN, or "
        settings.error(
            f"{name}_KILL_TIMEOUT",
            f"must be below HAD_LEASE_MARGIN ({config.margin:g})",
            f"{wider}use a quicker way to kill",
        )


def _check_unit(settings: Settings, config: Config) -> None:
    name, external = f"{settings.controllee}_UNIT", config.controllee.external
    unit = settings.text(name)
    if external is None or not unit:
        return
    if _cgroup_mount() is None:
        settings.error(
            name,
            "this host has no cgroup v2, through which hadelect kills a unit",
            f"use {settings.controllee}_KILL instead",
        )
    elif unit.startswith("/") and not unit.startswith(f"{_cgroup_mount()}/"):
        settings.error(
            name, f"must be a unit, or a directory below {_cgroup_mount()}", "correct the path"
        )
    restart = _unit_properties(unit).get("Restart", "no")
    if restart not in {"no", ""}:
        say = settings.warn if config.arbitration == "none" else settings.error
        say(
            name,
            f"it has Restart={restart}: systemd would start again what hadelect has killed",
            f"run `systemctl edit {unit}`, and write Restart=no under [Service]",
        )


def sure_way(name: str, external: ExternalSpec) -> str:
    """Return the text of `check config` on how the scheduler is killed and the kill is verified."""
    if external.cgroup:
        how = f"by its cgroup {external.cgroup}"
    elif external.kill:
        how = f"by {name}_KILL and {name}_STATUS within {external.kill_timeout:g} s"
    else:
        how = f"by {name}_STOP, as far as {name}_STATUS is right"
    return (
        f"another manager runs {name}; hadelect kills it, and verifies the kill, {how}."
        " ExecStopPost= in hadelect's own unit can end it even if all processes of hadelect are"
        " killed at once"
    )


# --- The unit's cgroup ---


def cgroup_of(unit: str) -> str:
    """Return the directory of a systemd unit's cgroup, even if the cgroup does not exist now.

    `unit` may also be the absolute path of that directory.
    """
    if unit.startswith("/"):
        return unit.rstrip("/")
    return f"{_cgroup_mount() or '/sys/fs/cgroup'}{path_below(unit, _unit_properties(unit))}"


def path_below(unit: str, variables: dict[str, str]) -> str:
    """Return the path of the unit's cgroup below the mount point of cgroup v2.

    `variables` contains the unit's properties from `systemctl show`.
    """
    unit = unit if "." in unit else f"{unit}.service"
    return (
        variables.get("ControlGroup")
        or f"{_slice_directory(variables.get('Slice') or 'system.slice')}/{unit}"
    )


def _slice_directory(slice_name: str) -> str:
    """Return a slice's cgroup path: /a.slice/a-b.slice for a-b.slice, and "" for -.slice."""
    parts = slice_name.removesuffix(".slice").split("-")
    if parts == ["", ""]:
        return ""
    return "".join(f"/{'-'.join(parts[: n + 1])}.slice" for n in range(len(parts)))


def _cgroup_mount() -> str | None:
    """Return the mount point of cgroup v2, or None if it is not mounted."""
    return next((str(mount.point) for mount in mounts() if mount.file_system == "cgroup2"), None)


def _unit_properties(unit: str) -> dict[str, str]:
    """Return some of the unit's properties, or {} if systemd does not run or does not answer."""
    if unit.startswith("/") or not is_dir(SYSTEMD_RUNS):
        return {}
    command = ["systemctl", "show", "--property=ControlGroup,Slice,Restart", "--", unit]
    try:
        done = run_command(command, ANSWER_SECONDS)
    except OSError, subprocess.TimeoutExpired:
        return {}
    pairs = (line.partition("=") for line in done.stdout.splitlines())
    return {name: value for name, _, value in pairs}
