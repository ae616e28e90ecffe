"""Decides whose files become the state of a new pool, if no operator has adopted any.

The first scheduler starts only when all head nodes have said what files they have. A head node
without files leaves the start to one that has some. If several have different files, an operator
must choose.
"""

from hadelect.core.frozen import replace
from hadelect.core.replication import lineages
from hadelect.core.replication.state import Draft, ReplicationRules, State
from hadelect.core.replication.versions import NO_MARK, ONLY_NAMES, TOO_LARGE
from hadelect.core.texts.pool_name import HADELECT
from hadelect.core.vocabulary import NO_TERM, Name


def forget_supposed_start(rules: ReplicationRules, state: Draft) -> None:
    """Treat the pool as new again, if HAD and all head nodes say that no scheduler has ever run.

    HAD takes an election for a start until that leader denies it, and peers pass such a term on.
    """
    update, last = state.had.update, state.terms.last_start
    if update.mark != NO_MARK or not NO_TERM < last <= update.term:
        return
    if state.held or state.known or state.provenance.term or state.terms.was_marked:
        return
    if rules.leader_of(last) not in rules.peers:  # Only that leader can deny its start.
        return
    deniers = [
        peer.name
        for peer, _ in lineages.reachable(rules, state)
        if (says := peer.advert) and says.sure and not says.wrote
        if rules.leader_of(says.highest_foreign) != peer.name or not says.highest_foreign
    ]
    if len(deniers) == len(rules.peers):
        state.terms = replace(state.terms, last_start=NO_TERM)


def of_states(digests: dict[Name, str]) -> dict[Name, str]:
    """Leave out the empty head nodes. Beside real files, a package's directories are no state."""
    some = {name: digest for name, digest in digests.items() if digest}
    return {name: one for name, one in some.items() if not one.startswith(ONLY_NAMES)} or some


def why_not_ours(rules: ReplicationRules, state: State) -> str:
    """Return why a new pool must not begin with the files here, with the remedy, or else ""."""
    is_new = state.held is None and not state.terms.last_start
    if not is_new or state.shares_with or rules.is_negotiator:
        return ""
    digests = {
        peer.name: peer.advert.files_digest
        for peer, _ in lineages.reachable(rules, state)
        if peer.advert and peer.advert.sure
    }
    if silent := " and ".join([name for name in rules.peers if name not in digests]):
        return (
            f"the pool is new, and waits for the replication daemon on {silent}, where the state"
            f" may be; to begin with the files here, run `{HADELECT} state accept --accept-loss"
            f" --reason WHY` on {rules.me}"
        )
    digests = of_states(digests | {rules.me: state.live.files_digest})
    holders = ", ".join([name for name in rules.members if name in digests])
    kinds = {name if one == TOO_LARGE else one for name, one in digests.items()}
    if len(kinds) > 1:
        how = "are too large to compare" if TOO_LARGE in digests.values() else "differ"
        return (
            f"the pool is new, and the files on {holders} {how}; run `{HADELECT} state adopt"
            " --reason WHY` on the head node whose files are the state"
        )
    if holders and rules.me not in digests:
        return (
            f"the pool is new, and its state is on {holders}; start HAD there, or run `{HADELECT}"
            " state adopt --reason WHY` there"
        )
    return ""
