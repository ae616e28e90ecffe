"""A state directory of slurmctld, with the planner that skips job ids in it."""

import subprocess
from pathlib import Path

from hadelect.schedulers.slurm.job_ids import SlurmIdPlanner, counter_in, id_range_of
from hadelect.schedulers.slurm.repair import HEADER, MAGIC

JOBS = b"the records of the jobs"
SLURM_24_11 = 42 << 8


class SlurmState:
    def __init__(self, home: Path, **settings: str):
        self.path = home / "state"
        self.path.mkdir()
        self.planner = SlurmIdPlanner(self.path, id_range_of(settings), home / "lost-jobs")

    def save(self, next_id, name="job_state", protocol=SLURM_24_11):
        (self.path / name).write_bytes(HEADER.pack(MAGIC, protocol, 0, next_id) + JOBS)

    def submit(self, number):
        directory = self.path / f"hash.{number % 10}/job.{number}"
        directory.mkdir(parents=True)
        (directory / "script").write_text(f"#!/bin/sh\necho {number}\n")
        (directory / "environment").write_bytes(b"\2\0\0\0USER=alice\0SLURM_SUBMIT_DIR=/home/a=b\0")
        return directory

    def start(self, given=0, *, is_unplanned=True):
        plan = self.planner.plan(given, is_unplanned=is_unplanned)
        if plan.repair:
            subprocess.run(plan.repair, check=True)
        return plan

    @property
    def next_id(self):
        return counter_in(self.path / "job_state").next_id
