"""Finds the systemd units that depend on a unit which `activate` or `deactivate` switches off.

For example, a unit has `Requires=slurmctld.service`. systemd stops that unit together with
slurmctld.service, and cannot start it while slurmctld.service is blocked.

A drop-in cannot reset a dependency, so the printed commands edit the file that has it. They only
remove the dependency, which is right both with hadelect and without it.
"""

import contextlib
import re
import shlex
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from hadelect.schedulers.recipe import Instruction
from hadelect.schedulers.unit_files import RELOAD, Setting, UnitFiles, full_name
from hadelect.system.commands import run_command
from hadelect.system.paths import is_dir

REQUIRING = ("Requires", "Requisite", "BindsTo", "PartOf")
REQUIRED_BY = "RequiredBy,RequisiteOf,BoundBy,ConsistsOf"
ANSWER_SECONDS = 30


@dataclass(frozen=True, slots=True)
class Advice:
    step: Instruction
    is_required: bool  # True if going on without the step would break something that works today.


def of_scheduler(unit: str, files: UnitFiles) -> Iterator[Advice]:
    """Yield the step that makes all other units independent of the scheduler's own unit."""
    harm = "gets stopped and blocked, so these units would stop and could not start again"
    yield from _advice(full_name(unit), files, harm)


def of_hadelect(unit: str, files: UnitFiles) -> Iterator[Advice]:
    """Yield the step that makes all other units independent of one of hadelect's units."""
    harm = "gets stopped, so these units would stop, too"
    yield from _advice(full_name(unit), files, harm)


def _advice(unit: str, files: UnitFiles, harm: str) -> Iterator[Advice]:
    """Yield the step that removes the dependencies on `unit`, if other units have any.

    The step is required if systemd has loaded a dependent unit, which then runs or may be started.
    """
    names, loaded = files.names_of(unit), _loaded_dependents(unit, files)
    edits = {one: list(_edits(one, names, files)) for one in files.units() if one != unit}
    edits = {one: commands for one, commands in edits.items() if commands}
    if not (edits or loaded):
        return
    text = f"{unit} {harm}: {', '.join(sorted({*edits, *loaded}))}. On this machine, "
    if edits:
        text += "remove their dependency, which no drop-in can reset. They go on running:"
    else:
        text += "remove their dependency if a file still has it. Then let systemd read the files:"
    commands = dict.fromkeys(command for one in edits.values() for command in one)
    yield Advice(Instruction(text, (*commands, RELOAD)), is_required=bool(loaded))


def _loaded_dependents(unit: str, files: UnitFiles) -> list[str]:
    asked = ("systemctl", "show", "--value", f"--property={REQUIRED_BY}", "--", unit)
    with contextlib.suppress(OSError, subprocess.TimeoutExpired):
        if is_dir(files.root / "run/systemd/system"):  # See sd_booted(3).
            names = run_command(asked, ANSWER_SECONDS).stdout.split()
            # systemd quotes a name that has a backslash, but that of RHEL 8 does not.
            return [shlex.split(name)[0] if name.startswith('"') else name for name in names]
    return []


def _edits(unit: str, names: set[str], files: UnitFiles) -> Iterator[str]:
    """Yield the commands that remove each dependency of `unit` on one of `names`."""
    for setting in files.settings_of(unit):
        if setting.name in REQUIRING and names.intersection(setting.value.split()):
            file = setting.file.resolve()
            if files.is_packaged(file) or file.is_relative_to(files.root / "run/systemd/generator"):
                # Edit a copy, because a package upgrade or a daemon-reload overwrites this file.
                parent = setting.file.parent.name
                copy = files.local / (parent if parent.endswith(".d") else "") / setting.file.name
                yield from [shlex.join(("mkdir", "-p", str(copy.parent)))] * parent.endswith(".d")
                yield shlex.join(("cp", "-p", "--remove-destination", str(file), str(copy)))
                file = copy
            yield from _seds(setting, names, file)
    for link in files.links(unit, "requires"):
        if link.name in names:
            yield shlex.join(("rm", "-f", str(link)))


def _seds(setting: Setting, names: set[str], file: Path) -> Iterator[str]:
    """Yield commands that match whole lines, so that typing one twice does no harm."""
    named = rf"(?<![^\s=])({'|'.join(map(re.escape, sorted(names)))})(?![^\s\\]) ?"
    for line in setting.lines:
        old, new = line.rstrip(), re.sub(named, "", line).rstrip()
        if new != old:
            match = "^" + _escaped(old, "\\/[*^$") + ("$" if old == line else r"\s*$")
            is_empty = new.endswith("=") and len(setting.lines) == 1
            replacement = _escaped(new, "\\/&")
            script = f"/{match}/d" if is_empty else f"s/{match}/{replacement}/"
            yield shlex.join(("sed", "-i", script, str(file)))


def _escaped(text: str, special: str) -> str:
    return "".join(f"\\{one}" if one in special else one for one in text).replace("\t", r"\t")
