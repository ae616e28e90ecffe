"""Refuses new connections to a slurmctld that cannot serve them, with a rule of nftables.

Slurm's commands try again after a refusal. The rule is needed at two times:

1. While slurmctld shuts down, it accepts connections and then resets them, which makes `sbatch`
   fail.
2. A new slurmctld listens, but reads nothing until slurmdbd has registered it. slurmdbd may still
   have an update for the old slurmctld. It would send that update to the new one, and register
   nobody until it has an answer. A refusal ends that update, and the new slurmctld loses nothing,
   because it loads all limits after its registration.
"""

import hashlib
import os
import threading
import time
from collections.abc import Callable
from enum import Enum, auto
from pathlib import Path

from hadelect.config.service_address import Ip
from hadelect.schedulers.machine import find_tool, run_tool

NFT_SECONDS = 5.0
LOOK_SECONDS = 0.05
RENEW_SECONDS = 1.0
UNKNOWN_SECONDS = 60.0  # The watch ends if the process has not looked like slurmctld for this long.
# The rule for a start ends by itself, so a dead HAD or an unknown program keeps no user out.
TABLE = """
add table {table}
delete table {table}
table {table} {{
    set starting {{ type inet_service; flags timeout; {ports} }}
    chain input {{
        type filter hook input priority 0;
        {match} tcp flags & (syn | ack) == syn reject with tcp reset
    }}
}}
"""
# slurmctld loads the first plugin before its registration, and the second one after it.
ACCOUNTING_PLUGIN, PRIORITY_PLUGIN = b"/accounting_storage_slurmdbd.so", b"/priority_"


class Stage(Enum):
    UNKNOWN = auto()
    REGISTERING = auto()
    REGISTERED = auto()


def stage_of(pid: int) -> Stage:
    """Return how far this slurmctld has come with slurmdbd."""
    try:
        loaded = Path(f"/proc/{pid}/maps").read_bytes()
    except OSError:
        return Stage.UNKNOWN
    if PRIORITY_PLUGIN in loaded:
        return Stage.REGISTERED
    return Stage.REGISTERING if ACCOUNTING_PLUGIN in loaded else Stage.UNKNOWN


class Refusal:
    """The rule of one pool. Each call replaces the last one. Without nft, nothing is refused."""

    def __init__(self, pool: Callable[[], str]) -> None:
        self._pool = pool
        self._lock = threading.Lock()
        self._is_replaced = threading.Event()  # Ends the thread of the last start.
        self._may_exist = True  # An earlier HAD may have left the table behind.

    def during_stop(self, ip: Ip) -> bool:
        """Refuse all connections to this address, and return whether nft is installed."""
        with self._lock:
            self._is_replaced.set()
            return self._write(f"{'ip6' if ip.version == 6 else 'ip'} daddr {ip}")

    def until_registered(self, port: int, pid: Callable[[], int]) -> None:
        """Refuse the connections to this port, until the slurmctld that starts next is registered.

        `pid` returns 0 until that slurmctld runs.
        """
        with self._lock:
            self._is_replaced.set()
            self._is_replaced = is_replaced = threading.Event()
            if not self._write_port(port):
                return
        watch = (port, pid, is_replaced)
        threading.Thread(target=self._watch, args=watch, name="refusal", daemon=True).start()

    def end(self) -> None:
        with self._lock:
            self._is_replaced.set()
            self._delete()

    def _watch(self, port: int, pid: Callable[[], int], is_replaced: threading.Event) -> None:
        renewed_at = time.monotonic()
        while not is_replaced.wait(LOOK_SECONDS):
            stage, age = stage_of(pid()), time.monotonic() - renewed_at
            with self._lock:
                if is_replaced.is_set():
                    return
                if stage is Stage.REGISTERED or age > UNKNOWN_SECONDS:
                    self._delete()
                    return
                if stage is Stage.REGISTERING and age > RENEW_SECONDS:
                    renewed_at = time.monotonic()
                    self._write_port(port)

    def _write_port(self, port: int) -> bool:
        return self._write("tcp dport @starting", f"elements = {{ {port} timeout 3s }};")

    def _write(self, match: str, ports: str = "") -> bool:
        if nft := find_tool("nft"):
            self._may_exist = True
            rules = TABLE.format(table=self._table(), match=match, ports=ports)
            run_tool((nft, "-f", "-"), NFT_SECONDS, given=rules)
        return nft is not None

    def _delete(self) -> None:
        if self._may_exist and (nft := find_tool("nft")):
            ran = run_tool((nft, f"delete table {self._table()}"), NFT_SECONDS)
            self._may_exist = ran.code is None

    def _table(self) -> str:
        return f"inet hadelect_{hashlib.sha256(os.fsencode(self._pool())).hexdigest()[:8]}"
