"""Reads slurm.conf and the options of slurmctld. `scontrol` would need a slurmctld that runs."""

import glob
import hashlib
import os
import re
from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property
from pathlib import Path

from hadelect.schedulers.interface import is_path

PACKAGED_SLURMCTLD = "/usr/sbin/slurmctld"  # Other builds have another default slurm.conf.
PACKAGED_CONFS = (Path("/etc/slurm/slurm.conf"), Path("/etc/slurm-llnl/slurm.conf"))
DEFAULT_STATE = "/var/spool"
DEFAULT_SLURMD_SPOOL = "/var/spool/slurmd"
MAX_INCLUDE_DEPTH = 10
MOST_FILES = 10  # Further included files get one digest together.
# These settings name the machine itself, so they may differ between head nodes.
OF_THE_HOST = ("slurmctldhost", "controlmachine", "controladdr", "backupcontroller", "backupaddr")
SETTING = re.compile(r'(\w+)\s*=\s*(?:"([^"]*)"|(\S*))')


def neighbours_in(settings: Mapping[str, str]) -> dict[Path, str]:
    """Return SlurmdSpoolDir, which belongs to one machine, unless it is no full path."""
    text = settings.get("slurmdspooldir", DEFAULT_SLURMD_SPOOL)
    return {Path(text): f"SlurmdSpoolDir ({Path(text)})"} if is_path(text) else {}


def slurmctld_options(argv: Sequence[str]) -> Iterator[tuple[str, str]]:
    """Yield the letter and the value of each short option, as in `-c`, `-f FILE` or `-DfFILE`."""
    words = iter(argv[1:])
    for word in words:
        if options := re.fullmatch(r"-([cdDirRsv]*)(?:([fLn])(.*))?", word):
            yield from ((letter, "") for letter in options[1])
            if options[2]:
                yield options[2], options[3] or next(words, "")


def conf_of(argv: Sequence[str], environ: Mapping[str, str]) -> Path | None:
    """Return the slurm.conf that this slurmctld reads, or None if that is not certain."""
    named = dict(slurmctld_options(argv)).get("f", environ.get("SLURM_CONF", ""))
    if named:
        return Path(named)
    found = [conf for conf in PACKAGED_CONFS if os.path.lexists(conf)]
    is_packaged = os.path.realpath(argv[0]) == os.path.realpath(PACKAGED_SLURMCTLD)
    return found[0] if is_packaged and len(found) == 1 else None


def slurm_settings(conf: Path) -> list[tuple[str, str]]:
    """In their order, with names in lower case. Raises OSError, ValueError."""
    return SlurmConf(conf).settings


def number_in(settings: Mapping[str, str], name: str, default: int) -> int:
    """Slurm allows a number to be hexadecimal, or to end with k for 1024."""
    text = settings.get(name, "").lower()
    digits = text.removesuffix("k")
    try:
        return int(digits, 16 if digits.startswith("0x") else 10) * (1 if digits == text else 1024)
    except ValueError:
        return default


class SlurmConf:
    """slurm.conf and the files that it includes, as they were at one moment."""

    def __init__(self, path: Path) -> None:
        """Raises OSError, ValueError."""
        self.path = path
        self.settings: list[tuple[str, str]] = []
        self._by_file: dict[str, list[tuple[str, str]]] = {}
        self._stamps: dict[Path, tuple[int, int]] = {}
        self._read(path, MAX_INCLUDE_DEPTH)
        self.values = dict(self.settings)  # Of two equal names, the last one counts.

    def _read(self, conf: Path, depth: int) -> None:
        if not depth or not conf.is_file():
            raise ValueError(f"{conf} is no file, or includes itself")
        self._stamps[conf] = _stamp(conf)
        own = self._by_file.setdefault("slurm.conf" if conf == self.path else conf.name, [])
        for line in _slurm_lines(conf):
            if include := re.fullmatch(r"include\s+(\S+)", line, re.IGNORECASE):
                self._include(conf.parent, include[1], depth - 1)
            else:
                found = [(key.lower(), text or word) for key, text, word in SETTING.findall(line)]
                self.settings += found
                own += found

    def _include(self, directory: Path, name: str, depth: int) -> None:
        cluster = dict(self.settings).get("clustername", "%c").lower()
        pattern = directory / name.replace("%c", cluster)
        self._stamps[pattern.parent] = _stamp(pattern.parent)  # A wildcard may match a new file.
        for path in sorted(glob.glob(str(pattern))) or [str(pattern)]:  # noqa: PTH207 - It is absolute.
            self._read(Path(path), depth)

    def has_changed(self) -> bool:
        """Raises OSError."""
        return any(_stamp(path) != stamp for path, stamp in self._stamps.items())

    def address_lines(self) -> list[tuple[str, str]]:
        return [one for one in self.settings if one[0] in (*OF_THE_HOST, "slurmctldport")]

    @cached_property
    def digests(self) -> tuple[tuple[str, str], ...]:
        """Return a digest for each file, without comments and without the lines that name hosts."""
        kept = {
            name: [one for one in settings if one[0] not in OF_THE_HOST]
            for name, settings in self._by_file.items()
        }
        files = [(name, settings) for name, settings in kept.items() if settings]
        rest = [one for _, settings in files[MOST_FILES:] for one in settings]
        files = files[:MOST_FILES] + [("further included file", rest)] * bool(rest)
        return tuple(
            [
                (name, hashlib.sha256(ascii(settings).encode()).hexdigest()[:8])
                for name, settings in files
            ]
        )


def _stamp(path: Path) -> tuple[int, int]:
    found = path.stat()
    return (found.st_ino, found.st_ctime_ns)


def _slurm_lines(conf: Path) -> Iterator[str]:
    """Without comments, and with continued lines joined."""
    text = re.sub(r"(?<!\\)#.*", "", os.fsdecode(conf.read_bytes()))
    for line in re.sub(r"\\[ \t\r]*\n", "", text).split("\n"):
        yield re.sub(r"\\(.)", r"\1", line).strip()
