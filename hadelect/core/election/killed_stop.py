"""Reports a planned stop in which the scheduler had to be killed.

Every member repeats the newest such stop in its reports. So `status` shows it on all members, also
when the old leader's HAD has exited. No decision depends on it.
"""

from hadelect.core.election.leader import say_alive
from hadelect.core.events import ControlleeChanged
from hadelect.core.frozen import replace
from hadelect.core.messages import KilledStop
from hadelect.core.queries.terms import credible
from hadelect.core.state import Draft
from hadelect.core.texts.log_events import Kind, logged
from hadelect.core.vocabulary import Rules


def on_ended(rules: Rules, state: Draft, event: ControlleeChanged) -> None:
    """Log and announce the scheduler's end, if it was killed during a planned stop."""
    leading, was_cut = state.leading, state.is_stop_cut_short
    state.is_stop_cut_short = False
    is_planned = leading and not leading.closed and (state.leaving or leading.restarting)
    if not (event.killed and (is_planned or was_cut)):
        return
    resigns = was_cut or state.leaving is not None
    state.killed_stop = KilledStop(rules.me, event.term, event.since, event.killed, resigns)
    killed = logged(
        Kind.STOP_KILLED,
        scheduler=rules.identity.controllee,
        because=event.killed,
        at=event.since,
        resigns=int(resigns),
    )
    state.emit(killed, warning=True)
    if state.leaving:  # This reason goes into all members' histories, and into `history --moves`.
        state.leaving = replace(state.leaving, because=f"{killed}; {state.leaving.because}")
    if leading:
        say_alive(rules, state)
    else:
        state.report_due = state.now


def learn(state: Draft, stop: KilledStop | None) -> None:
    """Remember a killed stop from a peer's report or from our history, if it is the newest."""
    if stop is None or not credible(state, stop.term):
        return
    known = state.killed_stop
    # Within one term, all times are from the clock of one machine.
    if known is None or (stop.term, stop.at) > (known.term, known.at):
        state.killed_stop = stop
