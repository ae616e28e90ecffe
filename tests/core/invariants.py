"""What is true of a member at every moment, whatever events it has received."""

from hadelect.core.membership.pool_config import rules_in_force
from hadelect.core.state import State
from hadelect.core.vocabulary import TERM_STRIDE, ControlleeState, Role, Rules


def broken(rules: Rules, state: State) -> tuple[str, ...]:
    """Return the descriptions of the invariants that this state breaks."""
    leads = state.role is Role.LEADER
    stands = state.role is Role.ELECTION
    record = state.record
    checks = (
        ("exactly a leader has a LeaderState", leads == (state.leading is not None)),
        ("only a candidate has a candidacy", stands == (state.candidacy is not None)),
        ("only a leader leaves", leads or state.leaving is None),
        ("a leader follows itself", not leads or state.leader == rules.me),
        ("a leader's term is its own", not leads or own_term(rules, state)),
        ("a witness or non-member is no candidate", not (rules.never_leads and (leads or stands))),
        ("only a leader waits to restart", leads or state.restart_at is None),
        ("only a leader asks for its state", leads or state.gate.run is None),
        (
            "a candidate runs no scheduler",
            not stands or state.controllee.state is ControlleeState.STOPPED,
        ),
        ("a leader's term is in its record", not leads or record.term >= state.term),
        ("a vote of ours is in the record", record.vote is not None or record.term == 0),
        ("only a written record is durable", state.durable <= record.serial),
    )
    return tuple(words for words, holds in checks if not holds)


def own_term(rules: Rules, state: State) -> bool:
    """Return whether only this member may lead the present term."""
    return state.term % TERM_STRIDE == rules_in_force(rules, state).term_offset(rules.me)
