"""Decodes the messages on stdin with the release on PYTHONPATH, and fails if it refuses one.

test_stream_samples.py runs this file with the code of an earlier release, so the imports name the
modules of that release.
"""
# ruff: noqa: I001 - Some of these modules do not exist today.

import json
import sys

from hadelect.core.vocabulary import Arbitration, Identity, Name
from hadelect.pb import replication_pb2 as pb
from hadelect.replication import words
from hadelect.replication.download import parsed
from hadelect.replication.manifest import BlockRef
from hadelect.replication.pieces import take_entry, take_pieces, take_ref
from hadelect.runtime.wire import Wire
from hadelect.supervisor import notice

A, B, C = (Name(f"cm{number}:51450") for number in (1, 2, 3))


def main() -> None:
    said = json.load(sys.stdin)
    ears = Wire(B, Identity("pool", (A, B), (C,), Arbitration.MAJORITY, "NEGOTIATOR"), "c0ffee")
    for data in said["election"].values():
        ears.decode(bytes.fromhex(data))
    for name, data in said["replication"].items():
        hear(name, bytes.fromhex(data))
    for datagram in said["datagrams"]:
        notice.decode(datagram.encode())
    print(len(said["election"]), len(said["replication"]), len(said["datagrams"]))


def hear(name: str, data: bytes) -> None:
    if name.startswith("greeting"):
        words.take_greeting(words.open_word(data).said)
    elif name.startswith("proof"):
        words.open_word(data)
    elif name.startswith("advert"):
        words.take_advert(words.open_word(data).said)
    elif name == "ChangesRequest":
        pb.ChangesRequest.FromString(data)
    elif name.startswith("ChangesPart"):
        part = parsed(data)
        words.take_line(part.line)
        for entry in part.entries:
            take_entry(entry)
    elif name == "BlocksRequest":
        for ref in pb.BlocksRequest.FromString(data).wanted:
            take_ref(ref)
    else:
        assert list(take_pieces(data, [BlockRef(1, b"deep/file", 0, 1)])) == [b"one line\n"]


if __name__ == "__main__":
    main()
