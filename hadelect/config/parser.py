"""Parses HTCondor's configuration language into variables, which HTCondor calls macros.

`Macros` stores the variables. `Language` parses the lines of a file. `read` goes through the files,
the environment and --set in their order.

tests/config/test_htcondor.py compares the results with HTCondor's own parser.
"""

import dataclasses
import os
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from enum import Enum
from pathlib import Path

from hadelect.config import places, schema
from hadelect.config.errors import ConfigError, Finding, InvalidValue, Place
from hadelect.core.frozen import frozen_struct
from hadelect.core.texts import pool_name
from hadelect.system.paths import exists, is_dir, is_file
from hadelect.system.text import printable

# --- Names, their definitions, and the value of `$(NAME)` ---
#
# 1. A definition is stored as it is written, and is expanded only when its value is needed, as in
#    HTCondor. Only a reference of a variable to itself is replaced at once.
# 2. Names are case-insensitive. `HAD.NAME` is looked up before `NAME`.
# 3. An expansion always ends, because loops and excessive growth are errors.
#
# The source is the HTCondor manual, "Introduction to Configuration". Of its function macros, only
# `$ENV()` is supported. Any other one is an error if hadelect uses the value that contains it.

NAME = re.compile(r"[A-Za-z0-9_./]+")
LONGEST_VALUE = 65_536  # In characters.
_REFERENCE = re.compile(r"\$([A-Za-z_]*)\(")
_REFERENCED = re.compile(r"\$\(\s*([\w./]+)")
# Matches $(NAME) and $(NAME:default). The default may contain references of its own.
_SIMPLE = re.compile(r"\$\(\s*([\w./]+)\s*(?::((?:[^()]|\([^()]*\))*))?\)")
_SUBSYSTEM = "had."


def references_in(texts: Iterable[str]) -> frozenset[str]:
    """Return all names that these texts use as $(NAME), in lower case."""
    return frozenset(name.lower() for text in texts for name in _REFERENCED.findall(text))


@frozen_struct
class Definition:
    name: str  # In the case in which it was written.
    text: str  # The references in the text are not expanded.
    place: Place


@dataclasses.dataclass(slots=True)
class Macros:
    """All definitions that have been read so far."""

    environ: Mapping[str, str]
    # The defaults for names without a definition. The keys are in lower case.
    builtin: dict[str, str] = dataclasses.field(default_factory=dict)
    _own: dict[str, Definition] = dataclasses.field(default_factory=dict)

    def define(self, name: str, text: str, place: Place) -> None:
        """Store `name = text`. Raises InvalidValue if the value grows beyond LONGEST_VALUE.

        If `text` refers to `name` itself, as in `A = $(A) x`, that reference is replaced at once by
        the previous value. The same applies to $(NAME) in a definition of HAD.NAME.
        """
        key = name.lower()
        text = text.strip()
        if "$(" in text:
            text = self._replace_self_references(key, text)
        if len(text) > LONGEST_VALUE:
            raise InvalidValue(f"longer than {LONGEST_VALUE} characters", "shorten it")
        if key in schema.MOVED_BY:
            self.builtin |= schema.MOVED_BY[key]
        self._own[key] = Definition(name, text, place)

    def append(self, name: str, separator: str, text: str, place: Place) -> None:
        """Carry out `NAME += text`."""
        before = self._written(name.lower())
        self.define(name, f"{before}{separator}{text.strip()}" if before else text, place)

    def _replace_self_references(self, key: str, text: str) -> str:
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
        """Return the built-in default value of a variable, or "" if it has none."""
        key = name.lower()
        if key == "tilde" and key not in self.builtin:
            self.builtin[key] = schema.home_of_condor()
        return self.builtin.get(key, "")

    def find(self, name: str, *, even_if_empty: bool = False) -> Definition | None:
        """Return the definition of HAD.NAME, or else that of NAME, or else None.

        A definition with an empty value is ignored, as in HTCondor, unless `even_if_empty` is set.
        """
        for key in (_SUBSYSTEM + name.lower(), name.lower()):
            found = self._own.get(key)
            if found is not None and (found.text or even_if_empty):
                return found
        return None

    def definitions(self) -> tuple[Definition, ...]:
        return tuple(self._own.values())

    def referenced(self) -> frozenset[str]:
        """Return all names that any definition uses as $(NAME), in lower case."""
        return references_in(found.text for found in self._own.values() if "$(" in found.text)

    def is_defined(self, name: str) -> bool:
        return self.find(name) is not None or bool(self.default(name))

    def expand(self, text: str) -> str:
        """Replace every $(NAME) and $ENV(NAME) in the text by its value. Raises InvalidValue."""
        return (_Expansion(self).expand(text, ()) if "$" in text else text).strip()

    def undefined_in(self, text: str) -> tuple[str, ...]:
        """Return the names that the text uses as $(NAME), but that have no value."""
        expansion = _Expansion(self)
        expansion.expand(text, ())
        return tuple(dict.fromkeys(expansion.undefined))

    def comment_in(self, text: str) -> Definition | None:
        """Return the first definition that the text uses and that has a `# comment`, or None.

        Raises InvalidValue if the text cannot be expanded.
        """
        expansion = _Expansion(self)
        expansion.expand(text, ())
        return next((used for used in expansion.used if COMMENT.search(used.text)), None)


@dataclasses.dataclass(slots=True)
class _Expansion:
    """Replaces the references in one text. Limits on steps and length ensure that it ends."""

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
            if start and text[start - 1] == "$":  # HTCondor expands $$(X) only for jobs.
                out.append(text[start:end])
            else:
                out.append(self._value(match[1], text[match.end() : end - 1], trail))
            position = end
        out.append(text[position:])
        result = "".join(out)
        self.length += len(result)
        if self.length > 16 * LONGEST_VALUE:
            raise InvalidValue(
                "becomes too long when its variables are expanded",
                "use $(NAME) less often in this value",
            )
        return result

    def _value(self, function: str, body: str, trail: tuple[str, ...]) -> str:
        self.steps += 1
        if self.steps > 5_000:
            raise InvalidValue(
                "needs too many expansions of variables", "use $(NAME) less often in this value"
            )
        name, colon, default = body.partition(":")
        name = name.strip()
        if function == "ENV":
            return self._environment(name, self.expand(default, trail) if colon else None)
        if function:
            raise InvalidValue(
                f"${function}() is not understood", "write the value that it stands for"
            )
        if not NAME.fullmatch(name):
            raise InvalidValue("$(…) names no variable", "write $(NAME) or $(NAME:default)")
        return self._variable(name, default if colon else None, trail)

    def _environment(self, name: str, default: str | None) -> str:
        if name in self.macros.environ:
            return self.macros.environ[name]
        if default is not None:
            return default
        raise InvalidValue(
            f"the environment has no {name}", f"set {name}, or write $ENV({name}:a default)"
        )

    def _variable(self, name: str, default: str | None, trail: tuple[str, ...]) -> str:
        key = name.lower()
        if key == "dollar":
            return "$"
        if key in trail:
            raise InvalidValue(f"$({name}) refers to itself", "break the loop")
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
    """Return the index after the `)` that matches the `(` before `start`, or raise InvalidValue."""
    depth = 1
    for index in range(start, len(text)):
        depth += {"(": 1, ")": -1}.get(text[index], 0)
        if depth == 0:
            return index + 1
    raise InvalidValue("a bracket of $( is not closed", "write $(NAME)")


# --- The lines of a file ---
#
#     NAME = value        defines a name, as does `NAME : value`. The last definition wins.
#     NAME += value       appends after a space. `+,=` appends after a comma.
#     # comment           is a comment only on a line of its own.
#     a value \           continues on the next line.
#     NAME @=tag … @tag   defines a value of several lines.
#     include : FILE      reads a file, relative to this one. With `ifexist`, it may be missing.
#     if … else … endif   tests `defined NAME`, `version >= X.Y`, a boolean or $(NAME).
#                         `!` negates the condition, and `elif` adds a branch.
#     error : TEXT        reports an error. `warning : TEXT` reports a warning.
#
# 1. A line that is not understood becomes an error with file, line and remedy. Reading goes on, so
#    that all errors are reported at once. The lines in a branch that is not taken are not checked.
# 2. A file that defines LOCAL_CONFIG_DIR or LOCAL_CONFIG_FILE is treated as HTCondor's main file.
#    The files that these variables list are read after its last line.
#
# The source is the HTCondor manual, "Introduction to Configuration". Unlike HTCondor, hadelect
# never runs a command that a configuration file includes.

DEEPEST_INCLUDE = 20
DEEPEST_IF = 63  # HTCondor has the same limit.
MOST_FILES = 1000
LARGEST_FILE = 16 * 1024 * 1024  # In bytes.
MOST_ERRORS = 50  # A file with more errors than this is probably not a configuration file.
TRUE = frozenset({"true", "t", "yes", "y", "1"})
FALSE = frozenset({"false", "f", "no", "n", "0"})

_ASSIGNMENT = re.compile(r"([A-Za-z0-9_./]+)\s*=(.*)", re.DOTALL)
_APPENDING = re.compile(r"([A-Za-z0-9_./]+)\s*\+([,;|&*]?)(\2?)=(.*)", re.DOTALL)
_OLD_ASSIGNMENT = re.compile(r"([A-Za-z0-9_./]+)\s*:(.*)", re.DOTALL)
_COMPUTED_NAME = re.compile(
    r"((?:[\w./]*\$\([\w./]+\))+[\w./]*)(\s*(?:=|:|\+[,;|&*]{0,2}=).*)", re.DOTALL
)
# HOST:PORT at the beginning of a line is not a definition, but an entry of a list whose previous
# line lacks its backslash.
_ADDRESS = re.compile(r"[\w.$()-]+:[\d$]")
_BLOCK = re.compile(r"(\S+?)\s*@=\s*(\S+)")
# A line that begins a new definition or statement. After a comment inside a continued value, such a
# line is not part of the value.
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
# HTCondor treats `if defined X` as true for these words and for numbers.
_ALWAYS_DEFINED = re.compile(r"true|false|yes|no|t|f|[\d.]+", re.IGNORECASE)
COMMENT = re.compile(r"(?:^|\s)#")
_INCLUDE = re.compile(r"@?include\b([^:=]*):(.*)", re.IGNORECASE)
_NO_INCLUDE = re.compile(r"@?include\s+[^\s=].*", re.IGNORECASE)
_CONFIGURATION = re.compile(r".*\.(?:conf|config|cfg|local)", re.IGNORECASE)
_USE = re.compile(r"@?use\s+([^:=]+):(.*)", re.IGNORECASE)
_TEMPLATE = re.compile(r"([^\s,()]+)\s*(?:\([^()]*\))?")
_STATEMENT = re.compile(r"@?(if|els\w*|endif|include|use|error|warning)\b", re.IGNORECASE)
_MESSAGE = re.compile(r"@?(error|warning)\b[^:=]*:(.*)", re.IGNORECASE)
_WIDE = re.compile(rb"\xff\xfe|(?:\0\0)?\xfe\xff|\0*(?:[\t-~]\0+){2}")  # UTF-16 or UTF-32.
_UNDECODED = re.compile("[\udc80-\udcff]")


def read_file(path: Path) -> str:
    """Return the text of a configuration file.

    Bytes that are invalid in UTF-8 become surrogates. Raises OSError, or ValueError if the file is
    too large or in UTF-16.
    """
    with path.open("rb") as file:
        found = file.read(LARGEST_FILE + 1)
    if len(found) > LARGEST_FILE:
        raise ValueError(
            f"longer than {LARGEST_FILE // 2**20} MB, which is too long for a configuration file"
        )
    return decoded(found)


def decoded(found: bytes) -> str:
    """Return the text of a configuration file with this content, as `read_file` does."""
    if _WIDE.match(found):
        raise ValueError(
            "not UTF-8, but probably UTF-16, which `iconv -f UTF-16 -t UTF-8` converts"
        )
    return found.decode("utf-8-sig", "surrogateescape")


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
    """Parses configuration files into `macros`, and collects the errors and warnings."""

    macros: Macros
    read_text: Callable[[Path], str] = read_file
    errors: list[Finding] = dataclasses.field(default_factory=list)
    warnings: list[Finding] = dataclasses.field(default_factory=list)
    files: list[Path] = dataclasses.field(default_factory=list)
    # The files that condor_master is assumed to read, too: included files, HTCondor's main file and
    # its local files.
    htcondors: set[str] = dataclasses.field(default_factory=set)
    not_utf8: set[str] = dataclasses.field(default_factory=set)
    # The files that were read because of LOCAL_CONFIG_DIR or LOCAL_CONFIG_FILE.
    followed: set[Path] = dataclasses.field(default_factory=set)
    # The files with the scheduler's environment that this user may not read.
    withheld: list[Path] = dataclasses.field(default_factory=list)
    _follows: bool = False  # True while those files are being read.

    def read(self, path: Path, depth: int = 0) -> None:
        """Read one configuration file, and all files that it includes or lists.

        Raises OSError or ValueError if `path` itself cannot be read.
        """
        if len(self.files) >= MOST_FILES:
            text = (
                f"{path}: more than {MOST_FILES} files are read;"
                " look for files that include each other"
            )
            raise ConfigError([printable(text)])
        try:
            text = self.read_text(path)
        except PermissionError:
            if not path.name.endswith(places.ENVIRONMENT_FILE):
                raise
            self.withheld.append(path)
            return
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
        """Return whether `path` is HTCondor's main file, after which its local files are read."""
        found = [self.macros.find(name) for name in ("LOCAL_CONFIG_DIR", "LOCAL_CONFIG_FILE")]
        # A file that only includes the main file does not qualify, because its later lines must
        # override the files that these two variables list.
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
            except InvalidValue as refused:
                message = f"{_short(line)}: {refused.allowed}"
                public = f"{_public(line)}{refused.allowed}"
                self.errors.append(Finding(place, message, refused.remedy, public))
                if len(self.errors) > before + MOST_ERRORS:
                    message = f"more than {MOST_ERRORS} lines are not understood"
                    self.errors.append(Finding(place, message, "is this a configuration file?"))
                    return
        self.errors += [Finding(block.place, "if without endif", "add endif") for block in stack]

    def _line(self, stack: list[_If], line: str, place: Place, depth: int) -> None:
        """Carry out a line that is not a plain `NAME = value`. Raises InvalidValue."""
        if line[0] == ":" and (stack or _CONDITIONAL.match(line, 1)):
            line = line[1:].lstrip()  # The colon hides the line from old versions of HTCondor.
        if match := _BLOCK.fullmatch(line):  # The end of the block is missing.
            raise InvalidValue(f"there is no line @{match[2]}", "add it after the last line")
        if _MISSPELT.fullmatch(line):
            raise InvalidValue("is not understood", "write elif CONDITION")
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
            raise InvalidValue("is not a valid include line", "write include : FILE")
        elif not self._definition(line, place) and not line.startswith("["):
            # HTCondor skips a line that begins with [, too.
            raise InvalidValue(
                "this line is not understood",
                "write NAME = value, or \\ at the end of the line above",
            )

    def _is_wrong_include(self, line: str, place: Place) -> bool:
        """Return whether the line is `include = FILE`, written by mistake for `include : FILE`.

        The value must look like a file, because HTCondor has a real variable INCLUDE for the
        directory of its header files.
        """
        match = _ASSIGNMENT.fullmatch(line)
        if match is None or match[1].lower() != "include":
            return False
        name = match[2].strip(" \t\"'")
        return bool(_CONFIGURATION.fullmatch(name)) or is_file(self._path(name, place))

    def _definition(self, line: str, place: Place) -> bool:
        """Parse a rare definition, such as `NAME += value`. Return False for any other line."""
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
        """Carry out `use CATEGORY : TEMPLATES`, which defines a ready-made group of variables.

        Only those variables of a template that hadelect reads are defined. Raises InvalidValue for
        an unknown category.
        """
        if category.lower() not in schema.CATEGORIES:
            wanted = f"{category}:{templates}"
            raise InvalidValue(
                "these templates are not understood",
                f"write out what it sets (`condor_config_val use {wanted}` prints it)",
            )
        is_trust = False
        for template in _TEMPLATE.findall(templates):
            known = schema.TEMPLATES.get((category.lower(), template.lower()), {})
            for name, text in known.items():
                self.macros.define(name, text, place)
                is_trust |= name.startswith("ALLOW_")
        if not is_trust and place.source not in self.htcondors:
            message = f"{_short(f'use {category} : {templates}')}: sets nothing that hadelect reads"
            self.warnings.append(Finding(place, message, "remove it from this file"))

    # --- Other files ---

    def _include(self, how: list[str], target: str, place: Place, depth: int) -> None:
        optional = bool(how) and how[0].lower() in {"ifexist", "ifexists"}
        how = how[1:] if optional else how
        if len(how) == 3 and how[1].lower() == "into" and is_file(self._path(how[2], place)):
            # HTCondor stores the command's output in that file at the first run, and reads the file
            # from then on.
            how, target = [], how[2]
        if how or target.endswith("|"):
            self._refuse_command(place, f"include {' '.join(how)} : {target}")
            return
        if depth >= DEEPEST_INCLUDE:
            raise InvalidValue(
                f"more than {DEEPEST_INCLUDE} files include each other",
                "look for a loop of include lines",
            )
        if not self.macros.expand(target):
            raise InvalidValue("names no file", "write include : FILE")
        path = self._path(target, place)
        try:
            self.htcondors.add(str(path))
            self.read(path, depth + 1)
        except FileNotFoundError as error:
            if not optional:
                raise InvalidValue(
                    f"{path} does not exist", "correct the path, or write include ifexist : FILE"
                ) from error
        except (OSError, ValueError) as error:
            if isinstance(error, InvalidValue):
                raise
            raise InvalidValue(
                f"{path} cannot be read ({_reason(error)})", "correct the file or its permissions"
            ) from error

    def _path(self, name: str, place: Place) -> Path:
        return Path(place.source).parent / self.macros.expand(name)

    def _refuse_command(self, place: Place, line: str) -> None:
        """Report an `include` line that would run a command, which hadelect never does.

        This raises InvalidValue. In HTCondor's local files it only adds a warning, because such a
        line usually concerns other daemons.
        """
        remedy = "write the command's output to a file and include that"
        if not self._follows:
            raise InvalidValue("hadelect runs no commands to read its configuration", remedy)
        text = "hadelect runs no commands to read its configuration"
        self.warnings.append(Finding(place, f"{_short(line)}: {text}", remedy, f"include: {text}"))

    def _local_names(self) -> tuple[str, str]:
        return self._value("LOCAL_CONFIG_DIR"), self._value("LOCAL_CONFIG_FILE")

    def _value(self, name: str) -> str:
        found = self.macros.find(name)
        return found.text if found else ""

    def _follow(self, main: Path) -> None:
        """Read the files of LOCAL_CONFIG_DIR and LOCAL_CONFIG_FILE, in HTCondor's order."""
        self._follows = True
        self.htcondors.add(str(main))
        directories = self._listed("LOCAL_CONFIG_DIR")
        self._read_directories(main, directories)
        done: list[str] = []
        while waiting := [name for name in self._listed("LOCAL_CONFIG_FILE") if name not in done]:
            # The list is read again each time, because a file may change it.
            done.append(waiting[0])
            self._read_local(main.parent / waiting[0], "LOCAL_CONFIG_FILE")
        again = self._listed("LOCAL_CONFIG_DIR")
        if again != directories:
            self._read_directories(main, again)
        self._follows = False

    def _listed(self, name: str) -> list[str]:
        """Return the paths that the variable lists. Warn and return [] if its value is unusable."""
        found = self.macros.find(name)
        try:
            text = self.macros.expand(found.text) if found else ""
        except InvalidValue as refused:
            assert found is not None
            message = f"{name} = {found.text}: {refused.allowed}"
            self._warn_once(Finding(found.place, message, refused.remedy))
            return []
        if found and "|" in text:
            message, remedy = (
                "hadelect runs no commands to read its configuration",
                "run the command yourself, save its output in a file, and include that file",
            )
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
        """Read one of HTCondor's local files, which the variable `name` lists."""
        self.htcondors.add(str(path))
        try:
            self.read(path, 1)
        except (OSError, ValueError) as error:
            self._not_read(path, name, error)

    def _not_read(self, path: Path, name: str, error: Exception) -> None:
        """Report that `path`, which the variable `name` lists, cannot be read.

        This is normally an error, because the file may contain settings of HAD.
        """
        needed = self._value("REQUIRE_LOCAL_CONFIG_FILE").lower()[:1] not in {"f", "0"}
        if isinstance(error, FileNotFoundError) and not needed:
            return
        # If an ordinary user may not read the file, that is only a warning, because this user must
        # still be able to ask for the status.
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

    # --- Conditions ---

    def _conditional(self, stack: list[_If], word: str, rest: str, place: Place) -> None:
        rest = COMMENT.split(rest, maxsplit=1)[0].strip()
        if word == "if":
            if len(stack) >= DEEPEST_IF:
                raise InvalidValue(f"more than {DEEPEST_IF} ifs within each other", "add endif")
            outer = _is_read(stack)
            stack.append(_If(place, _Branch.OVER))
            if outer:
                stack[-1].branch = self._decide(rest)
            return
        if not stack:
            raise InvalidValue(f"{word} without if", "remove it, or add the if before it")
        if word != "elif" and rest:
            raise InvalidValue(f"nothing may follow {word}", "remove it, or write elif CONDITION")
        block = stack[-1]
        if word == "endif":
            stack.pop()
            return
        if block.has_else:
            raise InvalidValue(f"{word} after else", "else is the last branch before endif")
        block.has_else = word == "else"
        if block.branch is _Branch.TAKEN:
            block.branch = _Branch.OVER
        elif block.branch is _Branch.WAITING:
            block.branch = _Branch.OVER  # This value stays if the next line raises InvalidValue.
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
                raise InvalidValue("defined takes one name", "write if defined NAME")
            return bool(names) and (
                self.macros.is_defined(names[0]) or bool(_ALWAYS_DEFINED.fullmatch(names[0]))
            )
        value = self.macros.expand(condition)
        if value.lower().startswith("version"):
            return _is_version(value)
        found = _constant(value)
        if found is None and value:
            raise InvalidValue(
                f"{value} is neither true nor false",
                "conditions are: defined NAME, version >= X.Y, true, false, $(NAME), each with !"
                " before it",
            )
        return bool(found)


def _is_read(stack: list[_If]) -> bool:
    """Return whether every one of these nested `if` blocks is in its chosen branch."""
    return not stack or all(block.branch is _Branch.TAKEN for block in stack)


def _constant(text: str) -> bool | None:
    """Return the truth value of a boolean or a number, or None if the text is neither."""
    if _NUMBER.fullmatch(text):
        return float(text) != 0
    return text.lower() in TRUE if text.lower() in TRUE | FALSE else None


def _is_version(condition: str) -> bool:
    """Evaluate a condition such as `version >= 23.10` against HTCONDOR_VERSION.

    Only the parts of the version that the condition gives are compared.
    """
    match = _VERSION.fullmatch(condition)
    if match is None:
        raise InvalidValue("the version is not understood", "write if version >= 23.10.0")
    asked = [int(part) for part in match.groups()[3:] if part]
    ours = list(schema.HTCONDOR_VERSION[: len(asked)])
    sign = (ours > asked) - (ours < asked)
    found = sign == {"<": -1, "=": 0, ">": 1}[match[2]] or (bool(match[3]) and sign == 0)
    return found != bool(match[1])


def _logical_lines(text: str) -> Iterator[tuple[int, str]]:
    """Yield the number and the text of each line of a file, without comment lines.

    A line with its continuations, or a block `NAME @=tag` … `@tag`, is yielded as one line.
    """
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
    """Join `line` with its continuation lines, and also return the index of the next unused line.

    `at` is the index of the line after `line`. Comment lines between the parts are skipped.
    """
    parts = [line]
    while parts[-1].endswith("\\"):
        parts[-1] = parts[-1][:-1]
        ends = False
        while at < len(lines) and lines[at].lstrip().startswith("#"):
            ends = ends or not lines[at].rstrip().endswith("\\")
            at += 1
        following = lines[at].strip() if at < len(lines) else ""
        # The value ends at a comment without a backslash if an empty line, a definition or a
        # statement follows. So the last item of a list can be commented out. HTCondor always ends
        # the value at such a comment, although its manual says that the value goes on.
        if ends and (not following or _OWN_LINE.match(following)):
            break
        parts.append(following)
        at += 1
    return "".join(parts).strip(), at


def _short(line: str) -> str:
    return line if len(line) <= 80 else line[:77] + "…"


def _public(line: str) -> str:
    """Return as much of this line as an error message may quote without revealing a password."""
    if _STATEMENT.match(line):
        return f"{_short(line)}: "
    match = _ASSIGNMENT.fullmatch(line)
    return f"{match[1]}: " if match else ""


def _reason(error: Exception) -> str:
    return getattr(error, "strerror", None) or str(error)


def _files_in(directory: Path) -> list[Path]:
    """Return the sorted files in the directory, or [] if it does not exist. Raises OSError."""
    try:
        return sorted(file for file in directory.iterdir() if not is_dir(file))
    except FileNotFoundError, NotADirectoryError:
        return []


# --- The sources of configuration, in the order of reading. The last definition wins ---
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
    """Read the configuration files, the environment and --set, without checking the values.

    `path` is the value of --config, and `builtin` has the default values. Raises ConfigError if a
    file cannot be read.
    """
    main, beside = _files(path, environ, nothing_else=not (sets or _has_prefix(environ)))
    language = _read_files(main, beside, environ, builtin)
    _environment(language, environ)
    _sets(language, sets)
    return language


def read_installed(path: Path, builtin: dict[str, str]) -> Language:
    """Read the files of a pool on this machine, without the environment and without --set.

    The main file `path` need not exist. Raises ConfigError if a file cannot be read.
    """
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
    """Return whether the file sets HAD_* or REPLICATION_*, and HTCondor would not skip it."""
    if re.search(schema.EXCLUDED, file.name) or not is_file(file):
        return False
    try:
        return re.search(r"^\s*(HAD|REPLICATION)_\w+\s*[=+@:]", read_file(file), _LINES) is not None
    except OSError, ValueError:
        return False


def _read(language: Language, file: Path) -> None:
    try:
        language.read(file)
    except (OSError, ValueError) as error:
        remedy = "correct the file, or its name in --config or HADELECT_CONFIG"
        text = f"{file}: cannot be read ({_reason(error)}); {remedy}"
        raise ConfigError([printable(text)], unreadable=True) from error


def _files(
    path: Path | None, environ: Mapping[str, str], *, nothing_else: bool
) -> tuple[Path | None, list[Path]]:
    """Return the main file (None if it is the default and is missing), and the files in config.d.

    `nothing_else` says that neither --set nor the environment sets a variable. If there is no file
    either, the configuration would be empty, and ConfigError is raised.
    """
    named = path or (Path(environ["HADELECT_CONFIG"]) if environ.get("HADELECT_CONFIG") else None)
    main = named or places.conf_of(pool_name.chosen())
    beside = _config_d(main)
    if named is not None or exists(main):
        return main, beside
    if nothing_else and not any(file.suffix == ".conf" for file in beside):
        text = (
            f"{main}: does not exist; `{pool_name.HADELECT} init --help` says how to set this"
            " machine up. Or name a file, with --config FILE or with the variable HADELECT_CONFIG"
        )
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
            raise InvalidValue("a name may have only letters, digits, _ and .", "correct the name")
        language.macros.define(name, value, place)
    except InvalidValue as refused:
        text = f"{name} = {value[:80]}: {refused.allowed}"
        public = f"{name}: {refused.allowed}"
        language.errors.append(Finding(place, text, refused.remedy, public))
