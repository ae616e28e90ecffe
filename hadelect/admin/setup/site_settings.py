"""Finds the settings of the scheduler's own unit, and where they belong under hadelect.

hadelect's unit also runs the supervisor and HAD, so it gets only settings that cannot harm them:

- A unit that the scheduler needs becomes `Wants=`, so that its failure does not stop hadelect.
- The settings in LIMITS are copied. So is a line EnvironmentFile=. Its variables do not go into
  hadelect.conf, because they may contain secrets, and every user may read hadelect.conf.
- Other variables and the user go into hadelect's configuration, and reach only the scheduler.
  The variables get a file that only root may read.
- Any other setting is only reported. A comment in hadelect's unit records that it was left out.

The recipe of a known scheduler replaces its packaged unit, apart from the variables.
"""

import re
import shlex
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from hadelect.admin.setup import dependents, log_rules
from hadelect.admin.setup.dependents import REQUIRING, Advice
from hadelect.admin.setup.files import File
from hadelect.config.model import ControlleeSpec
from hadelect.config.places import ENVIRONMENT_FILE
from hadelect.core.texts.pool_name import HAD_UNIT
from hadelect.schedulers.own_unit import OwnUnit
from hadelect.schedulers.recipe import Instruction, Recipe, SetupError, quoted_list
from hadelect.schedulers.unit_files import (
    RELOAD,
    Setting,
    UnitFiles,
    environment_of,
    full_name,
    parse,
    resolved,
    settings_in,
    text_of,
    values_of,
    variables_in,
    words_in,
)

NEEDING = (*(name for name in REQUIRING if name != "PartOf"), "Wants", "Upholds")
LIMITS = ("LimitNOFILE", "LimitMEMLOCK", "LimitSTACK", "LimitNPROC")
# These settings are ignored, because hadelect starts, watches and stops the scheduler in its own
# way.
REPLACED = re.compile(
    r"Description|Documentation|Type|PIDFile|GuessMainPID|NotifyAccess|ExecReload|KillMode"
    r"|Restart\w*|StartLimit\w*"
)
# In hadelect's unit, these variables would change how hadelect itself runs.
READ_BY_HADELECT = re.compile(
    r"(LD_|PYTHON|GRPC_|_?HADELECT|_?CONDOR_)\w*|\w*_proxy|PATH|SLURM_CONF|PBS_HOME", re.IGNORECASE
)
COUNTERPARTS = {
    "ExecStart": "{}_ARGS",
    "ExecStartPre": "HAD_PRE_START",
    "ExecStartPost": "HAD_POST_START",
    "ExecStop": "HAD_PRE_STOP",
    "ExecStopPost": "HAD_POST_STOP",
    "TimeoutStartSec": "{}_START_GRACE",
    "TimeoutStopSec": "{}_STOP_TIMEOUT",
    "Environment": "{}_ENVIRONMENT",
    "EnvironmentFile": "{}_ENVIRONMENT",
}
# Without one of these, a program that no module knows may work on other files than before.
CHOOSING_FILES = re.compile(
    r"ExecStart|Environment.*|(Dynamic)?User|(Working|Root|State)Directory|RootImage|BindPaths"
)
LEFT_OUT = "# Left out: "
CONF = "hadelect.conf"


@dataclass(frozen=True, slots=True)
class Lack:
    """A setting of the scheduler's unit that hadelect does not have yet."""

    name: str  # The name for a LEFT_OUT comment, such as `Nice` or `Environment=TZ`.
    place: str = ""  # A section of hadelect's unit, CONF, or "" if the setting is left out.
    line: str = ""
    is_required: bool = False


def advice_on_units(
    recipe: Recipe, spec: ControlleeSpec, conf: Path, files: UnitFiles, planned: Sequence[File] = ()
) -> list[Advice]:
    """Return the steps that remove dependencies on the scheduler's unit and keep its settings."""
    advice = list(dependents.of_scheduler(recipe.unit, files)) if recipe.unit else []
    if unit := recipe.former_unit or _unit_with_command(spec.argv, files):
        advice += SiteSettings(full_name(unit), recipe, spec, files, planned).advice(conf)
    return [*advice, *log_rules.of_scheduler(recipe, files.root)]


def _unit_with_command(argv: Sequence[str], files: UnitFiles) -> str:
    """Return the only service that keeps exactly this command running, or ""."""
    units = [
        unit
        for unit in (files.services_that_start(argv[0]) if argv else ())
        if files.command_of(unit) == list(argv)
        and "@." not in unit
        and "oneshot" not in values_of(files.settings_of(unit), "Type")
    ]
    return units[0] if len(units) == 1 else ""


class SiteSettings:
    """Compares the settings of the scheduler's unit with what hadelect has."""

    def __init__(
        self,
        unit: str,
        recipe: Recipe,
        spec: ControlleeSpec,
        files: UnitFiles,
        planned: Sequence[File],
    ) -> None:
        """`planned` has the files that `init` is about to write."""
        self._recipe, self._spec, self._files = recipe, spec, files
        self._unit = unit
        self._all = resolved(files.settings_of(unit), unit)
        lost = resolved(_additions(unit, files), unit) if recipe.example else self._all
        self._added = [
            one for one in lost if one.value and one.file != OwnUnit(unit, files).drop_in
        ]
        had = f"{HAD_UNIT}.service"
        texts = [text_of(file) for file in (*files.files_of(had)[:1], *files.drop_ins(had))]
        texts += [one.content.decode() for one in planned if HAD_UNIT.plain in str(one.path)]
        self._ours = [one for text in texts for one in parse(text, Path())]
        self._left_out = set(re.findall(rf"^{LEFT_OUT}(\S+)", "\n".join(texts), re.MULTILINE))

    def advice(self, conf: Path) -> Iterator[Advice]:
        """Yield the step that adds the missing settings. `conf` is the path of hadelect.conf."""
        found = (*self._units(), *self._variables(), *self._variable_files(), *self._others())
        decided = {*self._left_out, *self._recipe.needless_settings}
        lacks = [one for one in dict.fromkeys(found) if one.name not in decided]
        if not lacks:
            return
        named = [*(one.file for one in self._added), *self._links()]
        sources = dict.fromkeys(map(str, named or self._files.files_of(self._unit)[:1]))
        text = f"Under hadelect, the scheduler does not get the settings of {', '.join(sources)}."
        if left_out := [self._with_counterpart(one.name) for one in lacks if not one.place]:
            text += f" These cannot be copied, so decide about each: {', '.join(left_out)}."
        choosing = [one.name for one in lacks if self._may_choose_files(one)]
        lacks = [one for one in lacks if one.name not in choosing]
        if choosing:
            text += (
                f" Without {', '.join(choosing)}, the program may work on other files than now."
                " A script that starts the program can set what hadelect cannot."
            )
        if "ExecStart" in choosing:
            text += f" The unit runs `{shlex.join(self._files.command_of(self._unit))}`."
        if any(one.line.startswith("EnvironmentFile=") for one in lacks):
            text += " Every head node needs the file in EnvironmentFile=."
        if any(one.line.startswith("Wants=") for one in lacks):
            text += " A unit in Wants= then also runs while this machine is a standby."
        text += " Type this here, and on each other head node that does not print this step:"
        commands = (
            *self._for_conf(lacks, conf),
            *self._for_unit(lacks),
            *map(self._waiver, choosing),
        )
        is_required = bool(choosing) or any(one.is_required for one in lacks)
        yield Advice(Instruction(text, commands), is_required)

    # --- What hadelect lacks ---

    def _may_choose_files(self, lack: Lack) -> bool:
        is_left_out_blindly = not lack.place and not self._recipe.example
        return is_left_out_blindly and bool(CHOOSING_FILES.fullmatch(lack.name))

    def _arguments(self, words: Sequence[str]) -> Iterator[Lack]:
        program = [Path(one).resolve() for one in self._spec.argv[:1]]
        unknown = {*words} - {*self._spec.argv, *self._recipe.unit_options}
        if any(Path(word).resolve() not in program for word in unknown):
            yield Lack("ExecStart")

    def _links(self) -> list[Path]:
        links = self._files.links(self._unit, "wants", "requires") if self._recipe.unit else []
        return [
            link for link in links if not (self._recipe.example and self._files.is_packaged(link))
        ]

    def _units(self) -> Iterator[Lack]:
        needed = [*_words(self._added, NEEDING), *(link.name for link in self._links())]
        for kind, names, present in (
            ("Wants", needed, _words(self._ours, NEEDING)),
            ("After", _words(self._added, ["After"]), _words(self._ours, ["After"])),
        ):
            # No dependency is copied from a `Recipe.staying_unit`, such as condor.service. That
            # unit still starts the units that it needs, and HAD's unit starts after it.
            for name in names if self._recipe.unit else ():
                line = f"{kind}={name}"
                if "%" in name:
                    yield Lack(line)
                elif name not in present and not name.startswith("hadelect-"):
                    yield Lack(line, "[Unit]", line, kind == "Wants" and not self._starts(name))

    def _starts(self, unit: str) -> bool:
        """Return whether a boot starts `unit` even if the scheduler's unit does not pull it in."""
        targets = (name for name in self._files.units() if name.endswith(".target"))
        links = (link for one in targets for link in self._files.links(one, "wants", "requires"))
        return unit.endswith(".target") or any(link.name == unit for link in links)

    def _missing(self, variables: Iterable[str]) -> list[str]:
        present = {*dict(self._spec.environment), *environment_of(self._ours)}
        return [name for name in variables if name not in {*present, *self._recipe.read_by_init}]

    def _is_argument(self, variable: str) -> bool:
        commands = " ".join(one.value for one in self._all if one.name == "ExecStart")
        return variable in re.findall(r"\$\{?(\w+)", commands)

    def _variables(self) -> Iterator[Lack]:
        variables, overridden = environment_of(self._all), self._files.variables_of_files(self._all)
        for name in self._missing(one for one in variables if one not in overridden):
            value = variables[name]
            if self._is_argument(name):
                yield from self._arguments(words_in(value))
            elif "%" in value or not value.isprintable():
                yield Lack(f"Environment={name}")
            else:
                yield Lack(f"Environment={name}", CONF, f"{name}={value}", is_required=True)

    def _variable_files(self) -> Iterator[Lack]:
        name = "EnvironmentFile"
        present = {*(one.lstrip("-") for one in values_of(self._ours, name))}
        present.update(self._recipe.read_by_init)
        values = self._files.variables_of_files(self._all)
        for value in values_of(self._all, name):
            path = value.lstrip("-")
            try:
                variables = self._missing(variables_in(self._files.root / path.lstrip("/")))
            except SetupError:
                variables = None
            if path in present or (variables == [] and not set(path) & set("%*?[")):
                continue
            for one in filter(self._is_argument, variables or ()):
                yield from self._arguments(words_in(values.get(one, "")))
            if variables and all(map(self._is_argument, variables)):
                continue
            if not variables or any(map(READ_BY_HADELECT.fullmatch, variables)):
                yield Lack(f"{name}={path}")
            else:
                yield Lack(f"{name}={path}", "[Service]", f"{name}=-{path}", is_required=True)

    def _others(self) -> Iterator[Lack]:
        known = {*NEEDING, "After", "Environment", "EnvironmentFile"}
        ours = {(one.name, one.value) for one in self._ours}
        for name, value in {one.name: one.value for one in self._added}.items():
            if name in known or REPLACED.fullmatch(name) or (name, value) in ours:
                continue
            if name in {"User", "Group"} and (value in {"root", "0"} or self._recipe.changes_user):
                continue
            if name == "ExecStart":
                yield from self._arguments(self._files.command_of(self._unit))
            elif name in LIMITS:
                yield Lack(name, "[Service]", f"{name}={value}")
            elif name != "User" or "%" in value:
                yield Lack(name)
            elif not self._spec.user:
                yield Lack(name, CONF, value, is_required=True)

    # --- The lines to type ---

    def _with_counterpart(self, name: str) -> str:
        variable = COUNTERPARTS.get(name.partition("=")[0], "").format(self._spec.name)
        return f"{name} (use {variable} for it)" if variable else name

    @property
    def _file_name(self) -> str:
        """Return a file name that sorts after the drop-ins of `init`, so that its settings win."""
        return f"unit-{self._unit.rpartition('.')[0]}.conf"

    def _for_conf(self, lacks: Sequence[Lack], conf: Path) -> Iterator[str]:
        name = self._spec.name
        if new := [one.line for one in lacks if one.place == CONF and one.name != "User"]:
            old = ["=".join(pair) for pair in self._spec.environment]
            line = f"{name}_ENVIRONMENT = {quoted_list([*old, *new], ';')}"
            file = self._last_to_set(f"{name}_ENVIRONMENT", conf)
            if not file.name.endswith(ENVIRONMENT_FILE):
                file = file.with_suffix(f".{ENVIRONMENT_FILE}")  # This name sorts later.
            make_directory, append = _appended([line], file)
            yield from (make_directory, f"(umask 077; {append})")
        if users := [one.line for one in lacks if one.place and one.name == "User"]:
            lines = [f"{name}_USER = {user}" for user in users]
            yield from _appended(lines, self._last_to_set(f"{name}_USER", conf))

    def _last_to_set(self, variable: str, conf: Path) -> Path:
        """Return the file in config.d whose definition of `variable` wins, or else a new file."""
        directory = conf.parent / "config.d"
        sets = re.compile(rf"^\s*{variable}\b", re.IGNORECASE | re.MULTILINE)
        setting = [one for one in directory.glob("[!.]*.conf") if sets.search(text_of(one))]
        return max(setting, default=directory / self._file_name)

    @property
    def _drop_in(self) -> Path:
        return self._files.local / f"{HAD_UNIT}.service.d" / self._file_name

    def _waiver(self, name: str) -> str:
        """Return a comment for a shell, so that pasting all lines decides nothing."""
        commands = (*_appended([LEFT_OUT + name], self._drop_in), RELOAD)
        return f"# Only if the program finds its files without {name}: {'; '.join(commands)}"

    def _for_unit(self, lacks: Sequence[Lack]) -> Iterator[str]:
        lines = [LEFT_OUT + one.name for one in lacks if not one.place]
        for section in ("[Unit]", "[Service]"):
            if settings := [one.line for one in lacks if one.place == section]:
                lines += [section, *settings]
        if lines:
            yield from (*_appended(lines, self._drop_in), RELOAD)


def _additions(unit: str, files: UnitFiles) -> list[Setting]:
    """Return the settings of the unit's drop-ins, and those that a local unit file has added."""
    own = files.files_of(unit)
    packaged = [file for file in own if files.is_packaged(file.resolve())]
    usual = {(one.name, one.value) for one in settings_in(packaged[:1])}
    added = [one for one in settings_in(own[:1]) if (one.name, one.value) not in usual]
    return [*added, *settings_in(files.drop_ins(unit))]


def _words(settings: Iterable[Setting], names: Sequence[str]) -> list[str]:
    return [word for one in settings if one.name in names for word in one.value.split()]


def _appended(lines: Sequence[str], file: Path) -> Iterator[str]:
    lines = [""] * (text_of(file)[-1:] not in {"", "\n"}) + list(lines)
    # In some shells, `echo` interprets backslashes.
    writes = (("printf", r"%s\n", one) if "\\" in one else ("echo", one) for one in lines)
    yield shlex.join(("mkdir", "-p", str(file.parent)))
    script = "; ".join(map(shlex.join, writes))
    yield (f"{{ {script}; }}" if lines[1:] else script) + f" >> {shlex.quote(str(file))}"
