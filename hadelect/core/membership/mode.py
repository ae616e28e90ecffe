"""The mode (HAD_ARBITRATION) is agreed: one file cannot change it.

Leaders of two modes need no common voter, so at most one mode may be confirmed in a pool.

1. The record names the mode that is confirmed here. A member whose file names another one neither
   leads nor votes.
2. Once it meets a member of its new mode, it gives up the old one on its disk, and says so. A
   member that was alone with a mistake has given up nothing: correct its file, and it goes on.
3. The new mode is confirmed when all other voters say that they have no other one on their disks.
4. From majority to none, the last members need not have restarted yet. If they answer and are fewer
   than half, they can elect nobody: by 1, those that have left cannot simply come back.
"""

from hadelect.core.frozen import replace
from hadelect.core.messages import Hello
from hadelect.core.queries import mode_is_confirmed, mode_waits_for, reaches
from hadelect.core.state import Draft
from hadelect.core.texts.log_events import Kind
from hadelect.core.vocabulary import NO_MODE, Role, Rules


def go_on(rules: Rules, state: Draft) -> None:
    """The next step of a change; called after every event."""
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
    """A member with an empty disk learns the mode of its pool from the leader."""
    theirs = hello.identity
    is_ours = theirs.pool == rules.identity.pool and hello.role is Role.LEADER
    if not state.record.mode and is_ours and theirs.arbitration is not rules.identity.arbitration:
        write(state, theirs.arbitration.value)


def write(state: Draft, mode: str) -> None:
    state.mode_serial = state.persist(replace(state.record, mode=mode))
    state.report_due = state.now
