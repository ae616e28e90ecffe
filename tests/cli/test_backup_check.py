"""A backup is refused while the leader's scheduler writes to files that are not replicated."""

import pytest

from hadelect.admin.client.failure import Failure
from hadelect.cli.replication import require_watched_files
from hadelect.core.fault_names import FaultName
from hadelect.pb.control_pb2 import StatusReply


def view_with_a_detached_file_on(member, name="detached_file"):
    view = StatusReply(leader="cm1:1", answered_by="cm2:1")
    replica = view.members.add(member=member, reachable=True).replica
    replica.warnings.append("it writes to a deleted file")
    replica.warning_names.append(name)
    return view


def test_only_the_files_of_the_leader_make_a_backup_stale():
    require_watched_files(view_with_a_detached_file_on("cm3:1"))
    with pytest.raises(Failure, match=r"stale.*deleted file"):
        require_watched_files(view_with_a_detached_file_on("cm1:1"))


def test_a_bind_mount_that_the_scheduler_does_not_use_refuses_no_backup():
    require_watched_files(view_with_a_detached_file_on("cm1:1", FaultName.BIND_MOUNT))
