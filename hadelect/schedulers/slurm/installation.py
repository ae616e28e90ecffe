"""Finds the slurm.conf, the options and the variables that slurmctld gets without hadelect."""

import contextlib
import functools
import os
import shlex
from dataclasses import dataclass
from pathlib import Path

from hadelect.schedulers import unit_files
from hadelect.schedulers.recipe import SetupError
from hadelect.schedulers.slurm import conf
from hadelect.system.paths import is_symlink

UNIT = "slurmctld.service"
ROOT = Path("/")  # Of the unit files.
# slurmctld.service reads these files, in this order.
UNIT_FILES = (Path("/etc/sysconfig/slurmctld"), Path("/etc/default/slurmctld"))
OPTIONS = "SLURMCTLD_OPTIONS"
FOR_INIT = (OPTIONS, "SLURM_CONF")
LIBRARIES = ("lib*/slurm*/libslurmfull.so", "lib/*/slurm*/libslurmfull.so")
CONFIGLESS_CACHE = b"/run/slurm/conf/slurm.conf"


def is_packaged(program: str) -> bool:
    """Return whether this slurmctld is the one that a distribution's package installs."""
    return os.path.realpath(program) == os.path.realpath(conf.PACKAGED_SLURMCTLD)


def usual_confs(program: str) -> list[Path]:
    """Return where this slurmctld may look for slurm.conf. The likeliest place comes first."""
    built_in = [] if is_packaged(program) else _built_in_conf(os.path.realpath(program))
    return [*built_in, *conf.PACKAGED_CONFS, Path(program).parent.parent / "etc/slurm.conf"]


def default_conf(program: str) -> Path:
    """Return the slurm.conf that this slurmctld reads if no option or variable names one.

    For a slurmctld that was built from source, the path of that build is preferred to /etc/slurm,
    where a package may have left a stale file.
    """
    real = os.path.realpath(program)
    if not is_packaged(program) and (built_in := _built_in_conf(real)):
        return _through_links(built_in[0], program)
    beside = [] if is_packaged(program) else [Path(real).parent.parent / "etc/slurm.conf"]
    found = next(filter(os.path.exists, [*beside, *conf.PACKAGED_CONFS]), conf.PACKAGED_CONFS[0])
    return _through_links(found, program)


def _through_links(file: Path, program: str) -> Path:
    """Return a path of `file` that follows the program to its next release, if there is one.

    For /opt/slurm/current/sbin/slurmctld, the file /opt/slurm/25.05/etc/slurm.conf becomes
    /opt/slurm/current/etc/slurm.conf.
    """
    path, release = Path(program), Path(program).resolve().parent.parent
    if not file.is_relative_to(release):
        return file
    # The program itself may be a link into its prefix, as from /usr/local/sbin.
    while path.parent.parent.resolve() != release and is_symlink(path):
        path = path.parent / path.readlink()
    prefix = path.parent.parent
    return prefix / file.relative_to(release) if prefix.resolve() == release else file


@functools.cache
def _built_in_conf(program: str) -> tuple[Path, ...]:
    """Return the path of slurm.conf that is compiled into this Slurm, or () if none is found.

    `configure --sysconfdir` has put the path into Slurm's library, and no command prints it.
    """
    prefix = Path(program).parent.parent
    with contextlib.suppress(OSError):
        for library in (one for pattern in LIBRARIES for one in prefix.glob(pattern)):
            for text in library.read_bytes().split(b"\0"):
                if text[:1] == b"/" and text.endswith(b"/slurm.conf") and text != CONFIGLESS_CACHE:
                    return (Path(os.fsdecode(text)),)
    return ()


@dataclass(frozen=True, slots=True)
class UnitSettings:
    """The options and variables that slurmctld.service gives to slurmctld.

    The packaged unit takes them from UNIT_FILES. Of the variables that the unit sets in other ways,
    only those of FOR_INIT are here.
    """

    source: str = ""  # The files that set anything, for messages.
    options: tuple[tuple[str, str], ...] = ()  # Each option is a pair of its letter and its value.
    variables: tuple[tuple[str, str], ...] = ()

    @property
    def named_conf(self) -> str:
        """Return the slurm.conf that -f or SLURM_CONF names, or "" if neither is set."""
        return dict(self.options).get("f") or dict(self.variables).get("SLURM_CONF", "")


def program_of_unit() -> str:
    """Return the slurmctld that its unit starts, or "" if the unit starts none directly."""
    program = "".join(unit_files.UnitFiles(ROOT).command_of(UNIT)[:1])
    is_slurmctld = program.startswith("/") and program.endswith("/slurmctld")
    return program if is_slurmctld and os.access(program, os.X_OK) else ""


def unit_settings() -> UnitSettings:
    """Read the settings of slurmctld.service. Raises SetupError."""
    settings = unit_files.UnitFiles(ROOT).settings_of(UNIT)
    named = [Path(one.lstrip("-")) for one in unit_files.values_of(settings, "EnvironmentFile")]
    # As in systemd, a file overrides the unit's own lines.
    found = {Path(UNIT): _for_init(unit_files.environment_of(settings))}
    found |= {file: unit_files.variables_in(file) for file in UNIT_FILES}
    for file in (one for one in named if one not in UNIT_FILES and os.access(one, os.R_OK)):
        found[file] = _for_init(unit_files.variables_in(file))
    variables = {name: value for one in found.values() for name, value in one.items()}
    source = " and ".join(str(file) for file in found if found[file])
    try:
        words = shlex.split(variables.pop(OPTIONS, ""))
    except ValueError as error:
        raise SetupError(f"{source}: {OPTIONS} cannot be read ({error}); correct it") from None
    options = list(conf.slurmctld_options(["slurmctld", *words]))
    # A hand-written unit may name its slurm.conf or its log directly in ExecStart=.
    in_command = conf.slurmctld_options(unit_files.UnitFiles(ROOT).command_of(UNIT))
    options[:0] = [one for one in in_command if one[1] and one[0] not in dict(options)]
    return UnitSettings(source, tuple(options), tuple(variables.items()))


def _for_init(variables: dict[str, str]) -> dict[str, str]:
    return {name: value for name, value in variables.items() if name in FOR_INIT}
