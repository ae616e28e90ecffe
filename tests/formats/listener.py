"""Decodes the messages on stdin with the release on PYTHONPATH, and fails if it refuses one.

test_stream_samples.py runs this file with the code of the last release, so the imports name the
modules of that release.
"""

import json
import sys

from hadelect.core.vocabulary import Arbitration, Identity, Name
from hadelect.net.wire import Wire
from hadelect.pb import replication_pb2 as pb
from hadelect.replication.files.manifest import BlockRef
from hadelect.replication.network import wire
from hadelect.supervisor import death_notice

A, B, C = (Name(f"cm{number}:51450") for number in (1, 2, 3))


def main() -> None:
    assert wire.__file__.startswith(sys.argv[1]), wire.__file__
    said = json.load(sys.stdin)
    ears = Wire(B, Identity("pool", (A, B), (C,), Arbitration.MAJORITY, "NEGOTIATOR"), "c0ffee")
    for data in said["election"].values():
        ears.decode(bytes.fromhex(data))
    for name, data in said["replication"].items():
        hear(name, bytes.fromhex(data))
    for datagram in said["datagrams"]:
        death_notice.decode(datagram.encode())
    print(len(said["election"]), len(said["replication"]), len(said["datagrams"]))


def hear(name: str, data: bytes) -> None:
    if name.startswith("greeting"):
        wire.take_greeting(wire.open_word(data).payload)
    elif name.startswith("proof"):
        wire.open_word(data)
    elif name.startswith("advert"):
        wire.take_advert(wire.open_word(data).payload)
    elif name == "ChangesRequest":
        wire.parsed(pb.ChangesRequest, data)
    elif name.startswith("ChangesPart"):
        part = wire.parsed(pb.ChangesPart, data)
        wire.take_lineage(part.line)
        for entry in part.entries:
            wire.take_entry(entry)
    elif name == "BlocksRequest":
        for ref in wire.parsed(pb.BlocksRequest, data).wanted:
            wire.take_ref(ref)
    else:
        assert list(wire.take_pieces(data, [BlockRef(1, b"deep/file", 0, 1)])) == [b"one line\n"]


if __name__ == "__main__":
    main()
