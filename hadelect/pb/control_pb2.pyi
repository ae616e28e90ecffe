from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class StatusRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class StatusReply(_message.Message):
    __slots__ = ("pool", "leader", "term", "arbitration", "answered_by", "members", "warnings", "promise", "agreed", "paused", "replication", "service_address", "failures_left", "tagged", "notes", "activation", "notices", "has_notices", "shares_state")
    POOL_FIELD_NUMBER: _ClassVar[int]
    LEADER_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    ARBITRATION_FIELD_NUMBER: _ClassVar[int]
    ANSWERED_BY_FIELD_NUMBER: _ClassVar[int]
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    PROMISE_FIELD_NUMBER: _ClassVar[int]
    AGREED_FIELD_NUMBER: _ClassVar[int]
    PAUSED_FIELD_NUMBER: _ClassVar[int]
    REPLICATION_FIELD_NUMBER: _ClassVar[int]
    SERVICE_ADDRESS_FIELD_NUMBER: _ClassVar[int]
    FAILURES_LEFT_FIELD_NUMBER: _ClassVar[int]
    TAGGED_FIELD_NUMBER: _ClassVar[int]
    NOTES_FIELD_NUMBER: _ClassVar[int]
    ACTIVATION_FIELD_NUMBER: _ClassVar[int]
    NOTICES_FIELD_NUMBER: _ClassVar[int]
    HAS_NOTICES_FIELD_NUMBER: _ClassVar[int]
    SHARES_STATE_FIELD_NUMBER: _ClassVar[int]
    pool: str
    leader: str
    term: int
    arbitration: str
    answered_by: str
    members: _containers.RepeatedCompositeFieldContainer[MemberStatus]
    warnings: _containers.RepeatedScalarFieldContainer[str]
    promise: str
    agreed: Agreement
    paused: Hold
    replication: str
    service_address: str
    failures_left: int
    tagged: _containers.RepeatedCompositeFieldContainer[TaggedWarning]
    notes: _containers.RepeatedScalarFieldContainer[str]
    activation: Activation
    notices: _containers.RepeatedCompositeFieldContainer[Notice]
    has_notices: bool
    shares_state: bool
    def __init__(self, pool: _Optional[str] = ..., leader: _Optional[str] = ..., term: _Optional[int] = ..., arbitration: _Optional[str] = ..., answered_by: _Optional[str] = ..., members: _Optional[_Iterable[_Union[MemberStatus, _Mapping]]] = ..., warnings: _Optional[_Iterable[str]] = ..., promise: _Optional[str] = ..., agreed: _Optional[_Union[Agreement, _Mapping]] = ..., paused: _Optional[_Union[Hold, _Mapping]] = ..., replication: _Optional[str] = ..., service_address: _Optional[str] = ..., failures_left: _Optional[int] = ..., tagged: _Optional[_Iterable[_Union[TaggedWarning, _Mapping]]] = ..., notes: _Optional[_Iterable[str]] = ..., activation: _Optional[_Union[Activation, _Mapping]] = ..., notices: _Optional[_Iterable[_Union[Notice, _Mapping]]] = ..., has_notices: _Optional[bool] = ..., shares_state: _Optional[bool] = ...) -> None: ...

class Notice(_message.Message):
    __slots__ = ("name", "text", "member", "because", "is_note")
    NAME_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    BECAUSE_FIELD_NUMBER: _ClassVar[int]
    IS_NOTE_FIELD_NUMBER: _ClassVar[int]
    name: str
    text: str
    member: str
    because: str
    is_note: bool
    def __init__(self, name: _Optional[str] = ..., text: _Optional[str] = ..., member: _Optional[str] = ..., because: _Optional[str] = ..., is_note: _Optional[bool] = ...) -> None: ...

class Activation(_message.Message):
    __slots__ = ("stage", "home", "state_changed", "has_foreign_scheduler")
    class Stage(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        STAGE_ACTIVE: _ClassVar[Activation.Stage]
        STAGE_WAITING: _ClassVar[Activation.Stage]
        STAGE_CUTTING_OVER: _ClassVar[Activation.Stage]
        STAGE_DEACTIVATED: _ClassVar[Activation.Stage]
    STAGE_ACTIVE: Activation.Stage
    STAGE_WAITING: Activation.Stage
    STAGE_CUTTING_OVER: Activation.Stage
    STAGE_DEACTIVATED: Activation.Stage
    STAGE_FIELD_NUMBER: _ClassVar[int]
    HOME_FIELD_NUMBER: _ClassVar[int]
    STATE_CHANGED_FIELD_NUMBER: _ClassVar[int]
    HAS_FOREIGN_SCHEDULER_FIELD_NUMBER: _ClassVar[int]
    stage: Activation.Stage
    home: str
    state_changed: int
    has_foreign_scheduler: bool
    def __init__(self, stage: _Optional[_Union[Activation.Stage, str]] = ..., home: _Optional[str] = ..., state_changed: _Optional[int] = ..., has_foreign_scheduler: _Optional[bool] = ...) -> None: ...

class SetActivationRequest(_message.Message):
    __slots__ = ("member", "activation", "operator")
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    ACTIVATION_FIELD_NUMBER: _ClassVar[int]
    OPERATOR_FIELD_NUMBER: _ClassVar[int]
    member: str
    activation: Activation
    operator: str
    def __init__(self, member: _Optional[str] = ..., activation: _Optional[_Union[Activation, _Mapping]] = ..., operator: _Optional[str] = ...) -> None: ...

class TaggedWarning(_message.Message):
    __slots__ = ("kind", "text", "member", "because")
    class Kind(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        KIND_UNSPECIFIED: _ClassVar[TaggedWarning.Kind]
        KIND_HOLD: _ClassVar[TaggedWarning.Kind]
        KIND_NOBODY_FIT: _ClassVar[TaggedWarning.Kind]
        KIND_UNREACHABLE: _ClassVar[TaggedWarning.Kind]
    KIND_UNSPECIFIED: TaggedWarning.Kind
    KIND_HOLD: TaggedWarning.Kind
    KIND_NOBODY_FIT: TaggedWarning.Kind
    KIND_UNREACHABLE: TaggedWarning.Kind
    KIND_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    BECAUSE_FIELD_NUMBER: _ClassVar[int]
    kind: TaggedWarning.Kind
    text: str
    member: str
    because: str
    def __init__(self, kind: _Optional[_Union[TaggedWarning.Kind, str]] = ..., text: _Optional[str] = ..., member: _Optional[str] = ..., because: _Optional[str] = ...) -> None: ...

class Hold(_message.Message):
    __slots__ = ("holder", "untouched", "because", "since", "until", "asked_at")
    HOLDER_FIELD_NUMBER: _ClassVar[int]
    UNTOUCHED_FIELD_NUMBER: _ClassVar[int]
    BECAUSE_FIELD_NUMBER: _ClassVar[int]
    SINCE_FIELD_NUMBER: _ClassVar[int]
    UNTIL_FIELD_NUMBER: _ClassVar[int]
    ASKED_AT_FIELD_NUMBER: _ClassVar[int]
    holder: str
    untouched: bool
    because: str
    since: int
    until: int
    asked_at: int
    def __init__(self, holder: _Optional[str] = ..., untouched: _Optional[bool] = ..., because: _Optional[str] = ..., since: _Optional[int] = ..., until: _Optional[int] = ..., asked_at: _Optional[int] = ...) -> None: ...

class Agreement(_message.Message):
    __slots__ = ("term", "number", "changing", "now", "file")
    TERM_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    CHANGING_FIELD_NUMBER: _ClassVar[int]
    NOW_FIELD_NUMBER: _ClassVar[int]
    FILE_FIELD_NUMBER: _ClassVar[int]
    term: int
    number: int
    changing: bool
    now: PoolProposal
    file: PoolProposal
    def __init__(self, term: _Optional[int] = ..., number: _Optional[int] = ..., changing: _Optional[bool] = ..., now: _Optional[_Union[PoolProposal, _Mapping]] = ..., file: _Optional[_Union[PoolProposal, _Mapping]] = ...) -> None: ...

class PoolProposal(_message.Message):
    __slots__ = ("members", "witnesses", "lease_seconds")
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    WITNESSES_FIELD_NUMBER: _ClassVar[int]
    LEASE_SECONDS_FIELD_NUMBER: _ClassVar[int]
    members: _containers.RepeatedScalarFieldContainer[str]
    witnesses: _containers.RepeatedScalarFieldContainer[str]
    lease_seconds: float
    def __init__(self, members: _Optional[_Iterable[str]] = ..., witnesses: _Optional[_Iterable[str]] = ..., lease_seconds: _Optional[float] = ...) -> None: ...

class MemberStatus(_message.Message):
    __slots__ = ("member", "priority", "primary", "role", "reachable", "fit", "unfit_because", "drained", "term", "last_heard_seconds", "version", "config_digest", "witness", "controllee", "mute", "leader", "hears", "replica", "drained_because", "unready_because", "proved_at", "faults", "unfit_name", "unready_name", "fault_names", "lacks_votes_of", "too_few_voters")
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    PRIORITY_FIELD_NUMBER: _ClassVar[int]
    PRIMARY_FIELD_NUMBER: _ClassVar[int]
    ROLE_FIELD_NUMBER: _ClassVar[int]
    REACHABLE_FIELD_NUMBER: _ClassVar[int]
    FIT_FIELD_NUMBER: _ClassVar[int]
    UNFIT_BECAUSE_FIELD_NUMBER: _ClassVar[int]
    DRAINED_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    LAST_HEARD_SECONDS_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    CONFIG_DIGEST_FIELD_NUMBER: _ClassVar[int]
    WITNESS_FIELD_NUMBER: _ClassVar[int]
    CONTROLLEE_FIELD_NUMBER: _ClassVar[int]
    MUTE_FIELD_NUMBER: _ClassVar[int]
    LEADER_FIELD_NUMBER: _ClassVar[int]
    HEARS_FIELD_NUMBER: _ClassVar[int]
    REPLICA_FIELD_NUMBER: _ClassVar[int]
    DRAINED_BECAUSE_FIELD_NUMBER: _ClassVar[int]
    UNREADY_BECAUSE_FIELD_NUMBER: _ClassVar[int]
    PROVED_AT_FIELD_NUMBER: _ClassVar[int]
    FAULTS_FIELD_NUMBER: _ClassVar[int]
    UNFIT_NAME_FIELD_NUMBER: _ClassVar[int]
    UNREADY_NAME_FIELD_NUMBER: _ClassVar[int]
    FAULT_NAMES_FIELD_NUMBER: _ClassVar[int]
    LACKS_VOTES_OF_FIELD_NUMBER: _ClassVar[int]
    TOO_FEW_VOTERS_FIELD_NUMBER: _ClassVar[int]
    member: str
    priority: int
    primary: bool
    role: str
    reachable: bool
    fit: bool
    unfit_because: str
    drained: bool
    term: int
    last_heard_seconds: float
    version: str
    config_digest: str
    witness: bool
    controllee: ControlleeStatus
    mute: bool
    leader: str
    hears: _containers.RepeatedScalarFieldContainer[str]
    replica: ReplicaStatus
    drained_because: str
    unready_because: str
    proved_at: int
    faults: _containers.RepeatedScalarFieldContainer[str]
    unfit_name: str
    unready_name: str
    fault_names: _containers.RepeatedScalarFieldContainer[str]
    lacks_votes_of: _containers.RepeatedScalarFieldContainer[str]
    too_few_voters: bool
    def __init__(self, member: _Optional[str] = ..., priority: _Optional[int] = ..., primary: _Optional[bool] = ..., role: _Optional[str] = ..., reachable: _Optional[bool] = ..., fit: _Optional[bool] = ..., unfit_because: _Optional[str] = ..., drained: _Optional[bool] = ..., term: _Optional[int] = ..., last_heard_seconds: _Optional[float] = ..., version: _Optional[str] = ..., config_digest: _Optional[str] = ..., witness: _Optional[bool] = ..., controllee: _Optional[_Union[ControlleeStatus, _Mapping]] = ..., mute: _Optional[bool] = ..., leader: _Optional[str] = ..., hears: _Optional[_Iterable[str]] = ..., replica: _Optional[_Union[ReplicaStatus, _Mapping]] = ..., drained_because: _Optional[str] = ..., unready_because: _Optional[str] = ..., proved_at: _Optional[int] = ..., faults: _Optional[_Iterable[str]] = ..., unfit_name: _Optional[str] = ..., unready_name: _Optional[str] = ..., fault_names: _Optional[_Iterable[str]] = ..., lacks_votes_of: _Optional[_Iterable[str]] = ..., too_few_voters: _Optional[bool] = ...) -> None: ...

class ReplicaStatus(_message.Message):
    __slots__ = ("version", "digest", "lag_seconds", "known", "ready", "problem", "unreachable", "warnings", "fetched_percent", "problem_name", "warning_names", "unreachable_because", "needs_consent", "left_behind", "prepared_files")
    VERSION_FIELD_NUMBER: _ClassVar[int]
    DIGEST_FIELD_NUMBER: _ClassVar[int]
    LAG_SECONDS_FIELD_NUMBER: _ClassVar[int]
    KNOWN_FIELD_NUMBER: _ClassVar[int]
    READY_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    UNREACHABLE_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    FETCHED_PERCENT_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_NAME_FIELD_NUMBER: _ClassVar[int]
    WARNING_NAMES_FIELD_NUMBER: _ClassVar[int]
    UNREACHABLE_BECAUSE_FIELD_NUMBER: _ClassVar[int]
    NEEDS_CONSENT_FIELD_NUMBER: _ClassVar[int]
    LEFT_BEHIND_FIELD_NUMBER: _ClassVar[int]
    PREPARED_FILES_FIELD_NUMBER: _ClassVar[int]
    version: str
    digest: str
    lag_seconds: float
    known: str
    ready: bool
    problem: str
    unreachable: _containers.RepeatedScalarFieldContainer[str]
    warnings: _containers.RepeatedScalarFieldContainer[str]
    fetched_percent: int
    problem_name: str
    warning_names: _containers.RepeatedScalarFieldContainer[str]
    unreachable_because: _containers.RepeatedScalarFieldContainer[str]
    needs_consent: bool
    left_behind: _containers.RepeatedCompositeFieldContainer[LeftBehindStatus]
    prepared_files: int
    def __init__(self, version: _Optional[str] = ..., digest: _Optional[str] = ..., lag_seconds: _Optional[float] = ..., known: _Optional[str] = ..., ready: _Optional[bool] = ..., problem: _Optional[str] = ..., unreachable: _Optional[_Iterable[str]] = ..., warnings: _Optional[_Iterable[str]] = ..., fetched_percent: _Optional[int] = ..., problem_name: _Optional[str] = ..., warning_names: _Optional[_Iterable[str]] = ..., unreachable_because: _Optional[_Iterable[str]] = ..., needs_consent: _Optional[bool] = ..., left_behind: _Optional[_Iterable[_Union[LeftBehindStatus, _Mapping]]] = ..., prepared_files: _Optional[int] = ...) -> None: ...

class LeftBehindStatus(_message.Message):
    __slots__ = ("name", "path", "saved_at")
    NAME_FIELD_NUMBER: _ClassVar[int]
    PATH_FIELD_NUMBER: _ClassVar[int]
    SAVED_AT_FIELD_NUMBER: _ClassVar[int]
    name: str
    path: str
    saved_at: str
    def __init__(self, name: _Optional[str] = ..., path: _Optional[str] = ..., saved_at: _Optional[str] = ...) -> None: ...

class CheckStatus(_message.Message):
    __slots__ = ("state", "failures", "because")
    STATE_FIELD_NUMBER: _ClassVar[int]
    FAILURES_FIELD_NUMBER: _ClassVar[int]
    BECAUSE_FIELD_NUMBER: _ClassVar[int]
    state: str
    failures: int
    because: str
    def __init__(self, state: _Optional[str] = ..., failures: _Optional[int] = ..., because: _Optional[str] = ...) -> None: ...

class ControlleeStatus(_message.Message):
    __slots__ = ("name", "state", "pid", "since", "restarts", "check")
    NAME_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    PID_FIELD_NUMBER: _ClassVar[int]
    SINCE_FIELD_NUMBER: _ClassVar[int]
    RESTARTS_FIELD_NUMBER: _ClassVar[int]
    CHECK_FIELD_NUMBER: _ClassVar[int]
    name: str
    state: str
    pid: int
    since: str
    restarts: int
    check: CheckStatus
    def __init__(self, name: _Optional[str] = ..., state: _Optional[str] = ..., pid: _Optional[int] = ..., since: _Optional[str] = ..., restarts: _Optional[int] = ..., check: _Optional[_Union[CheckStatus, _Mapping]] = ...) -> None: ...

class HandoverRequest(_message.Message):
    __slots__ = ("to", "dry_run", "wait_seconds", "reason", "operator", "force", "even_if_not_ready")
    TO_FIELD_NUMBER: _ClassVar[int]
    DRY_RUN_FIELD_NUMBER: _ClassVar[int]
    WAIT_SECONDS_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    OPERATOR_FIELD_NUMBER: _ClassVar[int]
    FORCE_FIELD_NUMBER: _ClassVar[int]
    EVEN_IF_NOT_READY_FIELD_NUMBER: _ClassVar[int]
    to: str
    dry_run: bool
    wait_seconds: float
    reason: str
    operator: str
    force: bool
    even_if_not_ready: bool
    def __init__(self, to: _Optional[str] = ..., dry_run: _Optional[bool] = ..., wait_seconds: _Optional[float] = ..., reason: _Optional[str] = ..., operator: _Optional[str] = ..., force: _Optional[bool] = ..., even_if_not_ready: _Optional[bool] = ...) -> None: ...

class DrainRequest(_message.Message):
    __slots__ = ("member", "undrain", "reason", "operator", "force")
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    UNDRAIN_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    OPERATOR_FIELD_NUMBER: _ClassVar[int]
    FORCE_FIELD_NUMBER: _ClassVar[int]
    member: str
    undrain: bool
    reason: str
    operator: str
    force: bool
    def __init__(self, member: _Optional[str] = ..., undrain: _Optional[bool] = ..., reason: _Optional[str] = ..., operator: _Optional[str] = ..., force: _Optional[bool] = ...) -> None: ...

class RetryRequest(_message.Message):
    __slots__ = ("member", "reason", "operator")
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    OPERATOR_FIELD_NUMBER: _ClassVar[int]
    member: str
    reason: str
    operator: str
    def __init__(self, member: _Optional[str] = ..., reason: _Optional[str] = ..., operator: _Optional[str] = ...) -> None: ...

class ChangeMembersRequest(_message.Message):
    __slots__ = ("members", "witnesses", "seen_term", "seen_number", "force", "dry_run", "reason", "operator", "lease_seconds", "lost")
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    WITNESSES_FIELD_NUMBER: _ClassVar[int]
    SEEN_TERM_FIELD_NUMBER: _ClassVar[int]
    SEEN_NUMBER_FIELD_NUMBER: _ClassVar[int]
    FORCE_FIELD_NUMBER: _ClassVar[int]
    DRY_RUN_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    OPERATOR_FIELD_NUMBER: _ClassVar[int]
    LEASE_SECONDS_FIELD_NUMBER: _ClassVar[int]
    LOST_FIELD_NUMBER: _ClassVar[int]
    members: _containers.RepeatedScalarFieldContainer[str]
    witnesses: _containers.RepeatedScalarFieldContainer[str]
    seen_term: int
    seen_number: int
    force: bool
    dry_run: bool
    reason: str
    operator: str
    lease_seconds: float
    lost: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, members: _Optional[_Iterable[str]] = ..., witnesses: _Optional[_Iterable[str]] = ..., seen_term: _Optional[int] = ..., seen_number: _Optional[int] = ..., force: _Optional[bool] = ..., dry_run: _Optional[bool] = ..., reason: _Optional[str] = ..., operator: _Optional[str] = ..., lease_seconds: _Optional[float] = ..., lost: _Optional[_Iterable[str]] = ...) -> None: ...

class HoldRequest(_message.Message):
    __slots__ = ("begin", "untouched", "seconds", "lost", "reason", "operator", "absent", "dry_run", "holder")
    BEGIN_FIELD_NUMBER: _ClassVar[int]
    UNTOUCHED_FIELD_NUMBER: _ClassVar[int]
    SECONDS_FIELD_NUMBER: _ClassVar[int]
    LOST_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    OPERATOR_FIELD_NUMBER: _ClassVar[int]
    ABSENT_FIELD_NUMBER: _ClassVar[int]
    DRY_RUN_FIELD_NUMBER: _ClassVar[int]
    HOLDER_FIELD_NUMBER: _ClassVar[int]
    begin: bool
    untouched: bool
    seconds: int
    lost: str
    reason: str
    operator: str
    absent: _containers.RepeatedScalarFieldContainer[str]
    dry_run: bool
    holder: str
    def __init__(self, begin: _Optional[bool] = ..., untouched: _Optional[bool] = ..., seconds: _Optional[int] = ..., lost: _Optional[str] = ..., reason: _Optional[str] = ..., operator: _Optional[str] = ..., absent: _Optional[_Iterable[str]] = ..., dry_run: _Optional[bool] = ..., holder: _Optional[str] = ...) -> None: ...

class RestartRequest(_message.Message):
    __slots__ = ("member", "reason", "operator", "wait_seconds", "force")
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    OPERATOR_FIELD_NUMBER: _ClassVar[int]
    WAIT_SECONDS_FIELD_NUMBER: _ClassVar[int]
    FORCE_FIELD_NUMBER: _ClassVar[int]
    member: str
    reason: str
    operator: str
    wait_seconds: float
    force: bool
    def __init__(self, member: _Optional[str] = ..., reason: _Optional[str] = ..., operator: _Optional[str] = ..., wait_seconds: _Optional[float] = ..., force: _Optional[bool] = ...) -> None: ...

class RestoreStateRequest(_message.Message):
    __slots__ = ("name", "member", "may_stop", "cancel", "reason", "operator", "is_backup", "next_job_id", "unsaved", "asks_in_pause")
    NAME_FIELD_NUMBER: _ClassVar[int]
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    MAY_STOP_FIELD_NUMBER: _ClassVar[int]
    CANCEL_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    OPERATOR_FIELD_NUMBER: _ClassVar[int]
    IS_BACKUP_FIELD_NUMBER: _ClassVar[int]
    NEXT_JOB_ID_FIELD_NUMBER: _ClassVar[int]
    UNSAVED_FIELD_NUMBER: _ClassVar[int]
    ASKS_IN_PAUSE_FIELD_NUMBER: _ClassVar[int]
    name: str
    member: str
    may_stop: bool
    cancel: bool
    reason: str
    operator: str
    is_backup: bool
    next_job_id: int
    unsaved: bool
    asks_in_pause: bool
    def __init__(self, name: _Optional[str] = ..., member: _Optional[str] = ..., may_stop: _Optional[bool] = ..., cancel: _Optional[bool] = ..., reason: _Optional[str] = ..., operator: _Optional[str] = ..., is_backup: _Optional[bool] = ..., next_job_id: _Optional[int] = ..., unsaved: _Optional[bool] = ..., asks_in_pause: _Optional[bool] = ...) -> None: ...

class DrillRequest(_message.Message):
    __slots__ = ("id", "member", "step", "seconds", "home", "proved", "operator", "failed")
    class Step(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        UNSPECIFIED: _ClassVar[DrillRequest.Step]
        JOIN: _ClassVar[DrillRequest.Step]
        SAVE: _ClassVar[DrillRequest.Step]
        RUNS: _ClassVar[DrillRequest.Step]
        IS_WELL: _ClassVar[DrillRequest.Step]
        STAYS: _ClassVar[DrillRequest.Step]
        LEAVE: _ClassVar[DrillRequest.Step]
        QUERY: _ClassVar[DrillRequest.Step]
    UNSPECIFIED: DrillRequest.Step
    JOIN: DrillRequest.Step
    SAVE: DrillRequest.Step
    RUNS: DrillRequest.Step
    IS_WELL: DrillRequest.Step
    STAYS: DrillRequest.Step
    LEAVE: DrillRequest.Step
    QUERY: DrillRequest.Step
    class ProvedEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    class FailedEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    ID_FIELD_NUMBER: _ClassVar[int]
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    STEP_FIELD_NUMBER: _ClassVar[int]
    SECONDS_FIELD_NUMBER: _ClassVar[int]
    HOME_FIELD_NUMBER: _ClassVar[int]
    PROVED_FIELD_NUMBER: _ClassVar[int]
    OPERATOR_FIELD_NUMBER: _ClassVar[int]
    FAILED_FIELD_NUMBER: _ClassVar[int]
    id: str
    member: str
    step: DrillRequest.Step
    seconds: float
    home: str
    proved: _containers.ScalarMap[str, int]
    operator: str
    failed: _containers.ScalarMap[str, int]
    def __init__(self, id: _Optional[str] = ..., member: _Optional[str] = ..., step: _Optional[_Union[DrillRequest.Step, str]] = ..., seconds: _Optional[float] = ..., home: _Optional[str] = ..., proved: _Optional[_Mapping[str, int]] = ..., operator: _Optional[str] = ..., failed: _Optional[_Mapping[str, int]] = ...) -> None: ...

class ReloadRequest(_message.Message):
    __slots__ = ("operator",)
    OPERATOR_FIELD_NUMBER: _ClassVar[int]
    operator: str
    def __init__(self, operator: _Optional[str] = ...) -> None: ...

class ReloadReply(_message.Message):
    __slots__ = ("ok", "variables", "problems", "warnings", "taken_by_had")
    OK_FIELD_NUMBER: _ClassVar[int]
    VARIABLES_FIELD_NUMBER: _ClassVar[int]
    PROBLEMS_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    TAKEN_BY_HAD_FIELD_NUMBER: _ClassVar[int]
    ok: bool
    variables: _containers.RepeatedCompositeFieldContainer[ReloadedVariable]
    problems: _containers.RepeatedScalarFieldContainer[str]
    warnings: _containers.RepeatedScalarFieldContainer[str]
    taken_by_had: bool
    def __init__(self, ok: _Optional[bool] = ..., variables: _Optional[_Iterable[_Union[ReloadedVariable, _Mapping]]] = ..., problems: _Optional[_Iterable[str]] = ..., warnings: _Optional[_Iterable[str]] = ..., taken_by_had: _Optional[bool] = ...) -> None: ...

class ReloadedVariable(_message.Message):
    __slots__ = ("name", "old", "new", "outcome", "remedy")
    NAME_FIELD_NUMBER: _ClassVar[int]
    OLD_FIELD_NUMBER: _ClassVar[int]
    NEW_FIELD_NUMBER: _ClassVar[int]
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    REMEDY_FIELD_NUMBER: _ClassVar[int]
    name: str
    old: str
    new: str
    outcome: str
    remedy: str
    def __init__(self, name: _Optional[str] = ..., old: _Optional[str] = ..., new: _Optional[str] = ..., outcome: _Optional[str] = ..., remedy: _Optional[str] = ...) -> None: ...

class CommandReply(_message.Message):
    __slots__ = ("ok", "text", "leader", "late", "paused", "needs_consent", "warning", "successor_is_unable", "killed", "consent_is_optional")
    OK_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    LEADER_FIELD_NUMBER: _ClassVar[int]
    LATE_FIELD_NUMBER: _ClassVar[int]
    PAUSED_FIELD_NUMBER: _ClassVar[int]
    NEEDS_CONSENT_FIELD_NUMBER: _ClassVar[int]
    WARNING_FIELD_NUMBER: _ClassVar[int]
    SUCCESSOR_IS_UNABLE_FIELD_NUMBER: _ClassVar[int]
    KILLED_FIELD_NUMBER: _ClassVar[int]
    CONSENT_IS_OPTIONAL_FIELD_NUMBER: _ClassVar[int]
    ok: bool
    text: str
    leader: str
    late: bool
    paused: str
    needs_consent: bool
    warning: str
    successor_is_unable: bool
    killed: str
    consent_is_optional: bool
    def __init__(self, ok: _Optional[bool] = ..., text: _Optional[str] = ..., leader: _Optional[str] = ..., late: _Optional[bool] = ..., paused: _Optional[str] = ..., needs_consent: _Optional[bool] = ..., warning: _Optional[str] = ..., successor_is_unable: _Optional[bool] = ..., killed: _Optional[str] = ..., consent_is_optional: _Optional[bool] = ...) -> None: ...

class ExplainRequest(_message.Message):
    __slots__ = ("member",)
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    member: str
    def __init__(self, member: _Optional[str] = ...) -> None: ...

class ExplainReply(_message.Message):
    __slots__ = ("member", "answered_by", "role", "term", "leader", "lines")
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    ANSWERED_BY_FIELD_NUMBER: _ClassVar[int]
    ROLE_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    LEADER_FIELD_NUMBER: _ClassVar[int]
    LINES_FIELD_NUMBER: _ClassVar[int]
    member: str
    answered_by: str
    role: str
    term: int
    leader: str
    lines: _containers.RepeatedCompositeFieldContainer[ReasonLine]
    def __init__(self, member: _Optional[str] = ..., answered_by: _Optional[str] = ..., role: _Optional[str] = ..., term: _Optional[int] = ..., leader: _Optional[str] = ..., lines: _Optional[_Iterable[_Union[ReasonLine, _Mapping]]] = ...) -> None: ...

class ReasonLine(_message.Message):
    __slots__ = ("topic", "text", "holds_back", "facts")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    HOLDS_BACK_FIELD_NUMBER: _ClassVar[int]
    FACTS_FIELD_NUMBER: _ClassVar[int]
    topic: str
    text: str
    holds_back: bool
    facts: _containers.RepeatedCompositeFieldContainer[Fact]
    def __init__(self, topic: _Optional[str] = ..., text: _Optional[str] = ..., holds_back: _Optional[bool] = ..., facts: _Optional[_Iterable[_Union[Fact, _Mapping]]] = ...) -> None: ...

class Fact(_message.Message):
    __slots__ = ("name", "text", "count", "number", "truth")
    NAME_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    TRUTH_FIELD_NUMBER: _ClassVar[int]
    name: str
    text: str
    count: int
    number: float
    truth: bool
    def __init__(self, name: _Optional[str] = ..., text: _Optional[str] = ..., count: _Optional[int] = ..., number: _Optional[float] = ..., truth: _Optional[bool] = ...) -> None: ...

class HistoryRequest(_message.Message):
    __slots__ = ("cursor", "since", "member", "sender")
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    SINCE_FIELD_NUMBER: _ClassVar[int]
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    SENDER_FIELD_NUMBER: _ClassVar[int]
    cursor: str
    since: str
    member: str
    sender: str
    def __init__(self, cursor: _Optional[str] = ..., since: _Optional[str] = ..., member: _Optional[str] = ..., sender: _Optional[str] = ...) -> None: ...

class HistoryReply(_message.Message):
    __slots__ = ("member", "lines", "cursor", "more", "damaged", "half_written", "wall_clock", "withheld")
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    LINES_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    MORE_FIELD_NUMBER: _ClassVar[int]
    DAMAGED_FIELD_NUMBER: _ClassVar[int]
    HALF_WRITTEN_FIELD_NUMBER: _ClassVar[int]
    WALL_CLOCK_FIELD_NUMBER: _ClassVar[int]
    WITHHELD_FIELD_NUMBER: _ClassVar[int]
    member: str
    lines: _containers.RepeatedScalarFieldContainer[str]
    cursor: str
    more: bool
    damaged: int
    half_written: bool
    wall_clock: float
    withheld: bool
    def __init__(self, member: _Optional[str] = ..., lines: _Optional[_Iterable[str]] = ..., cursor: _Optional[str] = ..., more: _Optional[bool] = ..., damaged: _Optional[int] = ..., half_written: _Optional[bool] = ..., wall_clock: _Optional[float] = ..., withheld: _Optional[bool] = ...) -> None: ...
