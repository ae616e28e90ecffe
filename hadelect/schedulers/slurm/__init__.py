"""Support for Slurm's controller, slurmctld."""

from hadelect.schedulers.habits import Habits
from hadelect.schedulers.interface import Module
from hadelect.schedulers.slurm.program import Slurmctld
from hadelect.schedulers.slurm.recipe import SlurmRecipe
from hadelect.schedulers.slurm.service import SlurmService

HABITS = Habits(job_directories=tuple(f"hash.{one}" for one in range(10)), draft_suffix=".new")
MODULE = Module("slurm", "slurmctld", Slurmctld, SlurmRecipe, SlurmService, habits=HABITS)
