"""The events that a member writes to its log and its history.

To add a kind, add a line to `Kind`, and call `state.log(Kind.NEW, field=…)`. If `monitor`, the web
page or `history --moves` must know of the new kind, see reports/history/milestones.py.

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
    STARTS = "HAD starts"
    READY = "ready: no scheduler is left from the last run"
    RELOADED = "{outcome}"
    RELOADED_UNCHANGED = "{unchanged}"
    SHUTS_DOWN = "{signal}"
    STAYS_FOR_LEADER = "exits later, because {leader} still needs its vote"
    WAS_STALLED = (
        "this HAD did not run for {stalled_ms} s: it was frozen, or its machine is too busy"
    )
    DISK_FAILED = "HAD_STATE_DIR cannot be written: {because}"
    DISK_WORKS = "HAD_STATE_DIR can be written again"
    LAST_RECORD_FAILED = (
        "election.record could not be written at the stop ({because}), so this member must wait"
        " before it votes after its next start"
    )
    COOLDOWN_OVER = "its cooldown is over, so it may lead again"
    FAILURES_FORGOTTEN = "its failures are forgotten: {because}"
    NOT_READY = "not ready yet: {because}"
    READY_TO_TAKE_OVER = "ready to take over"
    DRAINED = "drained by an operator: {because}"
    UNDRAINED = "undrained by an operator: {because}"

    # Why the member becomes a candidate.
    NO_LEADER = "no leader was found"
    LEADER_SILENT = "no heartbeat from {leader} for {silence_ms} s"
    LEADER_UNHEARD = "no more reports of the leader {leader}, which only other members could reach"
    LEADER_RESIGNED = "{leader} resigned from term {term}: {because}"
    LEADER_DIED = "the supervisor on {leader} reported that its scheduler of term {term} has ended"
    IS_SENIOR = "{candidate} asks for votes, but this member has priority over it"

    # How an election goes.
    ELECTED = "elected by the votes of {voters}; reason for the election: {because}"
    FOLLOWS = "{leader} leads term {term}"
    STILL_LEADS = "{leader} leads (term {term})"
    PEER_HEARS_LEADER = "{peer} reports that {leader} still leads (term {term})"
    LEADER_ANSWERS = "the leader {leader} has answered, so it is alive"
    GIVES_WAY = "withdraws from the election, because {candidate} has the higher priority"
    VOTES = "votes for {candidate}"
    TOO_FEW_VOTES = "was not elected (votes: {votes}, needs {needed}){refusals}"
    MAY_NOT_STAND = "{obstacle}"
    FENCED = "HAD_FENCE_COMMAND: {leader} is fenced"
    FENCE_FAILED = (
        "{hook} failed ({because}), so this member does not take over from {leader}; it tries"
        " again in {wait_ms} s"
    )

    # How a leader stops leading.
    RESIGNS = "stops its scheduler: {because}"
    RESIGNS_TO = "stops its scheduler, to hand over to {successor}: {because}"
    SUCCESSOR_DECLINES = "does not wait for {successor}, which cannot take over: {because}"
    PRIMARY_WAITS = (
        "the primary {primary} has failed {failures} times soon after it took over again, so it"
        " waits {wait_ms} s; once it is repaired: `{hadelect} handover --to {primary}`"
    )
    RESIGNED = "{because}"  # Its field `ended_ms` says how long ago the scheduler ended.
    LEASE_RAN_OUT = "its lease ran out: not enough members answered a heartbeat in time"
    LOCK_RAN_OUT = "its lease ran out: it could not renew the lock in time"
    REMOVED = "it was removed from the pool: its scheduler is killed"
    LIST_OUTDATED = "its list of members was outdated, so it kills its scheduler"
    MAY_BE_CLONE = "{because}; this member kills its scheduler"

    # When two leaders meet.
    YIELDS = (
        "split brain: {rival} also leads, in term {term}{source}; this member kills its"
        " scheduler, and becomes a standby"
    )
    YIELDS_TO_DEAF = (
        "split brain: {rival} also leads, and gets no messages from here; this member kills its"
        " scheduler, and becomes a standby"
    )
    YIELDS_TO_MISFIT = (
        "split brain: {rival} also leads, with an incompatible configuration; this member kills"
        " its scheduler"
    )
    STAYS = (
        "split brain: {rival} also leads, in term {term}; this member has the higher priority,"
        " and stays the leader"
    )
    TERM_RAISED = (
        "raises its term to {term}, above every term that it has seen; the scheduler keeps running"
    )

    # Evidence for or against a split brain. A field `ended_ms` says how long ago the kill was.
    KILLED_IN_TIME = "{scheduler} was killed {ended_ms} s ago, before the lease ended"
    KILLED_LATE = (
        "{scheduler} was killed {late_ms} s after the lease had ended, so it may have run beside"
        " the scheduler of a new leader"
    )
    MAY_HAVE_WRITTEN_LATE = "if another head node ran the scheduler before this one ended, {advice}"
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
        "{peer} reports the impossibly high term {term}, which is ignored; check HAD_STATE_DIR"
        " and the release of hadelect on that member"
    )
    MODE_CONFIRMED = "all members have confirmed HAD_ARBITRATION = {mode}"
    CHANGES_MEMBERS = "changes the members: {because}"
    CHANGE_FAILED = "{failure}"
    CONFIG_AGREED = "{config}"
    CONFIG_LEARNED = "{config}; received from {peer}"
    CONFIG_FORCED = "{config}; removed as lost: {lost}: {because}"
    CONFIG_DIFFERS = (
        "withdraws from the election, because it has received newer settings of the pool"
    )
    HOLD_ORDERED = "{hold}: {because}"
    HOLD_WITHOUT_LEADER = "{hold}, without a leader: {because}"
    PAUSE_RAN_OUT = (
        "the pause is over and {keeper} does not lead, so other head nodes may lead again"
    )
    HOLD_GIVEN_UP = "{keeper} is declared lost, so other head nodes may lead again: {because}"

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
    STOP_FAILED = "stop_failed: {because}; it cannot be killed, and may still write to its state"
    PEER_HAS_ENDED = "{peer} reports that its scheduler has ended at last"
    STARTS_BESIDE_HUNG = "starts the scheduler beside one that cannot be killed: {because}"
    LEFTOVER_RUNS = "stop_failed: {because}"
    FOREIGN_RUNS = "{found}"
    FOREIGN_ENDED = "the scheduler that hadelect did not start has ended"
    INACTIVE = "may not lead: {because}"
    ACTIVATED = "is activated, and may lead"
    PROBE_FAILED = "the probe of {scheduler} failed: {because}"
    PROBE_UNKNOWN = "the probe of {scheduler} gave no result: {because}"
    PROBE_PASSED = "{scheduler} passes its probe again"
    HANGS = "{scheduler} hangs: {failures} probes in a row failed ({because})"
    STUCK = "{scheduler} hangs: {because}"
    SERVES = "{scheduler} answers its users"
    IDS_VOID = (
        "the last changes may be lost: job ids {first} to {last} are void; lost jobs known: {jobs}"
    )
    LOSS_UNKNOWN = (
        "the last changes may be lost, and their job ids may be given again: the format of the"
        " state is unknown"
    )
    JOB_LOST = "job {job} is lost: user {user}, directory {directory}, script {script}"
    JOB_HARMED = "job {name} after the loss: {fate}, {state}"
    LOSS_SURVEYED = (
        "has checked the jobs after the loss of job ids {first} to {last}; repair commands in"
        " `{hadelect} lost`: {count}"
    )
    SERVICE_WARNING = "HAD_SCHEDULER: {because}"
    HOOK_FAILED = "{hook} failed: {because}"

    # The replicated state.
    REPLICATION = "{message}"  # Passes on a message of the replication daemon.
    COPY_WELL = "its copy of the state has no problem now (version: {version})"
    COPY_UNWELL = "{problem}"
    CAUGHT_UP = "it has the newest state, so it may lead again"
    START_WAITS = "the scheduler does not start yet: {because}"
    STATE_READY = "its state is ready after {took_ms} s (version: {version})"
    STATE_READY_WITH_LOSS = "its state is ready after {took_ms} s (version: {version}); {loss}"
    STATE_NOT_READY = "{scheduler} is not started, because its state is not ready: {because}"
    STATE_HANDED_OVER = "its last version of the state, {version}, has reached {successor}"
    STATE_NOT_HANDED_OVER = (
        "resigns, although its last changes may not have reached a standby: {because}; {at_risk}"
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
