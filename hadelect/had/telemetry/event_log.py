"""Reports every change of a member to the log, the history, the metrics and systemd.

Only changes are reported, after they have happened, and nothing here delays the event loop.
"""

from collections.abc import Callable

from hadelect.core.effects import Emit
from hadelect.core.events import Event, ServiceLogged
from hadelect.core.frozen import frozen_struct
from hadelect.core.state import Decision, State
from hadelect.core.texts.sentences import happening, line, position
from hadelect.core.vocabulary import Role, Rules
from hadelect.had.driver import Observer
from hadelect.had.telemetry.metrics import Metrics
from hadelect.log import Log
from hadelect.reports.history.history_file import History, entry_for
from hadelect.reports.history.private_lines import public_entry
from hadelect.supervisor.linux import Notifier
from hadelect.system.clock import wall_clock
from hadelect.system.text import printable


@frozen_struct
class EventReaders:
    log: Log
    history: History
    metrics: Metrics
    systemd: Notifier


class EventLog(Observer):
    def __init__(self, rules: Rules, readers: EventReaders, took_part: Callable[[], None]) -> None:
        """`took_part` is called once, when the member begins to take part in elections."""
        self.rules = rules
        self._readers = readers
        readers.history.tell(readers.log.warning)
        self._took_part = took_part

    def decided(self, event: Event, decision: Decision) -> None:
        """Log the event and the core's decision, if HAD_DEBUG asks for details."""
        log = self._readers.log
        # Emit effects and ServiceLogged events are left out, because they may have private fields.
        # `emit` logs them without those fields.
        if log.debugs and not isinstance(event, ServiceLogged):
            done = [line(effect) for effect in decision.effects if type(effect) is not Emit]
            log.debug("; ".join((happening(event), *done)))

    def emit(self, effect: Emit, operator: str) -> None:
        whole = entry_for(effect, wall_clock(), self.rules.me, printable(operator[:100]))
        # Leave out the private fields, because anybody may read a log file and systemd's status.
        entry = public_entry(whole)
        sentence = f"{position(entry['role'], entry['was'], entry['term'])}: {entry['because']}"
        write = self._readers.log.warning if effect.warning else self._readers.log.info
        write(
            sentence,
            **{key: entry[key] for key in ("role", "term", "event")},
            cause=entry["cause"] or "",
        )
        self._readers.history.append(whole)
        self._readers.metrics.count_event(effect)
        if effect.was is not effect.role:
            # The text must be one line, because systemd would take a second line as a command.
            self._readers.systemd.status(printable(sentence))

    def add(self, effect: Emit) -> None:
        """Report an event that does not come from the core. Only a warning is also logged."""
        if effect.warning:
            self.emit(effect, "")
        else:
            self._readers.history.append(entry_for(effect, wall_clock(), self.rules.me))

    def stepped(self, old: State, new: State) -> None:
        self._readers.metrics.stepped(old, new)
        if old.role is Role.PRE and new.role is not Role.PRE:
            self._readers.systemd.ready(f"{new.role.value}, taking part")
            self._took_part()

    def late(self, seconds: float) -> None:
        self._readers.metrics.lag(seconds)
