"""`hadelect certs`: the certificates of a pool whose authority is on this machine."""

import asyncio
import contextlib
import json
import os
import signal
import socket
import struct
import sys
import time
from collections.abc import Iterator
from dataclasses import asdict, dataclass
from pathlib import Path

import click

from hadelect.cli.admin import RELOAD_SECONDS, operator
from hadelect.cli.client import require_no_other_pool, send_here
from hadelect.cli.init import print_steps
from hadelect.cli.options import ConfigSource, ListByDefault, config_options, format_option
from hadelect.cli.output import Exit, Failure, print_line
from hadelect.cli.pool_option import follow_file
from hadelect.cli.replication import SOCKET
from hadelect.cli.status import console, table_of
from hadelect.cli.targets import check_socket, pool_of
from hadelect.config.model import Address, PoolView, TlsSpec
from hadelect.config.parser import read_file
from hadelect.config.places import conf_of
from hadelect.core import pool_name
from hadelect.core.pool_name import HADELECT
from hadelect.pb.control_pb2 import ReloadRequest
from hadelect.runtime.net.tls import DAY, WARNED
from hadelect.schedulers.recipe import SetupError
from hadelect.setup.certificates import DAYS, Authority, certificates_in, is_of_client, names_of
from hadelect.setup.conf import replication_list
from hadelect.setup.files import File, content_of, write_all
from hadelect.setup.installation import own_entry_among
from hadelect.setup.layout import Layout, identity_files
from hadelect.setup.parcel import Parcel, Purpose, read_parcel
from hadelect.setup.pool import entry_of
from hadelect.setup.steps import carry

days_option = click.option(
    "--days", type=click.IntRange(1, 36_500), default=DAYS, show_default=True, help="How long."
)
key_option = click.option(
    "--ca-key", metavar="FILE", help="The authority's key.  [default: where `init` has put it]"
)


@click.group(cls=ListByDefault)
def certs() -> None:
    """Show, issue and renew certificates. Alone: `list`.

    Exit code: 0 done, 1 refused with the reason.
    """


@dataclass(frozen=True, slots=True)
class Site:
    """The pool of this machine's configuration."""

    pool: PoolView
    tls: TlsSpec
    layout: Layout

    def authority(self, key_file: str | None) -> Authority:
        path = Path(key_file) if key_file else self.layout.authority_key
        key = content_of(path)
        if key is None:
            raise SetupError(
                f"the authority's key is not here ({path}): run this where the first"
                f" `{HADELECT} init` ran, or name the key with --ca-key"
            )
        return Authority.of(_needed(self.tls.ca), key)

    def require_key_of_its_own(self, key_file: str | None) -> None:
        """Refuse to replace a file that holds the authority's key. Raises SetupError."""
        path = Path(key_file) if key_file else self.layout.authority_key
        if path.resolve() in {self.tls.cert.resolve(), self.tls.key.resolve()}:
            raise SetupError(
                f"{path} holds the authority's key, and would be replaced by this machine's new"
                " key; copy it to another file, and name the copy with --ca-key"
            )

    @property
    def conf(self) -> str:
        try:
            return read_file(self.layout.conf)
        except (OSError, ValueError) as error:
            raise SetupError(f"{self.layout.conf} cannot be read ({error})") from error

    def voter(self, host: str) -> Address | None:
        voters = self.pool.members + self.pool.witnesses
        return next((entry for entry in voters if entry.host.lower() == host.lower()), None)

    def hosts_of(self, entry: Address) -> list[str]:
        """Its replication daemon may have another name."""
        pairs = zip(self.pool.members, self.pool.replication, strict=False)
        return [entry.host, *(daemon.host for member, daemon in pairs if member == entry)]


@contextlib.contextmanager
def site_of(source: ConfigSource) -> Iterator[Site]:
    """A SetupError in the block becomes a Failure."""
    pool = pool_of(source)
    if pool.tls is None:
        text = "this configuration has no TLS: set HAD_TLS_CERT, HAD_TLS_KEY and HAD_TLS_CA"
        raise Failure(text, Exit.REFUSED)
    conf = source.path or Path(os.environ.get("HADELECT_CONFIG") or conf_of(pool_name.chosen()))
    try:
        yield Site(pool, pool.tls, Layout(conf.absolute()))
    except SetupError as error:
        raise Failure(str(error), Exit.REFUSED) from error


def _needed(path: Path) -> bytes:
    content = content_of(path)
    if content is None:
        raise SetupError(f"{path} does not exist; `{HADELECT} check config` says more")
    return content


# --- list ---


@dataclass(frozen=True, slots=True)
class Row:
    """The fields are keys of the JSON."""

    kind: str
    names: list[str]
    ends: str
    days_left: int
    file: str


@certs.command("list")
@format_option
@config_options
def list_(source: ConfigSource, form: str) -> None:
    """Show when they end: this machine's, the authority's, and all that were issued here.

    Exit code: 0, or 1 if this machine's own or the authority's ends within two weeks.
    """
    with site_of(source) as site:
        rows = [*_rows("this machine", site.tls.cert), *_rows("authority", site.tls.ca)]
        ends_soon = any(row.days_left < WARNED // DAY for row in rows)
        for path in sorted(site.layout.issued.glob("*.pem")):
            rows += _rows("issued", path)
    if form == "json":
        click.echo(json.dumps([asdict(row) for row in rows], indent=2))
    else:
        console().print(table_of([_cells(row) for row in rows]))
    sys.exit(Exit.DEGRADED if ends_soon else Exit.OK)


def _rows(kind: str, path: Path) -> Iterator[Row]:
    for cert in certificates_in(_needed(path)):
        end = cert.not_valid_after_utc
        left = int((end.timestamp() - time.time()) // DAY)
        yield Row(kind, names_of(cert), f"{end:%Y-%m-%dT%H:%M:%SZ}", left, str(path))


def _cells(row: Row) -> dict[str, str]:
    names, day = " ".join(row.names), row.ends.partition("T")[0]
    return {"CERTIFICATE": row.kind, "FOR": names, "ENDS": day, "DAYS": str(row.days_left)}


# --- issue, renew, install ---


@certs.command()
@click.argument("host")
@click.option("--witness", is_flag=True, help="It votes and never leads.")
@click.option("--client", is_flag=True, help="It only asks: status, leader, check pool.")
@days_option
@key_option
@config_options
def issue(  # noqa: PLR0913, PLR0917 - One parameter per option.
    source: ConfigSource, host: str, witness: bool, client: bool, days: int, ca_key: str | None
) -> None:
    """Write the file for a new or reinstalled member, or a client, to carry to HOST.

    There, `hadelect init --from FILE` installs its certificate and this machine's hadelect.conf.
    """
    if witness and client:
        raise click.UsageError("say --witness or --client, not both")
    with site_of(source) as site:
        authority, entry = site.authority(ca_key), entry_of(host, site.pool.members[0].port)
        known = site.voter(entry.host)
        if client and known:
            raise SetupError(f"{known.name} is a member; name the client's own host")
        identity = authority.issue(site.hosts_of(known or entry), days, is_client=client)
        if client or known:
            purpose, conf = Purpose.CLIENT if client else Purpose.MEMBER, site.conf
        else:
            purpose, conf = Purpose.NEWCOMER, _with_newcomer(site, entry, is_witness=witness)
        write_all(site.layout.to_carry(Parcel(entry.host, purpose, conf, identity)))
        print_steps([carry(site.layout, [entry.host], f"{HADELECT} init --from")])


def _with_newcomer(site: Site, entry: Address, *, is_witness: bool) -> str:
    pool = site.pool
    name, listed = (
        ("HAD_WITNESS_LIST", pool.witnesses) if is_witness else ("HAD_LIST", pool.members)
    )
    lines = [f"{name} = {', '.join(one.name for one in (*listed, entry))}"]
    if pool.replication and not is_witness:
        daemons = ", ".join(one.name for one in pool.replication)
        lines.append(f"REPLICATION_LIST = {daemons}, {replication_list([entry])}")
    return "\n".join([site.conf.rstrip(), "", f"# With {entry.host}.", *lines, ""])


@certs.command()
@days_option
@key_option
@config_options
def renew(source: ConfigSource, days: int, ca_key: str | None) -> None:
    """Renew all certificates: this machine's at once, the others' as files to carry.

    On each other machine, `hadelect certs install FILE` takes it. Old and new certificates accept
    each other, and the scheduler does not move.
    """
    with site_of(source) as site:
        authority, voters = site.authority(ca_key), site.pool.members + site.pool.witnesses
        me = own_entry_among(voters)
        site.require_key_of_its_own(ca_key)
        identity = authority.issue(site.hosts_of(me), days)
        parcels = [
            Parcel(one.host, Purpose.MEMBER, site.conf, authority.issue(site.hosts_of(one), days))
            for one in voters
            if one != me
        ]
        for host in _clients(site):
            of_client = authority.issue([host], days, is_client=True)
            parcels.append(Parcel(host, Purpose.CLIENT, site.conf, of_client))
        files = [file for parcel in parcels for file in site.layout.to_carry(parcel)]
        own = [*identity_files(site.tls, identity), site.layout.record(me.host, identity)]
        _install(site, [*own, *files])
        hosts = [parcel.host for parcel in parcels]
        print_steps([carry(site.layout, hosts, f"{HADELECT} certs install")])


def _clients(site: Site) -> list[str]:
    issued = (
        certificates_in(_needed(path))[0] for path in sorted(site.layout.issued.glob("*.pem"))
    )
    hosts = (names_of(cert)[0] for cert in issued if is_of_client(cert))
    return [host for host in hosts if not site.voter(host)]


@certs.command()
@click.argument("file")
@config_options
def install(source: ConfigSource, file: str) -> None:
    """Take the certificate in FILE, from `hadelect certs renew`. The scheduler does not move."""
    try:
        parcel = read_parcel(Path(file))
    except SetupError as error:
        raise Failure(str(error), Exit.REFUSED) from error
    follow_file(file, parcel.pool_name)
    with site_of(source) as site:
        names = names_of(certificates_in(_needed(site.tls.cert))[0])
        if not set(names) & set(names_of(certificates_in(parcel.identity.cert)[0])):
            raise SetupError(f"{file} is for {parcel.host}, and this machine is {names[0]}")
        trusted = set(certificates_in(_needed(site.tls.ca)))
        if trusted.isdisjoint(certificates_in(parcel.identity.ca)):
            raise SetupError(
                f"{file} is of another authority, which the other members would refuse"
            )
        _install(site, identity_files(site.tls, parcel.identity))


def _install(site: Site, files: list[File]) -> None:
    """Write them, and let the daemons that run here read them. Raises SetupError, Failure."""
    asyncio.run(require_no_other_pool(site.pool))
    write_all(files)
    print_line(f"wrote {site.tls.cert}; it ends {next(_rows('', site.tls.cert)).ends}")
    with contextlib.suppress(OSError):  # None runs.
        os.kill(_listener(site.pool.state_dir / SOCKET), signal.SIGHUP)
    if check_socket(site.pool.control_socket) is None:
        request = ReloadRequest(operator=operator())
        reply = asyncio.run(send_here(site.pool, request, RELOAD_SECONDS))
        if not reply.ok:
            text = (
                f"the member has not taken it: {'; '.join(reply.problems)}; then `{HADELECT}"
                " reload`"
            )
            raise Failure(text, Exit.REFUSED)
        print_line("the member on this machine uses it from now on")
    else:
        print_line("no member runs here; one that starts will use it")


def _listener(path: Path) -> int:
    """The pid of the process behind this socket. Raises OSError."""
    with socket.socket(socket.AF_UNIX) as link:
        link.settimeout(1)
        link.connect(str(path))
        pid: int = struct.unpack("3i", link.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))[
            0
        ]
    if pid <= 0:
        raise ProcessLookupError("it is in another PID namespace")
    return pid
