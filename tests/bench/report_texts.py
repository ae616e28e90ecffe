"""The words of docs/developer/performance.md."""

from typing import NamedTuple

OPENING = """# Performance

This page shows how fast hadelect itself is, and what it costs. It compares hadelect with
keepalived, with a lock file and with rsync.
`make performance` writes this page. [Method](#method) has the command and the hardware.

No real scheduler runs in these measurements.
[What was run with real schedulers](../reference/tested.md#times) says how long users wait, and
compares hadelect with the schedulers' own failover."""

PEERS = """## Beside keepalived and a lock file

Here each system keeps a small test program running on one of three machines. A real scheduler adds
the time that it needs to stop and to start.
"""

PEERS_EXPLAINED = """The table shows the time from the fault to the start of the next scheduler.
For SIGTERM and a handover, it shows the time from the end of the old scheduler instead.

- **two** means that two schedulers ran at once in at least one trial. Mode `none` allows that while
  the network is split.
- *never* means that no other machine took over.
- An empty cell was not measured.

The rows are these systems:

- *hadelect none* and *hadelect majority* are hadelect in these two modes, with the default lease of
  3 s. *fast* and *fastest* are the [presets](../admin/configure.md#timing) with shorter leases.
- *keepalived* sends an advertisement every 0.1 s or every 1 s.
- With the *lock file*, each machine tries to lock the same file every 0.1 s or every 1 s. The
  machine that gets the lock starts the scheduler.
- The *floor* shows what the hardware allows. One process is killed. Another process sees its TCP
  connection close, and starts a program.

The columns are these events on the leader:

- *daemon killed*: the system's own daemon gets SIGKILL.
- *whole node killed*: all processes of the machine get SIGKILL.
- *link cut*: the machine's network cable is taken off the bridge, and no process is told.
- *daemon frozen*: the system's own daemon gets SIGSTOP.
- *SIGTERM*: the daemon is stopped in the normal way.
- *handover*: somebody runs `hadelect handover`."""

RSYNC = """## Beside rsync

The table shows how long hadelect needs to copy new files to a standby, as a multiple of the time
that `rsync -a` needs. A figure above 1 means that hadelect is slower. The leader takes a snapshot
of all new data before it sends any.
"""

QUEUE = """## With a long queue

A job here is a set of files such as Slurm writes, and the scheduler is a small test program.
A handover [with a real slurmctld](../reference/tested.md#slurm) takes longer.
"""

GROWTH = """## With more members

These pools are in mode `majority`, and replicate no state. Each pool runs alone on the machine, so
its failover can be faster than in the comparison with keepalived.
"""


class Figure(NamedTuple):
    """A row of the bench that the page shows, if it was measured."""

    row: str  # A regular expression for the name of the row.
    label: str  # The page's words for it. They may use the groups of `row`.
    is_p99: bool = False  # The page shows the 99th percentile, and not the median.


RSYNC_FIGURES = (Figure(r"first copy of (.+), against rsync", r"\1"),)
QUEUE_FIGURES = (
    Figure(
        r"(.+ jobs): handover, time without a scheduler",
        r"\1: time without a scheduler in a handover (median)",
    ),
    Figure(
        r"(.+ jobs): lag at (\d+) more a second",
        r"\1: lag while \2 new jobs arrive each second (99th percentile)",
        is_p99=True,
    ),
    Figure(
        r"(.+ jobs): peak memory",
        r"\1: peak memory of a replication daemon (the larger of two)",
        is_p99=True,
    ),
    Figure(
        r"(.+ jobs): the standby's CPU for one more, against (.+ jobs)",
        r"\1: the standby's CPU time for one new job, as a multiple of that time with \2",
    ),
    Figure(
        r"(journal of .+): one of (\d+) lines a second -> live there",
        r"HTCondor's \1: lag while \2 new lines arrive each second (median)",
    ),
)

FAILED = "These measurements failed, and are missing from the figures:\n"

METHOD = """- Each machine is a network namespace on one kernel. A real network adds its latency.
- In the comparison with keepalived, all systems run side by side, and get their faults in a random
  order. While a crash, a handover or a cut with the shortest timings is measured, the other systems
  restart nothing.
- The options `--trials` and `--long` set the number of trials for each cell of that comparison.
  `--long` applies to the peers with a period of 1 s, and to hadelect where it waits for a lease of
  3 s. `--minutes` may end the comparison before all trials are done.
- The kernel reports the times at which the test program starts and exits.
- hadelect runs without TLS.
- keepalived uses VRRPv3 with unicast, and without preemption. The lock file is on a local disk.
- A copy is complete when the standby has verified the files, and has them in place and on disk. So
  the time of rsync includes a `sync`.
- The queue of 100,000 jobs is on a tmpfs.

`make bench` prints many more figures. [Testing](testing.md#benches) explains its options.

## Figures from separate runs

`make performance` does not renew these figures.

- **The steps of [a failover](architecture.md#one-failover)** (`python -m tests.bench.anatomy`, on
  two cores). After a kill of the daemon, ending the old scheduler takes a quarter of the time, and
  the news of its end a tenth. The votes take two fifths, and the next start a quarter.
- **[Journals](replication.md#journals)** (`make bench BENCH='--only journal'`, on two cores). In a
  journal of 200 MB, a new line costs 1.1 times the CPU time and 1.2 times the reading that it costs
  with 2 MB. At ten lines a second, a line reaches the standby in 36 ms (median). It takes 56 ms
  during a comparison of 100,000 other files, which lasts 102 s.
- **Many small files** (the store's CPU time for a job of one directory and two files, with 2,000
  jobs on ext4). `cp -a` and a sync take 0.2 ms. A first copy takes 1.6 ms,
  of which the leader's snapshot takes half. A restore takes 0.7 ms to unpack and verify the backup,
  2.9 ms to [prepare](replication.md#the-preparation), and 0.02 ms while no scheduler runs. The
  kernel uses a third of these times. The rest is spread over Python and SQLite.
  These figures are from one run of `make bench BENCH='--only jobs --only slurmctld'` for each size,
  on two cores. With 100,000 jobs, one other test ran beside the restore and the burst.

  | | 10,000 jobs | 100,000 jobs |
  |---|--:|--:|
  | a whole restore | 38 s | 11 min |
  | of that, without a scheduler | 0.24 s | 1.2 s |
  | the same, against `cp -a` | 0.11 x | 0.06 x |
  | a backup, against tar | 6.1 x | 3.5 x |
  | the first copy, against rsync | 5.5 x | 5.6 x |
  | a burst: the leader's CPU, against a slurmctld without munge or nodes | 1.6 x | 1.6 x |
  | a replication daemon's peak memory | 134 MB | 196 MB |

- **Locked memory** (`/proc/PID/smaps_rollup`, with Python 3.11). The supervisor, the init and the
  daemon have 21, 21 and 73 MB resident, against 13, 11 and 58 MB without the lock. Most of the
  difference is shared code."""
