"""From text to typed values: a parser for each kind, and Settings, which applies them by the
schema. An invalid text raises Refused, which says what is allowed.

Numbers and booleans may be expressions of constants (`10 * 60`, `(True)`), sizes may have a unit,
lists are separated by commas or blanks. Nothing here depends on the machine.
"""

import ast
import difflib
import ipaddress
import operator
import os
import re
import shlex
import signal
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import TypeVar

from hadelect.config import places
from hadelect.config.errors import Finding, Place, Refused
from hadelect.config.model import RECORD_FILE, Address
from hadelect.config.parser import COMMENT, FALSE, TRUE, Language, Macros
from hadelect.config.schema import (
    PRESETS,
    VARIABLES,
    WITHOUT_EFFECT,
    Kind,
    Variable,
    builtins,
)
from hadelect.core.frozen import frozen_struct
from hadelect.core.texts import pool_name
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
_UNITS = {"": 1, "k": 2**10, "m": 2**20, "g": 2**30, "t": 2**40}  # As HTCondor's.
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
        raise Refused("must be true or false", usual_remedy(text))
    return bool(value)


def number(text: str) -> float:
    """A number, or an expression of numbers as HTCondor allows it. Raises Refused."""
    value = _evaluated(text)
    if value is None or isinstance(value, bool):
        raise Refused("must be a number", usual_remedy(text))
    if not abs(value) <= 1e15:
        raise Refused("must be a number", "write a smaller one")
    return value


def _evaluated(text: str) -> float | bool | None:
    """The value of an expression of constants; None = it is none."""
    if len(text) > 200 or "#" in text:
        return None
    for theirs, ours in _AS_PYTHON:
        text = text.replace(theirs, ours)
    try:
        return _value(ast.parse(" ".join(text.split()), mode="eval").body)
    except (SyntaxError, ValueError, ArithmeticError, MemoryError, RecursionError):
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
    """Bytes: `640000`, `10 MB`, `64k`. 0 means no limit. Raises Refused."""
    match = _SIZE.fullmatch(text.strip())
    try:
        found = number(text) if match is None else float(match[1]) * _UNITS[match[2].lower()]
        if found < 0:
            raise ValueError("no size")
        return int(found)
    except (Refused, ValueError) as error:
        raise Refused("must be bytes, such as 640000 or 10 MB", usual_remedy(text)) from error


def path(text: str) -> Path:
    if not text.startswith("/"):
        raise Refused("must be an absolute path", usual_remedy(text) or "begin it with /")
    if has_comment(text):
        raise Refused("must be a path alone", usual_remedy(text))
    return Path(text)


def paths(text: str) -> tuple[Path, ...]:
    """A list of absolute paths. Raises Refused."""
    return tuple(path(entry) for entry in entries(text))


def signal_number(text: str) -> int:
    """TERM, SIGTERM or 15. Raises Refused."""
    word = text.upper().removeprefix("SIG")
    numbers = {item.name.removeprefix("SIG"): int(item) for item in signal.Signals}
    if word.isascii() and word.isdigit() and int(word) in numbers.values():
        return int(word)
    if word in numbers:
        return numbers[word]
    names = "write TERM, INT, QUIT, HUP, USR1, …"
    raise Refused("must be the name of a signal", usual_remedy(text) or names)


def entries(text: str) -> tuple[str, ...]:
    """Split a list at commas and blanks, as HTCondor does."""
    return tuple(item for item in re.split(r"[\s,]+", text) if item)


def address(entry: str) -> Address:
    """One entry of HAD_LIST, without `<>` around it. Raises Refused."""
    bare = entry.removeprefix("<").removesuffix(">")
    if "?" in bare:
        raise Refused(
            f"{entry} names a shared port",
            "give each HAD a port of its own: HOST:PORT in HAD_LIST, HAD_ARGS = -p PORT there",
        )
    match = _V6.fullmatch(bare) or _HOST.fullmatch(bare)
    if match is None and bare.count(":") > 1:
        raise Refused(f"{entry} is not {_ENTRY}", "put an IPv6 address in []")
    if match is None and re.fullmatch(r"[\w.-]+", bare):
        raise Refused(f"{entry} is not {_ENTRY}", f"add the port: {bare}:51450")
    if match is None and bare.strip(";|") != bare:
        raise Refused(f"{entry} is not {_ENTRY}", "separate entries by commas")
    if match is None or not 1 <= int(match[2][:6]) <= 65535:
        raise Refused(f"{entry} is not {_ENTRY}", usual_remedy(entry) or "correct the entry")
    if (bare[0] == "[" or re.fullmatch(r"[0-9.]+", match[1])) and not is_literal(match[1]):
        raise Refused(f"{entry}: {match[1]} is no IP address", "correct the address")
    return Address(name=bare, host=match[1], port=int(match[2]))


def shared_port(name: str, listed: Iterable[str]) -> Refused:
    """HTCondor's HAD may listen behind condor_shared_port. The remedy is the line to write."""
    port, argument = (41450, "REPLICATION") if name == "REPLICATION_LIST" else (51450, "HAD")
    hosts = [entry.strip("<>").partition("?")[0].rpartition(":")[0] for entry in listed]
    line = ", ".join(f"{host}:{port}" for host in hosts)
    return Refused(
        "names a shared port; each daemon needs a port of its own, TCP and UDP",
        f"write {name} = {line} and {argument}_ARGS = -p {port}",
    )


def is_literal(host: str) -> bool:
    """Whether `host` is an IP address and not a name."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def http_address(text: str) -> tuple[str, int] | None:
    """`:9460` (or `*:9460`), `HOST:PORT`, `[V6]:PORT`; port 0 = any free port; `off` = None.

    Raises Refused.
    """
    if text.lower() in {"off", "none", "false"}:
        return None
    host, colon, port = text.rpartition(":")
    if not colon or not (port.isascii() and port.isdigit()) or int(port[:6]) > 65535:
        remedy = usual_remedy(text) or "write :9460, or off for none"
        raise Refused("must be :PORT, HOST:PORT, [V6]:PORT or off", remedy)
    return host.removeprefix("[").removesuffix("]").removeprefix("*"), int(port)


def usual_remedy(text: str) -> str:
    """A remedy for habits from other configuration languages; "" = none was found."""
    if "#" in text:
        return COMMENT_REMEDY
    if re.fullmatch(r"\d+,\d+", text):
        return "write a decimal point"
    if re.fullmatch(r"[\d.]+ *(s|secs?|seconds?)", text, re.IGNORECASE):
        return "write the number without a unit"
    return "remove the quotes" if text.strip(_QUOTES) != text else ""


def has_comment(text: str) -> bool:
    """Whether the text seems to end with a comment. In this language that is part of the value."""
    return COMMENT.search(text) is not None


# --- Arguments and environments, in condor_master's syntax ---
#
# Old syntax: arguments are separated by blanks, `\"` is a double quote; an environment is
# `A=1;B=2`. In this syntax condor_master refuses quotes or passes them on; here they group words as
# in a shell: `-c 'exit 1'`.
# New syntax: the whole value is in double quotes, 'single quotes' keep blanks, a doubled quote
# stands for one quote.
# Source: HTCondor manual, condor_submit, "arguments" and "environment".


def arguments(text: str) -> tuple[str, ...]:
    """Split a value into arguments. Raises Refused."""
    if len(text) > 1 and text[0] == text[-1] == '"' and '"' not in text[1:-1].replace('""', ""):
        return _new_syntax(text)
    words = shlex.shlex(text.replace('\\"', "\0").replace("\\'", "\1"), posix=True)
    words.whitespace_split, words.commenters, words.escape = True, "", ""
    try:
        return tuple(word.replace("\0", '"').replace("\1", "'") for word in words)
    except ValueError:
        raise Refused("a quote is not closed", "close it, or write \\' for an apostrophe") from None


def environment(text: str) -> tuple[tuple[str, str], ...]:
    """Names and values in the order in which they are written. Raises Refused."""
    if text.startswith('"'):
        items = _new_syntax(text)
    else:
        items = tuple(item.strip() for item in text.split(";") if item.strip())
    pairs = []
    for number, item in enumerate(items, start=1):
        name, equals, value = item.partition("=")
        if not equals or not name:  # The error does not quote it: it may be part of a password.
            remedy = "write A=1;B=2, or \"A=1 B='two words'\""
            raise Refused(f"entry {number} is not NAME=value", remedy)
        pairs.append((name, value))
    return tuple(pairs)


def _new_syntax(text: str) -> tuple[str, ...]:
    if len(text) < 2 or not text.endswith('"'):
        remedy = COMMENT_REMEDY if has_comment(text) else "add it"
        raise Refused("the closing double quote is missing", remedy)
    inner = text[1:-1].replace('""', "\0")
    if '"' in inner:
        raise Refused("a double quote inside", 'double it: ""')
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
        raise Refused("the closing single quote is missing", "add it")
    if word is not None:
        words.append("".join(word))
    return tuple(item.replace("\0", '"') for item in words)


def port_of(text: str) -> int | None:
    """The PORT of `-p PORT` in HAD_ARGS; None if there is none. Raises Refused."""
    words = arguments(" ".join(text.split()))
    port: int | None = None
    expected = iter(words)
    for word in expected:
        if word in {"-f", "-t"}:
            continue  # Foreground, and log to the terminal: hadelect does so anyway.
        if word == "-sock":
            raise Refused(
                "a shared port is not understood",
                "give this HAD a port of its own: HAD_ARGS = -p PORT",
            )
        if word != "-p" and not word.startswith("-p="):
            raise Refused(f"{word} is not understood", "write -p PORT")
        value = next(expected, "") if word == "-p" else word.removeprefix("-p=")
        if not (value.isascii() and value.isdigit()) or not 1 <= int(value[:6]) <= 65535:
            raise Refused("-p takes a port of 1 to 65535", "write -p PORT")
        port = int(value)
    return port


# --- The variables, read by the schema ---
#
# If a value was refused, its default is returned, so that one mistake does not hide another.

T = TypeVar("T")
DEFAULT = Place("default")
PRESET = Place("HAD_PRESET")
MOST_VOTERS = 64  # The core's TERM_STRIDE; with more voters terms would not be unique.
MOST_UNKNOWN = 50  # Names that are looked up: to find a similar one takes a millisecond.
LEAST_SIMILARITY = 0.7  # From 0 to 1: below it two names have little in common.
HTCONDOR_DAEMONS = {"NEGOTIATOR", "COLLECTOR", "SCHEDD", "STARTD", "MASTER", "DEFRAG", "CREDD"}
INSTEAD = {"HAD_PORT": "HAD_ARGS = -p PORT"}


class Settings:
    """Typed values by name. Errors and warnings are kept in the order of their discovery."""

    def __init__(self, language: Language) -> None:
        self.macros: Macros = language.macros
        self.language = language
        self.errors: list[str] = [finding.line for finding in language.errors]
        self.unresolved = False  # Names cannot be resolved, and one may be this member's.
        self.whose = False  # Nothing shows which entry is this member's.
        self.absent: set[str] = set()  # The errors of `absence_error`.
        self.is_client = False  # They are read only to ask the members.
        self.refused: set[str] = set()  # Names whose written value was replaced by the default.
        self.warnings: list[str] = [finding.line for finding in language.warnings]
        self._preset: dict[str, str] = {}
        self._htcondors: dict[str, tuple[str, Place]] = {}  # Defaults from HTCondor's variables.
        self._rows = {row.name: row for row in VARIABLES if "<X>" not in row.name}
        self.controllee = self._parsed("HAD_CONTROLLEE", _controllee_name)
        self._rows = {row.name.replace("<X>", self.controllee): row for row in VARIABLES}
        self._preset = PRESETS[self.word("HAD_PRESET")]

    @property
    def variables(self) -> tuple[tuple[str, Variable], ...]:
        """Every variable with its name in force (<X> is replaced), in the order of the schema."""
        return tuple(self._rows.items())

    def set_htcondor_defaults(self, defaults: dict[str, tuple[str, Place]]) -> None:
        """Use these values, where nobody has set one."""
        self._htcondors = defaults

    # --- reading values -------------------------------------------------------------------------

    def text(self, name: str) -> str:
        """The expanded value in force; "" = none."""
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
            raise Refused(f"must be {' or '.join(allowed)}", usual_remedy(text))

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
        """The valid entries. Each invalid one becomes an error."""
        found = []
        listed, comment, _ = self.text(name).partition("#")
        if comment:
            self._refuse(name, Refused("has a comment", COMMENT_REMEDY))
        texts = entries(listed)
        if len(texts) > MOST_VOTERS:
            allowed = f"must be at most {MOST_VOTERS} members and witnesses"
            self._refuse(name, Refused(allowed, "list fewer"))
            return ()
        is_shared = self._names_shared_port(texts)
        may_share = is_shared and (self.is_client or self.has_run())  # As in release 0.1.0.
        if any("?" in entry for entry in texts) or (is_shared and not may_share):
            self._refuse(name, shared_port(name, texts))
            return ()
        if is_shared:
            text = "names the port of HTCondor's collector, so none can run on these machines"
            self.warn(name, text, "choose another port when you set the pool up anew")
        for entry in texts:
            try:
                found.append(address(entry))
            except Refused as refused:
                self._refuse(name, refused)
        return tuple(found)

    def has_run(self) -> bool:
        """Whether a member has ever started with this HAD_STATE_DIR."""
        state_dir = self.path("HAD_STATE_DIR") or Path("/")
        return os.path.exists(state_dir / RECORD_FILE)  # noqa: PTH110 - it never raises

    def _names_shared_port(self, texts: Iterable[str]) -> bool:
        """Whether a list names HTCondor's shared port, through which HTCondor's HAD may listen."""
        is_htcondor = self.controllee.upper() in HTCONDOR_DAEMONS
        if not is_htcondor and not self.is_set("HAD_USE_SHARED_PORT"):
            return False
        try:
            port = self.macros.expand("$(SHARED_PORT_PORT)")
        except Refused:
            port = "9618"
        return any(entry.strip("<>").endswith(f":{port}") for entry in texts)

    def is_set(self, name: str) -> bool:
        """Whether somebody has written a value, even if it equals the default."""
        return self.macros.find(name) is not None

    def is_default(self, name: str) -> bool:
        """Whether the value is hadelect's own choice, by default or by a preset."""
        return self._raw(name)[1] in (DEFAULT, PRESET)

    def undefined(self, name: str) -> tuple[str, ...]:
        """The names that a value refers to and nobody has defined."""
        try:
            return self.macros.undefined_in(self._raw(name)[0])
        except Refused:
            return ()

    # --- reporting ------------------------------------------------------------------------------

    def error(self, name: str, allowed: str, remedy: str = "") -> None:
        self._note(self.errors, name, allowed, remedy)

    def absence_error(self, name: str, allowed: str, remedy: str) -> None:
        """An error about a file or a user that a mount or a directory service may still bring."""
        before = len(self.errors)
        self.error(name, allowed, remedy)
        self.absent.update(self.errors[before:])

    def warn(self, name: str, text: str, remedy: str = "") -> None:
        self._note(self.warnings, name, text, remedy)

    def _note(self, notes: list[str], name: str, text: str, remedy: str) -> None:
        raw, place = self._raw(name)
        try:
            shown, commented = self.macros.expand(raw), self.macros.comment_in(raw)
        except Refused:
            shown, commented = raw, None
        shown = shown if len(shown) <= 200 else shown[:197] + "…"
        setting = f"{name} = {shown}"
        preset = self.macros.find("HAD_PRESET")
        if commented is not None:
            place, setting = commented.place, f"{setting} (by {commented.name})"
        elif place is PRESET and preset is not None:
            place, setting = preset.place, f"{setting} (by HAD_PRESET)"
        elif place is DEFAULT and self.language.files:
            place, setting = (
                Place(str(self.language.files[0])),
                f"{setting} (by default)" if raw else name,
            )
        public = f"{self._public(name, setting)}: {text}"
        finding = Finding(place, f"{setting}: {text}", remedy, public).line
        finding.variable = name
        if finding not in notes:
            notes.append(finding)

    def _public(self, name: str, setting: str) -> str:
        """The public part of `NAME = value`: people write arguments behind a program."""
        row = self._rows[name]
        if row.private:
            return name
        is_program = row.name == "<X>" and self.is_set(name)
        return " ".join(setting.split()[:3]) if is_program else setting

    def _refuse(self, name: str, refused: Refused) -> None:
        """Report a refused value, and name an undefined $(NAME) in it: the usual cause."""
        raw, place = self._raw(name)
        if place is DEFAULT and any(f"$({other})" in raw for other in self.refused):
            return  # The other variable has been reported.
        self.refused.add(name)
        empty = self.undefined(name)
        hint = f" ({', '.join(empty)} is not defined)" if empty else ""
        default = self._rows[name].default
        remedy = refused.remedy or f"correct it, or remove it for the default ({default or 'none'})"
        self.error(name, refused.allowed + hint, remedy)

    # --- everything at once -----------------------------------------------------------------------

    def in_force(self) -> tuple[tuple[str, str], ...]:
        """Every variable with its text. Each value that cannot be parsed becomes a finding."""
        for name, row in self._rows.items():
            self.value(name, row)
        return tuple((name, self.text(name)) for name in self._rows)

    def value(self, name: str, row: Variable) -> object:
        """The parsed value of any variable; None = it has none."""
        if not self.text(name):
            return None
        ask: dict[Kind, Callable[[str], object]] = {
            Kind.BOOLEAN: self.boolean,
            Kind.SECONDS: self.seconds,
            Kind.COUNT: self.count,
            Kind.SIZE: self.size,
            Kind.PATH: self.path,
            Kind.PATHS: self.paths,
            Kind.WORD: self.word,
            Kind.TEXT: self.text,
            Kind.MEMBERS: self.members,
            Kind.ARGUMENTS: self.arguments,
            Kind.ENVIRONMENT: self.environment,
            Kind.SIGNAL: self.signal,
            Kind.HTTP: self.http,
        }
        return ask[row.kind](name)

    def warn_unknown(self) -> None:
        """Warn about unknown names that look like ours, unless the file uses them as $(NAME)."""
        known = {*(name.upper() for name in self._rows), *WITHOUT_EFFECT, "HAD", "REPLICATION"}
        referenced = self.macros.referenced()
        unknown = 0
        for definition in self.macros.definitions():
            name = definition.name.upper().removeprefix("HAD.")
            ours = name.startswith(("HAD_", "REPLICATION_", self._scheduler_prefix()))
            if not ours or name in known or name.lower() in referenced:
                continue
            unknown += 1
            if unknown > MOST_UNKNOWN:
                return
            near = INSTEAD.get(name) or _nearest(name, self._rows)
            if not near and not name.startswith(("HAD_", "REPLICATION_")):
                continue  # It belongs to the scheduler or the administrator.
            remedy = f"did you mean {near}?" if near else "remove it"
            public = (
                f"{definition.name}: no such variable"  # It may be a misspelt private variable.
            )
            text = f"{definition.name} = {definition.text}: no such variable"
            self.warnings.append(Finding(definition.place, text, remedy, public).line)

    # --- internal ---------------------------------------------------------------------------------

    def _scheduler_prefix(self) -> str:
        """The prefix that only hadelect reads: HTCondor has its own NEGOTIATOR_* variables."""
        name = self.controllee.upper()
        return f"{name}_CHECK" if name in HTCONDOR_DAEMONS else f"{name}_"

    def _raw(self, name: str) -> tuple[str, Place]:
        found = self.macros.find(name)
        if found is not None:
            return found.text, found.place
        if name in self._preset:
            return self._preset[name], PRESET
        if name in self._htcondors:
            return self._htcondors[name]
        return self.macros.default(name) or self._rows[name].default, DEFAULT

    def _expanded(self, name: str) -> str:
        value = self.macros.expand(self._raw(name)[0])
        if any(ord(char) < 32 and char not in "\t\n" for char in value):
            raise Refused("no control characters", "remove them")
        return value

    def _parsed(self, name: str, parse: Callable[[str], T]) -> T:
        try:
            return parse(self._expanded(name))
        except Refused as refused:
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
            except Refused as refused:
                raise Refused(allowed, refused.remedy) from refused
            if not low <= value <= high or (whole and value != int(value)):
                raise Refused(allowed)
            return value

        return parse


def _nearest(name: str, known: Iterable[str]) -> str:
    """The most similar known name, which may continue where `name` ends; "" = none."""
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
    """HAD_LEASE_MARGIN in force."""
    lease = settings.seconds("HAD_LEASE_DURATION")
    return settings.seconds("HAD_LEASE_MARGIN") or max(lease / 6, 0.25 if lease > 0.5 else 0)


def _controllee_name(text: str) -> str:
    if re.fullmatch(r"[A-Za-z_][A-Za-z0-9_]*", text) and not re.match(
        r"(HAD|REPLICATION)(_|$)", text, re.IGNORECASE
    ):
        return text
    raise Refused(
        "must be letters, digits and _, and not HAD or REPLICATION",
        usual_remedy(text) or "write the name, such as NEGOTIATOR",
    )


# --- Heartbeat, lease and margin in force: the written values, made safe ---
#
# Mode majority depends on two limits, mode lock on the second one. No lease is longer than
# LONGEST_LEASE_MS, because a voter that lost its disk votes for nobody for that long. The margin
# before authority ends is at least a sixth of the lease, because chrony lets a clock run up to
# 8.3 % fast or slow while correcting it, and this can happen on every host.

LONGEST_LEASE = LONGEST_LEASE_MS / 1000
LEAST_MARGIN = 1 / 6  # Of the lease.


@frozen_struct
class Timing:
    """All in seconds."""

    heartbeat: float
    lease: float
    margin: float


def timing_written(settings: Settings) -> Timing:
    """A heartbeat that nobody has written is shortened if the lease cannot hold it."""
    heartbeat = settings.seconds("HAD_HEARTBEAT_INTERVAL")
    lease, its_margin = settings.seconds("HAD_LEASE_DURATION"), margin(settings)
    fits = 4 * heartbeat <= lease and its_margin + 2 * heartbeat <= lease
    if not fits and settings.is_default("HAD_HEARTBEAT_INTERVAL"):
        heartbeat = round(lease / 6, 3)
    return Timing(heartbeat, lease, its_margin)


def timing_in_force(settings: Settings) -> Timing:
    """The timing to use. In modes majority and lock each unsafe value is replaced by the nearest
    safe one.
    """
    asked, mode = timing_written(settings), settings.word("HAD_ARBITRATION")
    if mode == "none":
        return asked
    lease = min(asked.lease, LONGEST_LEASE) if mode == "majority" else asked.lease
    least, most = lease * LEAST_MARGIN, lease / 2
    shortened = lease < asked.lease and not settings.is_set("HAD_LEASE_MARGIN")
    safe_margin = least if shortened else max(asked.margin, least)
    if lease < asked.lease:
        # <X>_KILL needs time between the deadline and the end of authority.
        kill = settings.seconds(f"{settings.controllee}_KILL_TIMEOUT")
        if not kill < safe_margin < most:
            safe_margin = (min(max(kill, least), most) + most) / 2
    heartbeat = min(asked.heartbeat, lease / 4, (lease - safe_margin) / 2)
    return Timing(heartbeat, lease, safe_margin)
