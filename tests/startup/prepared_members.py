"""Functions for a member that is prepared for its start, but does not run."""

from hadelect.core.effects import Record
from hadelect.core.vocabulary import Term
from hadelect.startup.startup_checks import Prepared


def put_away(prepared: Prepared) -> None:
    prepared.store.close(60)
    prepared.udp.close()
    prepared.log.close()
    prepared.history.close()


def led_once(prepared: Prepared) -> Prepared:
    """Others may rely on its list from now on."""
    record = Record(term=Term(64), vote=prepared.rules.me, led=Term(64))
    prepared.store.persist(record, lambda *_: None)
    return prepared
