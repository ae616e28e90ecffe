"""The last release and today's code understand each other, as a rolling upgrade requires."""

import json
import os
import subprocess
import sys
from pathlib import Path
from secrets import compare_digest
from typing import Any

import grpc.aio
import pytest
from google.protobuf.json_format import MessageToDict

from hadelect.core.frozen import replace
from hadelect.core.replication.versions import BreakCause, Version, as_break
from hadelect.net.transport import StreamEnded
from hadelect.net.wire import Wire
from hadelect.pb import election_pb2, replication_pb2
from hadelect.replication.files.manifest import BlockRef
from hadelect.replication.network import root_order, wire
from hadelect.replication.network.peers import (
    WATCH,
    LocalMember,
    MessageSealer,
    Seal,
    check_greeting,
    read_word,
    transcript,
)
from hadelect.replication.store.restorations import Position, Restoration
from hadelect.supervisor import death_notice
from tests.e2e.releases import LAST_RELEASE, unpacked
from tests.formats.samples import IDENTITY, A, B, contains
from tests.replication.daemons import RunningDaemon, pool
from tests.support.waiting import async_wait_until

HERE = Path(__file__).parent
KEY = Seal("pool", b"0123456789abcdef")  # The same key as in make_samples.py.
LIVES = bytes(range(16)), bytes(range(16, 32))
UNKNOWN = b"\xc0\x3e\x01"  # Field 1000 is 1.
RETIRED = ("link_warning",)  # The last release sends these fields, and today's code ignores them.


def sample(name: str) -> Any:
    return json.loads((HERE / name).read_text())


ELECTION, REPLICATION = "0.8.0/election-stream.json", "0.8.0/replication-stream.json"


def stream_sample(name: str) -> dict[str, bytes]:
    return {kind: bytes.fromhex(data) for kind, data in sample(name).items()}


def encoded_again(data: bytes) -> bytes:
    opened, sender = Wire(B, IDENTITY, "c0ffee").decode(data), Wire(A, IDENTITY, "c0ffee")
    sender.tell_of_boot(opened.boot_warning)
    sender.tell_of_own_unit(opened.own_unit_warning)
    sender.tell_of_own_disk(opened.own_disk_warning)
    sender.tell_of_certificate(opened.certificate_fault)
    return sender.encode(opened.message)


@pytest.mark.parametrize(
    ("file", "kind"),
    [(file, kind) for file in ("election-stream-1.json", ELECTION) for kind in sample(file)],
)
def test_an_election_message_keeps_every_field_when_it_is_decoded_and_encoded(
    file: str, kind: str
) -> None:
    data = stream_sample(file)[kind]
    again = encoded_again(data)
    before, now = (
        MessageToDict(election_pb2.Envelope.FromString(one), preserving_proto_field_name=True)
        for one in (data, again)
    )
    assert contains(now, without_retired(before))


def without_retired(value: Any) -> Any:
    if not isinstance(value, dict):
        return value
    return {key: without_retired(one) for key, one in value.items() if key not in RETIRED}


def test_samples_of_datagrams_are_understood() -> None:
    assert [
        death_notice.decode(datagram.encode()).kind for datagram in sample("datagram-1.json")
    ] == [
        "released",
        "probe",
        "probe_reply",
    ]


def local_member(place: int) -> LocalMember:
    return LocalMember("pool", (A, B)[place], (A, B), 2, LIVES[1 - place], KEY, None, 5.0)


@pytest.mark.parametrize("file", ["replication-stream-1.json", REPLICATION])
def test_a_sample_of_a_replication_stream_is_accepted(file: str) -> None:
    """If this fails, old and new members refuse each other. See PROTOCOL in the module `wire`."""
    said = stream_sample(file)
    greetings = [wire.open_word(said[f"greeting of the {who}"]) for who in ("dialler", "other")]
    for place, opened in ((0, greetings[0]), (1, greetings[1])):
        greeting = wire.take_greeting(opened.payload)
        check_greeting(local_member(place), opened, greeting, "there")
        assert MessageSealer("pool", opened.sender, KEY).sealed(opened, b"", 0)
    stream = transcript((greetings[0].payload, greetings[1].payload))
    sealer = MessageSealer("pool", A, KEY)
    assert sealer.sealed(wire.open_word(said["proof of the dialler"]), stream, 0)
    opened = wire.open_word(said["advert of the dialler"])
    assert sealer.sealed(opened, stream, 1)
    advert, restores = wire.take_advert(opened.payload), wire.take_restorations(opened.payload)
    assert wire.put_advert(advert) + wire.put_restorations(restores) == opened.payload
    asked = replication_pb2.ChangesRequest.FromString(said["ChangesRequest"])
    assert local_member(0).answerable(asked.asker) == B
    part = replication_pb2.ChangesPart.FromString(said["ChangesPart"])
    assert compare_digest(part.mac, KEY.of_lineage(wire.take_lineage(part.line)))


def replication_payload(name: str) -> bytes:
    return wire.open_word(stream_sample(REPLICATION)[name]).payload


def test_the_order_of_the_paths_in_a_greeting_is_read() -> None:
    greeting = wire.take_greeting(replication_payload("greeting of the dialler"))
    roots = Path("/var/spool/state"), Path("/var/lib/journal")
    assert greeting.root_paths == root_order.path_digests(roots)
    assert greeting.root_names == root_order.name_digests(roots)


def test_a_restore_in_an_advert_is_read() -> None:
    restore = Restoration(Version(64, 7, "ab" * 32), "1.3", Position("1 9 -", 3, 5))
    assert wire.take_restorations(replication_payload("advert of the dialler")) == [restore]


@pytest.mark.parametrize("name", ["BlocksPart", "BlocksPart, packed"])
def test_the_content_of_a_file_is_read(name: str) -> None:
    pieces = wire.take_pieces(stream_sample(REPLICATION)[name], [BlockRef(1, b"deep/file", 0, 1)])
    assert list(pieces) == [b"one line\n"]


# --- The last release reads our messages ---


def with_unknown_fields(message: Any) -> Any:
    for field, value in message.ListFields():
        if field.type != field.TYPE_MESSAGE:
            continue
        for part in [value] if hasattr(value, "MergeFromString") else value:
            with_unknown_fields(part)
    message.MergeFromString(UNKNOWN)
    return message


def with_a_break(said: dict[str, bytes]) -> dict[str, str]:
    """Return an advert and a ChangesPart with fields that the samples lack."""
    word = replication_pb2.Word.FromString(said["advert of the dialler"])
    advert = wire.take_advert(word.said)
    assert advert.lineage is not None
    lineage = as_break(advert.lineage, BreakCause.VANISHED)
    word.said = wire.put_advert(replace(advert, lineage=lineage, clean=True))
    part = replication_pb2.ChangesPart(line=wire.put_lineage(lineage), mac=KEY.of_lineage(lineage))
    assert part.mac == replication_pb2.ChangesPart.FromString(said["ChangesPart"]).mac
    return {
        "advert with a break": word.SerializeToString().hex(),
        "ChangesPart with a break": part.SerializeToString().hex(),
    }


def messages_of_today() -> dict[str, Any]:
    """Return the samples as today's code encodes them, with unknown fields added."""
    election = {}
    for kind, data in stream_sample(ELECTION).items():
        again = encoded_again(data)
        election[kind] = (
            with_unknown_fields(election_pb2.Envelope.FromString(again)).SerializeToString().hex()
        )
    said, replication = stream_sample(REPLICATION), {}
    said["BlocksPart"] = wire.put_pieces([b"one line\n"], packed=False)
    said["BlocksPart, packed"] = wire.put_pieces([b"one line\n"], packed=True)
    for name, data in said.items():
        kind = "Word" if " of " in name else name.partition(",")[0]
        message = getattr(replication_pb2, kind).FromString(data)
        if kind == "Word" and message.said:
            spoken = replication_pb2.Spoken.FromString(message.said)
            message.said = with_unknown_fields(spoken).SerializeToString()
        replication[name] = with_unknown_fields(message).SerializeToString().hex()
    replication |= with_a_break(said)
    datagrams = [json.dumps({**json.loads(one), "more": 1}) for one in sample("datagram-1.json")]
    return {"election": election, "replication": replication, "datagrams": datagrams}


def test_the_last_release_accepts_our_messages_and_skips_unknown_fields(tmp_path: Path) -> None:
    old = unpacked(LAST_RELEASE, tmp_path / "released")
    done = subprocess.run(
        [sys.executable, "-P", str(HERE / "listener.py"), str(old)],
        input=json.dumps(messages_of_today()),
        env={**os.environ, "PYTHONPATH": str(old)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    assert done.stdout.split() == ["21", "11", "3"]


# --- Incompatible peers ---


async def refusal_of(one: RunningDaemon, *said: bytes) -> str:
    """Send these messages to the daemon, and return why it has ended the stream."""
    me = one.daemon.spec.me
    async with grpc.aio.insecure_channel(f"{me.host}:{me.port}") as channel:
        call: Any = channel.stream_stream(WATCH)()
        await call.write(said[0])
        try:
            await read_word(call)
            for word in said[1:]:
                await call.write(word)
            await read_word(call)
        except StreamEnded as ended:
            return str(ended)
    return "nothing"


async def test_a_newer_protocol_is_refused_with_the_remedy_in_the_log(tmp_path: Path) -> None:
    async with pool(tmp_path) as (one, other):
        name = other.daemon.driver.rules.me
        newer = replication_pb2.Word(
            pool="test", sender=name, protocol=2, said=b"\xff\xff another way to greet"
        )
        await refusal_of(one, newer.SerializeToString())
        log = one.daemon.config.log.path
        assert log is not None
        await async_wait_until(lambda: "speaks protocol 2 of a newer hadelect" in log.read_text())
        assert "install the same release on both" in log.read_text()


async def test_a_peer_without_a_valid_proof_is_advised_to_install_the_same_release(
    tmp_path: Path,
) -> None:
    """Builds before f56efd5 also announce protocol 1, but send an advert instead of the proof."""
    async with pool(tmp_path) as (one, other):
        sealer, mine = other.daemon.peers._sealer, other.daemon.peers._greeting()
        why = await refusal_of(
            one, sealer.word(mine, b"", 0), sealer.word(b"", b"another stream", 1)
        )
        assert "install the same release on both" in why
