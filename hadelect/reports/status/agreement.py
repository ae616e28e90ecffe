"""Compares hadelect.conf with the lists and the lease that the pool has agreed on."""

from collections.abc import Iterable

from hadelect.core.state import State
from hadelect.core.texts.pool_name import HADELECT
from hadelect.core.vocabulary import Name, PoolSettings, Rules, seconds
from hadelect.pb.control_pb2 import Agreement, PoolProposal
from hadelect.reports.status.facts import Facts


def agreement_of(facts: Facts, state: State) -> Agreement | None:
    config = state.record.config
    if config is None:
        return None
    return Agreement(
        term=config.term,
        number=config.number,
        changing=config.before is not None,
        now=_proposal(config.now),
        file=_proposal(facts.file),
    )


def _proposal(settings: PoolSettings) -> PoolProposal:
    return PoolProposal(
        members=settings.members,
        witnesses=settings.witnesses,
        lease_seconds=settings.lease_ms / 1000,
    )


def file_difference(file: PoolProposal, now: PoolProposal) -> str:
    """Return in a few words how `file` differs from the agreed settings (`now`), or ""."""
    ours, theirs = ([*one.members, *one.witnesses] for one in (file, now))
    lacks = [name for name in theirs if name not in ours]
    more = [name for name in ours if name not in theirs]
    parts = [f"lacks {' '.join(lacks)}"] if lacks else []
    parts += [f"also has {' '.join(more)}"] if more else []
    if not parts and (file.members, file.witnesses) != (now.members, now.witnesses):
        parts = [f"another order: {' '.join(ours)}"]
    if file.lease_seconds != now.lease_seconds:
        parts.append(f"HAD_LEASE_DURATION = {file.lease_seconds:g}")
    return ", ".join(parts)


def own_file_difference(facts: Facts, state: State) -> str:
    """Return how this member's hadelect.conf differs from the agreed settings, or ""."""
    agreed = agreement_of(facts, state)
    return file_difference(agreed.file, agreed.now) if agreed else ""


def file_warning(names: Iterable[Name], differs: str, rules: Rules) -> str:
    """Return the warning that hadelect.conf on these members differs from the agreed settings."""
    return (
        f"the hadelect.conf of {', '.join(names)} differs from the lists and the lease"
        f" ({seconds(rules.lease_ms):g} s) that the pool agreed on: {differs}; correct it and type"
        f" `{HADELECT} reload` there; if the file is right, type `{HADELECT} member apply`"
    )
