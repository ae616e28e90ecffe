"""The hand-written encoding of blocks is compatible with protobuf's BlocksPart."""

import struct
import sys
from compression import zstd

import pytest
from google.protobuf.message import DecodeError
from hypothesis import given
from hypothesis import strategies as st

from hadelect.pb import replication_pb2 as pb
from hadelect.replication.files.manifest import BLOCK, BlockRef, InvalidFromPeer
from hadelect.replication.network.wire import LEVEL, PART_BYTES, put_pieces, take_pieces
from tests.support import needs
from tests.support.processes import run_captured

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


# --- Compressed pieces ---

TEXT = b"a line of the queue\n" * 50
FRAME = zstd.compress(TEXT)
BOMB = zstd.compress(bytes(16 << 20))


def message(frame: bytes, *sizes: int) -> bytes:
    return pb.BlocksPart(packed=frame, sizes=sizes).SerializeToString()


def forged(stated: int, blocks: int, each: int, window_log: int = 17) -> bytes:
    """Return a frame that states a size, and has `blocks` runs of `each` zeros (RFC 8878)."""
    header = FRAME[:4] + struct.pack("<BBI", 0x80, window_log - 10 << 3, stated)
    runs = (each << 3 | 2 | (number == blocks - 1) for number in range(blocks))
    return header + b"".join(run.to_bytes(3, "little") + b"\0" for run in runs)


@pytest.mark.ci
@needs.module("zstandard").mark
@pytest.mark.parametrize("pieces", [[TEXT], [TEXT, b"", bytes(BLOCK)], [bytes(16 * BLOCK)]])
def test_compressed_pieces_go_both_ways_between_us_and_the_library_of_0_8_0(pieces) -> None:
    """The calls are those of that release."""
    import zstandard  # noqa: PLC0415 - `make test` does not install it.

    whole = b"".join(pieces)
    ours = pb.BlocksPart.FromString(put_pieces(pieces, packed=True)).packed
    assert zstandard.get_frame_parameters(ours).content_size == len(whole)
    assert zstandard.ZstdDecompressor().decompress(ours, max_output_size=len(whole)) == whole
    theirs = zstandard.ZstdCompressor(level=LEVEL).compress(whole)
    assert take_pieces(message(theirs, *map(len, pieces)), ASKED) == pieces


BAD_FRAMES = {
    "a bomb that is announced": message(BOMB, 16 << 20),
    "a bomb that is not announced": message(BOMB, 1000),
    "more than the frame states": message(forged(1000, 100_000, 1000), 1000),
    "less than the frame states": message(forged(1000, 1, 999), 1000),
    "no stated size": message(
        zstd.compress(TEXT, options={zstd.CompressionParameter.content_size_flag: 0}), len(TEXT)
    ),
    "a cut frame": message(FRAME[:-1], len(TEXT)),
    "a cut checksum": message(
        zstd.compress(TEXT, options={zstd.CompressionParameter.checksum_flag: 1})[:-1], len(TEXT)
    ),
    "bytes after the frame": message(FRAME + b"x", len(TEXT)),
    "a second frame": message(FRAME + BOMB, len(TEXT)),
    "no frame": message(TEXT, len(TEXT)),
}


@pytest.mark.parametrize("name", BAD_FRAMES)
def test_anything_but_one_frame_of_the_announced_size_is_refused(name: str) -> None:
    with pytest.raises(InvalidFromPeer, match="the compressed data"):
        take_pieces(BAD_FRAMES[name], ASKED)


@pytest.mark.ci
def test_a_frame_that_asks_for_a_huge_window_gets_no_memory_for_it() -> None:
    """The frame is too large for the decompressor's first buffer, so zstd needs a window."""
    code = f"""if True:
        import resource
        from hadelect.replication.network.wire import _decompressed
        pages = int(open("/proc/self/statm").read().split()[0])
        resource.setrlimit(resource.RLIMIT_AS, (pages * resource.getpagesize() + (32 << 20),) * 2)
        print(len(_decompressed({forged(1 << 20, 8, 1 << 17, window_log=27)!r}, 1 << 20)))
    """
    done = run_captured([sys.executable, "-c", code])
    assert done.stdout == f"{1 << 20}\n", done.stderr
