"""Turns the text of configuration variables into typed values.

There is one parser for each kind of value. The class Settings applies these parsers as the schema
says. A parser raises InvalidValue for an invalid text, and the error says what is allowed.

Numbers and booleans may be expressions of constants, such as `10 * 60` or `(True)`. Sizes may have
a unit. The entries of a list are separated by commas or spaces. The parsers do not depend on the
machine.
"""

import ast
import difflib
import ipaddress
import operator
import os
import re
import shlex
import signal
from collections.abc import Callable, Iterable, Iterator
from functools import cached_property
from pathlib import Path

from hadelect.config import places
from hadelect.config.defaults import LastRun, Scheduler, last_run, usual_mode
from hadelect.config.errors import Finding, InvalidValue, Place, PublicLine, in_full
from hadelect.config.model import RECORD_FILE, Address
from hadelect.config.parser import COMMENT, FALSE, TRUE, Definition, Language, Macros
from hadelect.config.schema import (
    LONG_LEASE,
    PRESETS,
    VARIABLES,
    WITHOUT_EFFECT,
    ValueKind,
    Variable,
    builtins,
)
from hadelect.core.frozen import frozen_struct
from hadelect.core.texts import pool_name
from hadelect.core.texts.pool_name import HADELECT
from hadelect.core.vocabulary import LONGEST_LEASE_MS

_OPERATORS: dict[type, Callable[[float, float], float]] = {
    ast.Add: operator.add,
    ast.Sub: operator.sub,
    ast.Mult: operator.mul,
    ast.Div: operator.truediv,
    ast.Eq: operator.eq,
    ast.NotEq: operator.ne,
    ast.Lt: operator.lt,
    ast.LtE: operator.le,
    ast.Gt: operator.gt,
    ast.GtE: operator.ge,
}
_AS_PYTHON = (("&&", " and "), ("||", " or "), ("!=", "<>"), ("!", " not "), ("<>", "!="))
_SIZE = re.compile(r"([0-9.]+)\s*([kmgt]?)(?:i?b)?", re.IGNORECASE)
_UNITS = {"": 1, "k": 2**10, "m": 2**20, "g": 2**30, "t": 2**40}  # HTCondor uses the same factors.
_V6 = re.compile(r"\[([0-9A-Fa-f:.]+(?:%[\w.-]+)?)\]:([0-9]+)")
_HOST = re.compile(r"([A-Za-z0-9_](?:[A-Za-z0-9_.-]*[A-Za-z0-9_])?\.?):([0-9]+)")
_QUOTES = "\"'\u201c\u201d\u201e\u2018\u2019\u201a"  # Word processors write the last six.
COMMENT_REMEDY = "put the comment on a line of its own"
_ENTRY = "HOST:PORT, IP:PORT or [V6]:PORT with a port of 1 to 65535"


def boolean(text: str) -> bool:
    word = text.lower()
    if word in TRUE | FALSE:
        return word in TRUE
    value = _evaluated(text)
    if value is None:
        raise InvalidValue("must be true or false", usual_remedy(text))
    return bool(value)


def number(text: str) -> float:
    value = _evaluated(text)
    if value is None or isinstance(value, bool):
        raise InvalidValue("must be a number", usual_remedy(text))
    if not abs(value) <= 1e15:
        raise InvalidValue("must be a number", "write a smaller one")
    return value


def _evaluated(text: str) -> float | bool | None:
    """Evaluate an expression of constants in HTCondor's syntax. Return None for any other text."""
    if len(text) > 200 or "#" in text:
        return None
    for theirs, ours in _AS_PYTHON:
        text = text.replace(theirs, ours)
    try:
        return _value(ast.parse(" ".join(text.split()), mode="eval").body)
    except SyntaxError, ValueError, ArithmeticError, MemoryError, RecursionError:
        return None


def _value(node: ast.expr) -> float | bool:
    match node:
        case ast.Constant(value=int() | float() as value) if not isinstance(value, bool):
            return float(value)
        case ast.Name(id=name) | ast.Constant(value=bool() as name) if str(name).lower() in {
            "true",
            "false",
        }:
            return str(name).lower() == "true"
        case ast.UnaryOp(op=ast.USub(), operand=operand):
            return -_value(operand)
        case ast.UnaryOp(op=ast.Not(), operand=operand):
            return not _value(operand)
        case ast.BoolOp(op=op, values=values):
            found = [bool(_value(item)) for item in values]
            return all(found) if isinstance(op, ast.And) else any(found)
        case ast.BinOp(left=left, op=op, right=right) if type(op) in _OPERATORS:
            return float(_OPERATORS[type(op)](_value(left), _value(right)))
        case ast.Compare(left=left, ops=[op], comparators=[right]) if type(op) in _OPERATORS:
            return bool(_OPERATORS[type(op)](_value(left), _value(right)))
    raise ValueError("no constant")


def size(text: str) -> int:
    """Parse a size such as `640000`, `10 MB` or `64k` into bytes."""
    match = _SIZE.fullmatch(text.strip())
    try:
        found = number(text) if match is None else float(match[1]) * _UNITS[match[2].lower()]
        if found < 0:
            raise ValueError("no size")
        return int(found)
    except (InvalidValue, ValueError, OverflowError) as error:
        raise InvalidValue("must be bytes, such as 640000 or 10 MB", usual_remedy(text)) from error


def path(text: str) -> Path:
    if not text.startswith("/"):
        raise InvalidValue("must be an absolute path", usual_remedy(text) or "begin it with /")
    if has_comment(text):
        raise InvalidValue("must be a path without a comment", usual_remedy(text))
    return Path(text)


def paths(text: str) -> tuple[Path, ...]:
    return tuple(path(entry) for entry in entries(text))


def signal_number(text: str) -> int:
    """Parse a signal that is written as TERM, SIGTERM or 15."""
    word = text.upper().removeprefix("SIG")
    numbers = {item.name.removeprefix("SIG"): int(item) for item in signal.Signals}
    if word.isascii() and word.isdigit() and int(word) in numbers.values():
        return int(word)
    if word in numbers:
        return numbers[word]
    names = "write TERM, INT, QUIT, HUP, USR1, …"
    raise InvalidValue("must be the name of a signal", usual_remedy(text) or names)


def entries(text: str) -> tuple[str, ...]:
    """Split a list at commas and white space, as HTCondor does."""
    return tuple(item for item in re.split(r"[\s,]+", text) if item)


def address(entry: str) -> Address:
    """Parse one entry of a list such as HAD_LIST: HOST:PORT, perhaps enclosed in `<>`."""
    bare = entry.removeprefix("<").removesuffix(">")
    if "?" in bare:
        raise InvalidValue(
            f"{entry} names a shared port",
            "give each HAD a port of its own: HOST:PORT in HAD_LIST, HAD_ARGS = -p PORT there",
        )
    match = _V6.fullmatch(bare) or _HOST.fullmatch(bare)
    if match is None and bare.count(":") > 1:
        raise InvalidValue(f"{entry} is not {_ENTRY}", "put an IPv6 address in []")
    if match is None and re.fullmatch(r"[\w.-]+", bare):
        raise InvalidValue(f"{entry} is not {_ENTRY}", f"add the port: {bare}:51450")
    if match is None and bare.strip(";|") != bare:
        raise InvalidValue(f"{entry} is not {_ENTRY}", "separate entries by commas")
    if match is None or not 1 <= int(match[2][:6]) <= 65535:
        raise InvalidValue(f"{entry} is not {_ENTRY}", usual_remedy(entry) or "correct the entry")
    if (bare[0] == "[" or re.fullmatch(r"[0-9.]+", match[1])) and not is_literal(match[1]):
        raise InvalidValue(f"{entry}: {match[1]} is not an IP address", "correct the address")
    return Address(name=bare, host=match[1], port=int(match[2]))


def shared_port(name: str, listed: Iterable[str]) -> InvalidValue:
    """Return the error for the list `name`, whose entries use HTCondor's condor_shared_port."""
    port, argument = (41450, "REPLICATION") if name == "REPLICATION_LIST" else (51450, "HAD")
    hosts = [entry.strip("<>").partition("?")[0].rpartition(":")[0] for entry in listed]
    line = ", ".join(f"{host}:{port}" for host in hosts)
    return InvalidValue(
        "names a shared port; each daemon needs a port of its own, TCP and UDP",
        f"write {name} = {line} and {argument}_ARGS = -p {port}",
    )


def is_literal(host: str) -> bool:
    """Return whether `host` is an IP address, as opposed to a host name."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def http_address(text: str) -> tuple[str, int] | None:
    """Parse `:PORT`, `*:PORT`, `HOST:PORT` or `[V6]:PORT`. Return None for `off`."""
    if text.lower() in {"off", "none", "false"}:
        return None
    host, colon, port = text.rpartition(":")
    if not colon or not (port.isascii() and port.isdigit()) or int(port[:6]) > 65535:
        remedy = usual_remedy(text) or "write :9460, or off for none"
        raise InvalidValue("must be :PORT, HOST:PORT, [V6]:PORT or off", remedy)
    return host.removeprefix("[").removesuffix("]").removeprefix("*"), int(port)


def usual_remedy(text: str) -> str:
    """Return advice for a habit from other configuration languages, such as quotes, or else ""."""
    if "#" in text:
        return COMMENT_REMEDY
    if re.fullmatch(r"\d+,\d+", text):
        return "write a decimal point"
    if re.fullmatch(r"[\d.]+ *(s|secs?|seconds?)", text, re.IGNORECASE):
        return "write the number without a unit"
    return "remove the quotes" if text.strip(_QUOTES) != text else ""


def has_comment(text: str) -> bool:
    """Return whether the text seems to end with a `# comment`, which is then part of the value."""
    return COMMENT.search(text) is not None


# --- Arguments and environments, in condor_master's syntax ---
#
# In the old syntax, arguments are separated by spaces, `\"` is a double quote, and an environment
# is written `A=1;B=2`. condor_master refuses other quotes in this syntax, or passes them on. In
# hadelect they group words as in a shell, for example in `-c 'exit 1'`.
#
# In the new syntax, the whole value is in double quotes. Single quotes group words, and a doubled
# quote stands for one quote.
#
# The source is the HTCondor manual, condor_submit, "arguments" and "environment".


def arguments(text: str) -> tuple[str, ...]:
    if len(text) > 1 and text[0] == text[-1] == '"' and '"' not in text[1:-1].replace('""', ""):
        return _new_syntax(text)
    words = shlex.shlex(text.replace('\\"', "\0").replace("\\'", "\1"), posix=True)
    words.whitespace_split, words.commenters, words.escape = True, "", ""
    try:
        return tuple(word.replace("\0", '"').replace("\1", "'") for word in words)
    except ValueError:
        raise InvalidValue(
            "a quote is not closed", "close it, or write \\' for an apostrophe"
        ) from None


def environment(text: str) -> tuple[tuple[str, str], ...]:
    if text.startswith('"'):
        items = _new_syntax(text)
    else:
        items = tuple(item.strip() for item in text.split(";") if item.strip())
    pairs = []
    for number, item in enumerate(items, start=1):
        name, equals, value = item.partition("=")
        # The error does not quote the entry, because it may be part of a password.
        if not equals or not name:
            remedy = "write A=1;B=2, or \"A=1 B='two words'\""
            raise InvalidValue(f"entry {number} is not NAME=value", remedy)
        pairs.append((name, value))
    return tuple(pairs)


def _new_syntax(text: str) -> tuple[str, ...]:
    if len(text) < 2 or not text.endswith('"'):
        remedy = COMMENT_REMEDY if has_comment(text) else "add it"
        raise InvalidValue("the closing double quote is missing", remedy)
    inner = text[1:-1].replace('""', "\0")
    if '"' in inner:
        raise InvalidValue("has a double quote inside the quoted text", 'double it: ""')
    words: list[str] = []
    word: list[str] | None = None
    quoted = False
    position = 0
    while position < len(inner):
        char = inner[position]
        if char == "'" and quoted and inner[position + 1 : position + 2] == "'":
            word = [*(word or []), "'"]
            position += 1
        elif char == "'":
            quoted = not quoted
            word = word or []
        elif char.isspace() and not quoted:
            if word is not None:
                words.append("".join(word))
            word = None
        else:
            word = [*(word or []), char]
        position += 1
    if quoted:
        raise InvalidValue("the closing single quote is missing", "add it")
    if word is not None:
        words.append("".join(word))
    return tuple(item.replace("\0", '"') for item in words)


def port_of(text: str) -> int | None:
    """Return the PORT of `-p PORT` in HAD_ARGS or REPLICATION_ARGS, or None if there is no -p."""
    words = arguments(" ".join(text.split()))
    port: int | None = None
    expected = iter(words)
    for word in expected:
        if word in {"-f", "-t"}:
            continue  # These mean foreground and logging to the terminal, and are ignored.
        if word == "-sock":
            raise InvalidValue(
                "a shared port is not understood",
                "give this HAD a port of its own: HAD_ARGS = -p PORT",
            )
        if word != "-p" and not word.startswith("-p="):
            raise InvalidValue(f"{word} is not understood", "write -p PORT")
        value = next(expected, "") if word == "-p" else word.removeprefix("-p=")
        if not (value.isascii() and value.isdigit()) or not 1 <= int(value[:6]) <= 65535:
            raise InvalidValue("-p takes a port of 1 to 65535", "write -p PORT")
        port = int(value)
    return port


# --- The variables, read as the schema says ---
#
# If a value is invalid, its default is returned, so that one mistake does not hide another.

DEFAULT = Place("default")
PRESET = Place("HAD_PRESET")
MOST_VOTERS = 64  # The core's TERM_STRIDE. With more voters, terms would not be unique.
# HTCondor itself has variables such as SCHEDD_ARGS, so only a few endings count for its daemons.
OF_ANOTHER_SCHEDULER = re.compile(
    r"(SCHEDULER|SLURMCTLD|PBS_SERVER)(?=_)|(NEGOTIATOR|SCHEDD)(?=_(USER|CHECK|READY))"
)
# Only so many unknown names are examined, because each search for a similar name takes about 1 ms.
MOST_UNKNOWN = 50
# Similarity ranges from 0 to 1. Below this value, two names have little in common.
LEAST_SIMILARITY = 0.7
HTCONDOR_DAEMONS = {"NEGOTIATOR", "COLLECTOR", "SCHEDD", "STARTD", "MASTER", "DEFRAG", "CREDD"}
OWN_PREFIXES = ("HAD_", "REPLICATION_", "STATE_FILE")
LISTS = ("HAD_LIST", "HAD_WITNESS_LIST")
INSTEAD = {"HAD_PORT": "HAD_ARGS = -p PORT"}


class Settings:
    """The typed values of the variables, and the errors and warnings in the order of discovery."""

    def __init__(self, language: Language) -> None:
        self.macros: Macros = language.macros
        self.language = language
        self.errors: list[str] = [finding.line for finding in language.errors]
        self.unresolved = False  # Our entry cannot be found now, but may be found later.
        self.whose = False  # We cannot tell which entry is this member's.
        self.absent: set[str] = set()  # The errors that were added with `absence_error`.
        self.refused: set[str] = set()  # The variables whose value was invalid.
        self.warnings: list[str] = [finding.line for finding in language.warnings]
        self._preset: dict[str, str] = {}
        # The defaults that come from HTCondor's variables.
        self._htcondors: dict[str, tuple[str, Place]] = {}
        self._rows = {row.name: row for row in VARIABLES if "<X>" not in row.name}
        self.controllee = self._parsed("HAD_CONTROLLEE", _controllee_name)
        self._rows = {row.name.replace("<X>", self.controllee): row for row in VARIABLES}
        self._preset = PRESETS[self.word("HAD_PRESET")]

    @property
    def variables(self) -> tuple[tuple[str, Variable], ...]:
        """Return each variable's name, with <X> replaced by the scheduler's name, and its row."""
        return tuple(self._rows.items())

    def set_htcondor_defaults(self, defaults: dict[str, tuple[str, Place]]) -> None:
        """Replace some defaults by values from HTCondor's variables, such as HA_LOCK_URL."""
        self._htcondors = defaults

    # --- Reading values ---

    def text(self, name: str) -> str:
        """Return the value or default with all references expanded, or "" if there is neither."""
        return self._parsed(name, str)

    def boolean(self, name: str) -> bool:
        return self._parsed(name, boolean)

    def seconds(self, name: str) -> float:
        return self._parsed(name, self._range_parser(name))

    def count(self, name: str) -> int:
        return int(self._parsed(name, self._range_parser(name, whole=True)))

    def size(self, name: str) -> int:
        return self._parsed(name, size)

    def word(self, name: str) -> str:
        allowed = self._rows[name].words

        def parse(text: str) -> str:
            if text.lower() in allowed:
                return text.lower()
            raise InvalidValue(f"must be {' or '.join(allowed)}", usual_remedy(text))

        return self._parsed(name, parse)

    def path(self, name: str) -> Path | None:
        return self._parsed(name, lambda text: path(text) if text else None)

    def paths(self, name: str) -> tuple[Path, ...]:
        return self._parsed(name, paths)

    def signal(self, name: str) -> int:
        return self._parsed(name, signal_number)

    def arguments(self, name: str) -> tuple[str, ...]:
        return self._parsed(name, arguments)

    def environment(self, name: str) -> tuple[tuple[str, str], ...]:
        return self._parsed(name, environment)

    def http(self, name: str) -> tuple[str, int] | None:
        return self._parsed(name, http_address)

    def members(self, name: str) -> tuple[Address, ...]:
        """Return the valid entries of a list such as HAD_LIST. Each invalid entry adds an error."""
        found = []
        listed, comment, _ = self.text(name).partition("#")
        if comment:
            self._refuse(name, InvalidValue("has a comment", COMMENT_REMEDY))
        texts = entries(listed)
        if len(texts) > MOST_VOTERS:
            allowed = f"must be at most {MOST_VOTERS} head nodes and witnesses"
            self._refuse(name, InvalidValue(allowed, "list fewer"))
            return ()
        if any("?" in entry for entry in texts) or self._names_shared_port(texts):
            self._refuse(name, shared_port(name, texts))
            return ()
        for entry in texts:
            try:
                found.append(address(entry))
            except InvalidValue as refused:
                self._refuse(name, refused)
        return tuple(found)

    def has_run(self) -> bool:
        """Return whether HAD has ever been started with this HAD_STATE_DIR."""
        state_dir = self.path("HAD_STATE_DIR") or Path("/")
        return os.path.exists(state_dir / RECORD_FILE)  # noqa: PTH110 - it never raises

    @cached_property
    def last_run(self) -> LastRun:
        return last_run(self.path("HAD_STATE_DIR") or Path("/"))

    @property
    def scheduler(self) -> Scheduler:
        return Scheduler(self.controllee, self.text(self.controllee))

    @property
    def usual_mode(self) -> str:
        """Return the mode that fits the members and the scheduler, or "" if none is safe."""
        heads, witnesses = (len(entries(self.text(name))) for name in LISTS)
        return usual_mode(self.scheduler, heads, witnesses, has_lock=self.is_set("HAD_LOCK_FILE"))

    @property
    def needs_long_lease(self) -> bool:
        has_state = self.is_set("STATE_FILE") or self.boolean("HAD_USE_REPLICATION")
        return self.scheduler.needs_long_lease(has_state=has_state)

    def _names_shared_port(self, texts: Iterable[str]) -> bool:
        """Return whether one of these list entries uses the port of condor_shared_port."""
        is_htcondor = self.controllee.upper() in HTCONDOR_DAEMONS
        if not is_htcondor and not self.is_set("HAD_USE_SHARED_PORT"):
            return False
        try:
            port = self.macros.expand("$(SHARED_PORT_PORT)")
        except InvalidValue:
            port = "9618"
        return any(entry.strip("<>").endswith(f":{port}") for entry in texts)

    def is_set(self, name: str) -> bool:
        """Return whether the administrator has set a value, even one that equals the default."""
        return self.macros.find(name) is not None

    def is_default(self, name: str) -> bool:
        """Return whether the variable's value comes from hadelect's default or from HAD_PRESET."""
        return self._raw(name)[1] in (DEFAULT, PRESET)

    def undefined(self, name: str) -> tuple[str, ...]:
        """Return the undefined names that this variable's value uses as $(NAME)."""
        try:
            return self.macros.undefined_in(self._raw(name)[0])
        except InvalidValue:
            return ()

    # --- Reporting ---

    @property
    def main_place(self) -> Place:
        """Return where a missing line belongs."""
        return Place(str(self.language.files[0])) if self.language.files else DEFAULT

    def error(self, name: str, allowed: str, remedy: str = "") -> None:
        self._note(self.errors, name, allowed, remedy)

    def absence_error(self, name: str, allowed: str, remedy: str) -> None:
        """Add an error about a missing file or user, and note that this may be temporary.

        A later mount may bring the file, or a directory service may bring the user.
        """
        before = len(self.errors)
        self.error(name, allowed, remedy)
        self.absent.update(self.errors[before:])

    def warn(self, name: str, text: str, remedy: str = "") -> None:
        self._note(self.warnings, name, text, remedy)

    def _note(self, notes: list[str], name: str, text: str, remedy: str) -> None:
        raw, place = self._raw(name)
        try:
            shown, commented = self.macros.expand(raw), self.macros.comment_in(raw)
        except InvalidValue:
            shown, commented = raw, None
        shown = shown if len(shown) <= 200 else shown[:197] + "…"
        setting = f"{name} = {shown}"
        preset = self.macros.find("HAD_PRESET")
        if commented is not None:
            place, setting = commented.place, f"{setting} (by {commented.name})"
        elif place is PRESET and preset is not None:
            place, setting = preset.place, f"{setting} (by HAD_PRESET)"
        elif place is DEFAULT and self.language.files:
            place, setting = self.main_place, f"{setting} (by default)" if raw else name
        public = f"{self._public(name, setting)}: {text}"
        finding = Finding(place, f"{setting}: {text}", remedy, public).line
        if self._rows[name].kind is ValueKind.ENVIRONMENT and "$" in raw:
            # The text may name a variable that is really a part of a password.
            shy = Finding(
                place, f"{name}: `{HADELECT} check config` has a finding about this value"
            )
            finding = PublicLine(str(shy), in_full(finding))
        finding.variable = name
        if finding not in notes:
            notes.append(finding)

    def _public(self, name: str, setting: str) -> str:
        """Return the part of the text `NAME = value` that may be shown to everybody.

        Commands and environments may contain passwords, so only their name is shown. Of the
        scheduler's path, only the first word is shown, because people write arguments after it by
        mistake.
        """
        row = self._rows[name]
        if row.private:
            return name
        is_program = row.name == "<X>" and self.is_set(name)
        words = setting.split()
        return " ".join([*words[:3], "…"]) if is_program and words[3:] else setting

    def _refuse(self, name: str, refused: InvalidValue) -> None:
        """Add an error for an invalid value, and name any undefined $(NAME), the usual cause."""
        raw, place = self._raw(name)
        if place is DEFAULT and any(f"$({other})" in raw for other in self.refused):
            return  # This default uses a variable whose invalid value has been reported already.
        self.refused.add(name)
        empty = self.undefined(name)
        hint = f" ({', '.join(empty)} is not defined)" if empty else ""
        default = self._rows[name].default
        remedy = refused.remedy or f"correct it, or remove it for the default ({default or 'none'})"
        self.error(name, refused.allowed + hint, remedy)

    # --- All variables at once ---

    def in_force(self) -> tuple[tuple[str, str], ...]:
        """Return all names with their expanded texts, and add an error for each invalid value."""
        for name, row in self._rows.items():
            self.value(name, row)
        return tuple((name, self.text(name)) for name in self._rows)

    def value(self, name: str, row: Variable) -> object:
        """Return the variable's value in the type that `row` gives, or None if it is empty."""
        if not self.text(name):
            return None
        ask: dict[ValueKind, Callable[[str], object]] = {
            ValueKind.BOOLEAN: self.boolean,
            ValueKind.SECONDS: self.seconds,
            ValueKind.COUNT: self.count,
            ValueKind.SIZE: self.size,
            ValueKind.PATH: self.path,
            ValueKind.PATHS: self.paths,
            ValueKind.WORD: self.word,
            ValueKind.TEXT: self.text,
            ValueKind.MEMBERS: self.members,
            ValueKind.ARGUMENTS: self.arguments,
            ValueKind.ENVIRONMENT: self.environment,
            ValueKind.SIGNAL: self.signal,
            ValueKind.HTTP: self.http,
        }
        return ask[row.kind](name)

    def _unknown(self) -> Iterator[tuple[str, Definition]]:
        """Yield each definition that neither hadelect nor a $(NAME) uses, with its plain name."""
        known = {*(name.upper() for name in self._rows), *WITHOUT_EFFECT, "HAD", "REPLICATION"}
        referenced = self.macros.referenced()
        for definition in self.macros.definitions():
            name = definition.name.upper().removeprefix("HAD.")
            if name not in known and name.lower() not in referenced:
                yield name, definition

    def warn_unknown(self) -> None:
        """Warn about names that look like misspelt variables."""
        unknown = 0
        for name, definition in self._unknown():
            ours = name.startswith((*OWN_PREFIXES, self._scheduler_prefix()))
            meant = self._with_own_prefix(name) if definition.text else ""
            if not (ours or meant):
                continue
            unknown += 1
            if unknown > MOST_UNKNOWN:
                return
            near = meant or INSTEAD.get(name) or _nearest(name, self._rows)
            if not near and not name.startswith(("HAD_", "REPLICATION_")):
                continue  # This variable belongs to the scheduler or to the administrator.
            remedy = f"did you mean {near}?" if near else "remove it"
            public = (  # The value is left out, because this may be a misspelt private variable.
                f"{definition.name}: no such variable"
            )
            text = f"{definition.name} = {definition.text}: no such variable"
            self.warnings.append(Finding(definition.place, text, remedy, public).line)

    # --- Internal ---

    def _with_own_prefix(self, name: str) -> str:
        """Return this scheduler's variable for `name`, if `name` is that of another scheduler."""
        found = OF_ANOTHER_SCHEDULER.match(name)
        meant = f"{self.controllee.upper()}{name[found.end() :]}" if found else ""
        return meant if meant in map(str.upper, self._rows) else ""

    def _scheduler_prefix(self) -> str:
        """Return the prefix of hadelect's own variables for this scheduler, such as "SLURMCTLD_".

        For an HTCondor daemon, the prefix is narrower, such as "NEGOTIATOR_CHECK", because HTCondor
        has many NEGOTIATOR_* variables of its own.
        """
        name = self.controllee.upper()
        return f"{name}_CHECK" if name in HTCONDOR_DAEMONS else f"{name}_"

    def _raw(self, name: str) -> tuple[str, Place]:
        row = self._rows.get(name)
        found = self.macros.find(name, even_if_empty=row is not None and row.may_be_empty)
        if found is not None:
            return found.text, found.place
        if name in self._preset:
            return self._preset[name], PRESET
        if name in self._htcondors:
            return self._htcondors[name]
        if name == "HAD_ARBITRATION":
            # checks.py refuses the file unless this is the usual mode.
            return self.last_run.mode or self.usual_mode or "none", DEFAULT
        if name == "HAD_LEASE_DURATION" and self.needs_long_lease and not _needs_own_lease(self):
            return str(self.last_run.long_lease), DEFAULT
        return self.macros.default(name) or self._rows[name].default, DEFAULT

    def _expanded(self, name: str) -> str:
        value = self.macros.expand(self._raw(name)[0])
        if any(ord(char) < 32 and char not in "\t\n" for char in value):
            raise InvalidValue("must not contain control characters", "remove them")
        return value

    def _parsed[T](self, name: str, parse: Callable[[str], T]) -> T:
        try:
            return parse(self._expanded(name))
        except InvalidValue as refused:
            self._refuse(name, refused)
            pristine = Macros({}, builtins("localhost"))
            default = self._rows[name].default
            if name in places.defaults_of(pool_name.chosen()):
                default = pristine.default(name)
            return parse(pristine.expand(default))

    def _range_parser(self, name: str, *, whole: bool = False) -> Callable[[str], float]:
        row = self._rows[name]

        def parse(text: str) -> float:
            if not text and not row.default:
                return 0.0
            low, high = row.low or 0, row.high or 0
            allowed = f"must be {'a whole number' if whole else 'seconds'} from {low:g} to {high:g}"
            try:
                value = number(text)
            except InvalidValue as refused:
                raise InvalidValue(allowed, refused.remedy) from refused
            if not low <= value <= high or (whole and value != int(value)):
                raise InvalidValue(allowed)
            return value

        return parse


def _nearest(name: str, known: Iterable[str]) -> str:
    """Return the known variable whose name or beginning is most similar to `name`, or else ""."""
    prefix, _, word = name[:80].partition("_")
    rows = [row for row in known if row.upper().startswith(f"{prefix}_")]

    def likeness(row: str) -> float:
        theirs = row.upper().removeprefix(f"{prefix}_")
        return max(
            difflib.SequenceMatcher(None, word, theirs).ratio(),
            difflib.SequenceMatcher(None, word, theirs[: len(word)]).ratio() - 0.01,
        )

    best = max(rows, key=likeness, default="")
    return best if best and likeness(best) > LEAST_SIMILARITY else ""


def margin(settings: Settings) -> float:
    """Return HAD_LEASE_MARGIN, or its default for the configured lease, in seconds."""
    lease = settings.seconds("HAD_LEASE_DURATION")
    return settings.seconds("HAD_LEASE_MARGIN") or max(lease / 6, 0.25 if lease > 0.5 else 0)


def is_lease_chosen(settings: Settings) -> bool:
    """Return whether the administrator has set the lease, or a value that must fit the lease."""
    return not settings.is_default("HAD_LEASE_DURATION") or _needs_own_lease(settings)


def _needs_own_lease(settings: Settings) -> bool:
    """Return whether another value is set that would not fit the long lease."""
    return (
        any(map(settings.is_set, ("HAD_PRESET", "HAD_LEASE_MARGIN")))
        # The lag grows by a lease during a failover, which must not then wait for consent.
        or settings.seconds("REPLICATION_MAX_LAG") < 2 * LONG_LEASE
    )


def _controllee_name(text: str) -> str:
    if re.fullmatch(r"[A-Za-z_][A-Za-z0-9_]*", text) and not re.match(
        r"(HAD|REPLICATION)(_|$)", text, re.IGNORECASE
    ):
        return text
    raise InvalidValue(
        "must be letters, digits and _, and not HAD or REPLICATION",
        usual_remedy(text) or "write the name, such as NEGOTIATOR",
    )


# --- The effective heartbeat, lease and margin: the configured values, made safe ---
#
# 1. In mode majority, no lease is longer than LONGEST_LEASE_MS. A member that has lost its disk may
#    have forgotten a promise, so it votes for nobody for that long. A longer lease could outlast
#    this wait.
# 2. In the modes majority and lock, the margin is at least a sixth of the lease. While chrony
#    corrects a clock, it lets the clock run up to 8.3 % fast or slow. If one member's clock runs
#    fast and another's runs slow, the two differ by a sixth.

LONGEST_LEASE = LONGEST_LEASE_MS / 1000
LEAST_MARGIN = 1 / 6  # A fraction of the lease.


@frozen_struct
class Timing:
    """All values are in seconds."""

    heartbeat: float
    lease: float
    margin: float


def timing_written(settings: Settings) -> Timing:
    """Return the configured timing, without correcting unsafe values of the administrator."""
    heartbeat = settings.seconds("HAD_HEARTBEAT_INTERVAL")
    lease, its_margin = settings.seconds("HAD_LEASE_DURATION"), margin(settings)
    fits = 4 * heartbeat <= lease and its_margin + 2 * heartbeat <= lease
    if not fits and settings.is_default("HAD_HEARTBEAT_INTERVAL"):
        heartbeat = round(lease / 6, 3)
    return Timing(heartbeat, lease, its_margin)


def timing_in_force(settings: Settings) -> Timing:
    """Return the timing that this member really uses, made safe by the rules above."""
    asked, mode = timing_written(settings), settings.word("HAD_ARBITRATION")
    if mode == "none":
        return asked
    lease = min(asked.lease, LONGEST_LEASE) if mode == "majority" else asked.lease
    least, most = lease * LEAST_MARGIN, lease / 2
    shortened = lease < asked.lease and not settings.is_set("HAD_LEASE_MARGIN")
    safe_margin = least if shortened else max(asked.margin, least)
    if lease < asked.lease:
        # <X>_KILL must fit into the margin, between the scheduler's deadline and the end of the
        # lease.
        kill = settings.seconds(f"{settings.controllee}_KILL_TIMEOUT")
        if not kill < safe_margin < most:
            safe_margin = (min(max(kill, least), most) + most) / 2
    heartbeat = min(asked.heartbeat, lease / 4, (lease - safe_margin) / 2)
    return Timing(heartbeat, lease, safe_margin)
