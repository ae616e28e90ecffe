"""Support for TORQUE's pbs_server."""

from hadelect.schedulers.interface import Module
from hadelect.schedulers.torque.program import PbsServer
from hadelect.schedulers.torque.recipe import TorqueRecipe
from hadelect.schedulers.torque.service import TorqueService

MODULE = Module(
    "torque", "pbs_server", PbsServer, TorqueRecipe, TorqueService, unit=TorqueRecipe.unit
)
