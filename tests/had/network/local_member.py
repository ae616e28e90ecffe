"""A member without ports, for tests of one link or one Hello."""

from types import SimpleNamespace

from hadelect.core.events import Event
from hadelect.core.messages import Hello
from hadelect.core.vocabulary import Identity, Millis, Rules
from hadelect.had.network.session import LocalMember
from hadelect.had.telemetry.metrics import Metrics
from hadelect.net.transport import AddressBook, Resolver
from hadelect.net.wire import Wire


def first_member(identity: Identity, heard: list[Event]) -> LocalMember:
    """Return a member with the life id "ours" and a heartbeat of 0.5 s. Events go to `heard`."""
    rules = Rules(identity.members[0], identity, Millis(500), Millis(3000))
    return LocalMember(
        rules=rules,
        wire=Wire(rules.me, identity, ""),
        hello=lambda: Hello(identity, "0.9.0", "ours"),
        connection_timeout=5.0,
        tls=None,
        metrics=Metrics(),
        book=AddressBook((), Resolver(), lambda: None),
        listener=SimpleNamespace(hear=heard.append),
    )
