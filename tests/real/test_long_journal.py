"""A schedd with JOBS waiting jobs and a submitting user goes from its own unit to hadelect."""

import time

import pytest

from tests.real import busy, firewall, get_htcondor, manual
from tests.real.full_queue import JOBS
from tests.real.get_htcondor import CONFIG, SCHEDD, Schedd
from tests.real.htcondor_faults import REPLICATED
from tests.real.machines import Site, journals_shown, on_all
from tests.real.watch import repeated

pytestmark = pytest.mark.timeout(3600, method="signal")
SPOOL = "/var/lib/condor/ha-spool"
UNIT = f"""
[Service]
Environment=_CONDOR_SPOOL={SPOOL} _CONDOR_SCHEDD_NAME=ha-schedd@
Environment=_CONDOR_USE_SHARED_PORT=False _CONDOR_SEC_USE_FAMILY_SESSION=False
ExecStart=/usr/sbin/condor_schedd -f -p 9615
KillMode=mixed
TimeoutStopSec={busy.PATIENCE_SECONDS}
[Install]
WantedBy=multi-user.target
"""
AD = """
cat > /etc/condor/ha-schedd.ad <<END
Name = "ha-schedd@"
Machine = "10.0.0.1"
MyAddress = "<10.0.0.1:9615>"
CondorVersion = "$(condor_version | head -n 1)"
END
"""


def start_own_schedd(schedd):
    """Run a schedd on the first head node, with the name, spool and port that `init` chooses."""
    first = schedd.heads[0]
    firewall.allow([first], ["tcp dport 9615", "udp dport 9615"])
    first.write("/etc/systemd/system/queue.service", UNIT)
    first.sh(f"""
        cp {manual.DEPLOY}/htcondor/60-hadelect-schedd.config {CONFIG}
        install -d -o condor -g condor {SPOOL}; systemctl enable --now queue""")
    schedd.login.sh(AD)
    schedd.give_access()
    schedd.login.wait_for(schedd.question)


def test_a_schedd_with_a_long_journal_is_taken_over(root, package, tmp_path):
    site = Site(tmp_path, root, get_htcondor.NAMES, gigabytes=2 + JOBS // 20_000)
    site.command_seconds = busy.PATIENCE_SECONDS
    (first, second, login), schedd = site.machines, Schedd(site)
    user = busy.User(schedd, lambda name: schedd.submission(name, "true", is_held=True))
    with site.running(), journals_shown(site.machines):
        get_htcondor.start(site.machines)
        first.write(f"{CONFIG}/40-limit.config", f"MAX_JOBS_PER_OWNER = {JOBS + 100_000}\n")
        first.sh("tar cf /shared/etc.tar /etc/condor")
        second.sh("rm -r /etc/condor; tar xf /shared/etc.tar -C /")
        manual.install(site.machines, package)
        start_own_schedd(schedd)
        schedd.fill(JOBS)
        print(first.sh(f"ls -lh {SPOOL}/job_queue.log"))
        with repeated(schedd.controllers.look, 0.2), user.submitting():
            began = time.time()
            busy.type_command(first, "systemctl restart queue")
            print(f"plain restart: the user waited {user.longest_wait(began):.1f} s")

            steps = schedd.init(REPLICATED)
            for machine in (login, second):
                busy.type_command(machine, f"{SCHEDD} activate")
            activate = f"{SCHEDD} activate --unit queue"
            keep_settings = manual.printed_commands(first.sh(activate, code=1))
            on_all(schedd.heads, "\n".join(keep_settings))
            began = time.time()
            silence = busy.type_command(first, activate)
            on_all(site.machines, manual.command_starting_with(steps, "printf"))
            print(f"cut-over: the user waited {user.longest_wait(began):.1f} s")
            print(f"cut-over: `activate` was silent for {silence:.1f} s")
            assert not user.newly_lost()
            schedd.assert_filled_jobs_wait()

            first.wait_for(f"{SCHEDD} status", busy.PATIENCE_SECONDS)
            busy.type_command(first, f"{SCHEDD} handover")
            assert schedd.controllers.leader() is second
            assert not user.newly_lost()
            schedd.assert_filled_jobs_wait()
        schedd.controllers.assert_no_overlap()
