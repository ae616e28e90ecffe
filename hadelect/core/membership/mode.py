"""Makes sure that the pool's mode (HAD_ARBITRATION) changes on all members together.

Leaders in two different modes could both run a scheduler. So a member whose hadelect.conf has a new
mode neither leads nor votes until the other members have confirmed that mode.
"""

# The rules:
#
# 1. A member's record names the confirmed mode. If the member's file names another mode, the member
#    neither leads nor votes.
# 2. Once that member meets a member of its new mode, it removes the old mode from its record, and
#    reports that. A member that was alone with a mistake in its file has removed nothing. When its
#    file is corrected, it goes on as before.
# 3. The new mode is confirmed when all other voters report that their disks have no other mode.
# 4. In a change from majority to none, the last members need not have restarted yet. If they answer
#    and are fewer than half, they can elect nobody. By rule 1, the members that have left the old
#    mode cannot simply return to it.

from hadelect.core.frozen import replace
from hadelect.core.messages import Hello
from hadelect.core.queries.mode import mode_is_confirmed, mode_waits_for
from hadelect.core.queries.peers import reaches
from hadelect.core.state import Draft
from hadelect.core.texts.log_events import Kind
from hadelect.core.vocabulary import NO_MODE, Role, Rules


def go_on(rules: Rules, state: Draft) -> None:
    """Take the next step (rule 2 or 3), if this member's file has a new HAD_ARBITRATION."""
    if mode_is_confirmed(rules, state):
        return
    mode = rules.identity.arbitration.value
    others = [peer for peer in state.peers if peer.name in rules.voters]
    if not mode_waits_for(rules, state):
        write(state, mode)
        state.log(Kind.MODE_CONFIRMED, mode=mode)
    elif state.record.mode != NO_MODE and any(reaches(rules, peer, state.now) for peer in others):
        write(state, NO_MODE)


def on_incompatible_peer(rules: Rules, state: Draft, hello: Hello) -> None:
    """Store the mode of our pool's leader, if that mode differs from ours and our record has none.

    So a member with an empty disk and a wrong file cannot begin to use its own mode.
    """
    theirs = hello.identity
    is_ours = theirs.pool == rules.identity.pool and hello.role is Role.LEADER
    if not state.record.mode and is_ours and theirs.arbitration is not rules.identity.arbitration:
        write(state, theirs.arbitration.value)


def write(state: Draft, mode: str) -> None:
    """Write `mode` into this member's record on disk, and tell the peers at once."""
    state.mode_serial = state.persist(replace(state.record, mode=mode))
    state.report_due = state.now
