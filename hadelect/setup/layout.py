"""Where the files of an installation are."""

import sys
from dataclasses import dataclass
from pathlib import Path

from hadelect.config.model import TlsSpec
from hadelect.setup import SetupError
from hadelect.setup.certificates import Identity
from hadelect.setup.files import SECRET, File
from hadelect.setup.parcel import Parcel

PACKAGED = Path("/usr/share/hadelect")
UNITS_COMMAND = "/usr/local/bin/hadelect"  # As deploy/systemd has it.


@dataclass(frozen=True, slots=True)
class Layout:
    conf: Path

    @property
    def tls(self) -> TlsSpec:
        """Where `hadelect init` puts them."""
        directory = self.conf.parent / "tls"
        return TlsSpec(directory / "cert.pem", directory / "key.pem", directory / "ca.pem")

    @property
    def authority_key(self) -> Path:
        return self.conf.parent / "tls/ca-key.pem"

    @property
    def issued(self) -> Path:
        """The directory with the last certificate that was issued for each host."""
        return self.conf.parent / "tls/issued"

    def record_of(self, host: str) -> Path:
        return self.issued / f"{_file_name(host)}.pem"

    def parcel_of(self, host: str) -> Path:
        return self.conf.parent / "carry" / f"{_file_name(host)}.json"

    def record(self, host: str, identity: Identity) -> File:
        return File(self.record_of(host), identity.cert, is_disposable=True)

    def to_carry(self, parcel: Parcel) -> list[File]:
        packed = File(self.parcel_of(parcel.host), parcel.packed(), SECRET, is_disposable=True)
        return [packed, self.record(parcel.host, parcel.identity)]


def _file_name(host: str) -> str:
    """For scp, a colon ends the name of a host."""
    return host.lower().replace(":", "_")


def identity_files(tls: TlsSpec, identity: Identity) -> list[File]:
    key = File(tls.key, identity.key, SECRET)
    return [File(tls.cert, identity.cert), key, File(tls.ca, identity.ca)]


def deploy() -> Path:
    """The examples and scripts: in a clone, in an environment, or the package's."""
    places = (Path(__file__).parents[2] / "deploy", Path(sys.prefix, "share/hadelect"), PACKAGED)
    for place in places:
        if (place / "slurm/slurmctld-answers").exists():
            return place
    raise SetupError(f"the examples are not in {PACKAGED}; install hadelect again")


def unit_files(units: Path) -> list[File]:
    """Only without the package, which has its own."""
    command = str(Path(sys.executable).with_name("hadelect"))
    return [
        File(units / unit.name, unit.read_text().replace(UNITS_COMMAND, command).encode())
        for unit in sorted(deploy().glob("systemd/*"))
    ]


def drop_ins(units: Path, example: str, *, replicates: bool) -> list[File]:
    """What the scheduler of that directory of deploy/ needs of hadelect's unit."""
    files = []
    for path in sorted(deploy().glob(f"{example}/hadelect-had.service.d/*")) if example else ():
        text = path.read_text()
        text = text if replicates else text.replace(" hadelect-replication.service", "")
        files.append(File(units / path.parent.name / path.name, text.encode()))
    return files
