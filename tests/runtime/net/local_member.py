"""A member without ports, for tests of one link or one Hello."""

from types import SimpleNamespace

from hadelect.core.events import Event
from hadelect.core.messages import Hello
from hadelect.core.vocabulary import Identity, Millis, Rules
from hadelect.runtime.net.session import LocalMember
from hadelect.runtime.net.transport import AddressBook, Resolver
from hadelect.runtime.net.wire import Wire
from hadelect.runtime.telemetry.metrics import Metrics


def first_member(identity: Identity, heard: list[Event]) -> LocalMember:
    """Its life is "ours", its heartbeat 0.5 s. Events for the core go to `heard`."""
    rules = Rules(identity.members[0], identity, Millis(500), Millis(3000))
    return LocalMember(
        rules=rules,
        wire=Wire(rules.me, identity, ""),
        hello=lambda: Hello(identity, "0.1.0", "ours"),
        connection_timeout=5.0,
        tls=None,
        metrics=Metrics(),
        book=AddressBook((), Resolver(), lambda: None),
        listener=SimpleNamespace(hear=heard.append),
    )
