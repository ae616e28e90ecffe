"""Where the scheduler's own configuration puts its state: HTCondor's negotiator, and slurmctld.

Only a program that hadelect starts itself is judged. With a wrapper or another manager, nobody here
knows which configuration it reads. In any doubt the answer is "unknown", never a guess.
"""

import glob
import os
import pwd
import re
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from itertools import pairwise
from pathlib import Path
from typing import Any

from hadelect.config.model import ControlleeSpec
from hadelect.core.frozen import frozen_struct


@frozen_struct
class StatePlace:
    path: Path
    source: str  # For people: what names this path.
    slurmd_spool: Path | None = None  # SlurmdSpoolDir, which belongs to one machine.


def state_place(scheduler: ControlleeSpec) -> StatePlace | None:
    """None = unknown. This reads files and may run a program: do not call it on the event loop."""
    environ = {**os.environ, **dict(scheduler.environment)}
    match _program(scheduler):
        case "condor_negotiator":
            return _of_negotiator(scheduler, environ)
        case "slurmctld":
            return _of_slurmctld(scheduler.argv, environ)
    return None


def runs_a_program_to_know(scheduler: ControlleeSpec) -> bool:
    """Return whether state_place() starts a process, and so should be called rarely."""
    return _program(scheduler) == "condor_negotiator"


def discarding_option(scheduler: ControlleeSpec) -> str:
    """Return the option that makes the scheduler start without its state, or "" if it has none."""
    is_slurm = _program(scheduler) == "slurmctld"
    options = [letter for letter, _ in slurmctld_options(scheduler.argv)] if is_slurm else []
    recovery = [letter for letter in options if letter in "crR"]  # The last one counts.
    return "-c" if recovery[-1:] == ["c"] else ""


def _program(scheduler: ControlleeSpec) -> str:
    return Path(scheduler.argv[0]).name if scheduler.argv else ""


def _is_path(text: str) -> bool:
    return text.startswith("/") and text.isprintable()


# --- HTCondor: its own condor_config_val answers ---

ANSWER_SECONDS = 5.0


def _of_negotiator(scheduler: ControlleeSpec, environ: Mapping[str, str]) -> StatePlace | None:
    command = _config_val_command(scheduler.argv)
    if not command:
        return None
    # Old releases have only the second variable.
    for variable, name in (("ACCOUNTANT_DATABASE_FILE", ""), ("SPOOL", "Accountantnew.log")):
        try:
            value = _output([*command, variable], environ, scheduler.user)
        except (OSError, KeyError, ValueError, subprocess.TimeoutExpired):
            return None
        if value:
            source = f"`condor_config_val -subsystem NEGOTIATOR {variable}`"
            return StatePlace(Path(value, name), source) if _is_path(value) else None
    return None


def _config_val_command(argv: Sequence[str]) -> list[str]:
    """The tool of the negotiator's own installation, reading as the negotiator does; [] = none."""
    sbin = Path(os.path.realpath(argv[0])).parent
    tools = (directory / "condor_config_val" for directory in (sbin, sbin.parent / "bin"))
    tool = next((tool for tool in tools if os.access(tool, os.X_OK)), None)
    command = [str(tool), "-subsystem", "NEGOTIATOR"]
    for option, value in pairwise(argv):
        if option.startswith("-loc"):
            command += ["-local-name", value]
        elif option in {"-c", "-config"}:
            command += ["-root-config", value]
    return command if tool else []


def _output(command: list[str], environ: Mapping[str, str], user: str) -> str:
    """Run it with no more rights than the scheduler has; "" = it failed."""
    rights: dict[str, Any] = {}
    if user and os.geteuid() == 0:
        account = pwd.getpwnam(user)
        groups = os.getgrouplist(user, account.pw_gid)
        rights = {"user": account.pw_uid, "group": account.pw_gid, "extra_groups": groups}
    done = subprocess.run(
        command,
        env=environ,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        timeout=ANSWER_SECONDS,
        check=False,
        **rights,
    )
    return "" if done.returncode else os.fsdecode(done.stdout).strip()


# --- Slurm: slurm.conf is read here, because `scontrol` needs a slurmctld that runs ---

PACKAGED_SLURMCTLD = "/usr/sbin/slurmctld"  # Other builds have another default slurm.conf.
PACKAGED_CONFS = (Path("/etc/slurm/slurm.conf"), Path("/etc/slurm-llnl/slurm.conf"))
DEFAULT_STATE = "/var/spool"
DEFAULT_SLURMD_SPOOL = "/var/spool/slurmd"
MAX_INCLUDE_DEPTH = 10
SETTING = re.compile(r'(\w+)\s*=\s*(?:"([^"]*)"|(\S*))')


def _of_slurmctld(argv: Sequence[str], environ: Mapping[str, str]) -> StatePlace | None:
    conf = _slurm_conf(argv, environ)
    if conf is None or not conf.is_absolute():
        return None
    try:
        settings = dict(slurm_settings(conf))  # The last one counts.
    except (OSError, ValueError):
        return None
    path = Path(settings.get("statesavelocation", DEFAULT_STATE))
    known = _is_path(str(path)) and "clustername" in settings  # Or slurmctld does not start.
    source = f"StateSaveLocation of {conf}"
    return StatePlace(path, source, slurmd_spool_in(settings)) if known else None


def slurmd_spool_in(settings: Mapping[str, str]) -> Path | None:
    """Return SlurmdSpoolDir of these settings of slurm.conf, or None if it is no full path."""
    text = settings.get("slurmdspooldir", DEFAULT_SLURMD_SPOOL)
    return Path(text) if _is_path(text) else None


def slurmctld_options(argv: Sequence[str]) -> Iterator[tuple[str, str]]:
    """Yield the letter and the value of each short option, as in `-c`, `-f FILE` or `-DfFILE`."""
    words = iter(argv[1:])
    for word in words:
        if options := re.fullmatch(r"-([cdDirRsv]*)(?:([fLn])(.*))?", word):
            yield from ((letter, "") for letter in options[1])
            if options[2]:
                yield options[2], options[3] or next(words, "")


def _slurm_conf(argv: Sequence[str], environ: Mapping[str, str]) -> Path | None:
    named = dict(slurmctld_options(argv)).get("f", environ.get("SLURM_CONF", ""))
    if named:
        return Path(named)
    found = [conf for conf in PACKAGED_CONFS if os.path.lexists(conf)]
    is_packaged = os.path.realpath(argv[0]) == os.path.realpath(PACKAGED_SLURMCTLD)
    return found[0] if is_packaged and len(found) == 1 else None


def slurm_settings(conf: Path) -> list[tuple[str, str]]:
    """In their order, with names in lower case. Raises OSError, ValueError."""
    settings: list[tuple[str, str]] = []
    _read_slurm_conf(conf, settings, MAX_INCLUDE_DEPTH)
    return settings


def _read_slurm_conf(conf: Path, settings: list[tuple[str, str]], depth: int) -> None:
    if not depth or not conf.is_file():
        raise ValueError(f"{conf} is no file, or includes itself")
    for line in _slurm_lines(conf):
        if include := re.fullmatch(r"include\s+(\S+)", line, re.IGNORECASE):
            name = include[1].replace("%c", dict(settings).get("clustername", "%c").lower())
            pattern = str(conf.parent / name)
            for path in sorted(glob.glob(pattern)) or [pattern]:  # noqa: PTH207 - It is absolute.
                _read_slurm_conf(Path(path), settings, depth - 1)
        else:
            settings += [(key.lower(), text or word) for key, text, word in SETTING.findall(line)]


def _slurm_lines(conf: Path) -> Iterator[str]:
    """Without comments, and with continued lines joined."""
    text = re.sub(r"(?<!\\)#.*", "", os.fsdecode(conf.read_bytes()))
    for line in re.sub(r"\\[ \t\r]*\n", "", text).split("\n"):
        yield re.sub(r"\\(.)", r"\1", line).strip()
