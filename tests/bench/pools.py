"""The pools in which the benches copy a state, and what they read from their members."""

import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.bench.system import SETTLING
from tests.e2e.host import Host, environment
from tests.e2e.lab import Lab, PoolSpec
from tests.e2e.replicas import replication_settings
from tests.support.waiting import wait_until

type Figures = Iterator[tuple[str, float]]
PATIENCE = 300.0
RSYNC_PORT = 41873
IDLE_SHARE = 0.03  # Of a core.


@contextmanager
def replicating_lab(**more: object) -> Iterator[Lab]:
    """Yield two head nodes and a witness, on which nothing is started yet."""
    spec = PoolSpec("majority", witnesses=1, preset="")
    with (
        TemporaryDirectory(prefix="hadelect-bench-") as home,
        closing(Lab(Path(home) / "lab", spec)) as lab,
    ):
        for host in lab.hosts:
            state_of(host).mkdir(parents=True)
            copies = replication_settings(lab.hosts[:2], state_of(host))
            host.configure({**lab.settings(host), **copies, **more})
        yield lab


def start(lab: Lab, file: str, *prefix: str) -> tuple[Host, Host]:
    """Return the leader and the standby, when the standby has this file of the state."""
    leader, standby, witness = lab.hosts
    leader.start_replication(*prefix)
    lab.start(leader, witness)
    lab.wait_for_leader(leader, witness, within=SETTLING + PATIENCE)
    standby.start_replication(*prefix)
    lab.start(standby)
    wait_until((state_of(standby) / file).exists, PATIENCE, standby.tail)
    return leader, standby


def state_of(host: Host) -> Path:
    return host.home / "spool" / "state"


def cpu_ms(host: Host) -> float:
    """Return the processor time of the host's replication daemon."""
    return time.clock_gettime_ns(~host.replication.pid << 3 | 2) / 1e6


def poll(is_done: Callable[[], bool], host: Host) -> None:
    """Poll at a fixed interval, because the pauses of wait_until would blur the measured time."""
    deadline = time.monotonic() + PATIENCE
    while not is_done():
        assert time.monotonic() < deadline, host.tail()
        time.sleep(0.01)


def wait_until_idle(heads: tuple[Host, Host]) -> None:
    def is_idle() -> bool:
        before = sum(map(cpu_ms, heads))
        time.sleep(1)
        return sum(map(cpu_ms, heads)) - before < 2 * IDLE_SHARE * 1000

    poll(lambda: is_idle() and is_idle(), heads[0])


def seconds_with_sync(host: Host, *words: str | Path) -> float:
    sync(host)
    began = time.monotonic()
    subprocess.run([*host.inside(), *words], check=True)
    sync(host)
    return time.monotonic() - began


def sync(host: Host) -> None:
    subprocess.run(["sync", "-f", host.home], check=True)


@contextmanager
def rsync_daemon(host: Host) -> Iterator[str]:
    """Run an rsync daemon on the host, and yield the URL of the host's spool."""
    settings = host.home / "rsyncd.conf"
    settings.write_text(
        f"use chroot = no\nuid = 0\ngid = 0\n[spool]\npath = {host.home / 'spool'}\n"
    )
    words = ("rsync", "--daemon", "--no-detach", f"--port={RSYNC_PORT}", f"--config={settings}")
    with subprocess.Popen(
        [*host.inside(), *words], stdin=subprocess.DEVNULL, env=environment()
    ) as daemon:
        try:
            wait_until(lambda: not _refused(host), 30.0, lambda: "no rsync daemon")
            yield f"rsync://{host.address}:{RSYNC_PORT}/spool"
        finally:
            daemon.terminate()


def _refused(host: Host) -> bool:
    words = ("rsync", f"rsync://{host.address}:{RSYNC_PORT}/")
    return subprocess.run([*host.inside(), *words], capture_output=True, check=False).returncode > 0
