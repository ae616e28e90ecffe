"""An HTCondor pool as `get_htcondor` leaves it, and the manual's steps that bring it to hadelect.

The pool has one central manager, cm1. The machine login is submit machine and execute node.
"""

from collections.abc import Sequence

from tests.real.machines import DOMAIN, Machine, on_all

NAMES = ("cm1", "cm2", "login")
CONFIG = "/etc/condor/config.d"
HOST = f"cm1.{DOMAIN}"

# None of this is for hadelect's sake. A container may not do the first three.
CONTAINER = """
ENABLE_KERNEL_TUNING = false
DISCARD_SESSION_KEYRING_ON_STARTUP = false
BASE_CGROUP =
# Three slots on any host, and each job needs a match of its own.
NUM_CPUS = 3
MEMORY = 3072
use feature : StaticSlots
STARTD_DETECT_GPUS = false
RunBenchmarks = false
CLAIM_WORKLIFE = 0
# Not every 60 s, so that a gap can be seen.
NEGOTIATOR_INTERVAL = 3
NEGOTIATOR_CYCLE_DELAY = 2
"""
TOKENS = f"""
rm -f {CONFIG}/00-htcondor-9.0.config
umask 077; mkdir -p /etc/condor/passwords.d /etc/condor/tokens.d
echo -n 'the password of the pool' | condor_store_cred add -c -i -
condor_token_create -identity condor@{HOST} > /etc/condor/tokens.d/condor@{HOST}
"""


def get_htcondor(machine: Machine, *roles: str) -> None:
    """Do what that script does after it has installed the packages, with a shared file system."""
    lines = [f"CONDOR_HOST = {HOST}", *(f"use role:get_htcondor_{role}" for role in roles)]
    lines += [f"UID_DOMAIN = {DOMAIN}", f"FILESYSTEM_DOMAIN = {DOMAIN}"]
    machine.write(f"{CONFIG}/01-role.config", "\n".join(lines) + "\n")
    machine.write(f"{CONFIG}/20-container.config", CONTAINER)
    machine.sh(TOKENS)
    machine.sh("systemctl enable --now condor; sync")


def start(machines: Sequence[Machine]) -> None:
    first, _, login = machines
    login.sh("chmod 1777 /shared")
    on_all(machines, "useradd --uid 2001 --home-dir /shared/alice alice")
    login.sh("install -d -o alice -g alice /shared/alice")
    get_htcondor(first, "central_manager")
    get_htcondor(login, "execute", "submit")
    login.wait_for("condor_status -af Name | grep slot3")
