"""A replication daemon that a trace controls. It tests HAD's side, and copies nothing.

To prepare a start, it takes the newest version of the machines that it can reach. To flush, it
makes one more version, and gives that to the successor. The trace's command `action` makes these
requests fail or hang, and `replica` sets what the daemon reports.
"""

from typing import TYPE_CHECKING

from hadelect.core.effects import Run
from hadelect.core.events import ActionFinished, ReplicaChanged
from hadelect.core.frozen import replace
from hadelect.core.replication.versions import Replica, Version, newer, newest
from hadelect.core.vocabulary import MAX_TERM, ActionKind, Millis, Name, Outcome, Term
from tests.simulator.world.replication_interface import Replication
from tests.support.faults import some_fault

if TYPE_CHECKING:
    from tests.simulator.world.daemon import Daemon
    from tests.simulator.world.machine import SimulatedMachine

WORD_MS = 1  # The delay of a message to HAD.
FETCH_MS = 300
FLUSH_MS = 40
LIMIT_MS = 30_000  # REPLICATION_FLUSH_TIMEOUT.
SILENT_MS = 3_000  # After this time, HAD reports that the daemon does not answer.
SILENT = "the replication daemon does not answer"


def version_of(text: str) -> Version:
    """Parse a version such as `7.42`. `7.42x` has the same number, but another content."""
    term, sequence = text.rstrip("x").split(".")
    return Version(Term(int(term)), int(sequence), f"content of {text}")


class ReplicationByScript(Replication):
    def __init__(self, machine: SimulatedMachine) -> None:
        self._machine = machine
        self._replica = Replica(ready=True, led=MAX_TERM)  # It knows of every leadership.
        self._is_silent = False
        self._asked: dict[int, Run] = {}

    @property
    def name(self) -> Name:
        return self._machine.name

    @property
    def held(self) -> Version | None:
        return self._replica.version

    # -- told by the trace -----------------------------------------------------------------------

    def set(self, words: list[str]) -> None:
        """Set what the daemon reports, or make it silent with the word `silent`.

        The other words are `version=T.S`, `known=T.S`, `ready=yes|no`, `lag=SECONDS`,
        `problem=WORDS_LIKE_THIS` and `unreachable=MEMBER,…`.
        """
        self._is_silent = "silent" in words
        given = dict(word.split("=") for word in words if "=" in word)
        own = self._replica
        known, lost = given.get("known", ""), filter(None, given.get("unreachable", "").split(","))
        self._replica = replace(
            own,
            version=version_of(given["version"]) if "version" in given else own.version,
            known=version_of(known) if known else own.known,
            ready=given.get("ready", "yes") == "yes",
            lag_ms=Millis(round(float(given.get("lag", "0")) * 1000)),
            problem=some_fault(given.get("problem", "").replace("_", " ")),
            unreachable=tuple((Name(name), "no answer") for name in lost),
        )
        self._say()

    # -- asked by HAD ----------------------------------------------------------------------------

    def connect(self, daemon: Daemon) -> None:
        """Report to a HAD that has just started."""
        self._asked.clear()
        if daemon.state.replica is not None:
            self._say()

    def run(self, daemon: Daemon, run: Run) -> None:
        world, name = self._machine.world, self._machine.name
        to = f" to {run.new}" if run.action is ActionKind.FLUSH_STATE and run.new else ""
        world.say(name, f"asks for {run.action.value}{to}")
        self._asked[run.id] = run
        habit = self._machine.habits.get(run.action, "")
        if self._is_silent or habit == "unknown":
            daemon.later(SILENT_MS, self._answer, daemon, run, (Outcome.UNKNOWN, SILENT))
        elif habit == "hangs":
            daemon.later(LIMIT_MS, self._answer, daemon, run, (Outcome.FAILED, "not done in 30 s"))
        elif habit == "fails":
            words = "state 64.9, which cm1 had last, is out of reach"
            daemon.later(WORD_MS, self._answer, daemon, run, (Outcome.FAILED, words))
        elif (
            run.action is ActionKind.FLUSH_STATE
            and self._replica.unreachable
            and not self._others()
        ):
            words = "the replication daemon of any other head node cannot be reached"
            daemon.later(SILENT_MS, self._answer, daemon, run, (Outcome.FAILED, words))
        elif run.action is ActionKind.FLUSH_STATE:
            daemon.later(FLUSH_MS, self._flush, daemon, run)
        elif run.action is ActionKind.COMPARE_STATE:
            daemon.later(WORD_MS, self._answer, daemon, run, (Outcome.DONE, ""))
        else:
            lacks = newer(newest(other.held for other in self._others()), self.held)
            daemon.later(FETCH_MS if lacks else WORD_MS, self._fetch, daemon, run)

    def cancel(self, number: int) -> None:
        if self._asked.pop(number, None):
            self._machine.world.say(self._machine.name, "does not want it any more")

    # -- what it does ----------------------------------------------------------------------------

    def _fetch(self, daemon: Daemon, run: Run) -> None:
        best = newest(other.held for other in self._others())
        if newer(best, self.held):
            self.take(best)
        self._answer(daemon, run, (Outcome.DONE, ""))

    def _flush(self, daemon: Daemon, run: Run) -> None:
        sequence = self.held.sequence + 1 if self.held and self.held.term == run.term else 1
        version = version_of(f"{run.term}.{sequence}")
        self.take(version)
        for other in self._others():
            if other.name == run.new or self._replica.unreachable:
                other.take(version)
        self._answer(daemon, run, (Outcome.DONE, ""))

    def _others(self) -> list[ReplicationByScript]:
        """Return the replication daemons that this daemon can reach."""
        machines = [m for m in self._machine.world.machines.values() if m.up]
        others = [m.replication for m in machines if m is not self._machine]
        lost = [name for name, _ in self._replica.unreachable]
        return [o for o in others if isinstance(o, ReplicationByScript) and o.name not in lost]

    def take(self, version: Version | None) -> None:
        self._replica = replace(self._replica, version=version, known=version, ready=True)
        self._say()

    def _answer(self, daemon: Daemon, run: Run, end: tuple[Outcome, str]) -> None:
        if self._asked.pop(run.id, None) is not None:
            daemon.later(WORD_MS, daemon.feed, ActionFinished(run.id, *end))

    def _say(self) -> None:
        daemon = self._machine.daemon
        if daemon is not None:
            replica = self._replica
            if self._is_silent:
                replica = replace(replica, ready=False, problem=some_fault(SILENT))
            daemon.later(WORD_MS, daemon.feed, ReplicaChanged(replica, self._is_silent))
