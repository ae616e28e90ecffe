"""Support for HTCondor's negotiator and schedd."""

from hadelect.schedulers.habits import Habits
from hadelect.schedulers.htcondor.collector_ad import CollectorAd
from hadelect.schedulers.htcondor.negotiator import NegotiatorService
from hadelect.schedulers.htcondor.program import JOB_LOG, NEGOTIATOR, SCHEDD, CondorDaemon, Schedd
from hadelect.schedulers.htcondor.recipe import NegotiatorRecipe, ScheddRecipe
from hadelect.schedulers.htcondor.schedd import ScheddService
from hadelect.schedulers.interface import Module

MODULE = Module(
    "htcondor",
    NEGOTIATOR,
    CondorDaemon,
    NegotiatorRecipe,
    NegotiatorService,
    CollectorAd,
    Habits(append_only=("Accountantnew.log",)),
)
SCHEDD_MODULE = Module(
    "schedd", SCHEDD, Schedd, ScheddRecipe, ScheddService, habits=Habits(append_only=(JOB_LOG,))
)
