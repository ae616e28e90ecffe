"""Checks a configuration, and makes the report for `check config`, `init` and `activate`."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from hadelect.admin.client.config_source import ConfigSource
from hadelect.config import commands
from hadelect.config.defaults import Scheduler
from hadelect.config.errors import ConfigError, in_full
from hadelect.config.load import load, load_pool
from hadelect.config.model import Address, Config, failover_bound, survives
from hadelect.config.own_entry import is_loopback
from hadelect.config.schema import LONG_LEASE, SHORT_OUTAGE
from hadelect.config.service_address import ips_of
from hadelect.config.shared_place import place_advice
from hadelect.core.frozen import replace as changed
from hadelect.core.texts.pool_name import HADELECT
from hadelect.core.texts.sentences import promise_in_words, weak_fence
from hadelect.replication.files.catalog import why_unusable
from hadelect.schedulers.table import advice_on
from hadelect.startup.config_checks import CHECKS, ConfigCheck, Refusal, Subject, findings
from hadelect.startup.fence_check import why_only_cgroup
from hadelect.startup.memory_check import swap_advice
from hadelect.state_dir.membership import rules_of
from hadelect.supervisor.pidfds import lacks
from hadelect.system.manual import manual
from hadelect.system.text import counted, printable


@dataclass(frozen=True, slots=True)
class Effect:
    """The consequence of an error in the configuration, such as "HAD would not start"."""

    refuses: str  # The name of a Refusal in lower case, such as "had_start".
    text: str


@dataclass(frozen=True, slots=True)
class ConfigReport:
    """The result of `check config`. Its fields are the keys of the JSON output.

    The fields from `member` on are None if an error keeps HAD from starting.
    """

    status: str
    summary: str
    errors: tuple[str, ...] = ()
    effects: tuple[Effect, ...] = ()  # One for each of the errors, in the same order.
    warnings: tuple[str, ...] = ()
    advice: tuple[str, ...] = ()
    member: str | None = None
    promise: str | None = None
    survives_failures: int | None = None
    failover_bound_seconds: float | None = None
    digest: str | None = None
    variables: dict[str, str] | None = None  # With these values, users can compare two members.

    def findings(self) -> list[str]:
        """Return the lines "error: …" and "warning: …" that `check config` prints."""
        found = []
        for text, effect in zip(self.errors, self.effects, strict=True):
            found.append(f"error: {text}")
            if len(set(self.effects)) > 1:
                found.append(f"  effect: {effect.text}")
        return found + [f"warning: {text}" for text in self.warnings]

    def lines(self) -> list[str]:
        found = self.findings()
        if self.promise is not None:
            found += [
                f"promise: {self.promise}",
                f"survives: {_failures(self.survives_failures or 0)} at once",
                (
                    f"failover: {self.failover_bound_seconds:g} s at most after the leader's last"
                    " heartbeat"
                ),
                "failover: tens of milliseconds after a crash",
                f"checksum of the settings: {self.digest} (should be the same on all members)",
            ]
        found += [f"advice: {text}" for text in self.advice]
        return found


def stored_versions(subject: Subject) -> Iterator[str]:
    """Yield why the replication daemon would refuse its store, as after a change of STATE_FILE."""
    config = subject.config
    if subject.is_here and config.replication:
        yield from filter(None, [why_unusable(config.catalog, list(map(str, config.state_paths)))])


# HAD imports CHECKS, and must not load the replication daemon's database.
STORE_CHECK = ConfigCheck(stored_versions, Refusal.REPLICATION_START)
ALL_CHECKS = (*CHECKS, STORE_CHECK)


def report_for(
    source: ConfigSource, port: int | None = None, checks: Sequence[ConfigCheck] = ALL_CHECKS
) -> ConfigReport:
    """Load and check the configuration. Errors are not raised, but become part of the report."""
    try:
        if because := lacks():
            raise ConfigError([because])
        subject = load_for_check(source, port)
        subject.file = source.named_file
        return checked(subject, checks)
    except ConfigError as error:
        return report_of_error(error)
    except OSError as error:  # A path that the configuration names cannot be read.
        return report_of_error(ConfigError([f"{error}; check that disk"], unreadable=True))


def load_for_check(source: ConfigSource, port: int | None) -> Subject:
    """Load the configuration, even on a machine that is no member. Raises ConfigError.

    Such a machine is judged as the first head node, with a warning. But if `port` is given, this
    machine must have a member with that port.
    """
    try:
        return Subject(load(source.path, source.settings, port=port, member=source.member))
    except ConfigError as error:
        if not error.whose or port is not None:
            raise
        first = load_pool(source.path, source.settings).members[0].name
        config = load(source.path, source.settings, member=first)
        warning = (
            f"{error}; HAD would not start on this machine,"
            f" so the file was checked for the member {first}"
        )
        return Subject(changed(config, warnings=(warning, *config.warnings)), is_here=False)


def checked(subject: Subject, checks: Sequence[ConfigCheck] = ALL_CHECKS) -> ConfigReport:
    """Run `checks` on a loaded configuration. Raises OSError."""
    found = [(str(one.error), one.refusal) for one in findings(subject, checks)]
    errors = [(printable(text), refusal) for text, refusal in found if refusal is not None]
    warnings = (*subject.config.warnings, *(text for text, refusal in found if refusal is None))
    if any(refusal is Refusal.HAD_START for _, refusal in errors):
        return with_errors(ConfigReport("", "", warnings=tuple(map(in_full, warnings))), errors)
    report = report_of(changed(subject.config, warnings=warnings))
    swap = swap_advice(subject.config) if subject.is_here else ()
    report = replace(report, advice=(*report.advice, *swap, *shared_names(subject)))
    if subject.is_here and (why := why_only_cgroup(subject.config)):
        weak = weak_fence(subject.config.controllee.name, why)
        promise = promise_in_words(rules_of(subject.config), may_escape=True)
        report = replace(report, advice=(*report.advice, weak), promise=promise)
    return with_errors(report, errors) if errors else report


def report_of(config: Config) -> ConfigReport:
    bound = round(failover_bound(config), 2)
    summary = (
        f"{config.me.name}{', a witness' if config.witness else ''} of pool {config.pool}, "
        f"mode {config.arbitration}, {_members(config)}; survives "
        f"{_failures(survives(config))}"
    )
    if survives(config):
        summary += f"; a silent leader is replaced within {bound:g} s"
    if config.warnings:
        summary = f"{counted(len(config.warnings), 'warning')}; {summary}"
    return ConfigReport(
        status="warning" if config.warnings else "ok",
        summary=summary,
        warnings=tuple(map(in_full, config.warnings)),
        advice=advice(config),
        member=config.me.name,
        promise=promise_in_words(rules_of(config), may_escape=config.allow_unfenced),
        survives_failures=survives(config),
        failover_bound_seconds=bound,
        digest=config.digest,
        variables={name: text for name, text in config.values if text},
    )


def _members(config: Config) -> str:
    """Return the number of members in words, such as "3 members, including 1 witness"."""
    witnesses = len(config.voters) - len(config.members)
    including = f", including {witnesses} {'witness' if witnesses == 1 else 'witnesses'}"
    return counted(len(config.voters), "member") + (including if witnesses else "")


def with_errors(report: ConfigReport, errors: Sequence[tuple[str, Refusal]]) -> ConfigReport:
    refusals = [refusal for _, refusal in errors]
    gravest = min(refusals, key=list(Refusal).index)
    return replace(
        report,
        status="critical",
        summary=f"{counted(len(errors), 'error')}; {gravest.value}",
        errors=tuple(text for text, _ in errors),
        effects=tuple(Effect(refusal.name.lower(), refusal.value) for refusal in refusals),
    )


def report_of_error(error: ConfigError) -> ConfigReport:
    errors = [(in_full(text), Refusal.HAD_START) for text in error.problems]
    report = with_errors(ConfigReport("", "", warnings=tuple(map(in_full, error.warnings))), errors)
    return replace(report, status="unknown") if error.unreadable else report


def shared_names(subject: Subject) -> Iterator[str]:
    """Yield advice for each member whose host name has several addresses of one IP version.

    Such a name may stand for several machines, as with login nodes, but a member must be one
    machine.
    """
    for name in dict.fromkeys(entry.host for entry in subject.config.voters):
        found = ips_of(subject.addresses.get(name, ()))
        for version in (4, 6):
            ips = [ip for ip in found if ip.version == version]
            ips = [ip for ip in ips if not (ip.is_loopback or ip.is_link_local)]
            if len(ips) > 1:
                yield (
                    f"{name} has several addresses ({', '.join(sorted(map(str, ips)))}); if they"
                    " belong to several machines, as with login nodes, list the own name of one"
                    " machine instead, and run hadelect only there"
                )


def advice(config: Config) -> tuple[str, ...]:
    """Return advice on settings that are allowed but could be better.

    Advice does not change the exit code.
    """
    found = list(place_advice(config))
    voters = len(config.voters)
    if config.arbitration == "none" and voters == 2:
        found.append(
            f"while the network is split, two {config.controllee.name}s may run; a witness, or a"
            " lock on a file system that both head nodes share, rules that out; see"
            f" {manual('admin/two-machines.md')}"
        )
    if config.arbitration == "none" and voters >= 3:
        found.append(
            f"HAD_ARBITRATION = majority would rule out two {config.controllee.name}s even while "
            "the network is split"
        )
    if config.arbitration == "majority" and voters % 2 == 0 and voters > 2:
        found.append(
            f"{voters} members survive no more failures than {voters - 1}; one more witness would"
            " help"
        )
    if config.replication and 0 < config.replication.max_lag < 2 * config.lease:
        found.append(
            "the lag grows by one lease during a failover, so the new leader may wait for your"
            f" consent; raise REPLICATION_MAX_LAG to {2 * config.lease:g} or more"
        )
    if len(config.members) == 1:
        found.append("a single head node survives no failure; add head nodes to HAD_LIST")
    if config.allow_unfenced and not config.witness:
        found.append(
            "HAD_ALLOW_UNFENCED is set: if the scheduler gets no PID namespace, two schedulers"
            f" may run after some failures; see `{HADELECT} help unfenced`"
        )
    found += _lease_advice(config)
    found += advice_on(config)
    if config.controllee.external is not None:
        found.append(commands.sure_way(config.controllee.name, config.controllee.external))
    if not all(is_loopback(entry.host) for entry in config.voters):
        ports = f"TCP and UDP pass to port {_ports(config.voters)}"
        if config.replication is not None:
            ports += f", TCP to {_ports(config.replication.daemons)}"
        found.append(f"firewalls between the members must let {ports}")
    return tuple(found)


def _lease_advice(config: Config) -> Iterator[str]:
    """A pool that has run with the short lease does not get the long one by default."""
    if config.is_lease_chosen or config.witness or config.lease >= LONG_LEASE:
        return
    if Scheduler.of(config).needs_long_lease(has_state=bool(config.state_paths)):
        yield (
            f"with the lease of {config.lease:g} s, a short network outage can restart the"
            f" scheduler and lose its last changes; HAD_LEASE_DURATION = {LONG_LEASE} outlasts an"
            f" outage of {SHORT_OUTAGE} s, but a failover then takes {LONG_LEASE} s; see"
            f" {manual('admin/configure.md', 'Timing')}"
        )


def _ports(entries: tuple[Address, ...]) -> str:
    return ", ".join(str(port) for port in sorted({entry.port for entry in entries}))


def _failures(count: int) -> str:
    return "no failure" if count == 0 else counted(count, "failure")
