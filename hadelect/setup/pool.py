"""A pool as `hadelect init` sees it, and how it is read from the text of a hadelect.conf."""

import contextlib
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from hadelect.config import values
from hadelect.config.errors import Refused
from hadelect.config.load import controllee_of
from hadelect.config.model import Address, ControlleeSpec, ServiceAddress
from hadelect.config.own_entry import this_host
from hadelect.config.parser import Language, Macros
from hadelect.config.schema import builtins
from hadelect.config.service_address import service_address_of
from hadelect.config.values import Settings
from hadelect.setup import SetupError

HAD_PORT, REPLICATION_PORT = 51450, 41450


@dataclass(frozen=True, slots=True)
class Step:
    """What the administrator does next."""

    text: str
    commands: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Pool:
    members: tuple[Address, ...]
    witnesses: tuple[Address, ...]
    address: ServiceAddress | None
    state: tuple[Path, ...]
    replicates: bool
    controllee: ControlleeSpec

    @property
    def voters(self) -> tuple[Address, ...]:
        return self.members + self.witnesses

    @classmethod
    def of(cls, settings: Settings) -> Self:
        replicates = settings.boolean("HAD_USE_REPLICATION")
        state = settings.paths("STATE_FILE") if replicates or settings.is_set("STATE_FILE") else ()
        lists = (settings.members("HAD_LIST"), settings.members("HAD_WITNESS_LIST"))
        controllee = controllee_of(settings, leads=True)
        return cls(*lists, service_address_of(settings), state, replicates, controllee)


def settings_in(text: str, path: Path) -> Settings:
    """As if the text were in that file."""
    return Settings(_language_of(text, path))


def settings_with_config_d(text: str, path: Path) -> Settings:
    """Return what a daemon would read if the text were in that file."""
    language = _language_of(text, path)
    for file in sorted(path.parent.glob("config.d/[!.]*.conf")):
        with contextlib.suppress(OSError, ValueError):  # `check config` reports such a file.
            language.read(file)
    return Settings(language)


def _language_of(text: str, path: Path) -> Language:
    host = this_host()
    known = builtins(host.name, host.addresses) | {"config_root": str(path.parent)}
    language = Language(Macros({}, known))
    language.read_lines(text, path)
    return language


def entry_of(text: str, port: int = HAD_PORT) -> Address:
    """HOST or HOST:PORT. Raises SetupError."""
    if values.is_literal(text) and ":" in text:
        text = f"[{text}]"
    try:
        return values.address(text if ":" in text.rpartition("]")[2] else f"{text}:{port}")
    except Refused as refused:
        raise SetupError(f"{refused}; {refused.remedy}") from refused


def with_port(entry: Address, port: int) -> str:
    return f"{entry.name.rpartition(':')[0]}:{port}"
