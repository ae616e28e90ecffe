"""HTCondor's configuration language: reads all sources into named macros.

There are three parts: names and their values (Macros), the lines of a file (Language), and the
order of files and variables (`read`). tests/config/test_htcondor.py compares them with HTCondor's
own parser.
"""

import codecs
import dataclasses
import os
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from enum import Enum
from pathlib import Path

from hadelect.config import places, schema
from hadelect.config.errors import ConfigError, Finding, Place, Refused, printable
from hadelect.core.frozen import frozen_struct
from hadelect.core.texts import pool_name

# --- Names, their definitions, and the value of `$(NAME)` ---
#
# 1. A definition is stored as written and expanded when its value is needed (HTCondor's lazy
#    macros). Only a reference to itself is replaced at once.
# 2. Names are case-insensitive; `HAD.NAME` is looked up before `NAME`.
# 3. Expansion always ends: loops and excessive growth are errors.
#
# Source: HTCondor manual, "Introduction to Configuration". Function macros are not supported,
# except `$ENV()`. If a value that is used contains one, that is an error.

NAME = re.compile(r"[A-Za-z0-9_./]+")
LONGEST_VALUE = 65_536  # Characters, after expansion.
_REFERENCE = re.compile(r"\$([A-Za-z_]*)\(")
_REFERENCED = re.compile(r"\$\(\s*([\w./]+)")
# $(NAME) and $(NAME:default), where the default may have references of its own.
_SIMPLE = re.compile(r"\$\(\s*([\w./]+)\s*(?::((?:[^()]|\([^()]*\))*))?\)")
_SUBSYSTEM = "had."


@frozen_struct
class Definition:
    name: str  # As written.
    text: str  # As written, not expanded.
    place: Place


@dataclasses.dataclass(slots=True)
class Macros:
    """All definitions read so far. Every other definition replaces a `builtin` one."""

    environ: Mapping[str, str]
    builtin: dict[str, str] = dataclasses.field(default_factory=dict)  # Keys in lower case.
    _own: dict[str, Definition] = dataclasses.field(default_factory=dict)

    def define(self, name: str, text: str, place: Place) -> None:
        """Store a definition. Raises Refused if the value grows beyond LONGEST_VALUE.

        In the definition of HAD.NAME, $(NAME) also counts as a reference to itself.
        """
        key = name.lower()
        text = text.strip()
        if "$(" in text:
            text = self._replace_self_references(key, text)
        if len(text) > LONGEST_VALUE:
            raise Refused(f"longer than {LONGEST_VALUE} characters", "shorten it")
        if key in schema.MOVED_BY:
            self.builtin |= schema.MOVED_BY[key]
        self._own[key] = Definition(name, text, place)

    def append(self, name: str, separator: str, text: str, place: Place) -> None:
        """`NAME += text`: what the name stands for, the separator, and the text."""
        before = self._written(name.lower())
        self.define(name, f"{before}{separator}{text.strip()}" if before else text, place)

    def _replace_self_references(self, key: str, text: str) -> str:
        """Replace references to the name itself by the value that it has had."""

        def value(match: re.Match[str]) -> str:
            name = match[1].lower()
            if name not in itself:
                return match[0]
            return self._written(name) or match[2] or ""

        itself = {key, key.removeprefix(_SUBSYSTEM)}
        return _SIMPLE.sub(value, text)

    def _written(self, key: str) -> str:
        found = self._own.get(key)
        return found.text if found else self.default(key)

    def default(self, name: str) -> str:
        """The value of a name that nobody has defined; "" = none."""
        key = name.lower()
        if key == "tilde" and key not in self.builtin:
            self.builtin[key] = schema.home_of_condor()
        return self.builtin.get(key, "")

    def find(self, name: str) -> Definition | None:
        """The definition in force. An empty one counts as none, as in HTCondor."""
        for key in (_SUBSYSTEM + name.lower(), name.lower()):
            found = self._own.get(key)
            if found is not None and found.text:
                return found
        return None

    def definitions(self) -> tuple[Definition, ...]:
        return tuple(self._own.values())

    def referenced(self) -> frozenset[str]:
        """The names that are used as $(NAME), in lower case."""
        texts = (found.text for found in self._own.values() if "$(" in found.text)
        return frozenset(name.lower() for text in texts for name in _REFERENCED.findall(text))

    def is_defined(self, name: str) -> bool:
        return self.find(name) is not None or bool(self.default(name))

    def expand(self, text: str) -> str:
        """Return the text with every reference replaced. Raises Refused."""
        return (_Expansion(self).expand(text, ()) if "$" in text else text).strip()

    def undefined_in(self, text: str) -> tuple[str, ...]:
        """The names in the text that have no value: the usual cause of an invalid value."""
        expansion = _Expansion(self)
        expansion.expand(text, ())
        return tuple(dict.fromkeys(expansion.undefined))

    def comment_in(self, text: str) -> Definition | None:
        """The first definition that brings a comment into the text. Raises Refused."""
        expansion = _Expansion(self)
        expansion.expand(text, ())
        return next((used for used in expansion.used if COMMENT.search(used.text)), None)


@dataclasses.dataclass(slots=True)
class _Expansion:
    """One expansion. It counts its steps, so that it always ends."""

    macros: Macros
    undefined: list[str] = dataclasses.field(default_factory=list)
    used: list[Definition] = dataclasses.field(default_factory=list)
    steps: int = 0
    length: int = 0

    def expand(self, text: str, trail: tuple[str, ...]) -> str:
        out: list[str] = []
        position = 0
        while match := _REFERENCE.search(text, position):
            start, end = match.start(), _closing(text, match.end())
            out.append(text[position:start])
            if start and text[start - 1] == "$":  # $$(X) is for jobs, not for daemons.
                out.append(text[start:end])
            else:
                out.append(self._value(match[1], text[match.end() : end - 1], trail))
            position = end
        out.append(text[position:])
        result = "".join(out)
        self.length += len(result)
        if self.length > 16 * LONGEST_VALUE:
            raise Refused("expands to more than can be meant", "look for $(NAME) used many times")
        return result

    def _value(self, function: str, body: str, trail: tuple[str, ...]) -> str:
        self.steps += 1
        if self.steps > 5_000:
            raise Refused("expands to more than can be meant", "look for $(NAME) used many times")
        name, colon, default = body.partition(":")
        name = name.strip()
        if function == "ENV":
            return self._environment(name, self.expand(default, trail) if colon else None)
        if function:
            raise Refused(f"${function}() is not understood", "write the value that it stands for")
        if not NAME.fullmatch(name):
            raise Refused("$(…) names no variable", "write $(NAME) or $(NAME:default)")
        return self._variable(name, default if colon else None, trail)

    def _environment(self, name: str, default: str | None) -> str:
        if name in self.macros.environ:
            return self.macros.environ[name]
        if default is not None:
            return default
        raise Refused(
            f"the environment has no {name}", f"set {name}, or write $ENV({name}:a default)"
        )

    def _variable(self, name: str, default: str | None, trail: tuple[str, ...]) -> str:
        key = name.lower()
        if key == "dollar":
            return "$"
        if key in trail:
            raise Refused(f"$({name}) leads back to itself", "break the loop")
        found = self.macros.find(name)
        if found is not None:
            self.used.append(found)
            return self.expand(found.text, (*trail, key))
        value = self.macros.default(key)
        if not value and default is not None:
            return self.expand(default, (*trail, key))
        if not value:
            self.undefined.append(name)
        return self.expand(value, (*trail, key))


def _closing(text: str, start: int) -> int:
    """The index after the bracket that closes the one before `start`."""
    depth = 1
    for index in range(start, len(text)):
        depth += {"(": 1, ")": -1}.get(text[index], 0)
        if depth == 0:
            return index + 1
    raise Refused("a bracket of $( is not closed", "write $(NAME)")


# --- The lines of a file ---
#
#     NAME = value          case-insensitive names; the last definition counts. Also NAME : value
#     NAME += value         adds to what the name stands for, after a blank; `+,=` after a comma
#     # comment             a line of its own
#     a value \            a backslash continues on the next line
#     NAME @=tag … @tag     a value of several lines
#     include : FILE        relative to the file with this line; `include ifexist`: may be missing
#     if … elif … else … endif     with `defined NAME`, `version >= X.Y`, a boolean or $(NAME);
#                                  `!` negates
#     error : TEXT, warning : TEXT
#
# 1. A line that is not understood becomes a finding with file, line and remedy. Reading goes
#    on, so that all findings are reported at once. Text in a branch that is not taken is not
#    checked.
# 2. A file that defines LOCAL_CONFIG_DIR or LOCAL_CONFIG_FILE is HTCondor's main file. What
#    they name is read after its last line.
#
# Source: HTCondor manual, "Introduction to Configuration". Commands are never run.

DEEPEST_INCLUDE = 20
DEEPEST_IF = 63  # As in HTCondor.
MOST_FILES = 1000
LARGEST_FILE = 16 * 1024 * 1024  # Bytes.
MOST_ERRORS = 50  # In one file: with more, it is no configuration.
TRUE = frozenset({"true", "t", "yes", "y", "1"})
FALSE = frozenset({"false", "f", "no", "n", "0"})

_ASSIGNMENT = re.compile(r"([A-Za-z0-9_./]+)\s*=(.*)", re.DOTALL)
_APPENDING = re.compile(r"([A-Za-z0-9_./]+)\s*\+([,;|&*]?)(\2?)=(.*)", re.DOTALL)
_OLD_ASSIGNMENT = re.compile(r"([A-Za-z0-9_./]+)\s*:(.*)", re.DOTALL)
_COMPUTED_NAME = re.compile(
    r"((?:[\w./]*\$\([\w./]+\))+[\w./]*)(\s*(?:=|:|\+[,;|&*]{0,2}=).*)", re.DOTALL
)
_ADDRESS = re.compile(r"[\w.$()-]+:[\d$]")  # An entry of HAD_LIST, whose line above lacks its \.
_BLOCK = re.compile(r"(\S+?)\s*@=\s*(\S+)")
# After a comment within a continuation: a line that is no part of the value.
_OWN_LINE = re.compile(
    r"[\w$][\w./$()]*\s*(?:=(?![=?!])|@=|\+[,;|&*]{0,2}=|:\s)|\[[^:]*\]$"
    r"|(?:if|elif|else|endif)\b|@?(?:include|use|error|warning)\b[^=]*:",
    re.IGNORECASE,
)
_CONDITIONAL = re.compile(r"(if|elif|else|endif)\b(?!\s*=)(.*)", re.IGNORECASE)
_MISSPELT = re.compile(r"els(?:e\s*|\s+)?if\b(?!\s*=).*", re.IGNORECASE)
_VERSION = re.compile(
    r"version\s*(!?)([<=>])(=?)\s*v?(\d{1,9})\.(\d{1,9})(?:\.(\d{1,9}))?", re.IGNORECASE
)
_NUMBER = re.compile(r"-?(?:\d+\.?\d*|\.\d+)(?:e\d+)?", re.IGNORECASE)
_ALWAYS_DEFINED = re.compile(r"true|false|yes|no|t|f|[\d.]+", re.IGNORECASE)  # To HTCondor.
COMMENT = re.compile(r"(?:^|\s)#")
_INCLUDE = re.compile(r"@?include\b([^:=]*):(.*)", re.IGNORECASE)
_NO_INCLUDE = re.compile(r"@?include\s+[^\s=].*", re.IGNORECASE)
_CONFIGURATION = re.compile(r".*\.(?:conf|config|cfg|local)", re.IGNORECASE)
_USE = re.compile(r"@?use\s+([^:=]+):(.*)", re.IGNORECASE)
_TEMPLATE = re.compile(r"([^\s,()]+)\s*(?:\([^()]*\))?")
_STATEMENT = re.compile(r"@?(if|els\w*|endif|include|use|error|warning)\b", re.IGNORECASE)
_MESSAGE = re.compile(r"@?(error|warning)\b[^:=]*:(.*)", re.IGNORECASE)
_UNDECODED = re.compile("[\udc80-\udcff]")


def read_file(path: Path) -> str:
    """The text of a file; bytes that are not UTF-8 as surrogates. Raises OSError, ValueError."""
    with path.open("rb") as file:
        found = file.read(LARGEST_FILE + 1)
    if len(found) > LARGEST_FILE:
        raise ValueError(f"longer than {LARGEST_FILE // 2**20} MB: this is no configuration")
    if found.startswith((codecs.BOM_UTF32_LE, codecs.BOM_UTF32_BE)):
        return found.decode("utf-32", "backslashreplace")
    if found.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):  # PowerShell writes this.
        return found.decode("utf-16", "backslashreplace")
    if b"\0" in found[:2]:  # UTF-16 without its mark: the first character is ASCII.
        return found.decode("utf-16-be" if found[:1] == b"\0" else "utf-16-le", "backslashreplace")
    return found.removeprefix(codecs.BOM_UTF8).decode("utf-8", "surrogateescape")


class _Branch(Enum):
    WAITING = "no branch was taken yet"
    TAKEN = "this branch is read"
    OVER = "a branch was taken, or none is to be"


@dataclasses.dataclass(slots=True)
class _If:
    place: Place
    branch: _Branch
    has_else: bool = False


@dataclasses.dataclass(slots=True)
class Language:
    """Reads texts into `macros`, and collects the findings."""

    macros: Macros
    read_text: Callable[[Path], str] = read_file
    errors: list[Finding] = dataclasses.field(default_factory=list)
    warnings: list[Finding] = dataclasses.field(default_factory=list)
    files: list[Path] = dataclasses.field(default_factory=list)
    htcondors: set[str] = dataclasses.field(default_factory=set)  # condor_master reads these, too.
    not_utf8: set[str] = dataclasses.field(default_factory=set)  # Files with other bytes.
    followed: set[Path] = dataclasses.field(default_factory=set)  # What HTCondor's main file names.
    _follows: bool = False  # The files of LOCAL_CONFIG_DIR and LOCAL_CONFIG_FILE are being read.

    def read(self, path: Path, depth: int = 0) -> None:
        """Read one file and the files that it names. Raises OSError or ValueError if `path` cannot
        be read.
        """
        if len(self.files) >= MOST_FILES:
            text = f"{path}: more than {MOST_FILES} files are read; look for a circle of includes"
            raise ConfigError([printable(text)])
        text = self.read_text(path)
        if not text.isascii() and _UNDECODED.search(text):
            self.not_utf8.add(str(path))
            text = text.encode("utf-8", "surrogateescape").decode("utf-8", "backslashreplace")
        self.files.append(path)
        if self._follows:
            self.followed.add(path.resolve())
        before = self._local_names()
        self.read_lines(text, path, depth)
        if self._local_names() != before and not self._follows and self._is_main_file(path):
            self._follow(path)

    def _is_main_file(self, path: Path) -> bool:
        """HTCondor's; not one that only includes it, whose later lines must win."""
        found = [self.macros.find(name) for name in ("LOCAL_CONFIG_DIR", "LOCAL_CONFIG_FILE")]
        defines = any(one is not None and one.place.source == str(path) for one in found)
        return defines or path.name == "condor_config"

    def read_lines(self, text: str, path: Path, depth: int = 0) -> None:
        source = str(path)
        stack: list[_If] = []
        before = len(self.errors)
        for number, line in _logical_lines(text):
            place = Place(source, number)
            try:
                match = _ASSIGNMENT.match(line)
                if match is None or match[1].lower() == "include":
                    self._line(stack, line, place, depth)
                elif _is_read(stack):
                    self.macros.define(match[1], match[2], place)
            except Refused as refused:
                message = f"{_short(line)}: {refused.allowed}"
                public = f"{_public(line)}{refused.allowed}"
                self.errors.append(Finding(place, message, refused.remedy, public))
                if len(self.errors) > before + MOST_ERRORS:
                    message = f"more than {MOST_ERRORS} lines are not understood"
                    self.errors.append(Finding(place, message, "is this a configuration file?"))
                    return
        self.errors += [Finding(block.place, "if without endif", "add endif") for block in stack]

    def _line(self, stack: list[_If], line: str, place: Place, depth: int) -> None:
        """One line that is not simply NAME = value. Raises Refused."""
        if line[0] == ":" and (stack or _CONDITIONAL.match(line, 1)):
            line = line[1:].lstrip()  # The colon hides the line from old versions of HTCondor.
        if match := _BLOCK.fullmatch(line):  # The end of the block is missing.
            raise Refused(f"there is no line @{match[2]}", "add it after the last line")
        if _MISSPELT.fullmatch(line):
            raise Refused("is not understood", "write elif CONDITION")
        if match := _CONDITIONAL.fullmatch(line):
            self._conditional(stack, match[1].lower(), match[2].strip(), place)
        elif _is_read(stack):
            self._statement(line, place, depth)

    def _statement(self, line: str, place: Place, depth: int) -> None:
        if match := _INCLUDE.fullmatch(line):
            self._include(match[1].split(), match[2].strip(), place, depth)
        elif match := _USE.fullmatch(line):
            self._use(match[1].strip(), match[2].strip(), place)
        elif match := _MESSAGE.fullmatch(line):
            finding = Finding(place, f"{match[1].lower()}: {self.macros.expand(match[2])}")
            (self.errors if match[1].lower() == "error" else self.warnings).append(finding)
        elif _NO_INCLUDE.fullmatch(line) or self._is_wrong_include(line, place):
            raise Refused("reads no file", "write include : FILE")
        elif not self._definition(line, place) and not line.startswith("["):
            # HTCondor skips a line that begins with [, too.
            raise Refused(
                "this line is not understood",
                "write NAME = value, or \\ at the end of the line above",
            )

    def _is_wrong_include(self, line: str, place: Place) -> bool:
        """`include = FILE`. HTCondor's own INCLUDE is the directory of its header files."""
        match = _ASSIGNMENT.fullmatch(line)
        if match is None or match[1].lower() != "include":
            return False
        name = match[2].strip(" \t\"'")
        return bool(_CONFIGURATION.fullmatch(name)) or self._path(name, place).is_file()

    def _definition(self, line: str, place: Place) -> bool:
        """Read a definition in one of its rare forms. False = this is none."""
        if match := _COMPUTED_NAME.fullmatch(line):
            name = self.macros.expand(match[1])
            line = name + match[2] if NAME.fullmatch(name) else line
        if match := _ASSIGNMENT.fullmatch(line):
            self.macros.define(match[1], match[2], place)
        elif match := _APPENDING.fullmatch(line):
            separator = f" {match[2] * 2} " if match[3] else match[2] or " "
            self.macros.append(match[1], separator, match[4], place)
        elif (
            (match := _OLD_ASSIGNMENT.fullmatch(line))
            and not _ADDRESS.match(line)
            and not _STATEMENT.match(line)
        ):
            self.macros.define(match[1], match[2], place)
        else:
            return False
        return True

    def _use(self, category: str, templates: str, place: Place) -> None:
        """Take from HTCondor's templates what HAD reads."""
        if category.lower() not in schema.CATEGORIES:
            wanted = f"{category}:{templates}"
            raise Refused(
                "these templates are not understood",
                f"write out what it sets (`condor_config_val use {wanted}` prints it)",
            )
        known: dict[str, str] = {}
        for template in _TEMPLATE.findall(templates):
            known = schema.TEMPLATES.get((category.lower(), template.lower()), {})
            for name, text in known.items():
                self.macros.define(name, text, place)
        is_trust = any(name.startswith("ALLOW_") for name in known)
        if not is_trust and place.source not in self.htcondors:
            message = f"{_short(f'use {category} : {templates}')}: sets nothing that hadelect reads"
            self.warnings.append(Finding(place, message, "remove it from this file"))

    # --- other files ----------------------------------------------------------------------------

    def _include(self, how: list[str], target: str, place: Place, depth: int) -> None:
        optional = bool(how) and how[0].lower() in {"ifexist", "ifexists"}
        how = how[1:] if optional else how
        if len(how) == 3 and how[1].lower() == "into" and self._path(how[2], place).is_file():
            how, target = [], how[2]  # HTCondor reads what the command printed at its first run.
        if how or target.endswith("|"):
            self._refuse_command(place, f"include {' '.join(how)} : {target}")
            return
        if depth >= DEEPEST_INCLUDE:
            raise Refused(
                f"more than {DEEPEST_INCLUDE} files include each other", "look for a circle"
            )
        if not self.macros.expand(target):
            raise Refused("names no file", "write include : FILE")
        path = self._path(target, place)
        try:
            self.htcondors.add(str(path))
            self.read(path, depth + 1)
        except FileNotFoundError as error:
            if not optional:
                raise Refused(f"{path} does not exist", "or say include ifexist : FILE") from error
        except (OSError, ValueError) as error:
            if isinstance(error, Refused):
                raise
            raise Refused(f"{path} cannot be read ({_reason(error)})", "mend the file") from error

    def _path(self, name: str, place: Place) -> Path:
        return Path(place.source).parent / self.macros.expand(name)

    def _refuse_command(self, place: Place, line: str) -> None:
        """An error; in HTCondor's own files a warning: there it usually concerns other daemons."""
        remedy = "write the command's output to a file and include that"
        if not self._follows:
            raise Refused("commands are not run", remedy)
        text = "commands are not run"
        self.warnings.append(Finding(place, f"{_short(line)}: {text}", remedy, f"include: {text}"))

    def _local_names(self) -> tuple[str, str]:
        return self._value("LOCAL_CONFIG_DIR"), self._value("LOCAL_CONFIG_FILE")

    def _value(self, name: str) -> str:
        found = self.macros.find(name)
        return found.text if found else ""

    def _follow(self, main: Path) -> None:
        """Read what HTCondor reads after its main file, in its order."""
        self._follows = True
        self.htcondors.add(str(main))
        directories = self._listed("LOCAL_CONFIG_DIR")
        self._read_directories(main, directories)
        done: list[str] = []
        while waiting := [name for name in self._listed("LOCAL_CONFIG_FILE") if name not in done]:
            done.append(waiting[0])  # A file may change the list.
            self._read_local(main.parent / waiting[0], "LOCAL_CONFIG_FILE")
        again = self._listed("LOCAL_CONFIG_DIR")
        if again != directories:
            self._read_directories(main, again)
        self._follows = False

    def _listed(self, name: str) -> list[str]:
        """The files or directories that are named there."""
        found = self.macros.find(name)
        try:
            text = self.macros.expand(found.text) if found else ""
        except Refused as refused:
            assert found is not None
            message = f"{name} = {found.text}: {refused.allowed}"
            self._warn_once(Finding(found.place, message, refused.remedy))
            return []
        if found and "|" in text:
            message, remedy = "commands are not run", "include a file with the command's output"
            self._warn_once(Finding(found.place, f"{name} = {text}: {message}", remedy, message))
            return []
        return [item for item in re.split(r"[\s,]+", text) if item]

    def _read_directories(self, main: Path, directories: Iterable[str]) -> None:
        written = self._value("LOCAL_CONFIG_DIR_EXCLUDE_REGEXP") or schema.EXCLUDED
        try:
            excluded = re.compile(written)
        except re.error:
            excluded = re.compile(schema.EXCLUDED)
        for directory in directories:
            try:
                files = _files_in(main.parent / directory)
            except OSError as error:
                self._not_read(main.parent / directory, "LOCAL_CONFIG_DIR", error)
                continue
            for file in files:
                if not excluded.search(file.name):
                    self._read_local(file, "LOCAL_CONFIG_DIR")

    def _read_local(self, path: Path, name: str) -> None:
        """One of HTCondor's own files."""
        self.htcondors.add(str(path))
        try:
            self.read(path, 1)
        except (OSError, ValueError) as error:
            self._not_read(path, name, error)

    def _not_read(self, path: Path, name: str, error: Exception) -> None:
        """An error: the settings of HAD may be there. A warning if the file does not exist, or if
        only root may read it: then an ordinary user asks for the status.
        """
        needed = self._value("REQUIRE_LOCAL_CONFIG_FILE").lower()[:1] not in {"f", "0"}
        if isinstance(error, FileNotFoundError) and not needed:
            return
        secret = isinstance(error, PermissionError) and os.geteuid() != 0
        found = self.macros.find(name)
        finding = Finding(
            found.place if found else Place(str(path)),
            f"{name}: {path} is not read ({_reason(error)})",
            f"correct {name}, or the file",
        )
        if secret or isinstance(error, FileNotFoundError):
            self._warn_once(finding)
        else:
            self.errors.append(finding)

    def _warn_once(self, finding: Finding) -> None:
        if finding not in self.warnings:
            self.warnings.append(finding)

    # --- conditions -----------------------------------------------------------------------------

    def _conditional(self, stack: list[_If], word: str, rest: str, place: Place) -> None:
        rest = COMMENT.split(rest, maxsplit=1)[0].strip()
        if word == "if":
            if len(stack) >= DEEPEST_IF:
                raise Refused(f"more than {DEEPEST_IF} ifs within each other", "add endif")
            outer = _is_read(stack)
            stack.append(_If(place, _Branch.OVER))
            if outer:
                stack[-1].branch = self._decide(rest)
            return
        if not stack:
            raise Refused(f"{word} without if", "remove it, or add the if before it")
        if word != "elif" and rest:
            raise Refused(f"nothing may follow {word}", "remove it, or write elif CONDITION")
        block = stack[-1]
        if word == "endif":
            stack.pop()
            return
        if block.has_else:
            raise Refused(f"{word} after else", "else is the last branch before endif")
        block.has_else = word == "else"
        if block.branch is _Branch.TAKEN:
            block.branch = _Branch.OVER
        elif block.branch is _Branch.WAITING:
            block.branch = _Branch.OVER  # In case the condition is refused.
            block.branch = _Branch.TAKEN if word == "else" else self._decide(rest)

    def _decide(self, condition: str) -> _Branch:
        return _Branch.TAKEN if self._is_true(condition) else _Branch.WAITING

    def _is_true(self, condition: str) -> bool:
        if condition.startswith("!"):
            return not self._is_true(condition[1:].strip())
        word, *rest = condition.split(None, 1) or [""]
        if word.lower() == "defined":
            names = self.macros.expand(" ".join(rest)).split()
            if len(names) > 1 and names[0].lower() == "use":
                return names[1].lower().partition(":")[0] in schema.CATEGORIES
            if not rest or len(names) > 1:
                raise Refused("defined takes one name", "write if defined NAME")
            return bool(names) and (
                self.macros.is_defined(names[0]) or bool(_ALWAYS_DEFINED.fullmatch(names[0]))
            )
        value = self.macros.expand(condition)
        if value.lower().startswith("version"):
            return _is_version(value)
        found = _constant(value)
        if found is None and value:
            raise Refused(
                f"{value} is neither true nor false",
                "conditions are: defined NAME, version >= X.Y, true, false, $(NAME), each with !"
                " before it",
            )
        return bool(found)


def _is_read(stack: list[_If]) -> bool:
    """Whether the lines within these blocks are read."""
    return not stack or all(block.branch is _Branch.TAKEN for block in stack)


def _constant(text: str) -> bool | None:
    """None = neither a boolean nor a number."""
    if _NUMBER.fullmatch(text):
        return float(text) != 0
    return text.lower() in TRUE if text.lower() in TRUE | FALSE else None


def _is_version(condition: str) -> bool:
    """Compare HTCondor's version, as far as the condition names its parts."""
    match = _VERSION.fullmatch(condition)
    if match is None:
        raise Refused("the version is not understood", "write if version >= 23.10.0")
    asked = [int(part) for part in match.groups()[3:] if part]
    ours = list(schema.HTCONDOR_VERSION[: len(asked)])
    sign = (ours > asked) - (ours < asked)
    found = sign == {"<": -1, "=": 0, ">": 1}[match[2]] or (bool(match[3]) and sign == 0)
    return found != bool(match[1])


def _logical_lines(text: str) -> Iterator[tuple[int, str]]:
    """Yield lines with their numbers, without comments; continuations and blocks are joined."""
    lines = _joined_lines(text.split("\n" if "\n" in text else "\r"))
    for number, line in lines:
        match = _BLOCK.fullmatch(line) if "@=" in line else None
        if match is None:
            yield number, line
            continue
        body: list[str] = []
        for _, inner in lines:
            if inner == f"@{match[2]}":
                yield number, f"{match[1]} = " + "\n".join(body)
                break
            body.append(inner)
        else:
            yield number, line


def _joined_lines(lines: list[str]) -> Iterator[tuple[int, str]]:
    at = 0
    while at < len(lines):
        line = lines[at].strip()
        at += 1
        number = at
        if line and line[-1] == "\\" and line[0] != "#":
            line, at = _continued(line, lines, at)
        if line and line[0] != "#":
            yield number, line


def _continued(line: str, lines: list[str], at: int) -> tuple[str, int]:
    r"""The line with its continuations, and the index of the line after them.

    A comment within them is skipped. If it does not end with \ itself, the value ends there as soon
    as the next line is a definition or statement: the last item of a list may be commented out.
    (HTCondor always ends the value there; its manual says that the value goes on.)
    """
    parts = [line]
    while parts[-1].endswith("\\"):
        parts[-1] = parts[-1][:-1]
        ends = False
        while at < len(lines) and lines[at].lstrip().startswith("#"):
            ends = ends or not lines[at].rstrip().endswith("\\")
            at += 1
        following = lines[at].strip() if at < len(lines) else ""
        if ends and (not following or _OWN_LINE.match(following)):
            break
        parts.append(following)
        at += 1
    return "".join(parts).strip(), at


def _short(line: str) -> str:
    return line if len(line) <= 80 else line[:77] + "…"


def _public(line: str) -> str:
    """The part of a line that everybody may read: the rest may be a command with a password."""
    if _STATEMENT.match(line):
        return f"{_short(line)}: "
    match = _ASSIGNMENT.fullmatch(line)
    return f"{match[1]}: " if match else ""


def _reason(error: Exception) -> str:
    return getattr(error, "strerror", None) or str(error)


def _files_in(directory: Path) -> list[Path]:
    """Its files, sorted by name. Empty if there is no such directory. Raises OSError."""
    try:
        return sorted(file for file in directory.iterdir() if not file.is_dir())
    except (FileNotFoundError, NotADirectoryError):
        return []


# --- The sources of configuration, in their order; the last value counts ---
#
# 1. `--config FILE`, otherwise $HADELECT_CONFIG, otherwise this pool's own file (places.py)
# 2. `config.d/*.conf` beside that file, in the order of their names
# 3. the environment (`_HADELECT_NAME=value`)
# 4. `--set NAME=VALUE`

PREFIX = "_HADELECT_"
_LINES = re.IGNORECASE | re.MULTILINE


def read(
    path: Path | None, sets: Sequence[str], environ: Mapping[str, str], builtin: dict[str, str]
) -> Language:
    """Read all sources, without checking values. Raises ConfigError if a file cannot be read."""
    main, beside = _files(path, environ, nothing_else=not (sets or _has_prefix(environ)))
    language = _read_files(main, beside, environ, builtin)
    _environment(language, environ)
    _sets(language, sets)
    return language


def read_installed(path: Path, builtin: dict[str, str]) -> Language:
    """Read only the files of a pool, which may have none. Raises ConfigError."""
    return _read_files(path if os.path.lexists(path) else None, _config_d(path), {}, builtin)


def _read_files(
    main: Path | None, beside: Sequence[Path], environ: Mapping[str, str], builtin: dict[str, str]
) -> Language:
    language = Language(Macros(environ, builtin))
    if main is not None:
        builtin["config_root"] = str(main.absolute().parent)
        _read(language, main)
    for file in beside:
        if file.resolve() in language.followed:
            continue
        if file.suffix == ".conf":
            _read(language, file)
        elif file.suffix.lower() in {"", ".conf", ".config", ".txt"} and _sets_had_variables(file):
            text = "is not read: its name does not end with .conf"
            language.warnings.append(Finding(Place(str(file)), text, "rename or remove it"))
    return language


def _sets_had_variables(file: Path) -> bool:
    """Whether a file that HTCondor would read sets anything of HAD."""
    if re.search(schema.EXCLUDED, file.name) or not file.is_file():
        return False
    try:
        return re.search(r"^\s*(HAD|REPLICATION)_\w+\s*[=+@:]", read_file(file), _LINES) is not None
    except (OSError, ValueError):
        return False


def _read(language: Language, file: Path) -> None:
    try:
        language.read(file)
    except (OSError, ValueError) as error:
        text = f"{file}: cannot be read ({_reason(error)}); correct --config or the file"
        raise ConfigError([printable(text)], unreadable=True) from error


def _files(
    path: Path | None, environ: Mapping[str, str], *, nothing_else: bool
) -> tuple[Path | None, list[Path]]:
    """The main file, and the files in config.d beside it."""
    named = path or (Path(environ["HADELECT_CONFIG"]) if environ.get("HADELECT_CONFIG") else None)
    main = named or places.conf_of(pool_name.chosen())
    beside = _config_d(main)
    if named is not None or main.exists():
        return main, beside
    if nothing_else and not any(file.suffix == ".conf" for file in beside):
        text = f"{main}: does not exist; write it, or name a file: --config FILE"
        if others := [name for name in places.pool_names() if name != pool_name.chosen()]:
            text += f", or a pool of this machine: {pool_name.OPTION} {' or '.join(others)}"
        raise ConfigError([text], unreadable=True)
    return None, beside


def _config_d(main: Path) -> list[Path]:
    directory = main.parent / "config.d"
    try:  # Names with a leading dot are editors' own files.
        return [file for file in _files_in(directory) if file.name[0] != "."]
    except OSError as error:
        text = f"{directory}: cannot be read ({error.strerror}); correct its permissions"
        raise ConfigError([printable(text)], unreadable=True) from error


def _has_prefix(environ: Mapping[str, str]) -> bool:
    return any(name.upper().startswith(PREFIX) for name in environ)


def _environment(language: Language, environ: Mapping[str, str]) -> None:
    for variable in sorted(environ):
        if variable.upper().startswith(PREFIX):
            name, place = variable[len(PREFIX) :], Place(f"environment {variable}")
            _define(language, name, environ[variable], place)


def _sets(language: Language, sets: Sequence[str]) -> None:
    for item in sets:
        name, equals, value = item.partition("=")
        if not equals:
            finding = Finding(Place("--set"), f"{item}: no value", "write --set NAME=VALUE")
            language.errors.append(finding)
            continue
        _define(language, name.strip(), value, Place("--set"))


def _define(language: Language, name: str, value: str, place: Place) -> None:
    try:
        if not NAME.fullmatch(name):
            raise Refused("the name has letters, digits, _ and .", "correct the name")
        language.macros.define(name, value, place)
    except Refused as refused:
        text = f"{name} = {value[:80]}: {refused.allowed}"
        public = f"{name}: {refused.allowed}"
        language.errors.append(Finding(place, text, refused.remedy, public))
