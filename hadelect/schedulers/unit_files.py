"""Reads systemd's unit files, as systemd.unit(5) describes them.

`systemctl show` is not enough: it knows only the units that are loaded, and nothing about a unit
that is masked.
"""

import contextlib
import os
import re
import shlex
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path

from hadelect.schedulers.recipe import SetupError
from hadelect.system.paths import is_file, is_symlink

# A file in an earlier directory hides a file of the same name in a later one.
DIRECTORIES = (
    "etc/systemd/system.control",
    "run/systemd/system.control",
    "run/systemd/transient",
    "run/systemd/generator.early",
    "etc/systemd/system",
    "etc/systemd/system.attached",
    "run/systemd/system",
    "run/systemd/system.attached",
    "run/systemd/generator",
    "usr/local/lib/systemd/system",
    "usr/lib/systemd/system",
    "lib/systemd/system",
    "run/systemd/generator.late",
)
PREFIXES = "@-:+!"  # These may stand before the program in ExecStart=.
OF_PACKAGES = ("usr", "lib")
UNIT_NAME = re.compile(r".+\.(service|socket|target|timer|path|mount|automount|swap|slice|scope)")
# What these specifiers mean in every system unit.
PLACES = {"C": "/var/cache", "E": "/etc", "L": "/var/log", "S": "/var/lib", "t": "/run"}
RELOAD = "systemctl daemon-reload"
# For each setting of [Install], the ending of the directory in which `systemctl enable` links.
LINKED_IN = {"WantedBy": "wants", "RequiredBy": "requires", "UpheldBy": "upholds"}
ESCAPE = re.compile(r"""\\(?:x[0-9a-fA-F]{2}|[0-3][0-7]{2}|[abfnrstv\\"'])""")
MAX_FILE_BYTES = 1 << 20
ASSIGNMENT = re.compile(
    r"""^[ \t]*+(\w++)[ \t]*+=[ \t]*+(?:"((?:[^"\\]|\\.)*+)"|'([^']*+)'|((?:[^\n\\]|\\.)*+))""",
    re.MULTILINE | re.DOTALL,
)


@dataclass(frozen=True, slots=True)
class Setting:
    name: str
    value: str
    file: Path
    lines: tuple[str, ...]  # As they stand in the file. A backslash continues a line.


class UnitFiles:
    """The unit files of a machine. A file that cannot be read counts as empty."""

    def __init__(self, root: Path = Path("/")) -> None:
        self.root = root
        self.local = root / "etc/systemd/system"

    @cached_property
    def _entries(self) -> dict[str, list[Path]]:
        """All files and directories by their name, in the order of DIRECTORIES."""
        entries: dict[str, list[Path]] = {}
        for directory in dict.fromkeys((self.root / one).resolve() for one in DIRECTORIES):
            for path in _listed(directory):
                entries.setdefault(path.name, []).append(path)
        return entries

    def units(self) -> list[str]:
        """Return the units that have a file or a directory, without aliases and masked units."""
        names = {re.sub(r"\.(d|wants|requires)$", "", name) for name in self._entries}
        return [name for name in sorted(names) if UNIT_NAME.fullmatch(name) and self._is_own(name)]

    def _is_own(self, name: str) -> bool:
        return all(_target_of(path) == name for path in self._entries.get(name, [])[:1])

    def names_of(self, unit: str) -> set[str]:
        """Return the unit's name and its aliases."""
        return {unit, *self._names.get(unit, ())}

    @cached_property
    def _names(self) -> dict[str, list[str]]:
        """For each file's name, the names that lead to that file."""
        names: dict[str, list[str]] = {}
        for name, paths in self._entries.items():
            names.setdefault(_target_of(paths[0]), []).append(name)
        return names

    def own_name(self, unit: str) -> str:
        """Return the name of the unit for which `unit` is an alias, or else `unit`."""
        target = _target_of(self._entries[unit][0]) if unit in self._entries else unit
        return target if target in self._entries and "@." not in target else unit

    def files_of(self, unit: str) -> list[Path]:
        """Return the unit's own file, and then the files that it hides. A mask is left out."""
        found = (
            path for name in (unit, _template_of(unit)) for path in self._entries.get(name, ())
        )
        return [path for path in dict.fromkeys(found) if os.path.isfile(path)]  # noqa: PTH113 - It never raises.

    def drop_ins(self, unit: str) -> list[Path]:
        """Return the unit's drop-ins in the order of reading, without those for all services."""
        stem, _, kind = unit.rpartition(".")
        prefixes = [f"{stem[: dash.end()]}.{kind}" for dash in re.finditer("-", stem)]
        found: dict[str, Path] = {}
        for name in (unit, _template_of(unit), *reversed(prefixes), *sorted(self.names_of(unit))):
            for path in self._inside(f"{name}.d"):
                found.setdefault(path.name, path)
        return [found[name] for name in sorted(found) if re.fullmatch(r"[^.].*\.conf", name)]

    def _read_for(self, unit: str) -> list[Path]:
        return [*self.files_of(unit)[:1], *self.drop_ins(unit)]

    def settings_of(self, unit: str) -> list[Setting]:
        return settings_in(self._read_for(unit))

    def install_links(self, unit: str) -> list[Path]:
        """Return the links by which a boot starts the unit after `systemctl enable`."""
        files = self.files_of(unit)[:1]
        settings = [one for file in files for one in parse(text_of(file), file, of_install=True)]
        return [
            self.local / f"{other}.{ending}" / unit
            for name, ending in LINKED_IN.items()
            for other in " ".join(values_of(resolved(settings, unit), name)).split()
        ]

    def local_links_to(self, unit: str) -> list[Path]:
        """Return all links in /etc/systemd/system that lead to the unit, without a mask."""
        top, names = _listed(self.local), self.names_of(unit)
        endings = tuple(f".{ending}" for ending in LINKED_IN.values())
        below = [path for one in top if one.name.endswith(endings) for path in _listed(one)]
        links = (path for path in (*top, *below) if path.name in names and is_symlink(path))
        return [link for link in links if os.path.realpath(link) != os.devnull]

    def services_that_name(self, word: str) -> list[str]:
        """Return the services whose files contain this word. Templates are left out."""
        names = (name for name in sorted(self._entries) if name.endswith(".service"))
        return [
            name
            for name in names
            if "@." not in name and any(word in text_of(file) for file in self._read_for(name))
        ]

    def services_that_start(self, program: str) -> list[str]:
        """Return the services with this program in ExecStart=."""
        services = (unit for unit in self.units() if unit.endswith(".service"))
        return [
            unit
            for unit in services
            for command in values_of(self.settings_of(unit), "ExecStart")[-1:]
            if command.lstrip(PREFIXES).split()[:1] == [program]
        ]

    def variables_of_files(self, settings: Iterable[Setting]) -> dict[str, str]:
        """Return the variables of the lines `EnvironmentFile=`, which override `Environment=`."""
        variables: dict[str, str] = {}
        for value in values_of(settings, "EnvironmentFile"):
            with contextlib.suppress(SetupError):
                variables |= variables_in(self.root / value.lstrip("-/"))
        return variables

    def variables_of(self, unit: str) -> dict[str, str]:
        settings = resolved(self.settings_of(unit), unit)
        return environment_of(settings) | self.variables_of_files(settings)

    def command_of(self, unit: str) -> list[str]:
        """Return the words of ExecStart= with its variables replaced, or [] if there are none."""
        settings, variables = resolved(self.settings_of(unit), unit), self.variables_of(unit)
        words: list[str] = []
        for word in words_in("".join(values_of(settings, "ExecStart")[-1:]).lstrip(PREFIXES)):
            if re.fullmatch(r"\$\w+", word):
                words += words_in(variables.get(word[1:], ""))
            else:
                words.append(re.sub(r"\$\{(\w+)\}", lambda one: variables.get(one[1], ""), word))
        return words

    def links(self, unit: str, *kinds: str) -> list[Path]:
        """Return the links in UNIT.wants or UNIT.requires, for the kinds "wants" and "requires"."""
        found = (path for kind in kinds for path in self._inside(f"{unit}.{kind}"))
        return [path for path in found if os.path.realpath(path) != os.devnull]

    def is_packaged(self, path: Path) -> bool:
        return any(path.is_relative_to(self.root / one) for one in OF_PACKAGES)

    def _inside(self, directory: str) -> Iterator[Path]:
        for place in self._entries.get(directory, ()):
            yield from _listed(place)


def full_name(unit: str) -> str:
    """Return slurmctld.service for slurmctld, as `systemctl` understands a name."""
    return unit if UNIT_NAME.fullmatch(unit) else f"{unit}.service"


def resolved(settings: Iterable[Setting], unit: str) -> list[Setting]:
    """Replace the specifiers, such as %p, that have the same value on every machine."""
    stem = unit.rpartition(".")[0]
    prefix, _, instance = stem.partition("@")
    known = {**PLACES, "n": unit, "N": stem, "p": prefix, "i": instance}
    return [
        replace(one, value=re.sub("%(.)", lambda found: known.get(found[1], found[0]), one.value))
        for one in settings
    ]


def _template_of(unit: str) -> str:
    return re.sub(r"@.*\.", "@.", unit)


def _target_of(path: Path) -> str:
    return Path(os.path.realpath(path)).name


def _listed(directory: Path) -> list[Path]:
    try:
        return sorted(directory.iterdir())
    except OSError:
        return []


def text_of(file: Path) -> str:
    with contextlib.suppress(OSError):
        if is_file(file):
            with file.open("rb") as opened:
                return os.fsdecode(opened.read(MAX_FILE_BYTES))
    return ""


def settings_in(files: Iterable[Path]) -> list[Setting]:
    return [setting for file in files for setting in parse(text_of(file), file)]


def parse(text: str, file: Path, *, of_install: bool = False) -> Iterator[Setting]:
    """Yield the settings in the text of a unit file: either those of [Install], or all others."""
    section, lines = "", []
    for line in (*text.split("\n"), ""):
        if line.lstrip().startswith(("#", ";")):
            continue
        lines.append(line)
        if line.rstrip("\r").endswith("\\"):
            continue
        whole = " ".join(one.rstrip("\r").removesuffix("\\") for one in lines).strip()
        name, equals, value = whole.partition("=")
        if whole.startswith("["):
            section = whole
        elif equals and (section == "[Install]") == of_install:
            yield Setting(name.strip(), value.strip(), file, tuple(lines))
        lines = []


def values_of(settings: Iterable[Setting], name: str) -> list[str]:
    """Return the values of a setting that may be repeated. An empty one resets the earlier ones."""
    values: list[str] = []
    for setting in (one for one in settings if one.name == name):
        values = [*values, setting.value] if setting.value else []
    return values


def _split(text: str) -> list[str]:
    """Like shlex.split, but with the escapes of C, which systemd also reads inside quotes."""
    meant = map(_unescaped, ESCAPE.findall(text))
    words = shlex.split(ESCAPE.sub("\0", text))
    return [re.sub("\0", lambda _: next(meant, ""), word) for word in words]


def _unescaped(escape: str) -> str:
    if escape == "\\s":
        return " "
    return os.fsdecode(escape.encode().decode("unicode_escape").encode("latin-1"))


def words_in(text: str) -> list[str]:
    try:
        return _split(text)
    except ValueError:
        return text.split()


def environment_of(settings: Iterable[Setting]) -> dict[str, str]:
    """Return the variables of the lines `Environment=`. Specifiers such as %H stay as they are."""
    words = []
    for value in values_of(settings, "Environment"):
        with contextlib.suppress(ValueError):  # systemd ignores such a line, too.
            words += _split(value)
    return dict(word.partition("=")[::2] for word in words if "=" in word)


def variables_in(file: Path) -> dict[str, str]:
    """Return the variables that this file sets, or {} if the file is missing. Raises SetupError.

    The syntax is that of systemd's EnvironmentFile, not that of a shell.
    """
    try:
        if not is_file(file):
            return {}
        if file.stat().st_size > MAX_FILE_BYTES:
            raise SetupError(
                f"{file} is too large for an EnvironmentFile of a systemd unit; correct it"
            )
        text = os.fsdecode(file.read_bytes())
    except OSError as error:
        raise SetupError(f"{file} cannot be read: {error.strerror}; run this as root") from None
    return {
        name: single
        or re.sub(r'\\(?:\n|(["\\$`]))', r"\1", double)
        or re.sub(r"\\(?:\n|(.))", r"\1", bare.rstrip())
        for name, double, single, bare in ASSIGNMENT.findall(text)
    }
