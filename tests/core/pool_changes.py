"""Changes of the agreed configuration: members, lease, pause and disable."""

from hadelect.core.effects import Answer
from hadelect.core.events import ChangePool, ControlleeChanged, HoldPool, Persisted
from hadelect.core.frozen import replace
from hadelect.core.messages import HoldsConfig, Report
from hadelect.core.vocabulary import ControlleeState, Hold, Millis, PoolConfig, PoolSettings, Term
from tests.core.member import A, B, C, D, ack, leader_of, of_type, peer_state, rules_of

EVERYBODY = (A, B, C, D)
PAUSE = Hold(A, is_pause=True, because="a new slurm.conf", since=1)
TIMED_PAUSE = replace(PAUSE, until=61)
DISABLE = Hold(A, is_pause=False, because="a quiet weekend", since=1)


def accept_offers(member, *peers):
    """Let these peers accept each offer of the leader, until the change is done."""
    effects = ()
    while (leading := member.state.leading) and leading.offer:
        for peer in peers:
            effects += member.hear(peer, HoldsConfig(leading.offer.config.id))
            effects += ack(member, peer)
        effects += member.feed(Persisted(member.state.record.serial))
    return effects


def leader_with_config(rules, *voters):
    """Return a leader whose pool has agreed on the members in `rules`."""
    member = leader_of(rules, *voters)
    accept_offers(member, *voters)
    return member


def config_of(*members, term=64, number=1, before=None):
    settings = PoolSettings(members, (), tuple(map(EVERYBODY.index, members)), Millis(3000))
    return PoolConfig(Term(term), number, settings, before)


def change_command(member, *members, number=1, **options):
    """Return an operator's command to make these the members."""
    seen = member.state.record.config.id
    return ChangePool(number, members, (), "an operator asks", seen, **options)


def config_with_hold(hold, *members, term=64, number=3):
    config = config_of(*members, term=term, number=number)
    return replace(config, now=replace(config.now, hold=hold))


def leader_with_hold(hold, **options):
    """Return a leader whose scheduler runs, and whose pool has agreed on this hold."""
    leader = leader_with_config(replace(rules_of(), **options), B, C)
    leader.feed(ControlleeChanged(leader.state.term, ControlleeState.RUNNING, pid=7))
    leader.feed(HoldPool(1, hold, "an operator asks"))
    effects = accept_offers(leader, B, C)
    assert [(answer.id, answer.ok) for answer in of_type(effects, Answer)] == [(1, True)]
    return leader


def resume(leader):
    leader.hear(B, Report(peer_state()))
    leader.feed(HoldPool(2, None, "done"))
    return accept_offers(leader, B, C)


def assert_refused(member, asked):
    """Assert that the member refuses this command, and return its reason."""
    answer = of_type(member.feed(asked), Answer)[0]
    assert not answer.ok
    return answer.text
