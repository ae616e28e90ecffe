"""Lists the processes, and reads their files in /proc.

Any user can give a process a name with brackets, line ends or bytes that are no text. So the files
are read as bytes. Every function raises OSError if the process is gone or hidden.
"""

import os
from pathlib import Path

from hadelect.core.frozen import frozen_struct

type Pid = int | str | Path  # A pid, "self", or the directory of a process or of a thread.


@frozen_struct
class Stat:
    name: str
    fields: tuple[str, ...]  # The fields after the name. The first is field 3 in proc(5).

    @property
    def state(self) -> str:
        """The letter that `ps` shows, such as T for a process that a signal has stopped."""
        return self.fields[0]

    @property
    def parent(self) -> int:
        return int(self.fields[1])

    @property
    def ticks(self) -> int:
        """The processor time that was used, in clock ticks."""
        return int(self.fields[11]) + int(self.fields[12])


def pids(directory: Path = Path("/proc")) -> list[int]:
    return [int(name) for name in os.listdir(directory) if name.isdecimal()]  # noqa: PTH208 - Path costs much more.


def read(pid: Pid, file: str) -> bytes:
    directory = pid if isinstance(pid, Path) else f"/proc/{pid}"
    with open(f"{directory}/{file}", "rb") as opened:  # noqa: PTH123 - Path costs much more.
        return opened.read()


def stat(pid: Pid) -> Stat:
    before, _, after = read(pid, "stat").decode(errors="replace").rpartition(")")
    if not (fields := after.split()):
        raise ProcessLookupError(f"process {pid} has no state")
    return Stat(before.partition("(")[2], tuple(fields))


def status(pid: Pid, key: str) -> list[str]:
    """Return the words of a line of the file `status`, such as Uid, or [] if there is none."""
    rest = read(pid, "status").partition(f"\n{key}:".encode())[2]
    return rest.partition(b"\n")[0].decode().split()


def words(pid: Pid, file: str) -> tuple[str, ...]:
    """Return the entries of the file `cmdline` or `environ`."""
    return tuple(map(os.fsdecode, read(pid, file).split(b"\0")[:-1]))
