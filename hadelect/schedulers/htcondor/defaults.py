"""What a daemon of HTCondor gets from hadelect if the administrator has set nothing else."""

from hadelect.config.model import ActionSpec, CheckSpec

# HTCondor's daemons trust the other children of their condor_master without a handshake. A
# negotiator that is no such child tries this with the collector beside it and is refused, for 98 s.
FAMILY_SESSION = "_CONDOR_SEC_USE_FAMILY_SESSION"
# A negotiator asks the collector beside it, not a random one that may be dead (37 s without a
# match). And it sends no accounting ads, for which it would wait 25 s for a dead collector.
# It wakes up often, so that the built-in probe can tell an idle one from a hung one.
FOR_NEGOTIATORS = {
    "_CONDOR_HAD_USE_PRIMARY": "True",
    "_CONDOR_NEGOTIATOR_ADVERTISE_ACCOUNTING": "False",
    "_CONDOR_TOUCH_LOG_INTERVAL": "5",
}

# The probe for condor_negotiator: it ends as soon as the kernel has run that process. A question
# would not do: a healthy negotiator answers none during a long cycle. An idle one wakes every 5 s
# (FOR_NEGOTIATORS). A wrapper script, which only waits, is not judged.
NEGOTIATOR_RUNS = """
cd "/proc/$HADELECT_PID" || exit 3
head -zn 1 cmdline | grep -qz 'condor_negotiator$' || exit 0
usage() { grep ctxt_switches status; cut -d ' ' -f 14,15 stat; }
before=$(usage)
while sleep 5 && [ "$(usage)" = "$before" ]; do :; done
"""
# Three failures take longer than its longest wait for a collector (60 s).
NEGOTIATOR_PROBE = ActionSpec("the built-in probe", ("/bin/sh", "-c", NEGOTIATOR_RUNS), 30)
NEGOTIATOR_CHECKS = CheckSpec(interval=10, failures=3)
