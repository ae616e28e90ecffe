"""`hadelect check pool`, with stand-ins for the members."""

import pytest

from hadelect.pb.control_pb2 import Hold, ReplicaStatus
from tests.cli.conftest import ANSWER_SECONDS, Terminal
from tests.cli.stand_in_members import StandInPool, healthy_status, leader_row, row, view


def replicating(pool: StandInPool, *replicas: ReplicaStatus | None, version: str = "0.9.0") -> None:
    """Start three members with these copies. The first leads, and the last runs `version`.

    REPLICATION_LIST names the same ports: any server that answers will do.
    """
    with pool.config.open("a") as config:
        config.write(f"HAD_USE_REPLICATION = true\nREPLICATION_LIST = {' '.join(pool.names)}\n")
    rows = [
        leader_row(pool.names[0], 2),
        row(pool.names[1], 1),
        row(pool.names[2], 0, version=version),
    ]
    for each, replica in zip(rows, replicas, strict=True):
        if replica is not None:
            each.replica.CopyFrom(replica)
    for place, name in enumerate(pool.names):
        pool.start_remote(place, view(name, rows))


def copy_of(sequence: int, digest: str = "ab", lag: float = 0, problem: str = "") -> ReplicaStatus:
    return ReplicaStatus(
        version=f"65.{sequence}", digest=digest, lag_seconds=lag, problem=problem, ready=True
    )


def test_a_healthy_pool_is_ok_and_lists_each_copy(pool: StandInPool, hadelect: Terminal) -> None:
    replicating(pool, copy_of(5), copy_of(5), copy_of(4, lag=12))
    answer = hadelect("check pool")
    assert answer.code == 0, answer.out
    assert answer.out.splitlines() == [
        f"OK: {pool.names[0]} leads in term 7, NEGOTIATOR running",
        f"state: {pool.names[0]} holds 65.5",
        f"state: {pool.names[1]} holds 65.5",
        f"state: {pool.names[2]} holds 65.4, 12 s behind",
    ]
    assert answer.seconds < ANSWER_SECONDS


def test_a_head_node_without_replication_is_a_warning_and_a_bad_copy_is_shown(
    pool: StandInPool, hadelect: Terminal
) -> None:
    replicating(pool, copy_of(5), copy_of(5, problem="a disk died"), None)
    answer = hadelect("check pool")
    assert answer.code == 1
    one, two, three = pool.names
    assert answer.out.startswith(f"WARNING: {one} leads in term 7")
    assert f"warning: {three} replicates no state: HAD_USE_REPLICATION" in answer.out
    assert f"state: {two} holds 65.5; a disk died" in answer.out


def test_two_contents_of_one_version_are_critical(pool: StandInPool, hadelect: Terminal) -> None:
    replicating(pool, copy_of(5), copy_of(5, digest="cd"), copy_of(5))
    answer = hadelect("check pool", "--format", "json")
    assert (answer.code, answer.json["status"]) == (2, "critical")
    one, two, three = pool.names
    assert [text.partition(": ")[0] for text in answer.json["critical"]] == [
        f"{one} and {two} hold different states 65.5",
        f"{two} and {three} hold different states 65.5",
    ]


def test_no_leader_is_critical(pool: StandInPool, hadelect: Terminal) -> None:
    rows = [row(name, 2 - place) for place, name in enumerate(pool.names)]
    pool.start_remote(0, view(pool.names[0], rows))
    answer = hadelect("check pool")
    assert answer.code == 2
    assert answer.out.startswith("CRITICAL: NO LEADER")


def test_a_faulty_configuration_is_unknown(hadelect: Terminal) -> None:
    answer = hadelect("check pool", "--set", "HAD_LIST=")
    assert answer.code == 3
    assert answer.out.startswith("UNKNOWN: ")
    assert "HAD_LIST" in answer.out.splitlines()[0]
    assert (
        hadelect("check pool", "--set", "HAD_LIST=", "--format", "json").json["status"] == "unknown"
    )


def test_a_pool_in_which_nobody_answers_is_critical(pool: StandInPool, hadelect: Terminal) -> None:
    """The check cannot know whether a scheduler still runs."""
    answer = hadelect("check pool")
    assert answer.code == 2
    assert answer.out.startswith("CRITICAL: NOBODY ANSWERED")
    assert "connection refused" in answer.out.splitlines()[0]
    assert "no_direct_link" not in answer.out
    _, *links = hadelect("status", "--format", "json").json["all_faults"]
    assert [one["member"] for one in links if one["facts"]["because"]] == list(pool.names)


@pytest.mark.ci
def test_a_replication_daemon_that_is_silent_is_named_in_time(
    pool: StandInPool, impatient_hadelect: Terminal
) -> None:
    for place, name in enumerate(pool.names[:2]):
        pool.start_remote(place, healthy_status(pool.names, name))
    pool.start_frozen(2)
    with pool.config.open("a") as config:
        daemons = f"{pool.names[0]} 127.0.0.1:1 {pool.names[2]}"
        config.write(f"HAD_USE_REPLICATION = true\nREPLICATION_LIST = {daemons}\n")
    answer = impatient_hadelect("check pool")
    assert answer.seconds < ANSWER_SECONDS
    told = "warning: the replication daemon {} does not answer here: {}"
    assert told.format("127.0.0.1:1", "connection refused") in answer.out
    assert told.format(pool.names[2], "no answer in time") in answer.out
    assert f"the replication daemon {pool.names[0]}" not in answer.out


def test_a_pool_with_a_witness_and_without_replication_is_ok(
    pool: StandInPool, hadelect: Terminal
) -> None:
    for place, name in enumerate(pool.names):
        rows = [leader_row(pool.names[0], 2), row(pool.names[1], 1), row(pool.names[2], None)]
        pool.start_remote(place, view(name, rows))
    answer = hadelect("check pool")
    assert answer.out == f"OK: {pool.names[0]} leads in term 7, NEGOTIATOR running\n"


def test_no_scheduler_is_critical_in_a_pause(pool: StandInPool, hadelect: Terminal) -> None:
    """No job starts, even if an operator has stopped the scheduler."""
    one, two, three = pool.names
    rows = [leader_row(one, 2, state="stopped"), row(two, 1), row(three, 0)]
    pool.start_remote(0, view(one, rows, paused=Hold(holder=one, untouched=True)))
    answer = hadelect("check pool")
    assert answer.code == 2
    assert answer.out.startswith(f"CRITICAL: {one} leads in term 7, NEGOTIATOR stopped")
    assert "`hadelect restart` starts it" in answer.out


def test_a_warning_about_a_copy_is_printed_once_and_exits_1(
    pool: StandInPool, hadelect: Terminal
) -> None:
    warned = copy_of(5)
    warned.warnings.append("the directory is another one; mount the disk")
    replicating(pool, copy_of(5), copy_of(5), warned)
    for command in ("check pool", "status"):
        answer = hadelect(command)
        assert answer.code == 1
        assert answer.out.count(f"{pool.names[2]}: {warned.warnings[0]}") == 1


def test_no_copy_and_an_unknown_lag_are_shown_in_words(
    pool: StandInPool, hadelect: Terminal
) -> None:
    """A member reports a missing copy and an unknown lag as a lag of one year."""
    year = 366 * 86_400
    replicating(pool, copy_of(5), copy_of(5, lag=year), ReplicaStatus(lag_seconds=year))
    assert hadelect("check pool").out.splitlines()[-2:] == [
        f"state: {pool.names[1]} holds 65.5, lag unknown",
        f"state: {pool.names[2]} holds none",
    ]
    table = hadelect("status").out
    assert "65.5 (lag unknown)" in table
    assert "(-" not in table
