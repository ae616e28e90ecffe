"""Makes sure that two machines under one member's name (twins) have only one vote.

Login nodes that serve as the witness often share a name. After a network split, each side could
hear one of them, and both sides would have a majority. So in mode majority, the leader chooses one
of the machines, and all members store its id and refuse the other one.
"""

# The rules:
#
# 1. A Hello names the sender's machine. A member that sees two machines answer under one name says
#    so in its reports.
# 2. The leader then writes the machine that it hears into the agreed configuration. That machine is
#    "counted", and from then on all members refuse every other machine under that name.
# 3. If nobody hears the counted machine while another one tries to connect, the leader counts that
#    one instead. During this change, neither machine counts (`counted_machines`). So a majority of
#    the other voters refuses the first machine before any member accepts the second.
#    The change needs a leader, and a majority without that name. Example: the counted machine of
#    "login" is off, and so is cm2. No scheduler runs until one of the two returns, or until the
#    operator types `member force`.
# 4. A pool of two voters needs none of this, because the other voter is in every majority.

from hadelect.core.events import PeerRefused
from hadelect.core.frozen import replace
from hadelect.core.messages import Hello
from hadelect.core.queries.misfits import is_calling
from hadelect.core.queries.peers import reached, reaches
from hadelect.core.state import ConfigChange, Draft, PeerView, State, Twin
from hadelect.core.texts.log_events import Kind
from hadelect.core.vocabulary import Arbitration, Machines, Name, PoolConfig, Rules

NEITHER = "-"  # No machine has this id.
FEWEST_VOTERS = 3


def counted_machines(rules: Rules, config: PoolConfig | None) -> Machines:
    """Return (name, id of the one machine that may vote) for each name that two machines have used.

    While the pool switches from one machine to the other, the id is NEITHER.
    """
    # The holder of a pause or disable is left out, so that no machine is refused under its name. If
    # the holder were refused, nobody could lead in its place.
    if config is None or rules.identity.arbitration is not Arbitration.MAJORITY:
        return ()
    counted = dict(config.before.machines if config.before else ())
    for name, machine in config.now.machines:
        counted[name] = machine if counted.get(name, machine) == machine else NEITHER
    holder = config.hold.holder if config.hold else None
    return tuple([(name, machine) for name, machine in counted.items() if name != holder])


def still_needed(machines: Machines, voters: tuple[Name, ...]) -> Machines:
    """Return the pairs of `machines` that a pool of these `voters` still needs (see rule 4)."""
    if len(voters) < FEWEST_VOTERS:
        return ()
    return tuple([(name, machine) for name, machine in machines if name in voters])


def objection(rules: Rules, name: Name, hello: Hello) -> str:
    """Return a refusal if the pool has chosen another machine to vote as `name`, or else ""."""
    if rules.counts_machine(name, hello.machine):
        return ""
    return (
        f"two machines have answered under the name {name}, and the pool accepts only the vote of"
        " the other machine; stop hadelect on the wrong one. If the other machine stays off, the"
        " pool accepts this one as soon as the remaining members have a majority and a leader"
    )


def on_refused(rules: Rules, state: Draft, refused: PeerRefused) -> None:
    """Note that a second machine has tried to connect under a peer's name, and was refused.

    Log a warning once it is certain that there are two machines, for example because the first one
    is heard between two attempts of the second.
    """
    # One refusal proves nothing, because a machine that reboots may connect again before we have
    # seen the end of its old connection.
    view, hello = state.peer(refused.sender), refused.hello
    assert hello is not None
    twin = Twin(hello.machine, hello.life, refused.because, since=state.now, at=state.now)
    if view.twin and view.twin.life == hello.life and is_calling(rules, view, state.now):
        twin = replace(twin, since=view.twin.since)
    both_run = view.heard_at > twin.since and view.life != hello.life
    twin = replace(twin, is_sure=both_run or not rules.counts_machine(view.name, hello.machine))
    if twin.is_sure and not (view.twin and view.twin.is_sure and view.twin.life == hello.life):
        state.warn(Kind.TWIN_REFUSED, peer=view.name, because=refused.because)
    is_another = both_run and view.machine != hello.machine
    state.update_peer(replace(view, twin=twin, has_twin=view.has_twin or is_another))


# --- The leader chooses ---


def is_any_known(state: State) -> bool:
    """Return whether this member or a peer has seen a second machine under some member's name.

    This is asked after every event, so it must be cheap.
    """
    return any(peer.twin or (peer.peer_state and peer.peer_state.twins) for peer in state.peers)


def choose(rules: Rules, state: Draft, config: PoolConfig) -> None:
    """Have this leader begin to store which of two twins may vote, for one name at a time."""
    leading, voters = state.leading, config.now.voters
    assert leading is not None
    if rules.identity.arbitration is not Arbitration.MAJORITY or len(voters) < FEWEST_VOTERS:
        return
    machines = dict(config.now.machines)
    for name in voters:
        machine = machine_to_count(rules, state, name, machines.get(name))
        if machine and machine != machines.get(name):
            chosen = tuple({**machines, name: machine}.items())
            change = ConfigChange(
                replace(config.now, machines=chosen), f"two machines use the name {name}"
            )
            state.leading = replace(leading, change=change)
            state.warn(Kind.TWIN_CHOSEN, member=name, machine=machine)
            return


def machine_to_count(rules: Rules, state: State, name: Name, counted: str | None) -> str | None:
    """Return the id of the machine whose vote should count under `name`, or None to change nothing.

    `counted` is the id that the pool has stored for that name, or None.
    """
    reports = [p.peer_state for p in state.peers if p.peer_state and reaches(rules, p, state.now)]
    is_reported = any(name in report.twins for report in reports)
    if name == rules.me:
        return rules.machine if is_reported or counted is not None else None
    view = state.peer(name)
    if counted is None:
        is_heard = reaches(rules, view, state.now)
        return view.machine if is_heard and (view.has_twin or is_reported) else None
    if any(name in report.hears for report in reports):
        return None
    return successor_of_counted(rules, state, view)


def successor_of_counted(rules: Rules, state: State, view: PeerView) -> str | None:
    """Return the id of a twin that should vote in place of the silent peer `view`, or None."""
    twin = view.twin
    if twin is None or not is_calling(rules, view, state.now):
        return None
    if twin.at - view.heard_at < rules.lease_ms:
        return None
    has_waited = state.now - max(twin.since, state.since) >= rules.lease_ms
    others_agree = rules.has_majority((rules.me, *reached(rules, state, state.now)))
    return twin.machine if has_waited and others_agree else None
