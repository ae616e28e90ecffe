"""Where each pool on a machine has its configuration, and which defaults depend on its name."""

import contextlib
from pathlib import Path

from hadelect.core.texts import pool_name
from hadelect.system.paths import is_dir

DEFAULT_PATH = Path("/etc/hadelect/hadelect.conf")
# A file whose name ends like this has only the scheduler's environment, and only root may read it.
ENVIRONMENT_FILE = "environment.conf"
POOLS = "pools"  # A directory beside DEFAULT_PATH, with one subdirectory for each name.
STATE_DIRS = "/var/lib/hadelect-pools"  # The unit templates in deploy/systemd use this path, too.


def conf_of(name: str, root: Path = Path("/")) -> Path:
    """Return the main configuration file of a pool. The name "" selects the pool without a name.

    `root` is the directory given with `hadelect init --root`.
    """
    path = DEFAULT_PATH.parent / POOLS / name / DEFAULT_PATH.name if name else DEFAULT_PATH
    return root / path.relative_to("/")


def name_in(conf: Path) -> str | None:
    """Return the name of the pool whose main configuration file is `conf`.

    Return "" for the pool without a name, and None if `conf` is not at a standard path.
    """
    if conf.absolute() == DEFAULT_PATH:
        return ""
    name = conf.absolute().parent.name
    ending = conf_of(name).parts[-4:]
    return name if pool_name.is_valid(name) and conf.absolute().parts[-4:] == ending else None


def pool_names(root: Path = Path("/")) -> list[str]:
    """Return the names of the pools that have a configuration directory on this machine."""
    with contextlib.suppress(OSError):
        found = sorted((conf_of("", root).parent / POOLS).iterdir())
        return [path.name for path in found if pool_name.is_valid(path.name) and is_dir(path)]
    return []


def defaults_of(name: str) -> dict[str, str]:
    """Return a named pool's own defaults: it must not use the unnamed pool's directory or port."""
    return {"HAD_STATE_DIR": f"{STATE_DIRS}/{name}", "HAD_HTTP_ADDRESS": "off"} if name else {}
