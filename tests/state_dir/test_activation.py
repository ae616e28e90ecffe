"""Running members read their stage at the start, and store it when they are told to."""

import pytest

from hadelect.admin.client.calls import local_channel
from hadelect.pb.control_pb2 import SetActivationRequest
from hadelect.pb.control_pb2_grpc import ControlStub
from hadelect.state_dir import activation
from hadelect.state_dir.activation import Activation, Stage
from tests.had.members import DEADLINE, pool_of, wait_for_leader, wait_for_stable_leader


async def order(at, to, wanted):
    async with local_channel(at.config.control_socket) as channel:
        request = SetActivationRequest(member=to.name, activation=wanted.to_wire())
        return await ControlStub(channel).SetActivation(request, timeout=DEADLINE)


def waiting(config):
    config.state_dir.mkdir(parents=True, exist_ok=True)
    activation.write(config.state_dir, Activation(Stage.WAITING, state_changed=7))
    return config


@pytest.mark.ci
async def test_only_the_member_that_cuts_over_leads(tmp_path):
    async with pool_of(tmp_path, change=waiting) as pool:
        first, _, last = pool
        assert (await order(first, last, Activation(Stage.CUTTING_OVER))).ok
        assert await wait_for_leader(pool) is last
        assert activation.from_wire(first.member.status().activation).state_changed == 7
        assert (await order(last, first, Activation())).ok
        assert not (first.config.state_dir / activation.FILE).exists()
        assert not first.member.driver.state.fitness.inactive


@pytest.mark.ci
async def test_a_deactivation_that_would_leave_the_scheduler_on_a_second_member_is_refused(
    tmp_path,
):
    async with pool_of(tmp_path) as pool:
        leader = await wait_for_stable_leader(pool)
        one, other = (running for running in pool if running is not leader)
        for_leader, for_one = (Activation(Stage.DEACTIVATED, it.name) for it in (leader, one))
        assert (await order(one, leader, for_one)).text == f"{leader.name} leads"
        assert not leader.member.driver.state.fitness.inactive
        assert (await order(leader, other, for_leader)).ok
        assert "was deactivated, so that" in (await order(one, other, for_one)).text
        assert activation.read(other.config.state_dir) == for_leader


async def test_a_stage_that_cannot_be_stored_is_not_in_force(tmp_path):
    async with pool_of(tmp_path, change=waiting) as pool:
        first = pool[0]
        (first.config.state_dir / "activation.new").mkdir()
        assert (
            "cannot be written" in (await order(first, first, Activation(Stage.CUTTING_OVER))).text
        )
        assert first.member.driver.state.fitness.inactive
