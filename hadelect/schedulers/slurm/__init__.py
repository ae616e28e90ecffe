"""Support for Slurm's controller, slurmctld."""

from hadelect.schedulers.habits import Habits
from hadelect.schedulers.interface import Module
from hadelect.schedulers.slurm.program import Slurmctld
from hadelect.schedulers.slurm.recipe import SlurmRecipe
from hadelect.schedulers.slurm.service import SlurmService

# A pattern could match a file of the administrator's. A draft that is not listed is simply copied.
SAVED_BY_DRAFT = (
    *("job_state", "node_state", "part_state", "resv_state", "trigger_state", "front_end_state"),
    *("assoc_mgr_state", "fed_mgr_state", "assoc_usage", "qos_usage"),
    *("last_config_lite", "last_tres", "priority_last_decay_ran", "heartbeat"),
)
HABITS = Habits(
    job_directories=tuple(f"hash.{one}" for one in range(10)),
    drafts=tuple(f"{name}.new" for name in SAVED_BY_DRAFT),
)
MODULE = Module(
    "slurm", "slurmctld", Slurmctld, SlurmRecipe, SlurmService, habits=HABITS, unit=SlurmRecipe.unit
)
