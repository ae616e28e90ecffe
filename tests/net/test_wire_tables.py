"""The codecs' tables have every message and every field, which mypy cannot check."""

import typing

from hadelect.core.messages import Message, ServiceReport
from hadelect.net import wire
from hadelect.net.fields import Codec
from hadelect.pb.election_pb2 import Envelope
from hadelect.replication.network import wire as replication_wire


def test_every_message_has_a_codec():
    in_envelope = Envelope.DESCRIPTOR.oneofs_by_name["message"].fields
    assert set(wire.MESSAGES) == {field.name for field in in_envelope}
    assert set(wire.KEYS) == set(typing.get_args(Message))


def test_every_field_is_sent_except_the_faults_of_a_service_report():
    values = (*wire.MESSAGES.values(), *vars(wire).values(), *vars(replication_wire).values())
    tables = [one for one in values if isinstance(one, Codec) and one.fields]
    unsent = {
        (one.kind, name)
        for one in tables
        for name in set(one.kind.__match_args__) - set(one.fields)
    }
    assert unsent == {(ServiceReport, "faults")}
