"""Finds out whether HAD's memory could be swapped out on this machine."""

from collections.abc import Iterator
from pathlib import Path

from hadelect.config.model import Config
from hadelect.supervisor.memory import may_lock_memory
from hadelect.supervisor.previous_run import living_init
from hadelect.system.paths import text_or_empty


def swap_advice(config: Config, proc: Path = Path("/proc")) -> Iterator[str]:
    """Yield advice if the machine has swap, and HAD does not or could not lock its memory.

    The service may have other rights than this process, so a running HAD is the better evidence.
    """
    if not _kilobytes(proc / "meminfo", "SwapTotal"):
        return
    pid, _ = living_init(str(config.state_dir))
    if _kilobytes(proc / str(pid) / "status", "VmLck") if pid else may_lock_memory():
        return
    cause = "the running HAD has not locked" if pid else "with your rights, HAD could not lock"
    risk = "keep this witness from voting" if config.witness else "lead to two schedulers"
    yield (
        f"this machine has swap, and {cause} its memory, so a stalled disk may {risk}; start HAD"
        " as root with CAP_IPC_LOCK, or with LimitMEMLOCK=infinity"
    )


def _kilobytes(path: Path, key: str) -> int:
    lines = text_or_empty(path).splitlines()
    return sum(int(line.split()[1]) for line in lines if line.startswith(f"{key}:"))
