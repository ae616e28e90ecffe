"""Somebody frees Slurm's own unit on the standby, and starts it. The manual's steps repair that."""

import re

from tests.real import manual, slurm_site
from tests.real.slurm_site import as_user

PAGE = "../reference/messages.md"


def test_the_steps_for_a_foreign_scheduler_end_with_a_site_that_works(root, package, tmp_path):
    with slurm_site.running(tmp_path, root, package, under_prefix=True) as cluster:
        leader, (standby,) = cluster.controllers.leader(), cluster.controllers.standbys()
        cluster.submit(3)
        before = cluster.queue()
        standby.sh(manual.free_unit())
        leader.wait_for(f"hadelect status | grep 'on {standby}.*own_unit_can_start'")
        standby.sh("systemctl restart slurmctld")
        leader.wait_for("hadelect status | grep foreign_scheduler")
        cluster.db.wait_for(
            f"sacctmgr -nP show cluster format=controlhost | grep {standby.address}"
        )

        for command in ("hadelect activate --standby", "hadelect restart"):
            print(standby.sh(manual.documented(PAGE, command)))
        standby.wait_for("! hadelect status | grep -e foreign_scheduler -e own_unit_can_start")
        for command in re.findall(
            "`(hadelect state forget [^`]*)`", standby.sh("hadelect status", None)
        ):
            standby.sh(command)
        manual.wait_for_status_ok(standby)

        assert "refused" in standby.sh("! systemctl restart slurmctld")
        assert cluster.controllers.running() == [leader]
        for machine in cluster.machines:
            machine.sh("useradd --uid 2100 --no-create-home carol")
        cluster.db.sh("sacctmgr -i add user carol account=physics")
        cluster.login.wait_for(as_user("carol", cluster.plain("new", "touch /shared/carol")))
        cluster.login.wait_for("test -e /shared/carol")
        leader.sh("hadelect handover")
        cluster.wait_for_answer()
        assert before.items() <= cluster.queue().items()
