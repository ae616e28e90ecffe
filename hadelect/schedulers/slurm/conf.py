"""Reads slurm.conf and the options of slurmctld.

hadelect parses the file itself, because `scontrol show config` needs a running slurmctld.
"""

import hashlib
import os
import re
import stat
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

from hadelect.schedulers.interface import is_path
from hadelect.schedulers.slurm import syntax

PACKAGED_SLURMCTLD = "/usr/sbin/slurmctld"  # Other builds have another default slurm.conf.
PACKAGED_CONFS = (Path("/etc/slurm/slurm.conf"), Path("/etc/slurm-llnl/slurm.conf"))
DEFAULT_STATE = "/var/spool"
DEFAULT_SLURMD_SPOOL = "/var/spool/slurmd"
MAX_INCLUDE_DEPTH = 50
MAX_INCLUDES = 10_000
# This limit is for all files together. 200,000 lines with one node each need about 20 MB.
MAX_MEGABYTES = 32
MAX_PATH = 4096
MOST_FILES = 10  # This many files get a digest each. All further files share one digest.
# These settings name the controller's machine, so they may differ between head nodes.
HOST_SETTINGS = ("slurmctldhost", "controlmachine", "controladdr", "backupcontroller", "backupaddr")


class ConfError(ValueError):
    """slurm.conf or an included file cannot be read. The text gives file, cause and remedy."""


@dataclass(frozen=True, slots=True)
class Line:
    """The first setting on one line of Slurm's configuration."""

    name: str
    value: str
    file: Path
    number: int

    def __str__(self) -> str:
        return f"`{self.name}={self.value}` ({self.file}, line {self.number})"


def neighbours_in(settings: Mapping[str, str]) -> dict[Path, str]:
    """Return SlurmdSpoolDir as `StatePlace.neighbours`, or {} if it is not a full path."""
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
    """Return the slurm.conf that a slurmctld reads, or None if the path could only be guessed."""
    named = dict(slurmctld_options(argv)).get("f", environ.get("SLURM_CONF", ""))
    if named:
        return Path(named)
    found = [conf for conf in PACKAGED_CONFS if os.path.lexists(conf)]
    is_packaged = os.path.realpath(argv[0]) == os.path.realpath(PACKAGED_SLURMCTLD)
    return found[0] if is_packaged and len(found) == 1 else None


def slurm_settings(conf: Path) -> list[tuple[str, str]]:
    """Raises ConfError."""
    return SlurmConf(conf).settings


def number_in(settings: Mapping[str, str], name: str, default: int) -> int:
    """Return the setting `name` as a number, or `default` if it is missing or is not a number.

    Slurm allows a number to be hexadecimal, or to end with k for 1024.
    """
    text = settings.get(name, "").lower()
    digits = text.removesuffix("k")
    try:
        return int(digits, 16 if digits.startswith("0x") else 10) * (1 if digits == text else 1024)
    except ValueError:
        return default


class SlurmConf:
    """The content of slurm.conf and of the files that it includes, at one moment."""

    def __init__(self, path: Path) -> None:
        """Read the files. Raises ConfError."""
        self.path = path
        # All names, in lower case, and their values, in the order of the files.
        self.settings: list[tuple[str, str]] = []
        self.values: dict[str, str] = {}  # The last value of each name.
        self._lines: dict[str, list[Line]] = {}
        self._by_file: dict[str, list[tuple[str, str]]] = {}
        self._stamps: dict[Path, tuple[int, int]] = {}
        self._mistake = ""
        self._bytes = self._includes = 0
        self._read(path, str(path), ())

    @property
    def mistake(self) -> str:
        """Return why slurmctld would refuse these files, or "" if no mistake was found.

        A wrong name of a setting is not found, because only Slurm knows all names.
        """
        if self._mistake or self.values.get("clustername"):
            return self._mistake
        return f"{self.path} has no ClusterName; add it, or name the right file in SLURM_CONF"

    def lines(self, *names: str) -> list[Line]:
        """Return the lines that begin with one of these settings. Give the names in lower case."""
        return [line for name in names for line in self._lines.get(name, ())]

    def file_of(self, *names: str) -> Path:
        """Return the file with the last line that sets one of `names`, or else slurm.conf."""
        return next((line.file for line in self.lines(*names)[-1:]), self.path)

    def has_word(self, name: str, word: str) -> bool:
        """Return whether the value of the setting `name` contains `word`, in upper or lower case.

        Slurm itself also accepts such a word anywhere in the value.
        """
        return word.lower() in self.values.get(name, "").lower()

    def _read(self, file: Path, called: str, within: tuple[tuple[int, int], ...]) -> None:
        """Add the settings of one file, and of the files that it includes. Raises ConfError.

        `called` is the file's name for messages. `within` has the device and the inode of each file
        whose Include lines lead to this file.
        """
        content, identity = self._content(file, called)
        if identity in within:
            raise ConfError(f"{called} includes itself; remove that Include line")
        if cause := syntax.wrong_encoding(content):
            self._note(f"Slurm cannot read {file}: {cause}")
        own = self._by_file.setdefault("slurm.conf" if file == self.path else file.name, [])
        for number, line in syntax.lines_of(content):
            if include := syntax.INCLUDE.fullmatch(line):
                self._include(include[1], file, number, (*within, identity))
                continue
            if not syntax.WELL_FORMED.fullmatch(line):
                self._note(
                    f"Slurm cannot read {file}: line {number} is not Name=value or `Include FILE`;"
                    " correct that line"
                )
            written = syntax.settings_of(line)
            for name, value in written[:1]:
                self._lines.setdefault(name.lower(), []).append(Line(name, value, file, number))
            found = [(name.lower(), value) for name, value in written]
            self.settings += found
            self.values.update(found)
            own += found

    def _note(self, mistake: str) -> None:
        self._mistake = self._mistake or mistake

    def _content(self, file: Path, called: str) -> tuple[bytes, tuple[int, int]]:
        room = (MAX_MEGABYTES << 20) - self._bytes
        try:
            found = file.stat()
            if not stat.S_ISREG(found.st_mode):
                raise ConfError(f"{called} is not a regular file; name a file")
            with file.open("rb") as opened:
                content = opened.read(min(found.st_size, room) + 1)
        except OSError as error:
            remedy = "name the right file in SLURM_CONF" if file == self.path else "correct that"
            raise ConfError(f"{called} cannot be read: {error.strerror}; {remedy}") from error
        if len(content) > room:
            raise ConfError(
                f"{called} is too large: hadelect reads {MAX_MEGABYTES} MB of Slurm's"
                " configuration at most; check that it is the right file"
            )
        self._bytes += len(content)
        self._stamps[file] = (found.st_ino, found.st_ctime_ns)
        return content, (found.st_dev, found.st_ino)

    def _include(
        self, name: str, parent: Path, number: int, within: tuple[tuple[int, int], ...]
    ) -> None:
        """Read the file `name`, which line `number` of `parent` includes. Raises ConfError.

        A relative name is looked up beside slurm.conf, and then beside `parent`, where Slurm looked
        before 23.02.
        """
        line, cluster = f"{parent}, line {number}", self.values.get("clustername", "").lower()
        self._includes += 1
        if len(within) > MAX_INCLUDE_DEPTH or self._includes > MAX_INCLUDES:
            raise ConfError(
                f"{line}: hadelect follows {MAX_INCLUDES} Include lines at most, and"
                f" {MAX_INCLUDE_DEPTH} within each other; join some of these files"
            )
        if "*" in name:
            raise ConfError(f"{line}: Slurm allows no * in Include; write one line for each file")
        if "%c" in name and not cluster:
            raise ConfError(f"{line}: Include has %c; put ClusterName before that line")
        if len(name) + name.count("%c") * len(cluster) > MAX_PATH:
            raise ConfError(f"{line}: the name after Include is too long; correct that line")
        places = [one.parent / name.replace("%c", cluster) for one in (self.path, parent)]
        file = next(filter(os.path.lexists, places), places[0])
        self._read(file, f"{file} (included in {line})", within)

    def has_changed(self) -> bool:
        """Return whether one of the files has changed since it was read. Raises OSError."""
        return any(_stamp(path) != stamp for path, stamp in self._stamps.items())

    @property
    def port(self) -> int:
        """Return slurmctld's first port."""
        first = self.values.get("slurmctldport", "").partition("-")[0]
        return int(first) if first.isdecimal() else 6817

    def address_lines(self) -> list[tuple[str, str]]:
        """Return the settings that say at which hosts and which port slurmctld is reached."""
        return [one for one in self.settings if one[0] in (*HOST_SETTINGS, "slurmctldport")]

    @cached_property
    def digests(self) -> tuple[tuple[str, str], ...]:
        """Return the name and a checksum of slurm.conf and of each file that it includes.

        The head nodes compare these. A checksum leaves out comments and HOST_SETTINGS.
        """
        kept = {
            name: [one for one in settings if one[0] not in HOST_SETTINGS]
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
