"""The hand-written encoding of blocks is compatible with protobuf's BlocksPart."""

import pytest
from google.protobuf.message import DecodeError
from hypothesis import given
from hypothesis import strategies as st

from hadelect.pb import replication_pb2 as pb
from hadelect.replication.files.manifest import BLOCK, BlockRef, InvalidFromPeer
from hadelect.replication.network.wire import PART_BYTES, put_pieces, take_pieces

ASKED = [BlockRef(0, b"file", 0, 16)] * 9
SIZES = st.sampled_from([0, 1, 127, 128, 16_383, 16_384, BLOCK, 16 * BLOCK])
PIECES = st.lists(SIZES.map(lambda size: b"\n" * size), min_size=1, max_size=4).filter(
    lambda pieces: sum(map(len, pieces[:-1])) < PART_BYTES
)


@pytest.mark.full
@given(PIECES, st.booleans())
def test_blocks_are_encoded_and_decoded_as_protobuf_does_it(
    pieces: list[bytes], packed: bool
) -> None:
    sent = put_pieces(pieces, packed=packed)
    assert list(map(bytes, take_pieces(sent, ASKED))) == pieces
    whole = pb.BlocksPart(pieces=pieces).SerializeToString()
    assert list(map(bytes, take_pieces(whole, ASKED))) == pieces
    if not packed:
        assert sent == whole


@pytest.mark.ci
@given(st.lists(st.sampled_from([b"\n", b"\x01", b"\x02x", b"\x80", b"\xff", b"\x12", b"\0"])))
def test_arbitrary_bytes_are_decoded_as_protobuf_does_it_or_refused(said: list[bytes]) -> None:
    data = b"".join(said)
    try:
        part = pb.BlocksPart.FromString(data)
    except DecodeError:
        part = pb.BlocksPart()
    if part.packed or not 0 < len(part.pieces) <= len(ASKED):
        with pytest.raises(InvalidFromPeer):
            take_pieces(data, ASKED)
    else:
        assert list(map(bytes, take_pieces(data, ASKED))) == list(part.pieces)
