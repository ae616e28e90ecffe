"""Builds the daemon's commands to the supervisor, and turns the supervisor's answers into events.

The functions that read an answer raise JunkError if it is invalid.
"""

from hadelect.core.events import ControlleeChanged
from hadelect.core.frozen import replace
from hadelect.core.vocabulary import ControlleeState, Term
from hadelect.supervisor.packets import Body, number, prose, text, truth
from hadelect.system.clock import wall_clock


def stop_body(term: int, because: str, *, kill: bool) -> Body:
    """Build the command that stops the scheduler, and forbids another start in `term`.

    With `kill`, the scheduler gets SIGKILL at once.
    """
    return {"do": "stop", "term": term, "kill": kill, "because": because}


def ordered_stop_event(body: Body) -> ControlleeChanged:
    """Return the event for the supervisor's answer to a `stop` command."""
    event = ControlleeChanged(
        Term(number(body, "term")),
        ControlleeState.STOPPED,
        because=prose(body, "because"),
        asked=True,
        secret=text(body, "secret"),
        next_secret_hash=text(body, "next_secret_hash"),
    )
    return _with_kill(event, body)


def own_kill_event(term: Term, because: str) -> ControlleeChanged:
    """Return the event for a scheduler that the daemon itself has killed."""
    event = ControlleeChanged(term, ControlleeState.STOPPED, because=because, asked=True)
    return replace(event, killed=because, since=wall_clock())


def _with_kill(event: ControlleeChanged, body: Body) -> ControlleeChanged:
    if not body.get("killed"):
        return event
    return replace(event, killed=prose(body, "killed"), since=wall_clock())


def exit_event(term: Term, body: Body) -> ControlleeChanged:
    """Return the event for an exit of the scheduler that no `stop` command has caused."""
    event = ControlleeChanged(
        term,
        ControlleeState.STOPPED,
        because=prose(body, "because"),
        exec_failed=truth(body, "exec_failed"),
        lacks_state=body.get("lacks_state") is True,
    )
    return _with_kill(event, body)


def failed_stop_event(body: Body) -> ControlleeChanged:
    term, because = Term(number(body, "term")), prose(body, "because")
    return ControlleeChanged(term, ControlleeState.STOP_FAILED, because=because)
