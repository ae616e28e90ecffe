"""Functions for a member that is prepared for its start, but does not run."""

from hadelect.core.effects import Record
from hadelect.core.vocabulary import Term
from hadelect.startup.startup_checks import Prepared


def close_prepared(prepared: Prepared) -> None:
    prepared.store.close(60)
    prepared.udp.close()
    prepared.log.close()
    prepared.history.close()


def record_leadership(prepared: Prepared) -> Prepared:
    """Store that the member has led. From then on, its stored list overrides HAD_LIST."""
    record = Record(term=Term(64), vote=prepared.rules.me, led=Term(64))
    prepared.store.persist(record, lambda *_: None)
    return prepared
