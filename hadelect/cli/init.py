"""Sets up a member, and checks the result: `hadelect init`.

On the first head node, the settings come from the options. On each other member, they come from a
file that the first head node has written.
"""

import sys
from collections.abc import Callable
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any, NoReturn

import click

from hadelect.admin.client.config_source import ConfigSource
from hadelect.admin.client.failure import Exit, Failure
from hadelect.admin.setup.carried_file import read_carried_file
from hadelect.admin.setup.conf import InitRequest, choose, require_as_meant, text_of
from hadelect.admin.setup.config_report import STORE_CHECK, ConfigReport, report_for
from hadelect.admin.setup.files import Change, finish_writing, write_all
from hadelect.admin.setup.installation import Installation, first_machine, other_machine
from hadelect.admin.setup.layout import Layout
from hadelect.admin.setup.other_pools import ports_for
from hadelect.admin.setup.own_scheduler import has_systemd
from hadelect.admin.setup.pool import HAD_PORT, entry_of, has_port, settings_in
from hadelect.admin.setup.steps import WITHOUT_SYSTEMD
from hadelect.cli.options import Setting, format_option
from hadelect.cli.output import PluginStatus, has_terminal, print_json, print_line, warn
from hadelect.cli.pool_option import OPTION, follow_file
from hadelect.config import collector_addresses, service_address, values
from hadelect.config.errors import InvalidValue
from hadelect.config.model import Address, CollectorAddress, ServiceAddress
from hadelect.config.places import conf_of
from hadelect.config.replication import daemons_of
from hadelect.config.values import Settings
from hadelect.core.texts import pool_name
from hadelect.schedulers.recipe import Instruction, Recipe, SetupError
from hadelect.schedulers.table import NAMES, recipe_named
from hadelect.startup.config_checks import INIT_CHECKS, MACHINE_CHECKS, PORT_CHECK

UNITS = "etc/systemd/system"
NO_SYSTEMD = (
    "systemd does not run here. In place of the steps with `activate` or `systemctl`, follow"
    f" {WITHOUT_SYSTEMD}"
)
CORRECT_FIRST = Instruction(
    "Do not start the pool yet. Correct the errors above and run `init` again, with --force if you"
    " change its options. It then prints the remaining steps."
)


@dataclass(slots=True)
class InitResult:
    """The result of `hadelect init`. Its fields are the keys of the JSON output."""

    dry_run: bool
    changed: bool = False
    choices: list[str] = field(default_factory=list)
    files: dict[str, str] = field(default_factory=dict)
    check: ConfigReport | None = None
    steps: list[Instruction] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)


@click.command()
@click.option(
    "--scheduler", metavar="NAME", help=f"Name the scheduler: {NAMES}, or '/a/program ARGUMENTS'."
)
@click.option(
    "--members",
    metavar="HOSTS",
    help="Name the head nodes, highest priority first, such as cm1,cm2 or cm1:51450,cm2:51450."
    "  [default: the hosts in Slurm's SlurmctldHost, in HTCondor's HAD_LIST or COLLECTOR_HOST, or"
    " in TORQUE's server_name]",
)
@click.option(
    "--witness",
    metavar="HOSTS",
    help="Name the witnesses. A witness is a member that votes, but never runs the scheduler.",
)
@click.option(
    "--address",
    metavar="IP/PREFIX",
    help="Set the service address, which only the leader has, such as 10.0.0.100/24. The schedulers"
    " slurm and schedd need this option.",
)
@click.option(
    "--collector-addresses",
    metavar="HOST=IP,…",
    help="Give the collector on each head node an address of its own, such as"
    " cm1=10.0.0.101,cm2=10.0.0.102. Without these addresses, HTCondor starts no job for up to a"
    " minute when a head node loses power. Only for the scheduler htcondor.",
)
@click.option(
    "--state",
    metavar="PATHS",
    help="Name the files or directories of the scheduler's state.  [default: the paths in the"
    " scheduler's configuration]",
)
@click.option(
    "--state-is",
    type=click.Choice(["local", "shared"]),
    help="Say whether the state is on a local disk or on a shared one. hadelect replicates"
    " only a local state. On a machine that exports the state to the others, the disk looks local,"
    " so choose `shared` there.  [default: shared on NFS, SMB or a cluster file system]",
)
@click.option(
    "--lock-file",
    metavar="FILE",
    help="Use mode lock, with this file on a disk that all head nodes share.",
)
@click.option(
    "--set",
    "settings",
    multiple=True,
    type=Setting(),
    help="Add this line to hadelect.conf. The scheduler's environment goes to environment.conf"
    " instead, which only root may read. You can repeat this option.",
)
@click.option(
    "--from",
    "carried_path",
    metavar="FILE",
    help="Set up this member from the file that the first head node has written for it.",
)
@click.option(
    "--force",
    is_flag=True,
    help="Replace existing files that have another content. The certificate authority stays.",
)
@click.option("--dry-run", is_flag=True, help="Only say which files would be written.")
@click.option(
    "--root",
    metavar="DIRECTORY",
    default="/",
    help="Write all files below this directory, to try the command out.",
)
@format_option
def init(
    carried_path: str | None, force: bool, dry_run: bool, root: str, form: str, **asked: Any
) -> NoReturn:
    """Set up a member: write hadelect.conf, the certificates and the settings for systemd.

    First run the command with its options on one head node. It writes one file for each other
    member. Copy each file to its member, and run `hadelect init --from FILE` there.

    The command starts nothing. It reads slurm.conf, condor_config or TORQUE's server_name, but
    never changes them. If these files are in an unusual place, set $SLURM_CONF, $CONDOR_CONFIG or
    $PBS_HOME.

    On a terminal, the command asks for missing options. It writes all its files or none, and a
    second run with the same options changes nothing. It refuses to create a pool if a member
    already runs hadelect with certificates from another authority.

    With --pool-name, the command sets up one more pool on the same machines, and chooses free ports
    for it. It refuses a port, a path or an address that another pool of this machine is configured
    to use.

    The exit code is 0 if the command is done, 1 if it was refused and has written nothing, and 2 if
    the files were written but the check has found an error.
    """
    if carried_path and any(asked.values()):
        raise click.UsageError("--from takes all settings from its file; leave the others out")
    top, report = Path(root).absolute(), InitResult(dry_run)
    try:
        carried = read_carried_file(Path(carried_path)) if carried_path else None
        if carried_path and carried:
            follow_file(carried_path, carried.pool_name)
        layout = Layout(conf_of(pool_name.chosen(), top), top)
        if not dry_run and layout.conf.parent.resolve().is_relative_to(top.resolve()):
            finish_writing(layout.conf.parent)
        if carried:
            plan = other_machine(carried, layout, top / UNITS)
        else:
            plan = first_machine(_conf(_request(asked, top), layout, report), layout, top / UNITS)
        _require_below(top, plan)
        _install(plan, layout, report, force=force)
    except SetupError as error:
        raise Failure(f"{error}\nnothing was written", Exit.REFUSED) from error
    if plan.member and not dry_run:
        of_machine = (STORE_CHECK, PORT_CHECK, *MACHINE_CHECKS) if top == Path("/") else ()
        checks = (*INIT_CHECKS, *of_machine)
        report.check = report_for(_as_written(plan, layout), checks=checks)
    is_bad = report.check and PluginStatus[report.check.status.upper()] > PluginStatus.WARNING
    report.steps = [*plan.precautions, CORRECT_FIRST] if is_bad else plan.steps
    if plan.member and top == Path("/") and not has_systemd():
        report.warnings.append(NO_SYSTEMD)
    _print(report, form)
    if top != Path("/"):
        warn(f"this was a trial in {top}: do not do these steps")
    sys.exit(PluginStatus.CRITICAL if is_bad else Exit.OK)


def _conf(request: InitRequest, layout: Layout, report: InitResult) -> str:
    """Return the text of the new hadelect.conf, and fill `report.choices`. Raises SetupError."""
    choice = choose(request, layout.conf)
    report.choices = [
        f"mode {choice.mode}: {choice.mode_because}",
        f"members: {_members_in_words(request)}; they talk by mutual TLS",
        f"state: {choice.state_because}",
    ]
    if request.scheduler.has_collectors and not request.collectors:
        report.choices.append(
            "collectors: without --collector-addresses, no job starts for up to a minute when a"
            " head node loses power"
        )
    text = text_of(request, choice, layout.conf)
    require_as_meant(text, layout.conf)
    if pool_name.chosen():
        report.choices.append(_ports_in_words(settings_in(text, layout.conf)))
    return text


def _members_in_words(request: InitRequest) -> str:
    hosts = [entry.host for entry in request.members]
    return ", ".join([*hosts, *(f"{entry.host} (witness)" for entry in request.witnesses)])


def _ports_in_words(settings: Settings) -> str:
    def ports(entries: tuple[Address, ...]) -> str:
        return " and ".join(dict.fromkeys(str(entry.port) for entry in entries))

    voters = settings.members("HAD_LIST") + settings.members("HAD_WITNESS_LIST")
    found = [f"{ports(voters)} (TCP and UDP) for HAD"]
    if daemons := daemons_of(settings):
        found.append(f"{ports(daemons)} for replication")
    if http := settings.http("HAD_HTTP_ADDRESS"):
        found.append(f"{http[1]} for HTTP")
    return f"ports: {', '.join(found)}"


def _require_below(root: Path, plan: Installation) -> None:
    """Raise SetupError if a symbolic link would make `init` write a file outside --root."""
    for file in plan.files:
        if not file.path.resolve().is_relative_to(root.resolve()):
            raise SetupError(
                f"{file.path} leads to {file.path.resolve()}, which is outside --root; remove that"
                " link, or name an empty directory"
            )


def _as_written(plan: Installation, layout: Layout) -> ConfigSource:
    """Return the options for checking the new hadelect.conf, with the TLS files below --root."""
    if plan.tls is None or layout.root == Path("/"):
        return ConfigSource(str(layout.conf))
    paths = {"CERT": plan.tls.cert, "KEY": plan.tls.key, "CA": plan.tls.ca}
    settings = tuple(f"HAD_TLS_{name}={path}" for name, path in paths.items())
    return ConfigSource(str(layout.conf), settings)


def _install(plan: Installation, layout: Layout, report: InitResult, *, force: bool) -> None:
    """Write the plan's files unless this is a dry run, and record each change in `report`.

    Raises SetupError if writing fails, or if the content of an existing file would be lost and
    `force` is false.
    """
    changes = {file: file.change for file in plan.files}
    lost = [one for one in changes if changes[one] is Change.REPLACED and not one.is_disposable]
    if lost and not force:
        names = ", ".join(str(file.path) for file in lost)
        raise SetupError(
            f"these files have another content: {names}\n"
            f"to keep that pool and add another one, put `{OPTION} NAME` before `init`\n"
            "if you do not need the old content, --force replaces these files"
        )
    report.files = {str(file.path): change.value for file, change in changes.items()}
    report.changed = any(change is not Change.UNCHANGED for change in changes.values())
    report.warnings = list(plan.warnings)
    if not report.dry_run:
        report.warnings += write_all(plan.files, layout.conf.parent)


# --- The options, and the questions for those that are missing ---


def _request(asked: dict[str, Any], root: Path) -> InitRequest:
    """Turn the options of `init` into a request.

    On a terminal, ask for the options that are missing. Raises SetupError for an invalid value, and
    click.UsageError if an option is missing and there is no terminal.
    """
    for text in (*asked["settings"], *(one for one in asked.values() if isinstance(one, str))):
        if not text.isprintable():
            raise SetupError(f"{text!r} has a character that cannot be printed; type it again")
    question = f"The scheduler ({NAMES}, or a program's path)"
    scheduler = recipe_named(asked["scheduler"] or _ask("--scheduler", question, recipe_named))
    is_interview = not asked["scheduler"] or not (asked["members"] or scheduler.members)
    named = asked["members"] or ",".join(scheduler.members)
    named = named or _ask("--members", "The head nodes, highest priority first", _entries)
    port, http_port = _ports(named, root)
    members = _entries(named, port)
    witness = asked["witness"] or ""
    if is_interview and len(members) == 2 and not (witness or asked["lock_file"]):
        witness = _ask(
            "--witness", "A third machine that only votes (or none)", _entries, optional=True
        )
    witnesses = _entries(witness, port)
    _require_different(members, witnesses)
    state = asked["state"] or ""
    if is_interview and not (state or scheduler.state):
        state = _ask(
            "--state", "The scheduler's files, to replicate (or none)", _paths, optional=True
        )
    address = asked["address"] or ""
    if scheduler.needs_address and not address:
        address = _ask(
            "--address", "A free address for its clients, such as 10.0.0.100/24", _address
        )
    return InitRequest(
        scheduler,
        members,
        witnesses,
        _address(address),
        _paths(state) or tuple(_path(str(path)) for path in scheduler.state),
        asked["state_is"] or "",
        _path(asked["lock_file"]) if asked["lock_file"] else None,
        asked["settings"],
        http_port,
        _collectors(asked["collector_addresses"] or "", scheduler, members),
    )


def _collectors(
    text: str, scheduler: Recipe, members: tuple[Address, ...]
) -> tuple[CollectorAddress, ...]:
    if text and not scheduler.has_collectors:
        raise SetupError("--collector-addresses is only for the scheduler htcondor; leave it out")
    try:
        listed = collector_addresses.parse(text)
    except InvalidValue as refused:
        raise SetupError(f"--collector-addresses {refused}; {refused.remedy}") from refused
    found = collector_addresses.paired(listed, members)
    if listed and not len(listed) == len(found) == len(members):
        hosts = ", ".join(member.host for member in members)
        raise SetupError(f"--collector-addresses needs one address for each of these: {hosts}")
    return found


def _ports(members: str, root: Path) -> tuple[int, int | None]:
    """Return the default port for `members`, and the HTTP port or None to keep its default.

    With --pool-name, the ports avoid the other pools of this machine.
    """
    if not pool_name.chosen():
        return HAD_PORT, None
    typed = [entry_of(one).port for one in values.entries(members) if has_port(one)]
    ports = ports_for(root, typed[0] if typed else None)
    return ports.had, ports.http


def _ask(
    option: str, question: str, check: Callable[[str], object], *, optional: bool = False
) -> str:
    """Ask for the value of a missing option, until `check` raises no SetupError for the answer.

    With `optional`, the answer may be empty. Raises click.UsageError if there is no terminal.
    """
    if not has_terminal():
        raise click.UsageError(f"{option} is needed")
    while True:
        typed: str = click.prompt(question, "" if optional else None, show_default=False, err=True)
        answer = "" if optional and typed.strip().lower() == "none" else typed.strip()
        try:
            check(answer)
        except SetupError as error:
            print_line(str(error), err=True)
        else:
            return answer


def _entries(text: str, port: int = HAD_PORT) -> tuple[Address, ...]:
    return tuple(entry_of(one, port) for one in values.entries(text))


def _require_different(members: tuple[Address, ...], witnesses: tuple[Address, ...]) -> None:
    hosts = [entry.host.lower() for entry in members + witnesses]
    if len(members) < 2:
        raise SetupError("--members needs two head nodes or more: --members cm1,cm2")
    if twice := [host for host in hosts if hosts.count(host) > 1]:
        raise SetupError(f"{twice[0]} is named twice; name each machine once")


def _address(text: str) -> ServiceAddress | None:
    try:
        return service_address.parse(text) if text else None
    except InvalidValue as refused:
        raise SetupError(f"{text}: {refused}; {refused.remedy}") from refused


def _paths(text: str) -> tuple[Path, ...]:
    return tuple(map(_path, values.entries(text)))


def _path(text: str) -> Path:
    if not (text.startswith("/") and text.isprintable()) or set(text) & set("$#, \\"):
        raise SetupError(f"{text}: write a full path without blanks, commas, backslashes, $ and #")
    return Path(text)


# --- The answer ---


def _print(report: InitResult, form: str) -> None:
    if form == "json":
        print_json(asdict(report))
        return
    for choice in report.choices:
        print_line(choice)
    changed = [path for path, change in report.files.items() if change != Change.UNCHANGED.value]
    for path in changed:
        print_line(f"{'would write' if report.dry_run else 'wrote'} {path}")
    if not changed:
        print_line("all files are as they should be; nothing was written")
    for warning in report.warnings:
        print_line(f"warning: {warning}")
    if check := report.check:
        print_line("")
        print_line(f"check config: {check.status.upper()}: {check.summary}")
        for line in check.findings():
            print_line(line)
    if report.steps:
        print_line("")
        print_line("Next, in this order:" if changed else "Next, unless you have done it:")
    print_steps(report.steps)


def print_steps(steps: list[Instruction]) -> None:
    for number, step in enumerate(steps, start=1):
        print_line(f"{number}. {step.text}")
        for command in step.commands:
            print_line(f"       {command}")
