"""Writes a state as slurmctld does: a directory for each job, and later a list that names it."""

import itertools
import os
import shutil
from pathlib import Path

RECORD_BYTES = 1000  # The rough size of one job in job_state.


class SlurmWriter:
    def __init__(self, state: Path) -> None:
        self.state = state
        self.queue: dict[int, bytes] = {}
        self.next_id = 1
        self._saves = itertools.count(1)

    def submit(self) -> int:
        number, self.next_id = self.next_id, self.next_id + 1
        directory = directory_of(self.state, number)
        directory.mkdir(parents=True)
        (directory / "environment").write_bytes(b"SLURM_JOB_NAME=job%d\0" % number * 100)
        (directory / "script").write_bytes(script_of(number))
        self.queue[number] = b"%010d" % number + os.urandom(RECORD_BYTES // 20).hex().encode() * 10
        return number

    def purge(self, number: int) -> None:
        del self.queue[number]
        shutil.rmtree(directory_of(self.state, number))

    def begin_save(self) -> None:
        with (self.state / "job_state.new").open("wb") as file:
            file.write(b"%010d %010d\n" % (self.next_id, next(self._saves)))
            file.write(b"\n".join(self.queue.values()))
            file.flush()
            os.fsync(file.fileno())

    def end_save(self) -> None:
        new, saved, old = (self.state / f"job_state{end}" for end in (".new", "", ".old"))
        old.unlink(missing_ok=True)
        if saved.exists():
            old.hardlink_to(saved)
            saved.unlink()
        saved.hardlink_to(new)
        new.unlink()

    def save(self) -> None:
        self.begin_save()
        self.end_save()


def directory_of(state: Path, number: int) -> Path:
    return state / f"hash.{number % 10}" / f"job.{number}"


def script_of(number: int) -> bytes:
    return b"#!/bin/sh\necho job %d\n" % number


def listed_in(state: Path) -> list[int]:
    """Return the jobs that a slurmctld would find in this state."""
    return [int(line[:10]) for line in (state / "job_state").read_bytes().splitlines()[1:]]
