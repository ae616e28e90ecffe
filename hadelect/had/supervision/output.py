"""Reads the scheduler's stdout and stderr, line by line.

1. However much the scheduler writes, only one chunk of each stream is read per turn of the event
   loop. If the reader falls behind, only the scheduler waits.
2. A line that is longer than a chunk is passed on in pieces. The last line may lack its newline.
"""

import asyncio
import os
from collections.abc import Callable, Sequence

CHUNK_BYTES = 4096
MOST_LEFT = 32  # `read_rest` reads at most this many chunks, which is twice what a pipe holds.

type OnOutput = Callable[[str, str], None]


class OutputReader:
    """Reads a child's stdout or stderr, and calls `on_output` with each line.

    At the end of the stream, it closes the file descriptor.
    """

    def __init__(self, fd: int, stream: str, on_output: OnOutput) -> None:
        self._fd = fd
        self._stream = stream  # "stdout" or "stderr".
        self._on_output = on_output
        self._rest = b""
        os.set_blocking(fd, False)
        asyncio.get_running_loop().add_reader(fd, self._read)

    @property
    def is_closed(self) -> bool:
        return self._fd < 0

    def close(self) -> None:
        if self._fd < 0:
            return
        asyncio.get_running_loop().remove_reader(self._fd)
        os.close(self._fd)
        self._fd = -1

    def read_rest(self) -> None:
        """Read what is left in the pipe after the writing processes exit, without waiting."""
        for _ in range(MOST_LEFT):
            if self.is_closed or not self._read():
                return

    def _read(self) -> bool:
        """Read one chunk and pass its lines on. Return whether any bytes were read."""
        try:
            chunk = os.read(self._fd, CHUNK_BYTES)
        except BlockingIOError:
            return False
        *lines, self._rest = (self._rest + chunk).split(b"\n")
        if self._rest and (not chunk or len(self._rest) >= CHUNK_BYTES):
            lines.append(self._rest)
            self._rest = b""
        for line in lines:
            self._on_output(self._stream, line.decode("utf-8", "replace").rstrip("\r"))
        if not chunk:
            self.close()
        return bool(chunk)


def readers(fds: Sequence[int], on_output: OnOutput) -> list[OutputReader]:
    """Return a reader for each descriptor. The first is stdout, and the second is stderr."""
    streams = zip(fds, ("stdout", "stderr"), strict=False)
    return [OutputReader(fd, stream, on_output) for fd, stream in streams]
