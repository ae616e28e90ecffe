"""The events that a member writes to its log and its history.

To add a kind, add a line to `Kind`, and call `state.log(Kind.NEW, field=…)`. If `monitor`, the web
page or `history --moves` must know of the new kind, see history/milestones.py.

The name of a kind (in lower case) and the names of its fields are stored in users' histories, so
they must not change. A sentence may change. A kind that is no longer written may be removed, unless
milestones.py reads it.
"""

from enum import Enum, unique

from hadelect.core.frozen import frozen_struct
from hadelect.core.texts.pool_name import HADELECT


@unique
class Kind(Enum):
    """One type of event. Its value is the template of the event's sentence.

    In a template, `{hadelect}` stands for the command `hadelect` with this pool's options.
    """

    # The member itself.
    STARTS = "starts"
    READY = "ready: no scheduler is left from the last run"
    RELOADED = "{outcome}"
    RELOADED_UNCHANGED = "{unchanged}"
    SHUTS_DOWN = "{signal}"
    WAS_STALLED = "it was not scheduled for {stalled_ms} s"
    DISK_FAILED = "the state directory does not take writes: {because}"
    DISK_WORKS = "the state directory takes writes again"
    LAST_RECORD_FAILED = (
        "the last record was not written ({because}): after its restart it must wait to vote"
    )
    COOLDOWN_OVER = "its cooldown is over: fit again"
    FAILURES_FORGOTTEN = "its failures are forgotten: {because}"
    NOT_READY = "not ready yet: {because}"
    READY_TO_TAKE_OVER = "ready to take over"
    DRAINED = "drained by an operator: {because}"
    UNDRAINED = "undrained by an operator: {because}"

    # Why the member becomes a candidate.
    NO_LEADER = "no leader is known"
    LEADER_SILENT = "no heartbeat from {leader} for {silence_ms} s"
    LEADER_UNHEARD = "no more word of {leader}, which only others heard"
    LEADER_RESIGNED = "{leader} resigned from term {term}: {because}"
    LEADER_DIED = "death notice of {leader}, term {term}"
    IS_SENIOR = "{candidate} asks for votes and we are senior"

    # How an election goes.
    ELECTED = "votes of {voters}; {because}"
    FOLLOWS = "{leader} leads term {term}"
    STILL_LEADS = "{leader} leads (term {term})"
    PEER_HEARS_LEADER = "{peer} hears {leader} (term {term})"
    LEADER_ANSWERS = "{leader} answers a probe: it is alive"
    GIVES_WAY = "gives way to senior {candidate}"
    VOTES = "votes for {candidate}"
    TOO_FEW_VOTES = "votes: {votes}, needs {needed}{refusals}"
    MAY_NOT_STAND = "{obstacle}"
    FENCED = "HAD_FENCE_COMMAND: {leader} is fenced"
    FENCE_FAILED = (
        "{hook} failed ({because}): no take-over from {leader}, tried again in {wait_ms} s"
    )

    # How a leader stops leading.
    RESIGNS = "stops its scheduler: {because}"
    RESIGNS_TO = "stops its scheduler, in favour of {successor}: {because}"
    SUCCESSOR_DECLINES = "does not wait for {successor}, which cannot take over: {because}"
    PRIMARY_WAITS = (
        "the primary {primary} has failed {failures} times soon after it took its place back, so it"
        " waits {wait_ms} s; once it is repaired: `{hadelect} handover --to {primary}`"
    )
    RESIGNED = "{because}"  # Its field `ended_ms` says how long ago the scheduler ended.
    LEASE_RAN_OUT = "its authority ran out: not enough members answered a heartbeat in time"
    LOCK_RAN_OUT = "its authority ran out: it could not renew the lock in time"
    REMOVED = "it was removed from the pool: its scheduler is killed"
    LIST_OUTDATED = "it has an outdated list: its scheduler is killed"
    MAY_BE_CLONE = "{because}: our scheduler is killed"

    # When two leaders meet.
    YIELDS = "{rival} leads term {term}{source}: our scheduler is killed, then we follow"
    YIELDS_TO_DEAF = "{rival} leads and cannot hear us, we hear it: we yield"
    YIELDS_TO_MISFIT = "{rival} leads, too, and refuses us: our scheduler is killed"
    STAYS = "{rival} leads term {term}, too; we are senior and stay"
    TERM_RAISED = "leads on as term {term}: above another leader's; the scheduler is not touched"

    # Evidence for or against a split brain. A field `ended_ms` says how long ago the kill was.
    KILLED_IN_TIME = "{scheduler} was killed {ended_ms} s ago, before the lease ended"
    KILLED_LATE = (
        "{scheduler} was killed {late_ms} s after the lease had ended, so it may have run beside"
        " the scheduler of a new leader"
    )
    OUTLIVES_LEASE = (
        "the lease has ended, but {scheduler} could not be killed, so it may run beside the"
        " scheduler of a new leader"
    )
    STILL_RUNS = "{scheduler} still runs here, while {peer} is unreachable"
    RIVAL_WAS_PAUSED = (
        "split brain: the scheduler of {rival} ended only {ended_ms} s ago; the clock of that"
        " machine is {behind_ms} s behind, so the machine was probably paused"
    )

    # The members and the agreed configuration of the pool.
    PEER_REFUSED = "{refusal}"
    TWIN_REFUSED = "refuses a second machine as {peer}: {because}"
    TWIN_CHOSEN = "two machines use the name {member}: only the vote of machine {machine} counts"
    PEER_UNVERIFIED = "does not lead: {obstacle}"
    TERM_NOT_BELIEVED = (
        "{peer} says that it knows term {term}, which cannot be: not believed; look after its"
        " HAD_STATE_DIR and its release"
    )
    MODE_CONFIRMED = "all members have confirmed HAD_ARBITRATION = {mode}"
    CHANGES_MEMBERS = "changes the members: {because}"
    CHANGE_FAILED = "{failure}"
    CONFIG_AGREED = "{config}"
    CONFIG_LEARNED = "{config}, says {peer}"
    CONFIG_FORCED = "{config}; gone for good: {lost}: {because}"
    CONFIG_DIFFERS = "the pool has another configuration"
    HOLD_ORDERED = "{hold}: {because}"
    HOLD_WITHOUT_LEADER = "{hold}, without a leader: {because}"
    PAUSE_RAN_OUT = "the pause is over and {keeper} does not lead: others may lead again"
    HOLD_GIVEN_UP = "{keeper} is gone, others may lead again: {because}"

    # The scheduler.
    RUNS = "{scheduler} runs, pid {pid}"
    RUNS_EXTERNALLY = "{scheduler} runs"
    ENDED = "{scheduler} ended: {because}"
    ENDED_FOR_RESTART = "{scheduler} ended for its restart: {because}"
    # Its fields `at` and `resigns` are those of a KilledStop.
    STOP_KILLED = "{scheduler} was killed during its stop, so it may have unsaved data ({because})"
    RESTART_ORDERED = "restarts {scheduler}: {because}"
    STOP_ORDERED = "stops {scheduler}: {because}"
    TRIED_AGAIN = "{scheduler} is tried again here: no other head node could lead"
    LEFT_STOPPED = "{scheduler} is not started again while paused; `{hadelect} restart` starts it"
    STOP_FAILED = "stop_failed: {because}; nobody starts before it is dead"
    LEFTOVER_RUNS = "stop_failed: {because}"
    FOREIGN_RUNS = "{found}"
    FOREIGN_ENDED = "the scheduler that hadelect did not start has ended"
    INACTIVE = "may not lead: {because}"
    ACTIVATED = "is activated, and may lead"
    PROBE_FAILED = "the probe of {scheduler} failed: {because}"
    PROBE_UNKNOWN = "the probe of {scheduler} tells nothing: {because}"
    PROBE_PASSED = "{scheduler} is well again"
    HANGS = "{scheduler} hangs: {failures} probes in a row failed ({because})"
    STUCK = "{scheduler} hangs: {because}"
    SERVES = "{scheduler} answers its users"
    IDS_VOID = (
        "the last changes may be lost: job ids {first} to {last} are void; known jobs: {jobs}"
    )
    LOSS_UNKNOWN = (
        "the last changes may be lost, and their job ids may be given again: the format of the"
        " state is unknown"
    )
    JOB_LOST = "job {job} is lost: user {user}, directory {directory}, script {script}"
    JOB_HARMED = "job {name} after the loss: {fate}, {state}"
    LOSS_SURVEYED = "the loss of job ids {first} to {last} is surveyed; commands to type: {count}"
    SERVICE_WARNING = "HAD_SCHEDULER: {because}"
    HOOK_FAILED = "{hook} failed: {because}"

    # The replicated state.
    REPLICATION = "{message}"  # Passes on a message of the replication daemon.
    COPY_WELL = "its copy of the state is well: {version}"
    COPY_UNWELL = "{problem}"
    CAUGHT_UP = "it has the newest state: fit again"
    START_WAITS = "does not start yet: {because}"
    STATE_READY = "its state is ready after {took_ms} s: {version}"
    STATE_READY_WITH_LOSS = "its state is ready after {took_ms} s: {version}; {loss}"
    STATE_NOT_READY = "{scheduler} is not started, its state is not ready: {because}"
    STATE_HANDED_OVER = "its last state, {version}, is at {successor}"
    STATE_NOT_HANDED_OVER = (
        "its last state may be nowhere else; it resigns all the same: {because}; {at_risk}"
    )


@frozen_struct
class LogEvent:
    kind: Kind
    fields: tuple[tuple[str, int | str], ...] = ()

    def __str__(self) -> str:
        """Return the event as a sentence. A field whose name ends in `_ms` is shown in seconds."""
        fields = {name: _shown(name, one) for name, one in self.fields}
        return self.kind.value.format(hadelect=HADELECT, **fields)

    def as_dict(self) -> dict[str, int | str]:
        """Return the kind and the fields as a dictionary, for the history and the JSON log."""
        return {"kind": self.kind.name.lower(), **dict(self.fields)}


def logged(kind: Kind, **fields: int | str) -> LogEvent:
    return LogEvent(kind, tuple(fields.items()))


def _shown(name: str, value: int | str) -> int | str:
    return f"{int(value) / 1000:.1f}" if name.endswith("_ms") else value
