"""Where each pool of a machine has its configuration, and which defaults its name changes."""

import contextlib
from pathlib import Path

from hadelect.core.texts import pool_name

DEFAULT_PATH = Path("/etc/hadelect/hadelect.conf")
POOLS = "pools"  # This directory lies beside DEFAULT_PATH, and has one directory for each name.
STATE_DIRS = "/var/lib/hadelect-pools"  # The templates in deploy/systemd name it, too.


def conf_of(name: str, root: Path = Path("/")) -> Path:
    """Return the main file of this pool. `root` is that of `hadelect init --root`."""
    path = DEFAULT_PATH.parent / POOLS / name / DEFAULT_PATH.name if name else DEFAULT_PATH
    return root / path.relative_to("/")


def name_in(conf: Path) -> str | None:
    """Return the name of the pool whose main file has this path, or None for another place."""
    if conf.absolute() == DEFAULT_PATH:
        return ""
    name = conf.absolute().parent.name
    ending = conf_of(name).parts[-4:]
    return name if pool_name.is_valid(name) and conf.absolute().parts[-4:] == ending else None


def pool_names(root: Path = Path("/")) -> list[str]:
    """Return the names of the pools that have a directory on this machine."""
    with contextlib.suppress(OSError):
        found = sorted((conf_of("", root).parent / POOLS).iterdir())
        return [path.name for path in found if pool_name.is_valid(path.name) and path.is_dir()]
    return []


def defaults_of(name: str) -> dict[str, str]:
    """A pool with a name never takes the directory or the port of the pool without one."""
    return {"HAD_STATE_DIR": f"{STATE_DIRS}/{name}", "HAD_HTTP_ADDRESS": "off"} if name else {}
