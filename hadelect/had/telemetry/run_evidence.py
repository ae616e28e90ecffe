"""Writes into the history for how long the scheduler ran while another member may have led.

reports/history/runs.py reads these lines to find split brains. Each line rests on this machine's
clock alone.

1. If the daemon learns of the scheduler's end only after the lease has ended, one line says when
   the scheduler was killed, and whether that was in time.
2. If the kill has failed and the lease has ended, one line says so.
3. In mode none, a leader that does not reach a head node says that its scheduler still runs,
   because a reset of this machine would leave no line. The intervals double, so an absence of a
   year takes about 25 lines.
"""

from collections.abc import Callable

from hadelect.core.effects import Emit
from hadelect.core.queries.peers import reaches
from hadelect.core.state import State
from hadelect.core.texts.log_events import Kind, LogEvent, logged
from hadelect.core.texts.sentences import damage_advice
from hadelect.core.vocabulary import Arbitration, ControlleeState, Name, Rules
from hadelect.had.driver import Observer

FIRST_INTERVAL_MS = 1000
# The first line about a head node that has announced its stop waits this long.
RESTART_MS = 60_000


class RunEvidence(Observer):
    def __init__(
        self,
        rules: Callable[[], Rules],
        killed_at: Callable[[], int],
        write: Callable[[Emit], None],
        *,
        is_external: bool = False,
    ) -> None:
        """`killed_at` returns when the last scheduler was killed, or 0 if that is not known.

        For a scheduler of another manager, that is when its death was first verified.
        """
        self._is_external = is_external
        self._rules = rules
        self._killed_at = killed_at
        self._write = write
        self._lease_end = 0  # Of this member's last leadership.
        self._last_kill = 0
        self._may_run = False  # A scheduler has started, and neither case 1 nor 2 has followed.
        self._outlives = False  # The last line was that of case 2.
        # For each unreachable head node: since when, and when the next line is due.
        self._absent: dict[Name, tuple[int, int]] = {}

    def stepped(self, old: State, new: State) -> None:
        rules = self._rules()
        if new.leading is not None:
            self._lease_end = new.leading.authority_until
        self._check_kill(rules.identity.controllee, new)
        if new.leading is None:
            self._absent.clear()
        elif rules.identity.arbitration is Arbitration.NONE and new.now < new.leading.deadline:
            self._check_head_nodes(rules, new)

    def _check_kill(self, name: str, state: State) -> None:
        killed_at, has_lease = self._killed_at(), state.now < self._lease_end
        if self._outlives and state.controllee.state is ControlleeState.STOPPED:
            killed_at = killed_at or state.now  # It may have ended without a kill of ours.
        if killed_at not in (0, self._last_kill):
            self._last_kill = killed_at
            if self._outlives and not self._is_external:
                killed_at = state.now  # It has survived SIGKILL, and may have written until now.
            self._may_run = self._outlives = False
            ago, late = state.now - killed_at, killed_at - self._lease_end
            if late > 0:
                event = logged(Kind.KILLED_LATE, scheduler=name, late_ms=late, ended_ms=ago)
                self._say(state, event, warning=True)
                if self._rules().shares_state:
                    event = logged(Kind.MAY_HAVE_WRITTEN_LATE, advice=damage_advice())
                    self._say(state, event, warning=True)
            elif not has_lease:
                self._say(state, logged(Kind.KILLED_IN_TIME, scheduler=name, ended_ms=ago))
        elif state.controllee.state is not ControlleeState.STOP_FAILED:
            self._may_run = state.controllee.state is not ControlleeState.STOPPED
        elif self._may_run and not has_lease:
            self._may_run, self._outlives = False, True
            self._say(state, logged(Kind.OUTLIVES_LEASE, scheduler=name), warning=True)

    def _check_head_nodes(self, rules: Rules, state: State) -> None:
        now, name = state.now, rules.identity.controllee
        for peer in state.peers:
            if peer.name not in rules.identity.members or reaches(rules, peer, now):
                self._absent.pop(peer.name, None)
            elif state.controllee.state is ControlleeState.RUNNING:
                first = now + RESTART_MS if peer.gone else now
                since, due = self._absent.setdefault(peer.name, (now, first))
                if now >= due:
                    self._absent[peer.name] = since, now + max(FIRST_INTERVAL_MS, now - since)
                    self._say(state, logged(Kind.STILL_RUNS, scheduler=name, peer=peer.name))

    def _say(self, state: State, event: LogEvent, *, warning: bool = False) -> None:
        self._write(Emit(state.role, state.term, event, warning=warning))
