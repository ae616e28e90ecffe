"""Finds the link by which a site upgrades a Slurm that it has built from source.

Such a site has one directory for each release, such as /opt/slurm/25.05.8, and a link beside them,
such as /opt/slurm/current. The unit that Slurm's source generates names the release's directory.
"""

import contextlib
from collections.abc import Iterator
from pathlib import Path

from hadelect.schedulers.slurm.installation import is_packaged, program_of_unit
from hadelect.system.paths import is_file, is_symlink


def is_pinned(program: str) -> bool:
    """Return whether no link leads from this path to the next release. A package needs none."""
    return Path(program).resolve() == Path(program) and not is_packaged(program)


def through_link(paths: list[str]) -> str:
    """Return the first of these paths to one slurmctld that is not pinned.

    If all are pinned, take the only link beside the release that leads to it, or the first path.
    """
    program = Path(paths[0])
    linked = [str(one) for one in _beside(program) if one.resolve() == program]
    fallback = linked[0] if len(linked) == 1 else paths[0]
    return next((one for one in paths if not is_pinned(one)), fallback)


def missed_upgrade(program: str) -> Iterator[str]:
    """Yield a warning if `program` is pinned, and a link or the unit leads to a later slurmctld."""
    if not is_pinned(program):
        return
    ours, of_unit = Path(program), Path(program_of_unit())
    is_beside = of_unit.parent.parent.parent == ours.parent.parent.parent
    with contextlib.suppress(OSError):
        for other in (*_beside(ours), *[of_unit] * is_beside):
            if other.stat().st_mtime > ours.stat().st_mtime:
                yield (
                    f"hadelect starts {ours}, although {other} is newer. To upgrade by a link,"
                    " write that link into SLURMCTLD and SLURMCTLD_ENVIRONMENT"
                )
                return


def _beside(program: Path) -> list[Path]:
    """Return the program's path through each link that stands beside its release's directory."""
    prefix = program.parent.parent
    with contextlib.suppress(OSError):
        links = sorted(filter(is_symlink, prefix.parent.iterdir()))
        return list(filter(is_file, (link / program.relative_to(prefix) for link in links)))
    return []
