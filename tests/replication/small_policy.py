"""A minimal policy for tests of the daemon: the leader takes versions, the others install them."""

from typing import Any

from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.replication import effects as do
from hadelect.core.replication import events as ev
from hadelect.core.replication.events import Advert
from hadelect.core.replication.orders import Outlook
from hadelect.core.replication.state import ReplicationRules
from hadelect.core.replication.versions import Lineage, Replica, newer
from hadelect.core.vocabulary import NO_TERM, Millis, Name, Term


@frozen_struct
class State:
    held: Lineage | None = None
    leads: Term = NO_TERM
    working: bool = False
    due: bool = False
    offered: tuple[tuple[Name, Lineage], ...] = ()
    bad: tuple[Name, ...] = ()  # Peers whose transfers failed since the last success.
    fetching: tuple[Name, Lineage] | None = None
    serial: int = 0
    failures: tuple[ev.Failed, ...] = ()
    no_stream: str = ""  # Why a peer is not connected, as last heard.
    setup: tuple[ev.SharesFiles | ev.PeerUp, ...] = ()  # In the order of their arrival.
    warned: tuple[ev.Warned, ...] = ()  # The last one of each topic.


@frozen_struct
class Decision:
    state: State
    effects: tuple[do.Effect, ...] = ()


def boot(rules: ReplicationRules, found: ev.Found, now: Millis) -> Decision:
    return Decision(State(found.held), (do.ReportToHad(Replica()),))


def outlook(state: State) -> Outlook:
    return Outlook()


def lag_at(rules: ReplicationRules, state: State, now: Millis) -> Millis:
    return Millis(1234 if state.held else 0)


def step(rules: ReplicationRules, state: State, event: ev.Event, now: Millis) -> Decision:
    said: tuple[do.Effect, ...] = ()
    match event:
        case ev.LeaderUpdate():
            state = replace(state, leads=event.term if event.leads else NO_TERM, due=event.leads)
        case ev.HadGone():
            state = replace(state, leads=NO_TERM)
        case ev.PeerUp():
            state = replace(state, setup=(*state.setup, event))
            said = announced(rules, state)
        case ev.PeerDown():
            state = replace(state, no_stream=event.because)
        case ev.Heard() if event.advert.lineage is not None:
            kept = [one for one in state.offered if one[0] != event.sender]
            state = replace(state, offered=(*kept, (event.sender, event.advert.lineage)))
        case ev.Changed(settled=True):
            state = replace(state, due=True)
        case ev.Snapped():
            state = replace(state, working=False, held=event.lineage or state.held)
            said = (*announced(rules, state), reported(state))
        case ev.Fetched():
            assert state.fetching is not None
            return Decision(state, (do.Install(event.id, state.fetching[1]),))
        case ev.Installed():
            assert state.fetching is not None
            state = replace(state, working=False, held=state.fetching[1], bad=())
            said = (*announced(rules, state), reported(state))
        case ev.Failed():
            failed = (*state.failures, event)
            bad = (*state.bad, state.fetching[0]) if state.fetching else state.bad
            state = replace(state, working=False, failures=failed, bad=bad)
        case ev.Flush():
            said = (do.ActionDone(event.id, ok=True),)
        case ev.AskRestore() | ev.Accept():
            said = (do.Answer(event.id, ok=False, text="not by this policy"),)
        case _:
            state = of_setup(state, event)
    more = work(rules, state)
    return Decision(more.state, said + more.effects)


def of_setup(state: State, event: ev.Event) -> State:
    if isinstance(event, ev.SharesFiles):
        return replace(state, setup=(*state.setup, event))
    if isinstance(event, ev.Warned):
        others = [one for one in state.warned if one.topic != event.topic]
        return replace(state, warned=(*others, event))
    return state


def announced(rules: ReplicationRules, state: State) -> tuple[do.Effect, ...]:
    advert = Advert(lineage=state.held, leads=state.leads)
    return tuple(do.Announce(name, advert) for name in rules.peers)


def reported(state: State) -> do.ReportToHad:
    version = state.held.version if state.held else None
    return do.ReportToHad(Replica(version, ready=True))


def work(rules: ReplicationRules, state: State) -> Decision:
    if state.working:
        return Decision(state)
    number = state.serial + 1
    if state.leads:
        if not state.due:
            return Decision(state)
        state = replace(state, working=True, due=False, serial=number)
        return Decision(
            state, (do.Snapshot(number, state.held, state.leads, full=state.held is None),)
        )
    for name, lineage in state.offered:
        held = state.held.version if state.held else None
        if newer(lineage.version, held) and name not in state.bad:
            state = replace(state, working=True, serial=number, fetching=(name, lineage))
            return Decision(state, (do.Fetch(number, name, lineage),))
    return Decision(state)


def wake_at(rules: ReplicationRules, state: Any) -> Millis:
    return Millis(1 << 60)
