"""HTCondor's negotiator."""

from hadelect.schedulers.htcondor.collector_ad import CollectorAd
from hadelect.schedulers.htcondor.program import NEGOTIATOR, CondorDaemon
from hadelect.schedulers.htcondor.recipe import HTCondorRecipe
from hadelect.schedulers.interface import Module

MODULE = Module(
    "htcondor",
    NEGOTIATOR,
    CondorDaemon,
    HTCondorRecipe,
    advertiser=CollectorAd,
    append_only=("Accountantnew.log",),
)
