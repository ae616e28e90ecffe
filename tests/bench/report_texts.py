"""The words of docs/developer/performance.md."""

OPENING = """# Performance

How long is there no scheduler after a fault? This page compares hadelect with keepalived, with a
lock file and with the *floor*: one process is killed, and another sees its TCP connection end and
starts a program. `make performance` writes it. The times with real HTCondor and Slurm are in the
[README](../../README.md)."""

PEERS = """Each time runs from the fault to the start of the next scheduler. For SIGTERM, a planned
move, it runs from the end of the old one. **two**: two schedulers ran at once in at least one
trial. Mode `none` does that by design while the network is split. *never*: no node took over."""

# Why a goal is missed, by the name of its row. Shown only if it is.
STAGES = (
    "A vote on disk comes first ([stages](architecture.md#one-failover)), and all systems share"
    " the cores. [Growth](#growth) times a crash in a pool that runs alone."
)
DRIFT = "The allowance for clock drift takes 20 of those 25 ms, and a vote on disk follows."
IDLE_CPU = "It also runs the election and two supervising processes, as 0.2.0 did."
IDLE_MEMORY = "Python holds hadelect's code, and two supervising processes run."
REASONS = {
    "daemon killed, against the floor": STAGES,
    "handover, against the floor": STAGES,
    "hadelect none, fastest: link cut": DRIFT,
    "hadelect majority, fastest: link cut": DRIFT,
    "idle leader's CPU, none, against bare gRPC": IDLE_CPU,
    "idle leader's CPU, majority, against bare gRPC": IDLE_CPU,
    "idle leader's memory, none, against bare gRPC": IDLE_MEMORY,
    "idle leader's memory, majority, against bare gRPC": IDLE_MEMORY,
    "first copy of 1024 MiB, against rsync": "The leader takes a whole snapshot before it sends.",
}

METHOD = """[testing.md](testing.md#benches) has the options; `make bench` prints every figure.

- Each host is a network namespace on one kernel, so a real network adds its latency. All systems
  run side by side and get their faults in a random order. While a crash, a handover or a cut
  at the fastest timings is measured, the others restart nothing.
- All run the same stand-in for a scheduler, and the kernel gives the times of its start and end.
  A real scheduler adds the time that it needs to stop and to start.
- *whole node killed*: SIGKILL for all processes of the host. *link cut*: its cable is taken off
  the bridge, and no process is told. *frozen*: SIGSTOP.
- hadelect runs without TLS, with the default lease of 3 s or a
  [preset](../admin/configure.md#timing). After a cut, the goal is 1.01 x the lease + 25 ms.
- keepalived uses VRRPv3, unicast and no preemption, and advertises every 0.1 s or 1 s. The lock
  file is on a local disk, and is tried as often.
- A copy is complete when the standby has it live, verified and on disk. So rsync is followed by a
  sync. The jobs are files as Slurm writes them; 100,000 of them are on a tmpfs.
- *bare gRPC* is a Python process that only exchanges heartbeats with two others. Memory is counted
  as if no page were shared.
- Goals are medians; those of lag and peak memory are the 99th percentile."""
