"""The configuration that a running member uses, and how a reload replaces it.

startup/reload.py reads and checks the files, for HAD and for the replication daemon.
"""

import asyncio
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from hadelect.config.errors import is_about
from hadelect.config.model import Config
from hadelect.config.schema import Change, UsedBy
from hadelect.core.events import Reloaded
from hadelect.core.frozen import replace
from hadelect.core.messages import Controllee
from hadelect.core.texts.pool_name import HADELECT
from hadelect.core.texts.sentences import stranger
from hadelect.core.vocabulary import ControlleeState, Role, Rules
from hadelect.had.driver import Driver
from hadelect.had.network.peers import Peers
from hadelect.log import Log
from hadelect.net.tls import Credentials
from hadelect.net.wire import Wire
from hadelect.reports.status.agreement import file_warning, own_file_difference
from hadelect.reports.status.facts import Facts
from hadelect.startup.reload import NewConfig, ReloadResult, differences, with_agreed_lists
from hadelect.startup.startup_checks import Prepared
from hadelect.state_dir.membership import file_of, own_rules, warning_if_lists_differ
from hadelect.state_dir.record_codec import Voters
from hadelect.supervisor.linux import Notifier
from hadelect.supervisor.packets import Body


class ConfigInForce:
    """The configuration and the rules in use, and how the member's file differs from them.

    Only the event loop changes this object, but any thread may read it.
    """

    def __init__(self, prepared: Prepared, driver: Driver, version: str) -> None:
        self._driver = driver
        self.config = config = prepared.config
        self.facts = Facts(
            prepared.rules,
            version,
            config.digest,
            file_of(config),
            may_escape=config.allow_unfenced,
        )
        # Taken from the disk or from the file. This list is in force until the pool agrees on one.
        self.voters_at_start = prepared.membership.voters
        # The warnings about hadelect.conf as last read, including changes that need HAD's restart.
        self.file_warnings = config.warnings
        # Why the last reload was refused, or "" if it succeeded.
        self.refused_reload = ""
        # Set after each successful reload. The task that waits for this event clears it.
        self.reloaded = asyncio.Event()
        # A run of the scheduler, and the configuration that it was started with.
        self._runs_with = (Controllee(), config)

    @property
    def rules(self) -> Rules:
        return self.facts.rules

    def follow(self, rules: Rules) -> None:
        self.facts = replace(self.facts, rules=rules)

    def replace_config(self, config: Config) -> None:
        """Put `config` in force, but remember the one that the running scheduler started with."""
        controllee = self._driver.state.controllee
        if not same_run(self._runs_with[0], controllee):
            self._runs_with = (controllee, self.config)
        self.config = config

    def command_timeout(self) -> float:
        """Return how many seconds an operator's command may take, if the operator sets no limit."""
        config = self.config
        return config.controllee.stop_timeout + config.hooks_take + 3 * config.lease + 5

    def still_true(self, warnings: Iterable[str]) -> list[str]:
        """Return the `warnings` without outdated ones about HAD_ARBITRATION.

        Such a warning says, for example, that two members are too few. It is outdated if the pool
        really has more members than the file lists.
        """
        is_outdated = len(self.rules.voters) > len(self.facts.file.voters)
        return [
            text for text in warnings if not (is_outdated and is_about(text, "HAD_ARBITRATION"))
        ]

    def file_difference(self) -> str:
        """Return how hadelect.conf differs from the agreed lists of members and the agreed lease.

        Return "" if the file does not differ, or if the pool has agreed on nothing yet.
        """
        return own_file_difference(self.facts, self._driver.state)

    def warning_about_file(self) -> str:
        """Return a warning about the list of members or the lease in hadelect.conf, or ""."""
        differs = self.file_difference()
        return self.warning_about_list() or (
            differs and file_warning([self.rules.me], differs, self.rules)
        )

    def warning_about_list(self) -> str:
        """Return a warning if this machine is not on the list of members in force, or else "".

        Until the pool has agreed on a list, also warn if hadelect.conf lists other members.
        """
        if not self.rules.is_voter:
            return (
                f"{stranger(self.rules.me)}. If all members have new addresses, `{HADELECT} help"
                " not_a_member` explains --reset-membership"
            )
        if self._driver.state.record.config is not None:
            return ""
        file = self.facts.file
        return warning_if_lists_differ(Voters(file.members, file.witnesses), self.voters_at_start)

    def file_has_lists_in_force(self) -> bool:
        """Return whether hadelect.conf lists the head nodes and witnesses that the pool uses."""
        config, file = self._driver.state.record.config, self.facts.file
        now = config.now if config else file
        same = (file.members, file.witnesses) == (now.members, now.witnesses)
        return same and not self.warning_about_list()

    def changes_for_next_start(self) -> list[str]:
        """Return one line for each reloaded variable that needs a restart of the scheduler."""
        running, config = self._runs_with
        if config is self.config or not same_run(running, self._driver.state.controllee):
            return []
        changes = differences(config, self.config)
        return [str(item) for item in changes if item.change is Change.NEXT_START]


def same_run(one: Controllee, other: Controllee) -> bool:
    """Return whether both values describe the same scheduler process, which still runs."""
    runs = other.state is ControlleeState.RUNNING
    return runs and (one.pid, one.since) == (other.pid, other.since)


@dataclass(eq=False)
class ReloadHandler:
    """Makes a running HAD use a reloaded configuration, or reports that the reload was refused.

    `Reloader` reads the files, and then calls these methods.
    """

    in_force: ConfigInForce
    driver: Driver
    wire: Wire
    peers: Peers
    tls: Credentials | None
    log: Log
    systemd: Notifier
    adjust_supervisor: Callable[[Config, Body | None], None]
    advertise: Callable[[], None]

    @property
    def config(self) -> Config:
        return self.in_force.config

    @property
    def alone(self) -> bool:
        return not self.in_force.rules.others

    def note(self, text: str, *, warning: bool = False) -> None:
        (self.log.warning if warning else self.log.info)(text)

    def reloading(self) -> None:
        """Tell systemd that a reload has begun, unless the member is still starting."""
        if self.driver.state.role is not Role.PRE:
            self.systemd.reloading()

    def refuse_reload(self, outcome: ReloadResult) -> None:
        """Report that the reload was refused. The old configuration stays in force."""
        self.in_force.refused_reload = outcome.text
        event = Reloaded(self.driver.own, outcome.text, warning=True)
        self.driver.reloaded(event, outcome.operator)
        self._tell_systemd_ready()

    def adopt(self, found: NewConfig, outcome: ReloadResult) -> ReloadResult:
        """Make HAD use the configuration, the certificate and the log file that a reload has read.

        `outcome` lists the changed variables for the operator. Return it with the configuration's
        warnings added. A changed list of members is marked in it as applied if the pool uses that
        list already.
        """
        in_force, config = self.in_force, found.merged
        if found.pair is not None and self.tls is not None:
            self.tls.renew(found.pair)
        self.log.reopen(found.log, debug=config.log.debug)
        own = own_rules(config, self.driver.state.record, in_force.voters_at_start)
        in_force.replace_config(config)
        self.wire.reloaded(config.digest)
        self.peers.reloaded(config.connection_timeout)
        # The replication daemon itself warns of the changes that need its restart.
        waiting = [str(item) for item in outcome.differences if item.needs_restart_of(UsedBy.HAD)]
        in_force.facts = replace(in_force.facts, file=file_of(found.config))
        self.wire.tell_of_file(in_force.file_difference())
        kept = in_force.warning_about_file()
        if in_force.file_has_lists_in_force():  # Then a changed list needs no further action.
            in_force.config = with_agreed_lists(config, found.config)
            outcome = outcome.with_agreed_lists()
        in_force.facts = replace(in_force.facts, config_digest=config.digest)
        in_force.file_warnings = (*config.warnings, *waiting)
        self.adjust_supervisor(config, found.program)
        self.advertise()
        outcome = self._with_move_to_primary(outcome)
        failure = outcome.replication_failure
        late = bool(waiting or kept or failure or in_force.changes_for_next_start())
        unchanged = not (outcome.differences or failure)
        event = Reloaded(own, outcome.text, warning=late, unchanged=unchanged)
        self.driver.reloaded(event, outcome.operator)
        self._report_success()
        return replace(outcome, warnings=(*in_force.still_true(config.warnings), *outcome.warnings))

    def _with_move_to_primary(self, outcome: ReloadResult) -> ReloadResult:
        """Announce the planned move that follows if this reload switches HAD_USE_PRIMARY on."""
        primary, leader = self.in_force.rules.identity.members[0], self.driver.state.leader
        if not self.config.use_primary or leader in (None, primary):
            return outcome
        remark = (
            f"the scheduler moves from {leader} to the primary {primary}, when both have this"
            " setting and the primary can take over"
        )
        changes = tuple(
            replace(item, remark=remark) if item.name == "HAD_USE_PRIMARY" else item
            for item in outcome.differences
        )
        return replace(outcome, differences=changes)

    def _report_success(self) -> None:
        self.in_force.refused_reload = ""
        self.in_force.reloaded.set()
        self._tell_systemd_ready()

    def _tell_systemd_ready(self) -> None:
        state = self.driver.state
        if state.role is not Role.PRE:
            self.systemd.ready(f"{state.role.value}, term {state.term}")
