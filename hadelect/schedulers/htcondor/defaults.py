"""The environment variables and the probe that a daemon of HTCondor gets by default."""

from hadelect.config.model import ActionSpec, CheckSpec

# HTCondor's daemons trust the other children of their condor_master without a handshake. A
# negotiator that hadelect starts is no such child, so the collector beside it would refuse it for
# 98 s. hadelect sets this variable to False.
FAMILY_SESSION = "_CONDOR_SEC_USE_FAMILY_SESSION"
# The first variable makes a negotiator ask the collector beside it, and not a random one that may
# be dead (37 s without a match). The second keeps it from sending accounting ads, for which it
# would wait 25 s for a dead collector. The third wakes it up regularly, so that the built-in probe
# can tell an idle negotiator from a hung one.
FOR_NEGOTIATORS = {
    "_CONDOR_HAD_USE_PRIMARY": "True",
    "_CONDOR_NEGOTIATOR_ADVERTISE_ACCOUNTING": "False",
    "_CONDOR_TOUCH_LOG_INTERVAL": "5",
}

NOT_RESPONDING_TIMEOUT = 3600  # By default, condor_master ends a daemon that is silent this long.

# The probe succeeds as soon as condor_negotiator gets CPU time, and fails at once if that process
# is stopped by a signal. It sends no request, because a healthy negotiator answers none during a
# long cycle. If the process is a wrapper script, which only waits, the probe always succeeds.
NEGOTIATOR_RUNS = """
cd "/proc/$HADELECT_PID" || exit 3
head -zn 1 cmdline | grep -qz 'condor_negotiator$' || exit 0
usage() { grep ctxt_switches status; cut -d ' ' -f 14,15 stat; }
before=$(usage)
until grep -q '^State:.T' status; do
    [ "$(usage)" = "$before" ] || exit 0
    sleep 2
done
echo it is stopped by a signal
exit 1
"""
NEGOTIATOR_CHECKS = CheckSpec(interval=10, failures=3)
NEGOTIATOR_PROBE = ActionSpec(
    "the built-in probe",
    ("/bin/sh", "-c", NEGOTIATOR_RUNS),
    NOT_RESPONDING_TIMEOUT / NEGOTIATOR_CHECKS.failures,
)
