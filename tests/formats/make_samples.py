"""Writes samples of what a release stores and sends, with the code of that release.

    git worktree add /tmp/release COMMIT && cd /tmp/release
    PYTHONPATH=. PYTHON -P THIS_FILE DIRECTORY

As root: a pool of three runs for some seconds, in network namespaces. It uses the release's own
test helpers; where these have changed, this file changes with them.
"""

import asyncio
import gzip
import json
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

from hadelect.admin.setup import carried_file, certificates
from hadelect.core import messages as say
from hadelect.core.effects import Emit
from hadelect.core.frozen import replace
from hadelect.core.replication.effects import Note
from hadelect.core.replication.events import Advert
from hadelect.core.replication.records import Confirmation, LagRecord, Match, Phase, Provenance
from hadelect.core.replication.versions import BreakCause, Lineage, Replica, TermEnd, Version
from hadelect.core.reported_fault import ReportedFault
from hadelect.core.texts.log_events import Kind, logged
from hadelect.core.vocabulary import (
    Arbitration,
    ControlleeState,
    Identity,
    Leadership,
    Millis,
    Name,
    Role,
    Term,
    VoteDenial,
    public_name,
)
from hadelect.net.wire import Wire, put_version
from hadelect.pb import replication_pb2 as pb
from hadelect.replication.files.manifest import BlockRef
from hadelect.replication.network import root_order, wire
from hadelect.replication.network.peers import LocalMember, MessageSealer, Seal, transcript
from hadelect.replication.store.json_files import put_note
from hadelect.replication.store.restorations import Position, Restoration
from hadelect.replication.watching.detached_files import FormerPath, OriginsFile
from hadelect.replication.watching.scheduler_processes import SchedulerRun
from hadelect.reports.history.history_file import History, entry_for
from hadelect.schedulers.own_unit import DROP_IN, OwnUnit
from hadelect.schedulers.unit_files import RELOAD, UnitFiles
from hadelect.state_dir import activation, ledger, lock_place, record_file, unfinished_restore
from hadelect.state_dir.record_codec import Memory
from hadelect.supervisor import death_notice
from tests.e2e.growing_log import Log
from tests.e2e.lab import Lab, PoolSpec
from tests.formats.samples import BOOT, CHANGING, MARK, MARKED, VOTERS
from tests.replication.stores import Member
from tests.support.waiting import async_wait_until

A, B, C = (Name(f"cm{number}:51450") for number in (1, 2, 3))
IDENTITY = Identity("pool", (A, B), (C,), Arbitration.MAJORITY, "NEGOTIATOR")
VERSION = Version(Term(64), 7, "ab" * 32)
LINEAGE = Lineage(VERSION, (TermEnd(Term(1), 3, 9), TermEnd(Term(2), 5, 8)), 7)
SECRET = "5e" * 32
JOB_IDS = say.JobIds(7, 20_009, True, 1_798_503_611, 10_008, 20_008, 1, is_misread=True)
SERVICE = say.ServiceReport(
    unserved="it does not answer",
    term=Term(64),
    facts=(("slurm.conf", "c0ffee"),),
    ids=JOB_IDS,
    faults=(ReportedFault("foreign_scheduler", "a fault"),),
    warnings=(ReportedFault("disk_filling", "a hint"),),
    is_served=True,
    remedies=2,
    final_state="0123456789abcdef",
)
REPLICA = replace(
    Replica(
        VERSION, VERSION, True, Millis(20), ReportedFault("copy_unusable", "a problem"), Term(64)
    ),
    warnings=(ReportedFault("saved_copy_alarm", "an alarm", "1.1"),),
    needs_consent=True,
)


def peer_state() -> say.PeerState:
    return say.PeerState(
        role=Role.LEADER,
        term=Term(64),
        leader=A,
        leader_heard_ms=Millis(12),
        known_term=Term(65),
        never_saw_leader=False,
        vote_embargoed=True,
        fit=False,
        unfit=ReportedFault("state_dir_fails", "its disk hangs"),
        drained=True,
        hears=(B, C),
        controllee=say.Controllee(
            "NEGOTIATOR", ControlleeState.RUNNING, 4711, "2026-12-20T00:00:00Z", 2
        ),
        replica=REPLICA,
        led=Term(64),
        longest_lease_ms=Millis(3000),
        config=CHANGING.id,
        drained_because="a new disk",
        unready=ReportedFault("munge_fails", "munge does not work"),
        mark=MARK,
        mark_is_stored=True,
        twins=(C,),
        faults=(ReportedFault("foreign_scheduler", "a fault"),),
        service=SERVICE,
        killed_stop=say.KilledStop(B, Term(1), "2026-12-20T00:00:00Z", "it took too long", True),
        primary_wait_ms=Millis(45_000),
    )


def election() -> dict[str, str]:
    """One envelope of each kind."""
    proof, now, lease = say.DeathProof(Term(64), A, SECRET), Millis(123_456), Millis(3000)
    said = [
        say.Hello(IDENTITY, "0.1.0", "0123456789abcdef", Role.PASSIVE),
        say.Report(peer_state()),
        say.Alive(Term(64), now, lease, SECRET, peer_state()),
        say.AliveAck(Term(64), now, lease, peer_state()),
        say.Leader(Term(64), lease, SECRET),
        say.PreVote(now, Leadership(Term(64), A), proof, peer_state()),
        say.PreVoteReply(now, VoteDenial.LEADER_ALIVE, peer_state()),
        say.VoteRequest(Term(65), now, lease, SECRET, proof),
        say.Vote(Term(65), now, peer_state().replica),
        say.Refused(Term(65), VoteDenial.PROMISED, peer_state()),
        say.Withdraw(Term(65)),
        say.Resign(proof, B, "clean stop", True, ended_ms=Millis(25), is_forced=True),
        say.AskHandover(Term(64), "it is the primary"),
        say.AskState(now, peer_state()),
        say.StateReply(now, peer_state()),
        say.OffersConfig(CHANGING),
        say.HoldsConfig(CHANGING.id),
        say.ProposesLease(lease, "a reload"),
        say.Goodbye("clean stop"),
        say.Probe(Term(64), now),
        say.ProbeReply(now, Term(64)),
    ]
    wire = Wire(A, IDENTITY, "c0ffee")
    wire.tell_of_boot("hadelect-had is not enabled")
    wire.tell_of_own_unit("slurmctld.service can start")
    wire.tell_of_own_disk("the state is not replicated")
    wire.tell_of_certificate(ReportedFault("certificate_expired", "the certificate has expired"))
    return {public_name(type(message)): wire.encode(message).hex() for message in said}


def datagrams() -> list[str]:
    return [
        death_notice.released("pool", A, 64, SECRET).decode(),
        death_notice.probe("pool", B, 64, 123_456).decode(),
        death_notice.probe_reply("pool", A, 123_456, 64).decode(),
    ]


def replication() -> dict[str, str]:
    """Return the messages of a stream from cm2 to cm1, and samples of requests and replies."""
    key = Seal("pool", b"0123456789abcdef")
    lives = bytes(range(16)), bytes(range(16, 32))
    nonces = bytes(range(32, 48)), bytes(range(48, 64))
    roots = Path("/var/spool/state"), Path("/var/lib/journal")
    order = root_order.path_digests(roots), root_order.name_digests(roots)
    greetings = [
        wire.put_greeting(wire.Greeting("0.1.0", (A, B), 2, life, nonce, True, *order))
        for life, nonce in zip(lives, nonces, strict=True)
    ]
    dialler, other = MessageSealer("pool", B, key), MessageSealer("pool", A, key)
    stream = transcript((greetings[0], greetings[1]))
    advert = wire.put_advert(
        Advert(
            lineage=LINEAGE,
            known=VERSION,
            leads=Term(64),
            sure=True,
            age_ms=Millis(7),
            idle_ms=Millis(8),
            highest_foreign=Term(65),
            wrote=Term(64),
            sent_at=Millis(123_456),
            asks=3,
            echoes=4,
        )
    )
    advert += wire.put_restorations([Restoration(VERSION, "1.3", Position("1 9 -", 3, 5))])
    asker = LocalMember("pool", B, (A, B), 2, lives[0], key, None, 5.0).asker(lives[1])
    ref, content = BlockRef(1, b"deep/file", 0, 1), b"one line\n"
    entry = pb.EntryChange(
        root=1,
        path=b"deep/file",
        kind=pb.KIND_FILE,
        mode=0o640,
        uid=12,
        gid=34,
        size=len(content),
        mtime_ns=1_797_771_328_000_000_000,
        first=0,
        blocks=b"\xab" * 32,
    )
    changes = pb.ChangesPart(
        line=wire.put_lineage(LINEAGE),
        mac=key.of_lineage(LINEAGE),
        entries=[entry],
        last=True,
        total_entries=1,
        total_bytes=len(content),
    )
    asked = put_version(VERSION)
    said = {
        "greeting of the dialler": dialler.word(greetings[0], b"", 0),
        "greeting of the other": other.word(greetings[1], b"", 0),
        "proof of the dialler": dialler.word(b"", stream, 0),
        "advert of the dialler": dialler.word(advert, stream, 1),
        "ChangesRequest": pb.ChangesRequest(asker=asker, version=asked).SerializeToString(),
        "ChangesPart": changes.SerializeToString(),
        "BlocksRequest": pb.BlocksRequest(
            asker=asker, version=asked, wanted=[wire.put_ref(ref)], zstd=True
        ).SerializeToString(),
        "BlocksPart": wire.put_pieces([content], packed=False),
        "BlocksPart, packed": wire.put_pieces([content], packed=True),
    }
    return {name: data.hex() for name, data in said.items()}


def note() -> dict[str, object]:
    """Return a note that has every part of the lag record."""
    match = Match(B, Term(1), Millis(-1500), TermEnd(Term(64), 6, 9), Millis(-2000))
    lag = LagRecord(Confirmation(Millis(-500), Term(64)), matches=(match,))
    return put_note(Note(VERSION, Millis(500), Term(65), lag, TermEnd(Term(64), 7, 9)))


def catalog(into: Path, scratch: Path) -> None:
    """Write a store with three versions, of which the second is marked as edited by hand."""
    member = Member(scratch / "member")
    member.spool.mkdir()
    (member.spool / "deep").mkdir()
    (member.spool / "deep/file").write_text("one\n")
    (member.spool / "link").symlink_to("deep/file")
    for lines in range(1, 4):
        member.queue.write_text("".join(f"job {number}\n" for number in range(1, lines + 1)))
        (member.spool / "deep/file").write_text(f"version {lines}\n")
        gap = BreakCause.EDITED if lines == 2 else None
        assert member.store.snapshot(member.lineage_of(1), gap=gap) is not None
    member.store.persist(Provenance(Term(1), Phase.EDITED, BreakCause.EDITED))
    member.store.close()
    for name in ("provenance.json", "aside/1.1/why.json"):
        shutil.copy(member.path / "replication" / name, into)
    with tarfile.open(into / "catalog.tar.gz", "w:gz") as packed:
        packed.add(member.path, arcname=".")


def pool(into: Path, scratch: Path) -> None:
    """Copy the files and a backup of a member that has led, handed over and stopped."""
    failing = (("HAD_POST_START", "/bin/false"),)  # So `monitor` has a failure to remember.
    lab = Lab(scratch / "lab", PoolSpec("majority", more=failing))
    try:
        Log(lab)
        for host in lab.hosts:
            host.start_replication()
            host.start()
        leader = lab.switch_to_long_lease()
        backup = scratch / "backup.tar"
        leader.cli("state", "backup", str(backup)).check_returncode()
        (into / "backup.tar.gz").write_bytes(gzip.compress(backup.read_bytes()))
        successor = lab.peers(leader)[0]
        leader.cli("handover", "--to", successor.name, "--reason", "a sample is made")
        lab.wait_for_leader()
        successor.cli("drain", leader.name, "--reason", "a sample is made")
        leader.end()
        successor.cli("monitor")
        shutil.copy(successor.home / "state/monitor.json", into)
        for name in ("history", "replication.note", "state.expected"):
            shutil.copy(leader.home / "state" / name, into / name)
        (flight,) = (leader.home / "state/flight").iterdir()
        shutil.copy(flight, into / "flight.jsonl.gz")
    finally:
        lab.close()


def election_record(into: Path, scratch: Path) -> None:
    """Write a record that has every optional part."""
    settings = replace(MARKED.config.now, machines=((VOTERS.witnesses[0], "c0ffee"),))
    record = replace(MARKED, config=replace(MARKED.config, now=settings))
    made = record_file.RecordFile(scratch, VOTERS)
    made._write(Memory(VOTERS, BOOT, record))
    made.close(60)
    shutil.copy(scratch / record_file.FILE, into)


def small_files(into: Path) -> None:
    activation.write(into, activation.Activation(activation.Stage.WAITING, B, 1_798_503_611))
    restore = unfinished_restore.UnfinishedRestore("7.42-files", B, has_paused=True)
    unfinished_restore.write(into, restore)
    lock_place.write(into, Path(os.fsdecode(b"/shared/caf\xe9 100%/pool.lock")))
    origins = {("fd/7", (65024, 12)): FormerPath(0, "journal", 1_798_376_400.0)}
    OriginsFile(into, SchedulerRun(4711, 12345), [Path("/var/spool/state")]).keep(origins)


def drop_in(into: Path, scratch: Path) -> None:
    """Write the file that blocks slurmctld's unit, with the path that it has on a head node."""
    unit = OwnUnit("slurmctld", UnitFiles(scratch))
    for command in unit.block():
        if command != RELOAD:
            subprocess.run(["sh", "-ec", command], check=True)
    (into / DROP_IN).write_text(unit.drop_in.read_text().replace(str(scratch), ""))


async def loss(into: Path) -> None:
    """What a member stores after a failover that has lost a job."""
    ids = ledger.Ledger(into, print)
    keeping = asyncio.create_task(ids.keep())
    ids.hear(JOB_IDS)
    await async_wait_until((into / ledger.FILE).exists)
    keeping.cancel()
    history = History(into / "history-loss", 0)
    for event in (
        logged(Kind.IDS_VOID, first=10_008, last=20_008, jobs=1),
        logged(Kind.JOB_LOST, job=10_008, user="alice", directory="/home/alice", script="/a/job"),
    ):
        history.append(entry_for(Emit(Role.LEADER, Term(64), event), "2026-12-29T00:20:11.000Z", B))
    history.close()


def carried_files(into: Path) -> None:
    """Write the files with plain words in place of a key and certificates."""
    identity = certificates.Identity(b"cert", b"key", b"ca")
    conf, purpose = "HAD_LIST = cm1:51450, cm2:51450\n", carried_file.Purpose.FOUNDER
    carried = carried_file.CarriedFile("cm2", purpose, conf, identity, "schedd")
    (into / "carry.json").write_bytes(carried.packed())


def main() -> None:
    into = Path(sys.argv[1])
    into.mkdir(parents=True)
    for name, said in (
        ("election-stream.json", election()),
        ("replication-stream.json", replication()),
        ("datagram.json", datagrams()),
        ("replication.note-lag", note()),
        ("replication.unsaid", [("at 2026-12-20T00:00:00.000Z: a line was kept aside", True)]),
    ):
        (into / name).write_text(json.dumps(said, indent=1) + "\n")
    small_files(into)
    carried_files(into)
    asyncio.run(loss(into))
    with tempfile.TemporaryDirectory() as scratch:
        election_record(into, Path(scratch))
        drop_in(into, Path(scratch))
        catalog(into, Path(scratch))
        pool(into, Path(scratch))


if __name__ == "__main__":
    main()
