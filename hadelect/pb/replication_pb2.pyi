from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Acceptance(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    ACCEPTANCE_UNSPECIFIED: _ClassVar[Acceptance]
    ACCEPTANCE_LOSS: _ClassVar[Acceptance]
    ACCEPTANCE_EMPTY_STATE: _ClassVar[Acceptance]
    ACCEPTANCE_UNSAVED: _ClassVar[Acceptance]
    ACCEPTANCE_DIRECTORY: _ClassVar[Acceptance]

class Kind(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    KIND_UNSPECIFIED: _ClassVar[Kind]
    KIND_FILE: _ClassVar[Kind]
    KIND_DIRECTORY: _ClassVar[Kind]
    KIND_SYMLINK: _ClassVar[Kind]
    KIND_GONE: _ClassVar[Kind]
ACCEPTANCE_UNSPECIFIED: Acceptance
ACCEPTANCE_LOSS: Acceptance
ACCEPTANCE_EMPTY_STATE: Acceptance
ACCEPTANCE_UNSAVED: Acceptance
ACCEPTANCE_DIRECTORY: Acceptance
KIND_UNSPECIFIED: Kind
KIND_FILE: Kind
KIND_DIRECTORY: Kind
KIND_SYMLINK: Kind
KIND_GONE: Kind

class Version(_message.Message):
    __slots__ = ("term", "sequence", "digest")
    TERM_FIELD_NUMBER: _ClassVar[int]
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    DIGEST_FIELD_NUMBER: _ClassVar[int]
    term: int
    sequence: int
    digest: str
    def __init__(self, term: _Optional[int] = ..., sequence: _Optional[int] = ..., digest: _Optional[str] = ...) -> None: ...

class End(_message.Message):
    __slots__ = ("term", "sequence", "store")
    TERM_FIELD_NUMBER: _ClassVar[int]
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    STORE_FIELD_NUMBER: _ClassVar[int]
    term: int
    sequence: int
    store: int
    def __init__(self, term: _Optional[int] = ..., sequence: _Optional[int] = ..., store: _Optional[int] = ...) -> None: ...

class Line(_message.Message):
    __slots__ = ("version", "ends", "store", "last_break", "origin")
    VERSION_FIELD_NUMBER: _ClassVar[int]
    ENDS_FIELD_NUMBER: _ClassVar[int]
    STORE_FIELD_NUMBER: _ClassVar[int]
    LAST_BREAK_FIELD_NUMBER: _ClassVar[int]
    ORIGIN_FIELD_NUMBER: _ClassVar[int]
    version: Version
    ends: _containers.RepeatedCompositeFieldContainer[End]
    store: int
    last_break: Break
    origin: Origin
    def __init__(self, version: _Optional[_Union[Version, _Mapping]] = ..., ends: _Optional[_Iterable[_Union[End, _Mapping]]] = ..., store: _Optional[int] = ..., last_break: _Optional[_Union[Break, _Mapping]] = ..., origin: _Optional[_Union[Origin, _Mapping]] = ...) -> None: ...

class Origin(_message.Message):
    __slots__ = ("state_id", "replaces")
    STATE_ID_FIELD_NUMBER: _ClassVar[int]
    REPLACES_FIELD_NUMBER: _ClassVar[int]
    state_id: str
    replaces: int
    def __init__(self, state_id: _Optional[str] = ..., replaces: _Optional[int] = ...) -> None: ...

class StateMark(_message.Message):
    __slots__ = ("term", "number", "state_id")
    TERM_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    STATE_ID_FIELD_NUMBER: _ClassVar[int]
    term: int
    number: int
    state_id: str
    def __init__(self, term: _Optional[int] = ..., number: _Optional[int] = ..., state_id: _Optional[str] = ...) -> None: ...

class Break(_message.Message):
    __slots__ = ("term", "sequence", "cause")
    TERM_FIELD_NUMBER: _ClassVar[int]
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    term: int
    sequence: int
    cause: str
    def __init__(self, term: _Optional[int] = ..., sequence: _Optional[int] = ..., cause: _Optional[str] = ...) -> None: ...

class Replica(_message.Message):
    __slots__ = ("version", "known", "ready", "lag_ms", "problem", "led", "unreachable", "warnings", "fetched_percent", "forgotten_term", "hindrance", "state_id", "problem_name", "warning_names", "needs_consent", "link_warning", "left_behind", "prepared_files")
    VERSION_FIELD_NUMBER: _ClassVar[int]
    KNOWN_FIELD_NUMBER: _ClassVar[int]
    READY_FIELD_NUMBER: _ClassVar[int]
    LAG_MS_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    LED_FIELD_NUMBER: _ClassVar[int]
    UNREACHABLE_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    FETCHED_PERCENT_FIELD_NUMBER: _ClassVar[int]
    FORGOTTEN_TERM_FIELD_NUMBER: _ClassVar[int]
    HINDRANCE_FIELD_NUMBER: _ClassVar[int]
    STATE_ID_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_NAME_FIELD_NUMBER: _ClassVar[int]
    WARNING_NAMES_FIELD_NUMBER: _ClassVar[int]
    NEEDS_CONSENT_FIELD_NUMBER: _ClassVar[int]
    LINK_WARNING_FIELD_NUMBER: _ClassVar[int]
    LEFT_BEHIND_FIELD_NUMBER: _ClassVar[int]
    PREPARED_FILES_FIELD_NUMBER: _ClassVar[int]
    version: Version
    known: Version
    ready: bool
    lag_ms: int
    problem: str
    led: int
    unreachable: _containers.RepeatedCompositeFieldContainer[Unreachable]
    warnings: _containers.RepeatedScalarFieldContainer[str]
    fetched_percent: int
    forgotten_term: int
    hindrance: str
    state_id: str
    problem_name: str
    warning_names: _containers.RepeatedScalarFieldContainer[str]
    needs_consent: bool
    link_warning: str
    left_behind: _containers.RepeatedCompositeFieldContainer[LeftBehind]
    prepared_files: int
    def __init__(self, version: _Optional[_Union[Version, _Mapping]] = ..., known: _Optional[_Union[Version, _Mapping]] = ..., ready: _Optional[bool] = ..., lag_ms: _Optional[int] = ..., problem: _Optional[str] = ..., led: _Optional[int] = ..., unreachable: _Optional[_Iterable[_Union[Unreachable, _Mapping]]] = ..., warnings: _Optional[_Iterable[str]] = ..., fetched_percent: _Optional[int] = ..., forgotten_term: _Optional[int] = ..., hindrance: _Optional[str] = ..., state_id: _Optional[str] = ..., problem_name: _Optional[str] = ..., warning_names: _Optional[_Iterable[str]] = ..., needs_consent: _Optional[bool] = ..., link_warning: _Optional[str] = ..., left_behind: _Optional[_Iterable[_Union[LeftBehind, _Mapping]]] = ..., prepared_files: _Optional[int] = ...) -> None: ...

class LeftBehind(_message.Message):
    __slots__ = ("name", "path", "saved_at")
    NAME_FIELD_NUMBER: _ClassVar[int]
    PATH_FIELD_NUMBER: _ClassVar[int]
    SAVED_AT_FIELD_NUMBER: _ClassVar[int]
    name: str
    path: str
    saved_at: int
    def __init__(self, name: _Optional[str] = ..., path: _Optional[str] = ..., saved_at: _Optional[int] = ...) -> None: ...

class Unreachable(_message.Message):
    __slots__ = ("member", "because")
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    BECAUSE_FIELD_NUMBER: _ClassVar[int]
    member: str
    because: str
    def __init__(self, member: _Optional[str] = ..., because: _Optional[str] = ...) -> None: ...

class FromHad(_message.Message):
    __slots__ = ("pool", "member", "protocol", "told", "prepare", "flush", "cancel", "daemons", "compare")
    POOL_FIELD_NUMBER: _ClassVar[int]
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    PROTOCOL_FIELD_NUMBER: _ClassVar[int]
    TOLD_FIELD_NUMBER: _ClassVar[int]
    PREPARE_FIELD_NUMBER: _ClassVar[int]
    FLUSH_FIELD_NUMBER: _ClassVar[int]
    CANCEL_FIELD_NUMBER: _ClassVar[int]
    DAEMONS_FIELD_NUMBER: _ClassVar[int]
    COMPARE_FIELD_NUMBER: _ClassVar[int]
    pool: str
    member: str
    protocol: int
    told: Told
    prepare: Prepare
    flush: Flush
    cancel: Cancel
    daemons: Daemons
    compare: Compare
    def __init__(self, pool: _Optional[str] = ..., member: _Optional[str] = ..., protocol: _Optional[int] = ..., told: _Optional[_Union[Told, _Mapping]] = ..., prepare: _Optional[_Union[Prepare, _Mapping]] = ..., flush: _Optional[_Union[Flush, _Mapping]] = ..., cancel: _Optional[_Union[Cancel, _Mapping]] = ..., daemons: _Optional[_Union[Daemons, _Mapping]] = ..., compare: _Optional[_Union[Compare, _Mapping]] = ...) -> None: ...

class Daemons(_message.Message):
    __slots__ = ("daemons",)
    DAEMONS_FIELD_NUMBER: _ClassVar[int]
    daemons: _containers.RepeatedCompositeFieldContainer[Daemon]
    def __init__(self, daemons: _Optional[_Iterable[_Union[Daemon, _Mapping]]] = ...) -> None: ...

class Daemon(_message.Message):
    __slots__ = ("member", "seat", "address")
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    SEAT_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    member: str
    seat: int
    address: str
    def __init__(self, member: _Optional[str] = ..., seat: _Optional[int] = ..., address: _Optional[str] = ...) -> None: ...

class Told(_message.Message):
    __slots__ = ("leader", "term", "leads", "started", "stopped", "since", "leaving", "mark", "is_certain", "planned_end", "unflushed", "has_only_tried", "stopped_on_purpose", "left_early")
    LEADER_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    LEADS_FIELD_NUMBER: _ClassVar[int]
    STARTED_FIELD_NUMBER: _ClassVar[int]
    STOPPED_FIELD_NUMBER: _ClassVar[int]
    SINCE_FIELD_NUMBER: _ClassVar[int]
    LEAVING_FIELD_NUMBER: _ClassVar[int]
    MARK_FIELD_NUMBER: _ClassVar[int]
    IS_CERTAIN_FIELD_NUMBER: _ClassVar[int]
    PLANNED_END_FIELD_NUMBER: _ClassVar[int]
    UNFLUSHED_FIELD_NUMBER: _ClassVar[int]
    HAS_ONLY_TRIED_FIELD_NUMBER: _ClassVar[int]
    STOPPED_ON_PURPOSE_FIELD_NUMBER: _ClassVar[int]
    LEFT_EARLY_FIELD_NUMBER: _ClassVar[int]
    leader: str
    term: int
    leads: bool
    started: bool
    stopped: bool
    since: int
    leaving: bool
    mark: StateMark
    is_certain: bool
    planned_end: int
    unflushed: int
    has_only_tried: bool
    stopped_on_purpose: int
    left_early: bool
    def __init__(self, leader: _Optional[str] = ..., term: _Optional[int] = ..., leads: _Optional[bool] = ..., started: _Optional[bool] = ..., stopped: _Optional[bool] = ..., since: _Optional[int] = ..., leaving: _Optional[bool] = ..., mark: _Optional[_Union[StateMark, _Mapping]] = ..., is_certain: _Optional[bool] = ..., planned_end: _Optional[int] = ..., unflushed: _Optional[int] = ..., has_only_tried: _Optional[bool] = ..., stopped_on_purpose: _Optional[int] = ..., left_early: _Optional[bool] = ...) -> None: ...

class Prepare(_message.Message):
    __slots__ = ("id", "term", "known", "after", "rival_at")
    ID_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    KNOWN_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    RIVAL_AT_FIELD_NUMBER: _ClassVar[int]
    id: int
    term: int
    known: Version
    after: int
    rival_at: int
    def __init__(self, id: _Optional[int] = ..., term: _Optional[int] = ..., known: _Optional[_Union[Version, _Mapping]] = ..., after: _Optional[int] = ..., rival_at: _Optional[int] = ...) -> None: ...

class Flush(_message.Message):
    __slots__ = ("id", "term", "successor", "patience_ms")
    ID_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    SUCCESSOR_FIELD_NUMBER: _ClassVar[int]
    PATIENCE_MS_FIELD_NUMBER: _ClassVar[int]
    id: int
    term: int
    successor: str
    patience_ms: int
    def __init__(self, id: _Optional[int] = ..., term: _Optional[int] = ..., successor: _Optional[str] = ..., patience_ms: _Optional[int] = ...) -> None: ...

class Compare(_message.Message):
    __slots__ = ("id",)
    ID_FIELD_NUMBER: _ClassVar[int]
    id: int
    def __init__(self, id: _Optional[int] = ...) -> None: ...

class Cancel(_message.Message):
    __slots__ = ("id",)
    ID_FIELD_NUMBER: _ClassVar[int]
    id: int
    def __init__(self, id: _Optional[int] = ...) -> None: ...

class ToHad(_message.Message):
    __slots__ = ("replica", "done", "failed", "counts", "said")
    REPLICA_FIELD_NUMBER: _ClassVar[int]
    DONE_FIELD_NUMBER: _ClassVar[int]
    FAILED_FIELD_NUMBER: _ClassVar[int]
    COUNTS_FIELD_NUMBER: _ClassVar[int]
    SAID_FIELD_NUMBER: _ClassVar[int]
    replica: Replica
    done: Done
    failed: Failed
    counts: Counts
    said: Said
    def __init__(self, replica: _Optional[_Union[Replica, _Mapping]] = ..., done: _Optional[_Union[Done, _Mapping]] = ..., failed: _Optional[_Union[Failed, _Mapping]] = ..., counts: _Optional[_Union[Counts, _Mapping]] = ..., said: _Optional[_Union[Said, _Mapping]] = ...) -> None: ...

class Said(_message.Message):
    __slots__ = ("because", "warning")
    BECAUSE_FIELD_NUMBER: _ClassVar[int]
    WARNING_FIELD_NUMBER: _ClassVar[int]
    because: str
    warning: bool
    def __init__(self, because: _Optional[str] = ..., warning: _Optional[bool] = ...) -> None: ...

class Done(_message.Message):
    __slots__ = ("id", "because")
    ID_FIELD_NUMBER: _ClassVar[int]
    BECAUSE_FIELD_NUMBER: _ClassVar[int]
    id: int
    because: str
    def __init__(self, id: _Optional[int] = ..., because: _Optional[str] = ...) -> None: ...

class Failed(_message.Message):
    __slots__ = ("id", "because")
    ID_FIELD_NUMBER: _ClassVar[int]
    BECAUSE_FIELD_NUMBER: _ClassVar[int]
    id: int
    because: str
    def __init__(self, id: _Optional[int] = ..., because: _Optional[str] = ...) -> None: ...

class Counts(_message.Message):
    __slots__ = ("bytes_in", "bytes_out", "conflicts", "asides", "refused", "alarming_asides")
    class RefusedEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    BYTES_IN_FIELD_NUMBER: _ClassVar[int]
    BYTES_OUT_FIELD_NUMBER: _ClassVar[int]
    CONFLICTS_FIELD_NUMBER: _ClassVar[int]
    ASIDES_FIELD_NUMBER: _ClassVar[int]
    REFUSED_FIELD_NUMBER: _ClassVar[int]
    ALARMING_ASIDES_FIELD_NUMBER: _ClassVar[int]
    bytes_in: int
    bytes_out: int
    conflicts: int
    asides: int
    refused: _containers.ScalarMap[str, int]
    alarming_asides: int
    def __init__(self, bytes_in: _Optional[int] = ..., bytes_out: _Optional[int] = ..., conflicts: _Optional[int] = ..., asides: _Optional[int] = ..., refused: _Optional[_Mapping[str, int]] = ..., alarming_asides: _Optional[int] = ...) -> None: ...

class ReloadDaemonRequest(_message.Message):
    __slots__ = ("operator",)
    OPERATOR_FIELD_NUMBER: _ClassVar[int]
    operator: str
    def __init__(self, operator: _Optional[str] = ...) -> None: ...

class ReloadDaemonReply(_message.Message):
    __slots__ = ("problems", "changes", "values")
    class ValuesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: bytes
        def __init__(self, key: _Optional[str] = ..., value: _Optional[bytes] = ...) -> None: ...
    PROBLEMS_FIELD_NUMBER: _ClassVar[int]
    CHANGES_FIELD_NUMBER: _ClassVar[int]
    VALUES_FIELD_NUMBER: _ClassVar[int]
    problems: _containers.RepeatedScalarFieldContainer[str]
    changes: _containers.RepeatedCompositeFieldContainer[DaemonChange]
    values: _containers.ScalarMap[str, bytes]
    def __init__(self, problems: _Optional[_Iterable[str]] = ..., changes: _Optional[_Iterable[_Union[DaemonChange, _Mapping]]] = ..., values: _Optional[_Mapping[str, bytes]] = ...) -> None: ...

class DaemonChange(_message.Message):
    __slots__ = ("name", "old", "new", "needs_restart")
    NAME_FIELD_NUMBER: _ClassVar[int]
    OLD_FIELD_NUMBER: _ClassVar[int]
    NEW_FIELD_NUMBER: _ClassVar[int]
    NEEDS_RESTART_FIELD_NUMBER: _ClassVar[int]
    name: str
    old: str
    new: str
    needs_restart: bool
    def __init__(self, name: _Optional[str] = ..., old: _Optional[str] = ..., new: _Optional[str] = ..., needs_restart: _Optional[bool] = ...) -> None: ...

class StateRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class StateReply(_message.Message):
    __slots__ = ("pool", "member", "leader", "term", "leads", "roots", "replica", "versions", "asides", "peers", "progress", "warnings", "work_done")
    POOL_FIELD_NUMBER: _ClassVar[int]
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    LEADER_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    LEADS_FIELD_NUMBER: _ClassVar[int]
    ROOTS_FIELD_NUMBER: _ClassVar[int]
    REPLICA_FIELD_NUMBER: _ClassVar[int]
    VERSIONS_FIELD_NUMBER: _ClassVar[int]
    ASIDES_FIELD_NUMBER: _ClassVar[int]
    PEERS_FIELD_NUMBER: _ClassVar[int]
    PROGRESS_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    WORK_DONE_FIELD_NUMBER: _ClassVar[int]
    pool: str
    member: str
    leader: str
    term: int
    leads: bool
    roots: _containers.RepeatedScalarFieldContainer[str]
    replica: Replica
    versions: _containers.RepeatedCompositeFieldContainer[KeptVersion]
    asides: _containers.RepeatedCompositeFieldContainer[KeptAside]
    peers: _containers.RepeatedCompositeFieldContainer[PeerState]
    progress: Progress
    warnings: _containers.RepeatedScalarFieldContainer[str]
    work_done: int
    def __init__(self, pool: _Optional[str] = ..., member: _Optional[str] = ..., leader: _Optional[str] = ..., term: _Optional[int] = ..., leads: _Optional[bool] = ..., roots: _Optional[_Iterable[str]] = ..., replica: _Optional[_Union[Replica, _Mapping]] = ..., versions: _Optional[_Iterable[_Union[KeptVersion, _Mapping]]] = ..., asides: _Optional[_Iterable[_Union[KeptAside, _Mapping]]] = ..., peers: _Optional[_Iterable[_Union[PeerState, _Mapping]]] = ..., progress: _Optional[_Union[Progress, _Mapping]] = ..., warnings: _Optional[_Iterable[str]] = ..., work_done: _Optional[int] = ...) -> None: ...

class KeptVersion(_message.Message):
    __slots__ = ("version", "taken_at", "entries", "bytes", "installed")
    VERSION_FIELD_NUMBER: _ClassVar[int]
    TAKEN_AT_FIELD_NUMBER: _ClassVar[int]
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    INSTALLED_FIELD_NUMBER: _ClassVar[int]
    version: Version
    taken_at: str
    entries: int
    bytes: int
    installed: bool
    def __init__(self, version: _Optional[_Union[Version, _Mapping]] = ..., taken_at: _Optional[str] = ..., entries: _Optional[int] = ..., bytes: _Optional[int] = ..., installed: _Optional[bool] = ...) -> None: ...

class KeptAside(_message.Message):
    __slots__ = ("name", "path", "because", "taken_at", "concern")
    NAME_FIELD_NUMBER: _ClassVar[int]
    PATH_FIELD_NUMBER: _ClassVar[int]
    BECAUSE_FIELD_NUMBER: _ClassVar[int]
    TAKEN_AT_FIELD_NUMBER: _ClassVar[int]
    CONCERN_FIELD_NUMBER: _ClassVar[int]
    name: str
    path: str
    because: str
    taken_at: str
    concern: str
    def __init__(self, name: _Optional[str] = ..., path: _Optional[str] = ..., because: _Optional[str] = ..., taken_at: _Optional[str] = ..., concern: _Optional[str] = ...) -> None: ...

class PeerState(_message.Message):
    __slots__ = ("member", "reachable", "replica", "trouble")
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    REACHABLE_FIELD_NUMBER: _ClassVar[int]
    REPLICA_FIELD_NUMBER: _ClassVar[int]
    TROUBLE_FIELD_NUMBER: _ClassVar[int]
    member: str
    reachable: bool
    replica: Replica
    trouble: str
    def __init__(self, member: _Optional[str] = ..., reachable: _Optional[bool] = ..., replica: _Optional[_Union[Replica, _Mapping]] = ..., trouble: _Optional[str] = ...) -> None: ...

class Progress(_message.Message):
    __slots__ = ("version", "bytes", "of_bytes", "seconds")
    FROM_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    OF_BYTES_FIELD_NUMBER: _ClassVar[int]
    SECONDS_FIELD_NUMBER: _ClassVar[int]
    version: Version
    bytes: int
    of_bytes: int
    seconds: float
    def __init__(self, version: _Optional[_Union[Version, _Mapping]] = ..., bytes: _Optional[int] = ..., of_bytes: _Optional[int] = ..., seconds: _Optional[float] = ..., **kwargs) -> None: ...

class ShowRequest(_message.Message):
    __slots__ = ("version",)
    VERSION_FIELD_NUMBER: _ClassVar[int]
    version: str
    def __init__(self, version: _Optional[str] = ...) -> None: ...

class ShowReply(_message.Message):
    __slots__ = ("entries",)
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    entries: _containers.RepeatedCompositeFieldContainer[ShownEntry]
    def __init__(self, entries: _Optional[_Iterable[_Union[ShownEntry, _Mapping]]] = ...) -> None: ...

class ShownEntry(_message.Message):
    __slots__ = ("root", "path", "kind", "mode", "uid", "gid", "size", "target")
    ROOT_FIELD_NUMBER: _ClassVar[int]
    PATH_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    MODE_FIELD_NUMBER: _ClassVar[int]
    UID_FIELD_NUMBER: _ClassVar[int]
    GID_FIELD_NUMBER: _ClassVar[int]
    SIZE_FIELD_NUMBER: _ClassVar[int]
    TARGET_FIELD_NUMBER: _ClassVar[int]
    root: str
    path: bytes
    kind: str
    mode: int
    uid: int
    gid: int
    size: int
    target: bytes
    def __init__(self, root: _Optional[str] = ..., path: _Optional[bytes] = ..., kind: _Optional[str] = ..., mode: _Optional[int] = ..., uid: _Optional[int] = ..., gid: _Optional[int] = ..., size: _Optional[int] = ..., target: _Optional[bytes] = ...) -> None: ...

class RestoreRequest(_message.Message):
    __slots__ = ("version", "reason", "operator", "after_stop")
    VERSION_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    OPERATOR_FIELD_NUMBER: _ClassVar[int]
    AFTER_STOP_FIELD_NUMBER: _ClassVar[int]
    version: str
    reason: str
    operator: str
    after_stop: bool
    def __init__(self, version: _Optional[str] = ..., reason: _Optional[str] = ..., operator: _Optional[str] = ..., after_stop: _Optional[bool] = ...) -> None: ...

class AdoptRequest(_message.Message):
    __slots__ = ("reason", "operator", "at_start", "early")
    REASON_FIELD_NUMBER: _ClassVar[int]
    OPERATOR_FIELD_NUMBER: _ClassVar[int]
    AT_START_FIELD_NUMBER: _ClassVar[int]
    EARLY_FIELD_NUMBER: _ClassVar[int]
    reason: str
    operator: str
    at_start: bool
    early: bool
    def __init__(self, reason: _Optional[str] = ..., operator: _Optional[str] = ..., at_start: _Optional[bool] = ..., early: _Optional[bool] = ...) -> None: ...

class SaveRequest(_message.Message):
    __slots__ = ("operator", "reason")
    OPERATOR_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    operator: str
    reason: str
    def __init__(self, operator: _Optional[str] = ..., reason: _Optional[str] = ...) -> None: ...

class AcceptRequest(_message.Message):
    __slots__ = ("what", "reason", "operator")
    WHAT_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    OPERATOR_FIELD_NUMBER: _ClassVar[int]
    what: Acceptance
    reason: str
    operator: str
    def __init__(self, what: _Optional[_Union[Acceptance, str]] = ..., reason: _Optional[str] = ..., operator: _Optional[str] = ...) -> None: ...

class ForgetRequest(_message.Message):
    __slots__ = ("aside", "reason", "operator")
    ASIDE_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    OPERATOR_FIELD_NUMBER: _ClassVar[int]
    aside: str
    reason: str
    operator: str
    def __init__(self, aside: _Optional[str] = ..., reason: _Optional[str] = ..., operator: _Optional[str] = ...) -> None: ...

class ForgetInPoolRequest(_message.Message):
    __slots__ = ("aside", "reason", "operator")
    ASIDE_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    OPERATOR_FIELD_NUMBER: _ClassVar[int]
    aside: str
    reason: str
    operator: str
    def __init__(self, aside: _Optional[str] = ..., reason: _Optional[str] = ..., operator: _Optional[str] = ...) -> None: ...

class OrderReply(_message.Message):
    __slots__ = ("ok", "text")
    OK_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    ok: bool
    text: str
    def __init__(self, ok: _Optional[bool] = ..., text: _Optional[str] = ...) -> None: ...

class BackupRequest(_message.Message):
    __slots__ = ("device",)
    DEVICE_FIELD_NUMBER: _ClassVar[int]
    device: int
    def __init__(self, device: _Optional[int] = ...) -> None: ...

class BackupReply(_message.Message):
    __slots__ = ("content", "result")
    CONTENT_FIELD_NUMBER: _ClassVar[int]
    RESULT_FIELD_NUMBER: _ClassVar[int]
    content: bytes
    result: BackupResult
    def __init__(self, content: _Optional[bytes] = ..., result: _Optional[_Union[BackupResult, _Mapping]] = ...) -> None: ...

class BackupResult(_message.Message):
    __slots__ = ("ok", "text", "version", "lag_ms", "warnings", "lacks_room")
    OK_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    LAG_MS_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    LACKS_ROOM_FIELD_NUMBER: _ClassVar[int]
    ok: bool
    text: str
    version: str
    lag_ms: int
    warnings: _containers.RepeatedScalarFieldContainer[str]
    lacks_room: bool
    def __init__(self, ok: _Optional[bool] = ..., text: _Optional[str] = ..., version: _Optional[str] = ..., lag_ms: _Optional[int] = ..., warnings: _Optional[_Iterable[str]] = ..., lacks_room: _Optional[bool] = ...) -> None: ...

class LoadBackupRequest(_message.Message):
    __slots__ = ("content",)
    CONTENT_FIELD_NUMBER: _ClassVar[int]
    content: bytes
    def __init__(self, content: _Optional[bytes] = ...) -> None: ...

class LoadBackupReply(_message.Message):
    __slots__ = ("result",)
    RESULT_FIELD_NUMBER: _ClassVar[int]
    result: LoadedBackup
    def __init__(self, result: _Optional[_Union[LoadedBackup, _Mapping]] = ...) -> None: ...

class LoadedBackup(_message.Message):
    __slots__ = ("ok", "text", "name", "member", "warning")
    OK_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    WARNING_FIELD_NUMBER: _ClassVar[int]
    ok: bool
    text: str
    name: str
    member: str
    warning: str
    def __init__(self, ok: _Optional[bool] = ..., text: _Optional[str] = ..., name: _Optional[str] = ..., member: _Optional[str] = ..., warning: _Optional[str] = ...) -> None: ...

class Word(_message.Message):
    __slots__ = ("pool", "sender", "protocol", "seal", "said")
    POOL_FIELD_NUMBER: _ClassVar[int]
    SENDER_FIELD_NUMBER: _ClassVar[int]
    PROTOCOL_FIELD_NUMBER: _ClassVar[int]
    SEAL_FIELD_NUMBER: _ClassVar[int]
    SAID_FIELD_NUMBER: _ClassVar[int]
    pool: str
    sender: str
    protocol: int
    seal: bytes
    said: bytes
    def __init__(self, pool: _Optional[str] = ..., sender: _Optional[str] = ..., protocol: _Optional[int] = ..., seal: _Optional[bytes] = ..., said: _Optional[bytes] = ...) -> None: ...

class Spoken(_message.Message):
    __slots__ = ("greeting", "advert", "markers", "accounts", "restorations")
    GREETING_FIELD_NUMBER: _ClassVar[int]
    ADVERT_FIELD_NUMBER: _ClassVar[int]
    MARKERS_FIELD_NUMBER: _ClassVar[int]
    ACCOUNTS_FIELD_NUMBER: _ClassVar[int]
    RESTORATIONS_FIELD_NUMBER: _ClassVar[int]
    greeting: Greeting
    advert: Advert
    markers: bool
    accounts: Accounts
    restorations: _containers.RepeatedCompositeFieldContainer[Restoration]
    def __init__(self, greeting: _Optional[_Union[Greeting, _Mapping]] = ..., advert: _Optional[_Union[Advert, _Mapping]] = ..., markers: _Optional[bool] = ..., accounts: _Optional[_Union[Accounts, _Mapping]] = ..., restorations: _Optional[_Iterable[_Union[Restoration, _Mapping]]] = ...) -> None: ...

class Restoration(_message.Message):
    __slots__ = ("result", "name", "stretch", "sequence", "entries")
    RESULT_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    STRETCH_FIELD_NUMBER: _ClassVar[int]
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    result: Version
    name: str
    stretch: str
    sequence: int
    entries: int
    def __init__(self, result: _Optional[_Union[Version, _Mapping]] = ..., name: _Optional[str] = ..., stretch: _Optional[str] = ..., sequence: _Optional[int] = ..., entries: _Optional[int] = ...) -> None: ...

class Accounts(_message.Message):
    __slots__ = ("accounts",)
    ACCOUNTS_FIELD_NUMBER: _ClassVar[int]
    accounts: _containers.RepeatedCompositeFieldContainer[Account]
    def __init__(self, accounts: _Optional[_Iterable[_Union[Account, _Mapping]]] = ...) -> None: ...

class Account(_message.Message):
    __slots__ = ("name", "number", "is_group")
    NAME_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    IS_GROUP_FIELD_NUMBER: _ClassVar[int]
    name: str
    number: int
    is_group: bool
    def __init__(self, name: _Optional[str] = ..., number: _Optional[int] = ..., is_group: _Optional[bool] = ...) -> None: ...

class Greeting(_message.Message):
    __slots__ = ("version", "members", "roots", "life", "nonce", "compares_files", "root_paths", "root_names")
    VERSION_FIELD_NUMBER: _ClassVar[int]
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    ROOTS_FIELD_NUMBER: _ClassVar[int]
    LIFE_FIELD_NUMBER: _ClassVar[int]
    NONCE_FIELD_NUMBER: _ClassVar[int]
    COMPARES_FILES_FIELD_NUMBER: _ClassVar[int]
    ROOT_PATHS_FIELD_NUMBER: _ClassVar[int]
    ROOT_NAMES_FIELD_NUMBER: _ClassVar[int]
    version: str
    members: _containers.RepeatedScalarFieldContainer[str]
    roots: int
    life: bytes
    nonce: bytes
    compares_files: bool
    root_paths: _containers.RepeatedScalarFieldContainer[int]
    root_names: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, version: _Optional[str] = ..., members: _Optional[_Iterable[str]] = ..., roots: _Optional[int] = ..., life: _Optional[bytes] = ..., nonce: _Optional[bytes] = ..., compares_files: _Optional[bool] = ..., root_paths: _Optional[_Iterable[int]] = ..., root_names: _Optional[_Iterable[int]] = ...) -> None: ...

class Advert(_message.Message):
    __slots__ = ("line", "known", "leads", "sure", "age_ms", "asks", "echoes", "idle_ms", "others", "sent_at", "wrote", "clean", "is_final", "planned_end", "files_digest", "leader_ms")
    LINE_FIELD_NUMBER: _ClassVar[int]
    KNOWN_FIELD_NUMBER: _ClassVar[int]
    LEADS_FIELD_NUMBER: _ClassVar[int]
    SURE_FIELD_NUMBER: _ClassVar[int]
    AGE_MS_FIELD_NUMBER: _ClassVar[int]
    ASKS_FIELD_NUMBER: _ClassVar[int]
    ECHOES_FIELD_NUMBER: _ClassVar[int]
    IDLE_MS_FIELD_NUMBER: _ClassVar[int]
    OTHERS_FIELD_NUMBER: _ClassVar[int]
    SENT_AT_FIELD_NUMBER: _ClassVar[int]
    WROTE_FIELD_NUMBER: _ClassVar[int]
    CLEAN_FIELD_NUMBER: _ClassVar[int]
    IS_FINAL_FIELD_NUMBER: _ClassVar[int]
    PLANNED_END_FIELD_NUMBER: _ClassVar[int]
    FILES_DIGEST_FIELD_NUMBER: _ClassVar[int]
    LEADER_MS_FIELD_NUMBER: _ClassVar[int]
    line: Line
    known: Version
    leads: int
    sure: bool
    age_ms: int
    asks: int
    echoes: int
    idle_ms: int
    others: int
    sent_at: int
    wrote: int
    clean: bool
    is_final: bool
    planned_end: int
    files_digest: str
    leader_ms: int
    def __init__(self, line: _Optional[_Union[Line, _Mapping]] = ..., known: _Optional[_Union[Version, _Mapping]] = ..., leads: _Optional[int] = ..., sure: _Optional[bool] = ..., age_ms: _Optional[int] = ..., asks: _Optional[int] = ..., echoes: _Optional[int] = ..., idle_ms: _Optional[int] = ..., others: _Optional[int] = ..., sent_at: _Optional[int] = ..., wrote: _Optional[int] = ..., clean: _Optional[bool] = ..., is_final: _Optional[bool] = ..., planned_end: _Optional[int] = ..., files_digest: _Optional[str] = ..., leader_ms: _Optional[int] = ...) -> None: ...

class Asker(_message.Message):
    __slots__ = ("pool", "sender", "protocol", "seal")
    POOL_FIELD_NUMBER: _ClassVar[int]
    SENDER_FIELD_NUMBER: _ClassVar[int]
    PROTOCOL_FIELD_NUMBER: _ClassVar[int]
    SEAL_FIELD_NUMBER: _ClassVar[int]
    pool: str
    sender: str
    protocol: int
    seal: bytes
    def __init__(self, pool: _Optional[str] = ..., sender: _Optional[str] = ..., protocol: _Optional[int] = ..., seal: _Optional[bytes] = ...) -> None: ...

class ChangesRequest(_message.Message):
    __slots__ = ("asker", "version", "base")
    ASKER_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    BASE_FIELD_NUMBER: _ClassVar[int]
    asker: Asker
    version: Version
    base: Version
    def __init__(self, asker: _Optional[_Union[Asker, _Mapping]] = ..., version: _Optional[_Union[Version, _Mapping]] = ..., base: _Optional[_Union[Version, _Mapping]] = ...) -> None: ...

class EntryChange(_message.Message):
    __slots__ = ("root", "path", "kind", "mode", "uid", "gid", "size", "mtime_ns", "target", "first", "blocks", "more")
    ROOT_FIELD_NUMBER: _ClassVar[int]
    PATH_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    MODE_FIELD_NUMBER: _ClassVar[int]
    UID_FIELD_NUMBER: _ClassVar[int]
    GID_FIELD_NUMBER: _ClassVar[int]
    SIZE_FIELD_NUMBER: _ClassVar[int]
    MTIME_NS_FIELD_NUMBER: _ClassVar[int]
    TARGET_FIELD_NUMBER: _ClassVar[int]
    FIRST_FIELD_NUMBER: _ClassVar[int]
    BLOCKS_FIELD_NUMBER: _ClassVar[int]
    MORE_FIELD_NUMBER: _ClassVar[int]
    root: int
    path: bytes
    kind: Kind
    mode: int
    uid: int
    gid: int
    size: int
    mtime_ns: int
    target: bytes
    first: int
    blocks: bytes
    more: bool
    def __init__(self, root: _Optional[int] = ..., path: _Optional[bytes] = ..., kind: _Optional[_Union[Kind, str]] = ..., mode: _Optional[int] = ..., uid: _Optional[int] = ..., gid: _Optional[int] = ..., size: _Optional[int] = ..., mtime_ns: _Optional[int] = ..., target: _Optional[bytes] = ..., first: _Optional[int] = ..., blocks: _Optional[bytes] = ..., more: _Optional[bool] = ...) -> None: ...

class ChangesPart(_message.Message):
    __slots__ = ("line", "mac", "base", "entries", "last", "total_entries", "total_bytes")
    LINE_FIELD_NUMBER: _ClassVar[int]
    MAC_FIELD_NUMBER: _ClassVar[int]
    BASE_FIELD_NUMBER: _ClassVar[int]
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    LAST_FIELD_NUMBER: _ClassVar[int]
    TOTAL_ENTRIES_FIELD_NUMBER: _ClassVar[int]
    TOTAL_BYTES_FIELD_NUMBER: _ClassVar[int]
    line: Line
    mac: bytes
    base: Version
    entries: _containers.RepeatedCompositeFieldContainer[EntryChange]
    last: bool
    total_entries: int
    total_bytes: int
    def __init__(self, line: _Optional[_Union[Line, _Mapping]] = ..., mac: _Optional[bytes] = ..., base: _Optional[_Union[Version, _Mapping]] = ..., entries: _Optional[_Iterable[_Union[EntryChange, _Mapping]]] = ..., last: _Optional[bool] = ..., total_entries: _Optional[int] = ..., total_bytes: _Optional[int] = ...) -> None: ...

class BlockRef(_message.Message):
    __slots__ = ("root", "path", "index", "count")
    ROOT_FIELD_NUMBER: _ClassVar[int]
    PATH_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    root: int
    path: bytes
    index: int
    count: int
    def __init__(self, root: _Optional[int] = ..., path: _Optional[bytes] = ..., index: _Optional[int] = ..., count: _Optional[int] = ...) -> None: ...

class BlocksRequest(_message.Message):
    __slots__ = ("asker", "version", "wanted", "zstd")
    ASKER_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    WANTED_FIELD_NUMBER: _ClassVar[int]
    ZSTD_FIELD_NUMBER: _ClassVar[int]
    asker: Asker
    version: Version
    wanted: _containers.RepeatedCompositeFieldContainer[BlockRef]
    zstd: bool
    def __init__(self, asker: _Optional[_Union[Asker, _Mapping]] = ..., version: _Optional[_Union[Version, _Mapping]] = ..., wanted: _Optional[_Iterable[_Union[BlockRef, _Mapping]]] = ..., zstd: _Optional[bool] = ...) -> None: ...

class BlocksPart(_message.Message):
    __slots__ = ("pieces", "packed", "sizes")
    PIECES_FIELD_NUMBER: _ClassVar[int]
    PACKED_FIELD_NUMBER: _ClassVar[int]
    SIZES_FIELD_NUMBER: _ClassVar[int]
    pieces: _containers.RepeatedScalarFieldContainer[bytes]
    packed: bytes
    sizes: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, pieces: _Optional[_Iterable[bytes]] = ..., packed: _Optional[bytes] = ..., sizes: _Optional[_Iterable[int]] = ...) -> None: ...

class FetchCopyRequest(_message.Message):
    __slots__ = ("name", "member", "dry_run", "prefer_own", "release", "unsaved")
    NAME_FIELD_NUMBER: _ClassVar[int]
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    DRY_RUN_FIELD_NUMBER: _ClassVar[int]
    PREFER_OWN_FIELD_NUMBER: _ClassVar[int]
    RELEASE_FIELD_NUMBER: _ClassVar[int]
    UNSAVED_FIELD_NUMBER: _ClassVar[int]
    name: str
    member: str
    dry_run: bool
    prefer_own: bool
    release: bool
    unsaved: bool
    def __init__(self, name: _Optional[str] = ..., member: _Optional[str] = ..., dry_run: _Optional[bool] = ..., prefer_own: _Optional[bool] = ..., release: _Optional[bool] = ..., unsaved: _Optional[bool] = ...) -> None: ...

class FetchCopyReply(_message.Message):
    __slots__ = ("ok", "text", "name", "warning")
    OK_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    WARNING_FIELD_NUMBER: _ClassVar[int]
    ok: bool
    text: str
    name: str
    warning: str
    def __init__(self, ok: _Optional[bool] = ..., text: _Optional[str] = ..., name: _Optional[str] = ..., warning: _Optional[str] = ...) -> None: ...

class CopyRequest(_message.Message):
    __slots__ = ("asker", "name")
    ASKER_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    asker: Asker
    name: str
    def __init__(self, asker: _Optional[_Union[Asker, _Mapping]] = ..., name: _Optional[str] = ...) -> None: ...

class ForgetCopyRequest(_message.Message):
    __slots__ = ("asker", "name", "digest", "because", "seal")
    ASKER_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    DIGEST_FIELD_NUMBER: _ClassVar[int]
    BECAUSE_FIELD_NUMBER: _ClassVar[int]
    SEAL_FIELD_NUMBER: _ClassVar[int]
    asker: Asker
    name: str
    digest: str
    because: str
    seal: bytes
    def __init__(self, asker: _Optional[_Union[Asker, _Mapping]] = ..., name: _Optional[str] = ..., digest: _Optional[str] = ..., because: _Optional[str] = ..., seal: _Optional[bytes] = ...) -> None: ...

class ForgetCopyReply(_message.Message):
    __slots__ = ("outcome",)
    class Outcome(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        OUTCOME_UNSPECIFIED: _ClassVar[ForgetCopyReply.Outcome]
        OUTCOME_DELETED: _ClassVar[ForgetCopyReply.Outcome]
        OUTCOME_ABSENT: _ClassVar[ForgetCopyReply.Outcome]
        OUTCOME_DIFFERENT: _ClassVar[ForgetCopyReply.Outcome]
    OUTCOME_UNSPECIFIED: ForgetCopyReply.Outcome
    OUTCOME_DELETED: ForgetCopyReply.Outcome
    OUTCOME_ABSENT: ForgetCopyReply.Outcome
    OUTCOME_DIFFERENT: ForgetCopyReply.Outcome
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    outcome: ForgetCopyReply.Outcome
    def __init__(self, outcome: _Optional[_Union[ForgetCopyReply.Outcome, str]] = ...) -> None: ...

class CopyDescription(_message.Message):
    __slots__ = ("digest", "entries", "bytes", "altered", "seal", "taken_at", "because")
    DIGEST_FIELD_NUMBER: _ClassVar[int]
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    ALTERED_FIELD_NUMBER: _ClassVar[int]
    SEAL_FIELD_NUMBER: _ClassVar[int]
    TAKEN_AT_FIELD_NUMBER: _ClassVar[int]
    BECAUSE_FIELD_NUMBER: _ClassVar[int]
    digest: str
    entries: int
    bytes: int
    altered: bool
    seal: bytes
    taken_at: int
    because: str
    def __init__(self, digest: _Optional[str] = ..., entries: _Optional[int] = ..., bytes: _Optional[int] = ..., altered: _Optional[bool] = ..., seal: _Optional[bytes] = ..., taken_at: _Optional[int] = ..., because: _Optional[str] = ...) -> None: ...

class CopyPart(_message.Message):
    __slots__ = ("items",)
    ITEMS_FIELD_NUMBER: _ClassVar[int]
    items: _containers.RepeatedCompositeFieldContainer[CopyItem]
    def __init__(self, items: _Optional[_Iterable[_Union[CopyItem, _Mapping]]] = ...) -> None: ...

class CopyItem(_message.Message):
    __slots__ = ("entry", "content", "zeros")
    ENTRY_FIELD_NUMBER: _ClassVar[int]
    CONTENT_FIELD_NUMBER: _ClassVar[int]
    ZEROS_FIELD_NUMBER: _ClassVar[int]
    entry: EntryChange
    content: bytes
    zeros: int
    def __init__(self, entry: _Optional[_Union[EntryChange, _Mapping]] = ..., content: _Optional[bytes] = ..., zeros: _Optional[int] = ...) -> None: ...
