"""This package supports Slurm's controller, slurmctld."""

from hadelect.schedulers.interface import Module
from hadelect.schedulers.slurm.program import Slurmctld
from hadelect.schedulers.slurm.recipe import SlurmRecipe
from hadelect.schedulers.slurm.service import SlurmService

MODULE = Module("slurm", "slurmctld", Slurmctld, SlurmRecipe, SlurmService)
