"""Lists, issues, renews and installs the TLS certificates of a pool: `hadelect certs`."""

import asyncio
import contextlib
import os
import signal
import socket
import struct
import sys
import time
from collections.abc import Iterator
from dataclasses import asdict, dataclass, replace
from pathlib import Path

import click

from hadelect.admin.client.calls import require_no_other_pool, send_here
from hadelect.admin.client.config_source import ConfigSource
from hadelect.admin.client.failure import Exit, Failure
from hadelect.admin.client.orders import operator
from hadelect.admin.client.replication import SOCKET
from hadelect.admin.client.targets import check_socket, own_entry_of, pool_of
from hadelect.admin.setup.carried_file import CarriedFile, Purpose, read_carried_file
from hadelect.admin.setup.census import Census, Machine
from hadelect.admin.setup.certificates import (
    DAYS,
    Authority,
    Certificate,
    Identity,
    certificate_if_any,
    certificates_at,
    certificates_in,
    is_for,
    is_of_client,
    is_signed_by,
    names_of,
    plain_name,
)
from hadelect.admin.setup.conf import replication_list
from hadelect.admin.setup.environment_file import whole_text
from hadelect.admin.setup.files import File, content_of, finish_writing, write_all
from hadelect.admin.setup.installation import own_entry_among
from hadelect.admin.setup.layout import Layout, identity_files
from hadelect.admin.setup.pool import entry_of, with_value
from hadelect.admin.setup.steps import carry
from hadelect.cli.admin import RELOAD_SECONDS
from hadelect.cli.init import print_steps
from hadelect.cli.options import ListByDefault, config_options, format_option
from hadelect.cli.output import print_json, print_line, warn
from hadelect.cli.pool_option import follow_file
from hadelect.cli.status import console
from hadelect.cli.tables import Table
from hadelect.config.model import Address, PoolView, TlsSpec
from hadelect.config.places import conf_of
from hadelect.core.texts import pool_name
from hadelect.core.texts.pool_name import HADELECT
from hadelect.net.expiry import DAY, WARNED
from hadelect.pb.control_pb2 import ReloadRequest
from hadelect.schedulers.recipe import Instruction, SetupError
from hadelect.system.text import printable

days_option = click.option(
    "--days",
    type=click.IntRange(1, 36_500),
    default=DAYS,
    show_default=True,
    help="Make the certificate valid for this many days.",
)
key_option = click.option(
    "--ca-key",
    metavar="FILE",
    help="Read the key of the certificate authority from this file.  [default: where `init`"
    " has put it]",
)


@click.group(cls=ListByDefault)
def certs() -> None:
    """List, issue or renew certificates. The default command is `list`.

    The exit code is 0 if the command is done, and 1 if it was refused.
    """


@dataclass(frozen=True, slots=True)
class Site:
    pool: PoolView
    tls: TlsSpec
    layout: Layout

    def authority(self, key_file: str | None) -> Authority:
        """Load the authority with `key_file`, or else with the usual key. Raises SetupError."""
        path = Path(key_file) if key_file else self.layout.authority_key
        key = content_of(path)
        if key is None:
            raise SetupError(
                f"the authority's key is not here ({path}): run this where the first"
                f" `{HADELECT} init` ran, or name the key with --ca-key"
            )
        # If HAD_TLS_CA is missing or damaged, this call raises an error that names the file.
        certificates_at(self.tls.ca)
        try:
            return Authority.of(content_of(self.tls.ca) or b"", key)
        except SetupError as error:
            raise SetupError(f"{path}: {error}") from error

    def require_key_of_its_own(self, key_file: str | None) -> None:
        """Raise SetupError if the authority's key is in a file that a renewal overwrites."""
        path = Path(key_file) if key_file else self.layout.authority_key
        if path.resolve() in {self.tls.cert.resolve(), self.tls.key.resolve()}:
            raise SetupError(
                f"{path} holds the authority's key, and would be replaced by this machine's new"
                " key; copy it to another file, and name the copy with --ca-key"
            )

    @property
    def conf(self) -> str:
        try:
            return whole_text(self.layout.conf)
        except (OSError, ValueError) as error:
            raise SetupError(f"{self.layout.conf} cannot be read ({error})") from error

    @property
    def home(self) -> Path:
        """The directory for the temporary links that replace certificate and key in one step."""
        usual = self.layout.conf.parent
        return usual if os.access(usual, os.W_OK) else self.tls.key.parent

    def hosts_of(self, entry: Address) -> list[str]:
        """Return the host names of this member's HAD and of its replication daemon."""
        pairs = zip(self.pool.members, self.pool.replication, strict=False)
        return [entry.host, *(daemon.host for member, daemon in pairs if member == entry)]


@contextlib.contextmanager
def site_of(source: ConfigSource) -> Iterator[Site]:
    """Read the configuration, and turn a SetupError within the block into a Failure.

    Also raises Failure if the configuration has errors, or has no TLS.
    """
    pool = pool_of(source)
    if pool.tls is None:
        text = "this configuration has no TLS: set HAD_TLS_CERT, HAD_TLS_KEY and HAD_TLS_CA"
        raise Failure(text, Exit.REFUSED)
    conf = source.named_file or conf_of(pool_name.chosen())
    try:
        yield Site(pool, pool.tls, Layout(conf.absolute()))
    except SetupError as error:
        raise Failure(str(error), Exit.REFUSED) from error


# --- list ---


@dataclass(frozen=True, slots=True)
class Row:
    """One certificate in `certs list`. Its fields are the keys of the JSON output.

    `ends` and `days_left` are None only for a daemon that has not answered.
    """

    kind: str
    names: list[str]
    ends: str | None
    days_left: int | None
    file: str
    daemon: str = ""  # For a certificate in use: the HOST:PORT of the daemon.
    state: str = ""  # For a certificate in use: CURRENT or a key of ADVICE.


IN_USE, CURRENT = "in use", "current"
UNKNOWN, FOREIGN, NOT_INSTALLED, NOT_LOADED = "unknown", "foreign", "not_installed", "not_loaded"
ADVICE = {
    UNKNOWN: "does not answer with TLS, so its certificate is unknown",
    FOREIGN: "uses a certificate that no authority in this machine's HAD_TLS_CA has signed",
    NOT_INSTALLED: "does not use the last certificate that was issued for it; run"
    " `{hadelect} certs install FILE` there",
    NOT_LOADED: "does not use the certificate in this machine's file; run `{hadelect} reload`",
}


@certs.command("list")
@format_option
@config_options
def list_(source: ConfigSource, form: str) -> None:
    """Show when the certificates expire.

    The command lists this machine's certificate, the authority's certificate, and all certificates
    that were issued here. It also asks each daemon of the pool which certificate it uses. If a
    daemon does not answer, its certificate is shown as "unknown".

    The exit code is 1 if this machine's certificate, the authority's, or one in use expires within
    two weeks. Otherwise it is 0.
    """
    with site_of(source) as site:
        own = [*_rows("this machine", site.tls.cert), *_rows("authority", site.tls.ca)]
        issued = [row for path in site.layout.records() for row in _rows("issued", path)]
        in_use = list(_rows_in_use(site))
    rows = [*own, *issued, *in_use]
    if form == "json":
        print_json([asdict(row) for row in rows])
    else:
        console().print(Table([_cells(row) for row in rows]))
        for row in in_use:
            if advice := ADVICE.get(row.state):
                print_line(f"{row.daemon} {advice.format(hadelect=HADELECT)}")
    days = [row.days_left for row in (*own, *in_use) if row.days_left is not None]
    sys.exit(Exit.DEGRADED if min(days) < WARNED // DAY else Exit.OK)


def _rows(kind: str, path: Path) -> list[Row]:
    return [_row(kind, cert, str(path)) for cert in certificates_at(path)]


def _row(kind: str, cert: Certificate, file: str = "") -> Row:
    end = cert.not_valid_after_utc
    left = int((end.timestamp() - time.time()) // DAY)
    return Row(kind, names_of(cert), f"{end:%Y-%m-%dT%H:%M:%SZ}", left, file)


def _rows_in_use(site: Site) -> Iterator[Row]:
    census = Census(site.pool, site.layout)
    for machine in census.machines:
        for daemon, cert in census.in_use(machine).items():
            if cert is None:
                yield Row(IN_USE, [daemon.host], None, None, "", daemon.name, UNKNOWN)
            else:
                state = _state_of(cert, machine, site)
                yield replace(_row(IN_USE, cert), daemon=daemon.name, state=state)


def _state_of(cert: Certificate, machine: Machine, site: Site) -> str:
    """Judge the certificate that a daemon of `machine` presents: CURRENT, or a key of ADVICE."""
    own = certificates_at(site.tls.cert)
    if not is_signed_by(cert, [*certificates_at(site.tls.ca), *own[1:]]):
        return FOREIGN
    if plain_name(machine.host) == names_of(own[0])[0] and cert != own[0]:
        return NOT_LOADED
    last = machine.issued or cert
    # A certificate that is newer than the last one from here was issued on another machine.
    is_newer = cert.not_valid_before_utc > last.not_valid_before_utc
    return CURRENT if cert == last or is_newer else NOT_INSTALLED


def _cells(row: Row) -> dict[str, str]:
    return {
        "CERTIFICATE": row.kind,
        "FOR": printable(row.daemon or " ".join(row.names)),
        "ENDS": row.ends.partition("T")[0] if row.ends else UNKNOWN,
        "DAYS": "" if row.days_left is None else str(row.days_left),
    }


# --- issue, renew, install ---


@certs.command()
@click.argument("host")
@click.option(
    "--witness",
    is_flag=True,
    help="HOST will be a witness, which votes but never runs the scheduler.",
)
@click.option(
    "--client",
    is_flag=True,
    help="HOST is not a member. It only runs commands such as `status`, `leader` and `check pool`.",
)
@days_option
@key_option
@config_options
def issue(  # noqa: PLR0913 - One parameter per option.
    source: ConfigSource,
    host: str,
    *,
    witness: bool,
    client: bool,
    days: int,
    ca_key: str | None,
) -> None:
    """Issue a certificate for HOST.

    HOST is a new member, a reinstalled member, or a client. The command writes a file with the
    certificate and this machine's hadelect.conf. Copy that file to HOST, and run `hadelect init
    --from FILE` there.
    """
    if witness and client:
        raise click.UsageError("give either --witness or --client, not both")
    with site_of(source) as site:
        finish_writing(site.home)
        authority, entry = site.authority(ca_key), entry_of(host, site.pool.members[0].port)
        census = Census(site.pool, site.layout)
        machine = census.find(entry.host) or Machine(entry.host)
        if client and machine.voters:
            raise SetupError(f"{machine.voters[0].name} is a member; name the client's own host")
        names = machine.names if machine.voters else [entry.host]
        identity = authority.issue(names, days, is_client=client)
        if client or machine.is_in_file:
            purpose, conf = Purpose.CLIENT if client else Purpose.MEMBER, site.conf
        else:
            purpose, conf = Purpose.NEWCOMER, _with_newcomer(site, entry, is_witness=witness)
        carried = CarriedFile(entry.host, purpose, conf, identity)
        _write(site, site.layout.to_carry(carried))
        print_steps([carry(site.layout, [entry.host], f"{HADELECT} init --from")])


def _with_newcomer(site: Site, entry: Address, *, is_witness: bool) -> str:
    """Return the text of this machine's hadelect.conf, with `entry` as a further member."""
    pool = site.pool
    name, listed = (
        ("HAD_WITNESS_LIST", pool.witnesses) if is_witness else ("HAD_LIST", pool.members)
    )
    text = with_value(
        site.conf, site.layout.conf, name, ", ".join(one.name for one in (*listed, entry))
    )
    if pool.replication and not is_witness:
        daemons = [*(one.name for one in pool.replication), replication_list([entry])]
        text = with_value(text, site.layout.conf, "REPLICATION_LIST", ", ".join(daemons))
    return text


@certs.command()
@days_option
@key_option
@config_options
def renew(source: ConfigSource, days: int, ca_key: str | None) -> None:
    """Renew the certificates of all machines.

    The command renews the certificate of each machine that is in hadelect.conf, that the running
    members name, or that `hadelect certs issue` has prepared. This machine uses its new certificate
    at once. For each other machine, the command writes a file. Copy that file there, and run
    `hadelect certs install FILE`.

    Machines with old and new certificates accept each other, and the scheduler does not move.
    """
    with site_of(source) as site:
        finish_writing(site.home)
        authority, voters = site.authority(ca_key), site.pool.voters
        me = own_entry_among(voters)
        site.require_key_of_its_own(ca_key)
        census = Census(site.pool, site.layout)
        identity = authority.issue(site.hosts_of(me), days)
        files = [*identity_files(site.tls, identity), site.layout.record(me.host, identity)]
        identity.require_usable(site.hosts_of(me))
        others = [one for one in census.machines if one is not census.find(me.host)]
        for machine in others:
            renewed = authority.issue(machine.names, days, is_client=machine.is_client)
            carried = _renewal(site, machine, renewed)
            files += site.layout.to_carry(carried)
        _install(site, files)
        try:
            _reload(site)
        finally:  # The files for the other machines exist, even if the reload has failed.
            _tell_of_others(site, census, others)


def _renewal(site: Site, machine: Machine, identity: Identity) -> CarriedFile:
    """Return the file that the administrator copies to `machine` after `certs renew`.

    The file is normally for `certs install`. For a future member whose file from `certs issue` is
    still on this machine, the result is an updated version of that file, for `init --from`.
    """
    carried = CarriedFile(machine.host, Purpose.MEMBER, site.conf, identity)
    if machine.is_client:
        return replace(carried, purpose=Purpose.CLIENT)
    if not machine.is_in_file:
        with contextlib.suppress(SetupError):
            waiting = read_carried_file(site.layout.carried_file_of(machine.host))
            if waiting.purpose is Purpose.NEWCOMER:
                return replace(waiting, identity=identity)
    return carried


def _tell_of_others(site: Site, census: Census, others: list[Machine]) -> None:
    if not census.has_answers:
        print_line("no member answers, so the list that the members have agreed on is not known")
    for machine in others:
        if not (machine.voters or machine.is_client):
            print_line(
                f"{machine.host} is not listed as a member, but this machine has issued a"
                " certificate for it. If it has left the pool, do not install its carry file;"
                f" delete that file and {site.layout.record_of(machine.host)}"
            )
    if hosts := [machine.host for machine in others]:
        check = Instruction(
            "See that every member uses its new certificate:", (f"{HADELECT} certs",)
        )
        print_steps([carry(site.layout, hosts, f"{HADELECT} certs install"), check])


@certs.command()
@click.argument("file")
@config_options
def install(source: ConfigSource, file: str) -> None:
    """Install a renewed certificate from FILE.

    `hadelect certs renew` writes such a file. The command tries the new certificate first. If it
    would not work, the present certificate stays. The scheduler does not move.
    """
    try:
        carried = read_carried_file(Path(file))
    except SetupError as error:
        raise Failure(str(error), Exit.REFUSED) from error
    follow_file(file, carried.pool_name)
    with site_of(source) as site:
        finish_writing(site.home)
        hosts = _hosts_served(site, carried, file)
        _require_same_trust(site, carried.identity, file)
        try:
            carried.identity.require_usable(hosts)
        except SetupError as error:
            raise SetupError(f"{file}: {error}") from error
        _install(site, identity_files(site.tls, carried.identity))
        _reload(site)


def _hosts_served(site: Site, carried: CarriedFile, file: str) -> list[str]:
    """Return the host names that this machine's new certificate must contain. A client needs none.

    Raises SetupError if the carried file is for another machine.
    """
    present, new = certificate_if_any(site.tls.cert), certificates_in(carried.identity.cert)[0]
    if present is None:  # The present certificate is missing or damaged.
        me = next((one for one in site.pool.voters if one.name == own_entry_of(site.pool)), None)
        hosts = site.hosts_of(me) if me else []
        names = hosts or names_of(new)
    elif is_of_client(present):
        hosts, names = [], names_of(present)
    elif mine := tuple(one for one in site.pool.voters if is_for(present, one.host)):
        hosts = site.hosts_of(mine[0] if len(mine) == 1 else own_entry_among(mine))
        names = hosts
    else:
        hosts, names = [carried.host], names_of(present)
    if set(map(plain_name, names)).isdisjoint(names_of(new)):
        raise SetupError(f"{file} is for {carried.host}, and this machine is {names[0]}")
    return hosts


def _require_same_trust(site: Site, identity: Identity, file: str) -> None:
    """Raise SetupError if installing `identity` would cut this machine off from other members."""
    trusted, new_authorities = set(certificates_at(site.tls.ca)), set(certificates_in(identity.ca))
    if trusted.isdisjoint(new_authorities):
        raise SetupError(
            f"{file} has a certificate from another authority, which the other members would refuse"
        )
    # While a pool changes its authority, HAD_TLS_CA has both the old and the new authority. If
    # `file` was written before that change, it has only the old authority.
    newest = max(authority.not_valid_before_utc for authority in new_authorities)
    if any(authority.not_valid_before_utc > newest for authority in trusted):
        raise SetupError(
            f"{file} would take the newest authority out of {site.tls.ca}, and this machine would"
            " refuse the members that use it; get a new file from a machine that has this authority"
            " too, or remove the authority from that file first"
        )


def _write(site: Site, files: list[File]) -> None:
    """Write all these files or none, and print any warnings. Raises SetupError."""
    for warning in write_all(files, site.home):
        warn(warning)


def _install(site: Site, files: list[File]) -> None:
    """Write these files, which include this machine's new certificate.

    Raises SetupError if that fails, and Failure if the HAD on this machine belongs to another pool.
    """
    asyncio.run(require_no_other_pool(site.pool))
    _write(site, files)
    print_line(f"wrote {site.tls.cert}; it expires {_rows('', site.tls.cert)[0].ends}")


def _reload(site: Site) -> None:
    """Make the daemons on this machine load the new certificate.

    Raises Failure if the reload fails.
    """
    # HAD may be down, or of a release that does not pass the reload on.
    with contextlib.suppress(OSError):  # No replication daemon runs here.
        os.kill(_listener(site.pool.state_dir / SOCKET), signal.SIGHUP)
    if check_socket(site.pool.control_socket) is not None:
        print_line("no member runs here; HAD will use the new certificate when it starts")
        return
    reply = asyncio.run(send_here(site.pool, ReloadRequest(operator=operator()), RELOAD_SECONDS))
    if reply.taken_by_had and not reply.ok:
        text = f"HAD uses the new certificate, but {'; '.join(reply.problems)}"
        raise Failure(text, Exit.REFUSED)
    if not reply.ok:
        text = (
            "the member has refused to reload, and goes on with its old certificate:"
            f" {'; '.join(reply.problems)}; correct that, and run `{HADELECT} reload`"
        )
        raise Failure(text, Exit.REFUSED)
    print_line("the member on this machine uses the new certificate from now on")


def _listener(path: Path) -> int:
    """Return the pid of the process that listens on this Unix socket. Raises OSError."""
    with socket.socket(socket.AF_UNIX) as link:
        link.settimeout(1)
        link.connect(str(path))
        peer = link.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12)
    pid: int = struct.unpack("3i", peer)[0]
    if pid <= 0:
        raise ProcessLookupError("it is in another PID namespace")
    return pid
