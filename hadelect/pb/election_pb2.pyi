from hadelect.pb import control_pb2 as _control_pb2
from hadelect.pb import replication_pb2 as _replication_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Role(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    ROLE_UNSPECIFIED: _ClassVar[Role]
    ROLE_PRE: _ClassVar[Role]
    ROLE_PASSIVE: _ClassVar[Role]
    ROLE_ELECTION: _ClassVar[Role]
    ROLE_LEADER: _ClassVar[Role]

class Arbitration(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    ARBITRATION_UNSPECIFIED: _ClassVar[Arbitration]
    ARBITRATION_NONE: _ClassVar[Arbitration]
    ARBITRATION_MAJORITY: _ClassVar[Arbitration]
    ARBITRATION_LOCK: _ClassVar[Arbitration]

class ControlleeState(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    CONTROLLEE_STATE_UNSPECIFIED: _ClassVar[ControlleeState]
    CONTROLLEE_STATE_STOPPED: _ClassVar[ControlleeState]
    CONTROLLEE_STATE_STARTING: _ClassVar[ControlleeState]
    CONTROLLEE_STATE_RUNNING: _ClassVar[ControlleeState]
    CONTROLLEE_STATE_STOPPING: _ClassVar[ControlleeState]
    CONTROLLEE_STATE_STOP_FAILED: _ClassVar[ControlleeState]

class Refusal(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    REFUSAL_UNSPECIFIED: _ClassVar[Refusal]
    REFUSAL_LEADER_ALIVE: _ClassVar[Refusal]
    REFUSAL_HIGHER_PRIORITY: _ClassVar[Refusal]
    REFUSAL_PROMISED: _ClassVar[Refusal]
    REFUSAL_OLD_TERM: _ClassVar[Refusal]
    REFUSAL_MUTE: _ClassVar[Refusal]
    REFUSAL_BLANK: _ClassVar[Refusal]
    REFUSAL_NO_STORE: _ClassVar[Refusal]
    REFUSAL_NOT_A_MEMBER: _ClassVar[Refusal]
    REFUSAL_INCOMPATIBLE: _ClassVar[Refusal]
    REFUSAL_OLD_CONFIG: _ClassVar[Refusal]
    REFUSAL_DEACTIVATED: _ClassVar[Refusal]
ROLE_UNSPECIFIED: Role
ROLE_PRE: Role
ROLE_PASSIVE: Role
ROLE_ELECTION: Role
ROLE_LEADER: Role
ARBITRATION_UNSPECIFIED: Arbitration
ARBITRATION_NONE: Arbitration
ARBITRATION_MAJORITY: Arbitration
ARBITRATION_LOCK: Arbitration
CONTROLLEE_STATE_UNSPECIFIED: ControlleeState
CONTROLLEE_STATE_STOPPED: ControlleeState
CONTROLLEE_STATE_STARTING: ControlleeState
CONTROLLEE_STATE_RUNNING: ControlleeState
CONTROLLEE_STATE_STOPPING: ControlleeState
CONTROLLEE_STATE_STOP_FAILED: ControlleeState
REFUSAL_UNSPECIFIED: Refusal
REFUSAL_LEADER_ALIVE: Refusal
REFUSAL_HIGHER_PRIORITY: Refusal
REFUSAL_PROMISED: Refusal
REFUSAL_OLD_TERM: Refusal
REFUSAL_MUTE: Refusal
REFUSAL_BLANK: Refusal
REFUSAL_NO_STORE: Refusal
REFUSAL_NOT_A_MEMBER: Refusal
REFUSAL_INCOMPATIBLE: Refusal
REFUSAL_OLD_CONFIG: Refusal
REFUSAL_DEACTIVATED: Refusal

class Envelope(_message.Message):
    __slots__ = ("pool", "sender", "protocol", "identity_digest", "config_digest", "file_differs", "boot_warning", "own_unit_warning", "own_disk_warning", "certificate_warning", "certificate_fault_name", "covered_addresses", "hello", "report", "alive", "alive_ack", "leader", "pre_vote", "pre_vote_reply", "send_id", "vote", "refused", "withdraw", "resign", "ask_handover", "goodbye", "probe", "probe_reply", "offers_config", "holds_config", "proposes_lease", "ask_state", "state_reply")
    POOL_FIELD_NUMBER: _ClassVar[int]
    SENDER_FIELD_NUMBER: _ClassVar[int]
    PROTOCOL_FIELD_NUMBER: _ClassVar[int]
    IDENTITY_DIGEST_FIELD_NUMBER: _ClassVar[int]
    CONFIG_DIGEST_FIELD_NUMBER: _ClassVar[int]
    FILE_DIFFERS_FIELD_NUMBER: _ClassVar[int]
    BOOT_WARNING_FIELD_NUMBER: _ClassVar[int]
    OWN_UNIT_WARNING_FIELD_NUMBER: _ClassVar[int]
    OWN_DISK_WARNING_FIELD_NUMBER: _ClassVar[int]
    CERTIFICATE_WARNING_FIELD_NUMBER: _ClassVar[int]
    CERTIFICATE_FAULT_NAME_FIELD_NUMBER: _ClassVar[int]
    COVERED_ADDRESSES_FIELD_NUMBER: _ClassVar[int]
    HELLO_FIELD_NUMBER: _ClassVar[int]
    REPORT_FIELD_NUMBER: _ClassVar[int]
    ALIVE_FIELD_NUMBER: _ClassVar[int]
    ALIVE_ACK_FIELD_NUMBER: _ClassVar[int]
    LEADER_FIELD_NUMBER: _ClassVar[int]
    PRE_VOTE_FIELD_NUMBER: _ClassVar[int]
    PRE_VOTE_REPLY_FIELD_NUMBER: _ClassVar[int]
    SEND_ID_FIELD_NUMBER: _ClassVar[int]
    VOTE_FIELD_NUMBER: _ClassVar[int]
    REFUSED_FIELD_NUMBER: _ClassVar[int]
    WITHDRAW_FIELD_NUMBER: _ClassVar[int]
    RESIGN_FIELD_NUMBER: _ClassVar[int]
    ASK_HANDOVER_FIELD_NUMBER: _ClassVar[int]
    GOODBYE_FIELD_NUMBER: _ClassVar[int]
    PROBE_FIELD_NUMBER: _ClassVar[int]
    PROBE_REPLY_FIELD_NUMBER: _ClassVar[int]
    OFFERS_CONFIG_FIELD_NUMBER: _ClassVar[int]
    HOLDS_CONFIG_FIELD_NUMBER: _ClassVar[int]
    PROPOSES_LEASE_FIELD_NUMBER: _ClassVar[int]
    ASK_STATE_FIELD_NUMBER: _ClassVar[int]
    STATE_REPLY_FIELD_NUMBER: _ClassVar[int]
    pool: str
    sender: str
    protocol: int
    identity_digest: str
    config_digest: str
    file_differs: str
    boot_warning: str
    own_unit_warning: str
    own_disk_warning: str
    certificate_warning: str
    certificate_fault_name: str
    covered_addresses: _containers.RepeatedScalarFieldContainer[str]
    hello: Hello
    report: Report
    alive: Alive
    alive_ack: AliveAck
    leader: Leader
    pre_vote: PreVote
    pre_vote_reply: PreVoteReply
    send_id: SendId
    vote: Vote
    refused: Refused
    withdraw: Withdraw
    resign: Resign
    ask_handover: AskHandover
    goodbye: Goodbye
    probe: Probe
    probe_reply: ProbeReply
    offers_config: PoolConfig
    holds_config: ConfigId
    proposes_lease: ProposesLease
    ask_state: StateRound
    state_reply: StateRound
    def __init__(self, pool: _Optional[str] = ..., sender: _Optional[str] = ..., protocol: _Optional[int] = ..., identity_digest: _Optional[str] = ..., config_digest: _Optional[str] = ..., file_differs: _Optional[str] = ..., boot_warning: _Optional[str] = ..., own_unit_warning: _Optional[str] = ..., own_disk_warning: _Optional[str] = ..., certificate_warning: _Optional[str] = ..., certificate_fault_name: _Optional[str] = ..., covered_addresses: _Optional[_Iterable[str]] = ..., hello: _Optional[_Union[Hello, _Mapping]] = ..., report: _Optional[_Union[Report, _Mapping]] = ..., alive: _Optional[_Union[Alive, _Mapping]] = ..., alive_ack: _Optional[_Union[AliveAck, _Mapping]] = ..., leader: _Optional[_Union[Leader, _Mapping]] = ..., pre_vote: _Optional[_Union[PreVote, _Mapping]] = ..., pre_vote_reply: _Optional[_Union[PreVoteReply, _Mapping]] = ..., send_id: _Optional[_Union[SendId, _Mapping]] = ..., vote: _Optional[_Union[Vote, _Mapping]] = ..., refused: _Optional[_Union[Refused, _Mapping]] = ..., withdraw: _Optional[_Union[Withdraw, _Mapping]] = ..., resign: _Optional[_Union[Resign, _Mapping]] = ..., ask_handover: _Optional[_Union[AskHandover, _Mapping]] = ..., goodbye: _Optional[_Union[Goodbye, _Mapping]] = ..., probe: _Optional[_Union[Probe, _Mapping]] = ..., probe_reply: _Optional[_Union[ProbeReply, _Mapping]] = ..., offers_config: _Optional[_Union[PoolConfig, _Mapping]] = ..., holds_config: _Optional[_Union[ConfigId, _Mapping]] = ..., proposes_lease: _Optional[_Union[ProposesLease, _Mapping]] = ..., ask_state: _Optional[_Union[StateRound, _Mapping]] = ..., state_reply: _Optional[_Union[StateRound, _Mapping]] = ...) -> None: ...

class OperateRequest(_message.Message):
    __slots__ = ("pool", "sender", "protocol", "identity_digest", "handover", "drain", "retry", "change_members", "restart", "hold", "drill", "restore_state", "examine", "set_activation")
    POOL_FIELD_NUMBER: _ClassVar[int]
    SENDER_FIELD_NUMBER: _ClassVar[int]
    PROTOCOL_FIELD_NUMBER: _ClassVar[int]
    IDENTITY_DIGEST_FIELD_NUMBER: _ClassVar[int]
    HANDOVER_FIELD_NUMBER: _ClassVar[int]
    DRAIN_FIELD_NUMBER: _ClassVar[int]
    RETRY_FIELD_NUMBER: _ClassVar[int]
    CHANGE_MEMBERS_FIELD_NUMBER: _ClassVar[int]
    RESTART_FIELD_NUMBER: _ClassVar[int]
    HOLD_FIELD_NUMBER: _ClassVar[int]
    DRILL_FIELD_NUMBER: _ClassVar[int]
    RESTORE_STATE_FIELD_NUMBER: _ClassVar[int]
    EXAMINE_FIELD_NUMBER: _ClassVar[int]
    SET_ACTIVATION_FIELD_NUMBER: _ClassVar[int]
    pool: str
    sender: str
    protocol: int
    identity_digest: str
    handover: _control_pb2.HandoverRequest
    drain: _control_pb2.DrainRequest
    retry: _control_pb2.RetryRequest
    change_members: _control_pb2.ChangeMembersRequest
    restart: _control_pb2.RestartRequest
    hold: _control_pb2.HoldRequest
    drill: _control_pb2.DrillRequest
    restore_state: _control_pb2.RestoreStateRequest
    examine: ExamineRequest
    set_activation: _control_pb2.SetActivationRequest
    def __init__(self, pool: _Optional[str] = ..., sender: _Optional[str] = ..., protocol: _Optional[int] = ..., identity_digest: _Optional[str] = ..., handover: _Optional[_Union[_control_pb2.HandoverRequest, _Mapping]] = ..., drain: _Optional[_Union[_control_pb2.DrainRequest, _Mapping]] = ..., retry: _Optional[_Union[_control_pb2.RetryRequest, _Mapping]] = ..., change_members: _Optional[_Union[_control_pb2.ChangeMembersRequest, _Mapping]] = ..., restart: _Optional[_Union[_control_pb2.RestartRequest, _Mapping]] = ..., hold: _Optional[_Union[_control_pb2.HoldRequest, _Mapping]] = ..., drill: _Optional[_Union[_control_pb2.DrillRequest, _Mapping]] = ..., restore_state: _Optional[_Union[_control_pb2.RestoreStateRequest, _Mapping]] = ..., examine: _Optional[_Union[ExamineRequest, _Mapping]] = ..., set_activation: _Optional[_Union[_control_pb2.SetActivationRequest, _Mapping]] = ...) -> None: ...

class Leadership(_message.Message):
    __slots__ = ("term", "leader")
    TERM_FIELD_NUMBER: _ClassVar[int]
    LEADER_FIELD_NUMBER: _ClassVar[int]
    term: int
    leader: str
    def __init__(self, term: _Optional[int] = ..., leader: _Optional[str] = ...) -> None: ...

class Proof(_message.Message):
    __slots__ = ("term", "leader", "secret")
    TERM_FIELD_NUMBER: _ClassVar[int]
    LEADER_FIELD_NUMBER: _ClassVar[int]
    SECRET_FIELD_NUMBER: _ClassVar[int]
    term: int
    leader: str
    secret: str
    def __init__(self, term: _Optional[int] = ..., leader: _Optional[str] = ..., secret: _Optional[str] = ...) -> None: ...

class Controllee(_message.Message):
    __slots__ = ("name", "state", "pid", "since", "restarts")
    NAME_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    PID_FIELD_NUMBER: _ClassVar[int]
    SINCE_FIELD_NUMBER: _ClassVar[int]
    RESTARTS_FIELD_NUMBER: _ClassVar[int]
    name: str
    state: ControlleeState
    pid: int
    since: str
    restarts: int
    def __init__(self, name: _Optional[str] = ..., state: _Optional[_Union[ControlleeState, str]] = ..., pid: _Optional[int] = ..., since: _Optional[str] = ..., restarts: _Optional[int] = ...) -> None: ...

class Standing(_message.Message):
    __slots__ = ("role", "term", "leader", "leader_heard_ms", "known_term", "blank", "mute", "fit", "unfit_because", "drained", "hears", "controllee", "replica", "led", "longest_lease_ms", "config", "drained_because", "unready_because", "other_mode", "lock", "mark", "mark_is_stored", "is_unable", "declines", "has_made_way", "twins", "faults", "service", "killed_stop", "unfit_name", "unready_name", "fault_names", "primary_wait_ms", "is_ending", "retains_voters", "left_early")
    ROLE_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    LEADER_FIELD_NUMBER: _ClassVar[int]
    LEADER_HEARD_MS_FIELD_NUMBER: _ClassVar[int]
    KNOWN_TERM_FIELD_NUMBER: _ClassVar[int]
    BLANK_FIELD_NUMBER: _ClassVar[int]
    MUTE_FIELD_NUMBER: _ClassVar[int]
    FIT_FIELD_NUMBER: _ClassVar[int]
    UNFIT_BECAUSE_FIELD_NUMBER: _ClassVar[int]
    DRAINED_FIELD_NUMBER: _ClassVar[int]
    HEARS_FIELD_NUMBER: _ClassVar[int]
    CONTROLLEE_FIELD_NUMBER: _ClassVar[int]
    REPLICA_FIELD_NUMBER: _ClassVar[int]
    LED_FIELD_NUMBER: _ClassVar[int]
    LONGEST_LEASE_MS_FIELD_NUMBER: _ClassVar[int]
    CONFIG_FIELD_NUMBER: _ClassVar[int]
    DRAINED_BECAUSE_FIELD_NUMBER: _ClassVar[int]
    UNREADY_BECAUSE_FIELD_NUMBER: _ClassVar[int]
    OTHER_MODE_FIELD_NUMBER: _ClassVar[int]
    LOCK_FIELD_NUMBER: _ClassVar[int]
    MARK_FIELD_NUMBER: _ClassVar[int]
    MARK_IS_STORED_FIELD_NUMBER: _ClassVar[int]
    IS_UNABLE_FIELD_NUMBER: _ClassVar[int]
    DECLINES_FIELD_NUMBER: _ClassVar[int]
    HAS_MADE_WAY_FIELD_NUMBER: _ClassVar[int]
    TWINS_FIELD_NUMBER: _ClassVar[int]
    FAULTS_FIELD_NUMBER: _ClassVar[int]
    SERVICE_FIELD_NUMBER: _ClassVar[int]
    KILLED_STOP_FIELD_NUMBER: _ClassVar[int]
    UNFIT_NAME_FIELD_NUMBER: _ClassVar[int]
    UNREADY_NAME_FIELD_NUMBER: _ClassVar[int]
    FAULT_NAMES_FIELD_NUMBER: _ClassVar[int]
    PRIMARY_WAIT_MS_FIELD_NUMBER: _ClassVar[int]
    IS_ENDING_FIELD_NUMBER: _ClassVar[int]
    RETAINS_VOTERS_FIELD_NUMBER: _ClassVar[int]
    LEFT_EARLY_FIELD_NUMBER: _ClassVar[int]
    role: Role
    term: int
    leader: str
    leader_heard_ms: int
    known_term: int
    blank: bool
    mute: bool
    fit: bool
    unfit_because: str
    drained: bool
    hears: _containers.RepeatedScalarFieldContainer[str]
    controllee: Controllee
    replica: _replication_pb2.Replica
    led: int
    longest_lease_ms: int
    config: ConfigId
    drained_because: str
    unready_because: str
    other_mode: bool
    lock: str
    mark: _replication_pb2.StateMark
    mark_is_stored: bool
    is_unable: bool
    declines: bool
    has_made_way: bool
    twins: _containers.RepeatedScalarFieldContainer[str]
    faults: _containers.RepeatedScalarFieldContainer[str]
    service: ServiceReport
    killed_stop: KilledStop
    unfit_name: str
    unready_name: str
    fault_names: _containers.RepeatedScalarFieldContainer[str]
    primary_wait_ms: int
    is_ending: bool
    retains_voters: bool
    left_early: bool
    def __init__(self, role: _Optional[_Union[Role, str]] = ..., term: _Optional[int] = ..., leader: _Optional[str] = ..., leader_heard_ms: _Optional[int] = ..., known_term: _Optional[int] = ..., blank: _Optional[bool] = ..., mute: _Optional[bool] = ..., fit: _Optional[bool] = ..., unfit_because: _Optional[str] = ..., drained: _Optional[bool] = ..., hears: _Optional[_Iterable[str]] = ..., controllee: _Optional[_Union[Controllee, _Mapping]] = ..., replica: _Optional[_Union[_replication_pb2.Replica, _Mapping]] = ..., led: _Optional[int] = ..., longest_lease_ms: _Optional[int] = ..., config: _Optional[_Union[ConfigId, _Mapping]] = ..., drained_because: _Optional[str] = ..., unready_because: _Optional[str] = ..., other_mode: _Optional[bool] = ..., lock: _Optional[str] = ..., mark: _Optional[_Union[_replication_pb2.StateMark, _Mapping]] = ..., mark_is_stored: _Optional[bool] = ..., is_unable: _Optional[bool] = ..., declines: _Optional[bool] = ..., has_made_way: _Optional[bool] = ..., twins: _Optional[_Iterable[str]] = ..., faults: _Optional[_Iterable[str]] = ..., service: _Optional[_Union[ServiceReport, _Mapping]] = ..., killed_stop: _Optional[_Union[KilledStop, _Mapping]] = ..., unfit_name: _Optional[str] = ..., unready_name: _Optional[str] = ..., fault_names: _Optional[_Iterable[str]] = ..., primary_wait_ms: _Optional[int] = ..., is_ending: _Optional[bool] = ..., retains_voters: _Optional[bool] = ..., left_early: _Optional[bool] = ...) -> None: ...

class KilledStop(_message.Message):
    __slots__ = ("member", "term", "at", "because", "resigns")
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    AT_FIELD_NUMBER: _ClassVar[int]
    BECAUSE_FIELD_NUMBER: _ClassVar[int]
    RESIGNS_FIELD_NUMBER: _ClassVar[int]
    member: str
    term: int
    at: str
    because: str
    resigns: bool
    def __init__(self, member: _Optional[str] = ..., term: _Optional[int] = ..., at: _Optional[str] = ..., because: _Optional[str] = ..., resigns: _Optional[bool] = ...) -> None: ...

class ServiceReport(_message.Message):
    __slots__ = ("unserved", "term", "facts", "ids", "warnings", "is_served", "remedies", "warning_names", "final_state")
    UNSERVED_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    FACTS_FIELD_NUMBER: _ClassVar[int]
    IDS_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    IS_SERVED_FIELD_NUMBER: _ClassVar[int]
    REMEDIES_FIELD_NUMBER: _ClassVar[int]
    WARNING_NAMES_FIELD_NUMBER: _ClassVar[int]
    FINAL_STATE_FIELD_NUMBER: _ClassVar[int]
    unserved: str
    term: int
    facts: _containers.RepeatedCompositeFieldContainer[ServiceFact]
    ids: JobIds
    warnings: _containers.RepeatedScalarFieldContainer[str]
    is_served: bool
    remedies: int
    warning_names: _containers.RepeatedScalarFieldContainer[str]
    final_state: str
    def __init__(self, unserved: _Optional[str] = ..., term: _Optional[int] = ..., facts: _Optional[_Iterable[_Union[ServiceFact, _Mapping]]] = ..., ids: _Optional[_Union[JobIds, _Mapping]] = ..., warnings: _Optional[_Iterable[str]] = ..., is_served: _Optional[bool] = ..., remedies: _Optional[int] = ..., warning_names: _Optional[_Iterable[str]] = ..., final_state: _Optional[str] = ...) -> None: ...

class ServiceFact(_message.Message):
    __slots__ = ("name", "value")
    NAME_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    name: str
    value: str
    def __init__(self, name: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...

class JobIds(_message.Message):
    __slots__ = ("serial", "next_id", "is_closed", "lost_at", "first_void", "last_void", "lost_jobs", "is_misread")
    SERIAL_FIELD_NUMBER: _ClassVar[int]
    NEXT_ID_FIELD_NUMBER: _ClassVar[int]
    IS_CLOSED_FIELD_NUMBER: _ClassVar[int]
    LOST_AT_FIELD_NUMBER: _ClassVar[int]
    FIRST_VOID_FIELD_NUMBER: _ClassVar[int]
    LAST_VOID_FIELD_NUMBER: _ClassVar[int]
    LOST_JOBS_FIELD_NUMBER: _ClassVar[int]
    IS_MISREAD_FIELD_NUMBER: _ClassVar[int]
    serial: int
    next_id: int
    is_closed: bool
    lost_at: int
    first_void: int
    last_void: int
    lost_jobs: int
    is_misread: bool
    def __init__(self, serial: _Optional[int] = ..., next_id: _Optional[int] = ..., is_closed: _Optional[bool] = ..., lost_at: _Optional[int] = ..., first_void: _Optional[int] = ..., last_void: _Optional[int] = ..., lost_jobs: _Optional[int] = ..., is_misread: _Optional[bool] = ...) -> None: ...

class ExamineRequest(_message.Message):
    __slots__ = ("facts",)
    FACTS_FIELD_NUMBER: _ClassVar[int]
    facts: _containers.RepeatedCompositeFieldContainer[ServiceFact]
    def __init__(self, facts: _Optional[_Iterable[_Union[ServiceFact, _Mapping]]] = ...) -> None: ...

class PoolConfig(_message.Message):
    __slots__ = ("id", "now", "before")
    ID_FIELD_NUMBER: _ClassVar[int]
    NOW_FIELD_NUMBER: _ClassVar[int]
    BEFORE_FIELD_NUMBER: _ClassVar[int]
    id: ConfigId
    now: PoolSettings
    before: PoolSettings
    def __init__(self, id: _Optional[_Union[ConfigId, _Mapping]] = ..., now: _Optional[_Union[PoolSettings, _Mapping]] = ..., before: _Optional[_Union[PoolSettings, _Mapping]] = ...) -> None: ...

class ConfigId(_message.Message):
    __slots__ = ("term", "number")
    TERM_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    term: int
    number: int
    def __init__(self, term: _Optional[int] = ..., number: _Optional[int] = ...) -> None: ...

class PoolSettings(_message.Message):
    __slots__ = ("members", "witnesses", "seats", "lease_ms", "hold", "machines")
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    WITNESSES_FIELD_NUMBER: _ClassVar[int]
    SEATS_FIELD_NUMBER: _ClassVar[int]
    LEASE_MS_FIELD_NUMBER: _ClassVar[int]
    HOLD_FIELD_NUMBER: _ClassVar[int]
    MACHINES_FIELD_NUMBER: _ClassVar[int]
    members: _containers.RepeatedScalarFieldContainer[str]
    witnesses: _containers.RepeatedScalarFieldContainer[str]
    seats: _containers.RepeatedScalarFieldContainer[int]
    lease_ms: int
    hold: _control_pb2.Hold
    machines: _containers.RepeatedCompositeFieldContainer[CountedMachine]
    def __init__(self, members: _Optional[_Iterable[str]] = ..., witnesses: _Optional[_Iterable[str]] = ..., seats: _Optional[_Iterable[int]] = ..., lease_ms: _Optional[int] = ..., hold: _Optional[_Union[_control_pb2.Hold, _Mapping]] = ..., machines: _Optional[_Iterable[_Union[CountedMachine, _Mapping]]] = ...) -> None: ...

class CountedMachine(_message.Message):
    __slots__ = ("member", "machine")
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    MACHINE_FIELD_NUMBER: _ClassVar[int]
    member: str
    machine: str
    def __init__(self, member: _Optional[str] = ..., machine: _Optional[str] = ...) -> None: ...

class Identity(_message.Message):
    __slots__ = ("pool", "members", "witnesses", "arbitration", "controllee")
    POOL_FIELD_NUMBER: _ClassVar[int]
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    WITNESSES_FIELD_NUMBER: _ClassVar[int]
    ARBITRATION_FIELD_NUMBER: _ClassVar[int]
    CONTROLLEE_FIELD_NUMBER: _ClassVar[int]
    pool: str
    members: _containers.RepeatedScalarFieldContainer[str]
    witnesses: _containers.RepeatedScalarFieldContainer[str]
    arbitration: Arbitration
    controllee: str
    def __init__(self, pool: _Optional[str] = ..., members: _Optional[_Iterable[str]] = ..., witnesses: _Optional[_Iterable[str]] = ..., arbitration: _Optional[_Union[Arbitration, str]] = ..., controllee: _Optional[str] = ...) -> None: ...

class Hello(_message.Message):
    __slots__ = ("identity", "version", "life", "role", "config", "agrees", "replication", "double", "machine")
    IDENTITY_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    LIFE_FIELD_NUMBER: _ClassVar[int]
    ROLE_FIELD_NUMBER: _ClassVar[int]
    CONFIG_FIELD_NUMBER: _ClassVar[int]
    AGREES_FIELD_NUMBER: _ClassVar[int]
    REPLICATION_FIELD_NUMBER: _ClassVar[int]
    DOUBLE_FIELD_NUMBER: _ClassVar[int]
    MACHINE_FIELD_NUMBER: _ClassVar[int]
    identity: Identity
    version: str
    life: str
    role: Role
    config: PoolConfig
    agrees: bool
    replication: str
    double: bool
    machine: str
    def __init__(self, identity: _Optional[_Union[Identity, _Mapping]] = ..., version: _Optional[str] = ..., life: _Optional[str] = ..., role: _Optional[_Union[Role, str]] = ..., config: _Optional[_Union[PoolConfig, _Mapping]] = ..., agrees: _Optional[bool] = ..., replication: _Optional[str] = ..., double: _Optional[bool] = ..., machine: _Optional[str] = ...) -> None: ...

class Report(_message.Message):
    __slots__ = ("standing",)
    STANDING_FIELD_NUMBER: _ClassVar[int]
    standing: Standing
    def __init__(self, standing: _Optional[_Union[Standing, _Mapping]] = ...) -> None: ...

class Alive(_message.Message):
    __slots__ = ("term", "sent_at", "lease_ms", "secret_hash", "standing")
    TERM_FIELD_NUMBER: _ClassVar[int]
    SENT_AT_FIELD_NUMBER: _ClassVar[int]
    LEASE_MS_FIELD_NUMBER: _ClassVar[int]
    SECRET_HASH_FIELD_NUMBER: _ClassVar[int]
    STANDING_FIELD_NUMBER: _ClassVar[int]
    term: int
    sent_at: int
    lease_ms: int
    secret_hash: str
    standing: Standing
    def __init__(self, term: _Optional[int] = ..., sent_at: _Optional[int] = ..., lease_ms: _Optional[int] = ..., secret_hash: _Optional[str] = ..., standing: _Optional[_Union[Standing, _Mapping]] = ...) -> None: ...

class AliveAck(_message.Message):
    __slots__ = ("term", "sent_at", "standing", "lease_ms")
    TERM_FIELD_NUMBER: _ClassVar[int]
    SENT_AT_FIELD_NUMBER: _ClassVar[int]
    STANDING_FIELD_NUMBER: _ClassVar[int]
    LEASE_MS_FIELD_NUMBER: _ClassVar[int]
    term: int
    sent_at: int
    standing: Standing
    lease_ms: int
    def __init__(self, term: _Optional[int] = ..., sent_at: _Optional[int] = ..., standing: _Optional[_Union[Standing, _Mapping]] = ..., lease_ms: _Optional[int] = ...) -> None: ...

class Leader(_message.Message):
    __slots__ = ("term", "lease_ms", "secret_hash")
    TERM_FIELD_NUMBER: _ClassVar[int]
    LEASE_MS_FIELD_NUMBER: _ClassVar[int]
    SECRET_HASH_FIELD_NUMBER: _ClassVar[int]
    term: int
    lease_ms: int
    secret_hash: str
    def __init__(self, term: _Optional[int] = ..., lease_ms: _Optional[int] = ..., secret_hash: _Optional[str] = ...) -> None: ...

class PreVote(_message.Message):
    __slots__ = ("round", "silent", "proof", "standing")
    ROUND_FIELD_NUMBER: _ClassVar[int]
    SILENT_FIELD_NUMBER: _ClassVar[int]
    PROOF_FIELD_NUMBER: _ClassVar[int]
    STANDING_FIELD_NUMBER: _ClassVar[int]
    round: int
    silent: Leadership
    proof: Proof
    standing: Standing
    def __init__(self, round: _Optional[int] = ..., silent: _Optional[_Union[Leadership, _Mapping]] = ..., proof: _Optional[_Union[Proof, _Mapping]] = ..., standing: _Optional[_Union[Standing, _Mapping]] = ...) -> None: ...

class PreVoteReply(_message.Message):
    __slots__ = ("round", "refusal", "standing")
    ROUND_FIELD_NUMBER: _ClassVar[int]
    REFUSAL_FIELD_NUMBER: _ClassVar[int]
    STANDING_FIELD_NUMBER: _ClassVar[int]
    round: int
    refusal: Refusal
    standing: Standing
    def __init__(self, round: _Optional[int] = ..., refusal: _Optional[_Union[Refusal, str]] = ..., standing: _Optional[_Union[Standing, _Mapping]] = ...) -> None: ...

class SendId(_message.Message):
    __slots__ = ("term", "sent_at", "lease_ms", "secret_hash", "proof", "config")
    TERM_FIELD_NUMBER: _ClassVar[int]
    SENT_AT_FIELD_NUMBER: _ClassVar[int]
    LEASE_MS_FIELD_NUMBER: _ClassVar[int]
    SECRET_HASH_FIELD_NUMBER: _ClassVar[int]
    PROOF_FIELD_NUMBER: _ClassVar[int]
    CONFIG_FIELD_NUMBER: _ClassVar[int]
    term: int
    sent_at: int
    lease_ms: int
    secret_hash: str
    proof: Proof
    config: ConfigId
    def __init__(self, term: _Optional[int] = ..., sent_at: _Optional[int] = ..., lease_ms: _Optional[int] = ..., secret_hash: _Optional[str] = ..., proof: _Optional[_Union[Proof, _Mapping]] = ..., config: _Optional[_Union[ConfigId, _Mapping]] = ...) -> None: ...

class Vote(_message.Message):
    __slots__ = ("term", "sent_at", "replica", "mark")
    TERM_FIELD_NUMBER: _ClassVar[int]
    SENT_AT_FIELD_NUMBER: _ClassVar[int]
    REPLICA_FIELD_NUMBER: _ClassVar[int]
    MARK_FIELD_NUMBER: _ClassVar[int]
    term: int
    sent_at: int
    replica: _replication_pb2.Replica
    mark: _replication_pb2.StateMark
    def __init__(self, term: _Optional[int] = ..., sent_at: _Optional[int] = ..., replica: _Optional[_Union[_replication_pb2.Replica, _Mapping]] = ..., mark: _Optional[_Union[_replication_pb2.StateMark, _Mapping]] = ...) -> None: ...

class Refused(_message.Message):
    __slots__ = ("term", "refusal", "standing")
    TERM_FIELD_NUMBER: _ClassVar[int]
    REFUSAL_FIELD_NUMBER: _ClassVar[int]
    STANDING_FIELD_NUMBER: _ClassVar[int]
    term: int
    refusal: Refusal
    standing: Standing
    def __init__(self, term: _Optional[int] = ..., refusal: _Optional[_Union[Refusal, str]] = ..., standing: _Optional[_Union[Standing, _Mapping]] = ...) -> None: ...

class Withdraw(_message.Message):
    __slots__ = ("term",)
    TERM_FIELD_NUMBER: _ClassVar[int]
    term: int
    def __init__(self, term: _Optional[int] = ...) -> None: ...

class Resign(_message.Message):
    __slots__ = ("proof", "successor", "because", "planned", "unflushed", "ended_ms", "is_forced")
    PROOF_FIELD_NUMBER: _ClassVar[int]
    SUCCESSOR_FIELD_NUMBER: _ClassVar[int]
    BECAUSE_FIELD_NUMBER: _ClassVar[int]
    PLANNED_FIELD_NUMBER: _ClassVar[int]
    UNFLUSHED_FIELD_NUMBER: _ClassVar[int]
    ENDED_MS_FIELD_NUMBER: _ClassVar[int]
    IS_FORCED_FIELD_NUMBER: _ClassVar[int]
    proof: Proof
    successor: str
    because: str
    planned: bool
    unflushed: int
    ended_ms: int
    is_forced: bool
    def __init__(self, proof: _Optional[_Union[Proof, _Mapping]] = ..., successor: _Optional[str] = ..., because: _Optional[str] = ..., planned: _Optional[bool] = ..., unflushed: _Optional[int] = ..., ended_ms: _Optional[int] = ..., is_forced: _Optional[bool] = ...) -> None: ...

class AskHandover(_message.Message):
    __slots__ = ("term", "because")
    TERM_FIELD_NUMBER: _ClassVar[int]
    BECAUSE_FIELD_NUMBER: _ClassVar[int]
    term: int
    because: str
    def __init__(self, term: _Optional[int] = ..., because: _Optional[str] = ...) -> None: ...

class StateRound(_message.Message):
    __slots__ = ("round", "standing")
    ROUND_FIELD_NUMBER: _ClassVar[int]
    STANDING_FIELD_NUMBER: _ClassVar[int]
    round: int
    standing: Standing
    def __init__(self, round: _Optional[int] = ..., standing: _Optional[_Union[Standing, _Mapping]] = ...) -> None: ...

class ProposesLease(_message.Message):
    __slots__ = ("lease_ms", "because")
    LEASE_MS_FIELD_NUMBER: _ClassVar[int]
    BECAUSE_FIELD_NUMBER: _ClassVar[int]
    lease_ms: int
    because: str
    def __init__(self, lease_ms: _Optional[int] = ..., because: _Optional[str] = ...) -> None: ...

class Goodbye(_message.Message):
    __slots__ = ("because",)
    BECAUSE_FIELD_NUMBER: _ClassVar[int]
    because: str
    def __init__(self, because: _Optional[str] = ...) -> None: ...

class Probe(_message.Message):
    __slots__ = ("term", "sent_at")
    TERM_FIELD_NUMBER: _ClassVar[int]
    SENT_AT_FIELD_NUMBER: _ClassVar[int]
    term: int
    sent_at: int
    def __init__(self, term: _Optional[int] = ..., sent_at: _Optional[int] = ...) -> None: ...

class ProbeReply(_message.Message):
    __slots__ = ("sent_at", "leads")
    SENT_AT_FIELD_NUMBER: _ClassVar[int]
    LEADS_FIELD_NUMBER: _ClassVar[int]
    sent_at: int
    leads: int
    def __init__(self, sent_at: _Optional[int] = ..., leads: _Optional[int] = ...) -> None: ...
