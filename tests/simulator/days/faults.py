"""The faults of a day. They are drawn from the seed, and printed with every violation.

Some fields are lasting conditions, such as delays and packet loss. The others are the weights of
random events, where 0 means never. Each weight has a method of the same name in `chaos.Chaos`.
"""

from hadelect.core.frozen import asdict, frozen_struct

type Range = tuple[int, int]

# Up to these limits, the scheduler must not move.
TOLERATED_JITTER_MS = 55
TOLERATED_LATENESS_MS = 150
TOLERATED_LOSS = 0.05


@frozen_struct
class Faults:
    # Network; times in milliseconds.
    delay_ms: Range = (1, 2)
    loss: float = 0.0  # The chance to lose a packet of a stream, which then sends it again.
    datagram_loss: float = 0.0  # The chance to lose a probe or a death notice for good.
    duplication: float = 0.0
    reorder: bool = False  # Even a stream may reorder messages, which TCP never does.
    keepalive_ms: int = 3000  # A cut stream queues its messages for this time, and then closes.
    one_way_streams: bool = False  # Unlike in TCP, one direction may stay dead for ever.
    # Machines and their processes.
    drift_ppm: int = 0  # The largest error of a clock's rate. The rate changes over time.
    disk_ms: Range = (1, 1)
    disk_stall: float = 0.0  # Chance of a write that takes `disk_stall_ms`.
    disk_stall_ms: Range = (500, 3000)
    tick_late_ms: Range = (0, 0)
    pipe_ms: Range = (0, 0)  # Between daemon and supervisor, supervisor and init.
    kill_ms: Range = (1, 1)  # From the init's SIGKILL until all its processes have ended.
    start_ms: Range = (150, 150)  # From exec of a daemon to its first decision.
    exec_ms: Range = (1, 1)
    quit_ms: Range = (40, 40)  # The time that the scheduler needs to exit after SIGTERM.
    action_ms: Range = (5, 5)  # The duration of a hook, a probe or the fence command.
    action_fail: float = 0.0  # The chance that such a command fails.
    action_hang: float = 0.0  # The chance that such a command times out.
    unit_ms: Range = (1000, 1000)  # Until the service manager restarts a supervisor.
    # The file server of mode lock.
    files_ms: Range = (1, 2)  # The delay in each direction.
    files_fail: float = 0.0  # The chance that a request is carried out, but reports a failure.
    files_late: bool = False  # A listing may show an outdated name of the lock.
    # Random events.
    gap_ms: Range = (200, 5000)  # Between two of the events below.
    pause_ms: Range = (50, 8000)  # How long a process stays frozen by SIGSTOP.
    power: int = 0
    reboot: int = 0
    kill_daemon: int = 0
    kill_supervisor: int = 0
    kill_init: int = 0
    kill_daemon_and_supervisor: int = 0
    pause_daemon: int = 0
    pause_supervisor: int = 0
    pause_init: int = 0
    pause_daemon_and_supervisor: int = 0
    controllee_exit: int = 0
    controllee_hang: int = 0
    exec_failure: int = 0
    slow_quit: int = 0  # The scheduler ignores SIGTERM.
    unkillable: int = 0  # The scheduler hangs in the kernel (state D) for a while.
    leftover: int = 0  # The scheduler is in state D, and its supervisor dies.
    cut: int = 0
    one_way: int = 0
    chain: int = 0  # One pair cannot talk, all others can.
    partition: int = 0
    lure: int = 0  # The leader's last voters restart and join the other side of a split.
    heal: int = 0
    drop_notices: int = 0
    disk_full: int = 0
    disk_stalls: int = 0
    wipe: int = 0
    restore: int = 0  # A backup of the state directory comes back.
    drift: int = 0
    restart: int = 0  # A member stops cleanly and starts again, as in an upgrade.
    handover: int = 0
    drain: int = 0
    reload: int = 0  # A member's timing changes while it runs.
    members: int = 0  # An operator adds, removes or reorders members.
    hold: int = 0  # An operator pauses or disables high availability, or ends that.
    files_hang: int = 0
    files_cut: int = 0  # One machine does not reach the file server.
    standby_restart: int = 0
    standby_crash: int = 0
    restart_controllee: int = 0  # An operator restarts the scheduler.

    @property
    def harsh(self) -> bool:
        """Whether the conditions are so bad that the scheduler may move without another cause."""
        slow = (
            self.delay_ms[1] > TOLERATED_JITTER_MS or self.tick_late_ms[1] > TOLERATED_LATENESS_MS
        )
        lossy = max(self.loss, self.datagram_loss, self.files_fail) > TOLERATED_LOSS
        return slow or self.reorder or lossy

    def __str__(self) -> str:
        """Return the fields that differ from their defaults."""
        kind = Faults()
        named = asdict(self).items()
        return " ".join(f"{name}={it}" for name, it in named if it != getattr(kind, name))


_NUMBERS = tuple(name for name, default in asdict(Faults()).items() if isinstance(default, int))
EVENTS = _NUMBERS[_NUMBERS.index("power") :]
