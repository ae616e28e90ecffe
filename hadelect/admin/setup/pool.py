"""Parses a hadelect.conf that is not written yet, and the members that `init` gets as options."""

import contextlib
import re
from pathlib import Path

from hadelect.config import values
from hadelect.config.errors import InvalidValue
from hadelect.config.model import Address
from hadelect.config.own_entry import this_host
from hadelect.config.parser import Language, Macros
from hadelect.config.schema import builtins
from hadelect.config.values import Settings
from hadelect.schedulers.recipe import SetupError

HAD_PORT, REPLICATION_PORT, HTTP_PORT = 51450, 41450, 9460


def settings_in(text: str, path: Path) -> Settings:
    """Return the settings in `text`, parsed as if it were the content of the file `path`."""
    return Settings(_language_of(text, path))


def settings_with_config_d(text: str, path: Path) -> Settings:
    """Like `settings_in`, but also read the directory config.d beside `path`, as a daemon would."""
    language = _language_of(text, path)
    for file in sorted(path.parent.glob("config.d/[!.]*.conf")):
        with contextlib.suppress(OSError, ValueError):  # `check config` reports such a file.
            language.read(file)
    return Settings(language)


def with_value(text: str, path: Path, name: str, value: str) -> str:
    """Return `text`, the content of the file `path`, with one line that gives `name` this value.

    The new line replaces the old definitions. If there are none, or if the new line would have no
    effect at their place, the line is appended to `text` instead.
    """
    line = f"{name} = {value}\n"
    old = rf"^[ \t]*{name}[ \t]*=(?:.*\\[ \t\r]*\n)*.*\n?"
    first, *rest = re.split(old, text, flags=re.MULTILINE | re.IGNORECASE)
    edited = "".join([first, line, *rest])
    found = settings_in(edited, path).macros.find(name) if rest else None
    return edited if found and found.text == value else f"{text.rstrip()}\n\n{line}"


def _language_of(text: str, path: Path) -> Language:
    host = this_host()
    known = builtins(host.name, host.addresses) | {"config_root": str(path.parent)}
    language = Language(Macros({}, known))
    language.read_lines(text, path)
    return language


def entry_of(text: str, port: int = HAD_PORT) -> Address:
    """Parse HOST or HOST:PORT, with `port` as the default. Raises SetupError."""
    if values.is_literal(text) and ":" in text:
        text = f"[{text}]"
    try:
        return values.address(text if has_port(text) else f"{text}:{port}")
    except InvalidValue as refused:
        raise SetupError(f"{refused}; {refused.remedy}") from refused


def has_port(text: str) -> bool:
    return ":" in text.rpartition("]")[2] and not values.is_literal(text)


def replication_port(port: int) -> int:
    """Return the replication daemon's port for a HAD with this port: 51451 gives 41451."""
    below = HAD_PORT - REPLICATION_PORT
    return port - below if port > 2 * below else port + 1


def with_port(entry: Address, port: int) -> str:
    """Return HOST:PORT with the host of this entry and the given port."""
    return f"{entry.name.rpartition(':')[0]}:{port}"
