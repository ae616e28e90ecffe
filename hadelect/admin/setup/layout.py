"""Says where `hadelect init` and `hadelect certs` put their files, and makes the systemd units."""

import re
import sys
from dataclasses import dataclass, replace
from pathlib import Path

from hadelect.admin.setup.carried_file import CarriedFile, Purpose
from hadelect.admin.setup.certificates import Identity, keys_in
from hadelect.admin.setup.environment_file import without_environment
from hadelect.admin.setup.files import SECRET, File, content_of
from hadelect.config.model import TlsSpec
from hadelect.core.texts import pool_name
from hadelect.core.texts.pool_name import HAD_UNIT, REPLICATION_UNIT
from hadelect.schedulers.recipe import SetupError, deploy
from hadelect.system.paths import text_or_empty

UNITS_COMMAND = "/usr/local/bin/hadelect"  # The units in deploy/systemd have this path in them.
SELINUX_MODE = Path("/sys/fs/selinux/enforce")
HOMES = ("/root", "/home")


@dataclass(frozen=True, slots=True)
class Layout:
    """The paths of the certificates, the keys and the carried files, beside hadelect.conf."""

    conf: Path
    root: Path = Path("/")  # In a trial with `init --root`, nothing is written outside `root`.

    def below_root(self, path: Path) -> Path:
        """Return the path at which `path` is written in a trial with `init --root DIRECTORY`.

        For example, /etc/x becomes DIRECTORY/etc/x. A path that is below DIRECTORY already stays as
        it is, and so does every path without that option.
        """
        is_inside = path.resolve().is_relative_to(self.root.resolve())
        return path if is_inside else self.root / path.resolve().relative_to("/")

    @property
    def tls(self) -> TlsSpec:
        directory = self.conf.parent / "tls"
        return TlsSpec(directory / "cert.pem", directory / "key.pem", directory / "ca.pem")

    @property
    def authority_key(self) -> Path:
        return self.conf.parent / "tls/ca-key.pem"

    @property
    def issued(self) -> Path:
        """Return the directory that has the last certificate that was issued for each host."""
        return self.conf.parent / "tls/issued"

    def records(self) -> list[Path]:
        return sorted(self.issued.glob("[!.]*.pem"))

    def record_of(self, host: str) -> Path:
        return self.issued / f"{_file_name(host)}.pem"

    def carried_file_of(self, host: str) -> Path:
        return self.conf.parent / "carry" / f"{_file_name(host)}.json"

    def record(self, host: str, identity: Identity) -> File:
        return File(self.record_of(host), identity.cert, is_disposable=True)

    def to_carry(self, carried: CarriedFile) -> list[File]:
        """Return the carried file, and a copy of its certificate that stays here as a record.

        Raises SetupError.
        """
        if carried.purpose is Purpose.CLIENT:
            carried = replace(carried, conf=without_environment(carried.conf))
        packed = File(
            self.carried_file_of(carried.host), carried.packed(), SECRET, is_disposable=True
        )
        return [packed, self.record(carried.host, carried.identity)]


def _file_name(host: str) -> str:
    """Return the host in lower case and without colons, which scp would take for separators."""
    return host.lower().replace(":", "_")


def identity_files(tls: TlsSpec, identity: Identity) -> list[File]:
    """Return the files that put this identity at the paths in `tls`.

    The certificate and the key may share one file. Raises SetupError if the authority shares a file
    with either of them.
    """
    if tls.ca.resolve() in {tls.cert.resolve(), tls.key.resolve()}:
        raise SetupError(
            f"HAD_TLS_CA ({tls.ca}) also holds this machine's certificate or key; put the"
            " authority's certificate into a file of its own, and name that file in HAD_TLS_CA"
        )
    # The authority's key may be in the same file as its certificate, and must not get lost.
    kept = keys_in(content_of(tls.ca) or b"")
    trusted = File(tls.ca, identity.ca.rstrip() + b"\n" + kept if kept else identity.ca)
    if tls.cert.resolve() == tls.key.resolve():
        return [File(tls.key, identity.cert + identity.key, SECRET), trusted]
    return [File(tls.cert, identity.cert), File(tls.key, identity.key, SECRET), trusted]


def unit_files(units: Path) -> list[File]:
    """Return hadelect's systemd units as files for the directory `units`. Raises SetupError.

    The list is empty if hadelect was installed as a package, which brings its own units. A pool
    with a name from --pool-name gets systemd's template units.
    """
    texts = {
        unit.name: unit.read_text().replace(UNITS_COMMAND, _in_a_unit(_command()))
        for unit in _units()
    }
    return [_unit_file(units / name, text) for name, text in texts.items()]


def _unit_file(path: Path, text: str) -> File:
    """Leave an installed file as it is if only its comments differ, as after an upgrade."""
    old, new = content_of(path), text.encode()
    return File(path, old if old and _without_comments(old) == _without_comments(new) else new)


def _without_comments(unit: bytes) -> list[bytes]:
    return [line for line in unit.splitlines() if not line.startswith(b"#")]


def unit_warnings() -> list[str]:
    """Return a warning if SELinux may keep systemd from starting hadelect from a home directory."""
    command = _command()
    if not (_units() and _selinux_enforces() and any(map(command.resolve().is_relative_to, HOMES))):
        return []
    return [
        (
            f"SELinux may not let systemd start {command}, because it is in a home directory"
            " (status 203/EXEC); use the package, or install hadelect below /opt"
        )
    ]


def _units() -> list[Path]:
    units = sorted(deploy().glob("systemd/*"))
    return [unit for unit in units if ("@" in unit.name) == bool(pool_name.chosen())]


def _command() -> Path:
    return Path(sys.executable).with_name("hadelect")


def _in_a_unit(program: Path) -> str:
    """Return the program's path, quoted for ExecStart=. Raises SetupError if no quoting works.

    systemd refuses a program with a quote or a backslash, however it is written. A $ cannot be
    quoted either, because systemd uses the same word as the program's path and as argv[0]. It takes
    the $ literally in the path, but not in argv[0].
    """
    text = str(program)
    if not text.isprintable() or set(text) & set("\"'\\$"):
        raise SetupError(
            f"a systemd unit cannot name {text}; install hadelect in a directory whose name has no"
            " quote, backslash or $, such as /opt/hadelect"
        )
    text = text.replace("%", "%%")
    return text if re.fullmatch(r"[\w/.+@-]+", text) else f'"{text}"'


def _selinux_enforces() -> bool:
    return text_or_empty(SELINUX_MODE).strip() == "1"


def drop_ins(units: Path, example: str, *, replicates: bool) -> list[File]:
    """Return the systemd drop-ins that HAD's unit needs for one scheduler, as files below `units`.

    `example` names the scheduler's directory in deploy/. The list is empty if `example` is "".
    Unless the pool `replicates`, the replication daemon's unit is taken out of the drop-ins.
    """
    files = []
    for path in sorted(deploy().glob(f"{example}/{HAD_UNIT.plain}.service.d/*")) if example else ():
        text = path.read_text()
        text = text if replicates else re.sub(rf" ?{REPLICATION_UNIT.plain}\.service", "", text)
        for unit in (HAD_UNIT, REPLICATION_UNIT):
            text = text.replace(f"{unit.plain}.service", f"{unit}.service")
        files.append(_unit_file(units / f"{HAD_UNIT}.service.d" / path.name, text))
    return files
