"""A flight record stores the texts and the names of faults under separate keys, as 0.5.0 does."""

from hadelect.core.record import decode, encode
from hadelect.core.replication.versions import Replica
from hadelect.core.reported_fault import ReportedFault


def test_the_faults_of_a_copy_keep_their_keys_and_their_order():
    alarm = ReportedFault("saved_copy_alarm", "look at it", "1.1")
    replica = Replica(problem=ReportedFault("state_missing", "it is gone"), warnings=(alarm,))
    stored = encode(Replica, replica)
    assert (stored["problem"], stored["problem_name"]) == ("it is gone", "state_missing")
    assert stored["warnings"] == ["look at it"]
    assert stored["warning_names"] == ["saved_copy_alarm 1.1"]
    assert "state_id problem_name warning_names needs_consent" in " ".join(stored)
    assert decode(Replica, stored) == replica
