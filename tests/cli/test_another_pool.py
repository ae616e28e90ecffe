"""Two configurations name the same HAD_STATE_DIR. A command never acts on the wrong pool."""

from concurrent import futures
from typing import Any

import grpc
import pytest

from hadelect.pb import replication_pb2 as pb
from hadelect.pb.replication_pb2_grpc import StateServicer, add_StateServicer_to_server
from tests.cli.conftest import Terminal
from tests.cli.stand_in_members import StandInPool, healthy_status

OTHERS = ["cm1:1", "cm2:1", "cm3:1"]
ORDERS = [
    ("restart",),
    ("handover",),
    ("drain", "MEMBER", "--reason", "x"),
    ("undrain", "MEMBER"),
    ("retry",),
    ("pause", "--reason", "x"),
    ("resume",),
    ("disable", "--reason", "x"),
    ("enable",),
    ("member apply",),
    ("lock create",),
    ("history",),
]


def with_member_name(words: tuple[str, ...], pool: StandInPool) -> list[str]:
    return [word.replace("MEMBER", pool.names[0]) for word in words]


@pytest.mark.parametrize("words", [*ORDERS, ("reload",)], ids=lambda words: words[0])
def test_a_pool_with_other_members_gets_no_order(
    pool: StandInPool, hadelect: Terminal, words
) -> None:
    """Both pools may have the same name: `init` calls every Slurm pool slurm."""
    member = pool.start_local(healthy_status(OTHERS, OTHERS[0]))
    answer = hadelect(*with_member_name(words, pool), "--set", "HAD_POOL=pool.example.org")
    assert (answer.code, member.asked) == (1, [])
    assert "lists none of its members (cm1:1, cm2:1, cm3:1); nothing was done" in answer.err


@pytest.mark.parametrize("words", ORDERS, ids=lambda words: words[0])
def test_a_pool_of_another_name_gets_no_order(pool: StandInPool, hadelect: Terminal, words) -> None:
    member = pool.start_local(healthy_status(pool.names, pool.names[0]))
    answer = hadelect(*with_member_name(words, pool), "--set", "HAD_POOL=schedd")
    assert (answer.code, member.asked) == (1, [])
    assert "another pool, pool.example.org: this configuration has HAD_POOL = schedd" in answer.err


def test_a_file_without_a_name_and_with_an_old_list_works(
    pool: StandInPool, hadelect: Terminal
) -> None:
    member = pool.start_local(healthy_status([pool.names[0], *OTHERS[1:]], OTHERS[1]))
    assert (hadelect("retry").code, len(member.asked)) == (0, 1)


def test_status_and_leader_ask_the_members_of_the_file_and_not_the_other_pool(
    pool: StandInPool, hadelect: Terminal
) -> None:
    pool.start_local(healthy_status(OTHERS, OTHERS[0]))
    assert (hadelect("status").code, hadelect("leader").code) == (3, 3)
    for position, name in enumerate(pool.names):
        pool.start_remote(position, healthy_status(pool.names, name))
    assert hadelect("leader").out == f"{pool.names[0]}\n"


class OtherReplication(StateServicer):
    def List(self, request: pb.StateRequest, context: Any) -> pb.StateReply:  # noqa: N802
        return pb.StateReply(pool="condor", member=OTHERS[0])


@pytest.mark.parametrize("words", [("state list",), ("state adopt", "--reason", "x")])
def test_the_state_of_another_pool_is_left_alone(
    pool: StandInPool, hadelect: Terminal, words
) -> None:
    """Only the other pool's replication daemon runs."""
    server = grpc.server(futures.ThreadPoolExecutor(2))
    add_StateServicer_to_server(OtherReplication(), server)
    server.add_insecure_port(f"unix:{pool.socket.with_name('replication.sock')}")
    server.start()
    try:
        answer = hadelect(*words)
    finally:
        server.stop(0).wait()
    assert answer.code == 1
    assert "belongs to another pool, condor" in answer.err
