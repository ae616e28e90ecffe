"""Encodes, decodes and checks the messages between replication daemons, and from HAD.

A function `put_x` encodes a value, and `take_x` decodes and checks it. A Word is the protobuf
envelope of each message on a stream between daemons. Its seal is a keyed hash (peers.py).

1. A malformed message raises ProtocolError with the reason, and never crashes the daemon.
2. Unknown fields are ignored, so that a later release can add fields.
"""

import itertools
from collections.abc import Iterator, Sequence
from compression import zstd

from google.protobuf.message import DecodeError, Message

from hadelect.config import values
from hadelect.config.errors import InvalidValue
from hadelect.config.model import Address
from hadelect.core.frozen import frozen_struct
from hadelect.core.replication.events import Advert
from hadelect.core.replication.versions import (
    ENDS_KEPT,
    Break,
    Lineage,
    Origin,
    TermEnd,
    break_cause,
)
from hadelect.core.vocabulary import TERM_STRIDE, Name
from hadelect.net.fields import (
    AS_IS,
    MAX_NUMBER,
    MAX_TEXT,
    NUMBER,
    TEXT,
    TEXT_OR_EMPTY,
    TEXTS,
    ProtocolError,
    bounded,
    converted,
    optional,
    table,
    text,
)
from hadelect.net.wire import STATE_ID, VERSION, put_version, take_version
from hadelect.pb import replication_pb2 as pb
from hadelect.replication.files.disk import quoted
from hadelect.replication.files.manifest import (
    BLOCK,
    RUN,
    BlockRef,
    EntryChange,
    EntryKind,
    InvalidFromPeer,
)
from hadelect.replication.store.restorations import Position, Restoration

# The version of the protocol between daemons, and with the local HAD. It stays 1, because an
# earlier release refuses any other number. It treats a later release as follows
# (tests/formats/test_stream_samples.py runs its code):
# - It ignores unknown fields, and answers an unknown method with UNIMPLEMENTED. It does not read
#   the field `said` of the message that proves the key. HAD and its daemon also ignore unknown
#   messages (the `oneof` of FromHad and ToHad).
# - It closes the stream if it gets an unknown kind of Spoken, messages in another order, or a
#   message with another seal. It also closes the stream at a message of more than MAX_BYTES, and at
#   numbers, names and texts beyond their limits.
# - It refuses an unknown kind of entry, and blocks that unpack to more than MAX_UNPACKED.
#
# So change the order, the seals or the meaning of a field only towards a peer that announces
# support in a new field of its Greeting.
PROTOCOL = 1
MAX_BYTES = 64 * 1024  # The limit for one Word or one FromHad.
NONCE = 16  # Bytes in a nonce, and in `life`, the random id of a process.
MAX_ACCOUNTS = 32  # At most this many accounts are compared.
MAX_RESTORATIONS = 16  # The daemons remember this many restores.


@frozen_struct
class Greeting:
    """A daemon's first message on a stream, with the settings that both daemons must share."""

    version: str  # The release of hadelect.
    members: tuple[str, ...]
    roots: int  # The number of paths in the sender's STATE_FILE.
    life: bytes  # The random id of the sender's process.
    nonce: bytes = b""
    # True if the sender tests for a shared disk. Releases up to 0.2.0 do not.
    compares_files: bool = False
    # Digests of the paths in STATE_FILE and of their last components (root_order.py). Releases
    # before 0.5.0 send none.
    root_paths: tuple[int, ...] = ()
    root_names: tuple[int, ...] = ()


@frozen_struct
class Account:
    name: str
    number: int
    is_group: bool


@frozen_struct
class Envelope:
    """A received message. Its seal is not checked yet, because the check depends on the stream."""

    pool: str
    sender: Name
    protocol: int
    seal: bytes
    payload: bytes


def parsed[Parsed: Message](kind: type[Parsed], data: bytes, limit: int = MAX_BYTES) -> Parsed:
    """Parse a protobuf message. Raises ProtocolError if `data` is malformed or too long."""
    if len(data) > limit:
        raise ProtocolError(f"the message has {len(data)} bytes, at most {limit} are allowed")
    try:
        return kind.FromString(data)
    except DecodeError:
        raise ProtocolError(f"the data is not a {kind.__name__} message of hadelect") from None


# --- Lineages ---


END = table(TermEnd, pb.End, term=NUMBER, sequence=NUMBER, store=NUMBER)
BREAK = table(
    Break,
    pb.Break,
    term=NUMBER,
    sequence=NUMBER,
    cause=converted(break_cause, lambda cause: cause.value),
)
ORIGIN = table(Origin, pb.Origin, replaces=NUMBER, state_id=STATE_ID)


def put_lineage(lineage: Lineage | None) -> pb.Line | None:
    if lineage is None:
        return None
    return pb.Line(
        version=put_version(lineage.version),
        ends=map(END.put, lineage.ends),
        store=lineage.store,
        last_break=BREAK.put(lineage.last_break) if lineage.last_break else None,
        origin=ORIGIN.put(lineage.origin) if lineage.origin else None,
    )


def take_lineage(message: pb.Line) -> Lineage:
    if not message.HasField("version"):
        raise ProtocolError("the description of a version lacks the version's number")
    version = take_version(message.version)
    if len(message.ends) > ENDS_KEPT:
        raise ProtocolError(
            f"a version lists {len(message.ends)} earlier terms,"
            f" but at most {ENDS_KEPT} are allowed"
        )
    ends = tuple(map(END.take, message.ends))
    places = [(end.term, end.sequence) for end in ends] + [version.place]
    if any(later <= earlier for earlier, later in itertools.pairwise(places)):
        raise ProtocolError("a version lists its earlier terms in the wrong order")
    last = BREAK.take(message.last_break) if message.HasField("last_break") else None
    if last is not None and last.place > version.place:
        raise ProtocolError(
            "a version names an event, such as a restore, that is later than itself"
        )
    origin = ORIGIN.take(message.origin) if message.origin.state_id else None
    return Lineage(version, ends, bounded(message.store, "store", MAX_NUMBER), last, origin)


# --- From HAD ---


@frozen_struct
class Members:
    """The members of the pool, and where their replication daemons listen."""

    # In the order of the list of members. The `name` of each address is its member's name.
    daemons: tuple[Address, ...]
    term_offsets: tuple[int, ...]


def take_daemons(message: pb.Daemons) -> Members:
    term_offsets = tuple([bounded(one.seat, "seat", TERM_STRIDE - 1) for one in message.daemons])
    daemons = tuple([take_daemon(one) for one in message.daemons])
    if len(set(term_offsets)) < len(term_offsets) or len({one.name for one in daemons}) < len(
        term_offsets
    ):
        raise ProtocolError("two members have the same name or term offset")
    return Members(daemons, term_offsets)


def take_daemon(message: pb.Daemon) -> Address:
    try:
        at = values.address(text(message.address, "address"))
    except InvalidValue as refused:
        raise ProtocolError(str(refused)) from None
    return Address(text(message.member, "member"), at.host, at.port)


# --- Between daemons ---


def open_word(data: object) -> Envelope:
    """Decode a Word, without checking its seal or decoding its content."""
    assert isinstance(data, bytes)
    word = parsed(pb.Word, data)
    sender = Name(text(word.sender, "sender"))
    return Envelope(text(word.pool, "pool"), sender, word.protocol, word.seal, word.said)


GREETING = table(
    Greeting,
    pb.Greeting,
    members=TEXTS.called("member"),
    version=TEXT,
    roots=AS_IS,
    life=AS_IS,
    nonce=AS_IS,
    compares_files=AS_IS,
    root_paths=converted(tuple),
    root_names=converted(tuple),
)


def put_greeting(greeting: Greeting) -> bytes:
    return pb.Spoken(greeting=GREETING.put(greeting)).SerializeToString()


def take_greeting(message: bytes) -> Greeting:
    spoken = parsed(pb.Spoken, message)
    if spoken.WhichOneof("words") != "greeting":
        raise ProtocolError("the first message is not a greeting")
    greeting = spoken.greeting
    if len(greeting.life) != NONCE or len(greeting.nonce) != NONCE:
        raise ProtocolError(
            f"the fields `life` and `nonce` of the first message must have {NONCE} bytes each"
        )
    return GREETING.take(greeting)


def put_markers(*, answer: bool) -> bytes:
    return pb.Spoken(markers=answer).SerializeToString()


def take_markers(message: bytes) -> bool:
    """Decode the peer's yes or no in the test for a shared disk (shared_files.py).

    The first answer says whether the peer has created its markers, and the second says whether it
    can see our markers.
    """
    spoken = parsed(pb.Spoken, message)
    if spoken.WhichOneof("words") != "markers":
        raise ProtocolError("the other daemon has not answered the test for a shared STATE_FILE")
    return spoken.markers


def put_accounts(accounts: Sequence[Account]) -> bytes:
    """Encode these accounts, to be appended to an encoded advert.

    Protobuf reads the two concatenated parts as one message.
    """
    message = [
        pb.Account(name=one.name, number=one.number, is_group=one.is_group)
        for one in accounts[:MAX_ACCOUNTS]
        if one.name.isprintable() and 0 < len(one.name) <= MAX_TEXT
    ]
    return pb.Spoken(accounts=pb.Accounts(accounts=message)).SerializeToString()


def take_accounts(message: bytes) -> tuple[Account, ...] | None:
    """Return the accounts that a peer has appended to its advert, or None if there is no list."""
    spoken = parsed(pb.Spoken, message)
    if not spoken.HasField("accounts"):
        return None
    listed = spoken.accounts.accounts[:MAX_ACCOUNTS]
    return tuple(Account(text(one.name, "account"), one.number, one.is_group) for one in listed)


def put_restorations(restorations: Sequence[Restoration]) -> bytes:
    """Encode these restores, to be appended to an encoded advert."""
    message = [
        pb.Restoration(
            result=put_version(one.result),
            name=one.name,
            stretch=one.position.stretch,
            sequence=one.position.sequence,
            entries=one.position.entries,
        )
        for one in restorations
    ]
    return pb.Spoken(restorations=message).SerializeToString()


def take_restorations(message: bytes) -> list[Restoration]:
    """Return the restores that a peer has appended to its advert."""
    return [
        Restoration(
            take_version(one.result),
            text(one.name, "name"),
            Position(text(one.stretch, "stretch", 0), one.sequence, one.entries),
        )
        for one in parsed(pb.Spoken, message).restorations[:MAX_RESTORATIONS]
    ]


ADVERT = table(
    Advert,
    pb.Advert,
    lineage=optional(converted(take_lineage, put_lineage)).sent_as("line"),
    known=optional(VERSION),
    leads=NUMBER,
    sure=AS_IS,
    age_ms=NUMBER,
    idle_ms=NUMBER,
    highest_foreign=NUMBER.sent_as("others"),
    wrote=NUMBER,
    clean=AS_IS,
    is_final=AS_IS,
    planned_end=NUMBER,
    files_digest=TEXT_OR_EMPTY,
    leader_ms=optional(NUMBER),
    sent_at=optional(NUMBER),
    asks=NUMBER,
    echoes=NUMBER,
)


def put_advert(advert: Advert) -> bytes:
    return pb.Spoken(advert=ADVERT.put(advert)).SerializeToString()


def take_advert(message: bytes) -> Advert:
    spoken = parsed(pb.Spoken, message)
    if spoken.WhichOneof("words") != "advert":
        raise ProtocolError("the message is not the expected report about a copy")
    return ADVERT.take(spoken.advert)


# --- Entries and blocks of a version ---
#
# Entries and blocks from a peer are checked here or in the store.
#
# 1. Unpacked data is never larger than requested, whatever the packed form claims.
# 2. Blocks are copied as rarely as possible. Protobuf would copy them three times in each daemon.

PART_BYTES = 2 << 20  # One message carries about this many bytes.
PIECES = b"\x0a"  # The protobuf tag of the field `pieces` of a BlocksPart.
MAX_UNPACKED = PART_BYTES + RUN * BLOCK  # A message can exceed PART_BYTES by its last piece.
TOO_LONG = 1 << 60  # No message can have this many bytes.
LEVEL = 1  # At this level, zstd is faster than most disks and networks.


def put_entry(change: EntryChange) -> pb.EntryChange:
    return pb.EntryChange(
        root=change.root,
        path=change.path,
        kind=change.kind.value,  # type: ignore[arg-type]  # Both enums have the same numbers.
        mode=change.mode,
        uid=change.uid,
        gid=change.gid,
        size=change.size,
        mtime_ns=change.mtime_ns,
        target=change.target,
        first=change.first,
        blocks=change.blocks,
        more=change.more,
    )


def take_entry(message: pb.EntryChange) -> EntryChange:
    """Raise InvalidFromPeer if the entry's kind is unknown. The store checks the rest later."""
    try:
        kind = EntryKind(message.kind)
    except ValueError:
        raise InvalidFromPeer(
            f"entry {quoted(message.path)}: its kind {message.kind} is invalid"
        ) from None
    return EntryChange(
        root=message.root,
        path=message.path,
        kind=kind,
        mode=message.mode,
        uid=message.uid,
        gid=message.gid,
        size=message.size,
        mtime_ns=message.mtime_ns,
        target=message.target,
        first=message.first,
        blocks=message.blocks,
        more=message.more,
    )


def put_ref(ref: BlockRef) -> pb.BlockRef:
    return pb.BlockRef(root=ref.root, path=ref.path, index=ref.index, count=ref.count)


def take_ref(message: pb.BlockRef) -> BlockRef:
    """Decode a request for 1 to RUN consecutive blocks, or raise InvalidFromPeer."""
    if not 1 <= message.count <= RUN:
        raise InvalidFromPeer(
            f"the request asks for {message.count} blocks at once; 1 to {RUN} are allowed"
        )
    return BlockRef(message.root, message.path, message.index, message.count)


def weight(change: EntryChange) -> int:
    """Return about how many bytes this entry takes in a message."""
    return 64 + len(change.path) + len(change.blocks) + len(change.target)


def put_pieces(pieces: Sequence[bytes], *, packed: bool) -> bytes:
    """Encode pieces of file content as one BlocksPart message.

    If `packed` is true, compress them with zstd, provided that this makes them smaller.
    """
    if packed:
        whole = b"".join(pieces)
        small = zstd.compress(whole, LEVEL)  # The frame states its size, which the receiver needs.
        if len(small) < len(whole):
            sizes = [len(piece) for piece in pieces]
            return pb.BlocksPart(packed=small, sizes=sizes).SerializeToString()
    return b"".join(part for piece in pieces for part in (PIECES, _varint(len(piece)), piece))


def _varint(number: int) -> bytes:
    found = bytearray()
    while number > 0x7F:
        found.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes((*found, number))


def take_pieces(data: bytes, asked: Sequence[BlockRef]) -> Sequence[bytes | memoryview]:
    """Return the pieces of file content in a peer's BlocksPart.

    `asked` has our requests that are not answered yet. The first piece answers the first request,
    and so on. Raises InvalidFromPeer if the message is malformed, is empty, or has more than was
    requested.
    """
    pieces = _plain(data)
    if pieces is None:
        part = _parsed(data)
        pieces = list(_unpacked(part, asked) if part.packed else part.pieces)
    if not pieces:
        raise InvalidFromPeer("a message contains no data of files")
    if len(pieces) > len(asked):
        raise InvalidFromPeer(
            f"a message has {len(pieces)} pieces of files, but only {len(asked)} were requested"
        )
    for piece, ref in zip(pieces, asked, strict=False):
        if len(piece) > ref.count * BLOCK:
            raise InvalidFromPeer(
                f"{len(piece)} bytes are too many for {ref.count} blocks of {quoted(ref.path)}"
            )
    return pieces


def _plain(data: bytes) -> list[bytes | memoryview] | None:
    """Return the pieces in a serialized BlocksPart, without copying their bytes.

    Return None if the message has anything but uncompressed pieces. Protobuf must then decode it.
    """
    view, at = memoryview(data), 0
    found: list[bytes | memoryview] = []
    while data[at : at + 1] == PIECES:
        length, start = _length(data[at + 1 : at + 5])
        at += 1 + start + length
        found.append(view[at - length : at])
    return found if at == len(data) else None


def _length(varint: bytes) -> tuple[int, int]:
    """Return the value of the protobuf varint at the start of these bytes, and its length.

    If the varint does not end within these bytes, return TOO_LONG and 0.
    """
    number = 0
    for used, byte in enumerate(varint):
        number |= (byte & 0x7F) << 7 * used
        if byte <= 0x7F:
            return number, used + 1
    return TOO_LONG, 0


def _parsed(data: bytes) -> pb.BlocksPart:
    try:
        return pb.BlocksPart.FromString(data)
    except DecodeError:
        raise InvalidFromPeer("the data is not a BlocksPart message of hadelect") from None


def _unpacked(part: pb.BlocksPart, asked: Sequence[BlockRef]) -> Iterator[bytes]:
    total = sum(part.sizes)
    allowed = min(MAX_UNPACKED, sum(ref.count for ref in asked[: len(part.sizes)]) * BLOCK)
    if total > allowed:
        raise InvalidFromPeer(
            f"the compressed data would unpack to {total} bytes,"
            f" but at most {allowed} were expected"
        )
    whole = _decompressed(part.packed, total)
    at = 0
    for size in part.sizes:
        yield whole[at : at + size]
        at += size


def _decompressed(frame: bytes, size: int) -> bytes:
    """Unpack exactly one frame of `size` bytes, with memory for no more than that."""
    try:
        # zstd allocates no larger window than the size that the frame states.
        if zstd.get_frame_info(frame).decompressed_size != size:
            raise InvalidFromPeer("the compressed data does not have the stated length")
        decompressor = zstd.ZstdDecompressor()
        whole = decompressor.decompress(frame, max_length=size + 1)
    except zstd.ZstdError as error:
        raise InvalidFromPeer(f"the compressed data cannot be unpacked: {error}") from None
    if len(whole) != size or not decompressor.eof or decompressor.unused_data:
        raise InvalidFromPeer("the compressed data does not have the stated length")
    return whole
